//! Gathers the entries of a log directory in groups, and makes each durable with one write and one sync.
//!
//! Appends add their own entries to the open group. The journal's threads take that, as `pace` allows, and
//! write it to the `ring`. Groups end in the order in which they were written, and none counts once any sync
//! has failed. A thread starts when it is needed and ends when it is idle.
//!
//! The locks are taken in this order: `ring`, `in_flight`, the durable state of a log, `open`.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};

use super::entries::{self, Place};
use super::lanes::IDLE_TIME_MAX;
use super::pace::Pace;
use super::release::Release;
use super::ring::{self, Descriptor, Ring};
use super::state::Entry;
use crate::dirs::LogDir;
use crate::{LogError, UnifiedLog};
use kavka_io::disk::DiskFile;
use kavka_io::threads::{self, Worker};

/// Further appends sync their segments.
const GROUP_BYTES_MAX: usize = 16 << 20;
/// A thread keeps no larger buffer for its next group.
const KEPT_BYTES_MAX: usize = 4 << 20;
/// How long entries may go to a file that another program has removed.
const FILE_CHECK_INTERVAL: Duration = Duration::from_secs(1);

type Entries = Vec<(Weak<UnifiedLog>, Entry)>;

#[derive(Debug, Default)]
pub(crate) struct Journal {
    open: Mutex<OpenGroup>,
    arrived: Condvar,
    pub(super) ring: Mutex<Ring>,
    in_flight: Mutex<GroupsInFlight>,
    pub(super) release: Release,
}

#[derive(Debug, Default)]
struct OpenGroup {
    bytes: Vec<u8>,
    entries: Entries,
    pace: Pace,
    file_checked: Option<Instant>,
    threads: usize,
    waiting_threads: usize,
}

impl OpenGroup {
    fn needs_thread(&self) -> bool {
        !self.entries.is_empty() && self.pace.has_room()
    }
}

#[derive(Debug, Default)]
struct GroupsInFlight {
    /// The number of the first.
    ended: u64,
    /// Each with true once its sync has returned.
    groups: VecDeque<(Entries, bool)>,
}

impl Journal {
    /// `parts` are the bytes of the entry. Returns false if the open group is full.
    pub(super) fn add(&self, log: &UnifiedLog, entry: &Entry, parts: &[&[u8]]) -> bool {
        let place = Place {
            mark: entry.mark,
            base_offset: entry.from.segment_base_offset,
            position: entry.from.relative_position_in_segment as u64,
            proven_offset: entry.proven_offset,
        };
        let header = entries::header(place, parts);
        let mut open = self.open.lock();
        if open.bytes.len() >= GROUP_BYTES_MAX {
            return false;
        }
        open.bytes.extend_from_slice(&header);
        parts.iter().for_each(|part| open.bytes.extend_from_slice(part));
        open.entries.push((Weak::clone(&log.weak), *entry));
        // A thread that is busy looks at the group before it waits.
        if open.entries.len() == 1 && open.needs_thread() {
            if open.waiting_threads > 0 {
                drop(open);
                self.arrived.notify_one();
            } else if open.threads < open.pace.groups_max() {
                let worker = JournalWorker::new(log.log_dir());
                log.log_dir()
                    .start_thread("log-journal", worker, &mut open.threads);
            }
        }
        true
    }

    /// The logs of the directory are closed and synced.
    pub(crate) fn remove(&self, dir: &LogDir) -> Result<(), LogError> {
        self.ring.lock().remove(dir)
    }
}

/// Each step takes a turn, so that a simulation can begin another group, or cut the power, in between.
enum Step {
    Idle,
    /// The open group has to wait for its time.
    Paused,
    /// The group of this number is to be synced.
    Written(u64, Arc<dyn DiskFile>),
    Synced(u64, Duration),
}

struct JournalWorker {
    dir: Weak<LogDir>,
    journal: Arc<Journal>,
    descriptor: Descriptor,
    /// These two take the place of the open group's.
    bytes: Vec<u8>,
    entries: Entries,
    step: Step,
    last_group: Instant,
}

impl JournalWorker {
    fn new(dir: &Arc<LogDir>) -> Self {
        Self {
            dir: Arc::downgrade(dir),
            journal: Arc::clone(&dir.journal),
            descriptor: Descriptor::default(),
            bytes: Vec::new(),
            entries: Vec::new(),
            step: Step::Idle,
            last_group: threads::now(),
        }
    }

