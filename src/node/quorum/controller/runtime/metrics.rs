//! The controller's metrics, under the names of Kafka's MBeans.
//!
//! The gauges are counted from the committed image when a page is requested, so standbys report them too.

use super::service::ControllerService;
use crate::partitions::log_reports::is_comparable;
use crate::partitions::waiting_partitions::is_waiting;
use crate::state::ControllerState;
use kavka_metadata::partition::PartitionRegistration;
use kavka_metadata::{BrokerRegistration, TopicImage};
use kavka_metrics::{Histogram, Page};
use kavka_protocol::records::VersionedRecord;
use kavka_protocol::records::metadata::{MetadataRecord, PartitionChangeRecord};
use kavka_telemetry::warn;

/// The labels of a metric that has none besides its name.
const NO_LABELS: &[(&str, &str)] = &[];

#[derive(Debug, Default)]
pub(super) struct EventTimes {
    /// How long requests have waited for the active controller's task.
    pub in_queue: Histogram,
    /// How long the task has taken for each event.
    pub processing: Histogram,
}

impl EventTimes {
    fn collect_metrics(&self, page: &mut Page) {
        for (name, times) in [
            ("EventQueueTimeMs", &self.in_queue),
            ("EventQueueProcessingTimeMs", &self.processing),
        ] {
            page.histogram(
                ("kafka.controller", "ControllerEventManager", name),
                [(NO_LABELS, times)],
            );
        }
    }
}

/// The values that cannot be read from the image.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct ControllerCounters {
    pub new_active_controllers: i64,
    pub operations_started: i64,
    pub operations_timed_out: i64,
    pub last_record_timestamp: i64,
    unclean_elections: i64,
    elections_from_elr: i64,
}

impl ControllerCounters {
    fn collect_elections(&self, page: &mut Page) {
        for (name, value) in [
            ("UncleanLeaderElectionsPerSec", self.unclean_elections),
            (
                "ElectionFromEligibleLeaderReplicasPerSec",
                self.elections_from_elr,
            ),
        ] {
            page.counter(
                ("kafka.controller", "ControllerStats", name),
                [(NO_LABELS, value as f64)],
            );
        }
    }

    /// Counts the leaders that `records` elect from outside the ISR, and logs a warning if such a leader may
    /// lack records. `state` is the state before `records`.
    pub fn count_elections(&mut self, state: &ControllerState, records: &[VersionedRecord]) {
        for (record, _) in records {
            let MetadataRecord::PartitionChange(change) = record else {
                continue;
            };
            let names_leader = change.leader >= 0;
            if names_leader && let Some(topic) = state.image().topics.by_id(change.topic_id) {
                self.count_election(state, topic, change);
            }
        }
    }

    fn count_election(
        &mut self,
        state: &ControllerState,
        topic: &TopicImage,
        change: &PartitionChangeRecord,
    ) {
        let Some(before) = topic.partitions.get(&change.partition_id) else {
            return;
        };
        if before.isr.contains(&change.leader) {
            return;
        }
        if before.elr.contains(&change.leader) {
            self.elections_from_elr += 1;
            return;
        }
        // A new replica can join the ISR and take over in one record. That either completes the reassignment,
        // or keeps the old leader in the ISR, which an unclean election never does.
        let keeps_leader = change
            .isr
            .as_ref()
            .is_some_and(|isr| isr.contains(&before.leader));
        if before.has_leader() && before.is_reassigning() && (change.replicas.is_some() || keeps_leader) {
            return;
        }
        self.unclean_elections += 1;
        // A sole replica is elected this way after every crash, and no other could have more records.
        let has_other_replicas = before.replicas.len() > 1;
        // If the controller has compared the logs that the replicas report, and waits for none, the new
        // leader has all records that are left.
        let was_compared = before.needs_comparison()
            && is_comparable(state.image(), before)
            && state
                .awaited_replicas((topic, change.partition_id, before))
                .is_empty();
        if has_other_replicas && !was_compared {
            warn!(
                topic = &*topic.name,
                partition = change.partition_id,
                leader = change.leader,
                "controller: unclean leader election; the new leader may lack records"
            );
        }
    }
}

impl ControllerService {
    pub fn collect_metrics(&self, page: &mut Page) {
        self.event_times.collect_metrics(page);
        let status = self.status.borrow().clone();
        let (image, counters) = (&status.image, status.counters);
        let brokers = |is_counted: fn(&BrokerRegistration) -> bool| {
            image
                .cluster
                .brokers
                .values()
                .filter(|broker| is_counted(broker))
                .count() as i64
        };
        let partitions = |is_counted: fn(&PartitionRegistration) -> bool| {
            image
                .topics
                .partitions()
                .filter(|(_, _, partition)| is_counted(partition))
                .count() as i64
        };
        for (name, value) in [
            ("ActiveControllerCount", i64::from(self.is_active())),
            ("ActiveBrokerCount", brokers(BrokerRegistration::is_active)),
            ("FencedBrokerCount", brokers(|broker| broker.fenced)),
            (
                "ControlledShutdownBrokerCount",
                brokers(|broker| broker.in_controlled_shutdown && !broker.fenced),
            ),
            ("GlobalTopicCount", image.topics.len() as i64),
            ("GlobalPartitionCount", partitions(|_| true)),
            (
                "OfflinePartitionsCount",
                partitions(|partition| !partition.has_leader()),
            ),
            (
                "PreferredReplicaImbalanceCount",
                partitions(|partition| !partition.has_preferred_leader()),
            ),
            ("LastAppliedRecordOffset", status.latest_offset),
            ("LastCommittedRecordOffset", status.committed_offset),
            ("LastAppliedRecordTimestamp", counters.last_record_timestamp),
            (
                "LastAppliedRecordLagMs",
                self.clock.now_ms() - counters.last_record_timestamp,
            ),
            ("NewActiveControllersCount", counters.new_active_controllers),
            ("EventQueueOperationsStartedCount", counters.operations_started),
            ("EventQueueOperationsTimedOutCount", counters.operations_timed_out),
        ] {
            page.gauge(
                ("kafka.controller", "KafkaController", name),
                [(NO_LABELS, value as f64)],
            );
        }
        // A waiting partition has no leader. It waits for an absent replica, or for the comparison of its
        // replicas' logs.
        let all = image.topics.partitions();
        let waiting = all.filter(|(_, _, partition)| is_waiting(image, partition));
        page.gauge(
            ("kavka.controller", "Partitions", "AwaitingLogs"),
            [(NO_LABELS, waiting.count() as f64)],
        );
        counters.collect_elections(page);
    }
}

#[cfg(test)]
mod metrics_test {
    use super::*;
    use crate::test_support::*;
    use kavka_metadata::notes;

    #[test]
    fn new_replica_that_joins_and_takes_over_is_no_unclean_leader() {
        let mut fixture = Fixture::with_replicated_topic();
        fixture.write(&[notes::change_of_summary(fixture.state.image(), 4, Some(b"a=1")).unwrap()]);
        let request = reassignment("t", 0, Some(&[4]));
        fixture
            .run(|state, _, _| Ok(state.alter_partition_reassignments(&request)))
            .unwrap();
        let joins = fixture
            .state
            .alter_partition(&fixture.isr_request("t", 0, &[1, 2, 3, 4]));
        let (records, mut counters) = (joins.unwrap().records, ControllerCounters::default());
        let change = partition_changes(&records)[0];
        assert_eq!((change.leader, &change.replicas), (4, &None));
        counters.count_elections(&fixture.state, &records);
        assert_eq!(counters.unclean_elections, 0);
    }
}
