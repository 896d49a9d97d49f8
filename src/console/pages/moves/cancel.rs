//! Cancels reassignments. One that has begun, or got another target, since the preview is left alone.

use std::collections::BTreeMap;

use maud::html;

use super::{brokers, ends_of, partition_link};
use crate::cluster_client::admin::reassignments::Reassignment;
use crate::common::TopicPartition;
use crate::console::link::Link;
use crate::console::pages::confirmation::{self, PARTITIONS_MAX};
use crate::console::pages::refusal::{Need, Needing};
use crate::console::reply::{ConsoleResult, Problem, Reply};
use crate::console::view::table::keys;
use crate::console::view::{Page, Tone, forms, text, widgets};
use crate::console::visit::Visit;
use crate::security::acl::AclOperation::{Alter, Describe};
use crate::stable_sort::CollectByInsert;

const NAMED_MAX: usize = 5;

/// A hash of the replicas before and after the move. The preview's form carries it to `cancel`.
fn fingerprint(reassignment: &Reassignment) -> u64 {
    confirmation::fingerprint(ends_of(reassignment))
}

/// Takes out the moves of which no old replica is known to be in sync. To cancel one may delete the only
/// copies of its last records, and Kafka does that for a topic that allows unclean elections.
async fn take_out_lossy(
    visit: &Visit,
    moves: &mut BTreeMap<TopicPartition, Reassignment>,
) -> ConsoleResult<Vec<String>> {
    let topics = confirmation::topics_of(moves.keys());
    let metadata = visit.cluster.metadata(Some(&topics)).await?;
    let is_lossy = |partition: &TopicPartition, it: &Reassignment| {
        let state = metadata.partition(partition);
        !state.is_ok_and(|state| state.isr.iter().any(|id| !it.adding.contains(id)))
    };
    let lossy: BTreeMap<_, _>;
    (lossy, *moves) = std::mem::take(moves)
        .into_iter()
        .partition(|(partition, it)| is_lossy(partition, it));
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

pub(super) async fn preview(visit: &Visit) -> ConsoleResult {
    let only = visit.query.exact("partition");
    let mut all = visit
        .cluster
        .list_reassignments()
        .await
        .needing(&[Need::Cluster(Describe)])?;
    all.retain(|it, _| only.is_none_or(|only| it.to_string() == only));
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
    let beyond = all.len().saturating_sub(PARTITIONS_MAX);
    all.truncate(PARTITIONS_MAX);
    let count = text::counted(all.len(), "move");
    let table = visit.table(["Partition", "Stays on", "Copy deleted on"]).given_by("partition").paged(
        Vec::from_iter(&all),
        |(partition, it)| {
            let [from, _] = ends_of(it);
            keys![partition, &from, &it.adding]
        },
        |(partition, it)| {
            let [from, _] = ends_of(it);
            html! {
                tr { td.wide { (partition_link(partition)) } td { (brokers(&from)) } td { (brokers(&it.adding)) } }
            }
        },
    );
    let body = html! {
        (widgets::notice(Tone::Warn, html! {
            strong { "Each partition stays on its old brokers." }
            " What was copied to the new ones is deleted."
            @if beyond > 0 { " The console leaves " (text::counted(beyond, "move")) " for a second round." }
        }))
        @if !lossy.is_empty() { (widgets::notice(Tone::Bad, html! { (about_lossy(&lossy)) })) }
        .card { (table) }
        p.muted {
            "Throttles stay as they are. " code { "kavka reassign-partitions --verify" }
            " with the plan's file "
            "removes those of that tool. A running " code { "kavka balance" } " or " code { "kavka drain" }
            " may start the moves again, so stop it first. Its " code { "--cancel" } " removes its throttles."
        }
        (forms::post(visit, &Link::to("moves-cancel"), html! {
            @for (partition, it) in &all { (confirmation::entry(partition, fingerprint(it))) }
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
        .needing(&[Need::Cluster(Describe)])?;
    running.retain(|partition, it| shown.get(partition) == Some(&fingerprint(it)));
    take_out_lossy(visit, &mut running).await?;
    // A target of `None` cancels. The `true` below allows the replication factor to change.
    let targets: BTreeMap<_, _> = running.into_keys().map(|it| (it, None)).collect_by_insert();
    if targets.is_empty() {
        return Err(Problem::invalid(
            "These moves have ended or changed since, so none was cancelled.",
        ));
    }
    let results = visit
        .cluster
        .reassign(&targets, true)
        .await
        .needing(&[Need::Cluster(Alter)])?;
    // The next page must show the change, so this waits until the brokers know of it.
    visit.cluster.settle().await;
    confirmation::require_all(&results, Describe, Need::Cluster(Alter))?;
    let mut done = format!("Cancelled {}.", text::counted(targets.len(), "move"));
    if let others @ 1.. = shown.len() - targets.len() {
        done += &format!(
            " Another {} had ended or changed since the preview.",
            text::number(others)
        );
    }
    Ok(Reply::Done(Link::to("moves"), done))
}
