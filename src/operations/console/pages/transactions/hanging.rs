//! The transactions that are open in a partition, but that no coordinator knows, as `kavka status` finds
//! them.

use futures_util::future::join_all;
use maud::{Html, html};

use crate::link::Link;
use crate::view::table::{Key, TableColumn, sort_keys};
use crate::view::{Tone, text, widgets};
use crate::visit::Visit;
use kavka_cluster_client::{ClusterResult, Metadata, Node};
use kavka_health::diagnosis::PATIENCE_MS;
use kavka_health::open_transactions;
use kavka_health::overview::{OpenTransaction, TransactionOwner};
use kavka_shell::quoting::flag;
use kavka_shell::units::listed;

pub(super) struct Hanging {
    /// It is empty if none was found.
    pub(super) card: Html,
    /// It says how far the search has reached.
    pub(super) remark: Html,
}

/// Each kavka broker tells in its report which transactions are open in its partitions. The coordinators
/// are then asked which of those they own.
pub(super) async fn of(visit: &Visit, brokers: &[Node], metadata: &ClusterResult<Metadata>) -> Hanging {
    let cluster = visit.cluster_with_short_timeouts();
    let ask = async |broker: &Node| cluster.only_at(broker.address.clone()).node_report().await;
    let reports = join_all(brokers.iter().map(ask)).await;
    let reports = Vec::from_iter(brokers.iter().zip(&reports));
    let mut open = open_transactions::ask(&cluster, &reports, metadata).await;
    // A report also names the topics that the user may not describe.
    open.retain(|transaction| match metadata {
        Ok(visible) => visible.topic(&transaction.partition.topic).is_ok(),
        Err(_) => false,
    });
    let doubt = open.iter().find_map(|transaction| match &transaction.owner {
        TransactionOwner::Unknown(reason) => Some(reason.clone()),
        _ => None,
    });
    open.retain(may_hang);
    open.sort_by(|a, b| a.partition.cmp(&b.partition));
    let mut without_report = Vec::new();
    for (broker, report) in &reports {
        if !matches!(report, Ok(Some(_))) {
            without_report.push(broker.id);
        }
    }
    let remark = remark(&without_report, metadata, doubt, open.is_empty());
    let server = brokers.first().map(|broker| broker.address.to_string());
    let card = html! { @if !open.is_empty() { (card(visit, open, &server.unwrap_or_default())) } };
    Hanging { card, remark }
}

/// A transaction whose owner could not be found out is suspected only after it has been idle for long.
fn may_hang(open: &OpenTransaction) -> bool {
    match open.owner {
        TransactionOwner::Nobody | TransactionOwner::Committed { .. } => true,
        TransactionOwner::Unknown(_) => idle_ms(open).is_some_and(|idle_ms| idle_ms >= PATIENCE_MS),
        TransactionOwner::Coordinator { .. } => false,
    }
}

/// Names the first reason why the search may have missed something. `doubt` says why the owner of a
/// transaction could not be found out.
fn remark(
    without_report: &[i32],
    metadata: &ClusterResult<Metadata>,
    doubt: Option<String>,
    has_found_none: bool,
) -> Html {
    let mut topics = metadata.iter().flat_map(|all| all.known_topics());
    let leaderless = topics.find(|(_, topic)| {
        topic
            .partitions
            .iter()
            .any(|partition| partition.leader.is_none())
    });
    html! {
        @if let Some(first) = without_report.first() {
            "Hanging transactions cannot be seen on broker " (listed(without_report)) ". That needs Describe on the "
            "cluster, and a kavka broker that answers. On any broker, "
            code { "kavka transactions find-hanging --broker-id " (first) } " finds them."
        } @else if let Err(error) = metadata {
            "Hanging transactions cannot be seen: " (text::name(&error.to_string()))
        } @else if let Some(reason) = doubt {
            "Whether a transaction hangs cannot be told, because " (text::name(&reason)) "."
        } @else if let Some((name, _)) = leaderless {
            "Whether a transaction hangs cannot be told for a partition without a leader, as in " (text::name(name)) "."
        } @else if has_found_none {
            "No transaction hangs in the topics that you may see."
        }
    }
}

/// The time since the timestamp of the producer's last batch.
fn idle_ms(open: &OpenTransaction) -> Option<i64> {
    Some(open.now_ms.saturating_sub(open.last_batch_ms?).max(0))
}

fn card(visit: &Visit, open: Vec<OpenTransaction>, server: &str) -> Html {
    let columns = [
        TableColumn::text("Partition"),
        TableColumn::text("State"),
        TableColumn::number("Begins at"),
        TableColumn::number("Idle for"),
        TableColumn::number("Producer id"),
        TableColumn::untitled(),
    ];
    let table = visit
        .table(columns)
        .named("hanging")
        .already_sorted_by("Partition");
    let state = |transaction: &OpenTransaction| match transaction.owner {
        TransactionOwner::Nobody => (Tone::Bad, "hangs"),
        TransactionOwner::Committed { .. } => (Tone::Bad, "has lost its commit marker"),
        _ => (Tone::Warn, "may hang"),
    };
    let offers_abort = open.iter().any(OpenTransaction::has_no_owner);
    let rows = table.whole(
        open,
        |transaction| {
            let (_, label) = state(transaction);
            sort_keys![
                &transaction.partition,
                label,
                transaction.first_offset,
                idle_ms(transaction),
                transaction.producer_id,
                Key::NOT_SORTABLE
            ]
        },
        |transaction| {
            let (topic, index, offset) = (&transaction.partition.topic, transaction.partition.partition, transaction.first_offset);
            let (tone, label) = state(transaction);
            let is_committed = matches!(transaction.owner, TransactionOwner::Committed { .. });
            html! {
                tr {
                    td.nowrap { a href=(Link::topic(topic)) { (text::name(&transaction.partition.to_string())) } }
                    td { (widgets::badge(tone, label)) }
                    td.number { a href=(Link::records_from(topic, index, offset)) { (text::number(offset)) } }
                    td.number { (text::or_unknown(idle_ms(transaction).map(text::duration))) }
                    td.number { (transaction.producer_id) }
                    td.command {
                        @if is_committed || transaction.has_no_owner() {
                            pre {
                                "kavka transactions " (flag("bootstrap-server", server))
                                (if is_committed { " commit " } else { " abort " })
                                (flag("topic", topic)) " --partition " (index) " --start-offset " (offset)
                            }
                            @if is_committed { span.muted { "Its last records may have been lost with the marker." } }
                        } @else { span.muted { "Do not abort it before that is certain." } }
                    }
                }
            }
        },
    );
    let effect = html! { "Consumers with read_committed cannot pass them until they end." };
    let body = html! {
        @if offers_abort {
            .padded { (widgets::notice(Tone::Warn, html! {
                strong { "Ask the application before you abort." }
                " A transaction that hangs may have been committed in other partitions. An abort "
                "hides its records in this partition from consumers with read_committed for good, so they "
                "would see only a part of it. A consumer with read_uncommitted can save them first."
            })) }
        }
        (rows)
    };
    widgets::card_with("Transactions that hang or may hang", effect, body)
}
