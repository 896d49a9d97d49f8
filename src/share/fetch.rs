//! A share fetch over several partitions: it acquires what is available, or waits for it.
//!
//! A *source* is one of its share partitions. The *window* of a source has the state of the records in
//! flight, and must first be loaded from the share coordinator. A `Turn` is one attempt to acquire and read
//! records of one source. It passes the disk gate, where `false` lets it run inline unless the disk is stuck.
//!
//! A fetch joins the wait lists of its partitions when it has found nothing, and then looks once more, so no
//! wake-up is lost. It leaves all lists when it ends or is dropped, as it is when its connection closes.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

use super::delivery::{Delivery, Turn};
use super::service::SharePartitionService;
use super::sessions::Session;
use super::settings::GroupSettings;
use super::share_partition::{SharePartition, WaitingFetch};
use crate::protocol::ErrorCode;
use crate::replica::TopicIdPartition;

/// A fetch waits this long for a window to load, even beyond its `max_wait`. So a client that has got its
/// first answer misses no record that is produced afterwards.
const LOAD_PATIENCE: Duration = Duration::from_secs(2);

#[derive(Debug, Clone, Copy)]
pub(crate) struct FetchLimits {
    pub max_wait: Duration,
    pub min_bytes: usize,
    pub max_bytes: usize,
    pub max_records: i64,
    pub batch_size: i64,
    /// `max_records` is kept exactly. Otherwise it is rounded up to whole batches.
    pub is_record_limit: bool,
}

type PartitionResult = Result<Option<Delivery>, ErrorCode>;

/// What a pass over the partitions means for the fetch, from the weakest to the strongest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Verdict {
    Wait,
    /// Nothing was acquired, but a search was cut short, so the fetch goes on without waiting.
    LookAgain,
    Answer,
}

struct ShareFetch<'a> {
    service: &'a Arc<SharePartitionService>,
    session: &'a Arc<Session>,
    settings: &'a GroupSettings,
    limits: FetchLimits,
    /// The partitions in the order in which they are served, each with its place in `results`.
    sources: Vec<(usize, Arc<SharePartition>)>,
    results: Vec<PartitionResult>,
    /// The fetch's number in the wait lists, and what wakes it.
    wait: Option<(u64, Arc<Notify>)>,
}

impl SharePartitionService {
    /// The results have the order of `partitions`.
    pub(crate) async fn fetch(
        self: &Arc<Self>,
        session: &Arc<Session>,
        settings: &GroupSettings,
        partitions: &[TopicIdPartition],
        limits: FetchLimits,
    ) -> Vec<PartitionResult> {
        let (mut sources, mut results) = (Vec::new(), Vec::new());
        for (index, id) in partitions.iter().enumerate() {
            let source = self.share_partition(session, id);
            results.push(source.as_ref().map(|_| None).map_err(|code| *code));
            sources.extend(source.ok().map(|source| (index, source)));
        }
        // Each fetch begins with another partition, so that none starves. This is `None` if there is none to
        // read.
        if let Some(first) = session.next_turn().checked_rem(sources.len()) {
            sources.rotate_left(first);
            let mut fetch = ShareFetch {
                service: self,
                session,
                settings,
                limits,
                sources,
                results,
                wait: None,
            };
            fetch.run().await;
            results = std::mem::take(&mut fetch.results);
        }
        self.meters.fetches.count(results.iter().any(Result::is_err));
        results
    }
}

