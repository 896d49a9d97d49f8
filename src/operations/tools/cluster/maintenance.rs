//! `kavka maintenance` begins and ends the maintenance of a broker, and lists the brokers in it.
//!
//! It only changes `kavka.maintenance.brokers`, and watches how the active controller moves the leaderships.

use std::time::Duration;

use clap::Command;
use futures_util::stream::{FuturesUnordered, StreamExt};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use kavka_cluster_client::admin::configs::ConfigChange;
use kavka_cluster_client::{Cluster, Metadata, Partition};
use kavka_concepts::ConfigResource;
use kavka_concepts::maintenance::MAINTENANCE_BROKERS;
use kavka_shell::connection::broker_flags;
use kavka_shell::flags::{switch, value};
use kavka_shell::permissions::may_describe_all_topics;
use kavka_shell::units::counted;
use kavka_shell::{Call, Syntax, Tool, ToolError, ToolResult, fail, misuse, say};

pub(super) const TOOL: Tool = Tool {
    name: "maintenance",
    classes: &[],
    summary: "takes a broker's leaderships away for a time, and moves no data",
    syntax: Syntax::Plain,
    old_spellings: &[],
    has_json: true,
    flags,
    main: |call| Box::pin(run(call)),
};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(60);
/// The text names this many partitions for each reason. JSON has all.
const NAMES_MAX: usize = 20;

fn flags(command: Command) -> Command {
    command
        .args([
            value(
                "node",
                "ID",
                "The broker. Without it, the brokers in maintenance are listed.",
            ),
            switch("end", "Ends the maintenance, and gives the leaderships back."),
            value(
                "timeout",
                "SECONDS",
                "How long to wait for the leaderships to move. The default is 60.",
            ),
        ])
        .args(broker_flags())
}

/// Why a partition's leadership has not moved.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Reason {
    OnlyReplica,
    NoOtherInSync,
    OthersInMaintenance,
    NotInSync,
    SlowDisk,
    Pending,
}

/// Each reason with its name in JSON and its text.
const REASONS: [(Reason, &str, &str); 6] = [
    (Reason::OnlyReplica, "only_replica", "There is no other replica"),
    (
        Reason::NoOtherInSync,
        "no_other_in_sync",
        "Until another replica is in sync",
    ),
    (
        Reason::OthersInMaintenance,
        "others_in_maintenance",
        "All replicas in sync are in maintenance",
    ),
    (Reason::NotInSync, "not_in_sync", "Until its replica is in sync"),
    (Reason::SlowDisk, "slow_disk", "Until its disk is fast"),
    (
        Reason::Pending,
        "pending",
        "Until the controller has held the election",
    ),
];

impl Reason {
    /// Returns `None` if the leadership is where it should be, as far as `broker` is concerned.
    fn of(partition: &Partition, broker: i32, view: &View) -> Option<Self> {
        let (leads, in_maintenance) = (partition.leader == Some(broker), &view.in_maintenance);
        if !in_maintenance.contains(&broker) {
            let is_owed = !leads && partition.replicas.first() == Some(&broker);
            let is_in_sync = partition.isr.contains(&broker) && partition.leader.is_some();
            return is_owed.then_some(match is_in_sync {
                true if view.slow_broker == Some(broker) => Self::SlowDisk,
                true => Self::Pending,
                false => Self::NotInSync,
            });
        }
        leads.then(|| match partition.isr[..] {
            _ if partition.replicas.len() == 1 => Self::OnlyReplica,
            [_] => Self::NoOtherInSync,
            _ if partition.isr.iter().all(|id| in_maintenance.contains(id)) => Self::OthersInMaintenance,
            _ => Self::Pending,
        })
    }
}

struct View {
    in_maintenance: Vec<i32>,
    slow_broker: Option<i32>,
    metadata: Metadata,
}

