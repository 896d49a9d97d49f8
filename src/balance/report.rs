//! Writes a plan as text, as JSON, and as a file for `kafka-reassign-partitions`. Pure.

use serde_json::{Value, json};

use super::layout::{Broker, Drain, Layout};
use super::planner::{Change, Goal, Load, Move, Place, Plan};
use crate::stable_sort::StableSort;
use crate::tools::shell::table::aligned;
use crate::tools::shell::units::{bytes, counted, listed};

const MOVES_SHOWN_MAX: usize = 15;
const UNMET_OF_A_GOAL_SHOWN_MAX: usize = 5;

pub(crate) fn moves(plan: &Plan) -> impl Iterator<Item = (&Change, &Move)> {
    plan.changes
        .iter()
        .flat_map(|change| change.moves.iter().map(move |it| (change, it)))
}

/// The changes that only give a partition another preferred leader.
pub(crate) fn reorders(plan: &Plan) -> impl Iterator<Item = &Change> {
    plan.changes.iter().filter(|change| change.moves.is_empty())
}

pub(crate) fn bytes_to_copy(plan: &Plan) -> u64 {
    plan.changes
        .iter()
        .map(Change::bytes_to_copy)
        .fold(0, u64::saturating_add)
}

pub(super) fn text(layout: &Layout, drain: &Drain, plan: &Plan) -> String {
    let mut rows = vec![
        [
            "BROKER",
            "RACK",
            "STATE",
            "REPLICAS",
            "LEADERS",
            "BYTES",
            "FULLEST DISK",
        ]
        .map(str::to_owned),
    ];
    for (broker, loads) in layout.brokers.iter().zip(&plan.loads) {
        let change = |show: fn(Load) -> String| match loads.map(show) {
            [before, after] if before == after => before,
            [before, after] => format!("{before} -> {after}"),
        };
        rows.push([
            broker.id.to_string(),
            broker.rack.clone().unwrap_or_else(|| "-".to_owned()),
            state(broker, drain).to_owned(),
            change(|load| load.replicas.to_string()),
            change(|load| load.leaders.to_string()),
            change(|load| bytes(load.bytes)),
            change(|load| {
                load.fullest_disk_percent
                    .map_or("-".to_owned(), |it| format!("{it} %"))
            }),
        ]);
    }
    let paragraphs = [
        table(&rows),
        move_table(plan),
        unmet(plan),
        summary(layout, drain, plan),
    ];
    Vec::from_iter(paragraphs.into_iter().filter(|text| !text.is_empty())).join("\n")
}

pub(crate) fn state(broker: &Broker, drain: &Drain) -> &'static str {
    match broker.is_live {
        false => "down",
        true if broker.disks.iter().any(|disk| drain.covers_disk(broker.id, disk)) => "draining",
        true if broker.disks.iter().any(|disk| disk.is_open()) => "up",
        true => "cordoned",
    }
}

fn move_table(plan: &Plan) -> String {
    let place = |it: &Place| {
        it.log_dir
            .as_ref()
            .map_or(it.broker.to_string(), |path| format!("{}:{path}", it.broker))
    };
    let row = |(change, it): (&Change, &Move)| {
        [
            change.partition.to_string(),
            bytes(change.bytes),
            place(&it.from),
            place(&it.to),
            reason(it.reason).to_owned(),
        ]
    };
    let reorder = |it: &Change| {
        let why = reason(Goal::Leaders).to_owned();
        [
            it.partition.to_string(),
            "-".to_owned(),
            listed(&it.before),
            listed(&it.after),
            why,
        ]
    };
    let mut largest: Vec<_> = moves(plan).collect();
    largest.stable_sort_by_key(|(change, _)| std::cmp::Reverse(change.bytes));
    let count = largest.len() + reorders(plan).count();
    let mut rows = vec![["PARTITION", "SIZE", "FROM", "TO", "REASON"].map(str::to_owned)];
    rows.extend(
        largest
            .into_iter()
            .map(row)
            .chain(reorders(plan).map(reorder))
            .take(MOVES_SHOWN_MAX),
    );
    match count {
        0 => String::new(),
        1..=MOVES_SHOWN_MAX => table(&rows),
        _ => format!(
            "{}... and {} more, which --output json lists.\n",
            table(&rows),
            count - MOVES_SHOWN_MAX
        ),
    }
}

