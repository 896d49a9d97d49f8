//! What only a node knows of its own troubles, as it travels to `kavka status` and the console. Pure.
//!
//! A client asks with an empty tagged field in a request, which Apache Kafka ignores, and the report comes
//! under the same tag in the response. A broker answers in DescribeCluster, and the active controller in
//! DescribeQuorum. Both answer only a user who may describe the cluster. The report is JSON, so that a tool
//! can read the report of a newer node.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::TopicPartition;
use super::activity::clients::{ApplicationId, Growth, UnfitRecords};
use super::refusals::{Example, Refusal};
use super::self_healing::HealingReport;
use kavka_protocol::private_tags::{EARLIER_OFFSET_TAG, REPORT_TAG};

/// A report has at most this many troubles of one kind. The oldest are kept.
pub const TROUBLES_OF_A_KIND_MAX: usize = 1000;
/// The diagnosis and the console show their refusals to their user, so no node counts them.
pub const STATUS_CLIENT_ID: &str = "kavka-status";
pub const CONSOLE_CLIENT_ID: &str = "kavka-console";
/// Quotas and the log of requests know the schema registry by this name, and the ids of its members begin
/// with it.
pub const REGISTRY_CLIENT_ID: &str = "kavka-schema-registry";
/// No ACL names a topic with this ending, so whoever may describe it has a permission for its whole prefix.
/// `kavka apply` asks for such topics, and no node counts their absence.
pub const PROBE_ENDING: &str = "any-topic.kavka-apply";
/// A replica is late if it takes this long to get or sync the records that its leader has.
pub const REPLICA_LATE_MS: u64 = 50;
/// A timer is late if it runs this long after it was due.
pub const TIMER_LATE_MS: u64 = 25;

type TaggedFields = BTreeMap<i32, Bytes>;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeReport {
    pub node_id: i32,
    pub cluster_id: String,
    /// The listener by which the node was asked.
    pub listener: String,
    /// From a broker: the name, host and port of each listener that it advertises.
    pub listeners: Vec<(String, String, u16)>,
    /// The other listeners at which clients have asked for metadata, but none has produced or consumed since
    /// the start. Each has its advertised host and port.
    pub unused_listeners: Vec<(String, String, u16)>,
    /// True if `troubles` has the refusals and complaints. The user needs DescribeConfigs on the cluster.
    pub is_complete: bool,
    /// The node's own clock, by which all times in the report are given.
    pub now_ms: i64,
    pub troubles: Vec<NodeTrouble>,
    /// Whether the user who asks may describe transactional ids. If not, coordinators hide all transactions
    /// from the user. A tool must then not conclude that an `OpenTransaction` which no coordinator lists is
    /// hanging.
    pub may_describe_transactions: bool,
    /// How many partitions `__transaction_state` has.
    pub transaction_partitions: usize,
    /// The partitions of `__transaction_state` whose transactions this node lists. ListTransactions leaves
    /// out a partition that could not be loaded, without an error. So only this field shows whether the lists
    /// of all nodes are complete.
    pub loaded_transaction_partitions: Vec<i32>,
    /// The version of kavka. It is empty for one of the `standbys` that runs Apache Kafka.
    pub version: String,
    /// The entries of `kavka.protected.topics` that the node enforces, if the report is complete.
    pub protected_topics: Option<Vec<String>>,
    /// The key and value of each rule for topics that the node would enforce as the active controller. There
    /// are none unless the report is complete. It is `None` for a standby that runs Apache Kafka.
    pub topic_rules: Option<BTreeMap<String, String>>,
    /// From the active controller, if its report is complete: the topics that break a rule, by its key.
    pub broken_rules: BTreeMap<String, Vec<String>>,
    /// It is `None` unless the node is a broker that can check records against their schemas.
    pub schema_checks: Option<SchemaCheckReport>,
    /// The topics that the files of brokers name for the schema registry, if the user may describe them.
    pub registry_topics: Vec<String>,
    /// The marked topics, if the topic with the state of mirrors does not exist.
    pub marks_without_state: Vec<String>,
    /// Who keeps opening connections or producers, if the report is complete.
    pub growth: Vec<Growth>,
    /// The topics that the broker has created on first use in the last day, and when, if it is complete.
    pub created_on_first_use: Vec<(String, i64)>,
    /// From the active controller: the versions, the protected topics and the rules of the other voters that
    /// are no brokers.
    pub standbys: Vec<NodeReport>,
    /// True if the broker gets no metadata, but has learned from other brokers where its clients must go.
    pub knows_newer_leaders: bool,
    /// The directory of the metadata log, if its reserve is used up too, so that the node stores no metadata.
    pub full_metadata_dir: Option<String>,
    pub delays: Delays,
    pub produce_waits: ProduceWaits,
    /// From a broker: whether its replication has used up a throttle's rate in the last seconds.
    pub is_throttle_reached: Option<bool>,
    /// True if the broker has `kavka.durable.acks.enable=false`.
    pub lacks_durable_acks: bool,
    /// From the active controller: how long ago it was elected.
    pub elected_ms_ago: Option<i64>,
    /// From a broker that can heal the cluster, which one under Strimzi or in another program cannot.
    pub self_healing: Option<HealingReport>,
    /// All brokers that are in maintenance.
    pub in_maintenance: Vec<i32>,
    /// The broker that has given up its leaderships because its disk is slow.
    pub slow_broker: Option<i32>,
    /// Each node sets this, because the tools of 0.4.0 otherwise take it for one that ignores that list.
    pub knows_maintenance: bool,
}

