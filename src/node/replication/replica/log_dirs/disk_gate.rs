//! Keeps a stalled disk, and long work on records, from blocking the worker threads of a runtime.
//!
//! File work normally runs inline on a worker, because a write to the page cache costs less than a hop to
//! another thread. Without this gate, a stalled disk would catch the workers one by one.
//!
//! | situation | where the work runs |
//! | --- | --- |
//! | the directory makes progress and a slot is free | inline |
//! | all slots are taken by work that makes progress | inline, after an async wait for a slot |
//! | the directory or the slots are stuck, or a follower has to sync | on the blocking pool |
//! | a roll, a truncation or a cold read will wait for the disk | on the blocking pool, in a slow turn |
//! | a batch is large or inflates much | on the blocking pool, a few at a time |
//! | a batch needs much memory | on the blocking pool, one at a time in each directory |
//!
//! The gate guards only the log directories that it was made with. Brief work in any other one runs at once.
//!
//! All directories together have one slot fewer than the runtime has workers, so one worker always remains
//! for requests that need no disk. The protection has two gaps. The gate knows only the workers of the data
//! runtime, so a stalled disk can still hold the separate threads for bulky requests. And a coordinator
//! syncs the rolls of its own partition inline, within a slot.
//!
//! Each partition of each request passes the gate, so it must be cheap. A worker tries a slot of its own
//! first, and the times of progress, which all workers share, are written at most once in a millisecond.

use std::cell::Cell;
use std::fmt;
use std::path::{Path, PathBuf};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::SeqCst;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout_at};

use kavka_io::clock::{AtomicMonotonicMs, Clock, MonotonicMs};
use kavka_io::striped::Striped;
use kavka_io::threads;
use kavka_record::effort::Effort;

/// Work counts as stuck when it has made no progress for this long.
const STUCK_MS: i64 = 20;
/// The number of threads of the blocking pool that one directory may hold.
pub const POOLED_A_DIR_MAX: usize = 16;
/// Work that is known to wait has threads of its own, so that hundreds of rolls keep no other work waiting.
const SLOW_A_DIR_MAX: usize = 16;
/// So has reading ahead, which a reassignment keeps busy for hours.
const READING_AHEAD_A_DIR_MAX: usize = 8;
/// A directory runs as many long jobs at once as the gate has slots, within these bounds.
const LONG_JOBS_PER_DIR_MIN: usize = 2;
const LONG_JOBS_PER_DIR_MAX: usize = 8;

thread_local! {
    static LONG_WORK_TIME: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

/// The time of the long jobs whose results this thread has received since the last call. Called before and
/// after a poll of a request, it tells what that request's quota has to pay for.
pub fn take_long_work_time() -> Duration {
    LONG_WORK_TIME.take()
}

/// When work in a directory, or in any slot, last got ahead or began after a pause.
#[derive(Debug, Default)]
struct Progress(AtomicMonotonicMs);

impl Progress {
    fn record(&self, now_ms: MonotonicMs) {
        if self.0.load(SeqCst) < now_ms {
            self.0.fetch_max(now_ms, SeqCst);
        }
    }

    /// Called before work begins. If nothing is at work, it records progress, because a pause is no stall.
    /// `is_working` looks at all slots, so it is asked only if it matters.
    fn record_if_idle(&self, now_ms: MonotonicMs, is_working: impl FnOnce() -> bool) {
        if self.0.load(SeqCst) < now_ms && !is_working() {
            self.record(now_ms);
        }
    }

    fn is_stuck(&self, now_ms: MonotonicMs) -> bool {
        now_ms - self.0.load(SeqCst) > STUCK_MS
    }
}

/// The right of one worker to do file work inline. It holds the number of that work's directory, or `FREE`.
type Slot = AtomicUsize;
const FREE: usize = 0;

#[derive(Debug)]
struct DirGate {
    path: PathBuf,
    /// The numbers begin at 1, because 0 is `FREE`.
    number: usize,
    progress: Progress,
    pooled: Arc<Semaphore>,
    slow_turns: Arc<Semaphore>,
    turns_to_read_ahead: Arc<Semaphore>,
    /// Each directory has its own turns, because a job keeps its turn while its disk stalls.
    long_turns: Arc<Semaphore>,
    /// The one turn for a job that may take any amount of work and memory.
    unlimited_turn: Arc<Semaphore>,
}

pub struct DiskGate {
    clock: Arc<dyn Clock>,
    dirs: Vec<DirGate>,
    /// `iter` begins with the slot of the calling thread.
    slots: Striped<Slot>,
    has_slots: bool,
    progress: Progress,
    /// Wakes the longest waiter when a slot becomes free. A newcomer can still take the slot first.
    slot_freed: Notify,
    waiters: AtomicUsize,
    /// The one turn for long work in all directories that the gate does not guard.
    unguarded_turn: Arc<Semaphore>,
}

impl fmt::Debug for DiskGate {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("DiskGate")
            .field("dirs", &self.dirs)
            .field("slots", &self.slots)
            .finish_non_exhaustive()
    }
}

