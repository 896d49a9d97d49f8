//! The queue of a log directory's background thread: files to delete, and logs that need maintenance.
//!
//! The queue ends with the process. The next start removes the files that are left.

use std::collections::{BTreeMap, HashSet};
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::Duration;

use kavka_io::clock::MonotonicMs;
use parking_lot::{Condvar, Mutex};

use super::LogDir;
use crate::UnifiedLog;
use crate::segment::LogSegment;
use kavka_telemetry::debug;

/// Files that wait for `file.delete.delay.ms`, so that their readers can finish.
#[derive(Debug)]
pub enum Deletion {
    Segment(Arc<LogSegment>),
    /// A partition's folder whose name ends in `-delete`.
    Folder(PathBuf),
}

#[derive(Debug, Default)]
struct DeferredState {
    /// The deletions by their due times.
    deletions: BTreeMap<MonotonicMs, Vec<Deletion>>,
    logs: Vec<Weak<UnifiedLog>>,
    /// The addresses of `logs`, so that none is queued twice.
    log_addresses: HashSet<usize>,
    /// True if a new deletion is due before all others, so that the thread must shorten its sleep.
    has_new_deletion: bool,
    is_stopping: bool,
}

#[derive(Debug, Default)]
pub struct DeferredWork {
    state: Mutex<DeferredState>,
    changed: Condvar,
}

impl DeferredWork {
    pub(crate) fn delete_at(&self, due_ms: MonotonicMs, deletion: Deletion) {
        let mut state = self.state.lock();
        let first_due_ms = state.deletions.keys().next().copied();
        if first_due_ms.is_none_or(|first_ms| due_ms < first_ms) {
            state.has_new_deletion = true;
            self.changed.notify_all();
        }
        state.deletions.entry(due_ms).or_default().push(deletion);
    }

    /// Asks for the log's rolled or damaged segments to be flushed, its unusable indexes to be rebuilt, and
    /// its inventory to be updated.
    pub(crate) fn maintain_soon(&self, log: &Weak<UnifiedLog>) {
        let mut state = self.state.lock();
        if state.log_addresses.insert(log.as_ptr().addr()) {
            state.logs.push(Weak::clone(log));
            self.changed.notify_all();
        }
    }

    /// Removes the deletions that are due at `now_ms` or earlier, and returns them.
    fn take_due_deletions(&self, now_ms: MonotonicMs) -> BTreeMap<MonotonicMs, Vec<Deletion>> {
        let mut state = self.state.lock();
        let later = state.deletions.split_off(&now_ms.saturating_add(1));
        std::mem::replace(&mut state.deletions, later)
    }

    pub(crate) fn take_logs(&self) -> Vec<Weak<UnifiedLog>> {
        let mut state = self.state.lock();
        state.log_addresses = HashSet::new();
        std::mem::take(&mut state.logs)
    }

    /// Returns true as soon as there is new work or the thread must stop, and false after `timeout`.
    pub fn wait(&self, timeout: Duration) -> bool {
        let has_news =
            |state: &DeferredState| state.is_stopping || state.has_new_deletion || !state.logs.is_empty();
        let mut state = self.state.lock();
        if !has_news(&state) && !timeout.is_zero() {
            self.changed.wait_for(&mut state, timeout);
        }
        let has_news = has_news(&state);
        state.has_new_deletion = false;
        has_news
    }

    pub fn is_stopping(&self) -> bool {
        self.state.lock().is_stopping
    }

    pub fn stop(&self) {
        self.state.lock().is_stopping = true;
        self.changed.notify_all();
    }
}

impl LogDir {
    /// Deletes the files that are due, and returns when the next ones are.
    pub fn run_deletions(&self, now_ms: MonotonicMs) -> Option<MonotonicMs> {
        for deletion in self.deferred.take_due_deletions(now_ms).into_values().flatten() {
            // After a failure, also of an earlier deletion, the directory is offline and the rest is dropped.
            if !self.is_online() {
                break;
            }
            // The renames of deleted logs must be durable before their files go.
            if self.sync_deletions().is_err() {
                break;
            }
            let (result, path) = match deletion {
                Deletion::Segment(segment) => (segment.remove_files(), segment.path()),
                Deletion::Folder(path) => (self.disk.remove_dir_all(&path), path),
            };
            match result {
                Err(error) if error.kind() != io::ErrorKind::NotFound => {
                    self.fail(&path, "deleting", error);
                }
                _ => debug!("deleted {}", path.display()),
            }
        }
        self.deferred.state.lock().deletions.keys().next().copied()
    }
}
