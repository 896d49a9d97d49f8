//! Keeps the node's own token, and renews it at the first login after most of its lifetime has passed.
//!
//! Only one login at a time asks the provider. The others go on with the old token while that is valid.

use std::sync::Arc;

use parking_lot::Mutex;

use super::endpoint::{ProviderError, retry_backoff};
use super::jwt::{Jwt, TokenError};
use kavka_config::{ConfigError, ListenerSettings};
use kavka_io::backoff::Backoff;
use kavka_io::clock::{Clock, MonotonicMs, SystemClock};
use kavka_telemetry::warn;

pub(crate) struct TokenCache {
    window_factor: f64,
    window_jitter: f64,
    min_period_ms: i64,
    buffer_ms: i64,
    retries: Backoff,
    /// It times the pause after a failure. Tokens expire by the wall clock.
    pub(super) clock: Arc<dyn Clock>,
    current: Mutex<Option<CachedToken>>,
    /// This lock also lets only one login at a time ask the provider: that login holds it during the request.
    last_failure: Mutex<Option<FailedRenewal>>,
}

struct CachedToken {
    text: String,
    renew_at_ms: i64,
    expires_ms: i64,
}

struct FailedRenewal {
    error: Arc<ProviderError>,
    earlier_failures: u32,
    retry_at_ms: MonotonicMs,
}

impl TokenCache {
    pub fn new(settings: &ListenerSettings) -> Result<Self, ConfigError> {
        let in_ms = |key| {
            settings
                .get::<i16>(key)
                .map(|seconds| 1000 * i64::from(seconds.max(0)))
        };
        Ok(Self {
            window_factor: settings.get("sasl.login.refresh.window.factor")?,
            window_jitter: settings.get("sasl.login.refresh.window.jitter")?,
            min_period_ms: in_ms("sasl.login.refresh.min.period.seconds")?,
            buffer_ms: in_ms("sasl.login.refresh.buffer.seconds")?,
            retries: retry_backoff(settings, "sasl.login")?,
            clock: Arc::new(SystemClock::new()),
            current: Mutex::default(),
            last_failure: Mutex::default(),
        })
    }

    /// Like `token_with_expiry`, for a JWT, which tells its own expiry.
    pub fn token(
        &self,
        now_ms: i64,
        random: f64,
        request: impl FnOnce() -> Result<String, ProviderError>,
    ) -> Result<String, Arc<ProviderError>> {
        self.token_with_expiry(now_ms, random, || {
            let text = request()?;
            let expires_ms = Jwt::parse(&text)?.expires_ms()?;
            Ok((text, expires_ms))
        })
    }

    /// Returns the cached token, or a new one from `request` if its renewal is due. During the pause after a
    /// failed request, it returns the old token, or that failure if none is valid. `random` is between 0 and
    /// 1.
    pub fn token_with_expiry(
        &self,
        now_ms: i64,
        random: f64,
        request: impl FnOnce() -> Result<(String, i64), ProviderError>,
    ) -> Result<String, Arc<ProviderError>> {
        let valid = self.cached_if(|token| now_ms < token.expires_ms);
        // Only a login without a valid token waits for the one that is asking the provider.
        let mut last_failure = match (self.last_failure.try_lock(), &valid) {
            (Some(guard), _) => guard,
            (None, Some(token)) => return Ok(token.clone()),
            (None, None) => self.last_failure.lock(),
        };
        // The cache is read again, because the login that held the lock may have renewed the token.
        if let Some(token) = self.cached_if(|token| now_ms < token.renew_at_ms) {
            return Ok(token);
        }
        if let Some(failure) = last_failure
            .as_ref()
            .filter(|failure| self.clock.monotonic_ms() < failure.retry_at_ms)
        {
            return valid.ok_or_else(|| failure.error.clone());
        }
        let earlier_failures = last_failure
            .take()
            .map_or(0, |failure| failure.earlier_failures.saturating_add(1));
        let error = match request().and_then(|(text, expires_ms)| self.keep(text, expires_ms, now_ms, random))
        {
            Ok(token) => return Ok(token),
            Err(error) => error,
        };
        if valid.is_some() {
            warn!("The node cannot renew its OAUTHBEARER token, and continues with the old one: {error}");
        }
        // The pause begins now, so that logins that waited for this request share its failure.
        let failed_at_ms = self.clock.monotonic_ms();
        let failure = last_failure.insert(FailedRenewal {
            error: Arc::new(error),
            earlier_failures,
            retry_at_ms: failed_at_ms.saturating_add(self.retries.delay_ms(earlier_failures)),
        });
        valid.ok_or_else(|| failure.error.clone())
    }

    /// Makes the renewal due within the longest retry pause, because another node has refused the token. The
    /// provider may have withdrawn its signing key, and then a new token helps.
    pub fn renew_soon(&self, now_ms: i64) {
        if let Some(token) = self.current.lock().as_mut() {
            token.renew_at_ms = token
                .renew_at_ms
                .min(now_ms.saturating_add(self.retries.max_ms()));
        }
    }

    fn cached_if(&self, holds: impl Fn(&CachedToken) -> bool) -> Option<String> {
        self.current
            .lock()
            .as_ref()
            .filter(|token| holds(token))
            .map(|token| token.text.clone())
    }

    /// Caches a new token with the time of its renewal, and returns it. Fails if it has expired.
    fn keep(&self, text: String, expires_ms: i64, now_ms: i64, random: f64) -> Result<String, ProviderError> {
        if expires_ms <= now_ms {
            return Err(TokenError::Expired.into());
        }
        let lifetime_ms = expires_ms - now_ms;
        let window_ms = (lifetime_ms as f64 * (self.window_factor + self.window_jitter * random)) as i64;
        // A token is used for at least `min_period_ms`, and renewed at least `buffer_ms` before it expires.
        // Kafka ignores both margins if the lifetime is too short for them.
        let used_for_ms = match self.min_period_ms + self.buffer_ms <= lifetime_ms {
            true => window_ms.clamp(self.min_period_ms, lifetime_ms - self.buffer_ms),
            false => window_ms.clamp(0, lifetime_ms),
        };
        *self.current.lock() = Some(CachedToken {
            text: text.clone(),
            renew_at_ms: now_ms + used_for_ms,
            expires_ms,
        });
        Ok(text)
    }
}
