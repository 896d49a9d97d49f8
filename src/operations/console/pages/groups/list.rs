//! The list of all groups.

use std::collections::{BTreeMap, BTreeSet};

use maud::{Html, html};

use super::reading::{self, Measured, kind_of};
use super::topic_link;
use crate::link::Link;
use crate::pages::behind::state_badge;
use crate::pages::lag::{self, Outside};
use crate::pages::measuring::{LARGE_BATCH, MeasuredTable};
use crate::reply::{ConsoleResult, Problem};
use crate::view::lists::Listing;
use crate::view::table::{TableColumn, sort_keys};
use crate::view::{Page, Tone, forms, text, widgets};
use crate::visit::Visit;
use kavka_cluster_client::admin::group_members::is_consumer_protocol;
use kavka_cluster_client::admin::groups::ListedGroup;
use kavka_cluster_client::admin::lag::GroupLag;
use kavka_health::groups::Progress;
use kavka_tools::groups::Kind;

const TOPICS_SHOWN_MAX: usize = 3;

pub(super) async fn show(visit: &Visit) -> ConsoleResult {
    let listing = Listing::of(&visit.here, &visit.query);
    let state = visit.query.text("state");
    let (mut listed, failures, lacks_coordinator) = reading::listed(&visit.cluster).await?;
    listed.retain(|group| listing.matches(&group.group_id) && state.is_none_or(|state| group.state == state));
    listed.sort_unstable_by(|a, b| a.group_id.cmp(&b.group_id));
    let list = html! {
        @for (id, error) in &failures {
            (widgets::notice(Tone::Warn, html! {
                strong { "The groups of broker " (id) " are missing." } " "
                (text::name(&Problem::from(error).message))
            }))
        }
        @if lacks_coordinator {
            (widgets::notice(Tone::Warn, html! {
                strong { "Some groups may be missing." } " They have no coordinator, because a broker is down."
            }))
        }
        .card {
            @if !listed.is_empty() {
                (table(visit, listed).await)
            } @else if listing.is_searching() || state.is_some() {
                (widgets::empty("No group matches", html! {
                    a href=(Link::to("groups")) { "Show all groups" }
                }))
            } @else {
                (widgets::empty("No groups to show", html! {
                    p { "A group appears when a consumer joins it, if your user may describe it." }
                    pre { "kavka console-consumer --topic TOPIC --group my-group" }
                }))
            }
        }
    };
    let body = html! {
        (listing.search_form("Search groups", &["state"], state_filter(state)))
        (widgets::live("groups", list))
        @if visit.may_change() {
            form.toolbar action=(Link::to("group-configs")) {
                input name="id" placeholder="Group id" aria-label="The id of a group" spellcheck="false" required;
                button { "Configure a group before it starts" }
            }
        }
    };
    Ok(Page::new("Groups", body).refreshed_every(15).into())
}

/// A menu of the states of all types of groups.
fn state_filter(chosen: Option<&str>) -> Html {
    let states: BTreeSet<&str> = reading::KINDS
        .iter()
        .flat_map(|kind| kind.states())
        .copied()
        .collect();
    let mut options = vec![("", "Any state")];
    options.extend(states.into_iter().map(|state| (state, state)));
    html! { label.check { "State" (forms::select("state", &options, chosen)) } }
}

/// What ListGroups does not tell about a group, and what therefore takes further requests.
#[derive(Default)]
struct Summary {
    lag: GroupLag,
    topics: Vec<String>,
    progress: Progress,
}

impl Summary {
    fn state<'a>(&'a self, listed: &'a ListedGroup) -> &'a String {
        self.lag
            .description
            .as_ref()
            .map_or(&listed.state, |it| &it.state)
    }

    fn members(&self) -> Option<usize> {
        Some(self.lag.description.as_ref()?.members.len())
    }

    /// A group without partitions, such as Kafka Connect's workers, has no lag.
    fn records(&self) -> Option<i64> {
        lag::records(&self.lag).filter(|_| !self.topics.is_empty())
    }
}

/// Returns a summary for each of `listed`, in the same order.
async fn summaries(visit: &Visit, listed: &[ListedGroup]) -> Vec<Summary> {
    let (measured, _) = Measured::of_listed(&visit.cluster, listed, None).await;
    let progress = measured.progress(visit).await;
    let mut by_id = BTreeMap::new();
    for ((lag, partitions), progress) in measured.lags.into_iter().zip(measured.partitions).zip(progress) {
        let topics: BTreeSet<_> = partitions.iter().map(|it| &*it.topic).collect();
        let topics = topics.into_iter().map(str::to_owned).collect();
        by_id.insert(
            lag.group_id.clone(),
            Summary {
                lag,
                topics,
                progress,
            },
        );
    }
    let summaries = listed.iter().map(|group| by_id.remove(&group.group_id));
    summaries.map(Option::unwrap_or_default).collect()
}

async fn table(visit: &Visit, listed: Vec<ListedGroup>) -> Html {
    let columns = [
        TableColumn::text("Group"),
        TableColumn::number("Lag").measured_on_demand(),
        TableColumn::text("State"),
        TableColumn::text("Type"),
        TableColumn::number("Members").measured_on_demand(),
        TableColumn::text("Topics").measured_on_demand(),
    ];
    MeasuredTable {
        table: visit.table(columns).already_sorted_by("Group"),
        rows: listed,
        batch_size: LARGE_BATCH,
        measure: async |some| summaries(visit, some).await,
        sort_keys: |listed, summary| {
            sort_keys![
                &listed.group_id,
                summary.and_then(Summary::records),
                summary.map_or(&listed.state, |summary| summary.state(listed)),
                type_of(listed),
                summary.and_then(Summary::members),
                summary.and_then(|summary| summary.topics.first()),
            ]
        },
        render_row: row,
    }
    .paged()
    .await
}

fn row(listed: &ListedGroup, summary: &Summary) -> Html {
    let Summary { topics, lag, .. } = summary;
    html! {
        tr {
            td.wide { a href=(Link::group(&listed.group_id)) { (text::name(&listed.group_id)) } }
            td.number {
                (Outside::of(&lag.positions).badge()) (text::or_unknown(summary.records().map(|_| lag::shown(lag))))
            }
            td { (state_badge(summary.state(listed), summary.progress)) }
            td { (text::name(&type_of(listed))) }
            td.number { (text::or_unknown(summary.members().map(text::number))) }
            td.wide {
                @for (index, topic) in topics.iter().take(TOPICS_SHOWN_MAX).enumerate() {
                    @if index > 0 { ", " } (topic_link(topic))
                }
                @if topics.len() > TOPICS_SHOWN_MAX {
                    span.muted { " and " (text::number(topics.len() - TOPICS_SHOWN_MAX)) " more" }
                }
                @if topics.is_empty() { (text::unknown()) }
            }
        }
    }
}

/// The text of the column "Type". A classic group that is not one of consumers shows its protocol instead.
fn type_of(group: &ListedGroup) -> String {
    if kind_of(group) == Kind::Consumer && !is_consumer_protocol(&group.protocol_type) {
        group.protocol_type.clone()
    } else if group.group_type.is_empty() {
        // Old brokers name no type.
        "classic".to_owned()
    } else {
        group.group_type.to_lowercase()
    }
}
