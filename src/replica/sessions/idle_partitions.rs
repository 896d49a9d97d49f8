//! Keeps the partitions without news out of a session's fetches, so that a fetch costs only as much as its
//! partitions with news.
//!
//! Each partition of a session is in one of two states:
//!
//! | state | each fetch | it ends when |
//! | --- | --- | --- |
//! | active | reads it | a response has told the fetcher all there is to know of it |
//! | parked | skips it | it has an event, a request names it, or the `SessionReader` changes |
//!
//! An *event* is any change of the partition that could alter its answer, such as an append. A *watch* enters
//! the partition in `changed` at its next event. A partition is named there by its `Turn`, a number that is
//! its place in the session's order. A *shard* is the part of the session cache that holds the session.
//!
//! A partition is parked only after its watch is registered and it has been found unchanged since the
//! response. It is read only after that watch has ended. So no event is lost. Whatever was not told stays
//! active: errors, records that did not fit, and the news of a response that was withheld or never finished.
//!
//! A follower's request also counts as a fetch of its parked partitions, so that it stays in their ISRs
//! (`idle_fetches`).
//!
//! The lock of the parked partitions is taken before that of the session's shard, and is held from the look
//! at the session's epoch to the end of a step. So a request changes nothing once a later request of
//! its session has arrived.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use parking_lot::Mutex;
use uuid::Uuid;

use crate::metadata::{BrokerRegistration, MetadataImage};
use crate::replica::sessions::fetch_session::{
    FetchContext, FetchMetadata, INITIAL_EPOCH, OwnKeyMap, SessionError, SessionPartition, SessionResponse,
    Turn,
};
use crate::replica::sessions::idle_fetches::{IdleFetchesGuard, LastRequestTime};
use crate::replica::waiting::purgatory::{ChangedPartitions, ForwardingGuard, Waiter, WatchGuard};
use crate::replica::{FetchParams, FetchPartition, ReplicaError, ReplicaManager};
use crate::security::Principal;
use crate::security::acl::AccessControlEntry;
use crate::shared_map::SharedMap;

/// The part of a Fetch request that concerns its session.
pub(crate) struct SessionRequest {
    pub metadata: FetchMetadata,
    pub uses_topic_ids: bool,
    /// It must not hold a partition twice.
    pub requested: Vec<(SessionPartition, FetchPartition)>,
    pub forgotten: Vec<SessionPartition>,
    pub principal: Principal,
    pub address: IpAddr,
    /// The wall clock when the request arrived.
    pub now_ms: i64,
}

/// Who reads, and how. It is all that decides the answer for a partition, besides that partition and what was
/// requested of it.
#[derive(Debug)]
struct SessionReader {
    params: FetchParams,
    /// `None` until the first incremental request.
    access: Option<SessionAccess>,
}

#[derive(Debug)]
struct SessionAccess {
    principal: Principal,
    address: IpAddr,
    acls: SharedMap<Uuid, Arc<AccessControlEntry>>,
    /// They tell whether a follower has restarted, and which replica is in a consumer's rack.
    brokers: Arc<BTreeMap<i32, Arc<BrokerRegistration>>>,
}

impl SessionReader {
    fn gets_same_answers_as(&self, other: &Self) -> bool {
        let (Some(access), Some(other_access)) = (&self.access, &other.access) else {
            return false;
        };
        let (params, other) = (&self.params, &other.params);
        (params.replica_id, params.replica_epoch) == (other.replica_id, other.replica_epoch)
            && (params.isolation, params.allow_follower) == (other.isolation, other.allow_follower)
            && params.rack == other.rack
            && (&access.principal, access.address) == (&other_access.principal, other_access.address)
            && Arc::ptr_eq(&access.brokers, &other_access.brokers)
            && access.acls == other_access.acls
    }
}

/// Dropping it ends the watch, and a follower's requests no longer count for the partition.
#[derive(Debug)]
struct ParkedPartition {
    _watch: WatchGuard,
    _idle_fetches: Option<IdleFetchesGuard>,
}

#[derive(Debug)]
struct ParkedPartitions {
    by_turn: OwnKeyMap<Turn, ParkedPartition>,
    /// The epoch that the session's newest request has given it.
    epoch: i32,
    /// The sender of that request.
    reader: SessionReader,
}

impl ParkedPartitions {
    fn end_watches(&mut self, turns: &[Turn]) {
        for turn in turns {
            self.by_turn.remove(turn);
        }
    }
}

