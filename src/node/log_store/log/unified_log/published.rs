//! A small value that a log's writer publishes and its readers copy.
//!
//! The lock is held only for the copy. An `ArcSwap` would cost an append more than its checksum does, because
//! each store has to visit every thread of the process.

use parking_lot::Mutex;

#[derive(Debug)]
pub(crate) struct Published<T>(Mutex<T>);

impl<T: Copy + PartialEq> Published<T> {
    pub fn new(value: T) -> Self {
        Self(Mutex::new(value))
    }

    pub fn load(&self) -> T {
        *self.0.lock()
    }

    pub fn store(&self, value: T) {
        *self.0.lock() = value;
    }

    /// Stores `value` only if the published value is still `known`.
    pub fn replace(&self, known: T, value: T) {
        let mut published = self.0.lock();
        if *published == known {
            *published = value;
        }
    }
}

#[cfg(test)]
#[path = "published_test.rs"]
mod published_test;
