//! One transactional id, with the partitions of its transaction.

use futures_util::future::join_all;
use maud::{Html, html};

use super::{age_ms, state_badge};
use crate::link::Link;
use crate::pages::measuring::{LARGE_BATCH, MeasuredTable};
use crate::pages::refusal::{self, ExplainDenial, Need};
use crate::reply::{ConsoleResult, Problem};
use crate::view::table::{TableColumn, sort_keys};
use crate::view::{Page, text, widgets};
use crate::visit::Visit;
use kavka_cluster_client::admin::transactions::{DescribedTransaction, ProducerState, is_unfinished};
use kavka_cluster_client::{ClusterError, Node};
use kavka_concepts::TopicPartition;
use kavka_health::diagnosis::PATIENCE_MS;
use kavka_protocol::ErrorCode;
use kavka_security::acl::AclOperation::{Describe, Read};
use kavka_shell::quoting::flag;

/// Returns the coordinator, and what it knows of the transactional id. All brokers are asked, because a
/// FindCoordinator request would create the internal topic of transactions.
async fn find(visit: &Visit, id: &str) -> ConsoleResult<(Node, DescribedTransaction)> {
    let brokers = visit.cluster.nodes().await?;
    let ask = async |broker: &Node| {
        let broker = visit
            .cluster_with_short_timeouts()
            .only_at(broker.address.clone());
        let answer = broker.describe_own_transactions(&[id]).await?.pop();
        answer.ok_or_else(|| ClusterError::left_out(id))?
    };
    let (mut failure, mut is_unknown_to_coordinator) = (None, false);
    for (broker, answer) in brokers.iter().zip(join_all(brokers.iter().map(ask)).await) {
        match answer {
            Ok(transaction) => return Ok((broker.clone(), transaction)),
            Err(error) => match error.code() {
                ErrorCode::TransactionalIdNotFound => is_unknown_to_coordinator = true,
                ErrorCode::NotCoordinator | ErrorCode::CoordinatorNotAvailable => {}
                ErrorCode::TransactionalIdAuthorizationFailed => {
                    return Err(refusal::problem(&error, &[Need::TransactionalId(Describe, id)]));
                }
                _ => failure = Some(error),
            },
        }
    }
    // The failure of another broker does not matter once the coordinator has said that it lacks the id.
    match failure {
        Some(error) if !is_unknown_to_coordinator => Err(error.into()),
        _ => Err(Problem::not_found(format!(
            "No running broker knows the transactional id {id}."
        ))),
    }
}

pub(super) async fn show(visit: &Visit) -> ConsoleResult {
    let id = visit.query.required("id")?;
    let (coordinator, transaction) = find(visit, id).await?;
    let partitions = if !transaction.partitions.is_empty() {
        table(visit, &transaction).await
    } else if is_unfinished(&transaction.state) {
        widgets::empty("It has no partition that you may see", html! {})
    } else {
        widgets::empty(
            "No transaction is open",
            html! { p { "Its partitions appear here while one is." } },
        )
    };
    let is_old = age_ms(&transaction, visit.now_ms).is_some_and(|age| age >= PATIENCE_MS);
    let content = html! {
        (figures(&transaction, visit.now_ms))
        (widgets::card("Partitions", partitions))
        @if transaction.state == "Ongoing" && is_old {
            .card { .padded {
                p {
                    "Consumers with read_committed wait for it in each of its partitions. No record is lost "
                    "if its producer still commits it. This command fences the producer, and aborts the "
                    "transaction that is open then. Those consumers then never get its records, in any partition:"
                }
                pre {
                    "kavka transactions " (flag("bootstrap-server", &coordinator.address.to_string()))
                    " forceTerminateTransaction " (flag("transactionalId", id))
                }
            } }
        }
    };
    let subtitle = html! {
        "A transactional id, coordinated by " a href=(Link::broker(coordinator.id)) { "broker " (coordinator.id) }
    };
    Ok(Page::new(id, widgets::live("transaction", content))
        .under(Link::to("transactions"), "Transactions")
        .with_subtitle(subtitle)
        .refreshed_every(5)
        .into())
}

fn figures(transaction: &DescribedTransaction, now_ms: i64) -> Html {
    let age_ms = age_ms(transaction, now_ms);
    widgets::figures(&[
        ("State", state_badge(&transaction.state, age_ms), html! {}),
        (
            "Age",
            text::or_unknown(age_ms.map(text::duration)),
            html! {
                @if let Some(start_ms) = transaction.start_time_ms {
                    @if age_ms.is_some() { "since " } @else { "the last one began at " }
                    (text::time(start_ms)) " UTC"
                }
            },
        ),
        (
            "Timeout",
            html! { (text::duration(transaction.timeout_ms.into())) },
            html! { "at this age it is aborted" },
        ),
        (
            "Producer id",
            html! { (transaction.producer_id) },
            html! { "epoch " (transaction.producer_epoch) },
        ),
    ])
}

/// For each partition, what its leader knows of the producer. It is `None` where the producer has no open
/// transaction.
async fn open_parts(
    visit: &Visit,
    producer_id: i64,
    partitions: &[TopicPartition],
) -> Vec<ConsoleResult<Option<ProducerState>>> {
    let described = visit
        .cluster_with_short_timeouts()
        .describe_producers(partitions, None)
        .await;
    let is_open =
        |state: &&ProducerState| state.producer_id.0 == producer_id && state.current_txn_start_offset >= 0;
    let open_part = |partition: &TopicPartition| -> ConsoleResult<Option<ProducerState>> {
        let by_partition = described.as_ref()?;
        let answer = by_partition
            .get(partition)
            .ok_or_else(|| ClusterError::left_out(partition))?;
        let producers = answer
            .as_ref()
            .explain_denial(&[Need::Topic(Read, &partition.topic)])?;
        Ok(producers.iter().find(is_open).cloned())
    };
    partitions.iter().map(open_part).collect()
}

async fn table(visit: &Visit, transaction: &DescribedTransaction) -> Html {
    let mut partitions = transaction.partitions.clone();
    partitions.sort();
    let columns = [
        TableColumn::text("Topic"),
        TableColumn::number("Partition"),
        TableColumn::number("Begins at").measured_on_demand(),
        TableColumn::number("Last record").measured_on_demand(),
    ];
    MeasuredTable {
        table: visit.table(columns).already_sorted_by("Topic"),
        rows: partitions,
        batch_size: LARGE_BATCH,
        measure: async |some| open_parts(visit, transaction.producer_id, some).await,
        sort_keys: |id, measured| {
            let open = match measured {
                Some(Ok(Some(open))) => Some(open),
                // The row was not measured, the leader did not tell, or nothing is open in the partition.
                None | Some(Err(_) | Ok(None)) => None,
            };
            sort_keys![
                &*id.topic,
                id.partition,
                open.map(|open| open.current_txn_start_offset),
                open.map(|open| open.last_timestamp),
            ]
        },
        render_row: |id, open| {
            html! {
                tr {
                    td.wide { a href=(Link::topic(&id.topic)) { (text::name(&id.topic)) } }
                    td.number { (id.partition) }
                    @match open {
                        Ok(Some(open)) => {
                            @let offset = open.current_txn_start_offset;
                            td.number {
                                a href=(Link::records_from(&id.topic, id.partition, offset)) { (text::number(offset)) }
                            }
                            td.number { (text::time(open.last_timestamp)) }
                        },
                        Ok(None) => td.muted colspan="2" { "It has no open records here." },
                        Err(problem) => td.muted colspan="2" { (text::name(&problem.message)) },
                    }
                }
            }
        },
    }
    .paged()
    .await
}
