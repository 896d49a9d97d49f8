//! Remembers each record that a partition has ever had, as its leader wrote it.
//!
//! Each leader epoch continues an earlier one, so the epochs form a tree with branches.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::super::log_files::StoredBatch;
use crate::isolation::now_ms;
use kavka_concepts::copy_append::{MARK, PRODUCER_ID_SHIFT};
use kavka_log::{FetchIsolation, UnifiedLog};
use kavka_record::control_record::{ControlRecordType, control_type_of};
use kavka_record::{Record, records_of};

/// An epoch that is given out again after a rollback is known here by a number that is so much higher.
pub const REPEATED_EPOCHS: i32 = 10_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Plain,
    Transactional,
    Commit,
    Abort,
}

#[derive(Debug, Clone)]
pub struct Entry {
    pub record: Record,
    pub kind: Kind,
    pub producer_id: i64,
    producer_epoch: i16,
    sequence: Option<i64>,
    pub epoch: i32,
    pub written_ms: i64,
    pub committed_ms: Option<i64>,
}

impl Entry {
    pub fn all_in(StoredBatch { header, bytes }: &StoredBatch) -> Vec<Self> {
        let kind = match header.is_control() {
            _ if header.records_count == 0 => return Vec::new(),
            true if control_type_of(bytes).unwrap() == ControlRecordType::Commit => Kind::Commit,
            true => Kind::Abort,
            false if header.is_transactional() => Kind::Transactional,
            false => Kind::Plain,
        };
        let first_sequence = header.has_sequence().then_some(i64::from(header.base_sequence));
        let entry = |record: Record| Self {
            sequence: first_sequence.map(|first| first + record.offset - header.base_offset),
            record,
            kind,
            producer_id: header.producer_id,
            producer_epoch: header.producer_epoch,
            epoch: header.partition_leader_epoch,
            written_ms: now_ms(),
            committed_ms: None,
        };
        records_of(bytes)
            .unwrap()
            .map(Result::unwrap)
            .map(entry)
            .collect()
    }

    /// The committed records that a replica has now.
    pub fn all_held(log: &UnifiedLog) -> Vec<Self> {
        let offsets = log.log_start_offset()..log.high_watermark();
        let batches = batches_in(log, offsets.clone());
        batches
            .iter()
            .flat_map(Self::all_in)
            .filter(|it| offsets.contains(&it.offset()))
            .collect()
    }

    pub fn offset(&self) -> i64 {
        self.record.offset
    }

    pub fn is_marker(&self) -> bool {
        matches!(self.kind, Kind::Commit | Kind::Abort)
    }

    pub fn copied_producer_id(&self) -> i64 {
        match self.producer_id {
            -1 => -1,
            id => id + PRODUCER_ID_SHIFT,
        }
    }

    /// True if one is a copy of the other.
    pub fn is_like(&self, other: &Self) -> bool {
        let rest = |it: &Self| {
            (
                it.kind,
                it.producer_id % PRODUCER_ID_SHIFT,
                it.producer_epoch,
                it.sequence,
            )
        };
        self.record == other.record && rest(self) == rest(other)
    }
}

fn batches_in(log: &UnifiedLog, mut offsets: Range<i64>) -> Vec<StoredBatch> {
    let mut batches = Vec::new();
    while !offsets.is_empty() {
        let bytes = log.read_bytes(offsets.start, 8192, FetchIsolation::LogEnd, true);
        offsets.start = offsets.end;
        for batch in StoredBatch::all_in(&bytes.unwrap()) {
            offsets.start = batch.header.next_offset();
            batches.push(batch);
        }
    }
    batches
}

struct Epoch {
    /// It has none if all before it was deleted.
    parent: Option<i32>,
    began_ms: i64,
    offsets: Range<i64>,
    committed_to: i64,
    entries: Vec<Entry>,
}

/// A replica at one time.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Outline {
    pub start: i64,
    pub stable_end: i64,
    pub committed_end: i64,
    pub end: i64,
    epoch: Option<i32>,
    is_marked: bool,
}

