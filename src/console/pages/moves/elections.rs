//! Hands partitions back to their preferred leaders, and only to those that the preview has named.

use maud::html;

use super::{brokers, page, partition_link};
use crate::cluster_client::admin::reassignments::ElectionType;
use crate::common::TopicPartition;
use crate::console::link::Link;
use crate::console::pages::confirmation::{self, PARTITIONS_MAX};
use crate::console::pages::refusal::{Need, Needing};
use crate::console::reply::{ConsoleResult, Problem, Reply};
use crate::console::view::table::keys;
use crate::console::view::{forms, text, widgets};
use crate::console::visit::Visit;
use crate::protocol::ErrorCode;
use crate::security::acl::AclOperation::{Alter, Describe};

pub(super) async fn preview(visit: &Visit) -> ConsoleResult {
    let metadata = visit.cluster.metadata(None).await?;
    // Of the partitions that their first replica does not lead, those are due in which it could lead now.
    let (mut due, mut unready) = (Vec::new(), 0_usize);
    for (name, topic) in metadata.known_topics() {
        for it in &topic.partitions {
            match it.replicas.first().filter(|first| it.leader != Some(**first)) {
                Some(first) if it.isr.contains(first) && !it.offline_replicas.contains(first) => {
                    due.push((TopicPartition::new(name, it.index), it.leader, *first));
                }
                Some(_) => unready += 1,
                None => {}
            }
        }
    }
    let beyond = due.len().saturating_sub(PARTITIONS_MAX);
    due.truncate(PARTITIONS_MAX);
    let table = visit
        .table(["Partition", "Leader", "Preferred leader"])
        .given_by("partition")
        .paged(
            Vec::from_iter(&due),
            |(partition, leader, preferred)| keys![partition, *leader, *preferred],
            |(partition, leader, preferred)| {
                html! {
                    tr {
                        td.wide { (partition_link(partition)) }
                        td { (brokers(leader.as_slice())) }
                        td { (brokers(&[*preferred])) }
                    }
                }
            },
        );
    let body = html! {
        @if due.is_empty() {
            .card { (widgets::empty("No election is due", html! {
                p {
                    "Of the partitions that you may see, each is led by its first replica if that is in sync."
                }
            })) }
        } @else {
            p {
                "An election copies nothing and loses no record. Clients turn to the new leader by "
                "themselves."
            }
            .card { (table) }
        }
        @if unready > 0 {
            p.muted {
                "The preferred leader of " (text::counted(unready, "partition")) " is down or out of sync."
            }
        }
        @if beyond > 0 {
            p.muted { "The console leaves " (text::counted(beyond, "election")) " for a second round." }
        }
        @if visit.may_change() && !due.is_empty() {
            (forms::post(visit, &Link::to("leaders"), html! {
                @for (partition, _, preferred) in &due { (confirmation::entry(partition, preferred)) }
                (forms::submit(&format!("Elect {}", text::counted(due.len(), "leader")), &Link::to("moves")))
            }))
        }
    };
    Ok(page("Preferred leaders", body).into())
}

/// The form carries each partition of the preview with its preferred leader. One whose preferred leader has
/// changed since then is left out.
pub(super) async fn elect(visit: &Visit) -> ConsoleResult {
    let mut shown = confirmation::entries::<i32>(&visit.form)?;
    let metadata = visit
        .cluster
        .metadata(Some(&confirmation::topics_of(shown.keys())))
        .await?;
    shown.retain(|it, preferred| {
        metadata
            .partition(it)
            .is_ok_and(|it| it.replicas.first() == Some(preferred))
    });
    if shown.is_empty() {
        return Err(Problem::invalid(
            "These partitions have changed since the preview. Load it again.",
        ));
    }
    let partitions = Vec::from_iter(shown.into_keys());
    let mut results = visit
        .cluster
        .elect_leaders(ElectionType::Preferred, Some(&partitions))
        .await
        .needing(&[Need::Cluster(Alter)])?;
    // A partition that already had its preferred leader counts neither as elected nor as failed.
    results.retain(|_, it| {
        !it.as_ref()
            .is_err_and(|error| error.code() == ErrorCode::ElectionNotNeeded)
    });
    // Wait until all nodes know the new leaders, so that the next page shows them.
    visit.cluster.settle().await;
    confirmation::require_all(&results, Describe, Need::Cluster(Alter))?;
    let done = format!("Elected {}.", text::counted(results.len(), "preferred leader"));
    Ok(Reply::Done(Link::to("leaders"), done))
}
