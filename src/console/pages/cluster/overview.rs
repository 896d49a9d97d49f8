//! The first page: what is wrong, then figures, graphs, the quorum and the groups that lag most.
//!
//! A `live` part of the page is replaced at each refresh.

use std::collections::BTreeMap;

use maud::{Markup, html};

use super::{findings, graphs};
use crate::cluster_client::ClusterResult;
use crate::cluster_client::admin::lag::GroupLag;
use crate::console::link::Link;
use crate::console::reply::{ConsoleResult, Problem, ProblemKind};
use crate::console::view::table::keys;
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
                p.muted { "Your user lacks Describe on the cluster, so its disks, its quorum and its moves are not checked." }
            }
            (figures(&overview, groups, lag))
            @if !has_topics { (first_steps(visit, &overview)) }
            (partitions_in_trouble(visit, &overview))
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
                @if let Some(voters) = &overview.voters { (quorum(visit, voters)) }
                @if let Some(lags) = lags { (most_lag(visit, lags)) }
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
fn partitions_in_trouble(visit: &Visit, overview: &Overview) -> Markup {
    let all = overview.partitions.iter().flat_map(|it| &it.in_trouble);
    let mut all = Vec::from_iter(all.filter(|(trouble, _)| *trouble != Trouble::Reassigning));
    let table = visit
        .table(["Partition", "State", "Leader", "Replicas"])
        .named("trouble")
        .given_by("state");
    table.sort(&mut all, |(trouble, set)| {
        keys![set.partition.as_ref(), *trouble as i32, set.leader, &set.members]
    });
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
        html! { @if all.len() > ROWS_MAX { "the first " (ROWS_MAX) " of " (text::number(all.len())) } };
    html! {
        @if !all.is_empty() {
            (widgets::card_with("Partitions in trouble", count, table.around(rows)))
        }
    }
}

fn quorum(visit: &Visit, voters: &[Voter]) -> Markup {
    let state = |voter: &Voter| match (voter.is_leader, voter.is_silent()) {
        (true, _) => (Tone::Good, "leader"),
        (_, true) => (Tone::Bad, "silent"),
        _ => (Tone::Plain, "follower"),
    };
    let fetch_age_ms = |voter: &Voter| voter.last_fetch_ms_ago.filter(|_| !voter.is_leader);
    let keys = |voter: &&Voter| keys![voter.id, state(voter).1, voter.lag, fetch_age_ms(voter)];
    let row = |voter: &&Voter| {
        html! {
            tr {
                td { (voter.id) }
                td { (widgets::badge(state(voter).0, state(voter).1)) }
                td.number { (text::or_unknown(voter.lag.map(text::number))) }
                td.number { (text::or_unknown(fetch_age_ms(voter).map(|ms| format!("{} ago", text::duration(ms))))) }
            }
        }
    };
    let table = visit
        .table(["Controller", "State", "#Lag", "#Last fetch"])
        .named("quorum");
    widgets::card(
        "Controller quorum",
        table.whole(Vec::from_iter(voters), keys, row),
    )
}

fn most_lag(visit: &Visit, lags: &[GroupLag]) -> Markup {
    let keys = |group: &&GroupLag| keys![&group.group_id, &group.state, group.lag];
    let row = |group: &&GroupLag| {
        html! {
            tr {
                td.wide { a href=(Link::group(&group.group_id)) { (text::name(&group.group_id)) } }
                td { (text::name(&group.state)) }
                td.number { (text::number(group.lag)) @if group.partitions_without_end > 0 { "+" } }
            }
        }
    };
    let table = visit
        .table(["Group", "State", "#Lag"])
        .named("groups")
        .given_by("-lag");
    let most = Vec::from_iter(lags.iter().take(LAGGING_GROUPS_SHOWN_MAX));
    let all = html! { a href=(Link::to("groups").with("sort", "-lag")) { "All groups" } };
    widgets::card_with("Groups with the most lag", all, table.whole(most, keys, row))
}
