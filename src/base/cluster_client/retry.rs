//! Paces the attempts of one call, and ends them at its deadline.

use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::time::Instant;

use super::{ClusterError, ClusterResult, DelayReporter};
use kavka_concepts::TopicPartition;
use kavka_io::backoff::Backoff;

/// The first pauses are short, because a kavka cluster elects a leader in milliseconds.
const BACKOFF: Backoff = Backoff::new(5, 500);

#[derive(Debug)]
pub struct Retry {
    began: Instant,
    timeout: Duration,
    backoff: Backoff,
    reporter: Option<DelayReporter>,
}

impl Retry {
    pub(super) fn new(timeout: Duration, reporter: Option<DelayReporter>) -> Self {
        Self {
            began: Instant::now(),
            timeout,
            backoff: BACKOFF,
            reporter,
        }
    }

    pub(crate) fn elapsed(&self) -> Duration {
        self.began.elapsed()
    }

    pub(crate) fn time_left(&self) -> Duration {
        self.timeout.saturating_sub(self.elapsed())
    }

    /// Makes attempts until one succeeds or the time is up. `may_pass` says which errors may go away with
    /// time. Any other error ends the attempts.
    pub(crate) async fn repeat<T, F: Future<Output = ClusterResult<T>>>(
        mut self,
        may_pass: fn(&ClusterError) -> bool,
        attempt: impl Fn() -> F,
    ) -> ClusterResult<T> {
        loop {
            match attempt().await {
                Err(error) if may_pass(&error) => self.pause(&error).await?,
                result => return result,
            }
        }
    }

    /// Waits before the next attempt. If there is no time for one, the error names `failure`.
    pub fn pause<'a>(&'a mut self, failure: &'a ClusterError) -> BoxFuture<'a, ClusterResult<()>> {
        self.pause_for(None, failure)
    }

    /// Like [`Self::pause`]. A report of the delay also names the partition that has failed.
    pub(super) fn pause_for<'a>(
        &'a mut self,
        partition: Option<&'a TopicPartition>,
        failure: &'a ClusterError,
    ) -> BoxFuture<'a, ClusterResult<()>> {
        Box::pin(async move {
            tokio::time::sleep(self.backoff.next_delay().min(self.time_left())).await;
            if self.time_left().is_zero() {
                return Err(match failure {
                    ClusterError::TimedOut(_) => failure.clone(),
                    _ => ClusterError::TimedOut(failure.lasting_cause()),
                });
            }
            if let Some(reporter) = &self.reporter {
                let subject = partition.map_or_else(String::new, |failed| format!("{failed}: "));
                reporter.note(self.elapsed(), &(subject + &failure.lasting_cause()));
            }
            Ok(())
        })
    }
}
