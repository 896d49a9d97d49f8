//! Applies raft's commits on a thread of its own, publishes the images, and starts snapshots.
//!
//! An image goes to the cache first, then to each publisher in the order of installation. Only then does
//! [`MetadataLoader::published_offset`] advance. Nothing is published until the loader has caught up with the
//! high watermark for the first time and the image has content.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;

use super::batch_loader::{BatchLoader, LoadFault, Publication};
use super::cache::MetadataCache;
use super::delta::MetadataDelta;
use super::image::{MetadataImage, MetadataProvenance};
use super::image_records::image_to_records;
use super::partition::NO_LEADER;
use super::publisher::MetadataPublisher;
use kavka_io::clock::{Clock, MonotonicMs};
use kavka_io::threads::{self, Thread, Worker};
use kavka_protocol::records::VersionedRecord;
use kavka_raft::{
    CommittedBatch, LeaderAndEpoch, OffsetAndEpoch, RaftClient, RaftError, RaftListener, SnapshotContents,
};
use kavka_telemetry::{debug, error, info};

/// Raft never fills the queue, because it watches [`RaftListener::backlog`].
const QUEUE_LENGTH: usize = 1024;
/// The high watermark can become known without a commit, so it is polled until the loader has caught up.
const CATCH_UP_POLL_MS: i64 = 10;
/// A log that has run out of room commits nothing more, and only a snapshot lets it go on.
const SNAPSHOT_POLL: Duration = Duration::from_secs(1);
/// The published offset before the first publication.
const NOTHING_PUBLISHED: i64 = -1;

/// The part of raft that the loader uses.
pub trait LoaderLog: Send + Sync + 'static {
    fn high_watermark(&self) -> Option<i64>;
    /// On a full disk, snapshots must come after this many bytes, because they let the log be shortened.
    fn bytes_between_snapshots_max(&self) -> Option<usize> {
        None
    }
    /// Returns false, and writes nothing, if this snapshot exists already or is too old.
    fn create_snapshot(
        &self,
        id: OffsetAndEpoch,
        last_contained_log_timestamp: i64,
        records: &mut dyn Iterator<Item = VersionedRecord>,
    ) -> Result<bool, RaftError>;
}

impl LoaderLog for RaftClient {
    fn high_watermark(&self) -> Option<i64> {
        RaftClient::high_watermark(self)
    }

    fn bytes_between_snapshots_max(&self) -> Option<usize> {
        RaftClient::bytes_between_snapshots_max(self)
    }

    fn create_snapshot(
        &self,
        id: OffsetAndEpoch,
        last_contained_log_timestamp: i64,
        records: &mut dyn Iterator<Item = VersionedRecord>,
    ) -> Result<bool, RaftError> {
        RaftClient::create_snapshot(self, id, last_contained_log_timestamp, records)
    }
}

pub struct MetadataLoaderConfig {
    /// `metadata.log.max.record.bytes.between.snapshots`
    pub max_bytes_between_snapshots: usize,
    /// `metadata.log.max.snapshot.interval.ms`; 0 for never.
    pub max_snapshot_interval_ms: i64,
    /// On a controller, a record that cannot be applied stops the node. A broker that has caught up only logs
    /// the error and stops making snapshots.
    pub faults_are_fatal: bool,
    /// This is called at most once, with the reason, and must stop the node.
    pub on_fatal: Box<dyn Fn(&str) + Send>,
}

pub(crate) enum LoaderEvent {
    Commit(Vec<CommittedBatch>),
    Snapshot(SnapshotContents),
    LeaderChange(LeaderAndEpoch),
    Install(Vec<Arc<dyn MetadataPublisher>>),
    Fatal(String),
    /// No other event has come in time. The loader only checks whether it has caught up or a snapshot is due.
    Tick,
    Shutdown,
}

