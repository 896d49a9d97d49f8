//! The handle to raft that the rest of the node holds. It is cheap to clone, and any thread may call it.
//!
//! [`RaftClient::append`] assigns offsets and encodes on the calling thread. The raft thread writes, syncs
//! and commits. The locks are never held together or during I/O.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{SendError, SyncSender};

use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::{oneshot, watch};

use super::appends::AppendQueue;
use super::driver::{RaftCommand, RaftDriver};
use super::status::{QuorumContact, QuorumStatus};
use super::timings::QuorumTimings;
use crate::files::control::ControlRecord;
use crate::files::metadata_log::MetadataLog;
use crate::files::snapshot::{RECORDS_PER_BATCH, SnapshotWriter};
use crate::founding::QuorumPast;
use crate::machine::node::LogView;
use crate::machine::rpc::{CurrentLeader, RaftRequest, RaftResponse, RequestId, SendResult};
use crate::machine::voters::{QuorumHistory, VoterSet};
use crate::network::transport::RaftTransport;
use crate::{
    BOOTSTRAP_SNAPSHOT_ID, LeaderAndEpoch, MetadataRecord, OffsetAndEpoch, RaftConfig, RaftError,
    RaftListener,
};
use kavka_client::{Connector, ControllerNode, Traffic};
use kavka_concepts::clocks::NodeClock;
use kavka_io::clock::{Clock, MonotonicMs};
use kavka_io::disk::Disk;
use kavka_io::threads::{self, Thread};
use kavka_log::UnifiedLog;
use kavka_metrics::Page;
use kavka_protocol::records::VersionedRecord;
use kavka_protocol::{ApiError, ErrorCode};

/// What the handles and the driver share.
pub(crate) struct RaftShared {
    pub(crate) node_id: i32,
    /// Whether this node has ever seen a quorum, which decides whether a new one may be founded. The driver
    /// sets it from the files at the start, and when another node's fetch shows that there was a quorum.
    pub(super) past: Mutex<QuorumPast>,
    /// The current value of `RaftConfig::auto_join`.
    pub(super) joins: AtomicBool,
    pub(crate) log: Arc<MetadataLog>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) commands: SyncSender<RaftCommand>,
    pub(super) appends: Mutex<AppendQueue>,
    pub(super) status: Mutex<QuorumStatus>,
    pub(super) timings: Mutex<QuorumTimings>,
    pub(super) traffic: Arc<Traffic>,
    pub(super) active_controller: watch::Sender<Option<ControllerNode>>,
}

/// Stops the driver when the last handle is dropped.
struct RaftThread {
    commands: SyncSender<RaftCommand>,
    handle: Mutex<Option<Thread>>,
}

impl Drop for RaftThread {
    fn drop(&mut self) {
        let _ = self.commands.try_send(RaftCommand::Shutdown);
    }
}

#[derive(Clone)]
pub struct RaftClient {
    shared: Arc<RaftShared>,
    thread: Arc<RaftThread>,
}

impl RaftClient {
    pub(crate) fn new(shared: Arc<RaftShared>) -> Self {
        let thread = Arc::new(RaftThread {
            commands: shared.commands.clone(),
            handle: Mutex::new(None),
        });
        Self { shared, thread }
    }

    /// Loads the files on the calling thread, then starts the raft thread. Requests to other nodes run on
    /// `runtime`.
    pub fn start(
        config: RaftConfig,
        log: Arc<UnifiedLog>,
        disk: Arc<dyn Disk>,
        clock: Arc<NodeClock>,
        connector: &Connector,
        runtime: &Handle,
    ) -> Result<Self, RaftError> {
        let (client, driver) = RaftDriver::open(config.clone(), log, disk, clock.clone())?;
        let connector = connector.counting(client.shared.traffic.clone());
        let transport = Arc::new(RaftTransport::new(&config, &connector, clock, runtime));
        let shared = Arc::clone(&client.shared);
        let worker = driver.into_worker(move |request| transport.send(request, &shared));
        let handle = threads::spawn_worker("raft", worker)
            .map_err(|error| RaftError::io("starting", "the raft thread", error))?;
        *client.thread.handle.lock() = Some(handle);
        Ok(client)
    }

    pub fn node_id(&self) -> i32 {
        self.shared.node_id
    }

