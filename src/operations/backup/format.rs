//! The documents of a backup, and the keys of its objects. Pure.
//!
//! Every later kavka must read these. A field may be added only if an older reader can do without it.

use std::collections::{BTreeMap, BTreeSet};

use aws_lc_rs::digest::{SHA256, digest};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use kavka_buckets::StoreError;
use kavka_concepts::TopicPartition;
use kavka_copying::configs::Values;
use kavka_copying::matching::LastBatch;
use kavka_copying::positions::{Group, GroupPositions};
use kavka_copying::{CopyError, CopyResult, refuse};

pub const VERSION: u32 = 1;
pub(crate) const LABEL_KEY: &str = "kavka-backup.json";
pub(crate) const CHECKPOINTS: &str = "checkpoints/";
pub(crate) const CLUSTER: &str = "cluster/";
pub const TOPICS: &str = "topics/";
pub(crate) const CHECKPOINT_BYTES_MAX: usize = 1 << 20;
pub(crate) const DOCUMENT_BYTES_MAX: usize = 64 << 20;
/// All manifests of a backup or of a restore are in memory at once.
const MANIFESTS_BYTES_MAX: usize = 512 << 20;
const RECORDS_BYTES_MAX: usize = 96 << 20;
/// So many pieces of one level are gathered into one of the next, which keeps a manifest short.
pub(crate) const PIECES_IN_A_LIST: usize = 8;
const LEVEL_MAX: u8 = 12;
const OFFSET_MAX: i64 = 1 << 62;

/// It says that its folder is a backup, and of which cluster.
#[derive(Serialize, Deserialize)]
pub(crate) struct Label {
    pub cluster_id: String,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checkpoint {
    pub number: u64,
    /// It has no record that was written after this time.
    pub at_ms: i64,
    /// It has all records that the cluster had at this time, and the positions were read then.
    pub complete_ms: Option<i64>,
    /// What keeps `complete_ms` from rising.
    pub(crate) holdup: Option<String>,
    /// While this is the newest, the checkpoints below this number do not count, even if they exist.
    pub oldest: u64,
    pub(crate) topic_count: usize,
    pub(crate) catalog: Object,
    pub(crate) acls: Option<Object>,
    pub(crate) schemas: Option<Object>,
    /// True while nothing expires, because the cluster has vanished.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) holds_last_copy: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) clock_jump: Option<ClockJump>,
}

/// The last unusual gap between two checkpoints.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ClockJump {
    /// When it ended.
    pub at_ms: i64,
    pub gap_ms: i64,
    /// The sum of this gap and the recent ones before it.
    pub uncounted_ms: i64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Object {
    pub key: String,
    pub bytes: usize,
}

/// The parts of `FOLDER/NUMBER-SHA256.ENDING`. The folder has its slash.
pub struct Key<'a> {
    pub folder: &'a str,
    pub number: u64,
    pub sha256: &'a str,
    pub bytes_max: usize,
}

#[derive(Default, Serialize, Deserialize)]
pub struct Catalog {
    pub topics: BTreeMap<String, CatalogEntry>,
    pub endings: Vec<Ending>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub peaks: BTreeMap<String, Peak>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub lacks: Lacks,
}

/// The last checkpoint before a topic lost most of its records at once, as by a mistyped retention.
#[derive(PartialEq, Serialize, Deserialize)]
pub struct Peak {
    pub checkpoint: u64,
    pub at_ms: i64,
    pub offsets: i64,
}

/// The ids of topics, by their names. An old broker gives no ids.
pub(crate) type SourceIds = BTreeMap<String, Option<String>>;

/// What the backup could not get, in sentences for the user.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Lacks {
    pub topics: BTreeMap<String, String>,
    /// The new topics that had no records at the complete time, so that no position can run ahead of them.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) young_topics: BTreeSet<String>,
    /// The ids of the topics that the source has listed, and whose backup has not begun.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) expected_topics: SourceIds,
    pub records: Option<String>,
    pub groups: Option<String>,
    /// The groups of which `groups` speaks.
    pub(crate) unread_groups: BTreeSet<String>,
    /// True if the backup was never complete, but knows all groups.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) knows_groups: bool,
    pub(crate) hidden_groups: Option<String>,
    pub schemas: Option<String>,
    pub(crate) newer_schemas: Option<String>,
    pub(crate) newer_acls: Option<String>,
}

