//! Where a search begins in each partition, where it has ended, and what it could not read.
//!
//! A page of records is the result of one search. The search has a *lane* for each chosen partition, in the
//! order of `starts`. A `Cursor` holds an offset for each of them, and goes into the links to other pages.

use std::collections::BTreeMap;
use std::ops::Range;

use maud::{Markup, html};

use super::choice::{AFTER, BEFORE, Choice, Cursor, Origin, block_name};
use super::progress::{SO_FAR, SoFar};
use super::search::{Direction, Search};
use crate::cluster_client::admin::offsets::IsolationLevel;
use crate::common::TopicPartition;
use crate::console::link::Link;
use crate::console::pages::lag;
use crate::console::pages::topics::measures::{offsets_at, spans};
use crate::console::pages::topics::subject::Subject;
use crate::console::view::{Tone, text, widgets};
use crate::console::visit::Visit;
use crate::protocol::special_timestamps::LATEST;

const NAMED_PARTITIONS_MAX: usize = 10;

/// Where a page begins in one partition.
pub(super) struct Start {
    pub(super) partition: TopicPartition,
    /// The offsets of the partition's log. It is `None` if the partition cannot be read now.
    pub(super) span: Option<Range<i64>>,
    pub(super) offset: Option<i64>,
    /// How many offsets lie behind the span, because an open transaction holds them back.
    pub(super) held_back: i64,
}

impl Start {
    /// The offsets of the log that lie in this direction from the start.
    pub(super) fn towards(&self, direction: Direction) -> Range<i64> {
        let (Some(span), Some(offset)) = (&self.span, self.offset) else {
            return 0..0;
        };
        let offset = offset.max(span.start).min(span.end);
        if direction == Direction::Newer {
            offset..span.end
        } else {
            span.start..offset
        }
    }
}

/// Each partition begins at the offset in the link's cursor, or else at the origin that the user has chosen.
pub(super) async fn starts(visit: &Visit, subject: &Subject<'_>, choice: &Choice) -> Vec<Start> {
    let chosen = subject
        .topic
        .partitions
        .get(choice.partitions.clone())
        .unwrap_or_default();
    let chosen = Vec::from_iter(chosen.iter().map(|it| (subject.id_of(it), it)));
    // The ends are read first, so a record that arrives in between is not taken for one that is held back.
    let ends = match choice.isolation_level {
        IsolationLevel::ReadCommitted => {
            offsets_at(visit, &chosen, LATEST, IsolationLevel::ReadUncommitted).await
        }
        IsolationLevel::ReadUncommitted => BTreeMap::new(),
    };
    let at_time = async {
        match choice.origin {
            Origin::Time(time_ms) => offsets_at(visit, &chosen, time_ms, choice.isolation_level).await,
            _ => BTreeMap::new(),
        }
    };
    let (mut spans, at_time) = tokio::join!(spans(visit, &chosen, choice.isolation_level), at_time);
    let start = |(position, (partition, _))| {
        let mut span = spans.remove(&partition);
        let origin = span.as_ref().and_then(|span| match choice.origin {
            Origin::Newest => Some(span.end),
            Origin::Beginning => Some(span.start),
            Origin::Offset(offset) => Some(offset.min(span.end)),
            // The answer is negative if no record is that new.
            Origin::Time(_) => at_time
                .get(&partition)
                .map(|it| if *it < 0 { span.end } else { *it }),
        });
        if choice.is_between_times {
            span = span
                .zip(origin)
                .map(|(span, origin)| origin.min(span.end)..span.end);
        }
        let offset = choice
            .cursor
            .as_ref()
            .and_then(|it| it.offset(position))
            .or(origin);
        let held_back = span.as_ref().zip(ends.get(&partition));
        Start {
            held_back: held_back.map_or(0, |(span, end)| lag::length(&(span.end..*end))),
            partition,
            span: span.filter(|_| offset.is_some()),
            offset,
        }
    };
    chosen.into_iter().enumerate().map(start).collect()
}

/// A search that has ended.
pub(super) struct Found {
    pub(super) starts: Vec<Start>,
    pub(super) search: Search,
    /// True if a bound on its time or its bytes has stopped it.
    pub(super) was_stopped: bool,
}

impl Found {
    pub(super) fn began(&self) -> Cursor {
        Cursor(self.starts.iter().map(|it| it.offset).collect())
    }

    /// The page that goes on where the search stands, if offsets are left.
    pub(super) fn onward(&self, choice: &Choice, first_page: &Link) -> Option<Link> {
        let lanes = self.starts.iter().zip(&self.search.lanes);
        let reached = lanes.map(|(start, lane)| match start.span {
            Some(_) => Some(self.search.position(lane)),
            None => start.offset,
        });
        let field = if choice.direction == Direction::Older {
            BEFORE
        } else {
            AFTER
        };
        (self.search.offsets_left() > 0).then(|| first_page.clone().with(field, Cursor(reached.collect())))
    }

    /// The page that goes the other way from where the search began, if there are offsets.
    pub(super) fn backward(&self, choice: &Choice, first_page: &Link) -> Option<Link> {
        let field = match choice.direction {
            Direction::Older => AFTER,
            Direction::Newer => BEFORE,
        };
        self.has_offsets_behind(choice)
            .then(|| first_page.clone().with(field, self.began()))
    }

