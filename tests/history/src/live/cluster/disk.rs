//! A node's disk: a tmpfs that can be shrunk and filled.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result};
use rustix::mount::{MountFlags, UnmountFlags, mount, mount_remount, unmount};

use crate::live::process::run_to_end;

/// A tmpfs cannot shrink below what it holds, and the node goes on writing while it is measured.
const SHRINK_MARGIN_BYTES: u64 = 16 << 20;

pub struct Disk {
    mount_point: PathBuf,
}

impl Disk {
    pub fn mount(mount_point: PathBuf) -> Result<Disk> {
        fs::create_dir_all(&mount_point)?;
        mount("tmpfs", &mount_point, "tmpfs", MountFlags::empty(), None).context("mounting a tmpfs")?;
        Ok(Disk { mount_point })
    }

    pub fn log_dir(&self) -> PathBuf {
        self.mount_point.join("data")
    }

    fn resize(&self, size: &str) -> Result<()> {
        mount_remount(&self.mount_point, MountFlags::empty(), format!("size={size}"))
            .context("resizing a tmpfs")
    }

    pub fn fill(&self) -> Result<()> {
        let usage = rustix::fs::statvfs(&self.mount_point)?;
        let used_bytes = (usage.f_blocks - usage.f_bfree) * usage.f_frsize;
        self.resize(&(used_bytes + SHRINK_MARGIN_BYTES).to_string())?;
        self.keep_full()
    }

    /// Takes the room that the node has freed since `fill`.
    pub fn keep_full(&self) -> Result<()> {
        let mut ballast = File::options()
            .create(true)
            .append(true)
            .open(self.mount_point.join("ballast"))?;
        match io::copy(&mut io::repeat(0), &mut ballast) {
            Err(error) if error.kind() != ErrorKind::StorageFull => Err(error.into()),
            _ => Ok(()),
        }
    }

    pub fn make_room(&self) -> Result<()> {
        fs::remove_file(self.mount_point.join("ballast"))?;
        self.resize("50%")
    }
}

impl Drop for Disk {
    /// Copies the logs next to the mount point, so that a failed run can be examined.
    fn drop(&mut self) {
        let copy = self.mount_point.with_file_name("data");
        let _ = run_to_end(Command::new("cp").arg("-aT").arg(self.log_dir()).arg(copy));
        let _ = unmount(&self.mount_point, UnmountFlags::DETACH);
    }
}
