//! Executes the state machine's outputs on the disk, in order.
//!
//! After a disk error nothing is written or committed any more, because a failed fsync may have lost pages
//! that a later one would report as saved. A full disk is not such an error. Writes then use the directory's
//! reserve, and the log is kept short so that this lasts. If the reserve is used up all the same:
//!
//! | what finds no room | what the driver does |
//! | --- | --- |
//! | a sole voter's batches | keeps them, and leads on |
//! | the batches of a leader with other voters | resigns |
//! | fetched batches or snapshot slices | fetches them again later |
//! | `quorum-state`, an epoch's first batch, a truncation, a restart at a snapshot | takes no input |
//!
//! In the last case the output and all after it wait in `blocked`, until the write has succeeded.
//!
//! `delivery` hands committed batches and changes of the leader to this node's listeners.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use kavka_io::clock::MonotonicMs;
use kavka_io::private_files::PROBATION;

use super::RaftDriver;
use crate::RaftError;
use crate::files::control::ControlRecord;
use crate::files::probation_mark;
use crate::files::records::{self, MAX_BATCH_SIZE_BYTES};
use crate::files::snapshot::PartialSnapshot;
use crate::machine::node::{Input, LogView, Now, Output};
use crate::machine::rpc::SnapshotSlice;
use crate::machine::voters::QuorumHistory;
use kavka_telemetry::{error, info, warn};

const NO_SPACE_RETRY_MS: i64 = 200;
const ROOM_CHECK_INTERVAL_MS: i64 = 1000;
/// If a full disk keeps a sole voter from electing itself for this long after its start, raft ends with an
/// error, because the node can serve nothing.
const SOLE_VOTER_BLOCKED_MAX_MS: i64 = 3000;
/// Part of a download's file name. The snapshots that this node writes itself have other numbers.
const DOWNLOAD_WRITER_ID: u64 = 0;

impl RaftDriver {
    /// Gives one input to the state machine, and executes its outputs. Some outputs lead to a further step.
    pub(super) fn step(&mut self, input: Input) -> Result<(), RaftError> {
        if !self.blocked.is_empty() {
            // The disk lags behind the state machine, which must not go further. Dropping the input is safe,
            // because the state machine copes with lost messages anyway.
            return Ok(());
        }
        let now = Now {
            monotonic_ms: self.shared.clock.monotonic_ms(),
            wall_ms: self.shared.clock.now_ms(),
        };
        let outputs = self.node.step(now, input, &*self.shared.log);
        self.execute_in_order(outputs)
    }

    fn execute_in_order(&mut self, outputs: impl IntoIterator<Item = Output>) -> Result<(), RaftError> {
        for output in outputs {
            let must_succeed = matches!(
                output,
                Output::Persist(_)
                    | Output::OpenEpoch { .. }
                    | Output::Truncate { .. }
                    | Output::Rewind { .. }
                    | Output::RestartAtSnapshot(_)
                    | Output::EndProbation
            );
            if !self.blocked.is_empty() {
                self.blocked.push_back(output);
            } else if must_succeed {
                self.execute_or_block(output)?;
            } else {
                self.execute(output)?;
            }
        }
        Ok(())
    }

    fn execute_or_block(&mut self, output: Output) -> Result<(), RaftError> {
        let log = Arc::clone(&self.shared.log);
        let error = match log.with_reserve(|| self.execute(output.clone())) {
            Err(error) if error.is_no_space() => error,
            result => return result,
        };
        let now_ms = self.shared.clock.monotonic_ms();
        if self.blocked_since_ms.is_none() {
            error!(%error, "this node takes no part in the quorum until its disk has room");
        }
        let since_ms = *self.blocked_since_ms.get_or_insert(now_ms);
        let is_starting_alone = self.node.is_only_voter() && self.node.high_watermark.is_none();
        if is_starting_alone && now_ms - since_ms >= SOLE_VOTER_BLOCKED_MAX_MS {
            return Err(error);
        }
        self.blocked.push_back(output);
        Ok(())
    }

