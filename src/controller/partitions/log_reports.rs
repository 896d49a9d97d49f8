//! Keeps the brokers' reports of their logs, and decides when they suffice to elect a leader. Pure.
//!
//! When no replica is known to have all committed records, Apache Kafka elects the last leader, whatever is
//! left of its log. Here the logs are compared (`log_comparison.rs`). Any replica may hold the last copy of a
//! record, so the comparison waits for all of them, unless the last leader is intact, which means that its
//! log has lost nothing.
//!
//! Reports are not in the metadata log. One counts only for the leader epoch and the broker epoch that it
//! names, and is dropped when its broker is fenced, which may have lost power since.

use std::collections::{BTreeMap, BTreeSet};

use uuid::Uuid;

use super::elections::{BrokerChange, PartitionRef};
use super::log_comparison::best_logs;
use crate::controller::nodes::heartbeats::BrokerIdAndEpoch;
use crate::controller::state::{ControllerState, MAX_RECORDS_PER_BATCH};
use crate::io::switches::{Rule, is_off};
use crate::metadata::lifecycle::log_report::LogReport;
use crate::metadata::{MetadataImage, PartitionRegistration};
use crate::protocol::records::metadata::{MetadataRecord, PartitionChangeRecord};
use crate::raft::VersionedRecord;
use crate::stable_sort::CollectByInsert;

#[derive(Debug)]
struct ReceivedReport {
    report: LogReport,
    since_ms: i64,
    /// Its broker has repeated it for a whole session timeout. Live brokers that have not reported by then
    /// are taken to be unable to.
    is_old: bool,
}

/// For each broker, its reports by topic id and partition.
#[derive(Debug, Default)]
pub(in crate::controller) struct LogReports(BTreeMap<i32, BTreeMap<(Uuid, i32), ReceivedReport>>);

impl LogReports {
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
        self.received.iter().any(|it| it.report.broker_id == broker_id)
    }

    /// The brokers with the best logs. The last leader comes first among equals, as in Apache Kafka.
    fn best(&self, is_considered: impl Fn(i32) -> bool) -> Vec<i32> {
        let all = self.of_last_leader.iter().chain(&self.received);
        let logs = all
            .map(|it| &it.report)
            .filter(|log| is_considered(log.broker_id));
        let of_last_leader = self.of_last_leader.map(|it| &it.report);
        best_logs(&logs.collect::<Vec<_>>(), of_last_leader)
    }
}

/// True for a kavka broker that sends reports in its heartbeats. An Apache Kafka broker sends none.
fn reports_itself(image: &MetadataImage, broker_id: i32) -> bool {
    let broker = image.cluster.broker(broker_id);
    // Such a broker has a signature in its incarnation id.
    broker.is_some_and(|broker| broker.is_signed())
}

/// True if the logs of this partition can be compared. Otherwise Apache Kafka's rules apply. It takes two
/// replicas, and one that reports itself, because that one also asks the silent brokers for their logs and
/// reports those. Only a simulation ever switches a `Rule` off.
pub(in crate::controller) fn is_comparable(image: &MetadataImage, partition: &PartitionRegistration) -> bool {
    partition.replicas.len() > 1
        && partition.replicas.iter().any(|id| reports_itself(image, *id))
        && !is_off(Rule::CompareLogs)
}

/// True while the partition has no leader and the broker is an unfenced replica of it, and both still have
/// the epochs that the report names.
fn is_current(image: &MetadataImage, report: &LogReport) -> bool {
    let partition = image.topics.partition(report.topic_id, report.partition);
    let broker = image.cluster.alive_broker(report.broker_id);
    partition.is_some_and(|partition| {
        !partition.has_leader()
            && partition.leader_epoch == report.leader_epoch
            && partition.replicas.contains(&report.broker_id)
    }) && broker.is_some_and(|broker| broker.epoch == report.broker_epoch)
}

