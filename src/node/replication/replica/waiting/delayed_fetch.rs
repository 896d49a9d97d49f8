//! Fetch: reads the requested partitions, and waits if they hold fewer than `min_bytes`.
//!
//! A fetch passes over all its partitions, and then sleeps until their events, such as new records, wake it.
//! A sleeping fetch keeps only the size of the records that it has found, so the last pass reads them again.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::fetch::{FetchParams, FetchPartition, FetchPartitionData};
use crate::partition::{PartitionRead, ReadLimits};
use crate::sessions::fetch_session::{SessionPartition, SessionResponse};
use crate::sessions::session_partitions::SessionPlace;
use crate::waiting::purgatory::{Waiter, WatchGuard};
use crate::{Partition, ReplicaError, ReplicaManager, SessionFetch};
use kavka_concepts::TopicPartition;
use kavka_log::LogError;
use kavka_telemetry::debug;

/// A session keeps room for at most this many partitions from one fetch to the next.
const SPARE_PARTITIONS_MAX: usize = 16;

/// What a fetch works on. A session keeps it for its next fetch, to save the allocations.
#[derive(Default)]
pub(crate) struct FetchWork {
    pub partitions: Vec<FetchedPartition>,
    waiter: Option<Arc<Waiter>>,
}

impl FetchWork {
    pub fn of(requested: impl Iterator<Item = (SessionPartition, FetchPartition)>) -> Self {
        let unread = |(partition, request)| FetchedPartition::unread(partition, request, None);
        Self {
            partitions: requested.map(unread).collect(),
            waiter: None,
        }
    }

    /// Keeps only the memory.
    pub fn emptied(mut self) -> Self {
        self.partitions.clear();
        self.partitions.shrink_to(SPARE_PARTITIONS_MAX);
        self
    }
}

impl fmt::Debug for FetchWork {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("FetchWork").finish_non_exhaustive()
    }
}

/// One partition of a fetch.
pub(crate) struct FetchedPartition {
    /// Its data is that of the latest read.
    pub answer: SessionResponse,
    /// Its place in the session's order. Only the partitions of an incremental fetch have one.
    pub place: Option<SessionPlace>,
    /// `None` unless the latest read has succeeded.
    read: Option<LatestRead>,
}

struct LatestRead {
    partition: Arc<Partition>,
    /// The number of the partition's events before the read.
    events: u64,
    /// The fetch must not wait for more bytes.
    is_urgent: bool,
    /// The log has no records for this fetcher.
    is_at_end: bool,
    is_downloading: bool,
    /// The size of the records that the read had found before the fetch went to sleep.
    released_bytes: usize,
    /// The registration by which the partition wakes the sleeping fetch.
    watch: Option<WatchGuard>,
}

impl FetchedPartition {
    /// The error is the answer only if no read ever replaces it.
    pub fn unread(partition: SessionPartition, request: FetchPartition, place: Option<SessionPlace>) -> Self {
        let data = FetchPartitionData::failed(ReplicaError::RequestTimedOut);
        Self {
            answer: SessionResponse {
                partition,
                request,
                data,
            },
            place,
            read: None,
        }
    }

    /// True if the partition need not be read again: it has had no event, and the read either found nothing
    /// or its size is all that this pass needs.
    fn is_enough_for(&self, kind: PassKind) -> bool {
        self.read.as_ref().is_some_and(|read| {
            let is_size_enough = kind == PassKind::Estimate && read.released_bytes > 0;
            (read.is_at_end || is_size_enough) && read.partition.waiters.events() == read.events
        })
    }

    /// `events` is the number of the partition's events before the read.
    fn set_read(
        &mut self,
        partition: Arc<Partition>,
        events: u64,
        read: Result<PartitionRead, ReplicaError>,
    ) {
        for traffic in partition.traffic() {
            traffic.fetches.count(read.as_ref().err());
        }
        let PartitionRead {
            data,
            is_urgent,
            is_at_end,
            is_downloading,
        } = match read {
            Ok(read) => read,
            Err(error) => return self.fail(error),
        };
        self.answer.data = data;
        self.read = Some(LatestRead {
            partition,
            events,
            is_urgent,
            is_at_end,
            is_downloading,
            released_bytes: 0,
            watch: None,
        });
    }

