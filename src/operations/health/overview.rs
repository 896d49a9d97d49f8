//! Makes one value of what the parts of a cluster have answered. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use uuid::Uuid;

use super::groups::Backlogs;
use super::mirrors::Mirrors;
use super::routes::DeadEnd;
use kavka_client::Address;
use kavka_cluster_client::activity::Usage;
use kavka_cluster_client::admin::lag::GroupLag;
use kavka_cluster_client::admin::log_dirs::LogDir;
use kavka_cluster_client::admin::quorum::Quorum;
use kavka_cluster_client::admin::reassignments::Reassignment;
use kavka_cluster_client::admin::registrations::Registrations;
use kavka_cluster_client::admin::replica_sets::{ReplicaSet, VOTER_PATIENCE};
use kavka_cluster_client::mirror_state::STATE_TOPIC;
use kavka_cluster_client::{ClusterError, ClusterResult, Metadata, Node};
use kavka_concepts::node_report::{NodeReport, TroubleKind};
use kavka_concepts::{OwnTopic, TopicPartition};
use kavka_protocol::ErrorCode;
use kavka_protocol::internal_topics::{GROUP_METADATA_TOPIC, is_internal};

/// A broker that has fetched the metadata log less than this long ago is taken to be alive.
const RECENT_FETCH_MS: i64 = 1000;
/// A voter is behind if it has not caught up for this long. If it never has, this many records count instead.
const VOTER_BEHIND_MS: i64 = 10_000;
const VOTER_BEHIND_RECORDS: i64 = 1000;

pub struct Answers {
    /// The brokers that are not fenced.
    pub brokers: BTreeMap<i32, BrokerAnswers>,
    pub(crate) registrations: ClusterResult<Registrations>,
    pub(crate) reports_of_fenced: Vec<NodeReport>,
    /// With the report of the active controller.
    pub quorum: ClusterResult<(Quorum, Option<NodeReport>)>,
    pub metadata: ClusterResult<Metadata>,
    pub reassignments: ClusterResult<BTreeMap<TopicPartition, Reassignment>>,
    pub min_isrs: ClusterResult<BTreeMap<String, usize>>,
    /// The topics that brokers store, but that this user may not describe.
    pub(crate) hidden_topics: ClusterResult<Vec<String>>,
    pub(crate) lags: ClusterResult<Vec<GroupLag>>,
    pub coordinator_failures: BTreeMap<i32, ClusterError>,
    pub(crate) transactions: Vec<OpenTransaction>,
    /// The retention of the largest topics on the disks that run out of space, by topic name.
    pub(crate) retentions: BTreeMap<String, Retention>,
    pub(crate) bootstrap: Vec<(Address, ClusterResult<Registrations>)>,
    pub(crate) backlogs: Backlogs,
    pub(crate) has_ignored_protection: bool,
    pub(crate) has_ignored_rules: bool,
    pub(crate) has_ignored_checks: bool,
    pub(crate) has_ignored_healing: bool,
    pub(crate) mirrors: Mirrors,
    pub(crate) use_of_new_topics: Option<Usage>,
}

pub struct BrokerAnswers {
    pub(crate) node: Node,
    pub log_dirs: ClusterResult<Vec<LogDir>>,
    pub(crate) report: ClusterResult<Option<NodeReport>>,
    pub(crate) is_port_closed: bool,
    pub(crate) dead_ends: Vec<DeadEnd>,
    /// Between which times the broker's clock stood when the survey began.
    pub(crate) clock_ms: Option<Range<i64>>,
}

impl BrokerAnswers {
    /// A refusal counts too, because it shows that the broker serves requests.
    pub fn has_described_disks(&self) -> bool {
        !matches!(self.log_dirs, Err(ClusterError::Unanswered(_)))
    }
}

/// How a topic's records leave a disk.
#[derive(Debug)]
pub(crate) struct Retention {
    /// False if the topic is only compacted.
    pub(crate) deletes: bool,
    pub(crate) is_tiered: bool,
    pub(crate) segment_bytes: i64,
}

