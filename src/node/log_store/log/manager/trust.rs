//! What this broker may claim about its logs: that it was shut down cleanly, and that a directory is intact.
//!
//! The controller trusts both claims when it elects leaders. A start that finds records missing takes them
//! back at once, before new checkpoints hide the loss.
//!
//! The first claim is the previous broker epoch in the registration. The second is the boot marker.

use std::sync::atomic::Ordering;

use super::NO_BROKER_EPOCH;
use crate::{LogManager, UnifiedLog};
use kavka_concepts::TopicPartition;
use kavka_io::switches::{Rule, is_off};
use kavka_telemetry::warn;

impl UnifiedLog {
    /// A directory is intact while it has its boot marker: it has lost nothing, not even unflushed records.
    pub fn is_directory_intact(&self) -> bool {
        self.log_dir().boot_marker.is_set()
    }

    /// False if the last start may have found this log shorter than it was.
    pub fn has_survived_whole(&self) -> bool {
        self.log_dir().boot_marker.was_found() && self.is_directory_intact()
    }

    /// True if the directory was intact at a clean shutdown, and this start has found no records missing,
    /// even if the machine has rebooted. A clean shutdown alone proves nothing, because it may have followed
    /// a start after a power loss.
    pub fn was_closed_whole(&self) -> bool {
        self.log_dir().boot_marker.was_closed_whole()
    }
}

impl LogManager {
    /// The broker epoch of the last clean shutdown, or -1 unless all directories agree on it and no records
    /// are known to be missing.
    pub fn previous_broker_epoch(&self) -> i64 {
        let are_all_opened = self.dirs.len() >= self.config.log_dirs.len();
        if !are_all_opened || self.has_unreported_loss() {
            return NO_BROKER_EPOCH;
        }
        let mut epochs = self.dirs.iter().map(|dir| dir.previous_broker_epoch);
        let first = epochs.next().unwrap_or(NO_BROKER_EPOCH);
        if epochs.all(|epoch| epoch == first) {
            first
        } else {
            NO_BROKER_EPOCH
        }
    }

    pub(super) fn note_missing_records(&self, partition: &TopicPartition, finding: &str) {
        self.note_shortened(partition);
        self.take_back_claims(partition, finding);
    }

    /// Takes back both claims, for all directories. `finding` says how the partition's log falls short.
    pub fn take_back_claims(&self, partition: &TopicPartition, finding: &str) {
        // Only a test can switch this rule off.
        if is_off(Rule::UncleanWithoutRecords) {
            return;
        }
        let was_known = self.has_unreported_loss.swap(true, Ordering::AcqRel);
        if !was_known {
            warn!(
                "{partition}: {finding}. Where there are other replicas, this broker copies the records from \
                 them, and leads only once it has caught up or the logs have been compared"
            );
        }
        for dir in &self.dirs {
            if let Err(error) = dir.dir.boot_marker.remove() {
                dir.dir.fail(dir.path(), "removing the boot marker from", error);
            }
        }
    }

    /// True if records are missing, and the controller may still believe in a clean shutdown.
    pub fn has_unreported_loss(&self) -> bool {
        self.has_unreported_loss.load(Ordering::Acquire)
    }

    /// The controller now knows that the last shutdown does not count as clean.
    pub fn note_unclean_registration(&self) {
        self.has_unreported_loss.store(false, Ordering::Release);
    }

    /// Writes the boot markers. This must not be called while a partition that this broker led before its
    /// start is still without a leader. Say that a power loss has cut that log short, and the broker starts,
    /// writes the marker and restarts. It would then report the log as intact, and the election would trust
    /// it.
    pub fn mark_intact(&self) {
        let _loading = self.loading.lock();
        // A directory without its lock has been shut down.
        for dir in self.online_dirs().filter(|dir| dir.lock.lock().is_some()) {
            dir.dir.boot_marker.write();
            // The directory may have failed while the marker was written.
            if !dir.dir.is_online() {
                let _ = dir.dir.boot_marker.remove();
            }
        }
    }
}

#[cfg(test)]
#[path = "trust_test.rs"]
mod trust_test;
