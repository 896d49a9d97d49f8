//! Builds the PartitionChange record for one partition.
//!
//! Pure. The caller sets the ISR, replicas or recovery state that it wants. The builder then completes a
//! reassignment that is due, updates the eligible leader replicas (ELR, KIP-966) and elects a leader.
//!
//! The high watermark stands still while the ISR is below its minimum. A replica that leaves the ISR then
//! still has all committed records, so it joins the ELR and may be elected once the ISR is empty. While a
//! partition has no leader, `last_known_elr` holds its last one. When the ELR is empty too, no replica is
//! known to be complete. The controller then *compares* the logs that the brokers report (`log_reports.rs`),
//! and its `LogVerdict` names the `winner`, which has all records that are left, and the `best_present`,
//! which leads if records may be lost.

use std::collections::BTreeSet;

use uuid::Uuid;

use super::log_reports::LogVerdict;
use crate::metadata::partition::{NO_LEADER, NO_LEADER_CHANGE, NO_RECOVERY_STATE_CHANGE};
use crate::metadata::{LeaderRecoveryState, MetadataVersion, PartitionRegistration};
use crate::protocol::records::metadata::PartitionChangeRecord;
use crate::stable_sort::CollectByInsert;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Election {
    /// Like `Online`, but the first replica is chosen even if another one leads.
    Preferred,
    /// Only a replica with all committed records may lead.
    Online,
    /// Any live replica may lead if no better one is available.
    Unclean,
}

pub struct PartitionChangeBuilder<'a> {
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
}

