//! The state of a cluster's mirrors, backups and restores, and its reader. `copying/store.rs` writes it.
//!
//! It lies in one compacted partition, which no broker reads. A key is the kind of an entry, a slash and its
//! name. A value is JSON, as in `{"version":1,"entry":{...}}`. Topic ids are written as Kafka prints them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::admin::offsets::IsolationLevel;
use crate::consumer::SliceRequest;
use crate::{Cluster, ClusterError, ClusterResult, Topic};
use kavka_concepts::{OwnTopic, TopicPartition};
use kavka_protocol::ErrorCode;
use kavka_protocol::special_timestamps::LATEST;
use kavka_record::reader::DECODED_SIZE_MAX;

pub const STATE_TOPIC: &str = OwnTopic::Mirrors.usual_name();
/// Among a report's failures, this one means that the source does not answer at all.
pub const REACHING_THE_SOURCE: &str = "reaching its source";
/// Among a report's failures, this one names what the copy has lost.
pub const KEEPING_THE_COPY_COMPLETE: &str = "keeping the copy complete";
pub const LOSS_SHOWN_MS: i64 = 86_400_000;
/// The metadata of an offset that a restore has committed in place of the group's last one.
pub const SET_BACK: &str = "SetBackByRestore";
/// A copier reports every five seconds, but cannot while the state's leader moves.
const SILENCE_MS_MAX: i64 = 60_000;
const VERSION: u32 = 1;

pub trait Entry: Serialize {
    const KIND: &'static str;
}

