//! A node's log directories and the logs in them (Kafka's LogManager).
//!
//! This file locks the directories, and creates, finds and deletes logs. A directory with an I/O error is
//! offline until the next start, and the others go on.
//!
//! A partition's *current log* is the one that is served. During a move it also has a *future log*, the copy
//! in another directory. A *replacement* is a log that is fetched anew beside the current one. A *stray* is a
//! log that does not belong on this node, although the metadata does not prove that it was deleted or moved.
//! It may be the last copy, so it is kept unserved in a `-stray` folder until its topic is deleted.
//!
//! Invariants: a partition has one current log, and that log is in `logs` only when it is fully loaded. The
//! manager's locks are taken in the order `loading`, `changes`, and before any lock of a log.

pub(super) mod background;
mod checkpoints;
mod deleted_topics;
pub(super) mod description;
mod loading;
pub(super) mod metrics;
pub(super) mod moves;
mod replacement;
pub(super) mod scrub;
mod seal;
mod shutdown;
mod space_trend;
pub(super) mod strays;
mod troubles;
mod trust;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::{fmt, io};

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use uuid::Uuid;

use self::checkpoints::{Departures, WrittenCheckpoints, new_checkpointer};
use self::moves::IsAssigned;
use self::seal::Seal;
use self::troubles::DirCondition;
use super::checkpoint::CLEAN_SHUTDOWN;
use super::cleaner::Cleaner;
use super::dirs::LogDir;
use super::dirs::context::LogContext;
use super::{LogError, UnifiedLog, checkpoint};
use kavka_collections::shared_map::SharedMap;
use kavka_concepts::TopicPartition;
use kavka_config::LogConfig;
use kavka_io::clock::{Clock, MonotonicMs};
use kavka_io::disk::{Disk, DiskLock, is_no_space};
use kavka_io::recent_syncs::RecentSyncs;
use kavka_io::threads::{Thread, map_in_parallel};
use kavka_telemetry::info;

/// Is called once when a log directory goes offline, on the thread that met the error. It must not block.
pub type LogDirFailureListener = Arc<dyn Fn(&Path, &LogError) + Send + Sync>;

pub(super) const LOCK_FILE: &str = ".lock";

/// In place of the previous broker epoch, this says that the last shutdown does not count as clean.
const NO_BROKER_EPOCH: i64 = -1;

#[derive(Clone)]
pub struct LogManagerConfig {
    pub log_dirs: Vec<PathBuf>,
    /// These of `log_dirs` are not opened, because their identity could not be read.
    pub offline_dirs: Vec<PathBuf>,
    /// `num.recovery.threads.per.data.dir`
    pub recovery_threads_per_data_dir: usize,
    pub producer_id_expiration_ms: i32,
    /// How many files the logs may keep open.
    pub max_open_files: usize,
    /// `kavka.metadata.log.reserve.bytes`. With `None`, each reserve scales with its disk.
    pub reserve_bytes: Option<u64>,
    pub on_log_dir_failure: LogDirFailureListener,
}

impl LogManagerConfig {
    /// Kafka's defaults for these directories.
    pub fn new(log_dirs: Vec<PathBuf>) -> Self {
        Self {
            log_dirs,
            offline_dirs: Vec::new(),
            recovery_threads_per_data_dir: 2,
            producer_id_expiration_ms: 86_400_000,
            max_open_files: 8_000,
            reserve_bytes: Some(0),
            on_log_dir_failure: Arc::new(|_, _| {}),
        }
    }
}

impl fmt::Debug for LogManagerConfig {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("LogManagerConfig")
            .field("log_dirs", &self.log_dirs)
            .finish_non_exhaustive()
    }
}

