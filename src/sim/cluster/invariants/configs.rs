//! A log follows its topic's configs. Its start rises only as far as DeleteRecords asks or a retention
//! allows. In the end each log has the newest configs.
//!
//! A broker's metadata may be behind. If `retention.bytes` is raised at metadata offset 50, a broker that is
//! at offset 40 may still delete by the old value. So the check accepts every retention that the topic has
//! had from the broker's offset on.
//!
//! The start of a topic that is or was tiered is the subject of `tiers`.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::super::world::World;
use super::PartitionInvariants;
use crate::isolation::note;
use kavka_concepts::copy_append::{MARK, MARK_KEY};
use kavka_log::{LogConfig, UnifiedLog};
use kavka_metadata::{ConfigResource, MetadataImage};
use kavka_protocol::internal_topics::{REMOTE_LOG_METADATA_TOPIC, is_internal};

/// Retention also counts the records that are not committed yet, so the check allows for that many bytes.
const UNCOMMITTED_BYTES_MAX: usize = 1000;

type Overrides = Arc<BTreeMap<String, String>>;

#[derive(Default)]
pub struct ConfigHistory {
    /// The configs that the topic has had, each with the offset of the metadata in which it was first seen.
    changes: Vec<(i64, Overrides)>,
    pub was_compacted: bool,
    pub was_tiered: bool,
    /// The copy that a mirror makes has the gaps and the start of its source.
    pub was_marked: bool,
}

impl ConfigHistory {
    pub(super) fn observe(&mut self, image: &MetadataImage, topic: &str) {
        let Some(now) = image.configs.get(&ConfigResource::topic(topic)) else {
            return;
        };
        if self.changes.last().is_none_or(|(_, last)| last != now) {
            self.changes.push((image.offset(), now.clone()));
            self.was_compacted |= now
                .get("cleanup.policy")
                .is_some_and(|policy| policy.contains("compact"));
            self.was_marked |= now.get(MARK_KEY) == Some(&MARK.to_string());
            self.was_tiered |= now.contains_key("remote.storage.enable");
        }
    }

    /// The fewest bytes that a log must keep under any of the configs in force from this offset of the
    /// metadata on. `None` means that none of them deletes anything.
    fn kept_bytes_since(&self, offset: i64) -> Option<usize> {
        if self.was_marked {
            return Some(0);
        }
        // The last change up to `offset` is still in force there, so it counts too.
        let first = self
            .changes
            .partition_point(|(from, _)| *from <= offset)
            .saturating_sub(1);
        let kept_bytes = |(_, overrides): &(i64, Overrides)| {
            let limit = |key: &str| overrides.get(key)?.parse::<usize>().ok();
            if !overrides.get("cleanup.policy")?.contains("delete") {
                return None;
            }
            // A limit of -1 does not parse, and so counts as none. A time limit may keep nothing, because a
            // clock that is ahead makes every record old.
            match limit("retention.ms") {
                Some(_) => Some(0),
                None => limit("retention.bytes"),
            }
        };
        self.changes[first..].iter().filter_map(kept_bytes).min()
    }
}

impl PartitionInvariants {
    /// Fails if the log's start has risen further than any retention allows, and otherwise takes note of it.
    /// `known_offset` is that of the broker's metadata before its turn, which is the stretch of the
    /// simulation in which it has just run.
    pub(super) fn observe_retention(&mut self, id: i32, log: &UnifiedLog, known_offset: i64) {
        let (name, start) = (&self.name, log.log_start_offset());
        if start <= self.deleted_below || self.configs.was_tiered || is_internal(&name.topic) {
            return;
        }
        let kept = self.committed.batches.range(start..);
        let kept_bytes: usize = kept.map(|(_, committed)| committed.batch.bytes.len()).sum();
        let retention = self.configs.kept_bytes_since(known_offset);
        assert!(
            self.committed.has_lost
                || retention.is_some_and(|bytes| kept_bytes + UNCOMMITTED_BYTES_MAX >= bytes),
            "broker {id} starts {name} at {start}, not {}, which leaves {kept_bytes} bytes of {retention:?}",
            self.deleted_below
        );
        // A topic that has never had a retention gets here only after a loss of committed records. The loss
        // has then raised the start, and must not be noted as a deletion.
        let has_had_retention = self.configs.kept_bytes_since(0).is_some();
        if has_had_retention {
            note(format_args!("  broker {id} starts {name} at {start}"));
            self.deleted_below = start;
            // Records that one turn has both committed and deleted cannot be compared with what clients saw.
            self.committed.has_lost |= start > self.committed.end_offset;
        }
    }
}

/// Describes a log whose configs differ from its topic's.
pub(super) fn outdated_log(world: &World) -> Option<String> {
    let invariants = world.invariants.borrow();
    for (name, partition) in &invariants.partitions {
        // Brokers overrule the configs that would endanger this topic.
        if *name.topic == *REMOTE_LOG_METADATA_TOPIC {
            continue;
        }
        let overrides = invariants.metadata.configs.topic_overrides(&name.topic);
        for (id, replica) in &partition.replicas {
            let expected = LogConfig::from_overrides(&world.machines[id].config, &overrides).unwrap();
            let found = replica.partition.log().config();
            if *found != expected {
                return Some(format!(
                    "broker {id} has {name} with {found:?}, not {overrides:?}"
                ));
            }
        }
    }
    None
}
