//! The log directories of one node and the logs in them (Kafka's LogManager).
//!
//! Owns `.lock`, `.kafka_cleanshutdown`, the offset checkpoints of each directory, and which log lies where. A directory with an I/O error
//! is offline until the node starts anew; the others go on.
//!
//! Invariants: a partition has one log, in one directory; a log is not in the map before it is loaded whole;
//! `.kafka_cleanshutdown` is there only while nobody uses the directory, and only if all its logs were loaded and closed.

pub(super) mod background;
mod checkpoints;
pub(super) mod description;
mod loading;
pub(super) mod metrics;
pub(super) mod moves;
pub(super) mod scrub;
mod shutdown;

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::{fmt, io, thread};

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use uuid::Uuid;

use self::checkpoints::new_checkpointer;
use self::moves::IsAssigned;
use super::checkpoint::CLEAN_SHUTDOWN;
use super::cleaner::Cleaner;
use super::dirs::LogDir;
use super::dirs::context::LogContext;
use super::{LogConfig, LogError, Reserve, TopicPartition, UnifiedLog, checkpoint};
use crate::io::clock::Clock;
use crate::io::disk::{Disk, DiskLock, is_no_space};

/// Called once for a log directory that went offline, from whatever thread met the error; must be quick.
pub type LogDirFailureListener = Arc<dyn Fn(&Path, &LogError) + Send + Sync>;

const LOCK_FILE: &str = ".lock";

/// The metadata log: raft's, in whichever directory it lies.
const METADATA_TOPIC: &str = "__cluster_metadata";

/// How the log directories are opened.
#[derive(Clone)]
pub struct LogManagerConfig {
    pub log_dirs: Vec<PathBuf>,
    /// `num.recovery.threads.per.data.dir`.
    pub recovery_threads_per_data_dir: usize,
    /// `transaction.max.timeout.ms`: when an open transaction is late.
    pub max_transaction_timeout_ms: i32,
    /// `producer.id.expiration.ms`.
    pub producer_id_expiration_ms: i32,
    /// How many files the logs may keep open.
    pub max_open_files: usize,
    pub on_log_dir_failure: LogDirFailureListener,
}

