//! The partitions of one fetch session, with what was last asked and told of each. Pure.
//!
//! A partition that has returned records moves to the end of the session's order, so that a busy partition
//! cannot starve the others. An idle partition keeps its place in that order, but is not read.
//!
//! A request looks a partition up by its key once. From then on, its `PartitionNumber` names it.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use uuid::Uuid;

use super::fetch_session::SessionPartition;
use crate::{FetchPartition, FetchPartitionData};

/// No two partitions of a session ever get the same number.
pub(crate) type PartitionNumber = u64;

/// A map with a quick hash, for keys that the broker chooses. Keys that a client chooses need the default
/// hash, which resists deliberate collisions.
pub(super) type OwnKeyMap<K, V> = HashMap<K, V, foldhash::fast::RandomState>;

/// Places are ordered as the session reads their partitions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SessionPlace {
    /// A partition that moves to the end of the order gets a turn above all others.
    turn: u64,
    pub number: PartitionNumber,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) enum SessionKey {
    Id(u128, i32),
    Name(Arc<str>, i32),
}

impl SessionKey {
    /// The name is not part of the key if there is an id, because the name can be resolved later.
    pub(super) fn of(partition: &SessionPartition) -> Self {
        match partition.topic_id.is_nil() {
            true => Self::Name(partition.topic.clone().unwrap_or_default(), partition.partition),
            false => Self::Id(partition.topic_id.as_u128(), partition.partition),
        }
    }
}

/// The offsets that a fetcher was last sent for a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ToldOffsets {
    high_watermark: i64,
    log_start_offset: i64,
}

impl ToldOffsets {
    const NONE: Self = Self {
        high_watermark: -1,
        log_start_offset: -1,
    };

    /// A fetcher ignores the offsets beside an error or a divergence. The high watermark then counts as -1,
    /// which differs from any real one, so that the next response repeats the offsets.
    pub(super) fn by(answer: &FetchPartitionData) -> Self {
        let is_ignored = answer.error.is_some() || answer.diverging_epoch.is_some();
        Self {
            high_watermark: if is_ignored { -1 } else { answer.high_watermark },
            log_start_offset: answer.log_start_offset,
        }
    }

    /// True if the answer says anything else than these offsets, so that a response must include it.
    fn differ_from(self, answer: &FetchPartitionData) -> bool {
        !is_quiet(answer) || self != Self::by(answer)
    }
}

/// True if the answer tells at most the partition's offsets.
pub(super) fn is_quiet(answer: &FetchPartitionData) -> bool {
    answer.records.is_empty()
        && answer.preferred_read_replica < 0
        && answer.diverging_epoch.is_none()
        && answer.error.is_none()
}

#[derive(Debug)]
pub(super) struct CachedPartition {
    pub partition: SessionPartition,
    /// What the fetcher last asked for.
    pub request: FetchPartition,
    pub place: SessionPlace,
    told: ToldOffsets,
    is_idle: bool,
}

#[derive(Debug, Default)]
pub(super) struct SessionPartitions {
    all: OwnKeyMap<PartitionNumber, CachedPartition>,
    numbers: HashMap<SessionKey, PartitionNumber>,
    /// The places of the partitions that are not idle.
    active: BTreeSet<SessionPlace>,
    /// A new partition's first turn is also its number.
    next_turn: u64,
}

impl SessionPartitions {
    pub(super) fn with_capacity(partitions: usize) -> Self {
        let mut empty = Self::default();
        empty.all.reserve(partitions);
        empty.numbers.reserve(partitions);
        empty
    }

    pub(super) fn len(&self) -> usize {
        self.all.len()
    }

    pub(super) fn number_of(&self, key: &SessionKey) -> Option<PartitionNumber> {
        self.numbers.get(key).copied()
    }

    pub(super) fn number_if_active(&self, partition: &SessionPartition) -> Option<PartitionNumber> {
        let number = self.number_of(&SessionKey::of(partition))?;
        (!self.all.get(&number)?.is_idle).then_some(number)
    }

