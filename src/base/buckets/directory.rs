//! A directory as a bucket, laid out as by Aiven's plug-in: an object is a file under its key.
//!
//! The root is never created. If it is missing, a volume may not be mounted, and segments must then neither
//! be stored on the wrong disk nor count as deleted. Every call fails until it is there. An unmounted volume
//! may also leave an empty root behind, which looks like a new store. So a caller that knows of copied
//! segments calls `check_not_replaced`, which refuses an empty root.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::ops::Range;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;

use crate::backup_directory::BackupDirectory;
use crate::{
    Bucket, StoreError, StoreResult, Upload, blocking, damaged, interrupted, is_plain_key, too_large,
};
use kavka_io::disk::DATA_DIR_MODE;
use kavka_telemetry::warn;

/// A stalled volume holds at most this many threads of the blocking pool for reads, and as many for writes.
pub(super) const THREADS_MAX: usize = 16;
/// An upload syncs as it goes, so that the syncs of logs on the same device never wait for a whole segment.
const UNSYNCED_BYTES_MAX: usize = 32 << 20;

#[derive(Clone)]
pub(super) struct Directory {
    root: Arc<Path>,
    readers: Arc<Semaphore>,
    writers: Arc<Semaphore>,
    /// The same directory, for the calls that must never show a part of an object.
    atomic: BackupDirectory,
    runtime: Handle,
}

/// Unless it is finished, the file is removed when this is dropped.
struct NewFile {
    directory: Directory,
    key: String,
    file: File,
    unsynced_bytes: usize,
    is_finished: bool,
}

/// The file moves to the thread that writes, so this holds `None` meanwhile, and also after a failure.
struct FileUpload(Option<NewFile>);

pub(super) async fn on_thread<T: Send + 'static>(
    threads: Arc<Semaphore>,
    work: impl FnOnce() -> StoreResult<T> + Send + 'static,
) -> StoreResult<T> {
    let permit = threads.acquire_owned().await.map_err(|_| interrupted())?;
    blocking(move || {
        let _permit = permit;
        work()
    })
    .await
}

impl Directory {
    pub(super) fn new(root: &Path, runtime: &Handle) -> Self {
        let directory = Self {
            root: root.into(),
            readers: Arc::new(Semaphore::new(THREADS_MAX)),
            writers: Arc::new(Semaphore::new(THREADS_MAX)),
            atomic: BackupDirectory::new(root),
            runtime: runtime.clone(),
        };
        directory.in_background(|directory| {
            if let Err(error) = directory.check_root() {
                warn!("Nothing can be tiered yet: {error}.");
            }
        });
        directory
    }

    fn in_background(&self, work: impl FnOnce(&Self) + Send + 'static) {
        let directory = self.clone();
        self.runtime.spawn(on_thread(self.writers.clone(), move || {
            work(&directory);
            Ok(())
        }));
    }

    fn check_root(&self) -> StoreResult<()> {
        match self.root.is_dir() {
            true => Ok(()),
            false => Err(StoreError::Unavailable(format!(
                "the store's directory {} is missing or is no directory; mount or create it",
                self.root.display()
            ))),
        }
    }

    fn check_has_entries(&self) -> StoreResult<()> {
        self.check_root()?;
        let is_empty = fs::read_dir(&self.root).is_ok_and(|mut entries| entries.next().is_none());
        match is_empty {
            false => Ok(()),
            true => Err(StoreError::Unavailable(format!(
                "the store's directory {} is empty, although segments were copied to it; mount it, or put any \
                 file there if they are lost for good",
                self.root.display()
            ))),
        }
    }

    fn path_of(&self, key: &str) -> StoreResult<PathBuf> {
        match is_plain_key(key) {
            true => Ok(self.root.join(key)),
            false => Err(damaged("a key leads out of the store's directory")),
        }
    }

    /// The folders between the root and the file, the innermost first.
    fn folders_of(&self, key: &str) -> Vec<PathBuf> {
        key.rmatch_indices('/')
            .map(|(end, _)| self.root.join(&key[..end]))
            .collect()
    }

    fn failure(&self, key: &str, error: &io::Error) -> StoreError {
        match self.check_root() {
            Err(missing) => missing,
            Ok(()) if error.kind() == ErrorKind::NotFound => StoreError::Missing(key.to_owned()),
            Ok(()) => StoreError::Unavailable(format!("{}: {error}", self.root.join(key).display())),
        }
    }

    fn create_file(self, key: String) -> StoreResult<NewFile> {
        let path = self.path_of(&key)?;
        let attempt = || {
            for folder in self.folders_of(&key).iter().rev() {
                match fs::DirBuilder::new().mode(DATA_DIR_MODE).create(folder) {
                    Err(error) if error.kind() != ErrorKind::AlreadyExists => return Err(error),
                    _ => {}
                }
            }
            File::create(&path)
        };
        // A deletion, also one of another broker, may remove a folder that is still empty. So there are three
        // attempts.
        let created = attempt().or_else(|_| attempt()).or_else(|_| attempt());
        let file = created.map_err(|error| self.failure(&key, &error))?;
        Ok(NewFile {
            directory: self,
            key,
            file,
            unsynced_bytes: 0,
            is_finished: false,
        })
    }

    fn read(&self, key: &str, range: Option<Range<u64>>, bytes_max: usize) -> StoreResult<Bytes> {
        let failed = |error| self.failure(key, &error);
        let file = File::open(self.path_of(key)?).map_err(failed)?;
        read_file(&file, range, bytes_max, &failed)
    }

