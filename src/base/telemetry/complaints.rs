//! Remembers the warnings and errors of this process that still matter, for its node's report.
//!
//! Lines are told apart by their place in the source, so memory is bounded whatever they say. Only a process
//! whose log was set up by `logging::init` remembers any, and such a process has one node.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::fmt::{self, Write};
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use tracing::field::Field;
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::layer::{Context, Layer};

use kavka_io::clock::{Clock, MonotonicMs, SystemClock};
use kavka_io::escapes::log_line;

const TEXT_CHARS_MAX: usize = 600;
/// An error counts for this long, even if it was logged only once.
const ERROR_MS: i64 = 180_000;
/// A warning counts from its third time on. Lines within one second are one time, because a single event is
/// often logged for each partition.
const TIMES_MIN: u32 = 3;
const TIME_MS: i64 = 1000;
/// Its times must also span this long, which the stumbles of a fail-over do not.
const SPAN_MIN_MS: i64 = 10_000;
/// A longer pause ends a series. The rarest periodic work, retention, comes every five minutes.
const PAUSE_MAX_MS: i64 = 330_000;

const IGNORED: u64 = u64::MAX;
/// This stands for the module in a complaint about a setting. Such a complaint sets off no alert.
pub const SETTINGS: &str = "settings";

static LINES: Mutex<Lines> = Mutex::new(Lines::EMPTY);
static CLOCK: LazyLock<SystemClock> = LazyLock::new(SystemClock::new);

