//! `--list` shows the moves that are under way, and `--verify` how far those of a plan have come.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::plan::{Plan, Replica};
use super::{placement, throttles};
use kavka_cluster_client::Cluster;
use kavka_cluster_client::admin::log_dirs::ReplicaLocation;
use kavka_cluster_client::admin::reassignments::Reassignment;
use kavka_concepts::TopicPartition;
use kavka_protocol::ErrorCode;
use kavka_shell::java_style::joined;
use kavka_shell::{Call, Manner, ToolError, ToolResult, say};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Completed,
    InProgress,
    /// Nothing moves, but the replicas are not where the plan has them.
    Elsewhere,
    /// The broker has the replica in none of its online log directories.
    Missing,
}

impl State {
    fn name(self) -> &'static str {
        match self {
            Self::Completed => "completed",
            Self::InProgress => "in_progress",
            Self::Elsewhere => "elsewhere",
            Self::Missing => "missing",
        }
    }
}

struct PartitionProgress {
    partition: TopicPartition,
    state: State,
    current: Vec<i32>,
    target: Vec<i32>,
}

struct LogDirProgress<'a> {
    replica: &'a Replica,
    location: ReplicaLocation,
    target: &'a str,
}

pub(super) async fn list(call: &Call, cluster: &Cluster) -> ToolResult {
    let under_way = cluster.list_reassignments().await?;
    if call.out.is_json() {
        let entries = under_way.iter().map(|(partition, moving)| {
            json!({
                "topic": &*partition.topic,
                "partition": partition.partition,
                "replicas": moving.replicas,
                "adding": moving.adding,
                "removing": moving.removing,
            })
        });
        call.out
            .json(&json!({"reassignments": entries.collect::<Vec<_>>()}));
        return Ok(());
    }
    match under_way.is_empty() {
        true => say!(call, "No partition reassignments found."),
        false => say!(call, "Current partition reassignments:"),
    }
    for (partition, moving) in &under_way {
        let part = |label: &str, brokers: &[i32]| match brokers {
            [] => String::new(),
            _ => format!(" {label}: {}.", joined(brokers, ",")),
        };
        let (adding, removing) = (part("adding", &moving.adding), part("removing", &moving.removing));
        say!(
            call,
            "{partition}: replicas: {}.{adding}{removing}",
            joined(&moving.replicas, ",")
        );
    }
    Ok(())
}

/// Prints the progress of the plan. Once nothing moves any more, this also clears the plan's throttles.
pub(super) async fn verify(call: &Call, cluster: &Cluster, plan: &Plan) -> ToolResult {
    let under_way = cluster.list_reassignments().await?;
    let partitions = partition_progress(cluster, plan, &under_way).await?;
    if !call.out.is_json() {
        say!(call, "Status of partition reassignment:");
        for progress in &partitions {
            call.out.line(&progress.text());
        }
    }
    let moves = log_dir_progress(call, cluster, plan).await?;
    if !call.out.is_json() {
        call.out
            .line(&joined(moves.iter().map(LogDirProgress::text), "\n"));
    }
    // A broker has one throttle rate for all moves, so the rate stays while any partition moves, even one of
    // another plan. The rate also stays while a replica is `Missing`, since its move cannot be seen.
    let has_ended =
        |progress: &LogDirProgress<'_>| matches!(progress.state(), State::Completed | State::Elsewhere);
    let nothing_moves = under_way.is_empty() && moves.iter().all(has_ended);
    let clears = nothing_moves && !call.flags.has("preserve-throttles");
    if clears {
        throttles::clear(call, cluster, plan).await?;
    }
    if call.out.is_json() {
        let mut states = partitions
            .iter()
            .map(|progress| progress.state)
            .chain(moves.iter().map(LogDirProgress::state));
        call.out.json(&json!({
            "is_completed": states.all(|state| state == State::Completed),
            "throttles_cleared": clears,
            "partitions": partitions.iter().map(PartitionProgress::to_json).collect::<Vec<_>>(),
            "log_dir_moves": moves.iter().map(LogDirProgress::to_json).collect::<Vec<_>>(),
        }));
    }
    // A replica reaches its log directory only with the move of its partition.
    let is_stranded = |progress: &LogDirProgress<'_>| {
        matches!(progress.state(), State::Elsewhere | State::Missing)
            && !under_way.contains_key(&progress.replica.partition)
    };
    let has_failed =
        partitions.iter().any(|it| it.state == State::Elsewhere) || moves.iter().any(is_stranded);
    match has_failed && call.manner == Manner::Kavka {
        true => Err(ToolError::Exit(2)),
        false => Ok(()),
    }
}

