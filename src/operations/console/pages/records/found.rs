//! Where a search begins in each partition, where it has ended, and what it could not read.
//!
//! The lanes are in the order of `starts`. The link to the next step carries the totals and flags of the
//! search, as a `SoFar`.

use std::collections::BTreeMap;
use std::ops::Range;

use maud::{Html, html};

use super::choice::{AFTER, BEFORE, Choice, Cursor, Origin, block_name};
use super::progress::{SO_FAR, SoFar};
use super::search::{Direction, Search};
use crate::link::Link;
use crate::pages::lag;
use crate::pages::topics::measures::{offsets_at, spans};
use crate::pages::topics::subject::NamedTopic;
use crate::view::{Tone, text, widgets};
use crate::visit::Visit;
use kavka_cluster_client::admin::offsets::IsolationLevel;
use kavka_concepts::TopicPartition;
use kavka_protocol::special_timestamps::LATEST;

const NAMED_PARTITIONS_MAX: usize = 10;

/// Where a page begins in one partition.
pub(super) struct Start {
    pub(super) partition: TopicPartition,
    /// The offsets of the partition's log. It is `None` if the partition cannot be read now.
    pub(super) span: Option<Range<i64>>,
    /// It is `None` if no page could find out so far where to begin.
    pub(super) offset: Option<i64>,
    /// How many offsets lie after the end of the span, because an open transaction holds them back.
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
pub(super) async fn starts(visit: &Visit, topic: &NamedTopic<'_>, choice: &Choice) -> Vec<Start> {
    let chosen = topic
        .metadata
        .partitions
        .get(choice.partitions.clone())
        .unwrap_or_default();
    let chosen = Vec::from_iter(chosen.iter().map(|partition| (topic.id_of(partition), partition)));
    // With read_committed, a span ends at the last stable offset, and the rest of the log is held back. The
    // ends of the logs are read before the spans. In the other order, a record that arrives between the two
    // reads would count as held back.
    let log_ends = match choice.isolation_level {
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
    let mut starts = Vec::with_capacity(chosen.len());
    for (position, (partition, _)) in chosen.into_iter().enumerate() {
        let mut span = spans.remove(&partition);
        let offset_at_time = at_time.get(&partition).copied();
        let origin = span
            .as_ref()
            .and_then(|span| origin_offset(choice.origin, span, offset_at_time));
        // A search from a time wants nothing before its origin, so the span is cut to begin there.
        if matches!(choice.origin, Origin::Time(_)) {
            span = match (span, origin) {
                (Some(span), Some(origin)) => Some(origin.min(span.end)..span.end),
                _ => None,
            };
        }
        let from_cursor = choice.cursor.as_ref().and_then(|cursor| cursor.offset(position));
        let offset = from_cursor.or(origin);
        let held_back = match (&span, log_ends.get(&partition)) {
            (Some(span), Some(log_end)) => lag::length(&(span.end..*log_end)),
            _ => 0,
        };
        // A partition cannot be read without an offset to begin at.
        if offset.is_none() {
            span = None;
        }
        starts.push(Start {
            partition,
            span,
            offset,
            held_back,
        });
    }
    starts
}

/// The offset of the origin in one log. `offset_at_time` is the leader's answer for an `Origin::Time`.
fn origin_offset(origin: Origin, span: &Range<i64>, offset_at_time: Option<i64>) -> Option<i64> {
    match origin {
        Origin::Newest => Some(span.end),
        Origin::Beginning => Some(span.start),
        Origin::Offset(offset) => Some(offset.min(span.end)),
        // The answer is negative if no record is that new.
        Origin::Time(_) => offset_at_time.map(|offset| if offset < 0 { span.end } else { offset }),
    }
}

/// The partition block in which a search goes on by itself when it has read all of the present one. Only a
/// search for something in all partitions does that, and not the plain list of records.
fn next_block(choice: &Choice, partition_count: usize) -> Option<Range<usize>> {
    let searches_all = choice.so_far.has(SoFar::IS_FOR_ALL) && !choice.query.is_empty();
    // A page that leads back towards the origin stays in its block, because the rows of the other blocks are
    // on other pages.
    let leads_away_from_origin = match choice.origin {
        Origin::Newest => choice.direction == Direction::Older,
        Origin::Beginning | Origin::Offset(_) | Origin::Time(_) => choice.direction == Direction::Newer,
    };
    if !searches_all || !leads_away_from_origin {
        return None;
    }
    // After the last block, `other_partitions` wraps around to the first.
    choice
        .other_partitions(partition_count)
        .filter(|block| block.start > 0)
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
        Cursor(self.starts.iter().map(|start| start.offset).collect())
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

    /// The page that goes the other way from where the search began, if any offsets lie that way.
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
        self.starts
            .iter()
            .any(|start| !start.towards(other_way).is_empty())
    }

    /// The totals of the search, with this step.
    pub(super) fn so_far(&self, choice: &Choice) -> SoFar {
        let mut total = choice.so_far;
        total.offsets += self.search.offsets_passed().unsigned_abs();
        total.matches += self.search.rows().count() as u64;
        total.seen_fields = self.search.query.seen_fields.get();
        total.undecided += self.search.undecided.count;
        total.gaps += self.search.unread_batch_count as u64;
        // If a bound has stopped this step, the next one tries the failed partitions again, so they are no
        // gaps yet.
        if !self.was_stopped {
            total.gaps += self.failures().len() as u64;
        }
        // Only the first step in a block can tell whether the search began in the middle of a log. A later
        // step always has offsets behind it, namely those that the earlier steps have read.
        let is_first_step = !total.has(SoFar::IS_UNDER_WAY);
        if is_first_step && self.has_offsets_behind(choice) {
            total = total.with(SoFar::BEGAN_WITHIN, true);
        }
        if self.held_back().count() > 0 {
            total = total.with(SoFar::WAS_HELD_BACK, true);
        }
        total
    }

    /// The next step of the search, unless its page is full or it has reached its end.
    pub(super) fn next_step(
        &self,
        choice: &Choice,
        first_page: &Link,
        partition_count: usize,
    ) -> Option<Link> {
        if self.search.is_full() {
            return None;
        }
        let total = self.so_far(choice);
        let link = if self.was_stopped {
            self.onward(choice, first_page)?
        } else {
            let block = next_block(choice, partition_count)?;
            first_page.clone().with("partition", block_name(&block))
        };
        let stays_in_block = self.was_stopped;
        Some(link.with(SO_FAR, total.with(SoFar::IS_UNDER_WAY, stays_in_block)))
    }

    /// The partitions that could not be read to their ends, each with the reason.
    fn failures(&self) -> Vec<(i32, &str)> {
        let mut failures = Vec::new();
        for (start, lane) in self.starts.iter().zip(&self.search.lanes) {
            if start.span.is_none() {
                failures.push((start.partition.partition, "It has no leader that answers."));
            } else if let Some(reason) = &lane.failure {
                failures.push((start.partition.partition, reason.as_str()));
            }
        }
        failures
    }

    pub(super) fn held_back(&self) -> impl Iterator<Item = &Start> {
        self.starts.iter().filter(|start| start.held_back > 0)
    }

    fn open_transactions(&self) -> Html {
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
    pub(super) fn gaps(&self, choice: &Choice) -> Html {
        let (failures, earlier) = (self.failures(), choice.so_far.gaps);
        let undecided = self.so_far(choice).undecided;
        let batches = &self.search.unread_batches;
        let unlisted_partitions = failures.len().saturating_sub(NAMED_PARTITIONS_MAX);
        let unlisted_batches = self.search.unread_batch_count - batches.len();
        let not_listed = unlisted_partitions + unlisted_batches;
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
