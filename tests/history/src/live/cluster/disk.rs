//! A node's disk. A tmpfs can be shrunk and filled, and can lose what a power loss would. A file system on a
//! loop device really loses what has not reached the device.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use fastrand::Rng;
use rustix::mount::{MountFlags, UnmountFlags, mount, mount_remount, unmount};

use super::file_system::{self, FileSystem};
use super::{METADATA_LOG, segments_of};
use crate::checker::replicas;
use crate::live::process::run_to_end;

/// A tmpfs cannot shrink below what it holds, and the node goes on writing while it is measured.
const SHRINK_MARGIN_BYTES: u64 = 16 << 20;
/// While this file holds the id of the present boot, a broker trusts that its page cache has survived.
const BOOT_MARKER: &str = ".kavka_boot";
/// The image is a sparse file.
const IMAGE_BYTES: u64 = 2 << 30;

pub struct Disk {
    mount_point: PathBuf,
}

impl Disk {
    pub fn mount(mount_point: PathBuf) -> Result<Disk> {
        fs::create_dir_all(&mount_point)?;
        mount("tmpfs", &mount_point, "tmpfs", MountFlags::empty(), None).context("mounting a tmpfs")?;
        Ok(Disk { mount_point })
    }

    /// The loop device is released with the mount, at the latest when the checker's namespace ends.
    pub fn mount_loop_device(mount_point: PathBuf, file_system: FileSystem) -> Result<Disk> {
        fs::create_dir_all(&mount_point)?;
        let disk = Disk { mount_point };
        File::create(disk.image())?.set_len(IMAGE_BYTES)?;
        let (program, flags): (_, &[_]) = match file_system {
            // Without the last flag, the kernel would write the inode tables in the background.
            FileSystem::Ext4 => ("mkfs.ext4", &["-q", "-J", "size=16", "-E", "lazy_itable_init=0"]),
            FileSystem::Xfs => ("mkfs.xfs", &["-q"]),
        };
        run_to_end(Command::new(program).args(flags).arg(disk.image()))?;
        disk.mount_image()
            .context("power cuts need root and loop devices")?;
        Ok(disk)
    }

    fn image(&self) -> PathBuf {
        self.mount_point.with_extension("image")
    }

    fn mount_image(&self) -> Result<()> {
        let mut mount = Command::new("mount");
        run_to_end(
            mount
                .args(["-o", "loop"])
                .arg(self.image())
                .arg(&self.mount_point),
        )
    }

    pub fn stop_writing(&self) -> Result<()> {
        file_system::shut_down(&self.mount_point)
    }

    /// Drops the page cache and has the file system recover, after `stop_writing`.
    pub fn reboot(&self) -> Result<()> {
        unmount(&self.mount_point, UnmountFlags::empty()).context("unmounting the file system")?;
        self.mount_image()?;
        self.remove_boot_marker()
    }

    fn remove_boot_marker(&self) -> Result<()> {
        match fs::remove_file(self.log_dir().join(BOOT_MARKER)) {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(error.into()),
            _ => Ok(()),
        }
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

    /// Cuts the last segment of each log at some byte above its recovery point, and returns the bytes lost.
    /// A voter syncs its metadata log before anything depends on it, so that log stays whole.
    pub fn lose_power(&self, is_voter: bool, rng: &mut Rng) -> Result<usize> {
        let log_dir = self.log_dir();
        self.remove_boot_marker()?;
        let checkpoint = fs::read_to_string(log_dir.join("recovery-point-offset-checkpoint"))?;
        let mut lost_bytes = 0;
        for entry in fs::read_dir(&log_dir)? {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            if entry.file_type()?.is_dir() && !(is_voter && name == METADATA_LOG) {
                lost_bytes += cut_tail(&entry.path(), recovery_point(&checkpoint, &name), rng)?;
            }
        }
        Ok(lost_bytes)
    }
}

/// Each line of the checkpoint has a topic, a partition and an offset.
fn recovery_point(checkpoint: &str, folder: &str) -> i64 {
    let mut entries = checkpoint.lines().filter_map(|line| line.rsplit_once(' '));
    let entry = entries.find(|(partition, _)| partition.replace(' ', "-") == folder);
    entry.and_then(|(_, offset)| offset.parse().ok()).unwrap_or(0)
}

fn cut_tail(folder: &Path, recovery_point: i64, rng: &mut Rng) -> Result<usize> {
    let Some(path) = segments_of(folder)?.pop() else {
        return Ok(0);
    };
    let segment = fs::read(&path)?;
    let kept = rng.usize(replicas::bytes_below(&segment, recovery_point)..=segment.len());
    File::options().write(true).open(path)?.set_len(kept as u64)?;
    Ok(segment.len() - kept)
}

impl Drop for Disk {
    /// Copies the logs next to the mount point, so that a failed run can be examined.
    fn drop(&mut self) {
        let copy = self.mount_point.with_file_name("data");
        let _ = run_to_end(Command::new("cp").arg("-aT").arg(self.log_dir()).arg(copy));
        let _ = unmount(&self.mount_point, UnmountFlags::DETACH);
        let _ = fs::remove_file(self.image());
    }
}
