//! What a partition does where remote storage is concerned. A log has a `tier_policy` while its topic is
//! tiered.
//!
//! During a move between log directories, `update_mirror` repeats a change of the log in its future log.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Wake, Waker};

use super::Partition;
use super::read::{PartitionRead, ReadLimits, offsets_of};
use crate::tiering::RemoteFetch;
use crate::waiting::purgatory::WaitList;
use crate::{FetchParams, OffsetResult, OffsetSpec, ReplicaError};
use kavka_log::{
    FILLER_SKIPS_MAX, FetchDataInfo, FetchIsolation, LocalBeginning, LogError, UnifiedLog, hide_fillers,
};
use kavka_metadata::partition::PartitionRegistration;
use kavka_telemetry::warn;

const FRUITLESS_JOINS_MAX: u32 = 3;

/// Wakes the fetches of followers when a download has ended. A `WaitList` itself wakes only consumers.
struct FollowersWaker(Arc<WaitList>);

impl Wake for FollowersWaker {
    fn wake(self: Arc<Self>) {
        self.0.wake_followers();
    }
}

/// Reads again behind leading fillers, if the consumer cannot pass them.
fn read_past_fillers(
    params: &FetchParams,
    offset: i64,
    read_at: impl Fn(i64) -> Option<PartitionRead>,
) -> Option<PartitionRead> {
    let (mut read, mut skips) = (read_at(offset)?, 0..FILLER_SKIPS_MAX);
    while params.hides_fillers
        && skips.next().is_some()
        && let Some(behind_fillers) = hide_fillers(&mut read.data.records)
    {
        read = read_at(behind_fillers)?;
    }
    Some(read)
}

impl Partition {
    /// Answers a fetch that the log has refused, if only remote storage has its offset.
    pub(super) fn fetch_remote(
        &self,
        log: &UnifiedLog,
        params: &FetchParams,
        offset: i64,
        limits: ReadLimits,
        waker: Option<&Waker>,
    ) -> Option<PartitionRead> {
        let tiering = self.context.tiering.get()?;
        if !(log.log_start_offset()..log.local_log_start_offset()).contains(&offset) {
            return None;
        }
        // The handler of Fetch tells a follower where its offset is, and a consumer to try again.
        if params.is_from_follower() {
            let mut read = PartitionRead::urgent(offsets_of(log));
            read.data.error = Some(self.offset_not_available());
            return Some(read);
        }
        let own_waker = Waker::from(self.waiters.clone());
        let waker = waker.unwrap_or(&own_waker);
        let read_at = |offset| {
            let fetched = tiering.fetch((self.id.key(), log), offset, params.isolation, limits, waker);
            Some(self.read_of_remote(log, params, fetched))
        };
        read_past_fillers(params, offset, read_at)
    }

    /// Answers a fetch from remote storage if damage spoils `found`, which the disk has given for `offset`.
    /// Returns `None` if `found` stands.
    #[inline]
    pub(super) fn fetch_damaged(
        &self,
        log: &UnifiedLog,
        params: &FetchParams,
        offset: i64,
        found: &Result<FetchDataInfo, LogError>,
        limits: ReadLimits,
        waker: Option<&Waker>,
    ) -> Option<PartitionRead> {
        // A read skips a gap without an error. And any damage may have taken the marker that aborts earlier
        // records, so it spoils committed reads of those.
        let spoils = |damage: &Range<i64>| {
            let is_affected = damage.start <= offset || params.isolation == FetchIsolation::TxnCommitted;
            is_affected && offset < log.visible_end(params.isolation)
        };
        let damage = match found {
            Ok(_) => Some(log.damage_from(offset).filter(spoils)?),
            Err(LogError::CorruptRecord { .. }) => None,
            Err(_) => return None,
        };
        let (tiering, part) = (self.context.tiering.get()?, (self.id.key(), log));
        let own_waker = match params.isolation {
            FetchIsolation::LogEnd => Waker::from(Arc::new(FollowersWaker(self.waiters.clone()))),
            _ => Waker::from(self.waiters.clone()),
        };
        let waker = waker.unwrap_or(&own_waker);
        let read_at = |offset| {
            let fetched =
                tiering.fetch_damaged(part, offset, damage.clone(), params.isolation, limits, waker)?;
            Some(self.read_of_remote(log, params, fetched))
        };
        let mut read = read_past_fillers(params, offset, read_at)?;
        // A follower would take the error for an order to begin behind the store's records. Without it, the
        // follower asks again.
        if params.is_from_follower() {
            read.data.error = None;
        }
        Some(read)
    }