    fn fail(&mut self, error: ReplicaError) {
        if !matches!(error, ReplicaError::Log(LogError::OffsetOutOfRange { .. })) {
            let SessionPartition { topic, partition, .. } = &self.answer.partition;
            let topic = topic.as_deref().unwrap_or_default();
            debug!(partition = %format_args!("{topic}-{partition}"), %error, "fetch refused");
        }
        (self.answer.data, self.read) = (FetchPartitionData::failed(error), None);
    }

    /// Drops the records but keeps their size, and registers the waiter. Returns false if the partition has
    /// had an event since the read.
    fn release_and_watch(&mut self, waiter: &Arc<Waiter>, params: &FetchParams) -> bool {
        let Some(read) = &mut self.read else { return true };
        // A sleeping fetch must not keep files open.
        read.released_bytes += self.answer.data.records_size();
        self.answer.data.records.clear();
        read.watch = read
            .partition
            .waiters
            .watch_data(waiter, params.isolation, read.events);
        read.watch.is_some()
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum PassKind {
    /// Only this pass notes a follower's position.
    First,
    /// Only finds out whether to go on waiting, so it does not read records again that it has counted.
    Estimate,
    /// Reads the records that an `Estimate` has only counted.
    Again,
}

/// What one pass over the partitions of a fetch has found.
#[derive(Default)]
struct FetchPass {
    bytes: usize,
    /// A partition has an error or other news that must not wait for `min_bytes`.
    is_urgent: bool,
    /// Some records were only counted, so this pass cannot be the last.
    lacks_records: bool,
    /// The records of some partition are on their way from remote storage.
    is_downloading: bool,
}

impl FetchPass {
    fn add(&mut self, fetched: &FetchedPartition) {
        let Some(read) = &fetched.read else {
            self.is_urgent = true;
            return;
        };
        self.bytes += fetched.answer.data.records_size() + read.released_bytes;
        self.is_urgent |= read.is_urgent;
        self.is_downloading |= read.is_downloading;
        self.lacks_records |= read.released_bytes > 0;
    }

    fn ends_wait(&self, params: &FetchParams) -> bool {
        let has_enough = self.bytes >= params.min_bytes && !self.has_only_downloads();
        self.is_urgent || has_enough
    }

    fn has_only_downloads(&self) -> bool {
        self.is_downloading && self.bytes == 0
    }
}

/// Sleeps until the partitions wake `waiter`. Returns false if the deadline came first.
async fn sleep_until_woken(
    partitions: &mut [FetchedPartition],
    params: &FetchParams,
    session: Option<&SessionFetch>,
    waiter: &Arc<Waiter>,
    deadline: Instant,
) -> bool {
    let watches_all = partitions
        .iter_mut()
        .all(|fetched| fetched.release_and_watch(waiter, params));
    let session_watch = session.map(|session| session.watch(waiter));
    // A watch is refused after an event that the fetch has not seen. It then reads again without sleeping.
    let has_missed_event = !watches_all || session_watch.as_ref().is_some_and(Option::is_none);
    let is_before_deadline = match has_missed_event {
        true => Instant::now() < deadline,
        false => waiter.wait_until(deadline).await,
    };
    drop(session_watch);
    for read in partitions.iter_mut().filter_map(|fetched| fetched.read.as_mut()) {
        read.watch = None;
    }
    is_before_deadline
}

/// Drops the state of each read, and counts its records as sent. If a quota may still withhold the response,
/// the counting is left to `ReplicaManager::record_sent`.
fn finish_reads(partitions: &mut [FetchedPartition], params: &FetchParams) {
    for FetchedPartition { answer, read, .. } in partitions {
        if let Some(read) = read.take()
            && !answer.data.records.is_empty()
            && !params.may_be_withheld
        {
            read.partition
                .record_sent_bytes(params, answer.data.records_size());
        }
    }
}

impl ReplicaManager {
    /// Returns when there are `min_bytes`, when a partition has an error or waiting cannot help, or after
    /// `max_wait_ms`. The session's idle partitions are not in `work`, and join the fetch if they change
    /// while it waits.
    pub(crate) async fn read_until_enough(
        &self,
        params: &FetchParams,
        work: &mut FetchWork,
        session: Option<&SessionFetch>,
    ) {
        let FetchWork { partitions, waiter } = work;
        let mut pass = self.read_all(params, partitions, PassKind::First).await;
        let mut wait = Duration::from_millis(params.max_wait_ms);
        if let Some(tiering) = self.context.tiering.get()
            && pass.has_only_downloads()
        {
            wait = wait.max(tiering.download_wait());
        }
        let has_partitions = !partitions.is_empty() || session.is_some_and(SessionFetch::has_idle);
        let mut may_wait = !wait.is_zero() && has_partitions;
        let mut deadline = None;
        while may_wait && !pass.ends_wait(params) {
            let deadline = *deadline.get_or_insert_with(|| Instant::now() + wait);
            let missing_bytes = params.min_bytes.max(1) - pass.bytes;
            let waiter = Waiter::renew(waiter, missing_bytes);
            may_wait = sleep_until_woken(partitions, params, session, waiter, deadline).await;
            if let Some(session) = session {
                let is_session_current = session.add_changed(self, partitions);
                may_wait &= is_session_current;
            }
            pass = self.read_all(params, partitions, PassKind::Estimate).await;
            // Urgent news ends the wait. That is noted now, because an `Again` pass would not repeat it.
            may_wait &= !pass.is_urgent;
            if pass.lacks_records && (!may_wait || pass.ends_wait(params)) {
                pass = self.read_all(params, partitions, PassKind::Again).await;
            }
        }
        finish_reads(partitions, params);
    }

    async fn read_all(
        &self,
        params: &FetchParams,
        partitions: &mut [FetchedPartition],
        kind: PassKind,
    ) -> FetchPass {
        let mut pass = FetchPass::default();
        for fetched in partitions {
            #[cfg(test)]
            self.context.counters.fetch_visits.add(1);
            let limits = ReadLimits {
                max_bytes: params
                    .max_bytes
                    .saturating_sub(pass.bytes)
                    .min(usize::try_from(fetched.answer.request.max_bytes).unwrap_or(0)),
                // The first batch may exceed the limits, or a fetcher could never get past it (KIP-74).
                min_one_batch: pass.bytes == 0,
            };
            if !fetched.is_enough_for(kind) {
                self.read_one(fetched, params, limits, kind == PassKind::First)
                    .await;
            }
            pass.add(fetched);
        }
        pass
    }

    /// Reads on this thread, unless the disk is stalled or the records are cold.
    async fn read_one(
        &self,
        fetched: &mut FetchedPartition,
        params: &FetchParams,
        limits: ReadLimits,
        is_first: bool,
    ) {
        let id = fetched.answer.partition.resolved();
        let id = id.ok_or(ReplicaError::UnknownTopicId);
        let partition = id.and_then(|id| self.partition_of_topic(&id, ReplicaError::InconsistentTopicId));
        let partition = match partition {
            Ok(partition) => partition,
            Err(error) => return fetched.fail(error),
        };
        #[cfg(test)]
        self.context.counters.fetch_reads.add(1);
        let (request, log) = (fetched.answer.request, partition.log());
        let slot = self.gate.inline_slot(log.parent_path()).await;
        let (events, has_slot) = (partition.waiters.events(), slot.is_some());
        let at_once = |_slot| partition.fetch_at_once(&self.gate, params, &request, limits, is_first);
        if let Some(read) = slot.and_then(at_once) {
            return fetched.set_read(partition, events, read);
        }
        let (reading, params) = (partition.clone(), params.clone());
        let work = move || reading.fetch_records(&params, &request, limits, is_first, None);
        let read = Box::pin(self.gate.run_on_pool(log.parent_path(), has_slot, work)).await;
        fetched.set_read(
            partition,
            events,
            read.unwrap_or(Err(ReplicaError::RequestTimedOut)),
        );
    }

    /// Counts the bytes of `answers` for the metrics and the replication throttle. It is for a fetch with
    /// `may_be_withheld`, whose response a quota can still drop. Other fetches count theirs as they end.
    pub(crate) fn record_sent(&self, params: &FetchParams, answers: &[SessionResponse]) {
        for answer in answers.iter().filter(|answer| !answer.data.records.is_empty()) {
            let name = TopicPartition {
                topic: answer.partition.topic.clone().unwrap_or_default(),
                partition: answer.partition.partition,
            };
            if let Ok(partition) = self.get_partition(&name) {
                partition.record_sent_bytes(params, answer.data.records_size());
            }
        }
    }
}

#[cfg(test)]
#[path = "delayed_fetch_test.rs"]
mod delayed_fetch_test;
