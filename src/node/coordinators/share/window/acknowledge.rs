//! Checks and applies a member's acknowledgements for one partition, all of them or none. Pure.
//!
//! They fail with INVALID_RECORD_STATE if the member does not hold one of the records, and with
//! INVALID_REQUEST if the window has records and an offset lies past its end. An offset below the window is
//! ignored. Offsets with nothing to deliver, such as markers, need no acknowledgement.

use std::ops::Range;

use super::runs::{Lock, RecordState, Run, Storage};
use super::{Cause, GiveUpReason, Holder, Rules, Window};
use kavka_io::clock::MonotonicMs;
use kavka_protocol::{ApiError, ErrorCode};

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
pub struct Acknowledgement {
    pub first_offset: i64,
    pub last_offset: i64,
    pub types: Vec<i8>,
}

impl Acknowledgement {
    /// The checks that need no window. Only what has passed them may reach one.
    pub fn are_well_formed(all: &[Self], may_renew: bool) -> bool {
        let is_known = |id: &i8| match AcknowledgeType::from_id(*id) {
            Some(AcknowledgeType::Renew) => may_renew,
            known => known.is_some(),
        };
        let mut previous_last = -1;
        for one in all {
            // A range may begin with the last offset of the range before it, but not below that.
            let is_in_order = previous_last <= one.first_offset && one.first_offset <= one.last_offset;
            if !is_in_order || !one.has_fitting_type_count() || !one.types.iter().all(is_known) {
                return false;
            }
            previous_last = one.last_offset;
        }
        true
    }

    fn has_fitting_type_count(&self) -> bool {
        match self.types.len() {
            0 => false,
            1 => true,
            // Both offsets are inclusive, so their distance is one less than the number of offsets.
            count => self.last_offset.checked_sub(self.first_offset) == Some(count as i64 - 1),
        }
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

/// Fails unless the member holds the run.
fn check_holder(run: &Run, holder: Holder) -> Result<(), ApiError> {
    let lock = run.status.lock();
    if lock.is_some_and(|lock| lock.holder == holder) {
        return Ok(());
    }
    // Kafka's message speaks of a batch while the records that were first delivered together (their number is
    // `first_portion`) still have one status, and of an offset after that.
    let is_whole = run.status.delivery_count > 0 && run.end - run.first >= run.status.first_portion;
    let message = match (lock, is_whole) {
        (Some(_), true) => "Member is not the owner of batch record",
        (Some(_), false) => "Member is not the owner of offset",
        (None, true) => "The batch cannot be acknowledged. The batch is not in the acquired state.",
        (None, false) => OFFSET_NOT_ACQUIRED,
    };
    Err(invalid_state(message))
}

impl Window {
    /// Returns true if the member may be answered only after the next write.
    pub(crate) fn acknowledge(
        &mut self,
        holder: Holder,
        acknowledgements: &[Acknowledgement],
        rules: &Rules,
        now_ms: MonotonicMs,
    ) -> Result<bool, ApiError> {
        let parts = self.checked_parts(holder, acknowledgements, rules)?;
        let awaits_write = parts.iter().any(|(_, kind)| *kind != AcknowledgeType::Renew)
            || acknowledgements
                .iter()
                .any(|one| self.is_passed_but_unstored(one));
        let deadline_ms = now_ms.saturating_add(rules.lock_duration_ms.into());
        self.note_given_up_parts(&parts, rules);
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

    /// True if `one` names an offset that the window's start has passed, but not the stored start: with the
    /// window at 20 and 10 stored, one of 10 to 19. Such an offset is ignored, but the answer must wait for
    /// the write, or the next leader could deliver it again.
    fn is_passed_but_unstored(&self, one: &Acknowledgement) -> bool {
        let (first_unstored, last_passed) = (self.stored.start_offset, self.runs.start() - 1);
        one.first_offset.max(first_unstored) <= one.last_offset.min(last_passed)
    }

    /// Notes for the broker's log the records that are never delivered again. A rejection causes that at any
    /// delivery count, a release only at the group's limit of deliveries.
    fn note_given_up_parts(&mut self, parts: &[(Range<i64>, AcknowledgeType)], rules: &Rules) {
        for (offsets, kind) in parts {
            let (reason, count_min) = match kind {
                AcknowledgeType::Reject => (GiveUpReason::Rejected, 0),
                AcknowledgeType::Release => (GiveUpReason::Released, rules.delivery_count_limit),
                _ => continue,
            };
            self.note_given_up(offsets.clone(), reason, |status| {
                status.delivery_count >= count_min
            });
        }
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
                // A range may begin with the last offset of the range before it. Only a renewal leaves that
                // offset acquired, and the later range then takes it over.
                if let Some((previous, previous_kind)) = parts.last_mut()
                    && previous.end > offsets.start
                {
                    if *previous_kind != AcknowledgeType::Renew {
                        return Err(invalid_state(OFFSET_NOT_ACQUIRED));
                    }
                    previous.end = offsets.start;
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
        if end == self.runs.start() {
            return Err(Self::nothing_in_flight());
        }
        if one.first_offset < end && one.last_offset < end {
            return Ok(());
        }
        let which = if one.first_offset >= end { "first" } else { "last" };
        let message =
            format!("Batch record not found. The {which} offset in request is past acquired records.");
        Err(ApiError::new(ErrorCode::InvalidRequest, message))
    }

    pub(crate) fn nothing_in_flight() -> ApiError {
        invalid_state("Batch record not found. The request batch offsets are not found in the cache.")
    }
}
