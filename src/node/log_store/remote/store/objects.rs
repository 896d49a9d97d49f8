//! The objects of segments in a bucket. Each call has a time limit, and each answer's length is checked.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::Semaphore;

use super::format::cipher::KeyRing;
use super::format::keys::{Object, ObjectKeys};
use super::{StoreFailures, damaged, interrupted};
use crate::RemoteSegment;
use kavka_buckets::{Bucket, StoreError, StoreResult, too_large};
use kavka_concepts::node_report::StoreRequest;
use kavka_config::ConfigError;
use kavka_config::store_settings::StoreSettings;

/// The time limit of a deletion or a download. A download gets one second more for each MiB.
const READ_TIMEOUT: Duration = Duration::from_secs(30);
const WRITE_TIMEOUT: Duration = Duration::from_secs(300);
/// The cache bounds the bytes of downloads. This bounds the connections for many small ones.
const DOWNLOADS_MAX: usize = 128;

pub(super) struct Objects {
    pub(super) bucket: Arc<dyn Bucket>,
    pub(super) settings: StoreSettings,
    pub(super) key_ring: KeyRing,
    pub(super) failures: StoreFailures,
    downloads: Semaphore,
}

impl Objects {
    pub(super) fn new(bucket: Arc<dyn Bucket>, settings: StoreSettings) -> Result<Self, ConfigError> {
        Ok(Self {
            bucket,
            key_ring: KeyRing::load(&settings.key_pairs)?,
            settings,
            failures: StoreFailures::default(),
            downloads: Semaphore::new(DOWNLOADS_MAX),
        })
    }

    pub(super) fn keys_of(&self, segment: &RemoteSegment) -> StoreResult<ObjectKeys> {
        ObjectKeys::of(segment, &self.settings.key_prefix)
    }

    pub(super) async fn get_whole(
        &self,
        segment: &RemoteSegment,
        object: Object,
        bytes_max: usize,
    ) -> StoreResult<Bytes> {
        let bytes = self.get(segment, object, None, bytes_max).await?;
        match bytes.len() <= bytes_max {
            true => Ok(bytes),
            false => Err(too_large(bytes_max)),
        }
    }

    pub(super) async fn get_range(
        &self,
        segment: &RemoteSegment,
        object: Object,
        range: Range<u64>,
    ) -> StoreResult<Bytes> {
        let length = range.end.saturating_sub(range.start) as usize;
        if length == 0 {
            return Ok(Bytes::new());
        }
        let bytes = self.get(segment, object, Some(range), length).await?;
        match bytes.len() == length {
            true => Ok(bytes),
            false => Err(damaged(format!(
                "the store has sent {} bytes instead of {length}",
                bytes.len()
            ))),
        }
    }

    async fn get(
        &self,
        segment: &RemoteSegment,
        object: Object,
        range: Option<Range<u64>>,
        bytes_max: usize,
    ) -> StoreResult<Bytes> {
        let keys = self.keys_of(segment)?;
        let key = keys.key(object);
        let mebibytes = bytes_max as u64 >> 20;
        let timeout = READ_TIMEOUT + Duration::from_secs(mebibytes);
        let download = async {
            let _permit = self.downloads.acquire().await.map_err(|_| interrupted())?;
            self.bucket.get(&key, range, bytes_max).await
        };
        let downloaded = self.call(&keys, timeout, download).await;
        self.failures.note(StoreRequest::Read, downloaded.as_ref().err());
        downloaded
    }

    pub(super) async fn delete(&self, segment: &RemoteSegment) -> StoreResult<()> {
        let keys = self.keys_of(segment)?;
        let all = [Object::Log, Object::Indexes, Object::Manifest].map(|object| keys.key(object));
        self.call(&keys, READ_TIMEOUT, self.bucket.delete(&all)).await
    }

    /// Runs one step of an upload.
    pub(super) async fn write<T>(
        &self,
        keys: &ObjectKeys,
        step: impl Future<Output = StoreResult<T>>,
    ) -> StoreResult<T> {
        self.call(keys, WRITE_TIMEOUT, step).await
    }

    /// Applies the time limit, unless the settings have their own. With `key.prefix.mask` it also hides the
    /// prefix of the keys in an error's text.
    async fn call<T>(
        &self,
        keys: &ObjectKeys,
        timeout: Duration,
        call: impl Future<Output = StoreResult<T>>,
    ) -> StoreResult<T> {
        let timeout = self.settings.call_timeout.unwrap_or(timeout);
        let Ok(result) = tokio::time::timeout(timeout, call).await else {
            let silence = format!("the store has not answered within {} ms", timeout.as_millis());
            return Err(StoreError::Unavailable(silence));
        };
        result.map_err(|mut error| {
            let (StoreError::Missing(text)
            | StoreError::Unavailable(text)
            | StoreError::Damaged(text)
            | StoreError::Source(text)) = &mut error;
            if self.settings.masks_prefix && !keys.prefix.is_empty() {
                *text = text.replace(&keys.prefix, "<prefix>/");
            }
            error
        })
    }
}
