//! The transactions that are open in a partition, but that no coordinator knows, as `kavka status` finds
//! them.

use futures_util::future::join_all;
use maud::{Markup, html};

use crate::cluster_client::Node;
use crate::console::link::Link;
use crate::console::pages::topics::measures::impatient;
use crate::console::view::table::{Key, keys};
use crate::console::view::{Tone, text, widgets};
use crate::console::visit::Visit;
use crate::stable_sort::StableSort;
use crate::tools::health::diagnosis::PATIENCE_MS;
use crate::tools::health::open_transactions;
use crate::tools::health::overview::{OpenTransaction, TransactionOwner};
use crate::tools::shell::quoting::flag;
use crate::tools::shell::units::listed;

pub(super) struct Hanging {
    /// It is empty if none was found.
    pub(super) card: Markup,
    /// It says how far the search has reached.
    pub(super) remark: Markup,
}

pub(super) async fn of(visit: &Visit, brokers: &[Node]) -> Hanging {
    let cluster = impatient(visit);
    let ask = async |broker: &Node| cluster.only_at(broker.address.clone()).node_report().await;
    let (reports, metadata) = tokio::join!(join_all(brokers.iter().map(ask)), visit.cluster.metadata(None));
    let reports = Vec::from_iter(brokers.iter().zip(&reports));
    let mut open = open_transactions::ask(&cluster, &reports, &metadata).await;
    // A report also names the topics that the user may not describe.
    open.retain(|it| {
        metadata
            .as_ref()
            .is_ok_and(|all| all.topic(&it.partition.topic).is_ok())
    });
    let doubt = open.iter().find_map(|it| match &it.owner {
        TransactionOwner::Unknown(reason) => Some(reason.clone()),
        _ => None,
    });
    open.retain(|it| match it.owner {
        TransactionOwner::Nobody => true,
        TransactionOwner::Unknown(_) => idle_ms(it).is_some_and(|idle_ms| idle_ms >= PATIENCE_MS),
        TransactionOwner::Coordinator { .. } => false,
    });
    open.stable_sort_by(|a, b| a.partition.cmp(&b.partition));
    let untelling = reports
        .iter()
        .filter(|(_, report)| !matches!(report, Ok(Some(_))));
    let untelling = Vec::from_iter(untelling.map(|(broker, _)| broker.id));
    let mut topics = metadata.iter().flat_map(|all| all.known_topics());
    let leaderless = topics.find(|(_, topic)| topic.partitions.iter().any(|it| it.leader.is_none()));
    let remark = html! {
        @if let Some(first) = untelling.first() {
            "Hanging transactions cannot be seen on broker " (listed(&untelling)) ". That needs Describe on the "
            "cluster, and a kavka broker that answers. On any broker, "
            code { "kavka transactions find-hanging --broker-id " (first) } " finds them."
        } @else if let Err(error) = &metadata {
            "Hanging transactions cannot be seen: " (text::name(&error.to_string()))
        } @else if let Some(reason) = doubt {
            "Whether a transaction hangs cannot be told, because " (text::name(&reason)) "."
        } @else if let Some((name, _)) = leaderless {
            "Whether a transaction hangs cannot be told for a partition without a leader, as in " (text::name(name)) "."
        } @else if open.is_empty() {
            "No transaction hangs in the topics that you may see."
        }
    };
    let server = brokers.first().map(|broker| broker.address.to_string());
    let card = html! { @if !open.is_empty() { (card(visit, open, &server.unwrap_or_default())) } };
    Hanging { card, remark }
}

/// The time since the timestamp of the producer's last batch.
fn idle_ms(open: &OpenTransaction) -> Option<i64> {
    Some(open.now_ms.saturating_sub(open.last_batch_ms?).max(0))
}

fn card(visit: &Visit, open: Vec<OpenTransaction>, server: &str) -> Markup {
    let columns = [
        "Partition",
        "State",
        "#Begins at",
        "#Idle for",
        "#Producer id",
        "",
    ];
    let table = visit.table(columns).named("hanging").given_by("partition");
    let state = |it: &OpenTransaction| match it.has_no_owner() {
        true => (Tone::Bad, "hangs"),
        false => (Tone::Warn, "may hang"),
    };
    let rows = table.whole(
        open,
        |it| {
            keys![
                &it.partition,
                state(it).1,
                it.first_offset,
                idle_ms(it),
                it.producer_id,
                Key::Unknown
            ]
        },
        |it| {
            let (topic, index, offset) = (&it.partition.topic, it.partition.partition, it.first_offset);
            html! {
                tr {
                    td.nowrap { a href=(Link::topic(topic)) { (text::name(&it.partition.to_string())) } }
                    td { (widgets::badge(state(it).0, state(it).1)) }
                    td.number { a href=(Link::records_from(topic, index, offset)) { (text::number(offset)) } }
                    td.number { (text::or_unknown(idle_ms(it).map(text::duration))) }
                    td.number { (it.producer_id) }
                    td.command {
                        @if it.has_no_owner() {
                            pre {
                                "kavka transactions " (flag("bootstrap-server", server)) " abort "
                                (flag("topic", topic)) " --partition " (index) " --start-offset " (offset)
                            }
                        } @else { span.muted { "Do not abort it before that is certain." } }
                    }
                }
            }
        },
    );
    let effect = html! { "Consumers with read_committed cannot pass them until they end." };
    widgets::card_with("Transactions that hang, or may", effect, rows)
}
