//! Starts the work that may block: threads, and jobs on the blocking pool.
//!
//! Each simulated part of a node starts such work here, so that the simulation can run it on its one thread
//! (`sim_threads`). Asynchronous tasks do not start here, because a simulated process has its own runtime.
//!
//! These are all threads of a node:
//!
//! | threads | work |
//! | --- | --- |
//! | data: one for each processor, plus one | broker listeners, appends, replica fetchers, coordinators |
//! | blocking pool | syncs, cold reads, long work, assignors, stalled disks (`disk_gate.rs`) |
//! | lanes of a log directory | up to six write its journal, and up to 32 sync segments, for `acks=all` |
//! | bulk: two to four | large requests, small ones with large answers (`bulk.rs`), remote reads |
//! | control: three | controller listeners, the controller, heartbeats, raft's requests |
//! | one each | raft, the metadata loader, log lines, HTTP, the console, each page or look-up |
//! | with their features | the healer; the registry and its client; the audit file; Strimzi's file watchers |
//! | lookouts (`lookout.rs`) | each wakes an idle tokio worker to poll sockets while another one is busy |
//! | background | retention, checkpoints, the cleaner, the scrub, log moves, heap trimming, key stores |

use std::io;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use parking_lot::{Condvar, MutexGuard};

#[cfg(any(test, feature = "testing"))]
use super::sim_threads::{SimThread, SimThreads};

/// The body of a thread that alternates between a turn and a wait. A turn comes first.
pub trait Worker: Send + 'static {
    /// Does the work that is due, and returns the longest wait before the next turn. `None` ends the thread.
    fn turn(&mut self) -> Option<Duration>;
    /// Returns true as soon as work has arrived, and false after `timeout`. A real thread ignores the result,
    /// and takes a turn after each wait. The simulation polls with a timeout of zero, and after a true always
    /// calls `turn` before it polls again.
    fn wait(&mut self, timeout: Duration) -> bool;
}

/// Dropping the handle does not end the thread.
#[derive(Debug)]
pub enum Thread {
    System(std::thread::JoinHandle<()>),
    #[cfg(any(test, feature = "testing"))]
    Simulated(std::sync::Arc<SimThread>),
}

impl Thread {
    pub fn is_finished(&self) -> bool {
        match self {
            Self::System(thread) => thread.is_finished(),
            #[cfg(any(test, feature = "testing"))]
            Self::Simulated(thread) => thread.is_finished(),
        }
    }

    /// Blocks until the thread has ended. A panic of the thread was reported when it happened.
    pub fn join(self) {
        match self {
            Self::System(thread) => drop(thread.join()),
            #[cfg(any(test, feature = "testing"))]
            Self::Simulated(thread) => thread.finish(),
        }
    }

    /// Like [`Self::join`], for a thread that needs tasks or other nodes to come to its end.
    pub async fn ended(self) {
        match self {
            Self::System(thread) => drop(tokio::task::spawn_blocking(|| thread.join()).await),
            #[cfg(any(test, feature = "testing"))]
            Self::Simulated(thread) => thread.ended().await,
        }
    }
}

pub fn spawn_worker(name: &str, mut worker: impl Worker) -> io::Result<Thread> {
    #[cfg(any(test, feature = "testing"))]
    if let Some(threads) = SimThreads::current() {
        return Ok(Thread::Simulated(threads.spawn_worker(name, Box::new(worker))));
    }
    spawn(name, move || {
        while let Some(timeout) = worker.turn() {
            worker.wait(timeout);
        }
    })
}

/// Starts a thread for work that waits for nothing but locks and disks.
pub fn spawn(name: &str, work: impl FnOnce() + Send + 'static) -> io::Result<Thread> {
    #[cfg(any(test, feature = "testing"))]
    if let Some(threads) = SimThreads::current() {
        return Ok(Thread::Simulated(threads.spawn(name, Box::new(work))));
    }
    let thread = std::thread::Builder::new().name(name.to_owned()).spawn(work)?;
    Ok(Thread::System(thread))
}

/// True on the thread of a simulated cluster. Without the feature `testing`, it is always false.
pub fn is_simulated() -> bool {
    #[cfg(any(test, feature = "testing"))]
    return SimThreads::current().is_some();
    #[cfg(not(any(test, feature = "testing")))]
    false
}

/// The time for a worker's turns. A simulation sets it.
pub fn now() -> Instant {
    tokio::time::Instant::now().into_std()
}

/// Measures work that syncs. No time passes during a simulated turn, so there it adds up the syncs.
pub fn timed<T>(work: impl FnOnce() -> T) -> (T, Duration) {
    #[cfg(any(test, feature = "testing"))]
    if is_simulated() {
        let before = super::sim_threads::sync_time_of_turn();
        return (
            work(),
            super::sim_threads::sync_time_of_turn().saturating_sub(before),
        );
    }
    let began = Instant::now();
    (work(), began.elapsed())
}

/// How many threads may share a piece of work for which `wanted` are configured.
pub(crate) fn parallelism(wanted: usize) -> usize {
    if is_simulated() { 1 } else { wanted }
}

/// Calls `work` for every item on up to `threads` threads, and returns the results in the order of the items.
/// This thread is one of them, so no other has to start.
pub fn map_in_parallel<T: Sync, R: Send + Sync, F: Fn(&T) -> R + Sync>(
    items: &[T],
    threads: usize,
    work: F,
) -> impl Iterator<Item = R> + use<T, R, F> {
    let results = Vec::from_iter(items.iter().map(|_| OnceLock::new()));
    let next = AtomicUsize::new(0);
    let take_items = || {
        loop {
            let index = next.fetch_add(1, Ordering::Relaxed);
            let Some(item) = items.get(index) else {
                return;
            };
            results[index].get_or_init(|| work(item));
        }
    };
    std::thread::scope(|scope| {
        for _ in 1..parallelism(threads.min(items.len())) {
            let _ = std::thread::Builder::new().spawn_scoped(scope, take_items);
        }
        take_items();
    });
    results.into_iter().filter_map(OnceLock::into_inner)
}

/// Waits for a signal from a thread that [`spawn`] has started. It may return early.
pub fn wait_until<T>(signal: &Condvar, guard: &mut MutexGuard<'_, T>, deadline: Instant) {
    #[cfg(any(test, feature = "testing"))]
    if let Some(threads) = SimThreads::current() {
        return MutexGuard::unlocked(guard, || threads.finish_oldest_job());
    }
    signal.wait_until(guard, deadline);
}

pub fn spawn_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> tokio::task::JoinHandle<T> {
    #[cfg(any(test, feature = "testing"))]
    if SimThreads::current().is_some() {
        return SimThreads::spawn_blocking(work);
    }
    tokio::task::spawn_blocking(work)
}

pub fn block_in_place<T>(work: impl FnOnce() -> T) -> T {
    if is_simulated() {
        return allowing_syncs(true, work);
    }
    tokio::task::block_in_place(work)
}

/// Says whether `work` may sync. Only the simulation checks that, and fails a run in which work that
/// partitions share makes a sync. By default it allows syncs on threads and in jobs, but not in tasks.
#[inline]
pub fn allowing_syncs<T>(_are_allowed: bool, work: impl FnOnce() -> T) -> T {
    #[cfg(any(test, feature = "testing"))]
    let _rule = super::sim_threads::SyncRule::set(_are_allowed);
    work()
}
