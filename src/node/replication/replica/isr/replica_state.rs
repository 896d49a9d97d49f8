//! The rules of one partition's replication: epochs, the ISR, followers' progress, the high watermark. Pure.
//!
//! A leader never changes the ISR by itself. It proposes a change to the controller (AlterPartition), and at
//! most one proposal is pending:
//!
//! | event | pending proposal | committed ISR |
//! | --- | --- | --- |
//! | a follower catches up, or lags for too long | is made | stays |
//! | the controller accepts it | ends | is the controller's |
//! | the controller surely did not apply it | ends | stays |
//! | any other response, or none | stays, since it may have been applied | stays |
//! | metadata with a newer partition epoch | ends | is the metadata's |
//!
//! The high watermark waits for Kafka's maximal ISR, the union of the committed and the proposed one. So it
//! is right whatever the controller decides. All times are from the monotonic clock.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use crate::ReplicaError;
use crate::sessions::idle_fetches::{IdleFetches, IdleFetchesGuard, LastRequestTime};
use kavka_io::clock::MonotonicMs;
use kavka_log::LogOffsetMetadata;
use kavka_metadata::partition::{NO_LEADER, PartitionRegistration, directory_id, is_reassignment_due};
use kavka_metadata::{Avoidance, ClusterImage, MetadataImage};

/// Fetch requests before version 15 do not carry the follower's broker epoch.
pub(crate) const UNKNOWN_BROKER_EPOCH: i64 = -1;

/// A follower that has been sent the same records this often seems to refuse them.
const DELIVERIES_TO_SUSPECT: u32 = 4;

/// A new ISR, with the epochs of the state that it is based on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct IsrProposal {
    pub leader_epoch: i32,
    pub partition_epoch: i32,
    /// Each member with the broker epoch of its last fetch. The controller refuses a member that has
    /// restarted since, because it may have lost records (KIP-903).
    pub members: Vec<(i32, i64)>,
}

/// The controller's final decision on a proposal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum IsrDecision {
    Accepted { isr: Vec<i32>, partition_epoch: i32 },
    Refused,
}

/// An uninterrupted time as the leader. It can span several leader epochs; the log is never truncated in it.
#[derive(Debug, Clone)]
struct Leadership {
    first_epoch: i32,
    /// The log end offset when the current leader epoch began.
    epoch_start_offset: i64,
    /// The highest high watermark that was decided. The log gets it a moment later.
    high_watermark: i64,
}

/// What this broker knows of a partition's replication.
#[derive(Debug, Clone)]
pub struct PartitionState {
    /// The newest metadata. `isr` and `partition_epoch` are ahead of it after an accepted proposal.
    registration: Arc<PartitionRegistration>,
    isr: Vec<i32>,
    partition_epoch: i32,
    /// The highest leader epoch of which other brokers have told. No role of an earlier epoch is valid.
    heard_epoch: i32,
    pending: Option<IsrProposal>,
    leadership: Option<Leadership>,
    /// The leader epochs of the last leadership that ended, and the high watermark at its end.
    previous_leadership: Option<(RangeInclusive<i32>, i64)>,
    /// Empty unless this broker leads.
    followers: Vec<FollowerProgress>,
    /// The number of the newest round of confirmation.
    confirmation_round: u64,
    lag_time_max_ms: i64,
}

impl PartitionState {
    pub fn new(lag_time_max_ms: i64) -> Self {
        let registration = PartitionRegistration {
            leader: NO_LEADER,
            leader_epoch: -1,
            ..Default::default()
        };
        Self {
            registration: Arc::new(registration),
            isr: Vec::new(),
            partition_epoch: -1,
            heard_epoch: -1,
            pending: None,
            leadership: None,
            previous_leadership: None,
            followers: Vec::new(),
            confirmation_round: 0,
            lag_time_max_ms,
        }
    }

    pub fn registration(&self) -> &PartitionRegistration {
        &self.registration
    }

    pub fn leader_epoch(&self) -> i32 {
        self.registration.leader_epoch
    }

    /// The ISR that the controller has committed.
    pub fn isr(&self) -> &[i32] {
        &self.isr
    }

    pub fn is_leader(&self) -> bool {
        self.leadership.is_some()
    }

    /// `None` on a follower.
    pub(crate) fn epoch_start_offset(&self) -> Option<i64> {
        self.leadership
            .as_ref()
            .map(|leadership| leadership.epoch_start_offset)
    }

