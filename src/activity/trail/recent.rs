//! Remembers recent events in bounded memory, and sums up those that repeat. Pure.

use std::collections::{BTreeMap, HashMap};
use std::hash::BuildHasher;

use super::{is_routine, quarters_for};
use crate::bounds::{Remembered, payer, to_forget};
use kavka_concepts::activity::changes::Change;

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

struct RecentEvent {
    event: Change,
    series: u64,
    /// Its place in its series, from 1. The one after the single events takes all further repeats.
    place: u32,
    unwritten_times: u64,
    unwritten_since_ms: i64,
}

impl RecentEvent {
    fn take_sum(&mut self) -> Option<Change> {
        let times = std::mem::take(&mut self.unwritten_times);
        (times > 0).then(|| Change {
            times,
            first_ms: self.unwritten_since_ms,
            ..self.event.clone()
        })
    }
}

#[derive(Default)]
pub(super) struct RecentEvents {
    /// They are numbered in the order of their last repeats.
    entries: BTreeMap<u64, Box<RecentEvent>>,
    next_number: u64,
    /// The number of the last entry of each series. A series is known by a hash with a secret key.
    last_of_series: HashMap<u64, u64>,
    bytes: usize,
    pub forgotten_until_ms: i64,
}

impl RecentEvents {
    /// Returns what is to be written now: the event unless it was summed up, and the sums that are forgotten.
    pub fn add(&mut self, mut event: Change, bytes_max: usize) -> Vec<Change> {
        let (series, now_ms) = (self.series_of(&event), event.last_ms);
        let last_number = self.last_of_series.insert(series, self.next_number);
        let last = last_number.and_then(|number| self.entries.get(&number));
        let last = last.filter(|last| now_ms - last.event.last_ms <= PAUSE_MS_MAX);
        let mut place = last.map_or(1, |last| last.place + 1);
        let (mut unwritten_times, mut unwritten_since_ms) = (1, now_ms);
        if place > SINGLE_EVENTS + 1
            && let Some(sum) = last_number.and_then(|number| self.remove(number))
        {
            (place, event.first_ms, event.times) = (sum.place, sum.event.first_ms, sum.event.times + 1);
            if sum.unwritten_times > 0 {
                (unwritten_times, unwritten_since_ms) = (sum.unwritten_times + 1, sum.unwritten_since_ms);
            }
        }
        self.bytes += bytes_of(&event);
        let mut entry = Box::new(RecentEvent {
            event,
            series,
            place,
            unwritten_times,
            unwritten_since_ms,
        });
        let mut due = Vec::new();
        if place <= SINGLE_EVENTS {
            due.extend(entry.take_sum());
        }
        self.entries.insert(self.next_number, entry);
        self.next_number += 1;
        if self.bytes > bytes_max {
            self.make_room(bytes_max, &mut due);
        }
        due
    }

    fn series_of(&self, event: &Change) -> u64 {
        let deed = &event.deed;
        let values = (!is_routine(event)).then_some(&deed.values);
        let what = (
            &deed.request,
            &deed.action,
            deed.kind,
            &deed.name,
            &deed.topic,
            values,
        );
        self.last_of_series
            .hasher()
            .hash_one((&event.actor, what, event.outcome, &event.error))
    }

    fn remove(&mut self, number: u64) -> Option<Box<RecentEvent>> {
        let entry = self.entries.remove(&number)?;
        self.bytes -= bytes_of(&entry.event);
        if self.last_of_series.get(&entry.series) == Some(&number) {
            self.last_of_series.remove(&entry.series);
        }
        Some(entry)
    }

    fn make_room(&mut self, bytes_max: usize, due: &mut Vec<Change>) {
        let entries = self.entries.iter().rev().map(|(number, entry)| {
            let event = &entry.event;
            Remembered {
                key: *number,
                payer: (payer(&event.actor.user, &event.actor.host), quarters_for(event)),
                last_ms: event.last_ms,
                bytes: bytes_of(event),
            }
        });
        for number in to_forget(entries, bytes_max) {
            if let Some(mut entry) = self.remove(number) {
                self.forgotten_until_ms = self.forgotten_until_ms.max(entry.event.last_ms);
                due.extend(entry.take_sum());
            }
        }
    }

    /// Returns the sums that are to be written by `now_ms`.
    pub fn take_sums(&mut self, now_ms: i64) -> Vec<Change> {
        let due = self.entries.values_mut().filter(|entry| {
            let age_ms = entry.unwritten_since_ms - entry.event.first_ms;
            now_ms >= entry.unwritten_since_ms + age_ms.clamp(SUM_INTERVAL_MS_MIN, SUM_INTERVAL_MS_MAX)
                || now_ms > entry.event.last_ms + PAUSE_MS_MAX
        });
        due.filter_map(|entry| entry.take_sum()).collect()
    }

    /// The oldest comes first.
    pub fn events(&self) -> impl Iterator<Item = &Change> {
        self.entries.values().map(|entry| &entry.event)
    }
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
    let values = deed
        .values
        .iter()
        .map(|(key, value)| VALUE_BYTES + key.len() + value.len());
    ENTRY_BYTES + texts.map(String::len).chain(values).sum::<usize>()
}
