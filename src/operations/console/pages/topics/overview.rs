//! One topic's figures and partitions, and its configs.
//!
//! A `live` part of the page is replaced at each refresh.

use maud::{Html, html};

use super::graph;
use super::measures::{self, Measures};
use super::subject::NamedTopic;
use crate::link::Link;
use crate::pages::activity::clients;
use crate::pages::configs;
use crate::reply::ConsoleResult;
use crate::view::table::{TableColumn, sort_keys};
use crate::view::{Tone, text, widgets};
use crate::visit::Visit;
use kavka_cluster_client::Partition;
use kavka_cluster_client::mirror_state::STATE_TOPIC;
use kavka_concepts::{ConfigResource, TopicPartition};
use kavka_config::topic_guards::protected_topics::PROTECTED_TOPICS;

/// The page reloads no more often, because the graph costs many requests and has at most one point a minute.
const REFRESH_SECONDS: u32 = 60;

pub(super) async fn show(visit: &Visit) -> ConsoleResult {
    let topic = NamedTopic::of(visit, "name").await?;
    let all = topic.partitions();
    let (measures, users, protection) = tokio::join!(
        Measures::of(visit, &topic.brokers, &all),
        clients::facts_of_topic(visit, topic.name),
        topic.protection(visit)
    );
    let figures = widgets::figures(&[
        (
            "Partitions",
            html! { (text::number(all.len())) },
            measures.health(&all).badge(),
        ),
        (
            "Replicas",
            measures::replication_factor(&topic.metadata.partitions),
            html! { "of each partition" },
        ),
        (
            "Offsets",
            measures.offsets(&all).number(),
            html! { "from first record to end" },
        ),
        (
            "Size on disk",
            measures.size(&all).bytes(),
            html! { "of all replicas" },
        ),
    ]);
    let marks = visit.cluster.marks(&[topic.name]).await;
    let is_marked = marks.is_ok_and(|marks| marks.get(topic.name) == Some(&true));
    let body = html! {
        (widgets::live("figures", html! { @if is_marked { (read_only_notice(topic.name)) } (figures) }))
        (widgets::live("users", users_card(topic.name, &users)))
        (widgets::live("graph", graph::card(visit, &topic, &measures).await))
        (widgets::live("partitions", partitions(visit, &topic, &measures)))
        @if protection.is_some() {
            (widgets::notice(Tone::Plain, html! {
                strong { "This topic is protected. " } code { (PROTECTED_TOPICS) }
                " keeps it from being deleted or shortened."
            }))
        }
        @if visit.may_change() {
            .buttons {
                @if topic.may_grow(&[]) { a.button href=(topic.link("topic-grow")) { "Add partitions" } }
                a.button.danger href=(topic.link("records-delete")) { "Delete records" }
                a.button.danger href=(topic.link("topic-delete")) { "Delete the topic" }
            }
        }
    };
    let mut page = topic.tab(visit, "Overview", body);
    if is_marked {
        page = page.with_actions(html! {});
    }
    Ok(page.refreshed_every(REFRESH_SECONDS).into())
}

fn users_card(topic: &str, users: &[(&str, Html)]) -> Html {
    let links = html! {
        a href=(Link::to("clients").with("topic", topic)) { "All its clients" }
        a href=(Link::to("changes").with("topic", topic)) { "Who changed it" }
    };
    widgets::card_with(
        "Who uses it",
        links,
        html! { .padded { (widgets::facts(users)) } },
    )
}

fn read_only_notice(topic: &str) -> Html {
    let text = html! {
        strong { "This topic is read-only. " }
        @if topic == STATE_TOPIC {
            "Mirrors, backups and restores keep their state in it."
        } @else {
            "A " a href=(Link::to("")) { "restore or a mirror" } " fills it. It becomes writable when the "
            "restore is finished, or with " code { "kavka mirror promote" } "."
        }
    };
    widgets::notice(Tone::Plain, text)
}

fn partitions(visit: &Visit, topic: &NamedTopic<'_>, measures: &Measures) -> Html {
    let total_size = |id: &TopicPartition, partition: &Partition| measures.size(&[(id.clone(), partition)]);
    let keys = |(id, partition): &(TopicPartition, &Partition)| {
        // A span reaches from the first offset to the end. A partition that could not be read has none.
        let span = measures.spans.get(id);
        sort_keys![
            id.partition,
            partition.leader,
            &partition.replicas,
            span.map(|span| span.start),
            span.map(|span| span.end),
            total_size(id, partition)
        ]
    };
    let row = |(id, partition): &(TopicPartition, &Partition)| {
        let span = measures.spans.get(id);
        let in_sync = measures.in_sync(partition);
        html! {
            tr {
                td.nowrap {
                    a href=(Link::records(topic.name).with("partition", id.partition)) {
                        "Partition " (id.partition)
                    }
                }
                td {
                    @match partition.leader {
                        Some(leader) => (widgets::brokers(&[leader], |_| measures.is_offline(id, partition))),
                        None => (widgets::badge(Tone::Bad, "none")),
                    }
                }
                td.nowrap {
                    // The closure picks the brokers that are marked as in trouble.
                    (widgets::brokers(&partition.replicas, |broker| !in_sync.contains(&broker)))
                    @if in_sync.len() < partition.replicas.len() {
                        span.muted { " (" (in_sync.len()) " in sync)" }
                    }
                }
                td.number { (text::or_unknown(span.map(|span| text::number(span.start)))) }
                td.number { (text::or_unknown(span.map(|span| text::number(span.end)))) }
                td.number { (total_size(id, partition).bytes()) }
            }
        }
    };
    let columns = [
        TableColumn::text("Partition"),
        TableColumn::text("Leader"),
        TableColumn::text("Replicas"),
        TableColumn::number("First offset"),
        TableColumn::number("End offset"),
        TableColumn::number("Size on disk"),
    ];
    let table = visit.table(columns).already_sorted_by("Partition");
    widgets::card("Partitions", table.paged(topic.partitions(), keys, row))
}

pub(super) async fn configs(visit: &Visit) -> ConsoleResult {
    let topic = NamedTopic::of(visit, "name").await?;
    let page = match configs::list(visit, &ConfigResource::topic(topic.name), &[]).await {
        Ok(body) => topic.tab(visit, "Configs", body),
        Err(problem) => topic.tab(visit, "Configs", html! {}).failed(problem),
    };
    Ok(page.into())
}
