//! The records of one partition that are in flight in one share group. Pure.
//!
//! ```text
//!                  acquire              accept
//!    available  ----------->  acquired --------> acknowledged
//!        ^                     |    |
//!        +---------------------+    +----------> archiving ------------> archived
//!     release, the lock expires,     reject, or a release     the dead letter
//!     the session ends               at the delivery limit    is written
//! ```
//!
//! A group without a dead-letter topic skips "archiving". An offset without a record is archived at once.
//!
//! A *run* is a range of offsets with the same status. A record is *finished* when it is acknowledged or
//! archived. The window starts at the first record that is not.
//!
//! Acquiring a record raises its delivery count, but is not stored. Every way out of "acquired" is stored.
//! Until that write has succeeded, the record cannot be acquired again, and the window's start does not pass
//! it. So a delivery count is never more than one above the stored count.
//!
//! That bound matters because the higher count wins at the share coordinator. Say that the count 2 is stored,
//! and the write that releases delivery 3 times out. The window is reloaded, and the record goes out as
//! delivery 3 again and is accepted. If the old write arrives now, its count is not higher, so it cannot undo
//! the acceptance.

mod acknowledge;
mod acquire;
mod given_up;
mod runs;
mod writes;

use std::ops::Range;

pub(crate) use acknowledge::AcknowledgeType;
pub use acknowledge::Acknowledgement;
pub(crate) use acquire::AcquiredRange;
pub(super) use acquire::{Acquisition, BatchSpan};
pub(super) use given_up::{GiveUpReason, GivenUp};
use kavka_io::clock::MonotonicMs;
pub(super) use runs::RecordState;
use runs::{Lock, Run, Runs, Storage};
use writes::Progress;
pub(super) use writes::Write;

/// The settings of a group that the window follows. They may change between any two calls.
#[derive(Debug, Clone, Copy)]
pub struct Rules {
    pub lock_duration_ms: i32,
    pub delivery_count_limit: i16,
    /// No record is delivered for the first time that lies this far beyond the start.
    pub record_locks_max: i64,
    pub allows_renewal: bool,
    pub has_dead_letters: bool,
}

/// Stands for a member as long as it has a session on this broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Holder(pub u64);

/// Why a record gets a dead letter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Cause {
    Rejected,
    DeliveryCountLimit,
}

/// A record that is stored as "archiving".
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct DeadLetter {
    pub offset: i64,
    pub delivery_count: i16,
    pub cause: Cause,
}

#[derive(Debug)]
pub(super) struct Window {
    /// The status of each offset, as runs of equal neighbours. A status with `Storage::Due` waits for the
    /// next write, one with `Sent` is in the write in flight, and one with `Settled` needs none. After an
    /// acknowledgement, the first two hold the lock that comes back if the write fails.
    runs: Runs,
    /// The start offset and the count of finished records that the share coordinator has stored.
    stored: Progress,
    /// The same two numbers in the write in flight, if there is one.
    sent: Option<Progress>,
    /// An acknowledgement waits for the next write, even if that carries no batch.
    is_write_awaited: bool,
    /// The given-up records that the node's log has yet to mention.
    given_up: Vec<GivenUp>,
}

impl Window {
    pub(super) fn start_offset(&self) -> i64 {
        self.runs.start()
    }

    /// The number of offsets that the window spans, and the number of runs that they form.
    pub(super) fn size(&self) -> (i64, usize) {
        (self.runs.end() - self.runs.start(), self.runs.iter().len())
    }

    /// The runs of records that were delivered, and are not finished.
    pub(super) fn in_flight(&self) -> impl Iterator<Item = &Run> {
        let delivered = self.runs.iter().filter(|run| run.status.delivery_count > 0);
        delivered.filter(|run| !run.status.state.is_finished())
    }

    pub(super) fn next_expiry_ms(&self) -> Option<MonotonicMs> {
        let locks = self.runs.iter().filter_map(|run| run.status.lock());
        locks.map(|lock| lock.deadline_ms).min()
    }

