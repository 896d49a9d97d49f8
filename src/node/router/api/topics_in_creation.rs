//! What a node remembers between the requests that create topics on first use (`topics/auto_topic_creation`).

use std::collections::{BTreeMap, HashMap, HashSet};

use kavka_io::clock::MonotonicMs;
use parking_lot::Mutex;

use kavka_concepts::failed_creation::FailedCreation;
use kavka_protocol::ApiError;

/// Failures beyond this number are not remembered. The only effect is that their topics are tried again
/// sooner.
const FAILURES_MAX: usize = 1000;

#[derive(Debug, Default)]
pub struct AutoTopicCreation {
    /// The topics whose creation the controller has not answered yet.
    pub(super) in_flight: Mutex<HashSet<String>>,
    /// For each topic of a streams group that could not be created: why, and when that is forgotten.
    pub(super) failures: Mutex<HashMap<String, (String, MonotonicMs)>>,
    /// The topics of the coordinators whose latest creation has failed.
    pub(super) internal_failures: Mutex<BTreeMap<String, FailedCreation>>,
    /// No failure is logged before this time.
    pub(super) next_warning_ms: Mutex<MonotonicMs>,
}

impl AutoTopicCreation {
    pub(super) fn remember(&self, failures: &[(String, ApiError)], now_ms: MonotonicMs, memory_ms: i64) {
        let mut known = self.failures.lock();
        known.retain(|_, (_, until_ms)| now_ms < *until_ms);
        for (topic, error) in failures.iter().take(FAILURES_MAX.saturating_sub(known.len())) {
            let reason = error.message_or_default().to_owned();
            known.insert(topic.clone(), (reason, now_ms.saturating_add(memory_ms)));
        }
    }
}
