//! Counts the logins of each listener under the names of Kafka's `socket-server-metrics`.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use super::ListenerLogin;
use crate::metrics::Page;

#[derive(Clone, Copy)]
pub(super) enum LoginEvent {
    Authenticated,
    AuthenticatedWithoutReauthentication,
    Reauthenticated,
    AuthenticationFailed,
    ReauthenticationFailed,
    SessionExpired,
}

const NAMES: [(LoginEvent, &str); 6] = [
    (LoginEvent::Authenticated, "successful-authentication-total"),
    (
        LoginEvent::AuthenticatedWithoutReauthentication,
        "successful-authentication-no-reauth-total",
    ),
    (LoginEvent::Reauthenticated, "successful-reauthentication-total"),
    (LoginEvent::AuthenticationFailed, "failed-authentication-total"),
    (
        LoginEvent::ReauthenticationFailed,
        "failed-reauthentication-total",
    ),
    (LoginEvent::SessionExpired, "expired-connections-killed-count"),
];

#[derive(Default)]
pub(super) struct LoginCounters([AtomicU64; NAMES.len()]);

impl LoginCounters {
    pub fn count(&self, event: LoginEvent) {
        self.0[event as usize].fetch_add(1, Ordering::Relaxed);
    }
}

pub fn collect_metrics(listeners: &[Arc<ListenerLogin>], page: &mut Page) {
    let labels: Vec<_> = listeners
        .iter()
        .map(|login| {
            [
                ("listener", login.listener_name.as_str()),
                ("networkProcessor", "0"),
            ]
        })
        .collect();
    let counts = |event: LoginEvent| {
        listeners
            .iter()
            .map(move |login| login.counters.0[event as usize].load(Ordering::Relaxed) as f64)
    };
    for (event, name) in NAMES {
        page.gauge(
            ("kafka.server", "socket-server-metrics", name),
            labels.iter().map(|labels| &labels[..]).zip(counts(event)),
        );
    }
    let expired = counts(LoginEvent::SessionExpired).reduce(|sum, count| sum + count);
    page.gauge(
        ("kafka.network", "SocketServer", "ExpiredConnectionsKilledCount"),
        expired.map(|count| (&[][..], count)),
    );
}
