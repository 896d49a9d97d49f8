//! Finds out how much room partitions take, and whether the destination has enough for a copy.

use std::collections::BTreeMap;

use futures_util::future::join_all;

use crate::destination::Destination;
use kavka_cluster_client::admin::log_dirs::LogDir;
use kavka_cluster_client::{Cluster, Node};
use kavka_concepts::TopicPartition;
use kavka_shell::units::bytes;

/// A broker that does not answer at once has `None`.
async fn log_dirs(cluster: &Cluster, brokers: &[Node]) -> Vec<Option<Vec<LogDir>>> {
    let ask = async |broker: &Node| {
        let only_there = cluster.only_at(broker.address.clone());
        only_there.describe_log_dirs(broker.id).await.ok()
    };
    join_all(brokers.iter().map(ask)).await
}

/// The bytes of each partition's largest replica, as far as the brokers tell. Tiered records do not count.
pub async fn sizes_on_disk(cluster: &Cluster, brokers: &[Node]) -> BTreeMap<TopicPartition, u64> {
    let mut sizes = BTreeMap::<_, u64>::new();
    let dirs = log_dirs(cluster, brokers).await.into_iter().flatten().flatten();
    for replica in dirs.flat_map(|it| it.replicas) {
        let size = sizes.entry(replica.partition).or_default();
        *size = (*size).max(replica.size_bytes.max(0) as u64);
    }
    sizes
}

/// Says so if the disks are known to have less than `needed` bytes free.
fn lack_of_room(needed: u64, dirs: &[LogDir]) -> Option<String> {
    let mut usable = dirs.iter().filter(|it| it.error.is_none() && !it.is_cordoned);
    let free = usable.try_fold(0, |sum: u64, it| Some(sum.saturating_add(it.usable_bytes?)))?;
    (needed > free && !dirs.is_empty()).then(|| {
        format!(
            "The copy does not fit: it needs about {} with all replicas, and the destination's disks have {} \
             free. A full disk stops the other topics on it too.",
            bytes(needed),
            bytes(free)
        )
    })
}

impl Destination {
    /// `needed` counts the bytes of all replicas.
    pub async fn lack_of_room(&self, needed: u64) -> Option<String> {
        let mut dirs = Vec::new();
        for of_broker in log_dirs(self, &self.nodes().await.ok()?).await {
            dirs.extend(of_broker?);
        }
        lack_of_room(needed, &dirs)
    }
}

#[cfg(test)]
mod disks_test {
    use super::*;

    #[test]
    fn copy_must_fit_the_disks_that_take_new_replicas() {
        let dir = |usable_bytes| LogDir {
            path: String::new(),
            error: None,
            total_bytes: None,
            usable_bytes,
            is_cordoned: false,
            replicas: Vec::new(),
        };
        let dirs = [
            dir(Some(40)),
            dir(Some(40)),
            LogDir {
                is_cordoned: true,
                ..dir(Some(40))
            },
        ];
        assert_eq!(lack_of_room(80, &dirs), None);
        assert!(lack_of_room(81, &dirs).unwrap().contains("does not fit"));
        assert_eq!(lack_of_room(81, &[dir(None)]), None);
    }
}
