//! The reassignments that run, and the copies between log directories, with their progress in bytes.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use maud::{Html, html};

use super::throttles::Throttles;
use super::{HOW_TO_STOP_HEALING, brokers, ends_of, moves_of_healer, page, partition_link};
use crate::history::{CopiedBytes, CopyPace};
use crate::link::Link;
use crate::pages::confirmation;
use crate::pages::refusal::{ExplainDenial, Need};
use crate::reply::ConsoleResult;
use crate::view::table::{Key, TableColumn, sort_keys};
use crate::view::{Tone, text, widgets};
use crate::visit::Visit;
use kavka_cluster_client::admin::log_dirs::LogDir;
use kavka_cluster_client::admin::reassignments::Reassignment;
use kavka_cluster_client::{ClusterResult, Node};
use kavka_concepts::TopicPartition;
use kavka_security::acl::AclOperation::Describe;

const COPIES_SHOWN_MAX: usize = 50;

struct ReplicaOnDisk<'a> {
    /// The path of its log directory.
    path: &'a str,
    size: u64,
}

/// The replicas that the brokers have described, by broker id and partition.
#[derive(Default)]
struct DescribedReplicas<'a> {
    current: BTreeMap<(i32, &'a TopicPartition), ReplicaOnDisk<'a>>,
    /// Each is a copy in another directory of the same broker, which will replace the current replica.
    future: BTreeMap<(i32, &'a TopicPartition), ReplicaOnDisk<'a>>,
}

impl<'a> DescribedReplicas<'a> {
    fn add(&mut self, broker_id: i32, directory: &'a LogDir) {
        for replica in &directory.replicas {
            let key = (broker_id, &replica.partition);
            let on_disk = ReplicaOnDisk {
                path: &directory.path,
                size: replica.size_bytes.max(0).cast_unsigned(),
            };
            if replica.is_future {
                self.future.insert(key, on_disk);
            } else {
                self.current.insert(key, on_disk);
            }
        }
    }
}

/// What is known of the reassignments that a page shows.
struct Progress<'a> {
    stored: &'a DescribedReplicas<'a>,
    throttles: Throttles,
    /// By [`copy_key`].
    paces: BTreeMap<u64, CopyPace>,
    of_healer: BTreeSet<TopicPartition>,
}

fn copy_key(partition: &TopicPartition, new_replica: i32) -> u64 {
    confirmation::fingerprint((partition, new_replica))
}

impl<'a> Progress<'a> {
    /// Only the `answering` brokers are asked for their throttles.
    async fn of(
        visit: &Visit,
        shown: &[&(TopicPartition, Reassignment)],
        stored: &'a DescribedReplicas<'a>,
        answering: &[i32],
    ) -> Self {
        let copies = shown.iter().flat_map(|(partition, reassignment)| {
            let [from, _] = ends_of(reassignment);
            let whole = size_to_copy(stored, partition, &from);
            reassignment.adding.iter().filter_map(move |id| {
                let done = size_on(stored, partition, *id)?;
                let left = whole?.saturating_sub(done);
                Some((copy_key(partition, *id), CopiedBytes { done, left }))
            })
        });
        let paces = visit
            .session
            .samples
            .borrow_mut()
            .add_copies(visit.now_ms, copies);
        let mut partitions = Vec::from_iter(shown.iter().map(|(partition, _)| partition));
        partitions.sort_unstable();
        let (throttles, of_healer) = match partitions.is_empty() {
            true => Default::default(),
            false => tokio::join!(
                Throttles::read(visit, &partitions, answering),
                moves_of_healer(visit)
            ),
        };
        Self {
            stored,
            throttles,
            paces,
            of_healer,
        }
    }

    fn pace(&self, partition: &TopicPartition, new_replica: i32) -> Html {
        html! {
            @if let Some(pace) = self.paces.get(&copy_key(partition, new_replica)) {
                @let rate = text::bytes(pace.bytes_per_second as u64);
                @match pace.left_ms {
                    Some(left_ms) => { (rate) "/s, about " (text::duration(left_ms.max(1000) / 1000 * 1000)) " left, " },
                    // A low throttle can leave minutes between two fetches.
                    None if pace.bytes_per_second == 0.0 => "nothing copied lately, ",
                    None => { (rate) "/s, not catching up, " },
                }
            }
        }
    }
}

