//! Reads and writes the objects of a backup. Each call has a time limit, and each object's hash is checked.

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::{BoxFuture, LocalBoxFuture};
use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep, timeout};

use super::Backup;
use super::budgets::UPLOAD_SHARE_MAX;
use super::format::{self, CHECKPOINT_BYTES_MAX, LABEL_KEY, Manifest, Object, damaged};
use kavka_buckets::{StoreError, StoreResult};
use kavka_copying::outcomes::Outcome;
use kavka_copying::{CopyError, CopyResult};

/// A call gets five seconds more for each MiB.
const CALL_SECONDS: u32 = 60;
const RETRY_SECONDS: u32 = 10;

/// The hash of a large object would hold up the fetches.
async fn sha256(bytes: Bytes) -> StoreResult<String> {
    if bytes.len() < 64 << 10 {
        return Ok(format::sha256(&bytes));
    }
    let hashed = kavka_io::threads::spawn_blocking(move || format::sha256(&bytes)).await;
    hashed.map_err(|error| StoreError::Unavailable(error.to_string()))
}

fn silence() -> StoreError {
    StoreError::Unavailable("the store has not answered in time".to_owned())
}

impl Backup {
    fn may_retry(&self, first_failure: &mut Option<Instant>) -> bool {
        first_failure.get_or_insert_with(Instant::now).elapsed() < self.seconds(RETRY_SECONDS)
    }

