//! For each partition of a consumer: where it is fetched from, what is fetched next, and what has been
//! consumed. Pure.
//!
//! ```text
//! consumed <= read, but not confirmed <= fetched, and waiting in the queue <= next
//! ```
//!
//! Only `consumed` is ever committed.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use regex::bytes::Regex;
use uuid::Uuid;

use super::group::Membership;
use super::records::{ConsumerRecord, Fetched, Position, Verdict};
use super::{ConsumerSettings, OffsetReset, about_topic, is_transient};
use crate::cluster_client::{ClusterError, ClusterResult, Metadata, Topic};
use crate::log::TopicPartition;
use crate::protocol::ErrorCode;

/// A broker that lags behind may deny a topic that exists, so one answer does not prove a deletion.
const DENIALS_OF_A_DELETED_TOPIC: u32 = 10;

#[derive(Debug, Clone)]
pub(crate) enum Subscription {
    Topic(String),
    /// The expression must match a whole name.
    Pattern(Regex),
    /// These are read without a group.
    Partitions(BTreeSet<TopicPartition>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Start {
    Offset(i64),
    Reset(OffsetReset),
}

/// What a consumer reads.
#[derive(Debug, Clone)]
pub(crate) struct Plan {
    pub(crate) subscription: Subscription,
    /// Other partitions begin at the group's offset, or by `auto.offset.reset`.
    pub(crate) starts: BTreeMap<TopicPartition, Start>,
    /// If there are ends, nothing is read from them on, and nothing of other partitions.
    pub(crate) ends: Option<BTreeMap<TopicPartition, i64>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Next {
    Committed,
    Reset(OffsetReset),
    At(Position),
}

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
    pub(super) end: i64,
    /// The partition only waits for its last commit.
    pub(super) is_revoked: bool,
    /// Partitions that had to wait longest come first in a fetch, whose size is limited.
    pub(super) last_served: u64,
    denials: u32,
}

#[derive(Debug)]
pub(super) struct Progress {
    plan: Plan,
    pub(super) settings: ConsumerSettings,
    /// The subscribed topics that exist.
    pub(super) topics: BTreeMap<Arc<str>, Topic>,
    pub(super) metadata_count: u64,
    pub(super) needs_metadata: bool,
    pub(super) needs_positions: bool,
    pub(super) partitions: BTreeMap<TopicPartition, Followed>,
    /// Counts the removals of partitions, so that an offset that was looked up before one is not used.
    pub(super) removal_count: u64,
    /// False while more partitions are expected, as in a rebalance.
    pub(super) is_assigned: bool,
    pub(super) queue: VecDeque<Fetched>,
    pub(super) queued_bytes: usize,
    pub(super) served_count: u64,
    pub(super) unconfirmed: BTreeMap<TopicPartition, Position>,
    pub(super) membership: Membership,
    pub(super) failure: Option<ClusterError>,
    pub(super) is_stopping: bool,
}

impl Plan {
    pub(crate) fn new(subscription: Subscription) -> Self {
        Self {
            subscription,
            starts: BTreeMap::new(),
            ends: None,
        }
    }
}

impl Subscription {
    /// The topics to ask about, or `None` for all.
    pub(super) fn names(&self) -> Option<Vec<&str>> {
        match self {
            Self::Topic(name) => Some(vec![name]),
            Self::Pattern(_) => None,
            Self::Partitions(partitions) => {
                let mut names: Vec<&str> = partitions.iter().map(|it| &*it.topic).collect();
                names.dedup();
                Some(names)
            }
        }
    }

    /// Picks our topics from the answer to a request for [`Self::names`].
    pub(super) fn select(
        &self,
        metadata: Metadata,
        settings: &ConsumerSettings,
    ) -> ClusterResult<BTreeMap<Arc<str>, Topic>> {
        let mut topics = BTreeMap::new();
        for (name, topic) in metadata.topics {
            match (self, topic) {
                (Self::Pattern(pattern), _) if !pattern.is_match(name.as_bytes()) => {}
                (Self::Pattern(_), Ok(topic)) if topic.is_internal && settings.excludes_internal_topics => {}
                (_, Ok(topic)) => drop(topics.insert(name.into(), topic)),
                (_, Err(error)) if is_transient(&error) => {}
                (_, Err(error)) => return Err(about_topic(error, &name)),
            }
        }
        Ok(topics)
    }

    pub(super) fn partitions(&self, topics: &BTreeMap<Arc<str>, Topic>) -> Vec<TopicPartition> {
        if let Self::Partitions(partitions) = self {
            return partitions.iter().cloned().collect();
        }
        let all = topics.iter().flat_map(|(name, topic)| {
            topic
                .partitions
                .iter()
                .map(|it| TopicPartition::new(name.clone(), it.index))
        });
        all.collect()
    }
}

impl Progress {
    pub(super) fn new(plan: Plan, settings: ConsumerSettings, membership: Membership) -> Self {
        Self {
            is_assigned: plan.ends.as_ref().is_some_and(BTreeMap::is_empty),
            plan,
            settings,
            topics: BTreeMap::new(),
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

    pub(super) fn learn(&mut self, metadata: Metadata) -> ClusterResult<()> {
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
            // All records of a partition that appears later are newer than the consumer.
            let reset = match self.settings.offset_reset {
                OffsetReset::Latest if self.metadata_count > 0 => OffsetReset::Earliest,
                reset => reset,
            };
            self.follow(
                self.plan.subscription.partitions(&self.topics),
                Next::Reset(reset),
            );
            self.is_assigned = true;
        }
        self.metadata_count += 1;
        self.find_leaders();
        self.drop_deleted_topics()
    }

    fn drop_deleted_topics(&mut self) -> ClusterResult<()> {
        let is_deleted = |followed: &Followed| followed.denials >= DENIALS_OF_A_DELETED_TOPIC;
        let deleted = self
            .partitions
            .iter()
            .filter(|(_, followed)| is_deleted(followed));
        let deleted: BTreeSet<TopicPartition> = deleted.map(|(it, _)| it.clone()).collect();
        match (deleted.first(), &self.plan.subscription) {
            (Some(first), _) if self.plan.ends.is_some() => {
                return Err(about_topic(
                    ErrorCode::UnknownTopicOrPartition.into(),
                    &first.topic,
                ));
            }
            (Some(_), Subscription::Pattern(_)) if self.settings.group.is_none() => self.remove(&deleted),
            _ => {}
        }
        Ok(())
    }

    /// Adds partitions that a group has assigned.
    pub(super) fn assign(&mut self, partitions: impl IntoIterator<Item = TopicPartition>) {
        self.follow(partitions, Next::Committed);
        self.find_leaders();
    }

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
                is_revoked: false,
                last_served: 0,
                denials: 0,
            });
        }
    }

    fn find_leaders(&mut self) {
        for (partition, followed) in &mut self.partitions {
            followed.find_leader(partition.partition, self.topics.get(&partition.topic));
            self.needs_metadata |= followed.leader.is_none();
            self.needs_positions |= !matches!(followed.next, Next::At(_));
        }
    }

    /// Sets the position that a look-up has found.
    pub(super) fn seek(&mut self, partition: &TopicPartition, position: Position) -> ClusterResult<()> {
        let Some(followed) = self.partitions.get_mut(partition).filter(|it| !it.is_revoked) else {
            return Ok(());
        };
        followed.next = Next::At(position);
        if followed.consumed.is_none() {
            followed.consumed = Some(position);
            return Ok(());
        }
        // Records from before the jump may still wait, so the new position is consumed after them.
        let nothing = Fetched::new(partition.clone(), position.offset..i64::MAX, Bytes::new(), false)?;
        self.queue.push_back(nothing);
        Ok(())
    }

    pub(super) fn read(&mut self, mut visit: impl FnMut(&ConsumerRecord<'_>) -> Verdict) {
        while let Some(fetched) = self.queue.front_mut() {
            let result = fetched.read(&mut visit);
            self.unconfirmed
                .insert(fetched.partition.clone(), fetched.position);
            match result {
                Ok(true) => {
                    self.queued_bytes -= fetched.size;
                    self.queue.pop_front();
                }
                Ok(false) => return,
                Err(error) => {
                    self.queue.clear();
                    self.queued_bytes = 0;
                    self.failure = Some(error);
                }
            }
        }
    }

    pub(super) fn confirm(&mut self) {
        for (partition, position) in std::mem::take(&mut self.unconfirmed) {
            if let Some(followed) = self.partitions.get_mut(&partition) {
                followed.consumed = Some(position);
            }
        }
    }

    /// True if the plan has ends, and everything before them has been read.
    pub(super) fn is_at_end(&self) -> bool {
        let is_at_end = |it: &Followed| matches!(it.next, Next::At(next) if next.offset >= it.end);
        self.plan.ends.is_some()
            && self.is_assigned
            && self.queue.is_empty()
            && self.partitions.values().all(is_at_end)
    }

    /// No more records of these partitions are read.
    pub(super) fn revoke(&mut self, partitions: &BTreeSet<TopicPartition>) {
        for partition in partitions {
            if let Some(followed) = self.partitions.get_mut(partition) {
                followed.is_revoked = true;
            }
        }
        self.queue
            .retain(|fetched| !partitions.contains(&fetched.partition));
        self.queued_bytes = self.queue.iter().map(|fetched| fetched.size).sum();
    }

    pub(super) fn remove(&mut self, partitions: &BTreeSet<TopicPartition>) {
        self.revoke(partitions);
        self.partitions
            .retain(|partition, _| !partitions.contains(partition));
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
        }
        self.topic_id = id;
        // A deposed leader lacks the newest records, and would call our position out of range.
        if partition.leader_epoch >= self.leader_epoch {
            (self.leader, self.leader_epoch) = (partition.leader, partition.leader_epoch);
        }
    }
}
