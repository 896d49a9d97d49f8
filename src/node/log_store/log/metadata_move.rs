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
//! Each step is synced before the next. So after a crash, a `.metadata-scrap` folder is worthless, any other
//! folder is whole, and there is a whole one. A log is set aside by moving it to `.metadata-log`.
//!
//! Apache Kafka refuses a second metadata log, which is why step 2 comes before step 3. It also refuses
//! unknown folders in a log directory, which is why the two temporary folders lie beside the directories.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::io;
use std::path::{Path, PathBuf};

use super::dirs::partition_files::remove_if_exists;
use super::manager::LOCK_FILE;
use super::meta_properties::CLUSTER_METADATA_DIR_NAME;
use kavka_io::disk::{Disk, DiskLock, OpenMode};
use kavka_io::private_files::RESERVE;
use kavka_telemetry::{info, warn};

const SCRAP: &str = ".metadata-scrap";
const SET_ASIDE: &str = ".metadata-log";
const CHUNK_BYTES: usize = 1024 * 1024;

#[derive(Debug, thiserror::Error)]
pub enum MetadataMoveError {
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

/// For `map_err`: adds the path to an I/O error.
fn at(path: &Path) -> impl FnOnce(io::Error) -> MetadataMoveError {
    |source| MetadataMoveError::Io {
        path: path.to_owned(),
        source,
    }
}

pub struct MetadataMove<'a> {
    disk: &'a dyn Disk,
    /// All directories of the node, `target` among them.
    dirs: Vec<&'a Path>,
    target: &'a Path,
}

impl<'a> MetadataMove<'a> {
    pub fn new(disk: &'a dyn Disk, log_dirs: &'a [PathBuf], target: &'a Path) -> Self {
        let others = log_dirs.iter().map(PathBuf::as_path).filter(|dir| *dir != target);
        let dirs = others.chain([target]).collect();
        Self { disk, dirs, target }
    }

