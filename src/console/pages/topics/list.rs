//! The list of topics.

use maud::{Markup, html};

use super::measures::{self, Health, Measures, Total};
use crate::cluster_client::{ClusterResult, Node, Topic};
use crate::common::TopicPartition;
use crate::console::link::Link;
use crate::console::pages::measuring::{self, LARGE_BATCH};
use crate::console::reply::ConsoleResult;
use crate::console::view::lists::Listing;
use crate::console::view::table::keys;
use crate::console::view::{Page, Tone, text, widgets};
use crate::console::visit::Visit;

pub(super) async fn show(visit: &Visit) -> ConsoleResult {
    let listing = Listing::of(&visit.here, &visit.query);
    let shows_internal = visit.query.text("internal").is_some();
    let metadata = visit.cluster.metadata(None).await?;
    let mut topics = Vec::from_iter(metadata.topics.iter().filter(|(name, _)| listing.matches(name)));
    let matching = topics.len();
    topics.retain(|(_, topic)| shows_internal || !topic.as_ref().is_ok_and(|it| it.is_internal));
    let hidden = matching - topics.len();
    let switch = html! {
        label.check {
            input type="checkbox" name="internal" value="true" checked[shows_internal]; "Internal topics"
        }
    };
    let body = html! {
        (listing.search_form("Search topics", &["internal"], switch))
        .card {
            @if !topics.is_empty() {
                (table(visit, &metadata.brokers, topics.clone()).await)
            } @else if listing.is_searching() {
                (widgets::empty("No topic has this in its name", html! {
                    p { a href=(Link::to("topics")) { "Show all topics" } }
                }))
            } @else {
                (widgets::empty("There are no topics yet", html! {
                    p { "Only the topics that you may describe are listed." }
                    @if visit.may_change() {
                        a.button href=(Link::to("topic-create")) { "Create the first topic" }
                    }
                }))
            }
        }
        @if !topics.is_empty() {
            p.muted {
                "Offsets run from a topic's first record to its end. Compaction and transactions leave fewer "
                "records than offsets. The size counts all replicas, and needs Describe on the cluster."
            }
        }
    };
    let subtitle = html! {
        (text::counted(topics.len(), "topic"))
        @if hidden > 0 { ", and " (text::counted(hidden, "internal one")) " hidden" }
    };
    let actions = html! {
        @if visit.may_change() { a.button.primary href=(Link::to("topic-create")) { "Create a topic" } }
    };
    Ok(Page::new("Topics", body)
        .with_subtitle(subtitle)
        .with_actions(actions)
        .into())
}

type Row<'a> = (&'a String, &'a ClusterResult<Topic>);

struct Summary {
    health: Health,
    offsets: Total,
    size: Total,
}

async fn summaries(visit: &Visit, brokers: &[Node], topics: &[Row<'_>]) -> Vec<Summary> {
    let partitions = Vec::from_iter(topics.iter().map(|&(name, topic)| {
        let partitions = topic.iter().flat_map(|it| &it.partitions);
        Vec::from_iter(partitions.map(|it| (TopicPartition::new(name.as_str(), it.index), it)))
    }));
    let measures = Measures::of(visit, brokers, &partitions.concat()).await;
    Vec::from_iter(partitions.iter().map(|partitions| Summary {
        health: measures.health(partitions),
        offsets: measures.offsets(partitions),
        size: measures.size(partitions),
    }))
}

async fn table(visit: &Visit, brokers: &[Node], topics: Vec<Row<'_>>) -> Markup {
    let columns = [
        "Topic",
        "Health*",
        "#Partitions",
        "#Replicas",
        "#Offsets*",
        "#Size on disk*",
    ];
    measuring::paged(
        &visit.table(columns).given_by("topic"),
        topics,
        LARGE_BATCH,
        async |some| summaries(visit, brokers, some).await,
        |(name, topic), summary| {
            let partitions = topic.as_ref().ok().map(|it| &it.partitions);
            let summary = summary.filter(|_| topic.is_ok());
            keys![
                *name,
                summary.map(|it| it.health),
                partitions.map(Vec::len),
                partitions.and_then(|all| all.iter().map(|it| it.replicas.len()).min()),
                summary.map(|it| it.offsets),
                summary.map(|it| it.size),
            ]
        },
        row,
    )
    .await
}

fn row((name, topic): &Row<'_>, summary: &Summary) -> Markup {
    html! {
        tr {
            td.wide {
                a href=(Link::topic(name)) { (text::name(name)) }
                @if topic.as_ref().is_ok_and(|it| it.is_internal) {
                    " " (widgets::badge(Tone::Plain, "internal"))
                }
            }
            @match topic {
                Ok(topic) => {
                    td { (summary.health.badge()) }
                    td.number { (text::number(topic.partitions.len())) }
                    td.number { (measures::replication_factor(&topic.partitions)) }
                    td.number { (summary.offsets.number()) }
                    td.number { (summary.size.bytes()) }
                },
                Err(error) => td.muted colspan="5" { (text::name(&error.to_string())) },
            }
        }
    }
}