/// A log directory with its lock and the state of its checkpoints.
#[derive(Debug)]
pub(super) struct ManagedDir {
    pub(super) dir: Arc<LogDir>,
    /// The lock on `LOCK_FILE`, which keeps other processes out. It is `None` after the shutdown.
    lock: Mutex<Option<Box<dyn DiskLock>>>,
    had_clean_shutdown: bool,
    /// The broker's epoch at the last shutdown, if that was clean.
    previous_broker_epoch: i64,
    /// True once [`LogManager::load_logs`] has published the directory's logs.
    loaded: AtomicBool,
    /// A write in the directory hangs.
    is_stalled: AtomicBool,
    /// The number of the manager's `logs` that are in this directory.
    log_count: AtomicUsize,
    /// The logs that were deleted or moved away, and that the checkpoints may still name.
    departures: Mutex<Departures>,
    /// The offsets to which logs are about to be truncated.
    expected_truncations: Mutex<checkpoint::PartitionOffsets>,
    /// Held while a checkpoint is collected and written, so that the last writer has the newest offsets.
    checkpointing: Mutex<WrittenCheckpoints>,
    /// The directory's space, and since when it is full or offline. This lock is never held during file work.
    condition: Mutex<DirCondition>,
    /// What this process has written here of the manager's `deleted_topics`.
    stored_deleted_topics: Mutex<deleted_topics::DeletionTimes>,
    /// The segments in `.kavka_damage`. It is `None` until the scrub has read them again after the start.
    stored_damage: Mutex<Option<Vec<crate::dirs::scrub_place::ScrubPlace>>>,
}

pub(super) type Logs = SharedMap<TopicPartition, Arc<UnifiedLog>>;

/// All logs of a node. It opens the metadata log too, but raft owns that one.
#[derive(Debug)]
pub struct LogManager {
    config: LogManagerConfig,
    recovery_threads: AtomicUsize,
    pub(super) context: Arc<LogContext>,
    pub(super) dirs: Vec<Arc<ManagedDir>>,
    /// The metadata log's directory, if it is not in `log.dirs`.
    metadata_dir: Mutex<Option<Arc<ManagedDir>>>,
    /// It is here from the opening of the metadata log until the other logs are loaded.
    seal: Mutex<Option<Seal>>,
    pub(super) logs: Arc<ArcSwap<Logs>>,
    /// The targets of moves between log directories. They are not served.
    pub(super) future_logs: ArcSwap<Logs>,
    /// The directories that AlterReplicaLogDirs has chosen for partitions that do not exist here yet.
    preferred_dirs: Mutex<HashMap<TopicPartition, PathBuf>>,
    /// These of `log.dirs` get no new logs (KIP-1066).
    cordoned_dirs: Mutex<Vec<PathBuf>>,
    /// During loading, this decides between two logs of one partition.
    is_assigned: Mutex<Option<IsAssigned>>,
    /// During loading, the partitions of which a folder was not assigned here, and so was deleted or made a
    /// stray.
    dismissed: Mutex<BTreeSet<TopicPartition>>,
    /// During loading, the partitions that have no other replica.
    only_copies: Mutex<BTreeSet<TopicPartition>>,
    /// The `-stray` folders and their sizes.
    strays: Mutex<BTreeMap<PathBuf, u64>>,
    /// The folders of the logs whose removal is not proven. Deleting such a log makes it a stray instead.
    spared: Mutex<BTreeSet<PathBuf>>,
    /// Held while logs are created, deleted or moved.
    changes: Mutex<()>,
    /// Held while the logs are loaded, so that a shutdown can wait for that.
    loading: Mutex<()>,
    pub(super) is_stopping: AtomicBool,
    /// Records are missing, and the controller may still believe that the last shutdown was clean.
    has_unreported_loss: AtomicBool,
    /// The logs that the start has found missing or shorter than they were, with the monotonic time of that.
    shortened: Mutex<BTreeMap<TopicPartition, MonotonicMs>>,
    /// When each topic was deleted in which the cluster keeps its own state.
    deleted_topics: Mutex<deleted_topics::DeletionTimes>,
    background: Mutex<Vec<Thread>>,
    pub(super) cleaner: Arc<Cleaner>,
}

