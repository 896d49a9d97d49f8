//! For each partition of a consumer: where it is fetched from, what is fetched next, and what has been
//! consumed. Pure.
//!
//! ```text
//! consumed <= read, but not confirmed <= fetched, and waiting in the queue <= next
//! ```
//!
//! Records are consumed once they are confirmed, and only `consumed` is ever committed.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use uuid::Uuid;

use super::group::Membership;
use super::records::{ConsumerRecord, Fetched, Position, Verdict};
use super::{ConsumerSettings, OffsetReset, Plan, Start, Subscription};
use crate::{ClusterError, ClusterResult, Metadata, Partition, Topic};
use kavka_concepts::TopicPartition;
use kavka_protocol::ErrorCode;
use kavka_record::NO_PARTITION_LEADER_EPOCH;

/// A broker that lags behind may deny a topic that exists, so one answer does not prove a deletion.
const DENIALS_OF_A_DELETED_TOPIC: u32 = 10;
/// The `end` of each partition if the plan has no ends.
const NO_END: i64 = i64::MAX;

/// Where the next fetch of a partition begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Next {
    /// At the group's committed offset, which must be looked up first.
    Committed,
    /// At the offset that this policy gives, which must be looked up first.
    Reset(OffsetReset),
    At(Position),
}

/// The state of one partition that the consumer reads.
#[derive(Debug)]
pub(super) struct Followed {
    pub(super) topic_id: Uuid,
    /// This is `None` from a failed fetch until the next metadata.
    pub(super) leader: Option<i32>,
    pub(super) leader_epoch: i32,
    /// The follower in our rack to which the leader has sent us.
    pub(super) read_replica: Option<i32>,
    pub(super) next: Next,
    pub(super) consumed: Option<Position>,
    /// Reading stops before this offset. It is `NO_END` if the plan has no ends.
    pub(super) end: i64,
    /// The log may have become shorter than `end`, so its end must be asked for again.
    pub(super) is_end_in_doubt: bool,
    /// No leader has checked the position yet. The position may lie in a part of the log that was truncated,
    /// so the partition is fetched even if it has reached `end`.
    pub(super) is_unchecked: bool,
    /// The records at the position belong to transactions that have ended, and the next fetch must ask how.
    pub(super) needs_outcomes: bool,
    /// How often in a row the leader has not known the leader epoch of the position.
    pub(super) unknown_epoch_count: u32,
    /// The member is giving the partition up. It is no longer read, and only waits for its last commit.
    pub(super) is_revoked: bool,
    /// The `served_count` when the partition last got records. A fetch is limited in size, so it lists the
    /// partitions with the lowest values first.
    pub(super) last_served: u64,
    /// How often in a row the metadata has lacked the topic.
    denials: u32,
}

#[derive(Debug)]
pub(super) struct Progress {
    plan: Plan,
    pub(super) settings: ConsumerSettings,
    /// The subscribed topics that exist.
    pub(super) topics: BTreeMap<Arc<str>, Topic>,
    /// The topics that have had an error other than "unknown topic" in every metadata so far. They may have
    /// existed before the consumer started.
    undecided_topics: BTreeSet<String>,
    /// How often in a row the metadata has lacked a partition that has an end.
    end_denials: u32,
    /// Counts the metadata responses that were taken in.
    pub(super) metadata_count: u64,
    /// These two wake the loops of the consumer that ask for metadata, and that look up offsets.
    pub(super) needs_metadata: bool,
    pub(super) needs_positions: bool,
    pub(super) partitions: BTreeMap<TopicPartition, Followed>,
    /// Counts the removals of partitions and topics. A look-up of offsets discards its answer if this has
    /// changed meanwhile.
    pub(super) removal_count: u64,
    /// False while more partitions are expected, as in a rebalance.
    pub(super) is_assigned: bool,
    /// The committed offsets have reached all ends. Only a member without partitions finds this out.
    pub(super) is_group_at_end: bool,
    pub(super) queue: VecDeque<Fetched>,
    pub(super) queued_bytes: usize,
    /// Counts the fetches of a partition that brought records, as a clock for `last_served`.
    pub(super) served_count: u64,
    /// The positions up to which the application has read since it last confirmed.
    pub(super) unconfirmed: BTreeMap<TopicPartition, Position>,
    pub(super) membership: Membership,
    pub(super) failure: Option<ClusterError>,
    pub(super) is_stopping: bool,
}

