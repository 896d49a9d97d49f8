//! What a node remembers between the requests that create topics on first use (`topics/auto_topic_creation`).

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};

use kavka_io::clock::MonotonicMs;
use parking_lot::Mutex;
use uuid::Uuid;

use kavka_concepts::failed_creation::FailedCreation;
use kavka_metadata::MetadataImage;
use kavka_protocol::ApiError;
use kavka_protocol::internal_topics::is_internal;
use kavka_protocol::messages::CreateTopicsResponse;

/// Failures beyond this number are not remembered. The only effect is that their topics are tried again
/// sooner.
const FAILURES_MAX: usize = 1000;
const CREATED_MAX: usize = 1000;
const CREATED_AGE_MS_MAX: i64 = 86_400_000;

#[derive(Debug, Default)]
pub struct AutoTopicCreation {
    /// The topics whose creation the controller has not answered yet.
    pub(super) in_flight: Mutex<HashSet<String>>,
    /// For each topic of a streams group that could not be created, and each other that a rule has refused:
    /// why, and when that is forgotten.
    pub(super) failures: Mutex<HashMap<String, (String, MonotonicMs)>>,
    /// The topics of the coordinators whose latest creation has failed.
    pub(super) internal_failures: Mutex<BTreeMap<String, FailedCreation>>,
    /// No failure is logged before this time.
    pub(super) next_warning_ms: Mutex<MonotonicMs>,
    /// The latest topics that came to be because a client has named them, each with its time.
    created: Mutex<VecDeque<(Uuid, i64)>>,
}

impl AutoTopicCreation {
    pub(super) fn note_created(&self, response: &CreateTopicsResponse, now_ms: i64) {
        let mut created = self.created.lock();
        for topic in &response.topics {
            if topic.error_code == 0 && !is_internal(&topic.name) {
                created.push_front((topic.topic_id, now_ms));
            }
        }
        created.truncate(CREATED_MAX);
    }

    /// Those of the last day that still exist, each with its time.
    pub(super) fn lately_created(&self, image: &MetadataImage, now_ms: i64) -> Vec<(String, i64)> {
        let created = self.created.lock();
        let recent = created
            .iter()
            .filter(|(_, at_ms)| now_ms - at_ms < CREATED_AGE_MS_MAX);
        Vec::from_iter(
            recent.filter_map(|(id, at_ms)| Some((image.topics.name_of(*id)?.to_string(), *at_ms))),
        )
    }

    pub(super) fn remember(&self, failures: &[(String, ApiError)], now_ms: MonotonicMs, memory_ms: i64) {
        let mut known = self.failures.lock();
        known.retain(|_, (_, until_ms)| now_ms < *until_ms);
        for (topic, error) in failures.iter().take(FAILURES_MAX.saturating_sub(known.len())) {
            let reason = error.message_or_default().to_owned();
            known.insert(topic.clone(), (reason, now_ms.saturating_add(memory_ms)));
        }
    }
}
