//! The list of topics. Offsets and sizes are asked for the shown rows only.

use maud::{Markup, html};

use super::measures::{self, Measures};
use crate::cluster_client::{ClusterResult, Node, Topic};
use crate::common::TopicPartition;
use crate::console::link::Link;
use crate::console::reply::ConsoleResult;
use crate::console::view::lists::Listing;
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
    let table = table(visit, &metadata.brokers, listing.shown(&topics)).await;
    let switch = html! {
        label.check {
            input type="checkbox" name="internal" value="true" checked[shows_internal]; "Internal topics"
        }
    };
    let body = html! {
        (listing.search_form("Search topics", &["internal"], switch))
        .card {
            @if !topics.is_empty() {
                (table) (listing.pager(topics.len()))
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

async fn table(visit: &Visit, brokers: &[Node], topics: &[(&String, &ClusterResult<Topic>)]) -> Markup {
    let partitions = Vec::from_iter(topics.iter().map(|&(name, topic)| {
        let partitions = topic.iter().flat_map(|it| &it.partitions);
        Vec::from_iter(partitions.map(|it| (TopicPartition::new(name.as_str(), it.index), it)))
    }));
    let measures = Measures::of(visit, brokers, &partitions.concat()).await;
    let rows = html! {
        @for ((name, topic), partitions) in topics.iter().zip(&partitions) {
            tr {
                td.wide {
                    a href=(Link::topic(name)) { (text::name(name)) }
                    @if topic.as_ref().is_ok_and(|it| it.is_internal) {
                        " " (widgets::badge(Tone::Plain, "internal"))
                    }
                }
                @match topic {
                    Ok(topic) => {
                        td { (measures.health(partitions)) }
                        td.number { (text::number(partitions.len())) }
                        td.number { (measures::replication_factor(&topic.partitions)) }
                        td.number { (measures.offsets(partitions).number()) }
                        td.number { (measures.size(partitions).bytes()) }
                    },
                    Err(error) => td.muted colspan="5" { (text::name(&error.to_string())) },
                }
            }
        }
    };
    widgets::table(
        &[
            "Topic",
            "Health",
            "#Partitions",
            "#Replicas",
            "#Offsets",
            "#Size on disk",
        ],
        rows,
    )
}
