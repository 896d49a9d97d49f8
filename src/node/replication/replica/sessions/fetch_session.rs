//! The server's half of incremental fetch sessions (KIP-227, KIP-516). Pure.
//!
//! A session remembers a fetcher's partitions and the offsets that it was last sent. Requests and responses
//! then name only the partitions that have changed. An idle partition is not even read (`idle_partitions`).
//!
//! `max.incremental.fetch.session.cache.slots` limits the number of sessions. As in Kafka, they are split
//! into eight shards, each with its share of the slots and of the session ids. Followers' sessions are
//! privileged: they can evict those of consumers.

use std::collections::BTreeSet;
use std::sync::Arc;

use kavka_io::clock::MonotonicMs;
use uuid::Uuid;

use super::session_partitions::{OwnKeyMap, PartitionNumber, SessionPartitions, ToldOffsets};
use crate::{FetchPartition, FetchPartitionData, IdlePartitions, TopicIdPartition};

pub const INVALID_SESSION_ID: i32 = 0;
pub const INITIAL_EPOCH: i32 = 0;
pub const FINAL_EPOCH: i32 = -1;
/// `KafkaBroker.MIN_INCREMENTAL_FETCH_SESSION_EVICTION_MS`.
pub(crate) const MIN_EVICTION_MS: i64 = 120_000;
/// `KafkaBroker.NumFetchSessionCacheShards`.
pub(crate) const SHARDS: i32 = 8;
/// The limit on the partitions in all sessions of a shard, at about 300 bytes each plus the topic name. Kafka
/// has no such limit. A fetcher that gets no session simply names all partitions in every request.
pub(crate) const SHARD_PARTITIONS_MAX: usize = 250_000;
/// `Topic.MAX_NAME_LENGTH`. A fetch with a longer name gets no session, which bounds the memory.
const NAME_MAX: usize = 249;

/// Session id and epoch of a request (`FetchMetadata`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FetchMetadata {
    pub session_id: i32,
    pub epoch: i32,
}

impl FetchMetadata {
    /// Requests before version 7 have no session.
    pub const LEGACY: Self = Self {
        session_id: INVALID_SESSION_ID,
        epoch: FINAL_EPOCH,
    };

    pub(crate) fn is_full(&self) -> bool {
        self.epoch == INITIAL_EPOCH || self.epoch == FINAL_EPOCH
    }
}

pub fn next_epoch(epoch: i32) -> i32 {
    match epoch {
        ..0 => FINAL_EPOCH,
        i32::MAX => 1,
        _ => epoch + 1,
    }
}

/// A partition as the fetcher names it. If it uses a topic id, the name is `None` while that id is unknown.
/// If it uses a name, the id is nil.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct SessionPartition {
    pub topic_id: Uuid,
    pub topic: Option<Arc<str>>,
    pub partition: i32,
}

impl SessionPartition {
    #[cfg(test)]
    pub(crate) fn of(id: TopicIdPartition) -> Self {
        Self {
            topic_id: id.topic_id,
            topic: Some(id.topic_partition.topic),
            partition: id.topic_partition.partition,
        }
    }

    /// `None` while the topic id is unknown.
    pub(crate) fn resolved(&self) -> Option<TopicIdPartition> {
        let topic = self.topic.clone()?;
        Some(TopicIdPartition::new(self.topic_id, topic, self.partition))
    }

    fn is_cacheable(&self) -> bool {
        self.topic.as_ref().is_none_or(|name| name.len() <= NAME_MAX)
    }
}

/// Why a request cannot use its session.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SessionError {
    /// FETCH_SESSION_ID_NOT_FOUND
    IdNotFound,
    /// INVALID_FETCH_SESSION_EPOCH
    InvalidEpoch,
    /// FETCH_SESSION_TOPIC_ID_ERROR: only one of the session and the request uses topic ids.
    TopicId,
}

/// One partition's request and result.
#[derive(Debug, Clone)]
pub struct SessionResponse {
    pub partition: SessionPartition,
    pub request: FetchPartition,
    pub data: FetchPartitionData,
}

