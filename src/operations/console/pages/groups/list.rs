//! The list of all groups.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use maud::{Markup, html};

use super::group::{Group, Lag};
use super::{reading, topic_link};
use crate::link::Link;
use crate::pages::behind::{RecentOffsets, state_badge};
use crate::pages::measuring::{LARGE_BATCH, MeasuredTable};
use crate::reply::{ConsoleResult, Problem};
use crate::view::lists::Listing;
use crate::view::table::{TableColumn, sort_keys};
use crate::view::{Page, Tone, forms, text, widgets};
use crate::visit::Visit;
use kavka_cluster_client::admin::group_members::is_consumer_protocol;
use kavka_cluster_client::admin::groups::ListedGroup;
use kavka_collections::stable_sort::CollectByInsert;
use kavka_tools::groups::Kind;
use kavka_tools::groups::logs::{Logs, Wanted};

const TOPICS_SHOWN_MAX: usize = 3;

pub(super) async fn show(visit: &Visit) -> ConsoleResult {
    let listing = Listing::of(&visit.here, &visit.query);
    let state = visit.query.text("state");
    let (mut listed, failures) = visit.cluster.list_reachable_groups().await?;
    listed.retain(|group| listing.matches(&group.group_id) && state.is_none_or(|state| group.state == state));
    listed.sort_unstable_by(|a, b| a.group_id.cmp(&b.group_id));
    let list = html! {
        @for (id, error) in &failures {
            (widgets::notice(Tone::Warn, html! {
                strong { "The groups of broker " (id) " are missing." } " "
                (text::name(&Problem::from(error).message))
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
fn state_filter(chosen: Option<&str>) -> Markup {
    let states: BTreeSet<&str> = reading::KINDS
        .iter()
        .flat_map(|kind| kind.states())
        .copied()
        .collect_by_insert();
    let mut options = vec![("", "Any state")];
    options.extend(states.into_iter().map(|state| (state, state)));
    html! { label.check { "State" (forms::select("state", &options, chosen)) } }
}

/// What ListGroups does not tell about a group, and what therefore takes further requests.
#[derive(Default)]
struct Summary {
    state: Option<String>,
    members: Option<usize>,
    topics: Vec<String>,
    lag: Lag,
    is_behind: bool,
}

/// Returns a summary for each of `listed`, in the same order.
async fn summaries(visit: &Visit, listed: &[ListedGroup]) -> Vec<Summary> {
    let read = async |kind: Kind| {
        let ids = listed
            .iter()
            .filter(|group| kind_of(group) == kind)
            .map(|group| group.group_id.clone());
        reading::of_kind(&visit.cluster, kind, &Vec::from_iter(ids)).await
    };
    let groups = join_all(reading::KINDS.map(read)).await;
    let groups: BTreeMap<&str, &Group> = groups
        .iter()
        .flatten()
        .map(|group| (&*group.id, group))
        .collect_by_insert();
    let partitions = groups.values().flat_map(|group| group.partitions());
    let logs = Logs::read(&visit.cluster, partitions, Wanted::RANGES).await;
    let active = groups.values().filter(|group| !group.members().is_empty());
    let positions = Vec::from_iter(active.flat_map(|group| reading::positions_in(&logs, group)));
    let recent = RecentOffsets::ask(visit, &positions).await;
    let summary = |group: &&Group| Summary {
        is_behind: recent.is_behind(&reading::positions_in(&logs, group)),
        state: group
            .description
            .as_ref()
            .ok()
            .map(|description| description.state.clone()),
        members: group
            .description
            .as_ref()
            .ok()
            .map(|description| description.members.len()),
        topics: group.topics().into_iter().map(str::to_owned).collect(),
        lag: group.lag(|partition| reading::span_in(&logs, partition)),
    };
    let summaries = listed
        .iter()
        .map(|group| groups.get(&*group.group_id).map(summary));
    summaries.map(Option::unwrap_or_default).collect()
}

async fn table(visit: &Visit, listed: Vec<ListedGroup>) -> Markup {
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
                summary.and_then(|summary| summary.lag.records),
                summary
                    .and_then(|summary| summary.state.as_ref())
                    .unwrap_or(&listed.state),
                type_of(listed),
                summary.and_then(|summary| summary.members),
                summary.and_then(|summary| summary.topics.first()),
            ]
        },
        render_row: row,
    }
    .paged()
    .await
}

fn row(listed: &ListedGroup, summary: &Summary) -> Markup {
    let Summary { topics, lag, .. } = summary;
    html! {
        tr {
            td.wide { a href=(Link::group(&listed.group_id)) { (text::name(&listed.group_id)) } }
            td.number { (lag.outside.badge()) (lag.shown()) }
            td { (state_badge(summary.state.as_ref().unwrap_or(&listed.state), summary.is_behind)) }
            td { (text::name(&type_of(listed))) }
            td.number { (text::or_unknown(summary.members.map(text::number))) }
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

/// Classic groups, and those whose type is not known, are read as consumer groups.
fn kind_of(group: &ListedGroup) -> Kind {
    let mut kinds = reading::KINDS.into_iter();
    kinds
        .find(|kind| group.group_type.eq_ignore_ascii_case(kind.name()))
        .unwrap_or(Kind::Consumer)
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
