//! Counts what a start has yet to load, so that others can tell a long recovery from a hang.

use std::sync::atomic::{AtomicUsize, Ordering};

#[derive(Debug, Default)]
pub struct RecoveryProgress {
    pub logs: RemainingWork,
    /// As in Kafka, only the segments of the logs that are being recovered right now count.
    pub segments: RemainingWork,
}

#[derive(Debug, Default)]
pub struct RemainingWork(AtomicUsize);

impl RemainingWork {
    pub fn count(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }

    pub(crate) fn add(&self, count: usize) -> WorkShare<'_> {
        self.0.fetch_add(count, Ordering::Relaxed);
        WorkShare {
            all: &self.0,
            own: AtomicUsize::new(count),
        }
    }
}

/// A part of the work. What is left of it stops counting when it is dropped, as after an error.
pub(crate) struct WorkShare<'a> {
    all: &'a AtomicUsize,
    own: AtomicUsize,
}

impl WorkShare<'_> {
    pub fn finish_one(&self) {
        self.own.fetch_sub(1, Ordering::Relaxed);
        self.all.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Drop for WorkShare<'_> {
    fn drop(&mut self) {
        self.all.fetch_sub(*self.own.get_mut(), Ordering::Relaxed);
    }
}
