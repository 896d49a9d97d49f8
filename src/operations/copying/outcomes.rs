//! The things that a command can tell and that other code must tell apart, and their wording. Pure.
//!
//! Any other sentence is a plain string where it arises. The state, the objects of a backup and the errors of
//! a cluster or a store hold only text, so an outcome that passes through them is known by its `Display`.

use std::cmp::Ordering;
use std::fmt::{self, Display};
use std::ops::{Deref, Range};

use crate::CopyError;
use crate::positions::Group;
use crate::positions::plan::{Risk, Unreached, Unset};
use kavka_cluster_client::mirror_state::STATE_TOPIC;
use kavka_concepts::TopicPartition;
use kavka_shell::time::iso;
use kavka_shell::units::counted;

pub const WRITING_TO_THE_STORE: &str = "writing to the store";

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Outcome {
    // These concern a whole process.
    #[error("The {owner} fails in {job}, and keeps trying.")]
    JobFails { owner: &'static str, job: String },
    #[error("Another process has taken over the mirror {mirror}, so this one ends.")]
    TakenOver { mirror: String },
    #[error("Another process writes to {url}. So this one ends.")]
    OtherWriter { url: String },
    #[error("Another process writes to {url}, or the store has lost the last checkpoint. So this one ends.")]
    CheckpointRefused { url: String },
    #[error("{} has lost records. Start the command again.", STATE_TOPIC)]
    StateLost,
    #[error("The source's {} has lost records.", STATE_TOPIC)]
    UpstreamStateLost,
    #[error("The copy is not complete. If you can do without what it lacks, add --accept-loss.")]
    Incomplete,

    // These end the copy of a topic.
    #[error("The topic was deleted at the source, or the mirror may no longer see it.")]
    DeletedOrHidden,
    #[error("{topic} was deleted.")]
    Deleted { topic: String },
    #[error("The source has lost the offsets {first} to {last} of {name}, which were already copied.")]
    SourceLostOffsets {
        name: TopicPartition,
        first: i64,
        last: i64,
    },
    #[error(
        "The source lacks the record at offset {offset} of {name}. It has lost records, or the topic was \
         recreated{}.",
        if *.is_writable { ", or somebody has written to the copy while its mark was off" } else { "" }
    )]
    SourceLacksRecord {
        name: TopicPartition,
        offset: i64,
        /// The copy is a topic, and no backup.
        is_writable: bool,
    },
    #[error(
        "The source has compacted {name} from offset {offset} on, and may have dropped a tombstone or a marker \
         that the copy needs. The mirror was behind for half of delete.retention.ms={retention_ms}, or the \
         leader changed during the first copy."
    )]
    CompactedBeforeCopy {
        name: TopicPartition,
        offset: i64,
        retention_ms: i64,
    },
    #[error("Compaction may have dropped a tombstone or a marker of {topic} that the backup needs.")]
    CompactedBeforeBackup { topic: String },
    #[error(
        "The source has deleted all that was copied of {name}, and has had an election. Open transactions may \
         have ended there without a marker."
    )]
    AllCopiedIsDeleted { name: TopicPartition },
    #[error(
        "The source has deleted offsets of {name} before they were copied, and transactions may have ended there."
    )]
    MarkersMayBeDeleted { name: TopicPartition },

    // These keep a topic from being taken back in a reversal.
    #[error("{name} lacks the end of a transaction that it had here before the reversal.")]
    MarkerLostSinceReversal { name: TopicPartition },
    #[error("{name} ends at offset {end} here, but the other cluster was promoted at offset {recorded}.")]
    EndsElsewhere {
        name: TopicPartition,
        end: i64,
        recorded: i64,
    },
    #[error("{topic} has taken records here since the other cluster was promoted.")]
    WrittenSincePromotion { topic: String },
    #[error("A transaction is open in {name} here, which the other cluster has aborted.")]
    AbortedByOtherCluster { name: TopicPartition },
    #[error("The other cluster has lost records of {name} that were copied from here.")]
    OtherClusterLost { name: TopicPartition },
    #[error("{name} has other records here than those that were copied from it.")]
    OtherRecordsHere { name: TopicPartition },

    // `verify`, `promote` and `recopy` tell these.
    #[error("{name}: the source has other records or none at {offsets}.")]
    CopyDiffers { name: TopicPartition, offsets: String },
    #[error("{name}: the destination lacks {offsets}.")]
    CopyLacks { name: TopicPartition, offsets: String },
    #[error("{topic} is promoted.")]
    Promoted { topic: String },
    #[error(
        "The copy of {name} does not end where the source does, or has a transaction open, which --force would \
         abort."
    )]
    EndsDiffer { name: TopicPartition },
    #[error("A transaction is still open in {name}. If it stays open, `kavka status` says how to end it.")]
    StillOpen { name: TopicPartition },
    #[error(
        "The topics are promoted, but the source has records that were NOT copied. If they are new, find their \
         producer."
    )]
    LateRecords,
    #[error(
        "None of these topics is stopped. One that is promoted or lacks records is copied again only if \
         --topics has its exact name."
    )]
    NothingToRecopy,
    #[error(
        "The source has no {topic} that this mirror would copy, so this may be the only copy. Promote it with \
         --force, or delete it with `kavka topics`."
    )]
    OnlyCopy { topic: String },
    #[error("Another process has changed {topic} meanwhile, so it was not deleted.")]
    ChangedMeanwhile { topic: String },

    // These concern groups.
    #[error(
        "Some groups may be hidden from this user, and their committed offsets are then not copied. Give it \
         Describe on the source's cluster, or choose the groups by their exact names."
    )]
    GroupsMayBeHidden,
    /// It is the subject of the error of a call for that group.
    #[error("the group {id}")]
    GroupFails { id: String },
    #[error("They wait for {name}, which may hold the output of any group.")]
    PositionsWait { name: TopicPartition },
    /// Nothing shows whether a group has processed the records up to its own offset.
    #[error(
        "The group {} has its own offset {own} of {name}, in place of {wanted}. If that is from a trial read, or \
         the group began without a committed offset, it skips the records in between. `kavka {}-groups \
         --reset-offsets` moves it back.",
        .group.id,
        if .group.is_share_group { "share" } else { "consumer" }
    )]
    OwnOffset {
        group: Group,
        name: TopicPartition,
        own: i64,
        wanted: i64,
    },
    #[error("The group {group} keeps its own offset {own} of {name}. The source had {at_source}.")]
    KeepsOwnOffset {
        group: String,
        name: TopicPartition,
        own: i64,
        at_source: i64,
    },
    #[error("These groups get the committed offsets that an earlier run has left out: {groups}.")]
    LateOffsets { groups: String },
    #[error("{}", about_unset(.0))]
    OffsetsNotSet(Unset),
    #[error(
        "Do not start these groups yet, because their offsets could not be set back: {groups}. Remove the cause or \
         add them to groups.exclude, and run this command again."
    )]
    GroupsAhead { groups: String },
    #[error(
        "The offsets of these groups may be ahead of their output, but could not be checked: {groups}. Remove the \
         cause or add them to groups.exclude, and run this command again before they start."
    )]
    GroupsUnchecked { groups: String },
    #[error(
        "Do not start these groups yet, because they may lack committed offsets and skip records: {groups}. Remove \
         the cause or add them to groups.exclude, and run this command again."
    )]
    GroupsUnplaced { groups: String },
    #[error(
        "The copy of {topics} is missing or had not caught up, so it may lack the output of any group. The groups \
         therefore begin at the log's start, and process records again. To give them their last committed offsets \
         instead, name it in topics.exclude, and run this command again before they start."
    )]
    SetBackForCopies { topics: String },
    #[error(
        "The restore lacks records of {topics}, which may be the output of a group. So the groups on the other \
         topics begin {}, and process records again. To give them their last committed offsets, run the restore \
         again before they start, with the cause repaired or with --accept-loss.",
        .at_ms.map_or("at the log start".to_owned(), |ms| format!("where they were at {}", iso(ms)))
    )]
    SetBackForRecords { topics: String, at_ms: Option<i64> },
    #[error(
        "An earlier run lacked records of {topics}, which may be the output of a group. So the groups that get \
         their first offsets now begin at the log start. To give them their last committed offsets, run the \
         restore again before they start, with the cause repaired and those topics chosen, or with --accept-loss."
    )]
    SetBackForEarlierRun { topics: String },
    #[error(
        "With --accept-loss, the groups get their last committed offsets, although the restore may lack their \
         output in {topics}."
    )]
    LackAccepted { topics: String },
    #[error(
        "The groups on {exposed} were not set back, although the restore lacks records of {topics}. If those are a \
         group's output, reset its offsets before it starts."
    )]
    NotSetBack { exposed: String, topics: String },

    // A backup and a restore tell these.
    #[error(
        "Until their restore ends, these topics are not backed up, and the checkpoint that they are restored \
         from does not expire: {topics}."
    )]
    AwaitsRestores { topics: String },
    #[error(
        "The cluster has lost all its topics, or records of them all, so this backup may have the only copy. Its \
         checkpoints stay until those topics are restored."
    )]
    ClusterLost,
    #[error("The backup has {}.", counted(*.count, "fault"))]
    Faults { count: usize },
    /// It follows the error of an object.
    #[error("It held the offsets {}.", listed(.spans))]
    DamagedOffsets {
        spans: Vec<(TopicPartition, Range<i64>)>,
    },
    /// It follows the error of a manifest.
    #[error("It leads to all offsets of {topic}.")]
    DamagedTopic { topic: String },
    #[error(
        "The skipped offsets of {name} are too few to abort its open transactions. Restore an earlier checkpoint."
    )]
    TooFewToAbort { name: TopicPartition },
    #[error(
        "{name} has lost the restored offsets {first} to {last}. Delete the topic and run the restore again, or \
         add --accept-loss."
    )]
    RestoredOffsetsLost {
        name: TopicPartition,
        first: i64,
        last: i64,
    },
    #[error(
        "The newest checkpoint, {}, lacks records that {topic} once had. Choose a checkpoint with --at, or take \
         this one with --accept-loss.",
        iso(*.at_ms)
    )]
    NewestLacksRecords { topic: String, at_ms: i64 },
    #[error("To restore them even so, add --no-acls or --accept-loss, without --acls.")]
    WouldBeMoreOpen,
    #[error("{topic} is half restored from {backup} at {}. Finish that, or delete the topic.", iso(*.at_ms))]
    HalfRestored {
        topic: String,
        backup: String,
        at_ms: i64,
    },
    #[error(
        "A restore never writes into a topic that exists: {topics}. Use --rename OLD=NEW or --exclude-topics. If \
         a client has created a deleted topic again, stop that client, and then delete the new topic."
    )]
    TopicsExist { topics: String },
}

