//! Compares the window with a plain array of offsets under random operations.
//!
//! Writes fail, lose their answers and arrive late, and the window is loaded again at any time. No record
//! whose acceptance was confirmed is acquired again, and in the end every record is finished.

use std::collections::BTreeSet;

use fastrand::Rng;

use super::runs::{Lock, Status};
use super::window_test::{RULES, read};
use super::*;
use kavka_coordinator::share::StateBatch;

const OFFSETS: i64 = 150;
const NEW: Status = Status {
    state: RecordState::Available,
    storage: Storage::Settled,
    delivery_count: 0,
    first_portion: 0,
};

struct Model {
    random: Rng,
    rules: Rules,
    now_ms: MonotonicMs,
    log: Vec<BatchSpan>,
    log_start: i64,
    window: Window,
    array: Vec<Status>,
    /// What the share coordinator has: the start, and the delivery count and state of each offset.
    stored_start: i64,
    stored: Vec<(i16, i8)>,
    in_flight: Option<Write>,
    late: Vec<Write>,
    delivered: BTreeSet<i64>,
    confirmed: BTreeSet<i64>,
}

impl Model {
    fn new(seed: u64) -> Self {
        let mut random = Rng::with_seed(seed);
        let (mut log, mut first) = (Vec::new(), 0);
        while first < OFFSETS {
            let longest = if random.u8(..10) == 0 { 40 } else { 6 };
            let offsets = first..(first + random.i64(1..longest)).min(OFFSETS);
            first = offsets.end;
            if first == OFFSETS || random.u8(..8) > 0 {
                let is_deliverable = random.u8(..8) > 0;
                log.push(BatchSpan {
                    offsets,
                    is_deliverable,
                });
            }
        }
        let rules = Rules {
            delivery_count_limit: random.i16(2..7),
            record_locks_max: random.i64(5..40),
            has_dead_letters: random.bool(),
            ..RULES
        };
        Self {
            random,
            rules,
            now_ms: MonotonicMs::at(0),
            log,
            log_start: 0,
            window: Window::load(0, &[], &rules),
            array: vec![NEW; OFFSETS as usize],
            stored_start: 0,
            stored: vec![(0, 0); OFFSETS as usize],
            in_flight: None,
            late: Vec::new(),
            delivered: BTreeSet::new(),
            confirmed: BTreeSet::new(),
        }
    }

    fn start(&self) -> i64 {
        let is_done = |status: &&Status| status.state.is_finished() && status.storage == Storage::Settled;
        self.array.iter().take_while(is_done).count() as i64
    }

    fn has_record(&self, offset: i64) -> bool {
        let mut batches = self.log.iter();
        batches.any(|batch| batch.is_deliverable && batch.offsets.contains(&offset))
    }

    fn compare(&self) {
        assert_eq!(self.window.start_offset(), self.start());
        let mut found = Vec::new();
        for run in self.window.runs.iter() {
            assert_eq!(run.first, self.start() + found.len() as i64);
            found.extend((run.first..run.end).map(|_| Status {
                first_portion: 0,
                ..run.status
            }));
        }
        found.resize((OFFSETS - self.start()) as usize, NEW);
        assert_eq!(found, self.array[self.start() as usize..]);
    }

    fn fetch(&mut self, holder: Holder) {
        self.window.skip_below(self.log_start);
        for status in &mut self.array[..self.log_start as usize] {
            if status.is_available() {
                status.state = RecordState::Archived;
            }
        }
        let (max_records, is_exact) = (self.random.i64(1..15), self.random.bool());
        let mut acquisition = Acquisition::new(holder, max_records, self.random.i64(0..8), is_exact);
        let mut known = 0;
        while let Some((from, batch)) = read(
            &mut self.window,
            &mut acquisition,
            &self.log,
            (&self.rules, self.now_ms),
        ) {
            for offset in from..batch.offsets.end {
                if !self.has_record(offset) && self.array[offset as usize].is_available() {
                    self.array[offset as usize].state = RecordState::Archived;
                }
            }
            for range in &acquisition.ranges[known..] {
                self.acquire(holder, range, is_exact);
            }
            known = acquisition.ranges.len();
        }
        let offsets = Vec::from_iter(acquisition.ranges.iter().flat_map(|range| range.offsets.clone()));
        assert!(offsets.is_sorted() && (!is_exact || offsets.len() as i64 <= max_records));
        let limit = self.rules.delivery_count_limit;
        let is_last_try = |range: &AcquiredRange| range.delivery_count == limit;
        assert!(offsets.len() == 1 || !acquisition.ranges.iter().any(is_last_try));
        // The lowest record that can be had comes first.
        let end = offsets.first().copied().unwrap_or(OFFSETS);
        for (offset, status) in (0..end).zip(&self.array) {
            let is_in_reach =
                status.delivery_count > 0 || offset < self.start() + self.rules.record_locks_max;
            assert!(
                !(status.is_available() && is_in_reach),
                "{offset} was passed over"
            );
        }
        if self.random.u8(..10) > 0 {
            return self.delivered.extend(offsets);
        }
        self.window.take_back(holder, &acquisition.ranges);
        for offset in offsets {
            self.array[offset as usize].state = RecordState::Available;
            self.array[offset as usize].delivery_count -= 1;
        }
    }