/// Creates the directory if it is missing, and locks it. Returns `None` if its lock is held already.
fn create_and_lock(disk: &dyn Disk, path: &Path) -> io::Result<Option<Box<dyn DiskLock>>> {
    if !disk.exists(path) {
        disk.create_dir_all(path)?;
        if let Some(parent) = path.parent().filter(|parent| !parent.as_os_str().is_empty()) {
            disk.sync_dir(parent)?;
        }
    }
    // This only checks that the directory can be read.
    disk.list(path)?;
    disk.try_lock(&path.join(LOCK_FILE))
}

impl ManagedDir {
    fn open(path: &Path, config: &LogManagerConfig, disk: &Arc<dyn Disk>) -> Result<Self, LogError> {
        let dir = LogDir::new(path, Arc::clone(disk), Arc::clone(&config.on_log_dir_failure));
        dir.open_reserve(config.reserve_bytes);
        let lock = match create_and_lock(&**disk, path) {
            Ok(Some(lock)) => lock,
            Ok(None) => {
                return Err(LogError::LockHeld {
                    path: path.join(LOCK_FILE),
                });
            }
            Err(error) => return Err(dir.fail(path, "opening", error)),
        };
        // This notes whether the machine has stayed up since the last run, so that unflushed records survive.
        let was_marked = dir.boot_marker.read();
        let text = dir.read_text(&path.join(CLEAN_SHUTDOWN))?;
        if was_marked && text.is_some() {
            dir.boot_marker.note_closed_whole();
        }
        Ok(Self {
            dir,
            lock: Mutex::new(Some(lock)),
            had_clean_shutdown: text.is_some(),
            previous_broker_epoch: text
                .as_deref()
                .map_or(NO_BROKER_EPOCH, checkpoint::parse_clean_shutdown),
            loaded: AtomicBool::new(false),
            is_stalled: AtomicBool::new(false),
            log_count: AtomicUsize::new(0),
            departures: Mutex::default(),
            expected_truncations: Mutex::default(),
            checkpointing: Mutex::default(),
            condition: Mutex::default(),
            stored_deleted_topics: Mutex::default(),
            stored_damage: Mutex::default(),
        })
    }

    pub fn path(&self) -> &Path {
        self.dir.path()
    }

    fn is_stalled(&self) -> bool {
        self.is_stalled.load(Ordering::Relaxed)
    }

    /// False if a new log could take no records here now.
    fn is_usable(&self) -> bool {
        self.dir.is_online() && !self.dir.is_full() && !self.is_stalled()
    }

    fn holds(&self, log: &UnifiedLog) -> bool {
        Arc::ptr_eq(log.log_dir(), &self.dir)
    }

    /// True if the partition's log among `logs` lies in this directory.
    fn has_log_of(&self, logs: &Logs, topic_partition: &TopicPartition) -> bool {
        logs.get(topic_partition).is_some_and(|log| self.holds(log))
    }
}