/// What a request has turned out to be.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FetchKind {
    /// The fetcher wants no session.
    Sessionless,
    /// The fetcher wants a new session. It is created with the response, if there is room.
    Full,
    Incremental {
        epoch: i32,
    },
}

/// What a request says about its session. `requested` must not hold a partition twice.
#[derive(Clone, Copy)]
pub struct SessionRequest<'a> {
    pub metadata: FetchMetadata,
    pub uses_topic_ids: bool,
    pub requested: &'a [(SessionPartition, FetchPartition)],
    pub forgotten: &'a [SessionPartition],
    pub now_ms: MonotonicMs,
}

#[derive(Debug)]
struct FetchSession {
    id: i32,
    /// Made by a follower.
    privileged: bool,
    uses_topic_ids: bool,
    created_ms: MonotonicMs,
    last_used_ms: MonotonicMs,
    epoch: i32,
    partitions: SessionPartitions,
    /// The number of partitions with which the session is entered in the eviction sets.
    cached_size: usize,
    /// What waits for news of the idle partitions. It is only kept here, so that it ends with the session.
    idle: Option<Arc<IdlePartitions>>,
}

/// The lowest key is evicted first, so consumers go before followers, and small sessions before large ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct EvictableKey {
    privileged: bool,
    size: usize,
    id: i32,
}

impl FetchSession {
    fn evictable_key(&self) -> EvictableKey {
        EvictableKey {
            privileged: self.privileged,
            size: self.cached_size,
            id: self.id,
        }
    }
}

/// A bounded number of sessions. Each is in `last_used`, and in the `evictable_` sets that apply to it.
#[derive(Debug)]
pub(crate) struct FetchSessionShard {
    slots: usize,
    first_id: i32,
    id_range: i32,
    sessions: OwnKeyMap<i32, FetchSession>,
    /// The time of each session's last use, and its id.
    last_used: BTreeSet<(MonotonicMs, i32)>,
    /// The sessions that were older than `MIN_EVICTION_MS` at their last use.
    evictable_by_all: BTreeSet<EvictableKey>,
    /// The same, and all sessions of consumers.
    evictable_by_privileged: BTreeSet<EvictableKey>,
    partitions: usize,
    evictions: u64,
}

/// Which shard a session id belongs to.
pub(crate) fn shard_of(session_id: i32) -> usize {
    let id_range = i32::MAX / SHARDS;
    (session_id / id_range).clamp(0, SHARDS - 1) as usize
}

impl FetchSessionShard {
    /// Shard `number` of `SHARDS`, with its share of all `slots`.
    pub fn new(number: i32, slots: usize) -> Self {
        let id_range = i32::MAX / SHARDS;
        Self {
            slots: slots / SHARDS as usize,
            // The first shard leaves out 0, which is `INVALID_SESSION_ID`.
            first_id: (number * id_range).max(1),
            id_range: id_range - i32::from(number == 0),
            sessions: OwnKeyMap::default(),
            last_used: BTreeSet::new(),
            evictable_by_all: BTreeSet::new(),
            evictable_by_privileged: BTreeSet::new(),
            partitions: 0,
            evictions: 0,
        }
    }

    /// The numbers of sessions, of their partitions, and of evictions so far.
    pub fn counts(&self) -> (usize, usize, u64) {
        (self.sessions.len(), self.partitions, self.evictions)
    }

