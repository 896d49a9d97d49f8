//! A log follows its settings: those of its topic, else those of its broker, else the cluster's defaults. No
//! record goes unless DeleteRecords asks for it or a setting allows it, and what must go does go in the end.
//!
//! A broker's metadata may be behind. If `retention.bytes` is raised at metadata offset 50, a broker that is
//! at offset 40 may still delete by the old value. So the checks accept all settings that the log has had
//! from the broker's offset on.
//!
//! The start of a topic that is or was tiered is the subject of `tiers`.

use std::collections::{BTreeMap, BTreeSet};

use super::super::log_files::{self, StoredBatch};
use super::super::world::World;
use super::{PartitionInvariants, registration};
use crate::isolation::note;
use kavka_concepts::copy_append::{MARK, MARK_KEY, MIRROR_STATE_TOPIC};
use kavka_concepts::{ConfigResource, OwnTopic};
use kavka_config::{LogConfig, dynamic_config};
use kavka_log::{UnifiedLog, overrule_config};
use kavka_metadata::MetadataImage;
use kavka_protocol::internal_topics::{
    GROUP_METADATA_TOPIC, SHARE_GROUP_STATE_TOPIC, TRANSACTION_STATE_TOPIC, is_internal,
};
use kavka_record::{Record, records_of};

/// Retention also counts the records that are not committed yet, so the check allows for that many bytes.
const UNCOMMITTED_BYTES_MAX: i64 = 1000;

/// The name under which a broker has the default of a topic's config.
pub fn broker_key(topic_key: &str) -> String {
    match topic_key {
        "segment.ms" => "log.roll.ms".to_owned(),
        "min.cleanable.dirty.ratio" => "log.cleaner.min.cleanable.ratio".to_owned(),
        key if key.contains("compaction") => format!("log.cleaner.{key}"),
        key => format!("log.{key}"),
    }
}

/// The settings that decide which records a log gives up. `None` means that there is no such limit.
#[derive(Debug, Clone, Copy, PartialEq)]
struct Cleanup {
    retention_ms: Option<i64>,
    retention_bytes: Option<i64>,
    /// The minimal and the maximal lag, if the log is compacted.
    compaction_lags_ms: Option<(i64, i64)>,
}

impl Cleanup {
    fn new(policy: &str, retention_ms: i64, retention_bytes: i64, lags_ms: (i64, i64)) -> Self {
        let limit = |value: i64| (value >= 0 && policy.contains("delete")).then_some(value);
        Self {
            retention_ms: limit(retention_ms),
            retention_bytes: limit(retention_bytes),
            compaction_lags_ms: policy.contains("compact").then_some(lags_ms),
        }
    }

    /// Works the settings out without the node's code. The nodes' files set no limit.
    fn in_force(image: &MetadataImage, topic: &str, id: i32) -> Self {
        let of_topic = image.configs.get(&ConfigResource::topic(topic));
        let defaults = [ConfigResource::broker(id), ConfigResource::broker_default()];
        let defaults = defaults.map(|resource| image.configs.get(&resource));
        let text = |key: &str| {
            let default = || {
                defaults
                    .iter()
                    .flatten()
                    .find_map(|set| set.get(&broker_key(key)))
            };
            of_topic.and_then(|set| set.get(key)).or_else(default)
        };
        let number = |key: &str, default: i64| text(key).map_or(default, |text| text.parse().unwrap());
        let policy = match (topic, text("cleanup.policy").map_or("delete", String::as_str)) {
            // Retention leaves the cluster's own topics alone, and two of them are compacted in its place.
            (GROUP_METADATA_TOPIC | TRANSACTION_STATE_TOPIC, policy) if !policy.is_empty() => "compact",
            (SHARE_GROUP_STATE_TOPIC | MIRROR_STATE_TOPIC | "_schemas", policy) => {
                &policy.replace("delete", "")
            }
            (_, policy) => policy,
        };
        Self::new(
            policy,
            number("retention.ms", -1),
            number("retention.bytes", -1),
            (
                number("min.compaction.lag.ms", 0),
                number("max.compaction.lag.ms", i64::MAX),
            ),
        )
    }

    fn of(config: &LogConfig) -> Self {
        let lags_ms = (config.min_compaction_lag_ms, config.max_compaction_lag_ms);
        Self::new(
            &config.cleanup_policy.join(","),
            config.retention_ms,
            config.retention_bytes,
            lags_ms,
        )
    }
}

/// The stretch of the simulation in which a broker has just run.
#[derive(Clone, Copy)]
pub(super) struct Turn {
    pub id: i32,
    /// The offset of the broker's metadata before the turn.
    pub known_offset: i64,
    /// The broker's wall clock after the turn, or the true time if that is later.
    pub wall_ms: i64,
}

