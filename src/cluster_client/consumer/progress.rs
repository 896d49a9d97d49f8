//! For each partition of a consumer: where it is fetched from, what is fetched next, and what has been
//! consumed. Pure.
//!
//! ```text
//! consumed <= read, but not confirmed <= fetched, and waiting in the queue <= next
//! ```
//!
//! The application reads records from the queue, and *confirms* them once they have reached their
//! destination, such as stdout. Only then are they consumed, and only `consumed` is ever committed.
//!
//! The *plan* says what to read: a subscription, and perhaps start offsets and *ends*, the offsets at which
//! reading stops. A *denial* is a Metadata response that lacks a topic or a partition.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use uuid::Uuid;

use super::group::Membership;
use super::records::{ConsumerRecord, Fetched, Position, Verdict};
use super::{ConsumerSettings, OffsetReset, Plan, Start, Subscription};
use crate::cluster_client::{ClusterError, ClusterResult, Metadata, Topic};
use crate::common::TopicPartition;
use crate::protocol::ErrorCode;
use crate::stable_sort::CollectByInsert;

/// A broker that lags behind may deny a topic that exists, so one answer does not prove a deletion.
const DENIALS_OF_A_DELETED_TOPIC: u32 = 10;

/// Where the next fetch of a partition begins. The offsets of the first two must be asked for before it can
/// be sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Next {
    Committed,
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
    /// Reading stops before this offset. It is `i64::MAX` if the plan has no ends.
    pub(super) end: i64,
    /// The log may have become shorter than `end`, so its end must be asked for again.
    pub(super) is_end_in_doubt: bool,
    /// No leader has checked the position yet. It may lie in a part of the log that was truncated, so it is
    /// fetched even at the end.
    pub(super) is_unchecked: bool,
    /// How often in a row the leader has not known the leader epoch of the position.
    pub(super) unknown_epoch_count: u32,
    /// The partition only waits for its last commit.
    pub(super) is_revoked: bool,
    /// Partitions that had to wait longest come first in a fetch, whose size is limited.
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
    /// The topics of which no metadata has yet said whether they exist.
    undecided_topics: BTreeSet<String>,
    /// How often in a row the metadata has lacked a partition that has an end.
    end_denials: u32,
    pub(super) metadata_count: u64,
    pub(super) needs_metadata: bool,
    pub(super) needs_positions: bool,
    pub(super) partitions: BTreeMap<TopicPartition, Followed>,
    /// Counts the removals of partitions and topics, so that an offset from before one is not used.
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
        let is_first = self.metadata_count == 0;
        let undecided = metadata.topics.iter().filter(|(name, topic)| {
            let is_undecided = topic
                .as_ref()
                .is_err_and(|it| it.code() != ErrorCode::UnknownTopicOrPartition);
            is_undecided && (is_first || self.undecided_topics.contains(*name))
        });
        let undecided = undecided.map(|(name, _)| name.clone()).collect();
        let were_undecided = std::mem::replace(&mut self.undecided_topics, undecided);
        self.topics = self.plan.subscription.select(metadata, &self.settings)?;
        self.needs_metadata = self.topics.is_empty();
        for (partition, followed) in &mut self.partitions {
            followed.read_replica = None;
            followed.denials = match self.topics.contains_key(&partition.topic) {
                true => 0,
                false => followed.denials.saturating_add(1),
            };
        }
        if self.settings.group.is_none() {
            for partition in self.plan.subscription.partitions(&self.topics) {
                // All records of a partition that appears later are newer than the consumer.
                let is_new = !is_first && !were_undecided.contains(&*partition.topic);
                let reset = match self.settings.offset_reset {
                    OffsetReset::Latest if is_new => OffsetReset::Earliest,
                    reset => reset,
                };
                self.follow([partition], Next::Reset(reset));
            }
            self.is_assigned = true;
        }
        self.metadata_count += 1;
        self.find_leaders();
        self.drop_deleted_topics();
        self.expect_ends()
    }

    /// Only a consumer of a pattern without a group decides by itself to stop reading a deleted topic.
    fn drop_deleted_topics(&mut self) {
        let deleted = self
            .partitions
            .iter()
            .filter(|(_, it)| it.denials >= DENIALS_OF_A_DELETED_TOPIC);
        let deleted: BTreeSet<TopicPartition> = deleted.map(|(it, _)| it.clone()).collect_by_insert();
        let is_pattern = matches!(self.plan.subscription, Subscription::Pattern(_));
        if is_pattern && self.settings.group.is_none() && !deleted.is_empty() {
            self.remove(&deleted);
        }
    }

    /// Fails if a partition stays away whose end must be reached.
    fn expect_ends(&mut self) -> ClusterResult<()> {
        let exists = |partition: &TopicPartition| {
            let topic = self
                .topics
                .get(&partition.topic)
                .zip(usize::try_from(partition.partition).ok());
            topic.is_some_and(|(topic, index)| index < topic.partitions.len())
        };
        let Some(missing) = self
            .plan
            .ends
            .iter()
            .flat_map(BTreeMap::keys)
            .find(|it| !exists(it))
        else {
            self.end_denials = 0;
            return Ok(());
        };
        (self.end_denials, self.needs_metadata) = (self.end_denials + 1, true);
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
            let end_in = |ends: &BTreeMap<_, i64>| ends.get(&partition).copied().unwrap_or(0);
            let end = self.plan.ends.as_ref().map_or(i64::MAX, end_in);
            self.partitions.entry(partition).or_insert(Followed {
                topic_id: Uuid::nil(),
                leader: None,
                leader_epoch: -1,
                read_replica: None,
                next,
                consumed: None,
                end,
                is_end_in_doubt: false,
                is_unchecked: false,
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
            followed.find_leader(partition.partition, self.topics.get(&partition.topic));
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
        let Some(followed) = self.partitions.get_mut(partition).filter(|it| !it.is_revoked) else {
            return Ok(());
        };
        followed.next = Next::At(position);
        followed.is_unchecked = position.leader_epoch >= 0 || position.offset > followed.end;
        if followed.consumed.is_none() {
            followed.consumed = Some(position);
            return Ok(());
        }
        // Records from before the jump may still wait, so the new position is consumed after them: it joins
        // the queue as a fetch without records.
        let mut nothing = Fetched::new(partition.clone(), position.offset..i64::MAX, Bytes::new(), false)?;
        nothing.position = position;
        self.enqueue(nothing);
        Ok(())
    }

    /// A failure may have left a hole in the queue, and nothing behind a hole may be consumed.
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
        let is_at_end =
            |it: &Followed| !it.is_unchecked && matches!(it.next, Next::At(next) if next.offset >= it.end);
        // A member without partitions is at the end only when the rest of its group is.
        let waits_for_others = self.partitions.is_empty() && !ends.is_empty() && !self.is_group_at_end;
        self.is_assigned
            && self.end_denials == 0
            && !waits_for_others
            && self.queue.is_empty()
            && self.partitions.values().all(is_at_end)
    }

    /// The ends that a member without partitions waits for. A member that has died may still hold them.
    pub(super) fn ends_of_others(&self) -> Option<&BTreeMap<TopicPartition, i64>> {
        let is_idle = self.is_assigned && self.partitions.is_empty() && !self.is_group_at_end;
        self.plan.ends.as_ref().filter(|ends| is_idle && !ends.is_empty())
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

    /// Drops all that is on its way to being consumed.
    fn forget_offsets(&mut self, partitions: &BTreeSet<TopicPartition>) {
        self.drop_queued(partitions);
        self.unconfirmed
            .retain(|partition, _| !partitions.contains(partition));
        self.removal_count += 1;
    }

    pub(super) fn all_partitions(&self) -> BTreeSet<TopicPartition> {
        self.partitions.keys().cloned().collect_by_insert()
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

    pub(super) fn doubt_end(&mut self) {
        self.is_end_in_doubt = self.end != i64::MAX;
    }

    fn find_leader(&mut self, index: i32, topic: Option<&Topic>) {
        self.leader = None;
        let found = topic.zip(usize::try_from(index).ok());
        let Some((id, partition)) = found.and_then(|(it, index)| Some((it.id, it.partitions.get(index)?)))
        else {
            return;
        };
        if !self.topic_id.is_nil() && self.topic_id != id {
            // The topic was deleted and created again.
            (self.next, self.leader_epoch) = (Next::Reset(OffsetReset::Earliest), -1);
            self.consumed = None;
            self.doubt_end();
        }
        self.topic_id = id;
        // A deposed leader lacks the newest records, and would call our position out of range.
        if partition.leader_epoch >= self.leader_epoch {
            (self.leader, self.leader_epoch) = (partition.leader, partition.leader_epoch);
        }
    }
}
