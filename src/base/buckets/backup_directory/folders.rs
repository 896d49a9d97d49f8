//! The folders from the root to a key. Each is opened within the one before it and never through a symbolic
//! link, so not even a link that appears meanwhile leads out of the root.
//!
//! What a backup cannot have, such as a link or a FIFO, is an error of the kind `InvalidData`.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::fd::AsFd;
use std::path::Path;

use rustix::fs::{AtFlags, FileType, Mode, OFlags, mkdirat, openat, statat, unlinkat};
use rustix::io::Errno;

const READING: OFlags = OFlags::RDONLY.union(OFlags::CLOEXEC);

pub(super) struct Folders<'a> {
    root: &'a File,
    /// The folders below the root with their names, the innermost last.
    below: Vec<(&'a str, File)>,
}

/// Returns a key's folder and its name there.
pub(super) fn split_key(key: &str) -> (&str, &str) {
    key.rsplit_once('/').unwrap_or(("", key))
}

pub(super) fn open_root(path: &Path) -> io::Result<File> {
    Ok(rustix::fs::open(path, READING | OFlags::DIRECTORY, Mode::empty())?.into())
}

pub(super) fn open_folder(parent: impl AsFd, name: &str) -> io::Result<File> {
    match openat(
        parent,
        name,
        READING | OFlags::DIRECTORY | OFlags::NOFOLLOW,
        Mode::empty(),
    ) {
        Err(Errno::NOTDIR | Errno::LOOP) => Err(io::Error::new(
            ErrorKind::InvalidData,
            format!("{name} must be a directory, and not a symbolic link"),
        )),
        opened => Ok(opened?.into()),
    }
}

pub(super) fn type_of(parent: impl AsFd, name: &str) -> io::Result<FileType> {
    let status = statat(parent, name, AtFlags::SYMLINK_NOFOLLOW)?;
    Ok(FileType::from_raw_mode(status.st_mode))
}

impl<'a> Folders<'a> {
    pub(super) fn open(root: &'a File, folder: &'a str) -> io::Result<Self> {
        Self::descend(root, folder, |parent, name| open_folder(parent, name))
    }

    pub(super) fn create(root: &'a File, folder: &'a str) -> io::Result<Self> {
        Self::descend(root, folder, |parent, name| {
            match mkdirat(parent, name, Mode::from_raw_mode(0o777)) {
                Ok(()) | Err(Errno::EXIST) => open_folder(parent, name),
                Err(error) => Err(error.into()),
            }
        })
    }

    fn descend(
        root: &'a File,
        folder: &'a str,
        step: fn(&File, &str) -> io::Result<File>,
    ) -> io::Result<Self> {
        let mut folders = Self {
            root,
            below: Vec::new(),
        };
        for name in folder.split_terminator('/') {
            folders.below.push((name, step(folders.innermost(), name)?));
        }
        Ok(folders)
    }

    pub(super) fn innermost(&self) -> &File {
        self.below.last().map_or(self.root, |(_, folder)| folder)
    }

    /// Syncs all of them, because whoever has created one may not have synced its parent yet.
    pub(super) fn sync(&self) -> io::Result<()> {
        self.below.iter().try_for_each(|(_, folder)| folder.sync_all())?;
        self.root.sync_all()
    }

    /// Opening a device may have effects, so the type is checked before. It may change, so also afterwards.
    pub(super) fn open_file(&self, name: &str) -> io::Result<File> {
        if type_of(self.innermost(), name)? == FileType::RegularFile {
            let flags = READING | OFlags::NOFOLLOW | OFlags::NONBLOCK;
            let file = File::from(openat(self.innermost(), name, flags, Mode::empty())?);
            if file.metadata()?.is_file() {
                return Ok(file);
            }
        }
        Err(io::Error::new(ErrorKind::InvalidData, "it is not a regular file"))
    }

    /// Durably removes files of the innermost folder, and then the folders that this leaves empty.
    pub(super) fn remove(mut self, names: impl Iterator<Item = &'a str>) -> io::Result<()> {
        for name in names {
            match unlinkat(self.innermost(), name, AtFlags::empty()) {
                Ok(()) | Err(Errno::NOENT) => {}
                Err(error) => return Err(error.into()),
            }
        }
        while let Some((name, folder)) = self.below.pop() {
            match unlinkat(self.innermost(), name, AtFlags::REMOVEDIR) {
                Ok(()) | Err(Errno::NOENT) => {}
                Err(_) => return folder.sync_all(),
            }
        }
        self.root.sync_all()
    }
}