/// A handle to the loader's thread.
#[derive(Clone)]
pub struct MetadataLoader {
    events: LoaderQueue,
    published: watch::Receiver<i64>,
    cache: MetadataCache,
    thread: Arc<Mutex<Option<Thread>>>,
}

/// The sending end of the loader's queue.
#[derive(Clone)]
struct LoaderQueue {
    sender: SyncSender<LoaderEvent>,
    length: Arc<AtomicUsize>,
}

impl LoaderQueue {
    fn send(&self, event: LoaderEvent) {
        self.length.fetch_add(1, Ordering::Relaxed);
        // An error means that the loader has ended, and with it the node.
        let _ = self.sender.send(event);
    }
}

impl MetadataLoader {
    /// Starts the thread. The caller then registers [`Self::listener`] with raft.
    pub fn start(
        config: MetadataLoaderConfig,
        raft: Arc<dyn LoaderLog>,
        clock: Arc<dyn Clock>,
        cache: MetadataCache,
    ) -> std::io::Result<Self> {
        let (sender, queue) = sync_channel(QUEUE_LENGTH);
        let length = Arc::new(AtomicUsize::new(0));
        let events = LoaderQueue {
            sender,
            length: length.clone(),
        };
        let worker = LoaderWorker::new(config, raft, clock, cache.clone());
        let published = worker.published_offset();
        let body = LoaderThread {
            worker,
            queue,
            length,
            arrived: None,
            snapshot: None,
        };
        let thread = threads::spawn_worker("metadata-loader", body)?;
        Ok(Self {
            events,
            published,
            cache,
            thread: Arc::new(Mutex::new(Some(thread))),
        })
    }

    pub fn listener(&self) -> Box<dyn RaftListener> {
        Box::new(self.events.clone())
    }

    /// Once the loader has caught up, each new publisher gets the whole image as its first delta.
    pub fn install_publishers(&self, publishers: Vec<Arc<dyn MetadataPublisher>>) {
        self.events.send(LoaderEvent::Install(publishers));
    }

    /// The last offset that every publisher has seen, or -1. Heartbeats report it to the controller.
    pub fn published_offset(&self) -> watch::Receiver<i64> {
        self.published.clone()
    }

    pub fn cache(&self) -> &MetadataCache {
        &self.cache
    }

    /// Stops the thread once it has handled the queued events.
    pub fn shutdown(&self) {
        self.events.send(LoaderEvent::Shutdown);
    }

    /// Waits for the thread after [`Self::shutdown`]. No publisher is called afterwards.
    pub fn wait_until_ended(&self) {
        let thread = self.thread.lock().take();
        if let Some(thread) = thread {
            // A panic has already been reported as a fatal error.
            thread.join();
        }
    }
}

impl RaftListener for LoaderQueue {
    fn backlog(&self) -> usize {
        self.length.load(Ordering::Relaxed)
    }

    fn handle_commit(&mut self, batches: Vec<CommittedBatch>) {
        self.send(LoaderEvent::Commit(batches));
    }

    fn handle_load_snapshot(&mut self, snapshot: SnapshotContents) {
        self.send(LoaderEvent::Snapshot(snapshot));
    }

    fn handle_leader_change(&mut self, leader: LeaderAndEpoch) {
        self.send(LoaderEvent::LeaderChange(leader));
    }

    fn handle_fatal_error(&mut self, error: &RaftError) {
        self.send(LoaderEvent::Fatal(error.to_string()));
    }
}

/// The body of the loader's thread, which calls `turn` and `wait` alternately until `turn` returns `None`.
struct LoaderThread {
    worker: LoaderWorker,
    queue: Receiver<LoaderEvent>,
    length: Arc<AtomicUsize>,
    /// The event that the last `wait` has received, for the next `turn`.
    arrived: Option<LoaderEvent>,
    /// The thread that writes a snapshot, or wrote the last one.
    snapshot: Option<Thread>,
}

