//! One log directory, as all its logs see it: whether it is online, and its checkpoint files.
//!
//! An I/O error takes a directory offline until the next start, and its listener is called once. A full
//! disk does not: see `space`.

mod boot_marker;
mod cleaner_checkpoint;
mod commit_epoch;
pub(super) mod context;
pub(super) mod deferred;
pub(super) mod folder;
pub(super) mod gap_mark;
pub(super) mod inventory;
pub(super) mod open_file_cache;
pub(super) mod partition_files;
pub(super) mod reserve;
pub(crate) mod scrub_place;
mod space;
pub(super) mod start_note;
mod topic_ids;
mod unsynced;

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::{fmt, io};

use parking_lot::Mutex;

use self::boot_marker::BootMarker;
use self::cleaner_checkpoint::CleanerCheckpoint;
use self::deferred::DeferredWork;
use self::reserve::Reserve;
use self::space::SpaceGate;
use self::topic_ids::TopicIds;
use self::unsynced::Unsynced;
use super::checkpoint::{PartitionOffsets, format_offsets, parse_offsets};
use super::error::is_unreadable;
use super::segment::batch_scanner::ScanError;
use super::unified_log::durable::journal::Journal;
use super::unified_log::durable::lanes::Lanes;
use super::{LogDirFailureListener, LogError};
use kavka_io::disk::{Disk, OpenMode};
use kavka_io::threads;
use kavka_telemetry::{error, warn};

/// A checkpoint with at most this many entries costs little more than its syncs, so it is rewritten for each
/// change.
pub(super) const SMALL_CHECKPOINT_ENTRIES: usize = 64;

/// A larger checkpoint is rewritten once that costs at most this many lines for each change. So one of 800
/// entries waits for 100 changes.
const LINES_PER_CHANGE_MAX: usize = 8;

/// True if a checkpoint should be written now for changes that could also wait.
pub(super) fn is_worth_rewriting(entries: usize, changes: usize) -> bool {
    changes > 0 && (entries <= SMALL_CHECKPOINT_ENTRIES || entries <= LINES_PER_CHANGE_MAX * changes)
}

pub struct LogDir {
    path: Arc<Path>,
    disk: Arc<dyn Disk>,
    is_online: AtomicBool,
    /// The first error. It is set before anybody can see that the directory is offline.
    failure: OnceLock<LogError>,
    on_failure: LogDirFailureListener,
    /// Whether folders were created or renamed since the directory's last sync.
    unsynced: Unsynced,
    /// Those of the unsynced changes that renamed the folder of a deleted log.
    unsynced_deletions: Unsynced,
    /// Whether the disk is full.
    space: SpaceGate,
    reserve: Reserve,
    /// Read at its first use. The lock is held while the file is written.
    cleaner_checkpoint: Mutex<Option<CleanerCheckpoint>>,
    /// The id of the topic to which the logs of each name belong. Read at its first use, too.
    topic_ids: Mutex<Option<TopicIds>>,
    /// The queue of the directory's background thread.
    pub deferred: DeferredWork,
    /// A file by which the next start knows that even the unflushed records have survived in the page cache.
    pub(crate) boot_marker: BootMarker,
    pub(crate) journal: Arc<Journal>,
    pub(crate) lanes: Lanes,
}

impl fmt::Debug for LogDir {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "LogDir({})", self.path.display())
    }
}

impl LogDir {
    pub fn new(path: &Path, disk: Arc<dyn Disk>, on_failure: LogDirFailureListener) -> Arc<Self> {
        Arc::new(Self {
            path: Arc::from(path),
            boot_marker: BootMarker::new(path, Arc::clone(&disk)),
            disk,
            is_online: AtomicBool::new(true),
            failure: OnceLock::new(),
            on_failure,
            unsynced: Unsynced::default(),
            unsynced_deletions: Unsynced::default(),
            space: SpaceGate::default(),
            reserve: Reserve::default(),
            cleaner_checkpoint: Mutex::default(),
            topic_ids: Mutex::default(),
            deferred: DeferredWork::default(),
            journal: Arc::default(),
            lanes: Lanes::default(),
        })
    }

    pub fn path(&self) -> &Arc<Path> {
        &self.path
    }

    pub(crate) fn disk(&self) -> &dyn Disk {
        &*self.disk
    }

    pub fn is_online(&self) -> bool {
        self.is_online.load(Ordering::Acquire)
    }

    pub fn failure(&self) -> Option<&LogError> {
        self.failure.get()
    }

    pub(crate) fn check_online(&self) -> Result<(), LogError> {
        if self.is_online() {
            Ok(())
        } else {
            Err(LogError::DirectoryOffline {
                dir: self.path.to_path_buf(),
            })
        }
    }

    /// Takes the directory offline because of an I/O error.
    pub fn fail(&self, path: &Path, operation: &'static str, source: io::Error) -> LogError {
        let error = LogError::Storage {
            dir: self.path.to_path_buf(),
            path: path.to_path_buf(),
            operation,
            source: Arc::new(source),
        };
        self.failure.get_or_init(|| error.clone());
        let was_online = self.is_online.swap(false, Ordering::AcqRel);
        if was_online {
            error!("{error}; the log directory is now offline");
            // Pages whose write has failed are lost even without a reboot, so the next start must not trust
            // the page cache.
            let _ = self.boot_marker.remove();
            (self.on_failure)(&self.path, &error);
        }
        error
    }

