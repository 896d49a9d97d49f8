//! Decides the replicas of a new topic if nobody has chosen them, and finds out if anybody has chosen a
//! `min.insync.replicas` for the cluster. Pure.
//!
//! Kafka takes 1 for both, so one lost disk takes acknowledged records with it. Here a topic gets up to three
//! replicas, and with three the `default_minimum`. Unlike Kafka's 1, these values could keep a new topic from
//! taking writes while brokers are down, which they must never do.

use std::collections::BTreeMap;

use crate::state::ControllerState;
use kavka_concepts::ConfigResource;
use kavka_concepts::placement::UsableBroker;
use kavka_config::KafkaConfig;
use kavka_io::clock::MonotonicMs;
use kavka_metadata::MetadataImage;
use kavka_metadata::notes::{self, MIN_INSYNC_REPLICAS, REPLICATION_FACTOR};
use kavka_protocol::records::VersionedRecord;

pub(super) const SAFE_REPLICAS: usize = 3;
pub(super) const SAFE_MINIMUM: usize = 2;
/// A broker that has been silent for less may only be restarting. Leaving it out would cost a topic a replica
/// for good.
const LONG_DEAD_MS: i64 = 15 * 60_000;
/// With eligible leader replicas, every cluster stores a minimum. This note says that a stored 1 is a choice.
const CHOSEN_ONE: &str = "kavka.min.insync.replicas.is.chosen";

/// The values of `key` in the files of the registered brokers, each after its broker's id.
fn in_files_of_brokers(image: &MetadataImage, key: &str) -> impl Iterator<Item = (i32, usize)> {
    notes::summaries(image)
        .filter(|(id, _)| image.cluster.brokers.contains_key(id))
        .filter_map(move |(id, summary)| Some((id, notes::value_in(summary, key)?)))
}

fn stored_minimum(image: &MetadataImage, resource: &ConfigResource) -> Option<usize> {
    let text = image.configs.get(resource)?.get(MIN_INSYNC_REPLICAS)?;
    text.trim().parse().ok()
}

/// The highest default for `min.insync.replicas` that is in force, if it is somebody's choice.
pub(super) fn chosen_minimum(image: &MetadataImage, file: &KafkaConfig) -> Option<usize> {
    let own = file.file_properties().get(MIN_INSYNC_REPLICAS);
    let own = own.and_then(|text| text.trim().parse().ok());
    // A higher value in the file of a mere controller does not apply to the brokers.
    let own = own.filter(|value| *value == 1 || file.is_broker());
    let of_brokers = in_files_of_brokers(image, MIN_INSYNC_REPLICAS).map(|(_, value)| value);
    let mut in_files = of_brokers.chain(own);
    let of_cluster = match stored_minimum(image, &ConfigResource::broker_default()) {
        Some(1) if !notes::all(image).contains_key(CHOSEN_ONE) => in_files.find(|value| *value == 1),
        Some(value) => Some(value),
        None => in_files.max(),
    };
    let ids = image.cluster.brokers.keys();
    of_cluster.max(
        ids.filter_map(|id| stored_minimum(image, &ConfigResource::broker(*id)))
            .max(),
    )
}

/// True if a choice also ends the default of existing topics. A 1 in a file does not, because one broker with
/// a careless file would then weaken all topics.
pub(super) fn is_chosen_for_all_brokers(image: &MetadataImage) -> bool {
    if let Some(value) = stored_minimum(image, &ConfigResource::broker_default()) {
        return value != 1 || notes::all(image).contains_key(CHOSEN_ONE);
    }
    let in_files = BTreeMap::from_iter(in_files_of_brokers(image, MIN_INSYNC_REPLICAS));
    let of_broker =
        |id: &i32| stored_minimum(image, &ConfigResource::broker(*id)).or(in_files.get(id).copied());
    image.cluster.brokers.keys().map(of_broker).min().flatten() >= Some(SAFE_MINIMUM)
}

impl ControllerState {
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
        let factor = self.wanted_factor().min(active.len() + absent.len());
        // Each partition needs this many replicas on active brokers. If there are not that many, it gets no
        // others, because a minimum never asks for more than all replicas.
        let needed = minimum.unwrap_or(SAFE_MINIMUM.min(active.len())).min(factor);
        absent.truncate(if active.len() < needed { 0 } else { factor - needed });
        active.append(&mut absent);
        let factor = factor.min(active.len()).max(1);
        (active, i16::try_from(factor).unwrap_or(i16::MAX))
    }

    /// What `default_placement` gives if there are enough brokers.
    pub(super) fn wanted_factor(&self) -> usize {
        let in_files = in_files_of_brokers(self.image(), REPLICATION_FACTOR).map(|(_, factor)| factor);
        in_files.max().unwrap_or(SAFE_REPLICAS)
    }
}

#[cfg(test)]
#[path = "default_replication_test.rs"]
pub(super) mod default_replication_test;
