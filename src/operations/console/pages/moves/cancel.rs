//! Cancels reassignments. One that has begun, or got another target, since the preview is left alone.

use std::collections::BTreeMap;

use maud::{Markup, html};

use super::{brokers, ends_of, partition_link};
use crate::link::Link;
use crate::pages::confirmation::{self, PARTITIONS_MAX};
use crate::pages::refusal::{ExplainDenial, Need};
use crate::reply::{ConsoleResult, Problem, Reply};
use crate::view::table::{TableColumn, sort_keys};
use crate::view::{Page, Tone, forms, text, widgets};
use crate::visit::Visit;
use kavka_cluster_client::admin::reassignments::Reassignment;
use kavka_collections::stable_sort::CollectByInsert;
use kavka_concepts::TopicPartition;
use kavka_security::acl::AclOperation::{Alter, Describe};

/// A message names at most this many partitions.
const NAMED_MAX: usize = 5;

/// A hash of the replicas before and after the move. The preview's form carries it to `cancel`.
fn fingerprint(reassignment: &Reassignment) -> u64 {
    confirmation::fingerprint(ends_of(reassignment))
}

/// Takes out the moves of which no old replica is known to be in sync. To cancel one may delete the only
/// copies of its last records, and Kafka does that for a topic that allows unclean elections.
/// Returns the names of their partitions.
async fn take_out_lossy(
    visit: &Visit,
    moves: &mut BTreeMap<TopicPartition, Reassignment>,
) -> ConsoleResult<Vec<String>> {
    let topics = confirmation::topics_of(moves.keys());
    let metadata = visit.cluster.metadata(Some(&topics)).await?;
    let has_old_replica_in_sync = |partition: &TopicPartition, reassignment: &Reassignment| {
        let state = metadata.partition(partition);
        state.is_ok_and(|state| state.isr.iter().any(|id| !reassignment.adding.contains(id)))
    };
    let (safe, lossy): (BTreeMap<_, _>, BTreeMap<_, _>) = std::mem::take(moves)
        .into_iter()
        .partition(|(partition, reassignment)| has_old_replica_in_sync(partition, reassignment));
    *moves = safe;
    Ok(lossy.keys().map(ToString::to_string).collect())
}

fn about_lossy(partitions: &[String]) -> String {
    let named = partitions[..partitions.len().min(NAMED_MAX)].join(", ");
    let rest = if partitions.len() > NAMED_MAX {
        " and more"
    } else {
        ""
    };
    format!(
        "No old replica of {named}{rest} is in sync, or you may not describe that topic. To cancel there could \
         lose records, so the console does not. Bring one of the old brokers back first."
    )
}

fn table(visit: &Visit, moves: &[(TopicPartition, Reassignment)]) -> Markup {
    let columns = [
        TableColumn::text("Partition"),
        TableColumn::text("Stays on"),
        TableColumn::text("Copy deleted on"),
    ];
    let table = visit.table(columns).already_sorted_by("Partition");
    table.paged(
        Vec::from_iter(moves),
        |(partition, reassignment)| {
            let [old_replicas, _] = ends_of(reassignment);
            sort_keys![partition, &old_replicas, &reassignment.adding]
        },
        |(partition, reassignment)| {
            let [old_replicas, _] = ends_of(reassignment);
            html! {
                tr {
                    td.wide { (partition_link(partition)) }
                    td { (brokers(&old_replicas)) }
                    td { (brokers(&reassignment.adding)) }
                }
            }
        },
    )
}

/// Offers to cancel the move of the partition that the URL names, or else all moves.
pub(super) async fn preview(visit: &Visit) -> ConsoleResult {
    let mut all = visit
        .cluster
        .list_reassignments()
        .await
        .explain_denial(&[Need::Cluster(Describe)])?;
    if let Some(only) = visit.query.exact("partition") {
        all.retain(|partition, _| partition.to_string() == only);
    }
    if all.is_empty() {
        return Err(Problem::not_found(
            "There is nothing to cancel. The move may have ended.",
        ));
    }
    let lossy = take_out_lossy(visit, &mut all).await?;
    if all.is_empty() {
        return Err(Problem::invalid(about_lossy(&lossy)));
    }
    let mut all = Vec::from_iter(all);
    // The form has a hidden field for each move, and can hold only so many.
    let beyond = all.len().saturating_sub(PARTITIONS_MAX);
    all.truncate(PARTITIONS_MAX);
    let count = text::counted(all.len(), "move");
    let body = html! {
        (widgets::notice(Tone::Warn, html! {
            strong { "Each partition stays on its old brokers." }
            " What was copied to the new ones is deleted."
            @if beyond > 0 { " The console leaves " (text::counted(beyond, "move")) " for a second round." }
        }))
        @if !lossy.is_empty() { (widgets::notice(Tone::Bad, html! { (about_lossy(&lossy)) })) }
        .card { (table(visit, &all)) }
        p.muted {
            "Throttles stay as they are. " code { "kavka reassign-partitions --verify" }
            " with the plan's file "
            "removes those of that tool. A running " code { "kavka balance" } " or " code { "kavka drain" }
            " may start the moves again, so stop it first. Its " code { "--cancel" } " removes its throttles."
        }
        (forms::post(visit, &Link::to("moves-cancel"), html! {
            @for (partition, reassignment) in &all { (confirmation::entry(partition, fingerprint(reassignment))) }
            .buttons {
                button.danger { "Cancel " (count) } a.button href=(Link::to("moves")) { "Keep moving" }
            }
        }))
    };
    Ok(Page::new(format!("Cancel {count}?"), body)
        .under(Link::to("moves"), "Moves")
        .into())
}

pub(super) async fn cancel(visit: &Visit) -> ConsoleResult {
    let shown = confirmation::entries::<u64>(&visit.form)?;
    let mut running = visit
        .cluster
        .list_reassignments()
        .await
        .explain_denial(&[Need::Cluster(Describe)])?;
    running.retain(|partition, reassignment| shown.get(partition) == Some(&fingerprint(reassignment)));
    // A move that has become lossy since the preview is left alone too, and is reported as changed.
    take_out_lossy(visit, &mut running).await?;
    // A target of `None` cancels.
    let targets: BTreeMap<_, _> = running
        .into_keys()
        .map(|partition| (partition, None))
        .collect_by_insert();
    if targets.is_empty() {
        return Err(Problem::invalid(
            "These moves have ended or changed since, so none was cancelled.",
        ));
    }
    let results = visit
        .cluster
        .reassign(&targets)
        .await
        .explain_denial(&[Need::Cluster(Alter)])?;
    // The next page must show the change, so this waits until the brokers know of it.
    visit.cluster.settle().await;
    // `require_all` fails unless all were cancelled. The two permissions only explain a denial.
    let needed_on_topics = Describe;
    confirmation::require_all(&results, needed_on_topics, Need::Cluster(Alter))?;
    let mut done = format!("Cancelled {}.", text::counted(targets.len(), "move"));
    let others = shown.len() - targets.len();
    if others > 0 {
        done += &format!(
            " Another {} had ended or changed since the preview.",
            text::number(others)
        );
    }
    Ok(Reply::Done(Link::to("moves"), done))
}
