//! What a leader does so that each record that was acknowledged with `acks=all` stays on some stable storage.
//!
//! The log sees to the leader's own appends. But a new leader may have the earlier records only in its page
//! cache, because followers do not sync. So it makes them durable before it commits any of them, and before
//! the replica that has synced them is removed. The controller ends a reassignment that removes replicas only
//! at a proposal of a leader that stays, and that leader makes none until its log is durable.
//!
//! Producers wait for that sync, and for any other large one on their disk. So a new replica syncs as it
//! goes, and so do the followers that outlast their leader, and a copy to another log directory.

use std::time::Duration;

use parking_lot::RwLockWriteGuard;

use super::Partition;
use crate::isr::replica_state::PartitionState;
use kavka_io::switches::{Rule, is_off};
use kavka_log::{DurableEndListener, LogError, UnifiedLog};
use kavka_metadata::partition::PartitionRegistration;

/// The bytes that a moving replica writes between two syncs.
const SYNC_STEP_BYTES: i64 = 2 << 20;
/// Without a move, each append holds the lock `mirror` for far less than this.
const MIRROR_PATIENCE: Duration = Duration::from_millis(1);

/// True if the last `appended_bytes` of this log have completed a step.
pub(crate) fn is_sync_step_done(log: &UnifiedLog, appended_bytes: usize) -> bool {
    let position = log.log_end_offset_metadata().relative_position_in_segment;
    position >= SYNC_STEP_BYTES && position % SYNC_STEP_BYTES < appended_bytes as i64
}

impl Partition {
    /// Takes `role` exclusively. A leader first makes the flush that `flush.messages` requires, because as a
    /// follower it would report those records as replicated.
    pub(super) fn lock_role(&self) -> RwLockWriteGuard<'_, ()> {
        let role = self.role.write();
        if self.log().finish_required_flush() {
            self.raise_and_announce_high_watermark();
        }
        role
    }

    /// True if a write may have to wait for a sync. That is so while `lock_role`, which syncs, holds `role`.
    /// It is also so while the replica moves to another log directory: the future log (`mirror`) then gets
    /// each append too, and may sync it.
    pub(super) fn may_sync_in_write(&self) -> bool {
        let may_have_mirror = || {
            self.mirror
                .try_lock_for(MIRROR_PATIENCE)
                .is_none_or(|mirror| mirror.is_some())
        };
        self.role.try_read().is_none() || may_have_mirror()
    }

    /// Returns when `log` has made the flush that `flush.messages` requires for the record before `offset`.
    pub(crate) async fn await_required_flush(&self, log: &UnifiedLog, offset: i64) -> Result<(), LogError> {
        loop {
            let changed = self.durable_end_changed.notified();
            if log.is_flushed_as_required(offset)? {
                // The answer must not overtake the high watermark, which the log's own call is about to
                // raise.
                let may_wait = false;
                self.on_durable_end_raised(may_wait);
                return Ok(());
            }
            changed.await;
        }
    }

    /// The sync runs in the background. A log that is fetched anew is synced only when it is complete.
    pub(super) fn sync_while_moving(&self, log: &UnifiedLog, appended_bytes: usize) {
        let is_new_or_may_lead = |it: &PartitionRegistration| {
            let (id, leaving) = (&self.context.node_id, &it.removing_replicas);
            it.adding_replicas.contains(id) || leaving.contains(&it.leader) && !leaving.contains(id)
        };
        if is_sync_step_done(log, appended_bytes)
            && is_new_or_may_lead(self.state().registration())
            && std::ptr::eq(log, &*self.log())
        {
            log.require_durable(log.log_end_offset());
        }
    }

    /// Comes before `registration` makes this replica the leader. An idle log needs no sync, so that the busy
    /// ones wait less in a failover. But a cancelled reassignment may take the former leader away at once.
    pub(super) fn secure_inherited_records(&self, log: &UnifiedLog, registration: &PartitionRegistration) {
        let state = self.state();
        // Changes of the metadata can be merged, so another leader may have come in between.
        let is_new = !state.is_leader() || state.leader_epoch() + 1 < registration.leader_epoch;
        let has_uncommitted = is_new && log.high_watermark() < log.log_end_offset();
        let is_moving = registration.is_reassigning() || state.registration().is_reassigning();
        drop(state);
        // Only a simulation switches the rule off.
        if has_uncommitted && !is_off(Rule::SyncInherited) || is_moving && !is_off(Rule::KeepDurableCopy) {
            let (end, epoch) = (log.log_end_offset(), registration.leader_epoch);
            let last_epoch = log.leader_epochs().into_iter().rfind(|(_, start)| *start < end);
            let may_have_rival = last_epoch.is_some_and(|(last, _)| last + 1 < epoch);
            if may_have_rival && registration.replicas.len() > 1 && !is_off(Rule::NoteCommitEpoch) {
                log.require_commit_epoch(epoch);
            }
            log.require_durable(end);
        }
    }

    pub(super) fn may_propose(&self, state: &PartitionState) -> bool {
        state.registration().removing_replicas.is_empty()
            || is_off(Rule::KeepDurableCopy)
            || (state.epoch_start_offset()).is_some_and(|offset| self.log.load().require_durable(offset))
    }

    pub(crate) fn confirm_removal(&self) {
        let mut state = self.state();
        if self.may_propose(&state)
            && let Some(proposal) = state.propose_removal()
        {
            self.context.submit_proposal(self.id.key(), proposal);
        }
    }
}

impl DurableEndListener for Partition {
    fn on_durable_end_raised(&self, may_wait: bool) -> bool {
        let role = match may_wait {
            true => Some(self.role.read()),
            false => self.role.try_read(),
        };
        if role.is_some() {
            self.raise_and_announce_high_watermark();
            self.confirm_removal();
            self.durable_end_changed.notify_waiters();
        }
        role.is_some()
    }
}
