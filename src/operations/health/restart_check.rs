//! `kavka restart-check`: can a node stop now, without costing a partition its min ISR or the quorum its
//! majority, and would it start again? Whatever cannot be seen of the cluster makes the answer no.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Command;
use futures_util::future::{BoxFuture, join_all, try_join, try_join_all, try_join3};
use serde_json::json;
use tokio::time::Instant;

use super::verdict::{Findings, Verdict};
use super::{impatient_client, timeout_flag};
use kavka_client::api_versions_request;
use kavka_cluster_client::admin::log_dirs::LogDir;
use kavka_cluster_client::admin::quorum::Quorum;
use kavka_cluster_client::admin::replica_sets::ReplicaSet;
use kavka_cluster_client::{Cluster, ClusterError, ClusterResult, Metadata, Node, Route, Topic};
use kavka_concepts::HealthQuestion;
use kavka_shell::connection::broker_flags;
use kavka_shell::flags::{optional_value, switch, value};
use kavka_shell::permissions::may_describe_all_topics;
use kavka_shell::{Call, Syntax, Tool, ToolError, ToolResult};

pub(super) const TOOL: Tool = Tool {
    name: "restart-check",
    classes: &[],
    summary: "says by its exit code whether a node can stop now without harm",
    syntax: Syntax::Plain,
    old_spellings: &[],
    has_json: true,
    flags,
    main: |call| Box::pin(run(call)),
};

const POLL_INTERVAL: Duration = Duration::from_secs(1);

fn flags(command: Command) -> Command {
    command
        .args([
            value("node", "ID", "The broker or controller that is to stop.").required(true),
            optional_value(
                "wait",
                "SECONDS",
                "Waits until the node can stop. With a value, it waits at most that long.",
            ),
            switch(
                "accept-no-spare",
                "Accepts that partitions and a quorum that always need this node will pause.",
            ),
            timeout_flag(),
        ])
        .args(broker_flags())
}

async fn run(call: &Call) -> ToolResult {
    let node: i32 = call.flags.number("node")?.unwrap_or_default();
    let patience = match call.flags.seconds("wait")? {
        Some(patience) => patience,
        // `--wait` without a value waits for ever.
        None if call.flags.has("wait") => Duration::MAX,
        None => Duration::ZERO,
    };
    // The client gets short timeouts, because nodes may be down.
    let cluster = impatient_client(call)?;
    let verdict = match wait_for_verdict(call, &cluster, node, patience).await {
        Ok(verdict) => verdict,
        Err(error) => {
            if call.out.is_json() {
                call.out
                    .json(&json!({ "node": node, "can_stop": false, "error": error.to_string() }));
            }
            return Err(ToolError::Failed(cannot_tell(node, &error)));
        }
    };
    let obstacles = obstacles_to_start(&cluster, node).await;
    let mut document = verdict.json();
    document["start_obstacles"] = json!(obstacles);
    let would_come_back = obstacles.as_ref().is_none_or(Vec::is_empty);
    document["can_stop"] = json!(verdict.can_stop() && would_come_back);
    match call.out.is_json() {
        true => call.out.json(&document),
        false if verdict.can_stop() && !would_come_back => {
            call.out
                .line(&format!("The cluster can do without node {node} for now."));
        }
        false => call.out.line(&verdict.lines().join("\n")),
    }
    if obstacles.is_none() && verdict.can_stop() {
        call.out.note(&format!(
            "Node {node} has not said whether it would start with what is now in its files."
        ));
    }
    for obstacle in obstacles.iter().flatten() {
        call.out
            .note(&format!("Node {node} may not come back. {obstacle}"));
    }
    match (verdict.can_stop(), would_come_back) {
        (true, true) => Ok(()),
        // Whoever stops the node to repair or replace it can tell this from the other case.
        (true, false) => Err(ToolError::Exit(2)),
        (false, _) => Err(ToolError::Exit(1)),
    }
}

/// `None` if the node does not tell, such as one that is down or runs Apache Kafka.
async fn obstacles_to_start(cluster: &Cluster, node: i32) -> Option<Vec<String>> {
    let brokers = cluster.nodes().await.ok()?;
    let asked = match brokers.into_iter().find(|broker| broker.id == node) {
        Some(broker) => cluster.only_at(broker.address),
        None => cluster.clone(),
    };
    let obstacles = asked.rehearse(node).await.ok()??;
    if obstacles.is_empty() {
        return Some(obstacles);
    }
    // The node gives its connections little time, and one slow moment must not stop a roll.
    Some(asked.rehearse(node).await.ok().flatten().unwrap_or(obstacles))
}

