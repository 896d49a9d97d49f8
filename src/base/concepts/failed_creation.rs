//! Remembers why an internal topic could not be created, and says for how long that still holds. Pure.

use kavka_io::clock::MonotonicMs;

use super::node_report::TroubleKind;
use super::trouble_list::TroubleList;

/// A failure is reported for this long. Whoever still needs the topic tries again well within this time, and
/// so records a new failure.
const MEMORY_MS: i64 = 300_000;

/// All times are from the monotonic clock.
#[derive(Debug)]
pub struct FailedCreation {
    since_ms: MonotonicMs,
    last_ms: MonotonicMs,
    /// The config key and the value of the replication factor, such as `offsets.topic.replication.factor` and
    /// 3, and then those of any minimum of in-sync replicas. This is empty unless there were too few brokers
    /// for that factor.
    settings: Vec<(String, i32)>,
    cause: String,
}

impl FailedCreation {
    /// `settings` begins with the replication factor, and `brokers` is the number of registered brokers.
    pub fn new(mut settings: Vec<(String, i32)>, brokers: usize, cause: &str, now_ms: MonotonicMs) -> Self {
        let lacks_brokers = settings
            .first()
            .is_some_and(|(_, factor)| exceeds(*factor, brokers));
        if !lacks_brokers {
            settings.clear();
        }
        Self {
            since_ms: now_ms,
            last_ms: now_ms,
            settings,
            cause: cause.trim_end_matches('.').to_owned(),
        }
    }

    /// Dates this failure back to the beginning of the `earlier` one, if there is one.
    pub fn after(mut self, earlier: Option<&Self>) -> Self {
        self.since_ms = earlier.map_or(self.since_ms, |earlier| earlier.since_ms);
        self
    }

    /// Reports the failure as a trouble of the node, unless it is outdated. The caller has seen that the
    /// topic is still missing.
    pub fn add_to(&self, list: &mut TroubleList, topic: &str, brokers: usize) {
        let is_still_needed = list.monotonic_ms - self.last_ms < MEMORY_MS;
        let has_gained_enough_brokers = match self.settings.first() {
            Some((_, factor)) => !exceeds(*factor, brokers),
            // The number of brokers was not the cause.
            None => false,
        };
        if is_still_needed && !has_gained_enough_brokers {
            let too_high = self.settings.iter().filter(|(_, value)| exceeds(*value, brokers));
            let kind = TroubleKind::InternalTopicMissing {
                topic: topic.to_owned(),
                settings: too_high.cloned().collect(),
                cause: self.cause.clone(),
            };
            list.add(Some(self.since_ms), kind);
        }
    }
}

fn exceeds(replicas: i32, brokers: usize) -> bool {
    usize::try_from(replicas).is_ok_and(|replicas| replicas > brokers)
}
