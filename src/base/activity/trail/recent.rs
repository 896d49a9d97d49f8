//! Remembers recent events in bounded memory, and sums up those that repeat. Pure.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::hash::BuildHasher;
use std::sync::Arc;

use super::{LEFT_OUT, eighths_for, is_refused, is_routine};
use crate::bounds::{Remembered, payer, to_forget};
use kavka_concepts::activity::changes::{Change, THROTTLED_RATES};

/// So many events of a series stand alone, so that a person's second and third attempt keep their values.
const SINGLE_EVENTS: u32 = 3;
/// A longer pause ends a series.
const PAUSE_MS_MAX: i64 = 600_000;
/// The time between two sums of a series doubles within these bounds.
const SUM_INTERVAL_MS_MIN: i64 = 60_000;
const SUM_INTERVAL_MS_MAX: i64 = 3_600_000;
/// What an entry and each of its values take besides their texts.
const ENTRY_BYTES: usize = 800;
const VALUE_BYTES: usize = 112;
/// A series with more partitions begins anew.
const OFFSETS_MAX: usize = 2000;

/// The last offset of each partition in a series of commits or of deletions of records.
type SeriesOffsets = HashMap<String, i64>;

struct RecentEvent {
    event: Arc<Change>,
    /// Unlike its number, this stays when a repeat is added, and after a restart.
    id: u64,
    /// Only the last entry of a series has them.
    offsets: SeriesOffsets,
    series: u64,
    /// Its place in its series, from 1. The one after the single events takes all further repeats.
    place: u32,
    unwritten_times: u64,
    unwritten_since_ms: i64,
}

impl RecentEvent {
    fn bytes(&self) -> usize {
        bytes_of(&self.event) + self.offsets.len() * VALUE_BYTES
    }

    fn take_sum(&mut self) -> Option<Change> {
        let times = std::mem::take(&mut self.unwritten_times);
        (times > 0).then(|| Change {
            times,
            first_ms: self.unwritten_since_ms,
            ..Change::clone(&self.event)
        })
    }
}

#[derive(Default)]
pub(super) struct RecentEvents {
    /// They are numbered in the order of their last repeats.
    entries: BTreeMap<u64, Box<RecentEvent>>,
    pub next_number: u64,
    /// The number of the last entry of each series. A series is known by a hash with a secret key.
    last_of_series: HashMap<u64, u64>,
    bytes: usize,
    /// No event after this time is missing.
    pub complete_since_ms: i64,
}

impl RecentEvents {
    /// Begins with the events of an earlier process, which have their ids. No series of these goes on.
    pub fn restored(events: Vec<(u64, Change)>, complete_since_ms: i64, bytes_max: usize) -> Self {
        let mut recent = Self {
            next_number: events
                .iter()
                .map(|(id, _)| id.saturating_add(1))
                .max()
                .unwrap_or(0),
            complete_since_ms,
            ..Self::default()
        };
        for (id, event) in events {
            let entry = Box::new(RecentEvent {
                event: Arc::new(event),
                id,
                offsets: SeriesOffsets::new(),
                series: 0,
                place: 1,
                unwritten_times: 0,
                unwritten_since_ms: 0,
            });
            recent.insert(entry, bytes_max, &mut Vec::new());
        }
        recent
    }

