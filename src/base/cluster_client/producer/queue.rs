//! The batches of one partition: when they are sent, their sequences, and what a response means. Pure.
//!
//! A response is judged only when its batch is the oldest, so outcomes come in the order of the records.
//! After a failure, batches are repeated one at a time with the sequences that they had.
//!
//! A batch that is given up leaves a gap in the sequences. A new producer epoch, which begins at sequence 0,
//! closes it. But a batch that is stored in the old epoch and repeated in the new one would be stored twice.
//! So the epoch changes only when the oldest batch is known not to be stored. No later batch can be stored
//! then either, because a broker stores sequences only in order.
//!
//! A broker may still read a connection that the client has abandoned. Suppose that batches A and B got no
//! response on an abandoned connection, A was given up, and the retry of B gets a sequence error. That does
//! not prove that B will not be stored, because the broker may yet read A and B from the old connection. So B
//! is given up too, and not sent in a new epoch.

use std::collections::VecDeque;

use bytes::Bytes;
use kavka_io::backoff::Backoff;
use kavka_io::clock::MonotonicMs;

use super::ProducerSettings;
use super::batch::{Batch, Identity, SizedRecord};
use crate::{ClusterError, ClusterResult};
use kavka_protocol::ErrorCode;
use kavka_record::{NO_PARTITION_LEADER_EPOCH, RecordError, increment_sequence};

/// A broker that does not know a producer accepts any sequence, so a batch could overtake a refused one.
/// Several batches are therefore in flight only for this long after an acknowledgement.
const KNOWN_TO_BROKER_MS: i64 = 60_000;

/// What became of the next `count` records of a partition.
#[derive(Debug)]
pub struct Outcome {
    pub partition: usize,
    pub count: usize,
    /// The size of their batch without compression.
    pub size: usize,
    /// A record that has failed may be stored all the same, if a response was lost.
    pub result: ClusterResult<()>,
}

#[derive(Debug, PartialEq, Eq)]
enum Stage {
    Waiting,
    InFlight,
    Answered(ClusterResult<()>),
}

#[derive(Debug)]
struct Entry {
    batch: Batch,
    stage: Stage,
    created_ms: MonotonicMs,
    not_before_ms: MonotonicMs,
    sequence: Option<i32>,
    /// True if no other batch was in flight when this one was last sent.
    was_first: bool,
    /// True if an attempt has failed in a way that does not prove that the broker lacks the batch.
    may_be_stored: bool,
    /// True if a request with it got no response.
    may_arrive_late: bool,
    retries: u32,
}

impl Entry {
    fn new(batch: Batch, created_ms: MonotonicMs) -> Self {
        Self {
            batch,
            stage: Stage::Waiting,
            created_ms,
            not_before_ms: MonotonicMs::START,
            sequence: None,
            was_first: false,
            may_be_stored: false,
            may_arrive_late: false,
            retries: 0,
        }
    }
}

#[derive(Debug)]
pub(super) struct Queue {
    partition: usize,
    /// The oldest batch comes first.
    entries: VecDeque<Entry>,
    bytes: usize,
    batch_size: usize,
    /// The size of the batch that got the latest record.
    latest_size: usize,
    leader: Option<i32>,
    leader_epoch: i32,
    /// How many entries are `Stage::InFlight`.
    in_flight: usize,
    /// The broker that has the batches in flight.
    sent_to: Option<i32>,
    /// The producer id and its epoch. Without them, batches get no sequences.
    identity: Option<Identity>,
    next_sequence: i32,
    /// True if the broker may expect another sequence than that of the oldest batch.
    has_gap: bool,
    /// True if the batch before the oldest was given up, but may still arrive.
    gap_may_close: bool,
    /// When the latest batch was acknowledged. An error from the broker clears it.
    acknowledged_ms: Option<MonotonicMs>,
    /// The latest reason why the partition makes no progress.
    pub(super) obstacle: Option<ClusterError>,
}

impl Queue {
    pub(super) fn new(partition: usize, settings: &ProducerSettings) -> Self {
        Self {
            partition,
            entries: VecDeque::new(),
            bytes: 0,
            batch_size: settings.first_batch_size,
            latest_size: 0,
            leader: None,
            leader_epoch: NO_PARTITION_LEADER_EPOCH,
            in_flight: 0,
            sent_to: None,
            identity: None,
            next_sequence: 0,
            has_gap: false,
            gap_may_close: false,
            acknowledged_ms: None,
            obstacle: None,
        }
    }

    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The size up to which its batches grow.
    pub(super) fn batch_size(&self) -> usize {
        self.batch_size
    }

    pub(super) fn leader(&self) -> Option<i32> {
        self.leader
    }

