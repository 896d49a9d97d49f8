//! The subjects in memory, as the records of the topic have made them. Pure.
//!
//! A clone is cheap, so each request works on a state that no longer changes. Applying a record only scans
//! its schema, which keeps the start quick, and lets a text be served even if kavka cannot parse it.
//!
//! Two writers may spell the JSON of one key differently, and compaction then takes them for two keys. So the
//! state keeps all spellings of a key.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, OnceLock};

use imbl::{OrdMap, OrdSet};
use md5::{Digest, Md5};
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};
use uuid::Uuid;

use super::index::Index;
use super::json::essence;
use super::records::{MARKER_KEY, Marker, RecordKey, Reference, SchemaValue, StoreRecord};
use super::subject::{self, DEFAULT_CONTEXT};
use kavka_schema_formats::SchemaType;

/// The state keeps this many of the newest markers. A writer looks for its own marker among them.
const MARKERS_MAX: usize = 64;

/// What an id names. The versions that have the same id share it.
#[derive(Debug, Default)]
pub(super) struct StoredSchema {
    pub(super) text: Box<str>,
    /// It is `None` for a type that only a plug-in of a former registry knows.
    pub(super) kind: Option<SchemaType>,
    pub(super) references: Box<[Reference]>,
    rare: Option<Box<RareFields>>,
    // These three are computed when they are first needed.
    guid: OnceLock<Uuid>,
    rough_fingerprint: OnceLock<u64>,
    /// The hash of each `Form` in which schemas are compared.
    pub(super) hashes: OnceLock<[u64; 3]>,
}

#[derive(Debug, Default, PartialEq)]
struct RareFields {
    unknown_type: Option<String>,
    metadata: Option<Value>,
    rule_set: Option<Value>,
}

impl StoredSchema {
    pub(super) fn new(value: SchemaValue) -> Self {
        let kind = match &value.schema_type {
            Some(name) => SchemaType::from_name(name),
            None => Some(SchemaType::Avro),
        };
        let rare = RareFields {
            unknown_type: if kind.is_none() { value.schema_type } else { None },
            metadata: value.metadata,
            rule_set: value.rule_set,
        };
        let guid = value.guid.and_then(|text| Uuid::parse_str(&text).ok());
        Self {
            text: value.text.into(),
            kind,
            references: value.references.into(),
            rare: (rare != RareFields::default()).then(|| Box::new(rare)),
            guid: guid.map(OnceLock::from).unwrap_or_default(),
            ..Self::default()
        }
    }

    /// The value of `schemaType` in a record, where it is left out for Avro.
    pub(super) fn type_name(&self) -> Option<&str> {
        match self.kind {
            Some(SchemaType::Avro) => None,
            Some(kind) => Some(kind.name()),
            None => self.rare.as_ref()?.unknown_type.as_deref(),
        }
    }

    pub(super) fn metadata(&self) -> Option<&Value> {
        self.rare.as_ref()?.metadata.as_ref()
    }

    pub(super) fn rule_set(&self) -> Option<&Value> {
        self.rare.as_ref()?.rule_set.as_ref()
    }

    /// The GUID in its record, or else a digest of its content, so that all instances find the same.
    pub(super) fn guid(&self) -> Uuid {
        *self.guid.get_or_init(|| {
            let mut digest = Md5::new_with_prefix(self.text.as_bytes());
            for reference in &self.references {
                digest.update(&reference.name);
                digest.update(&reference.subject);
                digest.update(reference.version.to_be_bytes());
            }
            for part in [self.metadata(), self.rule_set()].into_iter().flatten() {
                digest.update(part.to_string());
            }
            Uuid::from_bytes(digest.finalize().into())
        })
    }

    /// About the length of its JSON.
    pub(super) fn size(&self) -> usize {
        let parts = [self.metadata(), self.rule_set()].into_iter().flatten();
        let part_bytes: usize = parts.map(|part| part.to_string().len()).sum();
        let references = self.references.iter();
        let reference_bytes: usize = references.map(|each| each.name.len() + each.subject.len()).sum();
        self.text.len() + part_bytes + reference_bytes
    }

