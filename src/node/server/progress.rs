//! Shows how far a node has come, also to those who ask before it serves.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use tokio::sync::watch;

use kavka_log::{LogManager, RecoveryProgress};
use kavka_metadata::lifecycle::broker_lifecycle::BrokerState;
use kavka_metadata::lifecycle::broker_lifecycle_manager::{BrokerLifecycleManager, BrokerLifecycleStatus};

#[derive(Default)]
pub struct NodeProgress {
    /// Both are set when the broker begins to register.
    broker: OnceLock<(watch::Receiver<BrokerLifecycleStatus>, Arc<RecoveryProgress>)>,
    has_started: AtomicBool,
}

impl NodeProgress {
    pub(super) fn follow_broker(&self, lifecycle: &BrokerLifecycleManager, logs: &LogManager) {
        self.broker
            .get_or_init(|| (lifecycle.status(), logs.recovery_progress()));
    }

    pub(super) fn mark_started(&self) {
        self.has_started.store(true, Ordering::Release);
    }

    pub fn broker_state(&self) -> BrokerState {
        let status = self.broker.get().map(|(status, _)| status);
        status.map_or(BrokerState::Starting, |status| status.borrow().state)
    }

    /// `None` unless the broker is in the state `Recovery`.
    pub fn recovery(&self) -> Option<&RecoveryProgress> {
        let (status, recovery) = self.broker.get()?;
        (status.borrow().state == BrokerState::Recovery).then_some(recovery)
    }

    /// True once all listeners are served. A controller needs no quorum for that, and a broker no ISR.
    pub fn has_started(&self) -> bool {
        self.has_started.load(Ordering::Acquire)
    }
}
