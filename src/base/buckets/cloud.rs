//! S3, GCS or Azure as a bucket.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{BoxFuture, join_all};
use futures_util::stream::{self, BoxStream, StreamExt, TryStreamExt};
use object_store::path::Path;
use object_store::{GetOptions, ObjectStoreExt, PutMode, PutOptions};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::time::Instant;

use super::address::has_code;
use super::clients::{Client, CredentialsFile, Recipe};
use super::multipart::Multipart;
use crate::{Bucket, StoreError, StoreResult, Upload, blocking, damaged, too_large};
use kavka_config::ConfigError;
use kavka_telemetry::{info, warn};

pub(super) const RELOAD_INTERVAL: Duration = Duration::from_secs(10);

pub(super) struct Cloud {
    recipe: Arc<Recipe>,
    /// The client, and when the file of its credentials was last looked at.
    current: Mutex<(Arc<Client>, Instant)>,
    runtime: Handle,
}

impl Client {
    pub(super) fn failure(&self, key: &str, error: &object_store::Error) -> StoreError {
        // The objects of a bucket that is not found must not count as deleted.
        let lacks_bucket = ["NoSuchBucket", "ContainerNotFound"]
            .iter()
            .any(|code| has_code(error, code));
        match error {
            object_store::Error::NotFound { .. } if !lacks_bucket => StoreError::Missing(key.to_owned()),
            _ => self.unavailable(error),
        }
    }

    pub(super) fn unavailable(&self, error: &object_store::Error) -> StoreError {
        let text = error.to_string();
        let lacks_checksum = has_code(error, "MissingContentMD5")
            || (has_code(error, "InvalidRequest") && text.to_ascii_lowercase().contains("content-md5"));
        let hint = match &self.needs_checksums {
            Some(needs_checksums) if lacks_checksum => {
                needs_checksums.store(true, Ordering::Relaxed);
                "the bucket demands checksums, which the next attempt sends: "
            }
            None if lacks_checksum => {
                "the bucket demands checksums, so storage.aws.checksum.check.enabled must be true: "
            }
            _ if text.contains("/latest/api/token") => {
                "the instance's metadata service gave no token; from a container it needs a hop limit of 2: "
            }
            _ => "",
        };
        StoreError::Unavailable(format!("{hint}{}", self.secrets.describe(error)))
    }

    fn lacks_checksums(&self) -> bool {
        self.needs_checksums
            .as_ref()
            .is_some_and(|it| it.load(Ordering::Relaxed))
    }
}

fn path_of(key: &str) -> StoreResult<Path> {
    Path::parse(key).map_err(|_| damaged("the store cannot have an object with this key"))
}

fn rebuild_if_changed(recipe: &Recipe, file: &CredentialsFile) -> Result<Option<Client>, ConfigError> {
    if CredentialsFile::read(&file.path)? == *file {
        return Ok(None);
    }
    (recipe.build)(recipe).map(Some)
}

impl Cloud {
    pub(super) fn new(recipe: Recipe, runtime: Handle) -> Result<Self, ConfigError> {
        let current = Mutex::new((Arc::new((recipe.build)(&recipe)?), Instant::now()));
        Ok(Self {
            recipe: Arc::new(recipe),
            current,
            runtime,
        })
    }

    /// Returns the client, after building it anew if the bucket has demanded checksums.
    async fn client(&self) -> Arc<Client> {
        let client = self.client_with_latest_credentials().await;
        if !client.lacks_checksums() {
            return client;
        }
        let recipe = self.recipe.clone();
        let rebuilt = blocking(move || {
            (recipe.build)(&recipe).map_err(|error| StoreError::Unavailable(error.to_string()))
        });
        match rebuilt.await {
            // While the file of the credentials is gone, a new client would fall back on other ones.
            Ok(rebuilt) if rebuilt.credentials_file.is_some() || client.credentials_file.is_none() => {
                let rebuilt = Arc::new(rebuilt);
                self.current.lock().0 = rebuilt.clone();
                rebuilt
            }
            _ => client,
        }
    }

    /// Returns the client, after building it anew if the file of its credentials has changed. A file that is
    /// gone or half written leaves the former credentials in use.
    async fn client_with_latest_credentials(&self) -> Arc<Client> {
        let (client, file) = {
            let (client, looked) = &mut *self.current.lock();
            match &client.credentials_file {
                Some(file) if looked.elapsed() >= RELOAD_INTERVAL => {
                    *looked = Instant::now();
                    (client.clone(), file.clone())
                }
                _ => return client.clone(),
            }
        };
        let recipe = self.recipe.clone();
        let rebuilt = blocking(move || {
            rebuild_if_changed(&recipe, &file).map_err(|error| StoreError::Unavailable(error.to_string()))
        });
        match rebuilt.await {
            Ok(Some(rebuilt)) if rebuilt.credentials_file.is_some() => {
                info!("The remote store is used with new credentials from their file.");
                let rebuilt = Arc::new(rebuilt);
                let (current_client, _) = &mut *self.current.lock();
                *current_client = rebuilt.clone();
                return rebuilt;
            }
            // The file is unchanged, or the new client has fallen back on credentials from elsewhere.
            Ok(_) => {}
            Err(error) => warn!("The former credentials of the remote store stay in use: {error}"),
        }
        client
    }

