//! One hosted partition: its log, its role, and the requests that wait for it.
//!
//! This file changes the role. The rules are in `isr/replica_state`, and the other jobs have a file each:
//!
//! | file | job |
//! | --- | --- |
//! | `leader` | appends, the high watermark, changes of the ISR, DeleteRecords |
//! | `copies` | the copy appends of `kavka mirror`, and their tickets |
//! | `durable` | has inherited records made durable, and tells the controller so before a replica goes |
//! | `refused_batches` | answers the batches that were in flight behind a refused one |
//! | `read` | Fetch, for consumers and followers |
//! | `cold_fetch` | keeps a Fetch from waiting for the disk where others would wait with it |
//! | `damage` | the errors of requests that meet damaged records |
//! | `confirmation` | proves by fresh fetches that this broker still leads |
//! | `offsets` | ListOffsets and OffsetForLeaderEpoch |
//! | `follower` | applies what the fetcher got from the leader |
//! | `replacement` | fetches the log anew, after damage or when `missed_compaction` says so |
//! | `tiered` | reads, offsets and the new beginning of a follower, where remote storage is concerned |
//! | `refill` | gives the log its remote records back, after tiering was switched off |
//! | `health` | gathers the facts by which `handover` decides |
//! | `future_log` | copies the log to another log directory |
//!
//! The *check* is a periodic look at the partitions that have listed themselves for it. There a replica may
//! withdraw, and `handover` has that state. In a *first copy*, an empty log is filled from one leader without
//! a long pause. A *repair* fetches a damaged log anew. A *refill* is a new log that gets remote records
//! back.
//!
//! Locks, in the order in which they are taken:
//!
//! 1. `role` is shared by everything that reads or writes files, and exclusive for a change of role. So no
//!    append continues under an old epoch. A stalled disk can hold it for long. Only `lock_role` takes it
//!    exclusively.
//! 2. `updating` is held while a fetcher checks and applies a response. A partition that has changed its
//!    fetcher can get responses from both for a moment.
//! 3. `mirror` is held while records are copied to a future log that has to stay complete.
//! 4. `ticket` is held while a copy append is written.
//! 5. The other locks are never held during file work, so any thread may take them.

mod cold_fetch;
mod confirmation;
pub(crate) mod copies;
mod damage;
mod durable;
mod follower;
mod future_log;
mod health;
mod leader;
mod missed_compaction;
mod offsets;
mod read;
mod refill;
mod refused_batches;
mod replacement;
mod tiered;

use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU32, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use arc_swap::ArcSwap;
use parking_lot::{Mutex, MutexGuard, RwLock};
use tokio::sync::Notify;
use uuid::Uuid;

pub(crate) use durable::is_sync_step_done;
use follower::Following;
use future_log::Mirror;
pub use offsets::LeaderOffsets;
pub use read::{PartitionRead, ReadLimits};
pub(crate) use refill::Refill;
pub(crate) use refused_batches::EarlyBatches;
use refused_batches::RefusedBatches;

use crate::context::ReplicationContext;
use crate::fetcher::Duty;
use crate::isr::handover::Handover;
use crate::isr::replica_state::PartitionState;
use crate::metrics::ClientTraffic;
use crate::waiting::purgatory::WaitList;
use crate::{ReplicaError, TopicIdPartition, throttle};
use kavka_concepts::TopicPartition;
use kavka_config::LogConfig;
use kavka_log::{LogError, UnifiedLog};
use kavka_metadata::partition::{LeaderRecoveryState, PartitionRegistration, directory_id};
use kavka_telemetry::debug;

/// Receives a partition's events in order, on the thread that causes them. The coordinators implement it.
/// A listener must not block and must not call back into the partition.
pub trait PartitionListener: Send + Sync + 'static {
    /// Only a leader reports its high watermark. On a follower the same offsets can hold other records than
    /// those that a coordinator appended.
    fn on_high_watermark_updated(&self, topic_partition: &TopicPartition, high_watermark: i64);
    /// The log directory went offline.
    fn on_failed(&self, topic_partition: &TopicPartition);
    fn on_deleted(&self, topic_partition: &TopicPartition);
    fn on_become_follower(&self, topic_partition: &TopicPartition);
}

