//! Turns stored state into a window, and a window's changes into writes. Pure.
//!
//! A run's `Storage` says how far its state is on the way to the share coordinator: `Due` for the next write,
//! `Sent` in the write in flight, or `Settled`. After an acknowledgement, `Due` and `Sent` carry the member's
//! lock, which is put back if the write fails.
//!
//! One write is in flight at a time, and it carries all changes that have waited. It names the start offset
//! that holds once it is applied. So if the start is 10 and the records 10 to 19 are accepted, the write has
//! the start 20 and no batch at all. The window's `sent` is the `Progress` of that write, and `stored` is
//! that of the last write that has succeeded.

use super::runs::{RecordState, Runs, Storage};
use super::{Cause, Rules, Window};
use kavka_coordinator::share::StateBatch;

// Kafka's numbers for the delivery states. The number 1, acquired, is never stored.
const AVAILABLE: i8 = 0;
const ACKNOWLEDGED: i8 = 2;
const ARCHIVING: i8 = 3;
const ARCHIVED: i8 = 4;

/// The two numbers from which a group's lag follows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Progress {
    pub start_offset: i64,
    /// The finished records above the start.
    delivery_complete_count: i32,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Write {
    pub start_offset: i64,
    pub delivery_complete_count: i32,
    pub batches: Vec<StateBatch>,
}

impl Window {
    /// A window whose start is not stored yet.
    pub(crate) fn starting_at(start_offset: i64) -> Self {
        Self {
            runs: Runs::starting_at(start_offset),
            stored: Progress {
                start_offset: -1,
                delivery_complete_count: 0,
            },
            sent: None,
            is_write_awaited: false,
            given_up: Vec::new(),
        }
    }

    /// The batches must ascend and must not overlap. An offset between them has not been delivered.
    pub(crate) fn load(start_offset: i64, batches: &[StateBatch], rules: &Rules) -> Self {
        let mut window = Self::starting_at(start_offset);
        let offsets_of =
            |batch: &StateBatch| batch.first_offset.max(start_offset)..batch.last_offset.saturating_add(1);
        let end = batches.iter().map(|batch| offsets_of(batch).end).max();
        window.runs.extend_to(end.unwrap_or(start_offset));
        let changes = batches.iter().map(|batch| (offsets_of(batch), batch));
        window.runs.change(changes, |status, batch| {
            status.delivery_count = batch.delivery_count.max(0);
            // How many records were first delivered together is not stored, so the batch's length is used.
            status.first_portion = super::length_of(&offsets_of(batch));
            status.state = match batch.delivery_state {
                ACKNOWLEDGED => RecordState::Acknowledged,
                // The cause is not stored. Kafka guesses it in the same way.
                ARCHIVING if batch.delivery_count < rules.delivery_count_limit => {
                    RecordState::Archiving(Cause::Rejected)
                }
                ARCHIVING => RecordState::Archiving(Cause::DeliveryCountLimit),
                ARCHIVED => RecordState::Archived,
                _ => RecordState::Available,
            };
        });
        window.stored = Progress {
            start_offset,
            ..window.progress()
        };
        window
    }

    /// Checks state that was read back from the share coordinator, to notice a reset or a deletion of the
    /// group. The state must have reached the start that this window has written. As a sample, the window's
    /// first record that is accepted and settled must be accepted in the state too, or lie below its start.
    pub(crate) fn is_reflected_in(&self, start_offset: i64, batches: &[StateBatch]) -> bool {
        let mut settled = self
            .runs
            .iter()
            .filter(|run| run.status.storage == Storage::Settled);
        let accepted = settled.find(|run| run.status.state == RecordState::Acknowledged);
        let is_stored = |offset: i64| {
            let mut accepted = batches
                .iter()
                .filter(|batch| batch.delivery_state == ACKNOWLEDGED);
            offset < start_offset
                || accepted.any(|batch| (batch.first_offset..=batch.last_offset).contains(&offset))
        };
        start_offset >= self.stored.start_offset && accepted.is_none_or(|run| is_stored(run.first))
    }

