//! Feeds the state machine and executes its outputs on the metadata log. The raft thread calls
//! [`RaftDriver::turn`] in a loop, and a simulation calls it without a thread.
//!
//! One turn: commands -> timers -> write -> one fsync -> requests to other nodes -> listeners. Appends that
//! arrive during an fsync share the next one, so nothing needs to linger.
//!
//! `step`, in `outputs`, gives one input to the state machine and executes what it asks for. That module
//! also writes the batches and handles a full disk.

mod outputs;
mod resumption;
mod serving;

use std::collections::{HashMap, VecDeque};
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, sync_channel};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::{oneshot, watch};

use super::client::RaftShared;
use super::delivery::CommitDelivery;
use super::status::{QuorumContact, QuorumStatus};
use crate::files::metadata_log::{MetadataLog, Retention};
use crate::files::offset_file::OffsetFile;
use crate::files::quorum_state_file::QuorumStateFile;
use crate::files::snapshot::PartialSnapshot;
use crate::founding::{QuorumPast, reveals_a_quorum};
use crate::machine::node::{Input, LogView, Now, Output, RaftNode, ResponseToken};
use crate::machine::roles::ElectionState;
use crate::machine::rpc::{OutgoingRequest, RaftRequest, RaftResponse, RequestId, SendResult};
use crate::machine::voters::QuorumHistory;
use crate::{OffsetAndEpoch, RaftClient, RaftConfig, RaftError, RaftListener};
use kavka_client::{Address, ControllerNode};
use kavka_io::clock::{Clock, MonotonicMs};
use kavka_io::disk::Disk;
use kavka_io::threads::Worker;
use kavka_log::UnifiedLog;
use kavka_telemetry::{error, warn};

const COMMANDS_MAX: usize = 1024;
const COMMANDS_PER_TURN: usize = 256;
/// How long a leader that shuts down waits for the answers to EndQuorumEpoch.
const HAND_OVER_MAX_MS: i64 = 500;

/// What other threads ask of the driver.
pub(crate) enum RaftCommand {
    /// A batch was queued.
    Wake,
    Register(Box<dyn RaftListener>),
    Resign {
        epoch: i32,
    },
    Request(RaftRequest, oneshot::Sender<RaftResponse>),
    Answered(RequestId, SendResult),
    Shutdown,
}

pub struct RaftDriver {
    shared: Arc<RaftShared>,
    commands: Receiver<RaftCommand>,
    node: RaftNode,
    quorum_state: QuorumStateFile,
    /// An offset below which this node has seen every record committed. Only `rewind` goes below it.
    committed: OffsetFile,
    /// Only a controller has it, since a plain broker need not sync.
    synced: Option<OffsetFile>,
    /// Until then, a snapshot is served without another check.
    snapshot_trusted_until_ms: MonotonicMs,
    /// The content of `quorum-state`, until the first turn.
    stored: Option<ElectionState>,
    /// Hands committed batches and changes of the leader to the listeners.
    delivery: CommitDelivery,
    /// The requests of other nodes that the state machine has yet to answer.
    unanswered: HashMap<ResponseToken, (RaftRequest, oneshot::Sender<RaftResponse>)>,
    next_token: u64,
    outgoing: Vec<OutgoingRequest>,
    /// The snapshot that is being fetched from the leader.
    download: Option<PartialSnapshot>,
    /// The batches that a full disk has refused, with their end offsets. They are tried again at `retry_ms`.
    unwritten: VecDeque<(Bytes, i64)>,
    retry_ms: Option<MonotonicMs>,
    /// The output that a full disk has refused, and those after it.
    blocked: VecDeque<Output>,
    blocked_since_ms: Option<MonotonicMs>,
    /// Since when fetched data has been invalid, or has found no room.
    replication_failing_since_ms: Option<MonotonicMs>,
    is_flush_needed: bool,
    next_retention_ms: MonotonicMs,
    /// When the driver last looked whether a full disk needs the log shortened, and the latest snapshot then.
    last_room_check: (MonotonicMs, Option<OffsetAndEpoch>),
    shutdown_deadline_ms: Option<MonotonicMs>,
}