#[derive(Default)]
struct PartitionListeners {
    all: Vec<Arc<dyn PartitionListener>>,
    reported_high_watermark: i64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum StopReason {
    Deleted,
    Offline,
}

pub struct Partition {
    id: TopicIdPartition,
    context: Arc<ReplicationContext>,
    /// A move to another log directory replaces the log while it holds `role` exclusively. A follower
    /// that has fetched the log anew replaces it while holding `updating`.
    log: ArcSwap<UnifiedLog>,
    role: RwLock<()>,
    updating: Mutex<Following>,
    mirror: Mutex<Option<Mirror>>,
    ticket: Mutex<copies::Ticket>,
    state: Mutex<PartitionState>,
    handover: Mutex<Handover>,
    pub(super) refused_batches: Mutex<RefusedBatches>,
    listeners: Mutex<PartitionListeners>,
    /// Wakes the requests that wait for proof that this broker still leads: a follower has fetched again, or
    /// the ISR or the role has changed.
    confirmation_changed: Notify,
    /// Wakes the produces that wait for the flush of `flush.messages`.
    durable_end_changed: Notify,
    stopped: OnceLock<StopReason>,
    /// The work of stopping is done. Only a holder of `role` uses this.
    has_resigned: AtomicBool,
    /// This replica has been the leader at some time since it was opened.
    has_led: AtomicBool,
    /// See `asks_to_skip_tiered`.
    pub(crate) fruitless_joins: AtomicU32,
    /// The metadata makes this broker the leader, but the log has to be compared with remote storage first.
    awaited_leadership: Mutex<Option<Arc<PartitionRegistration>>>,
    /// See `cold_fetch`.
    read_ahead_from: AtomicI64,
    is_listed_for_check: AtomicBool,
    is_throttled_as_leader: AtomicBool,
    is_throttled_as_follower: AtomicBool,
    topic_traffic: Arc<ClientTraffic>,
    pub(crate) waiters: Arc<WaitList>,
    weak: Weak<Partition>,
}

impl Partition {
    pub(crate) fn new(topic_id: Uuid, log: Arc<UnifiedLog>, context: Arc<ReplicationContext>) -> Arc<Self> {
        let topic_partition = log.topic_partition().clone();
        log.set_follower(true);
        let waiters = Arc::<WaitList>::default();
        log.set_offset_listener(waiters.clone());
        let partition = Arc::new_cyclic(|weak| Self {
            weak: weak.clone(),
            updating: Mutex::new(Following::new(&log)),
            topic_traffic: context.counters.of_topic(&topic_partition.topic),
            id: TopicIdPartition {
                topic_id,
                topic_partition,
            },
            log: ArcSwap::from(log),
            role: RwLock::default(),
            mirror: Mutex::default(),
            ticket: Mutex::default(),
            state: Mutex::new(PartitionState::new(context.lag_time_max_ms)),
            handover: Mutex::default(),
            refused_batches: Mutex::default(),
            listeners: Mutex::default(),
            confirmation_changed: Notify::new(),
            durable_end_changed: Notify::new(),
            stopped: OnceLock::new(),
            has_resigned: AtomicBool::default(),
            has_led: AtomicBool::default(),
            fruitless_joins: AtomicU32::default(),
            awaited_leadership: Mutex::default(),
            read_ahead_from: AtomicI64::new(cold_fetch::NOT_READ_AHEAD),
            is_listed_for_check: AtomicBool::default(),
            is_throttled_as_leader: AtomicBool::default(),
            is_throttled_as_follower: AtomicBool::default(),
            waiters,
            context,
        });
        partition.log().set_durable_end_listener(partition.weak.clone());
        partition.log().prepare_for_journal();
        partition.update_throttles(&partition.log().config());
        partition
    }

    pub fn id(&self) -> &TopicIdPartition {
        &self.id
    }

