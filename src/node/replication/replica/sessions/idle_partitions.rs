//! Keeps the partitions without news out of a session's fetches, so that a fetch costs only as much as its
//! partitions with news.
//!
//! Each partition of a session is in one of two states:
//!
//! | state | each fetch | it ends when |
//! | --- | --- | --- |
//! | active | reads it | a response has told the fetcher all there is to know of it |
//! | idle | skips it | it has an event, a request names it, or the `SessionReader` changes |
//!
//! Any change that could alter the partition's answer is an event, at which its watch enters it in `changed`.
//!
//! A partition becomes idle only after its watch is registered and it has been found unchanged since the
//! response. It is read only after that watch has ended. So no event is lost. Whatever was not told stays
//! active: errors, records that did not fit, and the news of a response that was withheld or never finished.
//!
//! A follower's request also counts as a fetch of its idle partitions, so that it stays in their ISRs
//! (`idle_fetches`).
//!
//! The order of locks is `watched`, the session's shard, and then the locks of a partition. Of the last,
//! `park_if_unchanged` takes only those that are never held during file work. A request holds `watched` from
//! its check of the session's epoch until it has made its changes. So a request changes nothing once a later
//! request of its session has arrived.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use uuid::Uuid;

use super::fetch_session::{
    FetchKind, FetchMetadata, FetchSessionShard, INITIAL_EPOCH, SessionError, SessionRequest, SessionResponse,
};
use super::idle_fetches::{IdleFetchesGuard, LastRequestTime};
use super::session_partitions::{CachedPartition, OwnKeyMap, PartitionNumber, is_quiet};
use crate::waiting::delayed_fetch::{FetchWork, FetchedPartition};
use crate::waiting::purgatory::{ChangedPartitions, ForwardingGuard, Waiter, WatchGuard};
use crate::{FetchParams, ReplicaError, ReplicaManager};
use kavka_collections::shared_map::SharedMap;
use kavka_metadata::{BrokerRegistration, MetadataImage};
use kavka_security::Principal;
use kavka_security::acl::AccessControlEntry;

/// While a large fetch finishes, it lets other sessions have the shard's lock after this many partitions.
const PARTITIONS_A_STEP: usize = 256;

/// Who has sent a fetch.
#[derive(Clone, Copy)]
pub struct FetchSender<'a> {
    pub principal: &'a Principal,
    pub address: IpAddr,
    /// It must not be newer than the ACLs by which the partitions are authorized.
    pub image: &'a MetadataImage,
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
    /// These brokers serve no consumer as followers.
    in_maintenance: BTreeSet<i32>,
}

impl SessionReader {
    fn new(params: &FetchParams, sender: FetchSender<'_>) -> Self {
        Self {
            params: params.clone(),
            access: Some(SessionAccess {
                principal: sender.principal.clone(),
                address: sender.address,
                acls: sender.image.acls.by_id.clone(),
                brokers: sender.image.cluster.brokers.clone(),
                in_maintenance: sender.image.configs.in_maintenance().clone(),
            }),
        }
    }

    fn gets_same_answers_as(&self, other: &FetchParams, sender: FetchSender<'_>) -> bool {
        let (params, Some(access)) = (&self.params, &self.access) else {
            return false;
        };
        let is_same_replica =
            (params.replica_id, params.replica_epoch) == (other.replica_id, other.replica_epoch);
        let reads_alike = (params.isolation, params.allow_follower, params.hides_fillers)
            == (other.isolation, other.allow_follower, other.hides_fillers)
            && params.rack == other.rack;
        let is_same_client = (&access.principal, access.address) == (sender.principal, sender.address);
        let has_same_metadata = Arc::ptr_eq(&access.brokers, &sender.image.cluster.brokers)
            && access.acls.is_clone_of(&sender.image.acls.by_id)
            && access.in_maintenance == *sender.image.configs.in_maintenance();
        is_same_replica && reads_alike && is_same_client && has_same_metadata
    }
}

/// Dropping it ends the watch, and a follower's requests no longer count for the partition.
#[derive(Debug)]
struct WatchedPartition {
    _watch: WatchGuard,
    _idle_fetches: Option<IdleFetchesGuard>,
}

#[derive(Debug)]
struct WatchedPartitions {
    by_number: OwnKeyMap<PartitionNumber, WatchedPartition>,
    /// The epoch that the session's newest request has given it.
    epoch: i32,
    /// Who sent that request. It is replaced only when the answers could differ, so the limits on bytes and
    /// on the wait in its `params` may be those of an earlier request.
    reader: SessionReader,
    /// The emptied buffers of the last request, which the next one reuses.
    spare: FetchWork,
}