    /// News from an older leader epoch is ignored.
    pub(super) fn set_leader(&mut self, leader: Option<i32>, leader_epoch: i32) {
        if leader_epoch < self.leader_epoch {
            return;
        }
        if leader != self.leader {
            // A retry with the new leader need not wait for its backoff.
            self.entries
                .iter_mut()
                .for_each(|entry| entry.not_before_ms = MonotonicMs::START);
        }
        (self.leader, self.leader_epoch) = (leader, leader_epoch);
    }

    /// For a topic that was deleted and created again.
    pub(super) fn forget_leader(&mut self) {
        self.leader = None;
        self.leader_epoch = NO_PARTITION_LEADER_EPOCH;
        self.acknowledged_ms = None;
    }

    pub(super) fn has_identity(&self) -> bool {
        self.identity.is_some()
    }

    /// Begins the sequences anew. No batch may be in flight.
    pub(super) fn set_identity(&mut self, identity: Option<Identity>) {
        (self.identity, self.next_sequence) = (identity, 0);
        (self.has_gap, self.gap_may_close, self.acknowledged_ms) = (false, false, None);
        for entry in &mut self.entries {
            (entry.sequence, entry.may_be_stored, entry.may_arrive_late) = (None, false, false);
        }
    }

    /// Returns the number of bytes by which the queue has grown. The time is read only for a new batch.
    pub(super) fn append(
        &mut self,
        record: &SizedRecord<'_>,
        settings: &ProducerSettings,
        now_ms: impl FnOnce() -> MonotonicMs,
    ) -> usize {
        let added = match self.append_to_newest_batch(record) {
            Some(added) => added,
            None => self.append_to_new_batch(record, settings, now_ms),
        };
        self.latest_size = self.entries.back().map_or(0, |entry| entry.batch.size);
        self.bytes += added;
        added
    }

    /// Returns the number of bytes added, or `None` if there is no batch that takes the record.
    fn append_to_newest_batch(&mut self, record: &SizedRecord<'_>) -> Option<usize> {
        let batch = &mut self.entries.back_mut()?.batch;
        let size_before = batch.size;
        let is_appended = batch.try_append(record, self.batch_size);
        if !is_appended {
            return None;
        }
        Some(batch.size - size_before)
    }

    /// Returns the size of the new batch.
    fn append_to_new_batch(
        &mut self,
        record: &SizedRecord<'_>,
        settings: &ProducerSettings,
        now_ms: impl FnOnce() -> MonotonicMs,
    ) -> usize {
        let mut batch = Batch::new(settings);
        // After a batch that was more than half full, this one gets all its memory at once. Growing by
        // doubling would copy the records, and take up to twice their size.
        if self.latest_size > self.batch_size / 2 {
            batch.reserve(self.batch_size);
        }
        // A first record always fits.
        batch.try_append(record, self.batch_size);
        let size = batch.size;
        self.entries.push_back(Entry::new(batch, now_ms()));
        size
    }

    /// When the next batch may be sent, and its size. `None` if there is none, or if it must wait for a
    /// response or a producer id. With `lingers`, a batch that can still grow waits for `linger.ms`.
    pub(super) fn next(
        &self,
        settings: &ProducerSettings,
        now_ms: MonotonicMs,
        lingers: bool,
    ) -> Option<(MonotonicMs, usize)> {
        // The next batch is the one behind those in flight. It is not sent while an older one waits for a
        // retry.
        let entry = self.entries.get(self.in_flight)?;
        let mut earlier = self.entries.iter().take(self.in_flight);
        let is_next = entry.stage == Stage::Waiting && earlier.all(|each| each.stage == Stage::InFlight);
        let lacks_producer_id = settings.is_idempotent && self.identity.is_none();
        if !is_next || lacks_producer_id {
            return None;
        }
        if self.in_flight > 0 && !self.may_add_to_flight(settings, now_ms) {
            return None;
        }
        let is_newest = self.in_flight + 1 == self.entries.len();
        let can_grow = is_newest && entry.batch.size < self.batch_size;
        let lingered_ms = match lingers && can_grow {
            true => entry.created_ms + settings.linger_ms,
            false => MonotonicMs::START,
        };
        Some((entry.not_before_ms.max(lingered_ms), entry.batch.size))
    }

    /// True if a batch may follow those that are in flight.
    fn may_add_to_flight(&self, settings: &ProducerSettings, now_ms: MonotonicMs) -> bool {
        if self.sent_to != self.leader || self.in_flight >= settings.max_in_flight {
            return false;
        }
        if !settings.is_idempotent {
            return true;
        }
        let is_known_to_broker = self
            .acknowledged_ms
            .is_some_and(|at| now_ms - at < KNOWN_TO_BROKER_MS);
        is_known_to_broker && !self.has_gap
    }