pub(crate) fn reason(goal: Goal) -> &'static str {
    match goal {
        Goal::Drain => "empties what is drained or cordoned",
        Goal::Racks => "spreads the partition over more racks",
        Goal::DiskSpace => "relieves a full disk",
        Goal::TopicReplicas => "evens out the topic's replicas",
        Goal::BrokerReplicas => "evens out the brokers' replicas",
        Goal::Bytes => "evens out bytes",
        Goal::Leaders => "evens out preferred leaders",
    }
}

/// Explains where the plan fails to reach a goal.
pub(super) fn unmet(plan: &Plan) -> String {
    let mut text = String::new();
    for of_goal in plan.unmet.chunk_by(|a, b| a.goal == b.goal) {
        for it in of_goal.iter().take(UNMET_OF_A_GOAL_SHOWN_MAX) {
            text += &format!("Unmet: {}\n", it.explanation);
        }
        if let more @ 1.. = of_goal.len().saturating_sub(UNMET_OF_A_GOAL_SHOWN_MAX) {
            text += &format!("... and {more} more, which --output json lists.\n");
        }
    }
    text
}

fn summary(layout: &Layout, drain: &Drain, plan: &Plan) -> String {
    let mut text = match moves(plan).count() {
        0 => "No replica has to move.\n".to_owned(),
        count => format!(
            "{} to move, with {} to copy.\n",
            counted(count, "replica"),
            bytes(bytes_to_copy(plan))
        ),
    };
    let moving = layout.partitions.iter().filter(|it| it.is_moving()).count();
    for (count, what) in [
        (
            reorders(plan).count(),
            "to give another preferred leader, which copies nothing",
        ),
        (
            layout.due_elections(drain).len(),
            "to hand back to the preferred leader",
        ),
        (moving, "on the move already, and counted as arrived"),
    ] {
        if count > 0 {
            text += &format!("{} {what}.\n", counted(count, "partition"));
        }
    }
    text
}

fn table<const N: usize>(rows: &[[String; N]]) -> String {
    aligned(rows).into_iter().map(|line| line + "\n").collect()
}

pub(super) fn json(layout: &Layout, drain: &Drain, plan: &Plan) -> Value {
    let load = |it: &Load| json!({"replicas": it.replicas, "leaders": it.leaders, "bytes": it.bytes, "fullest_disk_percent": it.fullest_disk_percent});
    let broker = |(it, [before, after]): (&Broker, &[Load; 2])| json!({"id": it.id, "rack": it.rack, "state": state(it, drain), "before": load(before), "after": load(after)});
    let place = |it: &Place| json!({"broker": it.broker, "log_dir": it.log_dir});
    let a_move =
        |it: &Move| json!({"from": place(&it.from), "to": place(&it.to), "reason": it.reason.name()});
    let change = |it: &Change| {
        json!({
            "topic": &*it.partition.topic,
            "partition": it.partition.partition,
            "bytes": it.bytes,
            "before": it.before,
            "after": it.after,
            "moves": Vec::from_iter(it.moves.iter().map(a_move)),
        })
    };
    json!({
        "brokers": Vec::from_iter(layout.brokers.iter().zip(&plan.loads).map(broker)),
        "changes": Vec::from_iter(plan.changes.iter().map(change)),
        "bytes_to_copy": bytes_to_copy(plan),
        "elections": layout.due_elections(drain).len(),
        "moving": layout.partitions.iter().filter(|it| it.is_moving()).count(),
        "unmet": unmet_json(plan),
    })
}

pub(super) fn unmet_json(plan: &Plan) -> Value {
    plan.unmet
        .iter()
        .map(|it| json!({"goal": it.goal.name(), "explanation": it.explanation}))
        .collect()
}

pub(crate) fn reassignment_json(plan: &Plan) -> Value {
    let entry = |change: &Change| {
        let log_dir = |id: &i32| {
            let arrival = change.moves.iter().find(|it| it.to.broker == *id);
            arrival.and_then(|it| it.to.log_dir.as_deref()).unwrap_or("any")
        };
        json!({
            "topic": &*change.partition.topic,
            "partition": change.partition.partition,
            "replicas": change.after,
            "log_dirs": Vec::from_iter(change.after.iter().map(log_dir)),
        })
    };
    json!({"version": 1, "partitions": Vec::from_iter(plan.changes.iter().map(entry))})
}
