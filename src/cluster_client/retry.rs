//! Paces the attempts of one call, and ends them at its deadline.

use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::time::Instant;

use super::{ClusterError, ClusterResult};
use crate::client::Backoff;

/// The first pauses are short, because a kavka cluster elects a leader in milliseconds.
const BACKOFF: Backoff = Backoff::new(5, 500);

#[derive(Debug)]
pub(crate) struct Retry {
    began: Instant,
    timeout: Duration,
    backoff: Backoff,
}

impl Retry {
    pub(crate) fn new(timeout: Duration) -> Self {
        Self {
            began: Instant::now(),
            timeout,
            backoff: BACKOFF,
        }
    }

    pub(crate) fn elapsed(&self) -> Duration {
        self.began.elapsed()
    }

    pub(crate) fn time_left(&self) -> Duration {
        self.timeout.saturating_sub(self.elapsed())
    }

    /// Makes attempts until one succeeds, or fails with an error that does not pass with time.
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
    pub(crate) fn pause<'a>(&'a mut self, failure: &'a ClusterError) -> BoxFuture<'a, ClusterResult<()>> {
        Box::pin(async move {
            tokio::time::sleep(self.backoff.next_delay().min(self.time_left())).await;
            match failure {
                _ if !self.time_left().is_zero() => Ok(()),
                ClusterError::TimedOut(_) => Err(failure.clone()),
                _ => Err(ClusterError::TimedOut(failure.to_string())),
            }
        })
    }
}
