//! Makes `min.insync.replicas=2` the default of topics with three replicas. Pure.
//!
//! The 2 is stored as the topic's config, so that Apache Kafka enforces it too. The topic's note says that it
//! is automatic, and clients then see it as a default. Any other controller changes the config and leaves
//! the note, so a note counts only together with the stored value.
//!
//! The default never reaches a topic that has run without it, because it could stop that topic's producers.

use super::default_replication::{SAFE_MINIMUM, SAFE_REPLICAS, chosen_minimum, is_chosen_for_all_brokers};
use super::topic_notes::{self, TopicNote};
use crate::state::ControllerState;
use kavka_concepts::{ConfigResource, ConfigResourceType};
use kavka_config::KafkaConfig;
use kavka_config::describe::{ConfigSource, ConfigSynonym, DescribedConfig};
use kavka_metadata::notes::{self, MIN_INSYNC_REPLICAS};
use kavka_metadata::partition::PartitionRegistration;
use kavka_metadata::{MetadataImage, TopicImage};
use kavka_protocol::records::VersionedRecord;
use kavka_protocol::records::metadata::MetadataRecord;

pub(super) const DEFAULT: &str = "2";
/// Earlier releases note with this and a topic's id what `MinimumMayReturn` notes.
const AWAITS_MINIMUM: &str = "kavka.awaits.min.insync.replicas.";
/// With the ClearElr records that follow from them, so many records fit into one batch.
const RECORDS_PER_ROUND: usize = 4000;

/// The records for a topic's config and for its note. Either is `None` if nothing changes.
pub(crate) type MinimumRecords = [Option<VersionedRecord>; 2];

fn stored<'a>(image: &'a MetadataImage, name: &str) -> Option<&'a str> {
    let configs = image.configs.get(&ConfigResource::topic(name))?;
    configs.get(MIN_INSYNC_REPLICAS).map(String::as_str)
}

pub(crate) fn is_automatic(image: &MetadataImage, topic: &TopicImage) -> bool {
    topic_notes::of(image, topic.id) == Some(TopicNote::MinimumIsAutomatic)
        && stored(image, &topic.name) == Some(DEFAULT)
}

/// True if the default may follow the topic's own value. That includes a topic without a note whose own value
/// is 2 or more, because the default then demands nothing new of it.
fn may_return(image: &MetadataImage, file: &KafkaConfig, topic: &TopicImage) -> bool {
    let own = || stored(image, &topic.name)?.trim().parse().ok();
    match topic_notes::of(image, topic.id) {
        Some(TopicNote::MinimumIsAutomatic | TopicNote::MinimumMayReturn) => true,
        Some(TopicNote::TwoReplicas) | None => {
            own() >= Some(SAFE_MINIMUM) && has_three_replicas(topic) && chosen_minimum(image, file).is_none()
        }
    }
}

/// A move counts only once it has ended, because it can be cancelled until then.
fn has_three_replicas(topic: &TopicImage) -> bool {
    let mut partitions = topic.partitions.values();
    partitions.all(|it| it.replicas.len() >= SAFE_REPLICAS + it.adding_replicas.len())
}

/// A minimum that comes unasked must stop no producer, neither now nor at the end of a move.
fn can_meet_minimum(partition: &PartitionRegistration) -> bool {
    partition.isr.len() >= SAFE_MINIMUM
        && partition.replicas.len() >= SAFE_REPLICAS + partition.removing_replicas.len()
}

fn records_for(
    image: &MetadataImage,
    topic: &TopicImage,
    value: Option<&str>,
    note: Option<TopicNote>,
) -> MinimumRecords {
    let config = || notes::config_record(&ConfigResource::topic(&topic.name), MIN_INSYNC_REPLICAS, value);
    [
        (stored(image, &topic.name) != value).then(config),
        topic_notes::change(image, topic.id, note),
    ]
}

/// The note of a new topic in a cluster for which nobody has chosen a minimum.
pub(super) fn note_of_new_topic(partitions: &[PartitionRegistration], has_own: bool) -> Option<TopicNote> {
    if partitions.iter().any(|it| it.replicas.len() < SAFE_REPLICAS) {
        None
    } else if !has_own && partitions.iter().all(can_meet_minimum) {
        Some(TopicNote::MinimumIsAutomatic)
    } else {
        Some(TopicNote::MinimumMayReturn)
    }
}

/// True if these records may end the default of a topic, which must then not wait for the regular round.
pub(crate) fn may_be_ended_by(image: &MetadataImage, records: &[VersionedRecord]) -> bool {
    records.iter().any(|(record, _)| match record {
        MetadataRecord::Config(it) => {
            it.resource_type == ConfigResourceType::Broker.id() && *it.name == *MIN_INSYNC_REPLICAS
        }
        MetadataRecord::PartitionChange(it) => {
            it.replicas.as_ref().is_some_and(|ids| ids.len() < SAFE_REPLICAS)
                && topic_notes::of(image, it.topic_id) == Some(TopicNote::MinimumIsAutomatic)
        }
        _ => false,
    })
}

