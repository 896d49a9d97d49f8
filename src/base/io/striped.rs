//! Gives threads their own copies of a value, so that processors do not take a cache line from each other.

use std::sync::atomic::{AtomicUsize, Ordering};

static THREADS_SO_FAR: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    static THREAD_NUMBER: usize = THREADS_SO_FAR.fetch_add(1, Ordering::Relaxed);
}

/// One copy of the value. Processors fetch cache lines of 64 bytes in pairs, so it has a pair to itself.
#[derive(Debug, Default)]
#[repr(align(128))]
struct Stripe<T>(T);

/// Two threads may get the same stripe, so each stripe must still be safe to share.
#[derive(Debug)]
pub struct Striped<T>(Box<[Stripe<T>]>);

impl<T: Default> Striped<T> {
    pub fn new(stripes: usize) -> Self {
        Self(std::iter::repeat_with(Stripe::default).take(stripes).collect())
    }
}

/// The default has enough stripes for the workers of a large machine.
impl<T: Default> Default for Striped<T> {
    fn default() -> Self {
        Self::new(64)
    }
}

impl<T> Striped<T> {
    fn own_index(&self) -> usize {
        THREAD_NUMBER.with(|number| number % self.0.len().max(1))
    }

    /// This thread's stripe. Panics if the value was made with no stripes.
    pub fn own(&self) -> &T {
        &self.0[self.own_index()].0
    }

    /// All stripes, beginning with this thread's.
    pub fn iter(&self) -> impl Iterator<Item = &T> {
        let (before, from_own) = self.0.split_at(self.own_index());
        from_own.iter().chain(before).map(|stripe| &stripe.0)
    }
}

#[cfg(test)]
mod striped_test {
    use super::*;

    #[test]
    fn each_thread_begins_with_its_own_stripe_and_sees_all_others() {
        let counts = Striped::<AtomicUsize>::new(3);
        std::thread::scope(|scope| {
            for _ in 0..10 {
                scope.spawn(|| {
                    counts.own().fetch_add(1, Ordering::Relaxed);
                    assert!(std::ptr::eq(counts.iter().next().unwrap(), counts.own()));
                });
            }
        });
        assert_eq!(
            counts
                .iter()
                .map(|count| count.load(Ordering::Relaxed))
                .sum::<usize>(),
            10
        );
        assert_eq!(Striped::<AtomicUsize>::new(0).iter().count(), 0);
    }
}