    /// The log is cut at a snapshot that is at least one interval old. By then the other nodes and the
    /// listeners have the records below it, and need not load the snapshot.
    pub(super) fn shorten_log_on_full_disk(&mut self, now: Now) -> Result<(), RaftError> {
        let (log, (checked_ms, snapshot)) = (&self.shared.log, self.last_room_check);
        if now.monotonic_ms - checked_ms < ROOM_CHECK_INTERVAL_MS {
            return Ok(());
        }
        self.last_room_check = (now.monotonic_ms, log.latest_snapshot_id());
        let snapshot = snapshot.filter(|_| log.room_while_short(self.node.is_voter()).is_some());
        match snapshot.map(|id| log.shorten_to(id, now.wall_ms)) {
            Some(Err(error)) if !error.is_no_space() => Err(error),
            _ => Ok(()),
        }
    }

    pub(super) fn retry_blocked_outputs(&mut self) -> Result<(), RaftError> {
        let outputs = std::mem::take(&mut self.blocked);
        self.execute_in_order(outputs)?;
        if self.blocked.is_empty() && self.blocked_since_ms.take().is_some() {
            info!("the disk has room again, and this node returns to the quorum");
        }
        Ok(())
    }

    /// Ends a turn in which an output is blocked. Until there is room, this node knows no leader and refuses
    /// all requests. Returns when to try again, or `None` if the node is shutting down.
    pub(super) fn end_turn_on_full_disk(&mut self) -> Result<Option<MonotonicMs>, RaftError> {
        // This drops the channels of the waiting requests, so their handlers stop waiting.
        self.unanswered.clear();
        self.publish_no_leader();
        let is_leader_change = |output: &Output| matches!(output, Output::LeaderChanged { .. });
        if self.blocked.iter().any(is_leader_change) {
            // The listeners must not go on with the old leader. They get the status's leader, which is none.
            self.delivery.set_leader(self.shared.status.lock().leader, None);
        }
        // Without a high watermark, the listeners get no new batches.
        self.delivery.advance(&self.shared.log, None)?;
        let retry_ms = self.shared.clock.monotonic_ms() + NO_SPACE_RETRY_MS;
        Ok(self.shutdown_deadline_ms.is_none().then_some(retry_ms))
    }

    fn execute(&mut self, output: Output) -> Result<(), RaftError> {
        let (log, node) = (&self.shared.log, &self.node);
        match output {
            Output::Persist(state) => {
                let voter_ids: Vec<i32> = node.quorum.last_voters().ids().collect();
                let version = node.quorum.last_kraft_version();
                self.quorum_state.write(&state, version, &voter_ids)?;
            }
            Output::OpenEpoch {
                epoch,
                base_offset,
                records,
            } => self.open_epoch(epoch, base_offset, &records)?,
            Output::AppendControl(record) => {
                self.shared
                    .appends
                    .lock()
                    .push_control(node.epoch, node.now.wall_ms, &[record])?
            }
            Output::CloseEpoch => {
                self.unwritten.clear();
                self.retry_ms = None;
                // This drops the queued batches. Without a next offset, the queue accepts no more.
                self.shared.appends.lock().reset(node.epoch, None);
            }
            Output::AppendFetched {
                batches,
                leader_high_watermark,
            } => {
                let result = self.append_fetched(&batches, leader_high_watermark);
                self.retry_or_fail_replication(result)?;
            }
            Output::WriteSnapshotSlice(slice) => {
                let result = self.write_snapshot_slice(&slice);
                self.retry_or_fail_replication(result)?;
            }
            Output::Truncate { end_offset } => self.truncate(end_offset)?,
            Output::Rewind { end_offset } => self.rewind(end_offset)?,
            Output::RestartAtSnapshot(id) => {
                self.limit_synced_to(id.offset)?;
                self.shared.log.restart_at_snapshot(id)?;
            }
            Output::EndProbation => probation_mark::remove(&**log.disk(), log.dir())?,
            Output::VoteWithheld(awaited) => warn!(
                "this controller has a new or a repaired disk, so it elects no leader until it has heard from \
                 all voters. Start the voters {awaited:?}. If they are lost for good, stop this node and delete {}",
                log.dir().join(PROBATION).display()
            ),
            Output::Flush => self.is_flush_needed = true,
            Output::HighWatermark(high_watermark) => {
                log.update_high_watermark(high_watermark);
                self.note_committed()?;
            }
            Output::LeaderChanged {
                leader,
                epoch_start_offset,
            } => {
                match leader.leader_id {
                    Some(id) => info!(epoch = leader.epoch, "node {id} leads the controller quorum"),
                    None => info!(epoch = leader.epoch, "the controller quorum has no known leader"),
                }
                self.download = None;
                self.delivery.set_leader(leader, epoch_start_offset);
            }
            Output::Answer(token, response) => self.answer(token, response)?,
            Output::Send(request) => self.outgoing.push(request),
        }
        Ok(())
    }