/// Shows the default among the described configs of a topic: in force, or behind the topic's own value.
pub fn describe(image: &MetadataImage, file: &KafkaConfig, name: &str, configs: &mut [DescribedConfig]) {
    let Some(topic) = image
        .topics
        .by_name(name)
        .filter(|_| stored(image, name).is_some())
    else {
        return;
    };
    if is_automatic(image, topic) {
        show_default(configs, &[]);
    } else if follows_own_value(image, file, topic) {
        show_default(configs, &[ConfigSource::TopicConfig]);
    }
}

fn follows_own_value(image: &MetadataImage, file: &KafkaConfig, topic: &TopicImage) -> bool {
    may_return(image, file, topic) && has_three_replicas(topic) && !is_chosen_for_all_brokers(image)
}

/// The default takes the place of all sources but those `above` it.
pub(super) fn show_default(configs: &mut [DescribedConfig], above: &[ConfigSource]) {
    if let Some(config) = configs.iter_mut().find(|it| it.name == MIN_INSYNC_REPLICAS) {
        config.synonyms.retain(|it| above.contains(&it.source));
        config.synonyms.push(ConfigSynonym {
            name: MIN_INSYNC_REPLICAS.to_owned(),
            value: Some(DEFAULT.to_owned()),
            source: ConfigSource::DefaultConfig,
        });
        config.source = config.synonyms[0].source;
    }
}

impl ControllerState {
    /// Sets the topic's own minimum, or deletes it with `None`.
    pub(crate) fn change_own_minimum(&self, topic: &TopicImage, own: Option<&str>) -> MinimumRecords {
        let (image, file) = (self.image(), self.static_config());
        let (value, note) = if own.is_none() && follows_own_value(image, file, topic) {
            (Some(DEFAULT), Some(TopicNote::MinimumIsAutomatic))
        } else if may_return(image, file, topic) {
            (own, Some(TopicNote::MinimumMayReturn))
        } else {
            (own, topic_notes::of(image, topic.id))
        };
        records_for(image, topic, value, note)
    }

    /// One batch of the records that give topics the default or take it from them, and that correct notes.
    pub(crate) fn due_minimums(&self) -> Vec<VersionedRecord> {
        let image = self.image();
        let is_chosen = is_chosen_for_all_brokers(image);
        let mut records = Vec::new();
        for key in notes::all(image).keys() {
            if let Some(id) = key.strip_prefix(AWAITS_MINIMUM)
                && records.len() < RECORDS_PER_ROUND
            {
                let id = id.parse().ok().filter(|id| topic_notes::of(image, *id).is_none());
                records.extend(
                    id.and_then(|id| topic_notes::change(image, id, Some(TopicNote::MinimumMayReturn))),
                );
                records.extend(notes::change(image, key, None));
            }
        }
        for (id, note) in topic_notes::all(image) {
            if records.len() >= RECORDS_PER_ROUND {
                break;
            }
            match (image.topics.by_id(id), note) {
                (Some(topic), TopicNote::TwoReplicas) if !has_three_replicas(topic) => {}
                (None, _) | (_, TopicNote::TwoReplicas) => {
                    records.extend(topic_notes::change(image, id, None))
                }
                (Some(topic), _) => {
                    records.extend(due_records(image, topic, is_chosen).into_iter().flatten())
                }
            }
        }
        records.extend(self.clear_elr(&records));
        records.extend(self.restore_last_leaders(&records));
        records
    }
}

fn due_records(image: &MetadataImage, topic: &TopicImage, is_chosen: bool) -> MinimumRecords {
    let (value, mut partitions) = (stored(image, &topic.name), topic.partitions.values());
    let holds = !is_chosen && has_three_replicas(topic);
    let (is_due, own) = if is_automatic(image, topic) {
        // A change of the minimum clears the eligible leader replicas, which a leaderless partition needs.
        (
            holds || partitions.any(|it| !it.has_leader() && !it.elr.is_empty()),
            None,
        )
    } else {
        (
            value.is_none() && holds && partitions.all(|it| can_meet_minimum(it)),
            value,
        )
    };
    let (value, note) = match is_due {
        true => (Some(DEFAULT), TopicNote::MinimumIsAutomatic),
        false => (own, TopicNote::MinimumMayReturn),
    };
    records_for(image, topic, value, Some(note))
}

#[cfg(test)]
#[path = "default_minimum_test.rs"]
mod default_minimum_test;