impl RaftDriver {
    /// Loads `quorum-state`, the snapshots and the log. Nothing else happens before the first turn.
    pub fn open(
        config: RaftConfig,
        log: Arc<UnifiedLog>,
        disk: Arc<dyn Disk>,
        clock: Arc<dyn Clock>,
    ) -> Result<(RaftClient, Self), RaftError> {
        let log = Arc::new(MetadataLog::open(log, Arc::clone(&disk))?);
        let mut quorum = QuorumHistory::new(config.static_voter_set());
        log.load_quorum_history(&mut quorum)?;
        let next_retention_ms = clock.monotonic_ms() + config.retention_check_interval_ms;
        let mut node = RaftNode::new(config, quorum);
        let (committed, synced) = resumption::open_offset_files(&node, &log)?;
        let mut quorum_state = QuorumStateFile::new(disk, log.dir());
        let stored = resumption::resume(&mut node, &log, &mut quorum_state, committed.offset())?;
        // Only blank controllers, which have never seen a quorum, may found a new one.
        let is_blank =
            stored.epoch == 0 && log.end_offset().offset == 0 && node.quorum.last_voters().is_empty();
        let (sender, commands) = sync_channel(COMMANDS_MAX);
        let shared = Arc::new(RaftShared {
            node_id: node.local.id,
            past: Mutex::new(match is_blank {
                true => QuorumPast::Blank(node.local),
                false => QuorumPast::Member,
            }),
            joins: AtomicBool::new(node.config.auto_join),
            log,
            clock,
            commands: sender,
            appends: Mutex::default(),
            timings: Mutex::default(),
            traffic: Arc::default(),
            status: Mutex::new(QuorumStatus::of(&node)),
            active_controller: watch::Sender::new(None),
        });
        let driver = Self {
            shared: Arc::clone(&shared),
            commands,
            node,
            quorum_state,
            committed,
            synced,
            snapshot_trusted_until_ms: MonotonicMs::MIN,
            stored: Some(stored),
            delivery: CommitDelivery::new(),
            unanswered: HashMap::new(),
            next_token: 0,
            outgoing: Vec::new(),
            download: None,
            unwritten: VecDeque::new(),
            retry_ms: None,
            blocked: VecDeque::new(),
            blocked_since_ms: None,
            replication_failing_since_ms: None,
            // A process that was killed may have left records that are not synced.
            is_flush_needed: true,
            next_retention_ms,
            last_room_check: (MonotonicMs::START, None),
            shutdown_deadline_ms: None,
        };
        Ok((RaftClient::new(shared), driver))
    }

    pub(super) fn into_worker(self, send: impl FnMut(OutgoingRequest) + Send + 'static) -> impl Worker {
        RaftWorker {
            driver: Some(self),
            send,
            arrived: None,
        }
    }

    /// Tells the listeners of the shutdown or the fatal error, also those whose registration is still queued.
    fn end(mut self, result: Result<(), RaftError>) {
        if let Err(error) = &result {
            error!(%error, "raft has stopped, so this node can no longer follow the metadata");
            self.shared.log.report_to_log_dir(error);
            self.shared.appends.lock().ended = Some(error.clone());
            self.publish_no_leader();
            if let RaftError::CommittedRecordsDiverge { committed, .. } = error {
                self.shared.log.save_copy(*committed);
            }
        }
        for command in self.commands.try_iter() {
            if let RaftCommand::Register(listener) = command {
                self.delivery.register(listener);
            }
        }
        // From here on `RaftClient::register` tells a listener itself.
        drop(self.commands);
        self.delivery.end(&result);
    }

