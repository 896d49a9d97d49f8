//! Asks all parts of a cluster side by side, so that one that is silent hides no other.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::{LocalBoxFuture, join, join_all};
use tokio::time::Instant;

use super::overview::{Answers, BrokerAnswers};
use super::{groups, large_topics, mirrors, open_transactions, routes};
use kavka_client::Probe;
use kavka_cluster_client::activity::Usage;
use kavka_cluster_client::admin::lag::{Commits, GroupLag};
use kavka_cluster_client::admin::registrations::Registrations;
use kavka_cluster_client::{Cluster, ClusterResult, Metadata, Node, Topic};
use kavka_concepts::ConfigResource;
use kavka_concepts::node_report::NodeReport;
use kavka_concepts::self_healing::SELF_HEALING;
use kavka_config::topic_guards::protected_topics::PROTECTED_TOPICS;
use kavka_config::topic_guards::schema_checks::CHECK_PREFIX;
use kavka_config::topic_guards::topic_rules::RULE_PREFIX;
use kavka_io::clock::{Clock, SystemClock};
use kavka_protocol::ErrorCode;

/// The machine of a fenced broker is often gone, so it gets less time than the others.
const FENCED_BROKER_TIMEOUT: Duration = Duration::from_secs(1);

/// Whether to ask for the answers that take long in a large cluster. Those that are not asked for are empty.
#[derive(Debug, Clone, Copy)]
pub struct Depth {
    pub lags: bool,
    pub transactions: bool,
    pub mirrors: bool,
}

pub fn ask(cluster: &Cluster, depth: Depth) -> LocalBoxFuture<'_, ClusterResult<Answers>> {
    Box::pin(async move {
        let nodes = cluster.nodes().await?;
        // The first round needs only the list of brokers.
        let began = Instant::now();
        let (registrations, quorum, reassignments, metadata, brokers, commits, bootstrap) = tokio::join!(
            cluster.registrations_with_fenced(),
            cluster.describe_quorum_with_report(),
            cluster.list_reassignments(),
            cluster.metadata(None),
            join_all(nodes.iter().map(|node| ask_broker(cluster, node, began))),
            cluster.commits_of_all_groups(if depth.lags { &nodes } else { &[] }),
            routes::ask_bootstrap(cluster),
        );
        let mut brokers = BTreeMap::from_iter(brokers);
        // A leader that has just lost its majority still describes the quorum for some seconds, but lists the
        // reassignments only when all its changes are committed. If that has timed out, it is asked again.
        let quorum = match quorum {
            Ok(_) if has_timed_out(&reassignments) => cluster.describe_quorum_with_report().await,
            quorum => quorum,
        };
        if has_timed_out(&quorum) {
            join_all(brokers.values_mut().map(|broker| renew_report(cluster, broker))).await;
        }
        // The second round needs the metadata. `open_transactions::ask` learns of transactions only from the
        // reports, so with none it asks nothing.
        let reports = match depth.transactions {
            true => Vec::from_iter(brokers.values().map(|broker| (&broker.node, &broker.report))),
            false => Vec::new(),
        };
        let ((min_isrs, hidden_topics, lags), transactions, retentions, reports_of_fenced) = tokio::join!(
            ask_of_topics(cluster, &metadata, &brokers, &commits),
            open_transactions::ask(cluster, &reports, &metadata),
            large_topics::retentions(cluster, &brokers),
            ask_fenced_brokers(cluster, &registrations)
        );
        let backlogs = match (&metadata, &lags) {
            (Ok(metadata), Ok(lags)) => groups::clues::ask(cluster, metadata, lags, now_ms(&brokers)).await,
            _ => Default::default(),
        };
        let for_mirrors = metadata.as_ref().ok().filter(|_| depth.mirrors);
        Ok(Answers {
            mirrors: mirrors::ask(cluster, for_mirrors, now_ms(&brokers)).await,
            has_ignored_protection: has_ignored(cluster, &brokers, PROTECTED_TOPICS).await,
            has_ignored_rules: has_ignored(cluster, &brokers, RULE_PREFIX).await,
            has_ignored_checks: has_ignored(cluster, &brokers, CHECK_PREFIX).await,
            has_ignored_healing: has_ignored_healing(cluster, &brokers).await,
            use_of_new_topics: use_of_new_topics(cluster, &brokers, &registrations).await,
            backlogs,
            bootstrap,
            brokers,
            registrations,
            reports_of_fenced,
            quorum,
            metadata,
            reassignments,
            min_isrs,
            hidden_topics,
            lags,
            coordinator_failures: commits.failures,
            transactions,
            retentions,
        })
    })
}

