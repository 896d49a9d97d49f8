//! One group: its figures and its lag, its partitions, and its members.

use std::collections::BTreeMap;
use std::ops::Range;

use maud::{Markup, html};

use super::group::{Group, Lag};
use super::hindrances::{self, HeldBack};
use super::reading::{self, span_in};
use super::{link, state_badge, topic_link};
use crate::cluster_client::admin::group_members::{GroupMember, is_consumer_protocol};
use crate::cluster_client::{ByPartition, ClusterResult};
use crate::common::TopicPartition;
use crate::console::history::SAMPLE_STEP_MAX_MS;
use crate::console::link::Link;
use crate::console::pages::lag::{self, Outside};
use crate::console::reply::{ConsoleResult, Problem};
use crate::console::view::chart::Chart;
use crate::console::view::lists::Listing;
use crate::console::view::{Page, Tone, text, widgets};
use crate::console::visit::Visit;
use crate::stable_sort::StableSort;
use crate::tools::groups::Kind;
use crate::tools::groups::logs::{Logs, Wanted};
use crate::tools::shell::units::listed;

const OWNERS_SHOWN_MAX: usize = 3;

fn page(visit: &Visit, group: &Group, tab: &str, content: Markup) -> ConsoleResult {
    let id = &group.id;
    let tabs = [
        (Link::group(id), "Partitions"),
        (link("group-members", id), "Members"),
    ];
    let body = html! { (widgets::tabs(&tabs, tab)) (widgets::live("group", content)) };
    let mut page = Page::new(id, body)
        .under(Link::to("groups"), "Groups")
        .refreshed_every(5);
    if let Ok(it) = &group.description {
        let name = match group.kind {
            Kind::Consumer if !is_consumer_protocol(&it.protocol_type) => &it.protocol_type,
            Kind::Consumer if it.group_epoch.is_none() => "classic",
            kind => kind.name(),
        };
        page = page.with_subtitle(html! {
            "A " (text::name(name)) " group, coordinated by "
            a href=(Link::broker(it.coordinator.id)) { "broker " (it.coordinator.id) }
        });
    }
    if visit.may_change() {
        page = page.with_actions(html! {
            @if !group.partitions().is_empty() {
                a.button href=(link("group-reset", id)) { "Reset offsets" }
                a.button href=(link("group-offsets-delete", id)) { "Delete offsets" }
            }
            a.button.danger href=(link("group-delete", id)) { "Delete group" }
        });
    }
    Ok(page.into())
}

pub(super) async fn partitions(visit: &Visit) -> ConsoleResult {
    let group = reading::named(visit).await?;
    let all = Vec::from_iter(group.partitions());
    let logs = Logs::read(&visit.cluster, all.iter().copied(), Wanted::RANGES).await;
    let lag = group.lag(|partition| span_in(&logs, partition));
    let held_back = hindrances::held_back(visit, &group, &logs).await;
    let listing = Listing::of(&visit.here, &visit.query);
    let table = match &group.positions {
        // `widgets::unread` stands in for a part of the page that could not be read, and says why.
        Err(error) => widgets::unread(error),
        Ok(_) if all.is_empty() => widgets::empty(
            "No offsets to show",
            html! {
                p { "They appear when a member reads a topic that your user may describe." }
            },
        ),
        Ok(_) => {
            let table = table(visit, &group, &logs, &held_back, listing.shown(&all)).await;
            html! { (table) (listing.pager(all.len())) }
        }
    };
    let content = html! {
        (hindrances::outside_notice(&group, &lag.outside))
        (hindrances::transaction_notice(&held_back))
        (figures(&group, &lag))
        @if !all.is_empty() { (graph(visit, &group, &lag)) }
        (widgets::card("Partitions", table))
    };
    page(visit, &group, "Partitions", content)
}

