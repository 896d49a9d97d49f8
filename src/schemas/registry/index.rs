//! Finds versions by their schemas, GUIDs and references, so that no request has to scan them all. Pure.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use uuid::Uuid;

use super::state::{StoredSchema, Version};
use super::subject;

/// Each entry has a key, and the subject and the number of a version.
type VersionsBy<K> = OrdSet<(K, Arc<str>, i32)>;

#[derive(Debug, Clone, Default)]
pub(super) struct Index {
    /// How many versions have each pair of a `likeness` and an id.
    ids: OrdMap<(u64, i32), u32>,
    guids: VersionsBy<Uuid>,
    /// The key is the version to which they refer.
    referrers: VersionsBy<(Arc<str>, i32)>,
}

impl Index {
    pub(super) fn add(&mut self, name: &Arc<str>, version: &Version) {
        let (context, schema) = (subject::context_of(name), &version.schema);
        *self
            .ids
            .entry((likeness(context, schema), version.id))
            .or_default() += 1;
        self.guids.insert((schema.guid(), name.clone(), version.number));
        for (_, target, number) in schema.targets(context) {
            self.referrers
                .insert(((target.into(), number), name.clone(), version.number));
        }
    }

    pub(super) fn remove(&mut self, name: &Arc<str>, version: &Version) {
        let (context, schema) = (subject::context_of(name), &version.schema);
        let entry = (likeness(context, schema), version.id);
        if let Some(count @ 2..) = self.ids.remove(&entry) {
            self.ids.insert(entry, count - 1);
        }
        self.guids.remove(&(schema.guid(), name.clone(), version.number));
        for (_, target, number) in schema.targets(context) {
            self.referrers
                .remove(&((target.into(), number), name.clone(), version.number));
        }
    }

    pub(super) fn ids_like(&self, context: &str, schema: &StoredSchema) -> impl Iterator<Item = i32> {
        let key = likeness(context, schema);
        self.ids
            .range((key, i32::MIN)..=(key, i32::MAX))
            .map(|((_, id), _)| *id)
    }

    pub(super) fn with_guid(&self, guid: Uuid) -> impl Iterator<Item = (&str, i32)> {
        under(&self.guids, guid)
    }

    pub(super) fn referrers(&self, subject: &str, number: i32) -> impl Iterator<Item = (&str, i32)> {
        under(&self.referrers, (subject.into(), number))
    }
}

fn under<K: Ord + Clone>(all: &VersionsBy<K>, key: K) -> impl Iterator<Item = (&str, i32)> {
    all.range((key.clone(), Arc::<str>::from(""), i32::MIN)..)
        .take_while(move |(own, ..)| *own == key)
        .map(|(_, name, number)| (&**name, *number))
}

/// A hash that is equal for any two schemas that may share an id.
fn likeness(context: &str, schema: &StoredSchema) -> u64 {
    let mut hasher = DefaultHasher::new();
    (context, schema.rough_fingerprint()).hash(&mut hasher);
    (schema.targets(context), schema.contract()).hash(&mut hasher);
    hasher.finish()
}
