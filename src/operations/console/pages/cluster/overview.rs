//! The first page: what is wrong, then figures, graphs, the quorum and the groups that lag most.
//!
//! A `live` part of the page is replaced at each refresh.

use std::collections::BTreeMap;

use maud::{Html, html};

use super::{findings, graphs, mirrors};
use crate::link::Link;
use crate::pages::behind::state_badge;
use crate::pages::groups::reading;
use crate::pages::lag;
use crate::reply::{ConsoleResult, Problem, ProblemKind};
use crate::view::table::{TableColumn, sort_keys};
use crate::view::{Page, Tone, text, widgets};
use crate::visit::Visit;
use kavka_cluster_client::ClusterResult;
use kavka_cluster_client::admin::lag::GroupLag;
use kavka_health::diagnosis::{self, Circumstances, PATIENCE_MS};
use kavka_health::groups::Progress;
use kavka_health::overview::{Answers, BrokerAnswers, BrokerState, Overview, Part, Trouble, Voter};
use kavka_health::survey::{self, Depth};
use kavka_shell::quoting::flag;
use kavka_tools::groups::is_inactive;

/// With more groups, the lag of all of them is too much to ask for every few seconds.
const GROUPS_MAX: usize = 500;
const ROWS_MAX: usize = 8;
const LAGGING_GROUPS_SHOWN_MAX: usize = 5;