    /// Returns what is to be written now: the event unless it was summed up, and the sums that are forgotten.
    pub fn add(&mut self, mut event: Change, bytes_max: usize) -> Vec<Change> {
        let (series, now_ms) = (self.series_of(&event), event.last_ms);
        let last_number = self.last_of_series.insert(series, self.next_number);
        let mut last = last_number.and_then(|number| self.entries.get_mut(&number));
        let mut offsets = last
            .as_mut()
            .map(|last| std::mem::take(&mut last.offsets))
            .unwrap_or_default();
        self.bytes -= offsets.len() * VALUE_BYTES;
        let is_repeat = !is_routine(&event) || note_offsets(&mut offsets, &event);
        let (mut place, mut due) = (1, Vec::new());
        match last {
            Some(last) if is_repeat && !is_over(&last.event, now_ms) => place = last.place + 1,
            ended => due.extend(ended.and_then(|last| last.take_sum())),
        }
        let (mut id, mut unwritten_times, mut unwritten_since_ms) = (self.next_number, 1, now_ms);
        if place > SINGLE_EVENTS + 1
            && let Some(sum) = last_number.and_then(|number| self.remove(number))
        {
            (place, event.first_ms, event.times) = (sum.place, sum.event.first_ms, sum.event.times + 1);
            id = sum.id;
            keep_range_of_rates(&mut event, &sum.event);
            keep_other_values(&mut event, &sum.event);
            if sum.unwritten_times > 0 {
                (unwritten_times, unwritten_since_ms) = (sum.unwritten_times + 1, sum.unwritten_since_ms);
            }
        }
        let mut entry = Box::new(RecentEvent {
            event: Arc::new(event),
            id,
            offsets,
            series,
            place,
            unwritten_times,
            unwritten_since_ms,
        });
        if place <= SINGLE_EVENTS {
            due.extend(entry.take_sum());
        }
        self.insert(entry, bytes_max, &mut due);
        due
    }

    fn insert(&mut self, entry: Box<RecentEvent>, bytes_max: usize, due: &mut Vec<Change>) {
        self.bytes += entry.bytes();
        self.entries.insert(self.next_number, entry);
        self.next_number += 1;
        if self.bytes > bytes_max {
            self.make_room(bytes_max, due);
        }
    }

    fn series_of(&self, event: &Change) -> u64 {
        let deed = &event.deed;
        // A tool that moves replicas keeps its connection. A person's command has one of its own, so it is
        // never summed up with the tool's changes, whatever its user and client id are.
        let connection = deed.only_adjusts_moves().then_some(event.connection);
        let values = (!is_routine(event) && connection.is_none()).then_some(&deed.values);
        let what = (
            &deed.request,
            &deed.action,
            deed.kind,
            &deed.name,
            &deed.topic,
            values,
            connection,
        );
        self.last_of_series
            .hasher()
            .hash_one((&event.actor, what, event.outcome, &event.error))
    }

    fn remove(&mut self, number: u64) -> Option<Box<RecentEvent>> {
        let entry = self.entries.remove(&number)?;
        self.bytes -= entry.bytes();
        if self.last_of_series.get(&entry.series) == Some(&number) {
            self.last_of_series.remove(&entry.series);
        }
        Some(entry)
    }

    fn make_room(&mut self, bytes_max: usize, due: &mut Vec<Change>) {
        let entries = self.entries.iter();
        let entries = entries.map(|(number, entry)| (*number, &*entry.event, entry.bytes()));
        for number in surplus(entries, bytes_max) {
            if let Some(mut entry) = self.remove(number) {
                self.complete_since_ms = self.complete_since_ms.max(entry.event.last_ms);
                due.extend(entry.take_sum());
            }
        }
    }

    /// Returns the sums that are to be written by `now_ms`.
    pub fn take_sums(&mut self, now_ms: i64) -> Vec<Change> {
        let due = self.entries.values_mut().filter(|entry| {
            let age_ms = entry.unwritten_since_ms - entry.event.first_ms;
            now_ms >= entry.unwritten_since_ms + age_ms.clamp(SUM_INTERVAL_MS_MIN, SUM_INTERVAL_MS_MAX)
                || is_over(&entry.event, now_ms)
        });
        due.filter_map(|entry| entry.take_sum()).collect()
    }

    /// The oldest comes first.
    pub fn events(&self) -> impl Iterator<Item = &Arc<Change>> {
        self.entries.values().map(|entry| &entry.event)
    }

    /// The events from this number on, each with its id, and the number of the next one.
    pub fn since(&self, number: u64) -> (Vec<(u64, Arc<Change>)>, u64) {
        let entries = self.entries.range(number..);
        let events = entries.map(|(_, entry)| (entry.id, entry.event.clone()));
        (events.collect(), self.next_number)
    }
}

