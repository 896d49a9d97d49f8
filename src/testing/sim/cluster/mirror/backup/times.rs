//! Reads a checkpoint and all that it leads to, without the backup's code.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Range;

use bytes::{Buf, Bytes};
use serde_json::Value;

use super::super::ledger::Entry;
use crate::cluster::log_files::StoredBatch;
use crate::cluster::process::WALL_CLOCK_START_MS;

pub const PREFIX: &str = "prod/";

pub type Objects = BTreeMap<String, Bytes>;
/// The offsets that one object holds, by partition.
pub type Spans = BTreeMap<usize, Range<i64>>;

/// What a restore of one checkpoint must bring back. Its times are those of the simulation.
pub struct Time {
    pub number: usize,
    pub oldest: usize,
    pub at_ms: i64,
    pub complete_ms: Option<i64>,
    pub keys: BTreeSet<String>,
    pub topics: BTreeMap<String, StoredTopic>,
    /// The topics in their first copy that may hold output from before the positions.
    pub old_first_copies: Vec<String>,
    pub lacking_topics: Vec<String>,
    pub warns_of_hidden_groups: bool,
    /// The text of the document with the ACLs.
    pub acls: String,
    pub warns_of_old_acls: bool,
}

pub struct StoredTopic {
    pub id: String,
    pub manifest_key: String,
    pub configs: Value,
    is_first_copy: bool,
    pub warning: Option<String>,
    pub logs: Vec<StoredLog>,
    /// Those on partition 0.
    pub positions: BTreeMap<String, i64>,
    pub pieces: Vec<(String, Spans)>,
}

pub struct StoredLog {
    pub offsets: Range<i64>,
    pub entries: Vec<Entry>,
}

/// The checkpoint for which an object was written.
pub fn number_in(key: &str) -> usize {
    key.rsplit('/').next().unwrap()[..12].parse().unwrap()
}

fn key_of(object: &Value) -> String {
    format!("{PREFIX}{}", object["key"].as_str().unwrap())
}

fn index(value: &Value) -> usize {
    value.as_u64().unwrap() as usize
}

fn offsets(value: &Value) -> Range<i64> {
    value["start"].as_i64().unwrap()..value["end"].as_i64().unwrap()
}

struct Reader<'a> {
    objects: &'a Objects,
    keys: BTreeSet<String>,
}

impl Reader<'_> {
    fn bytes(&mut self, key: &str) -> Bytes {
        self.keys.insert(key.to_owned());
        let found = self.objects.get(key).cloned();
        found.unwrap_or_else(|| panic!("a new checkpoint needs the missing {key}"))
    }

    fn document(&mut self, key: &str) -> Value {
        serde_json::from_slice(&self.bytes(key)).unwrap()
    }

    fn topic(&mut self, object: &Value) -> StoredTopic {
        let manifest = self.document(&key_of(object));
        let partitions = manifest["partitions"].as_array().unwrap().iter();
        let logs = Vec::from_iter(partitions.map(|it| StoredLog {
            offsets: offsets(it),
            entries: Vec::new(),
        }));
        let Range { start, end } = logs[0].offsets;
        let position = |group: &Value| group["positions"]["0"][0].as_i64().unwrap().clamp(start, end);
        let groups = manifest["groups"].as_object().unwrap().iter();
        let mut topic = StoredTopic {
            id: manifest["id"].as_str().unwrap().to_owned(),
            manifest_key: key_of(object),
            configs: manifest["configs"].clone(),
            is_first_copy: manifest["first_bytes"].is_null(),
            warning: manifest["warning"].as_str().map(str::to_owned),
            positions: groups.map(|(id, it)| (id.clone(), position(it))).collect(),
            pieces: Vec::new(),
            logs,
        };
        self.add_pieces(&mut topic, &manifest["pieces"]);
        topic
    }

    fn add_pieces(&mut self, topic: &mut StoredTopic, pieces: &Value) {
        for piece in pieces.as_array().unwrap() {
            let spans = piece["spans"].as_array().unwrap().iter();
            let mut spans = Spans::from_iter(spans.map(|it| (index(&it["partition"]), offsets(it))));
            spans.retain(|index, span| {
                span.start = span.start.max(topic.logs[*index].offsets.start);
                span.start < span.end
            });
            let key = key_of(&piece["object"]);
            if spans.is_empty() {
                continue;
            } else if piece["level"] == 0 {
                add_records(topic, self.bytes(&key), &spans);
            } else {
                let list = self.document(&key);
                self.add_pieces(topic, &list);
            }
            topic.pieces.push((key, spans));
        }
    }
}

fn add_records(topic: &mut StoredTopic, mut object: Bytes, spans: &Spans) {
    while !object.is_empty() {
        let (index, length) = (object.get_u32() as usize, object.get_u32() as usize);
        let batches = object.split_to(length);
        let mut entries = Vec::from_iter(StoredBatch::all_in(&batches).flat_map(|it| Entry::all_in(&it)));
        entries.retain(|it| spans.get(&index).is_some_and(|span| span.contains(&it.offset())));
        topic.logs[index].entries.extend(entries);
    }
}

impl Time {
    pub fn read(objects: &Objects, key: &str) -> Self {
        let mut reader = Reader {
            objects,
            keys: BTreeSet::new(),
        };
        reader.bytes(&format!("{PREFIX}kavka-backup.json"));
        let checkpoint = &reader.document(key)["content"];
        let acls = match &checkpoint["acls"] {
            Value::Null => String::new(),
            object => reader.document(&key_of(object)).to_string(),
        };
        let (catalog, mut topics) = (reader.document(&key_of(&checkpoint["catalog"])), BTreeMap::new());
        for (name, entry) in catalog["topics"].as_object().unwrap() {
            topics.insert(name.clone(), reader.topic(&entry["manifest"]));
            if !entry["previous"].is_null() {
                topics.insert(name.clone(), reader.topic(&entry["previous"]));
            }
        }
        let young = catalog["lacks"]["young_topics"]
            .as_array()
            .cloned()
            .unwrap_or_default();
        let old = topics
            .iter()
            .filter(|(name, it)| it.is_first_copy && !young.contains(&name.as_str().into()));
        let lacking = catalog["lacks"]["topics"].as_object().into_iter();
        let time = |field: &str| Some(checkpoint[field].as_i64()? - WALL_CLOCK_START_MS);
        Self {
            number: index(&checkpoint["number"]),
            oldest: index(&checkpoint["oldest"]),
            at_ms: time("at_ms").unwrap(),
            complete_ms: time("complete_ms"),
            keys: reader.keys,
            old_first_copies: old.map(|(name, _)| name.clone()).collect(),
            lacking_topics: lacking.flat_map(|it| it.keys().cloned()).collect(),
            warns_of_hidden_groups: !catalog["lacks"]["hidden_groups"].is_null(),
            warns_of_old_acls: !catalog["lacks"]["newer_acls"].is_null(),
            topics,
            acls,
        }
    }

    pub fn wall_ms(&self) -> i64 {
        WALL_CLOCK_START_MS + self.at_ms
    }
}

impl fmt::Display for Time {
    fn fmt(&self, line: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            number,
            oldest,
            at_ms,
            complete_ms,
            ..
        } = self;
        write!(
            line,
            "time {number} at {at_ms}, complete {complete_ms:?}, oldest {oldest}"
        )?;
        self.topics.iter().try_for_each(|(name, topic)| {
            write!(
                line,
                ", {name} {:?}",
                Vec::from_iter(topic.logs.iter().map(|it| &it.offsets))
            )?;
            topic.positions.values().try_for_each(|it| write!(line, " @{it}"))
        })
    }
}
