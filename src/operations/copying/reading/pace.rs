//! Shares the memory for fetches, and the bytes per second, among the sessions of one process.
//!
//! One half is divided equally, so that no session starves. The other half is lent for one fetch at a time,
//! in proportion to what the sessions have last received. So idle brokers take little from a busy one.

use std::cell::Cell;
use std::time::Duration;

use tokio::time::{Instant, sleep, sleep_until};

use super::session::{Response, Session};
use crate::{At, CopyError, CopyResult};
use kavka_cluster_client::Cluster;

/// The fetches of all sessions together ask for this much. A session holds about four times its share.
const FETCHED_BYTES_MAX: u64 = 24 << 20;
const FETCH_BYTES_MAX: u64 = 4 << 20;
/// A session wishes for so many times the bytes of its last response.
const GROWTH: u64 = 4;
/// After a longer pause, the source may have other logs under the same names and leader epochs.
pub(crate) const PAUSE_SECONDS_MAX: u32 = 10;

pub(crate) fn after_pause() -> CopyError {
    CopyError::Refused("The copy has paused, so it checks that the source still has the same logs.".into())
}

pub(crate) struct Pace {
    source: Cluster,
    second: Duration,
    bytes_per_second: Option<u64>,
    pub(crate) session_count: Cell<usize>,
    /// Until then, the bytes that were fetched use up `bytes_per_second`.
    rate_used_until: Cell<Instant>,
    loans: Loans,
}

/// The sums for all fetches that are under way.
#[derive(Default)]
struct Loans {
    wished: Cell<u64>,
    lent: Cell<u64>,
}

struct Loan<'a> {
    all: &'a Loans,
    wished: u64,
    lent: u64,
}

impl Loans {
    fn take(&self, wished: u64, budget: u64) -> Loan<'_> {
        self.wished.update(|sum| sum + wished);
        let fair = wished * budget / self.wished.get().max(budget).max(1);
        let lent = fair.min(budget - self.lent.get());
        self.lent.update(|sum| sum + lent);
        Loan {
            all: self,
            wished,
            lent,
        }
    }
}

impl Drop for Loan<'_> {
    fn drop(&mut self) {
        self.all.wished.update(|sum| sum - self.wished);
        self.all.lent.update(|sum| sum - self.lent);
    }
}

impl Pace {
    pub fn new(source: Cluster, second: Duration, bytes_per_second: Option<u64>) -> Self {
        Self {
            source,
            second,
            bytes_per_second,
            session_count: Cell::new(1),
            rate_used_until: Cell::new(Instant::now()),
            loans: Loans::default(),
        }
    }

    fn half_of_budget(&self) -> u64 {
        self.bytes_per_second
            .map_or(FETCHED_BYTES_MAX, |rate| FETCHED_BYTES_MAX.min(rate / 4))
            / 2
    }

    /// The bytes for which any fetch may ask.
    pub fn share(&self) -> i32 {
        (self.half_of_budget() / self.session_count.get() as u64).clamp(1, FETCH_BYTES_MAX) as i32
    }

    pub(crate) fn charge(&self, response: &Response, asked_at: Instant) {
        if let Some(rate) = self.bytes_per_second {
            let cost = Duration::from_secs_f64(response.bytes() as f64 / rate as f64);
            self.rate_used_until.update(|until| until.max(asked_at) + cost);
        }
    }

    pub async fn fetch(
        &self,
        session: &mut Session,
        last_response: &mut Option<Instant>,
    ) -> CopyResult<Response> {
        if self.rate_used_until.get() > Instant::now() {
            sleep_until(self.rate_used_until.get()).await;
        }
        if !session.notices_other_log()
            && last_response
                .take()
                .is_some_and(|last| last.elapsed() > self.second * PAUSE_SECONDS_MAX)
        {
            return Err(after_pause());
        }
        let (began, share) = (Instant::now(), self.share());
        let wished = (session.last_bytes as u64 * GROWTH).min(FETCH_BYTES_MAX);
        let loan = self
            .loans
            .take(wished.saturating_sub(share as u64), self.half_of_budget());
        let response = session
            .fetch(&self.source, share + loan.lent as i32, self.second / 2)
            .await
            .at_source()?;
        drop(loan);
        session.last_bytes = response.bytes();
        *last_response = Some(Instant::now());
        self.charge(&response, began);
        if !response.throttle.is_zero() {
            sleep(response.throttle).await;
        }
        Ok(response)
    }
}

#[cfg(test)]
mod pace_test {
    use std::collections::VecDeque;

    use super::Loans;

    #[test]
    fn idle_sessions_take_nothing_from_a_busy_one() {
        let loans = Loans::default();
        let _idle = Vec::from_iter((0..99).map(|_| loans.take(0, 1200)));
        assert_eq!(loans.take(400, 1200).lent, 400);
    }

    #[test]
    fn busy_sessions_stay_within_the_budget_and_have_equal_loans_after_one_round() {
        let loans = Loans::default();
        let mut fetches = VecDeque::from_iter((0..10).map(|_| loans.take(400, 1200)));
        for _ in 0..10 {
            assert!(fetches.iter().map(|it| it.lent).sum::<u64>() <= 1200);
            fetches.pop_front();
            fetches.push_back(loans.take(400, 1200));
        }
        assert!(fetches.iter().all(|it| it.lent == 120));
    }
}
