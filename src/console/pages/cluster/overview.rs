//! The first page: what is wrong, then figures, graphs, the quorum and the groups that lag most.
//!
//! A `live` part of the page is replaced at each refresh. A `#` before a column's title marks it as numeric.

use std::collections::BTreeMap;

use maud::{Markup, html};

use super::{findings, graphs};
use crate::cluster_client::ClusterResult;
use crate::cluster_client::admin::lag::GroupLag;
use crate::console::link::Link;
use crate::console::reply::{ConsoleResult, Problem, ProblemKind};
use crate::console::view::{Page, Tone, text, widgets};
use crate::console::visit::Visit;
use crate::tools::health::diagnosis::{self, Circumstances, PATIENCE_MS};
use crate::tools::health::overview::{Answers, BrokerAnswers, BrokerState, Overview, Part, Trouble, Voter};
use crate::tools::health::survey::{self, Depth};
use crate::tools::shell::quoting::flag;

/// With more groups, the lag of all of them is too much to ask for every few seconds.
const GROUPS_MAX: usize = 500;
const ROWS_MAX: usize = 8;
const LAGGING_GROUPS_SHOWN_MAX: usize = 5;

pub(super) async fn show(visit: &Visit) -> ConsoleResult {
    // Brokers that fail to list their groups are left out of this count.
    let groups = visit.cluster.list_reachable_groups().await?.0.len();
    let depth = Depth {
        transactions: true,
        lags: groups <= GROUPS_MAX,
    };
    let answers = survey::ask(&visit.cluster, depth).await?;
    let may_describe_cluster =
        answers.quorum.is_ok() || answers.brokers.values().any(|broker| broker.log_dirs.is_ok());
    let has_answered = |id| {
        answers
            .brokers
            .get(&id)
            .is_some_and(BrokerAnswers::has_described_disks)
    };
    // `records` are the graphs of the topics. Without metadata, the cluster is not taken for a new one.
    let (records, has_topics) = match &answers.metadata {
        Ok(metadata) if metadata.known_topics().all(|(_, topic)| topic.is_internal) => (html! {}, false),
        Ok(metadata) => (graphs::of_records(visit, metadata, has_answered).await, true),
        Err(_) => (html! {}, true),
    };
    let (overview, is_limited) = as_far_as_allowed(answers);
    let circumstances = Circumstances {
        connection: Vec::from_iter(
            running_broker(&overview).map(|address| flag("bootstrap-server", &address)),
        ),
        patience_ms: PATIENCE_MS,
    };
    let findings = diagnosis::of(&overview, &circumstances);
    let has_login = visit.session.user.is_some();
    let lags = overview.groups.as_deref().filter(|lags| !lags.is_empty());
    let lag = lags.map(|lags| lags.iter().fold(0, |sum: i64, it| sum.saturating_add(it.lag)));
    let body = html! {
        (widgets::live("findings", html! {
            (findings::of(&findings, depth.lags && !is_limited))
            @if has_login && !findings.is_empty() {
                p.muted { "The commands also need your login, as " code { "--command-config FILE" } "." }
            }
            @if !depth.lags {
                p.muted { "With so many groups, their offsets are checked only by " code { "kavka status" } "." }
            }
            @if is_limited {
                p.muted { "Your user may not describe the cluster, so its disks, its quorum and its moves are not checked." }
            }
            (figures(&overview, groups, lag))
            @if !has_topics { (first_steps(visit, &overview)) }
            (partitions_in_trouble(&overview))
        }))
        (widgets::live("graphs", html! {
            .grid.pairs {
                @if may_describe_cluster { (graphs::of_node(visit)) }
                (records)
                @if let Some(lag) = lag { (graphs::of_lag(visit, lag)) }
            }
        }))
        (widgets::live("tables", html! {
            .grid.pairs {
                @if let Some(voters) = &overview.voters { (quorum(voters)) }
                @if let Some(lags) = lags { (most_lag(lags)) }
            }
        }))
    };
    let subtitle =
        html! { "Cluster " span.mono { (text::or_unknown(overview.cluster_id.as_deref().map(text::name))) } };
    Ok(Page::new("Overview", body)
        .with_subtitle(subtitle)
        .refreshed_every(5)
        .into())
}

/// Drops the denied answers, because what a user may not see is no fault of the cluster. The flag is true if
/// the user may not describe the cluster.
pub(super) fn as_far_as_allowed(mut answers: Answers) -> (Overview, bool) {
    fn is_denied<T>(answer: &ClusterResult<T>) -> bool {
        answer
            .as_ref()
            .is_err_and(|error| Problem::from(error).kind == ProblemKind::Denied)
    }
    let is_limited = is_denied(&answers.quorum);
    // Such a broker is still listed, by its registration.
    answers.brokers.retain(|_, broker| !is_denied(&broker.log_dirs));
    answers
        .coordinator_failures
        .retain(|_, error| Problem::from(&*error).kind != ProblemKind::Denied);
    if is_denied(&answers.reassignments) {
        answers.reassignments = Ok(BTreeMap::new());
    }
    if is_denied(&answers.min_isrs) {
        answers.min_isrs = Ok(BTreeMap::new());
    }
    let mut overview = Overview::of(answers);
    overview
        .unread
        .retain(|(part, _)| !(is_limited && *part == Part::Quorum));
    (overview, is_limited)
}