impl ControllerState {
    /// Stores the reports of one heartbeat, and returns the elections that are now possible.
    pub(in crate::controller) fn take_log_reports(
        &mut self,
        now_ms: i64,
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
            let key = (report.topic_id, report.partition);
            let of_broker = self.log_reports.0.entry(report.broker_id).or_default();
            let earlier = of_broker.get(&key).filter(|it| is_current(&image, &it.report));
            let since_ms = earlier.map_or(now_ms, |it| it.since_ms);
            let received = ReceivedReport {
                report,
                since_ms,
                is_old: now_ms - since_ms >= session_ms,
            };
            of_broker.insert(key, received);
            if let Some(topic) = image.topics.by_id(key.0)
                && let Some(partition) = topic.partitions.get(&key.1)
            {
                reported.insert(key, (&**topic, key.1, &**partition));
            }
        }
        let mut records = Vec::new();
        self.leader_and_isr_updates(BrokerChange::None, reported.into_values(), &mut records);
        records
    }

    pub(in crate::controller) fn forget_outdated_log_reports(&mut self) {
        let image = self.image().clone();
        self.log_reports.0.retain(|_, of_broker| {
            of_broker.retain(|_, received| is_current(&image, &received.report));
            !of_broker.is_empty()
        });
    }

    /// A ClearElr record also makes partitions forget their last leader. Without that, a log that had
    /// diverged earlier could win a comparison. Returns the records that note the last leaders again after
    /// `records`, as far as they fit into the same batch.
    pub(in crate::controller) fn restore_last_leaders(
        &self,
        records: &[VersionedRecord],
    ) -> Vec<VersionedRecord> {
        let cleared: BTreeSet<&str> = records
            .iter()
            .filter_map(|(record, _)| match record {
                MetadataRecord::ClearElr(record) => Some(record.topic_name.as_str()),
                _ => None,
            })
            .collect_by_insert();
        if cleared.is_empty() {
            return Vec::new();
        }
        let waiting =
            self.partitions_where(|it| it.last_leader().is_some() && is_comparable(self.image(), it));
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
        let broker = self.image().cluster.alive_broker(broker_id);
        let replica = broker.zip(partition.directory_of(broker_id));
        replica.is_some_and(|(broker, directory)| broker.may_serve_from(directory))
    }

    fn present_logs(&self, (topic, index, partition): PartitionRef<'_>) -> PresentLogs<'_> {
        let of_broker = |id: i32| {
            let received = self.log_reports.0.get(&id)?.get(&(topic.id, index))?;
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

    pub(super) fn first_report_ms(&self, found: PartitionRef<'_>) -> Option<i64> {
        let present = self.present_logs(found);
        present.received.iter().map(|received| received.since_ms).min()
    }

    /// The brokers whose logs the comparison of this partition still waits for.
    pub(in crate::controller) fn awaited_replicas(
        &self,
        found @ (_, _, partition): PartitionRef<'_>,
    ) -> Vec<i32> {
        let present = self.present_logs(found);
        let intact = present
            .of_last_leader
            .filter(|it| it.report.is_intact || is_off(Rule::AwaitAllReplicas));
        let is_awaited = |id: i32| match intact {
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

    /// Returns `None` if Apache Kafka's rules apply to the partition. Unless `is_forced`, an unclean election
    /// among several live replicas waits for their reports, which follow at once.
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
        if partition.needs_comparison() && self.awaited_replicas(found).is_empty() {
            let best = present.best(|_| true);
            verdict.winner = best.into_iter().find(|id| is_acceptable_leader(*id));
        }
        let replicas = partition.replicas.iter().copied();
        let live = replicas.filter(|id| is_acceptable_leader(*id));
        // An unclean election need not wait if there is no choice, if the wait has lasted a session timeout,
        // or if every live replica that can report has done so.
        let has_heard_enough = is_forced
            || live.clone().count() == 1
            || present.received.iter().any(|it| it.is_old)
            || live
                .clone()
                .all(|id| present.contains(id) || !reports_itself(self.image(), id));
        if has_heard_enough {
            let best = present.best(is_acceptable_leader);
            // If no report qualifies, the first live replica leads.
            verdict.best_present = best.into_iter().chain(live).next();
        }
        Some(verdict)
    }
}

#[cfg(test)]
#[path = "log_reports_test.rs"]
mod log_reports_test;