pub struct PartitionChangeContext<'a> {
    /// True if the broker is active and its replica's directory is online.
    pub is_acceptable_leader: &'a dyn Fn(i32) -> bool,
    /// The directory that a new replica gets on a broker.
    pub default_directory: &'a dyn Fn(i32) -> Uuid,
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
        (!is_no_op(&record)).then(|| (record, self.context.metadata_version.partition_record_version()))
    }

    /// It checks only what the record itself sets, because another controller may have written the rest.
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
            check(
                self.target_isr.contains(&leader) || isr.len() == 1 && elr.is_empty(),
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
        check(
            self.context.elr_enabled || !record.isr.as_ref().is_some_and(Vec::is_empty),
            "without the ELR feature the last member must stay in the ISR",
        );
    }

    /// If this is true, even a member that is left in the ISR may lack records.
    fn awaits_comparison(&self) -> bool {
        self.log_verdict.is_some() && self.partition.needs_comparison()
    }

    fn complete_reassignment_if_due(&mut self) {
        // A replica that is removed deletes its log, which may be the one that the comparison would choose.
        if (self.target_removing.is_empty() && self.target_adding.is_empty()) || self.awaits_comparison() {
            return;
        }
        let without_removing = |ids: &[i32]| -> Vec<i32> {
            ids.iter()
                .copied()
                .filter(|id| !self.target_removing.contains(id))
                .collect()
        };
        let isr = without_removing(&self.target_isr);
        let replicas = without_removing(&self.target_replicas);
        let contains_all = |wanted: &[i32]| wanted.iter().all(|id| isr.contains(id));
        let would_be_empty = !self.target_removing.is_empty() && (isr.is_empty() || replicas.is_empty());
        // If the replication factor falls, all replicas that stay must be in sync, not only the added ones.
        let shrinks_too_early =
            self.target_adding.len() < self.target_removing.len() && !contains_all(&replicas);
        if would_be_empty || !contains_all(&self.target_adding) || shrinks_too_early {
            return;
        }
        self.target_isr = isr;
        self.target_replicas = replicas;
        self.target_removing.clear();
        self.target_adding.clear();
    }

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
            .collect_by_insert();
        self.target_elr = candidates
            .into_iter()
            .filter(|id| !self.target_isr.contains(id) && !self.unclean_shutdown_replicas.contains(id))
            // A removed replica deletes its log, so it must not be eligible if it is added again.
            .filter(|id| self.target_replicas.contains(id))
            .collect();
    }

    /// Without the ELR feature the ISR never becomes empty, so RECOVERING marks the unclean return of its
    /// last member.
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
            || self.target_isr.is_empty() && self.target_elr.contains(&replica);
        is_eligible && (self.context.is_acceptable_leader)(replica)
    }

    /// Apache Kafka lets the last leader return if the ISR and the ELR are empty. That election is unclean.
    fn last_known_leader(&self) -> Option<i32> {
        // A sole replica has no rival, even if a change of configs or features has cleared the lists.
        if let [sole] = self.partition.replicas[..]
            && self.partition.isr.is_empty()
            && self.target_replicas == [sole]
        {
            return (self.context.is_acceptable_leader)(sole).then_some(sole);
        }
        if !self.context.elr_enabled || !self.target_elr.is_empty() || !self.target_isr.is_empty() {
            return None;
        }
        match self.partition.last_known_elr.as_slice() {
            [leader] if (self.context.is_acceptable_leader)(*leader) => Some(*leader),
            _ => None,
        }
    }

    /// The leader and whether the election was unclean.
    fn elect(&self) -> (i32, bool) {
        // A clean election tries the preferred replica if it is asked for, then the leader, then the others.
        let preferred = (self.election == Election::Preferred)
            .then(|| self.target_replicas.first().copied())
            .flatten();
        let clean = preferred
            .into_iter()
            .chain([self.partition.leader])
            .chain(self.target_replicas.iter().copied())
            .find(|id| self.is_valid_new_leader(*id));
        if let Some(leader) = clean {
            return (leader, false);
        }
        // All that follows counts as unclean. Where logs are compared, only their verdict can elect.
        if let Some(verdict) = self.log_verdict {
            let unclean = verdict
                .best_present
                .filter(|_| self.election == Election::Unclean);
            let mut choices = verdict.winner.into_iter().chain(unclean);
            let leader = choices.find(|id| self.target_replicas.contains(id));
            return leader.map_or((NO_LEADER, false), |leader| (leader, true));
        }
        if let Some(leader) = self.last_known_leader() {
            return (leader, true);
        }
        if self.election == Election::Unclean {
            let alive = self
                .target_replicas
                .iter()
                .find(|id| (self.context.is_acceptable_leader)(**id));
            if let Some(leader) = alive {
                return (*leader, true);
            }
        }
        (NO_LEADER, false)
    }

    fn try_election(&mut self, record: &mut PartitionChangeRecord) {
        let (leader, is_unclean) = self.elect();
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
        if !self
            .context
            .metadata_version
            .is_leader_epoch_bump_on_isr_shrink_needed()
            || record.leader != NO_LEADER_CHANGE
        {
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
        let may_be_set = !self.target_isr.is_empty() || self.context.elr_enabled;
        if record.isr.is_none() && may_be_set && self.target_isr != self.partition.isr {
            record.isr = Some(self.target_isr.clone());
        }
    }

    fn set_last_known_leader(&self, record: &mut PartitionChangeRecord) {
        if !self.context.elr_enabled {
            return;
        }
        // A record that names a leader clears the list, and one that takes the leader away notes that leader.
        // What the partition has noted may be from before the feature was switched off and on again.
        let last_known = match record.leader {
            0.. => Vec::new(),
            NO_LEADER if self.partition.has_leader() => vec![self.partition.leader],
            _ if self.partition.has_leader() => return,
            _ => Vec::from_iter(self.partition.last_leader()),
        };
        if last_known != self.partition.last_known_elr {
            record.last_known_elr = Some(last_known);
        }
    }

    fn set_assignment(&self, record: &mut PartitionChangeRecord) {
        if !self.target_replicas.is_empty() {
            if self.context.metadata_version.is_directory_assignment_supported() {
                let directories: Vec<Uuid> = self
                    .target_replicas
                    .iter()
                    .map(|id| {
                        let wanted = self.target_directory.filter(|(replica, _)| replica == id);
                        wanted
                            .map(|(_, directory)| directory)
                            .or_else(|| self.partition.directory_of(*id))
                            .unwrap_or_else(|| (self.context.default_directory)(*id))
                    })
                    .collect();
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