    fn read_of_remote(&self, log: &UnifiedLog, params: &FetchParams, fetched: RemoteFetch) -> PartitionRead {
        // An urgent read ends the fetch at once, without waiting for `min_bytes`.
        let mut read = PartitionRead::urgent(offsets_of(log));
        match fetched {
            RemoteFetch::Records(slice, aborted) => {
                (read.data.records, read.data.aborted_transactions) = (vec![slice], aborted);
                return read;
            }
            RemoteFetch::Nothing => {}
            RemoteFetch::Downloading => read.is_downloading = true,
            RemoteFetch::Failed | RemoteFetch::Lost => read.data.error = Some(self.offset_not_available()),
        }
        // Even a failure lets the fetch wait, or a dead store would make its consumers spin.
        read.is_urgent = false;
        read.data.aborted_transactions = (params.isolation == FetchIsolation::TxnCommitted).then(Vec::new);
        read
    }

    pub(super) fn offset_not_available(&self) -> ReplicaError {
        ReplicaError::OffsetNotAvailable {
            partition: self.topic_partition().to_string(),
        }
    }

    /// The last offset in remote storage, or the first that waits for its copy. As in Kafka, it is -1 if
    /// there is none or the topic is not tiered.
    pub(super) fn tiered_offset(&self, log: &UnifiedLog, spec: OffsetSpec) -> Result<i64, ReplicaError> {
        let (Some(tiering), Some(_)) = (self.context.tiering.get(), log.tier_policy()) else {
            return Ok(-1);
        };
        // Until the catalog is known, the answer is an error. Then `remote_end` is the offset after the last
        // remote record, or `None` if there is no such record.
        let remote_end = tiering
            .remote_end(self.id.key(), log)
            .ok_or_else(|| self.offset_not_available())?;
        if matches!(spec, OffsetSpec::LatestTiered) {
            return Ok(remote_end.map_or(-1, |end| end - 1));
        }
        let start = log.log_start_offset();
        Ok(match remote_end {
            Some(end) => end.max(start),
            None if start == log.local_log_start_offset() => start,
            // The log begins below its local segments, but the catalog shows none of those records.
            None => -1,
        })
    }

    /// Turns `offset`, the first that waits for its copy, into the answer that another broker acts on:
    /// - A follower skips the records below it. So it is capped at the end of what remote storage has.
    /// - A leader that switches tiering off takes -1 for a promise that this replica no longer deletes local
    ///   segments that were copied. So a log that is still tiered answers with an error in place of -1.
    pub(super) fn pending_upload_for_broker(
        &self,
        log: &UnifiedLog,
        offset: i64,
    ) -> Result<i64, ReplicaError> {
        if offset < 0 && (log.tier_policy().is_some() || log.tiered_since().is_some()) {
            return Err(self.offset_not_available());
        }
        let stored_end = log.tiered_end().max(log.local_log_start_offset());
        Ok(offset.min(stored_end))
    }

    /// Notes whether another replica has records that neither this one nor remote storage has. If so, this
    /// one counts as damaged: the next periodic check makes it give up any leadership, and fetch its log
    /// anew.
    pub(crate) fn set_lacks_records(&self, log: &UnifiedLog, lacks: bool) {
        let has_changed = log.set_lacks_records(lacks);
        if has_changed && lacks {
            warn!(
                "{}: another replica has records on its disk that neither this one nor remote storage has",
                self.topic_partition()
            );
            self.list_for_check();
        }
    }

    /// True if this replica is to lead alone with a log that no leader has checked since the start, and that
    /// is empty or may have lost its end. Remote storage may then have the records at its next offsets. A log
    /// counts as checked once this replica has led, or a leader has accepted its fetch (`matched_epoch`).
    pub(super) fn must_ask_store(&self, registration: &PartitionRegistration) -> bool {
        let (log, node_id) = (self.log(), self.context.node_id);
        let is_alone = registration.leader == node_id && registration.isr == [node_id];
        let may_be_short = log.log_start_offset() == log.log_end_offset() || !log.has_survived_whole();
        // In epoch 0 the partition has had no earlier leader epoch, in which records could have been copied.
        let is_later_epoch = registration.leader_epoch > 0;
        let is_at_risk = is_alone && is_later_epoch && may_be_short;
        let is_checked =
            || self.has_led.load(Ordering::Relaxed) || self.updating.lock().matched_epoch.is_some();
        let has_catalog = || {
            self.context
                .tiering
                .get()
                .is_some_and(|tiering| tiering.has_catalog())
        };
        let store_may_have_records = || log.tier_policy().is_some() && has_catalog();
        is_at_risk && !is_checked() && store_may_have_records()
    }

    /// True while this replica of a tiered topic has records and is due to lead, but has not led since the
    /// start. Its log may have lost its end, and is yet to be compared with remote storage.
    pub(crate) fn has_yet_to_ask_store(&self) -> bool {
        let (log, last_leader) = (self.log(), self.state().registration().last_leader());
        let is_next_leader = last_leader == Some(self.context.node_id) || self.waits_for_store();
        let has_records = log.log_start_offset() < log.log_end_offset();
        is_next_leader && has_records && !self.has_led.load(Ordering::Relaxed) && log.tier_policy().is_some()
    }