    pub(crate) fn is_newer_than(&self, registration: &PartitionRegistration) -> bool {
        self.partition_epoch > registration.partition_epoch
    }

    pub(crate) fn note_later_epoch(&mut self, leader_epoch: i32) {
        self.heard_epoch = self.heard_epoch.max(leader_epoch);
    }

    pub(crate) fn is_epoch_over(&self, leader_epoch: i32) -> bool {
        leader_epoch < self.heard_epoch
    }

    fn adopt(&mut self, registration: &Arc<PartitionRegistration>) {
        if registration.partition_epoch > self.partition_epoch {
            self.partition_epoch = registration.partition_epoch;
            self.isr.clone_from(&registration.isr);
            self.pending = None;
        }
        self.registration = registration.clone();
    }

    /// Applies metadata in which this broker is the leader.
    pub fn lead(
        &mut self,
        registration: &Arc<PartitionRegistration>,
        log_end_offset: i64,
        now_ms: MonotonicMs,
    ) {
        let previous_epoch = self.leader_epoch();
        // A follower that has left the ISR must catch up again before the high watermark waits for it.
        // Otherwise producers would stall while a restarted broker copies what it has missed.
        for follower in &mut self.followers {
            if self.isr.contains(&follower.replica_id) && !registration.isr.contains(&follower.replica_id) {
                follower.forget_fetches(None);
            }
        }
        self.adopt(registration);
        if registration.leader_epoch > previous_epoch.saturating_add(1) {
            // Another broker may have led in the skipped epoch, and followers may have truncated for it.
            self.followers.clear();
        }
        self.match_followers_to(registration, now_ms);
        let leadership = self.leadership.get_or_insert(Leadership {
            first_epoch: registration.leader_epoch,
            epoch_start_offset: log_end_offset,
            high_watermark: -1,
        });
        if registration.leader_epoch > previous_epoch {
            leadership.epoch_start_offset = log_end_offset;
            // Members of the ISR count as caught up now, so that they get the whole lag time to fetch again.
            for follower in &mut self.followers {
                follower.forget_fetches(self.isr.contains(&follower.replica_id).then_some(now_ms));
            }
        }
    }

    /// Drops the followers that are no replicas any more, and adds the missing ones.
    fn match_followers_to(&mut self, registration: &PartitionRegistration, now_ms: MonotonicMs) {
        self.followers
            .retain(|follower| registration.replicas.contains(&follower.replica_id));
        for &id in &registration.replicas {
            if id != registration.leader && self.follower(id).is_none() {
                self.followers.push(FollowerProgress::new(id, now_ms));
            }
        }
    }

    /// Applies metadata in which another broker is the leader, or none.
    pub fn follow(&mut self, registration: &Arc<PartitionRegistration>, high_watermark: i64) {
        self.resign(high_watermark);
        self.adopt(registration);
    }

    pub fn resign(&mut self, high_watermark: i64) {
        if let Some(leadership) = self.leadership.take() {
            self.previous_leadership = Some((leadership.first_epoch..=self.leader_epoch(), high_watermark));
        }
        self.pending = None;
        self.followers.clear();
    }

    /// True if this broker has led without interruption since `leader_epoch`.
    pub(crate) fn has_led_since(&self, leader_epoch: i32) -> bool {
        self.leadership
            .as_ref()
            .is_some_and(|leadership| leadership.first_epoch <= leader_epoch)
    }

    /// True if the records below `offset` were committed before the leadership of `leader_epoch` ended.
    pub(crate) fn was_committed_before_resigning(&self, leader_epoch: i32, offset: i64) -> bool {
        let previous = self.previous_leadership.as_ref();
        previous.is_some_and(|(epochs, committed)| epochs.contains(&leader_epoch) && offset <= *committed)
    }

    /// An epoch that a request names must be the current one (KIP-320).
    pub(crate) fn check_leader_epoch(&self, requested: Option<i32>) -> Result<(), ReplicaError> {
        let current = self.leader_epoch();
        match requested {
            Some(requested) if requested < current => {
                Err(ReplicaError::FencedLeaderEpoch { requested, current })
            }
            Some(requested) if requested > current => {
                Err(ReplicaError::UnknownLeaderEpoch { requested, current })
            }
            _ => Ok(()),
        }
    }

