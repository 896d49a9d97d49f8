//! Chooses the partition of a record as Kafka's Java producer does. Pure.
//!
//! A key decides by its hash. Records without one stick to a partition for about a batch (KIP-794).

use super::ProducerSettings;
use super::batch::SizedRecord;
use super::queue::Queue;
use crate::protocol::murmur2::partition_of_key;
use crate::record::RECORD_BATCH_OVERHEAD;

#[derive(Debug, Default)]
pub(super) struct Partitioner {
    sticky: Option<usize>,
    /// The size that a batch of all records sent to `sticky` since it was drawn would have.
    sticky_bytes: usize,
    /// Counts the records of a round robin.
    turns: usize,
}

impl Partitioner {
    /// Returns a position in `queues`, which must not be empty. `random` returns a number below its argument.
    pub(super) fn choose(
        &mut self,
        &SizedRecord { record, size }: &SizedRecord<'_>,
        queues: &[Queue],
        settings: &ProducerSettings,
        random: impl FnOnce(usize) -> usize,
    ) -> usize {
        if settings.is_round_robin {
            let turn = self.turns;
            self.turns = turn.wrapping_add(1);
            let mut order = (0..queues.len()).map(|step| turn.wrapping_add(step) % queues.len());
            let led = order.find(|index| queues[*index].leader().is_some());
            return led.unwrap_or(turn % queues.len());
        }
        if let Some(key) = record.key.filter(|_| !settings.ignores_keys) {
            return partition_of_key(key, queues.len());
        }
        self.sticky_bytes += size;
        match self.sticky {
            Some(index)
                if queues
                    .get(index)
                    .is_some_and(|it| self.sticky_bytes <= it.batch_size()) =>
            {
                index
            }
            _ => {
                self.sticky_bytes = RECORD_BATCH_OVERHEAD + size;
                *self.sticky.insert(draw(queues, settings.is_adaptive, random))
            }
        }
    }
}

/// Draws among the partitions that have a leader. If `is_adaptive`, a shorter queue has a better chance.
fn draw(queues: &[Queue], is_adaptive: bool, random: impl FnOnce(usize) -> usize) -> usize {
    let longest = queues.iter().map(Queue::len).max().unwrap_or(0);
    let weight = |queue: &Queue| match queue.leader() {
        None => 0,
        Some(_) if is_adaptive => longest + 1 - queue.len(),
        Some(_) => 1,
    };
    let total = queues.iter().map(weight).sum();
    if total == 0 {
        return random(queues.len());
    }
    let (drawn, mut sum) = (random(total), 0);
    let reaches = |queue| {
        sum += weight(queue);
        sum > drawn
    };
    queues.iter().position(reaches).unwrap_or(0)
}

#[cfg(test)]
mod partitioner_test {
    use super::super::{Headers, NewRecord};
    use super::*;

    #[test]
    fn records_without_keys_stick_for_a_batch_and_avoid_partitions_without_a_leader() {
        let mut settings = ProducerSettings::of("batch.size=1 max.request.size=450").unwrap();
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
