//! The list of transactional ids. Those with an unfinished transaction come first.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use maud::{Html, html};

use super::{age_ms, hanging, state_badge};
use crate::link::Link;
use crate::pages::measuring::{LARGE_BATCH, MeasuredTable};
use crate::reply::{ConsoleResult, Problem};
use crate::view::lists::Listing;
use crate::view::table::{TableColumn, sort_keys};
use crate::view::{Page, Tone, text, widgets};
use crate::visit::Visit;
use kavka_cluster_client::Node;
use kavka_cluster_client::admin::transactions::{DescribedTransaction, ListedTransaction, is_unfinished};
use kavka_protocol::internal_topics::TRANSACTION_STATE_TOPIC;

struct Row<'a> {
    coordinator: &'a Node,
    listed: ListedTransaction,
}

pub(super) async fn show(visit: &Visit) -> ConsoleResult {
    let listing = Listing::of(&visit.here, &visit.query);
    let brokers = visit.cluster.nodes().await?;
    let ask = async |broker: &Node| {
        visit
            .cluster
            .only_at(broker.address.clone())
            .own_transactions()
            .await
    };
    let metadata = visit.cluster.metadata(None).await;
    let (answers, hanging) = tokio::join!(
        join_all(brokers.iter().map(ask)),
        hanging::of(visit, &brokers, &metadata)
    );
    // No broker fails to list the ids of a partition that has no leader, so only the metadata tells of them.
    let lacks_coordinator = metadata
        .iter()
        .flat_map(|all| all.topic(TRANSACTION_STATE_TOPIC))
        .any(|topic| topic.partitions.iter().any(|it| it.leader.is_none()));
    let (mut rows, mut failures) = (Vec::new(), Vec::new());
    for (coordinator, answer) in brokers.iter().zip(answers) {
        match answer {
            Ok(all) => rows.extend(all.into_iter().map(|listed| Row { coordinator, listed })),
            Err(error) => failures.push((coordinator.id, Problem::from(error))),
        }
    }
    rows.retain(|row| listing.matches(&row.listed.transactional_id));
    rows.sort_by(|a, b| a.listed.transactional_id.cmp(&b.listed.transactional_id));
    // Unfinished transactions come first. The sort is stable, so both kinds stay in the order of their ids.
    rows.sort_by_key(|row| !is_unfinished(&row.listed.state));
    let list = html! {
        (hanging.card)
        @for (id, problem) in &failures {
            (widgets::notice(Tone::Warn, html! {
                strong { "The transactions of broker " (id) " are missing." } " " (text::name(&problem.message))
            }))
        }
        @if lacks_coordinator {
            (widgets::notice(Tone::Warn, html! {
                strong { "Transactions may be missing." } " A partition of " (TRANSACTION_STATE_TOPIC) " is offline."
            }))
        }
        .card {
            @if !rows.is_empty() {
                (table(visit, &brokers, rows).await)
            } @else if listing.is_searching() {
                (widgets::empty("No transactional id matches", html! {
                    a href=(Link::to("transactions")) { "Show all transactions" }
                }))
            } @else {
                (widgets::empty("No transactions to show", html! {
                    p {
                        "A producer with a " code { "transactional.id" }
                        " appears here when it starts, if your user may describe that id."
                    }
                }))
            }
        }
        p.muted { (hanging.remark) }
    };
    let body = html! {
        (listing.search_form("Search transactional ids", &[], html! {}))
        (widgets::live("transactions", list))
    };
    Ok(Page::new("Transactions", body).refreshed_every(15).into())
}

/// Asks each coordinator about its own ids. The result has one entry for each row.
async fn describe(visit: &Visit, brokers: &[Node], rows: &[Row<'_>]) -> Vec<Option<DescribedTransaction>> {
    let ask = async |broker: &Node| {
        let own = rows.iter().filter(|row| row.coordinator.id == broker.id);
        let ids = Vec::from_iter(own.map(|row| row.listed.transactional_id.as_str()));
        let coordinator = visit
            .cluster_with_short_timeouts()
            .only_at(broker.address.clone());
        coordinator.describe_own_transactions(&ids).await
    };
    let answers = join_all(brokers.iter().map(ask)).await;
    let mut described = BTreeMap::new();
    // A broker that has failed is passed over, and so is an id that it could not describe.
    for of_broker in answers.into_iter().flatten() {
        for transaction in of_broker.into_iter().flatten() {
            described.insert(transaction.transactional_id.clone(), transaction);
        }
    }
    Vec::from_iter(
        rows.iter()
            .map(|row| described.remove(&row.listed.transactional_id)),
    )
}

async fn table(visit: &Visit, brokers: &[Node], rows: Vec<Row<'_>>) -> Html {
    let columns = [
        TableColumn::text("Transactional id"),
        TableColumn::text("State"),
        TableColumn::number("Age").measured_on_demand(),
        TableColumn::number("Timeout").measured_on_demand(),
        TableColumn::number("Partitions").measured_on_demand(),
        TableColumn::number("Producer id"),
        TableColumn::text("Coordinator"),
    ];
    MeasuredTable {
        table: visit.table(columns),
        rows,
        batch_size: LARGE_BATCH,
        measure: async |some| describe(visit, brokers, some).await,
        sort_keys: |Row { coordinator, listed }, described| {
            let described = described.and_then(Option::as_ref);
            sort_keys![
                &listed.transactional_id,
                &listed.state,
                described.and_then(|it| age_ms(it, visit.now_ms)),
                described.map(|it| it.timeout_ms),
                described.map(|it| it.partitions.len()),
                listed.producer_id,
                coordinator.id,
            ]
        },
        render_row: |Row { coordinator, listed }, described| {
            let (id, described) = (&listed.transactional_id, described.as_ref());
            let age_ms = described.and_then(|it| age_ms(it, visit.now_ms));
            let is_in_trouble = |_| false;
            html! {
                tr {
                    td.wide { a href=(Link::to("transaction").with("id", id)) { (text::name(id)) } }
                    td { (state_badge(described.map_or(&listed.state, |it| &it.state), age_ms)) }
                    td.number { (text::or_unknown(age_ms.map(text::duration))) }
                    td.number { (text::or_unknown(described.map(|it| text::duration(it.timeout_ms.into())))) }
                    td.number { (text::or_unknown(described.map(|it| text::number(it.partitions.len())))) }
                    td.number { (listed.producer_id) }
                    td { (widgets::brokers(&[coordinator.id], is_in_trouble)) }
                }
            }
        },
    }
    .paged()
    .await
}