    /// `min.insync.replicas`, but never more than there are replicas.
    pub(crate) fn effective_min_isr(&self, min_insync_replicas: i32) -> usize {
        (min_insync_replicas.max(0) as usize).min(self.registration.replicas.len().max(1))
    }

    pub(crate) fn is_under_min_isr(&self, min_insync_replicas: i32) -> bool {
        self.isr.len() < self.effective_min_isr(min_insync_replicas)
    }

    fn proposed_members(&self) -> &[(i32, i64)] {
        self.pending.as_ref().map_or(&[], |proposal| &proposal.members)
    }

    /// A proposal only adds or only removes members, so the union is the larger of the two.
    pub(crate) fn maximal_isr_size(&self) -> usize {
        self.isr.len().max(self.proposed_members().len())
    }

    fn is_in_maximal_isr(&self, replica_id: i32) -> bool {
        self.isr.contains(&replica_id) || self.proposed_members().iter().any(|(id, _)| *id == replica_id)
    }

    /// True if the high watermark waits for this follower, or will once its fetch at this offset is recorded.
    /// That begins before the follower is in the ISR.
    pub(crate) fn is_awaited(&self, replica_id: i32, fetch_offset: i64, now_ms: MonotonicMs) -> bool {
        let has_caught_up = |follower: &FollowerProgress| {
            let last_fetch = follower.last_fetch;
            last_fetch.is_some_and(|it| fetch_offset >= it.leader_end_offset)
                || follower.was_caught_up_lately(now_ms, self.lag_time_max_ms)
        };
        self.is_in_maximal_isr(replica_id) || self.follower(replica_id).is_some_and(has_caught_up)
    }

    pub(crate) fn follower(&self, replica_id: i32) -> Option<&FollowerProgress> {
        self.followers
            .iter()
            .find(|follower| follower.replica_id == replica_id)
    }

    pub(crate) fn follower_mut(&mut self, replica_id: i32) -> Option<&mut FollowerProgress> {
        self.followers
            .iter_mut()
            .find(|follower| follower.replica_id == replica_id)
    }

    /// A copy that replaces the leader's log has the same offsets, but at other positions in its files.
    pub(crate) fn forget_file_positions(&mut self) {
        for follower in &mut self.followers {
            follower.log_end = LogOffsetMetadata::offset_only(follower.log_end.message_offset);
        }
    }

    /// True if a follower that the controller could elect has not fetched from this leader since `since_ms`.
    pub(crate) fn has_silent_successor(&self, since_ms: MonotonicMs) -> bool {
        self.followers.iter().any(|follower| {
            let id = follower.replica_id;
            (self.is_in_maximal_isr(id) || self.registration.elr.contains(&id))
                && follower.last_fetch_ms().is_none_or(|time_ms| time_ms < since_ms)
        })
    }

    pub(crate) fn begin_confirmation(&mut self) -> u64 {
        self.confirmation_round += 1;
        self.confirmation_round
    }

    pub(crate) fn confirmation_round(&self) -> u64 {
        self.confirmation_round
    }

    /// True if no later leader can have committed a record before `round` began. A follower that has
    /// confirmed the round still followed this leader then, so only the other, silent ones are in doubt.
    /// They have committed nothing if they are fewer than the `min.insync.replicas` that a commit takes, or
    /// if none of them is in the ISR, from which the next leader is elected.
    ///
    /// An eligible leader replica is not waited for. It is usually down, and Kafka serves reads meanwhile.
    pub(crate) fn is_confirmed(&self, round: u64, min_insync_replicas: i32) -> bool {
        let mut silent = self
            .followers
            .iter()
            .filter(|follower| follower.confirmed_round < round);
        let are_too_few_to_commit = silent.clone().count() < self.effective_min_isr(min_insync_replicas);
        let could_be_elected = |follower: &FollowerProgress| self.is_in_maximal_isr(follower.replica_id);
        are_too_few_to_commit || !silent.any(could_be_elected)
    }

