//! Finds topic names that differ only in `.` and `_`. Kafka refuses them, because their metrics collide.
//!
//! Pure. [`CollidingNames::of`] builds the index from an image and [`CollidingNames::update`] follows a
//! delta. Both must give the same result.

use std::collections::BTreeSet;
use std::sync::Arc;

use kavka_collections::shared_map::SharedMap;
use kavka_metadata::{MetadataDelta, MetadataImage};

/// The names that contain `.` or `_`, keyed by the name with every `.` replaced by `_`.
#[derive(Debug, Clone, PartialEq, Default)]
pub(crate) struct CollidingNames(SharedMap<String, BTreeSet<Arc<str>>>);

impl CollidingNames {
    pub fn of(image: &MetadataImage) -> Self {
        let mut names = Self::default();
        for topic in image.topics.iter() {
            names.set_exists(&topic.name, true);
        }
        names
    }

    pub fn update(&mut self, delta: &MetadataDelta) {
        for topic in delta.topics_delta().deleted_topics() {
            self.set_exists(&topic.name, false);
        }
        for topic in delta.topics_delta().changed_topics() {
            if delta.previous().topics.by_id(topic.id).is_none() {
                self.set_exists(&topic.name, true);
            }
        }
    }

    fn set_exists(&mut self, name: &Arc<str>, exists: bool) {
        if !name.contains(['_', '.']) {
            return;
        }
        let key = name.replace('.', "_");
        let mut names = self.0.remove(&key).unwrap_or_default();
        names.remove(name);
        if exists {
            names.insert(name.clone());
        }
        if !names.is_empty() {
            self.0.insert(key, names);
        }
    }

    /// An existing topic that a new topic called `name` would collide with.
    pub fn find(&self, name: &str) -> Option<&Arc<str>> {
        self.0.get(&name.replace('.', "_"))?.first()
    }
}
