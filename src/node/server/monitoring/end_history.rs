//! Remembers when a partition's end was seen to pass its offsets, which gives lag in seconds. Pure.
//!
//! So a scrape reads no record, and trusts no producer's clock. The result is never too high: a record counts
//! from the first scrape that has seen it.

use kavka_io::clock::MonotonicMs;

const SAMPLES_MAX: usize = 32;

/// Each sample is an end offset with the time when it was first seen. Both rise.
#[derive(Debug, Default)]
pub(super) struct EndHistory(Vec<(i64, MonotonicMs)>);

impl EndHistory {
    /// No group needs the records below `lowest_offset`, so a partition whose groups keep up costs little.
    pub(super) fn note(&mut self, end: i64, lowest_offset: i64, now_ms: MonotonicMs) {
        let samples = &mut self.0;
        samples.retain(|(seen, _)| lowest_offset < *seen && *seen <= end);
        if end <= samples.last().map_or(lowest_offset, |(seen, _)| *seen) {
            return;
        }
        if samples.len() == SAMPLES_MAX {
            // The records of a sample that goes take the time of the next. The first one stays, so that the
            // lag of a group that stands still is exact.
            let error = |index: &usize| {
                let (earlier_ms, later_ms) = (samples[index - 1].1, samples[index + 1].1);
                (later_ms - earlier_ms) * 1000 / (now_ms - earlier_ms).max(1)
            };
            let least_missed = (1..SAMPLES_MAX - 1).min_by_key(error).unwrap_or(1);
            samples.remove(least_missed);
        }
        samples.push((end, now_ms));
    }

    /// For how long the record at `offset` has been there at least.
    pub(super) fn waited_ms(&self, offset: i64, now_ms: MonotonicMs) -> i64 {
        let first = self.0.iter().find(|(end, _)| *end > offset);
        first.map_or(0, |(_, seen_ms)| now_ms - seen_ms)
    }
}

#[cfg(test)]
mod end_history_test {
    use super::*;

    #[test]
    fn day_of_scrapes_takes_bounded_memory_and_never_overstates() {
        let (mut history, scrapes, interval_ms) = (EndHistory::default(), 5760, 15_000);
        (1..=scrapes).for_each(|scrape| history.note(scrape, 0, MonotonicMs::at(scrape * interval_ms)));
        assert_eq!(history.0.len(), SAMPLES_MAX);
        let now_ms = scrapes * interval_ms;
        assert_eq!(
            history.waited_ms(0, MonotonicMs::at(now_ms)),
            now_ms - interval_ms
        );
        for offset in 0..scrapes {
            let (true_ms, told_ms) = (
                now_ms - (offset + 1) * interval_ms,
                history.waited_ms(offset, MonotonicMs::at(now_ms)),
            );
            assert!(
                (true_ms * 6 / 10..=true_ms).contains(&told_ms),
                "{told_ms} of {true_ms}"
            );
        }
        history.note(scrapes, scrapes, MonotonicMs::at(now_ms));
        assert_eq!(history.0, []);
    }
}