fn figures(overview: &Overview, groups: usize, lag: Option<i64>) -> Markup {
    let running = overview
        .brokers
        .values()
        .filter(|it| it.state == BrokerState::Running)
        .count();
    let partitions = overview.partitions.as_ref();
    let troubled = partitions
        .iter()
        .flat_map(|it| &it.in_trouble)
        .filter(|it| it.0 != Trouble::Reassigning)
        .count();
    let linked = |path, value: String| html! { a href=(Link::to(path)) { (value) } };
    widgets::figures(&[
        (
            "Brokers",
            linked("brokers", format!("{running} of {}", overview.brokers.len())),
            html! { "running" },
        ),
        (
            "Topics",
            text::or_unknown(partitions.map(|it| linked("topics", text::number(it.topics)))),
            html! { "with the internal ones" },
        ),
        (
            "Partitions",
            text::or_unknown(partitions.map(|it| text::number(it.total))),
            html! {
                @if troubled > 0 { (text::number(troubled)) " in trouble" } @else { "all online and in sync" }
            },
        ),
        (
            "Groups",
            linked("groups", text::number(groups)),
            html! {
                @if let Some(lag) = lag { (text::counted(lag, "record")) " behind" }
            },
        ),
    ])
}

/// The address of a broker that runs.
fn running_broker(overview: &Overview) -> Option<String> {
    let mut running = overview
        .brokers
        .values()
        .filter(|broker| broker.state == BrokerState::Running);
    Some(running.next()?.node.as_ref()?.address.to_string())
}

fn first_steps(visit: &Visit, overview: &Overview) -> Markup {
    let address = running_broker(overview);
    let advice = html! {
        p { "Clients reach this cluster at " code { (text::or_unknown(address)) } ". Topics appear here when they are created." }
        @if visit.may_change() { a.button.primary href=(Link::to("topic-create")) { "Create a topic" } }
    };
    html! { .card { (widgets::empty("There are no topics to show yet", advice)) } }
}

/// The closures say which brokers are marked: the replicas that are out of sync, or all without a leader.
fn partitions_in_trouble(overview: &Overview) -> Markup {
    let all = overview.partitions.iter().flat_map(|it| &it.in_trouble);
    let all = Vec::from_iter(all.filter(|(trouble, _)| *trouble != Trouble::Reassigning));
    let rows = html! {
        @for (trouble, set) in all.iter().take(ROWS_MAX) {
            tr {
                td.wide { a href=[set.partition.as_ref().map(|it| Link::topic(&it.topic))] { (text::name(&set.name())) } }
                td { (widgets::badge(if *trouble == Trouble::UnderReplicated { Tone::Warn } else { Tone::Bad }, trouble.name())) }
                td { (widgets::brokers(set.leader.as_slice(), |_| false)) }
                td { (widgets::brokers(&set.members, |id| !set.in_sync.contains(&id) || set.leader.is_none())) }
            }
        }
    };
    let count =
        html! { @if all.len() > ROWS_MAX { "the worst " (ROWS_MAX) " of " (text::number(all.len())) } };
    html! {
        @if !all.is_empty() {
            (widgets::card_with("Partitions in trouble", count, widgets::table(&["Partition", "State", "Leader", "Replicas"], rows)))
        }
    }
}

fn quorum(voters: &[Voter]) -> Markup {
    let rows = html! {
        @for voter in voters {
            tr {
                td { (voter.id) }
                td {
                    @if voter.is_leader { (widgets::badge(Tone::Good, "leader")) }
                    @else if voter.is_silent() { (widgets::badge(Tone::Bad, "silent")) }
                    @else { (widgets::badge(Tone::Plain, "follower")) }
                }
                td.number { (text::or_unknown(voter.lag.map(text::number))) }
                td.number {
                    (text::or_unknown(voter.last_fetch_ms_ago.filter(|_| !voter.is_leader).map(|ms| format!("{} ago", text::duration(ms)))))
                }
            }
        }
    };
    widgets::card(
        "Controller quorum",
        widgets::table(&["Controller", "State", "#Lag", "#Last fetch"], rows),
    )
}

fn most_lag(lags: &[GroupLag]) -> Markup {
    let rows = html! {
        @for group in lags.iter().take(LAGGING_GROUPS_SHOWN_MAX) {
            tr {
                td.wide { a href=(Link::group(&group.group_id)) { (text::name(&group.group_id)) } }
                td { (text::name(&group.state)) }
                td.number { (text::number(group.lag)) @if group.partitions_without_end > 0 { "+" } }
            }
        }
    };
    let all = html! { a href=(Link::to("groups")) { "All groups" } };
    widgets::card_with(
        "Groups with the most lag",
        all,
        widgets::table(&["Group", "State", "#Lag"], rows),
    )
}