    /// Applies a request to its session. `on_named` gets each partition of the session that the request names
    /// or forgets.
    pub(super) fn apply(
        &mut self,
        request: SessionRequest<'_>,
        on_named: &mut dyn FnMut(PartitionNumber),
    ) -> Result<FetchKind, SessionError> {
        let session_id = request.metadata.session_id;
        if request.metadata.is_full() {
            // A session named in a full request is closed.
            self.remove(session_id);
            return Ok(match request.metadata.epoch {
                FINAL_EPOCH => FetchKind::Sessionless,
                _ => FetchKind::Full,
            });
        }
        self.check(request.metadata, request.uses_topic_ids)?;
        if !request
            .requested
            .iter()
            .all(|(partition, _)| partition.is_cacheable())
        {
            return Err(self.evict_oversized(session_id));
        }
        let session = self
            .sessions
            .get_mut(&session_id)
            .ok_or(SessionError::IdNotFound)?;
        let partitions = &mut session.partitions;
        for (partition, asked) in request.requested {
            if let Some(number) = partitions.request(partition, *asked) {
                on_named(number);
            }
        }
        for partition in request.forgotten {
            if let Some(number) = partitions.remove(partition) {
                on_named(number);
            }
        }
        if !request.forgotten.is_empty() {
            partitions.release_spare_room();
        }
        if partitions.len() == 0 {
            // The partitions that the request names are still read.
            self.remove(session_id);
            return Ok(FetchKind::Sessionless);
        }
        let in_other_sessions = self.partitions - session.cached_size;
        if in_other_sessions + partitions.len() > SHARD_PARTITIONS_MAX {
            return Err(self.evict_oversized(session_id));
        }
        let epoch = next_epoch(session.epoch);
        session.epoch = epoch;
        self.touch(session_id, request.now_ms);
        Ok(FetchKind::Incremental { epoch })
    }

    /// Returns `None` if the session is gone.
    pub(super) fn partitions_mut(&mut self, session_id: i32) -> Option<&mut SessionPartitions> {
        Some(&mut self.sessions.get_mut(&session_id)?.partitions)
    }

    /// Like `partitions_mut`, for the response to the request that has given the session its `epoch`. It
    /// returns `Ok(None)` if the session is gone, and fails if another request has advanced the session.
    pub(super) fn partitions_at(
        &mut self,
        session_id: i32,
        epoch: i32,
    ) -> Result<Option<&mut SessionPartitions>, SessionError> {
        match self.sessions.get_mut(&session_id) {
            Some(session) if session.epoch != epoch => Err(SessionError::InvalidEpoch),
            session => Ok(session.map(|session| &mut session.partitions)),
        }
    }

    /// Succeeds if an incremental request is the one that its session expects.
    pub(crate) fn check(&self, metadata: FetchMetadata, uses_topic_ids: bool) -> Result<(), SessionError> {
        match self.sessions.get(&metadata.session_id) {
            None => Err(SessionError::IdNotFound),
            Some(session) if session.epoch != metadata.epoch => Err(SessionError::InvalidEpoch),
            Some(session) if session.uses_topic_ids != uses_topic_ids => Err(SessionError::TopicId),
            Some(_) => Ok(()),
        }
    }

    /// Evicts a session that has outgrown the limits. Its fetcher starts again with a full request.
    fn evict_oversized(&mut self, session_id: i32) -> SessionError {
        self.remove(session_id);
        self.evictions += 1;
        SessionError::IdNotFound
    }

    /// Creates a session from a full request and its results, if there is room or another can be evicted.
    /// Returns its id or `INVALID_SESSION_ID`.
    pub fn maybe_create(
        &mut self,
        privileged: bool,
        uses_topic_ids: bool,
        answers: &[SessionResponse],
        random: &mut dyn FnMut() -> u32,
        now_ms: MonotonicMs,
    ) -> i32 {
        if self.partitions + answers.len() > SHARD_PARTITIONS_MAX {
            self.evict_unused(now_ms);
        }
        let is_cacheable = |answer: &SessionResponse| answer.partition.is_cacheable();
        if self.partitions + answers.len() > SHARD_PARTITIONS_MAX || !answers.iter().all(is_cacheable) {
            return INVALID_SESSION_ID;
        }
        // The new session competes with the key that it would have. It has no id yet.
        let key = EvictableKey {
            privileged,
            size: answers.len(),
            id: INVALID_SESSION_ID,
        };
        let is_full = self.sessions.len() >= self.slots;
        if is_full && !self.try_evict(key, now_ms) {
            return INVALID_SESSION_ID;
        }
        let mut partitions = SessionPartitions::with_capacity(answers.len());
        for answer in answers {
            partitions.push(&answer.partition, answer.request, ToldOffsets::by(&answer.data));
        }
        let id = self.new_session_id(random);
        let session = FetchSession {
            id,
            privileged,
            uses_topic_ids,
            created_ms: now_ms,
            last_used_ms: now_ms,
            epoch: next_epoch(INITIAL_EPOCH),
            partitions,
            cached_size: 0,
            idle: None,
        };
        self.sessions.insert(id, session);
        self.touch(id, now_ms);
        id
    }