thread_local! {
    /// The id of the [`Cause`] for which this thread logs, or `IGNORED`, or else 0.
    static CAUSE: Cell<u64> = const { Cell::new(0) };
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Complaint {
    /// Such as `kavka::log::cleaner`.
    pub module: &'static str,
    /// The latest line.
    pub text: String,
    pub is_error: bool,
    pub times: u32,
    pub age_ms: i64,
}

/// The complaints of this moment.
pub fn present() -> Vec<Complaint> {
    LINES.lock().present(CLOCK.monotonic_ms())
}

/// Something that is logged once, but lasts. Its line is a complaint until `end`, or until this is dropped.
#[derive(Debug, Default)]
pub struct Cause {
    /// It is 0 unless the cause stands.
    id: AtomicU64,
}

impl Cause {
    pub const fn new() -> Self {
        Self {
            id: AtomicU64::new(0),
        }
    }

    /// Takes the last warning or error that `work` logs on this thread for the line of this cause.
    pub fn log<T>(&self, work: impl FnOnce() -> T) -> T {
        static NEXT_ID: AtomicU64 = AtomicU64::new(1);
        let new = NEXT_ID.fetch_add(1, Ordering::Relaxed);
        let id = self
            .id
            .compare_exchange(0, new, Ordering::Relaxed, Ordering::Relaxed);
        with_cause(id.err().unwrap_or(new), work)
    }

    /// Logs that a setting does not do what it says. `kavka status` shows that until the result is dropped.
    pub fn of_setting(log: impl FnOnce()) -> Self {
        let cause = Self::new();
        cause.log(log);
        if let Some(series) = LINES.lock().by_cause.get_mut(&cause.id.load(Ordering::Relaxed)) {
            series.latest.module = SETTINGS;
        }
        cause
    }

    pub fn stands(&self) -> bool {
        self.id.load(Ordering::Relaxed) != 0
    }

    pub fn end(&self) {
        if self.stands() {
            LINES.lock().by_cause.remove(&self.id.swap(0, Ordering::Relaxed));
        }
    }
}

impl Drop for Cause {
    fn drop(&mut self) {
        self.end();
    }
}

/// For a cause that only a restart ends.
pub fn log_for_good(log: impl FnOnce()) {
    let cause = Cause::new();
    cause.log(log);
    std::mem::forget(cause);
}

/// What `work` logs on this thread is no complaint.
pub fn ignoring<T>(work: impl FnOnce() -> T) -> T {
    with_cause(IGNORED, work)
}

fn with_cause<T>(id: u64, work: impl FnOnce() -> T) -> T {
    let outer = CAUSE.replace(id);
    // A cause within ignored work is ignored too.
    CAUSE.set(if outer == IGNORED { outer } else { id });
    let result = work();
    CAUSE.set(outer);
    result
}

/// The lines of one place in the source, or of one cause.
struct Series {
    latest: Complaint,
    first_ms: MonotonicMs,
    last_ms: MonotonicMs,
    /// The time between its last two times.
    pause_ms: i64,
}

impl Series {
    fn of(latest: Complaint, earlier: Option<Self>, now_ms: MonotonicMs) -> Self {
        let Some(earlier) = earlier else {
            return Self {
                latest,
                first_ms: now_ms,
                last_ms: now_ms,
                pause_ms: 0,
            };
        };
        let mut series = Self { latest, ..earlier };
        series.latest.times = earlier.latest.times;
        if now_ms - series.last_ms >= TIME_MS {
            series.latest.times = series.latest.times.saturating_add(1);
            (series.pause_ms, series.last_ms) = (now_ms - series.last_ms, now_ms);
        }
        series
    }

    /// A line that came every 2 s counts until it has stayed away for 13 s, and one that came every minute
    /// for 100 s.
    fn goes_on(&self, now_ms: MonotonicMs) -> bool {
        let silence_ms = now_ms - self.last_ms;
        let is_repeated = self.latest.times >= TIMES_MIN && self.last_ms - self.first_ms >= SPAN_MIN_MS;
        (is_repeated && silence_ms <= self.pause_ms * 3 / 2 + SPAN_MIN_MS)
            || (self.latest.is_error && silence_ms <= ERROR_MS)
    }
}

struct Lines {
    /// By the name that tracing gives an event, which has its file and line.
    by_place: BTreeMap<&'static str, Series>,
    by_cause: BTreeMap<u64, Series>,
}

impl Lines {
    const EMPTY: Self = Self {
        by_place: BTreeMap::new(),
        by_cause: BTreeMap::new(),
    };

    fn add(&mut self, place: &'static str, cause: u64, line: Complaint, now_ms: MonotonicMs) {
        if cause == 0 {
            let earlier = self.by_place.remove(place);
            let earlier = earlier.filter(|series| now_ms - series.last_ms <= PAUSE_MAX_MS);
            self.by_place.insert(place, Series::of(line, earlier, now_ms));
        } else {
            let earlier = self.by_cause.remove(&cause);
            self.by_cause.insert(cause, Series::of(line, earlier, now_ms));
        }
    }

    fn present(&self, now_ms: MonotonicMs) -> Vec<Complaint> {
        let repeated = self.by_place.values().filter(|series| series.goes_on(now_ms));
        let complaints = self.by_cause.values().chain(repeated).map(|series| Complaint {
            age_ms: now_ms - series.first_ms,
            ..series.latest.clone()
        });
        complaints.collect()
    }
}

/// Its filter must let only warnings and errors pass.
pub(super) struct ComplaintLayer;

impl<S: Subscriber> Layer<S> for ComplaintLayer {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        if CAUSE.get() == IGNORED {
            return;
        }
        let mut text = String::new();
        event.record(&mut |field: &Field, value: &dyn fmt::Debug| match field.name() {
            "message" => text.insert_str(0, &format!("{value:?}")),
            name => drop(write!(text, " {name}={value:?}")),
        });
        let metadata = event.metadata();
        let line = Complaint {
            module: metadata.target(),
            text: log_line(&text).chars().take(TEXT_CHARS_MAX).collect(),
            is_error: *metadata.level() == Level::ERROR,
            times: 1,
            age_ms: 0,
        };
        let mut lines = LINES.lock();
        lines.add(metadata.name(), CAUSE.get(), line, CLOCK.monotonic_ms());
    }
}

#[cfg(test)]
#[path = "complaints_test.rs"]
mod complaints_test;