impl LogManager {
    /// Creates missing directories and locks them, but loads no logs. A directory that fails is offline. This
    /// fails if all of them do, or if another process has locked one.
    pub fn open(
        config: LogManagerConfig,
        disk: Arc<dyn Disk>,
        clock: Arc<dyn Clock>,
    ) -> Result<Self, LogError> {
        let mut dirs = Vec::new();
        let mut first_error = None;
        for path in config
            .log_dirs
            .iter()
            .filter(|path| !config.offline_dirs.contains(path))
        {
            match ManagedDir::open(path, &config, &disk) {
                Ok(dir) => dirs.push(Arc::new(dir)),
                Err(error @ LogError::LockHeld { .. }) => return Err(error),
                Err(error) => {
                    first_error.get_or_insert(error);
                }
            }
        }
        if dirs.is_empty() {
            return Err(first_error.unwrap_or(LogError::NoLogDirectory));
        }
        let logs = Arc::new(ArcSwap::<Logs>::default());
        let context = LogContext::new(disk, clock, &config, new_checkpointer(&logs, &dirs));
        Ok(Self {
            recovery_threads: AtomicUsize::new(config.recovery_threads_per_data_dir),
            config,
            context,
            dirs,
            metadata_dir: Mutex::new(None),
            seal: Mutex::new(None),
            logs,
            future_logs: ArcSwap::default(),
            preferred_dirs: Mutex::default(),
            cordoned_dirs: Mutex::default(),
            is_assigned: Mutex::default(),
            dismissed: Mutex::default(),
            only_copies: Mutex::default(),
            strays: Mutex::default(),
            spared: Mutex::default(),
            changes: Mutex::new(()),
            loading: Mutex::new(()),
            is_stopping: AtomicBool::new(false),
            has_unreported_loss: AtomicBool::new(false),
            shortened: Mutex::default(),
            deleted_topics: Mutex::default(),
            background: Mutex::default(),
            cleaner: Arc::default(),
        })
    }

    fn disk(&self) -> &dyn Disk {
        &*self.context.disk
    }

    /// The directories of `log.dirs` and that of the metadata log.
    fn all_dirs(&self) -> Vec<Arc<ManagedDir>> {
        let dirs = self.dirs.iter().cloned();
        dirs.chain(self.metadata_dir.lock().clone()).collect()
    }

    fn online_dirs(&self) -> impl Iterator<Item = &Arc<ManagedDir>> {
        self.dirs.iter().filter(|dir| dir.dir.is_online())
    }

    pub fn get(&self, topic_partition: &TopicPartition) -> Option<Arc<UnifiedLog>> {
        self.logs.load().get(topic_partition).cloned()
    }

    /// A new log goes to the directory that AlterReplicaLogDirs chose, or else to `log_dir` if that is given.
    /// If there is neither, or it is full or stalled, the log goes to the usable one with the fewest logs.
    pub fn get_or_create(
        &self,
        topic_partition: &TopicPartition,
        topic_id: Option<Uuid>,
        config: LogConfig,
        log_dir: Option<&Path>,
    ) -> Result<Arc<UnifiedLog>, LogError> {
        if let Some(log) = self.get(topic_partition) {
            return Ok(log);
        }
        let _changes = self.changes.lock();
        if let Some(log) = self.get(topic_partition) {
            return Ok(log);
        }
        let preferred = self.preferred_dirs.lock().remove(topic_partition);
        let preferred = preferred.filter(|dir| !self.is_cordoned(dir));
        let name = topic_partition.to_string();
        let create_in = |dir: &ManagedDir| {
            // This makes the deletion of an earlier log of this name durable, also in the checkpoints.
            self.prepare_for_new_log(dir, topic_partition)?;
            self.create_log(dir, &name, topic_partition.clone(), topic_id, config.clone())
        };
        let first = self.dir_for_new_log(preferred.as_deref().or(log_dir))?;
        let mut created = create_in(&first);
        // The attempt may be the first write to find its directory full, which is then no longer usable.
        for _ in 1..self.dirs.len() {
            if created.as_ref().is_err_and(LogError::is_no_space)
                && let Some(other) = self.next_usable_dir()
            {
                created = create_in(&other);
            }
        }
        let log = created?;
        // The log may share the settings of a leftover of an earlier topic that is still open.
        log.update_config(config);
        log.confirm_retention();
        self.set_current(topic_partition, Some(&log));
        Ok(log)
    }

    fn dir_for_new_log(&self, wanted: Option<&Path>) -> Result<Arc<ManagedDir>, LogError> {
        let Some(wanted) = wanted else {
            return self.next_dir().ok_or(LogError::NoLogDirectory);
        };
        let found = self.dirs.iter().find(|dir| dir.path() == wanted);
        let dir = found.ok_or(LogError::NoLogDirectory)?;
        // An offline directory may hold the partition's log, so no other one takes its place.
        dir.dir.check_online()?;
        if !dir.is_usable()
            && let Some(other) = self.next_usable_dir()
        {
            return Ok(other);
        }
        Ok(Arc::clone(dir))
    }