impl Progress {
    pub(super) fn new(plan: Plan, settings: ConsumerSettings, membership: Membership) -> Self {
        Self {
            // With an empty set of ends there is nothing to read, so no partitions are expected.
            is_assigned: plan.ends.as_ref().is_some_and(BTreeMap::is_empty),
            plan,
            settings,
            topics: BTreeMap::new(),
            undecided_topics: BTreeSet::new(),
            end_denials: 0,
            is_group_at_end: false,
            metadata_count: 0,
            needs_metadata: true,
            needs_positions: false,
            partitions: BTreeMap::new(),
            removal_count: 0,
            queue: VecDeque::new(),
            queued_bytes: 0,
            served_count: 0,
            unconfirmed: BTreeMap::new(),
            membership,
            failure: None,
            is_stopping: false,
        }
    }

    /// The topics that a member tells its group.
    pub(super) fn subscribed_topics(&self) -> Vec<String> {
        match &self.plan.subscription {
            Subscription::Topic(name) => vec![name.clone()],
            _ => self.topics.keys().map(ToString::to_string).collect(),
        }
    }

    /// Takes in new metadata. A consumer without a group also begins to follow the partitions that it finds.
    pub(super) fn learn(&mut self, metadata: Metadata) -> ClusterResult<()> {
        let undecided = self.still_undecided(&metadata);
        let were_undecided = std::mem::replace(&mut self.undecided_topics, undecided);
        self.topics = self.plan.subscription.select(metadata, &self.settings)?;
        self.needs_metadata = self.topics.is_empty();
        for (partition, followed) in &mut self.partitions {
            // The next fetch goes to the leader, which may name a follower again.
            followed.read_replica = None;
            followed.denials = match self.topics.contains_key(&partition.topic) {
                true => 0,
                false => followed.denials.saturating_add(1),
            };
        }
        if self.settings.group.is_none() {
            self.follow_subscription(&were_undecided);
        }
        self.metadata_count += 1;
        self.find_leaders();
        self.drop_deleted_topics();
        self.check_partitions_with_ends_exist()
    }

    /// The value of `undecided_topics` after this metadata.
    fn still_undecided(&self, metadata: &Metadata) -> BTreeSet<String> {
        let mut undecided = BTreeSet::new();
        for (name, topic) in &metadata.topics {
            let was_undecided = self.metadata_count == 0 || self.undecided_topics.contains(name);
            let is_undecided = topic
                .as_ref()
                .is_err_and(|error| error.code() != ErrorCode::UnknownTopicOrPartition);
            if was_undecided && is_undecided {
                undecided.insert(name.clone());
            }
        }
        undecided
    }

    /// Follows all partitions of the subscription, as a consumer without a group does.
    fn follow_subscription(&mut self, were_undecided: &BTreeSet<String>) {
        for partition in self.plan.subscription.partitions(&self.topics) {
            // A partition that earlier metadata lacked was created after the consumer started. All its
            // records are new to the consumer, so even `latest` must not skip them.
            let is_new = self.metadata_count > 0 && !were_undecided.contains(&*partition.topic);
            let reset = match self.settings.offset_reset {
                OffsetReset::Latest if is_new => OffsetReset::Earliest,
                reset => reset,
            };
            self.follow([partition], Next::Reset(reset));
        }
        self.is_assigned = true;
    }

    /// Stops reading deleted topics, but only in a consumer that has a pattern and no group. A topic that was
    /// asked for by name is still waited for, and a member's partitions are for its group to decide.
    fn drop_deleted_topics(&mut self) {
        let deleted = self
            .partitions
            .iter()
            .filter(|(_, followed)| followed.denials >= DENIALS_OF_A_DELETED_TOPIC);
        let deleted: BTreeSet<TopicPartition> = deleted.map(|(partition, _)| partition.clone()).collect();
        let is_pattern = matches!(self.plan.subscription, Subscription::Pattern(_));
        if is_pattern && self.settings.group.is_none() && !deleted.is_empty() {
            self.remove(&deleted);
        }
    }