    fn acquire(&mut self, holder: Holder, range: &AcquiredRange, is_exact: bool) {
        let limit = self.start() + self.rules.record_locks_max;
        assert!(!is_exact || range.delivery_count > 1 || range.offsets.end <= limit);
        for offset in range.offsets.clone() {
            assert!(
                self.has_record(offset) && !self.confirmed.contains(&offset),
                "{offset}"
            );
            let (status, deadline_ms) = (&mut self.array[offset as usize], self.now_ms + 100);
            assert!(status.is_available(), "{offset} is {status:?}");
            status.state = RecordState::Acquired(Lock { holder, deadline_ms });
            status.delivery_count += 1;
            assert_eq!(status.delivery_count, range.delivery_count);
            assert!(status.delivery_count <= self.rules.delivery_count_limit);
        }
    }

    fn given_up(&self, cause: Cause) -> RecordState {
        match self.rules.has_dead_letters {
            true => RecordState::Archiving(cause),
            false => RecordState::Archived,
        }
    }

    fn released(&self, offset: usize) -> RecordState {
        match self.array[offset].delivery_count < self.rules.delivery_count_limit {
            true => RecordState::Available,
            false => self.given_up(Cause::DeliveryCountLimit),
        }
    }

    fn holds(&self, holder: Holder, offset: i64) -> bool {
        let lock = self.array.get(offset as usize).and_then(Status::lock);
        lock.is_some_and(|lock| lock.holder == holder)
    }

    /// Most acknowledgements begin at a record that the member holds, and some reach too far.
    fn acknowledge_at_random(&mut self, holder: Holder) {
        let held = Vec::from_iter((0..OFFSETS).filter(|offset| self.holds(holder, *offset)));
        let first = self.random.choice(held).unwrap_or(self.random.i64(0..OFFSETS));
        let own = (first..OFFSETS)
            .take_while(|offset| self.holds(holder, *offset))
            .count() as i64;
        let length = self.random.i64(1..=own + 1);
        let count = if self.random.bool() { 1 } else { length };
        let types = (0..count)
            .map(|_| [0, 1, 1, 1, 2, 2, 2, 3, 4][self.random.usize(..9)])
            .collect();
        self.acknowledge(holder, first..first + length, types);
    }

    fn acknowledge(&mut self, holder: Holder, offsets: Range<i64>, types: Vec<i8>) {
        let one = [Acknowledgement {
            first_offset: offsets.start,
            last_offset: offsets.end - 1,
            types: types.clone(),
        }];
        let outcome = self.window.acknowledge(holder, &one, &self.rules, self.now_ms);
        let start = self.start();
        let inside = Vec::from_iter(
            offsets
                .zip(types.iter().cycle())
                .filter(|(offset, _)| *offset >= start),
        );
        assert_eq!(
            outcome.is_ok(),
            inside.iter().all(|(offset, _)| self.holds(holder, *offset))
        );
        for (offset, kind) in inside.into_iter().filter(|_| outcome.is_ok()) {
            let (offset, deadline_ms) = (offset as usize, self.now_ms + 100);
            let state = match kind {
                0 => RecordState::Archived,
                1 => RecordState::Acknowledged,
                2 => self.released(offset),
                3 => self.given_up(Cause::Rejected),
                _ => RecordState::Acquired(Lock { holder, deadline_ms }),
            };
            if *kind != 4 {
                assert_eq!(outcome, Ok(true));
                self.array[offset].storage = Storage::Due(self.array[offset].lock());
            }
            self.array[offset].state = state;
        }
    }

    fn release_if(&mut self, is_over: impl Fn(Lock) -> bool) {
        for offset in 0..self.array.len() {
            if self.array[offset].lock().is_some_and(&is_over) {
                self.array[offset].state = self.released(offset);
                self.array[offset].storage = Storage::Due(None);
            }
        }
    }

    fn pass_time(&mut self, ms: i64) {
        self.now_ms += ms;
        let now_ms = self.now_ms;
        self.window.expire(now_ms, &self.rules);
        self.release_if(|lock| lock.deadline_ms <= now_ms);
    }

    fn end_session(&mut self, holder: Holder) {
        self.window.release_all(holder, &self.rules);
        self.release_if(|lock| lock.holder == holder);
        for status in &mut self.array {
            if let Storage::Due(Some(lock)) | Storage::Sent(Some(lock)) = &mut status.storage
                && lock.holder == holder
            {
                lock.deadline_ms = MonotonicMs::MIN;
            }
        }
    }