    /// The progress once all changes are stored.
    fn progress(&self) -> Progress {
        let unfinished = self.runs.iter().find(|run| !run.status.state.is_finished());
        let start_offset = unfinished.map_or(self.runs.end(), |run| run.first);
        let above = self.runs.overlapping(start_offset..i64::MAX);
        let finished = above.filter(|run| run.status.state.is_finished());
        let count: i64 = finished.map(|run| run.end - run.first).sum();
        Progress {
            start_offset,
            delivery_complete_count: i32::try_from(count).unwrap_or(i32::MAX),
        }
    }

    /// True if an acknowledgement waits for a write, if a change is due, or if the progress is new. Progress
    /// alone is not written while records are acquired, because their acknowledgement carries it.
    pub(crate) fn has_write(&self) -> bool {
        let mut runs = self.runs.iter();
        if self.is_write_awaited || runs.any(|run| matches!(run.status.storage, Storage::Due(_))) {
            return true;
        }
        let has_acquired_records = self.next_expiry_ms().is_some();
        !has_acquired_records && self.progress() != self.sent.unwrap_or(self.stored)
    }

    /// Returns `None` if there is nothing to write, or if a write is in flight.
    pub(crate) fn begin_write(&mut self) -> Option<Write> {
        if self.sent.is_some() || !self.has_write() {
            return None;
        }
        let progress = self.progress();
        assert!(
            progress.start_offset >= self.stored.start_offset,
            "a share window goes back from {:?} to {progress:?}",
            self.stored
        );
        let batches = self.due_batches(progress.start_offset);
        self.runs.change_all(|_, status| {
            if let Storage::Due(lock) = status.storage {
                status.storage = Storage::Sent(lock);
            }
        });
        (self.sent, self.is_write_awaited) = (Some(progress), false);
        Some(Write {
            start_offset: progress.start_offset,
            delivery_complete_count: progress.delivery_complete_count,
            batches,
        })
    }

    /// The due states from `start_offset` on. Neighbours that are stored alike form one batch.
    fn due_batches(&self, start_offset: i64) -> Vec<StateBatch> {
        let mut batches: Vec<StateBatch> = Vec::new();
        let above = self.runs.overlapping(start_offset..i64::MAX);
        for run in above.filter(|run| matches!(run.status.storage, Storage::Due(_))) {
            let delivery_state = match run.status.state {
                RecordState::Available | RecordState::Acquired(_) => AVAILABLE,
                RecordState::Acknowledged => ACKNOWLEDGED,
                RecordState::Archiving(_) => ARCHIVING,
                RecordState::Archived => ARCHIVED,
            };
            let delivery_count = run.status.delivery_count;
            match batches.last_mut() {
                Some(last)
                    if last.last_offset + 1 == run.first
                        && (last.delivery_state, last.delivery_count) == (delivery_state, delivery_count) =>
                {
                    last.last_offset = run.end - 1;
                }
                _ => batches.push(StateBatch {
                    first_offset: run.first,
                    last_offset: run.end - 1,
                    delivery_state,
                    delivery_count,
                }),
            }
        }
        batches
    }

    /// `is_confirmed` is true if the share coordinator has answered the write without an error. Otherwise the
    /// write may still have been applied.
    pub(crate) fn end_write(&mut self, is_confirmed: bool) {
        assert!(
            self.sent.is_some(),
            "a write of a share window ends that has not begun"
        );
        let sent = self.sent.take();
        if is_confirmed && let Some(sent) = sent {
            self.stored = sent;
        }
        self.runs.change_all(|_, status| match status.storage {
            Storage::Sent(_) if is_confirmed => status.storage = Storage::Settled,
            // A failed acknowledgement is undone, so the member holds the record again. Any other change is
            // written again.
            Storage::Sent(Some(lock)) => {
                status.state = RecordState::Acquired(lock);
                status.storage = Storage::Settled;
            }
            Storage::Sent(None) => status.storage = Storage::Due(None),
            Storage::Settled | Storage::Due(_) => {}
        });
    }
}