fn columns() -> [TableColumn; 5] {
    [
        TableColumn::text("Partition"),
        TableColumn::text("From"),
        TableColumn::text("To"),
        TableColumn::text("Copied").measured_on_demand(),
        TableColumn::actions(),
    ]
}

pub(super) async fn show(visit: &Visit) -> ConsoleResult {
    let mut all = match visit
        .cluster
        .list_reassignments()
        .await
        .explain_denial(&[Need::Cluster(Describe)])
    {
        Ok(all) => Vec::from_iter(all),
        Err(problem) => return Ok(page("Running", html! {}).failed(problem).into()),
    };
    let table = visit.table(columns()).already_sorted_by("Partition");
    // The rows are first sorted without sizes, to learn which are on this page. Only their sizes are asked
    // for, unless the table is sorted by "Copied", which needs those of all rows.
    table.sort(&mut all, |(partition, reassignment)| {
        keys_of(partition, reassignment, &DescribedReplicas::default())
    });
    let measured = if table.is_sorted_by_a_measure() {
        &all
    } else {
        table.listing().shown(&all)
    };
    let partitions = Vec::from_iter(measured.iter().map(|(partition, _)| partition));
    let nodes = visit.cluster.nodes().await?;
    let answers = join_all(nodes.iter().map(|node| log_dirs(visit, node, &partitions))).await;
    let mut stored = DescribedReplicas::default();
    for (node, directories) in nodes.iter().zip(&answers) {
        for directory in directories.iter().flatten() {
            stored.add(node.id, directory);
        }
    }
    let is_down = |id| !nodes.iter().any(|node| node.id == id);
    let keys = |(partition, reassignment): &&(_, _)| keys_of(partition, reassignment, &stored);
    let mut rows = Vec::from_iter(&all);
    table.sort(&mut rows, keys);
    let answering = nodes.iter().zip(&answers).filter(|(_, answer)| answer.is_ok());
    let answering = Vec::from_iter(answering.map(|(node, _)| node.id));
    let progress = Progress::of(visit, table.listing().shown(&rows), &stored, &answering).await;
    let table = table.paged(rows, keys, |(partition, reassignment)| {
        row(visit, partition, reassignment, &progress, is_down)
    });
    let of_healer = all
        .iter()
        .filter(|(partition, _)| progress.of_healer.contains(partition))
        .count();
    let may_cancel = visit.may_change() && of_healer < all.len();
    let cancel = html! { @if may_cancel { a.danger href=(Link::to("moves-cancel")) { "Cancel all" } } };
    let content = html! {
        @if all.is_empty() {
            .card { (widgets::empty("No partition is being reassigned", html! {
                p { "The " a href=(Link::to("balance")) { "balance" } " shows whether some should be." }
            })) }
        } @else {
            (widgets::card_with(text::counted(all.len(), "reassignment"), cancel, table))
            p.muted {
                "All throttled moves of a broker share its throttle. Rates are measured while this page is open."
                @if of_healer > 0 { " " (HOW_TO_STOP_HEALING) }
            }
        }
        (directory_copies(visit, &stored))
        @for (node, _) in nodes.iter().zip(&answers).filter(|(_, answer)| answer.is_err()) {
            p.muted { "Broker " (node.id) " has not described its disks, so its copies are unknown." }
        }
    };
    Ok(page("Running", widgets::live("moves", content))
        .refreshed_every(5)
        .into())
}

/// Asks a broker for its log directories, with the replicas of `partitions`. A broker that turns out to have
/// several directories may be copying any other replica between them. The page lists those copies too, so
/// that broker is asked a second time, for all its replicas.
async fn log_dirs(visit: &Visit, node: &Node, partitions: &[&TopicPartition]) -> ClusterResult<Vec<LogDir>> {
    // This client asks only that broker, and does not retry.
    let broker = visit.cluster.only_at(node.address.clone());
    match broker.describe_log_dirs_with(node.id, partitions).await? {
        several if several.len() > 1 => broker.describe_log_dirs(node.id).await,
        one => Ok(one),
    }
}

