//! The objects of remote segments, in the format of Aiven's `tiered-storage-for-apache-kafka`.
//!
//! ```text
//! reading/   answers reads from one bounded cache, downloads what is missing, and reads ahead
//! upload     writes the three objects of a segment: its log, its indexes and its manifest
//! objects    what both share: the bucket behind time limits, the settings and the key pairs
//! failures   which sorts of request fail at present
//! format/    keys, manifests, chunks, encryption and indexes
//! ```
//!
//! A segment's *manifest* says how its other objects are laid out. Aiven's format cuts its log into chunks.
//! kavka downloads and caches a *block* at a time: as many whole chunks as fit into a MiB, or one larger
//! chunk. If the object equals the file, a block is a MiB whatever the chunks are.

mod failures;
mod format;
mod objects;
mod reading;
#[cfg(test)]
mod store_test;
#[cfg(test)]
mod test_support;
mod upload;

use std::ops::Range;
use std::sync::Arc;
use std::task::{Poll, Waker};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use tokio::runtime::Handle;

pub(crate) use self::failures::StoreFailures;
use self::objects::Objects;
use self::reading::Reader;
use self::upload::Uploader;
use super::RemoteSegment;
use kavka_buckets::{Bucket, StoreResult, blocking, damaged, interrupted};
use kavka_concepts::node_report::StoreRequest;
use kavka_config::store_settings::StoreSettings;
use kavka_config::{ConfigError, KafkaConfig};
use kavka_io::disk::FileSlice;
use kavka_io::memory::usable_bytes;
use kavka_log::leader_epoch_cache::EpochEntry;
use kavka_log::{AbortedTxn, SegmentIndexes, TimestampAndOffset};

/// The local segment that is being copied.
pub trait SegmentSource: Send {
    /// Returns the next whole batches, or `None` at the end.
    fn next_piece(&mut self) -> BoxFuture<'_, StoreResult<Option<Bytes>>>;
    /// Must be called only after the last piece.
    fn take_indexes(&mut self) -> SegmentIndexes;
}

pub struct ReadRequest<'a> {
    pub segment: &'a Arc<RemoteSegment>,
    /// The read begins with the batch that holds `offsets.start`, or the next one. It has no batch that
    /// begins at or above `offsets.end`.
    pub offsets: Range<i64>,
    pub max_bytes: usize,
    /// The first batch is returned even if it is larger than `max_bytes`.
    pub min_one_batch: bool,
    /// The segment that a reader will want after this one.
    pub next: Option<&'a Arc<RemoteSegment>>,
}

pub enum RemoteRead {
    Records {
        /// Whole batches whose checksums are right.
        slice: FileSlice,
        next_offset: i64,
        has_transactions: bool,
    },
    /// The first batch is larger than `max_bytes`.
    TooLarge,
    /// The segment has no batch within the offsets, because it was once compacted.
    Gap,
}

/// Lowers the default size of the cache to a quarter of the `usable` memory, so that a small container has
/// room for the rest of the node.
fn cache_bytes_within(usable: u64, default: usize) -> usize {
    const CACHE_BYTES_MIN: u64 = 16 << 20;
    (usable / 4).max(CACHE_BYTES_MIN).min(default as u64) as usize
}

/// Reads and writes segments in the format of Aiven's plug-in.
pub struct SegmentStore {
    objects: Arc<Objects>,
    uploader: Uploader,
    reader: Arc<Reader>,
}

impl SegmentStore {
    /// Sends no request yet. Without a `bucket`, it opens that of the settings. All work runs on `runtime`.
    pub fn new(
        config: &KafkaConfig,
        bucket: Option<Arc<dyn Bucket>>,
        runtime: Handle,
    ) -> Result<Self, ConfigError> {
        let mut settings = StoreSettings::of(config)?;
        if config.original("kavka.remote.cache.bytes").is_none() {
            settings.cache_bytes = cache_bytes_within(usable_bytes(), settings.cache_bytes);
        }
        let bucket = match bucket {
            Some(bucket) => bucket,
            None => kavka_buckets::open(&settings, &runtime)?,
        };
        let objects = Arc::new(Objects::new(bucket, settings)?);
        Ok(Self {
            uploader: Uploader::new(objects.clone()),
            reader: Reader::start(objects.clone(), runtime),
            objects,
        })
    }

    /// Returns when all three objects are durable. The result is the segment's custom metadata, which the
    /// caller stores in `__remote_log_metadata`.
    pub async fn upload(
        &self,
        segment: &RemoteSegment,
        source: &mut dyn SegmentSource,
    ) -> StoreResult<Option<Bytes>> {
        let uploaded = self.uploader.upload(segment, source).await;
        self.failures().note(StoreRequest::Copy, uploaded.as_ref().err());
        uploaded
    }

    /// See [`Bucket::check_not_replaced`].
    pub async fn check_not_replaced(&self) -> StoreResult<()> {
        self.objects.bucket.check_not_replaced().await
    }

    /// Deletes whatever a copy of this segment has left, whole or not.
    pub async fn delete(&self, segment: &RemoteSegment) -> StoreResult<()> {
        let deleted = self.objects.delete(segment).await;
        self.failures().note(StoreRequest::Delete, deleted.as_ref().err());
        deleted
    }

    pub fn failures(&self) -> &StoreFailures {
        &self.objects.failures
    }

    /// Answers from the cache, or begins the downloads that are missing and wakes `waker` when one has ended.
    pub fn poll_read(&self, request: &ReadRequest<'_>, waker: &Waker) -> Poll<StoreResult<RemoteRead>> {
        self.reader.poll_read(request, waker)
    }

    /// The segment's transaction index, like [`Self::poll_read`].
    pub fn poll_aborted(
        &self,
        segment: &Arc<RemoteSegment>,
        waker: &Waker,
    ) -> Poll<StoreResult<Arc<[AbortedTxn]>>> {
        if !segment.may_have_aborts {
            return Poll::Ready(Ok(Arc::default()));
        }
        self.reader
            .poll_indexes(segment, waker)
            .map_ok(|indexes| indexes.aborted.clone())
    }

    /// The first record within `offsets` whose timestamp is at least `timestamp_ms`.
    pub async fn search(
        &self,
        segment: &Arc<RemoteSegment>,
        offsets: Range<i64>,
        timestamp_ms: i64,
    ) -> StoreResult<Option<TimestampAndOffset>> {
        self.reader.search(segment, offsets, timestamp_ms).await
    }

    /// All leader epochs up to the segment's end, and the producer snapshot there.
    pub async fn state_at_end(
        &self,
        segment: &Arc<RemoteSegment>,
    ) -> StoreResult<(Vec<EpochEntry>, Vec<u8>)> {
        self.reader.state_at_end(segment).await
    }

    /// The bytes that the cache holds now, those of responses that are being sent included.
    pub fn cached_bytes(&self) -> usize {
        self.reader.cached_bytes()
    }
}