    /// Does all work that is due. Returns the monotonic time of the next turn, or `None` when a shutdown is
    /// complete. Every call to the [`RaftClient`] makes a turn due at once. An error is fatal.
    pub fn turn(&mut self, send: &mut dyn FnMut(OutgoingRequest)) -> Result<Option<MonotonicMs>, RaftError> {
        if let Some(stored) = self.stored.take() {
            self.step(Input::Start(stored))?;
        }
        self.node.config.auto_join = self.shared.joins.load(Ordering::Relaxed);
        self.retry_blocked_outputs()?;
        let handled = self.handle_queued_commands()?;
        self.step(Input::Tick)?;
        if !self.blocked.is_empty() {
            return self.end_turn_on_full_disk();
        }
        self.write_queued_batches()?;
        self.flush_if_needed()?;
        self.step(Input::SendRequests)?;
        self.outgoing.drain(..).for_each(send);
        self.publish();
        let is_listener_behind = self
            .delivery
            .advance(&self.shared.log, self.node.high_watermark)?;
        let now = self.node.now;
        self.apply_retention(now)?;
        self.shorten_log_on_full_disk(now)?;
        let has_work_left = is_listener_behind || handled == COMMANDS_PER_TURN;
        if has_work_left {
            return Ok(Some(now.monotonic_ms));
        }
        if self.is_shutdown_complete(now.monotonic_ms) {
            self.sync_offset_files()?;
            return Ok(None);
        }
        let deadlines = [
            Some(self.node.next_deadline_ms()),
            Some(self.next_retention_ms),
            self.retry_ms,
            self.delivery.retry_ms(now.monotonic_ms),
            self.shutdown_deadline_ms,
        ];
        Ok(deadlines.into_iter().flatten().min())
    }

    /// Returns how many commands it has handled.
    fn handle_queued_commands(&mut self) -> Result<usize, RaftError> {
        let mut handled = 0;
        while handled < COMMANDS_PER_TURN
            && let Ok(command) = self.commands.try_recv()
        {
            self.handle_command(command)?;
            handled += 1;
        }
        Ok(handled)
    }

    fn flush_if_needed(&mut self) -> Result<(), RaftError> {
        if !self.is_flush_needed {
            return Ok(());
        }
        self.is_flush_needed = false;
        let end_offset = self.shared.log.end_offset().offset;
        self.shared.log.flush()?;
        if let Some(synced) = &mut self.synced {
            synced.advance(end_offset)?;
        }
        self.step(Input::Flushed { end_offset })?;
        self.note_committed()
    }

    /// The file waits for the flush, so that no power loss leaves a controller's log shorter than it says.
    fn note_committed(&mut self) -> Result<(), RaftError> {
        match self.node.high_watermark {
            Some(high_watermark) if !self.is_flush_needed => self.committed.advance(high_watermark),
            _ => Ok(()),
        }
    }

    fn committed_offset(&self) -> Option<i64> {
        self.committed.offset().max(self.node.high_watermark)
    }

    /// This comes before the log is cut, so that the next start takes the cut for no loss.
    fn limit_synced_to(&mut self, end_offset: i64) -> Result<(), RaftError> {
        self.synced
            .iter_mut()
            .try_for_each(|synced| synced.limit_to(end_offset))
    }

    fn sync_offset_files(&mut self) -> Result<(), RaftError> {
        self.committed.sync()?;
        self.synced.iter_mut().try_for_each(OffsetFile::sync)
    }

    /// A shutdown waits until a resigned leader has informed the other voters, but not beyond its deadline.
    fn is_shutdown_complete(&self, now_ms: MonotonicMs) -> bool {
        self.shutdown_deadline_ms
            .is_some_and(|deadline_ms| deadline_ms <= now_ms || !self.node.is_handing_over())
    }

    /// At each retention check, this syncs the offset files too, which are otherwise only written.
    fn apply_retention(&mut self, now: Now) -> Result<(), RaftError> {
        if now.monotonic_ms < self.next_retention_ms {
            return Ok(());
        }
        self.sync_offset_files()?;
        let config = &self.node.config;
        self.next_retention_ms = now.monotonic_ms + config.retention_check_interval_ms;
        let retention = Retention {
            max_bytes: config.metadata_max_retention_bytes,
            max_ms: config.metadata_max_retention_ms,
        };
        let expiry_ms = self.shared.clock.expiry_ms();
        match self.shared.log.clean(expiry_ms, now.monotonic_ms, retention) {
            Err(error) if error.is_no_space() => {
                warn!(%error, "old metadata cannot be deleted while the disk is full");
                Ok(())
            }
            result => result.map(drop),
        }
    }

