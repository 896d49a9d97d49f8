//! Keeps the journal of one cluster in a file, and locks it against a second run.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use super::executor::journal::Journal;
use kavka_io::disk::{Disk, DiskLock, SystemDisk};
use kavka_shell::{ToolError, ToolResult, fail};

pub(super) struct StateFile {
    directory: PathBuf,
    pub(super) path: PathBuf,
}

impl StateFile {
    pub(super) fn of(cluster_id: &str) -> ToolResult<Self> {
        let variable = |name| {
            std::env::var_os(name)
                .map(PathBuf::from)
                .filter(|path| path.is_absolute())
        };
        let under_home = || variable("HOME").map(|home| home.join(".local/state"));
        let Some(base) = variable("XDG_STATE_HOME").or_else(under_home) else {
            fail!("Set XDG_STATE_HOME or HOME to a directory in which the state of this run can be saved.");
        };
        // The id comes from the cluster, and must not lead out of the folder.
        let name = cluster_id.replace(|it: char| !it.is_ascii_alphanumeric() && it != '-', "_");
        let directory = base.join("kavka");
        Ok(Self {
            path: directory.join(format!("balance-{name}.json")),
            directory,
        })
    }

    pub(super) fn lock(&self) -> ToolResult<Box<dyn DiskLock>> {
        let lock = || {
            // A new folder survives a crash only after its parent was synced.
            let missing: Vec<&Path> = self.directory.ancestors().take_while(|it| !it.exists()).collect();
            SystemDisk::new().create_dir_all(&self.directory)?;
            for parent in missing.iter().filter_map(|folder| folder.parent()) {
                SystemDisk::new().sync_dir(parent)?;
            }
            SystemDisk::new().try_lock(&self.path.with_extension("lock"))
        };
        match lock().map_err(|error| self.failed(&error))? {
            Some(lock) => Ok(lock),
            None => fail!(
                "Another kavka balance or kavka drain is at work on this cluster. Let it end, or stop it first."
            ),
        }
    }

    pub(super) fn read(&self) -> ToolResult<Journal> {
        let bytes = match SystemDisk::new().read(&self.path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Journal::default()),
            read => read.map_err(|error| self.failed(&error))?,
        };
        match serde_json::from_slice(&bytes)
            .ok()
            .as_ref()
            .and_then(Journal::from_json)
        {
            Some(journal) => Ok(journal),
            None => fail!(
                "{} is damaged. Check the cluster for throttles, and delete the file.",
                self.path.display()
            ),
        }
    }

    pub(super) fn write(&self, journal: &Journal) -> ToolResult {
        let written = match journal.is_empty() {
            true => SystemDisk::new()
                .remove_file(&self.path)
                .and_then(|()| SystemDisk::new().sync_dir(&self.directory)),
            false => SystemDisk::new()
                .write_atomically(&self.path, format!("{:#}\n", journal.to_json()).as_bytes()),
        };
        written.map_err(|error| self.failed(&error))
    }

    fn failed(&self, error: &io::Error) -> ToolError {
        let path = self.path.display();
        ToolError::Failed(format!(
            "Cannot keep the state of this run in {path}: {error}. XDG_STATE_HOME chooses another directory."
        ))
    }
}