    pub fn topic_partition(&self) -> &TopicPartition {
        &self.id.topic_partition
    }

    pub fn topic_id(&self) -> Option<Uuid> {
        (!self.id.topic_id.is_nil()).then_some(self.id.topic_id)
    }

    pub fn log(&self) -> Arc<UnifiedLog> {
        self.log.load_full()
    }

    /// True while some thread reads or writes the partition's files.
    pub(crate) fn is_at_work(&self) -> bool {
        self.role.is_locked()
    }

    /// Puts another log in the place of the present one. The caller reports the change to `waiters`.
    fn swap_log(&self, log: Arc<UnifiedLog>) {
        log.set_offset_listener(self.waiters.clone());
        log.set_durable_end_listener(self.weak.clone());
        log.prepare_for_journal();
        self.log.store(log);
    }

    pub fn leader_epoch(&self) -> i32 {
        self.state().leader_epoch()
    }

    pub fn is_leader(&self) -> bool {
        self.state().is_leader()
    }

    /// True if there is neither a follower to watch nor a handover to make or finish.
    pub(crate) fn is_only_replica(&self) -> bool {
        let state = self.state();
        state.is_leader() && state.registration().replicas.len() == 1
    }

    /// The counters of this partition's topic, and those of all topics.
    pub(crate) fn traffic(&self) -> [&ClientTraffic; 2] {
        [
            &self.topic_traffic,
            &self.context.counters.traffic.own().all_topics,
        ]
    }

    pub fn state(&self) -> MutexGuard<'_, PartitionState> {
        self.state.lock()
    }

    pub(crate) fn update_throttles(&self, config: &LogConfig) {
        for (flag, replicas) in [
            (
                &self.is_throttled_as_leader,
                &config.leader_replication_throttled_replicas,
            ),
            (
                &self.is_throttled_as_follower,
                &config.follower_replication_throttled_replicas,
            ),
        ] {
            let is_listed =
                throttle::is_listed(replicas, self.topic_partition().partition, self.context.node_id);
            flag.store(is_listed, Ordering::Relaxed);
        }
    }

    /// Takes the role that the metadata gives this broker. Outdated metadata is ignored.
    pub(crate) fn apply_registration(
        &self,
        registration: &Arc<PartitionRegistration>,
    ) -> Result<(), LogError> {
        let _role = self.lock_role();
        // A new leader writes its epoch to disk. The partition is listed before that, so that the periodic
        // check notices if the write hangs.
        self.list_for_check();
        if self.stopped.get().is_none() && self.state().is_epoch_over(registration.leader_epoch) {
            self.give_way();
            return Ok(());
        }
        if self.stopped.get().is_some() || self.state().is_newer_than(registration) {
            return Ok(());
        }
        // A new leader's log may lack records that remote storage has. It then gets no role yet:
        // `tiering/leading` compares the two first, and takes the role afterwards.
        if let Some(tiering) = self.context.tiering.get()
            && self.must_ask_store(registration)
        {
            self.context.fetchers.remove(self.id.key());
            *self.awaited_leadership.lock() = Some(registration.clone());
            tiering.on_roles_or_configs_changed();
            return Ok(());
        }
        self.take_role(registration)
    }

