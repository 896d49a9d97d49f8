//! The hash of a group's subscribed topics. When it changes, the group gets a new assignment (KIP-1101).
//! Pure.
//!
//! It must equal Apache Kafka's, or a group would be reassigned when its coordinator moves. Kafka computes
//! XXH3-64 with hash4j, which writes numbers little-endian and a string as its UTF-16 units and their count.

use std::collections::{BTreeMap, HashMap};

use twox_hash::XxHash3_64;
use uuid::Uuid;

use kavka_metadata::{MetadataImage, TopicImage};
use kavka_protocol::StrBytes;

const TOPIC_HASH_MAGIC: u8 = 0;

/// A cache of the hash of each topic. Its owner must call `forget` when a topic changes.
#[derive(Debug, Default)]
pub struct TopicHashes {
    by_id: HashMap<Uuid, i64>,
}

impl TopicHashes {
    pub fn forget(&mut self, topic_id: Uuid) {
        self.by_id.remove(&topic_id);
    }

    /// Hashes those of the topics that exist. Returns 0 if none does.
    pub(crate) fn group_hash<V>(&mut self, topics: &BTreeMap<StrBytes, V>, image: &MetadataImage) -> i64 {
        let mut bytes = Vec::with_capacity(topics.len() * 8);
        // Topic names are ASCII, so this order is the same as Java's.
        for topic in topics.keys().filter_map(|name| image.topics.by_name(name)) {
            let hash = *self
                .by_id
                .entry(topic.id)
                .or_insert_with(|| topic_hash(topic, image));
            bytes.extend_from_slice(&hash.to_le_bytes());
        }
        match bytes.is_empty() {
            true => 0,
            false => XxHash3_64::oneshot(&bytes) as i64,
        }
    }
}

fn topic_hash(topic: &TopicImage, image: &MetadataImage) -> i64 {
    let mut bytes = vec![TOPIC_HASH_MAGIC];
    let (most, least) = topic.id.as_u64_pair();
    bytes.extend_from_slice(&most.to_le_bytes());
    bytes.extend_from_slice(&least.to_le_bytes());
    put_string(&mut bytes, &topic.name);
    bytes.extend_from_slice(&(topic.partitions.len() as i32).to_le_bytes());
    for (partition, registration) in &topic.partitions {
        bytes.extend_from_slice(&partition.to_le_bytes());
        let replicas = registration.replicas.iter();
        // A rack counts once for each replica in it.
        let mut racks = Vec::from_iter(replicas.filter_map(|id| image.cluster.broker(*id)?.rack.as_deref()));
        racks.sort_unstable();
        for rack in racks {
            // Kafka writes a rack's length in front of it, although the string ends with its length too.
            let length = rack.encode_utf16().count() as i32;
            bytes.extend_from_slice(&length.to_le_bytes());
            put_string(&mut bytes, rack);
        }
    }
    XxHash3_64::oneshot(&bytes) as i64
}

fn put_string(bytes: &mut Vec<u8>, text: &str) {
    let mut length = 0i32;
    for unit in text.encode_utf16() {
        bytes.extend_from_slice(&unit.to_le_bytes());
        length += 1;
    }
    bytes.extend_from_slice(&length.to_le_bytes());
}

#[cfg(test)]
#[path = "metadata_hash_test.rs"]
mod metadata_hash_test;
