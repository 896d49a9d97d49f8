//! Checks the node's clock regularly, tells it which nodes have a vote, and logs when it is in doubt.

use std::mem::discriminant;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use kavka_concepts::clocks::NodeClock;
use kavka_concepts::node_report::ClockDoubt;
use kavka_config::KafkaConfig;
use kavka_io::clock::Clock;
use kavka_metadata::MetadataCache;
use kavka_raft::RaftClient;
use kavka_telemetry::{info, warn};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// With the default interval of retention this is an hour, in which a time server corrects a bad answer.
const PATIENCE_IN_RETENTION_CHECKS: i64 = 12;
const PATIENCE_MS_MIN: i64 = 60_000;
const PATIENCE_MS_MAX: i64 = 3_600_000;

pub(super) fn node_clock(config: &KafkaConfig, machine: Arc<dyn Clock>) -> Arc<NodeClock> {
    let checks_ms = (config.log_retention_check_interval_ms).saturating_mul(PATIENCE_IN_RETENTION_CHECKS);
    let patience_ms = checks_ms.clamp(PATIENCE_MS_MIN, PATIENCE_MS_MAX);
    NodeClock::new(machine, config.node_id, patience_ms)
}

/// Runs until the metadata loader has ended.
pub(super) async fn run(
    clock: Arc<NodeClock>,
    raft: RaftClient,
    metadata: MetadataCache,
    mut published_offset: watch::Receiver<i64>,
) {
    let mut logged = None;
    while published_offset.has_changed().is_ok() {
        let has_image = *published_offset.borrow_and_update() >= 0;
        clock.check(has_image.then(|| {
            let (voters, image) = (raft.voters(), metadata.image());
            voters
                .ids()
                .chain(image.cluster.brokers.keys().copied())
                .collect()
        }));
        let doubt = clock.doubt();
        if doubt.as_ref().map(discriminant) != logged {
            logged = doubt.as_ref().map(discriminant);
            log(doubt);
        }
        match has_image {
            true => tokio::time::sleep(CHECK_INTERVAL).await,
            // The logs are loaded soon after the first image, and producers expire as they are.
            false => _ = tokio::time::timeout(CHECK_INTERVAL, published_offset.changed()).await,
        }
    }
}

fn log(doubt: Option<ClockDoubt>) {
    match doubt {
        Some(ClockDoubt::Outvoted { ahead_ms }) => warn!(
            "the clock differs by {:+} s from that of most nodes; things expire by the earlier of the two \
             times",
            ahead_ms / 1000
        ),
        Some(ClockDoubt::Jumped { ahead_ms, left_ms }) => warn!(
            "the clock has jumped by {:+} s; things expire by the earlier of the two times for {} s more",
            ahead_ms / 1000,
            left_ms / 1000
        ),
        Some(ClockDoubt::Unconfirmed { left_ms }) => warn!(
            "no majority of the nodes agrees on the time yet, so retention by time and all other expiry \
             pause on this node for up to {} s more",
            left_ms / 1000
        ),
        None => info!("the clock is no longer in doubt, and things expire by it"),
    }
}
