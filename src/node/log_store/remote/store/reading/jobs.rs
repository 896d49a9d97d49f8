//! Runs one download job for each thing that readers do not find in the cache. A failed job stays for a
//! while, so that further readers get its error without a new request to the store.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::flight::Flight;
use super::{FAILURE_TIME, Reader, SegmentKey};
use crate::RemoteSegment;
use crate::store::interrupted;
use kavka_buckets::StoreError;
use kavka_telemetry::warn;

const LOG_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Need {
    Indexes,
    /// The blocks that hold the bytes from the first position up to the second.
    Bytes(u64, u64),
    /// The manifest, and then as many of these bytes as there is spare room for.
    Ahead(u64, u64),
}

struct Job {
    flight: Arc<Flight<()>>,
    failed_at: Option<Instant>,
}

impl Job {
    /// True once a failure is old enough for another attempt. A job that succeeds is removed at once.
    fn may_be_retried(&self) -> bool {
        self.failed_at
            .is_some_and(|failed_at| failed_at.elapsed() >= FAILURE_TIME)
    }
}

#[derive(Default)]
pub(super) struct Jobs {
    all: BTreeMap<(SegmentKey, Need), Job>,
    /// When a failure was last logged. `unlogged` counts the failures since.
    logged_at: Option<Instant>,
    unlogged: u64,
}

impl Jobs {
    pub(super) fn sweep(&mut self) {
        self.all.retain(|_, job| !job.may_be_retried());
    }
}

/// Ends a job when it is dropped, so also if the task has panicked. A failed job gets the time of its
/// failure, and any other is removed. Then the waiting readers get the result.
struct Ending {
    reader: Arc<Reader>,
    key: (SegmentKey, Need),
    flight: Arc<Flight<()>>,
    /// `None` if the job has succeeded.
    error: Option<StoreError>,
}

impl Drop for Ending {
    fn drop(&mut self) {
        {
            let all = &mut self.reader.jobs.lock().all;
            match (&self.error, all.get_mut(&self.key)) {
                (Some(_), Some(job)) => job.failed_at = Some(Instant::now()),
                _ => drop(all.remove(&self.key)),
            }
        }
        self.flight.end(self.error.take().map_or(Ok(()), Err));
    }
}

impl Reader {
    /// Starts the job unless it exists. Returns its flight, and whether it was started now. The cache keeps
    /// what the job loads for `patience`, or until a reader has used it.
    pub(super) fn job(
        self: &Arc<Self>,
        segment: &Arc<RemoteSegment>,
        need: Need,
        patience: Duration,
    ) -> (Arc<Flight<()>>, bool) {
        let key = (SegmentKey::of(segment), need);
        let flight = {
            let all = &mut self.jobs.lock().all;
            if let Some(job) = all.get(&key).filter(|job| !job.may_be_retried()) {
                return (job.flight.clone(), false);
            }
            let flight = Flight::new(None);
            all.insert(
                key,
                Job {
                    flight: flight.clone(),
                    failed_at: None,
                },
            );
            flight
        };
        let ending = Ending {
            reader: self.clone(),
            key,
            flight: flight.clone(),
            // This stays the result unless `run` reaches its end.
            error: Some(interrupted()),
        };
        self.runtime.spawn(run(ending, segment.clone(), patience));
        (flight, true)
    }

    pub(super) fn log_failure(&self, segment: &RemoteSegment, error: &StoreError) {
        let mut jobs = self.jobs.lock();
        if jobs
            .logged_at
            .is_some_and(|logged_at| logged_at.elapsed() < LOG_INTERVAL)
        {
            jobs.unlogged += 1;
            return;
        }
        jobs.logged_at = Some(Instant::now());
        let others = match std::mem::take(&mut jobs.unlogged) {
            0 => String::new(),
            count => format!(" ({count} failures since the last line were not logged)"),
        };
        drop(jobs);
        let (partition, start) = (&segment.partition, segment.offsets.start);
        warn!("The remote segment {start} of {partition} cannot be read: {error}{others}.");
    }
}

async fn run(mut ending: Ending, segment: Arc<RemoteSegment>, patience: Duration) {
    let reader = ending.reader.clone();
    let (_, need) = ending.key;
    let result = match need {
        Need::Indexes => reader.load_indexes(&segment, patience).await,
        Need::Bytes(start, end) => reader.load_blocks(&segment, start..end, patience).await,
        Need::Ahead(start, end) => match reader.layout(&segment).await {
            Ok(layout) => {
                reader.load_ahead(&segment, &layout, start..end);
                Ok(())
            }
            Err(error) => Err(error),
        },
    };
    if let Err(error) = &result {
        reader.log_failure(&segment, error);
    }
    ending.error = result.err();
}