impl LoaderThread {
    /// Handles the event, starts a snapshot if one is due, and returns the longest wait for the next event.
    fn handle(&mut self, event: LoaderEvent) -> Duration {
        let deadline_ms = self.worker.turn(event);
        self.start_snapshot_if_due();
        let Some(deadline_ms) = deadline_ms else {
            return SNAPSHOT_POLL;
        };
        let left_ms = deadline_ms - self.worker.clock.monotonic_ms();
        Duration::from_millis(left_ms.max(0).unsigned_abs())
    }

    fn start_snapshot_if_due(&mut self) {
        let is_writing = self.snapshot.as_ref().is_some_and(|thread| !thread.is_finished());
        if is_writing {
            return;
        }
        if let Some(write) = self.worker.take_due_snapshot() {
            self.snapshot = threads::spawn("metadata-snapshot", write)
                .inspect_err(|error| error!("metadata: cannot start a snapshot: {error}"))
                .ok();
        }
    }
}

impl Worker for LoaderThread {
    fn turn(&mut self) -> Option<Duration> {
        let event = self.arrived.take().unwrap_or(LoaderEvent::Tick);
        if matches!(event, LoaderEvent::Shutdown) {
            return None;
        }
        // A publisher's panic must not leave a node that serves an old image for ever.
        match std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| self.handle(event))) {
            Ok(longest_wait) => Some(longest_wait),
            Err(_) => {
                self.worker.fail("the metadata loader panicked");
                None
            }
        }
    }

    fn wait(&mut self, timeout: Duration) -> bool {
        self.arrived = match self.queue.recv_timeout(timeout) {
            Ok(event) => {
                self.length.fetch_sub(1, Ordering::Relaxed);
                Some(event)
            }
            Err(RecvTimeoutError::Disconnected) => Some(LoaderEvent::Shutdown),
            Err(RecvTimeoutError::Timeout) => None,
        };
        self.arrived.is_some()
    }
}

/// The loader without its thread.
pub(crate) struct LoaderWorker {
    config: MetadataLoaderConfig,
    raft: Arc<dyn LoaderLog>,
    clock: Arc<dyn Clock>,
    cache: MetadataCache,
    published: watch::Sender<i64>,
    /// Replays the committed batches, and holds the newest image.
    batches: BatchLoader,
    catching_up: bool,
    leader: LeaderAndEpoch,
    /// The publishers that have not had their first delta yet.
    waiting: Vec<Arc<dyn MetadataPublisher>>,
    publishers: Vec<Arc<dyn MetadataPublisher>>,
    bytes_since_snapshot: usize,
    last_snapshot_ms: MonotonicMs,
    snapshots_off: bool,
    has_failed: bool,
}

impl LoaderWorker {
    pub fn new(
        config: MetadataLoaderConfig,
        raft: Arc<dyn LoaderLog>,
        clock: Arc<dyn Clock>,
        cache: MetadataCache,
    ) -> Self {
        Self {
            last_snapshot_ms: clock.monotonic_ms(),
            config,
            raft,
            clock,
            cache,
            published: watch::Sender::new(NOTHING_PUBLISHED),
            batches: BatchLoader::new(Arc::default()),
            catching_up: true,
            leader: LeaderAndEpoch::UNKNOWN,
            waiting: Vec::new(),
            publishers: Vec::new(),
            bytes_since_snapshot: 0,
            snapshots_off: false,
            has_failed: false,
        }
    }

    pub fn published_offset(&self) -> watch::Receiver<i64> {
        self.published.subscribe()
    }