/// The oldest transaction that is open in a partition.
#[derive(Debug)]
pub struct OpenTransaction {
    pub partition: TopicPartition,
    pub producer_id: i64,
    pub first_offset: i64,
    /// The producer chooses this timestamp, so a new batch may look old.
    pub last_batch_ms: Option<i64>,
    /// The clock of the partition's leader.
    pub now_ms: i64,
    pub owner: TransactionOwner,
    /// If it hangs: the transactional id of its producer, and that id's present state.
    pub(crate) id_and_state: Option<(String, String)>,
}

/// Who will end an open transaction.
#[derive(Debug)]
pub enum TransactionOwner {
    Coordinator {
        transactional_id: String,
        started_ms: Option<i64>,
        timeout_ms: i32,
    },
    Nobody,
    /// Nobody will end it, but its coordinator's record proves that it was committed.
    Committed {
        transactional_id: String,
    },
    /// The owner cannot be told, for this reason.
    Unknown(String),
}

impl OpenTransaction {
    pub fn has_no_owner(&self) -> bool {
        matches!(self.owner, TransactionOwner::Nobody)
    }
}

/// A part that is `None` could not be read.
#[derive(Debug, Default)]
pub struct Overview {
    pub cluster_id: Option<String>,
    pub brokers: BTreeMap<i32, Broker>,
    /// The brokers that run, but are not listed because they lack the listener by which the tool came.
    pub(crate) without_listener: BTreeSet<i32>,
    pub voters: Option<Vec<Voter>>,
    /// True if brokers answer, but no active controller does.
    pub(crate) is_quorum_lost: bool,
    pub(crate) controller_report: Option<NodeReport>,
    /// How long ago each node has last fetched the metadata log, as far as the quorum's leader knows.
    pub(crate) last_fetches_ms_ago: BTreeMap<i32, i64>,
    pub(crate) metadata: Metadata,
    pub partitions: Option<Partitions>,
    pub(crate) moves: Option<BTreeMap<TopicPartition, Reassignment>>,
    pub groups: Option<Vec<GroupLag>>,
    pub(crate) transactions: Vec<OpenTransaction>,
    /// The retention of the largest topics on the disks that run out of space, by topic name.
    pub(crate) retentions: BTreeMap<String, Retention>,
    /// What each bootstrap address has said, if there are several.
    pub(crate) bootstrap: Vec<(Address, ClusterResult<Registrations>)>,
    pub backlogs: Backlogs,
    /// True if the cluster's configs name protected topics, but no broker knows that key.
    pub(crate) has_ignored_protection: bool,
    /// The same for the rules for topics, and for the checks of records.
    pub(crate) has_ignored_rules: bool,
    pub(crate) has_ignored_checks: bool,
    /// True if the configs ask for self-healing, but no broker can do it.
    pub(crate) has_ignored_healing: bool,
    pub in_maintenance: BTreeSet<i32>,
    pub mirrors: Mirrors,
    /// Who uses the topics that were lately created on first use.
    pub(crate) use_of_new_topics: Option<Usage>,
    /// The clock of the machine on which `kavka status` runs.
    pub(crate) tool_clock_ms: Option<i64>,
    /// What could not be read, and why.
    pub unread: Vec<(Part, String)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Part {
    Brokers,
    Quorum,
    Partitions,
    Groups,
    Mirrors,
}

#[derive(Debug, Default)]
pub struct Broker {
    pub node: Option<Node>,
    pub state: BrokerState,
    pub replicas: usize,
    pub leaders: usize,
    pub log_dirs: Option<Vec<LogDir>>,
    /// True if it answers other requests, but not the one that touches its disks.
    pub(crate) are_disks_silent: bool,
    pub(crate) is_port_closed: bool,
    pub(crate) report: Option<NodeReport>,
    /// True if it has answered without a report, although this user may have one.
    pub(crate) gives_no_report: bool,
    pub(crate) clock_ms: Option<Range<i64>>,
    pub(crate) dead_ends: Vec<DeadEnd>,
    /// Who has answered at its address in its place, such as "broker 2".
    pub(crate) answered_by: Option<String>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum BrokerState {
    Running,
    /// It is not fenced, but has not answered.
    Silent,
    Fenced,
    /// Partitions have replicas on it, but the cluster does not list it.
    #[default]
    Missing,
}

#[derive(Debug, Default)]
pub struct Voter {
    pub id: i32,
    /// It is nil in a static quorum.
    pub(crate) directory_id: Uuid,
    pub(crate) address: Option<Address>,
    /// True if a node with this id but another directory follows the quorum without a vote.
    pub(crate) has_new_disk: bool,
    pub is_leader: bool,
    pub lag: Option<i64>,
    /// True if it has long failed to catch up with the leader.
    pub(crate) is_behind: bool,
    /// By the leader's clock. It is `None` if the voter has never fetched from this leader.
    pub last_fetch_ms_ago: Option<i64>,
}

#[derive(Debug, Default)]
pub struct Partitions {
    pub topics: usize,
    pub total: usize,
    /// The worst come first.
    pub in_trouble: Vec<(Trouble, ReplicaSet)>,
}

/// A partition is listed with the first of these that it has.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Trouble {
    Offline,
    UnderMinIsr,
    UnderReplicated,
    Reassigning,
}

impl Overview {
    pub fn of(answers: Answers) -> Self {
        let mut overview = Self {
            transactions: answers.transactions,
            retentions: answers.retentions,
            use_of_new_topics: answers.use_of_new_topics,
            bootstrap: answers.bootstrap,
            backlogs: answers.backlogs,
            has_ignored_protection: answers.has_ignored_protection,
            has_ignored_rules: answers.has_ignored_rules,
            has_ignored_checks: answers.has_ignored_checks,
            has_ignored_healing: answers.has_ignored_healing,
            ..Self::default()
        };
        overview.add_brokers(answers.brokers, answers.registrations, answers.reports_of_fenced);
        overview.add_quorum(answers.quorum);
        let moves = overview.ok_or_note(Part::Partitions, "the reassignments", answers.reassignments);
        let min_isrs = overview.ok_or_note(Part::Partitions, "the min ISR", answers.min_isrs);
        let min_isrs = min_isrs.unwrap_or_default();
        overview.note_hidden_topics(answers.hidden_topics);
        if let Some(metadata) = overview.ok_or_note(Part::Partitions, "the topics", answers.metadata) {
            // A min ISR that was not read becomes 0, which no partition is under.
            let min_isr = |topic: &str| min_isrs.get(topic).copied().unwrap_or(0);
            let no_moves = BTreeMap::new();
            let sets = ReplicaSet::of_partitions(&metadata, moves.as_ref().unwrap_or(&no_moves), min_isr);
            overview.count_replicas(&metadata);
            overview.note_gaps_in(&metadata);
            overview.add_partitions(&metadata, sets);
            overview.metadata = metadata;
        }
        overview.moves = moves;
        overview.add_groups(answers.lags, answers.coordinator_failures);
        if let Some(error) = &answers.mirrors.error
            && !answers.mirrors.is_denied()
        {
            overview.note_unread(Part::Mirrors, "the mirrors and backups", error);
        }
        overview.mirrors = answers.mirrors;
        if overview.metadata.topic(STATE_TOPIC).is_err() {
            let marked = Vec::from_iter(overview.reports().flat_map(|it| it.marks_without_state.clone()));
            overview
                .mirrors
                .marks
                .extend(marked.into_iter().map(|topic| (topic, true)));
        }
        overview
    }

