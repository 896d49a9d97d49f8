//! Fetch: reads the requested partitions, and waits if they hold fewer than `min_bytes`.
//!
//! A *pass* goes once over all partitions. Between two passes the fetch sleeps, until the *events* of its
//! partitions, such as new records, wake it. A sleeping fetch keeps only the size of the records that it has
//! found, so the last pass has to read them again.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::log::{LogError, TopicPartition};
use crate::replica::fetch::{FetchParams, FetchPartition, FetchPartitionData, FetchResult};
use crate::replica::partition::{PartitionRead, ReadLimits};
use crate::replica::sessions::fetch_session::{SessionPartition, SessionResponse};
use crate::replica::waiting::purgatory::{Waiter, WatchGuard};
use crate::replica::{Partition, ReplicaError, ReplicaManager, SessionFetch, TopicIdPartition};

/// A successful read of one partition.
struct WatchedRead {
    partition: Arc<Partition>,
    /// The number of the partition's events before the read.
    events: u64,
    read: PartitionRead,
    /// The size of the records that the read had found before the fetch went to sleep.
    released_bytes: usize,
}

impl WatchedRead {
    /// True if the partition need not be read again: it has had no event, and the read either found nothing
    /// or its size is all that this pass needs.
    fn is_enough_for(&self, kind: PassKind) -> bool {
        (self.read.is_at_end || kind == PassKind::Estimate && self.released_bytes > 0)
            && self.partition.waiters.events() == self.events
    }

    /// Drops the records but keeps their size, and registers the waiter. Returns `None` if the partition has
    /// had an event since the read.
    fn watch(&mut self, waiter: &Arc<Waiter>, params: &FetchParams) -> Option<WatchGuard> {
        // A sleeping fetch must not keep files open.
        self.released_bytes += self.read.data.records_size();
        self.read.data.records.clear();
        self.partition
            .waiters
            .watch_data(waiter, params.isolation, self.events)
    }
}

/// One partition of a fetch, with its latest read.
struct FetchedPartition {
    id: TopicIdPartition,
    request: FetchPartition,
    read: Option<Result<WatchedRead, ReplicaError>>,
}

impl FetchedPartition {
    fn unread((id, request): (TopicIdPartition, FetchPartition)) -> Self {
        Self {
            id,
            request,
            read: None,
        }
    }