    /// How long no in-sync follower has fetched, if that suggests that this leader cannot be reached.
    ///
    /// It is `None` unless all of them lag although their brokers are active, and the leader cannot commit
    /// anything without them. One of them must also bear witness, as a broker that would have withdrawn if
    /// its own disk were to blame.
    pub(crate) fn silence_of_needed_followers_ms(
        &self,
        log_end_offset: i64,
        min_insync_replicas: i32,
        cluster: &ClusterImage,
        now_ms: MonotonicMs,
    ) -> Option<i64> {
        let (mut last_heard_ms, mut has_witness) = (None, false);
        for follower in self
            .followers
            .iter()
            .filter(|follower| self.isr.contains(&follower.replica_id))
        {
            if !self.lags(follower, log_end_offset, now_ms) || !self.is_eligible(follower, cluster) {
                return None;
            }
            let broker = cluster.broker(follower.replica_id);
            // `is_signed` tells by the incarnation id that the broker is a kavka. Apache Kafka never
            // withdraws.
            has_witness |= broker.is_some_and(|broker| broker.is_signed());
            last_heard_ms = last_heard_ms
                .max(follower.last_fetch_ms())
                .max(follower.caught_up_ms());
        }
        let needs_followers = self.effective_min_isr(min_insync_replicas) > 1;
        (has_witness && needs_followers).then_some(now_ms - last_heard_ms?)
    }

    /// The follower that the controller would elect if this leader withdrew.
    pub(crate) fn successor(&self, avoided_leaders: &BTreeMap<i32, Avoidance>) -> Option<i32> {
        let replicas = self.registration.replicas.iter().copied();
        replicas
            .filter(|id| self.follower(*id).is_some() && self.isr.contains(id) && !self.is_withdrawn(*id))
            .min_by_key(|id| avoided_leaders.get(id))
    }

    pub(crate) fn is_withdrawn(&self, replica_id: i32) -> bool {
        self.registration.directory_of(replica_id) == Some(directory_id::LOST)
    }

    /// The members of the ISR that could take this replica's place.
    pub(crate) fn other_isr_members(&self, replica_id: i32) -> usize {
        let others = self.isr().iter().filter(|id| **id != replica_id);
        others.filter(|id| !self.is_withdrawn(**id)).count()
    }

    /// A follower may join the ISR unless it is fenced, shutting down or withdrawn, or its last fetch came
    /// from another incarnation than the registered one (KIP-841, KIP-903).
    fn is_eligible(&self, follower: &FollowerProgress, cluster: &ClusterImage) -> bool {
        let is_active = cluster.broker(follower.replica_id).is_some_and(|broker| {
            broker.is_active() && [UNKNOWN_BROKER_EPOCH, broker.epoch].contains(&follower.broker_epoch)
        });
        is_active && !self.is_withdrawn(follower.replica_id)
    }

    /// The offset that the high watermark may be raised to.
    ///
    /// It also waits for followers that are about to join: under load they could never reach it otherwise.
    /// Under min ISR it stands still, because the controller assumes that the replicas that left last (the
    /// eligible leader replicas, KIP-966) have every committed record.
    pub(crate) fn decide_high_watermark(
        &mut self,
        log_end: LogOffsetMetadata,
        min_insync_replicas: i32,
        cluster: &ClusterImage,
        now_ms: MonotonicMs,
    ) -> Option<LogOffsetMetadata> {
        if self.is_under_min_isr(min_insync_replicas) {
            return None;
        }
        let is_about_to_join = |follower: &FollowerProgress| {
            follower.is_caught_up(log_end.message_offset, now_ms, self.lag_time_max_ms)
                && self.is_eligible(follower, cluster)
        };
        let PartitionRegistration { replicas, leader, .. } = &*self.registration;
        // The loop below sees only `followers`, so each other replica in the maximal ISR must be among them.
        let is_overlooked = |id: &i32| id != leader && self.follower(*id).is_none() && replicas.contains(id);
        let proposed = self.proposed_members().iter().map(|(id, _)| id);
        assert!(
            !self.is_leader() || !self.isr.iter().chain(proposed).any(is_overlooked),
            "the high watermark must wait for every member of the maximal ISR"
        );
        let mut lowest = log_end;
        for follower in &self.followers {
            if follower.log_end.message_offset < lowest.message_offset
                && (self.is_in_maximal_isr(follower.replica_id) || is_about_to_join(follower))
            {
                lowest = follower.log_end;
            }
        }
        #[cfg(any(test, feature = "testing"))]
        self.assert_reached(lowest.message_offset, |id| self.is_in_maximal_isr(id));
        let leadership = self.leadership.as_mut()?;
        leadership.high_watermark = leadership.high_watermark.max(lowest.message_offset);
        Some(lowest)
    }

