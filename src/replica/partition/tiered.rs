//! What a partition does where remote storage is concerned.

use std::task::Waker;

use super::Partition;
use super::read::{PartitionRead, ReadLimits, offsets_of};
use crate::log::{LocalBeginning, LogError, UnifiedLog};
use crate::replica::tiering::RemoteFetch;
use crate::replica::{FetchIsolation, FetchParams, OffsetResult, OffsetSpec, ReplicaError};

impl Partition {
    /// Answers a fetch that the log has refused, if only remote storage has its offset.
    pub(super) fn fetch_remote(
        &self,
        log: &UnifiedLog,
        (params, offset): (&FetchParams, i64),
        limits: ReadLimits,
        waker: Option<&Waker>,
    ) -> Option<PartitionRead> {
        let tiering = self.context.tiering.get()?;
        if !(log.log_start_offset()..log.local_log_start_offset()).contains(&offset) {
            return None;
        }
        let mut read = PartitionRead::urgent(offsets_of(log));
        // The handler of Fetch tells a follower where its offset is, and a consumer to try again.
        if params.is_from_follower() {
            read.data.error = Some(self.offset_not_available());
            return Some(read);
        }
        let own_waker = Waker::from(self.waiters.clone());
        match tiering.fetch(
            (self.id.key(), log),
            offset,
            params.isolation,
            limits,
            waker.unwrap_or(&own_waker),
        ) {
            RemoteFetch::Records(slice, aborted) => {
                (read.data.records, read.data.aborted_transactions) = (vec![slice], aborted);
                return Some(read);
            }
            RemoteFetch::Nothing => {}
            RemoteFetch::Downloading => read.is_downloading = true,
            RemoteFetch::Failed => read.data.error = Some(self.offset_not_available()),
        }
        // Even a failure lets the fetch wait, or a dead store would make its consumers spin.
        read.is_urgent = false;
        read.data.aborted_transactions = (params.isolation == FetchIsolation::TxnCommitted).then(Vec::new);
        Some(read)
    }

    pub(super) fn offset_not_available(&self) -> ReplicaError {
        ReplicaError::OffsetNotAvailable {
            partition: self.topic_partition().to_string(),
        }
    }

    /// The last offset in remote storage, or the first that waits for its copy. As in Kafka, it is -1 if
    /// there is none or the topic is not tiered.
    pub(super) fn tiered_offset(&self, log: &UnifiedLog, spec: OffsetSpec) -> Result<i64, ReplicaError> {
        let Some(tiering) = self.context.tiering.get().filter(|_| log.tier_policy().is_some()) else {
            return Ok(-1);
        };
        let end = tiering
            .remote_end(self.id.key(), log)
            .ok_or_else(|| self.offset_not_available())?;
        let start = log.log_start_offset();
        Ok(match (spec, end) {
            (OffsetSpec::LatestTiered, end) => end.unwrap_or(0) - 1,
            (_, Some(end)) => end.max(start),
            (_, None) if start == log.local_log_start_offset() => start,
            (_, None) => -1,
        })
    }

    /// Completes a search by time whose result on disk is `local`.
    pub(in crate::replica) async fn search_remote(
        &self,
        spec: OffsetSpec,
        isolation: Option<FetchIsolation>,
        local: Option<OffsetResult>,
    ) -> Result<Option<OffsetResult>, ReplicaError> {
        let Some(tiering) = self.context.tiering.get() else {
            return Ok(local);
        };
        let log = self.log();
        let found = tiering
            .search((self.id.key(), &log), spec, local.map(|it| it.timestamp))
            .await;
        let Some(found) = found.ok_or_else(|| self.offset_not_available())? else {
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

    /// Does nothing unless this broker still leads in that epoch.
    pub(in crate::replica) fn raise_log_start(&self, leader_epoch: i32, offset: i64) -> Result<(), LogError> {
        let _role = self.role.read();
        let leads = self.checked_state(Some(leader_epoch), true).is_ok();
        if leads && self.log().maybe_increment_log_start_offset(offset)? {
            self.waiters.wake_followers();
        }
        Ok(())
    }

    /// `beginning` lies within the log of the leader of `leader_epoch`, which has committed all before it.
    pub(in crate::replica) fn begin_after_remote_storage(
        &self,
        leader_epoch: i32,
        beginning: &LocalBeginning,
    ) -> Result<(), ReplicaError> {
        let (_role, following) = (self.role.read(), self.updating.lock());
        let is_leader = self.checked_state(Some(leader_epoch), false)?.is_leader();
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