    fn truncate(&mut self, end_offset: i64) -> Result<(), RaftError> {
        self.shared
            .log
            .check_uncommitted_from(end_offset, self.committed_offset())?;
        self.limit_synced_to(end_offset)?;
        self.shared.log.truncate_to(end_offset)
    }

    /// Also cuts off committed records if they change nothing. An idle quorum commits such records all the
    /// time, so copies of the nodes' disks from different instants differ in them.
    fn rewind(&mut self, end_offset: i64) -> Result<(), RaftError> {
        let log = Arc::clone(&self.shared.log);
        if !log.has_only_idle_commits_from(end_offset, self.committed_offset())? {
            return self.truncate(end_offset);
        }
        if self.node.high_watermark > Some(end_offset) {
            return Err(RaftError::ListenersAreAhead);
        }
        log.remove_snapshots_after(end_offset)?;
        self.committed.limit_to(end_offset)?;
        self.truncate(end_offset)?;
        info!("the leader lacks the metadata log from offset {end_offset} on, which has changed nothing");
        // The voters may have been known only from a snapshot that is now gone.
        let mut quorum = QuorumHistory::new(self.node.config.static_voter_set());
        log.load_quorum_history(&mut quorum)?;
        self.node.quorum = Arc::new(quorum);
        Ok(())
    }

    /// Writes the first batch of this node's epoch, and then accepts appends behind it.
    fn open_epoch(
        &mut self,
        epoch: i32,
        base_offset: i64,
        control: &[ControlRecord],
    ) -> Result<(), RaftError> {
        let batch = records::encode_control_batch(base_offset, epoch, self.node.now.wall_ms, control)
            .map_err(RaftError::Log)?;
        self.shared.log.append(&batch)?;
        let end_offset = base_offset + control.len() as i64;
        self.shared.appends.lock().reset(epoch, Some(end_offset));
        self.step(Input::Appended { end_offset })
    }

    /// A full disk may never have room for all that was fetched, so it gets a part. The high watermark
    /// follows even if nothing fits, because only committed records can give way to a snapshot.
    fn append_fetched(&mut self, fetched: &Bytes, leader_high_watermark: i64) -> Result<(), RaftError> {
        let (mut offered, mut written) = (fetched.clone(), Ok(()));
        loop {
            let batches = records::appendable_prefix(&offered, self.shared.log.end_offset(), self.node.epoch)
                .map_err(RaftError::InvalidFetchedData)?;
            if batches.is_empty() {
                break;
            }
            let control = records::control_records(&batches).map_err(RaftError::InvalidFetchedData)?;
            written = self.write(&batches, control);
            match &written {
                Ok(()) => break,
                Err(error) if error.is_no_space() => offered.truncate(batches.len() / 2),
                Err(_) => return written,
            }
        }
        self.step(Input::Replicated {
            leader_high_watermark,
        })?;
        written
    }

