//! What a node remembers between the requests that create topics on first use (`topics/auto_topic_creation`).

use std::collections::HashSet;

use parking_lot::Mutex;

#[derive(Debug, Default)]
pub struct AutoTopicCreation {
    pub(super) in_flight: Mutex<HashSet<String>>,
    pub(super) next_warning_ms: Mutex<i64>,
}
