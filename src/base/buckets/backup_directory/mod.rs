//! The directory of a backup as a bucket: an object is a regular file under its key.
//!
//! ```text
//! folders   reaches the folder of a key without following a symbolic link; reads and deletes there
//! writing   gives a file its key only when it is whole and synced
//! listing   walks the folders, a page of keys at a time
//! ```
//!
//! Each call opens the root anew, and fails if that is gone. The root itself may be a symbolic link.

#[cfg(test)]
mod backup_directory_test;
mod folders;
mod listing;
mod writing;

use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::{self, BoxStream, TryStreamExt};
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use self::folders::{Folders, open_root, split_key};
use self::listing::Listing;
use self::writing::IfPresent;
use crate::directory::{THREADS_MAX, on_thread, read_file, sync_folder};
use crate::{Bucket, StoreError, StoreResult, Upload, damaged, is_plain_key};
use kavka_config::ConfigError;

const SWEEP_INTERVAL: Duration = Duration::from_secs(3600);

#[derive(Clone)]
pub(super) struct BackupDirectory {
    root: Arc<Path>,
    threads: Arc<Semaphore>,
    /// When a write last looked for the unfinished files of killed processes.
    swept: Arc<Mutex<Option<Instant>>>,
}

/// A backup has each object whole in memory. So the pieces are only kept until the end, and an upload that is
/// dropped leaves nothing behind.
struct WholeUpload {
    directory: BackupDirectory,
    key: String,
    pieces: Vec<Bytes>,
}

fn create_root(root: &Path) -> io::Result<()> {
    let missing = root.ancestors().take_while(|folder| !folder.exists()).count();
    DirBuilder::new().recursive(true).mode(0o700).create(root)?;
    root.ancestors().skip(1).take(missing).try_for_each(sync_folder)
}

fn check_key(key: &str) -> StoreResult<()> {
    match is_plain_key(key) {
        true => Ok(()),
        false => Err(damaged("a key leads out of the backup's directory")),
    }
}

impl BackupDirectory {
    pub(super) fn new(root: &Path) -> Self {
        Self {
            root: root.into(),
            threads: Arc::new(Semaphore::new(THREADS_MAX)),
            swept: Arc::default(),
        }
    }

    pub(super) fn open(root: &Path, writes: bool) -> Result<Self, ConfigError> {
        let usable = match fs::read_dir(root) {
            Ok(_) => Ok(()),
            Err(error) if error.kind() != ErrorKind::NotFound => Err(format!("cannot be opened: {error}")),
            Err(_) if writes => create_root(root).map_err(|error| format!("cannot be created: {error}")),
            Err(_) => Err("does not exist".to_owned()),
        };
        usable
            .map_err(|why| ConfigError::rule(format!("The backup's directory {} {why}.", root.display())))?;
        Ok(Self::new(root))
    }

    /// Runs `work` on a thread that may block, and hands it the open root.
    fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Self, &File) -> StoreResult<T> + Send + 'static,
    ) -> BoxFuture<'static, StoreResult<T>> {
        let directory = self.clone();
        Box::pin(on_thread(self.threads.clone(), move || {
            let root = open_root(&directory.root).map_err(|error| directory.failure("", &error))?;
            work(&directory, &root)
        }))
    }

    fn failure(&self, key: &str, error: &io::Error) -> StoreError {
        let text = format!("{}: {error}", self.root.join(key).display());
        match error.kind() {
            ErrorKind::InvalidData => StoreError::Damaged(text),
            _ => StoreError::Unavailable(text),
        }
    }

    fn is_sweep_due(&self) -> bool {
        let mut swept = self.swept.lock();
        let is_due = swept.is_none_or(|last| last.elapsed() >= SWEEP_INTERVAL);
        if is_due {
            *swept = Some(Instant::now());
        }
        is_due
    }

    fn put(
        &self,
        key: String,
        pieces: Vec<Bytes>,
        if_present: IfPresent,
    ) -> BoxFuture<'static, StoreResult<bool>> {
        self.run(move |directory, root| {
            check_key(&key)?;
            if directory.is_sweep_due() {
                writing::remove_abandoned(&directory.root);
            }
            writing::put(root, &key, &pieces, if_present).map_err(|error| directory.failure(&key, &error))
        })
    }

    /// Begins a listing unless it is given one, and returns its next keys.
    fn next_page(
        &self,
        folder: &str,
        listing: Option<Listing>,
    ) -> BoxFuture<'static, StoreResult<(Vec<String>, Listing)>> {
        let folder = folder.to_owned();
        self.run(move |directory, root| {
            if !folder.is_empty() {
                check_key(folder.strip_suffix('/').unwrap_or_default())?;
            }
            let failed = |error| directory.failure(&folder, &error);
            let mut listing = match listing {
                Some(listing) => listing,
                None => Listing::begin(root, &folder).map_err(failed)?,
            };
            Ok((listing.next_page().map_err(failed)?, listing))
        })
    }
}