async fn log_dir_progress<'a>(
    call: &Call,
    cluster: &Cluster,
    plan: &'a Plan,
) -> ToolResult<Vec<LogDirProgress<'a>>> {
    let mut locations = placement::locate(call, cluster, plan.log_dirs.keys()).await?;
    let moves = plan.log_dirs.iter().map(|(replica, target)| LogDirProgress {
        replica,
        location: locations.remove(replica).unwrap_or_default(),
        target,
    });
    Ok(moves.collect())
}

async fn partition_progress(
    cluster: &Cluster,
    plan: &Plan,
    under_way: &BTreeMap<TopicPartition, Reassignment>,
) -> ToolResult<Vec<PartitionProgress>> {
    // A broker that has not yet heard of the end of a move would show the old replicas. So if a move may
    // have ended, `settle` waits until the brokers have the newest metadata.
    if plan
        .entries
        .iter()
        .any(|(partition, _)| !under_way.contains_key(partition))
    {
        cluster.settle().await;
    }
    let topics: BTreeSet<&str> = plan
        .entries
        .iter()
        .map(|(partition, _)| &*partition.topic)
        .collect();
    let metadata = cluster.metadata(Some(&Vec::from_iter(topics))).await?;
    let mut progress = Vec::new();
    for (partition, target) in plan.assignment() {
        let (state, current) = match (under_way.get(&partition), metadata.partition(&partition)) {
            (Some(moving), _) => (State::InProgress, moving.replicas.clone()),
            (None, Ok(listed)) if listed.replicas == target => (State::Completed, target.clone()),
            (None, Ok(listed)) => (State::Elsewhere, listed.replicas.clone()),
            (None, Err(error)) if error.code() == ErrorCode::UnknownTopicOrPartition => {
                (State::Elsewhere, Vec::new())
            }
            (None, Err(error)) => return Err(placement::naming_topic(error, &partition.topic).into()),
        };
        progress.push(PartitionProgress {
            partition,
            state,
            current,
            target,
        });
    }
    Ok(progress)
}

impl PartitionProgress {
    fn text(&self) -> String {
        let partition = &self.partition;
        match self.state {
            State::Completed => format!("Reassignment of partition {partition} is completed."),
            State::InProgress => format!("Reassignment of partition {partition} is still in progress."),
            State::Elsewhere | State::Missing => format!(
                "There is no active reassignment of partition {partition}, but replica set is {} rather \
                 than {}.",
                joined(&self.current, ","),
                joined(&self.target, ",")
            ),
        }
    }

    fn to_json(&self) -> Value {
        json!({
            "topic": &*self.partition.topic,
            "partition": self.partition.partition,
            "state": self.state.name(),
            "replicas": self.current,
            "target_replicas": self.target,
        })
    }
}

impl LogDirProgress<'_> {
    fn state(&self) -> State {
        match (&self.location.current, &self.location.future) {
            (None, _) => State::Missing,
            (Some(_), Some(_)) => State::InProgress,
            (Some(current), None) if current == self.target => State::Completed,
            (Some(_), None) => State::Elsewhere,
        }
    }

    fn text(&self) -> String {
        let Self { replica, target, .. } = *self;
        let Replica { broker, partition } = replica;
        match (&self.location.current, &self.location.future) {
            (None, _) => format!(
                "Partition {partition} is not found in any live log dir on broker {broker}. There is likely \
                 an offline log directory on the broker."
            ),
            (Some(_), Some(future)) if future == target => {
                format!("Reassignment of replica {replica} is still in progress.")
            }
            (Some(_), Some(future)) => format!(
                "Partition {partition} on broker {broker} is being moved to log dir {future} instead of \
                 {target}."
            ),
            (Some(current), None) if current == target => {
                format!("Reassignment of replica {replica} completed successfully.")
            }
            (Some(current), None) => format!(
                "Partition {partition} on broker {broker} is not being moved from log dir {current} to \
                 {target}."
            ),
        }
    }

    fn to_json(&self) -> Value {
        json!({
            "topic": &*self.replica.partition.topic,
            "partition": self.replica.partition.partition,
            "broker": self.replica.broker,
            "state": self.state().name(),
            "log_dir": self.location.current,
            "future_log_dir": self.location.future,
            "target_log_dir": self.target,
        })
    }
}