    /// Returns the wait before the next turn.
    fn begin_group(&mut self, dir: &Arc<LogDir>) -> Option<Duration> {
        let (mut ring, mut open) = (dir.journal.ring.lock(), dir.journal.open.lock());
        let now = threads::now();
        if !open.needs_thread() {
            let is_done = open.entries.is_empty() && now - self.last_group >= IDLE_TIME_MAX;
            open.threads -= usize::from(is_done);
            return (!is_done).then_some(IDLE_TIME_MAX);
        }
        let delay = open.pace.delay(now);
        if !delay.is_zero() {
            self.step = Step::Paused;
            return Some(delay);
        }
        open.pace.on_begin(now);
        self.last_group = now;
        std::mem::swap(&mut open.bytes, &mut self.bytes);
        let entries = std::mem::replace(&mut open.entries, std::mem::take(&mut self.entries));
        let checks_file = open.file_checked.is_none_or(|at| now - at >= FILE_CHECK_INTERVAL);
        if checks_file {
            open.file_checked = Some(now);
        }
        drop(open);

        if checks_file {
            ring.check_in_place(dir);
        }
        let is_other_in_flight = !dir.journal.in_flight.lock().groups.is_empty();
        let written = ring.write(dir, &mut self.descriptor, &mut self.bytes, is_other_in_flight);
        self.bytes.clear();
        self.bytes.shrink_to(KEPT_BYTES_MAX);
        dir.release_if_due(&ring);
        let Some(file) = written else {
            drop(ring);
            dir.journal.open.lock().pace.on_end(None);
            let is_synced = false;
            dir.announce(Vec::from_iter(end_entries(&entries, is_synced)));
            return Some(IDLE_TIME_MAX);
        };
        entries
            .iter()
            .for_each(|(log, entry)| ring.note_entry(entry.mark, log));
        let mut in_flight = dir.journal.in_flight.lock();
        self.step = Step::Written(in_flight.ended + in_flight.groups.len() as u64, file);
        in_flight.groups.push_back((entries, false));
        Some(Duration::ZERO)
    }

    /// Ends the groups at the front whose syncs have returned.
    fn end_group(&mut self, dir: &Arc<LogDir>, number: u64) {
        let (mut in_flight, mut changed) = (dir.journal.in_flight.lock(), Vec::new());
        let index = (number - in_flight.ended) as usize;
        in_flight.groups[index].1 = true;
        while let Some((mut entries, _)) = in_flight.groups.pop_front_if(|(_, has_returned)| *has_returned) {
            in_flight.ended += 1;
            // A failed sync has taken the directory offline.
            changed.extend(end_entries(&entries, dir.is_online()));
            entries.clear();
            self.entries = entries;
        }
        drop(in_flight);
        dir.announce(changed);
    }
}

/// Returns the logs whose listeners have yet to be told.
fn end_entries(entries: &Entries, is_synced: bool) -> impl Iterator<Item = Arc<UnifiedLog>> {
    entries.iter().filter_map(move |(log, entry)| {
        let log = log.upgrade()?;
        log.change_durable_state(|state| state.on_entry_ended(entry, is_synced));
        log.begin_announcement().then_some(log)
    })
}

impl Worker for JournalWorker {
    fn turn(&mut self) -> Option<Duration> {
        let dir = self.dir.upgrade()?;
        match std::mem::replace(&mut self.step, Step::Idle) {
            Step::Idle | Step::Paused => self.begin_group(&dir),
            Step::Written(number, file) => {
                let (_, time) = threads::timed(|| ring::sync(&dir, &*file));
                self.step = Step::Synced(number, time);
                Some(Duration::ZERO)
            }
            Step::Synced(number, time) => {
                dir.note_sync_time(time);
                dir.note_progress();
                self.journal.open.lock().pace.on_end(Some(time));
                self.end_group(&dir, number);
                Some(IDLE_TIME_MAX)
            }
        }
    }

    fn wait(&mut self, timeout: Duration) -> bool {
        match self.step {
            Step::Idle => {}
            Step::Synced(..) => return true,
            // In a simulation, time passes only while a thread finds no work.
            Step::Paused | Step::Written(..) => {
                std::thread::sleep(timeout);
                return false;
            }
        }
        let mut open = self.journal.open.lock();
        if !open.needs_thread() && !timeout.is_zero() {
            open.waiting_threads += 1;
            (self.journal.arrived).wait_while_for(&mut open, |open| !open.needs_thread(), timeout);
            open.waiting_threads -= 1;
        }
        open.needs_thread()
    }
}