    /// No record is committed without a member of the ISR, and no follower joins without one that is.
    #[cfg(any(test, feature = "testing"))]
    fn assert_reached(&self, offset: i64, is_meant: impl Fn(i32) -> bool) {
        for follower in self.followers.iter().filter(|it| is_meant(it.replica_id)) {
            assert!(
                follower.log_end.message_offset >= offset,
                "{follower:?} lacks offset {offset}"
            );
        }
    }

    /// Proposes to add a follower that has every committed record. A new leader's high watermark can be below
    /// what its predecessor committed, so the follower must have reached the start of the epoch, too.
    pub(crate) fn propose_expansion(
        &mut self,
        replica_id: i32,
        high_watermark: i64,
        cluster: &ClusterImage,
    ) -> Option<IsrProposal> {
        if self.pending.is_some() || self.isr.contains(&replica_id) {
            return None;
        }
        let (leadership, follower) = (self.leadership.as_ref()?, self.follower(replica_id)?);
        let required = high_watermark
            .max(leadership.high_watermark)
            .max(leadership.epoch_start_offset);
        if follower.log_end.message_offset < required || !self.is_eligible(follower, cluster) {
            return None;
        }
        let isr = [&self.isr[..], &[replica_id]].concat();
        Some(self.propose(&isr))
    }

    /// A silent follower that has all records does not lag, unless a confirmation waits for it. If it stayed
    /// in the ISR then, the round would never be confirmed on a partition that gets no writes.
    fn lags(&self, follower: &FollowerProgress, log_end_offset: i64, now_ms: MonotonicMs) -> bool {
        let is_awaited = follower.confirmed_round < self.confirmation_round;
        match is_awaited {
            true => !follower.was_caught_up_lately(now_ms, self.lag_time_max_ms),
            false => !follower.is_caught_up(log_end_offset, now_ms, self.lag_time_max_ms),
        }
    }

    /// True if a member of the ISR will lag once enough time has passed, unless it fetches.
    pub(crate) fn has_follower_to_watch(&self, log_end_offset: i64) -> bool {
        self.followers.iter().any(|follower| {
            self.isr.contains(&follower.replica_id)
                && (follower.log_end.message_offset != log_end_offset
                    || follower.confirmed_round < self.confirmation_round)
        })
    }

    /// Proposes to remove the followers that have not caught up within `replica.lag.time.max.ms`.
    pub(crate) fn propose_shrink(&mut self, log_end_offset: i64, now_ms: MonotonicMs) -> Option<IsrProposal> {
        let stays = |id: &i32| {
            self.follower(*id)
                .is_none_or(|follower| !self.lags(follower, log_end_offset, now_ms))
        };
        if self.pending.is_some() || self.isr.iter().all(stays) {
            return None;
        }
        let isr: Vec<i32> = self.isr.iter().copied().filter(stays).collect();
        Some(self.propose(&isr))
    }

    /// True if a reassignment lacks only the word of this leader, which stays, that its log is durable.
    pub(crate) fn awaits_removal(&self) -> bool {
        let PartitionRegistration {
            replicas,
            adding_replicas: adding,
            removing_replicas: removing,
            leader,
            ..
        } = &*self.registration;
        self.is_leader()
            && !removing.is_empty()
            && !removing.contains(leader)
            && is_reassignment_due(replicas, &self.isr, adding, removing)
    }

    /// Any proposal gives the controller that word, so this one leaves the ISR as it is.
    pub(crate) fn propose_removal(&mut self) -> Option<IsrProposal> {
        (self.pending.is_none() && self.awaits_removal()).then(|| self.propose(&self.isr.clone()))
    }

    fn propose(&mut self, isr: &[i32]) -> IsrProposal {
        // The controller may have applied a pending proposal, so the high watermark must not forget it.
        assert!(
            self.is_leader() && self.pending.is_none(),
            "only a leader proposes an ISR, and only one at a time"
        );
        #[cfg(any(test, feature = "testing"))]
        if let Some(leadership) = &self.leadership {
            let committed = leadership.high_watermark.max(leadership.epoch_start_offset);
            self.assert_reached(committed, |id| isr.contains(&id) && !self.isr.contains(&id));
        }
        let epoch_of = |id| {
            self.follower(id)
                .map_or(UNKNOWN_BROKER_EPOCH, |follower| follower.broker_epoch)
        };
        let proposal = IsrProposal {
            leader_epoch: self.leader_epoch(),
            partition_epoch: self.partition_epoch,
            members: isr.iter().map(|&id| (id, epoch_of(id))).collect(),
        };
        self.pending.insert(proposal).clone()
    }