    /// Counts a denial if a partition that has an end does not exist. After too many in a row it fails,
    /// because that end can never be reached.
    fn check_partitions_with_ends_exist(&mut self) -> ClusterResult<()> {
        let exists = |partition: &TopicPartition| {
            let topic = self.topics.get(&partition.topic);
            topic.is_some_and(|topic| partition_at(topic, partition.partition).is_some())
        };
        let mut with_end = self.plan.ends.iter().flat_map(BTreeMap::keys);
        let Some(missing) = with_end.find(|partition| !exists(partition)) else {
            self.end_denials = 0;
            return Ok(());
        };
        self.end_denials += 1;
        self.needs_metadata = true;
        if self.end_denials < DENIALS_OF_A_DELETED_TOPIC {
            return Ok(());
        }
        let message = format!("The partition {missing} does not exist.");
        Err(ClusterError::api(ErrorCode::UnknownTopicOrPartition, message))
    }

    /// Adds partitions that a group has assigned.
    pub(super) fn assign(&mut self, partitions: impl IntoIterator<Item = TopicPartition>) {
        self.follow(partitions, Next::Committed);
        self.find_leaders();
    }

    /// Adds the partitions that are not read yet. They begin at `default`, unless the plan has a start.
    fn follow(&mut self, partitions: impl IntoIterator<Item = TopicPartition>, default: Next) {
        for partition in partitions {
            let next = match self.plan.starts.remove(&partition) {
                Some(Start::Offset(offset)) => Next::At(Position::at(offset)),
                Some(Start::Reset(reset)) => Next::Reset(reset),
                None => default,
            };
            let end = match &self.plan.ends {
                // A partition that the ends leave out is not read at all.
                Some(ends) => ends.get(&partition).copied().unwrap_or(0),
                None => NO_END,
            };
            self.partitions.entry(partition).or_insert(Followed {
                topic_id: Uuid::nil(),
                leader: None,
                leader_epoch: NO_PARTITION_LEADER_EPOCH,
                read_replica: None,
                next,
                consumed: None,
                end,
                is_end_in_doubt: false,
                is_unchecked: false,
                needs_outcomes: false,
                unknown_epoch_count: 0,
                is_revoked: false,
                last_served: 0,
                denials: 0,
            });
        }
    }

    /// Takes the leaders from `topics`. A topic that has a new id is read again from its beginning.
    fn find_leaders(&mut self) {
        let mut created_again = BTreeSet::new();
        for (partition, followed) in &mut self.partitions {
            let old_id = followed.topic_id;
            followed.update_from_topic(partition.partition, self.topics.get(&partition.topic));
            if !old_id.is_nil() && old_id != followed.topic_id {
                created_again.insert(partition.clone());
            }
            self.needs_metadata |= followed.leader.is_none();
            self.needs_positions |= followed.needs_look_up();
        }
        if !created_again.is_empty() {
            self.forget_offsets(&created_again);
        }
    }

    /// Sets the position that a look-up has found, or to which a truncation leads.
    pub(super) fn seek(&mut self, partition: &TopicPartition, position: Position) -> ClusterResult<()> {
        let Some(followed) = self
            .partitions
            .get_mut(partition)
            .filter(|followed| !followed.is_revoked)
        else {
            return Ok(());
        };
        followed.next = Next::At(position);
        // A leader can find a truncation by the position's epoch, or by an offset beyond the end of its log.
        followed.is_unchecked = position.leader_epoch >= 0 || position.offset > followed.end;
        if followed.consumed.is_none() {
            followed.consumed = Some(position);
            return Ok(());
        }
        // Records from before the jump may still wait, so the new position is consumed after them: it joins
        // the queue as a fetch without records.
        let (offsets, checks_crcs) = (position.offset..NO_END, false);
        let mut jump = Fetched::new(partition.clone(), offsets, Bytes::new(), checks_crcs)?;
        jump.position = position;
        self.enqueue(jump);
        Ok(())
    }

    /// Nothing is queued after a failure. The failure may have dropped records from the queue, and consuming
    /// later ones would commit an offset beyond records that were never read.
    pub(super) fn enqueue(&mut self, fetched: Fetched) {
        if self.failure.is_none() {
            self.queued_bytes += fetched.size;
            self.queue.push_back(fetched);
        }
    }

