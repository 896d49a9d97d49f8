//! Reads and writes the note that a topic may have about its defaults. Pure.
//!
//! Like the other notes, these are configs of brokers that cannot exist, here -2 and below. They are spread
//! over many, because each change of a config copies all configs of its resource. A note names its topic by
//! the id, so a later topic of the same name does not inherit it.

use uuid::Uuid;

use kavka_concepts::{ConfigResource, ConfigResourceType};
use kavka_metadata::{MetadataImage, TopicImage, notes};
use kavka_protocol::records::VersionedRecord;

const RESOURCE_COUNT: u128 = 1024;
/// The topic's id follows.
const KEY_PREFIX: &str = "kavka.note.of.topic.";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TopicNote {
    /// The topic's stored `min.insync.replicas=2` is the default, and nobody's choice.
    MinimumIsAutomatic,
    /// The topic gets the default minimum once nothing stands against that.
    MinimumMayReturn,
    /// The topic got two replicas only because there were too few brokers.
    TwoReplicas,
}

impl TopicNote {
    fn text(self) -> &'static str {
        match self {
            Self::MinimumIsAutomatic => "minimum-is-automatic",
            Self::MinimumMayReturn => "minimum-may-return",
            Self::TwoReplicas => "two-replicas",
        }
    }

    fn parse(text: &str) -> Option<Self> {
        let all = [
            Self::MinimumIsAutomatic,
            Self::MinimumMayReturn,
            Self::TwoReplicas,
        ];
        all.into_iter().find(|note| note.text() == text)
    }
}

fn place_of(topic_id: Uuid) -> (ConfigResource, String) {
    let broker_id = -2 - (topic_id.as_u128() % RESOURCE_COUNT) as i32;
    (
        ConfigResource::broker(broker_id),
        format!("{KEY_PREFIX}{topic_id}"),
    )
}

pub(super) fn of(image: &MetadataImage, topic_id: Uuid) -> Option<TopicNote> {
    let (resource, key) = place_of(topic_id);
    TopicNote::parse(image.configs.get(&resource)?.get(&key)?)
}

/// The record that gives the topic this note, unless it has it already. `None` removes the note.
pub(super) fn change(
    image: &MetadataImage,
    topic_id: Uuid,
    note: Option<TopicNote>,
) -> Option<VersionedRecord> {
    (of(image, topic_id) != note).then(|| {
        let (resource, key) = place_of(topic_id);
        notes::config_record(&resource, &key, note.map(TopicNote::text))
    })
}

/// Those of deleted topics may be among them.
pub(super) fn all(image: &MetadataImage) -> impl Iterator<Item = (Uuid, TopicNote)> {
    let holds_notes =
        |it: &ConfigResource| it.resource_type == ConfigResourceType::Broker && it.name.starts_with('-');
    let resources = image
        .configs
        .iter()
        .filter(move |(resource, _)| holds_notes(resource));
    let entries = resources.flat_map(|(_, configs)| configs.iter());
    entries.filter_map(|(key, text)| {
        Some((
            key.strip_prefix(KEY_PREFIX)?.parse().ok()?,
            TopicNote::parse(text)?,
        ))
    })
}

/// The topics that got two replicas only because there were too few brokers, and have not got more since.
pub fn left_with_two_replicas(image: &MetadataImage) -> impl Iterator<Item = &TopicImage> {
    let noted = all(image).filter(|(_, note)| *note == TopicNote::TwoReplicas);
    let topics = noted.filter_map(|(id, _)| image.topics.by_id(id).map(|topic| &**topic));
    topics.filter(|topic| topic.partitions.values().any(|it| it.replicas.len() == 2))
}