/// It is empty unless the node's report is complete.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct SchemaCheckReport {
    /// The entries of each list of checked topics, by its key.
    pub lists: BTreeMap<String, Vec<String>>,
    /// Those entries that check no topic.
    pub unmatched: BTreeSet<String>,
    /// Why the broker has lately failed to look up a schema.
    pub outage: Option<String>,
    /// The applications that have lately written unfit records, each with the topic.
    pub writers: Vec<(ApplicationId, String, UnfitRecords)>,
}

/// How often a broker was late in the last half minute. That is a trouble only if other brokers were not.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Delays {
    pub timers_percent: Option<u32>,
    /// It is `None` if the partitions that the broker leads got few records.
    pub syncs_percent: Option<u32>,
}

/// The 99th percentile of the time from the arrival of a Produce request until its response. Each is `None`
/// if the broker had too few requests.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ProduceWaits {
    /// That of the last three seconds.
    pub recent_micros: Option<u64>,
    /// That of the last minutes in which no replica moved.
    pub at_rest_micros: Option<u64>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct NodeTrouble {
    pub since_ms: Option<i64>,
    pub kind: TroubleKind,
}

/// A `path` is a log directory as DescribeLogDirs names it. A `cause` is a phrase without a full stop, and
/// never holds a secret.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TroubleKind {
    /// The node is in contact with no active controller. `voters` has the id and the address of each.
    NoQuorum {
        voters: Vec<(i32, String)>,
    },
    /// Appends are refused.
    DiskFull {
        path: String,
        shortage: Shortage,
    },
    DiskStalled {
        path: String,
    },
    DiskFailed {
        path: String,
        cause: String,
    },
    /// The node's replica cannot serve the offsets from `first_offset` up to, but without, `end_offset`.
    DamagedRange {
        partition: Partition,
        first_offset: i64,
        end_offset: i64,
        /// True if the offsets are missing between two segments, so that fetches skip them.
        is_gap: bool,
        /// Whether fetches of the whole range are served from tiered storage, if the broker knows yet.
        is_in_store: Option<bool>,
    },
    /// The controller elects no leader, because one of `brokers` may have the last copy of some records.
    AwaitsReplicas {
        partition: Partition,
        brokers: Vec<i32>,
    },
    /// The latest request of this sort to the store of tiered storage has failed.
    StoreFails {
        request: StoreRequest,
        cause: String,
    },
    /// Closed segments wait to be copied to the store.
    StoreLags {
        partition: Partition,
        bytes: u64,
    },
    /// An object of the segment that ends before `end_offset` is missing or unreadable.
    LostObject {
        partition: Partition,
        first_offset: i64,
        end_offset: i64,
        cause: String,
    },
    /// The oldest open transaction of a partition that the node leads. `since_ms` is the timestamp of the
    /// producer's last batch, which the producer chose, so it proves nothing by itself.
    OpenTransaction {
        partition: Partition,
        producer_id: i64,
        first_offset: i64,
    },
    /// The group keeps rebalancing. `rebalances` is the count of the last five minutes.
    GroupRebalances {
        group: String,
        rebalances: u32,
    },
    /// Records have reached the delivery limit, and the group has no dead-letter topic.
    ShareGivesUp {
        group: String,
        topic: String,
        records: u64,
    },
    /// The dead letters of a share group cannot be written to its dead-letter topic.
    DeadLettersWait {
        group: String,
        topic: String,
        obstacle: DeadLetterObstacle,
    },
    /// The group's dead-letter topic could not take dead letters, whether or not the group has any yet.
    DeadLetterTopicUnfit {
        group: String,
        topic: String,
        obstacle: DeadLetterObstacle,
    },
    /// Clients need this internal topic, but it cannot be created. `settings` are the keys that ask for more
    /// replicas than there are brokers, with their values. It is empty if the cause is another.
    InternalTopicMissing {
        topic: String,
        settings: Vec<(String, i32)>,
        cause: String,
    },
    /// A reassignment adds `broker` to a partition that the node leads, and that replica has not caught up.
    Move {
        partition: Partition,
        broker: i32,
        records_behind: Option<i64>,
    },
    /// The broker's dynamic configs limit replication. `is_default` is true if they are those of all brokers.
    Throttle {
        keys: Vec<String>,
        is_default: bool,
    },
    /// `cordoned.log.dirs` names a directory that `log.dirs` lacks, so no config of the broker can change.
    StaleCordon {
        path: String,
    },
    /// A certificate that the listener presents ends within 30 days. `file` is its key store, which the
    /// node reads again when it changes. It is `None` if the configs hold the certificate as text.
    CertificateExpires {
        listener: String,
        expires_ms: i64,
        file: Option<String>,
        /// The subject of the certificate, if it is not the listener's own but one further up its chain.
        issuer: Option<String>,
    },
    /// The broker's dynamic configs name a Java class that would restrict access, which kavka cannot run.
    /// `is_default` is true if they are those of all brokers.
    SecurityClassIgnored {
        key: String,
        is_default: bool,
    },
    /// It has come `times` in the last minutes.
    Refused {
        refusal: Refusal,
        times: u32,
        latest: Example,
    },
    /// `text` is the latest line, and `module` has logged it.
    Complaint {
        module: String,
        text: String,
        is_error: bool,
        times: u32,
    },
    /// These running brokers lack a listener that others have.
    ListenerMissing {
        listener: String,
        brokers: Vec<i32>,
    },
    /// These running brokers advertise one address.
    SharedAddress {
        listener: String,
        address: String,
        brokers: Vec<i32>,
    },
    /// The node's start, less than a day ago, found the log missing or shorter than it was.
    LogShortened {
        partition: Partition,
    },
    /// The log is to be compacted, but its cleaning has failed, or else no cleaner runs.
    NotCompacted {
        partition: Partition,
        has_failed: bool,
    },
    /// At its present rate the directory is full within a day.
    DiskFilling {
        path: String,
        full_in_ms: i64,
    },
    /// The members of a streams group get no tasks, because the topics do not fit its topology.
    StreamsGroupUnready {
        group: String,
        cause: String,
    },
    /// The topic's own `min.insync.replicas` exceeds its replicas, so that their number applies.
    MinIsrAboveReplicas {
        topic: String,
        min_isr: usize,
        replicas: usize,
    },
    /// The topic was created with two replicas only because too few brokers ran, and now there are enough.
    TwoReplicas {
        topic: String,
    },
    /// Within the last day, retention has met records whose timestamps lie in the early 1970s.
    MisdatedRecords {
        partition: Partition,
    },
    /// Within the last day, a topic was deleted in which the cluster keeps its own state.
    InternalTopicDeleted {
        topic: String,
    },
    ClockInDoubt {
        doubt: ClockDoubt,
    },
    /// The node follows partitions that `broker` leads, but its fetches get no answer.
    LeaderOutOfReach {
        broker: i32,
    },
    /// In the partitions that the node leads, `broker` was late far more often than the other followers.
    SlowFollower {
        broker: i32,
        late_percent: u32,
    },
    /// A trouble that only a newer node knows.
    #[serde(untagged)]
    Unknown(serde_json::Value),
}