/// The parked partitions of one fetch session.
#[derive(Debug)]
pub struct IdlePartitions {
    session_id: i32,
    parked: Mutex<ParkedPartitions>,
    changed: Arc<ChangedPartitions>,
    last_request: Arc<LastRequestTime>,
}

/// Only tests call `changed`, `unpark` and `park`. A request takes the same steps through its `SessionFetch`,
/// which also checks the session's epoch.
impl IdlePartitions {
    pub(in crate::replica) fn new(session_id: i32, params: &FetchParams) -> Self {
        let parked = ParkedPartitions {
            by_turn: OwnKeyMap::default(),
            epoch: INITIAL_EPOCH,
            reader: SessionReader {
                params: params.clone(),
                access: None,
            },
        };
        Self {
            session_id,
            parked: Mutex::new(parked),
            changed: Arc::default(),
            last_request: Arc::default(),
        }
    }

    /// Waits until a parked partition has had an event that can end a fetch.
    pub async fn changed(&self) {
        let waiter = Waiter::new(1);
        if let Some(_forwarding) = self.changed.forward_to(&waiter) {
            waiter.wait().await;
        }
    }

    /// Counts as a request of the session. Returns the parked partitions that have to be read again, which
    /// are no longer parked afterwards.
    pub fn unpark(&self, manager: &ReplicaManager) -> Vec<(SessionPartition, FetchPartition)> {
        let mut parked = self.parked.lock();
        let unparked = self.unpark_changed(&mut parked, manager);
        self.last_request.advance(manager.context.now_ms());
        unparked.unwrap_or_default()
    }

    /// Parks the partitions of the `quiet` answers, which the fetcher knows, unless they have changed since.
    pub fn park(&self, manager: &ReplicaManager, quiet: &[SessionResponse]) {
        self.park_unchanged(&mut self.parked.lock(), manager, quiet);
    }

    /// Returns `None` if the session has been closed.
    fn unpark_changed(
        &self,
        parked: &mut ParkedPartitions,
        manager: &ReplicaManager,
    ) -> Option<Vec<(SessionPartition, FetchPartition)>> {
        let turns = self.changed.take();
        if turns.is_empty() {
            return Some(Vec::new());
        }
        parked.end_watches(&turns);
        let mut shard = manager.fetch_sessions().shard_of(self.session_id);
        shard.unpark_turns(self.session_id, turns)
    }

    fn park_unchanged(
        &self,
        parked: &mut ParkedPartitions,
        manager: &ReplicaManager,
        quiet: &[SessionResponse],
    ) {
        let shard = || manager.fetch_sessions().shard_of(self.session_id);
        for answer in quiet {
            let Some(turn) = shard().turn_of(self.session_id, &answer.partition) else {
                continue;
            };
            if let Some(watched) = self.watch_if_unchanged(manager, &parked.reader.params, answer, turn) {
                parked.by_turn.insert(turn, watched);
                shard().park_turn(self.session_id, turn);
            }
        }
    }

    fn watch_if_unchanged(
        &self,
        manager: &ReplicaManager,
        params: &FetchParams,
        answer: &SessionResponse,
        turn: Turn,
    ) -> Option<ParkedPartition> {
        // A follower that is ahead of the high watermark has to be read, because its reads raise it.
        if params.is_from_follower() && answer.data.high_watermark != answer.request.fetch_offset {
            return None;
        }
        let id = answer.partition.resolved()?;
        let partition = manager
            .partition_of_topic(&id, ReplicaError::UnknownTopicId)
            .ok()?;
        // The watch comes before the checks, so that an event in between is not missed.
        let watch = partition
            .waiters
            .watch_idle(&self.changed, turn, params.isolation);
        if partition.has_news(params, &answer.request, &answer.data) {
            return None;
        }
        let idle_fetches = match params.is_from_follower() {
            true => Some(partition.begin_idle_fetches(params, &answer.request, &self.last_request)?),
            false => None,
        };
        Some(ParkedPartition {
            _watch: watch,
            _idle_fetches: idle_fetches,
        })
    }
}

