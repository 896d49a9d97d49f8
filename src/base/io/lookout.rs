//! The lookout keeps a runtime's sockets and timers polled while one of its workers is busy.
//!
//! In tokio, one idle worker polls the sockets and timers, and the others sleep until a task wakes them. When
//! the polling worker gets a task, no other takes over the polling, so a long task would stop all
//! connections. The lookout then spawns an empty task. A second worker wakes to run it, and polls afterwards.
//!
//! Waking a second worker for every request would cost more than a small request does. The lookout instead
//! looks every 10 ms, and sleeps while all workers do.
//!
//! It also tells the runtime's [`CalmQueue`] whether the node is calm, and ends a calm round that is too old.

use std::io;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
use std::sync::{Arc, OnceLock};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};

use rustix::time::{ClockId, clock_gettime};
use tokio::runtime::{Builder, Handle, Runtime};

use super::calm_queue::{CalmQueue, ROUND_MAX};

const INTERVAL: Duration = Duration::from_millis(10);
/// The kernel adds up the CPU time of running threads only at its ticks, so a shorter measure would be noise.
const LOAD_INTERVAL: Duration = Duration::from_millis(50);
/// A process that uses less of one processor is calm.
const CALM_PERCENT_MAX: u32 = 80;
/// The lookout goes to sleep only after an `INTERVAL` in which workers went idle at most this often. A single
/// timer or request causes one of tokio's parks. After more, the lookout would soon be woken again, which
/// costs more than staying awake.
const PARKS_OF_A_QUIET_INTERVAL_MAX: u64 = 1;

/// What the workers tell the lookout.
#[derive(Default)]
struct Activity {
    parked_workers: AtomicUsize,
    /// Counts how often a worker went idle. Such a worker polls the sockets, unless another one does.
    parks: AtomicU64,
    is_lookout_asleep: AtomicBool,
    has_runtime_ended: AtomicBool,
    lookout: OnceLock<Thread>,
}

impl Activity {
    fn on_park(&self) {
        self.parks.fetch_add(1, SeqCst);
        self.parked_workers.fetch_add(1, SeqCst);
    }

    fn on_unpark(&self) {
        self.parked_workers.fetch_sub(1, SeqCst);
        // The load spares most calls the write to a shared flag. The swap lets only one worker do the waking.
        if self.is_lookout_asleep.load(SeqCst) && self.is_lookout_asleep.swap(false, SeqCst) {
            self.wake_lookout();
        }
    }

    fn is_idle(&self, workers: usize) -> bool {
        self.parked_workers.load(SeqCst) == workers
    }

    /// Only the lookout's own thread may call this.
    fn sleep_while_idle(&self, workers: usize) {
        // The flag comes before the check, so that a worker that wakes meanwhile sees it.
        self.is_lookout_asleep.store(true, SeqCst);
        if self.is_idle(workers) {
            thread::park();
        }
        self.is_lookout_asleep.store(false, SeqCst);
    }

    fn wake_lookout(&self) {
        if let Some(lookout) = self.lookout.get() {
            lookout.unpark();
        }
    }
}

/// A task holds this for as long as the runtime lives.
struct EndSignal(Arc<Activity>);

impl Drop for EndSignal {
    fn drop(&mut self) {
        self.0.has_runtime_ended.store(true, SeqCst);
        self.0.wake_lookout();
    }
}

fn cpu_time_of_process() -> Duration {
    Duration::try_from(clock_gettime(ClockId::ProcessCPUTime)).unwrap_or_default()
}

fn is_calm(cpu_time: Duration, elapsed: Duration) -> bool {
    cpu_time * 100 < elapsed * CALM_PERCENT_MAX
}

/// Measures how much processor time the process uses.
struct Load {
    cpu_time: fn() -> Duration,
    since: Instant,
    used_before: Duration,
}

impl Load {
    fn from_now(cpu_time: fn() -> Duration) -> Self {
        Self {
            cpu_time,
            since: Instant::now(),
            used_before: cpu_time(),
        }
    }

    /// Returns `None` until [`LOAD_INTERVAL`] has passed. Then it says whether the process was calm in that
    /// time, and begins the next measurement.
    fn finish_interval(&mut self) -> Option<bool> {
        let elapsed = self.since.elapsed();
        if elapsed < LOAD_INTERVAL {
            return None;
        }
        let next = Self::from_now(self.cpu_time);
        let used = next.used_before.saturating_sub(self.used_before);
        *self = next;
        Some(is_calm(used, elapsed))
    }
}

/// Builds a runtime of `workers` threads, and starts its lookout. Without `uses_calm_queue`, the lookout
/// still gets a queue, but no thread adopts that queue, so no task ever waits in it.
pub fn watched_runtime(builder: &mut Builder, workers: usize, uses_calm_queue: bool) -> io::Result<Runtime> {
    let queue = CalmQueue::new(ROUND_MAX);
    if uses_calm_queue {
        let adopting = queue.clone();
        builder.on_thread_start(move || adopting.clone().adopt_this_thread());
    }
    watched_runtime_with(builder, workers, queue, cpu_time_of_process)
}

fn watched_runtime_with(
    builder: &mut Builder,
    workers: usize,
    queue: Arc<CalmQueue>,
    cpu_time: fn() -> Duration,
) -> io::Result<Runtime> {
    let activity = Arc::new(Activity::default());
    let (parking, unparking) = (activity.clone(), activity.clone());
    let runtime = builder
        .worker_threads(workers)
        .on_thread_park(move || parking.on_park())
        .on_thread_unpark(move || unparking.on_unpark())
        .build()?;
    let end_signal = EndSignal(activity.clone());
    runtime.spawn(async move {
        let _end_signal = end_signal;
        std::future::pending::<()>().await;
    });
    let handle = runtime.handle().clone();
    thread::Builder::new()
        .name("kavka-lookout".to_owned())
        .spawn(move || keep_watch(&activity, &queue, &handle, workers, cpu_time))?;
    Ok(runtime)
}

fn keep_watch(
    activity: &Activity,
    queue: &CalmQueue,
    runtime: &Handle,
    workers: usize,
    cpu_time: fn() -> Duration,
) {
    activity.lookout.get_or_init(thread::current);
    let mut load = Load::from_now(cpu_time);
    while !activity.has_runtime_ended.load(SeqCst) {
        let parks = activity.parks.load(SeqCst);
        thread::sleep(INTERVAL);
        queue.end_old_round();
        if let Some(is_calm) = load.finish_interval() {
            queue.set_calm(is_calm);
        }
        let new_parks = activity.parks.load(SeqCst) - parks;
        if new_parks == 0 && !activity.is_idle(workers) {
            // A worker is busy, and none has gone back to the sockets since the last look. This task wakes
            // another worker, which then polls them.
            runtime.spawn(async {});
        } else if new_parks <= PARKS_OF_A_QUIET_INTERVAL_MAX && activity.is_idle(workers) {
            // No task may wait in the queue while nobody watches it.
            queue.set_calm(false);
            activity.sleep_while_idle(workers);
            // All workers were idle, so the process counts as calm until the next measurement ends.
            queue.set_calm(true);
            load = Load::from_now(cpu_time);
        }
    }
    queue.set_calm(false);
}

#[cfg(test)]
#[path = "lookout_test.rs"]
mod lookout_test;
