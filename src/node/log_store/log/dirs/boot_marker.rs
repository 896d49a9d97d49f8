//! `.kavka_boot`, by which a start knows that a log directory has lost nothing, not even unflushed records.
//!
//! The file holds the id of the machine's boot. If that is still the present one, the page cache has
//! survived. The file is never synced: after a power loss it is wrong in any case.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::dirs::partition_files::remove_if_exists;
use kavka_io::disk::Disk;
use kavka_io::private_files::BOOT_MARKER;
use kavka_telemetry::debug;

#[derive(Debug)]
pub(crate) struct BootMarker {
    path: PathBuf,
    disk: Arc<dyn Disk>,
    /// True while the file exists.
    is_set: AtomicBool,
    /// True if the start found the marker of this boot.
    was_found: AtomicBool,
    /// True if the last run left a marker and was shut down cleanly, and no loss has been found since.
    was_closed_whole: AtomicBool,
}

impl BootMarker {
    pub fn new(log_dir: &Path, disk: Arc<dyn Disk>) -> Self {
        Self {
            path: log_dir.join(BOOT_MARKER),
            disk,
            is_set: AtomicBool::new(false),
            was_found: AtomicBool::new(false),
            was_closed_whole: AtomicBool::new(false),
        }
    }

    /// Looks for the marker at the start. The caller must hold the directory's lock. The marker of another
    /// boot is removed: if the volume returned to the machine that wrote it, it would look valid again.
    /// Returns true if there was a marker, of whichever boot.
    pub fn read(&self) -> bool {
        let exists = self.disk.exists(&self.path);
        if exists {
            self.is_set.store(true, Ordering::Release);
            let content = self.disk.read(&self.path).ok();
            let is_of_this_boot = content.is_some() && content == self.disk.boot_id().map(String::into_bytes);
            if !is_of_this_boot {
                let _ = self.remove();
            }
        }
        self.was_found.store(self.is_set(), Ordering::Release);
        exists
    }

    pub fn note_closed_whole(&self) {
        self.was_closed_whole.store(true, Ordering::Release);
    }

    pub fn was_closed_whole(&self) -> bool {
        self.was_closed_whole.load(Ordering::Acquire)
    }

    /// True if the start found this boot's marker, even if it was removed since because a log had lost
    /// records.
    pub fn was_found(&self) -> bool {
        self.was_found.load(Ordering::Acquire)
    }

    pub fn is_set(&self) -> bool {
        self.is_set.load(Ordering::Acquire)
    }

    /// A failure is no error. Without the marker this broker cannot claim after a crash that its logs are
    /// complete, so an election only waits for more replicas.
    pub fn write(&self) {
        if self.is_set() {
            return;
        }
        let Some(boot_id) = self.disk.boot_id() else {
            return;
        };
        match self.disk.replace(&self.path, boot_id.as_bytes()) {
            Ok(()) => self.is_set.store(true, Ordering::Release),
            Err(error) => debug!(%error, "{} is not written", self.path.display()),
        }
    }

    pub fn remove(&self) -> std::io::Result<()> {
        self.was_closed_whole.store(false, Ordering::Release);
        let was_set = self.is_set.swap(false, Ordering::AcqRel);
        if was_set {
            remove_if_exists(&*self.disk, &self.path)?;
        }
        Ok(())
    }
}