    /// Visits the latest snapshot, or else the bootstrap records, and then the log, committed or not. It
    /// can fail if a leader truncates the log meanwhile.
    pub fn visit_records_on_disk(&self, visit: &mut dyn FnMut(&MetadataRecord)) -> Result<(), RaftError> {
        let log = &self.shared.log;
        let (mut offset, end) = (log.log_start_offset(), log.end_offset().offset);
        if let Some(snapshot) = log.open_latest_snapshot()? {
            offset = snapshot.snapshot_id.offset;
            for batch in snapshot {
                batch?.records.iter().for_each(&mut *visit);
            }
        } else if let Some(metadata_log_dir) = log.dir().parent() {
            let bootstrap = crate::files::storage::read_bootstrap_records(&**log.disk(), metadata_log_dir)?;
            for (record, _version) in bootstrap.unwrap_or_default() {
                visit(&record);
            }
        }
        log.visit(offset..end, &mut |_, record| visit(record))
    }

    /// While this is on, `visit_removals` also knows the records that retention or a full disk takes from the
    /// log.
    pub fn keep_removals(&self, is_on: bool) {
        self.shared.log.keep_removals(is_on);
    }

    /// Visits the known records below `end` that delete a topic or change replicas, also those that a
    /// snapshot covers. Each comes with true if this node has got it since its start, and not because its log
    /// was new.
    pub fn visit_removals(
        &self,
        end: i64,
        visit: &mut dyn FnMut(&MetadataRecord, bool),
    ) -> Result<(), RaftError> {
        let log = &self.shared.log;
        log.visit_removals(end, &mut |offset, record| {
            visit(record, (1..=offset).contains(&log.end_offset_at_start))
        })
    }

    /// Queues one atomic batch and returns the offset of its last record, without waiting for the disk. The
    /// batch is committed when a listener gets it. If the leadership ends first, it may be lost.
    pub fn append(&self, epoch: i32, records: Vec<VersionedRecord>) -> Result<i64, RaftError> {
        let mut appends = self.shared.appends.lock();
        let was_empty = appends.is_empty();
        let last_offset = appends.push_data(epoch, self.shared.clock.now_ms(), &records)?;
        drop(appends);
        // If batches were waiting already, the raft thread has been woken for them.
        if was_empty {
            self.try_send(RaftCommand::Wake);
        }
        Ok(last_offset)
    }

    /// Turns a static quorum into a dynamic one. The upgrade is committed when a later append is.
    pub fn upgrade_kraft_version(
        &self,
        epoch: i32,
        version: i16,
        validate_only: bool,
    ) -> Result<(), ApiError> {
        let status = self.shared.status.lock().clone();
        // The upgrade writes the voters as they have described themselves. Only the leader knows that.
        let voters = match status.reported_voters {
            Some(voters) if status.leader.epoch == epoch => voters,
            _ => return Err(ErrorCode::NotController.into()),
        };
        let current = status.quorum.last_kraft_version();
        if version == current {
            return Ok(());
        }
        check_upgrade(current, version, &voters)?;
        let mut appends = self.shared.appends.lock();
        // `status` does not show an upgrade that is still queued. `has_upgraded` prevents a second one.
        if !validate_only && !appends.has_upgraded {
            let records = [
                ControlRecord::KRaftVersion(version),
                ControlRecord::KRaftVoters(VoterSet::clone(&voters)),
            ];
            appends
                .push_control(epoch, self.shared.clock.now_ms(), &records)
                .map_err(|_| ErrorCode::NotController)?;
            appends.has_upgraded = true;
            self.try_send(RaftCommand::Wake);
        }
        Ok(())
    }

    pub fn active_controller(&self) -> watch::Receiver<Option<ControllerNode>> {
        self.shared.active_controller.subscribe()
    }

    pub fn leader_and_epoch(&self) -> LeaderAndEpoch {
        self.shared.status.lock().leader
    }

    pub fn quorum_contact(&self) -> QuorumContact {
        self.shared.status.lock().contact
    }

    /// While this node has no contact with an active controller: since when, on the monotonic clock.
    pub fn contact_lost_ms(&self) -> Option<MonotonicMs> {
        self.shared.status.lock().contact_lost_ms
    }