#[derive(Clone, Serialize, Deserialize)]
pub struct CatalogEntry {
    pub manifest: Object,
    /// Until a new generation has caught up, the one before it is restored.
    pub previous: Option<Object>,
}

/// The last checkpoint of a generation that has records which the cluster has lost.
#[derive(Clone, Serialize, Deserialize)]
pub struct Ending {
    pub topic: String,
    pub folder: String,
    pub checkpoint: u64,
    pub at_ms: i64,
    pub reason: String,
    /// The topic's id, if the cluster has lost nothing and the topic is only no longer chosen.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) unchosen_id: Option<String>,
    /// How the source's history differs from this generation's, if that has ended it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) divergence: Option<String>,
    /// True if the whole cluster has vanished with it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) is_last_copy: bool,
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Manifest {
    pub topic: String,
    pub id: Option<String>,
    /// Each generation has its own.
    pub folder: String,
    pub begun_ms: i64,
    pub replicas: i16,
    /// The `min.insync.replicas` that was in force, even if it was the brokers' default.
    #[serde(default, skip_serializing_if = "is_default")]
    pub min_isr: Option<i64>,
    pub configs: Values,
    pub partitions: Vec<Partition>,
    pub groups: BTreeMap<String, GroupEntry>,
    /// The bytes of all batches that it has taken, and of those that it had when it was first complete.
    pub bytes: u64,
    pub first_bytes: Option<u64>,
    /// What a restore must tell the user.
    pub warning: Option<String>,
    pub pieces: Vec<Piece>,
}

#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub struct Partition {
    pub start: i64,
    pub end: i64,
    /// False until it has once reached an end of its source.
    pub has_caught_up: bool,
    /// The records for which compaction had removed earlier ones may lie up to here.
    pub needed_end: i64,
    pub last_batch: Option<LastBatch>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct GroupEntry {
    pub is_share_group: bool,
    /// Each offset has its metadata.
    pub positions: BTreeMap<i32, (i64, String)>,
}

/// At level 0 its object has records. At any other it is a list of pieces of the level below.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Piece {
    pub object: Object,
    pub level: u8,
    /// In the order of their partitions.
    pub spans: Vec<Span>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Span {
    pub partition: usize,
    pub start: i64,
    pub end: i64,
    pub bytes: u64,
}

/// The label and the checkpoints lie in this, because no key has their hash.
#[derive(Deserialize)]
struct Envelope<'a> {
    sha256: &'a str,
    #[serde(borrow)]
    content: &'a RawValue,
}

#[derive(Deserialize)]
struct Version {
    version: u32,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

pub fn sha256(bytes: &[u8]) -> String {
    let hash = digest(&SHA256, bytes);
    let digits = hash.as_ref().iter().flat_map(|byte| [byte >> 4, byte & 15]);
    digits
        .filter_map(|digit| char::from_digit(digit.into(), 16))
        .collect()
}

pub fn damaged(key: &str, why: impl std::fmt::Display) -> CopyError {
    StoreError::Damaged(format!("the object {key:.200} is damaged: {why}")).into()
}

pub fn decode<T: DeserializeOwned>(key: &str, bytes: &[u8]) -> CopyResult<T> {
    serde_json::from_slice(bytes).map_err(|error| damaged(key, format!("{:.200}", error.to_string())))
}

pub fn encode(document: &impl Serialize) -> CopyResult<String> {
    serde_json::to_string(document).map_err(|error| CopyError::Fatal(error.to_string().into()))
}

pub(crate) fn wrap(document: &impl Serialize) -> CopyResult<String> {
    let content = encode(document)?;
    let hash = sha256(content.as_bytes());
    Ok(format!(
        r#"{{"version":{VERSION},"sha256":"{hash}","content":{content}}}"#
    ))
}

pub fn unwrap<T: DeserializeOwned>(key: &str, bytes: &[u8]) -> CopyResult<T> {
    let Version { version } = decode(key, bytes)?;
    if version != VERSION {
        return Err(CopyError::Fatal(
            format!(
                "The backup's {key} has the format version {version}, and this kavka knows only {VERSION}."
            )
            .into(),
        ));
    }
    match serde_json::from_slice::<Envelope<'_>>(bytes) {
        Ok(it) if it.sha256 == sha256(it.content.get().as_bytes()) => {
            decode(key, it.content.get().as_bytes())
        }
        _ => Err(damaged(key, "its hash is wrong")),
    }
}