/// Why a node does not let things expire by its wall clock. `ahead_ms` is negative if that is behind.
/// After `left_ms` the node believes its clock, unless it is outvoted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ClockDoubt {
    /// Most nodes agree on another time. Things expire by the earlier of the two.
    Outvoted { ahead_ms: i64 },
    /// Things expire by the earlier of the times before and after the jump.
    Jumped { ahead_ms: i64, left_ms: i64 },
    /// No majority has agreed on the time since the start, so nothing expires.
    Unconfirmed { left_ms: i64 },
}

/// What a full disk has run out of.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Shortage {
    /// Fewer bytes are free than `kavka.log.min.free.bytes`, or none.
    #[default]
    Bytes,
    Inodes,
    /// The file system has free bytes and inodes, but refuses to give them.
    Quota,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StoreRequest {
    Copy,
    Read,
    Delete,
}

/// Why dead letters cannot be written to a dead-letter topic.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DeadLetterObstacle {
    TopicMissing,
    TopicNotEnabled,
    Other(String),
}

/// A topic's name and a partition's index.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Partition(pub String, pub i32);

impl From<&TopicPartition> for Partition {
    fn from(partition: &TopicPartition) -> Self {
        Self(partition.topic.to_string(), partition.partition)
    }
}

impl From<&Partition> for TopicPartition {
    fn from(Partition(topic, index): &Partition) -> Self {
        Self::new(topic.as_str(), *index)
    }
}

