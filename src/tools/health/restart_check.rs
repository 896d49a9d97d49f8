//! `kavka restart-check`: can a node stop now, without costing a partition its min ISR or the quorum its
//! majority? Whatever cannot be seen makes the answer no.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Command;
use futures_util::future::{join_all, try_join, try_join_all, try_join3};
use serde_json::json;
use tokio::time::Instant;

use super::verdict::{Findings, Verdict};
use super::{impatient, timeout_flag};
use crate::client::api_versions_request;
use crate::cluster_client::admin::log_dirs::LogDir;
use crate::cluster_client::admin::quorum::Quorum;
use crate::cluster_client::admin::replica_sets::ReplicaSet;
use crate::cluster_client::{Cluster, ClusterError, ClusterResult, Metadata, Node, Route, Topic};
use crate::common::HealthQuestion;
use crate::protocol::ErrorCode;
use crate::tools::shell::connection::broker_flags;
use crate::tools::shell::flags::{optional_value, switch, value};
use crate::tools::shell::{Call, Syntax, Tool, ToolError, ToolResult};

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
/// No ACL names this topic, so a user who may describe it has a permission for all topics.
const ANY_TOPIC: &str = "any-topic.kavka-restart-check";

fn flags(command: Command) -> Command {
    command
        .args([
            value("node", "ID", "The broker or controller that is to stop.").required(true),
            optional_value(
                "wait",
                "SECONDS",
                "Asks again until it can stop, for at most this long if given.",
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
    let patience = match call.flags.number("wait")? {
        None if call.flags.has("wait") => Duration::MAX,
        seconds => Duration::from_secs(seconds.unwrap_or(0)),
    };
    // The client gets short timeouts, because nodes may be down.
    let (cluster, began) = (impatient(call, &call.cluster()?)?, Instant::now());
    let mut last_told = String::new();
    let result = loop {
        let findings = investigate(&cluster, node).await;
        let result = findings.map(|it| Verdict::of(it, node, call.flags.has("accept-no-spare")));
        // It asks again only while time is left and waiting can change the answer.
        let news = match &result {
            _ if began.elapsed() >= patience => break result,
            Ok(verdict) if !verdict.can_stop() && !verdict.needs_a_person() => verdict.lines().join("\n"),
            Err(error) if error.code().is_retriable() => cannot_tell(node, error),
            _ => break result,
        };
        if news != last_told {
            call.out.note(&format!("Waiting. {news}"));
            last_told = news;
        }
        tokio::time::sleep(POLL_INTERVAL.min(patience.saturating_sub(began.elapsed()))).await;
    };
    let verdict = result.map_err(|error| {
        if call.out.is_json() {
            call.out
                .json(&json!({ "node": node, "can_stop": false, "error": error.to_string() }));
        }
        ToolError::Failed(cannot_tell(node, &error))
    })?;
    match call.out.is_json() {
        true => call.out.json(&verdict.json()),
        false => call.out.line(&verdict.lines().join("\n")),
    }
    verdict.can_stop().then_some(()).ok_or(ToolError::Exit(1))
}

fn cannot_tell(node: i32, error: &ClusterError) -> String {
    format!("Cannot tell whether node {node} can stop. {error}")
}

/// Gathers what the verdict on `node` needs: which brokers are sound, which means that they answer with the
/// present metadata, then the replicas and min ISRs, and last the topics that this user cannot see.
pub(crate) async fn investigate(cluster: &Cluster, node: i32) -> ClusterResult<Findings> {
    let brokers = cluster.nodes().await?;
    let quorum = cluster.describe_committed_quorum().await.map_err(|error| {
        ClusterError::api(error.code(), format!("The quorum cannot be described: {error}"))
    })?;
    // Three things are asked at once: each broker's state, the voters if `node` is one, and the log
    // directories of `node`.
    let committed = quorum.partition.high_watermark.saturating_sub(1);
    let probes = async { Ok(join_all(brokers.iter().map(|broker| probe(cluster, broker, committed))).await) };
    let voters = async {
        match quorum.has_voter(node) {
            true => cluster.watch_voters(node).await.map(Some),
            false => Ok(None),
        }
    };
    let own_log_dirs = async {
        match brokers.iter().find(|broker| broker.id == node) {
            Some(broker) => Ok(log_dirs_of(cluster, broker).await),
            None => Ok(Err(ClusterError::Unanswered(
                "It has only just started.".to_owned(),
            ))),
        }
    };
    let (probes, voters, own_log_dirs) = try_join3(probes, voters, own_log_dirs).await?;
    let (mut findings, mut sound) = (Findings::default(), Vec::new());
    for (broker, probe) in brokers.iter().zip(probes) {
        match probe {
            Ok(()) => sound.push(broker),
            Err(reason) => drop(findings.doubtful_brokers.insert(broker.id, reason.to_string())),
        }
    }
    findings.sound_brokers = sound.iter().map(|broker| broker.id).collect();

    // The partitions are read last, and from a broker whose view has just proved fresh.
    let none_is_sound =
        || ClusterError::Unanswered("No broker answers with the present metadata.".to_owned());
    let source = cluster.only_at(sound.first().ok_or_else(none_is_sound)?.address.clone());
    let (metadata, reassignments) = try_join(source.metadata(None), source.list_reassignments()).await?;
    if let Some(error) = metadata.topics.values().find_map(|topic| topic.as_ref().err()) {
        return Err(error.clone());
    }
    if !is_known(&source, &quorum, &metadata, node).await? {
        return Err(ClusterError::Invalid(
            "The cluster knows no node with this id.".to_owned(),
        ));
    }
    let counts_on_node = |topic: &Topic| topic.partitions.iter().any(|it| it.isr.contains(&node));
    let topics = metadata.known_topics().filter(|(_, topic)| counts_on_node(topic));
    let topics: Vec<&str> = topics.map(|(name, _)| name).collect();
    let min_isrs = highest_min_isrs(cluster, &sound, &topics).await?;
    // A topic without `node` in an ISR, or one that was just deleted, gets the min ISR 0, which always holds.
    findings.sets = ReplicaSet::of_partitions(&metadata, &reassignments, |topic| {
        min_isrs.get(topic).copied().unwrap_or(0)
    });
    findings.sets.extend(voters);

    // ACLs may hide topics from the metadata. The log directories still show them.
    if metadata.brokers.iter().any(|broker| broker.id == node) {
        let log_dirs = match findings.sound_brokers.contains(&node) {
            true => own_log_dirs?,
            false => log_dirs_around(cluster, &sound, own_log_dirs, &source).await?,
        };
        findings.hidden_topics = source.hidden_topics(&metadata, log_dirs.iter()).await?;
    }
    Ok(findings)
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

/// The log directories from which to learn the topics of a broker that has failed its probe. Its `own` list
/// may be incomplete, so those of the sound brokers are added, which show the topics that it shares with
/// them. The rest only it can show, so without its list this user must be allowed to describe all topics.
async fn log_dirs_around(
    cluster: &Cluster,
    sound: &[&Node],
    own: ClusterResult<Vec<LogDir>>,
    source: &Cluster,
) -> ClusterResult<Vec<LogDir>> {
    if own.is_err() {
        let metadata = source.metadata(Some(&[ANY_TOPIC])).await?;
        if metadata
            .topic(ANY_TOPIC)
            .is_err_and(|it| it.code() == ErrorCode::TopicAuthorizationFailed)
        {
            let reason = "It does not list its replicas, and this user may not describe all topics.";
            return Err(ClusterError::Unanswered(reason.to_owned()));
        }
    }
    let others = try_join_all(sound.iter().map(|broker| log_dirs_of(cluster, broker))).await?;
    Ok(others.into_iter().chain(own).flatten().collect())
}

/// Succeeds if the broker answers, and has applied the metadata up to the offset `committed`. A kavka broker
/// also says when it is a new process that still starts behind the registration of the old one.
async fn probe(cluster: &Cluster, broker: &Node, committed: i64) -> ClusterResult<()> {
    let (broker, mut retry) = (cluster.only_at(broker.address.clone()), cluster.retry());
    let request = |_| HealthQuestion::default().add_to(api_versions_request());
    let is_behind = ClusterError::Unanswered("its metadata is behind that of the controller".to_owned());
    loop {
        let response = broker.call(Route::Any, request, Ok).await?;
        HealthQuestion::answer_in(&response)
            .unwrap_or(Ok(()))
            .map_err(ClusterError::Unanswered)?;
        if response.finalized_features_epoch >= committed {
            return Ok(());
        }
        retry.pause(&is_behind).await.map_err(|_| is_behind.clone())?;
    }
}

/// Nothing needs a node that does not exist, so a mistyped id would always be allowed to stop.
async fn is_known(source: &Cluster, quorum: &Quorum, metadata: &Metadata, node: i32) -> ClusterResult<bool> {
    let mut partitions = metadata.known_topics().flat_map(|(_, topic)| &topic.partitions);
    // `registrations(true)` includes the fenced brokers.
    Ok(quorum.has_voter(node)
        || quorum
            .partition
            .observers
            .iter()
            .any(|observer| observer.replica_id.0 == node)
        || partitions.any(|partition| partition.replicas.contains(&node))
        || source
            .registrations(true)
            .await?
            .nodes
            .iter()
            .any(|it| it.node.id == node))
}
