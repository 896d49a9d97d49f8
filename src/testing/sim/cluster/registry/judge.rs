//! Checks the instances of the schema registry in a simulation. It replays every record that was ever
//! committed to the topic of schemas, without the registry's code. Compaction takes nothing from this
//! history, so it shows what each instance must know.
//!
//! The run fails if an instance has written a record from an outdated state, such as one that gives an id a
//! second schema. It also fails if an instance has acknowledged a change that has no committed record.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use serde_json::Value;

use super::super::invariants::{Invariants, registration};
use super::super::log_files::{self, StoredBatch};
use super::super::world::World;
use super::SCHEMAS;
use crate::isolation::note;
use kavka_record::{Record, records_of};

pub const TWO_SCHEMAS: &str = "names two schemas";
pub const EXPIRED_TOMBSTONE: &str = "a tombstone has expired";

/// A schema's id: its context and its number there. A context is the prefix of its subjects, as `:.other:`.
pub type Id = (String, i64);
/// A subject, and the number of one of its versions.
pub type Place = (String, i64);

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Version {
    id: Id,
    /// The name of its one field, by which the schemas of a run differ.
    schema: String,
    /// Two texts of one schema differ in an order without a meaning.
    text: String,
    is_deleted: bool,
}

/// What a record has done, and an answer can acknowledge.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Change {
    Registered(Place, Id),
    Erased(Place),
    /// A subject and its level.
    Configured(String, String),
}

/// A part of what an instance serves.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fact {
    Version(Place, Version),
    Schema(Id, String),
    Level(String, String),
}

pub struct Judge {
    invariants: Rc<RefCell<Invariants>>,
    /// The offset up to which the records are replayed.
    position: i64,
    /// The schema of each id. An id stays here after its versions are deleted for good.
    schemas: BTreeMap<Id, String>,
    versions: BTreeMap<Place, Version>,
    /// The compatibility level of each subject.
    levels: BTreeMap<String, String>,
    /// The offset at which each change was last made.
    changes: BTreeMap<Change, i64>,
}

/// The users delete only the subjects with "brief" in their name, and their versions.
pub fn may_be_deleted(subject: &str) -> bool {
    subject.contains("brief")
}

pub fn id_in(subject: &str, number: i64) -> Id {
    let context = subject.rfind(':').map_or("", |end| &subject[..=end]);
    (context.to_owned(), number)
}

pub fn text_of(json: &Value) -> String {
    json.as_str().unwrap().to_owned()
}

/// `json` has the text of a schema in its member `schema`.
pub fn schema_in(json: &Value) -> String {
    let schema: Value = serde_json::from_str(json["schema"].as_str().unwrap()).unwrap();
    text_of(&schema["fields"][0]["name"])
}

fn place_in(json: &Value) -> Place {
    (text_of(&json["subject"]), json["version"].as_i64().unwrap())
}

/// `json` is the value of a record, or an entry of the answer to `/schemas`.
pub fn version_in(json: &Value) -> (Place, Version) {
    let place = place_in(json);
    let (subject, _) = &place;
    let version = Version {
        id: id_in(subject, json["id"].as_i64().unwrap()),
        schema: schema_in(json),
        text: text_of(&json["schema"]),
        is_deleted: json["deleted"].as_bool() == Some(true),
    };
    (place, version)
}

pub fn records_in(batch: &StoredBatch) -> Vec<Record> {
    records_of(&batch.bytes).unwrap().map(Result::unwrap).collect()
}

impl Judge {
    pub fn new(invariants: Rc<RefCell<Invariants>>) -> Self {
        Self {
            invariants,
            position: 0,
            schemas: BTreeMap::new(),
            versions: BTreeMap::new(),
            levels: BTreeMap::new(),
            changes: BTreeMap::new(),
        }
    }

    /// Replays the new records, and returns their end offset. They come from `invariants`, which collects
    /// each committed batch before any instance can read it.
    pub fn catch_up(&mut self) -> i64 {
        let shared = self.invariants.clone();
        let invariants = shared.borrow();
        let committed = &invariants.partitions[&SCHEMAS.partition(0)].committed;
        for (_, entry) in committed.batches.range(self.position..) {
            for record in records_in(&entry.batch) {
                self.apply(&record);
            }
        }
        self.position = committed.end_offset;
        self.position
    }

    fn apply(&mut self, record: &Record) {
        let parse = |bytes: &[u8]| serde_json::from_slice::<Value>(bytes).unwrap();
        let key = parse(record.key.as_deref().unwrap());
        let (value, offset) = (record.value.as_deref().map(parse), record.offset);
        match (key["keytype"].as_str().unwrap(), value) {
            ("SCHEMA", Some(value)) => self.put(&value, offset),
            ("SCHEMA", None) => {
                let place = place_in(&key);
                let former = self.versions.remove(&place);
                assert!(
                    former.is_some_and(|former| former.is_deleted),
                    "offset {offset} erases {place:?}, which was not deleted softly"
                );
                self.changes.insert(Change::Erased(place), offset);
            }
            ("DELETE_SUBJECT", Some(value)) => {
                let (subject, last) = place_in(&value);
                assert!(may_be_deleted(&subject), "offset {offset} deletes {subject}");
                for (_, version) in self.versions.range_mut((subject.clone(), 0)..=(subject, last)) {
                    version.is_deleted = true;
                }
            }
            ("CONFIG", Some(value)) => {
                let (subject, level) = (text_of(&key["subject"]), text_of(&value["compatibilityLevel"]));
                self.levels.insert(subject.clone(), level.clone());
                self.changes.insert(Change::Configured(subject, level), offset);
            }
            ("CONFIG", None) => {
                let subject = text_of(&key["subject"]);
                assert!(
                    self.versions.keys().all(|(other, _)| *other != subject),
                    "offset {offset} removes the level of {subject}, which was not deleted for good"
                );
                self.levels.remove(&subject);
            }
            _ => {}
        }
    }