impl View {
    /// Fails if the active controller ignores the list, because then nobody is really in maintenance.
    async fn read(cluster: &Cluster) -> ToolResult<Self> {
        let (quorum, report) = cluster.describe_quorum_with_report().await?;
        let Some(report) = report else {
            fail!(
                "The active controller, node {}, runs Apache Kafka, which ignores {MAINTENANCE_BROKERS}. No \
                 broker is in maintenance under it. Run kavka on all controllers.",
                quorum.partition.leader_id.0
            );
        };
        Ok(Self {
            in_maintenance: report.in_maintenance,
            slow_broker: report.slow_broker,
            metadata: cluster.metadata(None).await?,
        })
    }

    /// What a broker in maintenance still leads, or what another should lead and does not.
    fn unmoved(&self, broker: i32) -> impl Iterator<Item = (&str, i32, Reason)> {
        self.metadata.known_topics().flat_map(move |(name, topic)| {
            let partitions = topic.partitions.iter();
            partitions.filter_map(move |it| Some((name, it.index, Reason::of(it, broker, self)?)))
        })
    }

    fn is_running(&self, broker: i32) -> bool {
        self.metadata.brokers.iter().any(|node| node.id == broker)
    }

    fn json(&self, broker: i32) -> Value {
        let partitions = self.unmoved(broker).map(|(topic, partition, reason)| {
            let name = REASONS.iter().find(|it| it.0 == reason).map(|it| it.1);
            json!({ "topic": topic, "partition": partition, "reason": name })
        });
        json!({
            "id": broker, "in_maintenance": self.in_maintenance.contains(&broker),
            "is_running": self.is_running(broker), "unmoved": Value::from_iter(partitions),
        })
    }

    fn print(&self, call: &Call, broker: i32) {
        let unmoved = Vec::from_iter(self.unmoved(broker));
        let partitions = counted(unmoved.len(), "partition");
        let state = match (self.in_maintenance.contains(&broker), unmoved.is_empty()) {
            (true, true) => "is in maintenance, and leads no partition.".to_owned(),
            (true, false) => format!("is in maintenance, but still leads {partitions}."),
            (false, true) => "is not in maintenance, and has its leaderships.".to_owned(),
            (false, false) => format!("is not in maintenance, but does not yet lead {partitions}."),
        };
        let down = if self.is_running(broker) {
            ""
        } else {
            " It is not running."
        };
        say!(call, "Broker {broker} {state}{down}");
        for (reason, _, text) in REASONS {
            let mut found = unmoved.iter().filter(|it| it.2 == reason);
            let named = found.by_ref().take(NAMES_MAX);
            let names = Vec::from_iter(named.map(|(topic, index, _)| format!("{topic}-{index}"))).join(", ");
            match found.count() {
                _ if names.is_empty() => {}
                0 => say!(call, "  {text}: {names}"),
                more => say!(call, "  {text}: {names} and {more} more"),
            }
        }
    }

    async fn show(&self, call: &Call, cluster: &Cluster, brokers: &[i32]) -> ToolResult {
        let may_hide_topics = !brokers.is_empty() && !may_describe_all_topics(cluster).await?;
        if call.out.is_json() {
            let brokers = Value::from_iter(brokers.iter().map(|id| self.json(*id)));
            call.out.json(&json!({ "brokers": brokers }));
        } else if brokers.is_empty() {
            say!(call, "No broker is in maintenance.");
        } else {
            brokers.iter().for_each(|id| self.print(call, *id));
        }
        if may_hide_topics {
            call.out
                .note("This leaves out the topics that you may not describe.");
        }
        Ok(())
    }
}