/// Permission to do file work. It must be held until the work is done.
#[derive(Debug)]
pub enum Pass<'a> {
    Inline(InlineSlot<'a>),
    /// The work must run on a thread that may block for long.
    Pooled(OwnedSemaphorePermit),
}

/// A slot that a worker holds while it works in a directory.
#[derive(Debug)]
pub struct InlineSlot<'a> {
    gate: &'a DiskGate,
    dir: &'a DirGate,
    slot: &'a Slot,
}

impl InlineSlot<'_> {
    /// Long work calls this after each step, so that it does not count as stuck.
    pub fn report_progress(&self) {
        let now_ms = self.gate.clock.monotonic_ms();
        self.dir.progress.record(now_ms);
        self.gate.progress.record(now_ms);
    }
}

impl Drop for InlineSlot<'_> {
    fn drop(&mut self) {
        self.report_progress();
        self.slot.store(FREE, SeqCst);
        if self.gate.waiters.load(SeqCst) > 0 {
            self.gate.slot_freed.notify_one();
        }
    }
}

/// Counts a task among the waiters of the gate.
struct Waiting<'a>(&'a AtomicUsize);

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, SeqCst);
    }
}

/// Work on the pool, which goes on if this is dropped. It gives `None` if the runtime shuts down first.
pub(crate) struct PooledJob<T>(JoinHandle<T>);

impl<T: Send + 'static> PooledJob<T> {
    /// The permit is held until the work ends, even if its caller has gone.
    fn start(permit: Option<OwnedSemaphorePermit>, work: impl FnOnce() -> T + Send + 'static) -> Self {
        Self(threads::spawn_blocking(move || {
            let result = work();
            drop(permit);
            result
        }))
    }
}

impl<T> Future for PooledJob<T> {
    type Output = Option<T>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<T>> {
        Pin::new(&mut self.0).poll(context).map(|ended| match ended {
            Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            ended => ended.ok(),
        })
    }
}

/// The right to start one job on the pool without waiting. An unguarded directory needs no permit.
pub(crate) struct PoolTurn(Option<OwnedSemaphorePermit>);

impl PoolTurn {
    async fn among(turns: Option<Arc<Semaphore>>) -> Self {
        match turns {
            Some(turns) => Self(turns.acquire_owned().await.ok()),
            None => Self(None),
        }
    }

    pub(crate) fn start<T: Send + 'static>(self, work: impl FnOnce() -> T + Send + 'static) -> PooledJob<T> {
        PooledJob::start(self.0, work)
    }
}

enum SlotAttempt<'a> {
    Granted(InlineSlot<'a>),
    Busy,
    Stuck,
}

impl DiskGate {
    /// `workers` is the number of worker threads of the runtime that uses this gate.
    pub fn new(log_dirs: &[PathBuf], workers: usize, clock: Arc<dyn Clock>) -> Self {
        let long_max = workers
            .saturating_sub(1)
            .clamp(LONG_JOBS_PER_DIR_MIN, LONG_JOBS_PER_DIR_MAX);
        let dir = |(number, path): (usize, &PathBuf)| DirGate {
            path: path.clone(),
            number,
            progress: Progress::default(),
            pooled: Arc::new(Semaphore::new(POOLED_A_DIR_MAX)),
            slow_turns: Arc::new(Semaphore::new(SLOW_A_DIR_MAX)),
            turns_to_read_ahead: Arc::new(Semaphore::new(READING_AHEAD_A_DIR_MAX)),
            long_turns: Arc::new(Semaphore::new(long_max)),
            unlimited_turn: Arc::new(Semaphore::new(1)),
        };
        Self {
            clock,
            dirs: (1..).zip(log_dirs).map(dir).collect(),
            slots: Striped::new(workers.saturating_sub(1)),
            has_slots: workers > 1,
            progress: Progress::default(),
            slot_freed: Notify::new(),
            waiters: AtomicUsize::new(0),
            unguarded_turn: Arc::new(Semaphore::new(1)),
        }
    }