    /// Sets or removes a partition's current log, and returns the previous one. The caller holds `changes`.
    fn set_current(
        &self,
        partition: &TopicPartition,
        log: Option<&Arc<UnifiedLog>>,
    ) -> Option<Arc<UnifiedLog>> {
        let previous = set_log(&self.logs, partition, log);
        if let Some(log) = log {
            log.announce_flush_ms();
        }
        for dir in &self.dirs {
            if log.is_some_and(|log| dir.holds(log)) {
                dir.log_count.fetch_add(1, Ordering::Relaxed);
            }
            if previous.as_ref().is_some_and(|log| dir.holds(log)) {
                dir.log_count.fetch_sub(1, Ordering::Relaxed);
            }
        }
        previous
    }

    /// The online directory with the fewest logs that is not cordoned. On a tie, the first one in `log.dirs`
    /// wins. If all are cordoned the first takes the log, because the controller has assigned it already.
    /// A usable directory goes before a full one, and that before a stalled one, in which the creation hangs.
    fn next_dir(&self) -> Option<Arc<ManagedDir>> {
        let best = self.online_dirs().min_by_key(|dir| {
            let is_cordoned = self.is_cordoned(dir.path());
            let logs = (!is_cordoned).then(|| dir.log_count.load(Ordering::Relaxed));
            (is_cordoned, dir.is_stalled(), dir.dir.is_full(), logs)
        });
        best.cloned()
    }

    fn next_usable_dir(&self) -> Option<Arc<ManagedDir>> {
        self.next_dir().filter(|dir| dir.is_usable())
    }

    /// Names the directories in which a write hangs, so that new logs avoid them.
    pub fn set_stalled_log_dirs(&self, stalled: &BTreeSet<Arc<Path>>) {
        for dir in &self.dirs {
            dir.is_stalled
                .store(stalled.contains(dir.path()), Ordering::Relaxed);
        }
    }

    pub fn set_cordoned_log_dirs(&self, log_dirs: Vec<PathBuf>) {
        *self.cordoned_dirs.lock() = log_dirs;
    }

    /// `log_dir` is one of [`Self::log_dirs`].
    pub fn is_cordoned(&self, log_dir: &Path) -> bool {
        self.cordoned_dirs.lock().iter().any(|dir| dir == log_dir)
    }

    pub fn all_logs(&self) -> Vec<Arc<UnifiedLog>> {
        self.logs.load().values().cloned().collect()
    }

    /// Renames the folder to `-delete`, and removes it after `file.delete.delay.ms`. A log in an offline
    /// directory is only forgotten, and a later start finds it again.
    ///
    /// The rename is not synced, so a power loss may bring the log back. The caller ends a series of
    /// deletions with [`Self::finish_deletions`], which syncs all renames at once.
    pub fn async_delete(&self, topic_partition: &TopicPartition) -> Result<(), LogError> {
        let _changes = self.changes.lock();
        let current = self.set_current(topic_partition, None);
        let future = self.take_future(topic_partition);
        self.context.settings.forget(topic_partition);
        let mut result = Ok(());
        for log in [current, future].into_iter().flatten() {
            if !log.log_dir().is_online() {
                continue;
            }
            if let Ok(dir) = self.managed_dir(&log.parent_dir()) {
                dir.remember_departure(topic_partition);
            }
            let deleted = self.delete_unless_spared(&log);
            result = result.and(deleted);
        }
        // The cleaner forgets the partition only once its log is closed. Otherwise a cleaning that fails
        // meanwhile could mark it as uncleanable again.
        self.cleaner.manager.forget(topic_partition);
        result
    }

    fn random_id(&self) -> Uuid {
        Uuid::from_u64_pair(self.context.random(), self.context.random())
    }