    /// True while this replica's leadership is put off because `must_ask_store` held. The wait ends in
    /// `lead_after_remote_storage`, or when newer metadata gives the replica a role.
    pub(crate) fn waits_for_store(&self) -> bool {
        self.awaited_leadership.lock().is_some() && self.stopped.get().is_none()
    }

    /// Takes the leadership that has waited for remote storage, if it still waits. `beginning` is the point
    /// at which a log goes on behind the remote records. A log that ends below it is emptied and begins
    /// there.
    pub(crate) fn lead_after_remote_storage(
        &self,
        beginning: Option<&LocalBeginning>,
    ) -> Result<(), LogError> {
        let _role = self.lock_role();
        let awaited = self.awaited_leadership.lock().clone();
        let (Some(registration), None) = (awaited, self.stopped.get()) else {
            return Ok(());
        };
        self.list_for_check();
        let (log, end_offset) = (self.log(), self.log().log_end_offset());
        if let Some(beginning) = beginning.filter(|beginning| beginning.offset > end_offset) {
            warn!(
                "{}: the log ends at offset {end_offset}, but remote storage has records up to offset {}. They \
                 are served, and new records follow them. Later records that were not copied are lost.",
                self.topic_partition(),
                beginning.offset - 1
            );
            log.begin_anew(beginning)?;
            self.update_mirror()?;
        }
        self.take_role(&registration)
    }

    /// Completes a search by time whose result on disk is `local`. A match in remote storage comes earlier in
    /// the log, so it replaces `local`.
    pub(crate) async fn search_remote(
        &self,
        spec: OffsetSpec,
        isolation: Option<FetchIsolation>,
        local: Option<OffsetResult>,
    ) -> Result<Option<OffsetResult>, ReplicaError> {
        let Some(tiering) = self.context.tiering.get() else {
            return Ok(local);
        };
        let log = self.log();
        let searched = tiering.search((self.id.key(), &log), spec, local).await;
        let earlier_record = searched.ok_or_else(|| self.offset_not_available())?;
        let Some(found) = earlier_record else {
            return Ok(local);
        };
        let is_visible =
            isolation != Some(FetchIsolation::TxnCommitted) || found.offset < log.last_stable_offset();
        Ok(is_visible.then_some(OffsetResult {
            timestamp: found.timestamp,
            offset: found.offset,
            leader_epoch: found.leader_epoch,
        }))
    }

    /// Does nothing unless this broker still leads in that epoch, and the log's settings still ask for it.
    pub(crate) fn raise_log_start(
        &self,
        leader_epoch: i32,
        offset: i64,
        is_wanted: impl FnOnce(&UnifiedLog) -> bool,
    ) -> Result<(), LogError> {
        let _role = self.role.read();
        if self.leader_state_in_epoch(Some(leader_epoch)).is_err() || !is_wanted(&self.log()) {
            return Ok(());
        }
        let has_risen = self.log().maybe_increment_log_start_offset(offset)?;
        if has_risen {
            self.waiters.wake_followers();
        }
        Ok(())
    }

    /// Asks for this follower, which lies below its leader's log start, to begin behind the remote records,
    /// if the settings say so. After a few fruitless attempts it copies the leader's whole log instead, so
    /// that a store that is down does not keep it out of the ISR.
    pub(super) fn asks_to_skip_tiered(&self) -> bool {
        let (Some(tiering), log) = (self.context.tiering.get(), self.log()) else {
            return false;
        };
        let may_try = self.fruitless_joins.load(Ordering::Relaxed) < FRUITLESS_JOINS_MAX;
        let asks = may_try && log.tier_policy().is_some() && tiering.skips_tiered(&log);
        if asks {
            tiering.on_follower_behind(self.id.key());
        }
        asks
    }

    /// Empties a follower's log that ends below `beginning`, so that it goes on behind the remote records.
    /// `beginning` lies within the log of the leader of `leader_epoch`, which has committed all before it.
    pub(crate) fn begin_after_remote_storage(
        &self,
        leader_epoch: i32,
        beginning: &LocalBeginning,
    ) -> Result<(), ReplicaError> {
        let (_role, following) = (self.role.read(), self.updating.lock());
        let is_leader = self.state_in_epoch(leader_epoch)?.is_leader();
        // This is the log that gets the fetched records: the current one, or one that is to replace it.
        let log = self.growing_log(&following);
        if is_leader || self.stopped.get().is_some() || log.log_end_offset() >= beginning.offset {
            return Ok(());
        }
        log.begin_anew(beginning)?;
        self.update_mirror()?;
        self.waiters.on_state_change();
        Ok(())
    }
}