    /// With a single log directory, any path is taken to mean that one.
    fn dir(&self, path: &Path) -> Option<&DirGate> {
        match self.dirs.as_slice() {
            [only] => Some(only),
            dirs => dirs.iter().find(|dir| dir.path == path),
        }
    }

    fn try_enter<'a>(&'a self, dir: &'a DirGate) -> SlotAttempt<'a> {
        let now_ms = self.clock.monotonic_ms();
        let holders = || self.slots.iter().map(|slot| slot.load(SeqCst));
        dir.progress
            .record_if_idle(now_ms, || holders().any(|holder| holder == dir.number));
        if dir.progress.is_stuck(now_ms) {
            return SlotAttempt::Stuck;
        }
        self.progress
            .record_if_idle(now_ms, || holders().any(|holder| holder != FREE));
        let are_slots_stuck = self.progress.is_stuck(now_ms);
        for slot in self.slots.iter() {
            let is_ours =
                slot.load(SeqCst) == FREE && slot.compare_exchange(FREE, dir.number, SeqCst, SeqCst).is_ok();
            if is_ours {
                return SlotAttempt::Granted(InlineSlot {
                    gate: self,
                    dir,
                    slot,
                });
            }
        }
        match are_slots_stuck {
            true => SlotAttempt::Stuck,
            false => SlotAttempt::Busy,
        }
    }

    /// Waits at most `STUCK_MS` for a slot. `None` means that the work has to go to the pool.
    async fn wait_for_slot<'a>(&'a self, dir: &'a DirGate) -> Option<InlineSlot<'a>> {
        // Usually a slot is free, and no timer is needed.
        match self.try_enter(dir) {
            SlotAttempt::Granted(inside) => Some(inside),
            SlotAttempt::Stuck => None,
            // The box keeps the state of this wait out of every request.
            SlotAttempt::Busy => Box::pin(self.wait_for_busy_slots(dir)).await,
        }
    }

    async fn wait_for_busy_slots<'a>(&'a self, dir: &'a DirGate) -> Option<InlineSlot<'a>> {
        self.waiters.fetch_add(1, SeqCst);
        let _waiting = Waiting(&self.waiters);
        let deadline = Instant::now() + Duration::from_millis(STUCK_MS.unsigned_abs());
        loop {
            let mut slot_freed = pin!(self.slot_freed.notified());
            // This comes before the attempt, so that a slot freed in between is not missed.
            slot_freed.as_mut().enable();
            match self.try_enter(dir) {
                SlotAttempt::Granted(inside) => return Some(inside),
                SlotAttempt::Stuck => {
                    // This task may have used up a notification that the next waiter needs.
                    self.slot_freed.notify_one();
                    return None;
                }
                SlotAttempt::Busy => timeout_at(deadline, slot_freed).await.ok()?,
            }
        }
    }