    /// Returns the value of `answer`, or notes in `unread` why there is none.
    fn ok_or_note<T>(&mut self, part: Part, what: &str, answer: ClusterResult<T>) -> Option<T> {
        if let Err(error) = &answer {
            self.note_unread(part, what, error);
        }
        answer.ok()
    }

    fn note_unread(&mut self, part: Part, what: &str, error: &ClusterError) {
        self.unread.push((part, format!("Cannot read {what}: {error}")));
    }

    fn note_hidden_topics(&mut self, answer: ClusterResult<Vec<String>>) {
        let count = self
            .ok_or_note(Part::Partitions, "all topics", answer)
            .unwrap_or_default()
            .len();
        if count > 0 {
            let text = format!("Cannot read {count} topic(s), which this user may not describe.");
            self.unread.push((Part::Partitions, text));
        }
    }

    pub(crate) fn add_groups(
        &mut self,
        lags: ClusterResult<Vec<GroupLag>>,
        failures: BTreeMap<i32, ClusterError>,
    ) {
        self.groups = self.ok_or_note(Part::Groups, "the ends of partitions", lags);
        // No request has failed if a broker does not tell the lag of a share group.
        let groups = (self.groups.iter().flatten()).filter(|it| !(it.is_share_group && it.is_partial));
        let count = groups.filter(|group| group.partitions_without_end > 0).count();
        if count > 0 {
            let text = format!("Cannot read the ends of some partitions, so {count} group(s) may lag more.");
            self.unread.push((Part::Groups, text));
        }
        for (id, error) in failures {
            self.note_unread(Part::Groups, &format!("the groups of broker {id}"), &error);
        }
    }

