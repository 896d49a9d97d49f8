//! Tries every short order of what can happen to a log, against a model of what a power loss leaves.

use std::collections::HashSet;

use super::*;

const STEPS: usize = 7;

#[derive(Debug, Clone, Copy)]
enum Step {
    AppendWithOneAck,
    AppendWithAllAcks,
    AppendWithFlush,
    Roll,
    /// The oldest or the newest entry in flight ends, with or without its sync.
    EndEntry {
        is_oldest: bool,
        is_synced: bool,
    },
    BeginLane,
    EndLane,
    Truncate,
    Compact,
    Lead,
    LoseJournal,
}

const ALL: [Step; 14] = [
    Step::AppendWithOneAck,
    Step::AppendWithAllAcks,
    Step::AppendWithFlush,
    Step::Roll,
    end_entry(true, true),
    end_entry(true, false),
    end_entry(false, true),
    end_entry(false, false),
    Step::BeginLane,
    Step::EndLane,
    Step::Truncate,
    Step::Compact,
    Step::Lead,
    Step::LoseJournal,
];

const fn end_entry(is_oldest: bool, is_synced: bool) -> Step {
    Step::EndEntry { is_oldest, is_synced }
}

#[derive(Debug, Clone, Copy)]
struct Record {
    /// Tells it from an earlier record with its offset.
    id: u32,
    has_all_acks: bool,
    needs_flush: bool,
    is_in_segment: bool,
    is_in_journal: bool,
}

/// A sync of the segments that is under way.
#[derive(Debug, Clone)]
struct Sync {
    generation: Generation,
    end: LogOffsetMetadata,
    ids: Vec<u32>,
    flushes: bool,
    epoch: Option<i32>,
    has_new_mark: bool,
}

/// Each record has one byte.
#[derive(Debug, Clone)]
struct Model {
    state: DurableState,
    records: Vec<Record>,
    base_offset: i64,
    recovery_point: i64,
    /// Each with the records that its sync puts into the journal.
    entries: Vec<(Entry, Vec<u32>)>,
    sync: Option<Sync>,
    next_id: u32,
    /// The commit epoch that the last record needs, and the one that is stored.
    epochs: (i32, i32),
    inherited_end: i64,
}

impl Model {
    fn log_end(&self) -> LogOffsetMetadata {
        let message_offset = self.records.len() as i64;
        LogOffsetMetadata {
            message_offset,
            segment_base_offset: self.base_offset,
            relative_position_in_segment: message_offset - self.base_offset,
        }
    }

    fn ids_from(&self, offset: i64) -> Vec<u32> {
        Vec::from_iter(self.records.iter().skip(offset as usize).map(|it| it.id))
    }

    fn add_entry(&mut self, entry: Entry) {
        assert!(self.state.is_next(&entry));
        self.state.on_entry_added(&entry);
        self.entries
            .push((entry, self.ids_from(entry.from.message_offset)));
    }

    fn append(&mut self, has_all_acks: bool, needs_flush: bool) {
        let from = self.log_end();
        self.next_id += 1;
        self.records.push(Record {
            id: self.next_id,
            has_all_acks,
            needs_flush,
            is_in_segment: false,
            is_in_journal: false,
        });
        let to = self.log_end();
        if needs_flush {
            self.state.require_flush(to.message_offset);
        } else if has_all_acks {
            self.state.require(to.message_offset);
            if let Some(entry) = self.state.next_entry(to).filter(|entry| entry.from == from) {
                self.add_entry(entry);
            }
        }
    }

    fn begin_lane(&mut self) {
        if let Some(entry) = self.state.next_entry(self.log_end()) {
            self.add_entry(entry);
            return self.state.leave_lane();
        }
        let flushes = self.state.is_flush_due();
        let first = if flushes { 0 } else { self.state.end.message_offset };
        self.sync = Some(Sync {
            generation: self.state.generation(),
            end: self.log_end(),
            ids: self.ids_from(first),
            flushes,
            epoch: self.state.unstored_epoch(),
            has_new_mark: self.state.begin_mark(|| 1, self.base_offset).is_some(),
        });
    }

    fn end_lane(&mut self, sync: Sync) {
        for record in self.records.iter_mut().filter(|it| sync.ids.contains(&it.id)) {
            record.is_in_segment = true;
        }
        if let Some(epoch) = sync.epoch {
            self.epochs.1 = epoch;
            self.state.on_epoch_stored(epoch);
        }
        if sync.flushes && sync.generation == self.state.generation() {
            self.recovery_point = sync.end.message_offset;
        }
        self.state.on_synced(sync.generation, sync.end);
        if sync.has_new_mark {
            self.state.on_mark_synced(sync.generation);
        }
        self.state.leave_lane();
    }

    fn forget_entries(&mut self) {
        self.records.iter_mut().for_each(|it| it.is_in_journal = false);
        self.entries.iter_mut().for_each(|(_, ids)| ids.clear());
    }

