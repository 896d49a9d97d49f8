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

    pub async fn fetch(
        &self,
        session: &mut Session,
        last_response: &mut Option<Instant>,
    ) -> MirrorResult<Response> {
        let rate = self.bytes_per_second;
        if self.rate_used_until.get() > Instant::now() {
            sleep_until(self.rate_used_until.get()).await;
        }
        if session.goes_by_name
            && last_response
                .take()
                .is_some_and(|last| last.elapsed() > self.second * 10)
        {
            refuse!("The copy has paused, so it checks that its topics were not made anew.");
        }
        let began = Instant::now();
        let all_sessions = rate.map_or(FETCHED_BYTES_MAX, |rate| FETCHED_BYTES_MAX.min(rate / 4));
        let bytes_max = (all_sessions / self.session_count.get() as u64).clamp(1, FETCH_BYTES_MAX);
        let response = session
            .fetch(&self.source, bytes_max as i32, self.second / 2)
            .await
            .at_source()?;
        *last_response = Some(Instant::now());
        if let Some(rate) = rate {
            let bytes: usize = response
                .partitions
                .iter()
                .flat_map(|(_, it)| it)
                .map(|it| it.batches.len())
                .sum();
            let cost = Duration::from_secs_f64(bytes as f64 / rate as f64);
            self.rate_used_until
                .set(self.rate_used_until.get().max(began) + cost);
        }
        if !response.throttle.is_zero() {
            sleep(response.throttle).await;
        }
        Ok(response)
    }
}
