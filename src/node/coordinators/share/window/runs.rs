//! Keeps the status of each offset of a window, as runs of equal neighbours. Pure.
//!
//! The runs are sorted and leave no holes. After every change equal neighbours are one run again, and the
//! finished runs at the front are gone. A change takes one pass, however many ranges it names.
//!
//! A window is the range of a partition's offsets that are in flight in one share group.

use std::ops::Range;

use kavka_io::clock::MonotonicMs;

use super::{Cause, Holder, Rules};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Lock {
    /// The member that has acquired the record.
    pub holder: Holder,
    pub deadline_ms: MonotonicMs,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RecordState {
    Available,
    Acquired(Lock),
    Acknowledged,
    /// The group has given the record up, and its dead letter is yet to be written.
    Archiving(Cause),
    Archived,
}

impl RecordState {
    pub(super) fn released(delivery_count: i16, rules: &Rules) -> Self {
        match delivery_count < rules.delivery_count_limit {
            true => Self::Available,
            false => Self::undeliverable(Cause::DeliveryCountLimit, rules),
        }
    }

    pub(super) fn undeliverable(cause: Cause, rules: &Rules) -> Self {
        match rules.has_dead_letters {
            true => Self::Archiving(cause),
            false => Self::Archived,
        }
    }

    pub(super) fn is_finished(self) -> bool {
        matches!(self, Self::Acknowledged | Self::Archived)
    }
}

/// How far a state is on its way to the share coordinator. If the write fails, an acknowledgement is undone,
/// which puts the lock back. Any other change is written again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Storage {
    /// The state is stored, or needs no write.
    Settled,
    /// The state waits for the next write. After an acknowledgement, this has the lock to put back.
    Due(Option<Lock>),
    /// The state is in the write in flight.
    Sent(Option<Lock>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Status {
    pub state: RecordState,
    pub storage: Storage,
    pub delivery_count: i16,
    /// How many records were delivered together with this one the first time. If it keeps failing, it is
    /// delivered in ever smaller parts of that portion.
    pub first_portion: i64,
}

impl Status {
    const UNDELIVERED: Self = Self {
        state: RecordState::Available,
        storage: Storage::Settled,
        delivery_count: 0,
        first_portion: 0,
    };

    pub(super) fn is_available(&self) -> bool {
        self.state == RecordState::Available && self.storage == Storage::Settled
    }

    pub(super) fn lock(&self) -> Option<Lock> {
        match self.state {
            RecordState::Acquired(lock) => Some(lock),
            _ => None,
        }
    }
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Run {
    pub first: i64,
    /// The offset after the last one.
    pub end: i64,
    pub status: Status,
}

#[derive(Debug)]
pub(super) struct Runs {
    start: i64,
    runs: Vec<Run>,
}

impl Runs {
    pub(super) fn starting_at(start: i64) -> Self {
        let runs = Vec::new();
        Self { start, runs }
    }

    pub(super) fn start(&self) -> i64 {
        self.start
    }

    pub(super) fn end(&self) -> i64 {
        self.runs.last().map_or(self.start, |run| run.end)
    }

    pub(super) fn iter(&self) -> std::slice::Iter<'_, Run> {
        self.runs.iter()
    }

    /// The whole runs that have an offset in the range.
    pub(super) fn overlapping(&self, offsets: Range<i64>) -> impl Iterator<Item = &Run> {
        let index = self.runs.partition_point(|run| run.end <= offsets.start);
        let from_start = self.runs[index..].iter();
        from_start.take_while(move |run| run.first.max(offsets.start) < offsets.end)
    }

    /// Adds offsets that have not been delivered.
    pub(super) fn extend_to(&mut self, end: i64) {
        let (first, status) = (self.end(), Status::UNDELIVERED);
        if first < end {
            self.runs.push(Run { first, end, status });
        }
    }

    /// Applies a change to each of the ranges, which must ascend and must not overlap.
    pub(super) fn change<T>(
        &mut self,
        changes: impl IntoIterator<Item = (Range<i64>, T)>,
        mut apply: impl FnMut(&mut Status, &T),
    ) {
        let changes = changes.into_iter().filter(|(offsets, _)| !offsets.is_empty());
        let mut changes = changes.peekable();
        if changes.peek().is_none() {
            return self.tidy();
        }
        let mut changed = Vec::with_capacity(self.runs.len() + 2);
        for run in &self.runs {
            let mut first = run.first;
            while first < run.end {
                // The ranges that are passed are skipped.
                while changes.next_if(|(offsets, _)| offsets.end <= first).is_some() {}
                let mut status = run.status;
                // The run is cut where the current range ends, or where the next one begins.
                let end = match changes.peek() {
                    Some((offsets, change)) if offsets.start <= first => {
                        apply(&mut status, change);
                        offsets.end.min(run.end)
                    }
                    Some((offsets, _)) => offsets.start.min(run.end),
                    None => run.end,
                };
                changed.push(Run { first, end, status });
                first = end;
            }
        }
        self.runs = changed;
        self.tidy();
    }

    /// `apply` gets the length and the status of each run.
    pub(super) fn change_all(&mut self, mut apply: impl FnMut(i64, &mut Status)) {
        for run in &mut self.runs {
            apply(run.end - run.first, &mut run.status);
        }
        self.tidy();
    }

    /// Joins equal neighbours, and moves the start past the runs that are finished and stored.
    fn tidy(&mut self) {
        self.runs.dedup_by(|next, run| {
            let is_equal = next.status == run.status;
            if is_equal {
                run.end = next.end;
            }
            is_equal
        });
        let is_done = |run: &&Run| run.status.state.is_finished() && run.status.storage == Storage::Settled;
        let done = self.runs.iter().take_while(is_done).count();
        if let Some(last) = self.runs.drain(..done).next_back() {
            self.start = last.end;
        }
        self.assert_sound();
    }

    /// A hole would skip records, and a write must never carry a record that a member holds.
    fn assert_sound(&self) {
        let mut next = self.start;
        for run in &self.runs {
            let status = &run.status;
            let may_be_held = status.storage == Storage::Settled && status.delivery_count > 0;
            let is_in_place = run.first == next && run.first < run.end;
            assert!(
                is_in_place && (may_be_held || status.lock().is_none()),
                "a share window has {run:?} at offset {next}"
            );
            next = run.end;
        }
    }
}