impl LogManagerConfig {
    /// Kafka's defaults for these directories.
    pub fn new(log_dirs: Vec<PathBuf>) -> Self {
        Self {
            log_dirs,
            recovery_threads_per_data_dir: 2,
            max_transaction_timeout_ms: 900_000,
            producer_id_expiration_ms: 86_400_000,
            max_open_files: 8_000,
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

/// One of the directories, with what was found in it at start.
#[derive(Debug)]
pub(super) struct ManagedDir {
    pub(super) dir: Arc<LogDir>,
    lock: Mutex<Option<Box<dyn DiskLock>>>,
    had_clean_shutdown: bool,
    /// -1 without a clean shutdown.
    previous_broker_epoch: i64,
    /// All its logs are in the map; see [`LogManager::load_logs`].
    loaded: AtomicBool,
    /// How often logs left it whose offsets its checkpoints may have: they were deleted or moved, or a start found the checkpoints so.
    deletions: AtomicU64,
    /// As many of these are forgotten; fewer where a full disk did not take the checkpoints.
    forgotten: AtomicU64,
    /// Held while a checkpoint is gathered and written: all writers share its `.tmp`, and the last one must know the latest.
    checkpointing: Mutex<()>,
}

pub(super) type Logs = HashMap<TopicPartition, Arc<UnifiedLog>>;

/// All logs of a node. The metadata log is opened through it, but is raft's.
#[derive(Debug)]
pub struct LogManager {
    config: LogManagerConfig,
    pub(super) context: Arc<LogContext>,
    pub(super) dirs: Vec<Arc<ManagedDir>>,
    /// The metadata log's directory if it is none of `log.dirs`.
    metadata_dir: Mutex<Option<Arc<ManagedDir>>>,
    pub(super) logs: Arc<ArcSwap<Logs>>,
    /// Logs on their way from another directory (`-future`): loaded, not served.
    pub(super) future_logs: ArcSwap<Logs>,
    /// Wishes of AlterReplicaLogDirs for partitions that are not here yet.
    preferred_dirs: Mutex<HashMap<TopicPartition, PathBuf>>,
    /// Whether a log is where the metadata says: which of two is meant.
    is_assigned: Mutex<Option<IsAssigned>>,
    /// Held while logs are made, removed or moved.
    changes: Mutex<()>,
    /// Held from the beginning of loading to its end.
    loading: Mutex<()>,
    /// The node shuts down: loading ends with the logs that it is at.
    pub(super) is_stopping: AtomicBool,
    /// One for each directory.
    background: Mutex<Vec<thread::JoinHandle<()>>>,
    pub(super) cleaner: Arc<Cleaner>,
}

impl ManagedDir {
    fn open(path: &Path, config: &LogManagerConfig, disk: &Arc<dyn Disk>) -> Result<Self, LogError> {
        let dir = LogDir::new(path, Arc::clone(disk), Arc::clone(&config.on_log_dir_failure));
        let prepared = || -> io::Result<Option<Box<dyn DiskLock>>> {
            if !disk.exists(path) {
                disk.create_dir_all(path)?;
                if let Some(parent) = path.parent().filter(|parent| !parent.as_os_str().is_empty()) {
                    disk.sync_dir(parent)?;
                }
            }
            disk.list(path)?;
            disk.try_lock(&path.join(LOCK_FILE))
        };
        let lock = match prepared() {
            Ok(Some(lock)) => lock,
            Ok(None) => {
                return Err(LogError::LockHeld {
                    path: path.join(LOCK_FILE),
                });
            }
            Err(error) => return Err(dir.fail(path, "opening", error)),
        };
        let text = dir.read_text(&path.join(CLEAN_SHUTDOWN))?;
        Ok(Self {
            dir,
            lock: Mutex::new(Some(lock)),
            had_clean_shutdown: text.is_some(),
            previous_broker_epoch: text.as_deref().map_or(-1, checkpoint::parse_clean_shutdown),
            loaded: AtomicBool::new(false),
            deletions: AtomicU64::new(0),
            forgotten: AtomicU64::new(0),
            checkpointing: Mutex::default(),
        })
    }

    pub fn path(&self) -> &Path {
        self.dir.path()
    }

    /// After a log left the map, before its folder has another name.
    fn remember_deletion(&self) {
        self.deletions.fetch_add(1, Ordering::AcqRel);
    }

    fn holds(&self, log: &UnifiedLog) -> bool {
        Arc::ptr_eq(log.log_dir(), &self.dir)
    }

    fn has(&self, logs: &Logs, topic_partition: &TopicPartition) -> bool {
        logs.get(topic_partition).is_some_and(|log| self.holds(log))
    }
}

impl LogManager {
    /// Makes missing directories, takes their `.lock` files and reads the clean-shutdown files. Loads nothing yet. A
    /// directory that fails is offline; an error when all do, or when another process holds one.
    pub fn open(
        config: LogManagerConfig,
        disk: Arc<dyn Disk>,
        clock: Arc<dyn Clock>,
    ) -> Result<Self, LogError> {
        let mut dirs = Vec::new();
        let mut first_error = None;
        for path in &config.log_dirs {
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
            config,
            context,
            dirs,
            metadata_dir: Mutex::new(None),
            logs,
            future_logs: ArcSwap::default(),
            preferred_dirs: Mutex::default(),
            is_assigned: Mutex::default(),
            changes: Mutex::new(()),
            loading: Mutex::new(()),
            is_stopping: AtomicBool::new(false),
            background: Mutex::default(),
            cleaner: Arc::default(),
        })
    }

    fn disk(&self) -> &dyn Disk {
        &*self.context.disk
    }

    /// `log.dirs`, and the metadata log's directory if it is none of them.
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

    /// A new log goes to the directory with the fewest.
    pub fn get_or_create(
        &self,
        topic_partition: &TopicPartition,
        topic_id: Option<Uuid>,
        config: LogConfig,
    ) -> Result<Arc<UnifiedLog>, LogError> {
        self.get_or_create_in(topic_partition, topic_id, config, None)
    }

    /// The same with a wish for the directory of a new log (its assignment in the metadata).
    pub fn get_or_create_in(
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
        let dir = match preferred.as_deref().or(log_dir) {
            None => self.next_dir()?,
            Some(wanted) => {
                let dir = self
                    .dirs
                    .iter()
                    .find(|dir| dir.path() == wanted)
                    .ok_or(LogError::NoLogDirectory)?;
                dir.dir.check_online()?;
                Arc::clone(dir)
            }
        };
        self.prepare_for_new_log(&dir)?;
        let name = topic_partition.to_string();
        let log = self.open_log(&dir, &name, topic_partition.clone(), topic_id, config, true)?;
        set_log(&self.logs, topic_partition, Some(&log));
        Ok(log)
    }

    /// The online directory with the fewest logs. On a tie, the first one in `log.dirs` wins.
    fn next_dir(&self) -> Result<Arc<ManagedDir>, LogError> {
        let count = |dir: &ManagedDir| self.logs.load().values().filter(|log| dir.holds(log)).count();
        let emptiest = self.online_dirs().min_by(|a, b| count(a).cmp(&count(b)));
        emptiest.cloned().ok_or(LogError::NoLogDirectory)
    }

    pub fn all_logs(&self) -> Vec<Arc<UnifiedLog>> {
        self.logs.load().values().cloned().collect()
    }

    /// Renames the folder to `-delete` at once; the files go after `file.delete.delay.ms`. The files of a log whose directory is offline are
    /// out of reach: it is only forgotten, and once they are not, a start takes them for a stray.
    /// [`Self::forget_deletions`] comes after one or many of it.
    pub fn async_delete(&self, topic_partition: &TopicPartition) -> Result<(), LogError> {
        let _changes = self.changes.lock();
        let removed = set_log(&self.logs, topic_partition, None);
        let mut result = Ok(());
        let all = removed.into_iter().chain(self.take_future(topic_partition));
        for log in all.filter(|log| log.log_dir().is_online()) {
            if let Ok(dir) = self.managed_dir(&log.parent_dir()) {
                dir.remember_deletion();
            }
            result = result.and(self.set_aside_for_deletion(&log));
        }
        // Afterwards: a cleaning that fails meanwhile sees that the log is closed.
        self.cleaner.manager.forget(topic_partition);
        result
    }

    fn random_id(&self) -> Uuid {
        Uuid::from_u64_pair(self.context.random(), self.context.random())
    }

    /// Gives the folder another name, the log goes on.
    fn move_folder(&self, log: &UnifiedLog, name: &str) -> Result<PathBuf, LogError> {
        let moved = self.try_move_folder(log, name)?;
        moved.ok_or_else(|| {
            log.log_dir()
                .fail(&log.dir(), "renaming", io::ErrorKind::StorageFull.into())
        })
    }

    /// `None`: a full disk does not take the other name, and nothing is changed.
    fn try_move_folder(&self, log: &UnifiedLog, name: &str) -> Result<Option<PathBuf>, LogError> {
        let from = log.dir();
        let to = log.parent_dir().join(name);
        match log.files().dir.rename(self.disk(), to.clone()) {
            Ok(()) => {}
            Err(error) if is_no_space(&error) => return Ok(None),
            Err(error) => return Err(log.log_dir().fail(&from, "renaming", error)),
        }
        log.log_dir().mark_dirty();
        log.log_dir().sync_if_dirty()?;
        tracing::info!(
            "{}: renamed its folder to {}",
            log.topic_partition(),
            to.display()
        );
        Ok(Some(to))
    }

    /// The node's defaults changed: every log gets what `config_of` its topic says now.
    pub fn update_configs(&self, config_of: &dyn Fn(&str) -> LogConfig) {
        let logs = self.logs.load_full();
        let mut by_topic: HashMap<&str, LogConfig> = HashMap::new();
        for log in logs.values() {
            let topic = &*log.topic_partition().topic;
            let config = by_topic.entry(topic).or_insert_with(|| config_of(topic));
            log.update_config(config.clone());
        }
    }

    /// `producer.id.expiration.ms`, from the next look at the producers on.
    pub fn set_producer_id_expiration_ms(&self, producer_id_expiration_ms: i32) {
        self.context
            .producer_id_expiration_ms
            .store(producer_id_expiration_ms, Ordering::Relaxed);
    }

    pub fn update_topic_config(&self, topic: &str, config: LogConfig) {
        let (logs, futures) = (self.logs.load(), self.future_logs.load());
        let all = logs.values().chain(futures.values());
        for log in all.filter(|log| &*log.topic_partition().topic == topic) {
            log.update_config(config.clone());
        }
    }

    /// `log.dirs`, those that are offline too.
    pub fn log_dirs(&self) -> &[PathBuf] {
        &self.config.log_dirs
    }

    /// Logs that are served, and those on their way from another directory (true).
    fn all_and_future_logs(&self) -> Vec<(Arc<UnifiedLog>, bool)> {
        let (logs, future_logs) = (self.logs.load(), self.future_logs.load());
        let all = logs.values().map(|log| (log.clone(), false));
        all.chain(future_logs.values().map(|log| (log.clone(), true)))
            .collect()
    }

    /// What the metadata log may give up on a full disk.
    pub fn set_reserve(&self, reserve: Reserve) {
        for dir in &self.dirs {
            dir.dir.set_reserve(&reserve);
        }
        // A node has one.
        let _ = self.context.reserve.set(reserve);
    }

    /// `kavka.log.min.free.bytes` of every directory.
    pub fn set_min_free_bytes(&self, bytes: u64) {
        for dir in &self.dirs {
            dir.dir.set_min_free_bytes(bytes);
        }
    }

    /// Looks how much room there is in every directory: to be called now and then, appends only look at what it found. In one
    /// that is full nothing stays set aside.
    pub fn check_room(&self) {
        for dir in self.online_dirs() {
            dir.dir.probe_space();
            if dir.dir.is_full() {
                for (log, _) in self
                    .all_and_future_logs()
                    .iter()
                    .filter(|(log, _)| dir.holds(log))
                {
                    log.release_preallocated_space();
                }
                dir.dir.probe_space();
            }
        }
        if let Some(reserve) = self.context.reserve.get() {
            reserve.restore();
        }
    }

    pub fn live_log_dirs(&self) -> Vec<PathBuf> {
        self.online_dirs().map(|dir| dir.path().to_path_buf()).collect()
    }

    pub fn is_log_dir_online(&self, log_dir: &Path) -> bool {
        self.online_dirs().any(|dir| dir.path() == log_dir)
    }

    /// The broker epoch of the last clean shutdown, if every directory had the same (else -1): BrokerRegistration.
    pub fn previous_broker_epoch(&self) -> i64 {
        if self.dirs.len() < self.config.log_dirs.len() {
            return -1;
        }
        let mut epochs = self.dirs.iter().map(|dir| dir.previous_broker_epoch);
        let first = epochs.next().unwrap_or(-1);
        if epochs.all(|epoch| epoch == first) {
            first
        } else {
            -1
        }
    }
}

/// Calls `work` for every item on up to `threads` threads, and returns the first error.
fn in_parallel<T: Sync>(
    items: &[T],
    threads: usize,
    work: impl Fn(&T) -> Result<(), LogError> + Sync,
) -> Result<(), LogError> {
    let next = AtomicUsize::new(0);
    let failed = OnceLock::new();
    let run = || {
        while let Some(item) = items.get(next.fetch_add(1, Ordering::Relaxed)) {
            if let Err(error) = work(item) {
                failed.get_or_init(|| error);
            }
        }
    };
    thread::scope(|scope| {
        for _ in 1..threads.min(items.len()) {
            scope.spawn(run);
        }
        run();
    });
    failed.into_inner().map_or(Ok(()), Err)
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