    /// Shows the queued records to `visit`, until it leaves one unread or the queue is empty.
    pub(super) fn read(&mut self, mut visit: impl FnMut(&ConsumerRecord<'_>) -> Verdict) {
        while let Some(fetched) = self.queue.front_mut() {
            let is_exhausted = fetched.read(&mut visit);
            self.unconfirmed
                .insert(fetched.partition.clone(), fetched.position);
            match is_exhausted {
                Ok(true) => {
                    self.queued_bytes -= fetched.size;
                    self.queue.pop_front();
                }
                Ok(false) => return,
                Err(error) => {
                    self.queue.clear();
                    self.queued_bytes = 0;
                    self.failure.get_or_insert(error);
                }
            }
        }
    }

    /// All that has been read counts as consumed from now on.
    pub(super) fn confirm(&mut self) {
        for (partition, position) in std::mem::take(&mut self.unconfirmed) {
            if let Some(followed) = self.partitions.get_mut(&partition) {
                followed.consumed = Some(position);
            }
        }
    }

    /// True if the plan has ends, and everything before them has been read.
    pub(super) fn is_at_end(&self) -> bool {
        let Some(ends) = &self.plan.ends else {
            return false;
        };
        // A member without partitions is at the end only when the rest of its group is.
        let waits_for_others = self.partitions.is_empty() && !ends.is_empty() && !self.is_group_at_end;
        let knows_all_partitions = self.is_assigned && self.end_denials == 0;
        if waits_for_others || !knows_all_partitions {
            return false;
        }
        self.queue.is_empty() && self.partitions.values().all(Followed::is_fetched_to_end)
    }

    /// The ends that the group's commits must reach before a member without partitions may stop. It has to
    /// wait for that, because the partitions may be held by a member that has died.
    pub(super) fn ends_of_others(&self) -> Option<&BTreeMap<TopicPartition, i64>> {
        let is_idle = self.is_assigned && self.partitions.is_empty();
        if !is_idle || self.is_group_at_end {
            return None;
        }
        self.plan.ends.as_ref().filter(|ends| !ends.is_empty())
    }

    /// No more records of these partitions are read.
    pub(super) fn revoke(&mut self, partitions: &BTreeSet<TopicPartition>) {
        for partition in partitions {
            if let Some(followed) = self.partitions.get_mut(partition) {
                followed.is_revoked = true;
            }
        }
        self.drop_queued(partitions);
    }

    fn drop_queued(&mut self, partitions: &BTreeSet<TopicPartition>) {
        self.queue
            .retain(|fetched| !partitions.contains(&fetched.partition));
        self.queued_bytes = self.queue.iter().map(|fetched| fetched.size).sum();
    }

    pub(super) fn remove(&mut self, partitions: &BTreeSet<TopicPartition>) {
        self.partitions
            .retain(|partition, _| !partitions.contains(partition));
        self.forget_offsets(partitions);
    }

    /// Drops the queued records and the unconfirmed positions of these partitions.
    fn forget_offsets(&mut self, partitions: &BTreeSet<TopicPartition>) {
        self.drop_queued(partitions);
        self.unconfirmed
            .retain(|partition, _| !partitions.contains(partition));
        self.removal_count += 1;
    }

    pub(super) fn all_partitions(&self) -> BTreeSet<TopicPartition> {
        self.partitions.keys().cloned().collect()
    }

    /// The group has given our partitions to others, so nothing of them may be committed any more.
    pub(super) fn lose_partitions(&mut self) {
        self.is_assigned = false;
        self.remove(&self.all_partitions());
    }
}

impl Followed {
    pub(super) fn needs_look_up(&self) -> bool {
        self.is_end_in_doubt || !matches!(self.next, Next::At(_))
    }

    fn is_fetched_to_end(&self) -> bool {
        !self.is_unchecked && matches!(self.next, Next::At(next) if next.offset >= self.end)
    }

    pub(super) fn doubt_end(&mut self) {
        self.is_end_in_doubt = self.end != NO_END;
    }

    /// Takes the topic id and the leader from the metadata. If the id has changed, reading starts over.
    fn update_from_topic(&mut self, index: i32, topic: Option<&Topic>) {
        self.leader = None;
        let Some(topic) = topic else { return };
        let Some(partition) = partition_at(topic, index) else {
            return;
        };
        if !self.topic_id.is_nil() && self.topic_id != topic.id {
            // The topic was deleted and created again.
            self.next = Next::Reset(OffsetReset::Earliest);
            self.leader_epoch = NO_PARTITION_LEADER_EPOCH;
            self.consumed = None;
            self.doubt_end();
        }
        self.topic_id = topic.id;
        // Metadata with an older epoch is ignored. Its leader lacks the newest records, and would call our
        // position out of range.
        if partition.leader_epoch >= self.leader_epoch {
            (self.leader, self.leader_epoch) = (partition.leader, partition.leader_epoch);
        }
    }
}

fn partition_at(topic: &Topic, index: i32) -> Option<&Partition> {
    topic.partitions.get(usize::try_from(index).ok()?)
}
