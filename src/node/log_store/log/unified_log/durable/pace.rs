//! Decides when the journal's next group may begin while earlier ones are being synced. Pure.
//!
//! With one group in flight, a producer that has just been answered misses the next group, and waits for two
//! syncs. A cloud volume serves writes side by side, so there a group begins after each quarter of a sync. A
//! fast disk keeps to one group, because more of them would only cost CPU.

use std::time::{Duration, Instant};

const GROUPS_IN_A_SYNC: u32 = 4;
/// A cloud volume allows about 3,000 writes a second, and the segments need some of them.
const INTERVAL_MIN: Duration = Duration::from_micros(500);
/// Syncs overlap if they usually take this long.
const SLOW_SYNC: Duration = Duration::from_micros(800);
const GROUPS_IN_FLIGHT_MAX: usize = GROUPS_IN_A_SYNC as usize + 2;

#[derive(Debug, Default)]
pub(super) struct Pace {
    in_flight: usize,
    usual_sync: Duration,
    /// When the next group is due, if the groups come evenly.
    due: Option<Instant>,
}

impl Pace {
    pub fn groups_max(&self) -> usize {
        match self.usual_sync >= SLOW_SYNC {
            true => GROUPS_IN_FLIGHT_MAX,
            false => 1,
        }
    }

    pub fn has_room(&self) -> bool {
        self.in_flight < self.groups_max()
    }

    fn interval(&self) -> Duration {
        INTERVAL_MIN.max(self.usual_sync / GROUPS_IN_A_SYNC)
    }

    /// How long the next group has to wait. It may come one interval early, so that the second of two appends
    /// that belong together, such as the markers of a transaction, does not wait.
    pub fn delay(&self, now: Instant) -> Duration {
        let due = self.due.filter(|_| self.in_flight > 0);
        due.map_or(Duration::ZERO, |due| {
            due.saturating_duration_since(now + self.interval())
        })
    }

    pub fn on_begin(&mut self, now: Instant) {
        let due = self.due.filter(|_| self.in_flight > 0);
        self.due = Some(due.map_or(now, |due| due.max(now)) + self.interval());
        self.in_flight += 1;
    }

    /// `sync_time` is `None` for a group that was not written.
    pub fn on_end(&mut self, sync_time: Option<Duration>) {
        self.in_flight -= 1;
        // The estimate falls faster than it rises, because a busy processor makes single syncs look slow.
        match sync_time {
            Some(time) if time > self.usual_sync => self.usual_sync += (time - self.usual_sync) / 8,
            Some(time) => self.usual_sync = (self.usual_sync + time) / 2,
            None => {}
        }
    }
}

#[cfg(test)]
mod pace_test {
    use super::*;

    /// The microseconds at which groups begin while none ends.
    fn beginnings(sync_micros: u64) -> Vec<u128> {
        let (mut pace, start) = (Pace::default(), Instant::now());
        for _ in 0..200 {
            pace.on_begin(start);
            pace.on_end(Some(Duration::from_micros(sync_micros)));
        }
        let (mut now, mut times) = (start, Vec::new());
        while pace.has_room() {
            now += pace.delay(now);
            pace.on_begin(now);
            times.push(((now - start).as_nanos() + 500) / 1000);
        }
        times
    }

    #[test]
    fn only_slow_syncs_overlap_and_within_the_writes_that_a_volume_allows() {
        assert_eq!(beginnings(300), [0]);
        assert_eq!(beginnings(1000), [0, 0, 500, 1000, 1500, 2000]);
        assert_eq!(beginnings(4000), [0, 0, 1000, 2000, 3000, 4000]);
    }
}
