//! The handle that changes the limits on connections while the listeners are served.

use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use super::NetworkError;
use super::accept_limits::AcceptLimits;
use super::connection_quota::ConnectionQuota;
use super::host_overrides::ask_system;
use kavka_config::KafkaConfig;
use kavka_io::clock::MonotonicMs;
use kavka_metrics::Page;

const LOOK_UP_PAUSE: Duration = Duration::from_secs(5);

#[derive(Debug, Clone)]
pub struct ConnectionLimits {
    pub(super) broker_quota: Arc<ConnectionQuota>,
    /// The limits on accepting connections, for the broker's listeners and for the controller's.
    pub(super) roles: [Arc<AcceptLimits>; 2],
}

impl ConnectionLimits {
    pub fn update(&self, config: &KafkaConfig) -> Result<(), NetworkError> {
        for role in &self.roles {
            role.update(config);
        }
        self.broker_quota.update(
            config.max_connections,
            config.max_connections_per_ip,
            &config.max_connections_per_ip_overrides,
        )
    }

    /// Returns once each host of `max.connections.per.ip.overrides` has an address.
    pub async fn look_up_hosts_until_found(self) {
        while self.broker_quota.has_unresolved_name() {
            tokio::time::sleep(LOOK_UP_PAUSE).await;
            let quota = self.broker_quota.clone();
            let _ = kavka_io::threads::spawn_blocking(move || quota.look_up_again(ask_system)).await;
        }
    }

    /// True if the broker takes no connection at all from `address`. With `None`, true if there is any such
    /// address.
    pub fn may_shut_out(&self, address: Option<IpAddr>) -> bool {
        self.broker_quota.may_shut_out(address)
    }

    /// Sets how many new connections each address may make per second. `None` stands for each address without
    /// a rate of its own.
    pub fn set_address_rates(&self, rates: &HashMap<Option<IpAddr>, f64>) {
        for role in &self.roles {
            role.rates.lock().address_limits.clone_from(rates);
        }
    }

    /// The rates that both roles of a node have are added up.
    pub fn collect_metrics(&self, page: &mut Page, now_ms: MonotonicMs) {
        // A metric has one sample for each label, such as `("listener", "PLAINTEXT")`, or one without.
        let mut by_name: BTreeMap<&str, BTreeMap<_, f64>> = BTreeMap::new();
        for role in &self.roles {
            let readings = role.rates.lock().readings(now_ms);
            for (name, label, value) in readings {
                *by_name.entry(name).or_default().entry(label).or_default() += value;
            }
        }
        for (name, samples) in by_name {
            // The page takes the labels of a sample as a slice of borrowed texts.
            let labels: Vec<Option<(&str, &str)>> = samples
                .keys()
                .map(|label| label.as_ref().map(|(key, value)| (*key, value.as_str())))
                .collect();
            let samples = labels.iter().map(Option::as_slice).zip(samples.values().copied());
            page.gauge(("kafka.server", "socket-server-metrics", name), samples);
        }
    }
}