impl Outline {
    pub fn of(log: &UnifiedLog) -> Self {
        Self {
            start: log.log_start_offset(),
            stable_end: log.last_stable_offset(),
            committed_end: log.high_watermark(),
            end: log.log_end_offset(),
            epoch: log.latest_epoch(),
            is_marked: log.config().max_message_bytes == MARK,
        }
    }
}

#[derive(Default)]
pub struct Ledger {
    epochs: BTreeMap<i32, Epoch>,
    replicas: BTreeMap<i32, Outline>,
    /// The highest log start that any replica has had.
    pub deleted_below: i64,
    /// Each log start that any replica has had.
    pub starts: BTreeSet<i64>,
    /// The highest last stable offset that any replica has had.
    pub decided_to: i64,
    /// When committed records were last left out of the newest branch.
    pub lost_ms: Option<i64>,
    lost_count: i64,
    /// The epochs that a rollback has undone.
    undone: Option<Range<i32>>,
}

/// What one turn of a broker has brought.
pub struct News {
    pub entries: Vec<Entry>,
    pub has_deleted: bool,
    /// True if the log had the mark both before and after the turn.
    pub is_marked: bool,
}

impl Ledger {
    /// The last record that was acknowledged before that time, and that the source has had ever since.
    pub fn last_before(&self, at_ms: i64) -> Option<&Entry> {
        self.newest()
            .find(|it| it.committed_ms.is_some_and(|ms| ms < at_ms) && !self.was_ever_lost(it))
    }

    pub fn observe(&mut self, broker: i32, log: &UnifiedLog) -> Option<News> {
        let now = Outline::of(log);
        let before = self.replicas.insert(broker, now);
        if before == Some(now) {
            return None;
        }
        let read_to = before.filter(|it| it.epoch == now.epoch).map_or(0, |it| it.end);
        let news = News {
            entries: self.read(log, read_to.max(now.start)..now.end),
            has_deleted: now.start > self.deleted_below,
            is_marked: now.is_marked && before.is_none_or(|it| it.is_marked),
        };
        self.deleted_below = self.deleted_below.max(now.start);
        self.starts.insert(now.start);
        self.decided_to = self.decided_to.max(now.stable_end);
        if let Some(number) = now.epoch.map(|it| self.number_of(it)) {
            let offsets = &mut self.epoch(log, number, now.end).offsets;
            offsets.end = offsets.end.max(now.end);
            self.commit(number, now.committed_end);
            self.note_loss();
        }
        Some(news)
    }

    /// Its replicas were put back to their state at that time.
    pub fn roll_back(&mut self, to_ms: i64) {
        let kept = self.epochs.iter().rfind(|(_, it)| it.began_ms <= to_ms);
        self.undone = Some(kept.map_or(0, |(number, _)| number + 1)..self.newest_epoch() + 1);
        self.replicas.clear();
    }

    fn number_of(&self, epoch: i32) -> i32 {
        match &self.undone {
            Some(undone) if epoch >= undone.start => epoch + REPEATED_EPOCHS,
            _ => epoch,
        }
    }

    fn epoch(&mut self, log: &UnifiedLog, number: i32, start: i64) -> &mut Epoch {
        let parent = log.epoch_for_offset(start - 1).map(|it| self.number_of(it));
        self.epochs.entry(number).or_insert_with(|| Epoch {
            parent: parent.filter(|parent| *parent < number && start > log.log_start_offset()),
            began_ms: now_ms(),
            offsets: start..start,
            committed_to: start,
            entries: Vec::new(),
        })
    }

    fn read(&mut self, log: &UnifiedLog, offsets: Range<i64>) -> Vec<Entry> {
        let mut entries = Vec::new();
        for batch in batches_in(log, offsets) {
            let (base_offset, number) = (
                batch.header.base_offset,
                self.number_of(batch.header.partition_leader_epoch),
            );
            let epoch = self.epoch(log, number, base_offset);
            if base_offset >= epoch.offsets.end {
                let mut new = Entry::all_in(&batch);
                new.iter_mut().for_each(|it| it.epoch = number);
                epoch.offsets.end = batch.header.next_offset();
                epoch.entries.extend_from_slice(&new);
                entries.extend(new);
            }
        }
        entries
    }

