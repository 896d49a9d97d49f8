//! One transactional id, with the partitions of its transaction.

use futures_util::future::join_all;
use maud::{Markup, html};

use super::{age_ms, state_badge};
use crate::cluster_client::admin::transactions::{DescribedTransaction, ProducerState, is_unfinished};
use crate::cluster_client::{ClusterError, Node};
use crate::common::TopicPartition;
use crate::console::link::Link;
use crate::console::pages::measuring::{self, LARGE_BATCH};
use crate::console::pages::refusal::{self, Need, Needing};
use crate::console::pages::topics::measures::impatient;
use crate::console::reply::{ConsoleResult, Problem};
use crate::console::view::table::keys;
use crate::console::view::{Page, text, widgets};
use crate::console::visit::Visit;
use crate::protocol::ErrorCode;
use crate::security::acl::AclOperation::{Describe, Read};
use crate::stable_sort::StableSort;
use crate::tools::health::diagnosis::PATIENCE_MS;
use crate::tools::shell::quoting::flag;

/// The coordinator, and what it knows of the transactional id.
async fn find(visit: &Visit, id: &str) -> ConsoleResult<(Node, DescribedTransaction)> {
    let brokers = visit.cluster.nodes().await?;
    let ask = async |broker: &Node| {
        let broker = impatient(visit).only_at(broker.address.clone());
        let answer = broker.describe_own_transactions(&[id]).await?.pop();
        answer.ok_or_else(|| ClusterError::left_out(id))?
    };
    let (mut failure, mut is_denied_by_coordinator) = (None, false);
    for (broker, answer) in brokers.iter().zip(join_all(brokers.iter().map(ask)).await) {
        match answer {
            Ok(transaction) => return Ok((broker.clone(), transaction)),
            Err(error) => match error.code() {
                ErrorCode::TransactionalIdNotFound => is_denied_by_coordinator = true,
                ErrorCode::NotCoordinator | ErrorCode::CoordinatorNotAvailable => {}
                ErrorCode::TransactionalIdAuthorizationFailed => {
                    return Err(refusal::problem(&error, &[Need::TransactionalId(Describe, id)]));
                }
                _ => failure = Some(error),
            },
        }
    }
    Err(match failure.filter(|_| !is_denied_by_coordinator) {
        Some(error) => error.into(),
        None => Problem::not_found(format!("No running broker knows the transactional id {id}.")),
    })
}

pub(super) async fn show(visit: &Visit) -> ConsoleResult {
    let id = visit.query.required("id")?;
    let (coordinator, transaction) = find(visit, id).await?;
    let partitions = match (
        transaction.partitions.is_empty(),
        is_unfinished(&transaction.state),
    ) {
        (false, _) => table(visit, &transaction).await,
        (true, true) => widgets::empty("It has no partition that you may see", html! {}),
        (true, false) => widgets::empty(
            "No transaction is open",
            html! { p { "Its partitions appear here while one is." } },
        ),
    };
    let content = html! {
        (figures(&transaction, visit.now_ms))
        (widgets::card("Partitions", partitions))
        @if transaction.state == "Ongoing" && age_ms(&transaction, visit.now_ms).is_some_and(|age| age >= PATIENCE_MS) {
            .card { .padded {
                p {
                    "Consumers with read_committed wait for it in each of its partitions. This command fences "
                    "its producer, and aborts the transaction that is open then:"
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

fn figures(transaction: &DescribedTransaction, now_ms: i64) -> Markup {
    let age_ms = age_ms(transaction, now_ms);
    widgets::figures(&[
        ("State", state_badge(&transaction.state), html! {}),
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

/// What each leader knows of the producer, or `None` if that has no open records there.
async fn open_parts(
    visit: &Visit,
    producer_id: i64,
    partitions: &[TopicPartition],
) -> Vec<ConsoleResult<Option<ProducerState>>> {
    let described = impatient(visit).describe_producers(partitions, None).await;
    let open_part = |partition: &TopicPartition| {
        let producers = described.as_ref()?.get(partition).map(Result::as_ref).transpose();
        let producers = producers.needing(&[Need::Topic(Read, &partition.topic)])?;
        let is_open =
            |it: &&ProducerState| it.producer_id.0 == producer_id && it.current_txn_start_offset >= 0;
        Ok(producers.into_iter().flatten().find(is_open).cloned())
    };
    partitions.iter().map(open_part).collect()
}

async fn table(visit: &Visit, transaction: &DescribedTransaction) -> Markup {
    let mut partitions = transaction.partitions.clone();
    partitions.stable_sort();
    let columns = ["Topic", "#Partition", "#Begins at*", "#Last record*"];
    measuring::paged(
        &visit.table(columns).given_by("topic"),
        partitions,
        LARGE_BATCH,
        async |some| open_parts(visit, transaction.producer_id, some).await,
        |it, open| {
            let open = open.and_then(|open| open.as_ref().ok()?.as_ref());
            keys![
                &*it.topic,
                it.partition,
                open.map(|open| open.current_txn_start_offset),
                open.map(|open| open.last_timestamp),
            ]
        },
        |it, open| {
            html! {
                tr {
                    td.wide { a href=(Link::topic(&it.topic)) { (text::name(&it.topic)) } }
                    td.number { (it.partition) }
                    @match open {
                        Ok(Some(open)) => {
                            @let offset = open.current_txn_start_offset;
                            td.number {
                                a href=(Link::records_from(&it.topic, it.partition, offset)) { (text::number(offset)) }
                            }
                            td.number { (text::time(open.last_timestamp)) }
                        },
                        Ok(None) => td.muted colspan="2" { "It has no open records here." },
                        Err(problem) => td.muted colspan="2" { (text::name(&problem.message)) },
                    }
                }
            }
        },
    )
    .await
}
