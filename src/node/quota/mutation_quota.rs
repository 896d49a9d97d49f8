//! Charges the partitions that one request creates or deletes to its client (KIP-599).

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::{ClientQuotas, QuotaClient, QuotaType};
use kavka_io::clock::{AtomicMonotonicMs, MonotonicMs};
use kavka_protocol::{ApiError, ErrorCode};

pub struct MutationQuota {
    quotas: Arc<ClientQuotas>,
    user: String,
    client_id: String,
    /// Old clients do not know THROTTLING_QUOTA_EXCEEDED. They are never refused, but only throttled.
    is_strict: bool,
    throttled_until_ms: AtomicMonotonicMs,
}

impl MutationQuota {
    pub fn new(quotas: Arc<ClientQuotas>, client: QuotaClient<'_>, is_strict: bool) -> Self {
        Self {
            quotas,
            user: client.user.to_owned(),
            client_id: client.client_id.to_owned(),
            is_strict,
            throttled_until_ms: AtomicMonotonicMs::new(MonotonicMs::START),
        }
    }

    pub fn record(&self, partitions: usize) -> Result<(), ApiError> {
        let client = QuotaClient {
            user: &self.user,
            client_id: &self.client_id,
        };
        // `with` returns `None` if no client has a quota of this type.
        let is_refused = self.quotas.with(QuotaType::ControllerMutation, |quota, now_ms| {
            let outcome = quota.record_mutation(now_ms, client, partitions as f64, self.is_strict);
            // Both outcomes hold a throttle time. An error means that the request is refused too.
            let (Ok(time_ms) | Err(time_ms)) = outcome;
            self.throttled_until_ms
                .fetch_max(now_ms + i64::from(time_ms), Ordering::Relaxed);
            outcome.is_err()
        });
        match is_refused {
            Some(true) => Err(ErrorCode::ThrottlingQuotaExceeded.into()),
            Some(false) | None => Ok(()),
        }
    }

    /// Returns what is left of the throttle time. Part of it passes while the request waits for its commit.
    pub fn throttle_time_ms(&self) -> i32 {
        let left_ms = self.throttled_until_ms.load(Ordering::Relaxed) - self.quotas.clock.monotonic_ms();
        i32::try_from(left_ms.max(0)).unwrap_or(i32::MAX)
    }
}

impl fmt::Debug for MutationQuota {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "MutationQuota({:?}, {:?})", self.user, self.client_id)
    }
}