impl Bucket for BackupDirectory {
    fn create<'a>(&'a self, key: &'a str, _size: u64) -> BoxFuture<'a, StoreResult<Box<dyn Upload>>> {
        let upload = WholeUpload {
            directory: self.clone(),
            key: key.to_owned(),
            pieces: Vec::new(),
        };
        Box::pin(async { Ok(Box::new(upload) as Box<dyn Upload>) })
    }

    fn create_new<'a>(&'a self, key: &'a str, bytes: Bytes) -> BoxFuture<'a, StoreResult<bool>> {
        self.put(key.to_owned(), vec![bytes], IfPresent::Keep)
    }

    fn list<'a>(&'a self, folder: &'a str) -> BoxStream<'a, StoreResult<String>> {
        let pages = stream::try_unfold(None, move |listing| async move {
            let (keys, listing) = self.next_page(folder, listing).await?;
            let has_keys = !keys.is_empty();
            StoreResult::Ok(has_keys.then_some((stream::iter(keys.into_iter().map(Ok)), Some(listing))))
        });
        Box::pin(pages.try_flatten())
    }

    fn get<'a>(
        &'a self,
        key: &'a str,
        range: Option<Range<u64>>,
        bytes_max: usize,
    ) -> BoxFuture<'a, StoreResult<Bytes>> {
        let key = key.to_owned();
        self.run(move |directory, root| {
            check_key(&key)?;
            let failed = |error: io::Error| match error.kind() {
                ErrorKind::NotFound => StoreError::Missing(key.clone()),
                _ => directory.failure(&key, &error),
            };
            let (folder, name) = split_key(&key);
            let file = Folders::open(root, folder).and_then(|folders| folders.open_file(name));
            read_file(&file.map_err(failed)?, range, bytes_max, &failed)
        })
    }

    fn delete<'a>(&'a self, keys: &'a [String]) -> BoxFuture<'a, StoreResult<()>> {
        let keys = keys.to_vec();
        self.run(move |directory, root| {
            keys.iter().try_for_each(|key| check_key(key))?;
            // Neighbouring keys in the same folder share one sync.
            for neighbours in keys.chunk_by(|one, next| split_key(one).0 == split_key(next).0) {
                let (folder, _) = split_key(&neighbours[0]);
                let names = neighbours.iter().map(|key| split_key(key).1);
                if let Err(error) = Folders::open(root, folder).and_then(|folders| folders.remove(names))
                    && error.kind() != ErrorKind::NotFound
                {
                    return Err(directory.failure(folder, &error));
                }
            }
            Ok(())
        })
    }
}

impl Upload for WholeUpload {
    fn write(&mut self, bytes: Bytes) -> BoxFuture<'_, StoreResult<()>> {
        self.pieces.push(bytes);
        Box::pin(async { Ok(()) })
    }

    fn finish(self: Box<Self>) -> BoxFuture<'static, StoreResult<()>> {
        let stored = self.directory.put(self.key, self.pieces, IfPresent::Replace);
        Box::pin(async { stored.await.map(drop) })
    }
}