    fn write_letters(&mut self, count: usize) {
        let letters = Vec::from_iter(self.window.dead_letters().take(count));
        self.window.archive(&letters);
        let is_due = |status: &&mut Status| {
            matches!(status.state, RecordState::Archiving(_)) && status.storage == Storage::Settled
        };
        for status in self.array.iter_mut().filter(is_due).take(count) {
            (status.state, status.storage) = (RecordState::Archived, Storage::Due(None));
        }
    }

    fn begin_write(&mut self) {
        let Some(write) = self.window.begin_write() else {
            return;
        };
        let unfinished = self.array.iter().position(|status| !status.state.is_finished());
        assert_eq!(
            write.start_offset,
            unfinished.map_or(OFFSETS, |offset| offset as i64)
        );
        let above = self.array[write.start_offset as usize..].iter();
        let complete = above.filter(|status| status.state.is_finished()).count();
        assert_eq!(write.delivery_complete_count as usize, complete);
        for status in &mut self.array {
            if let Storage::Due(lock) = status.storage {
                status.storage = Storage::Sent(lock);
            }
        }
        assert!(self.in_flight.replace(write).is_none());
    }

    /// The higher delivery count wins, and then the higher state.
    fn apply(&mut self, write: &Write) {
        self.stored_start = self.stored_start.max(write.start_offset);
        for batch in &write.batches {
            for stored in &mut self.stored[batch.first_offset as usize..=batch.last_offset as usize] {
                *stored = (batch.delivery_count, batch.delivery_state).max(*stored);
            }
        }
    }

    fn end_write(&mut self, is_confirmed: bool) {
        let Some(write) = self.in_flight.take() else {
            return;
        };
        self.window.end_write(is_confirmed);
        match is_confirmed {
            true => self.apply(&write),
            false => self.late.push(write),
        }
        for (offset, status) in (0..).zip(&mut self.array) {
            let Storage::Sent(lock) = status.storage else {
                continue;
            };
            status.storage = Storage::Settled;
            match (is_confirmed, lock) {
                (true, _) if status.state == RecordState::Acknowledged => drop(self.confirmed.insert(offset)),
                (true, _) => {}
                (false, Some(lock)) => status.state = RecordState::Acquired(lock),
                (false, None) => status.storage = Storage::Due(None),
            }
        }
    }

    fn reload(&mut self) {
        self.late.extend(self.in_flight.take());
        let mut batches = Vec::new();
        for (offset, &(delivery_count, delivery_state)) in (0..).zip(&self.stored) {
            let state = match delivery_state {
                _ if offset < self.stored_start => RecordState::Archived,
                0 => RecordState::Available,
                2 => RecordState::Acknowledged,
                3 if delivery_count < self.rules.delivery_count_limit => {
                    RecordState::Archiving(Cause::Rejected)
                }
                3 => RecordState::Archiving(Cause::DeliveryCountLimit),
                _ => RecordState::Archived,
            };
            self.array[offset as usize] = Status {
                state,
                delivery_count,
                ..NEW
            };
            batches.extend((delivery_count > 0).then_some(StateBatch {
                first_offset: offset,
                last_offset: offset,
                delivery_state,
                delivery_count,
            }));
        }
        self.window = Window::load(self.stored_start, &batches, &self.rules);
    }

    fn step(&mut self) {
        let (holder, chance) = (Holder(self.random.u64(..3)), self.random.u8(..100));
        match self.random.u8(..100) {
            0..20 => self.fetch(holder),
            20..50 => self.acknowledge_at_random(holder),
            50..65 => self.begin_write(),
            65..80 => self.end_write(chance < 70),
            80..85 => self.pass_time(chance.into()),
            85..88 => self.end_session(holder),
            88..92 => self.write_letters(chance as usize % 4),
            92..96 if !self.late.is_empty() => {
                let write = self.late.swap_remove(self.random.usize(..self.late.len()));
                self.apply(&write);
            }
            96..99 => self.reload(),
            99 => {
                self.log_start = self
                    .log_start
                    .max(self.start() + i64::from(chance % 10))
                    .min(OFFSETS)
            }
            _ => {}
        }
    }

    fn drain(&mut self) {
        for _ in 0..20 * OFFSETS {
            self.pass_time(100);
            self.fetch(Holder(0));
            for offset in self.start()..OFFSETS {
                if self.holds(Holder(0), offset) {
                    self.acknowledge(Holder(0), offset..offset + 1, vec![1]);
                }
            }
            self.write_letters(usize::MAX);
            self.end_write(true);
            self.begin_write();
            self.compare();
            if self.start() == OFFSETS && self.in_flight.is_none() {
                return;
            }
        }
        panic!("the window stands at {}", self.start());
    }
}

#[test]
fn window_agrees_with_an_array_of_offsets() {
    kavka_test_support::seeds::run_seeds(80, |seed| {
        let mut model = Model::new(seed);
        for _ in 0..400 {
            model.step();
            model.compare();
        }
        model.drain();
        assert_eq!(model.stored_start, OFFSETS);
        let mut records = (model.log_start..OFFSETS).filter(|offset| model.has_record(*offset));
        assert_eq!(records.find(|offset| !model.delivered.contains(offset)), None);
    });
}