/// Asks again while time is left and waiting can change the answer. It prints each new reason to wait.
async fn wait_for_verdict(
    call: &Call,
    cluster: &Cluster,
    node: i32,
    patience: Duration,
) -> ClusterResult<Verdict> {
    let began = Instant::now();
    let mut last_told = String::new();
    loop {
        let findings = investigate(cluster, node).await;
        let result = findings.map(|findings| Verdict::of(findings, node, call.flags.has("accept-no-spare")));
        if began.elapsed() >= patience {
            return result;
        }
        let news = match &result {
            Ok(verdict) if verdict.can_stop() || verdict.needs_a_person() => return result,
            Ok(verdict) => verdict.lines().join("\n"),
            Err(error) if error.code().is_retriable() => cannot_tell(node, error),
            Err(_) => return result,
        };
        if news != last_told {
            call.out.note(&format!("Waiting. {news}"));
            last_told = news;
        }
        tokio::time::sleep(POLL_INTERVAL.min(patience.saturating_sub(began.elapsed()))).await;
    }
}

fn cannot_tell(node: i32, error: &ClusterError) -> String {
    format!("Cannot tell whether node {node} can stop. {error}")
}

/// Gathers what the verdict on `node` needs: first the brokers that answer with up-to-date metadata, then the
/// replicas and min ISRs, and last the topics that this user cannot see.
pub fn investigate(cluster: &Cluster, node: i32) -> BoxFuture<'_, ClusterResult<Findings>> {
    Box::pin(async move {
        let brokers = cluster.nodes().await?;
        let quorum = cluster.describe_committed_quorum().await.map_err(|error| {
            ClusterError::api(error.code(), format!("The quorum cannot be described: {error}"))
        })?;
        // The last committed record of the metadata log is the one before the high watermark.
        let committed = quorum.partition.high_watermark.saturating_sub(1);
        // Three things are asked at once: each broker's state, the voters if `node` is one, and the log
        // directories of `node`. Only a failure to watch the voters ends the check here. The other two keep
        // their errors inside an `Ok`, to be judged below.
        let probes =
            async { Ok(join_all(brokers.iter().map(|broker| probe(cluster, broker, committed))).await) };
        let voters = async {
            match quorum.has_voter(node) {
                true => cluster.watch_voters(node).await.map(Some),
                false => Ok(None),
            }
        };
        let own_log_dirs = async {
            match brokers.iter().find(|broker| broker.id == node) {
                Some(broker) => Ok(log_dirs_of(cluster, broker).await),
                // This error is used only if the metadata below lists the node, so it has started meanwhile.
                None => Ok(Err(ClusterError::Unanswered(
                    "It has only just started.".to_owned(),
                ))),
            }
        };
        let (probes, voters, own_log_dirs) = try_join3(probes, voters, own_log_dirs).await?;
        let (mut findings, mut up_to_date) = (Findings::default(), Vec::new());
        for (broker, probe) in brokers.iter().zip(probes) {
            match probe {
                Ok(()) => up_to_date.push(broker),
                Err(reason) => drop(findings.doubtful_brokers.insert(broker.id, reason.to_string())),
            }
        }
        findings.up_to_date_brokers = up_to_date.iter().map(|broker| broker.id).collect();

        // The partitions are read last, and from a broker whose view has just proved fresh.
        let none_is_up_to_date =
            || ClusterError::Unanswered("No broker answers with the present metadata.".to_owned());
        let source = cluster.only_at(up_to_date.first().ok_or_else(none_is_up_to_date)?.address.clone());
        let (metadata, reassignments) = try_join(source.metadata(None), source.list_reassignments()).await?;
        if let Some(error) = metadata.topics.values().find_map(|topic| topic.as_ref().err()) {
            return Err(error.clone());
        }
        if !is_known(&source, &quorum, &metadata, node).await? {
            return Err(ClusterError::Invalid(
                "The cluster knows no node with this id.".to_owned(),
            ));
        }
        let min_isrs = highest_min_isrs(cluster, &up_to_date, &topics_in_sync_on(&metadata, node)).await?;
        // A topic without `node` in an ISR, or one that was just deleted, gets the min ISR 0, which always
        // holds.
        findings.sets = ReplicaSet::of_partitions(&metadata, &reassignments, |topic| {
            min_isrs.get(topic).copied().unwrap_or(0)
        });
        findings.sets.extend(voters);

        // ACLs may hide topics from the metadata. The log directories still show them.
        if metadata.brokers.iter().any(|broker| broker.id == node) {
            let log_dirs = match findings.up_to_date_brokers.contains(&node) {
                true => own_log_dirs?,
                false => log_dirs_around(cluster, &up_to_date, own_log_dirs, &source).await?,
            };
            findings.hidden_topics = source.hidden_topics(&metadata, log_dirs.iter()).await?;
        }
        Ok(findings)
    })
}