macro_rules! tables {
    ($($(#[$doc:meta])* $table:ident: $entry:ty = $kind:literal,)*) => {
        #[derive(Debug, Clone, Default)]
        pub struct State {
            pub next_offset: i64,
            /// It rises with each change of `topics`.
            pub topics_version: u64,
            $($(#[$doc])* pub $table: BTreeMap<String, $entry>,)*
        }

        $(impl Entry for $entry {
            const KIND: &'static str = $kind;
        })*

        impl State {
            fn set(&mut self, kind: &str, name: &str, value: Option<&[u8]>) -> Result<(), serde_json::Error> {
                match (kind, value) {
                    $(($kind, Some(value)) => drop(self.$table.insert(name.to_owned(), decode(value)?)),
                    ($kind, None) => drop(self.$table.remove(name)),)*
                    // A later kavka may add kinds.
                    _ => {}
                }
                Ok(())
            }
        }
    };
}

tables! {
    /// By the mirror's name.
    mirrors: MirrorEntry = "mirror",
    /// By the mirror's name.
    reports: Report = "report",
    /// By the mirror's name.
    outputs: OutputEntry = "outputs",
    /// By the topic's name.
    topics: TopicEntry = "topic",
    /// By the topic's id in this cluster, a slash and the partition's index.
    partitions: PartitionEntry = "partition",
    /// By the topic's id in this cluster, a slash and the group's id.
    positions: GroupEntry = "positions",
    /// By the topic's id in this cluster.
    retentions: RetentionEntry = "retention",
    /// By the ACL's parts, as a JSON array.
    acls: AclEntry = "acl",
    /// By the subject's name.
    subjects: SubjectEntry = "subject",
    /// By the name of the restored topic.
    restores: RestoreEntry = "restore",
    /// By the SHA-256 of its topics' names.
    lacks: LackEntry = "setback",
    /// By the backup's URL.
    backups: BackupReport = "backup",
}

/// What a backup of this cluster says of itself each minute, after a change, and when it ends.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupReport {
    pub at_ms: i64,
    /// While the backup has never been complete, this is the time of its first report.
    pub first_ms: i64,
    /// The number of the newest checkpoint in the store, or 0. The next two fields are from that.
    pub checkpoint: u64,
    pub complete_ms: Option<i64>,
    pub topics: usize,
    pub max_age_ms: i64,
    /// What keeps `complete_ms` from rising.
    pub holdup: Option<String>,
    /// What keeps failing, such as "writing to the store", and why.
    pub failures: BTreeMap<String, String>,
    pub loss: Option<Loss>,
    /// What the copy lacks or may lack, although nothing has failed.
    #[serde(default)]
    pub notes: Vec<String>,
}

impl BackupReport {
    pub fn age_ms(&self, now_ms: i64) -> i64 {
        let since_ms = self.complete_ms.unwrap_or(self.first_ms);
        now_ms.saturating_sub(since_ms).max(0)
    }

    pub fn is_too_old(&self, now_ms: i64) -> bool {
        self.age_ms(now_ms) > self.max_age_ms
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreEntry {
    /// The backup's URL, and the time of its checkpoint.
    pub backup: String,
    pub at_ms: i64,
    /// The topic's name in the backup.
    pub original: String,
    /// The SHA-256 of the topic's manifest. Only a restore of the same can go on.
    pub manifest: String,
    /// It is missing until the topic is created.
    pub id: Option<String>,
    pub phase: RestorePhase,
    /// It is stored before the first damaged object is skipped.
    #[serde(default)]
    pub has_gaps: bool,
    /// The keys of the lacks that were found in runs with this topic. A later run can only add to them.
    #[serde(rename = "setbacks", default, skip_serializing_if = "BTreeSet::is_empty")]
    pub lacks: BTreeSet<String>,
}

/// A run of a restore has lacked records of these topics of the backup. All its other topics share the entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LackEntry {
    pub topics: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RestorePhase {
    Copying,
    /// The positions are committed, and the mark is being removed.
    Opening,
    Done,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorEntry {
    /// A random number of the copier that has started last. Any other must end.
    pub owner: u64,
    pub source_cluster_id: String,
    /// True if the commands for this mirror need `--reverse`.
    pub is_reversed: bool,
    /// When the newest safe positions were read at the source.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub safe_ms: Option<i64>,
    /// When `reverse` first started, or the user last confirmed a failover. A later promotion may be a drill.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub confirmed_ms: Option<i64>,
}

/// The topics to which groups may have written before their safe positions.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OutputEntry {
    /// By the topic's name, the id of the copy that has got those records, if one has.
    pub copies: BTreeMap<String, Option<String>>,
    /// The topics in `copies` that have no copy yet, and that the source's lists may hide. The copier asks
    /// for them by name.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub expected: BTreeSet<String>,
}

impl OutputEntry {
    /// True if `topic` has such records, and its present copy, which has `copy_id`, has not got them.
    pub fn is_uncovered(&self, topic: &str, copy_id: &Option<String>) -> bool {
        self.copies
            .get(topic)
            .is_some_and(|id| id.is_none() || id != copy_id)
    }
}

/// What a copier says of itself every five seconds.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    pub at_ms: i64,
    /// The offsets that are still to be copied, as far as the copier knows.
    pub lag: i64,
    /// When the positions that were published last were read at the source.
    pub checkpoint_ms: Option<i64>,
    /// The topics that lag or wait. If there are many, these are the worst.
    pub topics: BTreeMap<String, TopicReport>,
    /// What keeps failing, such as "copying the ACLs", and why.
    pub failures: BTreeMap<String, String>,
    /// The chosen topics that could not be begun, and why.
    pub left_out: BTreeMap<String, String>,
    /// How the user gets back what the copy has lost.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub cures: Vec<String>,
    /// What the copy lacks or may lack, although nothing has failed.
    #[serde(default)]
    pub notes: Vec<String>,
    /// How many topics the mirror should have here. If it has fewer, the copier has yet to replace a copy.
    #[serde(default)]
    pub expected_copies: usize,
    /// The copier sets this in its last report when it is told to stop.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_ended: bool,
}

impl Report {
    pub fn is_of_running_copier(&self, now_ms: i64) -> bool {
        !self.has_ended && now_ms.saturating_sub(self.at_ms) < SILENCE_MS_MAX
    }

    pub fn behind_ms(&self) -> i64 {
        self.topics.values().map(|it| it.behind_ms).max().unwrap_or(0)
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicReport {
    pub lag: i64,
    /// The copy has all that the source had this long ago, unless the copier was started since.
    pub behind_ms: i64,
    /// True if `behind_ms` is above half of the time after which the source deletes what the copy needs.
    pub is_near_retention: bool,
    /// Why one of its partitions waits.
    pub obstacle: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicEntry {
    pub mirror: String,
    /// A source before Kafka 2.8 has no ids.
    pub source_id: Option<String>,
    /// It is missing until the topic is created.
    pub id: Option<String>,
    /// The value that replaces the mark at the promotion.
    pub max_message_bytes: String,
    /// How often the direction was reversed. Of two clusters' entries, that with the higher count is newer.
    pub reversals: u32,
    pub phase: Phase,
    /// The latest loss that did not stop the topic.
    pub loss: Option<Loss>,
    /// True if the topic is stopped because the source has deleted it, and the copy had caught up by then.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub had_caught_up: bool,
}

impl TopicEntry {
    pub fn recent_loss(&self, now_ms: i64) -> Option<&Loss> {
        self.loss
            .as_ref()
            .filter(|loss| now_ms.saturating_sub(loss.at_ms) < LOSS_SHOWN_MS)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Loss {
    pub at_ms: i64,
    pub text: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Phase {
    /// The topic was the source of its present source, and is being marked and checked.
    Returning,
    Copying,
    /// With `is_source_gone`, the copy goes on if the source shows that topic again.
    Stopped {
        reason: String,
        is_source_gone: bool,
    },
    /// A promotion has taken the topic from the copier, but can still give it back.
    Sealing,
    /// The positions are final, and the mark is being removed.
    Opening {
        at_ms: i64,
    },
    Promoted {
        at_ms: i64,
    },
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionEntry {
    /// In the order in which they were stored.
    pub epochs: Vec<EpochStart>,
    /// Only compacted topics have these.
    pub source_ends: Vec<SourceEnd>,
    /// The source's leader epoch when the copying began. It is missing if the source or the copier was too
    /// old to tell.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub began_in_epoch: Option<i32>,
    /// The source had deleted the offsets just below this one before they were copied.
    pub skipped_to: i64,
    /// A promotion records this.
    pub copy_end: Option<CopyEnd>,
    /// The log start at the promotion. What the topic deletes after that is no loss.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copy_start: Option<i64>,
    /// Where the oldest transaction begins that a forced promotion has aborted.
    pub aborted_from: Option<i64>,
    /// Where a restore has first skipped a damaged object.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first_gap: Option<i64>,
}

/// What is appended from `offset` on, in `leader_epoch` or later, has had `source_epoch` at the source.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct EpochStart {
    pub source_epoch: i32,
    pub offset: i64,
    pub leader_epoch: i32,
}

/// Of the tombstones and markers from `offset` on that the copy needs, none began to expire before `at_ms`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceEnd {
    pub offset: i64,
    pub at_ms: i64,
    /// If this holds for one leader only, its id and epoch.
    pub leader: Option<(i32, i32)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyEnd {
    pub offset: i64,
    /// The leader epoch in which the last batch was appended.
    pub epoch: i32,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupEntry {
    pub is_share_group: bool,
    pub partitions: BTreeMap<i32, Position>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    /// It is stored before it is committed, and is missing until the first checkpoint has closed.
    pub offset: Option<i64>,
    /// The mirror's own commit that `offset` replaces.
    pub previous: Option<i64>,
    /// The last offset, with its metadata, that was published while no topic was stopped.
    pub safe: Option<(i64, String)>,
    /// The group's last position, as a promotion has taken it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last: Option<(i64, String)>,
    /// Where the promotions have wanted the group to begin. It is below `last` while a topic is uncovered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub goal: Option<i64>,
    /// True once a promotion has seen that the group has its goal, or has started.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_settled: bool,
    /// This repeats `last` while the group lacks it. 0.4.0 reads it, and a state that 0.3.0 or 0.2.0 has
    /// stored has it in place of `last`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub owed: Option<(i64, String)>,
    /// Only 0.3.0 sets this, in place of a goal that lies below what the group has.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_ahead: bool,
}

impl Position {
    pub fn is_due(&self) -> bool {
        self.owed.is_some() && !self.is_settled
    }
}

/// The configs by which the source deletes, as they were last read. The copy gets them at its promotion.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetentionEntry {
    pub configs: BTreeMap<String, String>,
    /// The limits that a forced promotion leaves off, because they could delete records at once.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub withheld: BTreeMap<String, String>,
    /// True once the copy was found to be compacted although its source no longer was.
    #[serde(default)]
    pub had_stale_policy: bool,
}

/// An ACL that a mirror has made, and may delete.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AclEntry {
    /// Those that need it.
    pub mirrors: Vec<String>,
}

/// A subject of the schema registry that a mirror may have put into the mode IMPORT.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SubjectEntry {
    /// It is empty if a restore has done that.
    pub mirror: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restore: Option<SubjectRestore>,
}

/// What follows the import of a subject's versions. By then, the registry no longer shows what it had before.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SubjectRestore {
    pub sets_config: bool,
    pub to_delete: Vec<u32>,
}

#[derive(Serialize, Deserialize)]
struct Versioned<T> {
    version: u32,
    entry: T,
}

fn decode<T: DeserializeOwned>(value: &[u8]) -> Result<T, serde_json::Error> {
    match serde_json::from_slice::<Versioned<&RawValue>>(value)? {
        Versioned {
            version: VERSION,
            entry,
        } => serde_json::from_str(entry.get()),
        Versioned { version, .. } => Err(serde::de::Error::custom(format!(
            "its version {version} needs a newer kavka"
        ))),
    }
}

/// One record of the state.
#[derive(Debug, Clone)]
pub struct Change {
    pub key: String,
    pub value: Option<String>,
}

impl Change {
    pub fn put<E: Entry>(name: &str, entry: &E) -> Self {
        let value = serde_json::json!(Versioned {
            version: VERSION,
            entry
        });
        Self {
            value: Some(value.to_string()),
            ..Self::remove::<E>(name)
        }
    }

    pub fn remove<E: Entry>(name: &str) -> Self {
        Self {
            key: format!("{}/{name}", E::KIND),
            value: None,
        }
    }
}

/// The entries of one topic in `partitions` or `positions`, each with what follows the slash in its name.
pub fn of_topic<'a, T>(
    table: &'a BTreeMap<String, T>,
    id: &str,
) -> impl Iterator<Item = (&'a str, &'a T)> + use<'a, T> {
    let prefix = format!("{id}/");
    let entries = table.range(prefix.clone()..);
    entries.map_while(move |(name, entry)| Some((name.strip_prefix(&prefix)?, entry)))
}

impl State {
    /// The state is empty if its topic does not exist.
    pub async fn read(cluster: &Cluster) -> ClusterResult<Self> {
        let mut state = Self::default();
        read_changes(cluster, 0, &mut |offset, key, value| {
            state.apply(offset, key, value)
        })
        .await?;
        Ok(state)
    }

    /// It ignores a record that it has had before.
    pub fn apply(&mut self, offset: i64, key: &[u8], value: Option<&[u8]>) -> ClusterResult<()> {
        if offset < self.next_offset {
            return Ok(());
        }
        let key = String::from_utf8_lossy(key);
        let (kind, name) = key.split_once('/').unwrap_or_default();
        self.set(kind, name, value).map_err(|error| {
            ClusterError::Invalid(format!(
                "The record at offset {offset} of {STATE_TOPIC} cannot be read: {error}"
            ))
        })?;
        self.topics_version += u64::from(kind == TopicEntry::KIND);
        self.next_offset = offset.saturating_add(1);
        Ok(())
    }

    pub fn partition(&self, name: &TopicPartition) -> Option<&PartitionEntry> {
        let id = self.topics.get(&*name.topic)?.id.as_ref()?;
        self.partitions.get(&format!("{id}/{}", name.partition))
    }

    /// The end that a promotion has recorded, or 0.
    pub fn copy_end(&self, name: &TopicPartition) -> i64 {
        let end = self.partition(name).and_then(|it| it.copy_end);
        end.map_or(0, |it| it.offset)
    }

    pub fn topics_of<'a>(&'a self, mirror: &'a str) -> impl Iterator<Item = (&'a String, &'a TopicEntry)> {
        self.topics
            .iter()
            .filter(move |(_, topic)| topic.mirror == mirror)
    }
}

/// Hands the offset, key and value of each record from `offset` on to `apply`. Returns the topic and the end
/// of its log, unless it does not exist.
pub async fn read_changes(
    cluster: &Cluster,
    mut offset: i64,
    apply: &mut impl FnMut(i64, &[u8], Option<&[u8]>) -> ClusterResult<()>,
) -> ClusterResult<Option<(Topic, i64)>> {
    let (partition, level) = (
        TopicPartition::new(STATE_TOPIC, 0),
        IsolationLevel::ReadUncommitted,
    );
    let metadata = cluster.metadata(Some(&[STATE_TOPIC])).await?;
    let topic = match metadata.topic(STATE_TOPIC) {
        Err(error) if error.code() == ErrorCode::UnknownTopicOrPartition => return Ok(None),
        topic => topic?,
    };
    let leader = metadata
        .partition(&partition)?
        .leader
        .ok_or(ErrorCode::LeaderNotAvailable)?;
    let mut ends = cluster.list_offsets([partition.clone()], LATEST, level).await?;
    let end = ends.remove(&partition).ok_or(ErrorCode::LeaderNotAvailable)??;
    let mut retry = cluster.retry();
    while offset < end {
        let wanted = SliceRequest {
            partition: partition.clone(),
            topic_id: topic.id,
            leader,
            offset,
            bytes_max: 4 << 20,
            isolation_level: level,
        };
        let slice = cluster.await_slice(&wanted, -1, Duration::ZERO).await?;
        let mut applied = Ok(());
        let reading = slice.read(partition.clone(), offset..end, DECODED_SIZE_MAX, |record| {
            if applied.is_ok() {
                applied = apply(
                    record.offset,
                    record.fields.key.unwrap_or_default(),
                    record.fields.value,
                );
            }
        })?;
        applied?;
        if let Some((_, error)) = reading.unread.first() {
            return Err(ClusterError::Invalid(format!(
                "{STATE_TOPIC} is damaged: {error}"
            )));
        }
        if reading.reached <= offset {
            retry.pause(&ErrorCode::OffsetNotAvailable.into()).await?;
        }
        offset = offset.max(reading.reached);
    }
    Ok(Some((topic.clone(), end)))
}
