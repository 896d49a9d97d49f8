//! Chooses the partition of a record as Kafka's Java producer does. Pure.
//!
//! A key decides by its hash. Records without one stick to a partition for about a batch (KIP-794).

use super::ProducerSettings;
use super::batch::SizedRecord;
use super::queue::Queue;
use kavka_protocol::murmur2::partition_of_key;
use kavka_record::RECORD_BATCH_OVERHEAD;

#[derive(Debug, Default)]
pub(super) struct Partitioner {
    sticky: Option<usize>,
    /// The size that a batch of all records sent to `sticky` since it was drawn would have.
    sticky_bytes: usize,
    /// How many records the round robin has placed.
    round_robin_count: usize,
}

impl Partitioner {
    /// Returns a position in `queues`, which must not be empty. `random` returns a number below its argument.
    pub(super) fn choose(
        &mut self,
        sized: &SizedRecord<'_>,
        queues: &[Queue],
        settings: &ProducerSettings,
        random: impl FnOnce(usize) -> usize,
    ) -> usize {
        if settings.is_round_robin {
            return self.advance_round_robin(queues);
        }
        if !settings.ignores_keys
            && let Some(key) = sized.record.key
        {
            return partition_of_key(key, queues.len());
        }
        self.sticky_bytes += sized.size;
        if let Some(sticky) = self.sticky
            && let Some(queue) = queues.get(sticky)
            && self.sticky_bytes <= queue.batch_size()
        {
            return sticky;
        }
        self.sticky_bytes = RECORD_BATCH_OVERHEAD + sized.size;
        let drawn = draw(queues, settings.is_adaptive, random);
        self.sticky = Some(drawn);
        drawn
    }

    /// Partitions without a leader are skipped, unless none has one.
    fn advance_round_robin(&mut self, queues: &[Queue]) -> usize {
        let start = self.round_robin_count;
        self.round_robin_count = start.wrapping_add(1);
        let mut order = (0..queues.len()).map(|step| start.wrapping_add(step) % queues.len());
        let with_leader = order.find(|index| queues[*index].leader().is_some());
        with_leader.unwrap_or(start % queues.len())
    }
}

/// Draws among the partitions that have a leader. If `is_adaptive`, a shorter queue has a better chance.
fn draw(queues: &[Queue], is_adaptive: bool, random: impl FnOnce(usize) -> usize) -> usize {
    let longest = queues.iter().map(Queue::len).max().unwrap_or(0);
    let weight = |queue: &Queue| match queue.leader() {
        None => 0,
        // The `+ 1` leaves the longest queue a chance.
        Some(_) if is_adaptive => longest + 1 - queue.len(),
        Some(_) => 1,
    };
    let total = queues.iter().map(weight).sum();
    if total == 0 {
        return random(queues.len());
    }
    let (drawn, mut sum) = (random(total), 0);
    for (index, queue) in queues.iter().enumerate() {
        sum += weight(queue);
        if sum > drawn {
            return index;
        }
    }
    0
}

#[cfg(test)]
mod partitioner_test {
    use super::super::{Headers, NewRecord};
    use super::*;

    #[test]
    fn records_without_keys_stick_for_a_batch_and_avoid_partitions_without_a_leader() {
        let mut settings = ProducerSettings::of("batch.size=1 max.request.size=450").unwrap();
        // This lets a batch grow to the 450 bytes of a request, which hold three of the records below.
        settings.allow_large_batches();
        let mut queues: Vec<Queue> = (0..3).map(|index| Queue::new(index, &settings)).collect();
        queues[0].set_leader(Some(1), 0);
        queues[2].set_leader(Some(1), 0);
        let record = NewRecord {
            timestamp_ms: 0,
            key: None,
            value: Some(&[0; 100]),
            headers: &Headers::default(),
        };
        let mut partitioner = Partitioner::default();
        let chosen =
            (0..7).map(|turn| partitioner.choose(&record.sized(), &queues, &settings, |total| turn % total));
        assert_eq!(chosen.collect::<Vec<_>>(), [0, 0, 0, 2, 2, 2, 0]);
    }
}
