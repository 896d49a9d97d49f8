//! The server's half of incremental fetch sessions (KIP-227, KIP-516). Pure.
//!
//! A session remembers a fetcher's partitions and the offsets that it was last sent. Requests and responses
//! then name only the partitions that have changed. A partition that returned records moves to the end of the
//! session's order, so that a busy partition cannot starve the others. A *parked* partition keeps its place
//! in that order, its `Turn`, but is not read: `idle_partitions` watches it and unparks it when it has news.
//!
//! `max.incremental.fetch.session.cache.slots` limits the number of sessions. As in Kafka, they are split
//! into eight shards, each with its share of the slots and of the session ids. Followers' sessions are
//! *privileged*: they can evict those of consumers.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use uuid::Uuid;

use crate::replica::{FetchPartition, FetchPartitionData, IdlePartitions, PartitionKey, TopicIdPartition};

pub const INVALID_SESSION_ID: i32 = 0;
pub const INITIAL_EPOCH: i32 = 0;
pub const FINAL_EPOCH: i32 = -1;
/// `KafkaBroker.MIN_INCREMENTAL_FETCH_SESSION_EVICTION_MS`.
pub const MIN_EVICTION_MS: i64 = 120_000;
/// `KafkaBroker.NumFetchSessionCacheShards`.
pub const SHARDS: i32 = 8;
/// The limit on the partitions in all sessions of a shard, at about 300 bytes each plus the topic name. Kafka
/// has no such limit. A fetcher that gets no session simply names all partitions in every request.
pub const SHARD_PARTITIONS_MAX: usize = 250_000;
/// `Topic.MAX_NAME_LENGTH`. A fetch with a longer name gets no session, which bounds the memory.
const NAME_MAX: usize = 249;

/// A partition's place in the order of its session. No two partitions of a session ever get the same.
pub(in crate::replica) type Turn = u64;