    fn add_brokers(
        &mut self,
        unfenced: BTreeMap<i32, BrokerAnswers>,
        registrations: ClusterResult<Registrations>,
        reports_of_fenced: Vec<NodeReport>,
    ) {
        let registrations = self.ok_or_note(Part::Brokers, "the fenced brokers", registrations);
        self.cluster_id = registrations.as_ref().map(|it| it.cluster_id.clone());
        for (id, answers) in unfenced {
            self.add_unfenced_broker(id, answers);
        }
        // A broker may have been fenced or unfenced since it was listed. Its registration is the later word.
        for registration in registrations.into_iter().flat_map(|it| it.nodes) {
            let broker = self.brokers.entry(registration.node.id).or_default();
            if registration.is_fenced {
                broker.state = BrokerState::Fenced;
            } else if broker.state == BrokerState::Missing {
                broker.state = BrokerState::Running;
            }
            broker.node = Some(registration.node);
        }
        for report in reports_of_fenced {
            let broker = self.brokers.entry(report.node_id).or_default();
            broker.report = Some(report);
        }
        let mut without_listener = BTreeSet::new();
        for report in self.reports() {
            for trouble in &report.troubles {
                if let TroubleKind::ListenerMissing { listener, brokers } = &trouble.kind
                    && *listener == report.listener
                {
                    without_listener.extend(brokers);
                }
            }
        }
        self.without_listener = without_listener;
        let in_maintenance = self.reports_of_running().flat_map(|it| &it.in_maintenance);
        self.in_maintenance = in_maintenance.copied().collect();
    }

    fn add_unfenced_broker(&mut self, id: i32, answers: BrokerAnswers) {
        if let Some(stranger) = answers
            .report
            .iter()
            .flatten()
            .find_map(|it| self.stranger(id, it))
        {
            let broker = self.brokers.entry(id).or_default();
            (broker.node, broker.state) = (Some(answers.node), BrokerState::Running);
            broker.answered_by = Some(stranger);
            return;
        }
        // If the request about the disks gets no answer, the report tells whether the whole broker is silent
        // or only its disks are.
        let is_silent = !answers.has_described_disks() && answers.report.is_err();
        let are_disks_silent = !answers.has_described_disks() && answers.report.is_ok();
        let log_dirs = self.ok_or_note(
            Part::Brokers,
            &format!("the disks of broker {id}"),
            answers.log_dirs,
        );
        let report = match log_dirs {
            Some(_) => self.ok_or_note(
                Part::Brokers,
                &format!("the report of broker {id}"),
                answers.report,
            ),
            // `unread` already names this broker for its disks, so a failed report is not noted too.
            None => answers.report.ok(),
        };
        let broker = Broker {
            node: Some(answers.node),
            state: if is_silent {
                BrokerState::Silent
            } else {
                BrokerState::Running
            },
            gives_no_report: log_dirs.is_some() && matches!(report, Some(None)),
            log_dirs,
            are_disks_silent,
            is_port_closed: answers.is_port_closed,
            report: report.flatten(),
            clock_ms: answers.clock_ms,
            dead_ends: answers.dead_ends,
            ..Broker::default()
        };
        self.brokers.insert(id, broker);
    }