fn figures(group: &Group, lag: &Lag) -> Markup {
    let description = group.description.as_ref().ok();
    let assignor = description.map(|it| &it.assignor).filter(|it| !it.is_empty());
    // These are the partitions that could not be read, and those for which the group has no offset yet.
    let missing = lag.unknown + lag.unstarted;
    widgets::figures(&[
        (
            "State",
            text::or_unknown(description.map(|it| state_badge(&it.state))),
            html! {},
        ),
        (
            "Members",
            text::or_unknown(description.map(|it| text::number(it.members.len()))),
            html! { @if let Some(assignor) = assignor { "assignor " (text::name(assignor)) } },
        ),
        (
            "Partitions",
            text::or_unknown(
                group
                    .positions
                    .is_ok()
                    .then(|| text::number(group.partitions().len())),
            ),
            html! { "of " (text::counted(group.topics().len(), "topic")) " that you may see" },
        ),
        (
            "Lag",
            lag.shown(),
            html! { "records" @if missing > 0 { ", unknown for " (text::counted(missing, "partition")) } },
        ),
    ])
}

/// A sum that lacks a dead broker's partitions would look like progress, so it is not drawn.
fn graph(visit: &Visit, group: &Group, lag: &Lag) -> Markup {
    let sample = |records: i64| visit.sample(&format!("lag of the group {}", group.id), records as f64);
    let points = lag.records.filter(|_| lag.unknown == 0).map(sample);
    let chart = Chart {
        title: if lag.unstarted == 0 {
            "Lag"
        } else {
            "Lag of the partitions that have an offset"
        },
        while_empty: match points {
            Some(_) => "It is noted every 5 seconds while this page is open.",
            None => "The graph goes on when the lag is known.",
        },
        lines: vec![("records", points.unwrap_or_default())],
        step_max_ms: SAMPLE_STEP_MAX_MS,
        unit: text::amount,
    };
    chart.card(visit.now_ms)
}

async fn table(
    visit: &Visit,
    group: &Group,
    logs: &ClusterResult<Logs>,
    held_back: &BTreeMap<TopicPartition, HeldBack>,
    shown: &[&TopicPartition],
) -> Markup {
    let lag_of = |it: &TopicPartition| group.lag_of(it, span_in(logs, it).as_ref());
    // These are the offsets that the group has yet to consume. The time of the first gives the lag in time.
    let unread = shown
        .iter()
        .filter(|it| lag_of(it) != Some(0))
        .filter_map(|&it| Some((it.clone(), lag::unread(group.offset(it)?, &span_in(logs, it)?))));
    let unread = BTreeMap::from_iter(unread);
    let times = match logs {
        Ok(logs) => visit.cluster.first_record_times(&logs.metadata, &unread).await,
        Err(_) => ByPartition::new(),
    };
    let rows = html! {
        @for &partition in shown {
            @let span = span_in(logs, partition);
            tr {
                td { (topic_link(&partition.topic)) }
                td.number { (partition.partition) }
                td.number {
                    @if let Some(held) = held_back.get(partition) { (transaction_badge(held)) }
                    (text::or_unknown(lag_of(partition).map(text::number)))
                }
                td.number { (age(visit.now_ms, lag_of(partition), times.get(partition))) }
                td.number {
                    @match group.position(partition).map(|it| it.offset) {
                        Ok(Some(offset)) => { (outside_badge(offset, span.as_ref())) (text::number(offset)) },
                        Ok(None) => span.muted { "none" },
                        Err(error) => (unknown_because(error)),
                    }
                }
                td.number { (text::or_unknown(span.as_ref().map(|span| text::number(span.start)))) }
                td.number { (text::or_unknown(span.as_ref().map(|span| text::number(span.end)))) }
                td.wide { (owners(group, partition)) }
            }
        }
    };
    // A `#` before the name of a column marks it as one of numbers.
    let offset = if group.kind == Kind::Share {
        "#Start offset"
    } else {
        "#Committed"
    };
    let columns = [
        "Topic",
        "#Partition",
        "#Lag",
        "#Lag in time",
        offset,
        "#First",
        "#End",
        "Member",
    ];
    html! {
        (widgets::table(&columns, rows))
        @if times.len() < unread.len() {
            p.unread {
                "The search for the first unread records stopped at its limit, so "
                (text::counted(unread.len() - times.len(), "partition")) " got no lag in time."
            }
        }
    }
}

