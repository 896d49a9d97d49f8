//! Reads one partition for a Fetch. A follower's fetch also tells the leader how far that follower is.
//!
//! That fetch may also confirm a round of confirmation (`confirmation.rs`).

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Waker;

use parking_lot::MutexGuard;

use super::Partition;
use crate::isr::replica_state::{PartitionState, UNKNOWN_BROKER_EPOCH};
use crate::sessions::idle_fetches::{IdleFetchesGuard, LastRequestTime};
use crate::{DivergingEpoch, FetchParams, FetchPartition, FetchPartitionData, ReplicaError};
use kavka_io::no_wait;
use kavka_log::{FetchDataInfo, FetchIsolation, LogError, LogOffsetMetadata, UnifiedLog};

/// How much room the response has left for a partition.
#[derive(Debug, Clone, Copy)]
pub struct ReadLimits {
    pub max_bytes: usize,
    /// The first batch is returned whole even if it is larger than `max_bytes`.
    pub min_one_batch: bool,
}

impl ReadLimits {
    const NOTHING: Self = Self {
        max_bytes: 0,
        min_one_batch: false,
    };
}

pub struct PartitionRead {
    pub data: FetchPartitionData,
    /// The fetch must not wait for more bytes.
    pub is_urgent: bool,
    /// The log has no records for this fetcher. False if they only did not fit into the response.
    pub is_at_end: bool,
    /// The records are on their way from remote storage.
    pub is_downloading: bool,
}

#[derive(Clone, Copy)]
pub(super) enum ReadMode<'a> {
    /// The read may wait for the disk. The end of a download from remote storage wakes the waker, if any.
    Waiting(Option<&'a Waker>),
    Cached,
    /// The read finds no records, although the log has the offset.
    Skipping,
}

impl<'a> ReadMode<'a> {
    /// Returns `None` if `read` would have to wait, and may not.
    #[inline]
    fn find(
        self,
        offset: i64,
        read: impl FnOnce() -> Result<FetchDataInfo, LogError>,
    ) -> Option<Result<FetchDataInfo, LogError>> {
        match self {
            Self::Waiting(_) => Some(read()),
            Self::Cached => no_wait::attempt(read),
            Self::Skipping => Some(Ok(FetchDataInfo::empty(LogOffsetMetadata::offset_only(offset)))),
        }
    }

    fn waker(self) -> Option<&'a Waker> {
        match self {
            Self::Waiting(waker) => waker,
            Self::Cached | Self::Skipping => None,
        }
    }
}

impl Partition {
    /// A fetch that has waited reads again with `is_first_read` false. The follower's position was noted at
    /// the first read, and is not noted again.
    ///
    /// If records must first be downloaded from remote storage, the end of the download wakes `waker`.
    /// Without a `waker`, it wakes the fetches that wait for this partition.
    pub fn fetch_records(
        &self,
        params: &FetchParams,
        request: &FetchPartition,
        limits: ReadLimits,
        is_first_read: bool,
        waker: Option<&Waker>,
    ) -> Result<PartitionRead, ReplicaError> {
        let read = self.fetch_in_mode(params, request, limits, is_first_read, ReadMode::Waiting(waker))?;
        // A read that may wait always has a result.
        read.ok_or(ReplicaError::RequestTimedOut)
    }

    /// Returns `None` if the read would have to wait, and may not. It has then noted nothing of the fetch.
    pub(super) fn fetch_in_mode(
        &self,
        params: &FetchParams,
        request: &FetchPartition,
        limits: ReadLimits,
        is_first_read: bool,
        mode: ReadMode<'_>,
    ) -> Result<Option<PartitionRead>, ReplicaError> {
        let role = match mode {
            ReadMode::Waiting(_) => Some(self.role.read()),
            ReadMode::Cached | ReadMode::Skipping => self.role.try_read(),
        };
        if role.is_none() {
            return Ok(None);
        }
        let log = self.log.load();
        let read = match params.is_from_follower() {
            true => self.fetch_for_follower(&log, params, request, limits, is_first_read, mode),
            false => self.fetch_for_consumer(&log, params, request, limits, mode),
        };
        match read {
            // The offset may lie below the local log, and in remote storage.
            Err(error @ ReplicaError::Log(LogError::OffsetOutOfRange { .. })) => self
                .fetch_remote(&log, params, request.fetch_offset, limits, mode.waker())
                .map(Some)
                .ok_or(error),
            read => read,
        }
    }

