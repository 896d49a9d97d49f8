//! Checks and applies a member's acknowledgements for one partition, all of them or none. Pure.
//!
//! The *window* has the records in flight, as *runs* of neighbours with the same status. Its start is the
//! first record that is not finished. A *holder* stands for a member. A *write* stores changed states at the
//! share coordinator.

use std::ops::Range;

use super::runs::{Lock, RecordState, Run, Storage};
use super::{Cause, GiveUpReason, Holder, Rules, Window};
use crate::protocol::{ApiError, ErrorCode};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AcknowledgeType {
    /// The client has found no record at the offset.
    Gap,
    Accept,
    Release,
    Reject,
    Renew,
}

impl AcknowledgeType {
    fn from_id(id: i8) -> Option<Self> {
        let all = [Self::Gap, Self::Accept, Self::Release, Self::Reject, Self::Renew];
        all.get(usize::try_from(id).ok()?).copied()
    }
}

/// A range of offsets with one type for all of them, or with one for each.
#[derive(Debug, Clone)]
pub(crate) struct Acknowledgement {
    pub first_offset: i64,
    pub last_offset: i64,
    pub types: Vec<i8>,
}

impl Acknowledgement {
    /// The checks that need no window. Only what has passed them may reach one.
    pub(crate) fn are_well_formed(all: &[Self], may_renew: bool) -> bool {
        let is_known = |id: &i8| match AcknowledgeType::from_id(*id) {
            Some(AcknowledgeType::Renew) => may_renew,
            known => known.is_some(),
        };
        let mut previous_last = -1;
        all.iter().all(|one| {
            let span = one.last_offset.checked_sub(one.first_offset);
            // A range must not be reversed, nor begin below the last offset of the range before it. It has
            // one known type, or one for each of its offsets.
            (std::mem::replace(&mut previous_last, one.last_offset)..=one.last_offset)
                .contains(&one.first_offset)
                && !one.types.is_empty()
                && (one.types.len() == 1 || span == Some(one.types.len() as i64 - 1))
                && one.types.iter().all(is_known)
        })
    }

    /// The parts that have one type each.
    pub(crate) fn parts(&self) -> impl Iterator<Item = (Range<i64>, AcknowledgeType)> + '_ {
        let mut next = self.first_offset;
        self.types.chunk_by(i8::eq).filter_map(move |equal| {
            let end = match self.types.len() {
                1 => self.last_offset.saturating_add(1),
                _ => next.saturating_add(equal.len() as i64),
            };
            let first = std::mem::replace(&mut next, end);
            Some((first..end, AcknowledgeType::from_id(equal[0])?))
        })
    }
}

const OFFSET_NOT_ACQUIRED: &str = "The offset cannot be acknowledged. The offset is not acquired.";

fn invalid_state(message: &str) -> ApiError {
    ApiError::new(ErrorCode::InvalidRecordState, message)
}

/// Fails unless the member holds the run. `is_whole` only chooses the message: Kafka speaks of a batch while
/// the records that were first delivered together still have one status, and of an offset after that.
fn check_holder(run: &Run, holder: Holder) -> Result<(), ApiError> {
    let is_whole = run.status.delivery_count > 0 && run.end - run.first >= run.status.first_portion;
    Err(invalid_state(match (run.status.lock(), is_whole) {
        (Some(lock), _) if lock.holder == holder => return Ok(()),
        (Some(_), true) => "Member is not the owner of batch record",
        (Some(_), false) => "Member is not the owner of offset",
        (None, true) => "The batch cannot be acknowledged. The batch is not in the acquired state.",
        (None, false) => OFFSET_NOT_ACQUIRED,
    }))
}

