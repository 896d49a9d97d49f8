//! Keeps the brokers' reports of their logs, and decides when they suffice to elect a leader. Pure.
//!
//! When no replica is known to have all committed records, Apache Kafka elects the last leader, whatever is
//! left of its log. Here the logs are compared (`log_comparison.rs`). Any replica may hold the last copy of a
//! record, so the comparison waits for all of them, unless the last leader is intact, which means that its
//! log has lost nothing.
//!
//! Reports are not in the metadata log. A report counts only for the leader epoch and the broker epoch that
//! it names. It is dropped when its broker is fenced, because that broker may have lost power, and with it
//! records, since it reported.

use std::collections::{BTreeMap, BTreeSet};

use kavka_io::clock::MonotonicMs;
use uuid::Uuid;

use super::elections::{BrokerChange, PartitionRef};
use super::log_comparison::best_logs;
use crate::nodes::heartbeats::BrokerIdAndEpoch;
use crate::state::{ControllerState, MAX_RECORDS_PER_BATCH};
use kavka_io::switches::{Rule, is_off};
use kavka_metadata::MetadataImage;
use kavka_metadata::lifecycle::log_report::LogReport;
use kavka_metadata::partition::PartitionRegistration;
use kavka_protocol::records::VersionedRecord;
use kavka_protocol::records::metadata::{MetadataRecord, PartitionChangeRecord};

#[derive(Debug)]
struct ReceivedReport {
    report: LogReport,
    /// When it first arrived. A broker repeats its report with its heartbeats.
    since_ms: MonotonicMs,
    /// Its broker has repeated it for a whole session timeout. Live brokers that have not reported by then
    /// are taken to be unable to.
    is_old: bool,
}

/// For each broker, its reports by topic id and partition.
#[derive(Debug, Default)]
pub(crate) struct LogReports(BTreeMap<i32, BTreeMap<(Uuid, i32), ReceivedReport>>);

impl LogReports {
    fn get(&self, broker_id: i32, topic_id: Uuid, index: i32) -> Option<&ReceivedReport> {
        self.0.get(&broker_id)?.get(&(topic_id, index))
    }

    /// Replaces an earlier report of the same log. If that still counts, its time of arrival is kept.
    fn store(&mut self, image: &MetadataImage, report: LogReport, now_ms: MonotonicMs, session_ms: i64) {
        let key = (report.topic_id, report.partition);
        let of_broker = self.0.entry(report.broker_id).or_default();
        let since_ms = match of_broker.get(&key) {
            Some(earlier) if is_current(image, &earlier.report) => earlier.since_ms,
            _ => now_ms,
        };
        let received = ReceivedReport {
            report,
            since_ms,
            is_old: now_ms - since_ms >= session_ms,
        };
        of_broker.insert(key, received);
    }

    pub fn forget_broker(&mut self, broker_id: i32) {
        self.0.remove(&broker_id);
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// What the reports of one partition allow.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct LogVerdict {
    /// This replica has every acknowledged record that is left.
    pub winner: Option<i32>,
    /// The best of the live replicas. It leads if an unclean election is allowed.
    pub best_present: Option<i32>,
}

/// The reports of one partition that count.
struct PresentLogs<'a> {
    received: Vec<&'a ReceivedReport>,
    of_last_leader: Option<&'a ReceivedReport>,
}

impl PresentLogs<'_> {
    fn contains(&self, broker_id: i32) -> bool {
        self.received
            .iter()
            .any(|received| received.report.broker_id == broker_id)
    }

    /// The brokers with the best logs. The last leader comes first among equals, as in Apache Kafka.
    fn best(&self, is_considered: impl Fn(i32) -> bool) -> Vec<i32> {
        let of_last_leader = self.of_last_leader.map(|received| &received.report);
        // This lists the last leader twice, which does no harm: the callers take the first that suits them.
        let mut logs = Vec::from_iter(of_last_leader);
        logs.extend(self.received.iter().map(|received| &received.report));
        logs.retain(|log| is_considered(log.broker_id));
        best_logs(&logs, of_last_leader)
    }
}

/// True for a kavka broker that sends reports in its heartbeats. An Apache Kafka broker sends none.
fn reports_itself(image: &MetadataImage, broker_id: i32) -> bool {
    let broker = image.cluster.broker(broker_id);
    broker.is_some_and(|broker| broker.is_signed())
}

