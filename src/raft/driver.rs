//! Feeds the state machine and executes its outputs on the metadata log. The raft thread calls
//! [`RaftDriver::turn`] in a loop, and a simulation calls it without a thread.
//!
//! One turn: commands -> timers -> write -> one fsync -> requests to other nodes -> listeners. Appends that
//! arrive during an fsync share the next one, so nothing needs to linger.
//!
//! After a disk error nothing is written or committed any more, because a failed fsync may have lost pages
//! that a later one would report as saved. A full disk is not such an error: a sole voter keeps its batches
//! until there is room, a leader with other voters resigns, and a follower fetches again later.

use std::collections::{HashMap, VecDeque};
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, sync_channel};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;
use tokio::sync::{oneshot, watch};

use super::client::RaftShared;
use super::control::ControlRecord;
use super::delivery::CommitDelivery;
use super::metadata_log::{MetadataLog, Retention, response_limit};
use super::node::{Input, LogView, Now, Output, RaftNode, Token};
use super::quorum_state_file::QuorumStateFile;
use super::records::{self, MAX_BATCH_SIZE_BYTES};
use super::rpc::{
    FetchContent, OutgoingRequest, RaftRequest, RaftResponse, RequestId, SendResult, SnapshotSlice,
};
use super::snapshot::PartialSnapshot;
use super::state::ElectionState;
use super::status::QuorumStatus;
use super::voters::{QuorumHistory, ReplicaKey, VoterNode, VoterSet};
use super::{Endpoint, RaftClient, RaftConfig, RaftError, RaftListener};
use crate::client::{Address, ControllerNode};
use crate::io::clock::Clock;
use crate::io::disk::Disk;
use crate::log::UnifiedLog;
use crate::protocol::ErrorCode;

const NO_SPACE_RETRY_MS: i64 = 200;
/// How often a write that cannot wait, such as a vote, is tried on a full disk before raft gives up.
const NO_SPACE_TRIES: u32 = 15;
const COMMANDS_MAX: usize = 1024;
const COMMANDS_PER_TURN: usize = 256;
/// How long a leader that shuts down waits for the answers to EndQuorumEpoch.
const HAND_OVER_MAX_MS: i64 = 500;

