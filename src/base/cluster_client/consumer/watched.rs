//! State that the parts of a consumer share and for whose changes they wait, and the pace of their retries.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use kavka_io::backoff::Backoff;

/// The pause grows from 5 to 1000 ms.
const BACKOFF: Backoff = Backoff::new(5, 1000);
/// After this time without a round, the pause begins short again.
const CALM: Duration = Duration::from_secs(3);

#[derive(Debug, Default)]
pub(super) struct Watched<S> {
    state: Mutex<S>,
    changed: Notify,
}

impl<S> Watched<S> {
    pub(super) fn new(state: S) -> Self {
        Self {
            state: Mutex::new(state),
            changed: Notify::new(),
        }
    }

    pub(super) fn get<T>(&self, look: impl FnOnce(&S) -> T) -> T {
        look(&self.state.lock())
    }

    pub(super) fn update<T>(&self, change: impl FnOnce(&mut S) -> T) -> T {
        let result = change(&mut self.state.lock());
        self.changed.notify_waiters();
        result
    }

    /// Waits until `find` finds something.
    pub(super) async fn found<T>(&self, mut find: impl FnMut(&S) -> Option<T>) -> T {
        loop {
            // Made before the look at the state, so that a change right after that look is not missed.
            let changed = self.changed.notified();
            if let Some(found) = self.get(&mut find) {
                return found;
            }
            changed.await;
        }
    }

    pub(super) async fn until(&self, holds: impl Fn(&S) -> bool) {
        self.found(|state| holds(state).then_some(())).await;
    }
}

/// Slows down a loop whose rounds follow each other closely. After a calm time the next round begins at once.
#[derive(Debug)]
pub(super) struct Pace {
    backoff: Backoff,
    last_round: Option<Instant>,
}

impl Pace {
    pub(super) fn new() -> Self {
        Self {
            backoff: BACKOFF,
            last_round: None,
        }
    }

    pub(super) async fn next_round(&mut self) {
        match self.last_round.filter(|last| last.elapsed() < CALM) {
            Some(last) => tokio::time::sleep_until(last + self.backoff.next_delay()).await,
            None => self.backoff.reset(),
        }
        self.last_round = Some(Instant::now());
    }
}
