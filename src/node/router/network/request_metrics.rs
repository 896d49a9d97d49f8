//! The rates, times and errors of requests (Kafka's `RequestMetrics`).
//!
//! ```text
//! arrived -queue-> started -local and remote-> ready -response queue-> writing -send-> written
//! ```
//!
//! The local time is that in which the handler runs, and the remote time that in which it waits. A request
//! costs a few readings of the clock and atomic additions. Nothing is measured on a node that serves no page.
//!
//! The metrics of one API are kept in a slot, whose number is the API key. Each thread has slots of its own
//! for produces and fetches, which are frequent. Their counts move to the shared slots when they are read.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::connection_metrics::ConnectionMetrics;
use kavka_api::ResponseFrame;
use kavka_io::striped::Striped;
use kavka_metrics::{Distribution, Histogram, Page, move_counts};
use kavka_protocol::{ApiKey, ErrorCode, layout};

/// These two slots lie beyond all API keys. They count the fetches once more, by their sender.
const FETCH_CONSUMER: usize = 128;
const FETCH_FOLLOWER: usize = 129;
/// The slots that each thread has for itself.
const BUSY_SLOTS: [usize; 4] = [
    ApiKey::Produce as usize,
    ApiKey::Fetch as usize,
    FETCH_CONSUMER,
    FETCH_FOLLOWER,
];
/// Error codes are counted from the lowest one on, so a code has the index `code - LOWEST_ERROR_CODE`.
const LOWEST_ERROR_CODE: i16 = -1;
const ERROR_CODES: usize = 256;
const API_VERSIONS: usize = 32;
/// The index of the total in `TIMES`.
const TOTAL_TIME: usize = 0;
const TIMES: [&str; 7] = [
    "TotalTimeMs",
    "RequestQueueTimeMs",
    "LocalTimeMs",
    "RemoteTimeMs",
    "ResponseQueueTimeMs",
    "ResponseSendTimeMs",
    "ThrottleTimeMs",
];

/// A request whose answer has not been sent yet.
#[derive(Debug, Clone, Copy)]
pub(super) struct TimedRequest {
    key: i16,
    version: i16,
    arrived: Instant,
    started: Instant,
    local: Duration,
    /// The end of the handler's last poll, or `None` before its first. If the answer then still waits for
    /// replicas, the connection resets this to `None`, and the answer counts as ready when its write begins.
    pub ready: Option<Instant>,
    pub throttle: Duration,
}

impl TimedRequest {
    pub(super) fn new(frame: &[u8], arrived: Instant) -> Self {
        // A request begins with its API key and its version. A shorter frame gets -1 for both.
        let [a, b, c, d] = frame.first_chunk().copied().unwrap_or([0xff; 4]);
        Self {
            key: i16::from_be_bytes([a, b]),
            version: i16::from_be_bytes([c, d]),
            arrived,
            started: Instant::now(),
            local: Duration::ZERO,
            ready: None,
            throttle: Duration::ZERO,
        }
    }

    /// Runs one poll of the handler, and adds its duration to the local time.
    pub(super) fn run<T>(&mut self, poll: impl FnOnce() -> T) -> T {
        // The first poll begins at `started`, which saves a reading of the clock.
        let is_first_poll = self.ready.is_none();
        let began = if is_first_poll {
            self.started
        } else {
            Instant::now()
        };
        let outcome = poll();
        let ended = Instant::now();
        self.ready = Some(ended);
        self.local += ended - began;
        outcome
    }

    /// In the order of [`TIMES`].
    fn times(&self, writing: Instant, written: Instant) -> [Duration; 7] {
        let ready = self.ready.unwrap_or(writing);
        [
            written - self.arrived,
            self.started - self.arrived,
            self.local,
            (ready - self.started).saturating_sub(self.local),
            writing - ready,
            written - writing,
            self.throttle,
        ]
    }
}

#[derive(Debug)]
struct ApiMetrics {
    count_by_version: [AtomicU64; API_VERSIONS],
    count_by_error: [AtomicU64; ERROR_CODES],
    times: [Histogram; TIMES.len()],
}

impl ApiMetrics {
    fn new() -> Box<Self> {
        Box::new(Self {
            count_by_version: Default::default(),
            count_by_error: std::array::from_fn(|_| AtomicU64::new(0)),
            times: Default::default(),
        })
    }

    fn record(&self, version: i16, times: [Duration; TIMES.len()]) {
        for (histogram, time) in self.times.iter().zip(times) {
            histogram.record(time);
        }
        add(&self.count_by_version, version, 1);
    }

    fn count_error(&self, code: i16, amount: u64) {
        add(
            &self.count_by_error,
            code.saturating_sub(LOWEST_ERROR_CODE),
            amount,
        );
    }

    /// Moves all that `other` has counted here.
    fn take_over(&self, other: &Self) {
        move_counts(&other.count_by_version, &self.count_by_version);
        move_counts(&other.count_by_error, &self.count_by_error);
        for (times, other_times) in self.times.iter().zip(&other.times) {
            times.take_over(other_times);
        }
    }
}

/// An API takes memory, and appears on the page, from its first request on.
#[derive(Debug)]
pub struct RequestMetrics {
    slots: [OnceLock<Box<ApiMetrics>>; FETCH_FOLLOWER + 1],
    /// For each thread, its own slots in the order of `BUSY_SLOTS`.
    of_threads: Striped<[OnceLock<Box<ApiMetrics>>; BUSY_SLOTS.len()]>,
    /// This lock is held while the counts of the threads move, so that no reader misses any.
    gathering: Mutex<()>,
    pub(super) connections: ConnectionMetrics,
}

