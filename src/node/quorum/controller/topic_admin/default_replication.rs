//! Decides the replicas and the `min.insync.replicas` of a new topic if nobody has chosen them. Pure.
//!
//! Kafka takes 1 for both, so one lost disk takes acknowledged records with it. Here a topic gets up to three
//! replicas, and with three a minimum of 2 as its own config. Unlike Kafka's 1, these values could keep a new
//! topic from taking writes while brokers are down, which they must never do.

use uuid::Uuid;

use crate::state::ControllerState;
use kavka_concepts::ConfigResource;
use kavka_concepts::placement::UsableBroker;
use kavka_io::clock::MonotonicMs;
use kavka_metadata::notes::{self, MIN_INSYNC_REPLICAS, REPLICATION_FACTOR};
use kavka_metadata::partition::PartitionRegistration;
use kavka_protocol::records::VersionedRecord;

const SAFE_REPLICAS: usize = 3;
const SAFE_MINIMUM: usize = 2;
/// A broker that has been silent for less may only be restarting. Leaving it out would cost a topic a replica
/// for good.
const LONG_DEAD_MS: i64 = 15 * 60_000;
/// With eligible leader replicas, every cluster stores a minimum. This note says that a stored 1 is a choice.
const CHOSEN_ONE: &str = "kavka.min.insync.replicas.is.chosen";
/// The id of a topic follows, which was created with too few replicas in sync for its minimum.
const AWAITS_MINIMUM: &str = "kavka.awaits.min.insync.replicas.";

impl ControllerState {
    /// The values of `key` in the files of the registered brokers.
    fn in_files_of_brokers(&self, key: &str) -> impl Iterator<Item = usize> {
        notes::summaries(self.image())
            .filter(|(id, _)| self.image().cluster.brokers.contains_key(id))
            .filter_map(move |(_, summary)| notes::value_in(summary, key))
    }

    /// The highest default for `min.insync.replicas` that is in force, if it is somebody's choice.
    pub(super) fn chosen_minimum(&self) -> Option<usize> {
        let (image, file) = (self.image(), self.static_config());
        let stored = |resource: ConfigResource| -> Option<usize> {
            let text = image.configs.get(&resource)?.get(MIN_INSYNC_REPLICAS)?;
            text.trim().parse().ok()
        };
        // A higher value in the file of a mere controller does not apply to the brokers.
        let own = self
            .minimum_in_file()
            .filter(|value| *value == 1 || file.is_broker());
        let mut in_files = self.in_files_of_brokers(MIN_INSYNC_REPLICAS).chain(own);
        let of_cluster = match stored(ConfigResource::broker_default()) {
            Some(1) if !notes::all(image).contains_key(CHOSEN_ONE) => in_files.find(|value| *value == 1),
            Some(value) => Some(value),
            None => in_files.max(),
        };
        let ids = image.cluster.brokers.keys();
        of_cluster.max(ids.filter_map(|id| stored(ConfigResource::broker(*id))).max())
    }

    fn minimum_in_file(&self) -> Option<usize> {
        self.static_config()
            .original(MIN_INSYNC_REPLICAS)?
            .trim()
            .parse()
            .ok()
    }

    /// The records that store this node's minimum as the default of the cluster.
    pub(crate) fn store_own_minimum(&self) -> impl Iterator<Item = VersionedRecord> {
        let (cluster, file) = (ConfigResource::broker_default(), self.static_config());
        let value = file.min_insync_replicas.to_string();
        let stored = notes::config_record(&cluster, MIN_INSYNC_REPLICAS, Some(&value));
        [stored]
            .into_iter()
            .chain(self.note_choice(file.original(MIN_INSYNC_REPLICAS)))
    }

    /// `chosen` is the minimum that a file or a request gives the cluster.
    pub(crate) fn note_choice(&self, chosen: Option<&str>) -> Option<VersionedRecord> {
        let is_one = chosen.is_some_and(|text| text.trim().parse() == Ok(1));
        notes::change(self.image(), CHOSEN_ONE, is_one.then_some("true"))
    }