    fn remove(&self, keys: &[String]) -> StoreResult<()> {
        for key in keys {
            match fs::remove_file(self.path_of(key)?).map_err(|error| self.failure(key, &error)) {
                Ok(()) | Err(StoreError::Missing(_)) => {}
                Err(error) => return Err(error),
            }
        }
        // Without a sync of its folder, a loss of power could bring back a file that nobody will delete
        // again. Neighbouring keys in the same folder share one sync.
        let mut last_synced = None;
        for key in keys {
            let kept = self.remove_empty_folders(key);
            if last_synced.as_ref() != Some(&kept) {
                match sync_folder(&kept).map_err(|error| self.failure(key, &error)) {
                    Ok(()) | Err(StoreError::Missing(_)) => last_synced = Some(kept),
                    Err(error) => return Err(error),
                }
            }
        }
        Ok(())
    }

    /// Removes the key's folders from the inside out, and returns the first one that stays.
    fn remove_empty_folders(&self, key: &str) -> PathBuf {
        for folder in self.folders_of(key) {
            match fs::remove_dir(&folder) {
                Err(error) if error.kind() != ErrorKind::NotFound => return folder,
                _ => {}
            }
        }
        self.root.to_path_buf()
    }
}

pub(super) fn read_file(
    file: &File,
    range: Option<Range<u64>>,
    bytes_max: usize,
    failed: &dyn Fn(io::Error) -> StoreError,
) -> StoreResult<Bytes> {
    let range = match range {
        Some(range) => range,
        None => 0..file.metadata().map_err(failed)?.len(),
    };
    let length = usize::try_from(range.end.saturating_sub(range.start)).unwrap_or(usize::MAX);
    if length > bytes_max {
        return Err(too_large(bytes_max));
    }
    let mut bytes = Vec::with_capacity(length);
    while bytes.len() < length {
        let position = range.start + bytes.len() as u64;
        match rustix::io::pread(file, rustix::buffer::spare_capacity(&mut bytes), position) {
            Ok(0) => break,
            Ok(_) | Err(rustix::io::Errno::INTR) => {}
            Err(error) => return Err(failed(error.into())),
        }
    }
    // `pread` fills all spare capacity, and the vector may have got more than was asked for.
    bytes.truncate(length);
    Ok(bytes.into())
}

pub(super) fn sync_folder(folder: &Path) -> io::Result<()> {
    File::open(folder)?.sync_all()
}

impl Bucket for Directory {
    fn create<'a>(&'a self, key: &'a str, _size: u64) -> BoxFuture<'a, StoreResult<Box<dyn Upload>>> {
        let (directory, key) = (self.clone(), key.to_owned());
        Box::pin(on_thread(self.writers.clone(), move || {
            Ok(Box::new(FileUpload(Some(directory.create_file(key)?))) as Box<dyn Upload>)
        }))
    }

    fn create_new<'a>(&'a self, key: &'a str, bytes: Bytes) -> BoxFuture<'a, StoreResult<bool>> {
        self.atomic.create_new(key, bytes)
    }

    fn list<'a>(&'a self, folder: &'a str) -> BoxStream<'a, StoreResult<String>> {
        self.atomic.list(folder)
    }

    fn get<'a>(
        &'a self,
        key: &'a str,
        range: Option<Range<u64>>,
        bytes_max: usize,
    ) -> BoxFuture<'a, StoreResult<Bytes>> {
        let (directory, key) = (self.clone(), key.to_owned());
        Box::pin(on_thread(self.readers.clone(), move || {
            directory.read(&key, range, bytes_max)
        }))
    }

    fn delete<'a>(&'a self, keys: &'a [String]) -> BoxFuture<'a, StoreResult<()>> {
        let (directory, keys) = (self.clone(), keys.to_vec());
        Box::pin(on_thread(self.writers.clone(), move || directory.remove(&keys)))
    }

    fn check_not_replaced(&self) -> BoxFuture<'_, StoreResult<()>> {
        let directory = self.clone();
        Box::pin(on_thread(self.writers.clone(), move || {
            directory.check_has_entries()
        }))
    }
}

impl NewFile {
    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.file.write_all(bytes)?;
        self.unsynced_bytes += bytes.len();
        if self.unsynced_bytes >= UNSYNCED_BYTES_MAX {
            self.unsynced_bytes = 0;
            self.file.sync_data()?;
        }
        Ok(())
    }

    fn finish(&mut self) -> io::Result<()> {
        self.file.sync_all()?;
        self.directory
            .folders_of(&self.key)
            .iter()
            .try_for_each(|folder| sync_folder(folder))?;
        sync_folder(&self.directory.root)?;
        self.is_finished = true;
        Ok(())
    }
}

impl Drop for NewFile {
    fn drop(&mut self) {
        if !self.is_finished {
            let key = std::mem::take(&mut self.key);
            // If this fails, the deletion of the unfinished segment removes the file.
            self.directory
                .in_background(|directory| drop(directory.remove(&[key])));
        }
    }
}

impl FileUpload {
    async fn run(
        &mut self,
        step: impl FnOnce(&mut NewFile) -> io::Result<()> + Send + 'static,
    ) -> StoreResult<()> {
        let mut file = self.0.take().ok_or_else(interrupted)?;
        let done = on_thread(file.directory.writers.clone(), move || match step(&mut file) {
            Ok(()) => Ok(file),
            Err(error) => Err(file.directory.failure(&file.key, &error)),
        });
        self.0 = Some(done.await?);
        Ok(())
    }
}

impl Upload for FileUpload {
    fn write(&mut self, bytes: Bytes) -> BoxFuture<'_, StoreResult<()>> {
        Box::pin(self.run(move |file| file.append(&bytes)))
    }

    fn finish(mut self: Box<Self>) -> BoxFuture<'static, StoreResult<()>> {
        Box::pin(async move { self.run(NewFile::finish).await })
    }
}