impl WatchedPartitions {
    /// Ends the watches of these partitions, and shows `on_active` those that were idle. Returns false
    /// if the session is gone.
    fn unpark(
        &mut self,
        shard: &mut FetchSessionShard,
        session_id: i32,
        numbers: &[PartitionNumber],
        mut on_active: impl FnMut(&CachedPartition),
    ) -> bool {
        for number in numbers {
            self.by_number.remove(number);
        }
        let Some(partitions) = shard.partitions_mut(session_id) else {
            return false;
        };
        for number in numbers {
            if let Some(cached) = partitions.unpark(*number) {
                on_active(cached);
            }
        }
        true
    }
}

/// The idle partitions of one fetch session.
#[derive(Debug)]
pub(crate) struct IdlePartitions {
    session_id: i32,
    watched: Mutex<WatchedPartitions>,
    changed: Arc<ChangedPartitions>,
    last_request: Arc<LastRequestTime>,
}

impl IdlePartitions {
    pub(crate) fn new(session_id: i32, params: &FetchParams) -> Self {
        let watched = WatchedPartitions {
            by_number: OwnKeyMap::default(),
            epoch: INITIAL_EPOCH,
            reader: SessionReader {
                params: params.clone(),
                access: None,
            },
            spare: FetchWork::default(),
        };
        Self {
            session_id,
            watched: Mutex::new(watched),
            changed: Arc::default(),
            last_request: Arc::default(),
        }
    }

    /// Activates the partitions that have had an event, or all if the same request may now get other answers.
    fn unpark_outdated(
        &self,
        watched: &mut WatchedPartitions,
        shard: &mut FetchSessionShard,
        params: &FetchParams,
        sender: FetchSender<'_>,
    ) {
        let mut numbers = self.changed.take();
        if !watched.reader.gets_same_answers_as(params, sender) {
            numbers = watched.by_number.keys().copied().collect();
            watched.reader = SessionReader::new(params, sender);
        }
        watched.unpark(shard, self.session_id, &numbers, |_| {});
    }

    fn park_if_unchanged(
        &self,
        watched: &mut WatchedPartitions,
        shard: &mut FetchSessionShard,
        manager: &ReplicaManager,
        answer: &SessionResponse,
        number: PartitionNumber,
    ) {
        if let Some(partitions) = shard.partitions_mut(self.session_id)
            && let Some(partition) = self.watch_if_unchanged(manager, &watched.reader.params, answer, number)
        {
            watched.by_number.insert(number, partition);
            partitions.park(number);
        }
    }

    fn watch_if_unchanged(
        &self,
        manager: &ReplicaManager,
        params: &FetchParams,
        answer: &SessionResponse,
        number: PartitionNumber,
    ) -> Option<WatchedPartition> {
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
            .watch_idle(&self.changed, number, params.isolation);
        if partition.has_news(params, &answer.request, &answer.data) {
            return None;
        }
        let idle_fetches = match params.is_from_follower() {
            true => Some(partition.begin_idle_fetches(params, &answer.request, &self.last_request)?),
            false => None,
        };
        Some(WatchedPartition {
            _watch: watch,
            _idle_fetches: idle_fetches,
        })
    }
}

impl ReplicaManager {
    /// Applies a request to its session. An incremental request gets a `SessionFetch`, and the session's
    /// active partitions as its work.
    pub(super) fn begin_fetch(
        &self,
        request: SessionRequest<'_>,
        params: &FetchParams,
        sender: FetchSender<'_>,
    ) -> Result<(FetchKind, Option<(SessionFetch, FetchWork)>), SessionError> {
        let session_id = request.metadata.session_id;
        if request.metadata == FetchMetadata::LEGACY {
            return Ok((FetchKind::Sessionless, None));
        }
        let mut shard = self.fetch_sessions().shard_of(session_id);
        if request.metadata.is_full() {
            return Ok((shard.apply(request, &mut |_| {})?, None));
        }
        let idle = shard
            .idle_partitions(session_id)
            .ok_or(SessionError::IdNotFound)?;
        // By the order of locks, `watched` must not be waited for while the shard is held. So the shard is
        // released for such a wait, which happens only if two requests of the session overlap.
        let mut watched = match idle.watched.try_lock() {
            Some(watched) => watched,
            None => MutexGuard::unlocked(&mut shard, || idle.watched.lock()),
        };
        shard.check(request.metadata, request.uses_topic_ids)?;
        idle.unpark_outdated(&mut watched, &mut shard, params, sender);
        // The shard activates the partitions that the request names, and the closure ends their watches.
        let kind = shard.apply(request, &mut |number| drop(watched.by_number.remove(&number)))?;
        let (FetchKind::Incremental { epoch }, Some(partitions)) = (kind, shard.partitions_mut(session_id))
        else {
            return Ok((kind, None));
        };
        let mut work = std::mem::take(&mut watched.spare);
        let topic_name = |topic_id| sender.image.topics.name_of(topic_id);
        partitions.for_each_active(&topic_name, |cached| work.partitions.push(unread(cached)));
        drop(shard);
        watched.epoch = epoch;
        // This comes after the activation, so the request counts as a fetch only of what is still idle.
        idle.last_request.advance(self.context.now_ms());
        // An earlier request of the session may still be waiting, which is of no use any more.
        idle.changed.wake_overtaken();
        let has_idle = !watched.by_number.is_empty();
        drop(watched);
        let fetch = SessionFetch {
            idle,
            epoch,
            has_idle,
        };
        Ok((kind, Some((fetch, work))))
    }
}

