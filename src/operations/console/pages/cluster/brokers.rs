//! The list of brokers, and one broker with its disks, its configs and its restart check.

use maud::{Html, html};

use super::graphs;
use super::overview::as_far_as_allowed;
use crate::link::Link;
use crate::pages::configs;
use crate::pages::refusal::{ExplainDenial, Need};
use crate::reply::{ConsoleResult, Problem};
use crate::view::table::{TableColumn, sort_keys};
use crate::view::{Page, Tone, text, widgets};
use crate::visit::Visit;
use kavka_cluster_client::admin::log_dirs::LogDir;
use kavka_concepts::ConfigResource;
use kavka_health::diagnosis::DISK_SHARE_MAX;
use kavka_health::overview::{Broker, BrokerState, Overview, stored_bytes};
use kavka_health::restart_check;
use kavka_health::survey::{self, Depth};
use kavka_health::verdict::Verdict;
use kavka_security::acl::AclOperation::{Describe, DescribeConfigs};

pub(super) async fn list(visit: &Visit) -> ConsoleResult {
    let depth = Depth {
        mirrors: false,
        transactions: false,
        lags: false,
    };
    let answers = survey::ask(&visit.cluster, depth).await?;
    // Answers that the user was denied are dropped, so that they do not show as faults of the cluster.
    let (overview, is_cluster_hidden) = as_far_as_allowed(answers);
    let body = html! {
        (widgets::live("brokers", html! { .card { (table_of_brokers(visit, &overview)) } }))
        @if is_cluster_hidden {
            p.muted { "Your user lacks Describe on the cluster, so the disks are hidden. The counts cover the topics that you may see." }
        }
    };
    Ok(Page::new("Brokers", body).refreshed_every(15).into())
}

fn table_of_brokers(visit: &Visit, overview: &Overview) -> Html {
    // If the partitions could not be read, a broker's counts of leaders and replicas are not known.
    let if_counted = |count: usize| overview.partitions.is_some().then_some(count);
    let keys = |(id, broker): &(&i32, &Broker)| {
        let node = broker.node.as_ref();
        let (_, state) = state(broker);
        let shares = broker.log_dirs.iter().flatten().filter_map(LogDir::used_share);
        sort_keys![
            **id,
            state,
            node.map(|node| node.address.to_string()),
            node.and_then(|node| node.rack.as_ref()),
            overview.version_of(**id),
            if_counted(broker.leaders),
            if_counted(broker.replicas),
            broker.bytes(),
            shares.reduce(f64::max),
        ]
    };
    let row = |(id, broker): &(&i32, &Broker)| {
        let node = broker.node.as_ref();
        let (tone, state) = state(broker);
        html! {
            tr {
                td.nowrap { a href=(Link::broker(**id)) { "Broker " (id) } }
                td {
                    (widgets::badge(tone, state))
                    @if overview.in_maintenance.contains(id) { " " (widgets::badge(Tone::Warn, "in maintenance")) }
                }
                td.nowrap { (text::or_unknown(node.map(|node| text::name(&node.address.to_string())))) }
                td { (text::or_unknown(node.and_then(|node| node.rack.as_deref()).map(text::name))) }
                td { (text::or_unknown(overview.version_of(**id).map(text::name))) }
                td.number { (text::or_unknown(if_counted(broker.leaders).map(text::number))) }
                td.number { (text::or_unknown(if_counted(broker.replicas).map(text::number))) }
                td.number {
                    @if broker.log_dirs.iter().flatten().any(|directory| directory.error.is_some()) { "≥ " }
                    (text::or_unknown(broker.bytes().map(text::bytes)))
                }
                td {
                    @for directory in broker.log_dirs.iter().flatten() { div { (fill(directory)) } }
                    @if broker.log_dirs.is_none() { (text::unknown()) }
                }
            }
        }
    };
    let columns = [
        TableColumn::text("Broker"),
        TableColumn::text("State"),
        TableColumn::text("Address"),
        TableColumn::text("Rack"),
        TableColumn::text("Version"),
        TableColumn::number("Leaders"),
        TableColumn::number("Replicas"),
        TableColumn::number("Data"),
        TableColumn::text("Disks"),
    ];
    visit
        .table(columns)
        .already_sorted_by("Broker")
        .whole(Vec::from_iter(&overview.brokers), keys, row)
}