    /// Does nothing if metadata has ended the proposal in the meantime.
    pub(crate) fn end_proposal(&mut self, proposal: &IsrProposal, decision: IsrDecision) {
        if self.pending.as_ref() != Some(proposal) {
            return;
        }
        self.pending = None;
        if let IsrDecision::Accepted { isr, partition_epoch } = decision {
            self.isr = isr;
            self.partition_epoch = partition_epoch;
        }
    }

    /// The smallest log start offset of the replicas on live brokers.
    pub fn low_watermark(&self, log_start_offset: i64, cluster: &ClusterImage) -> i64 {
        self.followers
            .iter()
            .filter(|follower| cluster.alive_broker(follower.replica_id).is_some())
            .fold(log_start_offset, |lowest, follower| {
                lowest.min(follower.log_start_offset)
            })
    }

    /// The follower that a consumer in `rack` should read from (Kafka's `RackAwareReplicaSelector`): the most
    /// advanced in-sync one in that rack that has the offset and is not in maintenance. `None` means the
    /// leader.
    pub fn preferred_read_replica(
        &self,
        rack: &str,
        fetch_offset: i64,
        image: &MetadataImage,
    ) -> Option<i32> {
        let is_in_rack = |id| {
            image
                .cluster
                .alive_broker(id)
                .is_some_and(|broker| broker.rack.as_deref() == Some(rack))
        };
        if is_in_rack(self.registration.leader) {
            return None;
        }
        self.followers
            .iter()
            .filter(|follower| self.isr.contains(&follower.replica_id) && is_in_rack(follower.replica_id))
            .filter(|follower| !image.configs.in_maintenance().contains(&follower.replica_id))
            .filter(|follower| {
                (follower.log_start_offset..=follower.log_end.message_offset).contains(&fetch_offset)
            })
            .max_by_key(|follower| {
                (
                    follower.log_end.message_offset,
                    follower.caught_up_ms(),
                    follower.replica_id,
                )
            })
            .map(|follower| follower.replica_id)
    }
}

/// The time of a follower's fetch, and the leader's log end offset at that time.
#[derive(Debug, Clone, Copy)]
struct FetchSeen {
    time_ms: MonotonicMs,
    leader_end_offset: i64,
}

/// What the leader knows of one follower (Kafka's `Replica`). Offsets are -1 until it has fetched.
#[derive(Debug, Clone)]
pub(crate) struct FollowerProgress {
    pub replica_id: i32,
    pub broker_epoch: i64,
    pub log_start_offset: i64,
    pub log_end: LogOffsetMetadata,
    /// The leader's offsets when it last read for this follower. A change can end the wait of a fetch.
    pub sent_log_start_offset: i64,
    pub sent_high_watermark: i64,
    last_fetch: Option<FetchSeen>,
    /// The last time at which it had all of the leader's records.
    last_caught_up_ms: Option<MonotonicMs>,
    /// Its idle fetches. The last of them counts as its last fetch, and as a time at which it was caught up.
    idle_fetches: Option<Arc<IdleFetches>>,
    /// How often it has been sent the records at `log_end`.
    deliveries: u32,
    /// The round of confirmation that had begun when the leader last read for it.
    pub(crate) answered_round: u64,
    /// The latest round that it has confirmed, by fetching again after a response of that round.
    pub(crate) confirmed_round: u64,
    /// When this leader first knew of it as a follower.
    pub(crate) known_since_ms: MonotonicMs,
}

impl FollowerProgress {
    fn new(replica_id: i32, now_ms: MonotonicMs) -> Self {
        Self {
            replica_id,
            broker_epoch: UNKNOWN_BROKER_EPOCH,
            log_start_offset: -1,
            log_end: LogOffsetMetadata::offset_only(-1),
            sent_log_start_offset: 0,
            sent_high_watermark: 0,
            last_fetch: None,
            last_caught_up_ms: None,
            idle_fetches: None,
            deliveries: 0,
            answered_round: 0,
            confirmed_round: 0,
            known_since_ms: now_ms,
        }
    }

