//! Remembers which bytes of a segment a read may send without checking them. Pure.
//!
//! A disk can change only what is read back from it. Bytes that this process has just written or checked are
//! in the page cache, so they are trusted. The trust ends when a read misses the cache. But a miss can go
//! unnoticed: another reader may have loaded the pages again, and Linux answers even a read that must not
//! wait if the disk is quick enough. So the trust also ends after a moment.

use std::ops::Range;

use kavka_io::clock::MonotonicMs;

/// Followers and consumers that keep up are served within this time, even if they wait for more records.
pub(crate) const TRUST_MS: i64 = 1_000;
/// A stretch takes in the bytes behind it for this long, and then a new one begins.
const GROWTH_MS: i64 = TRUST_MS / 4;
/// Each reader of old records needs a stretch or two. Beyond this number, bytes are only checked more often.
const STRETCHES_MAX: usize = 16;

/// Whole batches that follow each other, and the offsets whose reads begin within them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Stretch {
    pub bytes: Range<u64>,
    pub offsets: Range<i64>,
}

/// The stretches with the times at which their trust began, the oldest first.
#[derive(Debug, Default)]
pub(super) struct TrustedStretches(Vec<(Stretch, MonotonicMs)>);

impl TrustedStretches {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn add(&mut self, new: Stretch, now_ms: MonotonicMs) {
        let mut growing = self
            .0
            .iter_mut()
            .rev()
            .take_while(|(_, since_ms)| now_ms - *since_ms < GROWTH_MS);
        if let Some((old, _)) = growing.find(|(old, _)| old.bytes.end == new.bytes.start) {
            (old.bytes.end, old.offsets.end) = (new.bytes.end, new.offsets.end);
            return;
        }
        self.0.retain(|(_, since_ms)| now_ms - *since_ms < TRUST_MS);
        if self.0.len() == STRETCHES_MAX {
            self.0.remove(0);
        }
        self.0.push((new, now_ms));
    }

    /// The longest trusted stretch that holds `offset` or ends right before it.
    pub fn around(&self, offset: i64, now_ms: MonotonicMs) -> Option<Stretch> {
        let trusted = || {
            let newest_first = self.0.iter().rev();
            newest_first.map_while(|(stretch, since_ms)| (now_ms - *since_ms < TRUST_MS).then_some(stretch))
        };
        let reaches = |stretch: &&Stretch| (stretch.offsets.start..=stretch.offsets.end).contains(&offset);
        let mut found = trusted().find(reaches)?.clone();
        while let Some(next) = trusted().find(|next| next.bytes.contains(&found.bytes.end)) {
            (found.bytes.end, found.offsets.end) = (next.bytes.end, next.offsets.end);
        }
        Some(found)
    }
}

#[cfg(test)]
mod trusted_test {
    use super::*;

    /// Each offset has a batch of 100 bytes.
    fn stretch(offsets: Range<i64>) -> Stretch {
        let bytes = offsets.start as u64 * 100..offsets.end as u64 * 100;
        Stretch { bytes, offsets }
    }

    #[test]
    fn steady_appends_are_trusted_while_they_are_recent_and_no_longer() {
        let mut trusted = TrustedStretches::default();
        for step in 0..100 {
            trusted.add(stretch(step..step + 1), MonotonicMs::at(step * 100));
        }
        let now_ms = MonotonicMs::at(9_900);
        assert_eq!(trusted.around(93, now_ms).unwrap().offsets.end, 100);
        assert_eq!(trusted.around(89, now_ms), None);
        assert_eq!(trusted.around(99, now_ms + TRUST_MS), None);
        assert!(trusted.0.len() <= 5);
    }

    #[test]
    fn bytes_between_two_stretches_are_not_trusted() {
        let mut trusted = TrustedStretches::default();
        for first in 0..100 {
            trusted.add(stretch(first * 10..first * 10 + 5), MonotonicMs::START);
        }
        assert_eq!(trusted.around(982, MonotonicMs::START), Some(stretch(980..985)));
        assert_eq!(trusted.around(987, MonotonicMs::START), None);
        assert_eq!(trusted.0.len(), STRETCHES_MAX);
    }
}