    /// Durably renames a log's folder. The log stays usable.
    fn move_folder(&self, log: &UnifiedLog, name: &str) -> Result<PathBuf, LogError> {
        let Some(moved) = self.try_move_folder(log, name)? else {
            let error = io::ErrorKind::StorageFull.into();
            return Err(log.log_dir().fail(&log.dir(), "renaming", error));
        };
        log.log_dir().sync_if_dirty()?;
        Ok(moved)
    }

    /// The rename is not synced. Returns `None`, and changes nothing, if the disk is too full for the name.
    fn try_move_folder(&self, log: &UnifiedLog, name: &str) -> Result<Option<PathBuf>, LogError> {
        let from = log.dir();
        let to = log.parent_dir().join(name);
        match log.files().dir.rename(self.disk(), to.clone()) {
            Ok(()) => {}
            Err(error) if is_no_space(&error) => return Ok(None),
            Err(error) => return Err(log.log_dir().fail(&from, "renaming", error)),
        }
        log.log_dir().mark_dirty();
        info!(
            "{}: renamed its directory to {}",
            log.topic_partition(),
            to.display()
        );
        Ok(Some(to))
    }

    /// Gives the affected logs their topics' configurations again, after the node's defaults have changed.
    pub fn update_configs(
        &self,
        config_of: &dyn Fn(&str) -> LogConfig,
        is_affected: &dyn Fn(&UnifiedLog) -> bool,
    ) {
        let logs = self.all_and_future_logs();
        let mut by_topic: HashMap<&str, LogConfig> = HashMap::new();
        for (log, _is_future) in logs.iter().filter(|(log, _)| is_affected(log)) {
            let topic = &*log.topic_partition().topic;
            let config = by_topic.entry(topic).or_insert_with(|| config_of(topic));
            log.update_config(config.clone());
        }
    }

    /// The new value applies from the next check of the producers on.
    pub fn set_producer_id_expiration_ms(&self, producer_id_expiration_ms: i32) {
        self.context
            .producer_id_expiration_ms
            .store(producer_id_expiration_ms, Ordering::Relaxed);
    }

    /// Sets `kavka.durable.acks.enable`. It is off until this is called.
    pub fn set_durable_acks(&self, is_enabled: bool) {
        self.context.has_durable_acks.store(is_enabled, Ordering::Relaxed);
    }

    /// Those of the slowest log directory. Without durable acknowledgements, slow syncs delay no client.
    pub fn recent_syncs(&self) -> RecentSyncs {
        let dirs = self.online_dirs().filter(|_| self.context.has_durable_acks());
        let in_use = dirs.filter(|dir| dir.log_count.load(Ordering::Relaxed) > 0);
        let all = in_use.map(|dir| dir.dir.recent_syncs());
        (all.max_by_key(|it| (it.is_slow(), !it.is_sound()))).unwrap_or_default()
    }

    pub fn update_topic_config(&self, topic: &str, config: LogConfig) {
        for log in self.logs_of(topic) {
            log.update_config(config.clone());
        }
    }

    /// Sets `num.recovery.threads.per.data.dir` for the loading of the logs and for the shutdown.
    pub fn set_recovery_threads(&self, threads: i32) {
        self.recovery_threads
            .store(usize::try_from(threads).unwrap_or(1), Ordering::Relaxed);
    }

    /// The current and the future logs of one topic.
    pub fn logs_of(&self, topic: &str) -> Vec<Arc<UnifiedLog>> {
        let topic = Arc::<str>::from(topic);
        let names = TopicPartition::new(topic.clone(), i32::MIN)..=TopicPartition::new(topic, i32::MAX);
        let (logs, futures) = (self.logs.load(), self.future_logs.load());
        let all = logs.range(names.clone()).chain(futures.range(names));
        all.map(|(_, log)| Arc::clone(log)).collect()
    }

    /// All of `log.dirs`, including the offline ones.
    pub fn log_dirs(&self) -> &[PathBuf] {
        &self.config.log_dirs
    }

