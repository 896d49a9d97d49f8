//! A share fetch over several partitions: it acquires what is available, or waits for it.
//!
//! Its sources are its share partitions, whose windows must first be loaded from the share coordinator.
//!
//! A fetch joins the wait lists of its partitions when it has found nothing, and then looks once more, so no
//! wake-up is lost. It leaves all lists when it ends or is dropped, as it is when its connection closes.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

use super::delivery::{Delivery, Turn};
use super::log_reader::READ_BYTES;
use super::service::SharePartitionService;
use super::sessions::Session;
use super::settings::GroupSettings;
use super::share_partition::{SharePartition, WaitingFetch};
use kavka_protocol::ErrorCode;
use kavka_replica::TopicIdPartition;

/// A fetch waits this long for a window to load, even beyond its `max_wait`. A new group may start at the
/// log's end, which the load fixes. So a client misses no record that is produced after its first answer.
const LOAD_PATIENCE: Duration = Duration::from_secs(2);

#[derive(Debug, Clone, Copy)]
pub struct FetchLimits {
    pub max_wait: Duration,
    pub min_bytes: usize,
    pub max_bytes: usize,
    pub max_records: i64,
    pub batch_size: i64,
    /// `max_records` is kept exactly. Otherwise it is rounded up to whole batches.
    pub is_record_limit: bool,
}

/// `Ok(None)` means that nothing was acquired.
type PartitionResult = Result<Option<Delivery>, ErrorCode>;

/// What a pass over the partitions means for the fetch, from the weakest to the strongest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Verdict {
    Wait,
    /// Nothing was acquired, but a turn has stopped before the end of the available records, as in a long
    /// aborted transaction. So the fetch goes on without waiting.
    LookAgain,
    Answer,
}

struct ShareFetch<'a> {
    service: &'a Arc<SharePartitionService>,
    session: &'a Arc<Session>,
    settings: &'a mut GroupSettings,
    limits: FetchLimits,
    /// The partitions in the order in which they are served, each with its place in `results`.
    sources: Vec<(usize, Arc<SharePartition>)>,
    results: Vec<PartitionResult>,
    /// The fetch's number in the wait lists, and what wakes it.
    wait: Option<(u64, Arc<Notify>)>,
}

impl SharePartitionService {
    /// The results have the order of `partitions`. A fetch that waits keeps `settings` up to date.
    pub async fn fetch(
        self: &Arc<Self>,
        session: &Arc<Session>,
        settings: &mut GroupSettings,
        partitions: &[TopicIdPartition],
        limits: FetchLimits,
    ) -> Vec<PartitionResult> {
        let (mut sources, mut results) = (Vec::new(), Vec::new());
        for (index, id) in partitions.iter().enumerate() {
            match self.share_partition(session, id) {
                Ok(source) => {
                    results.push(Ok(None));
                    sources.push((index, source));
                }
                Err(code) => results.push(Err(code)),
            }
        }
        let fetch_number = session.next_turn();
        if !sources.is_empty() {
            // Each fetch begins with another partition, so that none starves.
            let first = fetch_number % sources.len();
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
            // Before the deadline, nothing is acquired until `min_bytes` are available.
            let verdict = match now >= deadline || self.has_min_bytes().await {
                true => self.acquire().await,
                false => Verdict::Wait,
            };
            if verdict == Verdict::Answer || self.session.is_over() {
                return;
            }
            let until = self.loading_until().map_or(deadline, |until| until.max(deadline));
            if now >= until {
                return;
            }
            if verdict == Verdict::LookAgain {
                tokio::task::yield_now().await;
            } else if let Some((_, wake)) = &self.wait {
                let _ = timeout_at(until, wake.notified()).await;
            } else {
                // The first pass that would wait only joins the wait lists. The loop then looks once more.
                self.join_wait_lists();
            }
            *self.settings = self.service.settings_of(&self.session.group_id);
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
        // Any record has at least one byte, so such a minimum needs no count.
        if missing <= 1 {
            return true;
        }
        for (index, source) in &self.sources {
            if self.results[*index].is_err() {
                continue;
            }
            let offset = match source.first_available(self.settings) {
                Ok(Some(offset)) => offset,
                Ok(None) => continue,
                Err(_) => return true,
            };
            let reading = source.clone();
            let read = move || reading.read_log(offset, missing, isolation);
            match self.run_reading(source, offset, read).await {
                // A read is urgent if waiting would not help, as when it ends with an older segment.
                Some(Ok(read)) if !read.is_urgent && read.data.records_size() < missing => {
                    missing -= read.data.records_size();
                }
                _ => return true,
            }
        }
        false
    }

    /// Gives each source one turn, as long as the fetch's limits leave room, and fills `results`.
    async fn acquire(&mut self) -> Verdict {
        let (mut verdict, mut left) = (Verdict::Wait, self.limits);
        for (index, source) in &self.sources {
            let is_full = left.max_records <= 0 || left.max_bytes == 0;
            if self.results[*index].is_err() || is_full {
                continue;
            }
            let result = match source.first_available(self.settings) {
                Ok(Some(offset)) => self.take_turn(source, offset, left).await,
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
                    self.deduct(delivery, &mut left);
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

    /// Reduces what is `left` for the other partitions by a delivery that has records.
    fn deduct(&self, delivery: &Delivery, left: &mut FetchLimits) {
        for range in &delivery.acquired {
            left.max_records -= range.offsets.end - range.offsets.start;
        }
        left.max_bytes = left.max_bytes.saturating_sub(delivery.bytes);
        // A record that has reached `share.delivery.count.limit` gets its last chance. It goes out alone, so
        // that no other record can spoil that, and the other partitions add nothing.
        if delivery.acquired[0].delivery_count >= self.settings.rules.delivery_count_limit {
            left.max_records = 0;
        }
    }

    async fn take_turn(
        &self,
        source: &Arc<SharePartition>,
        offset: i64,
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
        let taken = self.run_reading(source, offset, move || turn.take()).await;
        // The gate gives `None` only if the runtime shuts down.
        taken.unwrap_or(Err(ErrorCode::NotLeaderOrFollower))
    }

    /// Runs work that reads the log from `offset` on. Cold records send it to the blocking pool.
    async fn run_reading<T: Send + 'static>(
        &self,
        source: &SharePartition,
        offset: i64,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        let (log, gate) = (source.partition.log(), self.service.parts.replicas.gate());
        let is_cold = || log.is_cold(offset, READ_BYTES, self.settings.isolation);
        gate.run_unless_slow(log.parent_path(), is_cold, work).await
    }
}

impl Drop for ShareFetch<'_> {
    /// Leaves the wait lists. The fetch may have been woken for records that it has not taken, so it passes
    /// the wake-up on to the next one.
    fn drop(&mut self) {
        let Some((number, _)) = &self.wait else { return };
        for (_, source) in &self.sources {
            source.state.lock().waiting.remove(number);
            source.wake_if_available(self.service);
        }
    }
}