    /// Adds a partition at the end of the order.
    pub(super) fn push(&mut self, partition: &SessionPartition, request: FetchPartition, told: ToldOffsets) {
        let (turn, number) = (self.next_turn, self.next_turn);
        self.next_turn += 1;
        let cached = CachedPartition {
            partition: partition.clone(),
            request,
            place: SessionPlace { turn, number },
            told,
            is_idle: false,
        };
        self.numbers.insert(SessionKey::of(partition), number);
        self.active.insert(cached.place);
        self.all.insert(number, cached);
    }

    /// Notes what a request asks of a partition, which is active afterwards. Returns its number, unless it is
    /// new to the session.
    pub(super) fn request(
        &mut self,
        partition: &SessionPartition,
        request: FetchPartition,
    ) -> Option<PartitionNumber> {
        let Some(number) = self.number_of(&SessionKey::of(partition)) else {
            self.push(partition, request, ToldOffsets::NONE);
            return None;
        };
        self.all.get_mut(&number)?.request = request;
        self.unpark(number);
        Some(number)
    }

    /// Returns the number that the partition had.
    pub(super) fn remove(&mut self, partition: &SessionPartition) -> Option<PartitionNumber> {
        let number = self.numbers.remove(&SessionKey::of(partition))?;
        let cached = self.all.remove(&number)?;
        self.active.remove(&cached.place);
        Some(number)
    }

    /// Shrinks the maps if less than a quarter of their room is used. The limit on the number of partitions
    /// in all sessions bounds the memory only if a session frees the room of the partitions that it removes.
    pub(super) fn release_spare_room(&mut self) {
        if self.all.capacity() > 4 * self.len() {
            self.all.shrink_to_fit();
            self.numbers.shrink_to_fit();
        }
    }

    #[cfg(test)]
    pub(super) fn room(&self) -> usize {
        self.all.capacity().max(self.numbers.capacity())
    }

    pub(super) fn park(&mut self, number: PartitionNumber) {
        if let Some(cached) = self.all.get_mut(&number) {
            cached.is_idle = true;
            self.active.remove(&cached.place);
        }
    }

    /// Returns `None` unless the partition was idle.
    pub(super) fn unpark(&mut self, number: PartitionNumber) -> Option<&CachedPartition> {
        let cached = self.all.get_mut(&number).filter(|cached| cached.is_idle)?;
        cached.is_idle = false;
        self.active.insert(cached.place);
        Some(cached)
    }

    pub(super) fn idle_topics(&self) -> impl Iterator<Item = &Arc<str>> {
        let idle = self.all.values().filter(|cached| cached.is_idle);
        idle.filter_map(|cached| cached.partition.topic.as_ref())
    }

    /// Visits the active partitions in their order. It first tries to name the topics that were unknown.
    pub(super) fn for_each_active(
        &mut self,
        topic_name: &dyn Fn(Uuid) -> Option<Arc<str>>,
        mut visit: impl FnMut(&CachedPartition),
    ) {
        for place in &self.active {
            let Some(cached) = self.all.get_mut(&place.number) else {
                continue;
            };
            if cached.partition.topic.is_none() {
                cached.partition.topic = topic_name(cached.partition.topic_id);
            }
            visit(cached);
        }
    }

    /// True if a response must include this answer.
    pub(super) fn is_news(&self, number: PartitionNumber, answer: &FetchPartitionData) -> bool {
        let cached = self.all.get(&number);
        cached.is_none_or(|cached| cached.told.differ_from(answer))
    }

    /// Notes that the fetcher gets this answer, and moves the partition to the end of the order if the answer
    /// has records. Returns true if the response must include the answer. For an idle or unknown partition,
    /// nothing is noted and the result is true.
    pub(super) fn tell(&mut self, number: PartitionNumber, answer: &FetchPartitionData) -> bool {
        let Some(cached) = self.all.get_mut(&number).filter(|cached| !cached.is_idle) else {
            return true;
        };
        if !answer.records.is_empty() {
            self.active.remove(&cached.place);
            cached.place.turn = self.next_turn;
            self.next_turn += 1;
            self.active.insert(cached.place);
        }
        let is_news = cached.told.differ_from(answer);
        cached.told = ToldOffsets::by(answer);
        is_news
    }
}