    /// Handles one event and returns the monotonic time at which a [`LoaderEvent::Tick`] is due.
    /// Returns `None` if no tick is needed.
    pub fn turn(&mut self, event: LoaderEvent) -> Option<MonotonicMs> {
        match event {
            LoaderEvent::Commit(batches) => self.load_commit(&batches),
            LoaderEvent::Snapshot(snapshot) => self.load_snapshot(snapshot),
            LoaderEvent::LeaderChange(leader) => self.change_leader(leader),
            LoaderEvent::Install(publishers) => self.waiting.extend(publishers),
            LoaderEvent::Fatal(reason) => self.fail(&reason),
            LoaderEvent::Tick | LoaderEvent::Shutdown => {}
        }
        self.initialize_publishers();
        let awaits_high_watermark = self.catching_up && !self.batches.image().is_empty();
        awaits_high_watermark.then(|| self.clock.monotonic_ms() + CATCH_UP_POLL_MS)
    }

    /// Stops the node.
    fn fail(&mut self, reason: &str) {
        self.snapshots_off = true;
        if !self.has_failed {
            self.has_failed = true;
            error!("metadata: {reason}");
            (self.config.on_fatal)(reason);
        }
    }

    /// Handles a record that cannot be applied. Only a broker that has caught up lives on.
    fn on_bad_record(&mut self, reason: &str) {
        if self.config.faults_are_fatal || self.catching_up {
            self.fail(reason);
        } else {
            self.snapshots_off = true;
            error!("metadata: {reason}; no snapshots are made any more");
        }
    }

    /// Ends the catching up for good, once the image has content and has reached the high watermark.
    fn update_catching_up(&mut self) {
        if !self.catching_up {
            return;
        }
        let Some(high_watermark) = self.raft.high_watermark() else {
            return;
        };
        let last_committed_offset = high_watermark - 1;
        let offset = self.batches.image().offset();
        if offset >= last_committed_offset && self.batches.has_seen_record() {
            debug!(offset, high_watermark, "metadata: caught up with the quorum");
            self.catching_up = false;
        }
    }

    fn load_commit(&mut self, batches: &[CommittedBatch]) {
        // The image lacks what could not be loaded, and the node takes a moment to end.
        if self.has_failed {
            return;
        }
        let mut ready = Vec::new();
        let mut faults = Vec::new();
        for batch in batches {
            self.batches.load_batch(batch, &mut ready, &mut faults);
        }
        ready.extend(self.batches.flush());
        for LoadFault { offset, error } in faults {
            self.on_bad_record(&format!(
                "the record at offset {offset} cannot be applied: {error}"
            ));
        }
        for publication in ready {
            // The images on the way to the high watermark are out of date, so nobody may see them. If this
            // commit reaches the high watermark, `initialize_publishers` publishes the newest image later.
            if !self.catching_up {
                self.publish(&publication);
            }
            self.bytes_since_snapshot += publication.size_in_bytes;
        }
    }

    fn load_snapshot(&mut self, snapshot: SnapshotContents) {
        let id = snapshot.snapshot_id;
        let provenance = MetadataProvenance::of_snapshot(&snapshot);
        let mut delta = MetadataDelta::for_snapshot(self.batches.image().clone());
        // Without publishers nobody reads this delta, so it need not list the changed partitions.
        if self.publishers.is_empty() {
            delta = delta.without_partition_changes();
        }
        for batch in snapshot {
            let batch = match batch {
                Ok(batch) => batch,
                Err(error) => return self.fail(&format!("snapshot {id} cannot be read: {error}")),
            };
            for record in &batch.records {
                if let Err(error) = delta.replay(record) {
                    self.on_bad_record(&format!("a record of snapshot {id} cannot be applied: {error}"));
                }
            }
        }
        delta.finish_snapshot();
        let image = Arc::new(delta.apply(provenance));
        self.batches.reset(image.clone());
        self.bytes_since_snapshot = 0;
        self.last_snapshot_ms = self.clock.monotonic_ms();
        self.publish(&Publication {
            delta,
            image,
            size_in_bytes: 0,
        });
    }

    fn publish(&mut self, publication: &Publication) {
        self.update_catching_up();
        if self.catching_up {
            return;
        }
        self.cache.store(publication.image.clone());
        for publisher in &self.publishers {
            publisher.on_metadata_update(&publication.delta, &publication.image);
        }
        // While new publishers wait, the offset advances only in `initialize_publishers`, when they have the
        // image.
        if self.waiting.is_empty() {
            self.published.send_replace(publication.image.offset());
        }
    }