    /// `caught_up_ms` is the time at which the follower then counts as last caught up, if any.
    fn forget_fetches(&mut self, caught_up_ms: Option<MonotonicMs>) {
        (self.last_caught_up_ms, self.last_fetch, self.idle_fetches) = (caught_up_ms, None, None);
    }

    fn last_idle_fetch_ms(&self) -> Option<MonotonicMs> {
        self.idle_fetches.as_ref().map(|fetches| fetches.last_ms())
    }

    fn last_fetch_ms(&self) -> Option<MonotonicMs> {
        let read_ms = self.last_fetch.map(|fetch| fetch.time_ms);
        read_ms.max(self.last_idle_fetch_ms())
    }

    fn caught_up_ms(&self) -> Option<MonotonicMs> {
        self.last_caught_up_ms.max(self.last_idle_fetch_ms())
    }

    /// Records the last idle fetch as a real one. Later requests of its session no longer count.
    fn settle_idle_fetches(&mut self) {
        self.last_caught_up_ms = self.caught_up_ms();
        if let Some(time_ms) = self.last_fetch_ms()
            && let Some(fetch) = &mut self.last_fetch
        {
            fetch.time_ms = time_ms;
        }
        self.idle_fetches = None;
    }

    /// True while the partition is idle in the follower's fetch session.
    pub(crate) fn is_idle(&self) -> bool {
        let fetches = self.idle_fetches.as_ref();
        fetches.is_some_and(|fetches| !fetches.has_ended())
    }

    /// Lets the requests of `session` count as fetches from `log_end`. Returns `None` unless the last fetch,
    /// which is one of this leader epoch, had found nothing to fetch there.
    pub(crate) fn begin_idle_fetches(&mut self, session: &Arc<LastRequestTime>) -> Option<IdleFetchesGuard> {
        let leader_end_offset = self.last_fetch?.leader_end_offset;
        if leader_end_offset != self.log_end.message_offset || self.is_idle() {
            return None;
        }
        self.settle_idle_fetches();
        let (fetches, guard) = IdleFetches::begin(session);
        self.idle_fetches = Some(fetches);
        Some(guard)
    }

    /// Under steady load a follower is never at the log end when it fetches. So it also counts as caught up
    /// at the time of its previous fetch, if it now has all that the leader had then. For example, if the log
    /// ended at 100 at the previous fetch, a fetch from 100 is enough, even if the log now ends at 120.
    pub fn record_fetch(
        &mut self,
        fetch_offset: LogOffsetMetadata,
        leader_end_offset: i64,
        now_ms: MonotonicMs,
    ) {
        self.settle_idle_fetches();
        if let Some(previous) = self.last_fetch
            && fetch_offset.message_offset >= previous.leader_end_offset
        {
            self.last_caught_up_ms = self.last_caught_up_ms.max(Some(previous.time_ms));
        }
        if fetch_offset.message_offset >= leader_end_offset {
            self.last_caught_up_ms = self.last_caught_up_ms.max(Some(now_ms));
        }
        if self.log_end.message_offset != fetch_offset.message_offset {
            self.deliveries = 0;
        }
        self.log_end = fetch_offset;
        self.last_fetch = Some(FetchSeen {
            time_ms: now_ms,
            leader_end_offset,
        });
    }

    /// Notes that the follower's fetch has found records. Returns true if the follower seems to refuse them,
    /// so that the leader should check its own log for damage. The fault may as well be the follower's, so
    /// that check is asked for only at the 4th, 8th, 16th delivery and so on.
    pub(crate) fn record_delivery(&mut self) -> bool {
        self.deliveries = self.deliveries.saturating_add(1);
        self.deliveries >= DELIVERIES_TO_SUSPECT && self.deliveries.is_power_of_two()
    }

    fn is_caught_up(&self, leader_end_offset: i64, now_ms: MonotonicMs, lag_time_max_ms: i64) -> bool {
        leader_end_offset == self.log_end.message_offset || self.was_caught_up_lately(now_ms, lag_time_max_ms)
    }

    fn was_caught_up_lately(&self, now_ms: MonotonicMs, lag_time_max_ms: i64) -> bool {
        self.caught_up_ms()
            .is_some_and(|time_ms| now_ms - time_ms <= lag_time_max_ms)
    }
}

#[cfg(test)]
#[path = "replica_state_test.rs"]
mod replica_state_test;
