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
use crate::console::reply::ConsoleResult;
use crate::console::view::lists::Listing;
use crate::console::view::{Tone, text, widgets};
use crate::console::visit::Visit;

const COPIES_SHOWN_MAX: usize = 50;

/// The path and the size of each replica, by its broker, its partition, and whether it is a future one.
type Stored<'a> = BTreeMap<(i32, &'a TopicPartition, bool), (&'a str, u64)>;

pub(super) async fn show(visit: &Visit) -> ConsoleResult {
    let all = match visit.cluster.list_reassignments().await {
        Ok(all) => Vec::from_iter(all),
        Err(error) => return Ok(page("Running", html! {}).failed(error.into()).into()),
    };
    let listing = Listing::of(&visit.here, &visit.query);
    let shown = listing.shown(&all);
    let partitions = Vec::from_iter(shown.iter().map(|(it, _)| it));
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
    let rows = html! { @for (partition, it) in shown { (row(visit, partition, it, &stored, is_down)) } };
    let cancel =
        html! { @if visit.may_change() { a.danger href=(Link::to("moves-cancel")) { "Cancel all" } } };
    let content = html! {
        @if all.is_empty() {
            .card { (widgets::empty("No partition is being reassigned", html! {
                p { "The " a href=(Link::to("balance")) { "balance" } " shows whether some should be." }
            })) }
        } @else {
            (widgets::card_with(text::counted(all.len(), "reassignment"), cancel, html! {
                (widgets::table(&["Partition", "From", "To", "Copied", "#"], rows)) (listing.pager(all.len()))
            }))
        }
        (copies(&stored))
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

fn row(
    visit: &Visit,
    partition: &TopicPartition,
    reassignment: &Reassignment,
    stored: &Stored<'_>,
    is_down: impl Fn(i32) -> bool,
) -> Markup {
    // These are the replicas before the reassignment and after it. The largest old one shows how much is to
    // be copied.
    let [from, to] = ends_of(reassignment);
    let size_on = |id: &i32| stored.get(&(*id, partition, false)).map(|(_, size)| *size);
    let whole = from.iter().filter_map(size_on).max();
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
    widgets::meter(Tone::Plain, copied as f64 / whole as f64, label)
}

fn copies(stored: &Stored<'_>) -> Markup {
    let copies = Vec::from_iter(stored.iter().filter(|((_, _, is_future), _)| *is_future));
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
    let table = widgets::table(&["Partition", "Broker", "From", "To", "Copied"], rows);
    html! { @if !copies.is_empty() { (widgets::card_with("Copies between log directories", cut, table)) } }
}
