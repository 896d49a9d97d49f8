//! Moves the metadata log, with the node's vote, to the log directory that `metadata.log.dir` now names.
//!
//! The two directories are on different file systems. With `OLD` and `NEW` for them, the steps are:
//!
//! ```text
//! 1. copy     OLD/__cluster_metadata-0  ->  NEW.metadata-scrap
//! 2. rename   OLD/__cluster_metadata-0  ->  OLD.metadata-log
//! 3. rename   NEW.metadata-scrap        ->  NEW/__cluster_metadata-0
//! 4. rename   OLD.metadata-log          ->  OLD.metadata-scrap, and delete that
//! ```
//!
//! Each step is synced before the next. So after a crash, a folder with the suffix `scrap` is worthless, any
//! other is whole, and there is a whole one. Apache Kafka refuses a second metadata log and unknown folders
//! in a log directory. That is why step 2 comes before step 3, and why the others lie beside the directories.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use super::dirs::partition_files::remove_if_exists;
use super::dirs::reserve;
use super::manager::LOCK_FILE;
use super::meta_properties::CLUSTER_METADATA_DIR_NAME;
use crate::io::disk::{Disk, DiskLock, OpenMode};

const SCRAP: &str = ".metadata-scrap";
const SET_ASIDE: &str = ".metadata-log";
const CHUNK_BYTES: usize = 1024 * 1024;

#[derive(Debug, thiserror::Error)]
pub(crate) enum MetadataMoveError {
    #[error("Cannot move the metadata log, because of {}: {source}", path.display())]
    Io { path: PathBuf, source: io::Error },
    #[error("Cannot move the metadata log, because another process has locked {}.", .0.display())]
    Locked(PathBuf),
    #[error(
        "Both {} and {} hold a metadata log. Keep the one that has the cluster's topics, and move the other away.",
        .0.display(), .1.display()
    )]
    TwoLogs(PathBuf, PathBuf),
}

type MoveResult<T = ()> = Result<T, MetadataMoveError>;

fn at(path: &Path) -> impl FnOnce(io::Error) -> MetadataMoveError {
    |source| MetadataMoveError::Io {
        path: path.to_owned(),
        source,
    }
}

pub(crate) struct MetadataMove<'a> {
    disk: &'a dyn Disk,
    /// All directories of the node, `target` among them.
    dirs: Vec<&'a Path>,
    target: &'a Path,
}

impl<'a> MetadataMove<'a> {
    pub(crate) fn new(disk: &'a dyn Disk, log_dirs: &'a [PathBuf], target: &'a Path) -> Self {
        let others = log_dirs.iter().map(PathBuf::as_path).filter(|dir| *dir != target);
        let dirs = others.chain([target]).collect();
        Self { disk, dirs, target }
    }

