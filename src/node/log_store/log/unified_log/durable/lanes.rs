//! The threads of a log directory that work for single logs, so that the journal waits for none of them.
//!
//! A thread starts when it is needed and ends when it is idle. The queues are bounded, because a log is in
//! each at most once.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicI64, AtomicU8, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

use crate::UnifiedLog;
use crate::dirs::LogDir;
use kavka_io::recent_syncs::RecentSyncs;
use kavka_io::threads::{self, Worker};

/// After a failover, each partition that a broker takes over may need a sync of its own.
pub(super) const SYNCING_THREADS_MAX: usize = 32;
pub(super) const IDLE_TIME_MAX: Duration = Duration::from_secs(10);
/// For so few logs, waking another thread would cost more than their announcements do.
const ANNOUNCED_IN_PLACE_MAX: usize = 16;
/// A thread prepares this many logs as they arrive.
const PREPARED_AT_ONCE: usize = 64;
/// The rest waits until no log has arrived for this long, because syncs of new folders make the creation of
/// further ones several times slower.
const PREPARATION_PAUSE: Duration = Duration::from_millis(100);

#[derive(Debug, Clone, Copy)]
pub(super) enum Lane {
    /// Raises the durable end of a log whose append could not add an entry to the journal.
    Sync,
    /// Gives a new log its mark before it needs one. Its one thread leaves most of the disk to the others.
    Prepare,
    /// Tells the listeners of logs that their durable ends have risen.
    Announce,
}

impl Lane {
    /// The name of its threads, their highest number, and how many logs one takes at a time.
    fn shape(self) -> (&'static str, usize, usize) {
        match self {
            Self::Sync => ("log-sync", SYNCING_THREADS_MAX, 1),
            Self::Prepare => ("log-prepare", 1, 64),
            Self::Announce => ("log-announce", 4, 256),
        }
    }