fn number_of(text: &str) -> Option<u64> {
    text.parse()
        .ok()
        .filter(|_| text.len() == 12 && !text.starts_with('+'))
}

fn is_hex(text: &str, length: usize) -> bool {
    text.len() == length && text.bytes().all(|it| matches!(it, b'0'..=b'9' | b'a'..=b'f'))
}

pub(crate) fn checkpoint_key(number: u64) -> String {
    format!("{CHECKPOINTS}{number:012}.json")
}

pub(crate) fn checkpoint_number(key: &str) -> Option<u64> {
    number_of(key.strip_prefix(CHECKPOINTS)?.strip_suffix(".json")?)
}

/// It lacks the topic's name, because some file systems do not tell `Orders` from `orders`.
pub(crate) fn generation_folder(random: u64) -> String {
    format!("{TOPICS}{random:016x}/")
}

impl<'a> Key<'a> {
    /// Only a key that passes is ever read or deleted, so none leads out of the backup.
    pub fn parse(key: &'a str) -> Option<Self> {
        let (folder, name) = key.split_at(key.rfind('/')? + 1);
        let (number, rest) = name.split_once('-')?;
        let (sha256, bytes_max) = match rest.split_once('.')? {
            (hash, "json") => (hash, DOCUMENT_BYTES_MAX),
            (hash, "records") => (hash, RECORDS_BYTES_MAX),
            _ => return None,
        };
        let is_own = folder == CLUSTER || is_hex(folder.strip_prefix(TOPICS)?.strip_suffix('/')?, 16);
        (is_own && is_hex(sha256, 64)).then_some(Self {
            folder,
            number: number_of(number)?,
            sha256,
            bytes_max,
        })
    }
}

impl Object {
    pub fn parts(&self) -> CopyResult<Key<'_>> {
        match Key::parse(&self.key) {
            Some(key) if self.bytes <= key.bytes_max => Ok(key),
            Some(key) => Err(damaged(
                &self.key,
                format!("it is above the limit of {} MiB", key.bytes_max >> 20),
            )),
            None => Err(damaged(&self.key, "no backup has such a key")),
        }
    }
}

impl Catalog {
    fn manifest_bytes(&self) -> usize {
        let manifests = self.topics.values().flat_map(CatalogEntry::manifests);
        manifests.map(|it| it.bytes).fold(0, usize::saturating_add)
    }

    pub(crate) fn check_size(&self) -> CopyResult {
        if self.manifest_bytes() > MANIFESTS_BYTES_MAX {
            refuse!(
                "The manifests of these topics have more than {} MiB, which is too much for one process.",
                MANIFESTS_BYTES_MAX >> 20
            );
        }
        Ok(())
    }

    /// Fails above three quarters of a limit. The text has no present size, so that it is printed only once.
    pub(crate) fn check_headroom(&self) -> CopyResult {
        let is_near = |bytes: usize, limit: usize| bytes > limit / 4 * 3;
        let mut topics = self.topics.iter();
        if let Some((name, _)) = topics.find(|(_, it)| is_near(it.manifest.bytes, DOCUMENT_BYTES_MAX)) {
            refuse!(
                "The manifest of {name} is nearing {} MiB, at which the backup ends. Back up fewer of its \
                 groups.",
                DOCUMENT_BYTES_MAX >> 20
            );
        }
        if is_near(self.manifest_bytes(), MANIFESTS_BYTES_MAX) {
            refuse!(
                "The manifests are nearing {} MiB in all, at which the backup ends. Split the topics among \
                 several backups.",
                MANIFESTS_BYTES_MAX >> 20
            );
        }
        Ok(())
    }
}

impl CatalogEntry {
    pub(crate) fn restorable(&self) -> &Object {
        self.previous.as_ref().unwrap_or(&self.manifest)
    }

    pub(crate) fn manifests(&self) -> impl Iterator<Item = &Object> {
        self.previous.iter().chain([&self.manifest])
    }
}