    /// Takes the directory offline if a read failed because of I/O, but not because of a file's content.
    pub(crate) fn scan_error(&self, path: &Path, operation: &'static str, error: ScanError) -> LogError {
        // `WouldBlock` ends a `no_wait::attempt`, whose result nobody looks at.
        let is_harmless = |kind| matches!(kind, io::ErrorKind::InvalidData | io::ErrorKind::WouldBlock);
        match error {
            ScanError::Io(source) if !is_harmless(source.kind()) => self.fail(path, operation, source),
            error => LogError::CorruptRecord {
                reason: format!("{error} in {}", path.display()),
            },
        }
    }

    /// Notes that a folder was created or renamed.
    pub(crate) fn mark_dirty(&self) {
        self.unsynced.mark();
    }

    pub(crate) fn sync_if_dirty(&self) -> Result<(), LogError> {
        let synced = self.unsynced.sync(|| self.disk.sync_dir(&self.path));
        synced.map_err(|error| self.fail(&self.path, "flushing", error))
    }

    /// Notes that the folder of a deleted log was renamed. A series of deletions shares one sync.
    pub(crate) fn mark_deletion(&self) {
        self.mark_dirty();
        self.unsynced_deletions.mark();
    }

    /// Makes the new names of deleted logs durable. This must precede the removal of their files, a
    /// checkpoint without them, and a new log of the same name. Otherwise a power loss could bring back half
    /// a log, a log without its offsets, or two logs.
    pub(crate) fn sync_deletions(&self) -> Result<(), LogError> {
        self.unsynced_deletions.sync(|| self.sync_if_dirty())
    }

    /// Returns `None` if the file does not exist. One that the device cannot read comes back as damaged text,
    /// because each of these files can be rebuilt. If the whole device has failed, the next write shows that.
    pub(crate) fn read_text(&self, path: &Path) -> Result<Option<String>, LogError> {
        match self.disk.read(path) {
            Ok(bytes) => Ok(Some(String::from_utf8_lossy(&bytes).into_owned())),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) if is_unreadable(&error) => {
                warn!("cannot read {}: {error}", path.display());
                Ok(Some(char::REPLACEMENT_CHARACTER.into()))
            }
            Err(error) => Err(self.fail(path, "reading", error)),
        }
    }

    /// Replaces a file atomically and durably.
    pub(crate) fn write_text(&self, path: &Path, text: &str) -> Result<(), LogError> {
        self.check_online()?;
        let written = self.disk.write_atomically(path, text.as_bytes());
        written.map_err(|error| self.write_failed(path, "writing", error))
    }

    pub(crate) fn remove_durably(&self, name: &str) -> Result<(), LogError> {
        let path = self.path.join(name);
        partition_files::remove_if_exists(&*self.disk, &path)
            .and_then(|()| self.disk.sync_dir(&self.path))
            .map_err(|error| self.fail(&path, "deleting", error))
    }

    /// A damaged checkpoint counts as empty, as in Kafka. That only makes the node repeat work.
    pub(crate) fn read_checkpoint(&self, name: &str) -> Result<PartitionOffsets, LogError> {
        let path = self.path.join(name);
        let text = self.read_text(&path)?.unwrap_or_default();
        match parse_offsets(name, &text) {
            Ok(offsets) => Ok(offsets),
            Err(error) => {
                warn!("ignoring {}: {error}", path.display());
                Ok(PartitionOffsets::new())
            }
        }
    }

    pub(crate) fn write_checkpoint(&self, name: &str, offsets: &PartitionOffsets) -> Result<(), LogError> {
        self.sync_deletions()?;
        let (path, text) = (self.path.join(name), format_offsets(name, offsets));
        let (written, time) = threads::timed(|| self.with_reserve(|| self.write_text(&path, &text)));
        // It syncs the file and the directory. These periodic writes show a slow disk on an idle broker too.
        self.note_sync_time(time / 2);
        written
    }

    pub(crate) fn has_checkpoint(&self, name: &str) -> bool {
        self.disk.exists(&self.path.join(name))
    }

    /// Writes, syncs and removes a tiny file in place of a checkpoint that has not changed, so that an idle
    /// broker still notices a dead disk. The file is the checkpoint's temporary one, so the caller must keep
    /// other writers of that checkpoint away.
    pub(crate) fn probe_writing(&self, name: &str) -> Result<(), LogError> {
        self.check_online()?;
        let path = self.path.join(format!("{name}.tmp"));
        let probe = || {
            let file = self.disk.open(&path, OpenMode::CreateTruncate)?;
            let written = file.write_all_at(b"0\n", 0).and_then(|()| file.sync_data());
            let removed = self.disk.remove_file(&path);
            written.and(removed)
        };
        let (probed, time) = threads::timed(probe);
        self.note_sync_time(time);
        probed.map_err(|error| self.write_failed(&path, "writing", error))
    }
}
