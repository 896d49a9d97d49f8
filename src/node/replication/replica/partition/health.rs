//! Gathers the facts by which `handover` decides whether a replica that cannot work withdraws from its
//! partition. Nothing here touches a file or waits for one.
//!
//! Each periodic check visits the partitions on a list, and only a few of the others. A partition is at
//! rest, and leaves that list, if it has no write in progress, no damage, no follower to watch and no
//! withdrawal under way.

use std::sync::atomic::Ordering;

use super::Partition;
use crate::isr::handover::{HandoverAction, ReplicaHealth, SilentFollowers};
use crate::isr::slowness::Progress;
use kavka_log::UnifiedLog;

fn is_damaged(log: &UnifiedLog) -> bool {
    log.first_damaged_offset().is_some() || log.lacks_records()
}

impl Partition {
    /// Makes the next periodic check look at this partition. A caller makes its change first, or holds the
    /// lock `role` until it has made it. Otherwise the check could find the partition at rest, and unlist it.
    pub(super) fn list_for_check(&self) {
        let was_listed = self.is_listed_for_check.swap(true, Ordering::AcqRel);
        if !was_listed {
            self.context.check_list.add(self.topic_partition().clone());
        }
    }

    /// Ends a periodic check. The partition stays listed unless further checks would do nothing.
    pub(crate) fn list_unless_at_rest(&self) {
        // The flag is cleared before anything is read, so that a concurrent change is either seen below or
        // lists the partition again.
        self.is_listed_for_check.swap(false, Ordering::AcqRel);
        // The holder of the lock `role` may be about to write. If the lock is free, the changes of all
        // earlier holders can be seen.
        let may_change = self.role.is_locked();
        let log = self.log.load();
        let is_watched = {
            let state = self.state();
            state.has_follower_to_watch(log.log_end_offset())
                || state.is_withdrawn(self.context.node_id)
                || state.awaits_removal()
        };
        let is_writing = || log.write_in_progress().is_some();
        let is_handing_over = || !self.handover.lock().is_at_rest();
        if may_change || is_watched || is_writing() || is_damaged(&log) || is_handing_over() {
            self.list_for_check();
        }
    }

    pub fn wants_to_be_withdrawn(&self) -> bool {
        self.handover.lock().wants_to_be_withdrawn()
    }

    /// Notes the write in progress, and returns true if earlier calls have seen that same one for too long.
    pub(crate) fn has_stalled_write(&self) -> bool {
        let (context, write) = (&self.context, self.log.load().write_in_progress());
        self.handover
            .lock()
            .has_stalled(context.now_ms(), write, context.session_timeout_ms())
    }

    /// Which replicas keep the high watermark from reaching `offset`.
    pub(crate) fn progress_to(&self, offset: i64) -> Progress {
        let synced_end = self.log.load().committable_end();
        let state = self.state();
        let followers = state.isr().iter().filter_map(|id| state.follower(*id));
        Progress {
            is_sync_late: synced_end.message_offset < offset,
            followers: followers
                .map(|it| (it.replica_id, it.log_end.message_offset < offset))
                .collect(),
        }
    }

    /// Whether this leader or its followers are to blame if none of them fetches.
    pub(crate) fn silent_followers(&self) -> SilentFollowers {
        let (context, log) = (&self.context, self.log.load());
        let silence_ms = self.state().silence_of_needed_followers_ms(
            log.log_end_offset(),
            log.min_insync_replicas(),
            &context.metadata.load().cluster,
            context.now_ms(),
        );
        SilentFollowers::after(silence_ms, context.lag_time_max_ms, context.session_timeout_ms())
    }

    /// `is_stalled` means that a write hangs in the log's directory, and `is_unreachable` that the followers
    /// of this leader have long been silent.
    pub(crate) fn check_handover(
        &self,
        is_stalled: bool,
        is_unreachable: bool,
        has_live_successor: bool,
    ) -> Option<HandoverAction> {
        let (log, node_id) = (self.log.load(), self.context.node_id);
        let is_damaged = is_damaged(&log);
        let state = self.state();
        let health = ReplicaHealth {
            has_leader: state.registration().has_leader(),
            is_leader: state.is_leader(),
            is_withdrawn: state.is_withdrawn(node_id),
            is_in_isr: state.isr().contains(&node_id),
            is_relied_on: state.isr().contains(&node_id) || state.registration().elr.contains(&node_id),
            other_isr_members: state.other_isr_members(node_id),
            min_isr: state.effective_min_isr(log.min_insync_replicas()),
            is_disk_full: log.is_directory_full(),
            is_stalled,
            is_unreachable,
            has_live_successor,
            is_damaged,
        };
        drop(state);
        self.handover.lock().check(self.context.now_ms(), &health)
    }
}