    fn remove_mark(&mut self, mark: Option<i64>) {
        if mark.is_some() {
            self.records.iter_mut().for_each(|it| it.is_in_segment = true);
            self.forget_entries();
        }
    }

    /// Returns `None` if the step cannot happen now.
    fn after(mut self, step: Step) -> Option<Self> {
        let end_offset = self.log_end().message_offset;
        match step {
            Step::AppendWithOneAck => self.append(false, false),
            Step::AppendWithAllAcks => self.append(true, false),
            Step::AppendWithFlush => self.append(false, true),
            Step::Roll => self.base_offset = end_offset,
            Step::EndEntry { is_oldest, is_synced } => {
                let newest = self.entries.len().checked_sub(1)?;
                let (entry, ids) = self.entries.remove(if is_oldest { 0 } else { newest });
                for record in self.records.iter_mut().filter(|it| ids.contains(&it.id)) {
                    record.is_in_journal |= is_synced;
                }
                self.state.on_entry_ended(&entry, is_synced);
            }
            Step::BeginLane if self.state.is_in_lane && self.sync.is_none() => self.begin_lane(),
            Step::BeginLane => return None,
            Step::EndLane => self.sync.take().map(|sync| self.end_lane(sync))?,
            Step::Truncate => {
                self.records.pop()?;
                let offset = end_offset - 1;
                let mark = self.state.on_truncation(offset);
                self.remove_mark(mark);
                // It follows now, so it has promised nothing.
                (self.records.iter_mut()).for_each(|it| (it.has_all_acks, it.needs_flush) = (false, false));
                self.base_offset = self.base_offset.min(offset);
                self.recovery_point = self.recovery_point.min(offset);
                self.inherited_end = 0;
            }
            Step::Compact => {
                let mark = self.state.take_mark(self.base_offset - 1);
                self.remove_mark(mark);
            }
            Step::Lead if end_offset > 0 => {
                (self.epochs.0, self.inherited_end) = (self.epochs.0 + 1, end_offset);
                (self.state).require_commit_epoch(self.epochs.0, end_offset, end_offset);
            }
            Step::Lead => return None,
            Step::LoseJournal => {
                self.forget_entries();
                self.state.on_entries_lost(self.recovery_point);
            }
        }
        self.state.enter_lane_if_needed();
        Some(self)
    }

    fn assert_safe(&self, steps: &[Step]) {
        self.state.assert_invariants();
        let end = self.state.end().message_offset as usize;
        let is_kept = |it: &Record| it.is_in_segment || it.is_in_journal && !it.needs_flush;
        assert!(self.records[..end].iter().all(is_kept), "{steps:?}");
        let committable = if self.state.is_behind() {
            end
        } else {
            self.records.len()
        };
        let is_promised = |it: &Record| it.has_all_acks || it.needs_flush;
        assert!(
            !self.records[end..committable].iter().any(is_promised),
            "{steps:?}"
        );
        let commits_inherited = self.inherited_end > 0 && committable as i64 >= self.inherited_end;
        assert!(!commits_inherited || self.epochs.0 == self.epochs.1, "{steps:?}");
    }

    /// Even a journal that refuses all entries must not keep the end back.
    fn assert_catches_up(mut self, steps: &[Step]) {
        for step in [end_entry(true, false), Step::BeginLane, Step::EndLane].repeat(STEPS + 2) {
            self = self.clone().after(step).unwrap_or(self);
            if !self.state.is_behind() {
                return;
            }
        }
        panic!("the end stays behind after {steps:?}");
    }
}

#[test]
fn no_order_of_events_commits_what_a_power_loss_would_take_or_keeps_the_end_behind() {
    let mut prepared = Model {
        state: DurableState::new(0),
        records: Vec::new(),
        base_offset: 0,
        recovery_point: 0,
        entries: Vec::new(),
        sync: None,
        next_id: 0,
        epochs: (0, 0),
        inherited_end: 0,
    };
    let new = prepared.clone();
    prepared.state.enter_lane();
    let prepared = (prepared.after(Step::BeginLane)).and_then(|it| it.after(Step::EndLane));
    let (mut models, mut seen) = (
        vec![(new, Vec::new()), (prepared.unwrap(), Vec::new())],
        HashSet::new(),
    );
    for _ in 0..STEPS {
        for (model, steps) in std::mem::take(&mut models) {
            for (step, next) in ALL
                .into_iter()
                .filter_map(|it| Some((it, model.clone().after(it)?)))
            {
                if seen.insert(format!("{next:?}")) {
                    let steps = [&steps[..], &[step]].concat();
                    next.assert_safe(&steps);
                    next.clone().assert_catches_up(&steps);
                    models.push((next, steps));
                }
            }
        }
    }
    assert!(models.iter().any(|(model, _)| model.entries.len() > 2));
}
