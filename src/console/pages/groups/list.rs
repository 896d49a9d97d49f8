//! The list of all groups. Only the groups on the present page are described, since that takes more requests.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use maud::{Markup, html};

use super::group::Group;
use super::{reading, state_badge, topic_link};
use crate::cluster_client::admin::group_members::is_consumer_protocol;
use crate::cluster_client::admin::groups::ListedGroup;
use crate::console::link::Link;
use crate::console::reply::{ConsoleResult, Problem};
use crate::console::view::lists::Listing;
use crate::console::view::{Page, Tone, forms, text, widgets};
use crate::console::visit::Visit;
use crate::stable_sort::CollectByInsert;
use crate::tools::groups::Kind;
use crate::tools::groups::logs::{Logs, Wanted};

const TOPICS_SHOWN_MAX: usize = 3;

pub(super) async fn show(visit: &Visit) -> ConsoleResult {
    let listing = Listing::of(&visit.here, &visit.query);
    let state = visit.query.text("state");
    let (mut listed, failures) = visit.cluster.list_reachable_groups().await?;
    listed.retain(|it| listing.matches(&it.group_id) && state.is_none_or(|state| it.state == state));
    listed.sort_unstable_by(|a, b| a.group_id.cmp(&b.group_id));
    let states: BTreeSet<&str> = reading::KINDS
        .iter()
        .flat_map(|it| it.states())
        .copied()
        .collect_by_insert();
    let mut options = vec![("", "Any state")];
    options.extend(states.into_iter().map(|it| (it, it)));
    let filter = html! { label.check { "State" (forms::select("state", &options, state)) } };
    let rows = rows(visit, listing.shown(&listed)).await;
    let list = html! {
        @for (id, error) in &failures {
            (widgets::notice(Tone::Warn, html! {
                strong { "The groups of broker " (id) " are missing." } " "
                (text::name(&Problem::from(error).message))
            }))
        }
        .card {
            @if !listed.is_empty() {
                // A `#` marks a column of numbers.
                (widgets::table(&["Group", "#Lag", "State", "Type", "#Members", "Topics"], rows))
                (listing.pager(listed.len()))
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
        (listing.search_form("Search groups", &["state"], filter))
        (widgets::live("groups", list))
    };
    Ok(Page::new("Groups", body).refreshed_every(15).into())
}

async fn rows(visit: &Visit, shown: &[ListedGroup]) -> Markup {
    let read = async |kind: Kind| {
        let ids = shown
            .iter()
            .filter(|it| kind_of(it) == kind)
            .map(|it| it.group_id.clone());
        reading::of_kind(&visit.cluster, kind, &Vec::from_iter(ids)).await
    };
    let groups = join_all(reading::KINDS.map(read)).await;
    let groups: BTreeMap<&str, &Group> = groups
        .iter()
        .flatten()
        .map(|it| (&*it.id, it))
        .collect_by_insert();
    let partitions = groups.values().flat_map(|it| it.partitions());
    let logs = Logs::read(&visit.cluster, partitions, Wanted::RANGES).await;
    html! {
        @for (listed, group) in shown.iter().filter_map(|it| Some((it, groups.get(&*it.group_id)?))) {
            @let description = group.description.as_ref().ok();
            @let topics = group.topics();
            @let lag = group.lag(|partition| reading::span_in(&logs, partition));
            tr {
                td.wide { a href=(Link::group(&group.id)) { (text::name(&group.id)) } }
                td.number { (lag.outside.badge()) (lag.shown()) }
                td { (state_badge(description.map_or(&listed.state, |it| &it.state))) }
                td { (text::name(&type_of(listed))) }
                td.number { (text::or_unknown(description.map(|it| text::number(it.members.len())))) }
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
}

fn kind_of(group: &ListedGroup) -> Kind {
    let mut kinds = reading::KINDS.into_iter();
    kinds
        .find(|kind| group.group_type.eq_ignore_ascii_case(kind.name()))
        .unwrap_or(Kind::Consumer)
}

fn type_of(group: &ListedGroup) -> String {
    match kind_of(group) {
        Kind::Consumer if !is_consumer_protocol(&group.protocol_type) => group.protocol_type.clone(),
        // Old brokers name no type.
        _ if group.group_type.is_empty() => "classic".to_owned(),
        _ => group.group_type.to_lowercase(),
    }
}
