//! Puts the quotas of the metadata log into force (Kafka's `DynamicClientQuotaPublisher`).

use std::collections::HashMap;
use std::sync::Arc;

use kavka_concepts::client_quotas::{CONNECTION_CREATION_RATE, IP};
use kavka_metadata::client_quotas::limit_in;
use kavka_metadata::{MetadataDelta, MetadataImage, MetadataPublisher};
use kavka_network::ConnectionLimits;
use kavka_quota::{ClientQuotas, address};
use kavka_telemetry::error;

pub(crate) struct QuotaPublisher {
    pub quotas: Arc<ClientQuotas>,
    pub connection_limits: ConnectionLimits,
}

impl MetadataPublisher for QuotaPublisher {
    fn name(&self) -> &'static str {
        "QuotaPublisher"
    }

    fn on_metadata_update(&self, delta: &MetadataDelta, image: &Arc<MetadataImage>) {
        let (before, now) = (&delta.previous().client_quotas, &image.client_quotas);
        let changes: Vec<_> = now.by_entity.changes_since(&before.by_entity).collect();
        if changes.is_empty() {
            return;
        }
        self.quotas.update(now);
        // Looking up host names delays the other publishers, so it is not done for other changes.
        let rate_in = |values| limit_in(values, CONNECTION_CREATION_RATE);
        if changes.iter().all(|(_, old, new)| rate_in(*old) == rate_in(*new)) {
            return;
        }
        // An entity without a name is the default for all addresses, and gets the key `None`.
        let mut rates = HashMap::new();
        for (entity, rate) in now.connection_rates() {
            let name = entity.get(IP).and_then(Option::as_deref);
            let address = name.and_then(address::resolve);
            if let (Some(name), None) = (name, address) {
                error!("the quota of {name:?} is not in force, because that host has no address");
                continue;
            }
            rates.insert(address, rate);
        }
        self.connection_limits.set_address_rates(&rates);
    }
}
