//! Builds the PartitionChange record for one partition.
//!
//! Pure. The caller sets the ISR, replicas or recovery state that it wants. The builder then completes a
//! reassignment that is due, updates the eligible leader replicas (ELR, KIP-966) and elects a leader.
//!
//! The high watermark stands still while the ISR is below its minimum. A replica that leaves the ISR in that
//! time still has all committed records, so it joins the ELR and may be elected once the ISR is empty.
//!
//! If the ISR and the ELR are both empty, no replica is known to be complete. The controller then compares
//! the logs that the brokers report (`log_reports.rs`). The result is a `LogVerdict`:
//! - `winner` is a replica that has all records that are left.
//! - `best_present` is the live replica with the best log. It leads only with `Election::Unclean`.
//!
//! Despite its name, `last_known_elr` holds one broker: the last leader of a partition that has no leader.

use std::collections::{BTreeMap, BTreeSet};

use uuid::Uuid;

use super::log_reports::LogVerdict;
use kavka_concepts::metadata_version::MetadataVersion;
use kavka_metadata::Avoidance;
use kavka_metadata::partition::{
    LeaderRecoveryState, NO_LEADER, NO_LEADER_CHANGE, NO_RECOVERY_STATE_CHANGE, PartitionRegistration,
    is_reassignment_due,
};
use kavka_protocol::records::metadata::PartitionChangeRecord;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Election {
    /// Like `Online`, but the first replica is chosen even if another one leads.
    Preferred,
    /// Like `Online`, but a leader in maintenance gives way to a replica that is not.
    Handover,
    /// Only a replica with all committed records may lead.
    Online,
    /// Any live replica may lead if no better one is available.
    Unclean,
}

pub(crate) struct PartitionChangeBuilder<'a> {
    partition: &'a PartitionRegistration,
    topic_id: Uuid,
    partition_id: i32,
    context: PartitionChangeContext<'a>,
    election: Election,
    target_isr: Vec<i32>,
    target_replicas: Vec<i32>,
    target_removing: Vec<i32>,
    target_adding: Vec<i32>,
    target_elr: Vec<i32>,
    target_leader_recovery_state: LeaderRecoveryState,
    unclean_shutdown_replicas: Vec<i32>,
    /// A replica and its new directory.
    target_directory: Option<(i32, Uuid)>,
    /// `Some` if this partition's logs can be compared, even while no replica has won. With `None`, the
    /// election is Apache Kafka's.
    log_verdict: Option<LogVerdict>,
    is_proposed_by_leader: bool,
    /// The replicas that stay and are in sync, if a reassignment only waits for one of them to lead.
    successors: Vec<i32>,
}

pub(crate) struct PartitionChangeContext<'a> {
    /// True if the broker is active and its replica's directory is online.
    pub is_acceptable_leader: &'a dyn Fn(i32) -> bool,
    /// The directory that a new replica gets on a broker.
    pub default_directory: &'a dyn Fn(i32) -> Uuid,
    /// False for Apache Kafka, whose reassignments end without the leader's word.
    pub confirms_removals: &'a dyn Fn(i32) -> bool,
    /// These brokers are elected cleanly only if no other can be.
    pub avoided_leaders: BTreeMap<i32, Avoidance>,
    pub metadata_version: MetadataVersion,
    pub min_isr: usize,
    pub elr_enabled: bool,
}

impl<'a> PartitionChangeBuilder<'a> {
    pub fn new(
        partition: &'a PartitionRegistration,
        topic_id: Uuid,
        partition_id: i32,
        context: PartitionChangeContext<'a>,
    ) -> Self {
        Self {
            topic_id,
            partition_id,
            context,
            election: Election::Online,
            target_isr: partition.isr.clone(),
            target_replicas: partition.replicas.clone(),
            target_removing: partition.removing_replicas.clone(),
            target_adding: partition.adding_replicas.clone(),
            target_elr: partition.elr.clone(),
            target_leader_recovery_state: partition.leader_recovery_state,
            unclean_shutdown_replicas: Vec::new(),
            target_directory: None,
            log_verdict: None,
            is_proposed_by_leader: false,
            successors: Vec::new(),
            partition,
        }
    }

    pub fn target_isr(mut self, isr: Vec<i32>) -> Self {
        self.target_isr = isr;
        self
    }

    pub fn target_assignment(mut self, replicas: Vec<i32>, adding: Vec<i32>, removing: Vec<i32>) -> Self {
        self.target_replicas = replicas;
        self.target_adding = adding;
        self.target_removing = removing;
        self
    }

    pub fn proposed_by_leader(mut self) -> Self {
        self.is_proposed_by_leader = true;
        self
    }

    pub fn election(mut self, election: Election) -> Self {
        self.election = election;
        self
    }