    /// A hash that needs no parsing, and is equal for any two schemas that may count as the same.
    pub(super) fn rough_fingerprint(&self) -> u64 {
        let compute = || kavka_schema_formats::rough_fingerprint(self.kind.unwrap_or_default(), &self.text);
        *self.rough_fingerprint.get_or_init(compute)
    }

    /// Its metadata and its rules, without the empty members that each client writes in its own way.
    pub(super) fn contract(&self) -> [Option<Value>; 2] {
        [self.metadata(), self.rule_set()].map(|part| essence(part?))
    }

    /// The name, the qualified subject and the version of each reference, if the schema lies in `context`.
    pub(super) fn targets(&self, context: &str) -> BTreeSet<(&str, String, i32)> {
        let references = self.references.iter();
        references
            .map(|each| {
                (
                    &*each.name,
                    subject::qualified(context, &each.subject),
                    each.version,
                )
            })
            .collect()
    }

    fn has_content_of(&self, other: &Self) -> bool {
        (&self.text, self.kind, &self.references, &self.rare)
            == (&other.text, other.kind, &other.references, &other.rare)
    }
}

#[derive(Debug, Clone)]
pub(super) struct Version {
    pub(super) number: i32,
    pub(super) id: i32,
    /// A softly deleted version is hidden, but its id is still served.
    pub(super) is_deleted: bool,
    /// True if its record had a GUID, which must then stay in it.
    has_guid: bool,
    pub(super) schema: Arc<StoredSchema>,
    /// The fields of its record that kavka does not know. They are written back unchanged.
    other_fields: Box<str>,
}

impl Version {
    pub(super) fn new(number: i32, id: i32, schema: Arc<StoredSchema>) -> Self {
        Self {
            number,
            id,
            is_deleted: false,
            has_guid: false,
            schema,
            other_fields: Box::default(),
        }
    }

    /// A new version with the same schema.
    pub(super) fn under_number(&self, number: i32) -> Self {
        Self {
            has_guid: self.has_guid,
            ..Self::new(number, self.id, self.schema.clone())
        }
    }

    fn to_value(&self) -> SchemaValue {
        SchemaValue {
            id: self.id,
            schema_type: self.schema.type_name().map(str::to_owned),
            references: self.schema.references.to_vec(),
            metadata: self.schema.metadata().cloned(),
            rule_set: self.schema.rule_set().cloned(),
            guid: self.has_guid.then(|| self.schema.guid().to_string()),
            text: self.schema.text.to_string(),
            is_deleted: self.is_deleted,
            other_fields: self.other_fields.to_string(),
        }
    }
}

#[derive(Debug, Clone, Default)]
struct Context {
    /// The subject and the number of each version, by its id and then in the order of their records.
    users: OrdMap<(i32, u64), (Arc<str>, i32)>,
    highest_id: i32,
    /// True once a version was deleted for good. The topic's schemas may then not show the highest id.
    has_lost_ids: bool,
}

#[derive(Debug, Clone)]
pub(super) struct SeenMarker {
    pub(super) sequence: i32,
    /// The random number by which a writer recognizes its own batch.
    pub(super) nonce: u64,
    /// The value that [`State::changes`] had at this marker.
    pub(super) changes: u64,
}

pub(super) type Fields = Map<String, Value>;

/// The key or the value of a record cannot be read.
struct NotUnderstood;

fn from_json<T: DeserializeOwned>(value: &[u8]) -> Result<T, NotUnderstood> {
    serde_json::from_slice(value).map_err(|_| NotUnderstood)
}

#[derive(Debug, Clone, Default)]
pub(crate) struct State {
    /// The versions of each subject, in the order of their numbers. No list is empty.
    subjects: OrdMap<Arc<str>, Arc<Vec<Version>>>,
    contexts: OrdMap<String, Context>,
    index: Index,
    /// The values of the records `Config` and `Mode`, and of `DeleteSubject`.
    values: OrdMap<RecordKey, Arc<Fields>>,
    /// The keys that some writer has spelled otherwise than kavka does. The last is the newest.
    spellings: OrdMap<RecordKey, Vec<Vec<u8>>>,
    /// The versions that a record `ClearSubject` has removed, although their own records are still there.
    cleared: OrdSet<(String, i32)>,
    /// The producer sequence that the next batch must have. All instances of kavka's registry write as one
    /// idempotent producer.
    pub(super) next_sequence: i32,
    /// The newest comes first.
    pub(super) markers: VecDeque<SeenMarker>,
    /// The number of records that were applied, without markers and NOOPs.
    pub(super) changes: u64,
    /// The number of records that were not understood.
    pub(super) skipped: u64,
    pub(super) topic_id: Uuid,
    /// The offset up to which the topic has been read.
    pub(super) position: i64,
}

