//! Opens a broker's remote storage, or else keeps the replicas of tiered topics off it.
//!
//! Without tiered storage, a leader would take its first local segment for the start of the log. A follower
//! adopts that start, and deletes the remote segments below it when it leads again.

use std::path::Path;
use std::sync::Arc;

use super::fatal::Fatal;
use super::{NodeEnvironment, ServerError};
use kavka_concepts::ConfigResourceType;
use kavka_config::{KafkaConfig, tiering};
use kavka_io::disk::Disk;
use kavka_io::private_files::TIER_MARK;
use kavka_metadata::{MetadataDelta, MetadataImage, MetadataPublisher};
use kavka_protocol::internal_topics::REMOTE_LOG_METADATA_TOPIC;
use kavka_remote::store::SegmentStore;

const TOPICS_NAMED_MAX: usize = 20;

pub(super) fn store(node: &NodeEnvironment) -> Result<Option<SegmentStore>, ServerError> {
    let is_needed = node.config.is_broker() && tiering::is_enabled(&node.config);
    if !is_needed {
        return Ok(None);
    }
    let store = SegmentStore::new(&node.config, node.bucket.clone(), node.bulk.clone())?;
    Ok(Some(store))
}

/// Fails if the broker has no tiered storage, but one of its replicas needs it. A start must call this before
/// it loads the logs, because loading would store each first local segment as the start of its log.
pub(super) fn check(config: &KafkaConfig, image: &MetadataImage, disk: &dyn Disk) -> Result<(), ServerError> {
    if tiering::is_enabled(config) {
        return Ok(());
    }
    let topics = image.topics.iter().map(|topic| &*topic.name);
    let reason = refusal(config.node_id, image, topics).or_else(|| unfinished_switch(config, image, disk));
    reason.map_or(Ok(()), |reason| Err(ServerError::Unsupported(reason)))
}

/// Names a replica that may still have to get records back from the store, after tiering was switched off.
/// Its folder then has the tier mark, a file that says that the log may begin below its first segment.
fn unfinished_switch(config: &KafkaConfig, image: &MetadataImage, disk: &dyn Disk) -> Option<String> {
    // The configs do not tell which topics were tiered, because the switch may have deleted the key.
    let folders = image.topics.iter().flat_map(|topic| {
        let own = topic
            .partitions
            .iter()
            .filter(|(_, partition)| partition.replicas.contains(&config.node_id));
        own.map(|(index, _)| format!("{}-{index}", topic.name))
    });
    let mut marks = folders.flat_map(|folder| {
        let dirs = config.log_dirs.iter();
        dirs.map(move |dir| Path::new(dir).join(&folder).join(TIER_MARK))
    });
    let mark = marks.find(|mark| disk.exists(mark))?;
    Some(format!(
        "The file {} says that this replica may still need records from remote storage, but the broker's tiered \
         storage is off. Start it with its earlier settings, and wait until the file is gone. If the store no \
         longer exists, delete the file, which may give up the records below this replica's first segment.",
        mark.display()
    ))
}

/// Ends the node when it is given a tiered replica, or when one of its topics becomes tiered.
pub(super) fn guard(config: &KafkaConfig, fatal: &Fatal) -> Arc<dyn MetadataPublisher> {
    Arc::new(TieredTopicGuard {
        node_id: config.node_id,
        has_tiers: tiering::is_enabled(config),
        fatal: fatal.clone(),
    })
}

struct TieredTopicGuard {
    node_id: i32,
    has_tiers: bool,
    fatal: Fatal,
}

impl MetadataPublisher for TieredTopicGuard {
    fn name(&self) -> &'static str {
        "TieredTopicGuard"
    }

    fn on_metadata_update(&self, delta: &MetadataDelta, image: &Arc<MetadataImage>) {
        if self.has_tiers {
            return;
        }
        let reconfigured = delta
            .changed_configs()
            .iter()
            .filter(|resource| resource.resource_type == ConfigResourceType::Topic)
            .map(|resource| &*resource.name);
        let changed = delta.topics_delta().changed_topics().map(|topic| &*topic.name);
        if let Some(reason) = refusal(self.node_id, image, reconfigured.chain(changed)) {
            self.fatal.end(&reason);
        }
    }
}

/// Names those of `topics` that are tiered and have a replica on this broker.
fn refusal<'a>(node_id: i32, image: &MetadataImage, topics: impl Iterator<Item = &'a str>) -> Option<String> {
    // The topic of the remote log metadata is never tiered, whatever its configs say.
    let is_tiered = |name: &&str| {
        *name != REMOTE_LOG_METADATA_TOPIC && tiering::is_tiered(&image.configs.topic_overrides(name))
    };
    let is_here = |name: &&str| {
        image.topics.by_name(name).is_some_and(|topic| {
            let mut partitions = topic.partitions.values();
            partitions.any(|partition| partition.replicas.contains(&node_id))
        })
    };
    let mut names: Vec<&str> = topics.filter(is_tiered).filter(is_here).collect();
    names.sort_unstable();
    names.dedup();
    let count = names.len();
    names.truncate(TOPICS_NAMED_MAX);
    (count > 0).then(|| {
        format!(
            "This broker has replicas of {count} topic(s) with remote.storage.enable=true, such as {}. Its \
             tiered storage is off, and serving them would lose their remote records. Give it the cluster's \
             kavka.remote.storage.url or the plug-in's settings (docs/reference/broker/tiered-storage.md), \
             or move these replicas away.",
            names.join(", ")
        )
    })
}