    /// The caller holds `role` exclusively.
    fn take_role(&self, registration: &Arc<PartitionRegistration>) -> Result<(), LogError> {
        assert!(
            self.role.is_locked_exclusive(),
            "no append may go on while the role changes"
        );
        // A replica that finds its directory `LOST` when it gets its first role had withdrawn before it was
        // opened, so it has to ask to return.
        let is_first_role = self.leader_epoch() < 0;
        if is_first_role && registration.directory_of(self.context.node_id) == Some(directory_id::LOST) {
            *self.handover.lock() = Handover::returning();
        }
        let is_new_epoch = registration.leader_epoch > self.leader_epoch();
        if is_new_epoch {
            // A log that is being fetched anew is dropped. The next leader may lack the end of the old log,
            // or may have compacted other records.
            self.discard_replacement(&mut self.updating.lock());
        }
        self.log()
            .set_follower(registration.leader != self.context.node_id);
        if registration.leader == self.context.node_id {
            self.make_leader(registration, is_new_epoch)?;
        } else {
            self.make_follower(registration, is_new_epoch);
        }
        *self.awaited_leadership.lock() = None;
        // If the partition has no leader, the controller is told how far this log goes.
        self.context
            .update_log_report(self.id.key(), &self.log(), registration);
        // The periodic check has to see the new role, also if the caller is not `apply_registration`.
        self.list_for_check();
        if is_new_epoch {
            self.waiters.on_state_change();
            debug!(
                partition = %self.id.topic_partition,
                leader = registration.leader,
                leader_epoch = registration.leader_epoch,
                "a new leader epoch has begun"
            );
        }
        Ok(())
    }

    fn make_leader(
        &self,
        registration: &Arc<PartitionRegistration>,
        is_new_epoch: bool,
    ) -> Result<(), LogError> {
        let log = self.log();
        if is_new_epoch {
            self.context.fetchers.remove(self.id.key());
            // Followers must learn where the previous epoch ends even before this one has records.
            log.maybe_assign_epoch_start_offset(registration.leader_epoch, log.log_end_offset())?;
        }
        self.has_led.store(true, Ordering::Relaxed);
        self.secure_inherited_records(&log, registration);
        self.change_state(|state| state.lead(registration, log.log_end_offset(), self.context.now_ms()));
        // The followers that held the watermarks back may have left.
        self.raise_and_announce_high_watermark();
        self.announce_low_watermark();
        self.confirm_removal();
        Ok(())
    }

    fn make_follower(&self, registration: &Arc<PartitionRegistration>, is_new_epoch: bool) {
        let was_leader = self.state().is_leader();
        if was_leader {
            // These batches may be truncated. If this broker leads again, later batches of their producers
            // must not overtake them.
            self.refuse_uncommitted_batches();
        }
        let duty = Duty::of(self.context.node_id, registration);
        self.state().follow(registration, self.log().high_watermark());
        self.confirmation_changed.notify_waiters();
        if !is_new_epoch {
            self.context.fetchers.change_duty(self.id.key(), duty);
            // A follower that has left the ISR sends its consumers away, also those of idle fetch sessions.
            self.waiters.on_minor_change();
            return;
        }
        if registration.leader_recovery_state == LeaderRecoveryState::Recovering {
            self.updating.lock().on_unclean_election(&self.log());
        }
        // A follower's high watermark can go back, so the next leadership must report any offset anew.
        self.listeners.lock().reported_high_watermark = -1;
        self.for_each_listener(|listener| listener.on_become_follower(self.topic_partition()));
        if registration.has_leader() {
            self.context.fetchers.add(
                self.id.clone(),
                registration.leader,
                registration.leader_epoch,
                duty,
            );
        } else {
            self.context.fetchers.remove(self.id.key());
        }
    }

    /// Gives up the role, because other brokers know of a later leader epoch. The metadata of that epoch
    /// brings the next role. The caller holds `role` exclusively.
    fn give_way(&self) {
        if self.is_leader() {
            self.refuse_uncommitted_batches();
        }
        self.state().resign(self.log().high_watermark());
        self.log().set_follower(true);
        *self.awaited_leadership.lock() = None;
        self.context.fetchers.remove(self.id.key());
        self.listeners.lock().reported_high_watermark = -1;
        self.for_each_listener(|listener| listener.on_become_follower(self.topic_partition()));
        self.confirmation_changed.notify_waiters();
        self.waiters.on_state_change();
    }

    /// True once the partition has left this broker. Its files may still exist.
    pub(crate) fn is_deleted(&self) -> bool {
        self.stopped.get() == Some(&StopReason::Deleted)
    }

    pub(crate) fn on_deleted(&self) {
        let was_running = self.stop(StopReason::Deleted);
        if was_running {
            self.for_each_listener(|listener| listener.on_deleted(self.topic_partition()));
        }
    }

