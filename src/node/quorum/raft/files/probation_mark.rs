//! The empty file `kavka-probation`, by which a probation outlasts a restart. Only its name counts.

use std::io;
use std::path::Path;

use crate::RaftError;
use kavka_io::disk::{Disk, OpenMode};
use kavka_io::private_files::PROBATION;

pub(crate) fn exists(disk: &dyn Disk, dir: &Path) -> bool {
    disk.exists(&dir.join(PROBATION))
}

/// This must come before anything that would hide the loss from the next start.
pub(crate) fn create(disk: &dyn Disk, dir: &Path) -> Result<(), RaftError> {
    let path = dir.join(PROBATION);
    disk.open(&path, OpenMode::Create)
        .and_then(|_| disk.sync_dir(dir))
        .map_err(|error| RaftError::io("creating", &path, error))
}

pub(crate) fn remove(disk: &dyn Disk, dir: &Path) -> Result<(), RaftError> {
    let path = dir.join(PROBATION);
    match disk.remove_file(&path).and_then(|()| disk.sync_dir(dir)) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(RaftError::io("removing", &path, error)),
        _ => Ok(()),
    }
}
