//! The client's half of an incremental fetch session (KIP-227). Pure.
//!
//! The leader remembers the partitions of a session, so a request names only those that have changed. The
//! cost of building a request does not depend on the number of idle partitions.

use std::collections::{BTreeMap, BTreeSet};

use crate::protocol::messages::fetch_request::{self, FetchRequest, FetchTopic, ForgottenTopic};
use crate::replica::sessions::fetch_session::{INITIAL_EPOCH, INVALID_SESSION_ID, next_epoch};
use crate::replica::{FetchPartition, PartitionKey};

#[derive(Debug, Default)]
pub(super) struct ClientSession {
    id: i32,
    /// The epoch of the next request. `INITIAL_EPOCH` makes it a full request, which replaces session `id`.
    epoch: i32,
    /// What the next request has to fetch.
    wanted: BTreeMap<PartitionKey, FetchPartition>,
    /// What the last request fetched, whether it named the partition or not.
    sent: BTreeMap<PartitionKey, FetchPartition>,
    /// The partitions in which `wanted` may differ from `sent`.
    changed: BTreeSet<PartitionKey>,
    full_requests: usize,
}

impl ClientSession {
    pub fn is_empty(&self) -> bool {
        self.wanted.is_empty()
    }

    pub fn insert(&mut self, key: PartitionKey, fetch: FetchPartition) {
        self.wanted.insert(key, fetch);
        self.changed.insert(key);
    }

    pub fn remove(&mut self, key: PartitionKey) {
        if self.wanted.remove(&key).is_some() {
            self.changed.insert(key);
        }
    }

    /// A request with the session's fields and the partitions.
    pub fn next_request(&mut self) -> FetchRequest {
        let mut request = FetchRequest::default();
        request.session_id = self.id;
        request.session_epoch = self.epoch;
        // A full request names all partitions, and an incremental one only the changed ones.
        let mut all = Vec::new();
        if self.epoch == INITIAL_EPOCH {
            self.sent.clear();
            self.changed.clear();
            all = self.wanted.keys().copied().collect();
            // Each full request begins with another partition. If the leader grants no session, the first
            // ones could otherwise fill every response.
            let first = self.full_requests % all.len().max(1);
            all.rotate_left(first);
            self.full_requests += 1;
        }
        let changed = std::iter::from_fn(|| self.changed.pop_first());
        for key in all.into_iter().chain(changed) {
            if let Some(&fetch) = self.wanted.get(&key) {
                if self.sent.insert(key, fetch) != Some(fetch) {
                    add_fetched(&mut request.topics, key, &fetch);
                }
            } else if self.sent.remove(&key).is_some() {
                add_forgotten(&mut request.forgotten_topics_data, key);
            }
        }
        request
    }

    pub fn on_response(&mut self, session_id: i32) {
        self.id = session_id;
        self.epoch = if session_id == INVALID_SESSION_ID {
            INITIAL_EPOCH
        } else {
            next_epoch(self.epoch)
        };
    }

    /// Makes the next request a full one, because it is unknown what the leader remembers.
    pub fn reset(&mut self) {
        self.epoch = INITIAL_EPOCH;
    }
}

fn add_fetched(topics: &mut Vec<FetchTopic>, (topic_id, index): PartitionKey, fetch: &FetchPartition) {
    let mut partition = fetch_request::FetchPartition::default();
    partition.partition = index;
    partition.current_leader_epoch = fetch.current_leader_epoch.unwrap_or(-1);
    partition.fetch_offset = fetch.fetch_offset;
    partition.last_fetched_epoch = fetch.last_fetched_epoch.unwrap_or(-1);
    partition.log_start_offset = fetch.log_start_offset;
    partition.partition_max_bytes = fetch.max_bytes;
    match topics.last_mut() {
        Some(topic) if topic.topic_id == topic_id => topic.partitions.push(partition),
        _ => topics.push(
            FetchTopic::default()
                .with_topic_id(topic_id)
                .with_partitions(vec![partition]),
        ),
    }
}

fn add_forgotten(topics: &mut Vec<ForgottenTopic>, (topic_id, index): PartitionKey) {
    match topics.last_mut() {
        Some(topic) if topic.topic_id == topic_id => topic.partitions.push(index),
        _ => topics.push(
            ForgottenTopic::default()
                .with_topic_id(topic_id)
                .with_partitions(vec![index]),
        ),
    }
}