#[derive(Default)]
pub struct ConfigHistory {
    /// The settings that the log has had on each broker, with the offset of the metadata in which they were
    /// first seen.
    changes: BTreeMap<i32, Vec<(i64, Cleanup)>>,
    /// No broker has yet been allowed to compact the records from this offset on.
    compactable_below: i64,
    had_retention: bool,
    pub was_compacted: bool,
    pub was_tiered: bool,
    /// The copy that a mirror makes has the gaps and the start of its source.
    pub was_marked: bool,
}

impl ConfigHistory {
    pub(super) fn observe(&mut self, image: &MetadataImage, topic: &str) {
        let overrides = image.configs.topic_overrides(topic);
        self.was_marked |= overrides.get(MARK_KEY) == Some(&MARK.to_string());
        self.was_tiered |= overrides.contains_key("remote.storage.enable");
        for broker in image.cluster.brokers.values() {
            let now = Cleanup::in_force(image, topic, broker.id);
            let changes = self.changes.entry(broker.id).or_default();
            if changes.last().is_none_or(|(_, last)| *last != now) {
                changes.push((image.offset(), now));
                self.was_compacted |= now.compaction_lags_ms.is_some();
                self.had_retention |= now.retention_ms.or(now.retention_bytes).is_some();
            }
        }
    }

    /// All settings on which the broker may have acted in this turn.
    fn during(&self, turn: Turn) -> impl Iterator<Item = Cleanup> {
        let changes = self.changes.get(&turn.id).map_or(&[][..], Vec::as_slice);
        // The last change up to the known offset is still in force there, so it counts too.
        let known = changes.partition_point(|(from, _)| *from <= turn.known_offset);
        changes[known.saturating_sub(1)..]
            .iter()
            .map(|(_, cleanup)| *cleanup)
    }
}

fn records_in(batch: &StoredBatch) -> Vec<Record> {
    match batch.header.is_control() || batch.header.records_count == 0 {
        true => Vec::new(),
        false => records_of(&batch.bytes).unwrap().map(Result::unwrap).collect(),
    }
}

impl PartitionInvariants {
    /// Fails if the log's start has risen further than any retention allows, and otherwise takes note of it.
    pub(super) fn observe_retention(&mut self, turn: Turn, log: &UnifiedLog) {
        let (name, start) = (&self.name, log.log_start_offset());
        if start <= self.deleted_below || self.configs.was_tiered || is_internal(&name.topic) {
            return;
        }
        assert!(
            self.committed.has_lost || self.configs.was_marked || self.may_expire_below(start, turn),
            "broker {} starts {name} at {start}, not {}, which no setting allows: {:?}",
            turn.id,
            self.deleted_below,
            Vec::from_iter(self.configs.during(turn))
        );
        // A topic that has never had a retention gets here only after a loss of committed records. The loss
        // has then raised the start, and must not be noted as a deletion.
        if self.configs.had_retention || self.configs.was_marked {
            note(format_args!("  broker {} starts {name} at {start}", turn.id));
            self.deleted_below = start;
            // Records that one turn has both committed and deleted cannot be compared with what clients saw.
            self.committed.has_lost |= start > self.committed.end_offset;
        }
    }

    /// True if each batch that goes is old enough, or is followed by enough bytes.
    fn may_expire_below(&self, start: i64, turn: Turn) -> bool {
        let retention_ms = self.configs.during(turn).filter_map(|it| it.retention_ms).min();
        let retention_bytes = self
            .configs
            .during(turn)
            .filter_map(|it| it.retention_bytes)
            .min();
        let (mut bytes_after, mut later_keys) = (UNCOMMITTED_BYTES_MAX, BTreeSet::new());
        for (offset, committed) in self.committed.batches.range(self.deleted_below..).rev() {
            let batch = &committed.batch;
            // A batch that compaction may have removed does not count for the age of its segment.
            let mut has_age = !self.configs.was_compacted;
            for record in records_in(batch).into_iter().rev() {
                has_age |= later_keys.insert(record.key) && record.value.is_some();
            }
            let is_old =
                retention_ms.is_some_and(|ms| !has_age || turn.wall_ms - batch.header.max_timestamp > ms);
            let is_surplus = retention_bytes.is_some_and(|bytes| bytes_after >= bytes);
            if *offset < start && !is_old && !is_surplus {
                return false;
            }
            bytes_after += batch.bytes.len() as i64;
        }
        retention_ms.or(retention_bytes).is_some()
    }

