//! The queue of future events, and the simulation's time. Events of the same time keep their order.

use std::collections::BTreeMap;

pub struct Scheduler<Event> {
    now_ms: i64,
    sequence: u64,
    /// The key is the time and the sequence number.
    events: BTreeMap<(i64, u64), Box<Event>>,
}

impl<Event> Scheduler<Event> {
    pub fn new() -> Self {
        Self {
            now_ms: 0,
            sequence: 0,
            events: BTreeMap::new(),
        }
    }

    pub fn now_ms(&self) -> i64 {
        self.now_ms
    }

    pub fn after(&mut self, delay_ms: i64, event: Event) {
        self.sequence += 1;
        self.events
            .insert((self.now_ms + delay_ms.max(0), self.sequence), Box::new(event));
    }

    /// Advances the time to the next event, or to `limit_ms` if no event is due until then.
    pub fn next_until(&mut self, limit_ms: i64) -> Option<Event> {
        if let Some(entry) = self.events.first_entry() {
            let (time_ms, _) = *entry.key();
            if time_ms <= limit_ms {
                self.now_ms = time_ms;
                return Some(*entry.remove());
            }
        }
        self.now_ms = limit_ms;
        None
    }
}
