//! Says what keeps a group from reading on: an offset outside its log, none at all, or an open transaction.

use std::collections::BTreeMap;
use std::time::Duration;

use maud::{Html, html};

use crate::link::Link;
use crate::pages::lag::{self, Outside};
use crate::view::{Tone, text, widgets};
use crate::visit::Visit;
use kavka_cluster_client::Metadata;
use kavka_cluster_client::admin::lag::GroupLag;
use kavka_concepts::TopicPartition;
use kavka_health::groups::held_back::{self, HeldBack};
use kavka_shell::quoting::flag;

const AGES_TIME_MAX: Duration = Duration::from_millis(600);

pub(super) async fn transaction_notice(
    visit: &Visit,
    metadata: &Metadata,
    held_back: &BTreeMap<TopicPartition, HeldBack>,
) -> Html {
    let mut reached = held_back.iter().filter(|(_, held)| held.is_reached);
    let Some((partition, held)) = reached.next() else {
        return html! {};
    };
    let others = reached.count();
    let cluster = visit.cluster_with_short_timeouts();
    let id = held_back::transactional_id(&cluster, partition, held.offsets.start).await;
    let broker = metadata.brokers.first().map(|it| it.address.to_string());
    widgets::notice(
        Tone::Plain,
        html! {
            strong { "An open transaction blocks this group, if it reads only committed records." }
            p {
                @match &id {
                    Some(id) => {
                        "The transaction " a href=(Link::to("transaction").with("id", id)) { (text::name(id)) }
                    },
                    None => "It",
                }
                " begins at offset " (text::number(held.offsets.start)) " of "
                (text::name(&partition.to_string())) ". "
                @if others > 0 { "Transactions also block " (text::counted(others, "other partition")) ". " }
                @if id.is_none() {
                    "If that lasts, look at the " a href=(Link::to("transactions")) { "open transactions" } ". "
                }
                "This command shows its producer: "
                code {
                    "kavka transactions " (flag("bootstrap-server", &broker.unwrap_or_default()))
                    " describe-producers " (flag("topic", &partition.topic)) " --partition " (partition.partition)
                    @if visit.session.user.is_some() { " --command-config FILE" }
                }
            }
        },
    )
}

pub(super) async fn uncommitted_notice(visit: &Visit, metadata: &Metadata, group: &GroupLag) -> Html {
    if group.uncommitted.is_empty() {
        return html! {};
    }
    let positions = Vec::from_iter(&group.uncommitted);
    let ages = visit
        .cluster
        .unread_ages(metadata, &positions, visit.now_ms, AGES_TIME_MAX)
        .await;
    let records = positions
        .iter()
        .map(|it| lag::length(it.log()))
        .fold(0, i64::saturating_add);
    let setting = if group.is_share_group {
        "share.auto.offset.reset"
    } else {
        "auto.offset.reset"
    };
    widgets::notice(
        Tone::Warn,
        html! {
            strong { "This group has no offset in " (text::counted(positions.len(), "partition")) " with records." }
            p {
                "Its lag leaves out the " (text::counted(records, "record")) " there"
                @if let Some(age_ms) = ages.into_iter().flatten().flatten().max() {
                    ", of which the oldest is " (text::duration(age_ms)) " old"
                }
                ". A consumer that starts there begins as " code { (setting) } " says, and by default skips them."
            }
        },
    )
}

pub(super) fn outside_notice(group: &GroupLag) -> Html {
    let (outside, is_share) = (Outside::of(&group.positions), group.is_share_group);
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