impl State {
    /// An empty state, for a topic that begins at this offset.
    pub(super) fn new(topic_id: Uuid, position: i64) -> Self {
        Self {
            topic_id,
            position,
            ..Self::default()
        }
    }

    pub(super) fn apply(&mut self, key: &[u8], value: Option<&[u8]>) {
        if self.try_apply(key, value).is_err() {
            self.skipped += 1;
        }
    }

    fn try_apply(&mut self, spelling: &[u8], value: Option<&[u8]>) -> Result<(), NotUnderstood> {
        let key = RecordKey::parse(spelling).ok_or(NotUnderstood)?;
        match (&key, value) {
            (RecordKey::Noop, Some(value)) if spelling == MARKER_KEY => {
                self.apply_marker(from_json(value)?);
                return Ok(());
            }
            (RecordKey::Noop, _) => return Ok(()),
            (RecordKey::Schema(name, number), Some(value)) => self.put(name, *number, from_json(value)?),
            (RecordKey::Schema(name, number), None) => self.remove(name, *number),
            (RecordKey::ClearSubject(scope), Some(_)) => self.remove_softly_deleted(scope),
            (_, Some(value)) => {
                let fields: Fields = from_json(value)?;
                if let RecordKey::DeleteSubject(name) = &key {
                    let up_to = fields.get("version").and_then(Value::as_i64);
                    self.delete_softly(name, up_to.ok_or(NotUnderstood)?);
                }
                self.values.insert(key.clone(), Arc::new(fields));
            }
            (_, None) => drop(self.values.remove(&key)),
        }
        self.changes += 1;
        // This record replaces the one that a `ClearSubject` may have left in the topic for the same version.
        if let RecordKey::Schema(name, number) = &key
            && !self.cleared.is_empty()
        {
            self.cleared.remove(&(name.clone(), *number));
        }
        if spelling != key.to_bytes() {
            self.track_spelling(key, spelling, value.is_none());
        }
        Ok(())
    }

    /// A record makes its spelling the newest of the key, and a tombstone removes it.
    fn track_spelling(&mut self, key: RecordKey, spelling: &[u8], is_tombstone: bool) {
        let mut spellings = self.spellings.remove(&key).unwrap_or_default();
        spellings.retain(|known| known != spelling);
        if !is_tombstone {
            spellings.push(spelling.to_vec());
        }
        if !spellings.is_empty() {
            self.spellings.insert(key, spellings);
        }
    }

    fn apply_marker(&mut self, marker: Marker) {
        self.markers.truncate(MARKERS_MAX - 1);
        self.markers.push_front(SeenMarker {
            sequence: marker.sequence,
            nonce: marker.nonce,
            changes: self.changes,
        });
        for (name, id) in marker.highest_ids {
            let context = self.contexts.entry(name).or_default();
            (context.highest_id, context.has_lost_ids) = (context.highest_id.max(id), true);
        }
    }

    /// Returns the schema that another version with this id already holds, if it is the same.
    fn share(&self, context: &str, id: i32, schema: StoredSchema, has_guid: bool) -> Arc<StoredSchema> {
        if let Some((_, user)) = self.users_of(context, id).next()
            && user.schema.has_content_of(&schema)
            && (!has_guid || user.schema.guid() == schema.guid())
        {
            return user.schema.clone();
        }
        Arc::new(schema)
    }