    fn handle_command(&mut self, command: RaftCommand) -> Result<(), RaftError> {
        match command {
            RaftCommand::Wake => {}
            RaftCommand::Register(listener) => self.delivery.register(listener),
            RaftCommand::Resign { epoch } => self.step(Input::Resign { epoch })?,
            RaftCommand::Request(request, sender) => {
                // A controller that has heard of a quorum must not help to found another one.
                if reveals_a_quorum(&request, &self.node.config.cluster_id) {
                    *self.shared.past.lock() = QuorumPast::Member;
                }
                self.next_token += 1;
                let token = ResponseToken(self.next_token);
                self.unanswered.insert(token, (request.clone(), sender));
                self.step(Input::Request(token, request))?;
            }
            RaftCommand::Answered(id, result) => self.step(Input::Answered(id, result))?,
            RaftCommand::Shutdown => {
                self.shutdown_deadline_ms
                    .get_or_insert(self.shared.clock.monotonic_ms() + HAND_OVER_MAX_MS);
                self.shared.appends.lock().ended = Some(RaftError::ShutDown);
                self.step(Input::Shutdown)?;
            }
        }
        Ok(())
    }

    fn publish_no_leader(&self) {
        let mut status = self.shared.status.lock();
        status.leader.leader_id = None;
        status.contact = QuorumContact::None;
        drop(status);
        self.publish_active_controller(None);
    }

    /// Shows the state after a turn to the handles, and tells the node which controller is active.
    fn publish(&self) {
        self.shared.timings.lock().note_turn(&self.node);
        self.shared.status.lock().update(&self.node);
        self.publish_active_controller(self.active_controller());
    }

    fn active_controller(&self) -> Option<ControllerNode> {
        // A node that has been unable to store fetched metadata for a fetch timeout names no active
        // controller. So its broker stops its heartbeats and is fenced. Otherwise the controller would make
        // it the leader of partitions, and it would never learn of that.
        let stale_ms = self.node.now.monotonic_ms - self.node.config.fetch_timeout_ms;
        let is_stale =
            !self.node.role.is_leader() && self.replication_failing_since_ms.is_some_and(|ms| ms < stale_ms);
        if is_stale {
            return None;
        }
        let id = self.node.leader_and_epoch().leader_id?;
        let endpoint = self.node.leader_endpoint();
        let address = endpoint.map(|endpoint| Address::new(&*endpoint.host, endpoint.port));
        Some(ControllerNode { id, address })
    }

    /// Wakes the watchers only if the value changes.
    fn publish_active_controller(&self, active: Option<ControllerNode>) {
        self.shared.active_controller.send_if_modified(|known| {
            let has_changed = *known != active;
            *known = active;
            has_changed
        });
    }
}

/// The body of the raft thread. It ends after a shutdown or a fatal error.
struct RaftWorker<Transport> {
    /// `None` once raft has ended.
    driver: Option<RaftDriver>,
    send: Transport,
    /// The command that has ended the wait.
    arrived: Option<RaftCommand>,
}

impl<Transport: FnMut(OutgoingRequest) + Send + 'static> Worker for RaftWorker<Transport> {
    fn turn(&mut self) -> Option<Duration> {
        let driver = self.driver.as_mut()?;
        // A panic counts as a fatal error, so that the listeners are told.
        let turn = AssertUnwindSafe(|| {
            if let Some(command) = self.arrived.take() {
                driver.handle_command(command)?;
            }
            driver.turn(&mut self.send)
        });
        let panicked = |_| Err(RaftError::Log("the raft thread panicked".to_owned()));
        match std::panic::catch_unwind(turn).unwrap_or_else(panicked) {
            Ok(Some(deadline_ms)) => {
                let wait_ms = (deadline_ms - driver.shared.clock.monotonic_ms()).max(0);
                Some(Duration::from_millis(wait_ms.unsigned_abs()))
            }
            result => {
                self.driver.take()?.end(result.map(drop));
                None
            }
        }
    }

    fn wait(&mut self, timeout: Duration) -> bool {
        let driver = self.driver.as_ref();
        self.arrived = driver.and_then(|driver| driver.commands.recv_timeout(timeout).ok());
        self.arrived.is_some()
    }
}