fn unread(cached: &CachedPartition) -> FetchedPartition {
    FetchedPartition::unread(cached.partition.clone(), cached.request, Some(cached.place))
}

/// An incremental request from its arrival to its response.
pub(crate) struct SessionFetch {
    idle: Arc<IdlePartitions>,
    epoch: i32,
    has_idle: bool,
}

impl SessionFetch {
    pub fn session_id(&self) -> i32 {
        self.idle.session_id
    }

    /// True if the request also stands for idle partitions, which its work leaves out.
    pub fn has_idle(&self) -> bool {
        self.has_idle
    }

    /// Lets the idle partitions wake `waiter`. Returns `None` if an idle partition has had an event
    /// already, or if a later request has arrived. The fetch must then call `add_changed` and not sleep.
    pub(crate) fn watch(&self, waiter: &Arc<Waiter>) -> Option<ForwardingGuard<'_>> {
        let watched = self.idle.watched.lock();
        if watched.epoch != self.epoch {
            return None;
        }
        self.idle.changed.forward_to(waiter)
    }

    /// Adds the idle partitions that have had an event since the request arrived, and keeps the session's
    /// order. Returns false if waiting is of no use, because the session has been closed or has moved on.
    pub(crate) fn add_changed(
        &self,
        manager: &ReplicaManager,
        partitions: &mut Vec<FetchedPartition>,
    ) -> bool {
        let mut watched = self.idle.watched.lock();
        if watched.epoch != self.epoch {
            return false;
        }
        let (numbers, session_id) = (self.idle.changed.take(), self.session_id());
        if numbers.is_empty() {
            return true;
        }
        let mut shard = manager.fetch_sessions().shard_of(session_id);
        let has_session = watched.unpark(&mut shard, session_id, &numbers, |cached| {
            partitions.push(unread(cached))
        });
        drop(shard);
        partitions.sort_unstable_by_key(|fetched| fetched.place);
        has_session
    }

    /// Removes from `partitions` those without news, notes in the session what the response tells of the
    /// others, and makes idle what it can.
    pub(super) fn finish(
        &self,
        manager: &ReplicaManager,
        partitions: &mut Vec<FetchedPartition>,
    ) -> Result<(), SessionError> {
        let (mut watched, session_id) = (self.idle.watched.lock(), self.session_id());
        let mut shard = manager.fetch_sessions().shard_of(session_id);
        // This fails if a later request has advanced the session.
        shard.partitions_at(session_id, self.epoch)?;
        let mut done = 0;
        partitions.retain(|FetchedPartition { answer, place, .. }| {
            done += 1;
            if done % PARTITIONS_A_STEP == 0 {
                MutexGuard::bump(&mut shard);
            }
            // If the session was evicted during the request, the response holds all that was read, as in
            // Kafka.
            let (Some(place), Some(session)) = (place, shard.partitions_mut(session_id)) else {
                return true;
            };
            let is_news = session.tell(place.number, &answer.data);
            if is_quiet(&answer.data) {
                self.idle
                    .park_if_unchanged(&mut watched, &mut shard, manager, answer, place.number);
            }
            is_news
        });
        Ok(())
    }

    /// Leaves the buffers of this request to the session's next one.
    pub(super) fn leave(&self, work: FetchWork) {
        let spare = work.emptied();
        self.idle.watched.lock().spare = spare;
    }
}

#[cfg(test)]
#[path = "idle_partitions_test.rs"]
mod idle_partitions_test;