    /// The directory to which the metadata log belongs now. A new node has none.
    pub fn current_dir(&self) -> MoveResult<Option<&'a Path>> {
        Ok(self.find()?.map(|(dir, _)| dir))
    }

    /// Returns the directory and the folder. A log that was set aside counts only if there is no other.
    fn find(&self) -> MoveResult<Option<(&'a Path, PathBuf)>> {
        match self.find_only(log_in)? {
            Some(found) => Ok(Some(found)),
            None => self.find_only(|dir| beside(dir, SET_ASIDE)),
        }
    }

    /// Finds the directory for which `folder_of(directory)` exists. It is an error if two have one.
    fn find_only(&self, folder_of: impl Fn(&Path) -> PathBuf) -> MoveResult<Option<(&'a Path, PathBuf)>> {
        let all = self.dirs.iter().map(|dir| (*dir, folder_of(dir)));
        let mut found = all.filter(|(_, folder)| self.disk.exists(folder));
        match (found.next(), found.next()) {
            (Some((_, one)), Some((_, other))) => Err(MetadataMoveError::TwoLogs(one, other)),
            (only, _) => Ok(only),
        }
    }

    /// True if the directory has the remains of a move beside it, or a metadata log that has to leave it.
    fn has_work(&self, dir: &Path) -> bool {
        let has_remains = self.disk.exists(&beside(dir, SCRAP)) || self.disk.exists(&beside(dir, SET_ASIDE));
        has_remains || (dir != self.target && self.disk.exists(&log_in(dir)))
    }

    /// Makes the move or finishes it, if there is one. The target must be formatted.
    pub fn run(&self) -> MoveResult {
        if !self.dirs.iter().any(|dir| self.has_work(dir)) {
            return Ok(());
        }
        // The locks keep out this node's previous Kubernetes pod, which may still run if it was deleted by
        // force.
        let involved = self
            .dirs
            .iter()
            .filter(|dir| **dir == self.target || self.has_work(dir));
        let _locks: Vec<_> = involved.map(|dir| self.lock(dir)).collect::<MoveResult<_>>()?;
        let Some((dir, folder)) = self.find()? else {
            return Ok(());
        };
        self.clear_remains(dir, &folder)?;
        if folder == log_in(self.target) {
            return Ok(());
        }
        self.move_to_target(dir, folder)
    }

    /// Takes steps 1 to 4. `folder` is the metadata log: it lies in `dir`, or is set aside beside it already.
    fn move_to_target(&self, dir: &Path, folder: PathBuf) -> MoveResult {
        let destination = log_in(self.target);
        info!(
            "Moving the metadata log from {} to {}.",
            folder.display(),
            destination.display()
        );
        let (copy, set_aside) = (beside(self.target, SCRAP), beside(dir, SET_ASIDE));
        let is_set_aside = folder == set_aside;
        if !is_set_aside && self.disk.exists(&set_aside) {
            return Err(MetadataMoveError::TwoLogs(folder, set_aside));
        }
        if let Err(error) = self.copy(&folder, &copy) {
            // If the volume has filled up, a partial copy must not keep it full.
            let _ = self.disk.remove_dir_all(&copy);
            return Err(error);
        }
        if dir != self.target {
            // The old directory may be out of use from now on. If it is not, it gets its reserve again.
            let reserve = dir.join(RESERVE);
            remove_if_exists(self.disk, &reserve).map_err(at(&reserve))?;
        }
        if !is_set_aside {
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
        self.sync_with_parent(log_dir)?;
        for dir in &self.dirs {
            let (scrap, set_aside) = (beside(dir, SCRAP), beside(dir, SET_ASIDE));
            self.delete_scrap(dir, &scrap)?;
            if set_aside == log || !self.disk.exists(&set_aside) {
                continue;
            }
            // The set-aside log is deleted only if `log` is its copy. The two differ if Apache Kafka has
            // started between steps 2 and 3: it then found no metadata log, and began an empty one.
            if self.lengths_in(&set_aside)? != self.lengths_in(log)? {
                warn!(
                    "An interrupted move has left a metadata log in {}, and the node has begun another \
                     since. Delete the directory if the cluster has all its topics.",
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
        self.sync_with_parent(dir)?;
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

    /// Copies a folder durably. The original is synced too, so that a power loss cannot make the two differ.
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
        self.sync(from)?;
        self.sync(to)
    }

    fn rename(&self, from: &Path, to: &Path) -> MoveResult {
        self.disk.rename(from, to).map_err(at(to))?;
        self.sync(parent_of(to))?;
        self.sync(parent_of(from))
    }

    fn sync_with_parent(&self, dir: &Path) -> MoveResult {
        self.sync(dir)?;
        self.sync(parent_of(dir))
    }

    fn sync(&self, folder: &Path) -> MoveResult {
        self.disk.sync_dir(folder).map_err(at(folder))
    }
}

/// Copies the metadata log of `dir` to a stray's folder, which no release and no Apache Kafka loads or
/// deletes. The label has an offset, so a node that fails again and again makes only one copy.
pub fn save_as_stray(disk: &dyn Disk, dir: &Path, label: impl Display) -> MoveResult<PathBuf> {
    let (partial, saved) = (stray_path(dir, "partial"), stray_path(dir, label));
    let mover = MetadataMove::new(disk, &[], dir);
    if !disk.exists(&saved) {
        mover.delete_scrap(dir, &partial)?;
        mover
            .copy(&log_in(dir), &partial)
            .inspect_err(|_| drop(disk.remove_dir_all(&partial)))?;
        disk.rename(&partial, &saved).map_err(at(&saved))?;
    }
    mover.sync(dir).map(|()| saved)
}

pub fn stray_path(dir: &Path, label: impl Display) -> PathBuf {
    dir.join(format!("{CLUSTER_METADATA_DIR_NAME}.{label}-stray"))
}

fn log_in(dir: &Path) -> PathBuf {
    dir.join(CLUSTER_METADATA_DIR_NAME)
}

/// The path of `dir` with `suffix` added to its last name, which makes it a sibling of `dir`.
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
