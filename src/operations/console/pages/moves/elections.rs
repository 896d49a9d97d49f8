//! Hands partitions back to their preferred leaders, and only to those that the preview has named.

use maud::html;

use super::{brokers, page, partition_link, reports};
use crate::link::Link;
use crate::pages::confirmation::{self, PARTITIONS_MAX};
use crate::pages::refusal::{ExplainDenial, Need};
use crate::reply::{ConsoleResult, Problem, Reply};
use crate::view::table::{TableColumn, sort_keys};
use crate::view::{forms, text, widgets};
use crate::visit::Visit;
use kavka_cluster_client::Metadata;
use kavka_cluster_client::admin::reassignments::ElectionType;
use kavka_concepts::TopicPartition;
use kavka_protocol::ErrorCode;
use kavka_security::acl::AclOperation::{Alter, Describe};

/// A partition whose preferred leader, which is its first replica, does not lead it but could now.
struct DueElection {
    partition: TopicPartition,
    leader: Option<i32>,
    preferred: i32,
}

/// Also returns the number of partitions whose preferred leader is down, out of sync or avoided.
fn due_elections(metadata: &Metadata, avoided: &[i32]) -> (Vec<DueElection>, usize) {
    let (mut due, mut unready) = (Vec::new(), 0_usize);
    for (name, topic) in metadata.known_topics() {
        for partition in &topic.partitions {
            let Some(&preferred) = partition.replicas.first() else {
                continue;
            };
            if partition.leader == Some(preferred) {
                continue;
            }
            let is_in_sync =
                partition.isr.contains(&preferred) && !partition.offline_replicas.contains(&preferred);
            if is_in_sync && !avoided.contains(&preferred) {
                due.push(DueElection {
                    partition: TopicPartition::new(name, partition.index),
                    leader: partition.leader,
                    preferred,
                });
            } else {
                unready += 1;
            }
        }
    }
    (due, unready)
}

pub(super) async fn preview(visit: &Visit) -> ConsoleResult {
    let metadata = visit.cluster.metadata(None).await?;
    let avoided = Vec::from_iter(
        reports(visit)
            .await
            .into_iter()
            .flat_map(|it| it.in_maintenance.into_iter().chain(it.slow_broker)),
    );
    let (mut due, unready) = due_elections(&metadata, &avoided);
    // No more partitions than this fit into the form.
    let postponed = due.len().saturating_sub(PARTITIONS_MAX);
    due.truncate(PARTITIONS_MAX);
    let columns = [
        TableColumn::text("Partition"),
        TableColumn::text("Leader"),
        TableColumn::text("Preferred leader"),
    ];
    let table = visit.table(columns).already_sorted_by("Partition").paged(
        Vec::from_iter(&due),
        |election| sort_keys![&election.partition, election.leader, election.preferred],
        |election| {
            html! {
                tr {
                    td.wide { (partition_link(&election.partition)) }
                    td { (brokers(election.leader.as_slice())) }
                    td { (brokers(&[election.preferred])) }
                }
            }
        },
    );
    let body = html! {
        @if due.is_empty() {
            .card { (widgets::empty("No election is due", html! {
                p {
                    "Of the partitions that you may see, each is led by its first replica if that can lead."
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
                "The preferred leader of " (text::counted(unready, "partition")) " is down or out of sync"
                @if !avoided.is_empty() { ", in maintenance or slow" } "."
            }
        }
        @if postponed > 0 {
            p.muted { "The console leaves " (text::counted(postponed, "election")) " for a second round." }
        }
        @if visit.may_change() && !due.is_empty() {
            (forms::post(visit, &Link::to("leaders"), html! {
                @for election in &due { (confirmation::entry(&election.partition, election.preferred)) }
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
    let confirmed = shown.len();
    let metadata = visit
        .cluster
        .metadata(Some(&confirmation::topics_of(shown.keys())))
        .await?;
    shown.retain(|id, preferred| {
        let partition = metadata.partition(id);
        partition.is_ok_and(|partition| partition.replicas.first() == Some(preferred))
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
        .explain_denial(&[Need::Cluster(Alter)])?;
    // A partition that already had its preferred leader counts neither as elected nor as failed.
    results.retain(|_, result| match result {
        Ok(_) => true,
        Err(error) => error.code() != ErrorCode::ElectionNotNeeded,
    });
    // Wait until all nodes know the new leaders, so that the next page shows them.
    visit.cluster.settle().await;
    // `require_all` fails unless all elections have succeeded. The two permissions only explain a denial.
    let (on_topics, on_cluster) = (Describe, Need::Cluster(Alter));
    confirmation::require_all(&results, on_topics, on_cluster)?;
    let done = format!("Elected {}.", text::counted(results.len(), "preferred leader"));
    Ok(match confirmed.saturating_sub(results.len()) {
        0 => Reply::Done(Link::to("leaders"), done),
        others => {
            let others = text::counted(others, "partition");
            let done = format!("{done} Since the preview, {others} had changed.");
            Reply::DoneWithWarning(Link::to("leaders"), done)
        }
    })
}