    /// Applies a record that registers a version, or deletes it softly.
    fn put(&mut self, value: &Value, offset: i64) {
        let (place, version) = version_in(value);
        let id = version.id.clone();
        let ((subject, _), (context, number)) = (&place, &id);
        // A new id is above all that its context has ever had.
        let mut of_context = self.schemas.keys().filter(|(other, _)| other == context);
        let is_new = of_context.all(|(_, known)| known < number);
        // An id keeps its first schema, with which `check_id` compares each later one.
        self.schemas
            .entry(id.clone())
            .or_insert_with(|| version.schema.clone());
        self.check_id(&id, &version.schema);
        assert!(
            is_new || self.versions.values().any(|other| other.id == id),
            "offset {offset} brings the erased id {id:?} back"
        );
        self.check_against_others(&place, &version);
        let is_deleted = version.is_deleted;
        let former = self.versions.insert(place.clone(), version);
        if is_deleted {
            assert!(
                may_be_deleted(subject) && former.is_some_and(|former| former.id == id),
                "offset {offset} deletes {place:?} with the id {id:?}, which nobody could ask for"
            );
        } else {
            assert_eq!(former, None, "offset {offset} overwrites {place:?}");
            self.changes.insert(Change::Registered(place, id), offset);
        }
    }

    /// A text has one id in its context, and a subject has a schema once, in whichever order.
    fn check_against_others(&self, place: &Place, version: &Version) {
        for (other_place, other) in self.versions.iter().filter(|(other, _)| *other != place) {
            assert!(
                other.id.0 != version.id.0 || (other.id == version.id) == (other.text == version.text),
                "the ids and the texts of {version:?} and {other:?} do not go together"
            );
            assert!(
                other_place.0 != place.0 || other.is_deleted || other.schema != version.schema,
                "{place:?} repeats {other_place:?}"
            );
        }
    }

    fn check_id(&self, id: &Id, schema: &str) {
        let Some(known) = self.schemas.get(id) else {
            panic!("the id {id:?} is in no committed record");
        };
        assert!(
            known == schema,
            "the id {id:?} {TWO_SCHEMAS}: {known} and {schema}"
        );
    }

    /// An instance has answered that this id names this schema.
    pub fn check_answer(&mut self, id: &Id, schema: &str) {
        self.catch_up();
        self.check_id(id, schema);
    }

    /// The change must have a record at the offset `since` or later.
    pub fn check_acknowledgement(&mut self, change: &Change, since: i64) {
        self.catch_up();
        assert!(
            self.changes.get(change).is_some_and(|offset| *offset >= since),
            "{change:?} was acknowledged, but has no committed record from offset {since} on"
        );
    }

    /// An instance has answered 404 to a request that was sent when the topic ended at `end`. That is wrong
    /// if the id was registered before `end`, under a subject that is never deleted. After a change of leader
    /// the answer is excused, because a deposed leader may have told the instance of an earlier end.
    pub fn check_missing(&self, id: &Id, end: i64) {
        let invariants = self.invariants.borrow();
        let partition = registration(&invariants.metadata, &SCHEMAS.partition(0)).unwrap();
        let is_kept = self.changes.iter().any(|(change, offset)| match change {
            Change::Registered((subject, _), own) => own == id && *offset < end && !may_be_deleted(subject),
            _ => false,
        });
        let may_have_deposed_leader = partition.leader_epoch > 0;
        assert!(
            !is_kept || may_have_deposed_leader,
            "the id {id:?} is answered with 404"
        );
    }

    /// All ids that were ever given.
    pub fn ids(&self) -> Vec<Id> {
        self.schemas.keys().cloned().collect()
    }

    /// All subjects that have ever had a level.
    pub fn configured_subjects(&self) -> BTreeSet<String> {
        let subjects = self.changes.keys().filter_map(|change| match change {
            Change::Configured(subject, _) => Some(subject.clone()),
            _ => None,
        });
        subjects.collect()
    }

    /// What each instance must serve now.
    pub fn facts(&mut self) -> BTreeSet<Fact> {
        self.catch_up();
        let mut facts = BTreeSet::new();
        for (place, version) in &self.versions {
            facts.insert(Fact::Version(place.clone(), version.clone()));
            facts.insert(Fact::Schema(version.id.clone(), version.schema.clone()));
        }
        for (subject, level) in &self.levels {
            facts.insert(Fact::Level(subject.clone(), level.clone()));
        }
        facts
    }

    /// Notes in the run's history how many records of the topic are left on the first broker, and whether
    /// compaction has removed a tombstone there.
    pub fn note_compaction(&mut self, world: &World) {
        let end = self.catch_up();
        let disk = &world.machines[&world.setup.brokers[0]].disk;
        let batches = log_files::batches_of(log_files::segments(disk, &SCHEMAS.partition(0)));
        let left = BTreeSet::from_iter(batches.iter().flat_map(records_in).map(|record| record.offset));
        note(format_args!(
            "compaction has left {} of {end} records",
            left.len()
        ));
        // An offset beyond the last record may be missing only because this broker lags.
        let is_gone = |offset: i64| !left.contains(&offset) && left.last().is_some_and(|last| *last > offset);
        let has_expired = self.changes.iter().any(|(change, offset)| match change {
            Change::Erased(place) => !self.versions.contains_key(place) && is_gone(*offset),
            _ => false,
        });
        if has_expired {
            note(EXPIRED_TOMBSTONE);
        }
    }
}