/// The topics that have `node` in the ISR of any partition.
fn topics_in_sync_on(metadata: &Metadata, node: i32) -> Vec<&str> {
    let is_in_sync = |topic: &Topic| {
        topic
            .partitions
            .iter()
            .any(|partition| partition.isr.contains(&node))
    };
    let topics = metadata.known_topics().filter(|(_, topic)| is_in_sync(topic));
    topics.map(|(name, _)| name).collect()
}

/// Brokers may have different defaults. Each leader enforces its own, and any of them may come to lead.
async fn highest_min_isrs(
    cluster: &Cluster,
    brokers: &[&Node],
    topics: &[&str],
) -> ClusterResult<BTreeMap<String, usize>> {
    let ask = async |broker: &&Node| {
        let broker = cluster.only_at(broker.address.clone());
        broker.min_isrs(topics.iter().copied()).await
    };
    let mut highest = BTreeMap::new();
    for (topic, min_isr) in try_join_all(brokers.iter().map(ask)).await?.into_iter().flatten() {
        let known = highest.entry(topic).or_default();
        *known = min_isr.max(*known);
    }
    Ok(highest)
}

async fn log_dirs_of(cluster: &Cluster, broker: &Node) -> ClusterResult<Vec<LogDir>> {
    cluster
        .only_at(broker.address.clone())
        .describe_log_dirs(broker.id)
        .await
}

/// Returns the log directories from which to learn the topics of a broker that has failed its probe.
///
/// `own` is that broker's answer, which may be incomplete. The directories of `up_to_date` are added,
/// because they show the shared topics. A topic on none of them shows only in `own`. So if `own` is an
/// error, this fails unless the user may describe all topics, in which case no topic is hidden.
async fn log_dirs_around(
    cluster: &Cluster,
    up_to_date: &[&Node],
    own: ClusterResult<Vec<LogDir>>,
    source: &Cluster,
) -> ClusterResult<Vec<LogDir>> {
    if own.is_err() && !may_describe_all_topics(source).await? {
        let reason = "It does not list its replicas, and this user may not describe all topics.";
        return Err(ClusterError::Unanswered(reason.to_owned()));
    }
    let others = try_join_all(up_to_date.iter().map(|broker| log_dirs_of(cluster, broker))).await?;
    Ok(others.into_iter().chain(own).flatten().collect())
}

/// Succeeds if the broker answers, and has applied the metadata up to the offset `committed`.
///
/// A broker that has just been restarted may still be starting while the registration of its old process
/// makes it look running. A kavka broker says so in its answer to `HealthQuestion`, which fails the probe.
async fn probe(cluster: &Cluster, broker: &Node, committed: i64) -> ClusterResult<()> {
    let (broker, mut retry) = (cluster.only_at(broker.address.clone()), cluster.retry());
    let request = |_| HealthQuestion::default().add_to(api_versions_request());
    let is_behind = ClusterError::Unanswered("its metadata is behind that of the controller".to_owned());
    loop {
        let response = broker.call(Route::Any, request, Ok).await?;
        if let Some(Err(reason)) = HealthQuestion::answer_in(&response) {
            return Err(ClusterError::Unanswered(reason));
        }
        // The epoch of a broker's features is the offset up to which it has applied the metadata.
        if response.finalized_features_epoch >= committed {
            return Ok(());
        }
        retry.pause(&is_behind).await.map_err(|_| is_behind.clone())?;
    }
}

/// True if the cluster knows this node. Without this check a mistyped id would always be allowed to stop,
/// because no partition and no quorum depends on it.
async fn is_known(source: &Cluster, quorum: &Quorum, metadata: &Metadata, node: i32) -> ClusterResult<bool> {
    let is_observer = quorum
        .partition
        .observers
        .iter()
        .any(|observer| observer.replica_id.0 == node);
    let has_replicas = metadata
        .known_topics()
        .flat_map(|(_, topic)| &topic.partitions)
        .any(|partition| partition.replicas.contains(&node));
    if quorum.has_voter(node) || is_observer || has_replicas {
        return Ok(true);
    }
    let registrations = source.registrations_with_fenced().await?;
    Ok(registrations
        .nodes
        .iter()
        .any(|registration| registration.node.id == node))
}
