//! The client's half of an incremental fetch session (KIP-227). Pure.
//!
//! The leader remembers the partitions of a session, so a request names only those that have changed. The
//! cost of building a request does not depend on the number of idle partitions.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use crate::sessions::fetch_session::{INITIAL_EPOCH, INVALID_SESSION_ID, next_epoch};
use crate::{FetchPartition, PartitionKey};
use kavka_protocol::messages::fetch_request::{self, FetchRequest, FetchTopic, ForgottenTopic};

#[derive(Debug, Default)]
struct SessionEntry {
    /// What the next request has to fetch. `None` means that the partition is to leave the session.
    wanted: Option<FetchPartition>,
    /// What the last request fetched, whether it named the partition or not.
    sent: Option<FetchPartition>,
    is_listed_as_changed: bool,
    /// The number of the last response that had records of the partition.
    last_served: u64,
}

impl SessionEntry {
    fn list_as_changed(&mut self, key: PartitionKey, changed: &mut Vec<PartitionKey>) {
        if !self.is_listed_as_changed {
            self.is_listed_as_changed = true;
            changed.push(key);
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct ClientSession {
    id: i32,
    /// The epoch of the next request. `INITIAL_EPOCH` makes it a full request, which replaces session `id`.
    epoch: i32,
    partitions: BTreeMap<PartitionKey, SessionEntry>,
    wanted_count: usize,
    /// The partitions in which `wanted` may differ from `sent`, each once.
    changed: Vec<PartitionKey>,
}

impl ClientSession {
    pub fn partition_count(&self) -> usize {
        self.wanted_count
    }

    pub fn insert(&mut self, key: PartitionKey, fetch: FetchPartition, last_served: u64) {
        let entry = self.partitions.entry(key).or_default();
        if entry.wanted.is_none() {
            self.wanted_count += 1;
        }
        (entry.wanted, entry.last_served) = (Some(fetch), last_served);
        entry.list_as_changed(key, &mut self.changed);
    }

    pub fn remove(&mut self, key: PartitionKey) {
        if let Some(entry) = self.partitions.get_mut(&key)
            && entry.wanted.is_some()
        {
            entry.wanted = None;
            self.wanted_count -= 1;
            entry.list_as_changed(key, &mut self.changed);
        }
    }

    /// The leader fills a response in the order in which the partitions have entered the session. A throttle,
    /// or a leader that grants no session, makes them enter again and again. So those that have waited
    /// longest for records come first. Among equals, the partitions of a topic stay together to keep the
    /// request small.
    fn sort_changed(&mut self, is_full: bool) {
        self.changed.sort_unstable_by_key(|key| {
            let entering = self
                .partitions
                .get(key)
                .filter(|entry| is_full || entry.sent.is_none());
            (entering.map_or(0, |entry| entry.last_served), *key)
        });
    }

    /// Sets the session's fields and the partitions of `request`, which may be an earlier request whose
    /// memory is reused. The partitions count as sent from now on, so a failed request calls for `reset`.
    pub fn fill(&mut self, request: &mut FetchRequest) {
        (request.session_id, request.session_epoch) = (self.id, self.epoch);
        // A full request names all partitions, and an incremental one only the changed ones.
        let is_full = self.epoch == INITIAL_EPOCH;
        if is_full {
            self.partitions.retain(|_, entry| entry.wanted.is_some());
            self.changed = self.partitions.keys().copied().collect();
        }
        self.sort_changed(is_full);
        // Most requests name one topic, so one list of partitions is kept from the earlier request for reuse.
        let mut spare = request
            .topics
            .pop()
            .map(|topic| topic.partitions)
            .unwrap_or_default();
        spare.clear();
        request.topics.clear();
        request.forgotten_topics_data.clear();
        for key in self.changed.drain(..) {
            let Entry::Occupied(mut found) = self.partitions.entry(key) else {
                continue;
            };
            let entry = found.get_mut();
            entry.is_listed_as_changed = false;
            let sent = std::mem::replace(&mut entry.sent, entry.wanted);
            match entry.wanted {
                Some(wanted) if is_full || sent != Some(wanted) => {
                    add_fetched(&mut request.topics, &mut spare, key, &wanted);
                }
                Some(_) => {}
                None => {
                    found.remove();
                    if sent.is_some() {
                        add_forgotten(&mut request.forgotten_topics_data, key);
                    }
                }
            }
        }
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

/// Adds a partition to the last of `topics`, or to a new topic. A new topic takes the empty list `spare`.
fn add_fetched(
    topics: &mut Vec<FetchTopic>,
    spare: &mut Vec<fetch_request::FetchPartition>,
    (topic_id, index): PartitionKey,
    fetch: &FetchPartition,
) {
    let mut partition = fetch_request::FetchPartition::default();
    partition.partition = index;
    partition.current_leader_epoch = fetch.current_leader_epoch.unwrap_or(-1);
    partition.fetch_offset = fetch.fetch_offset;
    partition.last_fetched_epoch = fetch.last_fetched_epoch.unwrap_or(-1);
    partition.log_start_offset = fetch.log_start_offset;
    partition.partition_max_bytes = fetch.max_bytes;
    match topics.last_mut() {
        Some(topic) if topic.topic_id == topic_id => topic.partitions.push(partition),
        _ => {
            spare.push(partition);
            let topic = FetchTopic::default().with_topic_id(topic_id);
            topics.push(topic.with_partitions(std::mem::take(spare)));
        }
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