/// True if the logs of this partition can be compared. Otherwise Apache Kafka's rules apply.
///
/// There must be at least two replicas, and one of them must be on a kavka broker. That is enough, because a
/// kavka broker also asks the Apache Kafka brokers about their logs, and reports for them.
pub(crate) fn is_comparable(image: &MetadataImage, partition: &PartitionRegistration) -> bool {
    partition.replicas.len() > 1
        && partition.replicas.iter().any(|id| reports_itself(image, *id))
        // Only a simulation ever switches a rule off.
        && !is_off(Rule::CompareLogs)
}

/// True while the partition has no leader and the broker is an unfenced replica of it, and both still have
/// the epochs that the report names.
fn is_current(image: &MetadataImage, report: &LogReport) -> bool {
    let Some(partition) = image.topics.partition(report.topic_id, report.partition) else {
        return false;
    };
    let Some(broker) = image.cluster.alive_broker(report.broker_id) else {
        return false;
    };
    let has_same_epochs =
        partition.leader_epoch == report.leader_epoch && broker.epoch == report.broker_epoch;
    has_same_epochs && !partition.has_leader() && partition.replicas.contains(&report.broker_id)
}

impl ControllerState {
    /// Stores the reports of one heartbeat, and returns the elections that are now possible.
    pub(crate) fn take_log_reports(
        &mut self,
        now_ms: MonotonicMs,
        (sender_id, sender_epoch): BrokerIdAndEpoch,
        reports: Vec<LogReport>,
    ) -> Vec<VersionedRecord> {
        let image = self.image().clone();
        let session_ms = i64::from(self.static_config().broker_session_timeout_ms);
        let mut reported = BTreeMap::new();
        for mut report in reports {
            // A report of the sender's own log takes the epoch of the heartbeat.
            if report.broker_id == sender_id {
                report.broker_epoch = sender_epoch;
            }
            if !self.is_active() || !is_current(&image, &report) {
                continue;
            }
            let (topic_id, index) = (report.topic_id, report.partition);
            self.log_reports.store(&image, report, now_ms, session_ms);
            if let Some(topic) = image.topics.by_id(topic_id)
                && let Some(partition) = topic.partitions.get(&index)
            {
                reported.insert((topic_id, index), (&**topic, index, &**partition));
            }
        }
        let mut records = Vec::new();
        self.leader_and_isr_updates(BrokerChange::None, reported.into_values(), &mut records);
        records
    }

    pub(crate) fn forget_outdated_log_reports(&mut self) {
        let image = self.image().clone();
        self.log_reports.0.retain(|_, of_broker| {
            of_broker.retain(|_, received| is_current(&image, &received.report));
            !of_broker.is_empty()
        });
    }