fn state(broker: &Broker) -> (Tone, &'static str) {
    match broker.state {
        BrokerState::Running => (Tone::Good, "running"),
        BrokerState::Silent => (Tone::Bad, "does not answer"),
        BrokerState::Fenced | BrokerState::Missing => (Tone::Bad, "down"),
    }
}

/// Shows how full the directory is.
fn fill(directory: &LogDir) -> Html {
    let meter = |share: f64| {
        let tone = if share >= DISK_SHARE_MAX {
            Tone::Warn
        } else {
            Tone::Plain
        };
        widgets::meter(tone, share, format!("{:.0} %", (share * 100.0).floor()))
    };
    html! {
        @if directory.error.is_some() { (widgets::badge(Tone::Bad, "failed")) }
        @else { (text::or_unknown(directory.used_share().map(meter))) }
        @if directory.is_cordoned { " " (widgets::badge(Tone::Plain, "cordoned")) }
    }
}

fn id_of(visit: &Visit) -> ConsoleResult<i32> {
    visit
        .query
        .number("id")?
        .ok_or_else(|| Problem::invalid("The address names no broker."))
}

/// Finds a running broker. It fails at once for one that is down, where a request would wait for its timeout.
async fn running(visit: &Visit, id: i32) -> ConsoleResult<kavka_cluster_client::Node> {
    let node = visit
        .cluster
        .nodes()
        .await?
        .into_iter()
        .find(|node| node.id == id);
    node.ok_or_else(|| Problem::unavailable(format!("Broker {id} is not among the brokers that run.")))
}

fn page(id: i32, tab: &str, body: Html) -> Page {
    let to = |path| Link::to(path).with("id", id);
    let tabs = [
        (to("broker"), "Disks"),
        (to("broker-configs"), "Configs"),
        (to("broker-restart"), "Restart check"),
    ];
    let body = html! { (widgets::tabs(&tabs, tab)) (body) };
    Page::new(format!("Broker {id}"), body).under(Link::to("brokers"), "Brokers")
}

fn or_problem_card(part: ConsoleResult<Html>) -> Html {
    part.unwrap_or_else(|problem| html! { .card { (widgets::unread(problem)) } })
}

pub(super) async fn disks(visit: &Visit) -> ConsoleResult {
    let id = id_of(visit)?;
    let node = match running(visit, id).await {
        Ok(node) => node,
        Err(problem) => return Ok(page(id, "Disks", or_problem_card(Err(problem))).into()),
    };
    let log_dirs = visit
        .cluster
        .only_at(node.address.clone())
        .describe_log_dirs(id)
        .await
        .explain_denial(&[Need::Cluster(Describe)]);
    let body = log_dirs.map(|log_dirs| {
        html! {
            (directories(visit, &log_dirs))
            @if let Some(own) = graphs::of_node(visit).filter(|it| it.node_id == id) {
                .grid.pairs { (own.throughput) (own.latency) }
            }
            (largest_replicas(visit, &log_dirs))
        }
    });
    let subtitle = html! {
        (text::name(&node.address.to_string())) @if let Some(rack) = &node.rack { ", in rack " (text::name(rack)) }
    };
    Ok(page(id, "Disks", or_problem_card(body))
        .with_subtitle(subtitle)
        .into())
}

fn directories(visit: &Visit, log_dirs: &[LogDir]) -> Html {
    let keys = |directory: &&LogDir| {
        sort_keys![
            &directory.path,
            directory.used_share(),
            directory.replicas.len(),
            stored_bytes(directory),
            directory.usable_bytes,
            directory.total_bytes
        ]
    };
    let row = |directory: &&LogDir| {
        // A directory that has failed lists no replicas, whatever it holds.
        let if_read = |value: String| text::or_unknown(directory.error.is_none().then_some(value));
        html! {
            tr {
                td.wide { (text::name(&directory.path)) }
                td { (fill(directory)) }
                td.number { (if_read(text::number(directory.replicas.len()))) }
                td.number { (if_read(text::bytes(stored_bytes(directory)))) }
                td.number { (text::or_unknown(directory.usable_bytes.map(text::bytes))) }
                td.number { (text::or_unknown(directory.total_bytes.map(text::bytes))) }
            }
        }
    };
    let columns = [
        TableColumn::text("Path"),
        TableColumn::text("Used"),
        TableColumn::number("Replicas"),
        TableColumn::number("Data"),
        TableColumn::number("Free"),
        TableColumn::number("Disk"),
    ];
    let remark =
        html! { span.muted { "Replicas that have left use their space for another minute by default." } };
    let table = visit.table(columns).named("directories");
    widgets::card_with(
        "Log directories",
        remark,
        table.whole(Vec::from_iter(log_dirs), keys, row),
    )
}