fn size_on(stored: &DescribedReplicas<'_>, partition: &TopicPartition, broker_id: i32) -> Option<u64> {
    Some(stored.current.get(&(broker_id, partition))?.size)
}

/// How much each new replica has to copy, which is the size of the largest replica on the brokers `from`.
fn size_to_copy(stored: &DescribedReplicas<'_>, partition: &TopicPartition, from: &[i32]) -> Option<u64> {
    from.iter().filter_map(|id| size_on(stored, partition, *id)).max()
}

/// The values by which the row of a reassignment is sorted. It has come as far as its slowest new replica.
fn keys_of(
    partition: &TopicPartition,
    reassignment: &Reassignment,
    stored: &DescribedReplicas<'_>,
) -> [Key; 5] {
    let [from, to] = ends_of(reassignment);
    let new_sizes = reassignment
        .adding
        .iter()
        .map(|id| size_on(stored, partition, *id));
    // `None` is less than any size, so one unknown size makes the progress unknown.
    let slowest = new_sizes.min().flatten();
    let copied_share = match (slowest, size_to_copy(stored, partition, &from)) {
        (Some(copied), Some(whole)) => Some(share(copied, whole)),
        _ => None,
    };
    sort_keys![partition, &from, &to, copied_share, Key::NOT_SORTABLE]
}

fn share(copied: u64, whole: u64) -> f64 {
    copied as f64 / whole.max(1) as f64
}

fn row(
    visit: &Visit,
    partition: &TopicPartition,
    reassignment: &Reassignment,
    known: &Progress<'_>,
    is_down: impl Fn(i32) -> bool,
) -> Html {
    let stored = known.stored;
    // These are the replicas before the reassignment and after it.
    let [from, to] = ends_of(reassignment);
    let whole = size_to_copy(stored, partition, &from);
    let progress_on = |id: i32| Some(progress(size_on(stored, partition, id)?, whole?));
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
                            (text::or_unknown(progress_on(*id)))
                            div.muted { (known.pace(partition, *id)) (known.throttles.shown(partition, *id)) }
                        }
                    }
                }
                @if reassignment.adding.is_empty() { span.muted { "It waits for replicas to be in sync." } }
            }
            td.number {
                @if known.of_healer.contains(partition) {
                    (widgets::badge(Tone::Plain, "self-healing"))
                } @else if visit.may_change() {
                    a href=(cancel) aria-label={ "Cancel " (partition.to_string()) } { "Cancel" }
                }
            }
        }
    }
}

fn progress(copied: u64, whole: u64) -> Html {
    let label = format!("{} of {}", text::bytes(copied), text::bytes(whole));
    widgets::meter(Tone::Plain, share(copied, whole), label)
}

fn directory_copies(visit: &Visit, stored: &DescribedReplicas<'_>) -> Html {
    let mut copies = Vec::from_iter(&stored.future);
    let columns = [
        TableColumn::text("Partition"),
        TableColumn::text("Broker"),
        TableColumn::text("From"),
        TableColumn::text("To"),
        TableColumn::text("Copied"),
    ];
    let table = visit.table(columns).named("copies").already_sorted_by("Broker");
    table.sort(&mut copies, |((id, partition), copy)| {
        let source = stored.current.get(&(*id, *partition));
        let copied_share = source.map(|source| share(copy.size, source.size));
        sort_keys![
            *partition,
            *id,
            source.map(|source| source.path),
            copy.path,
            copied_share
        ]
    });
    let rows = html! {
        @for ((id, partition), copy) in copies.iter().take(COPIES_SHOWN_MAX) {
            @let source = stored.current.get(&(*id, *partition));
            tr {
                td.wide { (partition_link(partition)) }
                td { (brokers(&[*id])) }
                td.wide { (text::or_unknown(source.map(|source| text::name(source.path)))) }
                td.wide { (text::name(copy.path)) }
                td { (text::or_unknown(source.map(|source| progress(copy.size, source.size)))) }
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
