//! Cancels reassignments. One that has begun, or got another target, since the preview is left alone.

use std::collections::BTreeMap;

use maud::{Html, html};

use super::{HOW_TO_STOP_HEALING, brokers, ends_of, moves_of_healer, partition_link};
use crate::link::Link;
use crate::pages::confirmation::{self, PARTITIONS_MAX};
use crate::pages::refusal::{ExplainDenial, Need};
use crate::reply::{ConsoleResult, Problem, Reply};
use crate::view::table::{TableColumn, sort_keys};
use crate::view::{Page, Tone, forms, text, widgets};
use crate::visit::Visit;
use kavka_cluster_client::Metadata;
use kavka_cluster_client::admin::reassignments::Reassignment;
use kavka_concepts::TopicPartition;
use kavka_security::acl::AclOperation::{Alter, Describe};

type Moves = BTreeMap<TopicPartition, Reassignment>;

async fn metadata_of(visit: &Visit, moves: &Moves) -> ConsoleResult<Metadata> {
    let topics = confirmation::topics_of(moves.keys());
    Ok(visit.cluster.metadata(Some(&topics)).await?)
}

/// A hash of the replicas before and after the move. The preview's form carries it to `cancel`.
fn fingerprint(reassignment: &Reassignment) -> u64 {
    confirmation::fingerprint(ends_of(reassignment))
}

/// Takes out the moves of which no old replica is known to be in sync. To cancel one may delete the only
/// copies of its last records, and Kafka does that for a topic that allows unclean elections.
/// Returns the names of their partitions.
fn take_out_lossy(metadata: &Metadata, moves: &mut Moves) -> Vec<String> {
    let has_old_replica_in_sync = |partition: &TopicPartition, reassignment: &Reassignment| {
        let state = metadata.partition(partition);
        state.is_ok_and(|state| state.isr.iter().any(|id| !reassignment.adding.contains(id)))
    };
    let (safe, lossy): (BTreeMap<_, _>, BTreeMap<_, _>) = std::mem::take(moves)
        .into_iter()
        .partition(|(partition, reassignment)| has_old_replica_in_sync(partition, reassignment));
    *moves = safe;
    lossy.keys().map(ToString::to_string).collect()
}

fn about_lossy(partitions: &[String]) -> String {
    format!(
        "No old replica of {} is in sync, or you may not describe that topic. To cancel there could lose \
         records, so the console does not. Bring one of the old brokers back first.",
        text::first_few(partitions)
    )
}

fn leader_of(metadata: &Metadata, partition: &TopicPartition) -> Option<i32> {
    metadata.partition(partition).ok()?.leader
}

/// Names the partitions that will prefer another leader than their present one, if there are any.
fn about_leaders(metadata: &Metadata, moves: &Moves) -> Option<String> {
    let changed = moves.iter().filter(|(partition, reassignment)| {
        let [staying, _] = ends_of(reassignment);
        staying.first().copied() != leader_of(metadata, partition)
    });
    let changed = Vec::from_iter(changed.map(|(partition, _)| partition.to_string()));
    (!changed.is_empty()).then(|| {
        format!(
            "That leaves {} with a preferred leader other than the present leader. To change the order, \
             reassign the same replicas with kavka reassign-partitions, which copies nothing.",
            text::first_few(&changed)
        )
    })
}

fn table(visit: &Visit, moves: &Moves, metadata: &Metadata) -> Html {
    let columns = [
        TableColumn::text("Partition"),
        TableColumn::text("Leader now"),
        TableColumn::text("Replicas afterwards"),
        TableColumn::text("Copy deleted on"),
    ];
    let table = visit.table(columns).already_sorted_by("Partition");
    table.paged(
        Vec::from_iter(moves),
        |(partition, reassignment)| {
            let [old_replicas, _] = ends_of(reassignment);
            sort_keys![
                *partition,
                leader_of(metadata, partition),
                &old_replicas,
                &reassignment.adding
            ]
        },
        |(partition, reassignment)| {
            let [old_replicas, _] = ends_of(reassignment);
            html! {
                tr {
                    td.wide { (partition_link(partition)) }
                    td { (brokers(leader_of(metadata, partition).as_slice())) }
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
    let (of_healer, asked) = (moves_of_healer(visit).await, all.len());
    all.retain(|partition, _| !of_healer.contains(partition));
    if all.is_empty() {
        return Err(Problem::invalid(HOW_TO_STOP_HEALING));
    }
    let spares_healer = all.len() < asked;
    let metadata = metadata_of(visit, &all).await?;
    let lossy = take_out_lossy(&metadata, &mut all);
    if all.is_empty() {
        return Err(Problem::invalid(about_lossy(&lossy)));
    }
    // The form has a hidden field for each move, and can hold only so many.
    let beyond = all.len().saturating_sub(PARTITIONS_MAX);
    let all = Moves::from_iter(all.into_iter().take(PARTITIONS_MAX));
    let count = text::counted(all.len(), "move");
    let body = html! {
        (widgets::notice(Tone::Warn, html! {
            strong { "Each partition stays on its old brokers." }
            " What was copied to the new ones is deleted. The old order of the replicas does not come back, "
            "because the cluster has not kept it. The first replica is the preferred leader."
            @if let Some(warning) = about_leaders(&metadata, &all) { " " (warning) }
            @if beyond > 0 { " The console leaves " (text::counted(beyond, "move")) " for a second round." }
        }))
        @if !lossy.is_empty() { (widgets::notice(Tone::Bad, html! { (about_lossy(&lossy)) })) }
        @if spares_healer { (widgets::notice(Tone::Plain, html! { (HOW_TO_STOP_HEALING) })) }
        .card { (table(visit, &all, &metadata)) }
        p.muted {
            "Throttles stay as they are. " code { "kavka reassign-partitions --verify" }
            " with the plan's file "
            "removes those of that tool. A running " code { "kavka balance" } " or " code { "kavka drain" }
            " may start the moves again, so stop it first. Its " code { "--cancel" } " removes its throttles."
        }
        // After a failure, the preview at this address is shown again, and must offer no other moves.
        (forms::post(visit, &visit.here, html! {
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
    let metadata = metadata_of(visit, &running).await?;
    take_out_lossy(&metadata, &mut running);
    let warning = about_leaders(&metadata, &running);
    // A target of `None` cancels.
    let targets: BTreeMap<_, _> = running.into_keys().map(|partition| (partition, None)).collect();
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
    if let Some(warning) = &warning {
        done += &format!(" {warning}");
    }
    Ok(match others > 0 || warning.is_some() {
        true => Reply::DoneWithWarning(Link::to("moves"), done),
        false => Reply::Done(Link::to("moves"), done),
    })
}