    /// A ClearElr record also clears `last_known_elr`, where a leaderless partition keeps its last leader.
    /// But a comparison needs that, or a log that had diverged earlier could win. So this returns the
    /// records that set it again after `records`, as far as they fit into the same batch.
    pub(crate) fn restore_last_leaders(&self, records: &[VersionedRecord]) -> Vec<VersionedRecord> {
        let cleared: BTreeSet<&str> = records
            .iter()
            .filter_map(|(record, _)| match record {
                MetadataRecord::ClearElr(record) => Some(record.topic_name.as_str()),
                _ => None,
            })
            .collect();
        if cleared.is_empty() {
            return Vec::new();
        }
        let waiting = self.partitions_where(|partition| {
            partition.last_leader().is_some() && is_comparable(self.image(), partition)
        });
        // In a ClearElr record, an empty name stands for all topics.
        let affected = waiting.filter(|(topic, ..)| cleared.contains("") || cleared.contains(&*topic.name));
        let restore = |(topic, index, partition): PartitionRef<'_>| {
            let record = PartitionChangeRecord {
                topic_id: topic.id,
                partition_id: index,
                last_known_elr: partition.last_leader().map(|id| vec![id]),
                ..PartitionChangeRecord::default()
            };
            (record.into(), self.metadata_version().partition_record_version())
        };
        let room = MAX_RECORDS_PER_BATCH.saturating_sub(records.len());
        affected.take(room).map(restore).collect()
    }

    /// True if the broker is unfenced and its replica's directory is online.
    fn is_replica_online(&self, partition: &PartitionRegistration, broker_id: i32) -> bool {
        match (
            self.image().cluster.alive_broker(broker_id),
            partition.directory_of(broker_id),
        ) {
            (Some(broker), Some(directory)) => broker.may_serve_from(directory),
            _ => false,
        }
    }

    fn present_logs(&self, (topic, index, partition): PartitionRef<'_>) -> PresentLogs<'_> {
        let of_broker = |id: i32| {
            let received = self.log_reports.get(id, topic.id, index)?;
            // `partition` may have changes that the image, against which `is_current` checks, lacks so far.
            let counts = received.report.leader_epoch == partition.leader_epoch
                && is_current(self.image(), &received.report)
                && self.is_replica_online(partition, id);
            counts.then_some(received)
        };
        PresentLogs {
            received: partition
                .replicas
                .iter()
                .filter_map(|id| of_broker(*id))
                .collect(),
            of_last_leader: partition.last_leader().and_then(of_broker),
        }
    }

    pub(super) fn first_report_ms(&self, found: PartitionRef<'_>) -> Option<MonotonicMs> {
        let present = self.present_logs(found);
        present.received.iter().map(|received| received.since_ms).min()
    }

    /// The brokers whose logs the comparison of this partition still waits for.
    pub(crate) fn awaited_replicas(&self, found @ (_, _, partition): PartitionRef<'_>) -> Vec<i32> {
        let present = self.present_logs(found);
        // A simulation can switch the rule off, and then every last leader that reports counts as intact.
        let of_intact_last_leader = present
            .of_last_leader
            .filter(|received| received.report.is_intact || is_off(Rule::AwaitAllReplicas));
        let is_awaited = |id: i32| match of_intact_last_leader {
            // The others are compared only in case the last leader is wrong about being intact. So only those
            // that can report are awaited, and only for one session timeout.
            Some(intact) => {
                !intact.is_old && self.is_replica_online(partition, id) && reports_itself(self.image(), id)
            }
            // Otherwise every replica is awaited, even a fenced one, until its broker is unregistered.
            None => self.image().cluster.broker(id).is_some(),
        };
        let replicas = partition.replicas.iter().copied();
        replicas
            .filter(|id| !present.contains(*id) && is_awaited(*id))
            .collect()
    }

    /// Returns `None` if Apache Kafka's rules apply to the partition. A replica counts as live if it
    /// `is_acceptable_leader`. The verdict has no `best_present` while a live kavka replica has not reported,
    /// unless the election `is_forced`, only one replica is live, or the wait has lasted a session timeout.
    pub(super) fn log_verdict(
        &self,
        found @ (_, _, partition): PartitionRef<'_>,
        is_acceptable_leader: &dyn Fn(i32) -> bool,
        is_forced: bool,
    ) -> Option<LogVerdict> {
        if !is_comparable(self.image(), partition) {
            return None;
        }
        let present = self.present_logs(found);
        let mut verdict = LogVerdict::default();
        // A comparison is needed only if neither the ISR nor the ELR has a replica that can be trusted.
        if partition.needs_comparison() && self.awaited_replicas(found).is_empty() {
            let best = present.best(|_| true);
            verdict.winner = best.into_iter().find(|id| is_acceptable_leader(*id));
        }
        let replicas = partition.replicas.iter().copied();
        let mut live = replicas.filter(|id| is_acceptable_leader(*id));
        let has_no_choice = || live.clone().count() == 1;
        let has_waited_a_session = || present.received.iter().any(|received| received.is_old);
        let is_report_missing = |id: i32| !present.contains(id) && reports_itself(self.image(), id);
        let has_heard_enough =
            is_forced || has_no_choice() || has_waited_a_session() || !live.clone().any(is_report_missing);
        if has_heard_enough {
            let best = present.best(is_acceptable_leader);
            // If no report qualifies, the first live replica leads.
            verdict.best_present = best.first().copied().or_else(|| live.next());
        }
        Some(verdict)
    }
}

#[cfg(test)]
#[path = "log_reports_test.rs"]
mod log_reports_test;