/// The broker chooses the keys of such a map, so a quick hash is safe. A client's keys need the default one.
pub(super) type OwnKeyMap<K, V> = HashMap<K, V, foldhash::fast::RandomState>;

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

    pub fn is_full(&self) -> bool {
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
    pub(in crate::replica) fn of(id: TopicIdPartition) -> Self {
        Self {
            topic_id: id.topic_id,
            topic: Some(id.topic_partition.topic),
            partition: id.topic_partition.partition,
        }
    }

    /// `None` while the topic id is unknown.
    pub(in crate::replica) fn resolved(&self) -> Option<TopicIdPartition> {
        let topic = self.topic.clone()?;
        Some(TopicIdPartition::new(self.topic_id, topic, self.partition))
    }

    fn is_cacheable(&self) -> bool {
        self.topic.as_ref().is_none_or(|name| name.len() <= NAME_MAX)
    }

    /// The name is not part of the key if there is an id, because the name can be resolved later.
    fn key(&self) -> SessionKey {
        if self.topic_id.is_nil() {
            SessionKey::Name(self.topic.clone().unwrap_or_default(), self.partition)
        } else {
            SessionKey::Id(self.topic_id, self.partition)
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum SessionKey {
    Id(Uuid, i32),
    Name(Arc<str>, i32),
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

/// The partitions that a request has to read, after its session has been looked up.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FetchContext {
    Error(SessionError),
    /// The fetcher wants no session.
    Sessionless(Vec<(SessionPartition, FetchPartition)>),
    /// The fetcher wants a new session. It is created with the response, if there is room.
    Full(Vec<(SessionPartition, FetchPartition)>),
    /// The session's partitions that are not parked, in the order in which to read them.
    Incremental {
        session_id: i32,
        epoch: i32,
        partitions: Vec<(SessionPartition, FetchPartition)>,
    },
}

/// One partition's request and result.
#[derive(Debug, Clone)]
pub struct SessionResponse {
    pub partition: SessionPartition,
    pub request: FetchPartition,
    pub data: FetchPartitionData,
}

/// A partition of a session, with the last request for it and the offsets that were last sent.
#[derive(Debug, Clone)]
struct CachedPartition {
    partition: SessionPartition,
    request: FetchPartition,
    high_watermark: i64,
    /// This broker's log start offset, as opposed to the follower's in `request`. It is not about tiered
    /// storage.
    local_log_start_offset: i64,
}

/// A fetcher ignores the offsets beside an error or a divergence. The -1 makes the next response repeat them.
fn high_watermark_told_by(answer: &FetchPartitionData) -> i64 {
    match answer.error.is_some() || answer.diverging_epoch.is_some() {
        true => -1,
        false => answer.high_watermark,
    }
}

/// True if the answer tells at most the partition's offsets.
fn is_quiet(answer: &FetchPartitionData) -> bool {
    answer.records.is_empty()
        && answer.preferred_read_replica < 0
        && answer.diverging_epoch.is_none()
        && answer.error.is_none()
}

impl CachedPartition {
    /// Remembers the offsets and returns true if the response must include the partition.
    fn update_and_check(&mut self, answer: &FetchPartitionData) -> bool {
        let mut must_respond = !is_quiet(answer);
        must_respond |= self.high_watermark != answer.high_watermark;
        self.high_watermark = high_watermark_told_by(answer);
        if self.local_log_start_offset != answer.log_start_offset {
            must_respond = true;
            self.local_log_start_offset = answer.log_start_offset;
        }
        must_respond
    }
}

/// A session's partitions in the order in which they are read. Parked ones are not read.
#[derive(Debug, Default)]
struct OrderedPartitions {
    active: BTreeMap<Turn, CachedPartition>,
    parked: OwnKeyMap<Turn, CachedPartition>,
    /// The turns of both kinds.
    turns: HashMap<SessionKey, Turn>,
    next_turn: Turn,
}

impl OrderedPartitions {
    fn len(&self) -> usize {
        self.active.len() + self.parked.len()
    }

    fn get(&self, key: &SessionKey) -> Option<&CachedPartition> {
        self.active.get(self.turns.get(key)?)
    }

    fn push(&mut self, cached: CachedPartition) {
        self.turns.insert(cached.partition.key(), self.next_turn);
        self.active.insert(self.next_turn, cached);
        self.next_turn += 1;
    }

    fn remove(&mut self, key: &SessionKey) -> Option<CachedPartition> {
        let turn = self.turns.remove(key)?;
        self.active.remove(&turn).or_else(|| self.parked.remove(&turn))
    }

    fn park(&mut self, turn: Turn) {
        if let Some(cached) = self.active.remove(&turn) {
            self.parked.insert(turn, cached);
        }
    }

    /// Returns `None` unless the partition was parked.
    fn unpark(&mut self, turn: Turn) -> Option<&CachedPartition> {
        let cached = self.parked.remove(&turn)?;
        Some(self.active.entry(turn).or_insert(cached))
    }

    /// Returns the partition, after unparking it if need be.
    fn activate(&mut self, turn: Turn) -> Option<&mut CachedPartition> {
        self.unpark(turn);
        self.active.get_mut(&turn)
    }
}

#[derive(Debug)]
struct FetchSession {
    id: i32,
    /// Made by a follower.
    privileged: bool,
    uses_topic_ids: bool,
    created_ms: i64,
    last_used_ms: i64,
    epoch: i32,
    partitions: OrderedPartitions,
    /// The number of partitions with which the session is entered in the eviction sets.
    cached_size: usize,
    /// What waits for news of the parked partitions. It is only kept here, so that it ends with the session.
    idle: Option<AssertUnwindSafe<Arc<IdlePartitions>>>,
}

/// Whether a session is privileged, its size and its id. The lowest key is evicted first, so consumers go
/// before followers, and small sessions before large ones.
type EvictableKey = (bool, usize, i32);

impl FetchSession {
    fn evictable_key(&self) -> EvictableKey {
        (self.privileged, self.cached_size, self.id)
    }

    fn update(&mut self, fetch: Vec<(SessionPartition, FetchPartition)>, forgotten: &[SessionPartition]) {
        for (partition, request) in fetch {
            let key = partition.key();
            let turn = self.partitions.turns.get(&key).copied();
            match turn.and_then(|turn| self.partitions.activate(turn)) {
                Some(cached) => cached.request = request,
                None => self.partitions.push(CachedPartition {
                    partition,
                    request,
                    high_watermark: -1,
                    local_log_start_offset: -1,
                }),
            }
        }
        for partition in forgotten {
            self.partitions.remove(&partition.key());
        }
    }

    fn active_partitions(
        &mut self,
        topic_name: &dyn Fn(Uuid) -> Option<Arc<str>>,
    ) -> Vec<(SessionPartition, FetchPartition)> {
        let mut all = Vec::with_capacity(self.partitions.active.len());
        for cached in self.partitions.active.values_mut() {
            if cached.partition.topic.is_none() {
                cached.partition.topic = topic_name(cached.partition.topic_id);
            }
            all.push((cached.partition.clone(), cached.request));
        }
        all
    }
}

/// A bounded number of sessions. Each is in `last_used`, and in the `evictable_` sets that apply to it.
#[derive(Debug)]
pub struct FetchSessionShard {
    slots: usize,
    first_id: i32,
    id_range: i32,
    sessions: OwnKeyMap<i32, FetchSession>,
    last_used: BTreeSet<(i64, i32)>,
    evictable_by_all: BTreeSet<EvictableKey>,
    evictable_by_privileged: BTreeSet<EvictableKey>,
    partitions: usize,
    evictions: u64,
}

/// Which shard a session id belongs to.
pub fn shard_of(session_id: i32) -> usize {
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

    /// Applies a request to its session. `fetch` must not hold a partition twice.
    pub fn new_context(
        &mut self,
        metadata: FetchMetadata,
        uses_topic_ids: bool,
        fetch: Vec<(SessionPartition, FetchPartition)>,
        forgotten: &[SessionPartition],
        topic_name: &dyn Fn(Uuid) -> Option<Arc<str>>,
        now_ms: i64,
    ) -> FetchContext {
        if metadata.is_full() {
            // A session named in a full request is closed.
            self.remove(metadata.session_id);
            return match metadata.epoch {
                FINAL_EPOCH => FetchContext::Sessionless(fetch),
                _ => FetchContext::Full(fetch),
            };
        }
        if let Err(error) = self.check(metadata, uses_topic_ids) {
            return FetchContext::Error(error);
        }
        let Some(session) = self.sessions.get_mut(&metadata.session_id) else {
            return FetchContext::Error(SessionError::IdNotFound);
        };
        if !fetch.iter().all(|(partition, _)| partition.is_cacheable()) {
            return self.evict_oversized(metadata.session_id);
        }
        // If the request empties the session, the partitions that it names are still read.
        let named_partitions = if forgotten.is_empty() {
            Vec::new()
        } else {
            fetch.clone()
        };
        session.update(fetch, forgotten);
        if session.partitions.len() == 0 {
            self.remove(metadata.session_id);
            return FetchContext::Sessionless(named_partitions);
        }
        if self.partitions - session.cached_size + session.partitions.len() > SHARD_PARTITIONS_MAX {
            return self.evict_oversized(metadata.session_id);
        }
        session.epoch = next_epoch(session.epoch);
        let (epoch, partitions) = (session.epoch, session.active_partitions(topic_name));
        self.touch(metadata.session_id, now_ms);
        FetchContext::Incremental {
            session_id: metadata.session_id,
            epoch,
            partitions,
        }
    }

    /// Succeeds if an incremental request is the one that its session expects.
    pub(in crate::replica) fn check(
        &self,
        metadata: FetchMetadata,
        uses_topic_ids: bool,
    ) -> Result<(), SessionError> {
        match self.sessions.get(&metadata.session_id) {
            None => Err(SessionError::IdNotFound),
            Some(session) if session.epoch != metadata.epoch => Err(SessionError::InvalidEpoch),
            Some(session) if session.uses_topic_ids != uses_topic_ids => Err(SessionError::TopicId),
            Some(_) => Ok(()),
        }
    }

    /// Evicts a session that has outgrown the limits. Its fetcher starts again with a full request.
    fn evict_oversized(&mut self, session_id: i32) -> FetchContext {
        self.remove(session_id);
        self.evictions += 1;
        FetchContext::Error(SessionError::IdNotFound)
    }

    /// Creates a session from a full request and its results, if there is room or another can be evicted.
    /// Returns its id or `INVALID_SESSION_ID`.
    pub fn maybe_create(
        &mut self,
        privileged: bool,
        uses_topic_ids: bool,
        answers: &[SessionResponse],
        random: &mut dyn FnMut() -> u32,
        now_ms: i64,
    ) -> i32 {
        if self.partitions + answers.len() > SHARD_PARTITIONS_MAX {
            self.evict_unused(now_ms);
        }
        let is_cacheable = |answer: &SessionResponse| answer.partition.is_cacheable();
        if self.partitions + answers.len() > SHARD_PARTITIONS_MAX || !answers.iter().all(is_cacheable) {
            return INVALID_SESSION_ID;
        }
        // The new session competes with the key that it would have. It has no id yet, so 0 stands in.
        let room = self.sessions.len() < self.slots
            || self.try_evict(privileged, (privileged, answers.len(), 0), now_ms);
        if !room {
            return INVALID_SESSION_ID;
        }
        let mut partitions = OrderedPartitions::default();
        for answer in answers {
            partitions.push(CachedPartition {
                partition: answer.partition.clone(),
                request: answer.request,
                high_watermark: high_watermark_told_by(&answer.data),
                local_log_start_offset: answer.data.log_start_offset,
            });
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

    /// Removes from `answers` the partitions without news, and returns the answers that may be parked. This
    /// fails if another request has advanced the session beyond `epoch` in the meantime.
    pub fn finish_incremental(
        &mut self,
        session_id: i32,
        epoch: i32,
        answers: &mut Vec<SessionResponse>,
    ) -> Result<Vec<SessionResponse>, SessionError> {
        let mut quiet = Vec::new();
        // If the session was evicted during the request, the response holds all that was read, as in Kafka.
        let Some(session) = self.sessions.get_mut(&session_id) else {
            return Ok(quiet);
        };
        if session.epoch != epoch {
            answers.clear();
            return Err(SessionError::InvalidEpoch);
        }
        answers.retain(|answer| {
            let OrderedPartitions {
                active,
                turns,
                next_turn,
                ..
            } = &mut session.partitions;
            let Some(turn) = turns.get_mut(&answer.partition.key()) else {
                return true;
            };
            let Some(cached) = active.get_mut(turn) else {
                return true;
            };
            let must_respond = cached.update_and_check(&answer.data);
            if is_quiet(&answer.data) {
                quiet.push(answer.clone());
            }
            // A partition that has returned records moves to the end of the order.
            if !answer.data.records.is_empty()
                && let Some(cached) = active.remove(turn)
            {
                *turn = *next_turn;
                *next_turn += 1;
                active.insert(*turn, cached);
            }
            must_respond
        });
        Ok(quiet)
    }

    /// Returns the answers that [`Self::finish_incremental`] would keep, without changing the session.
    pub fn with_news(&self, session_id: i32, answers: &[SessionResponse]) -> Vec<SessionResponse> {
        let session = self.sessions.get(&session_id);
        let has_news = |answer: &&SessionResponse| {
            let cached = session.and_then(|session| session.partitions.get(&answer.partition.key()));
            cached.is_none_or(|cached| cached.clone().update_and_check(&answer.data))
        };
        answers.iter().filter(has_news).cloned().collect()
    }

    pub fn contains(&self, session_id: i32) -> bool {
        self.sessions.contains_key(&session_id)
    }

    /// Leaves the partition out of the session's fetches until it is unparked or a request names it.
    /// This and `unpark` take keys. The node itself uses `park_turn` and `unpark_turns`, which spare the
    /// lookup.
    pub fn park(&mut self, session_id: i32, (topic_id, index): PartitionKey) {
        if let Some(turn) = self.turn_of_key(session_id, &SessionKey::Id(topic_id, index)) {
            self.park_turn(session_id, turn);
        }
    }

    /// Unparks the partitions, and returns those that were parked.
    pub fn unpark(
        &mut self,
        session_id: i32,
        keys: &[PartitionKey],
    ) -> Vec<(SessionPartition, FetchPartition)> {
        let turns = keys
            .iter()
            .filter_map(|&(topic_id, index)| self.turn_of_key(session_id, &SessionKey::Id(topic_id, index)))
            .collect();
        self.unpark_turns(session_id, turns).unwrap_or_default()
    }

    pub(super) fn turn_of(&self, session_id: i32, partition: &SessionPartition) -> Option<Turn> {
        self.turn_of_key(session_id, &partition.key())
    }

    fn turn_of_key(&self, session_id: i32, key: &SessionKey) -> Option<Turn> {
        self.sessions.get(&session_id)?.partitions.turns.get(key).copied()
    }

    pub(super) fn park_turn(&mut self, session_id: i32, turn: Turn) {
        if let Some(session) = self.sessions.get_mut(&session_id) {
            session.partitions.park(turn);
        }
    }

    /// Unparks partitions for the request that is about to be applied.
    pub(super) fn activate(&mut self, session_id: i32, turns: &[Turn]) {
        if let Some(session) = self.sessions.get_mut(&session_id) {
            for turn in turns {
                session.partitions.unpark(*turn);
            }
        }
    }

    /// Unparks the partitions. Returns those that were parked, in the session's order, or `None` if the
    /// session is gone.
    pub(super) fn unpark_turns(
        &mut self,
        session_id: i32,
        mut turns: Vec<Turn>,
    ) -> Option<Vec<(SessionPartition, FetchPartition)>> {
        let partitions = &mut self.sessions.get_mut(&session_id)?.partitions;
        turns.sort_unstable();
        let unparked = turns.into_iter().filter_map(|turn| {
            let cached = partitions.unpark(turn)?;
            Some((cached.partition.clone(), cached.request))
        });
        Some(unparked.collect())
    }

    pub(super) fn set_idle_partitions(&mut self, session_id: i32, idle: Arc<IdlePartitions>) {
        if let Some(session) = self.sessions.get_mut(&session_id) {
            session.idle = Some(AssertUnwindSafe(idle));
        }
    }

    pub(in crate::replica) fn idle_partitions(&self, session_id: i32) -> Option<Arc<IdlePartitions>> {
        Some(self.sessions.get(&session_id)?.idle.as_ref()?.0.clone())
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
    fn try_evict(&mut self, privileged: bool, key: EvictableKey, now_ms: i64) -> bool {
        let Some(&(last_used_ms, oldest)) = self.last_used.first() else {
            return false;
        };
        let victim = if now_ms - last_used_ms > MIN_EVICTION_MS {
            oldest
        } else {
            let evictable = if privileged {
                &self.evictable_by_privileged
            } else {
                &self.evictable_by_all
            };
            match evictable.first() {
                Some(first) if key >= *first => first.2,
                _ => return false,
            }
        };
        self.remove(victim);
        self.evictions += 1;
        true
    }

    fn evict_unused(&mut self, now_ms: i64) {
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
    fn touch(&mut self, session_id: i32, now_ms: i64) {
        let Some(session) = self.sessions.get_mut(&session_id) else {
            return;
        };
        let before_ms = std::mem::replace(&mut session.last_used_ms, now_ms);
        let is_new = !self.last_used.remove(&(before_ms, session_id));
        self.last_used.insert((now_ms, session_id));
        let [was_old_enough, old_enough] =
            [before_ms, now_ms].map(|ms| ms - session.created_ms > MIN_EVICTION_MS);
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