    /// Every current log and every future log, with true for a future log.
    fn all_and_future_logs(&self) -> Vec<(Arc<UnifiedLog>, bool)> {
        let (logs, future_logs) = (self.logs.load(), self.future_logs.load());
        let all = logs.values().map(|log| (log.clone(), false));
        all.chain(future_logs.values().map(|log| (log.clone(), true)))
            .collect()
    }

    fn current_and_future_logs_in(&self, dir: &ManagedDir) -> Vec<Arc<UnifiedLog>> {
        let logs = self
            .all_and_future_logs()
            .into_iter()
            .map(|(log, _is_future)| log);
        logs.filter(|log| dir.holds(log)).collect()
    }

    /// Sets `kavka.log.min.free.bytes` for every directory.
    pub fn set_min_free_bytes(&self, bytes: u64) {
        for dir in &self.dirs {
            dir.dir.set_min_free_bytes(bytes);
        }
    }

    /// Measures the free space of every directory, and releases preallocated space in a full one. The server
    /// calls this regularly, so that appends need not measure. It also refills the reserves.
    pub fn check_room(&self) {
        for dir in self
            .all_dirs()
            .iter()
            .filter(|dir| dir.dir.is_online() && !dir.is_stalled())
        {
            dir.dir.check_room();
            if dir.dir.is_full() {
                for log in self.current_and_future_logs_in(dir) {
                    log.release_preallocated_space();
                }
                // The released space may have been enough, so the directory is measured again.
                dir.dir.probe_space();
            }
        }
        // This records since when each directory is full or offline.
        self.note_conditions();
        let is_any_full = self.online_dirs().any(|dir| dir.dir.is_full());
        self.context
            .is_any_log_dir_full
            .store(is_any_full, Ordering::Relaxed);
    }

    pub fn live_log_dirs(&self) -> Vec<PathBuf> {
        self.online_dirs().map(|dir| dir.path().to_path_buf()).collect()
    }

    /// The error that took a directory offline, which may also be that of the metadata log.
    pub fn failure_of(&self, log_dir: &Path) -> Option<LogError> {
        let dirs = self.all_dirs();
        let managed = dirs.iter().find(|dir| dir.path() == log_dir)?;
        managed.dir.failure().cloned()
    }

    pub fn is_log_dir_online(&self, log_dir: &Path) -> bool {
        self.online_dirs().any(|dir| dir.path() == log_dir)
    }
}

/// Calls `work` for every item on up to `threads` threads, and returns the error of the first that fails.
pub(crate) fn in_parallel<T: Sync>(
    items: &[T],
    threads: usize,
    work: impl Fn(&T) -> Result<(), LogError> + Sync,
) -> Result<(), LogError> {
    map_in_parallel(items, threads, work).collect()
}

/// Sets or removes a partition's log, and returns the previous one. The caller holds `changes`.
fn set_log(
    logs: &ArcSwap<Logs>,
    partition: &TopicPartition,
    log: Option<&Arc<UnifiedLog>>,
) -> Option<Arc<UnifiedLog>> {
    let mut changed = Logs::clone(&logs.load());
    let previous = match log {
        Some(log) => changed.insert(partition.clone(), Arc::clone(log)),
        None => changed.remove(partition),
    };
    logs.store(Arc::new(changed));
    previous
}

#[cfg(any(test, feature = "testing"))]
impl LogManager {
    /// Takes the directory offline, as an I/O error in it does.
    #[allow(clippy::unwrap_used)]
    pub fn fail_log_dir(&self, log_dir: &Path) {
        let failed = self.dirs.iter().find(|dir| dir.path() == log_dir).unwrap();
        let error = std::io::Error::other("gone");
        failed.dir.fail(log_dir, "reading", error);
    }
}

#[cfg(test)]
mod many_logs_test;
#[cfg(test)]
mod usable_dirs_test;