    /// These replicas may have lost records in a crash, so they are not eligible leaders.
    pub fn unclean_shutdown_replicas(mut self, replicas: Vec<i32>) -> Self {
        self.unclean_shutdown_replicas = replicas;
        self
    }

    pub fn directory(mut self, replica: i32, directory: Uuid) -> Self {
        self.target_directory = Some((replica, directory));
        self
    }

    pub fn target_leader_recovery_state(mut self, state: LeaderRecoveryState) -> Self {
        self.target_leader_recovery_state = state;
        self
    }

    pub(super) fn log_verdict(mut self, verdict: Option<LogVerdict>) -> Self {
        self.log_verdict = verdict;
        self
    }

    /// The record and its version; `None` when nothing changes.
    pub fn build(mut self) -> Option<(PartitionChangeRecord, i16)> {
        let mut record = PartitionChangeRecord {
            topic_id: self.topic_id,
            partition_id: self.partition_id,
            ..PartitionChangeRecord::default()
        };
        // The order matters: each step reads the targets and the record as the earlier ones have left them.
        self.complete_reassignment_if_due();
        self.populate_target_elr();
        self.distrust_last_isr_member();
        self.try_election(&mut record);
        self.bump_leader_epoch_if_replicas_left(&mut record);
        self.set_elr(&mut record);
        self.set_isr(&mut record);
        self.bump_leader_epoch_if_isr_shrank(&mut record);
        self.set_last_known_leader(&mut record);
        self.set_assignment(&mut record);
        if self.target_leader_recovery_state != self.partition.leader_recovery_state {
            record.leader_recovery_state = self.target_leader_recovery_state.value();
        }
        self.assert_sound(&record);
        if is_no_op(&record) {
            return None;
        }
        Some((record, self.context.metadata_version.partition_record_version()))
    }

    /// Checks only the fields that the record sets, because another controller may have written the rest.
    fn assert_sound(&self, record: &PartitionChangeRecord) {
        let old = self.partition;
        let isr = record.isr.as_ref().unwrap_or(&old.isr);
        let check = |holds: bool, rule: &str| assert!(holds, "{rule}, but {record:?} changes {old:?}");
        if record.leader >= 0 && record.leader != old.leader {
            let leader = record.leader;
            check(
                (self.context.is_acceptable_leader)(leader),
                "a new leader must be able to serve",
            );
            check(isr.contains(&leader), "a new leader must be in the ISR");
            let elr = record.eligible_leader_replicas.as_ref().unwrap_or(&old.elr);
            // An unclean election writes the ISR into the record, but leaves `target_isr` as it was.
            let is_clean = self.target_isr.contains(&leader);
            let is_leader_alone = isr.len() == 1 && elr.is_empty();
            check(
                is_clean || is_leader_alone,
                "after an unclean election only the leader may count as complete",
            );
        }
        if let Some(elr) = &record.eligible_leader_replicas {
            check(
                !elr.iter().any(|id| isr.contains(id)),
                "the ISR and the ELR must be disjoint",
            );
        }
        if let Some(directories) = &record.directories {
            let replicas = record.replicas.as_ref().unwrap_or(&old.replicas);
            check(
                directories.len() == replicas.len(),
                "each replica must have one directory",
            );
        }
        let empties_isr = record.isr.as_ref().is_some_and(Vec::is_empty);
        check(
            self.context.elr_enabled || !empties_isr,
            "without the ELR feature the last member must stay in the ISR",
        );
    }

    /// True if the partition has no leader, and only the comparison of logs can find one. Even a member that
    /// is left in the ISR may then lack records.
    fn awaits_comparison(&self) -> bool {
        self.log_verdict.is_some() && self.partition.needs_comparison()
    }

    fn complete_reassignment_if_due(&mut self) {
        if self.target_removing.is_empty() && self.target_adding.is_empty() {
            return;
        }
        // A replica that is removed deletes its log, which may be the one that the comparison would choose.
        if self.awaits_comparison() {
            return;
        }
        let without_removing = |ids: &[i32]| -> Vec<i32> {
            ids.iter()
                .copied()
                .filter(|id| !self.target_removing.contains(id))
                .collect()
        };
        let (adding, removing) = (&self.target_adding, &self.target_removing);
        if !is_reassignment_due(&self.target_replicas, &self.target_isr, adding, removing) {
            return;
        }
        let isr = without_removing(&self.target_isr);
        let replicas = without_removing(&self.target_replicas);
        // A replica that is removed may have the only durable copy of a record. So the leadership first goes
        // to one that stays, which proposes an ISR once its own log is durable.
        let is_confirmed = self.is_proposed_by_leader && isr.contains(&self.partition.leader);
        if !removing.is_empty() && !is_confirmed && isr.iter().all(|id| (self.context.confirms_removals)(*id))
        {
            self.successors = isr;
            return;
        }
        self.target_isr = isr;
        self.target_replicas = replicas;
        self.target_removing.clear();
        self.target_adding.clear();
    }

