//! Tells the healer in this process its settings, and whether this broker is the one that heals.

use std::sync::Arc;

use crate::dynamic_config::stored_configs;
use crate::millis;
use kavka_activity::healing_link::{HealingLink, HealingOrders};
use kavka_concepts::self_healing::{HealingMode, JOURNAL};
use kavka_config::CurrentConfig;
use kavka_metadata::lifecycle::incarnation;
use kavka_metadata::{MetadataDelta, MetadataImage, MetadataPublisher, notes};

/// This publisher must be installed after the publisher that updates `current`.
pub(crate) struct HealingPublisher {
    pub current: Arc<CurrentConfig>,
    pub link: Arc<HealingLink>,
}

/// Of the running brokers that can heal, the one that has run longest is elected. So a broker that keeps
/// restarting never takes over. Each broker decides by itself, so the order must be that of 0.4.0, which
/// puts the brokers with a summary first.
fn elected(image: &MetadataImage) -> Option<i32> {
    let brokers = image.cluster.brokers.values();
    let able = brokers.filter(|it| it.is_active() && incarnation::is_signed(it.incarnation_id));
    let oldest = able.min_by_key(|it| (!notes::has_summary(image, it.id), it.epoch));
    oldest.map(|it| it.id)
}

impl MetadataPublisher for HealingPublisher {
    fn name(&self) -> &'static str {
        "HealingPublisher"
    }

    fn on_metadata_update(&self, delta: &MetadataDelta, image: &Arc<MetadataImage>) {
        if delta.changed_brokers().is_empty() && delta.changed_configs().is_empty() {
            return;
        }
        let config = self.current.load();
        let [stored, _] = stored_configs(image, config.node_id);
        let running = image.cluster.brokers.values().filter(|it| !it.fenced);
        let orders = HealingOrders {
            node_id: config.node_id,
            mode: HealingMode::of(&config.kavka_self_healing),
            delay: millis(config.kavka_self_healing_delay_ms),
            deletion_delay: millis(config.log_config.file_delete_delay_ms),
            is_elected: elected(image) == Some(config.node_id),
            journal: stored.get(JOURNAL).cloned(),
            running: running.map(|it| it.id).collect(),
            in_maintenance: image.configs.in_maintenance().clone(),
        };
        if *self.link.orders.borrow() != orders {
            self.link.orders.send_replace(orders);
        }
    }
}
