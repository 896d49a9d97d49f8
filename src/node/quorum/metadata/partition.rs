//! The state of one partition in the metadata log.
//!
//! Pure. The partition epoch grows with every change. The leader epoch grows with every change that names a
//! leader, even the same one.

use uuid::Uuid;

use super::image::ReplayError;
use kavka_concepts::metadata_version::MetadataVersion;
use kavka_protocol::records::metadata::{PartitionChangeRecord, PartitionRecord};

pub const NO_LEADER: i32 = -1;
/// In a PartitionChange record: the leader stays.
pub const NO_LEADER_CHANGE: i32 = -2;
/// In a PartitionChange record: the leader recovery state stays.
pub const NO_RECOVERY_STATE_CHANGE: i8 = -1;

/// Special directory ids that name no real directory.
pub mod directory_id {
    use uuid::Uuid;

    pub const MIGRATING: Uuid = Uuid::from_u128(0);
    pub const UNASSIGNED: Uuid = Uuid::from_u128(1);
    pub const LOST: Uuid = Uuid::from_u128(2);

    /// The first hundred ids are Kafka's own.
    pub fn is_reserved(id: Uuid) -> bool {
        id.as_u128() < 100
    }
}

/// Whether the leader was elected from the ISR (KIP-704).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum LeaderRecoveryState {
    #[default]
    Recovered,
    Recovering,
}

impl LeaderRecoveryState {
    pub fn value(self) -> i8 {
        match self {
            Self::Recovered => 0,
            Self::Recovering => 1,
        }
    }

