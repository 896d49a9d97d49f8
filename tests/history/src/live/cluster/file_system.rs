//! Stops an ext4 or an XFS as a power cut does. A copy of its image would not do, because the kernel goes on
//! writing while the copy is made. A run with `--no-durable-acks` proves that unsynced records are lost.
#![allow(unsafe_code)]

use std::fs::File;
use std::path::Path;

use anyhow::{Context, Result};
use rustix::ioctl::{Opcode, Setter, ioctl, opcode};

// XFS has the same numbers, under the names `XFS_IOC_GOINGDOWN` and `XFS_FSOP_GOING_FLAGS_NOLOGFLUSH`.
const EXT4_IOC_SHUTDOWN: Opcode = opcode::read::<u32>(b'X', 125);
const EXT4_GOING_FLAGS_NOLOGFLUSH: u32 = 2;

#[derive(Clone, Copy, Debug)]
pub enum FileSystem {
    Ext4,
    Xfs,
}

/// From now on it writes no dirty page and commits no metadata, not even when it is unmounted.
pub fn shut_down(mount_point: &Path) -> Result<()> {
    let root = File::open(mount_point)?;
    // SAFETY: This ioctl takes a pointer to a `u32`, and only reads it.
    let result = unsafe {
        let request = Setter::<EXT4_IOC_SHUTDOWN, u32>::new(EXT4_GOING_FLAGS_NOLOGFLUSH);
        ioctl(root, request)
    };
    result.context("shutting the file system down")
}