    /// Releases the records whose locks have run out, and returns their number.
    pub(super) fn expire(&mut self, now_ms: MonotonicMs, rules: &Rules) -> i64 {
        self.note_last_deliveries(GiveUpReason::LockExpired, rules, |lock| {
            lock.deadline_ms <= now_ms
        });
        let mut expired = 0;
        self.runs.change_all(|length, status| {
            if status.lock().is_some_and(|lock| lock.deadline_ms <= now_ms) {
                status.state = RecordState::released(status.delivery_count, rules);
                status.storage = Storage::Due(None);
                expired += length;
            }
        });
        expired
    }

    /// Releases all records of a member whose session has ended.
    pub(super) fn release_all(&mut self, holder: Holder, rules: &Rules) {
        self.note_last_deliveries(GiveUpReason::SessionEnded, rules, |lock| lock.holder == holder);
        self.runs.change_all(|_, status| {
            if status.lock().is_some_and(|lock| lock.holder == holder) {
                status.state = RecordState::released(status.delivery_count, rules);
                status.storage = Storage::Due(None);
            } else if let Storage::Due(Some(lock)) | Storage::Sent(Some(lock)) = &mut status.storage
                && lock.holder == holder
            {
                // The member has acknowledged this record, but that is not stored yet. If the write fails,
                // the lock that is kept here comes back, and it must then be expired.
                lock.deadline_ms = MonotonicMs::MIN;
            }
        });
    }

    /// Call this before locks are released. `ends` tells which locks those are. A record that loses its lock
    /// at the delivery limit is given up, and is noted here for the node's log.
    fn note_last_deliveries(&mut self, reason: GiveUpReason, rules: &Rules, ends: impl Fn(Lock) -> bool) {
        self.note_given_up(self.runs.start()..self.runs.end(), reason, |status| {
            status.delivery_count >= rules.delivery_count_limit && status.lock().is_some_and(&ends)
        });
    }

    /// Gives up the available records that the log no longer has. A record that a member holds stays, because
    /// the member may still acknowledge it.
    pub(super) fn skip_below(&mut self, log_start_offset: i64) {
        if log_start_offset <= self.runs.start() {
            return;
        }
        self.runs.extend_to(log_start_offset);
        let deleted = self.runs.start()..log_start_offset;
        self.note_given_up(deleted.clone(), GiveUpReason::Deleted, |status| {
            status.is_available()
        });
        self.runs.change([(deleted, ())], |status, ()| {
            if status.is_available() {
                status.state = RecordState::Archived;
            }
        });
    }

    /// The records whose letters may be written now, because their state "archiving" is stored.
    pub(super) fn dead_letters(&self) -> impl Iterator<Item = DeadLetter> + '_ {
        let due = self.runs.iter().filter_map(|run| match run.status.state {
            RecordState::Archiving(cause) if run.status.storage == Storage::Settled => Some((run, cause)),
            _ => None,
        });
        due.flat_map(|(run, cause)| {
            (run.first..run.end).map(move |offset| DeadLetter {
                offset,
                delivery_count: run.status.delivery_count,
                cause,
            })
        })
    }

    /// Finishes the records whose dead letters are written or abandoned. `letters` must ascend by offset.
    pub(super) fn archive(&mut self, letters: &[DeadLetter]) {
        let offsets = letters
            .iter()
            .map(|letter| (letter.offset..letter.offset + 1, ()));
        self.runs.change(offsets, |status, ()| {
            if matches!(status.state, RecordState::Archiving(_)) {
                status.state = RecordState::Archived;
                status.storage = Storage::Due(None);
            }
        });
    }
}

fn length_of(offsets: &Range<i64>) -> i64 {
    offsets.end - offsets.start
}

#[cfg(test)]
mod model_test;
#[cfg(test)]
pub(super) mod window_test;