    fn fetch_for_consumer(
        &self,
        log: &UnifiedLog,
        params: &FetchParams,
        request: &FetchPartition,
        limits: ReadLimits,
        mode: ReadMode<'_>,
    ) -> Result<Option<PartitionRead>, ReplicaError> {
        let state = self.state_for_fetch(params, request)?;
        let preferred = self.preferred_read_replica(&state, params, request);
        drop(state);

        let mut data = offsets_of(log);
        match preferred {
            Some(replica_id) => data.preferred_read_replica = replica_id,
            None => data.diverging_epoch = self.diverging_epoch(log, request)?,
        }
        if preferred.is_some() || data.diverging_epoch.is_some() {
            return Ok(Some(PartitionRead::urgent(data)));
        }
        let (offset, isolation) = (request.fetch_offset, params.isolation);
        let read = || match params.hides_fillers {
            true => log.read_without_fillers(offset, limits.max_bytes, isolation, limits.min_one_batch),
            false => log.read(offset, limits.max_bytes, isolation, limits.min_one_batch),
        };
        let Some(found) = mode.find(offset, read) else {
            return Ok(None);
        };
        if let Some(read) = self.fetch_damaged(log, params, offset, &found, limits, mode.waker()) {
            return Ok(Some(read));
        }
        let found = found.map_err(|error| self.on_failed_read(log, error))?;
        self.check_lacks_nothing_at(log, offset)?;
        // The records may have been committed since the offsets were taken, and the consumer's lag would then
        // be negative. An empty answer keeps the earlier offsets, or it would look like a gap in the log.
        if !found.slices.is_empty() {
            data.last_stable_offset = log.last_stable_offset();
            data.high_watermark = log.high_watermark();
        }
        Ok(Some(PartitionRead::of(log, data, found, isolation, limits)))
    }

