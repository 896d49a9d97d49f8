//! One group: its figures and its lag, its members and its configs.

use std::collections::BTreeMap;

use maud::{Html, html};

use super::group::Group;
use super::in_flight::Flights;
use super::partitions::{self, host};
use super::reading::{self, Measured};
use super::{hindrances, link, pace, topic_link};
use crate::history::SAMPLE_STEP_MAX_MS;
use crate::link::Link;
use crate::pages::behind::state_badge;
use crate::pages::{configs, confirmation, lag};
use crate::reply::{ConsoleResult, Problem, ProblemKind, Reply};
use crate::view::chart::Chart;
use crate::view::table::{TableColumn, sort_keys};
use crate::view::{Page, Tone, text, widgets};
use crate::visit::Visit;
use kavka_cluster_client::admin::group_members::{GroupMember, is_consumer_protocol};
use kavka_cluster_client::admin::lag::GroupLag;
use kavka_concepts::{ConfigResource, ConfigResourceType};
use kavka_health::groups::pace::Pace;
use kavka_health::groups::{Backlogs, Progress, held_back};
use kavka_shell::units::listed;
use kavka_tools::groups::Kind;

/// The group's page with the tab `tab` open, whose content is refreshed every five seconds.
pub(super) fn live_tab(visit: &Visit, group: &Group, tab: &str, content: Html) -> Reply {
    page(visit, group, tab, widgets::live("group", content))
        .refreshed_every(5)
        .into()
}

