//! Remembers for copies, reads and deletions whether the latest request to the store has failed.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use kavka_buckets::StoreError;
use kavka_concepts::node_report::StoreRequest;

/// A reader that still fails asks again within this time.
const READ_RETRY: Duration = Duration::from_secs(5);

#[derive(Debug, Clone)]
pub struct StoreFailure {
    /// The first and the last of the failures in a row.
    pub first: Instant,
    pub(crate) last: Instant,
    pub cause: String,
    /// The store has served another sort of request since the last failure.
    is_contradicted: bool,
}

/// One entry each for copies, reads and deletions, at the index `StoreRequest as usize`.
#[derive(Debug, Default)]
pub struct StoreFailures(Mutex<[Option<StoreFailure>; 3]>);

impl StoreFailures {
    /// Notes how a request has ended.
    pub fn note(&self, request: StoreRequest, error: Option<&StoreError>) {
        // A read that finds an object missing or damaged was still served by the store.
        let is_served_read = |error: &StoreError| request == StoreRequest::Read && error.is_loss();
        let failures = &mut *self.0.lock();
        match error {
            // The local disk is to blame.
            Some(StoreError::Source(_)) => {}
            Some(error) if !is_served_read(error) => {
                let (known, now) = (&mut failures[request as usize], Instant::now());
                *known = Some(StoreFailure {
                    first: known.as_ref().map_or(now, |known| known.first),
                    last: now,
                    cause: error.to_string().trim_end_matches('.').to_owned(),
                    is_contradicted: false,
                });
            }
            _ => {
                failures[request as usize] = None;
                for other in failures.iter_mut().flatten() {
                    other.is_contradicted = true;
                }
            }
        }
    }

    /// Returns the failure of the latest request of this sort, and forgets it if it is older than `memory`.
    ///
    /// A failed read may never be followed by another read that disproves it. So once a copy or a deletion
    /// has succeeded, the failed read is forgotten after `READ_RETRY` instead.
    pub fn latest(&self, request: StoreRequest, memory: Duration) -> Option<StoreFailure> {
        let mut failures = self.0.lock();
        let known = &mut failures[request as usize];
        if let Some(failure) = known.as_ref() {
            let is_doubtful_read = request == StoreRequest::Read && failure.is_contradicted;
            let lifetime = if is_doubtful_read { READ_RETRY } else { memory };
            if failure.last.elapsed() >= lifetime {
                *known = None;
            }
        }
        known.clone()
    }
}

#[cfg(test)]
mod failures_test {
    use super::*;
    use StoreRequest::{Copy, Read};

    const MEMORY: Duration = Duration::from_secs(60);

    #[tokio::test(start_paused = true)]
    async fn failure_lasts_until_it_is_disproved_or_old() {
        let (failures, down) = (
            StoreFailures::default(),
            StoreError::Unavailable("down".to_owned()),
        );
        failures.note(Read, Some(&down));
        failures.note(Read, Some(&StoreError::Missing("key".to_owned())));
        assert!(failures.latest(Read, MEMORY).is_none());

        failures.note(Read, Some(&down));
        failures.note(Copy, None);
        assert!(failures.latest(Read, MEMORY).is_some());
        tokio::time::advance(READ_RETRY).await;
        assert!(failures.latest(Read, MEMORY).is_none());

        // A store may serve reads and refuse copies.
        failures.note(Copy, Some(&down));
        failures.note(Read, None);
        tokio::time::advance(READ_RETRY).await;
        assert!(failures.latest(Copy, MEMORY).is_some());
        tokio::time::advance(MEMORY).await;
        assert!(failures.latest(Copy, MEMORY).is_none());
    }
}