fn is_range(start: i64, end: i64) -> bool {
    0 <= start && start <= end && end < OFFSET_MAX
}

impl Manifest {
    /// Other code relies on this, and takes the index of a span or a position without a check.
    pub fn is_sound(&self) -> bool {
        let mut indexes = self.groups.values().flat_map(|it| it.positions.keys());
        !self.partitions.is_empty()
            && self.partitions.iter().all(|it| is_range(it.start, it.end))
            && self.pieces.iter().all(|piece| self.may_have(piece))
            && indexes.all(|index| (*index as usize) < self.partitions.len())
    }

    pub fn may_have(&self, piece: &Piece) -> bool {
        let fits = |span: &Span| {
            is_range(span.start, span.end)
                && self
                    .partitions
                    .get(span.partition)
                    .is_some_and(|it| span.end <= it.end)
        };
        piece.level <= LEVEL_MAX
            && piece.object.parts().is_ok_and(|key| key.folder == self.folder)
            && piece
                .spans
                .is_sorted_by(|one, next| one.partition < next.partition)
            && piece.spans.iter().all(fits)
    }

    pub fn has_caught_up(&self) -> bool {
        self.partitions.iter().all(|it| it.has_caught_up)
    }

    pub fn offset_count(&self) -> i64 {
        self.partitions
            .iter()
            .map(|it| it.end - it.start)
            .fold(0, i64::saturating_add)
    }

    pub fn starts(&self) -> Vec<i64> {
        self.partitions.iter().map(|it| it.start).collect()
    }

    /// The bytes of each partition that has any. Some may lie below its log start.
    pub fn sizes(&self) -> impl Iterator<Item = u64> {
        let spans = self.pieces.iter().flat_map(|it| &it.spans);
        joined(spans.filter(|it| it.end > self.partitions[it.partition].start))
            .into_iter()
            .map(|it| it.bytes)
    }

    /// The positions on a restored topic of this `name`. Each lies within its log.
    pub(crate) fn positions(&self, name: &str) -> impl Iterator<Item = (Group, GroupPositions)> {
        self.groups.iter().map(move |(id, entry)| {
            let positions = entry.positions.iter().map(|(index, (offset, metadata))| {
                let Partition { start, end, .. } = self.partitions[*index as usize];
                (
                    TopicPartition::new(name, *index),
                    ((*offset).clamp(start, end), metadata.clone()),
                )
            });
            (
                Group {
                    id: id.clone(),
                    is_share_group: entry.is_share_group,
                },
                positions.collect(),
            )
        })
    }
}

impl Piece {
    /// The spans that reach beyond `offsets`, which has one for each partition.
    pub fn beyond<'a>(&'a self, offsets: &'a [i64]) -> impl Iterator<Item = Span> {
        self.spans
            .iter()
            .copied()
            .filter(|span| span.end > offsets[span.partition])
    }
}

/// Makes one span for each partition.
pub fn joined<'a>(spans: impl IntoIterator<Item = &'a Span>) -> Vec<Span> {
    let mut all = BTreeMap::<usize, Span>::new();
    for span in spans {
        let sum = all.entry(span.partition).or_insert(Span { bytes: 0, ..*span });
        (sum.end, sum.bytes) = (sum.end.max(span.end), sum.bytes.saturating_add(span.bytes));
    }
    all.into_values().collect()
}

#[cfg(test)]
mod format_test {
    use super::*;

    #[test]
    fn warning_comes_before_each_limit_of_the_manifests() {
        let warning = |topics: usize, mebibytes: usize| {
            let manifest = Object {
                key: String::new(),
                bytes: mebibytes << 20,
            };
            let (entry, mut catalog) = (
                CatalogEntry {
                    manifest,
                    previous: None,
                },
                Catalog::default(),
            );
            catalog
                .topics
                .extend((0..topics).map(|index| (format!("t{index}"), entry.clone())));
            catalog.check_size().unwrap();
            catalog.check_headroom().err().map(|error| error.to_string())
        };
        assert_eq!(warning(8, 48), None);
        assert!(warning(1, 49).unwrap().contains("t0 is nearing 64 MiB"));
        assert!(warning(385, 1).unwrap().contains("nearing 512 MiB"));
    }
}
