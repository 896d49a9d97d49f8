//! Says what keeps a group from reading on: an offset outside its log, or an open transaction.

use std::collections::BTreeMap;
use std::ops::Range;

use maud::{Markup, html};

use super::group::Group;
use super::reading::span_in;
use crate::link::Link;
use crate::pages::lag::Outside;
use crate::view::{Tone, text, widgets};
use crate::visit::Visit;
use kavka_cluster_client::ClusterResult;
use kavka_cluster_client::admin::lag::Position;
use kavka_cluster_client::admin::offsets::IsolationLevel;
use kavka_concepts::TopicPartition;
use kavka_protocol::special_timestamps::LATEST;
use kavka_tools::groups::Kind;
use kavka_tools::groups::logs::Logs;

/// The offsets of a partition from the start of its oldest open transaction to its end.
pub(super) struct HeldBack {
    pub(super) offsets: Range<i64>,
    /// True if the group has read all that lies before them.
    is_reached: bool,
}

/// Finds the partitions in which an open transaction begins among the group's unread records. A group that
/// has passed the transaction's start reads uncommitted records, and so is not held back.
///
/// The last stable offsets are read after the ends in `logs`. In the other order, a record that arrives in
/// between would seem to be held back.
pub(super) async fn held_back(
    visit: &Visit,
    group: &Group,
    logs: &ClusterResult<Logs>,
) -> BTreeMap<TopicPartition, HeldBack> {
    let unread = |partition: &TopicPartition| {
        let offsets = Position::new(partition, group.offset(partition)?, &span_in(logs, partition)?).unread();
        (!offsets.is_empty()).then_some(offsets)
    };
    let lagging = group
        .partitions()
        .into_iter()
        .filter(|partition| unread(partition).is_some());
    // The page can do without this answer, so it is asked for with a short timeout.
    let stable_offsets = visit
        .cluster_with_short_timeouts()
        .list_offsets(lagging.cloned(), LATEST, IsolationLevel::ReadCommitted)
        .await;
    let mut held_back = BTreeMap::new();
    let Ok(stable_offsets) = stable_offsets else {
        return held_back;
    };
    for (partition, stable) in stable_offsets {
        if let Ok(stable) = stable
            && let Some(unread) = unread(&partition)
            && unread.contains(&stable)
        {
            let held = HeldBack {
                offsets: stable..unread.end,
                // One offset may be left, because some clients never commit past the marker that ends the
                // previous transaction.
                is_reached: stable - unread.start <= 1,
            };
            held_back.insert(partition, held);
        }
    }
    held_back
}

pub(super) fn transaction_notice(held_back: &BTreeMap<TopicPartition, HeldBack>) -> Markup {
    let mut reached = held_back.iter().filter(|(_, held)| held.is_reached);
    let Some((partition, held)) = reached.next() else {
        return html! {};
    };
    let others = reached.count();
    widgets::notice(
        Tone::Plain,
        html! {
            strong { "An open transaction blocks this group, if it reads only committed records." }
            p {
                "It begins at offset " (text::number(held.offsets.start)) " of "
                (text::name(&partition.to_string())) ". "
                @if others > 0 { "The same holds for " (text::counted(others, "other partition")) ". " }
                "If that lasts, look at the " a href=(Link::to("transactions")) { "open transactions" }
                ". This command shows its producer: "
                code {
                    "kavka transactions describe-producers --topic " (&*partition.topic) " --partition "
                    (partition.partition)
                }
            }
        },
    )
}

pub(super) fn outside_notice(group: &Group, outside: &Outside) -> Markup {
    let is_share = group.kind == Kind::Share;
    html! {
        @if outside.before_start + outside.beyond_end > 0 {
            (widgets::notice(Tone::Warn, html! {
                strong { "This group has offsets outside the log." }
                @if outside.before_start > 0 {
                    p {
                        "In " (text::counted(outside.before_start, "partition")) " it stands before the first "
                        "record, and has missed up to " (text::counted(outside.deleted_records, "deleted record")) ". "
                        "The lag counts only those that are left."
                    }
                }
                @if outside.beyond_end > 0 {
                    p {
                        "In " (text::counted(outside.beyond_end, "partition")) " it stands beyond the end, so it "
                        "may skip the records that arrive until the log has grown that far."
                    }
                }
                p {
                    @if !is_share {
                        "A consumer that starts there jumps as its " code { "auto.offset.reset" } " says, or fails. "
                    }
                    "To choose where the group continues, stop its members and reset its offsets."
                }
            }))
        }
    }
}
