//! Shows what `kavka balance` would do. The console never carries it out, since that takes a process that
//! stays to pace the moves and to remove its throttles.

use std::slice;
use std::time::{Duration, Instant};

use maud::{Html, html};

use super::{brokers, page, partition_link, reports};
use crate::link::Link;
use crate::pages::refusal::{self, ExplainDenial, Need};
use crate::reply::{ConsoleResult, Problem, Reply};
use crate::view::table::{TableColumn, sort_keys};
use crate::view::{Tone, text, widgets};
use crate::visit::Visit;
use kavka_balance::layout::{Drain, Layout};
use kavka_balance::planner::{self, Change, Goal, Load, Move, Place, Plan, Wishes};
use kavka_balance::{MIN_DIFFERENCE_BYTES, report, survey};
use kavka_health::healing::Healing;
use kavka_security::acl::AclOperation::{Describe, DescribeConfigs};
use kavka_shell::ToolError;

const PLANNING_TIME_MAX: Duration = Duration::from_secs(5);
const REPLICAS_MAX: usize = 300_000;
const UNMET_SHOWN_MAX: usize = 20;

/// Returns where the replicas lie now, and the plan that balances them.
async fn plan(visit: &Visit) -> ConsoleResult<(Layout, Plan)> {
    // Only a few plans are made at a time.
    let _permit = visit.turn_at_heavy_work().await?;
    let too_large = || Problem::invalid("This cluster is too large to plan here. Run `kavka balance`.");
    if count_replicas(visit).await? > REPLICAS_MAX {
        return Err(too_large());
    }
    // A plan needs two permissions on the cluster, whose refusals look alike, so one is tried first.
    let reassignments = visit.cluster.list_reassignments().await;
    reassignments.explain_denial(&[Need::Cluster(Describe)])?;
    let layout = survey::look_to_plan(&visit.cluster)
        .await
        .map_err(|error| match error {
            ToolError::Cluster(error) => refusal::problem(&error, &[Need::Cluster(DescribeConfigs)]),
            error => error.into(),
        })?;
    let deadline = Instant::now() + PLANNING_TIME_MAX;
    let planning = tokio::task::spawn_blocking(move || {
        let wishes = Wishes {
            min_difference_bytes: MIN_DIFFERENCE_BYTES,
            ..Wishes::default()
        };
        planner::plan_while(&layout, &wishes, &|| Instant::now() < deadline).map(|plan| (layout, plan))
    });
    let planned = planning
        .await
        .map_err(|_| Problem::unavailable("The planner has failed."))?;
    // There is no plan if the time has run out.
    let (layout, plan) = planned.ok_or_else(too_large)?;
    match &plan.refusal {
        Some(refusal) => Err(Problem::invalid(format!("{refusal}. Add a broker first."))),
        None => Ok((layout, plan)),
    }
}

async fn count_replicas(visit: &Visit) -> ConsoleResult<usize> {
    let metadata = visit.cluster.metadata(None).await?;
    let partitions = metadata.known_topics().flat_map(|(_, topic)| &topic.partitions);
    let count = partitions
        .map(|partition| partition.replicas.len())
        .sum::<usize>();
    Ok(count)
}

pub(super) async fn download(visit: &Visit) -> ConsoleResult {
    let (_, plan) = plan(visit).await?;
    let document = report::reassignment_json(&plan);
    Ok(Reply::Download(
        "reassignment.json".to_owned(),
        format!("{document}\n").into_bytes(),
    ))
}