/// Chooses what must go so that the rest fits. `events` have their keys and sizes, and the oldest comes
/// first. However many users send them, refused attempts hold only an eighth against real changes.
pub(super) fn surplus<'a, Key>(
    events: impl DoubleEndedIterator<Item = (Key, &'a Change, usize)>,
    bytes_max: usize,
) -> Vec<Key> {
    let (mut real, mut refused) = (Vec::new(), Vec::new());
    for (key, event, bytes) in events.rev() {
        let kind = if is_refused(event) {
            &mut refused
        } else {
            &mut real
        };
        kind.push(Remembered {
            key,
            payer: (payer(&event.actor.user, &event.actor.host), eighths_for(event)),
            last_ms: event.last_ms,
            bytes,
        });
    }
    let [real_bytes, refused_bytes] =
        [&real, &refused].map(|all| all.iter().map(|it| it.bytes).sum::<usize>());
    let for_refused = bytes_max.saturating_sub(real_bytes).max(bytes_max / 8);
    let for_real = bytes_max - refused_bytes.min(bytes_max / 8);
    let kinds = [
        (real, real_bytes, for_real),
        (refused, refused_bytes, for_refused),
    ];
    let too_large = kinds.into_iter().filter(|(_, bytes, limit)| bytes > limit);
    too_large
        .flat_map(|(entries, _, limit)| to_forget(entries.into_iter(), limit))
        .collect()
}

/// A pause ends a series, and so does a clock that is set back by as much.
fn is_over(last: &Change, now_ms: i64) -> bool {
    (now_ms - last.last_ms).abs() > PAUSE_MS_MAX
}

/// Returns true if the event only moves on in partitions that its series has had, as an application does.
/// Some clients name only the partitions that have moved, so a series cannot go by the set of them.
fn note_offsets(offsets: &mut SeriesOffsets, event: &Change) -> bool {
    const ALL: i64 = i64::MAX;
    if offsets.len() > OFFSETS_MAX {
        *offsets = SeriesOffsets::new();
    }
    let mut moves_on = true;
    for (partition, value) in event.deed.values.iter().filter(|(key, _)| key != LEFT_OUT) {
        let offset = value.trim_start_matches("before ").parse().unwrap_or(ALL);
        let former = offsets.insert(partition.clone(), offset);
        moves_on &= former.is_some_and(|former| former == offset || (former..ALL).contains(&offset));
    }
    moves_on
}

/// A sum keeps the extremes, so that nobody can hide a rate by setting another one after it.
fn keep_range_of_rates(event: &mut Change, sum: &Change) {
    let values = event.deed.values.iter_mut();
    for (key, value) in values.filter(|(key, _)| THROTTLED_RATES.contains(&key.as_str())) {
        let former = sum.deed.values.iter().filter(|(other, _)| other == key);
        let texts = former.map(|(_, text)| text).chain([&*value]);
        let words = texts.flat_map(|text| text.split([' ', ')']));
        let rates = words.filter_map(|word| word.parse::<i64>().ok());
        if let (Some(lowest), Some(highest)) = (rates.clone().min(), rates.max())
            && [lowest, highest].iter().any(|rate| value.parse() != Ok(*rate))
        {
            *value = format!("{value} (between {lowest} and {highest})");
        }
    }
}

/// A sum names all partitions or configs of its events.
fn keep_other_values(event: &mut Change, sum: &Change) {
    let keys: HashSet<_> = event.deed.values.iter().map(|(key, _)| key).collect();
    let others = Vec::from_iter(
        sum.deed
            .values
            .iter()
            .filter(|(key, _)| !keys.contains(key))
            .cloned(),
    );
    event.deed.values.splice(..0, others);
}

fn bytes_of(
    Change {
        actor, deed, error, ..
    }: &Change,
) -> usize {
    let texts = [&actor.user, &actor.client_id, &deed.name]
        .into_iter()
        .chain(&deed.topic)
        .chain(error);
    let values = [&deed.values, &deed.before, &deed.dropped]
        .into_iter()
        .flatten()
        .map(|(key, value)| VALUE_BYTES + key.len() + value.len());
    ENTRY_BYTES + texts.map(String::len).chain(values).sum::<usize>()
}
