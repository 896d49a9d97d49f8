//! Writes a plan as text, as JSON, and as a file for `kafka-reassign-partitions`. Pure.

use serde_json::{Value, json};

use super::layout::{Broker, Disk, Drain, Layout};
use super::planner::{Change, Goal, Load, Move, Place, Plan};
use kavka_shell::table::aligned;
use kavka_shell::units::{bytes, counted, listed};

const MOVES_SHOWN_MAX: usize = 15;
const UNMET_OF_A_GOAL_SHOWN_MAX: usize = 5;

pub fn moves(plan: &Plan) -> impl Iterator<Item = (&Change, &Move)> {
    plan.changes
        .iter()
        .flat_map(|change| change.moves.iter().map(move |it| (change, it)))
}

/// The changes that only give a partition another preferred leader.
pub fn reorders(plan: &Plan) -> impl Iterator<Item = &Change> {
    plan.changes.iter().filter(|change| change.moves.is_empty())
}

pub fn bytes_to_copy(plan: &Plan) -> u64 {
    plan.changes
        .iter()
        .map(Change::bytes_to_copy)
        .fold(0, u64::saturating_add)
}

pub(super) fn text(layout: &Layout, drain: &Drain, plan: &Plan) -> String {
    let paragraphs = [
        broker_table(layout, drain, plan),
        disk_table(layout, plan),
        move_table(plan),
        unmet(plan),
        summary(layout, drain, plan),
    ];
    Vec::from_iter(paragraphs.into_iter().filter(|text| !text.is_empty())).join("\n")
}

fn broker_table(layout: &Layout, drain: &Drain, plan: &Plan) -> String {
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
        // `loads` has the broker's load before and after the plan. `show` picks one figure of a load.
        let change = |show: fn(Load) -> String| before_and_after(loads.map(show));
        rows.push([
            broker.id.to_string(),
            broker.rack.clone().unwrap_or_else(|| "-".to_owned()),
            state(layout, broker, drain).to_owned(),
            change(|load| load.replicas.to_string()),
            change(|load| load.leaders.to_string()),
            change(|load| bytes(load.bytes)),
            change(|load| percent(load.fullest_disk_percent)),
        ]);
    }
    table(&rows)
}

fn before_and_after([before, after]: [String; 2]) -> String {
    if before == after {
        before
    } else {
        format!("{before} -> {after}")
    }
}

fn percent(percent: Option<u64>) -> String {
    percent.map_or("-".to_owned(), |percent| format!("{percent} %"))
}

/// A log directory before and after a plan.
pub struct DiskChange<'a> {
    pub broker: i32,
    pub path: &'a str,
    pub state: &'static str,
    pub bytes: [u64; 2],
    pub percent: [Option<u64>; 2],
}

fn disks_of<'a>(broker: &'a Broker, bytes: &[[u64; 2]]) -> Vec<DiskChange<'a>> {
    let change = |(disk, bytes): (&'a Disk, &[u64; 2])| DiskChange {
        broker: broker.id,
        path: &disk.path,
        state: match (disk.is_offline, disk.is_cordoned) {
            (true, _) => "offline",
            (false, true) => "cordoned",
            (false, false) => "up",
        },
        bytes: *bytes,
        percent: bytes.map(|bytes| disk.percent_with(bytes)),
    };
    broker.disks.iter().zip(bytes).map(change).collect()
}

/// The disks of the brokers that have several, if the plan changes the bytes of one of them.
pub fn changed_disks<'a>(layout: &'a Layout, plan: &Plan) -> Vec<DiskChange<'a>> {
    let mut disks = Vec::new();
    for (broker, bytes) in layout.brokers.iter().zip(&plan.disk_bytes) {
        if bytes.len() > 1 && bytes.iter().any(|[before, after]| before != after) {
            disks.extend(disks_of(broker, bytes));
        }
    }
    disks
}

fn disk_table(layout: &Layout, plan: &Plan) -> String {
    let mut rows = vec![["BROKER", "LOG DIR", "STATE", "BYTES", "FULL"].map(str::to_owned)];
    for disk in changed_disks(layout, plan) {
        rows.push([
            disk.broker.to_string(),
            disk.path.to_owned(),
            disk.state.to_owned(),
            before_and_after(disk.bytes.map(bytes)),
            before_and_after(disk.percent.map(percent)),
        ]);
    }
    if rows.len() > 1 {
        table(&rows)
    } else {
        String::new()
    }
}

