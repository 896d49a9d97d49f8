//! The threads of one simulated process. Each is a task of its runtime, and nothing interrupts its turns.
//!
//! Work reaches a worker through a blocking queue, which cannot wake a task. The runtime therefore calls
//! [`SimThreads::look_for_work`] whenever it has nothing else to do.
#![allow(clippy::expect_used)]

use std::cell::{Cell, RefCell};
use std::fmt;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::threads::{Worker, allowing_syncs};

const TICK: Duration = Duration::from_millis(1);
/// A longer wait could overflow the timer.
const WAIT_MAX: Duration = Duration::from_secs(3600);
/// A joined thread that takes more turns than this counts as hanging.
const LAST_TURNS_MAX: usize = 10_000;

thread_local! {
    static CURRENT: RefCell<Option<SimThreads>> = const { RefCell::new(None) };
    static MAY_SYNC: Cell<bool> = const { Cell::new(true) };
    /// How long the syncs of the present turn would have taken.
    static SYNC_TIME: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

/// Holds the rule that applies again when this is dropped.
pub(super) struct SyncRule(bool);

impl SyncRule {
    pub(super) fn set(may_sync: bool) -> Self {
        Self(MAY_SYNC.replace(may_sync))
    }
}

impl Drop for SyncRule {
    fn drop(&mut self) {
        MAY_SYNC.set(self.0);
    }
}

/// The simulated disk calls this for each sync.
pub(super) fn on_sync(path: &Path, time: Duration) {
    if SimThreads::current().is_some() {
        let path = path.display();
        assert!(MAY_SYNC.get(), "work that partitions share syncs {path}");
        SYNC_TIME.set(SYNC_TIME.get() + time);
    }
}

pub(super) fn sync_time_of_turn() -> Duration {
    SYNC_TIME.get()
}

/// No time passes during a turn, so the caller lets the time of its syncs pass afterwards.
fn with_sync_time<T>(turn: impl FnOnce() -> T) -> (T, Duration) {
    SYNC_TIME.take();
    (allowing_syncs(true, turn), SYNC_TIME.take())
}

#[derive(Clone, Default)]
pub struct SimThreads(Arc<Mutex<Vec<Arc<SimThread>>>>);

pub struct SimThread {
    name: String,
    is_job: bool,
    /// This is `None` during a turn, and once the thread has ended or was killed.
    worker: Mutex<Option<Box<dyn Worker>>>,
    /// True from the start, or from the arrival of work, until the next turn begins.
    has_work: AtomicBool,
    is_finished: AtomicBool,
    stalled_until: Mutex<Option<Instant>>,
    woken: Notify,
}

impl SimThreads {
    /// Sets the process whose code runs on this thread from now on.
    pub fn set_current(threads: Option<Self>) {
        CURRENT.set(threads);
    }

    pub(crate) fn current() -> Option<Self> {
        CURRENT.with_borrow(Clone::clone)
    }

    pub(super) fn spawn_worker(&self, name: &str, worker: Box<dyn Worker>) -> Arc<SimThread> {
        let is_job = false;
        self.start(name, is_job, worker)
    }

    pub(super) fn spawn(&self, name: &str, work: Box<dyn FnOnce() + Send>) -> Arc<SimThread> {
        let is_job = true;
        self.start(name, is_job, Box::new(Job(Some(work))))
    }

    pub(super) fn spawn_blocking<T: Send + 'static>(
        work: impl FnOnce() -> T + Send + 'static,
    ) -> tokio::task::JoinHandle<T> {
        tokio::spawn(async {
            sleep(start_delay()).await;
            let (result, sync_time) = with_sync_time(work);
            if !sync_time.is_zero() {
                sleep(sync_time).await;
            }
            result
        })
    }

    fn start(&self, name: &str, is_job: bool, worker: Box<dyn Worker>) -> Arc<SimThread> {
        let thread = Arc::new(SimThread {
            name: name.to_owned(),
            is_job,
            worker: Mutex::new(Some(worker)),
            has_work: AtomicBool::new(true),
            is_finished: AtomicBool::new(false),
            stalled_until: Mutex::new(is_job.then(|| Instant::now() + start_delay())),
            woken: Notify::new(),
        });
        self.0.lock().push(thread.clone());
        tokio::spawn(thread.clone().run());
        thread
    }

    /// Wakes the threads for which work has arrived.
    pub fn look_for_work(&self) {
        let mut threads = self.0.lock();
        threads.retain(|thread| !thread.is_finished());
        for thread in threads.iter().filter(|thread| !thread.has_work.load(Relaxed)) {
            if thread.poll_worker() {
                thread.woken.notify_one();
            }
        }
    }

    /// A real thread would block until a job signals it. That would stop the simulation, which has only one
    /// thread, so the caller runs the oldest waiting job itself.
    pub(super) fn finish_oldest_job(&self) {
        let is_waiting = |thread: &&Arc<SimThread>| thread.is_job && thread.has_work.load(Relaxed);
        let job = self.0.lock().iter().find(is_waiting).cloned();
        job.expect("a thread waits for a job, but there is none").finish();
    }

    /// Gives the threads of this name no turn before `until`.
    pub fn stall(&self, name: &str, until: Instant) {
        for thread in self.0.lock().iter().filter(|thread| thread.name == name) {
            *thread.stalled_until.lock() = Some(until);
        }
    }

    /// Drops the state of all threads, wherever they stand.
    pub fn kill(&self) {
        let threads = std::mem::take(&mut *self.0.lock());
        for thread in &threads {
            drop(thread.worker.lock().take());
        }
    }
}

