//! Makes, checks and removes a log's journal mark.

use std::hash::{BuildHasher, RandomState};
use std::ops::Range;
use std::path::PathBuf;

use super::super::WriterState;
use crate::dirs::partition_files::{DELETED_SUFFIX, FileKind, file_name};
use crate::error::unless_disk_full;
use crate::{LogError, UnifiedLog};
use kavka_io::switches::{Rule, is_off};
use kavka_io::threads;
use kavka_telemetry::warn;

/// The numbers in the names of marks. No log has such offsets, and kavka's other files have `i64::MAX`.
const MARKS: Range<i64> = 1 << 62..i64::MAX;

fn mark_name(mark: i64) -> String {
    file_name(mark, FileKind::ProducerSnapshot) + DELETED_SUFFIX
}

pub(super) fn mark_in(name: &str) -> Option<i64> {
    let mark = name.split_once('.')?.0.parse().ok()?;
    (MARKS.contains(&mark) && mark_name(mark) == name).then_some(mark)
}

impl UnifiedLog {
    /// A client that could guess a mark could hide an entry for another topic in its records.
    fn random_mark(&self) -> i64 {
        let random = match threads::is_simulated() {
            true => self.files.context.random(),
            false => RandomState::new().hash_one(()),
        };
        MARKS.start + (random >> 3) as i64
    }

    fn mark_path(&self, number: i64) -> PathBuf {
        self.files.path(&mark_name(number))
    }

    /// Returns true if there is now a mark whose name is not durable yet. Without a mark, a log on a full
    /// disk goes on syncing its segments. The lock keeps a close or a truncation from missing the file.
    pub(super) fn create_mark(&self, _: &WriterState) -> Result<bool, LogError> {
        let base_offset = self.log_end.load().segment_base_offset;
        let begun = self.change_durable_state(|state| state.begin_mark(|| self.random_mark(), base_offset));
        let Some(number) = begun else {
            return Ok(false);
        };
        let failed = |error| {
            self.log_dir()
                .write_failed(&self.mark_path(number), "creating", error)
        };
        unless_disk_full(self.files.create_empty(&mark_name(number)).map_err(failed))
    }

    /// A mark is named like a deleted file, so an operator who frees space may remove it.
    pub(in crate::unified_log) fn check_mark(&self) {
        let mark = || self.durability.state.lock().durable_mark();
        if let Some(number) = mark()
            && !self.files.disk().exists(&self.mark_path(number))
            && mark() == Some(number)
            && !self.is_closed()
        {
            warn!(
                "another program has removed {}, which acknowledged records need. It is made anew",
                self.mark_path(number).display()
            );
            self.on_entries_lost();
        }
    }

    /// Durably voids the log's entries, before bytes change in the segment at `base_offset` or before it.
    pub(in crate::unified_log) fn leave_journal(&self, base_offset: i64) -> Result<(), LogError> {
        let writer = self.writer.lock();
        let mark = self.change_durable_state(|state| state.take_mark(base_offset));
        drop(writer);
        self.void(mark)
    }

    pub(super) fn void(&self, mark: Option<i64>) -> Result<(), LogError> {
        let Some(number) = mark else {
            return Ok(());
        };
        self.sync_journaled()?;
        // Only a simulation switches the rule off.
        if !is_off(Rule::VoidJournal) {
            self.files.remove(&self.mark_path(number))?;
        }
        self.files.sync_folder()
    }

    /// The segments of this closed log are synced, and the journal is about to be removed.
    pub(in crate::unified_log) fn remove_mark(&self) -> Result<(), LogError> {
        let mark = self.change_durable_state(|state| state.take_mark(i64::MAX));
        mark.map_or(Ok(()), |number| self.files.remove(&self.mark_path(number)))
    }
}