    /// Appends `batches`, and then tells the state machine of their `control` records, each with its offset.
    fn write(&mut self, batches: &Bytes, control: Vec<(i64, ControlRecord)>) -> Result<(), RaftError> {
        let base_offset = self.shared.log.end_offset().offset;
        self.shared.log.append(batches)?;
        let end_offset = self.shared.log.end_offset().offset;
        self.shared
            .timings
            .lock()
            .note_write(&self.node, base_offset, end_offset);
        // Even a plain broker syncs the first batch of an epoch, so that the epoch file vouches for it.
        self.is_flush_needed |= !control.is_empty() || base_offset == self.shared.log.log_start_offset();
        if !control.is_empty() {
            self.step(Input::ControlRecordsWritten(control))?;
        }
        Ok(())
    }

    fn write_snapshot_slice(&mut self, slice: &SnapshotSlice) -> Result<(), RaftError> {
        let (log, id) = (&self.shared.log, slice.id);
        log.check_uncommitted_from(id.offset, self.committed_offset())?;
        // A slice at position 0 begins a new download, and the file of an earlier one is removed.
        if slice.position <= 0 {
            self.download = None;
        }
        let mut download = match self.download.take() {
            Some(download) => download,
            None => log.with_reserve(|| {
                PartialSnapshot::create(Arc::clone(log.disk()), log.dir(), id, DOWNLOAD_WRITER_ID)
            })?,
        };
        download.use_reserve_of(log);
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
        info!(
            offset = id.offset,
            bytes = slice.size,
            "the leader's snapshot replaces the metadata log"
        );
        self.step(Input::SnapshotDownloaded { id, header })
    }

    /// After invalid data or on a full disk, the follower fetches again. Every other error is fatal.
    fn retry_or_fail_replication(&mut self, result: Result<(), RaftError>) -> Result<(), RaftError> {
        match result {
            Err(error) if error.is_no_space() || matches!(error, RaftError::InvalidFetchedData(_)) => {
                if self.replication_failing_since_ms.is_none() {
                    self.replication_failing_since_ms = Some(self.node.now.monotonic_ms);
                    error!(%error, "fetched metadata was not stored and will be fetched again");
                }
                self.step(Input::ReplicationFailed)
            }
            result => {
                self.replication_failing_since_ms = None;
                result
            }
        }
    }

    /// Writes the leader's batches: first those that a full disk has refused (`unwritten`), and then the new
    /// ones.
    pub(super) fn write_queued_batches(&mut self) -> Result<(), RaftError> {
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
            let control = records::control_records(&batches).map_err(RaftError::Log)?;
            match self.write(&batches, control) {
                Ok(()) => {
                    self.retry_ms = None;
                    self.step(Input::Appended { end_offset })?;
                }
                Err(error) if !error.is_no_space() => return Err(error),
                Err(error) if self.node.is_only_voter() => {
                    if self.retry_ms.is_none() {
                        error!(%error, "changes of the metadata wait for room");
                    }
                    self.retry_ms = Some(self.node.now.monotonic_ms + NO_SPACE_RETRY_MS);
                    self.unwritten.push_front((batches, end_offset));
                    break;
                }
                Err(error) => {
                    error!(%error, "this node resigns as the quorum's leader, because its disk is full");
                    // Resigning closes the epoch, which empties `unwritten` and so ends this loop.
                    self.step(Input::Resign {
                        epoch: self.node.epoch,
                    })?;
                }
            }
        }
        Ok(())
    }
}

/// Joins batches into as few writes as possible, each of at most `max_bytes`. Every batch and every write is
/// paired with its end offset.
fn grouped(pending: Vec<(Bytes, i64)>, max_bytes: usize) -> Vec<(Bytes, i64)> {
    let mut groups: Vec<(Bytes, i64)> = Vec::new();
    let mut joined = BytesMut::new();
    let mut batches = pending.into_iter().peekable();
    while let Some((batch, end_offset)) = batches.next() {
        let next_fits = batches
            .peek()
            .is_some_and(|(next, _)| joined.len() + batch.len() + next.len() <= max_bytes);
        if joined.is_empty() && !next_fits {
            // This batch is a write of its own, so it need not be copied.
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
#[path = "outputs_test.rs"]
mod outputs_test;
