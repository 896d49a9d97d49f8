//! One thing that is wrong with a cluster: what it is, since when, what it does to clients, and what helps.
//! Pure.

use serde::Serialize;

use super::wording::one_line;
use kavka_shell::units::duration;

/// The fields are keys of the JSON of `kavka status`.
#[derive(Debug, Serialize)]
pub struct Finding {
    pub(super) kind: Kind,
    pub level: Level,
    pub title: String,
    pub(super) since_ms_ago: Option<i64>,
    /// What it does to clients.
    pub(super) effect: String,
    /// Each step is one way out, and the best comes first. Those that lose records come last.
    pub advice: Vec<Step>,
}

#[derive(Debug, Serialize)]
pub struct Step {
    pub text: String,
    pub commands: Vec<String>,
    /// True if the step gives up records, or may. Its text then says which.
    pub loses_records: bool,
}

/// The worst comes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Level {
    /// A node, a replica, a fresh backup or records are missing, or clients fail or are blocked now.
    Trouble,
    /// A request has failed, so there may be trouble.
    Unread,
    Advice,
    /// This cluster cannot tell some of its troubles.
    Unseen,
    /// Normal work that explains what the tables show.
    Note,
}

/// Findings are shown in this order, in which a cause stands before what may follow from it. For example, a
/// store that fails lets a disk fill up, and a full disk takes replicas out of the ISR.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Kind {
    OtherCluster,
    CertificateExpired,
    MetadataDiskFull,
    NoQuorum,
    WrongAddress,
    ListenerMissing,
    BrokerDown,
    BrokerFenced,
    BrokerSilent,
    VoterSilent,
    LinkCut,
    ClockOutvoted,
    StoreFails,
    LostObject,
    StoreLags,
    DiskFailed,
    DiskFull,
    DiskStalled,
    DamagedRange,
    AwaitsReplicas,
    Offline,
    UnderMinIsr,
    UnderReplicated,
    InternalTopicMissing,
    SecurityClassIgnored,
    MirrorSilent,
    MirrorTopicStopped,
    MarkMissing,
    MirrorIncomplete,
    PromotionUnfinished,
    HangingTransaction,
    OldTransaction,
    BackupTooOld,
    DeadLettersWait,
    UnknownTrouble,
    Unread,
    InternalTopicDeleted,
    LogShortened,
    MisdatedRecords,
    ClockJumped,
    ClockUnconfirmed,
    ClocksDiffer,
    MirrorFails,
    MirrorTopicWaits,
    MirrorTopicLeftOut,
    MirrorNearRetention,
    MirrorLoss,
    BackupFails,
    RestoreUnfinished,
    MarkWithoutOwner,
    SelfHealingFails,
    SelfHealingDiffers,
    SlowBroker,
    SlowLink,
    ProducersGrow,
    ConnectionsGrow,
    SchemasUnavailable,
    UnfitRecords,
    RefusedNode,
    FailedConnections,
    RefusedRequests,
    ThrottledClient,
    Complaint,
    BootstrapDiffers,
    NotCompacted,
    DiskFilling,
    DiskNearlyFull,
    CertificateExpires,
    QuorumFragile,
    InternalTopicUnderprotected,
    OneReplica,
    TwoReplicas,
    TooFewRacks,
    ProtectionNotEnforced,
    SchemaChecksNotEnforced,
    SchemaCheckWithoutTopic,
    RulesNotEnforced,
    TopicBreaksRule,
    MinIsrAboveReplicas,
    TopicNeverRead,
    TopicNeverWritten,
    StreamsGroupUnready,
    GroupWithoutPartitions,
    GroupIdShared,
    GroupWithoutCommits,
    GroupStandsStill,
    StuckPartition,
    HotPartition,
    GroupTooSlow,
    GroupNearRetention,
    GroupRebalances,
    DeadLetterTopicUnfit,
    ShareGivesUp,
    OffsetOutsideLog,
    Maintenance,
    SelfHealing,
    StuckMove,
    Throttle,
    StaleCordon,
    Cordon,
    Setting,
    LopsidedReplicas,
    LopsidedDisks,
    LopsidedLeaders,
    Moving,
    DurableAcksOff,
    BackupLoss,
    MirrorNote,
    BackupNote,
    Unseen,
}

impl Level {
    pub fn label(self) -> &'static str {
        match self {
            Self::Trouble => "Trouble",
            Self::Unread => "Unread",
            Self::Advice => "Advice",
            Self::Unseen => "Unseen",
            Self::Note => "Note",
        }
    }
}

impl Finding {
    /// All texts may quote a node, so each is kept to one line. A line of its own could pass for a command.
    pub(super) fn new(kind: Kind, level: Level, title: impl AsRef<str>, effect: impl AsRef<str>) -> Self {
        Self {
            kind,
            level,
            title: one_line(title.as_ref()),
            since_ms_ago: None,
            effect: one_line(effect.as_ref()),
            advice: Vec::new(),
        }
    }

    pub(super) fn since(mut self, age_ms: Option<i64>) -> Self {
        self.since_ms_ago = age_ms.filter(|age_ms| *age_ms >= 0);
        self
    }

    pub(super) fn step(self, text: impl AsRef<str>) -> Self {
        self.with_step(text.as_ref(), false)
    }

    /// `text` must name what is lost. Where that cannot be known, it says what may be.
    pub(super) fn losing_step(self, text: impl AsRef<str>) -> Self {
        self.with_step(text.as_ref(), true)
    }

    fn with_step(mut self, text: &str, loses_records: bool) -> Self {
        self.advice.push(Step {
            text: one_line(text),
            commands: Vec::new(),
            loses_records,
        });
        self
    }

    /// Adds to the last step a command for the user to run.
    pub(super) fn command(mut self, command: String) -> Self {
        if let Some(step) = self.advice.last_mut() {
            step.commands.push(command);
        }
        self
    }

    pub fn is_about_disk_space(&self) -> bool {
        matches!(self.kind, Kind::DiskFull | Kind::DiskNearlyFull)
    }

    /// Since when it is so, and what it does to clients.
    pub fn explanation(&self) -> String {
        match self.since_ms_ago {
            Some(age_ms) => format!("It began {} ago. {}", duration(age_ms), self.effect),
            None => self.effect.clone(),
        }
    }
}