    async fn call<'a, T>(
        &self,
        bytes: usize,
        attempt: &dyn Fn() -> BoxFuture<'a, StoreResult<T>>,
    ) -> StoreResult<T> {
        let (mut first_failure, limit) = (None, self.seconds(CALL_SECONDS + 5 * (bytes >> 20) as u32));
        // Damage may have happened on the way, so it is believed only the third time.
        let mut doubts = 0..2;
        loop {
            let share = self.budgets.requests.take(1).await;
            let result = timeout(limit, attempt()).await.unwrap_or_else(|_| Err(silence()));
            drop(share);
            match result {
                Err(StoreError::Unavailable(_)) if self.may_retry(&mut first_failure) => {
                    sleep(self.second).await
                }
                Err(StoreError::Damaged(_)) if doubts.next().is_some() => {}
                result => return result,
            }
        }
    }

    fn get<'a>(
        &'a self,
        key: &'a str,
        bytes_max: usize,
        hash: Option<&'a str>,
    ) -> LocalBoxFuture<'a, CopyResult<Bytes>> {
        Box::pin(async move {
            let (bucket, path) = (&self.bucket, &(self.prefix.clone() + key));
            let attempt = || -> BoxFuture<'_, _> {
                Box::pin(async move {
                    let bytes = bucket.get(path, None, bytes_max).await?;
                    match hash {
                        Some(hash) if sha256(bytes.clone()).await? != hash => {
                            Err(StoreError::Damaged("its hash is wrong".to_owned()))
                        }
                        _ => Ok(bytes),
                    }
                })
            };
            self.call(bytes_max, &attempt).await.map_err(|error| match error {
                StoreError::Damaged(why) => damaged(key, why),
                error => error.into(),
            })
        })
    }

    pub(super) async fn read(&self, object: &Object) -> CopyResult<Bytes> {
        self.get(&object.key, object.bytes, Some(object.parts()?.sha256))
            .await
    }

    pub(crate) async fn read_document<T: DeserializeOwned>(&self, object: &Object) -> CopyResult<T> {
        format::decode(&object.key, &self.read(object).await?)
    }

    pub(crate) async fn read_manifest(&self, topic: &str, object: &Object) -> CopyResult<Manifest> {
        match self.read_document::<Manifest>(object).await {
            Ok(it) if it.topic == topic && it.folder == object.parts()?.folder && it.is_sound() => Ok(it),
            Ok(_) => Err(damaged(
                &object.key,
                format!("it is not a valid manifest of {topic}"),
            )),
            Err(CopyError::Store(error)) if error.is_loss() => {
                let damage = Outcome::DamagedTopic {
                    topic: topic.to_owned(),
                };
                Err(StoreError::Damaged(format!("{error}. {damage}")).into())
            }
            Err(error) => Err(error),
        }
    }

    /// Reads the label or a checkpoint.
    pub(super) async fn read_wrapped<T: DeserializeOwned>(&self, key: &str) -> CopyResult<T> {
        let read = async || format::unwrap(key, &self.get(key, CHECKPOINT_BYTES_MAX, None).await?);
        match read().await {
            Err(CopyError::Store(StoreError::Damaged(_)) | CopyError::Fatal(_)) => read().await,
            result => result,
        }
    }

    /// Two processes that write one key write the same bytes.
    pub(super) async fn write(
        &self,
        folder: &str,
        number: u64,
        ending: &str,
        bytes: Bytes,
    ) -> CopyResult<Object> {
        let key = format!("{folder}{number:012}-{}.{ending}", sha256(bytes.clone()).await?);
        let object = Object {
            key,
            bytes: bytes.len(),
        };
        if object.parts().is_err() {
            return Err(CopyError::Fatal(
                format!(
                    "{} would be too large to be read again. Split the topics among several backups.",
                    object.key
                )
                .into(),
            ));
        }
        let _share = self
            .budgets
            .upload_bytes
            .take(bytes.len().min(UPLOAD_SHARE_MAX))
            .await;
        self.check_mounted().await?;
        self.replace(&object.key, &bytes).await?;
        self.check_mounted().await.map(|()| object)
    }

    pub(super) fn is_directory(&self) -> bool {
        self.url.starts_with('/')
    }

    /// An object that lands below an empty mount point is gone when the volume is back.
    async fn check_mounted(&self) -> CopyResult {
        if !self.is_directory() {
            return Ok(());
        }
        match self.get(LABEL_KEY, CHECKPOINT_BYTES_MAX, None).await {
            Err(error) if error.is_loss() => {
                Err(StoreError::Unavailable(format!("{LABEL_KEY} is gone. Is the volume mounted?")).into())
            }
            read => read.map(drop),
        }
    }

    pub(super) async fn replace(&self, key: &str, bytes: &Bytes) -> CopyResult {
        let is_directory = self.is_directory();
        let (bucket, path) = (&self.bucket, &(self.prefix.clone() + key));
        let attempt = || -> BoxFuture<'_, _> {
            Box::pin(async move {
                let upload = async {
                    let mut upload = bucket.create(path, bytes.len() as u64).await?;
                    upload.write(bytes.clone()).await?;
                    upload.finish().await
                };
                let result = upload.await;
                // A locked bucket lets nobody replace the object of an attempt whose answer was lost. But a
                // file that can be read may not be on its disk yet.
                if result.is_err()
                    && !is_directory
                    && bucket.get(path, None, bytes.len()).await.as_ref() == Ok(bytes)
                {
                    return Ok(());
                }
                result
            })
        };
        Ok(self.call(bytes.len(), &attempt).await?)
    }

    /// False if the key exists, which may be the work of an attempt whose answer was lost.
    pub(super) async fn create_new(&self, key: &str, bytes: &Bytes) -> CopyResult<bool> {
        let path = self.prefix.clone() + key;
        Ok(self
            .call(0, &|| self.bucket.create_new(&path, bytes.clone()))
            .await?)
    }

    pub(super) async fn delete(&self, keys: &[String]) -> CopyResult {
        let paths = Vec::from_iter(keys.iter().map(|key| self.prefix.clone() + key));
        Ok(self.call(0, &|| self.bucket.delete(&paths)).await?)
    }

    /// Hands each key below `folder` to `visit`. A listing that fails begins anew, so a key may come twice.
    pub(super) async fn visit_keys(
        &self,
        folder: &str,
        mut visit: impl AsyncFnMut(&str) -> CopyResult,
    ) -> CopyResult {
        let mut first_failure = None;
        loop {
            match self.list_once(folder, &mut visit).await {
                Err(CopyError::Store(StoreError::Unavailable(_))) if self.may_retry(&mut first_failure) => {
                    sleep(self.second).await
                }
                result => return result,
            }
        }
    }

    async fn list_once(&self, folder: &str, visit: &mut impl AsyncFnMut(&str) -> CopyResult) -> CopyResult {
        let folder = self.prefix.clone() + folder;
        let mut paths = self.bucket.list(&folder);
        while let Some(path) = timeout(self.seconds(CALL_SECONDS), paths.next())
            .await
            .map_err(|_| silence())?
        {
            if let Some(key) = path?.strip_prefix(&self.prefix) {
                visit(key).await?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
#[path = "objects_test.rs"]
pub(super) mod objects_test;