pub(super) async fn show(visit: &Visit) -> ConsoleResult {
    let (layout, plan) = match plan(visit).await {
        Ok(planned) => planned,
        Err(problem) => return Ok(page("Balance", html! {}).failed(problem).into()),
    };
    let count = |count: usize| html! { (text::number(count)) };
    // A `Drain` names the brokers that are to be emptied. A balance empties none.
    let elections = layout.due_elections(&Drain::default()).len();
    let is_up = |broker| report::state(&layout, broker, &Drain::default()) == "up";
    let is_well = plan.unmet.is_empty() && layout.brokers.iter().all(is_up);
    let is_healing = Healing::of(&reports(visit).await).is_some_and(|it| it.has_task_in_hand());
    let body = html! {
        @if is_healing {
            (widgets::notice(Tone::Warn, html! {
                strong { "Self-healing is at work, or about to begin." } " A balance would make it wait. The "
                a href=(Link::to("")) { "overview" } " says what it does."
            }))
        }
        @if plan.changes.is_empty() {
            (widgets::notice(if is_well { Tone::Good } else { Tone::Plain }, html! {
                strong { "No replica has to move." } " Moves that run already count as arrived."
            }))
        } @else {
            (widgets::figures(&[
                ("Replicas to move", count(report::moves(&plan).count()),
                    html! { "besides those that move now" }),
                ("To copy", html! { (text::bytes(report::bytes_to_copy(&plan))) }, html! {}),
                ("New preferred leaders", count(report::reorders(&plan).count()),
                    html! { "which copy nothing" }),
                ("Elections due", count(elections), html! {}),
            ]))
        }
        (widgets::card("Brokers, now and afterwards", loads(visit, &layout, &plan)))
        (disks(visit, &layout, &plan))
        @if !plan.unmet.is_empty() {
            (widgets::card("Goals that the plan misses", html! { .padded { ul {
                @for goal in plan.unmet.iter().take(UNMET_SHOWN_MAX) { li { (text::name(&goal.explanation)) } }
                @if plan.unmet.len() > UNMET_SHOWN_MAX {
                    li {
                        code { "kavka balance --output json" } " lists all " (text::number(plan.unmet.len()))
                        "."
                    }
                }
            } } }))
        }
        @if !plan.changes.is_empty() {
            (command(visit)) (widgets::card("Moves", moves(visit, &plan)))
        }
    };
    Ok(page("Balance", body).into())
}

fn command(visit: &Visit) -> Html {
    let server = visit
        .cluster
        .settings()
        .bootstrap
        .first()
        .map(ToString::to_string)
        .unwrap_or_default();
    let download = html! { a href=(Link::to("balance-plan")) { "Download as reassignment JSON" } };
    widgets::card_with(
        "Carry it out",
        download,
        html! {
            .padded {
                pre { "kavka balance --bootstrap-server " (server) " --execute" }
                p.muted {
                    "Nothing was changed. This command plans again, moves as fast as the clients allow, "
                    "and removes its throttles in the end. Add " code.nowrap { "--command-config" }
                    " if the listener needs a login."
                }
            }
        },
    )
}

fn before_and_after([before, after]: [String; 2]) -> Html {
    html! {
        td.number {
            @if before == after { (before) } @else { span.muted { (before) " → " } strong { (after) } }
        }
    }
}

fn percent(percent: Option<u64>) -> String {
    percent.map_or("–".to_owned(), |percent| format!("{percent} %"))
}

/// A table of the disks, with their data now and afterwards. Its columns sort by the values afterwards.
fn disks(visit: &Visit, layout: &Layout, plan: &Plan) -> Html {
    let mut disks = report::changed_disks(layout, plan);
    let columns = [
        TableColumn::text("Broker"),
        TableColumn::text("Log directory"),
        TableColumn::number("Data"),
        TableColumn::number("Full"),
    ];
    let table = visit.table(columns).named("disks").already_sorted_by("Broker");
    table.sort(&mut disks, |disk| {
        let ([_, bytes_after], [_, percent_after]) = (disk.bytes, disk.percent);
        sort_keys![disk.broker, disk.path, bytes_after, percent_after]
    });
    let rows = html! {
        @for disk in &disks {
            tr {
                td.nowrap { a href=(Link::broker(disk.broker)) { "Broker " (disk.broker) } }
                td.wide {
                    (text::name(disk.path))
                    @if disk.state != "up" { " " (widgets::badge(Tone::Warn, disk.state)) }
                }
                (before_and_after(disk.bytes.map(text::bytes)))
                (before_and_after(disk.percent.map(percent)))
            }
        }
    };
    let table = table.around(rows);
    html! { @if !disks.is_empty() { (widgets::card("Disks, now and afterwards", table)) } }
}

