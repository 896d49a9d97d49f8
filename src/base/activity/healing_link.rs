//! What a broker and the healer in its process tell each other. Thanks to this, a healer that is switched
//! off or not elected sends no request.

use std::collections::BTreeSet;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;

use kavka_concepts::self_healing::{HealingMode, HealingReport};

#[derive(Debug, Default)]
pub struct HealingLink {
    /// The broker keeps these up to date with its metadata.
    pub orders: watch::Sender<HealingOrders>,
    /// It is `None` if no healer runs.
    pub report: Mutex<Option<HealingReport>>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HealingOrders {
    pub node_id: i32,
    pub mode: HealingMode,
    /// How long a broker must be dead before its replicas are rebuilt.
    pub delay: Duration,
    /// How long a replica that has left a disk still takes its space.
    pub deletion_delay: Duration,
    pub is_elected: bool,
    pub journal: Option<String>,
    /// The brokers that are not fenced.
    pub running: BTreeSet<i32>,
    pub in_maintenance: BTreeSet<i32>,
}