fn listed(spans: &[(TopicPartition, Range<i64>)]) -> String {
    let ranges = spans
        .iter()
        .map(|(name, it)| format!("{} to {} of {name}", it.start, it.end - 1));
    Vec::from_iter(ranges).join(", ")
}

fn about_unset(
    Unset {
        group,
        targets,
        risk,
        cause,
    }: &Unset,
) -> String {
    let error = match cause {
        Unreached::Unreadable(error) => CopyError::Destination(group.error(error)),
        Unreached::Failed(error) => error.clone(),
    };
    let failure = match cause {
        _ if *risk == Risk::Unchecked => {
            return format!("Some committed offsets could not be checked. {error}");
        }
        Unreached::Unreadable(error) => {
            format!(
                "The committed offsets of the group {} cannot be read: {error}",
                group.id
            )
        }
        Unreached::Failed(_) => format!("Some committed offsets could not be set. {error}"),
    };
    let targets = Vec::from_iter(targets.iter().map(|(name, offset)| format!("{offset} in {name}")));
    format!(
        "{failure} It should begin at the offsets {}. Remove the cause, and run this command again before the group \
         starts.",
        targets.join(", ")
    )
}

impl Outcome {
    pub fn own_offset(group: &Group, name: &TopicPartition, own: i64, wanted: i64) -> Self {
        let (group, name) = (group.clone(), name.clone());
        Self::OwnOffset {
            group,
            name,
            own,
            wanted,
        }
    }

