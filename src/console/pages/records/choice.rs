//! Reads from a page's address (its URL) which records the list is to show. Pure.

use std::fmt::{self, Display};
use std::ops::Range;

use super::progress::{SO_FAR, SoFar};
use super::search::Direction;
use crate::cluster_client::admin::offsets::IsolationLevel;
use crate::console::fields::Fields;
use crate::console::reply::{ConsoleResult, Problem};
use crate::tools::records::{Criteria, Format, Query};
use crate::tools::shell::time;

/// An address holds an offset for each partition, and must pass through proxies.
pub(super) const PARTITIONS_MAX: usize = 500;
/// The parameters that hold a cursor, from which the page goes to older or to newer records.
pub(super) const BEFORE: &str = "before";
pub(super) const AFTER: &str = "after";
/// The parameters for the formats of the key and of the value.
pub(super) const FORMATS: [&str; 2] = ["key-format", "value-format"];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    Newest,
    Beginning,
    Offset(i64),
    Time(i64),
}

/// Where a page begins: an offset for each chosen partition, or `None` for a partition that no page could
/// read so far. An address has it as `12._.7`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Cursor(pub(super) Vec<Option<i64>>);

impl Cursor {
    fn parse(text: &str) -> Option<Self> {
        let offset = |text: &str| match text {
            "_" => Some(None),
            _ => text.parse().ok().filter(|offset: &i64| *offset >= 0).map(Some),
        };
        text.split('.').map(offset).collect::<Option<_>>().map(Self)
    }

    /// A partition that was added since the cursor was made has only newer records, so it gets offset 0.
    pub(super) fn offset(&self, position: usize) -> Option<i64> {
        self.0.get(position).copied().unwrap_or(Some(0))
    }
}

impl Display for Cursor {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let offsets = self
            .0
            .iter()
            .map(|it| it.map_or("_".to_owned(), |offset| offset.to_string()));
        formatter.write_str(&Vec::from_iter(offsets).join("."))
    }
}

#[derive(Debug)]
pub(super) struct Choice {
    pub(super) partitions: Range<usize>,
    pub(super) origin: Origin,
    pub(super) cursor: Option<Cursor>,
    pub(super) direction: Direction,
    pub(super) query: Query,
    /// True if both a start and an end of the time are given, so that nothing before the start is wanted.
    pub(super) is_between_times: bool,
    pub(super) isolation_level: IsolationLevel,
    /// What the earlier steps of this search have come to.
    pub(super) so_far: SoFar,
}

impl Choice {
    pub(super) fn of(query: &Fields, partition_count: usize) -> ConsoleResult<Self> {
        let origin = match query.text("from").unwrap_or("newest") {
            "newest" => Some(Origin::Newest),
            "beginning" => Some(Origin::Beginning),
            "offset" => query
                .number("at")
                .ok()
                .flatten()
                .filter(|it: &i64| *it >= 0)
                .map(Origin::Offset),
            "time" => query.text("at").and_then(time::parse_ms).map(Origin::Time),
            _ => None,
        };
        let advice = "Say where to start: at an offset such as 1200, or at a time such as 2026-01-31 14:30.";
        let origin = origin.ok_or_else(|| Problem::invalid(advice))?;
        let (direction, cursor) = match (query.text(BEFORE), query.text(AFTER)) {
            (_, Some(cursor)) => (Direction::Newer, Some(cursor)),
            (None, None) if origin != Origin::Newest => (Direction::Newer, None),
            (cursor, None) => (Direction::Older, cursor),
        };
        let no_time = || Problem::invalid(format!("\"Until\" is not a time. {}", time::ADVICE));
        let until_ms = query
            .text("until")
            .map(|text| time::parse_ms(text).ok_or_else(no_time))
            .transpose()?;
        let since_ms = match origin {
            Origin::Time(time_ms) => until_ms.and(Some(time_ms)),
            _ => None,
        };
        let damaged = || Problem::invalid("The offsets in this address are damaged.");
        Ok(Self {
            partitions: partitions(query.text("partition"), partition_count)?,
            origin,
            cursor: cursor
                .map(|it| Cursor::parse(it).ok_or_else(damaged))
                .transpose()?,
            direction,
            query: query_of(query, since_ms, until_ms)?,
            is_between_times: since_ms.is_some(),
            isolation_level: match query.text("isolation") {
                Some("committed") => IsolationLevel::ReadCommitted,
                _ => IsolationLevel::ReadUncommitted,
            },
            so_far: match query.text(SO_FAR) {
                Some(text) => SoFar::parse(text).ok_or_else(damaged)?,
                None => SoFar::at_first(query.text("partition").is_none()),
            },
        })
    }