fn transaction_badge(held: &HeldBack) -> Markup {
    let count = text::number(lag::length(&held.offsets));
    html! { (widgets::badge(Tone::Plain, format!("{count} behind an open transaction"))) " " }
}

fn outside_badge(offset: i64, span: Option<&Range<i64>>) -> Markup {
    let mut outside = Outside::default();
    if let Some(span) = span {
        outside.add(offset, span);
    }
    outside.badge()
}

fn unknown_because(problem: impl Into<Problem>) -> Markup {
    html! { span.muted title=(text::printable(&problem.into().message)) { "unknown" } }
}

/// The age of the first unread record.
fn age(now_ms: i64, lag: Option<i64>, time: Option<&ClusterResult<Option<i64>>>) -> Markup {
    html! {
        @match (lag, time) {
            (Some(0), _) | (_, Some(Ok(None))) => "0 s",
            (_, Some(Ok(Some(time_ms @ 0..)))) => {
                span title={ "The first unread record is from " (text::time(*time_ms)) " UTC." } {
                    (text::duration(now_ms.saturating_sub(*time_ms).max(0)))
                }
            },
            (_, Some(Err(error))) => (unknown_because(error)),
            _ => (text::unknown()),
        }
    }
}

/// The members of a share group may read the same partition.
fn owners(group: &Group, partition: &TopicPartition) -> Markup {
    let owners = Vec::from_iter(
        group
            .members()
            .iter()
            .filter(|it| it.assignment.contains(partition)),
    );
    html! {
        @for member in owners.iter().take(OWNERS_SHOWN_MAX) {
            div title=(text::printable(&member.member_id)) {
                (text::name(&member.client_id)) " " span.muted { (host(member)) }
            }
        }
        @if owners.len() > OWNERS_SHOWN_MAX {
            span.muted { "and " (owners.len() - OWNERS_SHOWN_MAX) " more" }
        }
        @if owners.is_empty() { (text::unknown()) }
    }
}

fn host(member: &GroupMember) -> Markup {
    text::name(member.host.trim_start_matches('/'))
}

pub(super) async fn members(visit: &Visit) -> ConsoleResult {
    let group = reading::named(visit).await?;
    let mut all = Vec::from_iter(group.members());
    all.stable_sort_by_key(|it| (&it.client_id, &it.member_id));
    let listing = Listing::of(&visit.here, &visit.query);
    let rows = html! {
        @for member in listing.shown(&all) {
            tr {
                td.wide { (text::name(&member.client_id)) }
                td.nowrap { (host(member)) }
                td { (text::or_unknown(member.instance_id.as_deref().map(text::name))) }
                td.wide { (assignment(member)) }
                td.wide.muted { (text::name(&member.member_id)) }
            }
        }
    };
    let content = html! {
        .card {
            @if let Err(error) = &group.description {
                (widgets::unread(error))
            } @else if all.is_empty() {
                (widgets::empty("This group has no members", html! { p { "Its offsets can be reset now." } }))
            } @else {
                (widgets::table(&["Client id", "Host", "Instance id", "Assignment", "Member id"], rows))
                (listing.pager(all.len()))
            }
        }
    };
    page(visit, &group, "Members", content)
}

fn assignment(member: &GroupMember) -> Markup {
    let mut topics = BTreeMap::<&str, Vec<i32>>::new();
    for it in &member.assignment {
        topics.entry(&it.topic).or_default().push(it.partition);
    }
    html! {
        @for (topic, indexes) in &topics { div { (topic_link(topic)) " " span.muted { (listed(indexes)) } } }
        @if topics.is_empty() { (text::unknown()) }
    }
}
