//! Tells the operator which partitions wait for a replica that may have more records, and for which. Pure.

use std::collections::BTreeSet;

use super::elections::PartitionRef;
use super::log_reports::is_comparable;
use crate::state::ControllerState;
use kavka_concepts::node_report::{Partition, TroubleKind};
use kavka_io::clock::MonotonicMs;
use kavka_metadata::MetadataImage;
use kavka_metadata::partition::PartitionRegistration;

/// A warning is repeated after this long, and whenever the missing brokers change.
const REPEAT_MS: i64 = 60_000;

/// True if a partition without a leader waits in one of two ways. Either no replica is known to have all
/// committed records, so the brokers must report their logs for a comparison. Or a replica runs, but only an
/// absent one is eligible. A partition whose logs cannot be compared, for example because all its replicas
/// run Apache Kafka, follows Kafka's rules and is left out.
pub(crate) fn is_waiting(image: &MetadataImage, partition: &PartitionRegistration) -> bool {
    let has_live_replica = || partition.replicas.iter().any(|id| image.cluster.is_active(*id));
    !partition.has_leader()
        && (partition.needs_comparison() || has_live_replica())
        && is_comparable(image, partition)
}

impl ControllerState {
    /// The brokers that a waiting partition waits for.
    fn missing_brokers(&self, waiting: PartitionRef<'_>) -> Vec<i32> {
        let (_, _, partition) = waiting;
        if partition.needs_comparison() {
            self.awaited_replicas(waiting)
        } else {
            partition.isr.iter().chain(&partition.elr).copied().collect()
        }
    }

    /// Each wait, with the monotonic time of the first report of a log, if there is one.
    pub(crate) fn waits(&self) -> Vec<(Option<MonotonicMs>, TroubleKind)> {
        let mut waits = Vec::new();
        for waiting in self.partitions_where(|partition| is_waiting(self.image(), partition)) {
            let (topic, index, _) = waiting;
            let brokers = self.missing_brokers(waiting);
            if !brokers.is_empty() {
                let partition = Partition(topic.name.to_string(), index);
                let kind = TroubleKind::AwaitsReplicas { partition, brokers };
                waits.push((self.first_report_ms(waiting), kind));
            }
        }
        waits
    }
}

#[derive(Debug, Default)]
pub(crate) struct WaitWarnings {
    /// The brokers that were missing at the last check.
    missing: BTreeSet<i32>,
    repeat_at_ms: MonotonicMs,
}

impl WaitWarnings {
    /// Returns the warning that is due, and notes that it was given. There is none until some broker has
    /// reported a log: while all replicas are down, the cause is plain.
    pub fn next(&mut self, now_ms: MonotonicMs, state: &ControllerState) -> Option<String> {
        let (mut missing, mut count, mut example) = (BTreeSet::new(), 0, None);
        if !state.log_reports.is_empty() {
            for waiting in state.partitions_where(|partition| is_waiting(state.image(), partition)) {
                missing.extend(state.missing_brokers(waiting));
                count += 1;
                if example.is_none() {
                    let (topic, index, _) = waiting;
                    example = Some(format!("{}-{index}", topic.name));
                }
            }
        }
        let is_due = missing != self.missing || now_ms >= self.repeat_at_ms;
        self.missing = missing;
        if !is_due || self.missing.is_empty() {
            return None;
        }
        let example = example?;
        self.repeat_at_ms = now_ms + REPEAT_MS;
        let missing = Vec::from_iter(self.missing.iter().copied());
        let is_running = |id: &&i32| state.image().cluster.alive_broker(**id).is_some();
        let advice = match missing.iter().find(is_running) {
            Some(id) => format!(
                "Broker {id} runs, so its log directory is offline or stalled, or the other brokers may not \
                 ask it for its logs"
            ),
            None => "Start these brokers, if need be with empty disks".to_owned(),
        };
        Some(format!(
            "{count} partition(s), such as {example}, wait for the logs of the brokers {missing:?}, which \
             may hold the last copies of acknowledged records. {advice}. To continue without their records, \
             unregister them or run kafka-leader-election.sh --election-type unclean \
             --all-topic-partitions"
        ))
    }
}