    /// Names the sender of a report, unless it is this broker of this cluster.
    fn stranger(&self, id: i32, report: &NodeReport) -> Option<String> {
        let NodeReport {
            node_id, cluster_id, ..
        } = report;
        if self.cluster_id.as_ref().is_some_and(|own| own != cluster_id) {
            return Some(format!("broker {node_id} of the cluster {cluster_id}"));
        }
        (*node_id != id).then(|| format!("broker {node_id}"))
    }

    fn add_quorum(&mut self, answer: ClusterResult<(Quorum, Option<NodeReport>)>) {
        // A broker forwards DescribeQuorum, and lets it time out if it finds no active controller. That may
        // be its own fault, so the quorum counts as lost only if all reports of brokers say the same.
        let has_timed_out = answer
            .as_ref()
            .is_err_and(|error| error.code() == ErrorCode::RequestTimedOut);
        let mut reports = self.brokers.values().filter_map(|broker| broker.report.as_ref());
        self.is_quorum_lost = has_timed_out && reports.all(reports_no_quorum);
        let voters = match answer {
            Ok((quorum, report)) => {
                self.controller_report = report;
                self.add_last_fetches(&quorum);
                voters_of(&quorum)
            }
            Err(error) => Err(error),
        };
        self.voters = self.ok_or_note(Part::Quorum, "the quorum", voters);
    }

    fn add_last_fetches(&mut self, quorum: &Quorum) {
        let Ok(leader) = quorum.leader() else { return };
        // The leader gives the present time as that of its own last fetch.
        let now_ms = leader.last_fetch_timestamp;
        for replica in quorum
            .partition
            .observers
            .iter()
            .chain(&quorum.partition.current_voters)
        {
            if let Some(age_ms) = behind(now_ms, replica.last_fetch_timestamp) {
                self.last_fetches_ms_ago.insert(replica.replica_id.0, age_ms);
            }
        }
    }

    /// A broker that has replicas but was not listed is added here, as `Missing`.
    fn count_replicas(&mut self, metadata: &Metadata) {
        for partition in metadata.known_topics().flat_map(|(_, topic)| &topic.partitions) {
            for id in &partition.replicas {
                let broker = self.brokers.entry(*id).or_default();
                broker.replicas += 1;
                broker.leaders += usize::from(partition.leader == Some(*id));
            }
        }
    }

    /// Notes the topics that have an error, and the groups that cannot be read for lack of a coordinator.
    fn note_gaps_in(&mut self, metadata: &Metadata) {
        for (name, topic) in &metadata.topics {
            if let Err(error) = topic {
                self.note_unread(Part::Partitions, name, error);
            }
        }
        let Ok(of_groups) = metadata.topic(GROUP_METADATA_TOPIC) else {
            return;
        };
        let count = of_groups
            .partitions
            .iter()
            .filter(|partition| partition.leader.is_none())
            .count();
        if count > 0 {
            let text =
                format!("Cannot read the groups in {count} offline partition(s) of {GROUP_METADATA_TOPIC}.");
            self.unread.push((Part::Groups, text));
        }
    }

    fn trouble_of(&self, metadata: &Metadata, set: &ReplicaSet) -> Option<Trouble> {
        // A partition whose leader does not answer counts as offline, although the metadata names that
        // leader: without a quorum, nobody takes a partition from a broker that has died. One that listens
        // and is in touch with the controllers may only be turning this tool away.
        let leader = set.leader.and_then(|id| {
            self.brokers
                .get(&id)
                .filter(|it| it.is_port_closed || !self.is_in_touch(id))
        });
        if leader.is_some_and(|broker| broker.state == BrokerState::Silent) {
            return Some(Trouble::Offline);
        }
        let state = set
            .partition
            .as_ref()
            .and_then(|partition| metadata.partition(partition).ok());
        Trouble::of(set, state.map_or(0, |state| state.replicas.len()))
    }