    /// The brokers and the replication factor for a topic that names none, if this node's file has none
    /// either. `minimum` is the topic's `min.insync.replicas`, if that is a choice.
    pub(super) fn default_placement(
        &self,
        now_ms: MonotonicMs,
        minimum: Option<usize>,
    ) -> (Vec<UsableBroker>, i16) {
        let (mut active, mut absent) = (Vec::new(), Vec::new());
        let heartbeats = self.heartbeats.as_ref();
        let brokers = self.image().cluster.brokers.values();
        for broker in brokers.filter(|broker| broker.has_uncordoned_directories()) {
            let usable = UsableBroker {
                id: broker.id,
                rack: broker.rack.clone(),
                fenced: !broker.is_active() || heartbeats.is_some_and(|it| it.is_shutting_down(broker.id)),
            };
            // A new controller does not know how long a broker has been away, and begins to count anew.
            let last_contact_ms = heartbeats.and_then(|it| it.last_contact_ms(broker.id));
            if !usable.fenced {
                active.push(usable);
            } else if now_ms < last_contact_ms.unwrap_or(self.activated_ms) + LONG_DEAD_MS {
                absent.push(usable);
            }
        }
        let wanted = self.in_files_of_brokers(REPLICATION_FACTOR).max();
        let factor = wanted.unwrap_or(SAFE_REPLICAS).min(active.len() + absent.len());
        // Each partition needs this many replicas on active brokers. If there are not that many, it gets no
        // others, because a minimum never asks for more than all replicas.
        let needed = minimum.unwrap_or(SAFE_MINIMUM.min(active.len())).min(factor);
        absent.truncate(if active.len() < needed { 0 } else { factor - needed });
        active.append(&mut absent);
        let factor = factor.min(active.len()).max(1);
        (active, i16::try_from(factor).unwrap_or(i16::MAX))
    }

    /// For a new topic whose minimum nobody has chosen: the value that it gets now, and the record that sets
    /// it or notes it for later.
    pub(super) fn default_minimum(
        &self,
        name: &str,
        id: Uuid,
        partitions: &[PartitionRegistration],
    ) -> (Option<String>, Option<VersionedRecord>) {
        if !is_well_replicated(partitions.iter()) {
            (None, None)
        } else if can_meet_minimum(partitions.iter()) {
            (Some(SAFE_MINIMUM.to_string()), Some(minimum_record(name)))
        } else {
            let key = format!("{AWAITS_MINIMUM}{id}");
            (None, notes::change(self.image(), &key, Some("true")))
        }
    }

    /// Gives the topics that await their minimum that config, once all their partitions can meet it. Those
    /// have no eligible leader replicas then, so none must be cleared.
    pub(crate) fn due_minimums(&self) -> Vec<VersionedRecord> {
        let (image, mut records) = (self.image(), Vec::new());
        for key in notes::all(image).keys() {
            let Some(id) = key.strip_prefix(AWAITS_MINIMUM) else {
                continue;
            };
            let topic = id.parse().ok().and_then(|id| image.topics.by_id(id));
            if let Some(topic) = topic.filter(|topic| self.gets_default_minimum(&topic.name))
                && !image
                    .configs
                    .topic_overrides(&topic.name)
                    .contains_key(MIN_INSYNC_REPLICAS)
            {
                if !can_meet_minimum(topic.partitions.values().map(|it| &**it)) {
                    continue;
                }
                records.push(minimum_record(&topic.name));
            }
            records.extend(notes::change(image, key, None));
        }
        records
    }

    fn gets_default_minimum(&self, name: &str) -> bool {
        let topic = self.image().topics.by_name(name);
        topic.is_some_and(|topic| is_well_replicated(topic.partitions.values().map(|it| &**it)))
            && self.chosen_minimum().is_none()
    }

    /// True if the topic has the minimum that it would get as a new one.
    pub(crate) fn has_default_minimum(&self, name: &str) -> bool {
        let overrides = self.image().configs.topic_overrides(name);
        overrides.get(MIN_INSYNC_REPLICAS) == Some(&SAFE_MINIMUM.to_string())
            && self.gets_default_minimum(name)
    }
}

fn is_well_replicated<'a>(mut partitions: impl Iterator<Item = &'a PartitionRegistration>) -> bool {
    partitions.all(|partition| partition.replicas.len() >= SAFE_REPLICAS)
}

fn can_meet_minimum<'a>(mut partitions: impl Iterator<Item = &'a PartitionRegistration>) -> bool {
    partitions.all(|partition| partition.isr.len() >= SAFE_MINIMUM)
}

fn minimum_record(topic: &str) -> VersionedRecord {
    let value = SAFE_MINIMUM.to_string();
    notes::config_record(&ConfigResource::topic(topic), MIN_INSYNC_REPLICAS, Some(&value))
}

#[cfg(test)]
#[path = "default_replication_test.rs"]
mod default_replication_test;