impl NodeReport {
    /// Why these brokers may not have listed all transactions of the cluster.
    pub fn gap_in_transactions(reports: &[&Self]) -> Option<String> {
        if reports.iter().any(|report| !report.may_describe_transactions) {
            return Some("this user may not describe all transactional ids".to_owned());
        }
        let loaded: BTreeSet<_> = reports
            .iter()
            .flat_map(|report| &report.loaded_transaction_partitions)
            .collect();
        let is_any_missing = reports
            .iter()
            .any(|report| report.transaction_partitions > loaded.len());
        is_any_missing
            .then(|| "a transaction coordinator is down, or runs on a broker that gives no report".to_owned())
    }

    /// The tagged fields of a request that asks for a report.
    pub fn question() -> TaggedFields {
        let mut fields = TaggedFields::new();
        fields.insert(REPORT_TAG, Bytes::new());
        fields
    }

    pub fn is_asked_in(request: &TaggedFields) -> bool {
        request.contains_key(&REPORT_TAG)
    }

    pub fn add_to(&self, response: &mut TaggedFields) {
        // Serializing would fail only for a map whose keys are not strings, and these types have none.
        response.insert(REPORT_TAG, serde_json::to_vec(self).unwrap_or_default().into());
    }

    /// Returns `None` if the node does not know the question, or does not answer this user.
    pub fn in_response(response: &TaggedFields) -> Option<serde_json::Result<Self>> {
        Some(serde_json::from_slice(response.get(&REPORT_TAG)?))
    }
}

/// An offset that a group had committed about a minute ago, from which its pace follows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EarlierOffset {
    pub offset: i64,
    /// From when on the group has read what follows it.
    pub since_ms: i64,
}

impl EarlierOffset {
    pub fn add_to(self, partition: &mut TaggedFields) {
        let bytes = [self.offset, self.since_ms]
            .into_iter()
            .flat_map(i64::to_be_bytes);
        partition.insert(EARLIER_OFFSET_TAG, bytes.collect());
    }

    pub fn found_in(partition: &TaggedFields) -> Option<Self> {
        let (offset, rest) = partition.get(&EARLIER_OFFSET_TAG)?.split_first_chunk()?;
        Some(Self {
            offset: i64::from_be_bytes(*offset),
            since_ms: i64::from_be_bytes(*rest.first_chunk()?),
        })
    }
}

/// A coordinator that remembers no rebalance tells when it has taken over.
pub fn add_last_rebalance(group: &mut TaggedFields, time_ms: i64) {
    group.insert(REPORT_TAG, time_ms.to_be_bytes().into_iter().collect());
}

pub fn last_rebalance_in(group: &TaggedFields) -> Option<i64> {
    Some(i64::from_be_bytes(*group.get(&REPORT_TAG)?.first_chunk()?))
}

/// Answers [`NodeReport::question`] in OffsetFetch: a partition's offset has not moved since this time.
/// If the group keeps restarting, `retried_since_ms` is when its last runs began.
pub fn add_unchanged_since(partition: &mut TaggedFields, since_ms: i64, retried_since_ms: Option<i64>) {
    let times = [since_ms].into_iter().chain(retried_since_ms);
    partition.insert(REPORT_TAG, times.flat_map(i64::to_be_bytes).collect());
}

pub fn retried_since_in(partition: &TaggedFields) -> Option<i64> {
    let rest = partition.get(&REPORT_TAG)?.get(size_of::<i64>()..)?;
    Some(i64::from_be_bytes(*rest.first_chunk()?))
}

pub fn unchanged_since_in(partition: &TaggedFields) -> Option<i64> {
    Some(i64::from_be_bytes(*partition.get(&REPORT_TAG)?.first_chunk()?))
}
