//! Shares the memory for fetches, and the bytes per second, among the sessions of one process.

use std::cell::Cell;
use std::time::Duration;

use tokio::time::{Instant, sleep, sleep_until};

use super::session::{Response, Session};
use crate::MirrorResult;
use crate::error::{At, refuse};
use kavka_cluster_client::Cluster;

/// The fetches of all sessions together ask for this much. A session holds about four times its share.
const FETCHED_BYTES_MAX: u64 = 24 << 20;
const FETCH_BYTES_MAX: u64 = 4 << 20;
/// After a longer pause, the source may have other logs under the same names and leader epochs.
const PAUSE_SECONDS_MAX: u32 = 10;

pub(crate) struct Pace {
    source: Cluster,
    second: Duration,
    bytes_per_second: Option<u64>,
    pub session_count: Cell<usize>,
    /// Until then, the bytes that were fetched use up `bytes_per_second`.
    rate_used_until: Cell<Instant>,
}

impl Pace {
    pub fn new(source: Cluster, second: Duration, bytes_per_second: Option<u64>) -> Self {
        Self {
            source,
            second,
            bytes_per_second,
            session_count: Cell::new(1),
            rate_used_until: Cell::new(Instant::now()),
        }
    }

    /// The bytes for which one fetch may ask.
    pub fn share(&self) -> i32 {
        let all_sessions = self
            .bytes_per_second
            .map_or(FETCHED_BYTES_MAX, |rate| FETCHED_BYTES_MAX.min(rate / 4));
        (all_sessions / self.session_count.get() as u64).clamp(1, FETCH_BYTES_MAX) as i32
    }

    pub fn charge(&self, response: &Response, asked_at: Instant) {
        if let Some(rate) = self.bytes_per_second {
            let cost = Duration::from_secs_f64(response.bytes() as f64 / rate as f64);
            self.rate_used_until.update(|until| until.max(asked_at) + cost);
        }
    }

    pub async fn fetch(
        &self,
        session: &mut Session,
        last_response: &mut Option<Instant>,
    ) -> MirrorResult<Response> {
        if self.rate_used_until.get() > Instant::now() {
            sleep_until(self.rate_used_until.get()).await;
        }
        if !session.notices_other_log()
            && last_response
                .take()
                .is_some_and(|last| last.elapsed() > self.second * PAUSE_SECONDS_MAX)
        {
            refuse!("The copy has paused, so it checks that the source still has the same logs.");
        }
        let began = Instant::now();
        let response = session
            .fetch(&self.source, self.share(), self.second / 2)
            .await
            .at_source()?;
        *last_response = Some(Instant::now());
        self.charge(&response, began);
        if !response.throttle.is_zero() {
            sleep(response.throttle).await;
        }
        Ok(response)
    }
}
