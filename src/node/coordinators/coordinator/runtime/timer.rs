//! A queue of timers that can be replaced or cancelled by key. Pure.
//!
//! Heartbeats postpone timers far more often than timers fire. Postponing therefore only updates the map. The
//! entry in the heap keeps its old deadline, and is queued again when that is reached.
//!
//! An entry of the heap is stale if its timer was cancelled, or was queued again for an earlier deadline.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, HashMap};
use std::fmt::Debug;
use std::hash::Hash;

use kavka_io::clock::MonotonicMs;

use super::Effect;

/// The heap is not rebuilt for this few stale entries.
const STALE_ENTRIES_TOLERATED: usize = 64;
/// The map shrinks when it has room for more than this many times its timers.
const OVERSIZE_FACTOR: usize = 8;
/// A map with fewer timers counts as having this many, so that a small map never shrinks.
const SMALL_MAP_TIMERS: usize = 64;

/// The event that a timer delivers. Two events with the same key are the same timer.
pub trait TimerEvent: Clone + Debug + Send + 'static {
    type Key: Clone + Debug + Eq + Hash + Ord + Send;

    fn key(&self) -> Self::Key;

    /// This and the next two methods make the `Effect` by which a shard starts or cancels this timer.
    fn after<R>(self, ms: impl Into<i64>) -> Effect<Self, R> {
        let (after_ms, event) = (ms.into(), self);
        Effect::Schedule { after_ms, event }
    }

    fn after_if_absent<R>(self, ms: impl Into<i64>) -> Effect<Self, R> {
        let (after_ms, event) = (ms.into(), self);
        Effect::ScheduleIfAbsent { after_ms, event }
    }

    fn cancel<R>(self) -> Effect<Self, R> {
        Effect::Cancel(self)
    }
}

#[derive(Debug)]
struct ScheduledTimer<T> {
    deadline_ms: MonotonicMs,
    /// Deadline of the timer's entry in the heap; never after `deadline_ms`.
    queued_ms: MonotonicMs,
    event: T,
}

#[derive(Debug)]
pub struct TimerQueue<T: TimerEvent> {
    timers: HashMap<T::Key, ScheduledTimer<T>>,
    heap: BinaryHeap<Reverse<(MonotonicMs, T::Key)>>,
}

impl<T: TimerEvent> Default for TimerQueue<T> {
    fn default() -> Self {
        Self {
            timers: HashMap::new(),
            heap: BinaryHeap::new(),
        }
    }
}

impl<T: TimerEvent> TimerQueue<T> {
    /// Replaces a timer with the same key.
    pub(crate) fn schedule(&mut self, deadline_ms: MonotonicMs, event: T) {
        let key = event.key();
        match self.timers.get_mut(&key) {
            Some(timer) if timer.queued_ms <= deadline_ms => {
                timer.deadline_ms = deadline_ms;
                timer.event = event;
            }
            _ => {
                self.heap.push(Reverse((deadline_ms, key.clone())));
                let timer = ScheduledTimer {
                    deadline_ms,
                    queued_ms: deadline_ms,
                    event,
                };
                self.timers.insert(key, timer);
                self.compact();
            }
        }
    }

    /// Leaves a timer with the same key as it is.
    pub(crate) fn schedule_if_absent(&mut self, deadline_ms: MonotonicMs, event: T) {
        if !self.timers.contains_key(&event.key()) {
            self.schedule(deadline_ms, event);
        }
    }

    pub(crate) fn cancel(&mut self, key: &T::Key) {
        self.timers.remove(key);
        self.compact();
    }

    /// Gives back unused memory, and rebuilds the heap when most of its entries are stale. A stale entry
    /// would otherwise stay until its deadline, which can be weeks away.
    fn compact(&mut self) {
        let capacity_max = OVERSIZE_FACTOR * self.timers.len().max(SMALL_MAP_TIMERS);
        let is_map_oversized = self.timers.capacity() > capacity_max;
        if is_map_oversized {
            self.timers.shrink_to(2 * self.timers.len());
            self.heap.shrink_to_fit();
        }
        let is_heap_mostly_stale = self.heap.len() > 2 * self.timers.len() + STALE_ENTRIES_TOLERATED;
        if !is_heap_mostly_stale {
            return;
        }
        let queued = |(key, timer): (&T::Key, &ScheduledTimer<T>)| Reverse((timer.queued_ms, key.clone()));
        self.heap = self.timers.iter().map(queued).collect();
    }

    /// No timer is due before this time. The time can be too early, if its timer was postponed or cancelled.
    pub(crate) fn next_deadline_ms(&self) -> Option<MonotonicMs> {
        self.heap.peek().map(|Reverse((deadline, _))| *deadline)
    }

    /// Takes the next timer that is due.
    pub(crate) fn pop_due(&mut self, now_ms: MonotonicMs) -> Option<T> {
        while self.next_deadline_ms()? <= now_ms {
            let Reverse((queued_ms, key)) = self.heap.pop()?;
            match self.timers.get_mut(&key) {
                // The entry is stale: its timer was cancelled or brought forward.
                None => {}
                Some(timer) if timer.queued_ms != queued_ms => {}
                // The timer was postponed, so it is queued again.
                Some(timer) if timer.deadline_ms > now_ms => {
                    timer.queued_ms = timer.deadline_ms;
                    self.heap.push(Reverse((timer.deadline_ms, key)));
                }
                Some(_) => {
                    let due = self.timers.remove(&key);
                    self.compact();
                    return due.map(|timer| timer.event);
                }
            }
        }
        None
    }

    #[cfg(test)]
    pub(crate) fn len(&self) -> usize {
        self.timers.len()
    }
}

#[cfg(test)]
#[path = "timer_test.rs"]
mod timer_test;
