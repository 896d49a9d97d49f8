//! The settings of self-healing, and what the broker that does it reports. Pure.

use serde::{Deserialize, Serialize};

use super::node_report::Partition;

pub const SELF_HEALING: &str = "kavka.self.healing";
/// The cluster-wide config that lists the moves and throttles of self-healing. Its value is a revision, a
/// space and JSON.
pub const JOURNAL: &str = "kavka.self.healing.journal";
pub const HEALER_CLIENT_ID: &str = "kavka-self-healing";
/// The broker of the task that is about the whole cluster.
pub const NO_BROKER: i32 = -1;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum HealingMode {
    On,
    /// It only says what it would do.
    DryRun,
    #[default]
    #[serde(other)]
    Off,
}

impl HealingMode {
    /// `text` is a value of [`SELF_HEALING`].
    pub fn of(text: &str) -> Self {
        let mut modes = [Self::On, Self::DryRun].into_iter();
        modes.find(|it| it.name() == text).unwrap_or_default()
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::On => "on",
            Self::DryRun => "dry-run",
            Self::Off => "off",
        }
    }
}

/// All but `mode` is empty unless the broker `is_elected`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct HealingReport {
    pub mode: HealingMode,
    pub is_elected: bool,
    pub tasks: Vec<HealingTask>,
    /// It stands apart, because the tools of 0.4.0 cannot read a report with an unknown purpose in `tasks`.
    pub task_of_racks: Option<HealingTask>,
    /// The aim of the last task whose moves have ended, and when they did.
    pub last_ended: Option<(String, i64)>,
    /// The partitions that it is moving. After it was switched off, these are the moves that must go on.
    pub moving: Vec<Partition>,
    /// Its throttle, while it moves anything.
    pub bytes_per_second: Option<u64>,
    /// A lower rate that is stored for one broker, with that broker.
    pub lower_rate: Option<(u64, i32)>,
    /// Why its rounds fail, if they have done so for a while.
    pub failure: Option<String>,
}

/// Something that self-healing does, or would like to do.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct HealingTask {
    pub purpose: HealingPurpose,
    pub broker: i32,
    pub stage: HealingStage,
    #[serde(default)]
    pub unmovable: Option<Unmovable>,
}

/// The partitions that the plan of a task cannot move.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Unmovable {
    pub partitions: usize,
    /// One or more sentences about the first of them.
    pub reason: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HealingPurpose {
    RebuildBroker,
    RebuildDisk,
    RelieveDisk,
    /// The broker is nearly empty, or one of its disks is.
    Fill,
    SpreadOverRacks,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HealingStage {
    /// It begins at this time of the broker's clock, unless the need ends before.
    Due { at_ms: i64 },
    /// `reason` is one or more sentences.
    Waiting { reason: String },
    /// This much is left to move.
    Running { partitions: usize, bytes: u64 },
    /// This much would be moved now, if the mode were `On`.
    Proposed { partitions: usize, bytes: u64 },
}

impl HealingReport {
    pub fn all_tasks(&self) -> impl Iterator<Item = &HealingTask> {
        self.tasks.iter().chain(&self.task_of_racks)
    }
}

impl std::fmt::Display for Unmovable {
    fn fmt(&self, to: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.partitions {
            1 => to.write_str(&self.reason),
            count => write!(to, "{count} partitions cannot move. {}", self.reason),
        }
    }
}

impl HealingTask {
    pub fn broker(&self) -> Option<i32> {
        (self.broker != NO_BROKER).then_some(self.broker)
    }

    /// Completes the sentence "Self-healing will ...".
    pub fn aim(&self) -> String {
        let broker = self.broker;
        match self.purpose {
            HealingPurpose::RebuildBroker => format!("rebuild the replicas of broker {broker}"),
            HealingPurpose::RebuildDisk => {
                format!("rebuild the replicas of the failed disk of broker {broker}")
            }
            HealingPurpose::RelieveDisk => format!("relieve the nearly full disk of broker {broker}"),
            HealingPurpose::Fill => format!("fill broker {broker} and its disks"),
            HealingPurpose::SpreadOverRacks => "spread partitions over more racks".to_owned(),
        }
    }
}

/// The revision in a value of [`JOURNAL`]. It is 0 before the first write.
pub fn revision_of(journal: Option<&str>) -> u64 {
    let revision = journal.and_then(|text| text.split_once(' ')?.0.parse().ok());
    revision.unwrap_or(0)
}
