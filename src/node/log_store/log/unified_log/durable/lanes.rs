//! The threads of a log directory that raise the durable ends of its logs.
//!
//! One thread writes the journal, and each of its groups takes the logs that have arrived during the last
//! sync. Other threads sync segments, so that a large sync keeps no small batch waiting. A thread starts when
//! it is needed and ends when it is idle. The queues are bounded, because a log is in at most one, once.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

use super::journal::Journal;
use crate::dirs::LogDir;
use crate::{LogError, UnifiedLog};
use kavka_io::threads::{self, Worker};

/// After a failover, each partition that a broker takes over needs a sync of its own.
pub(super) const SYNCING_THREADS_MAX: usize = 32;
const IDLE_TIME_MAX: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(crate) struct Lanes {
    to_journal: Arc<Lane>,
    to_sync: Arc<Lane>,
    pub(super) journal: Mutex<Journal>,
    turns: AtomicI64,
}

#[derive(Debug, Default)]
struct Lane {
    queue: Mutex<Queue>,
    arrived: Condvar,
}

#[derive(Debug, Default)]
struct Queue {
    logs: VecDeque<Weak<UnifiedLog>>,
    threads: usize,
    waiting_threads: usize,
}

impl Lanes {
    pub(super) fn add(&self, log: &UnifiedLog, fits_journal: bool) {
        let (lane, name, threads_max) = match fits_journal {
            true => (&self.to_journal, "log-journal", 1),
            false => (&self.to_sync, "log-sync", SYNCING_THREADS_MAX),
        };
        let mut queue = lane.queue.lock();
        queue.logs.push_back(Weak::clone(&log.weak));
        if queue.logs.len() > queue.waiting_threads && queue.threads < threads_max {
            let worker = LaneWorker {
                lane: Arc::clone(lane),
                dir: Arc::downgrade(log.log_dir()),
                writes_journal: fits_journal,
            };
            match threads::spawn_worker(name, worker) {
                Ok(_) => queue.threads += 1,
                Err(_) if queue.threads > 0 => {}
                Err(error) => drop(log.log_dir().fail(&log.dir(), "starting a thread to sync", error)),
            }
        }
        drop(queue);
        lane.arrived.notify_one();
    }

    pub(super) fn progress(&self) -> i64 {
        self.turns.load(Ordering::Relaxed)
    }

    /// The logs of the directory are closed and synced.
    pub(crate) fn remove_journal(&self, dir: &LogDir) -> Result<(), LogError> {
        self.journal.lock().remove(dir)
    }
}

struct LaneWorker {
    lane: Arc<Lane>,
    dir: Weak<LogDir>,
    writes_journal: bool,
}

impl Worker for LaneWorker {
    fn turn(&mut self) -> Option<Duration> {
        let mut queue = self.lane.queue.lock();
        let Some(dir) = self.dir.upgrade().filter(|_| !queue.logs.is_empty()) else {
            queue.threads -= 1;
            return None;
        };
        if self.writes_journal {
            let logs = std::mem::take(&mut queue.logs);
            drop(queue);
            write_journal(&dir, logs);
        } else {
            let log = queue.logs.pop_front();
            drop(queue);
            if let Some(log) = log.and_then(|log| log.upgrade()) {
                sync_segments(&log);
            }
        }
        dir.lanes.turns.fetch_add(1, Ordering::Relaxed);
        Some(IDLE_TIME_MAX)
    }

    fn wait(&mut self, timeout: Duration) -> bool {
        let mut queue = self.lane.queue.lock();
        if queue.logs.is_empty() && !timeout.is_zero() {
            queue.waiting_threads += 1;
            (self.lane.arrived).wait_while_for(&mut queue, |queue| queue.logs.is_empty(), timeout);
            queue.waiting_threads -= 1;
        }
        !queue.logs.is_empty()
    }
}

fn write_journal(dir: &Arc<LogDir>, logs: VecDeque<Weak<UnifiedLog>>) {
    let logs = logs.iter().filter_map(Weak::upgrade);
    let mut logs = logs
        .inspect(|log| log.durability.state.lock().is_being_journaled = true)
        .peekable();
    while logs.peek().is_some() {
        let mut journal = dir.lanes.journal.lock();
        let outcome = journal.write(dir, &mut logs);
        journal.release_if_due(dir);
        drop(journal);
        let (may_wait, fits_journal) = (false, false);
        for log in &outcome.refused {
            log.durability.state.lock().is_being_journaled = false;
            dir.lanes.add(log, fits_journal);
        }
        outcome.durable.iter().for_each(|log| log.leave_lane(may_wait));
    }
}

/// After an error the log is closed or its directory is offline, so it never needs a lane again.
fn sync_segments(log: &UnifiedLog) {
    if !log.durability.is_behind() || log.sync_to_log_end().is_ok() {
        let may_wait = true;
        log.leave_lane(may_wait);
    }
}