    /// Returns the answers that a response would hold, without changing the session.
    pub fn with_news(&self, session_id: i32, answers: &[SessionResponse]) -> Vec<SessionResponse> {
        let Some(FetchSession { partitions, .. }) = self.sessions.get(&session_id) else {
            return answers.to_vec();
        };
        let has_news = |answer: &&SessionResponse| {
            let number = partitions.number_if_active(&answer.partition);
            number.is_none_or(|number| partitions.is_news(number, &answer.data))
        };
        answers.iter().filter(has_news).cloned().collect()
    }

    pub(super) fn set_idle_partitions(&mut self, session_id: i32, idle: Arc<IdlePartitions>) {
        if let Some(session) = self.sessions.get_mut(&session_id) {
            session.idle = Some(idle);
        }
    }

    pub(crate) fn idle_partitions(&self, session_id: i32) -> Option<Arc<IdlePartitions>> {
        self.sessions.get(&session_id)?.idle.clone()
    }

    fn new_session_id(&self, random: &mut dyn FnMut() -> u32) -> i32 {
        loop {
            let id = self.first_id + (random() % self.id_range as u32) as i32;
            if !self.sessions.contains_key(&id) {
                return id;
            }
        }
    }

    /// A new session evicts one that has long been unused, an unprivileged one if it is privileged itself, or
    /// a smaller one that is older than `MIN_EVICTION_MS`.
    fn try_evict(&mut self, key: EvictableKey, now_ms: MonotonicMs) -> bool {
        let Some(&(last_used_ms, oldest)) = self.last_used.first() else {
            return false;
        };
        let victim = if now_ms - last_used_ms > MIN_EVICTION_MS {
            oldest
        } else {
            let evictable = if key.privileged {
                &self.evictable_by_privileged
            } else {
                &self.evictable_by_all
            };
            match evictable.first() {
                Some(first) if key >= *first => first.id,
                _ => return false,
            }
        };
        self.remove(victim);
        self.evictions += 1;
        true
    }

    fn evict_unused(&mut self, now_ms: MonotonicMs) {
        while let Some(&(last_used_ms, oldest)) = self.last_used.first()
            && now_ms - last_used_ms > MIN_EVICTION_MS
        {
            self.remove(oldest);
            self.evictions += 1;
        }
    }

    fn remove(&mut self, session_id: i32) {
        let Some(session) = self.sessions.remove(&session_id) else {
            return;
        };
        self.last_used.remove(&(session.last_used_ms, session_id));
        self.evictable_by_all.remove(&session.evictable_key());
        self.evictable_by_privileged.remove(&session.evictable_key());
        self.partitions -= session.cached_size;
    }

    /// Marks the session as used, and brings its size and its places in the eviction sets up to date.
    fn touch(&mut self, session_id: i32, now_ms: MonotonicMs) {
        let Some(session) = self.sessions.get_mut(&session_id) else {
            return;
        };
        let before_ms = std::mem::replace(&mut session.last_used_ms, now_ms);
        let is_new = !self.last_used.remove(&(before_ms, session_id));
        self.last_used.insert((now_ms, session_id));
        let was_old_enough = before_ms - session.created_ms > MIN_EVICTION_MS;
        let old_enough = now_ms - session.created_ms > MIN_EVICTION_MS;
        // Most requests change nothing by which a session is evictable.
        if !is_new && old_enough == was_old_enough && session.cached_size == session.partitions.len() {
            return;
        }
        self.evictable_by_all.remove(&session.evictable_key());
        self.evictable_by_privileged.remove(&session.evictable_key());
        self.partitions -= session.cached_size;

        session.cached_size = session.partitions.len();
        self.partitions += session.cached_size;
        if !session.privileged || old_enough {
            self.evictable_by_privileged.insert(session.evictable_key());
        }
        if old_enough {
            self.evictable_by_all.insert(session.evictable_key());
        }
    }
}

#[cfg(test)]
#[path = "fetch_session_test.rs"]
mod fetch_session_test;