impl ShareFetch<'_> {
    async fn run(&mut self) {
        let deadline = Instant::now() + self.limits.max_wait;
        loop {
            let now = Instant::now();
            let verdict = match now >= deadline || self.has_min_bytes().await {
                true => self.acquire().await,
                false => Verdict::Wait,
            };
            if verdict == Verdict::Answer || self.session.is_over() {
                return;
            }
            let until = self.loading_until().map_or(deadline, |until| until.max(deadline));
            // The first pass that would wait only joins the wait lists, and the loop then looks once more.
            match &self.wait {
                _ if now >= until => return,
                _ if verdict == Verdict::LookAgain => tokio::task::yield_now().await,
                Some((_, wake)) => drop(timeout_at(until, wake.notified()).await),
                None => self.join_wait_lists(),
            }
        }
    }

    /// The time until which the fetch waits for the windows that are still loading, if any is.
    fn loading_until(&self) -> Option<Instant> {
        let loading = self.sources.iter().filter(|(_, source)| {
            let state = source.state.lock();
            state.window.is_none() && state.closed.is_none()
        });
        loading.map(|(_, source)| source.created + LOAD_PATIENCE).max()
    }

    fn join_wait_lists(&mut self) {
        let number = self.service.waits.fetch_add(1, Ordering::Relaxed);
        let (wake, has_min_bytes) = (Arc::new(Notify::new()), self.limits.min_bytes > 1);
        for (_, source) in &self.sources {
            let wake = wake.clone();
            let fetch = WaitingFetch { wake, has_min_bytes };
            source.state.lock().waiting.insert(number, fetch);
        }
        self.wait = Some((number, wake));
    }

    /// Counts the bytes from the first available record on, without acquiring any. An error counts as enough.
    async fn has_min_bytes(&self) -> bool {
        let (mut missing, isolation) = (self.limits.min_bytes, self.settings.isolation);
        if missing <= 1 {
            return true;
        }
        for (_, source) in self
            .sources
            .iter()
            .filter(|(index, _)| self.results[*index].is_ok())
        {
            let offset = match source.first_available(self.settings) {
                Ok(Some(offset)) => offset,
                Ok(None) => continue,
                Err(_) => return true,
            };
            let (log_dir, source) = (source.partition.log().parent_dir(), source.clone());
            let read = move || source.read_log(offset, missing, isolation);
            match self
                .service
                .parts
                .replicas
                .gate()
                .run(&log_dir, false, read)
                .await
            {
                // A read is urgent if waiting would not help, as when it ends with an older segment.
                Some(Ok(read)) if !read.is_urgent && read.data.records_size() < missing => {
                    missing -= read.data.records_size();
                }
                _ => return true,
            }
        }
        false
    }

    async fn acquire(&mut self) -> Verdict {
        let (mut verdict, mut left) = (Verdict::Wait, self.limits);
        for (index, source) in &self.sources {
            if self.results[*index].is_err() || left.max_records <= 0 || left.max_bytes == 0 {
                continue;
            }
            let result = match source.first_available(self.settings) {
                Ok(Some(_)) => self.take_turn(source, left).await,
                Ok(None) => continue,
                Err(code) => Err(code),
            };
            match &result {
                Ok(delivery) if delivery.acquired.is_empty() => {
                    if delivery.is_cut_short {
                        verdict = verdict.max(Verdict::LookAgain);
                    }
                    continue;
                }
                Ok(delivery) => {
                    let lengths = delivery
                        .acquired
                        .iter()
                        .map(|range| range.offsets.end - range.offsets.start);
                    left.max_records -= lengths.sum::<i64>();
                    left.max_bytes = left.max_bytes.saturating_sub(delivery.bytes);
                    let limit = self.settings.rules.delivery_count_limit;
                    // A record that has reached `share.delivery.count.limit` gets its last chance. It goes
                    // out alone, so that no other record can spoil that, and the other partitions add
                    // nothing.
                    if delivery.acquired[0].delivery_count >= limit {
                        left.max_records = 0;
                    }
                    verdict = Verdict::Answer;
                }
                // This error does not end the wait. The client can do nothing about it, and would only ask
                // again at once.
                Err(ErrorCode::UnknownServerError) => {}
                Err(_) => verdict = Verdict::Answer,
            }
            self.results[*index] = result.map(Some);
        }
        verdict
    }

    async fn take_turn(
        &self,
        source: &Arc<SharePartition>,
        left: FetchLimits,
    ) -> Result<Delivery, ErrorCode> {
        let turn = Turn {
            service: self.service.clone(),
            source: source.clone(),
            session: self.session.clone(),
            settings: self.settings.clone(),
            limits: left,
            is_response_empty: left.max_bytes == self.limits.max_bytes,
        };
        let (gate, log_dir) = (
            self.service.parts.replicas.gate(),
            source.partition.log().parent_dir(),
        );
        let taken = gate.run(&log_dir, false, move || turn.take()).await;
        taken.unwrap_or(Err(ErrorCode::NotLeaderOrFollower))
    }
}

impl Drop for ShareFetch<'_> {
    /// The fetch may have been woken for records that it has left.
    fn drop(&mut self) {
        let Some((number, _)) = &self.wait else { return };
        for (_, source) in &self.sources {
            source.state.lock().waiting.remove(number);
            source.wake_if_available(self.service);
        }
    }
}
