//! What every store offers, and how it fails.

use std::ops::Range;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;

/// The limit of S3, GCS and Azure.
const KEY_BYTES_MAX: usize = 1024;

/// The text of an error holds no secret, so it may be logged.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    #[error("the store lacks the object {0}")]
    Missing(String),
    #[error("{0}")]
    Unavailable(String),
    #[error("{0}")]
    Damaged(String),
    /// The local segment could not be read to its end.
    #[error("{0}")]
    Source(String),
}

impl StoreError {
    /// True if asking again is not likely to help.
    pub fn is_loss(&self) -> bool {
        matches!(self, Self::Missing(_) | Self::Damaged(_))
    }
}

pub type StoreResult<T> = Result<T, StoreError>;

/// A flat store of objects.
pub trait Bucket: Send + Sync + 'static {
    /// `size` is an estimate of the object's size. An upload that is dropped before its end is aborted.
    fn create<'a>(&'a self, key: &'a str, size: u64) -> BoxFuture<'a, StoreResult<Box<dyn Upload>>>;
    /// Stores the whole object durably, or nothing. It returns false, and changes nothing, if the key exists.
    /// That object may be the caller's own, if a request took effect and was then repeated.
    fn create_new<'a>(&'a self, key: &'a str, bytes: Bytes) -> BoxFuture<'a, StoreResult<bool>>;
    /// Returns the whole keys at any depth below `folder`, in any order. `folder` is empty or ends in a
    /// slash. A missing folder has no keys, but a missing bucket is an error. Objects that are created or
    /// deleted meanwhile may be listed or not.
    fn list<'a>(&'a self, folder: &'a str) -> BoxStream<'a, StoreResult<String>>;
    /// Without a range, it returns the whole object if that has at most `bytes_max`.
    fn get<'a>(
        &'a self,
        key: &'a str,
        range: Option<Range<u64>>,
        bytes_max: usize,
    ) -> BoxFuture<'a, StoreResult<Bytes>>;
    /// An object that is missing counts as deleted.
    fn delete<'a>(&'a self, keys: &'a [String]) -> BoxFuture<'a, StoreResult<()>>;
    /// Is called when segments are known to have been copied. It fails if the store looks like another one,
    /// such as the empty mount point of a volume that is not mounted.
    fn check_not_replaced(&self) -> BoxFuture<'_, StoreResult<()>> {
        Box::pin(async { Ok(()) })
    }
}

pub trait Upload: Send {
    fn write(&mut self, bytes: Bytes) -> BoxFuture<'_, StoreResult<()>>;
    /// The object is durable when this returns.
    fn finish(self: Box<Self>) -> BoxFuture<'static, StoreResult<()>>;
}

/// False for a key that could lead out of a directory, or that a store would take for another one.
pub fn is_plain_key(key: &str) -> bool {
    key.len() <= KEY_BYTES_MAX
        && !key.contains(char::is_control)
        && key.split('/').all(|name| !["", ".", ".."].contains(&name))
}

pub fn damaged(what: impl Into<String>) -> StoreError {
    StoreError::Damaged(what.into())
}

/// Runs work that computes for long or waits for a disk.
pub async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> StoreResult<T> + Send + 'static,
) -> StoreResult<T> {
    let ended = kavka_io::threads::spawn_blocking(work).await;
    ended.unwrap_or_else(|_| Err(interrupted()))
}

pub fn interrupted() -> StoreError {
    StoreError::Unavailable("the work on the remote store was interrupted".to_owned())
}

pub fn too_large(bytes_max: usize) -> StoreError {
    damaged(format!("an object has more than the expected {bytes_max} bytes"))
}