    /// While this node leads the quorum: since when, on the monotonic clock.
    pub fn elected_ms(&self) -> Option<MonotonicMs> {
        self.shared.status.lock().elected_ms
    }

    /// Counts the turns of the raft thread in which this node had all that is committed. The count stands
    /// still if the node is cut off, stores nothing, or hangs on its disk.
    pub fn caught_up_turns(&self) -> u64 {
        self.shared.status.lock().caught_up_turns
    }

    /// True if the disk is so full that this node stores no metadata.
    pub fn lacks_room(&self) -> bool {
        self.shared.log.lacks_room()
    }

    /// While the log lives on the reserve, it is shortened at each snapshot. Its last two stretches between
    /// snapshots stay, and must leave most of the reserve to the snapshots and to a burst of changes.
    pub fn bytes_between_snapshots_max(&self) -> Option<usize> {
        let left = self.shared.log.room_while_short(self.is_voter())?;
        let bytes = if self.lacks_room() { 1 } else { left / 8 };
        usize::try_from(bytes.max(1)).ok()
    }

    /// Whether this node has ever seen a quorum. Any epoch above 0 proves that. Records and voters that have
    /// arrived since the start need no check: they come from a leader, so the epoch has risen before them.
    pub fn past(&self) -> QuorumPast {
        match self.leader_and_epoch().epoch {
            0 => *self.shared.past.lock(),
            _ => QuorumPast::Member,
        }
    }

    /// The leader as the responses to raft's requests name it.
    pub fn current_leader(&self) -> CurrentLeader {
        self.shared.status.lock().named_leader.clone()
    }

    /// Returns `None` from the start until a leader has committed a record of its epoch.
    pub fn high_watermark(&self) -> Option<i64> {
        self.shared.status.lock().high_watermark
    }

    /// On the leader this includes the batches that are accepted but not yet written, because the controller
    /// derives broker epochs from it.
    pub fn log_end_offset(&self) -> i64 {
        let next_offset = self.shared.appends.lock().next_offset;
        next_offset.unwrap_or_else(|| self.shared.log.end_offset().offset)
    }

    /// The snapshot that this node is downloading, and how many of its bytes have arrived.
    pub fn snapshot_download(&self) -> Option<(OffsetAndEpoch, i64)> {
        self.shared.status.lock().download
    }

    pub fn write_metrics(&self, page: &mut Page) {
        let status = self.shared.status.lock().clone();
        let timings = self
            .shared
            .timings
            .lock()
            .gauges(self.shared.clock.monotonic_ms());
        let log_end = self.shared.log.end_offset();
        status.write_metrics(("raft-metrics", "state"), log_end, &timings, page);
        // The same metrics are written again under the names that many dashboards use. That is left out if
        // the page is not kavka's own, but made for the rules of a JMX agent.
        if page.is_own() {
            status.write_metrics(("raftmetrics", "current_state"), log_end, &timings, page);
        }
        for (name, total) in self.shared.traffic.totals() {
            page.value(("kafka.server", "raft-channel-metrics", name), total);
        }
    }

    pub fn kraft_version(&self) -> i16 {
        self.quorum().last_kraft_version()
    }

    /// False for a controller with a new disk, until its directory id is among the voters.
    pub fn is_voter(&self) -> bool {
        self.shared.status.lock().is_voter
    }

    /// The latest voters, committed or not.
    pub fn voters(&self) -> VoterSet {
        self.quorum().last_voters().clone()
    }

    fn quorum(&self) -> Arc<QuorumHistory> {
        Arc::clone(&self.shared.status.lock().quorum)
    }

    pub fn latest_snapshot_id(&self) -> Option<OffsetAndEpoch> {
        self.shared
            .log
            .latest_snapshot_id()
            .filter(|id| *id != BOOTSTRAP_SNAPSHOT_ID)
    }

    /// The listener first gets the latest snapshot and every committed batch after it.
    pub fn register(&self, listener: Box<dyn RaftListener>) {
        let sent = self.shared.commands.send(RaftCommand::Register(listener));
        if let Err(SendError(RaftCommand::Register(mut listener))) = sent {
            let ended = self.shared.appends.lock().ended.clone();
            listener.handle_fatal_error(&ended.unwrap_or(RaftError::ShutDown));
        }
    }