    /// Once the loader has caught up, gives the newest image to the publishers that wait for their first,
    /// and then raises the published offset to that image. This runs after every event.
    fn initialize_publishers(&mut self) {
        self.update_catching_up();
        if self.catching_up {
            return;
        }
        let image = self.batches.image().clone();
        // No image has gone to the cache during the catching up, so the first publication stores one.
        if *self.published.borrow() <= NOTHING_PUBLISHED {
            self.cache.store(image.clone());
        }
        if !self.waiting.is_empty() {
            self.publish_first_delta(&image);
        }
        let newest = image.offset();
        self.published.send_if_modified(|offset| {
            let grows = *offset < newest;
            *offset = (*offset).max(newest);
            grows
        });
    }

    /// Gives the whole image to each waiting publisher, which then joins the others.
    fn publish_first_delta(&mut self, image: &Arc<MetadataImage>) {
        let delta = MetadataDelta::from_nothing_to(image);
        for publisher in std::mem::take(&mut self.waiting) {
            debug!(
                publisher = publisher.name(),
                offset = image.offset(),
                "metadata: first publication"
            );
            publisher.on_metadata_update(&delta, image);
            publisher.on_controller_change(self.leader.leader_id.unwrap_or(NO_LEADER), self.leader.epoch);
            self.publishers.push(publisher);
        }
    }

    fn change_leader(&mut self, leader: LeaderAndEpoch) {
        self.leader = leader;
        for publisher in &self.publishers {
            publisher.on_controller_change(leader.leader_id.unwrap_or(NO_LEADER), leader.epoch);
        }
    }

    /// If a snapshot is due, returns the work that writes it. The caller runs one at a time.
    pub fn take_due_snapshot(&mut self) -> Option<impl FnOnce() + Send + use<>> {
        let now_ms = self.clock.monotonic_ms();
        if self.snapshots_off || !self.is_snapshot_due(now_ms) {
            return None;
        }
        let image = self.batches.image();
        // A snapshot must end where a batch ends.
        if !image.provenance.is_offset_batch_aligned || image.is_empty() {
            return None;
        }
        self.bytes_since_snapshot = 0;
        self.last_snapshot_ms = now_ms;
        let (raft, image) = (self.raft.clone(), image.clone());
        Some(move || write_snapshot(&*raft, &image))
    }

    /// A snapshot is due after enough bytes, or after the interval if there was any record at all.
    fn is_snapshot_due(&self, now_ms: MonotonicMs) -> bool {
        let interval_ms = self.config.max_snapshot_interval_ms;
        let is_interval_over = interval_ms > 0 && now_ms - self.last_snapshot_ms >= interval_ms;
        let bytes_max = self.raft.bytes_between_snapshots_max().unwrap_or(usize::MAX);
        let has_enough_bytes =
            self.bytes_since_snapshot >= bytes_max.min(self.config.max_bytes_between_snapshots);
        has_enough_bytes || (is_interval_over && self.bytes_since_snapshot > 0)
    }
}

fn write_snapshot(raft: &dyn LoaderLog, image: &MetadataImage) {
    let provenance = image.provenance;
    let end_offset = provenance.last_contained_offset + 1;
    let id = OffsetAndEpoch::new(end_offset, provenance.last_contained_epoch);
    let mut records = image_to_records(image);
    match raft.create_snapshot(id, provenance.last_contained_log_time_ms, &mut records) {
        Ok(true) => info!("metadata: wrote snapshot {id}"),
        Ok(false) => debug!("metadata: snapshot {id} is there already or too old"),
        Err(error) => error!("metadata: snapshot {id} failed: {error}"),
    }
}

#[cfg(test)]
#[path = "loader_test.rs"]
mod loader_test;