    /// A consumer that names its rack stays with the follower to which it was sent for five minutes, unless
    /// it gets an error. So a follower that gets no new records, or is in maintenance, must give it one.
    #[inline]
    fn state_for_fetch(
        &self,
        params: &FetchParams,
        request: &FetchPartition,
    ) -> Result<MutexGuard<'_, PartitionState>, ReplicaError> {
        let needs_leader = params.is_from_follower() || !params.allow_follower;
        let state = self.checked_state(request.current_leader_epoch, needs_leader)?;
        let is_consumer = params.replica_id == FetchParams::ORDINARY_CONSUMER_ID;
        if !state.is_leader() && is_consumer && (self.has_dropped_out(&state) || self.is_in_maintenance()) {
            return Err(self.not_leader());
        }
        Ok(state)
    }

    fn is_in_maintenance(&self) -> bool {
        self.context
            .metadata
            .load()
            .configs
            .in_maintenance()
            .contains(&self.context.node_id)
    }

    /// On a full disk, a replica outside the ISR has nothing to withdraw from, and one within it may be
    /// unable to store the metadata that confirms its withdrawal.
    fn has_dropped_out(&self, state: &PartitionState) -> bool {
        let node_id = self.context.node_id;
        let is_in_isr = state.isr().contains(&node_id);
        let is_full = self.log.load().is_directory_full();
        state.is_withdrawn(node_id)
            || (!is_in_isr && (is_full || self.context.config.has_follower_reads))
            || (is_full && self.handover.lock().wants_to_be_withdrawn())
    }

    fn preferred_read_replica(
        &self,
        state: &PartitionState,
        params: &FetchParams,
        request: &FetchPartition,
    ) -> Option<i32> {
        let may_redirect = self.context.config.has_follower_reads && !params.is_from_follower();
        if !may_redirect {
            return None;
        }
        let rack = params.rack.as_deref()?;
        state.preferred_read_replica(rack, request.fetch_offset, &self.context.metadata.load())
    }

    fn fetch_for_follower(
        &self,
        log: &UnifiedLog,
        params: &FetchParams,
        request: &FetchPartition,
        limits: ReadLimits,
        is_first_read: bool,
        mode: ReadMode<'_>,
    ) -> Result<Option<PartitionRead>, ReplicaError> {
        let is_in_sync = self.check_is_follower(params.replica_id, request)?;
        if let diverging_epoch @ Some(_) = self.diverging_epoch(log, request)? {
            return Ok(Some(PartitionRead::urgent(FetchPartitionData {
                diverging_epoch,
                ..offsets_of(log)
            })));
        }
        let is_held_back = !is_in_sync && self.holds_back(params, request);
        let gets_nothing = is_held_back || matches!(mode, ReadMode::Skipping);
        let limits = if gets_nothing { ReadLimits::NOTHING } else { limits };
        // Taken before the read, so that a concurrent append does not make the follower look slow.
        let leader_end_offset = log.log_end_offset();
        let offset = request.fetch_offset;
        let read = || log.read(offset, limits.max_bytes, params.isolation, limits.min_one_batch);
        let Some(found) = mode.find(offset, read) else {
            return Ok(None);
        };
        // Such a fetch is not recorded: at a gap, the disk would place the follower behind that gap already.
        if let Some(read) = self.fetch_damaged(log, params, request.fetch_offset, &found, limits, None) {
            return Ok(Some(read));
        }
        let found = found.map_err(|error| self.on_failed_read(log, error))?;
        self.check_lacks_nothing_at(log, offset)?;
        if is_first_read {
            let is_stuck = self.record_follower_fetch(params, request, &found, leader_end_offset)?;
            // A follower that keeps asking for the same records may be refusing them as damaged.
            if is_stuck {
                log.end_trust_from(offset);
            }
        }
        let mut read = PartitionRead::of(log, offsets_of(log), found, params.isolation, limits);
        let has_urgent_news = self.record_answer(params.replica_id, &read.data);
        // A follower that is held back gets no records, so older segments are no reason to answer it at once.
        read.is_urgent = has_urgent_news || (read.is_urgent && !is_held_back);
        Ok(Some(read))
    }

    /// The leader throttle holds back no follower for which the high watermark waits, because the producers
    /// would wait with it.
    fn holds_back(&self, params: &FetchParams, request: &FetchPartition) -> bool {
        if !self.is_throttled_as_leader.load(Ordering::Relaxed) {
            return false;
        }
        let (throttle, now_ms) = (&self.context.leader_throttle, self.context.now_ms());
        let is_awaited = (self.state()).is_awaited(params.replica_id, request.fetch_offset, now_ms);
        !is_awaited && throttle.lock().holds_back_fetch(now_ms, params.max_wait_ms)
    }

    /// Returns whether the follower is in the ISR.
    fn check_is_follower(&self, replica_id: i32, request: &FetchPartition) -> Result<bool, ReplicaError> {
        let state = self.leader_state_in_epoch(request.current_leader_epoch)?;
        match (state.follower(replica_id), request.current_leader_epoch) {
            (Some(_), _) => Ok(state.isr().contains(&replica_id)),
            // It may have heard of a reassignment before this broker, so it should try again.
            (None, Some(requested)) => Err(ReplicaError::UnknownLeaderEpoch {
                requested,
                current: state.leader_epoch(),
            }),
            (None, None) => Err(self.not_leader()),
        }
    }

    /// Notes the follower's position, proposes it for the ISR if it has caught up, and wakes whoever waits
    /// for that. Returns true if the follower keeps asking for the same records.
    fn record_follower_fetch(
        &self,
        params: &FetchParams,
        request: &FetchPartition,
        found: &FetchDataInfo,
        leader_end_offset: i64,
    ) -> Result<bool, ReplicaError> {
        let (image, position) = (self.context.metadata.load(), found.fetch_offset_metadata);
        let mut state = self.state();
        let Some(follower) = state.follower_mut(params.replica_id) else {
            return Ok(false);
        };
        let newest_epoch = image
            .cluster
            .broker_epoch(params.replica_id)
            .max(Some(follower.broker_epoch));
        if params.replica_epoch != UNKNOWN_BROKER_EPOCH && Some(params.replica_epoch) < newest_epoch {
            // The broker has restarted since it sent this fetch, and it may have lost records (KIP-903).
            return Err(self.not_leader());
        }
        let has_moved = follower.log_end.message_offset != position.message_offset;
        let starts_later = follower.log_start_offset < request.log_start_offset;
        let has_new_offsets = has_moved || follower.log_start_offset != request.log_start_offset;
        // With reads from followers, a follower's offsets decide whether consumers are sent to it.
        let affects_consumers = self.context.config.has_follower_reads && has_new_offsets;
        // The follower's session does not read an idle partition. So a read of an idle one may
        // be a late, old fetch, which sets the follower's position back, say from 100 to 90. The session must
        // then read the partition again, which notes 100 anew. `on_minor_change` below makes it do so.
        let others_must_read_again = follower.is_idle() || affects_consumers;
        follower.broker_epoch = params.replica_epoch;
        follower.log_start_offset = request.log_start_offset;
        follower.record_fetch(position, leader_end_offset, self.context.now_ms());
        // This fetch follows the last answer to the follower, so it confirms the round of that answer.
        let confirms = follower.confirmed_round < follower.answered_round;
        follower.confirmed_round = follower.answered_round;
        let gets_records = found.size_in_bytes() > 0 && !found.first_entry_incomplete;
        let mut is_stuck = false;
        if gets_records {
            is_stuck = follower.record_delivery();
        }
        let high_watermark = self.log.load().high_watermark();
        if self.may_propose(&state)
            && let Some(proposal) = state.propose_expansion(params.replica_id, high_watermark, &image.cluster)
        {
            self.context.submit_proposal(self.id.key(), proposal);
        }
        drop(state);

        // The periodic check, which shrinks the ISR, looks only at listed partitions.
        if has_moved {
            self.list_for_check();
        }
        if others_must_read_again {
            self.waiters.on_minor_change();
        }
        if confirms {
            self.confirmation_changed.notify_waiters();
        }
        if starts_later {
            self.announce_low_watermark();
        }
        // The high watermark may also have waited for another follower that no longer counts.
        if has_moved || high_watermark < position.message_offset {
            self.raise_and_announce_high_watermark();
        }
        Ok(is_stuck)
    }

    /// Notes what the follower is told, and returns true if that is news which must not wait. There are three
    /// kinds: a new round, which the follower's next fetch is to confirm; a new log start offset, for which a
    /// DeleteRecords request waits; and a new high watermark, for which consumers of the follower wait.
    fn record_answer(&self, replica_id: i32, data: &FetchPartitionData) -> bool {
        let mut state = self.state();
        let round = state.confirmation_round();
        let Some(follower) = state.follower_mut(replica_id) else {
            return false;
        };
        let has_news = follower.answered_round < round
            || follower.sent_log_start_offset < data.log_start_offset
            || (follower.sent_high_watermark < data.high_watermark && self.context.config.has_follower_reads);
        follower.answered_round = round;
        follower.sent_log_start_offset = data.log_start_offset;
        follower.sent_high_watermark = data.high_watermark;
        has_news
    }

    /// The last epoch that the fetcher's log shares with this one, if the fetcher has records beyond its end.
    fn diverging_epoch(
        &self,
        log: &UnifiedLog,
        request: &FetchPartition,
    ) -> Result<Option<DivergingEpoch>, ReplicaError> {
        let Some(last_fetched_epoch) = request.last_fetched_epoch else {
            return Ok(None);
        };
        match log.end_offset_for_epoch(last_fetched_epoch) {
            // An unknown epoch, or an offset below the log start, counts as out of range.
            Some((epoch @ 0.., end_offset @ 0..)) if request.fetch_offset >= log.log_start_offset() => {
                let diverges = epoch < last_fetched_epoch || end_offset < request.fetch_offset;
                Ok(diverges.then_some(DivergingEpoch { epoch, end_offset }))
            }
            _ => Err(self.out_of_range(request.fetch_offset)),
        }
    }

    /// True unless a read would only repeat `told`, the last answer: no records, no error and the same
    /// offsets. This touches no file.
    pub(crate) fn has_news(
        &self,
        params: &FetchParams,
        request: &FetchPartition,
        told: &FetchPartitionData,
    ) -> bool {
        let is_served_here = self
            .state_for_fetch(params, request)
            .is_ok_and(|state| self.preferred_read_replica(&state, params, request).is_none());
        let log = self.log.load();
        let visible_end = log.visible_end(params.isolation);
        if !is_served_here || self.stopped.get().is_some() {
            return true;
        }
        let has_same_offsets =
            (told.high_watermark, told.log_start_offset) == (log.high_watermark(), log.log_start_offset());
        // Below this range there are records to read, and above it the offset is out of range.
        let is_at_end = (visible_end..=log.log_end_offset()).contains(&request.fetch_offset);
        let agrees_with_log = || matches!(self.diverging_epoch(&log, request), Ok(None));
        let is_same_answer = has_same_offsets && is_at_end && agrees_with_log();
        !is_same_answer
    }

    /// Lets each request of `session` count as this fetch, without a read. Returns `None` unless a read would
    /// only note the time: the follower is in sync, has no round to confirm, and is known to be where it
    /// says.
    pub(crate) fn begin_idle_fetches(
        &self,
        params: &FetchParams,
        request: &FetchPartition,
        session: &Arc<LastRequestTime>,
    ) -> Option<IdleFetchesGuard> {
        let mut state = self.leader_state_in_epoch(request.current_leader_epoch).ok()?;
        let (is_in_sync, round) = (
            state.isr().contains(&params.replica_id),
            state.confirmation_round(),
        );
        let follower = state.follower_mut(params.replica_id)?;
        let is_known = follower.broker_epoch == params.replica_epoch
            && follower.log_start_offset == request.log_start_offset
            && follower.log_end.message_offset == request.fetch_offset;
        match is_in_sync && is_known && follower.confirmed_round == round {
            true => follower.begin_idle_fetches(session),
            false => None,
        }
    }

    /// Counts bytes that are sent to a consumer.
    pub fn record_bytes_out(&self, bytes: usize) {
        for traffic in self.traffic() {
            traffic.bytes_out.add(bytes);
        }
    }

    /// Counts the bytes of a response for the metrics and the throttle.
    pub(crate) fn record_sent_bytes(&self, params: &FetchParams, bytes: usize) {
        let context = &self.context;
        if !params.is_from_follower() {
            return self.record_bytes_out(bytes);
        }
        context.counters.traffic.own().replication_bytes_out.add(bytes);
        if self.is_throttled_as_leader.load(Ordering::Relaxed) {
            context.leader_throttle.lock().record(context.now_ms(), bytes);
        }
    }
}