impl Window {
    /// Returns true if the member may be answered only after the next write.
    pub(in crate::share) fn acknowledge(
        &mut self,
        holder: Holder,
        acknowledgements: &[Acknowledgement],
        rules: &Rules,
        now_ms: i64,
    ) -> Result<bool, ApiError> {
        let parts = self.checked_parts(holder, acknowledgements, rules)?;
        // Offsets below the start are ignored. But if the stored start has not passed them yet, the answer
        // waits for the write, or the next leader could deliver them again.
        let unstored = self.stored.start_offset..self.runs.start();
        let is_unstored = |one: &Acknowledgement| {
            one.first_offset.max(unstored.start) <= one.last_offset.min(unstored.end - 1)
        };
        let awaits_write = parts.iter().any(|(_, kind)| *kind != AcknowledgeType::Renew)
            || acknowledgements.iter().any(is_unstored);
        let deadline_ms = now_ms.saturating_add(rules.lock_duration_ms.into());
        // The records that are never delivered again are noted for a log line. A rejection does that at any
        // delivery count, a release only at the group's limit of deliveries.
        for (offsets, kind) in &parts {
            let (reason, count_min) = match kind {
                AcknowledgeType::Reject => (GiveUpReason::Rejected, 0),
                AcknowledgeType::Release => (GiveUpReason::Released, rules.delivery_count_limit),
                _ => continue,
            };
            self.note_given_up(offsets.clone(), reason, |status| {
                status.delivery_count >= count_min
            });
        }
        self.runs.change(parts, |status, kind| {
            let lock = status.lock();
            status.state = match kind {
                AcknowledgeType::Gap => RecordState::Archived,
                AcknowledgeType::Accept => RecordState::Acknowledged,
                AcknowledgeType::Release => RecordState::released(status.delivery_count, rules),
                AcknowledgeType::Reject => RecordState::undeliverable(Cause::Rejected, rules),
                AcknowledgeType::Renew => RecordState::Acquired(Lock { holder, deadline_ms }),
            };
            if *kind != AcknowledgeType::Renew {
                // The lock is remembered, so that a failed write can give the record back to the member.
                status.storage = Storage::Due(lock);
            }
        });
        self.is_write_awaited |= awaits_write;
        Ok(awaits_write)
    }

    /// Returns the ranges from the window's start on, each with its type. Fails unless `holder` has acquired
    /// all of them.
    fn checked_parts(
        &self,
        holder: Holder,
        acknowledgements: &[Acknowledgement],
        rules: &Rules,
    ) -> Result<Vec<(Range<i64>, AcknowledgeType)>, ApiError> {
        let start = self.runs.start();
        let mut parts: Vec<(Range<i64>, AcknowledgeType)> = Vec::new();
        for one in acknowledgements.iter().filter(|one| one.last_offset >= start) {
            self.check_is_inside(one)?;
            for (offsets, kind) in one.parts().filter(|(offsets, _)| offsets.end > start) {
                let offsets = offsets.start.max(start)..offsets.end;
                // A range may begin with the last offset of the range before it.
                match parts
                    .last_mut()
                    .filter(|(previous, _)| previous.end > offsets.start)
                {
                    // Only a renewal leaves that offset acquired, so it yields to the later range.
                    Some((renewed, AcknowledgeType::Renew)) => renewed.end = offsets.start,
                    Some(_) => return Err(invalid_state(OFFSET_NOT_ACQUIRED)),
                    None => {}
                }
                for run in self.runs.overlapping(offsets.clone()) {
                    check_holder(run, holder)?;
                }
                if kind == AcknowledgeType::Renew && !rules.allows_renewal {
                    return Err(invalid_state(
                        "Renewing acquisition locks is not enabled for the group.",
                    ));
                }
                parts.push((offsets, kind));
            }
        }
        Ok(parts)
    }

    fn check_is_inside(&self, one: &Acknowledgement) -> Result<(), ApiError> {
        let end = self.runs.end();
        let which = if end == self.runs.start() {
            return Err(Self::nothing_in_flight());
        } else if one.first_offset >= end {
            "first"
        } else if one.last_offset >= end {
            "last"
        } else {
            return Ok(());
        };
        let message =
            format!("Batch record not found. The {which} offset in request is past acquired records.");
        Err(ApiError::new(ErrorCode::InvalidRequest, message))
    }

    pub(in crate::share) fn nothing_in_flight() -> ApiError {
        invalid_state("Batch record not found. The request batch offsets are not found in the cache.")
    }
}
