//! Notes the records that a share group gives up although no member has accepted them. Pure.
//!
//! The notes become log lines and reports of trouble.

use std::ops::Range;

use super::Window;
use super::runs::Status;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum GiveUpReason {
    Rejected,
    /// This and the next two are the ways in which the last allowed delivery can fail.
    Released,
    LockExpired,
    SessionEnded,
    /// The log start offset has passed the record.
    Deleted,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct GivenUp {
    pub offsets: Range<i64>,
    pub delivery_count: i16,
    pub reason: GiveUpReason,
}

impl Window {
    /// Notes the records among `offsets` for which `is_given_up` holds. It changes no status, and must be
    /// called before the change that gives them up.
    pub(super) fn note_given_up(
        &mut self,
        offsets: Range<i64>,
        reason: GiveUpReason,
        is_given_up: impl Fn(&Status) -> bool,
    ) {
        for run in self.runs.overlapping(offsets.clone()) {
            if is_given_up(&run.status) {
                self.given_up.push(GivenUp {
                    offsets: run.first.max(offsets.start)..run.end.min(offsets.end),
                    delivery_count: run.status.delivery_count,
                    reason,
                });
            }
        }
    }

    pub(crate) fn take_given_up(&mut self) -> Vec<GivenUp> {
        std::mem::take(&mut self.given_up)
    }
}