    /// The partitions to look at next, unless all `count` are chosen: the following block after a block, and
    /// otherwise the first.
    pub(super) fn other_partitions(&self, count: usize) -> Option<Range<usize>> {
        let Range { start, end } = self.partitions;
        let first = if end - start > 1 && end < count { end } else { 0 };
        (end - start < count).then(|| first..count.min(first + PARTITIONS_MAX))
    }
}

/// The parameters that go on to the page of one record, so that it looks as its row does, and back.
pub(super) fn looks_of(query: &Fields) -> impl Iterator<Item = (String, String)> {
    let names = ["q", "key", "header", "field", "format", FORMATS[0], FORMATS[1]];
    let is_kept =
        move |(name, value): &&(String, String)| names.contains(&name.as_str()) && !value.is_empty();
    query.pairs().iter().filter(is_kept).cloned()
}

/// The parameter `format` sets both.
pub(super) fn formats_of(query: &Fields) -> [Format; 2] {
    FORMATS.map(|name| {
        query
            .text(name)
            .or(query.text("format"))
            .and_then(Format::named)
            .unwrap_or(Format::Auto)
    })
}

pub(super) fn query_of(query: &Fields, since_ms: Option<i64>, until_ms: Option<i64>) -> ConsoleResult<Query> {
    let all = |name| Vec::from_iter(query.all(name).filter(|text| !text.is_empty()));
    let criteria = Criteria {
        text: all("q").first().copied(),
        key: all("key").first().copied(),
        headers: all("header"),
        fields: all("field"),
        since_ms,
        until_ms,
    };
    Query::new(&criteria, formats_of(query)[0]).map_err(|error| Problem::invalid(error.to_string()))
}

pub(super) fn block_name(block: &Range<usize>) -> String {
    format!("{}-{}", block.start, block.end - 1)
}

/// Reads `3` or `500-999`.
fn partitions(text: Option<&str>, count: usize) -> ConsoleResult<Range<usize>> {
    let Some(text) = text else {
        return Ok(0..count.min(PARTITIONS_MAX));
    };
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    match (first.parse::<usize>(), last.parse::<usize>()) {
        (Ok(first), Ok(last)) if first <= last && last < count && last - first < PARTITIONS_MAX => {
            Ok(first..last + 1)
        }
        _ => Err(Problem::not_found(format!("The topic has no partition {text}."))),
    }
}

#[cfg(test)]
mod choice_test {
    use super::*;

    #[test]
    fn address_chooses_partitions_and_a_direction() {
        let read = |query: &str| {
            Choice::of(&Fields::parse(query.as_bytes()), 600).map(|it| (it.partitions, it.direction))
        };
        assert_eq!(read(""), Ok((0..500, Direction::Older)));
        assert_eq!(
            read("partition=500-599&after=1._"),
            Ok((500..600, Direction::Newer))
        );
        assert_eq!(
            read("partition=7&from=offset&at=1,000"),
            Ok((7..8, Direction::Newer))
        );
        for query in [
            "partition=600",
            "partition=0-500",
            "from=time",
            "from=offset&at=-1",
            "before=1..2",
            "after=-1",
        ] {
            assert!(read(query).is_err(), "{query}");
        }
    }

    proptest::proptest! {
        #[test]
        fn cursor_comes_back(offsets in proptest::collection::vec(proptest::option::of(0..=i64::MAX), 1..9)) {
            let cursor = Cursor(offsets);
            assert_eq!(Cursor::parse(&cursor.to_string()), Some(cursor));
        }
    }
}
