//! Ties the return from the identity provider to the browser that was sent there. Pure.
//!
//! Anybody can begin a login, and could push the attempts of others out of a table. So the console remembers
//! nothing. It derives the state, the nonce and PKCE's verifier from the browser's cookie with a secret key.

use aws_lc_rs::{digest, hmac};
use kavka_io::clock::MonotonicMs;

use crate::gate::Browser;
use kavka_security::sasl::oauthbearer::jwt::encode;
use kavka_security::sasl::secrets_are_equal;

pub(super) const LIFETIME_MS: i64 = 600_000;
/// A browser drops a cookie of over 4 KiB. The login then leads to the overview instead.
const QUERY_BYTES_MAX: usize = 3000;

pub(super) struct SignOnAttempt<'a> {
    pub(super) key: &'a hmac::Key,
    pub(super) browser: Browser,
    /// A value from [`cookie_value`], or whatever a browser has sent in its place.
    pub(super) cookie: &'a str,
}

/// `query` names the page that the user wants, and must be URL-encoded.
pub(super) fn cookie_value(now_ms: MonotonicMs, random: &str, query: &str) -> String {
    let query = if query.len() > QUERY_BYTES_MAX { "" } else { query };
    format!("{}:{random}:{query}", now_ms.since_start())
}

impl SignOnAttempt<'_> {
    fn derive(&self, purpose: &str) -> String {
        let input = format!("{purpose} {} {}", self.browser, self.cookie);
        encode(hmac::sign(self.key, input.as_bytes()))
    }

    pub(super) fn state(&self) -> String {
        self.derive("state")
    }

    pub(super) fn nonce(&self) -> String {
        self.derive("nonce")
    }

    pub(super) fn verifier(&self) -> String {
        self.derive("verifier")
    }

    pub(super) fn challenge(&self) -> String {
        encode(digest::digest(&digest::SHA256, self.verifier().as_bytes()))
    }

    /// The right state also proves that this console has made the cookie.
    pub(super) fn is_answered_by(&self, state: &str, now_ms: MonotonicMs) -> bool {
        let began_ms = self.cookie.split(':').next().and_then(|text| text.parse().ok());
        secrets_are_equal(self.state().as_bytes(), state.as_bytes())
            && began_ms.is_some_and(|began_ms| now_ms.saturating_sub(MonotonicMs::at(began_ms)) < LIFETIME_MS)
    }

    pub(super) fn query(&self) -> &str {
        self.cookie.splitn(3, ':').nth(2).unwrap_or_default()
    }
}

#[cfg(test)]
mod attempt_test {
    use super::*;

    #[test]
    fn state_fits_one_console_one_browser_and_one_cookie_for_a_while() {
        let [key, other_key] = [b"a", b"b"].map(|bytes| hmac::Key::new(hmac::HMAC_SHA256, bytes));
        let cookie = cookie_value(MonotonicMs::at(5), "random", "to=topics");
        let own = SignOnAttempt {
            key: &key,
            browser: Browser::OnThisMachine,
            cookie: &cookie,
        };
        let state = own.state();
        assert!(
            own.is_answered_by(&state, MonotonicMs::at(LIFETIME_MS))
                && !own.is_answered_by(&state, MonotonicMs::at(LIFETIME_MS + 5))
        );
        assert_eq!(own.query(), "to=topics");
        assert!(![own.state(), own.nonce(), own.challenge()].contains(&own.verifier()));
        for other in [
            SignOnAttempt {
                key: &other_key,
                ..own
            },
            SignOnAttempt {
                browser: Browser::At([192, 0, 2, 1].into()),
                ..own
            },
            SignOnAttempt {
                cookie: "6:random:to=topics",
                ..own
            },
            SignOnAttempt { cookie: "", ..own },
        ] {
            assert!(!other.is_answered_by(&state, MonotonicMs::at(6)));
        }
    }
}
