//! `--execute` starts the moves of a plan, and `--cancel` takes them back.
//!
//! A plan has two kinds of moves: reassignments of partitions to other brokers, and moves of replicas between
//! the log directories of one broker. `refusal` prints a message without a prefix, as Kafka's tool does, and
//! returns the error that exits with 1.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use serde_json::json;

use super::plan::{self, Assignment, LogDirs, Plan, Replica};
use super::throttles::{self, Throttled};
use super::{placement, plural, refusal};
use crate::partitions::as_java_set;
use kavka_cluster_client::admin::reassignments::MoveConditions;
use kavka_cluster_client::{Cluster, ClusterError, ClusterResult};
use kavka_concepts::TopicPartition;
use kavka_protocol::ErrorCode;
use kavka_shell::java_style::{joined, sort_by_partition_hash};
use kavka_shell::{Call, ToolResult, fail, say};

const DEFAULT_TIMEOUT_MS: i64 = 10_000;
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const OTHER_MOVES: &str = "Cannot execute because there is an existing partition assignment.  Use \
    --additional to override this and create a new partition assignment in addition to the existing one. The \
    --additional flag can also be used to change the throttle by resubmitting the current reassignment.";
const THROTTLE_WARNING: &str = "Warning: You must run --verify periodically, until the reassignment \
    completes, to ensure the throttle is removed.";

/// The new brokers of each partition. `None` cancels the partition's reassignment.
type Targets = BTreeMap<TopicPartition, Option<Vec<i32>>>;

pub(super) async fn execute(call: &Call, cluster: &Cluster, plan: &Plan) -> ToolResult {
    // A negative rate means no throttle.
    let rate = |flag| {
        call.flags
            .number::<i64>(flag)
            .map(|rate| rate.filter(|rate| *rate >= 0))
    };
    let (broker_rate, log_dir_rate) = (rate("throttle")?, rate("replica-alter-log-dirs-throttle")?);
    let timeout = timeout(call)?;
    plan.check_for_execution()?;
    let under_way = cluster.list_reassignments().await?;
    if !under_way.is_empty() && !call.flags.has("additional") {
        return Err(refusal(call, OTHER_MOVES));
    }
    let proposed = plan.assignment();
    let (current, log_dirs) = present_places(call, cluster, plan, &proposed).await?;
    // A rollback must lead to where the partitions were before the reassignments that are under way.
    let rollback = placement::before_moves(call, &current, &under_way);
    print_rollback_plan(call, &rollback, &log_dirs);
    if broker_rate.is_some() || log_dir_rate.is_some() {
        say!(call, "{THROTTLE_WARNING}");
    }
    if let Some(rate) = broker_rate {
        Throttled::of(&under_way, &current, &proposed)
            .limit_to(cluster, rate)
            .await?;
        say!(call, "The inter-broker throttle limit was set to {rate} B/s");
    }
    if let Some(rate) = log_dir_rate {
        throttles::limit_log_dir_moves(cluster, plan, rate).await?;
        say!(call, "The replica-alter-dir throttle limit was set to {rate} B/s");
    }
    start_reassignments(call, cluster, proposed).await?;
    move_between_log_dirs(call, cluster, plan.log_dirs.clone(), timeout).await
}

async fn start_reassignments(call: &Call, cluster: &Cluster, proposed: Assignment) -> ToolResult {
    let targets: Targets = proposed
        .into_iter()
        .map(|(partition, brokers)| (partition, Some(brokers)))
        .collect();
    let allows_replication_factor_change = !call.flags.has("disallow-replication-factor-change");
    let failures = reassign(cluster, &targets, allows_replication_factor_change).await;
    if !failures.is_empty() {
        return Err(refusal(
            call,
            &format!("Error reassigning partition(s):\n{}", failures.join("\n")),
        ));
    }
    let (ending, names) = (plural(targets.len()), joined(targets.keys(), ","));
    say!(
        call,
        "Successfully started partition reassignment{ending} for {names}"
    );
    Ok(())
}