/// Most work starts at once, but some is overtaken by what happens in the next milliseconds.
fn start_delay() -> Duration {
    const DELAY_TICKS: [u32; 7] = [0, 0, 0, 1, 2, 5, 20];
    TICK * DELAY_TICKS[fastrand::usize(..DELAY_TICKS.len())]
}

impl SimThread {
    async fn run(self: Arc<Self>) {
        loop {
            let stalled_until = self.stalled_until.lock().take();
            if let Some(until) = stalled_until {
                sleep_until(until).await;
            }
            let Some(wait) = self.turn() else { return };
            // Simulated time stands still while a thread spins, so every wait takes a tick.
            let _ = timeout(wait.clamp(TICK, WAIT_MAX), self.woken.notified()).await;
        }
    }

    /// Asks the worker, without waiting, whether work has arrived, and notes the answer in `has_work`.
    fn poll_worker(&self) -> bool {
        let mut worker = self.worker.lock();
        let has_work = worker.as_mut().is_some_and(|worker| worker.wait(Duration::ZERO));
        self.has_work.store(has_work, Relaxed);
        has_work
    }

    /// Gives the worker one turn, and returns its longest wait. `None` means that it has ended or was killed.
    fn turn(&self) -> Option<Duration> {
        let mut worker = self.worker.lock().take()?;
        self.has_work.store(false, Relaxed);
        let (wait, sync_time) = with_sync_time(|| worker.turn());
        if !sync_time.is_zero() {
            let until = Instant::now() + sync_time;
            self.stalled_until.lock().get_or_insert(until);
        }
        match wait {
            Some(_) => *self.worker.lock() = Some(worker),
            None => drop(worker),
        }
        self.is_finished.store(wait.is_none(), Relaxed);
        wait
    }

    pub(super) fn is_finished(&self) -> bool {
        self.is_finished.load(Relaxed)
    }

    /// Runs the remaining turns at once.
    pub(super) fn finish(&self) {
        for _ in 0..LAST_TURNS_MAX {
            if !self.has_work.load(Relaxed) {
                self.poll_worker();
            }
            if self.turn().is_none() {
                return;
            }
        }
        panic!("the thread {} is joined, but does not end", self.name);
    }

    pub(super) async fn ended(&self) {
        while !self.is_finished() {
            sleep(TICK).await;
        }
    }
}

impl fmt::Debug for SimThread {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.name)
    }
}

struct Job(Option<Box<dyn FnOnce() + Send>>);

impl Worker for Job {
    fn turn(&mut self) -> Option<Duration> {
        let work = self.0.take()?;
        work();
        None
    }

    fn wait(&mut self, _timeout: Duration) -> bool {
        false
    }
}
