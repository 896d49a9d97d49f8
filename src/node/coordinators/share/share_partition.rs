//! One group's window on one partition, behind its lock, with the requests that wait for it.
//!
//! The lock is never held during file work or a call to the partition. When records become available, only
//! the fetch that has waited longest is woken. When that one ends, it wakes the next if records are left.
//!
//! The window has the state of each record in flight. The keeper is the task that loads it from the share
//! coordinator, writes its changes there and lets its locks expire. A `Holder` stands for a member that holds
//! locks on records.

use std::collections::BTreeMap;
use std::sync::Arc;

use kavka_io::clock::MonotonicMs;
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot, watch};
use tokio::time::Instant;

use super::delivery::KeptBatch;
use super::log_reader::error_code;
use super::metrics::GroupMeters;
use super::window::{Acknowledgement, AcquiredRange, Holder, Rules, Window};
use kavka_concepts::TopicPartition;
use kavka_concepts::node_report::DeadLetterObstacle;
use kavka_coordinator::share::SharePartitionKey;
use kavka_metrics::Meter;
use kavka_protocol::{ApiError, ErrorCode};
use kavka_replica::{LeaderOffsets, Partition, PartitionListener};

pub(super) type Outcome = Result<(), ApiError>;

/// The answer to the acknowledgements for one partition, which may have to wait for a write.
pub struct Confirmation {
    pub(super) acknowledgements: Vec<Acknowledgement>,
    progress: ConfirmationState,
}

enum ConfirmationState {
    AwaitsWrite(oneshot::Receiver<Outcome>),
    NeedsNoWrite,
    Refused(ApiError),
}

impl Confirmation {
    pub(super) fn refused(code: ErrorCode) -> Self {
        Self {
            acknowledgements: Vec::new(),
            progress: ConfirmationState::Refused(code.into()),
        }
    }

    pub(super) async fn outcome(&mut self) -> Outcome {
        match &mut self.progress {
            // The keeper drops the sender if the share partition is closed first.
            ConfirmationState::AwaitsWrite(write) => {
                write.await.unwrap_or(Err(ErrorCode::NotLeaderOrFollower.into()))
            }
            ConfirmationState::NeedsNoWrite => Ok(()),
            ConfirmationState::Refused(error) => Err(error.clone()),
        }
    }
}

pub(super) struct WaitingFetch {
    pub wake: Arc<Notify>,
    /// A fetch that waits for `min_bytes` may leave the records where they are, so the next is woken too.
    pub has_min_bytes: bool,
}

/// Records that are acquired for an answer that is not written yet.
pub(super) struct UnsentRange {
    /// Identifies the answer that they were acquired for. It is not their delivery count.
    pub delivery: u64,
    pub holder: Holder,
    pub lock_deadline_ms: MonotonicMs,
    pub range: AcquiredRange,
}

#[derive(Default)]
pub(super) struct State {
    /// It is `None` until the stored state is loaded.
    pub window: Option<Window>,
    /// The group has no session left. The keeper ends once the writes and the dead letters are done.
    pub is_retired: bool,
    /// The group may have been reset or deleted meanwhile, so the stored state is read before the next write.
    pub must_verify: bool,
    /// The error that requests get from now on.
    pub closed: Option<ErrorCode>,
    /// The acknowledgements that wait to hear whether the next write has stored them.
    pub unconfirmed: Vec<oneshot::Sender<Outcome>>,
    /// When the keeper looks for expired locks next.
    pub lock_check_ms: MonotonicMs,
    /// A task is copying records that were given up to the group's dead-letter topic.
    pub is_writing_letters: bool,
    /// While the writing of dead letters fails: the monotonic time of the first failure, and the last cause.
    pub letter_obstacle: Option<(MonotonicMs, DeadLetterObstacle)>,
    /// The fetches, by the order of their arrival.
    pub waiting: BTreeMap<u64, WaitingFetch>,
    pub unsent: Vec<UnsentRange>,
}

impl State {
    pub(super) fn wake_longest_waiter(&self) {
        for fetch in self.waiting.values() {
            fetch.wake.notify_one();
            if !fetch.has_min_bytes {
                break;
            }
        }
    }

    pub(super) fn wake_all(&self) {
        self.waiting.values().for_each(|fetch| fetch.wake.notify_one());
    }

    /// Makes unsent records available again, as if they had never been acquired. This must come before any
    /// release of their locks, which would count the delivery.
    pub(super) fn take_back(&mut self, is_chosen: impl Fn(&UnsentRange) -> bool) {
        let mut chosen = Vec::from_iter(self.unsent.extract_if(.., |unsent| is_chosen(unsent)));
        if chosen.is_empty() {
            return;
        }
        // This applies to a closed window too: its locks still expire, and its last write would store the
        // counts.
        if let Some(window) = &mut self.window {
            chosen.sort_by_key(|unsent| unsent.delivery);
            for delivery in chosen.chunk_by(|one, next| one.delivery == next.delivery) {
                let ranges = Vec::from_iter(delivery.iter().map(|unsent| unsent.range.clone()));
                window.take_back(delivery[0].holder, &ranges);
            }
            self.wake_longest_waiter();
        }
    }

    /// Returns `None` while the window is loading, and after it is closed.
    pub(super) fn open_window(&mut self) -> Option<&mut Window> {
        if self.closed.is_some() {
            return None;
        }
        self.window.as_mut()
    }
}