fn largest_replicas(visit: &Visit, log_dirs: &[LogDir]) -> Html {
    let mut all = Vec::new();
    for directory in log_dirs {
        all.extend(directory.replicas.iter().map(|replica| (directory, replica)));
    }
    all.sort_by_key(|(_, replica)| (std::cmp::Reverse(replica.size_bytes), &replica.partition));
    let has_failed_directory = log_dirs.iter().any(|directory| directory.error.is_some());
    if all.is_empty() && !has_failed_directory {
        let advice = html! {
            p { "New topics get some, and a " a href=(Link::to("moves")) { "balance" } " brings those of others." }
        };
        return widgets::card(
            "Replicas",
            widgets::empty("This broker holds no replicas", advice),
        );
    }
    let columns = [
        TableColumn::text("Partition"),
        TableColumn::text("Directory"),
        TableColumn::number("Size"),
    ];
    let table = visit.table(columns).already_sorted_descending_by("Size").paged(
        all,
        |(directory, replica)| sort_keys![&replica.partition, &directory.path, replica.size_bytes],
        |(directory, replica)| {
            html! {
                tr {
                    td.wide {
                        a href=(Link::topic(&replica.partition.topic)) { (text::name(&replica.partition.to_string())) }
                        @if replica.is_future { " " (widgets::badge(Tone::Plain, "being copied")) }
                    }
                    td.muted { (text::name(&directory.path)) }
                    td.number { (text::bytes(replica.size_bytes.max(0).cast_unsigned())) }
                }
            }
        },
    );
    let remark = html! { @if has_failed_directory { "Those in a directory that has failed are not known." } };
    widgets::card_with("Replicas", remark, table)
}

pub(super) async fn configs(visit: &Visit) -> ConsoleResult {
    let id = id_of(visit)?;
    running(visit, id).await?;
    // An empty list of prefixes shows all configs.
    let list = configs::list(visit, &ConfigResource::broker(id), &[]).await?;
    Ok(page(id, "Configs", list).into())
}

/// Says whether the broker can stop now without harm, as `kavka restart-check` does.
pub(super) async fn restart(visit: &Visit) -> ConsoleResult {
    let id = id_of(visit)?;
    // Only a few such checks run at a time.
    let _permit = visit.turn_at_heavy_work().await?;
    let needs = [
        Need::Cluster(Describe),
        Need::SomeTopic(DescribeConfigs, "the broker holds"),
    ];
    let findings = restart_check::investigate(&visit.cluster, id)
        .await
        .explain_denial(&needs)?;
    // A partition with no replica to spare beyond its min ISR pauses while the broker is down. Waiting would
    // not change that, so it does not forbid the stop, but it is listed among the reasons.
    let accepts_no_spare = true;
    let verdict = Verdict::of(findings, id, accepts_no_spare);
    let reasons = verdict.reasons();
    let (tone, answer, meaning) = match verdict.can_stop() {
        true if reasons.is_empty() => (
            Tone::Good,
            "It can stop now.",
            "Each partition and the quorum can do without it.",
        ),
        true => (
            Tone::Warn,
            "It can stop now, but read on.",
            "No record would be lost.",
        ),
        false => (
            Tone::Bad,
            "It cannot stop now.",
            "Wait until the other replicas are in sync, and check again.",
        ),
    };
    let body = html! {
        (widgets::notice(tone, html! { strong { (answer) } " " (meaning) }))
        @for (heading, entries) in reasons {
            (widgets::card(heading, html! { .padded { ul { @for entry in entries { li { (text::name(&entry)) } } } } }))
        }
        p.muted {
            "This was checked at " (text::time(visit.now_ms)) " UTC. In a script, "
            code { "kavka restart-check --node " (id) " --wait" } " waits for the right moment."
        }
    };
    let again = html! { a.button href=(visit.here) { "Check again" } };
    Ok(page(id, "Restart check", body).with_actions(again).into())
}