    /// The directory to which the metadata log belongs now. A new node has none.
    pub(crate) fn current_dir(&self) -> MoveResult<Option<&'a Path>> {
        Ok(self.find()?.map(|(dir, _)| dir))
    }

    /// Returns the directory and the folder. A log that was set aside counts only if there is no other.
    fn find(&self) -> MoveResult<Option<(&'a Path, PathBuf)>> {
        for folder_of in [log_in, |dir: &Path| beside(dir, SET_ASIDE)] {
            let all = self.dirs.iter().map(|dir| (*dir, folder_of(dir)));
            let mut found = all.filter(|(_, folder)| self.disk.exists(folder));
            match (found.next(), found.next()) {
                (Some((_, one)), Some((_, other))) => return Err(MetadataMoveError::TwoLogs(one, other)),
                (None, _) => {}
                (only, None) => return Ok(only),
            }
        }
        Ok(None)
    }

    /// Makes the move or finishes it, if there is one. The target must be formatted.
    pub(crate) fn run(&self) -> MoveResult {
        let has_remains = |dir: &Path| {
            [SCRAP, SET_ASIDE]
                .iter()
                .any(|it| self.disk.exists(&beside(dir, it)))
        };
        let has_work =
            |dir: &Path| has_remains(dir) || (dir != self.target && self.disk.exists(&log_in(dir)));
        if !self.dirs.iter().any(|dir| has_work(dir)) {
            return Ok(());
        }
        // The pod before this one may still be running, if it was deleted by force.
        let involved = self
            .dirs
            .iter()
            .filter(|dir| **dir == self.target || has_work(dir));
        let _locks: Vec<_> = involved.map(|dir| self.lock(dir)).collect::<MoveResult<_>>()?;
        let Some((dir, folder)) = self.find()? else {
            return Ok(());
        };
        self.clear_remains(dir, &folder)?;
        let destination = log_in(self.target);
        if folder == destination {
            return Ok(());
        }
        tracing::info!(
            "Moving the metadata log from {} to {}.",
            folder.display(),
            destination.display()
        );
        let (copy, set_aside) = (beside(self.target, SCRAP), beside(dir, SET_ASIDE));
        if folder != set_aside && self.disk.exists(&set_aside) {
            return Err(MetadataMoveError::TwoLogs(folder, set_aside));
        }
        // A part of the copy must not keep a full volume full.
        self.copy(&folder, &copy)
            .inspect_err(|_| drop(self.disk.remove_dir_all(&copy)))?;
        if dir != self.target {
            let reserve = dir.join(reserve::FILE_NAME);
            remove_if_exists(self.disk, &reserve).map_err(at(&reserve))?;
        }
        if folder != set_aside {
            self.rename(&folder, &set_aside)?;
        }
        self.rename(&copy, &destination)?;
        self.clear_remains(self.target, &destination)
    }

    fn lock(&self, dir: &Path) -> MoveResult<Box<dyn DiskLock>> {
        let path = dir.join(LOCK_FILE);
        let lock = self.disk.try_lock(&path).map_err(at(&path))?;
        lock.ok_or(MetadataMoveError::Locked(path))
    }

    /// Deletes what a move has left, given that `log`, which belongs to `log_dir`, is the metadata log.
    fn clear_remains(&self, log_dir: &Path, log: &Path) -> MoveResult {
        // A process that was killed may not have synced its last rename.
        self.sync_around(log_dir)?;
        for dir in &self.dirs {
            let (scrap, set_aside) = (beside(dir, SCRAP), beside(dir, SET_ASIDE));
            self.delete_scrap(dir, &scrap)?;
            if set_aside == log || !self.disk.exists(&set_aside) {
                continue;
            }
            // They differ if Apache Kafka has started between steps 2 and 3, and so with an empty log.
            if self.lengths_in(&set_aside)? != self.lengths_in(log)? {
                tracing::warn!(
                    "An interrupted move has left a metadata log in {}, and the node has begun another since. \
                     Delete the folder if the cluster has all its topics.",
                    set_aside.display()
                );
                continue;
            }
            self.rename(&set_aside, &scrap)?;
            self.delete_scrap(dir, &scrap)?;
        }
        Ok(())
    }

    fn delete_scrap(&self, dir: &Path, scrap: &Path) -> MoveResult {
        if !self.disk.exists(scrap) {
            return Ok(());
        }
        // Otherwise a power loss could give the half-deleted folder its former name back.
        self.sync_around(dir)?;
        self.disk.remove_dir_all(scrap).map_err(at(scrap))
    }

    fn lengths_in(&self, folder: &Path) -> MoveResult<BTreeMap<PathBuf, u64>> {
        let names = self.disk.list(folder).map_err(at(folder))?;
        let measure = |(name, _)| {
            let path = folder.join(&name);
            Ok((name, self.disk.file_len(&path).map_err(at(&path))?))
        };
        names.into_iter().map(measure).collect()
    }

    /// It syncs the original too, so that a power loss cannot make the two differ.
    fn copy(&self, from: &Path, to: &Path) -> MoveResult {
        self.disk.create_dir_all(to).map_err(at(to))?;
        let mut chunk = vec![0; CHUNK_BYTES];
        for name in self.lengths_in(from)?.into_keys() {
            let (from, to) = (from.join(&name), to.join(&name));
            let original = self.disk.open(&from, OpenMode::Read).map_err(at(&from))?;
            let copy = self.disk.open(&to, OpenMode::CreateTruncate).map_err(at(&to))?;
            let mut position = 0;
            while let length @ 1.. = original.read_at(&mut chunk, position).map_err(at(&from))? {
                copy.write_all_at(&chunk[..length], position).map_err(at(&to))?;
                position += length as u64;
            }
            original.sync_data().map_err(at(&from))?;
            copy.sync_data().map_err(at(&to))?;
        }
        [from, to].into_iter().try_for_each(|folder| self.sync(folder))
    }

    fn rename(&self, from: &Path, to: &Path) -> MoveResult {
        self.disk.rename(from, to).map_err(at(to))?;
        [to, from]
            .into_iter()
            .try_for_each(|path| self.sync(parent_of(path)))
    }

    fn sync_around(&self, dir: &Path) -> MoveResult {
        [dir, parent_of(dir)]
            .into_iter()
            .try_for_each(|folder| self.sync(folder))
    }

    fn sync(&self, folder: &Path) -> MoveResult {
        self.disk.sync_dir(folder).map_err(at(folder))
    }
}

fn log_in(dir: &Path) -> PathBuf {
    dir.join(CLUSTER_METADATA_DIR_NAME)
}

fn beside(dir: &Path, suffix: &str) -> PathBuf {
    let mut name = dir.file_name().unwrap_or_default().to_owned();
    name.push(suffix);
    dir.with_file_name(name)
}

fn parent_of(path: &Path) -> &Path {
    path.parent()
        .filter(|parent| !parent.as_os_str().is_empty())
        .unwrap_or(Path::new("."))
}

#[cfg(test)]
#[path = "metadata_move_test.rs"]
mod metadata_move_test;