/// The median of the brokers' clocks is more likely to be right than that of the tool's machine.
fn now_ms(brokers: &BTreeMap<i32, BrokerAnswers>) -> i64 {
    let mut clocks = Vec::from_iter(brokers.values().filter_map(|it| Some(it.clock_ms.as_ref()?.end)));
    clocks.sort_unstable();
    let median = clocks.get(clocks.len() / 2);
    median.map_or_else(|| SystemClock::new().now_ms(), |median| *median)
}

/// True if the cluster's configs have a key with this prefix, although no broker knows it. Such a broker
/// shows the key, but not its value.
async fn has_ignored(cluster: &Cluster, brokers: &BTreeMap<i32, BrokerAnswers>, prefix: &str) -> bool {
    let has_kavka = brokers.values().any(|it| matches!(it.report, Ok(Some(_))));
    if has_kavka || brokers.values().all(|it| it.log_dirs.is_err()) {
        return false;
    }
    let stored = cluster.configs_of(&ConfigResource::broker_default()).await;
    stored.iter().flatten().any(|it| it.name.starts_with(prefix))
}

/// True if self-healing is asked for, although each broker has answered and none can do it. A broker that
/// does not know the key hides its value.
async fn has_ignored_healing(cluster: &Cluster, brokers: &BTreeMap<i32, BrokerAnswers>) -> bool {
    let is_unable = |it: &BrokerAnswers| {
        let lacks_healer = |report: &Option<NodeReport>| report.iter().all(|it| it.self_healing.is_none());
        it.log_dirs.is_ok() && it.report.as_ref().is_ok_and(lacks_healer)
    };
    let Some(id) = brokers.keys().next().filter(|_| brokers.values().all(is_unable)) else {
        return false;
    };
    let resources = [ConfigResource::broker_default(), ConfigResource::broker(*id)];
    let described = cluster.describe_configs(&resources, Some(&[SELF_HEALING])).await;
    let mut entries = described.iter().flat_map(BTreeMap::values).flatten().flatten();
    entries.any(|it| it.name.as_str() == SELF_HEALING && it.value.as_deref() != Some("off"))
}

/// It asks only if all brokers will answer, because any other might have the readers.
async fn use_of_new_topics(
    cluster: &Cluster,
    brokers: &BTreeMap<i32, BrokerAnswers>,
    registrations: &ClusterResult<Registrations>,
) -> Option<Usage> {
    let mut topics = Vec::new();
    for registered in &registrations.as_ref().ok()?.nodes {
        let report = brokers.get(&registered.node.id)?.report.as_ref().ok()?.as_ref()?;
        topics.extend(
            report
                .created_on_first_use
                .iter()
                .map(|(topic, _)| topic.as_str()),
        );
    }
    if topics.is_empty() {
        return None;
    }
    cluster.usage_of(&topics).await.ok()
}

type TopicAnswers = (
    ClusterResult<BTreeMap<String, usize>>,
    ClusterResult<Vec<String>>,
    ClusterResult<Vec<GroupLag>>,
);