async fn run(call: &Call) -> ToolResult {
    let (node, begins) = (call.flags.number::<i32>("node")?, !call.flags.has("end"));
    let timeout = call.flags.timeout("timeout")?.unwrap_or(DEFAULT_TIMEOUT);
    if node.is_none() && !begins {
        misuse!("--end needs --node.");
    }
    let cluster = call.cluster()?;
    if let (Some(node), false) = (node, begins) {
        let (_, report) = cluster.describe_quorum_with_report().await?;
        if report.is_none() {
            return end_while_ignored(call, &cluster, node).await;
        }
    }
    let mut view = View::read(&cluster).await?;
    let Some(node) = node else {
        return view.show(call, &cluster, &view.in_maintenance).await;
    };
    check_is_broker(&cluster, node).await?;
    // The controller owes nothing to a broker that was not in maintenance, so there is nothing to wait for.
    let has_work = begins || view.in_maintenance.contains(&node);
    let broker = broker_that_knows(&cluster).await?;
    broker
        .alter_cluster_list(MAINTENANCE_BROKERS, &node.to_string(), begins)
        .await?;
    cluster.settle().await;
    let deadline = Instant::now() + timeout;
    let is_done = loop {
        view = View::read(&cluster).await?;
        let is_pending = has_work && view.unmoved(node).any(|it| it.2 == Reason::Pending);
        let is_done = view.in_maintenance.contains(&node) == begins && !is_pending;
        if is_done || Instant::now() >= deadline {
            break is_done;
        }
        sleep(POLL_INTERVAL).await;
    };
    cluster.settle().await;
    view.show(call, &cluster, &[node]).await?;
    if !is_done {
        fail!("Not all leaderships have moved in time. The controller goes on. Ask kavka status why.");
    }
    if begins {
        call.out.note(&format!(
            "Before you stop it, run kavka restart-check --node {node}. Afterwards, run kavka maintenance \
             --node {node} --end."
        ));
    }
    Ok(())
}

/// A controller that ignores the list does not know that it is one, and refuses to subtract from it. Nor does
/// it take out a broker that is unregistered, or owe anybody a leadership.
async fn end_while_ignored(call: &Call, cluster: &Cluster, node: i32) -> ToolResult {
    cluster.settle().await;
    let broker = broker_that_knows(cluster).await?;
    let mut in_maintenance = broker.node_report().await?.unwrap_or_default().in_maintenance;
    if in_maintenance.contains(&node) {
        in_maintenance.retain(|id| *id != node);
        let name = MAINTENANCE_BROKERS.to_owned();
        let change = match Vec::from_iter(in_maintenance.iter().map(i32::to_string)).join(",") {
            rest if rest.is_empty() => ConfigChange::Delete(name),
            rest => ConfigChange::Set(name, rest),
        };
        broker
            .alter_configs_of(&ConfigResource::broker_default(), vec![change])
            .await?;
        cluster.settle().await;
    } else {
        check_is_broker(cluster, node).await?;
    }
    let view = View {
        in_maintenance,
        slow_broker: None,
        metadata: cluster.metadata(None).await?,
    };
    view.show(call, cluster, &[node]).await
}

async fn check_is_broker(cluster: &Cluster, node: i32) -> ToolResult {
    let brokers = cluster.registrations_with_fenced().await?;
    // Kafka 3.9 does not list the fenced brokers, but the controller checks the id too.
    if !brokers.includes_fenced || brokers.nodes.iter().any(|it| it.node.id == node) {
        return Ok(());
    }
    if cluster.describe_quorum().await?.has_voter(node) {
        fail!("Node {node} is only a controller, and so leads no partition.");
    }
    fail!("No broker with the id {node} is registered.")
}

/// The first broker to give a report. Apache Kafka gives none, and would refuse the change.
async fn broker_that_knows(cluster: &Cluster) -> ToolResult<Cluster> {
    let brokers = cluster.nodes().await?.into_iter();
    let mut answers = FuturesUnordered::from_iter(brokers.map(|node| async move {
        let broker = cluster.only_at(node.address);
        (broker.node_report().await, broker)
    }));
    let mut failure = ToolError::Failed("No running broker is kavka.".to_owned());
    while let Some((report, broker)) = answers.next().await {
        match report {
            Ok(Some(_)) => return Ok(broker),
            Ok(None) => {}
            Err(error) => failure = error.into(),
        }
    }
    Err(failure)
}