fn page(visit: &Visit, group: &Group, tab: &str, content: Html) -> Page {
    let id = &group.id;
    let mut tabs = vec![
        (Link::group(id), "Partitions"),
        (link("group-members", id), "Members"),
    ];
    if group.kind == Kind::Share {
        tabs.push((link("group-in-flight", id), "In flight"));
    }
    tabs.push((link("group-configs", id), "Configs"));
    let body = html! { (widgets::tabs(&tabs, tab)) (content) };
    let mut page = Page::new(id, body).under(Link::to("groups"), "Groups");
    if let Ok(description) = &group.description {
        let name = match group.kind {
            Kind::Consumer if !is_consumer_protocol(&description.protocol_type) => &description.protocol_type,
            // Only a classic group has no epoch.
            Kind::Consumer if description.group_epoch.is_none() => "classic",
            kind => kind.name(),
        };
        page = page.with_subtitle(html! {
            "A " (text::name(name)) " group, coordinated by "
            a href=(Link::broker(description.coordinator.id)) { "broker " (description.coordinator.id) } ". See "
            a href=(Link::to("changes").with("group", id)) { "who changed it" } "."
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
    page
}

pub(super) async fn partitions(visit: &Visit) -> ConsoleResult {
    let group = reading::named(visit).await?;
    let measured = Measured::of(&visit.cluster, &[&group], |_| true).await;
    let (Some(lag), Some(all)) = (measured.lags.first(), measured.partitions.first()) else {
        return Err(Problem::not_found(format!("There is no group {}.", group.id)));
    };
    // The page can do without these answers, so they are asked for with a short timeout.
    let (cluster, metadata) = (visit.cluster_with_short_timeouts(), &measured.metadata);
    let (held_back, in_flight, backlogs, uncommitted_notice) = tokio::join!(
        held_back::ask(&cluster, metadata, lag),
        in_flight(visit, &group),
        Backlogs::ask(&cluster, metadata, &measured.lags, visit.now_ms),
        hindrances::uncommitted_notice(visit, metadata, lag)
    );
    let progress = backlogs.progress(lag);
    let mut pace_figures = pace::figures(sample_pace(visit, lag), lag, progress);
    if let Some(count) = in_flight {
        pace_figures.push(("In flight", count, html! { "delivered, and not finished" }));
    }
    let table = match &group.positions {
        // `widgets::unread` stands in for a part of the page that could not be read, and says why.
        Err(error) => widgets::unread(error),
        Ok(_) if all.is_empty() => widgets::empty(
            "No offsets to show",
            html! {
                p { "They appear when a member reads a topic that your user may describe." }
            },
        ),
        Ok(_) => partitions::table(visit, &group, lag, all, &measured.logs, &held_back).await,
    };
    let content = html! {
        (hindrances::outside_notice(lag))
        (hindrances::transaction_notice(visit, metadata, &held_back).await)
        (uncommitted_notice)
        (figures(&group, lag, all.len(), progress))
        @if !all.is_empty() { (widgets::figures(&pace_figures)) (sample_and_draw_lag(visit, lag)) }
        (widgets::card("Partitions", table))
    };
    Ok(live_tab(visit, &group, "Partitions", content))
}

/// The number of records that a share group has in flight. Other groups have no such figure.
async fn in_flight(visit: &Visit, group: &Group) -> Option<Html> {
    if group.kind != Kind::Share {
        return None;
    }
    let flights = Flights::of(visit, group).await.ok();
    Some(text::or_unknown(flights.map(|flights| flights.figure(group))))
}

/// Notes in the session how many records were written to the partitions that have an offset, and how many
/// were read. Returns the rates that follow from the samples so far. If a partition could not be read, the
/// sums would be too low, so nothing is noted and the result is `None`.
fn sample_pace(visit: &Visit, group: &GroupLag) -> Option<Pace> {
    if group.positions.is_empty() || group.partitions_without_end > 0 {
        return None;
    }
    let written: f64 = group.positions.iter().map(|it| it.log().end as f64).sum();
    // Records that retention deletes unread leave the lag too, but were not read.
    let missed: f64 = group.positions.iter().map(|it| it.missed_records() as f64).sum();
    // A partition that joins the sums would look like a flood of records, and so would a reset between two
    // runs of the members. So the names of the series have a hash of both, and others begin new series.
    let partitions = Vec::from_iter(group.positions.iter().map(|it| &it.partition));
    let mut members = Vec::from_iter(group.members().iter().map(|it| &it.member_id));
    members.sort_unstable();
    let hash = confirmation::fingerprint((&group.group_id, partitions, members));
    let read = visit.sample(
        &format!("read by the group {hash}"),
        written - group.lag as f64 - missed,
    );
    let written = visit.sample(&format!("written for the group {hash}"), written);
    pace::of(&written, &read)
}

fn figures(group: &Group, lag: &GroupLag, partitions: usize, progress: Progress) -> Html {
    let description = group.description.as_ref().ok();
    let assignor = description
        .map(|description| &description.assignor)
        .filter(|name| !name.is_empty());
    // These are the partitions that could not be read, and those for which the group has no offset yet.
    let missing = lag.partitions_without_end + lag.uncommitted.len();
    widgets::figures(&[
        (
            "State",
            text::or_unknown(description.map(|description| state_badge(&description.state, progress))),
            html! {},
        ),
        (
            "Members",
            text::or_unknown(description.map(|description| text::number(description.members.len()))),
            html! { @if let Some(assignor) = assignor { "assignor " (text::name(assignor)) } },
        ),
        (
            "Partitions",
            text::or_unknown(group.positions.is_ok().then(|| text::number(partitions))),
            html! { "of " (text::counted(group.topics().len(), "topic")) " that you may see" },
        ),
        (
            "Lag",
            text::or_unknown((partitions > 0).then(|| lag::shown(lag))),
            html! { "records" @if missing > 0 { ", unknown for " (text::counted(missing, "partition")) } },
        ),
    ])
}

/// A sum that lacks a dead broker's partitions would look like progress, so it is not drawn.
fn sample_and_draw_lag(visit: &Visit, group: &GroupLag) -> Html {
    let points = match lag::records(group) {
        Some(records) if group.partitions_without_end == 0 => {
            Some(visit.sample(&format!("lag of the group {}", group.group_id), records as f64))
        }
        _ => None,
    };
    let chart = Chart {
        title: if group.uncommitted.is_empty() {
            "Lag"
        } else {
            "Lag of the partitions that have an offset"
        },
        while_empty: match points {
            Some(_) => "It is sampled every 5 seconds while this page is open.",
            None => "The graph continues when the lag is known.",
        },
        lines: vec![("records", points.unwrap_or_default())],
        step_max_ms: SAMPLE_STEP_MAX_MS,
        unit: text::amount,
    };
    chart.card(visit.now_ms)
}

pub(super) async fn members(visit: &Visit) -> ConsoleResult {
    let group = reading::named(visit).await?;
    let mut all = Vec::from_iter(group.members());
    all.sort_by_key(|member| (&member.client_id, &member.member_id));
    let columns = [
        TableColumn::text("Client id"),
        TableColumn::text("Host"),
        TableColumn::text("Instance id"),
        TableColumn::text("Assignment"),
        TableColumn::text("Member id"),
    ];
    let keys = |member: &&GroupMember| {
        sort_keys![
            &member.client_id,
            &member.host,
            member.instance_id.as_ref(),
            member.assignment.first(),
            &member.member_id
        ]
    };
    let row = |member: &&GroupMember| {
        html! {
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
            @if let Err(problem) = group.described() {
                (widgets::unread(problem))
            } @else if all.is_empty() {
                (widgets::empty("This group has no members", html! { p { "Its offsets can be reset now." } }))
            } @else {
                (visit.table(columns).already_sorted_by("Client id").paged(all, keys, row))
            }
        }
    };
    Ok(live_tab(visit, &group, "Members", content))
}

fn assignment(member: &GroupMember) -> Html {
    let mut topics = BTreeMap::<&str, Vec<i32>>::new();
    for assigned in &member.assignment {
        topics
            .entry(&assigned.topic)
            .or_default()
            .push(assigned.partition);
    }
    html! {
        @for (topic, indexes) in &topics { div { (topic_link(topic)) " " span.muted { (listed(indexes)) } } }
        @if topics.is_empty() { (text::unknown()) }
    }
}

/// The configs are shown even if the group cannot be read. A group can have configs before it exists, which
/// is when `share.auto.offset.reset` must be set, and a user may see them without Describe on the group.
pub(super) async fn configs(visit: &Visit) -> ConsoleResult {
    let id = visit.query.required("id")?;
    let group = reading::named(visit).await;
    // A group may have blanks around its id, but in an id that names no group they have slipped in.
    let is_unknown = |problem: &Problem| matches!(problem.kind, ProblemKind::NotFound | ProblemKind::Denied);
    if id != id.trim() && group.as_ref().is_err_and(is_unknown) {
        let notice = "The blanks around the id were left out.".to_owned();
        return Ok(Reply::DoneWithWarning(link("group-configs", id.trim()), notice));
    }
    // Only the configs for the group's type are listed, or all if the type is not known.
    let prefixes: &[&str] = match group.as_ref().map(|group| group.kind) {
        Ok(Kind::Consumer) => &["consumer."],
        Ok(Kind::Share) => &["share.", "errors."],
        Ok(Kind::Streams) => &["streams."],
        Err(_) => &[],
    };
    let resource = ConfigResource::new(ConfigResourceType::Group, id);
    let (list, failure) = match configs::list(visit, &resource, prefixes).await {
        Ok(list) => (list, None),
        Err(problem) => (html! {}, Some(problem)),
    };
    let page = match group {
        Ok(group) => {
            let is_classic = group
                .description
                .as_ref()
                .is_ok_and(|description| description.group_epoch.is_none());
            let body = html! {
                (list)
                @if group.kind == Kind::Consumer && is_classic && failure.is_none() {
                    p.muted {
                        "These configs apply only to members with " code { "group.protocol=consumer" } "."
                    }
                }
            };
            page(visit, &group, "Configs", body)
        }
        Err(problem) => {
            let body = html! {
                @if problem.kind == ProblemKind::NotFound {
                    (widgets::notice(Tone::Plain, html! {
                        "There is no such group yet. What you set here applies once it starts."
                    }))
                }
                (list)
            };
            Page::new(id, body).under(Link::to("groups"), "Groups")
        }
    };
    match failure {
        Some(problem) => Ok(page.failed(problem).into()),
        None => Ok(page.into()),
    }
}