    fn add_partitions(&mut self, metadata: &Metadata, sets: Vec<ReplicaSet>) {
        let total = sets.len();
        let mut in_trouble: Vec<_> = sets
            .into_iter()
            .filter_map(|set| Some((self.trouble_of(metadata, &set)?, set)))
            .collect();
        // Only the first few are shown, and the many partitions of the brokers' topics would hide the users'.
        in_trouble.sort_by_key(|(trouble, set)| {
            (
                *trouble,
                set.partition.as_ref().is_some_and(|it| is_internal(&it.topic)),
            )
        });
        self.partitions = Some(Partitions {
            topics: metadata.topics.len(),
            total,
            in_trouble,
        });
    }

    /// It has given up its leaderships. The brokers would also name it under a controller that ignores this.
    pub(crate) fn slow_broker(&self) -> Option<i32> {
        self.controller_report.as_ref()?.slow_broker
    }

    /// The reports of all brokers and of the active controller.
    pub(crate) fn reports(&self) -> impl Iterator<Item = &NodeReport> {
        let of_brokers = self.brokers.values().flat_map(|broker| &broker.report);
        of_brokers.chain(&self.controller_report)
    }

    pub(crate) fn own_topic(&self, topic: &str) -> Option<OwnTopic> {
        OwnTopic::of(topic, self.reports().flat_map(|report| &report.registry_topics))
    }

    /// The nodes that store no metadata for lack of room, each with the directory of its metadata log.
    pub(crate) fn full_metadata_dirs(&self) -> BTreeMap<i32, &str> {
        self.reports()
            .filter_map(|report| Some((report.node_id, report.full_metadata_dir.as_deref()?)))
            .collect()
    }

    /// True if the broker is fenced and runs, but gets no metadata and has not heard so from another broker.
    pub(crate) fn is_unaware_of_fencing(&self, id: i32) -> bool {
        let fenced = self.brokers.get(&id).filter(|it| it.state == BrokerState::Fenced);
        fenced.and_then(|it| it.report.as_ref()).is_some_and(|report| {
            !report.knows_newer_leaders && (reports_no_quorum(report) || report.full_metadata_dir.is_some())
        })
    }

    /// Each node that has answered, with its report unless it is Apache Kafka.
    pub(crate) fn answering_nodes(&self) -> BTreeMap<i32, Option<&NodeReport>> {
        let mut nodes = BTreeMap::new();
        let brokers = self.brokers.iter().filter(|(_, it)| it.gives_no_report);
        nodes.extend(brokers.map(|(id, _)| (*id, None)));
        let leader = self.voters.iter().flatten().find(|voter| voter.is_leader);
        nodes.extend(leader.map(|voter| (voter.id, None)));
        let standbys = self.controller_report.iter().flat_map(|it| &it.standbys);
        nodes.extend(standbys.chain(self.reports()).map(|it| (it.node_id, Some(it))));
        nodes
    }

    /// The version of kavka on a node. It is `None` for Apache Kafka.
    pub fn version_of(&self, node_id: i32) -> Option<&str> {
        let report = self.answering_nodes().remove(&node_id)??;
        Some(report.version.as_str()).filter(|version| !version.is_empty())
    }

    /// Each broker fetches the metadata log, so the quorum's leader knows whether the process is alive.
    pub(crate) fn is_in_touch(&self, broker: i32) -> bool {
        self.last_fetches_ms_ago
            .get(&broker)
            .is_some_and(|ms| *ms < RECENT_FETCH_MS)
    }

    /// True if the partition may seem to have no leader only because that one lacks the tool's listener.
    pub(crate) fn is_out_of_sight(&self, set: &ReplicaSet) -> bool {
        set.leader.is_none() && set.in_sync.iter().any(|id| self.without_listener.contains(id))
    }

    /// True if the broker has sent a report. So it must not be started, even if it is fenced.
    pub(crate) fn has_reported(&self, broker: i32) -> bool {
        self.brokers.get(&broker).is_some_and(|it| it.report.is_some())
    }

    pub(crate) fn is_running(&self, broker: i32) -> bool {
        self.brokers
            .get(&broker)
            .is_some_and(|broker| broker.state == BrokerState::Running)
    }