impl RequestMetrics {
    pub(super) fn new() -> Self {
        Self {
            slots: std::array::from_fn(|_| OnceLock::new()),
            of_threads: Striped::default(),
            gathering: Mutex::default(),
            connections: ConnectionMetrics::default(),
        }
    }

    /// Where this thread counts.
    fn slot(&self, slot: usize) -> Option<&ApiMetrics> {
        let api = match BUSY_SLOTS.iter().position(|busy| *busy == slot) {
            Some(index) => &self.of_threads.own()[index],
            None => self.slots.get(slot)?,
        };
        Some(api.get_or_init(ApiMetrics::new))
    }

    fn slot_of(&self, request: &TimedRequest) -> Option<&ApiMetrics> {
        self.slot(usize::try_from(request.key).ok()?)
    }

    /// Moves the counts of all threads to `slots`.
    fn gather(&self) {
        let _gathering = self.gathering.lock();
        for thread_slots in self.of_threads.iter() {
            for (slot, of_thread) in BUSY_SLOTS.into_iter().zip(thread_slots) {
                if let Some(of_thread) = of_thread.get() {
                    self.slots[slot].get_or_init(ApiMetrics::new).take_over(of_thread);
                }
            }
        }
    }

    /// The answer was written between the two times.
    pub(super) fn record(
        &self,
        request: &TimedRequest,
        is_follower: bool,
        writing: Instant,
        written: Instant,
    ) {
        let times = request.times(writing, written);
        if let Some(api) = self.slot_of(request) {
            api.record(request.version, times);
        }
        // Kafka counts a fetch a second time, by who sent it.
        let sender = if is_follower {
            FETCH_FOLLOWER
        } else {
            FETCH_CONSUMER
        };
        if request.key == ApiKey::Fetch.code()
            && let Some(api) = self.slot(sender)
        {
            api.record(request.version, times);
        }
    }

    /// As in Kafka, each code in the response counts, such as that of each partition.
    pub(super) fn count_errors(&self, request: &TimedRequest, response: &ResponseFrame) {
        let (Some(key), Some(api)) = (ApiKey::from_code(request.key), self.slot_of(request)) else {
            return;
        };
        if let Some(successes) = response.successes {
            return api.count_error(ErrorCode::None.code(), successes);
        }
        // Most codes are NONE, so these are summed up for one atomic addition.
        let mut successes = 0;
        layout::visit_error_codes(key, request.version, response.walkable(), |code| match code {
            0 => successes += 1,
            _ => api.count_error(code, 1),
        });
        api.count_error(ErrorCode::None.code(), successes);
    }

    /// How long the requests of this API have taken from their arrival until their answer was written.
    pub fn total_times(&self, key: ApiKey) -> Distribution {
        self.gather();
        let slot = usize::try_from(key.code())
            .ok()
            .and_then(|slot| self.slots.get(slot)?.get());
        slot.map(|api| api.times[TOTAL_TIME].distribution())
            .unwrap_or_default()
    }

    pub fn collect_metrics(&self, page: &mut Page) {
        self.gather();
        let versions: [String; API_VERSIONS] = std::array::from_fn(|version| version.to_string());
        let (mut apis, mut rates, mut errors) = (Vec::new(), Vec::new(), Vec::new());
        for (slot, api) in self.slots.iter().enumerate() {
            let (Some(name), Some(api)) = (name_of_slot(slot), api.get()) else {
                continue;
            };
            apis.push(([("request", name)], api));
            for (version, count) in counted(versions.iter(), &api.count_by_version) {
                rates.push(([("request", name), ("version", version.as_str())], count));
            }
            for (code, count) in counted(LOWEST_ERROR_CODE.., &api.count_by_error) {
                let error = ErrorCode::from_code(code);
                // A newer controller may answer a forwarded request with a code that has no name here.
                // `from_code` turns such a code into another one, and it is left out.
                if error.code() == code {
                    errors.push(([("request", name), ("error", error.name())], count));
                }
            }
        }
        let mbean = |name| ("kafka.network", "RequestMetrics", name);
        for (name, rows) in [("RequestsPerSec", rates), ("ErrorsPerSec", errors)] {
            page.counter(mbean(name), rows.iter().map(|(keys, count)| (&keys[..], *count)));
        }
        for (column, name) in TIMES.into_iter().enumerate() {
            let samples = apis.iter().map(|(keys, api)| (&keys[..], &api.times[column]));
            page.histogram(mbean(name), samples);
        }
        self.connections.collect_metrics(page);
    }
}

fn name_of_slot(slot: usize) -> Option<&'static str> {
    match slot {
        FETCH_CONSUMER => Some("FetchConsumer"),
        FETCH_FOLLOWER => Some("FetchFollower"),
        key => ApiKey::from_code(key as i16).map(ApiKey::name),
    }
}

/// An index outside of `counts` is ignored.
fn add(counts: &[AtomicU64], index: i16, amount: u64) {
    if let Some(count) = usize::try_from(index).ok().and_then(|index| counts.get(index)) {
        count.fetch_add(amount, Ordering::Relaxed);
    }
}

/// Pairs the names with their counts, and leaves out those that are 0.
fn counted<T>(names: impl Iterator<Item = T>, counts: &[AtomicU64]) -> impl Iterator<Item = (T, f64)> {
    let counts = counts.iter().map(|count| count.load(Ordering::Relaxed) as f64);
    names.zip(counts).filter(|(_, count)| *count > 0.0)
}