/// Checks that the plan's brokers and partitions exist, and returns where those partitions are now.
async fn present_places(
    call: &Call,
    cluster: &Cluster,
    plan: &Plan,
    proposed: &Assignment,
) -> ToolResult<(Assignment, LogDirs)> {
    let running = cluster.nodes().await?;
    // Java's order decides which of several unknown brokers is reported: the first in a `HashSet`.
    for id in as_java_set(plan.brokers().collect()) {
        if running.iter().all(|node| node.id != id) {
            fail!("Unknown broker id {id}");
        }
    }
    let topics = proposed.keys().map(|partition| &*partition.topic).collect();
    let mut current = placement::assignment_of(cluster, topics).await?;
    current.retain(|partition, _| proposed.contains_key(partition));
    let missing: Vec<_> = proposed.keys().filter(|it| !current.contains_key(it)).collect();
    if !missing.is_empty() {
        return Err(unable_to_find(missing).into());
    }
    let log_dirs = placement::log_dirs_of(call, cluster, &current, &running).await?;
    Ok((current, log_dirs))
}

fn unable_to_find(mut partitions: Vec<&TopicPartition>) -> ClusterError {
    sort_by_partition_hash(&mut partitions, |partition| partition);
    let message = format!("Unable to find partition: {}", joined(partitions, ", "));
    ClusterError::api(ErrorCode::UnknownTopicOrPartition, message)
}

fn print_rollback_plan(call: &Call, current: &Assignment, log_dirs: &LogDirs) {
    if call.out.is_json() {
        call.out
            .json(&json!({"rollback": plan::to_json(current, log_dirs)}));
    } else {
        say!(
            call,
            "Current partition replica assignment\n\n{}\n",
            plan::to_text(current, log_dirs)
        );
        say!(
            call,
            "Save this to use as the --reassignment-json-file option during rollback"
        );
    }
}

pub(super) async fn cancel(call: &Call, cluster: &Cluster, plan: &Plan) -> ToolResult {
    let timeout = timeout(call)?;
    let cancelled = cancel_reassignments(call, cluster, plan).await?;
    let ways_back = cancel_log_dir_moves(call, cluster, plan, timeout).await?;
    if !call.flags.has("preserve-throttles") {
        throttles::clear(call, cluster, plan).await?;
    }
    if call.out.is_json() {
        let partitions = cancelled
            .keys()
            .map(|partition| json!({"topic": &*partition.topic, "partition": partition.partition}));
        let replicas = ways_back.keys().map(|Replica { broker, partition }| {
            json!({"topic": &*partition.topic, "partition": partition.partition, "broker": broker})
        });
        call.out.json(&json!({
            "partitions": partitions.collect::<Vec<_>>(),
            "log_dir_moves": replicas.collect::<Vec<_>>(),
        }));
    }
    Ok(())
}

/// Cancels the reassignments of the plan's partitions that are under way, and returns those partitions.
async fn cancel_reassignments(call: &Call, cluster: &Cluster, plan: &Plan) -> ToolResult<Targets> {
    let planned: BTreeSet<&TopicPartition> = plan.entries.iter().map(|(partition, _)| partition).collect();
    let mut under_way = cluster.list_reassignments().await?;
    under_way.retain(|partition, reassignment| {
        let is_moving = !reassignment.adding.is_empty() || !reassignment.removing.is_empty();
        planned.contains(partition) && is_moving
    });
    let targets: Targets = under_way.into_keys().map(|partition| (partition, None)).collect();
    if targets.is_empty() {
        say!(call, "None of the specified partition reassignments are active.");
    } else {
        // Only `--execute` takes `--disallow-replication-factor-change`.
        let allows_replication_factor_change = true;
        let failures = reassign(cluster, &targets, allows_replication_factor_change).await;
        if !failures.is_empty() {
            let (ending, lines) = (plural(failures.len()), failures.join("\n"));
            return Err(refusal(
                call,
                &format!("Error cancelling partition reassignment{ending} for:\n{lines}"),
            ));
        }
        let (ending, names) = (plural(targets.len()), joined(targets.keys(), ","));
        say!(
            call,
            "Successfully cancelled partition reassignment{ending} for: {names}"
        );
    }
    Ok(targets)
}