    pub(crate) fn has_read(&self, part: Part) -> bool {
        self.unread.iter().all(|(unread, _)| *unread != part)
    }
}

impl Broker {
    /// True if it runs, and is not known to have cordoned all its disks.
    pub(crate) fn takes_replicas(&self) -> bool {
        let has_open_disk = |log_dirs: &Vec<LogDir>| log_dirs.iter().any(|directory| !directory.is_cordoned);
        self.state == BrokerState::Running && self.log_dirs.as_ref().is_none_or(has_open_disk)
    }

    pub(crate) fn rack(&self) -> Option<&str> {
        self.node.as_ref()?.rack.as_deref()
    }

    pub(crate) fn state_name(&self) -> String {
        format!("{:?}", self.state).to_lowercase()
    }

    pub fn bytes(&self) -> Option<u64> {
        Some(
            self.log_dirs
                .as_ref()?
                .iter()
                .map(stored_bytes)
                .fold(0, u64::saturating_add),
        )
    }
}

pub fn stored_bytes(directory: &LogDir) -> u64 {
    let sizes = directory
        .replicas
        .iter()
        .map(|it| it.size_bytes.max(0).cast_unsigned());
    sizes.fold(0, u64::saturating_add)
}

impl Voter {
    pub fn is_silent(&self) -> bool {
        self.last_fetch_ms_ago
            .is_none_or(|ms| u128::from(ms.unsigned_abs()) > VOTER_PATIENCE.as_millis())
    }
}

fn reports_no_quorum(report: &NodeReport) -> bool {
    report
        .troubles
        .iter()
        .any(|trouble| matches!(trouble.kind, TroubleKind::NoQuorum { .. }))
}

/// How far an offset or a time of a replica is behind the leader's. A negative `own` means unknown.
fn behind(of_leader: i64, own: i64) -> Option<i64> {
    (own >= 0).then(|| of_leader.saturating_sub(own).max(0))
}

fn voters_of(quorum: &Quorum) -> ClusterResult<Vec<Voter>> {
    let leader = quorum.leader()?;
    let voters = quorum.partition.current_voters.iter().map(|voter| {
        let node = quorum.nodes.iter().find(|node| node.node_id == voter.replica_id);
        let listener = node.and_then(|node| node.listeners.first());
        let mut observers = quorum.partition.observers.iter();
        let lag = behind(leader.log_end_offset, voter.log_end_offset);
        Voter {
            id: voter.replica_id.0,
            directory_id: voter.replica_directory_id,
            address: listener.map(|listener| Address::new(listener.host.as_str(), listener.port)),
            has_new_disk: observers.any(|observer| {
                observer.replica_id == voter.replica_id
                    && observer.last_fetch_timestamp > voter.last_fetch_timestamp
            }),
            is_leader: voter.replica_id == leader.replica_id,
            lag,
            is_behind: match behind(leader.last_fetch_timestamp, voter.last_caught_up_timestamp) {
                Some(age_ms) => age_ms > VOTER_BEHIND_MS && lag > Some(0),
                None => lag > Some(VOTER_BEHIND_RECORDS),
            },
            last_fetch_ms_ago: behind(leader.last_fetch_timestamp, voter.last_fetch_timestamp),
        }
    });
    let mut voters: Vec<_> = voters.collect();
    voters.sort_by_key(|voter| voter.id);
    Ok(voters)
}

impl Trouble {
    /// `replicas` counts all replicas. Unlike `set.members`, it includes those that a move is still filling.
    fn of(set: &ReplicaSet, replicas: usize) -> Option<Self> {
        // A leader never asks for more replicas in sync than the partition has.
        let min_isr = set.required.min(replicas);
        if set.leader.is_none() {
            Some(Self::Offline)
        } else if set.in_sync.len() < min_isr {
            Some(Self::UnderMinIsr)
        } else if set.in_sync.len() < set.members.len() {
            Some(Self::UnderReplicated)
        } else {
            set.is_reassigning.then_some(Self::Reassigning)
        }
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Offline => "offline",
            Self::UnderMinIsr => "under min ISR",
            Self::UnderReplicated => "under-replicated",
            Self::Reassigning => "reassigning",
        }
    }
}
