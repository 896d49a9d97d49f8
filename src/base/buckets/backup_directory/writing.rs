//! Writes an object under a random name, syncs it, and only then gives it its key. So neither a kill nor
//! another writer of that key leaves a part of an object there.
//!
//! All unfinished files lie in the root, where those of killed processes are found without a walk.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use rustix::fs::{AtFlags, Mode, OFlags, RenameFlags, linkat, openat, renameat, renameat_with, unlinkat};
use rustix::io::Errno;

use super::folders::{Folders, split_key};

const UNFINISHED: &str = ".kavka-unfinished-";
const ABANDONED_AFTER: Duration = Duration::from_secs(24 * 3600);
/// A deletion may remove a new folder while it is still empty.
const ATTEMPTS_MAX: usize = 8;

#[derive(Clone, Copy)]
pub(super) enum IfPresent {
    Keep,
    Replace,
}

pub(super) fn is_unfinished(name: &str) -> bool {
    name.strip_prefix(UNFINISHED)
        .is_some_and(|id| id.len() == 32 && id.bytes().all(|digit| digit.is_ascii_hexdigit()))
}

/// Returns false if the key exists and is kept.
pub(super) fn put(root: &File, key: &str, pieces: &[Bytes], if_present: IfPresent) -> io::Result<bool> {
    let mut id = [0; 16];
    kavka_io::platform::fill_with_random(&mut id)?;
    let unfinished = format!("{UNFINISHED}{:032x}", u128::from_be_bytes(id));
    let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
    let file = openat(root, &unfinished, flags, Mode::from_raw_mode(0o666))?;
    let stored = fill(file.into(), pieces).and_then(|()| {
        for _ in 1..ATTEMPTS_MAX {
            match give_key(root, &unfinished, key, if_present) {
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                result => return result,
            }
        }
        give_key(root, &unfinished, key, if_present)
    });
    // The name is still there after a link or a failure. If it stays, `remove_abandoned` finds it.
    let _ = unlinkat(root, &unfinished, AtFlags::empty());
    stored
}

fn fill(mut file: File, pieces: &[Bytes]) -> io::Result<()> {
    pieces.iter().try_for_each(|piece| file.write_all(piece))?;
    file.sync_all()
}

fn give_key(root: &File, unfinished: &str, key: &str, if_present: IfPresent) -> io::Result<bool> {
    let (folder, name) = split_key(key);
    let folders = Folders::create(root, folder)?;
    let folder = folders.innermost();
    let is_new = match if_present {
        IfPresent::Replace => renameat(root, unfinished, folder, name).map(|()| true)?,
        IfPresent::Keep => {
            // NFS lacks this kind of rename, and SMB or exFAT may lack hard links.
            let named =
                renameat_with(root, unfinished, folder, name, RenameFlags::NOREPLACE).or_else(|error| {
                    match error {
                        Errno::EXIST | Errno::NOENT => Err(error),
                        _ => linkat(root, unfinished, folder, name, AtFlags::empty()),
                    }
                });
            match named {
                Err(Errno::EXIST) => false,
                named => named.map(|()| true)?,
            }
        }
    };
    folders.sync()?;
    Ok(is_new)
}

/// A failure costs only space, until the next call.
pub(super) fn remove_abandoned(root: &Path) {
    for entry in fs::read_dir(root).into_iter().flatten().map_while(Result::ok) {
        let age = || entry.metadata().ok()?.modified().ok()?.elapsed().ok();
        if entry.file_name().to_str().is_some_and(is_unfinished) && age() >= Some(ABANDONED_AFTER) {
            let _ = fs::remove_file(entry.path());
        }
    }
}