impl ReplicaManager {
    /// Applies a request to its session. An incremental request gets a `SessionFetch`.
    pub(super) fn begin_fetch(
        &self,
        request: SessionRequest,
        params: &FetchParams,
        image: &MetadataImage,
    ) -> (FetchContext, Option<SessionFetch>) {
        let (metadata, session_id) = (request.metadata, request.metadata.session_id);
        let sessions = self.fetch_sessions();
        let idle = match metadata.is_full() {
            true => None,
            false => match sessions.idle_partitions(session_id) {
                None => return (FetchContext::Error(SessionError::IdNotFound), None),
                idle => idle,
            },
        };
        let mut locked = idle.as_ref().map(|idle| (idle, idle.parked.lock()));
        let mut shard = sessions.shard_of(session_id);
        if let Some((idle, parked)) = &mut locked
            && shard.check(metadata, request.uses_topic_ids).is_ok()
        {
            let reader = SessionReader {
                params: params.clone(),
                access: Some(SessionAccess {
                    principal: request.principal,
                    address: request.address,
                    acls: image.acls.by_id.clone(),
                    brokers: image.cluster.brokers.clone(),
                }),
            };
            // The partitions are unparked that have had an event or that the request names. All are if the
            // same request could now get other answers.
            let mut turns = idle.changed.take();
            if reader.gets_same_answers_as(&parked.reader) {
                let requested = request.requested.iter().map(|(partition, _)| partition);
                let named = requested.chain(&request.forgotten);
                turns.extend(named.filter_map(|partition| shard.turn_of(session_id, partition)));
            } else {
                turns = parked.by_turn.keys().copied().collect();
            }
            parked.reader = reader;
            parked.end_watches(&turns);
            shard.activate(session_id, &turns);
        }
        let context = shard.new_context(
            metadata,
            request.uses_topic_ids,
            request.requested,
            &request.forgotten,
            &|topic_id| image.topics.name_of(topic_id),
            request.now_ms,
        );
        drop(shard);
        let (FetchContext::Incremental { epoch, .. }, Some((idle, mut parked))) = (&context, locked) else {
            return (context, None);
        };
        parked.epoch = *epoch;
        // This comes after the unparking, so the request counts as a fetch only of what is still parked.
        idle.last_request.advance(self.context.now_ms());
        // An earlier request of the session may still be waiting, which is of no use any more.
        idle.changed.wake_overtaken();
        let fetch = SessionFetch {
            idle: idle.clone(),
            epoch: *epoch,
            has_parked: !parked.by_turn.is_empty(),
        };
        (context, Some(fetch))
    }
}

/// An incremental request from its arrival to its response.
pub(crate) struct SessionFetch {
    idle: Arc<IdlePartitions>,
    epoch: i32,
    has_parked: bool,
}

impl SessionFetch {
    /// True if the request also stands for parked partitions, which its `FetchContext` leaves out.
    pub fn has_parked(&self) -> bool {
        self.has_parked
    }

    /// Lets the parked partitions wake `waiter`. Returns `None` if the fetch must call `unpark` first.
    pub(in crate::replica) fn watch(&self, waiter: &Arc<Waiter>) -> Option<ForwardingGuard<'_>> {
        let parked = self.idle.parked.lock();
        (parked.epoch == self.epoch).then(|| self.idle.changed.forward_to(waiter))?
    }

    /// Returns the partitions that have had an event since the request arrived, in the session's order.
    /// `None` means that waiting is of no use, because the session has been closed or has moved on.
    pub(in crate::replica) fn unpark(
        &self,
        manager: &ReplicaManager,
    ) -> Option<Vec<(SessionPartition, FetchPartition)>> {
        let mut parked = self.idle.parked.lock();
        (parked.epoch == self.epoch).then(|| self.idle.unpark_changed(&mut parked, manager))?
    }

    /// Puts `items` into the session's order.
    pub(in crate::replica) fn sort<T>(
        &self,
        manager: &ReplicaManager,
        items: &mut [T],
        partition_of: impl Fn(&T) -> SessionPartition,
    ) {
        let session_id = self.idle.session_id;
        let shard = manager.fetch_sessions().shard_of(session_id);
        items.sort_by_cached_key(|item| shard.turn_of(session_id, &partition_of(item)));
    }

    /// Removes from `answers` the partitions without news, notes in the session what the response tells of
    /// the others, and parks what it can.
    pub fn finish(
        &self,
        manager: &ReplicaManager,
        answers: &mut Vec<SessionResponse>,
    ) -> Result<(), SessionError> {
        let (mut parked, session_id) = (self.idle.parked.lock(), self.idle.session_id);
        let quiet = manager
            .fetch_sessions()
            .shard_of(session_id)
            .finish_incremental(session_id, self.epoch, answers)?;
        self.idle.park_unchanged(&mut parked, manager, &quiet);
        Ok(())
    }
}

#[cfg(test)]
#[path = "idle_partitions_test.rs"]
mod idle_partitions_test;