/// A move between log directories is cancelled by a move to where the replica is. Returns these moves back.
async fn cancel_log_dir_moves(
    call: &Call,
    cluster: &Cluster,
    plan: &Plan,
    timeout: Duration,
) -> ToolResult<LogDirs> {
    let locations = placement::locate(call, cluster, plan.log_dirs.keys())
        .await?
        .into_iter();
    let moving = locations.filter(|(_, location)| location.future.is_some());
    let ways_back: LogDirs = moving
        .filter_map(|(replica, location)| Some((replica, location.current?)))
        .collect();
    if ways_back.is_empty() {
        // Kafka's tool does not end this line.
        call.out
            .print("None of the specified partition moves are active.");
    }
    move_between_log_dirs(call, cluster, ways_back.clone(), timeout).await?;
    Ok(ways_back)
}

fn timeout(call: &Call) -> ToolResult<Duration> {
    let milliseconds = call.flags.milliseconds("timeout")?.unwrap_or(DEFAULT_TIMEOUT_MS);
    Ok(Duration::from_millis(milliseconds.try_into().unwrap_or(0)))
}

/// Returns a line for each partition that has failed.
async fn reassign(
    cluster: &Cluster,
    targets: &Targets,
    allows_replication_factor_change: bool,
) -> Vec<String> {
    let line = |partition: &TopicPartition, error: &ClusterError| format!("{partition}: {error}");
    match cluster
        .reassign_if(
            targets,
            allows_replication_factor_change,
            &MoveConditions::default(),
        )
        .await
    {
        Ok(results) => {
            // This waits briefly until all nodes have the change.
            cluster.settle().await;
            results
                .iter()
                .filter_map(|(partition, result)| Some(line(partition, result.as_ref().err()?)))
                .collect()
        }
        Err(error) => targets.keys().map(|partition| line(partition, &error)).collect(),
    }
}

/// A broker refuses the move of a replica that it does not have yet, so this asks until `timeout`.
async fn move_between_log_dirs(
    call: &Call,
    cluster: &Cluster,
    mut pending: LogDirs,
    timeout: Duration,
) -> ToolResult {
    let began = Instant::now();
    loop {
        for (replica, result) in request_moves(cluster, &pending).await {
            match result {
                Ok(()) => {
                    let path = pending.remove(&replica).unwrap_or_default();
                    let Replica { broker, partition } = replica;
                    say!(
                        call,
                        "Successfully started moving log directory to {path} for replica {partition} with \
                         broker {broker} "
                    );
                }
                Err(error) if error.code() == ErrorCode::ReplicaNotAvailable => {}
                Err(error) => {
                    call.out.note(&error.to_string());
                    fail!("Failed to alter dir for {replica}");
                }
            }
        }
        if pending.is_empty() {
            return Ok(());
        }
        if began.elapsed() >= timeout {
            let (ending, names) = (plural(pending.len()), joined(pending.keys(), ","));
            let message =
                format!("Timed out before log directory move{ending} could be started for: {names}");
            return Err(refusal(call, &message));
        }
        cluster.note_delay(
            began.elapsed(),
            "a broker does not yet have a replica that it is to move to another disk.",
        );
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn request_moves(cluster: &Cluster, targets: &LogDirs) -> BTreeMap<Replica, ClusterResult<()>> {
    let mut by_broker = BTreeMap::<i32, BTreeMap<TopicPartition, String>>::new();
    for (replica, path) in targets {
        by_broker
            .entry(replica.broker)
            .or_default()
            .insert(replica.partition.clone(), path.clone());
    }
    let requests = by_broker
        .iter()
        .map(|(broker, targets)| cluster.move_to_log_dirs(*broker, targets));
    let answers = join_all(requests).await;
    let mut results = BTreeMap::new();
    for ((broker, targets), answer) in by_broker.iter().zip(answers) {
        match answer {
            Ok(by_partition) => {
                for (partition, result) in by_partition {
                    results.insert(Replica::new(&partition, *broker), result);
                }
            }
            Err(error) => {
                for partition in targets.keys() {
                    results.insert(Replica::new(partition, *broker), Err(error.clone()));
                }
            }
        }
    }
    results
}