    fn put(&mut self, name: &str, number: i32, mut value: SchemaValue) {
        let (id, is_deleted, has_guid) = (value.id, value.is_deleted, value.guid.is_some());
        let other_fields = std::mem::take(&mut value.other_fields).into();
        let context_name = subject::context_of(name);
        let schema = self.share(context_name, id, StoredSchema::new(value), has_guid);
        let version = Version {
            number,
            id,
            is_deleted,
            has_guid,
            schema,
            other_fields,
        };
        if self.version(name, number).is_some_and(|former| former.id != id) {
            self.remove(name, number);
        }
        // All versions of a subject share one copy of its name.
        let name = self
            .subjects
            .get_key_value(name)
            .map_or_else(|| name.into(), |(known, _)| known.clone());
        let versions = Arc::make_mut(self.subjects.entry(name.clone()).or_default());
        match versions.binary_search_by_key(&number, |each| each.number) {
            // The version had the same id before, so the context already lists it.
            Ok(index) => {
                self.index.remove(&name, &versions[index]);
                self.index.add(&name, &version);
                versions[index] = version;
                return;
            }
            Err(index) => {
                // Most subjects have one version, for which a list would otherwise reserve four.
                if versions.is_empty() {
                    versions.reserve_exact(1);
                }
                self.index.add(&name, &version);
                versions.insert(index, version);
            }
        }
        let context = self.contexts.entry(context_name.to_owned()).or_default();
        context.highest_id = context.highest_id.max(id);
        context.users.insert((id, self.changes), (name, number));
    }

    fn remove(&mut self, name: &str, number: i32) {
        let Some(removed) = self.version(name, number).cloned() else {
            return;
        };
        self.index.remove(&name.into(), &removed);
        let id = removed.id;
        if let Some(versions) = self.subjects.get_mut(name).map(Arc::make_mut) {
            versions.retain(|version| version.number != number);
            if versions.is_empty() {
                self.subjects.remove(name);
            }
        }
        let context = self
            .contexts
            .entry(subject::context_of(name).to_owned())
            .or_default();
        context.has_lost_ids = true;
        let own = context
            .users
            .range((id, 0)..=(id, u64::MAX))
            .find_map(|(key, user)| ((&*user.0, user.1) == (name, number)).then_some(*key));
        if let Some(key) = own {
            context.users.remove(&key);
        }
    }

    fn delete_softly(&mut self, name: &str, up_to: i64) {
        let versions = self.subjects.get_mut(name).map(Arc::make_mut);
        for version in versions.into_iter().flatten() {
            version.is_deleted |= i64::from(version.number) <= up_to;
        }
    }

    /// Confluent's registry does this before an import, which may then use the ids of those versions.
    fn remove_softly_deleted(&mut self, scope: &str) {
        let deleted = self.versions_in(scope).filter(|(_, version)| version.is_deleted);
        for (name, number) in Vec::from_iter(deleted.map(|(name, version)| (name.to_owned(), version.number)))
        {
            self.remove(&name, number);
            self.cleared.insert((name, number));
        }
    }

    pub(super) fn versions(&self, name: &str) -> &[Version] {
        self.subjects.get(name).map_or(&[], |versions| versions)
    }

    pub(super) fn version(&self, name: &str, number: i32) -> Option<&Version> {
        let versions = self.versions(name);
        versions.get(versions.binary_search_by_key(&number, |each| each.number).ok()?)
    }

