//! The list of topics.

use maud::{Html, html};

use super::measures::{self, Health, Measures, Total};
use crate::link::Link;
use crate::pages::measuring::{LARGE_BATCH, MeasuredTable};
use crate::reply::ConsoleResult;
use crate::view::lists::Listing;
use crate::view::table::{Key, TableColumn, sort_keys};
use crate::view::{Page, Tone, text, widgets};
use crate::visit::Visit;
use kavka_cluster_client::{ClusterResult, Node, Topic};
use kavka_concepts::TopicPartition;

pub(super) async fn show(visit: &Visit) -> ConsoleResult {
    let listing = Listing::of(&visit.here, &visit.query);
    let shows_internal = visit.query.text("internal").is_some();
    let metadata = visit.cluster.metadata(None).await?;
    let mut topics = Vec::from_iter(metadata.topics.iter().filter(|(name, _)| listing.matches(name)));
    let matching = topics.len();
    if !shows_internal {
        topics.retain(|(_, topic)| !is_internal(topic));
    }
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

fn is_internal(topic: &ClusterResult<Topic>) -> bool {
    topic.as_ref().is_ok_and(|topic| topic.is_internal)
}

/// The name of a topic, and its metadata or the error that came instead.
type Row<'a> = (&'a String, &'a ClusterResult<Topic>);

struct Summary {
    health: Health,
    offsets: Total,
    size: Total,
}

async fn summaries(visit: &Visit, brokers: &[Node], topics: &[Row<'_>]) -> Vec<Summary> {
    let mut partitions_by_topic = Vec::new();
    for &(name, topic) in topics {
        let partitions = topic.iter().flat_map(|topic| &topic.partitions);
        let with_ids =
            partitions.map(|partition| (TopicPartition::new(name.as_str(), partition.index), partition));
        partitions_by_topic.push(Vec::from_iter(with_ids));
    }
    // The partitions of all these topics are measured together, and then summed up for each topic.
    let measures = Measures::of(visit, brokers, &partitions_by_topic.concat()).await;
    Vec::from_iter(partitions_by_topic.iter().map(|partitions| Summary {
        health: measures.health(partitions),
        offsets: measures.offsets(partitions),
        size: measures.size(partitions),
    }))
}

async fn table(visit: &Visit, brokers: &[Node], topics: Vec<Row<'_>>) -> Html {
    let columns = [
        TableColumn::text("Topic"),
        TableColumn::text("Health").measured_on_demand(),
        TableColumn::number("Partitions"),
        TableColumn::number("Replicas"),
        TableColumn::number("Offsets").measured_on_demand(),
        TableColumn::number("Size on disk").measured_on_demand(),
    ];
    MeasuredTable {
        table: visit.table(columns).already_sorted_by("Topic"),
        rows: topics,
        batch_size: LARGE_BATCH,
        measure: async |some| summaries(visit, brokers, some).await,
        sort_keys,
        render_row: row,
    }
    .paged()
    .await
}

fn sort_keys((name, topic): &Row<'_>, summary: Option<&Summary>) -> [Key; 6] {
    let (partitions, summary) = match topic {
        Ok(topic) => (Some(&topic.partitions), summary),
        Err(_) => (None, None),
    };
    let replicas_min = partitions.and_then(|all| all.iter().map(|partition| partition.replicas.len()).min());
    sort_keys![
        *name,
        summary.map(|summary| summary.health),
        partitions.map(Vec::len),
        replicas_min,
        summary.map(|summary| summary.offsets),
        summary.map(|summary| summary.size),
    ]
}

fn row((name, topic): &Row<'_>, summary: &Summary) -> Html {
    html! {
        tr {
            td.wide {
                a href=(Link::topic(name)) { (text::name(name)) }
                @if is_internal(topic) {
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
