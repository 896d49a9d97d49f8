//! The reassignments that run, and the copies between log directories, with their progress in bytes.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use maud::{Markup, html};

use super::{brokers, ends_of, page, partition_link};
use crate::cluster_client::admin::log_dirs::LogDir;
use crate::cluster_client::admin::reassignments::Reassignment;
use crate::cluster_client::{ClusterResult, Node};
use crate::common::TopicPartition;
use crate::console::link::Link;
use crate::console::pages::refusal::{Need, Needing};
use crate::console::reply::ConsoleResult;
use crate::console::view::table::{Key, keys};
use crate::console::view::{Tone, text, widgets};
use crate::console::visit::Visit;
use crate::security::acl::AclOperation::Describe;

const COPIES_SHOWN_MAX: usize = 50;

/// The path and the size of each replica, by its broker, its partition, and whether it is a future one.
type Stored<'a> = BTreeMap<(i32, &'a TopicPartition, bool), (&'a str, u64)>;

pub(super) async fn show(visit: &Visit) -> ConsoleResult {
    let mut all = match visit
        .cluster
        .list_reassignments()
        .await
        .needing(&[Need::Cluster(Describe)])
    {
        Ok(all) => Vec::from_iter(all),
        Err(problem) => return Ok(page("Running", html! {}).failed(problem).into()),
    };
    let table = visit
        .table(["Partition", "From", "To", "Copied*", "#"])
        .given_by("partition");
    table.sort(&mut all, |(partition, it)| keys_of(partition, it, &Stored::new()));
    // One request to each broker brings the sizes, however many are asked for.
    let measured = if table.is_sorted_by_a_measure() {
        &all
    } else {
        table.listing().shown(&all)
    };
    let partitions = Vec::from_iter(measured.iter().map(|(it, _)| it));
    let nodes = visit.cluster.nodes().await?;
    let answers = join_all(nodes.iter().map(|node| log_dirs(visit, node, &partitions))).await;
    let mut stored = Stored::new();
    for (node, directories) in nodes.iter().zip(&answers) {
        for directory in directories.iter().flatten() {
            for it in &directory.replicas {
                let size = it.size_bytes.max(0).cast_unsigned();
                stored.insert((node.id, &it.partition, it.is_future), (&directory.path, size));
            }
        }
    }
    let is_down = |id| !nodes.iter().any(|node| node.id == id);
    let table = table.paged(
        Vec::from_iter(&all),
        |(partition, it)| keys_of(partition, it, &stored),
        |(partition, it)| row(visit, partition, it, &stored, is_down),
    );
    let cancel =
        html! { @if visit.may_change() { a.danger href=(Link::to("moves-cancel")) { "Cancel all" } } };
    let content = html! {
        @if all.is_empty() {
            .card { (widgets::empty("No partition is being reassigned", html! {
                p { "The " a href=(Link::to("balance")) { "balance" } " shows whether some should be." }
            })) }
        } @else {
            (widgets::card_with(text::counted(all.len(), "reassignment"), cancel, table))
        }
        (copies(visit, &stored))
        @for (node, _) in nodes.iter().zip(&answers).filter(|(_, answer)| answer.is_err()) {
            p.muted { "Broker " (node.id) " has not described its disks, so its copies are unknown." }
        }
    };
    Ok(page("Running", widgets::live("moves", content))
        .refreshed_every(5)
        .into())
}

/// Only a broker with several directories can copy between them, so only it is asked for all its replicas.
async fn log_dirs(visit: &Visit, node: &Node, partitions: &[&TopicPartition]) -> ClusterResult<Vec<LogDir>> {
    // This client asks only that broker, and only once.
    let broker = visit.cluster.only_at(node.address.clone());
    match broker.describe_log_dirs_with(node.id, partitions).await? {
        several if several.len() > 1 => broker.describe_log_dirs(node.id).await,
        one => Ok(one),
    }
}

/// The size of the largest of these replicas, which shows how much is to be copied.
fn largest(stored: &Stored<'_>, partition: &TopicPartition, brokers: &[i32]) -> Option<u64> {
    let sizes = brokers
        .iter()
        .filter_map(|id| stored.get(&(*id, partition, false)));
    sizes.map(|(_, size)| *size).max()
}

/// A reassignment has come as far as its slowest copy.
fn keys_of(partition: &TopicPartition, reassignment: &Reassignment, stored: &Stored<'_>) -> [Key; 5] {
    let [from, to] = ends_of(reassignment);
    let copies = reassignment
        .adding
        .iter()
        .map(|id| largest(stored, partition, &[*id]));
    let share = copies
        .min()
        .flatten()
        .zip(largest(stored, partition, &from))
        .map(share);
    keys![partition, &from, &to, share, Key::Unknown]
}

fn share((copied, whole): (u64, u64)) -> f64 {
    copied as f64 / whole.max(1) as f64
}

fn row(
    visit: &Visit,
    partition: &TopicPartition,
    reassignment: &Reassignment,
    stored: &Stored<'_>,
    is_down: impl Fn(i32) -> bool,
) -> Markup {
    // These are the replicas before the reassignment and after it.
    let [from, to] = ends_of(reassignment);
    let size_on = |id: &i32| largest(stored, partition, &[*id]);
    let whole = largest(stored, partition, &from);
    let cancel = Link::to("moves-cancel").with("partition", partition);
    html! {
        tr {
            td.wide { (partition_link(partition)) }
            td { (widgets::brokers(&from, &is_down)) }
            td { (widgets::brokers(&to, &is_down)) }
            td.nowrap {
                @for id in &reassignment.adding {
                    div {
                        (widgets::brokers(&[*id], &is_down)) " "
                        @if is_down(*id) {
                            span.muted { "It waits for this broker, which is down." }
                        } @else {
                            (text::or_unknown(size_on(id).zip(whole).map(progress)))
                        }
                    }
                }
                @if reassignment.adding.is_empty() { span.muted { "It waits for replicas to be in sync." } }
            }
            td.number {
                @if visit.may_change() {
                    a href=(cancel) aria-label={ "Cancel " (partition.to_string()) } { "Cancel" }
                }
            }
        }
    }
}

fn progress((copied, whole): (u64, u64)) -> Markup {
    let label = format!("{} of {}", text::bytes(copied), text::bytes(whole));
    widgets::meter(Tone::Plain, share((copied, whole)), label)
}

fn copies(visit: &Visit, stored: &Stored<'_>) -> Markup {
    let mut copies = Vec::from_iter(stored.iter().filter(|((_, _, is_future), _)| *is_future));
    let table = visit
        .table(["Partition", "Broker", "From", "To", "Copied"])
        .named("copies")
        .given_by("broker");
    table.sort(&mut copies, |((id, partition, _), (path, copied))| {
        let (source, whole) = stored.get(&(*id, *partition, false)).copied().unzip();
        keys![
            *partition,
            *id,
            source,
            *path,
            whole.map(|whole| share((*copied, whole)))
        ]
    });
    let rows = html! {
        @for ((id, partition, _), (path, copied)) in copies.iter().take(COPIES_SHOWN_MAX) {
            @let source = stored.get(&(*id, *partition, false));
            tr {
                td.wide { (partition_link(partition)) }
                td { (brokers(&[*id])) }
                td.wide { (text::or_unknown(source.map(|(path, _)| text::name(path)))) }
                td.wide { (text::name(path)) }
                td { (text::or_unknown(source.map(|(_, whole)| progress((*copied, *whole))))) }
            }
        }
    };
    let cut = html! {
        @if copies.len() > COPIES_SHOWN_MAX {
            "The first " (COPIES_SHOWN_MAX) " of " (text::number(copies.len()))
        }
    };
    let table = table.around(rows);
    html! { @if !copies.is_empty() { (widgets::card_with("Copies between log directories", cut, table)) } }
}