    /// The ELR is empty while the ISR has its minimum size. Below that, it gains those that leave the ISR.
    fn populate_target_elr(&mut self) {
        if !self.context.elr_enabled || self.awaits_comparison() {
            return;
        }
        if self.target_isr.len() >= self.context.min_isr {
            self.target_elr.clear();
            return;
        }
        let candidates: BTreeSet<i32> = self
            .target_elr
            .iter()
            .chain(&self.partition.isr)
            .copied()
            .collect();
        self.target_elr = candidates
            .into_iter()
            .filter(|id| !self.target_isr.contains(id) && !self.unclean_shutdown_replicas.contains(id))
            // A removed replica deletes its log, so it must not be eligible if it is added again.
            .filter(|id| self.target_replicas.contains(id))
            .collect();
    }

    /// Without the ELR feature, the last member stays in the ISR even if it may have lost records in a crash.
    /// The state RECOVERING then says that the ISR cannot be trusted, so that the logs are compared.
    fn distrust_last_isr_member(&mut self) {
        if self.log_verdict.is_some()
            && !self.context.elr_enabled
            && matches!(self.partition.isr[..], [last] if self.unclean_shutdown_replicas.contains(&last))
        {
            self.target_leader_recovery_state = LeaderRecoveryState::Recovering;
        }
    }

    fn is_valid_new_leader(&self, replica: i32) -> bool {
        if self.awaits_comparison() {
            return false;
        }
        let is_eligible = self.target_isr.contains(&replica)
            || (self.target_isr.is_empty() && self.target_elr.contains(&replica));
        is_eligible && (self.context.is_acceptable_leader)(replica)
    }

    /// Apache Kafka lets the last leader return if the ISR and the ELR are empty. That election is unclean.
    fn last_known_leader(&self) -> Option<i32> {
        // A sole replica has no rival. So it returns even if a change of configs or features has
        // cleared `last_known_elr`.
        if let [sole] = self.partition.replicas[..]
            && self.partition.isr.is_empty()
            && self.target_replicas == [sole]
        {
            return (self.context.is_acceptable_leader)(sole).then_some(sole);
        }
        let has_complete_replica = !self.target_elr.is_empty() || !self.target_isr.is_empty();
        if !self.context.elr_enabled || has_complete_replica {
            return None;
        }
        match self.partition.last_known_elr.as_slice() {
            [leader] if (self.context.is_acceptable_leader)(*leader) => Some(*leader),
            _ => None,
        }
    }

    /// Tries the preferred replica if it is asked for, then the present leader, then the other replicas.
    fn clean_leader(&self) -> Option<i32> {
        let avoided_leaders = &self.context.avoided_leaders;
        if self.election == Election::Preferred
            && let Some(&preferred) = self.target_replicas.first()
            && self.is_valid_new_leader(preferred)
            && !avoided_leaders.contains_key(&preferred)
        {
            return Some(preferred);
        }
        let candidates = [self.partition.leader]
            .into_iter()
            .chain(self.target_replicas.iter().copied());
        let avoidance = |id: &i32| {
            let counts = *id != self.partition.leader || self.election == Election::Handover;
            avoided_leaders.get(id).filter(|_| counts)
        };
        candidates
            .filter(|id| self.is_valid_new_leader(*id))
            .min_by_key(|id| (!self.successors.contains(id), avoidance(id)))
    }

    /// A leader that is not known to have all committed records. The winner of a comparison and the last
    /// known leader may lead in any kind of election. Other replicas need `Election::Unclean`.
    fn unclean_leader(&self) -> Option<i32> {
        let may_lose_records = self.election == Election::Unclean;
        // Where logs are compared, only their verdict can elect.
        if let Some(verdict) = self.log_verdict {
            let is_replica = |id: &i32| self.target_replicas.contains(id);
            return match verdict.winner.filter(is_replica) {
                Some(winner) => Some(winner),
                None if may_lose_records => verdict.best_present.filter(is_replica),
                None => None,
            };
        }
        if let Some(leader) = self.last_known_leader() {
            return Some(leader);
        }
        if !may_lose_records {
            return None;
        }
        let mut replicas = self.target_replicas.iter().copied();
        replicas.find(|id| (self.context.is_acceptable_leader)(*id))
    }

