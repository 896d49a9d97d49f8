//! The names of the partitions' folders. Pure.
//!
//! A log's folder is `<topic>-<partition>`. Other folders add `.<32 hex digits>` and a suffix: `-delete` for
//! a deleted log, `-stray` for one that does not belong on this node, and `-future` for the target of a move.

use uuid::Uuid;

use kavka_concepts::TopicPartition;

/// The longest file name that Linux allows.
pub(crate) const NAME_LENGTH_MAX: usize = 255;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FolderKind {
    Current,
    Deleted,
    Stray,
    Future,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Folder {
    pub name: String,
    pub topic_partition: TopicPartition,
    pub kind: FolderKind,
}

const SUFFIXES: [(&str, FolderKind); 3] = [
    ("-delete", FolderKind::Deleted),
    ("-stray", FolderKind::Stray),
    ("-future", FolderKind::Future),
];

/// Returns the `<topic>-<partition>` part of a folder's name, and the kind that the rest of it stands for.
fn split_off_kind(name: &str) -> (&str, FolderKind) {
    for (suffix, kind) in SUFFIXES {
        // A topic's name may have dots too. What follows such a dot is no id, because it has the `-` that
        // precedes the partition.
        if let Some(rest) = name.strip_suffix(suffix)
            && let Some((stem, id)) = rest.rsplit_once('.')
        {
            let is_id = !id.is_empty() && !id.contains('-');
            if is_id {
                return (stem, kind);
            }
        }
    }
    (name, FolderKind::Current)
}

impl Folder {
    /// Returns `None` if the name is not that of a partition's folder.
    pub fn parse(name: &str) -> Option<Self> {
        let (stem, kind) = split_off_kind(name);
        let (topic, partition) = stem.rsplit_once('-')?;
        let partition: i32 = partition.parse().ok().filter(|partition| *partition >= 0)?;
        if topic.is_empty() {
            return None;
        }
        Some(Self {
            name: name.to_owned(),
            topic_partition: TopicPartition::new(topic, partition),
            kind,
        })
    }

    /// The topic's name is never shortened here, because a start reads it back.
    pub(crate) fn future_name(topic_partition: &TopicPartition, unique: Uuid) -> String {
        format!("{topic_partition}.{}-future", unique.simple())
    }

    /// A topic's name may be too long for the folder of a move (KAFKA-4893).
    pub(crate) fn future_name_fits(topic_partition: &TopicPartition) -> bool {
        Self::future_name(topic_partition, Uuid::nil()).len() <= NAME_LENGTH_MAX
    }

    pub(crate) fn deleted_name(topic_partition: &TopicPartition, unique: Uuid) -> String {
        Self::suffixed_name(topic_partition, &format!(".{}-delete", unique.simple()))
    }

    pub(crate) fn stray_name(topic_partition: &TopicPartition, unique: Uuid) -> String {
        Self::suffixed_name(topic_partition, &format!(".{}-stray", unique.simple()))
    }

    /// Shortens the topic's name if necessary. Nothing reads it from a deleted or stray folder.
    fn suffixed_name(topic_partition: &TopicPartition, suffix: &str) -> String {
        let suffix = format!("-{}{suffix}", topic_partition.partition);
        let room = NAME_LENGTH_MAX - suffix.len();
        let topic: String = topic_partition.topic.chars().take(room).collect();
        topic + &suffix
    }
}

#[cfg(test)]
#[path = "folder_test.rs"]
mod folder_test;