    pub fn from_value(value: i8) -> Option<Self> {
        match value {
            0 => Some(Self::Recovered),
            1 => Some(Self::Recovering),
            _ => None,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct PartitionRegistration {
    pub replicas: Vec<i32>,
    /// Parallel to `replicas`.
    pub directories: Vec<Uuid>,
    pub isr: Vec<i32>,
    pub removing_replicas: Vec<i32>,
    pub adding_replicas: Vec<i32>,
    /// Eligible leader replicas (KIP-966).
    pub elr: Vec<i32>,
    /// Despite its name, this holds the last leader while the partition has none.
    pub last_known_elr: Vec<i32>,
    pub leader: i32,
    pub leader_recovery_state: LeaderRecoveryState,
    pub leader_epoch: i32,
    pub partition_epoch: i32,
}

/// True if the replicas that a reassignment keeps are in sync, as far as its end needs that.
pub fn is_reassignment_due(replicas: &[i32], isr: &[i32], adding: &[i32], removing: &[i32]) -> bool {
    let mut staying = replicas.iter().filter(|id| !removing.contains(id));
    let is_in_sync = |id: &i32| isr.contains(id) && !removing.contains(id);
    let would_be_empty = !removing.is_empty() && !staying.clone().any(is_in_sync);
    // If the replication factor falls, all replicas that stay must be in sync, not only the added ones.
    let shrinks_too_early = adding.len() < removing.len() && !staying.all(is_in_sync);
    // A cancellation removes the replicas that were being added.
    let is_ready = |id: &i32| isr.contains(id) || removing.contains(id);
    !would_be_empty && !shrinks_too_early && adding.iter().all(is_ready)
}

impl PartitionRegistration {
    pub fn has_leader(&self) -> bool {
        self.leader != NO_LEADER
    }

    /// The broker that led last, if the partition has no leader and that is known.
    ///
    /// With the ELR feature, `last_known_elr` holds that broker. Without it, the broker stays in the ISR as
    /// its sole member. The ISR counts first, as `last_known_elr` may be left from a time with the feature.
    pub fn last_leader(&self) -> Option<i32> {
        if self.has_leader() {
            return None;
        }
        let sole_broker = |ids: &[i32]| match ids {
            [id] if *id != NO_LEADER => Some(*id),
            _ => None,
        };
        sole_broker(&self.isr).or_else(|| sole_broker(&self.last_known_elr))
    }

    /// True if the partition has no leader, and no replica is known to have all committed records. The
    /// controller must then compare the replicas' logs to choose one.
    ///
    /// Without the ELR feature, the last leader stays in the ISR. The state `Recovering` then marks that it
    /// may have lost records.
    pub fn needs_comparison(&self) -> bool {
        let is_isr_trusted =
            !self.isr.is_empty() && self.leader_recovery_state == LeaderRecoveryState::Recovered;
        !self.has_leader() && self.elr.is_empty() && !is_isr_trusted
    }

    pub(crate) fn preferred_replica(&self) -> i32 {
        self.replicas.first().copied().unwrap_or(NO_LEADER)
    }

    pub fn has_preferred_leader(&self) -> bool {
        self.leader == self.preferred_replica()
    }

    pub fn is_reassigning(&self) -> bool {
        !self.adding_replicas.is_empty() || !self.removing_replicas.is_empty()
    }

    /// Returns `None` if the broker is not a replica.
    pub fn directory_of(&self, replica: i32) -> Option<Uuid> {
        let index = self.replicas.iter().position(|id| *id == replica)?;
        Some(
            self.directories
                .get(index)
                .copied()
                .unwrap_or(directory_id::MIGRATING),
        )
    }
}

/// Records before KIP-858 have no directories. All of their replicas count as `MIGRATING`.
fn directories_or_migrating(directories: &[Uuid], replicas: usize) -> Result<Vec<Uuid>, &'static str> {
    if directories.is_empty() {
        return Ok(vec![directory_id::MIGRATING; replicas]);
    }
    if directories.len() != replicas {
        return Err("the directories do not match the replicas");
    }
    Ok(directories.to_vec())
}

impl PartitionRegistration {
    pub fn from_record(record: &PartitionRecord) -> Result<Self, ReplayError> {
        let invalid = |reason| ReplayError::InvalidPartition {
            topic_id: record.topic_id,
            partition: record.partition_id,
            reason,
        };
        let replicas = record.replicas.clone();
        Ok(Self {
            directories: directories_or_migrating(&record.directories, replicas.len()).map_err(invalid)?,
            replicas,
            isr: record.isr.clone(),
            removing_replicas: record.removing_replicas.clone(),
            adding_replicas: record.adding_replicas.clone(),
            elr: record.eligible_leader_replicas.clone().unwrap_or_default(),
            last_known_elr: record.last_known_elr.clone().unwrap_or_default(),
            leader: record.leader,
            leader_recovery_state: LeaderRecoveryState::from_value(record.leader_recovery_state)
                .ok_or_else(|| invalid("unknown leader recovery state"))?,
            leader_epoch: record.leader_epoch,
            partition_epoch: record.partition_epoch,
        })
    }

    /// This registration after a PartitionChange record.
    pub fn merge(&self, record: &PartitionChangeRecord) -> Result<Self, ReplayError> {
        let invalid = |reason| ReplayError::InvalidPartition {
            topic_id: record.topic_id,
            partition: record.partition_id,
            reason,
        };
        let new_or_old = |new: &Option<Vec<i32>>, old: &Vec<i32>| new.as_ref().unwrap_or(old).clone();
        let replicas = new_or_old(&record.replicas, &self.replicas);
        let directories = match &record.directories {
            Some(directories) => directories_or_migrating(directories, replicas.len()).map_err(invalid)?,
            None => replicas
                .iter()
                .map(|id| self.directory_of(*id).unwrap_or(directory_id::MIGRATING))
                .collect(),
        };
        let leader_changes = record.leader != NO_LEADER_CHANGE;
        let leader_recovery_state = match record.leader_recovery_state {
            NO_RECOVERY_STATE_CHANGE => self.leader_recovery_state,
            value => LeaderRecoveryState::from_value(value)
                .ok_or_else(|| invalid("unknown leader recovery state"))?,
        };
        Ok(Self {
            directories,
            replicas,
            isr: new_or_old(&record.isr, &self.isr),
            removing_replicas: new_or_old(&record.removing_replicas, &self.removing_replicas),
            adding_replicas: new_or_old(&record.adding_replicas, &self.adding_replicas),
            elr: new_or_old(&record.eligible_leader_replicas, &self.elr),
            last_known_elr: new_or_old(&record.last_known_elr, &self.last_known_elr),
            leader: if leader_changes {
                record.leader
            } else {
                self.leader
            },
            leader_recovery_state,
            leader_epoch: self.leader_epoch + i32::from(leader_changes),
            partition_epoch: self.partition_epoch + 1,
        })
    }

    /// Applies a ClearElr record. Returns `None` if there is nothing to clear.
    pub(crate) fn without_elr(&self) -> Option<Self> {
        if self.elr.is_empty() && self.last_known_elr.is_empty() {
            return None;
        }
        Some(Self {
            elr: Vec::new(),
            last_known_elr: Vec::new(),
            partition_epoch: self.partition_epoch + 1,
            ..self.clone()
        })
    }

    /// The Partition record of this registration, and its version.
    pub fn to_record(
        &self,
        topic_id: Uuid,
        partition: i32,
        metadata_version: MetadataVersion,
        elr_enabled: bool,
    ) -> (PartitionRecord, i16) {
        let elr_field = |ids: &[i32]| (elr_enabled && !ids.is_empty()).then(|| ids.to_vec());
        let record = PartitionRecord {
            partition_id: partition,
            topic_id,
            replicas: self.replicas.clone(),
            isr: self.isr.clone(),
            removing_replicas: self.removing_replicas.clone(),
            adding_replicas: self.adding_replicas.clone(),
            leader: self.leader,
            leader_recovery_state: self.leader_recovery_state.value(),
            leader_epoch: self.leader_epoch,
            partition_epoch: self.partition_epoch,
            directories: if metadata_version.is_directory_assignment_supported() {
                self.directories.clone()
            } else {
                Vec::new()
            },
            eligible_leader_replicas: elr_field(&self.elr),
            last_known_elr: elr_field(&self.last_known_elr),
            ..PartitionRecord::default()
        };
        (record, metadata_version.partition_record_version())
    }
}