/// Asks for the min ISRs, the hidden topics and the lags.
async fn ask_of_topics(
    cluster: &Cluster,
    metadata: &ClusterResult<Metadata>,
    brokers: &BTreeMap<i32, BrokerAnswers>,
    commits: &Commits,
) -> TopicAnswers {
    let metadata = match metadata {
        Ok(metadata) => metadata,
        Err(error) => return (Ok(BTreeMap::new()), Ok(Vec::new()), Err(error.clone())),
    };
    // A broker that was silent in the first round is not asked for offsets.
    let has_answered = |id| brokers.get(&id).is_some_and(BrokerAnswers::has_described_disks);
    let log_dirs = brokers
        .values()
        .flat_map(|broker| broker.log_dirs.iter().flatten());
    tokio::join!(
        cluster.min_isrs(topics_with_replicas_behind(metadata)),
        cluster.hidden_topics(metadata, log_dirs),
        cluster.lags(commits, metadata, has_answered),
    )
}

fn has_timed_out<T>(answer: &ClusterResult<T>) -> bool {
    answer
        .as_ref()
        .is_err_and(|error| error.code() == ErrorCode::RequestTimedOut)
}

async fn ask_broker(cluster: &Cluster, node: &Node, began: Instant) -> (i32, BrokerAnswers) {
    let broker = cluster.only_at(node.address.clone());
    let timed_report = async { (broker.node_report().await, began.elapsed()) };
    let (log_dirs, (report, waited)) = join(broker.describe_log_dirs(node.id), timed_report).await;
    let now_ms = report.iter().flatten().next().map(|report| report.now_ms);
    let dead_ends = routes::dead_ends(report.as_ref().ok().and_then(Option::as_ref)).await;
    let waited_ms = i64::try_from(waited.as_millis()).unwrap_or(i64::MAX);
    (
        node.id,
        BrokerAnswers {
            node: node.clone(),
            is_port_closed: log_dirs.is_err()
                && report.is_err()
                && matches!(
                    cluster.settings().connector.probe(&node.address).await,
                    Probe::Refused
                ),
            log_dirs,
            report,
            dead_ends,
            clock_ms: now_ms.map(|now_ms| now_ms.saturating_sub(waited_ms)..now_ms),
        },
    )
}

/// Asks for a broker's report again. While the request for the quorum timed out, the broker has had time to
/// notice that the quorum is lost, which its first report may not say yet.
async fn renew_report(cluster: &Cluster, broker: &mut BrokerAnswers) {
    if matches!(broker.report, Ok(Some(_))) {
        broker.report = cluster.only_at(broker.node.address.clone()).node_report().await;
    }
}

/// A fenced broker that reports is still running, and may know why it is fenced.
async fn ask_fenced_brokers(
    cluster: &Cluster,
    registrations: &ClusterResult<Registrations>,
) -> Vec<NodeReport> {
    let cluster = cluster.with_timeouts(FENCED_BROKER_TIMEOUT, FENCED_BROKER_TIMEOUT);
    let report_of = async |node: &Node| {
        let report = cluster.only_at(node.address.clone()).node_report().await.ok()??;
        // Another node may have taken the address.
        (report.node_id == node.id).then_some(report)
    };
    let registered = registrations
        .iter()
        .flat_map(|registrations| &registrations.nodes);
    let fenced = registered.filter(|broker| broker.is_fenced);
    let reports = join_all(fenced.map(|broker| report_of(&broker.node))).await;
    reports.into_iter().flatten().collect()
}

/// The topics in which some replica is out of sync. The min ISR is looked up only for these topics, so that
/// a healthy cluster is not asked for the configs of all.
fn topics_with_replicas_behind(metadata: &Metadata) -> impl Iterator<Item = &str> {
    let is_behind = |topic: &Topic| topic.partitions.iter().any(|it| it.isr.len() < it.replicas.len());
    metadata
        .known_topics()
        .filter(move |(_, topic)| is_behind(topic))
        .map(|(name, _)| name)
}
