//! `.kavka_deleted_topics`, by which `kavka status` knows after a restart that an internal topic was deleted.
//!
//! Each line has a topic's name and the wall time of its deletion. Apache Kafka ignores the file.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use super::ManagedDir;
use crate::LogManager;
use kavka_concepts::OwnTopic;
use kavka_concepts::node_report::TroubleKind;
use kavka_concepts::trouble_list::TroubleList;
use kavka_io::private_files::DELETED_TOPICS;

const SHOWN_MS: i64 = 86_400_000;

pub(super) type DeletionTimes = BTreeMap<String, i64>;

impl LogManager {
    /// Only the cluster's own topics are noted. It touches no file: each directory's thread stores the note
    /// in its next turn.
    pub fn note_deleted_topic(&self, topic: &str) {
        if self.context.own_topic(topic).is_some_and(OwnTopic::is_keyed) {
            let now_ms = self.context.clock.now_ms();
            self.deleted_topics.lock().insert(topic.to_owned(), now_ms);
        }
    }

    pub fn add_deleted_internal_topics(&self, list: &mut TroubleList) {
        for (topic, time_ms) in self.deleted_topics.lock().clone() {
            if list.now_ms.saturating_sub(time_ms) < SHOWN_MS {
                list.add_by_wall_clock(Some(time_ms), TroubleKind::InternalTopicDeleted { topic });
            }
        }
    }

    /// A damaged file only costs a finding, so it is no error.
    pub(super) fn load_deleted_topics(&self, dir: &ManagedDir) {
        let bytes = self
            .disk()
            .read(&dir.path().join(DELETED_TOPICS))
            .unwrap_or_default();
        let mut all = self.deleted_topics.lock();
        for line in String::from_utf8_lossy(&bytes).lines() {
            if let Some((topic, time)) = line.split_once(' ')
                && let Ok(time_ms) = time.parse::<i64>()
            {
                let known_ms = all.entry(topic.to_owned()).or_default();
                *known_ms = time_ms.max(*known_ms);
            }
        }
    }

    /// After a failure, as on a full disk, the next call tries again.
    pub(super) fn store_deleted_topics(&self, dir: &ManagedDir) {
        let all = self.deleted_topics.lock().clone();
        if dir.loaded.load(Ordering::Acquire) && all != *dir.stored_deleted_topics.lock() {
            let text = String::from_iter(all.iter().map(|(topic, time_ms)| format!("{topic} {time_ms}\n")));
            if dir
                .dir
                .write_text(&dir.path().join(DELETED_TOPICS), &text)
                .is_ok()
            {
                *dir.stored_deleted_topics.lock() = all;
            }
        }
    }
}