pub fn state(layout: &Layout, broker: &Broker, drain: &Drain) -> &'static str {
    if !broker.is_live {
        "down"
    } else if broker.disks.iter().any(|disk| drain.covers_disk(broker.id, disk)) {
        "draining"
    } else if !broker.is_open() {
        "cordoned"
    } else if layout.in_maintenance.contains(&broker.id) {
        "maintenance"
    } else {
        "up"
    }
}

/// Lists the largest moves first, and the changes of preferred leaders last.
fn move_table(plan: &Plan) -> String {
    let place = |place: &Place| match &place.log_dir {
        Some(path) => format!("{}:{path}", place.broker),
        None => place.broker.to_string(),
    };
    let move_row = |(change, planned): (&Change, &Move)| {
        [
            change.partition.to_string(),
            bytes(change.bytes),
            place(&planned.from),
            place(&planned.to),
            reason(planned.reason).to_owned(),
        ]
    };
    let reorder_row = |change: &Change| {
        [
            change.partition.to_string(),
            "-".to_owned(),
            listed(&change.before),
            listed(&change.after),
            reason(Goal::Leaders).to_owned(),
        ]
    };
    let mut largest: Vec<_> = moves(plan).collect();
    largest.sort_by_key(|(change, _)| std::cmp::Reverse(change.bytes));
    let count = largest.len() + reorders(plan).count();
    let mut rows = vec![["PARTITION", "SIZE", "FROM", "TO", "REASON"].map(str::to_owned)];
    let all_rows = largest
        .into_iter()
        .map(move_row)
        .chain(reorders(plan).map(reorder_row));
    rows.extend(all_rows.take(MOVES_SHOWN_MAX));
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

pub fn reason(goal: Goal) -> &'static str {
    match goal {
        Goal::Drain => "empties what is drained or cordoned",
        Goal::Racks => "spreads the partition over more racks",
        Goal::DiskSpace => "relieves a full disk",
        Goal::SameSettings => "keeps the topic's settings",
        Goal::TopicReplicas => "evens out the topic's replicas",
        Goal::BrokerReplicas => "evens out the brokers' replicas",
        Goal::Bytes => "evens out bytes",
        Goal::BrokerDisks => "evens out the broker's disks",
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
        let more = of_goal.len().saturating_sub(UNMET_OF_A_GOAL_SHOWN_MAX);
        if more > 0 {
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
    let mut brokers = Vec::new();
    for ((broker, [before, after]), disk_bytes) in
        layout.brokers.iter().zip(&plan.loads).zip(&plan.disk_bytes)
    {
        brokers.push(json!({
            "id": broker.id,
            "rack": broker.rack,
            "state": state(layout, broker, drain),
            "before": load_json(before),
            "after": load_json(after),
            "log_dirs": Vec::from_iter(disks_of(broker, disk_bytes).iter().map(disk_json)),
        }));
    }
    json!({
        "brokers": brokers,
        "changes": Vec::from_iter(plan.changes.iter().map(change_json)),
        "bytes_to_copy": bytes_to_copy(plan),
        "elections": layout.due_elections(drain).len(),
        "moving": layout.partitions.iter().filter(|partition| partition.is_moving()).count(),
        "unmet": unmet_json(plan),
    })
}

fn load_json(load: &Load) -> Value {
    json!({
        "replicas": load.replicas,
        "leaders": load.leaders,
        "bytes": load.bytes,
        "fullest_disk_percent": load.fullest_disk_percent,
    })
}

fn disk_json(disk: &DiskChange<'_>) -> Value {
    let [bytes_before, bytes_after] = disk.bytes;
    let [percent_before, percent_after] = disk.percent;
    json!({
        "path": disk.path,
        "state": disk.state,
        "before": {"bytes": bytes_before, "percent": percent_before},
        "after": {"bytes": bytes_after, "percent": percent_after},
    })
}

fn change_json(change: &Change) -> Value {
    let place = |place: &Place| json!({"broker": place.broker, "log_dir": place.log_dir});
    let move_json = |planned: &Move| json!({"from": place(&planned.from), "to": place(&planned.to), "reason": planned.reason.name()});
    json!({
        "topic": &*change.partition.topic,
        "partition": change.partition.partition,
        "bytes": change.bytes,
        "before": change.before,
        "after": change.after,
        "moves": Vec::from_iter(change.moves.iter().map(move_json)),
    })
}

pub(super) fn unmet_json(plan: &Plan) -> Value {
    plan.unmet
        .iter()
        .map(|it| json!({"goal": it.goal.name(), "explanation": it.explanation}))
        .collect()
}

pub fn reassignment_json(plan: &Plan) -> Value {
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