    /// Writes a snapshot on the calling thread. Returns false if it exists already or lies below the log
    /// start.
    pub fn create_snapshot(
        &self,
        id: OffsetAndEpoch,
        last_contained_log_timestamp: i64,
        records: &mut dyn Iterator<Item = VersionedRecord>,
    ) -> Result<bool, RaftError> {
        let log = &self.shared.log;
        if !log.validate_new_snapshot(id, self.high_watermark())? {
            return Ok(false);
        }
        let quorum = self.quorum();
        let last_offset = id.offset - 1;
        let now_ms = || self.shared.clock.now_ms();
        let mut writer = log.with_reserve(|| {
            SnapshotWriter::create(
                Arc::clone(log.disk()),
                log.dir(),
                id,
                last_contained_log_timestamp,
                quorum.kraft_version_at(last_offset),
                quorum.voters_at(last_offset),
                now_ms(),
            )
        })?;
        writer.use_reserve_of(log);
        let mut list = Vec::with_capacity(RECORDS_PER_BATCH);
        loop {
            list.clear();
            list.extend(records.take(RECORDS_PER_BATCH));
            if list.is_empty() {
                break;
            }
            writer.append(&list, now_ms())?;
        }
        writer.freeze(now_ms())?;
        log.note_snapshot(id)?;
        Ok(true)
    }

    /// Replaces `RaftConfig::auto_join`.
    pub fn set_auto_join(&self, joins: bool) {
        self.shared.joins.store(joins, Ordering::Relaxed);
        self.try_send(RaftCommand::Wake);
    }

    /// Gives up the leadership of `epoch` (nothing happens if it is over already).
    pub fn resign(&self, epoch: i32) {
        let _ = self.shared.commands.send(RaftCommand::Resign { epoch });
    }

    /// Stops the raft thread and waits for it. A sole voter first commits the accepted batches, and a leader
    /// with other voters resigns.
    pub fn shutdown(&self) {
        let _ = self.shared.commands.send(RaftCommand::Shutdown);
        if let Some(handle) = self.thread.handle.lock().take() {
            handle.join();
        }
    }

    /// Like [`Self::shutdown`], but tasks can run on this thread meanwhile.
    pub async fn stop(&self) {
        let _ = self.shared.commands.send(RaftCommand::Shutdown);
        let handle = self.thread.handle.lock().take();
        if let Some(handle) = handle {
            handle.ended().await;
        }
    }

    /// Answers a request of another node or a tool.
    pub async fn handle(&self, request: RaftRequest) -> RaftResponse {
        self.submit(request)
            .await
            .unwrap_or(RaftResponse::Failed(ErrorCode::BrokerNotAvailable))
    }

    /// The receiver fails if raft has stopped, or if its queue is full because the disk stalls.
    pub fn submit(&self, request: RaftRequest) -> oneshot::Receiver<RaftResponse> {
        let (sender, receiver) = oneshot::channel();
        self.try_send(RaftCommand::Request(request, sender));
        receiver
    }

    /// Reports the outcome of a request that the driver has sent. It is for callers that run the driver
    /// themselves with [`RaftDriver::turn`], without the raft thread.
    pub fn answered(&self, id: RequestId, result: SendResult) {
        self.try_send(RaftCommand::Answered(id, result));
    }

    /// Drops the command if the queue is full or raft has stopped.
    fn try_send(&self, command: RaftCommand) {
        let _ = self.shared.commands.try_send(command);
    }
}

fn check_upgrade(current: i16, version: i16, voters: &VoterSet) -> Result<(), ApiError> {
    let invalid = |reason: String| {
        Err(ApiError::new(
            ErrorCode::InvalidUpdateVersion,
            format!("Invalid upgrade of kraft.version {reason}"),
        ))
    };
    if version < current {
        return invalid(format!(
            "from version {current} to {version} because the new version is a downgrade"
        ));
    }
    let are_all_ready = voters
        .nodes()
        .all(|voter| voter.supports(version) && voter.key.directory_id.is_some());
    if !are_all_ready {
        return invalid(format!(
            "to KRAFT_VERSION_{version} because not all of the voters support it"
        ));
    }
    Ok(())
}

impl std::fmt::Debug for RaftClient {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter
            .debug_struct("RaftClient")
            .field("node_id", &self.shared.node_id)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
#[path = "client_test.rs"]
mod client_test;