pub(super) async fn show(visit: &Visit) -> ConsoleResult {
    let (listed, failures, lacks_coordinator) = reading::listed(&visit.cluster).await?;
    let groups = listed.len();
    let depth = Depth {
        mirrors: true,
        transactions: true,
        lags: groups <= GROUPS_MAX,
    };
    let answers = survey::ask(&visit.cluster, depth).await?;
    let traffic_graphs = graphs_of_traffic(visit, &answers).await;
    // A cluster counts as new if it is known to have only internal topics. Its page shows the first steps.
    let is_new_cluster = match &answers.metadata {
        Ok(metadata) => metadata.known_topics().all(|(_, topic)| topic.is_internal),
        Err(_) => false,
    };
    let records_graph = if is_new_cluster {
        html! {}
    } else {
        graph_of_records(visit, &answers).await
    };
    let (overview, is_cluster_hidden) = as_far_as_allowed(answers);
    let lags = overview.groups.as_deref().filter(|lags| !lags.is_empty());
    let lag = lags.map(|lags| {
        lags.iter()
            .fold(0, |sum: i64, group| sum.saturating_add(group.lag))
    });
    let lagging = lagging_groups(&overview);
    let count = |wanted| lagging.iter().filter(|(_, progress)| *progress == wanted).count();
    let has_all_groups = failures.is_empty() && !lacks_coordinator;
    let has_all_lags = has_all_groups && overview.unread.iter().all(|(part, _)| *part != Part::Groups);
    let counts = [
        (Some(groups), has_all_groups),
        (
            lags.map(|_| count(Progress::Behind)),
            has_all_lags && count(Progress::Unknown) + count(Progress::Uncommitted) == 0,
        ),
    ];
    let body = html! {
        (widgets::live("findings", html! {
            (diagnosis_of(visit, &overview, depth, is_cluster_hidden))
            (figures(&overview, counts.map(at_least)))
            @if is_new_cluster { (first_steps(visit, &overview)) }
            (partitions_in_trouble(visit, &overview))
            (mirrors::card(visit, &overview.mirrors.summaries()))
            (mirrors::backups_card(visit, &overview.mirrors.backups()))
        }))
        (widgets::live("graphs", html! {
            .grid.pairs {
                (traffic_graphs)
                (records_graph)
                @if lag.is_some() || !has_all_lags { (graphs::of_lag(visit, lag.unwrap_or(0), has_all_lags)) }
            }
        }))
        (widgets::live("tables", html! {
            .grid.pairs {
                @if let Some(voters) = &overview.voters { (quorum(visit, voters)) }
                @if !lagging.is_empty() { (most_lag(visit, &lagging)) }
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

async fn graphs_of_traffic(visit: &Visit, answers: &Answers) -> Html {
    // The node's own graphs come from no request that a broker could deny. So they are shown only if a
    // request that needs Describe on the cluster has succeeded.
    let may_describe_cluster =
        answers.quorum.is_ok() || answers.brokers.values().any(|broker| broker.log_dirs.is_ok());
    let own = graphs::of_node(visit).filter(|_| may_describe_cluster);
    let (of_node, latency) = own.map(|it| (it.throughput, it.latency)).unzip();
    // The graph of the only broker shows the same, and reaches further back.
    let throughput = match of_node.is_some() && answers.brokers.len() == 1 {
        true => of_node,
        false => graphs::of_brokers(visit).await.or(of_node),
    };
    html! { @for graph in throughput.iter().chain(&latency) { (graph) } }
}

/// Only the brokers that have just answered are asked for the ends of their partitions.
async fn graph_of_records(visit: &Visit, answers: &Answers) -> Html {
    let has_answered = |id: i32| {
        answers
            .brokers
            .get(&id)
            .is_some_and(BrokerAnswers::has_described_disks)
    };
    match &answers.metadata {
        Ok(metadata) => graphs::of_records(visit, metadata, has_answered).await,
        Err(_) => html! {},
    }
}

/// Shows what is wrong with the cluster, and says what was not checked.
fn diagnosis_of(visit: &Visit, overview: &Overview, depth: Depth, is_cluster_hidden: bool) -> Html {
    let circumstances = Circumstances {
        // The commands that the findings suggest get this flag.
        connection: Vec::from_iter(
            running_broker(overview).map(|address| flag("bootstrap-server", &address)),
        ),
        // A transaction or a move that takes longer than this is a finding.
        patience_ms: PATIENCE_MS,
    };
    let findings = diagnosis::of(overview, &circumstances);
    let is_all_seen = depth.lags && !is_cluster_hidden;
    let has_login = visit.session.user.is_some();
    html! {
        (findings::of(&findings, is_all_seen))
        @if let Some(healing) = overview.healing() { p.muted { "Self-healing is " (healing) "." } }
        @if has_login && !findings.is_empty() {
            p.muted { "The commands also need your login, as " code { "--command-config FILE" } "." }
        }
        @if !depth.lags {
            p.muted { "With so many groups, their offsets are checked only by " code { "kavka status" } "." }
        }
        @if is_cluster_hidden {
            p.muted { "Your user lacks Describe on the cluster, so its disks, its quorum and its moves are not checked." }
        }
    }
}

/// Drops the denied answers, because what a user may not see is no fault of the cluster. The flag is true if
/// the user may not describe the cluster.
pub(super) fn as_far_as_allowed(mut answers: Answers) -> (Overview, bool) {
    fn is_denied<T>(answer: &ClusterResult<T>) -> bool {
        answer
            .as_ref()
            .is_err_and(|error| Problem::from(error).kind == ProblemKind::Denied)
    }
    let is_cluster_hidden = is_denied(&answers.quorum);
    // A broker that denies describing its disks is still listed, because it is registered.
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
    // `unread` lists the parts that could not be read, each of which would become a finding.
    if is_cluster_hidden {
        overview.unread.retain(|(part, _)| *part != Part::Quorum);
    }
    (overview, is_cluster_hidden)
}

/// A count that is not whole is a lower bound.
fn at_least((count, is_whole): (Option<usize>, bool)) -> Option<String> {
    let sign = if is_whole { "" } else { "≥ " };
    Some(format!("{sign}{}", text::number(count?)))
}

fn figures(overview: &Overview, [groups, lagging]: [Option<String>; 2]) -> Html {
    let running = overview
        .brokers
        .values()
        .filter(|broker| broker.state == BrokerState::Running)
        .count();
    let partitions = overview.partitions.as_ref();
    let troubled = partitions
        .iter()
        .flat_map(|partitions| &partitions.in_trouble)
        .filter(|(trouble, _)| *trouble != Trouble::Reassigning)
        .count();
    // The metadata counts a broker as in sync for a while after it has stopped answering.
    let has_silent_broker = overview
        .brokers
        .values()
        .any(|it| it.state == BrokerState::Silent);
    let linked = |path, value: String| html! { a href=(Link::to(path)) { (value) } };
    widgets::figures(&[
        (
            "Brokers",
            linked("brokers", format!("{running} of {}", overview.brokers.len())),
            html! {
                "running"
                @if let count @ 1.. = overview.in_maintenance.len() { ", " (count) " in maintenance" }
            },
        ),
        (
            "Topics",
            text::or_unknown(partitions.map(|counts| linked("topics", text::number(counts.topics)))),
            html! { "with the internal ones" },
        ),
        (
            "Partitions",
            text::or_unknown(partitions.map(|counts| text::number(counts.total))),
            html! {
                @if troubled > 0 { (text::number(troubled)) " in trouble" }
                @else if partitions.is_some() && !has_silent_broker { "all online and in sync" }
            },
        ),
        (
            "Groups",
            text::or_unknown(groups.map(|count| linked("groups", count))),
            html! {
                @if let Some(count) = lagging { (count) " lagging by over a minute" }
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

fn first_steps(visit: &Visit, overview: &Overview) -> Html {
    let address = running_broker(overview);
    let advice = html! {
        p { "Clients reach this cluster at " code { (text::or_unknown(address)) } ". Topics appear here when they are created." }
        @if visit.may_change() { a.button.primary href=(Link::to("topic-create")) { "Create a topic" } }
    };
    html! { .card { (widgets::empty("There are no topics to show yet", advice)) } }
}

/// A partition that is only being reassigned is not listed.
fn partitions_in_trouble(visit: &Visit, overview: &Overview) -> Html {
    let all = overview
        .partitions
        .iter()
        .flat_map(|partitions| &partitions.in_trouble);
    let mut all = Vec::from_iter(all.filter(|(trouble, _)| *trouble != Trouble::Reassigning));
    let columns = [
        TableColumn::text("Partition"),
        TableColumn::text("State"),
        TableColumn::text("Leader"),
        TableColumn::text("Replicas"),
    ];
    let table = visit.table(columns).named("trouble").already_sorted_by("State");
    table.sort(&mut all, |(trouble, set)| {
        sort_keys![set.partition.as_ref(), *trouble as i32, set.leader, &set.members]
    });
    let is_silent = |id: i32| {
        overview
            .brokers
            .get(&id)
            .is_some_and(|it| it.state == BrokerState::Silent)
    };
    let rows = html! {
        @for (trouble, set) in all.iter().take(ROWS_MAX) {
            @let tone = if *trouble == Trouble::UnderReplicated { Tone::Warn } else { Tone::Bad };
            @let topic = set.partition.as_ref().map(|partition| Link::topic(&partition.topic));
            // The closure says which brokers are marked: the replicas that are out of sync or silent, or all
            // if there is no leader.
            @let replicas = widgets::brokers(&set.members, |id| {
                !set.in_sync.contains(&id) || is_silent(id) || set.leader.is_none()
            });
            tr {
                td.wide { a href=[topic] { (text::name(&set.name())) } }
                td { (widgets::badge(tone, trouble.name())) }
                td { (widgets::brokers(set.leader.as_slice(), is_silent)) }
                td { (replicas) }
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

fn quorum(visit: &Visit, voters: &[Voter]) -> Html {
    let state = |voter: &Voter| match (voter.is_leader, voter.is_silent()) {
        (true, _) => (Tone::Good, "leader"),
        (_, true) => (Tone::Bad, "silent"),
        _ => (Tone::Plain, "follower"),
    };
    let fetch_age_ms = |voter: &Voter| {
        if voter.is_leader {
            None
        } else {
            voter.last_fetch_ms_ago
        }
    };
    let keys = |voter: &&Voter| {
        let (_, label) = state(voter);
        sort_keys![voter.id, label, voter.lag, fetch_age_ms(voter)]
    };
    let row = |voter: &&Voter| {
        let (tone, label) = state(voter);
        html! {
            tr {
                td { (voter.id) }
                td { (widgets::badge(tone, label)) }
                td.number { (text::or_unknown(voter.lag.map(text::number))) }
                td.number { (text::or_unknown(fetch_age_ms(voter).map(|ms| format!("{} ago", text::duration(ms))))) }
            }
        }
    };
    let columns = [
        TableColumn::text("Controller"),
        TableColumn::text("State"),
        TableColumn::number("Lag"),
        TableColumn::number("Last fetch"),
    ];
    let table = visit.table(columns).named("quorum");
    widgets::card(
        "Controller quorum",
        table.whole(Vec::from_iter(voters), keys, row),
    )
}

/// The groups that are not known to keep up. Those also include the ones that will soon be behind, because
/// they have unread records and no members.
fn lagging_groups(overview: &Overview) -> Vec<(&GroupLag, Progress)> {
    let all = overview
        .groups
        .iter()
        .flatten()
        .map(|it| (it, overview.backlogs.progress(it)));
    let listed = all.filter(|(group, progress)| match progress {
        Progress::CaughtUp => false,
        Progress::KeepsUp => is_inactive(&group.state),
        Progress::Behind | Progress::Unknown | Progress::Uncommitted => true,
    });
    listed.collect()
}

/// `lags` come with the largest first.
fn most_lag(visit: &Visit, lags: &[(&GroupLag, Progress)]) -> Html {
    let keys =
        |(group, _): &(&GroupLag, Progress)| sort_keys![&group.group_id, &group.state, lag::records(group)];
    let row = |(group, progress): &(&GroupLag, Progress)| {
        html! {
            tr {
                td.wide { a href=(Link::group(&group.group_id)) { (text::name(&group.group_id)) } }
                td { (state_badge(&group.state, *progress)) }
                td.number { (lag::shown(group)) }
            }
        }
    };
    let columns = [
        TableColumn::text("Group"),
        TableColumn::text("State"),
        TableColumn::number("Lag"),
    ];
    let table = visit
        .table(columns)
        .named("groups")
        .already_sorted_descending_by("Lag");
    let most = Vec::from_iter(lags.iter().copied().take(LAGGING_GROUPS_SHOWN_MAX));
    let all = html! { a href=(Link::to("groups").with("sort", "-lag")) { "All groups" } };
    widgets::card_with("Groups with the most lag", all, table.whole(most, keys, row))
}