pub(super) struct SharePartition {
    pub key: SharePartitionKey,
    pub partition: Arc<Partition>,
    pub leader_epoch: i32,
    pub created: Instant,
    pub state: Mutex<State>,
    pub wake_keeper: Notify,
    /// Turns true when the keeper has made its last write.
    pub has_ended: watch::Sender<bool>,
    /// An inflated batch from which fetches cut parts, kept so that it is not inflated for each of them.
    pub kept_batch: Mutex<Option<Arc<KeptBatch>>>,
    pub group_meters: Arc<GroupMeters>,
    pub expired_locks: Meter,
}

impl SharePartition {
    pub(super) fn new(
        key: SharePartitionKey,
        partition: Arc<Partition>,
        leader_epoch: i32,
        group_meters: Arc<GroupMeters>,
    ) -> Self {
        Self {
            key,
            partition,
            leader_epoch,
            created: Instant::now(),
            state: Mutex::default(),
            wake_keeper: Notify::new(),
            has_ended: watch::Sender::new(false),
            kept_batch: Mutex::default(),
            group_meters,
            expired_locks: Meter::default(),
        }
    }

    /// False if the next fetch needs a new `SharePartition` in place of this one.
    pub(super) fn is_open(&self) -> bool {
        let state = self.state.lock();
        state.closed.is_none() && !state.is_retired
    }

    pub(super) fn close(&self, code: ErrorCode) {
        let mut state = self.state.lock();
        state.closed.get_or_insert(code);
        state.wake_all();
        self.wake_keeper.notify_one();
    }

    /// Returns the offsets of the partition's log. Any error also closes the share partition. A new leader
    /// epoch is such an error even if this broker leads again, because another may have led in between.
    pub(super) fn leader_offsets(&self) -> Result<LeaderOffsets, ErrorCode> {
        let offsets = match self.partition.leader_offsets() {
            Ok(_) if self.partition.leader_epoch() != self.leader_epoch => {
                Err(ErrorCode::NotLeaderOrFollower)
            }
            offsets => offsets.map_err(|error| error_code(&error)),
        };
        if let Err(code) = &offsets {
            self.close(*code);
        }
        offsets
    }

    pub(super) fn acknowledge(
        &self,
        holder: Holder,
        acknowledgements: Vec<Acknowledgement>,
        rules: &Rules,
        now_ms: MonotonicMs,
    ) -> Confirmation {
        // This closes the share partition if its leader epoch is over.
        let _ = self.leader_offsets();
        let mut state = self.state.lock();
        let awaits_write = match (state.closed, &mut state.window) {
            (Some(code), _) => Err(code.into()),
            (None, Some(window)) => window.acknowledge(holder, &acknowledgements, rules, now_ms),
            (None, None) => Err(Window::nothing_in_flight()),
        };
        let progress = match awaits_write {
            Ok(true) => {
                let (sender, receiver) = oneshot::channel();
                state.unconfirmed.push(sender);
                ConfirmationState::AwaitsWrite(receiver)
            }
            Ok(false) => ConfirmationState::NeedsNoWrite,
            Err(error) => ConfirmationState::Refused(error),
        };
        drop(state);
        self.wake_keeper.notify_one();
        Confirmation {
            acknowledgements,
            progress,
        }
    }

    /// Releases the records of a member whose session has ended. `retires` is true if it was the group's
    /// last.
    pub(super) fn release_all(&self, holder: Holder, rules: &Rules, retires: bool) {
        let mut state = self.state.lock();
        state.take_back(|unsent| unsent.holder == holder);
        if let Some(window) = state.open_window() {
            window.release_all(holder, rules);
        }
        state.is_retired |= retires;
        self.wake_keeper.notify_one();
    }
}

impl PartitionListener for SharePartition {
    fn on_high_watermark_updated(&self, _: &TopicPartition, _: i64) {
        self.state.lock().wake_longest_waiter();
    }

    fn on_failed(&self, _: &TopicPartition) {
        self.close(ErrorCode::KafkaStorageError);
    }

    fn on_deleted(&self, _: &TopicPartition) {
        self.close(ErrorCode::NotLeaderOrFollower);
    }

    fn on_become_follower(&self, _: &TopicPartition) {
        self.close(ErrorCode::NotLeaderOrFollower);
    }
}

#[cfg(test)]
mod share_partition_test {
    use super::super::window::window_test::RULES;
    use super::super::window::{Acquisition, BatchSpan};
    use super::*;

    #[test]
    fn unsent_record_does_not_count_after_the_window_was_closed() {
        let (mut window, holder) = (Window::load(0, &[], &RULES), Holder(1));
        let mut acquisition = Acquisition::new(holder, 1, 0, true);
        let batch = BatchSpan {
            offsets: 0..1,
            is_deliverable: true,
        };
        window.acquire(&mut acquisition, (0, &[batch]), &RULES, MonotonicMs::START);
        let range = acquisition.ranges[0].clone();
        let mut state = State {
            window: Some(window),
            closed: Some(ErrorCode::NotLeaderOrFollower),
            unsent: vec![UnsentRange {
                delivery: 0,
                holder,
                lock_deadline_ms: MonotonicMs::at(100),
                range,
            }],
            ..State::default()
        };
        state.take_back(|_| true);
        // No lock is left whose expiry would store the delivery count.
        assert_eq!(state.window.unwrap().expire(MonotonicMs::MAX, &RULES), 0);
    }
}
