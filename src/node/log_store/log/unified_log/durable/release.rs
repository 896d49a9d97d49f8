//! Frees the journal's ring in the background, and keeps its files in place.
//!
//! An entry is overwritten only after its segment was synced. That begins when half of the ring is in use, or
//! when the entry is old. An old entry is also cleared, so that the journal does not keep a record which
//! compaction, retention or a deletion has erased.

use std::sync::{Arc, Weak};

use kavka_io::clock::MonotonicMs;
use parking_lot::Mutex;

use super::ring::{self, Descriptor, Ring};
use crate::dirs::LogDir;
use crate::manager::in_parallel;
use crate::{LogError, UnifiedLog};
use kavka_io::threads;

/// An entry is cleared after one or two sweeps. A ring that turns faster needs no clearing.
const TENDINGS_A_SWEEP: i64 = 4;
/// These syncs compete with the journal's own for the writes that a disk allows. So one runs at a time,
/// unless the ring keeps filling.
const THREADS_MAX: usize = 4;
const LOGS_A_STEP: usize = 64;

/// Its lock comes after that of the ring.
#[derive(Debug, Default)]
pub(super) struct Release(Mutex<Progress>);

#[derive(Debug, Default)]
struct Progress {
    is_running: bool,
    next_sweep_ms: MonotonicMs,
    head_at_last_sweep: u64,
    /// The entries before this position are old.
    old_end: u64,
}

/// How often `tend_journal` is due. A simulation lasts only seconds.
pub(crate) fn tending_interval_ms() -> i64 {
    if threads::is_simulated() { 500 } else { 5_000 }
}

fn needs_syncs(ring: &Ring, old_end: u64) -> bool {
    ring.used_eighths() >= 4 || ring.tail() < old_end
}

impl LogDir {
    pub(crate) fn tend_journal(self: &Arc<Self>, now_ms: MonotonicMs) {
        let mut ring = self.journal.ring.lock();
        ring.check_in_place(self);
        let mut progress = self.journal.release.0.lock();
        if now_ms >= progress.next_sweep_ms {
            progress.next_sweep_ms = now_ms + TENDINGS_A_SWEEP * tending_interval_ms();
            progress.old_end = std::mem::replace(&mut progress.head_at_last_sweep, ring.head());
        }
        if !ring.uncleared_before(progress.old_end).is_empty() {
            self.start_release(&mut progress);
        }
        let logs = ring.logs();
        drop((progress, ring));
        (logs.iter().filter_map(Weak::upgrade)).for_each(|log| log.check_mark());
    }

    pub(super) fn release_if_due(self: &Arc<Self>, ring: &Ring) {
        let mut progress = self.journal.release.0.lock();
        if needs_syncs(ring, progress.old_end) {
            self.start_release(&mut progress);
        }
    }

    fn start_release(self: &Arc<Self>, progress: &mut Progress) {
        if !progress.is_running {
            let dir = Arc::clone(self);
            // A failed sync has taken the directory offline.
            progress.is_running = threads::spawn("log-release", move || drop(dir.release())).is_ok();
        }
    }

    fn release(&self) -> Result<(), LogError> {
        let mut descriptor = Descriptor::default();
        loop {
            let mut ring = self.journal.ring.lock();
            let old_end = self.journal.release.0.lock().old_end;
            if needs_syncs(&ring, old_end) {
                let (logs, head) = (ring.logs(), ring.head());
                drop(ring);
                self.sync_segments_of(&logs)?;
                self.journal.ring.lock().raise_tail(head);
            } else if let Some(file) = ring.clear_some(self, &mut descriptor, old_end) {
                drop(ring);
                ring::sync(self, &*file)?;
            } else {
                self.journal.release.0.lock().is_running = false;
                return Ok(());
            }
        }
    }

    fn sync_segments_of(&self, logs: &[Weak<UnifiedLog>]) -> Result<(), LogError> {
        // A log that is gone was deleted, or replaced by one that is flushed.
        let sync = |log: &Weak<UnifiedLog>| log.upgrade().map_or(Ok(()), |log| log.sync_journaled());
        logs.chunks(LOGS_A_STEP).try_for_each(|logs| {
            self.check_online()?;
            let is_urgent = self.journal.ring.lock().used_eighths() > 4;
            in_parallel(logs, if is_urgent { THREADS_MAX } else { 1 }, sync)
        })
    }
}