    /// Hands out the batch that [`Self::next`] has announced. [`Self::answer`] must follow in any case.
    pub(super) fn take(&mut self) -> ClusterResult<Bytes> {
        let entry = self.entries.get_mut(self.in_flight);
        let entry = entry.ok_or(ErrorCode::UnknownServerError)?;
        (entry.stage, entry.was_first) = (Stage::InFlight, self.in_flight == 0);
        (self.in_flight, self.sent_to) = (self.in_flight + 1, self.leader);
        if self.identity.is_some() && entry.sequence.is_none() {
            entry.sequence = Some(self.next_sequence);
            self.next_sequence = increment_sequence(self.next_sequence, entry.batch.count);
        }
        let numbers = match (self.identity, entry.sequence) {
            (Some(identity), Some(sequence)) => Some((identity, sequence)),
            _ => None,
        };
        entry.batch.encode(numbers).map_err(invalid)
    }

    /// Notes the response to the oldest batch in flight, or why there is none. A missing response has the
    /// code `NetworkException`.
    pub(super) fn answer(
        &mut self,
        result: ClusterResult<()>,
        settings: &ProducerSettings,
        now_ms: MonotonicMs,
    ) {
        let Some(entry) = self.entries.iter_mut().find(|it| it.stage == Stage::InFlight) else {
            return;
        };
        self.in_flight -= 1;
        let result = match result {
            // An earlier attempt has stored the batch.
            Err(error) if error.code() == ErrorCode::DuplicateSequenceNumber => Ok(()),
            result => result,
        };
        if let Err(error) = &result {
            // A sequence error behind another batch in flight only follows from that one's failure, and says
            // nothing about this batch.
            let follows_earlier_failure = is_sequence_error(error) && !entry.was_first;
            if !follows_earlier_failure {
                // Only a sequence error proves that the broker lacks the batch.
                entry.may_be_stored |= !is_sequence_error(error);
                entry.may_arrive_late |= error.code() == ErrorCode::NetworkException;
                let backoff = Backoff::new(settings.retry_backoff_ms, settings.retry_backoff_max_ms);
                entry.not_before_ms = now_ms + backoff.delay_ms(entry.retries);
            }
        }
        entry.stage = Stage::Answered(result);
    }

    /// Treats the waiting batches as if the leader had answered each with this error.
    pub(super) fn refuse(&mut self, error: &ClusterError) {
        for entry in self.entries.iter_mut().filter(|it| it.stage == Stage::Waiting) {
            entry.stage = Stage::Answered(Err(error.clone()));
        }
    }

    /// When the oldest batch runs out of time. One in flight waits for the end of its request.
    pub(super) fn expiry_ms(&self, settings: &ProducerSettings) -> Option<MonotonicMs> {
        let oldest = self.entries.front().filter(|it| it.stage == Stage::Waiting)?;
        Some(oldest.created_ms + settings.delivery_timeout_ms)
    }

    /// Finishes the oldest batches that were acknowledged, have failed for good or have expired. It stops at
    /// one that is in flight or waits to be sent.
    pub(super) fn settle(
        &mut self,
        settings: &ProducerSettings,
        now_ms: MonotonicMs,
        outcomes: &mut Vec<Outcome>,
    ) {
        while let Some(oldest) = self.entries.front_mut().filter(|it| it.stage != Stage::InFlight) {
            // Taking the answer out leaves the batch waiting, which is what a retry needs.
            let result = match std::mem::replace(&mut oldest.stage, Stage::Waiting) {
                Stage::Answered(Ok(())) => {
                    (self.acknowledged_ms, self.has_gap, self.obstacle) = (Some(now_ms), false, None);
                    Ok(())
                }
                Stage::Answered(Err(error)) => match self.prepare_retry(error, settings) {
                    // The next round finds the batch waiting, and checks whether it has expired.
                    Ok(()) => continue,
                    Err(error) => Err(error),
                },
                // The batch was waiting already.
                _ => {
                    if now_ms < oldest.created_ms + settings.delivery_timeout_ms {
                        break;
                    }
                    Err(self.expired(settings))
                }
            };
            if let Some(outcome) = self.finish_oldest(result) {
                outcomes.push(outcome);
            }
        }
        // In a transaction, only the coordinator changes the epoch.
        if self.has_gap && settings.transactional_id.is_none() {
            self.begin_new_epoch_if_safe();
        }
    }

    fn begin_new_epoch_if_safe(&mut self) {
        let oldest_may_be_stored = self.entries.front().is_some_and(|oldest| oldest.may_be_stored);
        if self.in_flight > 0 || oldest_may_be_stored {
            return;
        }
        // Brokers keep an epoch for each partition, so this queue can bump its own. After the last epoch the
        // queue has no identity, which makes the producer ask for a new producer id.
        let bump = |Identity { id, epoch }| epoch.checked_add(1).map(|epoch| Identity { id, epoch });
        self.set_identity(self.identity.and_then(bump));
    }