    /// Writes the leader into the record if it changes. An unclean election also writes the ISR and the
    /// recovery state.
    fn try_election(&mut self, record: &mut PartitionChangeRecord) {
        let (leader, is_unclean) = if let Some(leader) = self.clean_leader() {
            (leader, false)
        } else if let Some(leader) = self.unclean_leader() {
            (leader, true)
        } else {
            (NO_LEADER, false)
        };
        if leader == self.partition.leader {
            return;
        }
        // A leader from the ELR becomes the only member of the ISR.
        if self.target_elr.contains(&leader) {
            self.target_isr = vec![leader];
            self.target_elr.retain(|id| *id != leader);
        }
        record.leader = leader;
        if is_unclean {
            record.isr = Some(vec![leader]);
            if self.partition.leader_recovery_state != LeaderRecoveryState::Recovering {
                record.leader_recovery_state = LeaderRecoveryState::Recovering.value();
            }
        }
    }

    /// Kafka starts a new leader epoch whenever a replica is removed. A record does that by naming the
    /// leader, even the same one.
    fn bump_leader_epoch_if_replicas_left(&self, record: &mut PartitionChangeRecord) {
        let all_stay = self
            .partition
            .replicas
            .iter()
            .all(|id| self.target_replicas.contains(id));
        if record.leader == NO_LEADER_CHANGE && !all_stay {
            record.leader = self.partition.leader;
        }
    }

    /// Needed below metadata.version 3.6 only (KAFKA-15021).
    fn bump_leader_epoch_if_isr_shrank(&self, record: &mut PartitionChangeRecord) {
        let version = &self.context.metadata_version;
        let is_bumped_already = record.leader != NO_LEADER_CHANGE;
        if !version.is_leader_epoch_bump_on_isr_shrink_needed() || is_bumped_already {
            return;
        }
        if let Some(isr) = &record.isr
            && !self.partition.isr.iter().all(|id| isr.contains(id))
        {
            record.leader = self.partition.leader;
        }
    }

    fn set_elr(&mut self, record: &mut PartitionChangeRecord) {
        // Up to here, only an unclean election has put an ISR into the record.
        let is_unclean = record.isr.is_some();
        if is_unclean || !self.context.elr_enabled {
            self.target_elr.clear();
        }
        if self.target_elr != self.partition.elr {
            record.eligible_leader_replicas = Some(self.target_elr.clone());
        }
    }

    fn set_isr(&self, record: &mut PartitionChangeRecord) {
        // Without the ELR feature, the last member stays in the ISR.
        let may_be_set = !self.target_isr.is_empty() || self.context.elr_enabled;
        if record.isr.is_none() && may_be_set && self.target_isr != self.partition.isr {
            record.isr = Some(self.target_isr.clone());
        }
    }

    fn set_last_known_leader(&self, record: &mut PartitionChangeRecord) {
        if !self.context.elr_enabled {
            return;
        }
        let last_known = if record.leader >= 0 {
            // The record names a leader, so no last one is needed.
            Vec::new()
        } else if !self.partition.has_leader() {
            // The partition stays without a leader. Its list may be from before the ELR feature was switched
            // off and on again. `last_leader` prefers the one member that has stayed in the ISR meanwhile.
            Vec::from_iter(self.partition.last_leader())
        } else if record.leader == NO_LEADER {
            // The record takes the leader away.
            vec![self.partition.leader]
        } else {
            // The leader stays.
            return;
        };
        if last_known != self.partition.last_known_elr {
            record.last_known_elr = Some(last_known);
        }
    }

    fn directory_for(&self, replica: i32) -> Uuid {
        if let Some((moved_replica, directory)) = self.target_directory
            && moved_replica == replica
        {
            return directory;
        }
        let current = self.partition.directory_of(replica);
        current.unwrap_or_else(|| (self.context.default_directory)(replica))
    }

    fn set_assignment(&self, record: &mut PartitionChangeRecord) {
        if !self.target_replicas.is_empty() {
            if self.context.metadata_version.is_directory_assignment_supported() {
                let replicas = self.target_replicas.iter();
                let directories: Vec<Uuid> = replicas.map(|id| self.directory_for(*id)).collect();
                if directories != self.partition.directories {
                    record.directories = Some(directories);
                }
            }
            if self.target_replicas != self.partition.replicas {
                record.replicas = Some(self.target_replicas.clone());
            }
        }
        if self.target_removing != self.partition.removing_replicas {
            record.removing_replicas = Some(self.target_removing.clone());
        }
        if self.target_adding != self.partition.adding_replicas {
            record.adding_replicas = Some(self.target_adding.clone());
        }
    }
}

fn is_no_op(record: &PartitionChangeRecord) -> bool {
    record.isr.is_none()
        && record.leader == NO_LEADER_CHANGE
        && record.replicas.is_none()
        && record.removing_replicas.is_none()
        && record.adding_replicas.is_none()
        && record.leader_recovery_state == NO_RECOVERY_STATE_CHANGE
        && record.directories.is_none()
        && record.eligible_leader_replicas.is_none()
        && record.last_known_elr.is_none()
}

#[cfg(test)]
#[path = "partition_change_test.rs"]
mod partition_change_test;