    /// Returns `None` for a directory that the gate does not guard. Work that `waits_for_disk`, such as a
    /// sync, always goes to the pool.
    pub async fn pass(&self, log_dir: &Path, waits_for_disk: bool) -> Option<Pass<'_>> {
        let dir = self.dir(log_dir)?;
        if !waits_for_disk
            && self.has_slots
            && let Some(inside) = self.wait_for_slot(dir).await
        {
            return Some(Pass::Inline(inside));
        }
        // The semaphore is never closed.
        let permit = dir.pooled.clone().acquire_owned().await.ok()?;
        Some(Pass::Pooled(permit))
    }

    /// Runs `work` inline or on the pool. Returns `None` if the runtime shuts down first.
    pub async fn run<T: Send + 'static>(
        &self,
        log_dir: &Path,
        waits_for_disk: bool,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        match self.pass(log_dir, waits_for_disk).await {
            None => Some(work()),
            Some(Pass::Inline(inside)) => {
                let result = work();
                drop(inside);
                Some(result)
            }
            Some(Pass::Pooled(permit)) => PooledJob::start(Some(permit), work).await,
        }
    }

    /// [`Self::run`] for work that normally needs only the page cache, and so may run inline.
    pub(crate) fn run_quick<T: Send + 'static>(
        &self,
        log_dir: &Path,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> impl Future<Output = Option<T>> {
        self.run(log_dir, false, work)
    }

    /// [`Self::run`] for work that waits for the disk, and so goes to the pool.
    pub(crate) fn run_blocking<T: Send + 'static>(
        &self,
        log_dir: &Path,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> impl Future<Output = Option<T>> {
        self.run(log_dir, true, work)
    }

    /// Runs `work` inline, unless no slot is free or it `is_slow`. That question is asked within the slot.
    pub async fn run_unless_slow<T: Send + 'static>(
        &self,
        log_dir: &Path,
        is_slow: impl FnOnce() -> bool,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        let has_slot = match self.inline_slot(log_dir).await {
            Some(_slot) if !is_slow() => return Some(work()),
            slot => slot.is_some(),
        };
        Box::pin(self.run_on_pool(log_dir, has_slot, work)).await
    }

    /// Runs work that got no slot, or that `is_slow`. Returns `None` if the runtime shuts down first.
    pub(crate) async fn run_on_pool<T: Send + 'static>(
        &self,
        log_dir: &Path,
        is_slow: bool,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        let turn = match is_slow {
            true => self.slow_turn(log_dir).await,
            false => self.pool_turn(log_dir).await,
        };
        turn.start(work).await
    }

    /// Waits until the directory may hold one more thread of the pool.
    pub(crate) fn pool_turn(&self, log_dir: &Path) -> impl Future<Output = PoolTurn> + use<> {
        PoolTurn::among(self.dir(log_dir).map(|dir| dir.pooled.clone()))
    }

    /// Like `pool_turn`, for work that is known to wait for the disk.
    pub(crate) fn slow_turn(&self, log_dir: &Path) -> impl Future<Output = PoolTurn> + use<> {
        PoolTurn::among(self.dir(log_dir).map(|dir| dir.slow_turns.clone()))
    }

    pub(crate) fn turn_to_read_ahead(&self, log_dir: &Path) -> impl Future<Output = PoolTurn> + use<> {
        PoolTurn::among(self.dir(log_dir).map(|dir| dir.turns_to_read_ahead.clone()))
    }

    /// Waits for a slot while others make progress. `None` means that the work has to go to the pool.
    pub(crate) async fn inline_slot(&self, log_dir: &Path) -> Option<InlineSlot<'_>> {
        if !self.has_slots {
            return None;
        }
        self.wait_for_slot(self.dir(log_dir)?).await
    }

    /// Repeats work for which a brief `Effort`, a limit on an attempt's work and memory, was too little.
    /// `work` returns `None` if it needs more. It gets a long effort first, if the gate guards the directory,
    /// and then an unlimited one. Returns `None` if the runtime shuts down first.
    pub async fn run_long<T: Send + 'static>(
        &self,
        log_dir: &Path,
        mut work: impl FnMut(Effort) -> Option<T> + Send + 'static,
    ) -> Option<T> {
        let dir = self.dir(log_dir);
        let long_turns = dir.map(|dir| &dir.long_turns);
        let unlimited_turn = dir.map_or(&self.unguarded_turn, |dir| &dir.unlimited_turn);
        for (effort, turns) in [
            (Effort::Long, long_turns),
            (Effort::Unlimited, Some(unlimited_turn)),
        ] {
            let Some(turns) = turns else { continue };
            let turn = turns.clone().acquire_owned().await.ok()?;
            let timed = move || {
                let began = Instant::now();
                (work(effort), began.elapsed(), work)
            };
            let (result, time);
            (result, time, work) = PooledJob::start(Some(turn), timed).await?;
            LONG_WORK_TIME.set(LONG_WORK_TIME.get().saturating_add(time));
            if result.is_some() {
                return result;
            }
        }
        None
    }
}

#[cfg(test)]
#[path = "disk_gate_test.rs"]
mod disk_gate_test;
