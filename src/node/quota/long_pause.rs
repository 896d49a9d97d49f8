//! A pause that is too long to be announced at once.
//!
//! A client keeps an announced pause by itself, and nothing can call it back. So no response announces more
//! than `kavka.quota.throttle.time.max.ms`, and the node holds the client back for the rest. As in Kafka, a
//! pause belongs to one connection.

use std::fmt;
use std::sync::Arc;

use super::{ClientQuotas, QuotaClient, QuotaType, Throttle};
use kavka_io::clock::MonotonicMs;

/// A refusal announces this much more than it holds. Of the requests that the client then sends together,
/// none can be refused while a later one is appended.
const MARGIN_MS: i32 = 500;
/// Requests that were on their way at a refusal arrive within this time.
const REFUSAL_MS_MIN: i32 = 5000;

#[derive(Clone)]
pub struct LongPause {
    quotas: Arc<ClientQuotas>,
    user: String,
    client_id: String,
    throttle: Throttle,
    /// The limit from which the throttle time was computed.
    limit: Option<f64>,
    began_ms: MonotonicMs,
    refuses_until_ms: MonotonicMs,
}

impl LongPause {
    /// Returns `None` if the whole throttle time can be announced.
    pub fn of(quotas: &Arc<ClientQuotas>, client: QuotaClient<'_>, throttle: Throttle) -> Option<Self> {
        (throttle.time_ms > quotas.announced_ms_max).then(|| Self {
            quotas: quotas.clone(),
            user: client.user.to_owned(),
            client_id: client.client_id.to_owned(),
            throttle,
            limit: limit_of(quotas, throttle.cause, client),
            began_ms: quotas.clock.monotonic_ms(),
            refuses_until_ms: MonotonicMs::MIN,
        })
    }

    /// A higher limit shortens the pause in proportion, and none ends it. A lower one does not prolong it.
    pub fn left_ms(&self) -> i32 {
        let (user, client_id) = (&*self.user, &*self.client_id);
        let limit = limit_of(&self.quotas, self.throttle.cause, QuotaClient { user, client_id });
        let share = self
            .limit
            .zip(limit)
            .map_or(0.0, |(then, now)| (then / now).min(1.0));
        let passed_ms = self.quotas.clock.monotonic_ms() - self.began_ms;
        (f64::from(self.throttle.time_ms) * share - passed_ms as f64).max(0.0) as i32
    }

    /// Returns the throttle with which to refuse a request that comes now, or `None` if the pause is over.
    ///
    /// A refusal holds for as long as it was announced, even if the quota is corrected. Otherwise a request
    /// that was sent behind a refused one could overtake it.
    pub fn refusal(&mut self) -> Option<Throttle> {
        let now_ms = self.quotas.clock.monotonic_ms();
        if now_ms >= self.refuses_until_ms {
            let left_ms = Some(self.left_ms()).filter(|left_ms| *left_ms > MARGIN_MS)?;
            let announced_ms = left_ms.max(REFUSAL_MS_MIN).min(self.quotas.announced_ms_max);
            self.refuses_until_ms = now_ms + i64::from(announced_ms - MARGIN_MS);
        }
        let time_ms = (self.refuses_until_ms - now_ms) as i32 + MARGIN_MS;
        Some(Throttle {
            time_ms,
            ..self.throttle
        })
    }
}

fn limit_of(quotas: &ClientQuotas, kind: QuotaType, client: QuotaClient<'_>) -> Option<f64> {
    let (limit, _sharers) = quotas.with(kind, |quota, _| quota.rules.find(client))??;
    Some(limit)
}

impl fmt::Debug for LongPause {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "LongPause({:?}, {:?})", self.client_id, self.throttle)
    }
}