    fn commit(&mut self, epoch: i32, end: i64) {
        for (number, end) in Vec::from_iter(self.path(epoch, end)) {
            let epoch = self.epochs.get_mut(&number).unwrap();
            epoch.committed_to = epoch.committed_to.max(end);
            let waiting = epoch
                .entries
                .iter_mut()
                .rev()
                .take_while(|it| it.committed_ms.is_none());
            for entry in waiting.filter(|it| it.offset() < end) {
                entry.committed_ms = Some(now_ms());
            }
        }
    }

    fn note_loss(&mut self) {
        let kept = BTreeMap::from_iter(self.path(self.newest_epoch(), i64::MAX));
        let root = kept.keys().next().map_or(0, |it| self.epochs[it].offsets.start);
        let counts = self.epochs.iter().map(|(number, epoch)| {
            let kept_to = kept.get(number).copied().unwrap_or(root.max(epoch.offsets.start));
            (epoch.committed_to - kept_to).max(0)
        });
        let count: i64 = counts.sum();
        if std::mem::replace(&mut self.lost_count, count) != count && count > 0 {
            self.lost_ms = Some(now_ms());
        }
    }

    fn newest_epoch(&self) -> i32 {
        self.epochs.keys().next_back().copied().unwrap_or(-1)
    }

    /// The epochs of a branch from its last to its first, each with the offset at which the branch leaves it.
    fn path(&self, epoch: i32, mut end: i64) -> impl Iterator<Item = (i32, i64)> {
        let mut next = Some(epoch);
        std::iter::from_fn(move || {
            let (number, epoch) = self.epochs.get_key_value(&next?)?;
            let step = (*number, end);
            (next, end) = (epoch.parent, end.min(epoch.offsets.start));
            Some(step)
        })
    }

    fn branch(&self, epoch: i32, end: i64) -> impl Iterator<Item = &Entry> {
        self.path(epoch, end).flat_map(|(number, end)| {
            let entries = &self.epochs[&number].entries;
            entries[..entries.partition_point(|it| it.offset() < end)]
                .iter()
                .rev()
        })
    }

    /// True if any later leader has lacked it, although another may have brought it back.
    pub fn was_ever_lost(&self, entry: &Entry) -> bool {
        self.epochs.range(entry.epoch + 1..).any(|(later, _)| {
            let mut path = self.path(*later, i64::MAX);
            let holder = path.find(|(number, _)| self.epochs[number].offsets.start <= entry.offset());
            holder.is_some_and(|(number, _)| number != entry.epoch)
        })
    }

    /// What precedes `entry` in its branch, backwards.
    pub fn before<'a>(&'a self, entry: &Entry) -> impl Iterator<Item = &'a Entry> + use<'a> {
        self.branch(entry.epoch, entry.offset())
    }

    /// The branch of the newest leader, backwards.
    pub fn newest(&self) -> impl Iterator<Item = &Entry> {
        self.branch(self.newest_epoch(), i64::MAX)
    }

    /// What `read_committed` would show of the newest branch if nothing were ever removed, backwards.
    pub fn visible(&self) -> impl Iterator<Item = &Entry> {
        visible(self.newest())
    }

    /// What was visible just before a rollback.
    pub fn formerly_visible(&self) -> impl Iterator<Item = &Entry> {
        visible(
            self.undone
                .iter()
                .flat_map(|it| self.branch(it.end - 1, i64::MAX)),
        )
    }

    /// The committed entries of all branches from `offset` on.
    pub fn committed_from(&self, offset: i64) -> impl Iterator<Item = &Entry> {
        let tails = self.epochs.values().flat_map(move |Epoch { entries, .. }| {
            &entries[entries.partition_point(|it| it.offset() < offset)..]
        });
        tails.filter(|it| it.committed_ms.is_some())
    }
}

/// What `read_committed` shows of `entries`, which go backwards, once all open transactions are aborted.
pub fn visible<'a>(entries: impl Iterator<Item = &'a Entry>) -> impl Iterator<Item = &'a Entry> {
    let mut next_markers = BTreeMap::new();
    entries.filter(move |entry| match entry.kind {
        Kind::Plain => true,
        Kind::Transactional => next_markers.get(&entry.producer_id) == Some(&Kind::Commit),
        marker => {
            next_markers.insert(entry.producer_id, marker);
            false
        }
    })
}