    /// True if it fails a command that `--accept-loss` would let go on.
    pub fn asks_to_accept_loss(&self) -> bool {
        matches!(
            self,
            Self::Incomplete | Self::NewestLacksRecords { .. } | Self::WouldBeMoreOpen
        )
    }
}

/// How grave a line is. Its first word shows that.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Level {
    Note,
    Warning,
    AcceptedLoss,
    Problem,
}

impl Level {
    pub fn of(self, message: impl Into<Message>) -> Message {
        let word = match self {
            Self::Note => "Note",
            Self::Warning | Self::AcceptedLoss => "Warning",
            Self::Problem => "Problem",
        };
        let Message { text, outcomes, .. } = message.into();
        Message {
            text: format!("{word}: {text}"),
            outcomes,
            level: Some(self),
        }
    }
}

/// A text for the user, with the outcomes that it tells. Messages are compared by their text alone.
#[derive(Debug, Clone)]
pub struct Message {
    text: String,
    outcomes: Vec<Outcome>,
    level: Option<Level>,
}

impl Message {
    /// `text` has the wording of `outcomes` in it, as when a sentence is put around an error.
    pub fn around(outcomes: &[Outcome], text: String) -> Self {
        Self {
            text,
            outcomes: outcomes.to_vec(),
            level: None,
        }
    }

    /// Puts `next` behind this message.
    pub fn and(mut self, separator: &str, next: impl Into<Self>) -> Self {
        let next = next.into();
        self.text.extend([separator, &next.text]);
        self.outcomes.extend(next.outcomes);
        self
    }

    pub fn outcomes(&self) -> &[Outcome] {
        &self.outcomes
    }

    pub fn level(&self) -> Option<Level> {
        self.level
    }
}

impl From<Outcome> for Message {
    fn from(outcome: Outcome) -> Self {
        Self {
            text: outcome.to_string(),
            outcomes: vec![outcome],
            level: None,
        }
    }
}

impl From<String> for Message {
    fn from(text: String) -> Self {
        Self::around(&[], text)
    }
}

impl From<&String> for Message {
    fn from(text: &String) -> Self {
        text.clone().into()
    }
}

impl From<&str> for Message {
    fn from(text: &str) -> Self {
        text.to_owned().into()
    }
}

impl Deref for Message {
    type Target = str;

    fn deref(&self) -> &str {
        &self.text
    }
}

impl Display for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.text)
    }
}

impl PartialEq for Message {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

impl Eq for Message {}

impl PartialOrd for Message {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Message {
    fn cmp(&self, other: &Self) -> Ordering {
        self.text.cmp(&other.text)
    }
}
