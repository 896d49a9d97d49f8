//! Tells a group that is behind from one that keeps up, and shows a group's state accordingly.
//!
//! A group that keeps up has some lag too, because it commits only now and then. So the age of the unread
//! records decides. It is judged by one ListOffsets, which needs no right to read and fetches no record.

use std::collections::BTreeSet;

use maud::{Markup, html};

use crate::view::{Tone, text, widgets};
use crate::visit::Visit;
use kavka_cluster_client::ByPartition;
use kavka_cluster_client::admin::lag::Position;
use kavka_cluster_client::admin::offsets::IsolationLevel::ReadUncommitted;

/// Kafka Streams commits only every 30 seconds.
const AGE_MS_MAX: i64 = 60_000;
/// The marker of the last transaction may stay unread for ever.
const MARKERS_MAX: i64 = 1;

/// For each partition, the first offset whose record is younger than `AGE_MS_MAX`, or -1 if there is none.
pub(super) struct RecentOffsets(ByPartition<i64>);

impl RecentOffsets {
    pub(super) async fn ask(visit: &Visit, positions: impl IntoIterator<Item = &Position>) -> Self {
        let lagging = positions.into_iter().filter(|it| it.lag() > MARKERS_MAX);
        let partitions = BTreeSet::from_iter(lagging.map(|it| it.partition.clone()));
        if partitions.is_empty() {
            return Self(ByPartition::new());
        }
        let (cluster, time_ms) = (
            visit.cluster_with_short_timeouts(),
            (visit.now_ms - AGE_MS_MAX).max(0),
        );
        Self(
            cluster
                .list_offsets(partitions, time_ms, ReadUncommitted)
                .await
                .unwrap_or_default(),
        )
    }

    pub(super) fn is_behind(&self, positions: &[Position]) -> bool {
        positions.iter().any(|position| {
            let unread = position.unread();
            let end_of_old = match self.0.get(&position.partition) {
                Some(Ok(recent @ 0..)) => unread.end.min(*recent),
                Some(Ok(_)) => unread.end,
                _ => return false,
            };
            end_of_old.saturating_sub(unread.start) > MARKERS_MAX
        })
    }
}

/// Kafka's "Stable" says only that the members have their partitions, so alone it is no reason for green.
pub(super) fn state_badge(state: &str, is_behind: bool) -> Markup {
    match state {
        "Stable" if is_behind => html! {
            span title="It has unread records that are over a minute old." {
                (widgets::badge(Tone::Warn, "Stable, but behind"))
            }
        },
        "Stable" => widgets::badge(Tone::Good, state),
        "Empty" | "Dead" => widgets::badge(Tone::Plain, state),
        _ => widgets::badge(Tone::Warn, text::name(state)),
    }
}