    fn has_offsets_behind(&self, choice: &Choice) -> bool {
        let other_way = match choice.direction {
            Direction::Older => Direction::Newer,
            Direction::Newer => Direction::Older,
        };
        self.starts.iter().any(|it| !it.towards(other_way).is_empty())
    }

    /// The totals of the search, with this step.
    pub(super) fn so_far(&self, choice: &Choice) -> SoFar {
        let mut total = choice.so_far;
        total.offsets += self.search.offsets_passed().unsigned_abs();
        total.matches += self.search.rows().count() as u64;
        total.seen_fields = self.search.query.seen_fields.get();
        total.undecided += self.search.undecided.count;
        // The next step in the same partitions tries those again that have failed.
        let failures = if self.was_stopped {
            0
        } else {
            self.failures().len()
        };
        total.gaps += (self.search.unread_batch_count + failures) as u64;
        let began_within = !total.has(SoFar::IS_UNDER_WAY) && self.has_offsets_behind(choice);
        total
            .with(
                SoFar::BEGAN_WITHIN,
                began_within || total.has(SoFar::BEGAN_WITHIN),
            )
            .with(
                SoFar::WAS_HELD_BACK,
                self.held_back().count() > 0 || total.has(SoFar::WAS_HELD_BACK),
            )
    }

    /// The next step of the search, unless its page is full or it has reached its end.
    pub(super) fn next_step(
        &self,
        choice: &Choice,
        first_page: &Link,
        partition_count: usize,
    ) -> Option<Link> {
        let (total, block) = (self.so_far(choice), choice.other_partitions(partition_count));
        // A page that leads back towards the start has the rows of the other blocks on other pages.
        let goes_onward = (choice.origin == Origin::Newest) == (choice.direction == Direction::Older);
        let has_next_block = total.has(SoFar::IS_FOR_ALL) && !choice.query.is_empty() && goes_onward;
        let link = match (self.search.is_full(), self.was_stopped) {
            (true, _) => return None,
            (false, true) => self.onward(choice, first_page)?,
            (false, false) => {
                let next = block.filter(|block| block.start > 0 && has_next_block)?;
                first_page.clone().with("partition", block_name(&next))
            }
        };
        Some(link.with(SO_FAR, total.with(SoFar::IS_UNDER_WAY, self.was_stopped)))
    }

    /// The partitions that could not be read to their ends, each with the reason.
    fn failures(&self) -> Vec<(i32, &str)> {
        let lanes = self.starts.iter().zip(&self.search.lanes);
        Vec::from_iter(lanes.filter_map(|(start, lane)| {
            let silent = start.span.is_none().then_some("It has no leader that answers.");
            Some((start.partition.partition, silent.or(lane.failure.as_deref())?))
        }))
    }

    pub(super) fn held_back(&self) -> impl Iterator<Item = &Start> {
        self.starts.iter().filter(|start| start.held_back > 0)
    }

    fn open_transactions(&self) -> Markup {
        let count = self.held_back().count();
        html! {
            @if count > 0 {
                (widgets::notice(Tone::Plain, html! {
                    strong { "An open transaction holds back records." }
                    " They are left out until it ends. \"All records\" shows them."
                    ul {
                        @for start in self.held_back().take(NAMED_PARTITIONS_MAX) {
                            li {
                                "Partition " (start.partition.partition) ": the last "
                                (text::counted(start.held_back, "offset"))
                            }
                        }
                        @if count > NAMED_PARTITIONS_MAX {
                            li { "There are " (text::number(count - NAMED_PARTITIONS_MAX)) " more." }
                        }
                    }
                }))
            }
        }
    }

    /// Says what could not be read.
    pub(super) fn gaps(&self, choice: &Choice) -> Markup {
        let (failures, earlier) = (self.failures(), choice.so_far.gaps);
        let undecided = self.so_far(choice).undecided;
        let batches = &self.search.unread_batches;
        let not_listed = failures.len().saturating_sub(NAMED_PARTITIONS_MAX) + self.search.unread_batch_count
            - batches.len();
        html! {
            (self.open_transactions())
            @if undecided > 0 {
                (widgets::notice(Tone::Warn, html! {
                    strong { (text::counted(undecided, "record")) " could not be decoded, and may match." }
                    @if let Some(reason) = &self.search.undecided.reason { " " (text::name(reason)) }
                }))
            }
            @if !failures.is_empty() || !batches.is_empty() || earlier > 0 {
                (widgets::notice(Tone::Warn, html! {
                    strong { "Some records could not be read." }
                    ul {
                        @for (index, reason) in failures.iter().take(NAMED_PARTITIONS_MAX) {
                            li { "Partition " (index) ": " (text::name(reason)) }
                        }
                        @for batch in batches { li { (text::name(batch)) } }
                        @if not_listed > 0 { li { "There are " (text::number(not_listed)) " more." } }
                        @if earlier > 0 {
                            li { "Batches or partitions that this search has passed over before: " (earlier) }
                        }
                    }
                }))
            }
        }
    }
}