    /// Gives up all batches, also those in flight. The queue must not be used afterwards.
    pub(super) fn abandon(&mut self, error: &ClusterError, outcomes: &mut Vec<Outcome>) {
        while let Some(outcome) = self.finish_oldest(Err(error.clone())) {
            outcomes.push(outcome);
        }
    }

    fn finish_oldest(&mut self, result: ClusterResult<()>) -> Option<Outcome> {
        let Entry {
            batch,
            sequence,
            may_arrive_late,
            ..
        } = self.entries.pop_front()?;
        self.bytes -= batch.size;
        self.has_gap |= result.is_err() && sequence.is_some();
        self.gap_may_close = result.is_err() && may_arrive_late;
        Some(Outcome {
            partition: self.partition,
            count: batch.count as usize,
            size: batch.size,
            result,
        })
    }

    /// Prepares to send the oldest batch again after `error`. Fails if that batch must be given up.
    fn prepare_retry(&mut self, error: ClusterError, settings: &ProducerSettings) -> ClusterResult<()> {
        self.acknowledged_ms = None;
        let Some(oldest) = self.entries.front_mut() else {
            return Err(error);
        };
        let is_too_large = matches!(
            error.code(),
            ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge
        );
        if is_too_large && oldest.batch.count > 1 {
            return self.split_oldest(settings).map_err(invalid);
        }
        let is_out_of_sequence = is_sequence_error(&error);
        if is_out_of_sequence && !oldest.was_first {
            // The failure of an earlier batch explains this one, so it costs no retry.
            return Ok(());
        }
        if is_out_of_sequence && self.gap_may_close && oldest.may_arrive_late {
            // This is batch B of the example at the top of the file.
            let message = "The broker may yet read these records from a connection that was given up.";
            return Err(ClusterError::api(error.code(), message));
        }
        if is_out_of_sequence && settings.transactional_id.is_none() {
            // The broker lacks this batch, so `settle` can begin a new epoch and send it again.
            (self.has_gap, oldest.may_be_stored) = (true, false);
        } else if !error.code().is_retriable() {
            return Err(error);
        }
        if i64::from(oldest.retries) >= settings.retries {
            return Err(error);
        }
        oldest.retries += 1;
        self.obstacle = Some(error);
        Ok(())
    }

    /// The pieces share the sequences of the batch, so that those of later batches stay valid.
    fn split_oldest(&mut self, settings: &ProducerSettings) -> Result<(), RecordError> {
        let Some(oldest) = self.entries.front() else {
            return Ok(());
        };
        let pieces = oldest.batch.split(settings)?;
        let (created_ms, sequence) = (oldest.created_ms, oldest.sequence);
        let mut records_before = oldest.batch.count;
        self.bytes -= oldest.batch.size;
        self.entries.pop_front();
        // Each piece goes to the front of the queue, so the last one goes first.
        for piece in pieces.into_iter().rev() {
            records_before -= piece.count;
            self.bytes += piece.size;
            self.entries.push_front(Entry {
                sequence: sequence.map(|first| increment_sequence(first, records_before)),
                ..Entry::new(piece, created_ms)
            });
        }
        // Batches may have been growing beyond `batch.size`. That ends once a broker finds one too large.
        self.batch_size = settings.batch_size;
        Ok(())
    }

    /// Why the oldest batch is still here, if it was begun at `time_ms` or earlier and something has failed.
    pub(super) fn obstacle_since(&self, time_ms: MonotonicMs) -> Option<ClusterError> {
        if self.entries.front()?.created_ms > time_ms {
            return None;
        }
        match self.leader {
            None => Some(ErrorCode::LeaderNotAvailable.into()),
            Some(_) => self.obstacle.clone(),
        }
    }

    fn expired(&self, settings: &ProducerSettings) -> ClusterError {
        let cause = match (self.leader, &self.obstacle) {
            (None, _) => "the partition has no leader".to_owned(),
            (Some(_), Some(error)) => error.to_string(),
            (Some(_), None) => "the leader takes records too slowly".to_owned(),
        };
        let timeout_ms = settings.delivery_timeout_ms;
        ClusterError::TimedOut(format!("delivery.timeout.ms ({timeout_ms}) has passed: {cause}"))
    }
}

fn is_sequence_error(error: &ClusterError) -> bool {
    matches!(
        error.code(),
        ErrorCode::OutOfOrderSequenceNumber | ErrorCode::UnknownProducerId
    )
}

fn invalid(error: RecordError) -> ClusterError {
    ClusterError::Invalid(error.to_string())
}

#[cfg(test)]
#[path = "queue_test.rs"]
mod queue_test;
