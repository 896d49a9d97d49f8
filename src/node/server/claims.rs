//! Keeps what the controller believes of this broker true: that its shutdown was clean, that its logs are
//! intact, and that it is the only process with its id.

use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::sync::watch;
use uuid::Uuid;

use super::fatal::Fatal;
use kavka_io::threads;
use kavka_log::LogManager;
use kavka_metadata::lifecycle::broker_lifecycle_manager::BrokerLifecycleManager;
use kavka_metadata::lifecycle::incarnation;
use kavka_metadata::partition::PartitionRegistration;
use kavka_metadata::{MetadataCache, MetadataDelta, MetadataImage, MetadataPublisher};
use kavka_replica::ReplicaManager;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A broker registers, perhaps with the claim of a clean shutdown, before it loads its logs. If records then
/// turn out to be missing, it registers again as unclean, before it is unfenced. Returns false if the
/// controller does not accept that.
pub(super) async fn report_missing_records(
    logs: &LogManager,
    lifecycle: &BrokerLifecycleManager,
    has_claimed_clean_shutdown: bool,
) -> bool {
    if logs.has_unreported_loss() && has_claimed_clean_shutdown {
        let is_accepted = lifecycle.register_as_unclean().await;
        if !is_accepted {
            return false;
        }
    }
    // Either nothing was lost, or the controller has an unclean registration, so no loss is left to report.
    logs.note_unclean_registration();
    true
}

/// Marks the log directories as intact, which tells the next start that they have lost no records.
///
/// The mark must wait while a replicated partition has had no leader since this broker led it. For example,
/// this broker leads a partition, loses records in a power loss, and starts. If it set the mark and restarted
/// again before the partition had a leader, the election would take its shortened log for complete.
pub(super) async fn mark_intact_when_true(
    node_id: i32,
    (logs, replicas): (Arc<LogManager>, Weak<ReplicaManager>),
    metadata: MetadataCache,
    mut published: watch::Receiver<i64>,
) {
    // `last_leader` is `None` while the partition has a leader.
    let is_leaderless_since_led_here = |partition: &PartitionRegistration| {
        partition.replicas.len() > 1 && partition.last_leader() == Some(node_id)
    };
    let mut waiting: Vec<(Uuid, i32)> = {
        let image = metadata.load();
        let all = image.topics.partitions();
        let found = all.filter(|(_, _, partition)| is_leaderless_since_led_here(partition));
        found.map(|(topic, index, _)| (topic.id, index)).collect()
    };
    while !waiting.is_empty() {
        if published.changed().await.is_err() {
            return;
        }
        let image = metadata.load();
        waiting.retain(|(id, index)| {
            image
                .topics
                .partition(*id, *index)
                .is_some_and(|partition| is_leaderless_since_led_here(partition))
        });
    }
    // The mark must also wait until each tiered log was compared with remote storage, which may have records
    // that the log has lost.
    while replicas
        .upgrade()
        .is_some_and(|replicas| replicas.has_logs_to_compare_with_store())
    {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    let _ = threads::spawn_blocking(move || logs.mark_intact()).await;
}

/// Ends the node when another process has taken its id. Both would acknowledge records as the same leader.
pub(super) struct ReplacementGuard {
    pub node_id: i32,
    pub incarnation: Uuid,
    pub lifecycle: BrokerLifecycleManager,
    pub fatal: Fatal,
}

impl MetadataPublisher for ReplacementGuard {
    fn name(&self) -> &'static str {
        "ReplacementGuard"
    }

    fn on_metadata_update(&self, _: &MetadataDelta, image: &Arc<MetadataImage>) {
        if let Some(registered) = image.cluster.broker(self.node_id)
            && registered.epoch > self.lifecycle.broker_epoch()
            && !incarnation::is_same_process(self.incarnation, registered.incarnation_id)
        {
            let node_id = self.node_id;
            self.fatal.end(&format!(
                "another process has registered as the broker with node.id={node_id}"
            ));
        }
    }
}