    pub(crate) fn on_offline(&self) {
        self.stop(StopReason::Offline);
        self.for_each_listener(|listener| listener.on_failed(self.topic_partition()));
    }

    /// Requests that still hold this partition fail from now on. Returns false if it had stopped before.
    fn stop(&self, reason: StopReason) -> bool {
        self.stopped.get_or_init(|| reason);
        // New requests fail already. Those that watch the partition are told now, because a stalled disk can
        // hold the lock `role` for long.
        self.waiters.on_minor_change();
        let _role = self.lock_role();
        // The rest must not be done twice: a new partition with the same key may have a fetcher by now.
        let had_resigned = self.has_resigned.swap(true, Ordering::Relaxed);
        if had_resigned {
            return false;
        }
        self.state().resign(self.log().high_watermark());
        let (topic_id, index) = self.id.key();
        self.context.log_reports.remove(topic_id, index);
        self.confirmation_changed.notify_waiters();
        self.context.fetchers.remove(self.id.key());
        self.discard_replacement(&mut self.updating.lock());
        self.waiters.on_state_change();
        true
    }

    pub fn add_listener(&self, listener: Arc<dyn PartitionListener>) {
        self.listeners.lock().all.push(listener);
    }

    pub fn remove_listener(&self, listener: &Arc<dyn PartitionListener>) {
        self.listeners
            .lock()
            .all
            .retain(|other| !Arc::ptr_eq(other, listener));
    }

    fn for_each_listener(&self, call: impl Fn(&dyn PartitionListener)) {
        for listener in &self.listeners.lock().all {
            call(listener.as_ref());
        }
    }

    /// The state, if a request may use the partition. Kafka checks the epoch before the role.
    fn checked_state(
        &self,
        epoch: Option<i32>,
        needs_leader: bool,
    ) -> Result<MutexGuard<'_, PartitionState>, ReplicaError> {
        let state = self.state();
        if state.is_epoch_over(state.leader_epoch()) {
            return Err(self.not_leader());
        }
        state.check_leader_epoch(epoch)?;
        // A future leader that waits for remote storage serves no request, not even as a follower. It would
        // call the offsets that only the store has out of range.
        if !state.is_leader() && (needs_leader || self.waits_for_store()) {
            return Err(self.not_leader());
        }
        Ok(state)
    }

    /// The state of a leader or a follower, if the partition is in this leader epoch.
    fn state_in_epoch(&self, epoch: i32) -> Result<MutexGuard<'_, PartitionState>, ReplicaError> {
        let needs_leader = false;
        self.checked_state(Some(epoch), needs_leader)
    }

    fn leader_state_in_epoch(
        &self,
        epoch: Option<i32>,
    ) -> Result<MutexGuard<'_, PartitionState>, ReplicaError> {
        let needs_leader = true;
        self.checked_state(epoch, needs_leader)
    }

    fn leader_state(&self) -> Result<MutexGuard<'_, PartitionState>, ReplicaError> {
        self.leader_state_in_epoch(None)
    }

    fn check_leads(&self) -> Result<(), ReplicaError> {
        self.leader_state().map(drop)
    }

    /// For a stopped partition this is the error that a new request would get.
    fn not_leader(&self) -> ReplicaError {
        let partition = self.topic_partition().to_string();
        match self.stopped.get() {
            Some(StopReason::Offline) => ReplicaError::KafkaStorage { partition },
            Some(StopReason::Deleted) => self.context.not_hosted(self.topic_partition()),
            None => ReplicaError::NotLeaderOrFollower { partition },
        }
    }

    fn out_of_range(&self, offset: i64) -> ReplicaError {
        ReplicaError::OffsetOutOfRange {
            partition: self.topic_partition().to_string(),
            offset,
        }
    }

    fn on_append_failure(&self, error: &LogError) {
        if error.is_no_space() {
            self.handover.lock().on_append_without_space();
            self.list_for_check();
            self.context.check_requested.notify_one();
        }
    }
}