pub(super) fn offsets_of(log: &UnifiedLog) -> FetchPartitionData {
    FetchPartitionData {
        error: None,
        last_stable_offset: log.last_stable_offset(),
        high_watermark: log.high_watermark(),
        log_start_offset: log.log_start_offset(),
        aborted_transactions: None,
        diverging_epoch: None,
        preferred_read_replica: -1,
        records: Vec::new(),
    }
}

impl PartitionRead {
    pub(super) fn urgent(data: FetchPartitionData) -> Self {
        Self {
            data,
            is_urgent: true,
            is_at_end: false,
            is_downloading: false,
        }
    }

    fn of(
        log: &UnifiedLog,
        mut data: FetchPartitionData,
        found: FetchDataInfo,
        isolation: FetchIsolation,
        limits: ReadLimits,
    ) -> Self {
        let start = found.fetch_offset_metadata;
        let end = match isolation {
            FetchIsolation::LogEnd => log.log_end_offset_metadata(),
            FetchIsolation::HighWatermark => log.high_watermark_metadata(),
            FetchIsolation::TxnCommitted => log.last_stable_offset_metadata(),
        };
        // A read stays within one segment, so waiting adds nothing to a read from an older one.
        let are_segments_known = !start.is_offset_only() && !end.is_offset_only();
        let is_urgent =
            start.message_offset < end.message_offset && are_segments_known && start.on_older_segment(&end);
        let is_at_end = found.size_in_bytes() == 0 && limits.max_bytes > 0 && !found.first_entry_incomplete;
        data.aborted_transactions = found.aborted_transactions;
        // A part of a batch is of no use to the fetcher.
        if !found.first_entry_incomplete {
            data.records = found.slices;
        }
        Self {
            data,
            is_urgent,
            is_at_end,
            is_downloading: false,
        }
    }
}

#[cfg(test)]
mod read_test {
    use super::*;
    use crate::test_brokers::Brokers;
    use crate::test_support::{consumer, fetch_from};

    #[test]
    fn consumer_gets_no_record_beyond_the_offsets_of_its_answer() {
        const RECORDS: i64 = 3000;
        let brokers = Brokers::with_isr(&[1]);
        let (node, partition) = (brokers.node(1), brokers.partition(1));
        let limits = ReadLimits {
            max_bytes: 1,
            min_one_batch: true,
        };
        std::thread::scope(|scope| {
            let producer = scope.spawn(|| {
                for _ in 0..RECORDS {
                    node.fill("t", b"value");
                }
            });
            let (params, mut request) = (consumer(0, 1), fetch_from("t", 0).1);
            while !producer.is_finished() {
                let data = partition
                    .fetch_records(&params, &request, limits, true, None)
                    .unwrap()
                    .data;
                request.fetch_offset += data.records.len() as i64;
                assert!(request.fetch_offset <= data.high_watermark.min(data.last_stable_offset));
            }
        });
    }
}