    fn take_data(&mut self, params: &FetchParams) -> FetchPartitionData {
        let read = self.read.take().unwrap_or(Err(ReplicaError::RequestTimedOut));
        response_data(params, &self.id, read)
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum PassKind {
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
    fn ends_wait(&self, params: &FetchParams) -> bool {
        self.is_urgent || self.bytes >= params.min_bytes && !self.has_only_downloads()
    }

    fn has_only_downloads(&self) -> bool {
        self.is_downloading && self.bytes == 0
    }
}

impl ReplicaManager {
    /// Returns when there are `min_bytes`, when a partition has an error or waiting cannot help, or after
    /// `max_wait_ms`. The result has the order of the request.
    pub async fn fetch_messages(
        &self,
        params: &FetchParams,
        partitions: &[(TopicIdPartition, FetchPartition)],
    ) -> FetchResult {
        let fetched = self.read_until_enough(params, partitions.to_vec(), None).await;
        let result = |mut fetched: FetchedPartition| {
            let data = fetched.take_data(params);
            (fetched.id, data)
        };
        fetched.into_iter().map(result).collect()
    }

    /// Like `fetch_messages`, for a fetch that may have a session. A session leaves its partitions without
    /// news out of `partitions`. These *parked* ones join the fetch if they change while it waits.
    pub(crate) async fn answer_fetch(
        &self,
        params: &FetchParams,
        partitions: Vec<(TopicIdPartition, FetchPartition)>,
        session: Option<&SessionFetch>,
    ) -> Vec<SessionResponse> {
        let fetched = self.read_until_enough(params, partitions, session).await;
        let answer = |mut fetched: FetchedPartition| SessionResponse {
            data: fetched.take_data(params),
            partition: SessionPartition::of(fetched.id),
            request: fetched.request,
        };
        fetched.into_iter().map(answer).collect()
    }

    async fn read_until_enough(
        &self,
        params: &FetchParams,
        partitions: Vec<(TopicIdPartition, FetchPartition)>,
        session: Option<&SessionFetch>,
    ) -> Vec<FetchedPartition> {
        let mut partitions = Vec::from_iter(partitions.into_iter().map(FetchedPartition::unread));
        let mut pass = self.read_all(params, &mut partitions, PassKind::First).await;
        let mut wait = Duration::from_millis(params.max_wait_ms);
        if let Some(tiering) = self.context.tiering.get().filter(|_| pass.has_only_downloads()) {
            wait = wait.max(tiering.download_wait());
        }
        let deadline = Instant::now() + wait;
        let has_partitions = !partitions.is_empty() || session.is_some_and(SessionFetch::has_parked);
        let mut may_wait = !wait.is_zero() && has_partitions;
        while may_wait && !pass.ends_wait(params) {
            let waiter = Waiter::new(params.min_bytes.max(1) - pass.bytes);
            let watches: Option<Vec<_>> = partitions
                .iter_mut()
                .filter_map(|fetched| fetched.read.as_mut()?.as_mut().ok())
                .map(|watched| watched.watch(&waiter, params))
                .collect();
            // A missing watch means an event since the read, so the fetch reads again without sleeping.
            // Otherwise `_guards` keeps the watches registered during the sleep.
            may_wait = match (watches, session.map(|session| session.watch(&waiter))) {
                (None, _) | (_, Some(None)) => Instant::now() < deadline,
                _guards => waiter.wait_until(deadline).await,
            };
            if let Some(session) = session {
                may_wait &= self.add_changed(session, &mut partitions);
            }
            pass = self.read_all(params, &mut partitions, PassKind::Estimate).await;
            // A second read would not report the same urgent news again, so the end of the wait is noted now.
            may_wait &= !pass.is_urgent;
            if pass.lacks_records && (!may_wait || pass.ends_wait(params)) {
                pass = self.read_all(params, &mut partitions, PassKind::Again).await;
            }
        }
        partitions
    }

    /// Adds the parked partitions that have changed. Returns false if a later request has taken over the
    /// session.
    fn add_changed(&self, session: &SessionFetch, partitions: &mut Vec<FetchedPartition>) -> bool {
        let Some(changed) = session.unpark(self) else {
            return false;
        };
        let needs_sorting = !partitions.is_empty() && !changed.is_empty();
        let resolved = changed
            .into_iter()
            .filter_map(|(partition, request)| Some((partition.resolved()?, request)));
        partitions.extend(resolved.map(FetchedPartition::unread));
        if needs_sorting {
            session.sort(self, partitions, |fetched| {
                SessionPartition::of(fetched.id.clone())
            });
        }
        true
    }

    async fn read_all(
        &self,
        params: &FetchParams,
        partitions: &mut [FetchedPartition],
        kind: PassKind,
    ) -> FetchPass {
        let mut pass = FetchPass::default();
        for FetchedPartition { id, request, read } in partitions {
            #[cfg(test)]
            self.context.counters.fetch_visits.add(1);
            let limits = ReadLimits {
                max_bytes: params
                    .max_bytes
                    .saturating_sub(pass.bytes)
                    .min(usize::try_from(request.max_bytes).unwrap_or(0)),
                // The first batch may exceed the limits, or a fetcher could never get past it (KIP-74).
                min_one_batch: pass.bytes == 0,
            };
            let latest = match read.take() {
                Some(Ok(watched)) if watched.is_enough_for(kind) => Ok(watched),
                _ => {
                    self.read_one(params.clone(), id, *request, limits, kind == PassKind::First)
                        .await
                }
            };
            match &latest {
                Ok(watched) => {
                    pass.bytes += watched.read.data.records_size() + watched.released_bytes;
                    pass.is_urgent |= watched.read.is_urgent;
                    pass.is_downloading |= watched.read.is_downloading;
                    pass.lacks_records |= watched.released_bytes > 0;
                }
                Err(_) => pass.is_urgent = true,
            }
            *read = Some(latest);
        }
        pass
    }

    async fn read_one(
        &self,
        params: FetchParams,
        id: &TopicIdPartition,
        request: FetchPartition,
        limits: ReadLimits,
        is_first_read: bool,
    ) -> Result<WatchedRead, ReplicaError> {
        let partition = self.partition_of_topic(id, ReplicaError::InconsistentTopicId)?;
        let log = partition.log();
        #[cfg(test)]
        self.context.counters.fetch_reads.add(1);
        let work = move || {
            let events = partition.waiters.events();
            let read = partition.fetch_records(&params, &request, limits, is_first_read);
            for traffic in partition.traffic() {
                traffic.fetches.count(read.as_ref().err());
            }
            let read = read?;
            Ok(WatchedRead {
                partition,
                events,
                read,
                released_bytes: 0,
            })
        };
        // The gate keeps a stalled disk from blocking this worker. `false` says that a read rarely waits for
        // one.
        self.gate
            .run(log.parent_path(), false, work)
            .await
            .unwrap_or(Err(ReplicaError::RequestTimedOut))
    }

    /// Counts the bytes of `answers` for the metrics and the replication throttle. It is for a fetch with
    /// `may_be_withheld`, whose response a quota can still drop. `response_data` counts those of all others.
    pub fn record_sent(&self, params: &FetchParams, answers: &[SessionResponse]) {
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

fn response_data(
    params: &FetchParams,
    id: &TopicIdPartition,
    read: Result<WatchedRead, ReplicaError>,
) -> FetchPartitionData {
    match read {
        Ok(WatchedRead { partition, read, .. }) => {
            if !read.data.records.is_empty() && !params.may_be_withheld {
                partition.record_sent_bytes(params, read.data.records_size());
            }
            read.data
        }
        Err(error) => {
            if !matches!(error, ReplicaError::Log(LogError::OffsetOutOfRange { .. })) {
                tracing::debug!(partition = %id, %error, "fetch refused");
            }
            FetchPartitionData::failed(error)
        }
    }
}

#[cfg(test)]
#[path = "delayed_fetch_test.rs"]
mod delayed_fetch_test;