    /// The subjects whose full names begin with `prefix`, in order.
    pub(super) fn subjects_from<'a>(
        &'a self,
        prefix: &str,
    ) -> impl Iterator<Item = (&'a str, &'a [Version])> + use<'a> {
        let prefix = Arc::<str>::from(prefix);
        let later = self
            .subjects
            .range(prefix.clone()..)
            .map(|(name, versions)| (&**name, versions.as_slice()));
        later.take_while(move |(name, _)| name.starts_with(&*prefix))
    }

    pub(super) fn versions_in<'a>(&'a self, scope: &'a str) -> impl Iterator<Item = (&'a str, &'a Version)> {
        let (context, own_name) = subject::split(scope);
        let is_whole_context = own_name.is_empty();
        let is_within =
            move |name: &str| name == scope || (is_whole_context && subject::context_of(name) == context);
        let subjects = self.subjects_from(scope).filter(move |(name, _)| is_within(name));
        subjects.flat_map(|(name, versions)| versions.iter().map(move |version| (name, version)))
    }

    /// The versions that have this id, each with its subject.
    pub(super) fn users_of<'a>(
        &'a self,
        context: &str,
        id: i32,
    ) -> impl Iterator<Item = (&'a str, &'a Version)> + use<'a> {
        let users = self
            .contexts
            .get(context)
            .map(|context| context.users.range((id, 0)..=(id, u64::MAX)));
        (users.into_iter().flatten())
            .filter_map(|(_, (name, number))| Some((&**name, self.version(name, *number)?)))
    }

    /// One version for each id of the context that may name this schema.
    pub(super) fn resembling(&self, context: &str, schema: &StoredSchema) -> impl Iterator<Item = &Version> {
        let ids = self.index.ids_like(context, schema);
        ids.filter_map(move |id| Some(self.users_of(context, id).next()?.1))
    }

    pub(super) fn users_of_guid(&self, guid: Uuid) -> impl Iterator<Item = (&str, &Version)> {
        self.index
            .with_guid(guid)
            .filter_map(|(name, number)| Some((name, self.version(name, number)?)))
    }

    /// The versions that refer to this one, each with its subject.
    pub(super) fn referrers(&self, subject: &str, number: i32) -> impl Iterator<Item = (&str, &Version)> {
        self.index
            .referrers(subject, number)
            .filter_map(|(name, number)| Some((name, self.version(name, number)?)))
    }

    /// The default context, and those that have a subject.
    pub(super) fn contexts(&self) -> impl Iterator<Item = &str> {
        let used = self
            .contexts
            .iter()
            .filter(|(name, context)| *name != DEFAULT_CONTEXT && !context.users.is_empty());
        [DEFAULT_CONTEXT]
            .into_iter()
            .chain(used.map(|(name, _)| name.as_str()))
    }

    pub(super) fn contexts_ever(&self) -> usize {
        self.contexts.len()
    }

    pub(super) fn highest_id(&self, context: &str) -> i32 {
        self.contexts.get(context).map_or(0, |context| context.highest_id)
    }

    /// The highest id of each context that has lost ids. Each marker repeats them, so that none is given
    /// again.
    pub(super) fn highest_lost_ids(&self) -> BTreeMap<String, i32> {
        let lossy = self.contexts.iter().filter(|(_, context)| context.has_lost_ids);
        lossy
            .map(|(name, context)| (name.clone(), context.highest_id))
            .collect()
    }

    pub(super) fn value(&self, key: &RecordKey) -> Option<&Fields> {
        self.values.get(key).map(|fields| &**fields)
    }

    /// The new record keeps the key's newest spelling, so that compaction drops the older record, and a
    /// former registry can delete the new one.
    pub(super) fn record(&self, key: &RecordKey, value: Vec<u8>) -> StoreRecord {
        let known = self
            .spellings
            .get(key)
            .and_then(|spellings| spellings.last().cloned());
        StoreRecord {
            key: known.unwrap_or_else(|| key.to_bytes()),
            value: Some(value),
        }
    }

    pub(super) fn record_of_version(&self, name: &str, version: &Version) -> StoreRecord {
        let key = RecordKey::Schema(name.to_owned(), version.number);
        self.record(&key, version.to_value().to_bytes(name, version.number))
    }

    /// A `DeleteSubject` record marks versions as deleted, and a `ClearSubject` then removes them from the
    /// state, but their own records stay in the topic. A replay without the `DeleteSubject` would bring them
    /// back. So these tombstones must be in the batch that replaces or removes that record.
    pub(super) fn tombstones_of_cleared(&self, name: &str) -> Vec<StoreRecord> {
        let cleared = self
            .cleared
            .range((name.to_owned(), 0)..=(name.to_owned(), i32::MAX));
        cleared
            .flat_map(|(_, number)| self.tombstones(&RecordKey::Schema(name.to_owned(), *number)))
            .collect()
    }

    /// One for each spelling, because a record with another one would come back after compaction.
    pub(super) fn tombstones(&self, key: &RecordKey) -> Vec<StoreRecord> {
        let spellings = self.spellings.get(key).into_iter().flatten().cloned();
        let keys = spellings.chain([key.to_bytes()]);
        keys.map(|key| StoreRecord { key, value: None }).collect()
    }
}