    async fn download(&self, key: &str, range: Option<Range<u64>>, bytes_max: usize) -> StoreResult<Bytes> {
        let (client, path) = (self.client().await, path_of(key)?);
        let failed = |error| client.failure(key, &error);
        let options = GetOptions {
            range: range.clone().map(Into::into),
            ..GetOptions::default()
        };
        let answer = client.address.get(&path, options).await.map_err(failed)?;
        if range.is_some_and(|range| range != answer.range) {
            return Err(damaged("the store has sent another range than was asked for"));
        }
        let length =
            usize::try_from(answer.range.end.saturating_sub(answer.range.start)).unwrap_or(usize::MAX);
        if length > bytes_max {
            return Err(too_large(bytes_max));
        }
        let (mut bytes, mut body) = (Vec::with_capacity(length), answer.into_stream());
        while let Some(piece) = body.next().await {
            let piece = piece.map_err(failed)?;
            if piece.len() > length - bytes.len() {
                return Err(too_large(length));
            }
            bytes.extend_from_slice(&piece);
        }
        match bytes.len() == length {
            true => Ok(bytes.into()),
            false => Err(damaged("the store's answer ends early")),
        }
    }

    async fn put_if_absent(&self, key: &str, bytes: Bytes) -> StoreResult<bool> {
        let (client, path, bytes) = (&self.client().await, &path_of(key)?, &bytes);
        // A key that exists is a success for `send`, which would otherwise try another style or identity.
        let sent = client.address.send(path, |store| async move {
            let mut options = PutOptions::from(PutMode::Create);
            options.attributes = client.attributes.clone();
            match store.put_opts(path, bytes.clone().into(), options).await {
                // Every conflict has this error, also one with a request that has then failed.
                Err(object_store::Error::AlreadyExists { .. }) if store.head(path).await.is_ok() => Ok(false),
                result => result.map(|_| true),
            }
        });
        sent.await.map_err(|error| client.unavailable(&error))
    }

    async fn keys_below<'a>(&self, folder: &'a str) -> StoreResult<BoxStream<'a, StoreResult<String>>> {
        let (client, path) = (self.client().await, &path_of(folder)?);
        // The style and the identity that get the first page also ask for the others.
        let begun = client.address.send(path, |store| async move {
            let mut objects = store.list(Some(path)).fuse();
            Ok((objects.try_next().await?, objects))
        });
        let (first, rest) = begun.await.map_err(|error| client.unavailable(&error))?;
        let keys = stream::iter(first.map(Ok))
            .chain(rest)
            .map(move |object| match object {
                Ok(object) => Ok(String::from(object.location)),
                Err(error) => Err(client.unavailable(&error)),
            });
        // Some programs mark a folder by an object of its name, which is listed without the slash.
        Ok(Box::pin(keys.try_filter(move |key| {
            std::future::ready(key.starts_with(folder))
        })))
    }

    async fn remove(&self, key: &str) -> StoreResult<()> {
        let (client, path) = (self.client().await, path_of(key)?);
        match client
            .address
            .delete(&path)
            .await
            .map_err(|error| client.failure(key, &error))
        {
            Err(StoreError::Missing(_)) => Ok(()),
            result => result,
        }
    }
}

impl Bucket for Cloud {
    fn create<'a>(&'a self, key: &'a str, size: u64) -> BoxFuture<'a, StoreResult<Box<dyn Upload>>> {
        Box::pin(async move {
            // S3 takes at most 10,000 parts, and Azure 50,000. `size` is only an estimate, so it is divided
            // into at most 9,000 parts, which leaves a margin.
            let part_bytes = self.recipe.settings.part_bytes.max((size / 9000) as usize);
            let upload = Multipart::new(
                self.client().await,
                path_of(key)?,
                part_bytes,
                self.runtime.clone(),
            );
            Ok(Box::new(upload) as Box<dyn Upload>)
        })
    }

    fn create_new<'a>(&'a self, key: &'a str, bytes: Bytes) -> BoxFuture<'a, StoreResult<bool>> {
        Box::pin(self.put_if_absent(key, bytes))
    }

    fn list<'a>(&'a self, folder: &'a str) -> BoxStream<'a, StoreResult<String>> {
        Box::pin(stream::once(self.keys_below(folder)).try_flatten())
    }

    fn get<'a>(
        &'a self,
        key: &'a str,
        range: Option<Range<u64>>,
        bytes_max: usize,
    ) -> BoxFuture<'a, StoreResult<Bytes>> {
        Box::pin(self.download(key, range, bytes_max))
    }

    fn delete<'a>(&'a self, keys: &'a [String]) -> BoxFuture<'a, StoreResult<()>> {
        Box::pin(async move {
            join_all(keys.iter().map(|key| self.remove(key)))
                .await
                .into_iter()
                .collect()
        })
    }
}