    fn work(self, mut logs: Vec<Arc<UnifiedLog>>) {
        match self {
            Self::Sync => logs.iter().for_each(|log| log.catch_up()),
            Self::Prepare => {
                // The file system then makes all these marks durable with the first sync.
                logs.retain(|log| log.begin_preparation());
                logs.iter().for_each(|log| log.finish_preparation());
            }
            Self::Announce => {
                // A listener that has to wait comes last.
                logs.retain(|log| !log.announce(false));
                logs.iter().for_each(|log| _ = log.announce(true));
            }
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Lanes {
    queues: [Arc<SharedQueue>; 3],
    syncs: AtomicI64,
    recent_syncs: AtomicU8,
}

#[derive(Debug, Default)]
struct SharedQueue {
    queue: Mutex<Queue>,
    arrived: Condvar,
}

#[derive(Debug, Default)]
struct Queue {
    logs: VecDeque<Weak<UnifiedLog>>,
    threads: usize,
    waiting_threads: usize,
}

impl LogDir {
    /// Also finds a thread for the logs that wait already.
    pub(super) fn add_to_lane(
        self: &Arc<Self>,
        lane: Lane,
        logs: impl IntoIterator<Item = Weak<UnifiedLog>>,
    ) {
        let (shared, (name, threads_max, logs_a_turn)) = (&self.lanes.queues[lane as usize], lane.shape());
        let mut queue = shared.queue.lock();
        queue.logs.extend(logs);
        if queue.logs.len() > queue.waiting_threads * logs_a_turn && queue.threads < threads_max {
            let worker = LaneWorker {
                lane,
                shared: Arc::clone(shared),
                dir: Arc::downgrade(self),
                logs_taken: 0,
                logs_left: 0,
                is_paused: false,
            };
            self.start_thread(name, worker, &mut queue.threads);
        }
        drop(queue);
        shared.arrived.notify_one();
    }

    /// `threads` counts those that do this work.
    pub(super) fn start_thread(&self, name: &str, worker: impl Worker, threads: &mut usize) {
        match threads::spawn_worker(name, worker) {
            Ok(_) => *threads += 1,
            Err(_) if *threads > 0 => {}
            Err(error) => drop(self.fail(self.path(), "starting a thread to sync", error)),
        }
    }

    /// Tells the listeners of these logs, without waiting for any. `begin_announcement` has chosen the logs.
    pub(super) fn announce(self: &Arc<Self>, mut logs: Vec<Arc<UnifiedLog>>) {
        if logs.len() <= ANNOUNCED_IN_PLACE_MAX {
            logs.retain(|log| !log.announce(false) && log.begin_announcement());
        }
        if !logs.is_empty() {
            self.add_to_lane(Lane::Announce, logs.iter().map(Arc::downgrade));
        }
    }

    /// This changes as long as the disk finishes syncs.
    pub(super) fn progress_of_syncs(&self) -> i64 {
        self.lanes.syncs.load(Ordering::Relaxed)
    }

    pub(super) fn note_progress(&self) {
        self.lanes.syncs.fetch_add(1, Ordering::Relaxed);
    }

    /// For a sync that had bytes to write.
    pub(crate) fn note_sync_time(&self, time: Duration) {
        let add = |recent| RecentSyncs(recent).after(time).0;
        (self.lanes.recent_syncs).update(Ordering::Relaxed, Ordering::Relaxed, add);
    }

    pub(crate) fn recent_syncs(&self) -> RecentSyncs {
        RecentSyncs(self.lanes.recent_syncs.load(Ordering::Relaxed))
    }
}

struct LaneWorker {
    lane: Lane,
    shared: Arc<SharedQueue>,
    dir: Weak<LogDir>,
    logs_taken: usize,
    /// The length of the queue after this worker's last look at it.
    logs_left: usize,
    is_paused: bool,
}

impl Worker for LaneWorker {
    fn turn(&mut self) -> Option<Duration> {
        let mut queue = self.shared.queue.lock();
        let Some(dir) = self.dir.upgrade().filter(|_| !queue.logs.is_empty()) else {
            queue.threads -= 1;
            return None;
        };
        let may_pause = matches!(self.lane, Lane::Prepare) && self.logs_taken >= PREPARED_AT_ONCE;
        self.is_paused = may_pause && queue.logs.len() > self.logs_left;
        if self.is_paused {
            self.logs_left = queue.logs.len();
            return Some(PREPARATION_PAUSE);
        }
        let (_, _, logs_a_turn) = self.lane.shape();
        let count = logs_a_turn.min(queue.logs.len());
        let logs = Vec::from_iter(queue.logs.drain(..count).filter_map(|log| log.upgrade()));
        (self.logs_taken, self.logs_left) = (self.logs_taken + count, queue.logs.len());
        drop(queue);
        if self.logs_left > 0 {
            dir.add_to_lane(self.lane, []);
        }
        self.lane.work(logs);
        Some(IDLE_TIME_MAX)
    }

    fn wait(&mut self, timeout: Duration) -> bool {
        if self.is_paused {
            std::thread::sleep(timeout);
            return false;
        }
        let mut queue = self.shared.queue.lock();
        if queue.logs.is_empty() && !timeout.is_zero() {
            queue.waiting_threads += 1;
            (self.shared.arrived).wait_while_for(&mut queue, |queue| queue.logs.is_empty(), timeout);
            queue.waiting_threads -= 1;
        }
        !queue.logs.is_empty()
    }
}

#[cfg(test)]
mod lanes_test {
    use super::*;
    use crate::log_manager_test::{TestClock, open_manager};
    use kavka_io::sim_disk::SimDisk;

    #[test]
    fn only_the_first_logs_are_prepared_while_further_ones_arrive() {
        let manager = open_manager(Arc::new(SimDisk::new()), TestClock::at(0), &["/logs".into()]);
        let shared = Arc::<SharedQueue>::default();
        let mut worker = LaneWorker {
            lane: Lane::Prepare,
            shared: Arc::clone(&shared),
            dir: Arc::downgrade(&manager.dirs[0].dir),
            logs_taken: 0,
            logs_left: 0,
            is_paused: false,
        };
        for _ in 0..PREPARED_AT_ONCE {
            shared.queue.lock().logs.push_back(Weak::new());
            worker.turn();
            assert!(shared.queue.lock().logs.is_empty());
        }
        for _ in 0..3 {
            shared.queue.lock().logs.push_back(Weak::new());
            assert_eq!(worker.turn(), Some(PREPARATION_PAUSE));
            assert!(!worker.wait(Duration::ZERO));
        }
        assert_eq!(shared.queue.lock().logs.len(), 3);
        worker.turn();
        assert!(shared.queue.lock().logs.is_empty());
    }
}