    /// Notes which records the broker was allowed to compact in this turn.
    pub(super) fn allow_compaction(&mut self, turn: Turn) {
        let Some((min_lag_ms, _)) = self
            .configs
            .during(turn)
            .filter_map(|it| it.compaction_lags_ms)
            .min()
        else {
            return;
        };
        for (_, committed) in self.committed.batches.range(self.configs.compactable_below..) {
            if committed.batch.header.max_timestamp > turn.wall_ms - min_lag_ms {
                break;
            }
            self.configs.compactable_below = committed.batch.header.next_offset();
        }
    }

    /// Fails if the log lacks a record that no broker was allowed to compact.
    pub(super) fn check_compaction(&self, id: i32, log: &UnifiedLog) {
        let from = self.configs.compactable_below.max(self.deleted_below);
        if self.committed.has_lost || self.damaged.contains(&id) || from >= log.high_watermark() {
            return;
        }
        let mut found = self.read_committed(log, from).into_iter();
        for (offset, committed) in self.committed.batches.range(from..log.high_watermark()) {
            assert!(
                found.any(|batch| batch == committed.batch),
                "broker {id} has compacted offset {offset} of {}, which no setting allows",
                self.name
            );
        }
    }

    /// Fails if the log works with settings that its broker knows to be replaced.
    pub(super) fn check_settings(&self, turn: Turn, log: &UnifiedLog) {
        let found = Cleanup::of(&log.config());
        assert!(
            self.configs.during(turn).any(|cleanup| cleanup == found),
            "broker {} keeps old settings for {}: {found:?}, not {:?}",
            turn.id,
            self.name,
            Vec::from_iter(self.configs.during(turn))
        );
    }
}

/// Describes a replica of this topic that still has something which its settings will not let it keep. Only
/// the records with a timestamp before `before_ms` count.
pub fn overdue_records(world: &World, topic: &str, before_ms: i64) -> Option<String> {
    let invariants = world.invariants.borrow();
    let image = &invariants.metadata;
    for (name, partition) in invariants
        .partitions
        .iter()
        .filter(|(name, _)| *name.topic == *topic)
    {
        let registration = registration(image, name).unwrap();
        // Only the leader judges the age of records, and the followers take over its log start offset.
        let expires = Cleanup::in_force(image, topic, registration.leader)
            .retention_ms
            .is_some();
        for id in &registration.replicas {
            let cleanup = Cleanup::in_force(image, topic, *id);
            let segments = partition.segments_on(&world.machines[id].disk);
            let after_first = segments.iter().skip(1).flat_map(|segment| &segment.batches);
            let bytes_after_first: i64 = after_first.map(|batch| batch.bytes.len() as i64).sum();
            let start = partition.log(*id).map_or(0, |log| log.log_start_offset());
            let mut old = log_files::batches_of(segments);
            old.retain(|batch| batch.is_intact() && batch.header.max_timestamp < before_ms);
            let (mut old, mut keys) = (old.iter().flat_map(records_in), BTreeSet::new());
            let has_deadline = cleanup.compaction_lags_ms.is_some_and(|(_, max)| max < i64::MAX);
            // Producers go on, so new records exceed the limit again between two checks of retention.
            let is_too_large = cleanup
                .retention_bytes
                .is_some_and(|bytes| bytes_after_first >= bytes);
            let what = if is_too_large && old.next().is_some() {
                "too many bytes"
            } else if expires && old.next().is_some() {
                "an expired record"
            } else if has_deadline && old.any(|record| record.offset >= start && !keys.insert(record.key)) {
                "a replaced value"
            } else {
                continue;
            };
            return Some(format!("broker {id} keeps {what} in {name}, with {cleanup:?}"));
        }
    }
    None
}

/// Describes a log whose configs differ from those in the metadata.
pub(super) fn outdated_log(world: &World) -> Option<String> {
    let invariants = world.invariants.borrow();
    let configs = &invariants.metadata.configs;
    for id in &world.setup.brokers {
        let stored = [ConfigResource::broker_default(), ConfigResource::broker(*id)];
        let [defaults, own] = stored.map(|resource| configs.get(&resource).cloned().unwrap_or_default());
        let of_broker = dynamic_config::effective(&world.machines[id].config, &defaults, &own).config;
        for (name, partition) in &invariants.partitions {
            if let Some(log) = partition.log(*id) {
                let mut expected =
                    LogConfig::from_overrides(&of_broker, &configs.topic_overrides(&name.topic)).unwrap();
                overrule_config(OwnTopic::of(&name.topic, []), &mut expected);
                let found = log.config();
                if *found != expected {
                    return Some(format!("broker {id} has {name} with {found:?}, not {expected:?}"));
                }
            }
        }
    }
    None
}
