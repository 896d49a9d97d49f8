//! `kavka add-replicas` raises the replication factor of a topic. Each old replica stays where it is.

use std::collections::BTreeMap;

use clap::Command;
use futures_util::future::{try_join, try_join_all};
use serde_json::{Value, json};

use kavka_cluster_client::{Cluster, ClusterResult, Metadata, Node, Partition};
use kavka_concepts::TopicPartition;
use kavka_shell::connection::broker_flags;
use kavka_shell::flags::{switch, value};
use kavka_shell::units::{counted, listed};
use kavka_shell::{Call, Syntax, Tool, ToolError, ToolResult, fail, say};

pub(super) const TOOL: Tool = Tool {
    name: "add-replicas",
    classes: &[],
    summary: "raises the replication factor of a topic",
    syntax: Syntax::Plain,
    old_spellings: &[],
    has_json: true,
    flags,
    main: |call| Box::pin(run(call)),
};

/// An entry of the plan: a partition that needs more replicas.
struct RaisedPartition {
    index: i32,
    /// The old replicas, followed by the new ones.
    replicas: Vec<i32>,
}

fn flags(command: Command) -> Command {
    command
        .args([
            value("topic", "NAME", "The topic.").required(true),
            value(
                "replication-factor",
                "N",
                "How many replicas each partition is to have.",
            )
            .required(true),
            switch(
                "execute",
                "Starts the copies. Without this, the plan is only printed.",
            ),
        ])
        .args(broker_flags())
}

async fn run(call: &Call) -> ToolResult {
    let topic = call.flags.required("topic")?;
    let factor: usize = call.flags.number("replication-factor")?.unwrap_or(0);
    let cluster = call.cluster()?;
    let (metadata, moves) = try_join(cluster.metadata(None), cluster.list_reassignments()).await?;
    let found = metadata
        .topic(topic)
        .map_err(|error| ToolError::Failed(format!("Cannot describe {topic}: {error}")))?;
    if moves.keys().any(|partition| &*partition.topic == topic) {
        fail!("{topic} is being moved. Wait until that has ended.");
    }
    check_partitions(topic, &found.partitions, factor)?;
    let brokers = uncordoned(&cluster, &metadata.brokers).await?;
    let Some(plan) = plan(&metadata, &found.partitions, &brokers, factor) else {
        fail!(
            "{factor} replicas need more brokers than the {} that run and are not cordoned: {}.",
            brokers.len(),
            listed(brokers.iter().map(|broker| broker.id))
        );
    };
    print_plan(call, topic, &plan);
    if plan.is_empty() {
        say!(
            call,
            "Each partition of {topic} has {} already.",
            counted(factor, "replica")
        );
    } else if call.flags.has("execute") {
        execute(&cluster, topic, plan).await?;
        say!(
            call,
            "The new replicas are being filled. `kavka status` shows when they are in sync."
        );
    } else {
        say!(call, "Nothing was changed. --execute starts the copies.");
    }
    Ok(())
}

fn check_partitions(topic: &str, partitions: &[Partition], factor: usize) -> ToolResult {
    if partitions
        .iter()
        .any(|partition| partition.replicas.len() > factor)
    {
        fail!(
            "A partition of {topic} has more than {}. reassign-partitions can remove some.",
            counted(factor, "replica")
        );
    }
    // A new replica of a partition without a leader would be empty, and an unclean election could choose it.
    if let Some(offline) = partitions.iter().find(|partition| partition.leader.is_none()) {
        fail!(
            "{topic}-{} has no leader to copy from. Bring its brokers back first.",
            offline.index
        );
    }
    Ok(())
}

fn print_plan(call: &Call, topic: &str, plan: &[RaisedPartition]) {
    if call.out.is_json() {
        let entries = plan
            .iter()
            .map(|entry| json!({ "topic": topic, "partition": entry.index, "replicas": entry.replicas }));
        call.out.json(&json!({ "partitions": Value::from_iter(entries) }));
    } else {
        let lines = plan
            .iter()
            .map(|entry| format!("{topic}-{}: {}\n", entry.index, listed(&entry.replicas)));
        call.out.print(&String::from_iter(lines));
    }
}

/// The brokers that have a log directory which is not cordoned, and so takes new replicas.
async fn uncordoned<'a>(cluster: &Cluster, brokers: &'a [Node]) -> ClusterResult<Vec<&'a Node>> {
    // With an empty list of partitions, a broker describes its directories without their replicas.
    let disks = try_join_all(
        brokers
            .iter()
            .map(|broker| cluster.describe_log_dirs_with(broker.id, &[])),
    )
    .await?;
    let open = brokers
        .iter()
        .zip(disks)
        .filter(|(_, disks)| disks.iter().any(|disk| !disk.is_cordoned));
    Ok(open.map(|(broker, _)| broker).collect())
}

/// A new replica goes to the rack that has the fewest replicas of its partition, and there to the broker with
/// the fewest replicas of all topics. Returns `None` if there are too few brokers.
fn plan(
    metadata: &Metadata,
    partitions: &[Partition],
    brokers: &[&Node],
    factor: usize,
) -> Option<Vec<RaisedPartition>> {
    let mut counts = BTreeMap::<i32, usize>::new();
    let all = metadata.known_topics().flat_map(|(_, topic)| &topic.partitions);
    for id in all.flat_map(|partition| &partition.replicas) {
        *counts.entry(*id).or_default() += 1;
    }
    let mut plan = Vec::new();
    for partition in partitions
        .iter()
        .filter(|partition| partition.replicas.len() < factor)
    {
        let mut replicas = partition.replicas.clone();
        while replicas.len() < factor {
            let holders = Vec::from_iter(
                metadata
                    .brokers
                    .iter()
                    .filter(|broker| replicas.contains(&broker.id)),
            );
            let candidates = brokers.iter().filter(|broker| !replicas.contains(&broker.id));
            let best = candidates.min_by_key(|broker| {
                let in_rack = holders.iter().filter(|holder| holder.rack == broker.rack).count();
                (in_rack, counts.get(&broker.id).copied(), broker.id)
            })?;
            *counts.entry(best.id).or_default() += 1;
            replicas.push(best.id);
        }
        plan.push(RaisedPartition {
            index: partition.index,
            replicas,
        });
    }
    Some(plan)
}

async fn execute(cluster: &Cluster, topic: &str, plan: Vec<RaisedPartition>) -> ToolResult {
    let mut targets = BTreeMap::new();
    targets.extend(
        plan.into_iter()
            .map(|entry| (TopicPartition::new(topic, entry.index), Some(entry.replicas))),
    );
    let results = cluster.reassign(&targets).await?;
    for (partition, result) in results {
        if let Err(error) = result {
            fail!("The controller refuses the new replicas of {partition}: {error}");
        }
    }
    Ok(())
}