/// A table of the brokers, with their loads now and afterwards. Its columns sort by the values afterwards.
fn loads(visit: &Visit, layout: &Layout, plan: &Plan) -> Html {
    let change = |loads: &[Load; 2], show: fn(Load) -> String| before_and_after(loads.map(show));
    let columns = [
        TableColumn::text("Broker"),
        TableColumn::text("Rack"),
        TableColumn::number("Replicas"),
        TableColumn::number("Leaders"),
        TableColumn::number("Data"),
        TableColumn::number("Fullest disk"),
    ];
    let table = visit.table(columns).named("brokers").already_sorted_by("Broker");
    let mut all = Vec::from_iter(layout.brokers.iter().zip(&plan.loads));
    table.sort(&mut all, |(broker, [_, after])| {
        sort_keys![
            broker.id,
            broker.rack.as_deref(),
            after.replicas,
            after.leaders,
            after.bytes,
            after.fullest_disk_percent
        ]
    });
    let rows = html! {
        @for (broker, loads) in all {
            @let state = report::state(layout, broker, &Drain::default());
            tr {
                td.nowrap {
                    a href=(Link::broker(broker.id)) { "Broker " (broker.id) }
                    @if state != "up" { " " (widgets::badge(Tone::Warn, state)) }
                }
                td { (text::or_unknown(broker.rack.as_deref().map(text::name))) }
                (change(loads, |load| text::number(load.replicas)))
                (change(loads, |load| text::number(load.leaders)))
                (change(loads, |load| text::bytes(load.bytes)))
                (change(loads, |load| percent(load.fullest_disk_percent)))
            }
        }
    };
    table.around(rows)
}

fn moves(visit: &Visit, plan: &Plan) -> Html {
    // A `Change` has all that happens to one partition, and each `Move` of one of its replicas gets a row.
    // A row without a `Move` only reorders the replicas, for another preferred leader.
    let mut all: Vec<(&Change, Option<&Move>)> = report::moves(plan)
        .map(|(change, step)| (change, Some(step)))
        .collect();
    all.sort_by_key(|(change, _)| std::cmp::Reverse(change.bytes));
    all.extend(report::reorders(plan).map(|change| (change, None)));
    let place = |place: &Place| {
        html! {
            td {
                (brokers(&[place.broker]))
                @if let Some(path) = &place.log_dir { span.muted { (text::name(path)) } }
            }
        }
    };
    let reason = |step: Option<&Move>| report::reason(step.map_or(Goal::Leaders, |step| step.reason));
    let keys = |&(change, step): &(&Change, Option<&Move>)| {
        let (from, to) = match step {
            Some(step) => (
                slice::from_ref(&step.from.broker),
                slice::from_ref(&step.to.broker),
            ),
            None => (&*change.before, &*change.after),
        };
        sort_keys![
            &change.partition,
            step.map(|_| change.bytes),
            from,
            to,
            reason(step)
        ]
    };
    let row = |&(change, step): &(&Change, Option<&Move>)| {
        html! {
            tr {
                td.wide { (partition_link(&change.partition)) }
                td.number { (text::or_unknown(step.map(|_| text::bytes(change.bytes)))) }
                @match step {
                    Some(step) => { (place(&step.from)) (place(&step.to)) },
                    None => { td { (brokers(&change.before)) } td { (brokers(&change.after)) } },
                }
                td.wide { (reason(step)) }
            }
        }
    };
    let columns = [
        TableColumn::text("Partition"),
        TableColumn::number("To copy"),
        TableColumn::text("From"),
        TableColumn::text("To"),
        TableColumn::text("Reason"),
    ];
    let table = visit.table(columns);
    table
        .already_sorted_descending_by("To copy")
        .paged(all, keys, row)
}
