//! Counts the logins and TLS handshakes of each listener under the names of Kafka's `socket-server-metrics`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use super::ListenerLogin;
use kavka_metrics::Page;
use kavka_security::tls::NodeTls;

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

    fn total(&self, event: LoginEvent) -> f64 {
        self.0[event as usize].load(Ordering::Relaxed) as f64
    }
}

pub fn collect_metrics(listeners: &[Arc<ListenerLogin>], tls: &NodeTls, page: &mut Page) {
    let tls_listeners = tls.open_listeners();
    for (event, name) in NAMES {
        // The counts of SASL logins and of TLS handshakes are added up for each listener.
        let mut totals = BTreeMap::new();
        for login in listeners {
            *totals.entry(labels_of(&login.listener_name)).or_insert(0.0) += login.counters.total(event);
        }
        for listener in tls_listeners.iter() {
            let counter = match event {
                LoginEvent::Authenticated => &listener.authenticated,
                LoginEvent::AuthenticationFailed => &listener.refused,
                _ => continue,
            };
            *totals.entry(labels_of(&listener.name)).or_insert(0.0) += counter.load(Ordering::Relaxed) as f64;
        }
        page.gauge(
            ("kafka.server", "socket-server-metrics", name),
            totals.iter().map(|(labels, count)| (&labels[..], *count)),
        );
    }
    if !listeners.is_empty() {
        let expired = listeners
            .iter()
            .map(|login| login.counters.total(LoginEvent::SessionExpired));
        let mbean = ("kafka.network", "SocketServer", "ExpiredConnectionsKilledCount");
        page.value(mbean, expired.sum());
    }
}

/// Kafka counts for each network thread. kavka shows the whole count of a listener as that of thread 0.
fn labels_of(listener: &str) -> [(&str, &str); 2] {
    [("listener", listener), ("networkProcessor", "0")]
}