/// What other threads ask of the driver.
pub(super) enum RaftCommand {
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
    /// The content of `quorum-state`, until the first turn.
    stored: Option<ElectionState>,
    delivery: CommitDelivery,
    unanswered: HashMap<Token, (RaftRequest, oneshot::Sender<RaftResponse>)>,
    next_token: u64,
    outgoing: Vec<OutgoingRequest>,
    download: Option<PartialSnapshot>,
    /// The batches that a full disk has refused, and when they are tried again.
    unwritten: VecDeque<(Bytes, i64)>,
    retry_ms: Option<i64>,
    is_replication_failing: bool,
    is_flush_needed: bool,
    next_retention_ms: i64,
    shutdown_deadline_ms: Option<i64>,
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
        let mut quorum = QuorumHistory::new(static_voters(&config.static_voters));
        log.load_quorum_history(&mut quorum)?;
        let mut quorum_state = QuorumStateFile::new(disk, log.dir());
        let stored = quorum_state.read()?.unwrap_or_default();
        let next_retention_ms = clock.monotonic_ms() + config.retention_check_interval_ms;
        let node = RaftNode::new(config, quorum);
        let (sender, commands) = sync_channel(COMMANDS_MAX);
        let shared = Arc::new(RaftShared {
            node_id: node.local.id,
            log,
            clock,
            commands: sender,
            appends: Mutex::default(),
            status: Mutex::new(QuorumStatus::of(&node)),
            active_controller: watch::Sender::new(None),
        });
        let driver = Self {
            shared: Arc::clone(&shared),
            commands,
            node,
            quorum_state,
            stored: Some(stored),
            delivery: CommitDelivery::new(),
            unanswered: HashMap::new(),
            next_token: 0,
            outgoing: Vec::new(),
            download: None,
            unwritten: VecDeque::new(),
            retry_ms: None,
            is_replication_failing: false,
            // A process that was killed may have left records that are not synced.
            is_flush_needed: true,
            next_retention_ms,
            shutdown_deadline_ms: None,
        };
        Ok((RaftClient::new(shared), driver))
    }

    /// The body of the raft thread. It returns after a shutdown or a fatal error.
    pub(super) fn run(mut self, send: &mut dyn FnMut(OutgoingRequest)) {
        let result = std::panic::catch_unwind(AssertUnwindSafe(|| self.run_until_shutdown(send)))
            .unwrap_or_else(|_| Err(RaftError::Log("the raft thread panicked".to_owned())));
        if let Err(error) = &result {
            tracing::error!(%error, "raft has stopped, so this node can no longer follow the metadata");
            self.shared.appends.lock().ended = Some(error.clone());
            self.shared.status.lock().leader.leader_id = None;
            self.shared.active_controller.send_replace(None);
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

    fn run_until_shutdown(&mut self, send: &mut dyn FnMut(OutgoingRequest)) -> Result<(), RaftError> {
        while let Some(deadline_ms) = self.turn(send)? {
            let wait_ms = (deadline_ms - self.shared.clock.monotonic_ms()).max(0);
            if let Ok(command) = self
                .commands
                .recv_timeout(Duration::from_millis(wait_ms.unsigned_abs()))
            {
                self.handle_command(command)?;
            }
        }
        Ok(())
    }

    /// Does all work that is due. Returns the monotonic time of the next turn, or `None` when a shutdown is
    /// complete. Every call to the [`RaftClient`] makes a turn due at once. An error is fatal.
    pub fn turn(&mut self, send: &mut dyn FnMut(OutgoingRequest)) -> Result<Option<i64>, RaftError> {
        if let Some(stored) = self.stored.take() {
            self.step(Input::Start(stored))?;
        }
        let mut handled = 0;
        while handled < COMMANDS_PER_TURN
            && let Ok(command) = self.commands.try_recv()
        {
            self.handle_command(command)?;
            handled += 1;
        }
        self.step(Input::Tick)?;
        self.write_queued_batches()?;
        if std::mem::take(&mut self.is_flush_needed) {
            let end_offset = self.shared.log.end_offset().offset;
            self.shared.log.flush()?;
            self.step(Input::Flushed { end_offset })?;
        }
        self.step(Input::SendRequests)?;
        self.outgoing.drain(..).for_each(send);
        self.publish();
        let is_listener_behind = self
            .delivery
            .advance(&self.shared.log, self.node.high_watermark)?;
        let now = self.node.now;
        self.apply_retention(now)?;
        if is_listener_behind || handled == COMMANDS_PER_TURN {
            return Ok(Some(now.monotonic_ms));
        }
        if self
            .shutdown_deadline_ms
            .is_some_and(|ms| ms <= now.monotonic_ms || !self.node.is_handing_over())
        {
            return Ok(None);
        }
        let deadlines = [self.node.next_deadline_ms(), self.next_retention_ms].into_iter();
        Ok(deadlines
            .chain(self.retry_ms)
            .chain(self.shutdown_deadline_ms)
            .min())
    }

    fn apply_retention(&mut self, now: Now) -> Result<(), RaftError> {
        if now.monotonic_ms < self.next_retention_ms {
            return Ok(());
        }
        let config = &self.node.config;
        self.next_retention_ms = now.monotonic_ms + config.retention_check_interval_ms;
        let retention = Retention {
            max_bytes: config.metadata_max_retention_bytes,
            max_ms: config.metadata_max_retention_ms,
        };
        match self.shared.log.clean(now.wall_ms, retention) {
            Err(error) if error.is_no_space() => {
                tracing::warn!(%error, "old metadata cannot be deleted while the disk is full");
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
                self.next_token += 1;
                let token = Token(self.next_token);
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

    fn step(&mut self, input: Input) -> Result<(), RaftError> {
        let now = Now {
            monotonic_ms: self.shared.clock.monotonic_ms(),
            wall_ms: self.shared.clock.now_ms(),
        };
        let outputs = self.node.step(now, input, &*self.shared.log);
        outputs.into_iter().try_for_each(|output| self.execute(output))
    }

    fn execute(&mut self, output: Output) -> Result<(), RaftError> {
        let (log, node) = (&self.shared.log, &self.node);
        match output {
            Output::Persist(state) => {
                let voter_ids: Vec<i32> = node.quorum.last_voters().ids().collect();
                let version = node.quorum.last_kraft_version();
                retry_on_full_disk(log, || self.quorum_state.write(&state, version, &voter_ids))?;
            }
            Output::OpenEpoch {
                epoch,
                base_offset,
                records,
            } => {
                let batch = records::encode_control_batch(base_offset, epoch, node.now.wall_ms, &records)
                    .map_err(RaftError::Log)?;
                retry_on_full_disk(log, || log.append(&batch))?;
                let end_offset = base_offset + records.len() as i64;
                self.shared.appends.lock().reset(epoch, Some(end_offset));
                self.step(Input::Appended { end_offset })?;
            }
            Output::AppendControl(record) => {
                self.shared
                    .appends
                    .lock()
                    .push_control(node.epoch, node.now.wall_ms, &[record])?
            }
            Output::CloseEpoch => {
                self.unwritten.clear();
                self.retry_ms = None;
                self.shared.appends.lock().reset(node.epoch, None);
            }
            Output::AppendFetched {
                batches,
                leader_high_watermark,
            } => {
                let result = self.append_fetched(&batches, leader_high_watermark);
                self.note_replication(result)?;
            }
            Output::WriteSnapshotSlice(slice) => {
                let result = self.write_snapshot_slice(&slice);
                self.note_replication(result)?;
            }
            Output::Truncate { end_offset } => {
                log.check_uncommitted_from(end_offset, node.high_watermark)?;
                retry_on_full_disk(log, || log.truncate_to(end_offset))?;
            }
            Output::Flush => self.is_flush_needed = true,
            Output::HighWatermark(high_watermark) => log.update_high_watermark(high_watermark),
            Output::LeaderChanged {
                leader,
                epoch_start_offset,
            } => {
                match leader.leader_id {
                    Some(id) => tracing::info!(epoch = leader.epoch, "node {id} leads the controller quorum"),
                    None => tracing::info!(epoch = leader.epoch, "the controller quorum has no known leader"),
                }
                self.download = None;
                self.delivery.set_leader(leader, epoch_start_offset);
            }
            Output::Answer(token, response) => self.answer(token, response),
            Output::Send(request) => self.outgoing.push(request),
        }
        Ok(())
    }

    /// Reads the bytes in the same step in which the state machine has checked the fetch. After a truncation
    /// in between, the follower would get a tail that does not continue its log, and no later check would
    /// notice.
    fn answer(&mut self, token: Token, mut response: RaftResponse) {
        let Some((request, sender)) = self.unanswered.remove(&token) else {
            return;
        };
        match (&request, &mut response) {
            (RaftRequest::Fetch(fetch), RaftResponse::Fetch(answer)) => {
                if let FetchContent::RecordsFrom(offset) = answer.content {
                    answer.content = match self.shared.log.read(offset, response_limit(fetch.max_bytes)) {
                        Ok(batches) => FetchContent::Records(batches),
                        Err(error) => {
                            tracing::error!(%error, offset, "the metadata log cannot be read for a fetch");
                            answer.error = ErrorCode::UnknownServerError;
                            answer.high_watermark = -1;
                            FetchContent::Nothing
                        }
                    };
                }
            }
            (RaftRequest::FetchSnapshot(fetch), RaftResponse::FetchSnapshot { error, slice, .. })
                if !error.is_error() =>
            {
                match self.shared.log.read_snapshot(fetch) {
                    Ok(read) => *slice = Some(read),
                    Err(code) => *error = code,
                }
            }
            _ => {}
        }
        // The other node may have closed its connection meanwhile.
        let _ = sender.send(response);
    }

    fn append_fetched(&mut self, fetched: &Bytes, leader_high_watermark: i64) -> Result<(), RaftError> {
        let batches = records::appendable_prefix(fetched, self.shared.log.end_offset(), self.node.epoch)
            .map_err(RaftError::InvalidFetchedData)?;
        if !batches.is_empty() {
            let control = records::control_records(&batches).map_err(RaftError::InvalidFetchedData)?;
            self.write(&batches, control)?;
        }
        self.step(Input::Replicated {
            leader_high_watermark,
        })
    }

    fn write(&mut self, batches: &Bytes, control: Vec<(i64, ControlRecord)>) -> Result<(), RaftError> {
        self.shared.log.append(batches)?;
        if !control.is_empty() {
            self.step(Input::ControlRecordsWritten(control))?;
        }
        Ok(())
    }

    fn write_snapshot_slice(&mut self, slice: &SnapshotSlice) -> Result<(), RaftError> {
        let (log, id) = (&self.shared.log, slice.id);
        log.check_uncommitted_from(id.offset, self.node.high_watermark)?;
        let mut download = match self.download.take().filter(|_| slice.position > 0) {
            Some(download) => download,
            None => PartialSnapshot::create(Arc::clone(log.disk()), log.dir(), id, 0)?,
        };
        download.write(&slice.bytes)?;
        if slice.end() < slice.size {
            self.download = Some(download);
            return Ok(());
        }
        let header = download
            .verify()
            .map_err(|error| RaftError::InvalidFetchedData(error.to_string()))?;
        download.publish()?;
        log.note_snapshot(id)?;
        // The log no longer fits the latest snapshot, so even a full disk is fatal. The next start finishes
        // this.
        retry_on_full_disk(log, || log.restart_at_snapshot(id))
            .map_err(|error| RaftError::Log(error.to_string()))?;
        tracing::info!(
            offset = id.offset,
            bytes = slice.size,
            "the leader's snapshot has replaced the metadata log"
        );
        self.step(Input::SnapshotInstalled { id, header })
    }

    /// After invalid data or on a full disk, the follower fetches again. Every other error is fatal.
    fn note_replication(&mut self, result: Result<(), RaftError>) -> Result<(), RaftError> {
        let was_failing = std::mem::replace(&mut self.is_replication_failing, result.is_err());
        match result {
            Err(error) if error.is_no_space() || matches!(error, RaftError::InvalidFetchedData(_)) => {
                if !was_failing {
                    tracing::error!(%error, "fetched metadata was not stored and will be fetched again");
                }
                self.step(Input::ReplicationFailed)
            }
            result => result,
        }
    }

    fn publish(&self) {
        *self.shared.status.lock() = QuorumStatus::of(&self.node);
        let active = self.node.leader_and_epoch().leader_id.map(|id| ControllerNode {
            id,
            address: self
                .node
                .leader_endpoint()
                .map(|endpoint| Address::new(&*endpoint.host, endpoint.port)),
        });
        self.shared
            .active_controller
            .send_if_modified(|known| std::mem::replace(known, active) != *known);
    }

    fn write_queued_batches(&mut self) -> Result<(), RaftError> {
        if self
            .retry_ms
            .is_some_and(|retry_ms| retry_ms > self.node.now.monotonic_ms)
        {
            return Ok(());
        }
        self.write_unwritten()?;
        if self.unwritten.is_empty() {
            let queued = self.shared.appends.lock().take();
            self.unwritten = grouped(queued, MAX_BATCH_SIZE_BYTES).into();
            self.write_unwritten()?;
        }
        Ok(())
    }

    fn write_unwritten(&mut self) -> Result<(), RaftError> {
        while let Some((batches, end_offset)) = self.unwritten.pop_front() {
            match self.write(
                &batches,
                records::control_records(&batches).map_err(RaftError::Log)?,
            ) {
                Ok(()) => {
                    self.retry_ms = None;
                    self.step(Input::Appended { end_offset })?;
                }
                Err(error) if !error.is_no_space() => return Err(error),
                Err(error) if self.node.is_only_voter() => {
                    if self.retry_ms.is_none() {
                        tracing::error!(%error, "changes of the metadata wait for room");
                    }
                    self.retry_ms = Some(self.node.now.monotonic_ms + NO_SPACE_RETRY_MS);
                    self.unwritten.push_front((batches, end_offset));
                    break;
                }
                Err(error) => {
                    tracing::error!(%error, "this node resigns as the quorum's leader, because its disk is full");
                    self.step(Input::Resign {
                        epoch: self.node.epoch,
                    })?;
                }
            }
        }
        Ok(())
    }
}

fn static_voters(voters: &[(i32, Endpoint)]) -> VoterSet {
    VoterSet::new(voters.iter().map(|(id, endpoint)| VoterNode {
        key: ReplicaKey {
            id: *id,
            directory_id: None,
        },
        endpoints: vec![endpoint.clone()],
        min_kraft_version: 0,
        max_kraft_version: 0,
    }))
}

/// Deletes the reserve file to make room. If there is none, waits and tries again a few times.
fn retry_on_full_disk(
    log: &MetadataLog,
    mut write: impl FnMut() -> Result<(), RaftError>,
) -> Result<(), RaftError> {
    let mut tries = 0;
    loop {
        match write() {
            Err(error) if error.is_no_space() && tries < NO_SPACE_TRIES => {
                tries += 1;
                if !log.give_up_reserve() {
                    std::thread::sleep(Duration::from_millis(NO_SPACE_RETRY_MS.unsigned_abs()));
                }
            }
            result => return result,
        }
    }
}

/// Joins batches into as few writes as possible, each of at most `max_bytes`.
fn grouped(pending: Vec<(Bytes, i64)>, max_bytes: usize) -> Vec<(Bytes, i64)> {
    let mut groups: Vec<(Bytes, i64)> = Vec::new();
    let mut joined = BytesMut::new();
    let mut batches = pending.into_iter().peekable();
    while let Some((batch, end_offset)) = batches.next() {
        let next_fits = batches
            .peek()
            .is_some_and(|(next, _)| joined.len() + batch.len() + next.len() <= max_bytes);
        if joined.is_empty() && !next_fits {
            groups.push((batch, end_offset));
        } else {
            joined.extend_from_slice(&batch);
            if !next_fits {
                groups.push((joined.split().freeze(), end_offset));
            }
        }
    }
    groups
}

#[cfg(test)]
#[path = "driver_test.rs"]
mod driver_test;
