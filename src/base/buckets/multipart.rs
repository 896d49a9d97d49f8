//! An upload to S3, GCS or Azure: one request for a small object, and otherwise parts of one size.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use object_store::path::Path;
use object_store::{GetOptions, MultipartUpload, PutPayload};
use tokio::runtime::Handle;
use tokio::task::JoinSet;

use super::clients::Client;
use crate::{StoreResult, Upload, interrupted};
use kavka_telemetry::warn;

/// The parts that are being sent have at most this many bytes, unless one alone has more.
const SENDING_BYTES_MAX: usize = 32 << 20;
const SENDING_PARTS_MAX: usize = 4;

pub(super) struct Multipart {
    client: Arc<Client>,
    path: Path,
    part_bytes: usize,
    size: u64,
    /// The pieces of the next part.
    gathered: Vec<Bytes>,
    gathered_bytes: usize,
    /// `None` before the first part is sent, and again once the object is complete.
    upload: Option<Box<dyn MultipartUpload>>,
    sending: JoinSet<object_store::Result<()>>,
    runtime: Handle,
}

impl Multipart {
    pub(super) fn new(client: Arc<Client>, path: Path, part_bytes: usize, runtime: Handle) -> Self {
        Self {
            client,
            path,
            part_bytes,
            size: 0,
            gathered: Vec::new(),
            gathered_bytes: 0,
            upload: None,
            sending: JoinSet::new(),
            runtime,
        }
    }

    fn take_part(&mut self) -> PutPayload {
        self.gathered_bytes = 0;
        std::mem::take(&mut self.gathered).into_iter().collect()
    }

    /// Waits until at most `parts_max` parts are still being sent.
    async fn wait_until_sending(&mut self, parts_max: usize) -> StoreResult<()> {
        while self.sending.len() > parts_max {
            let ended = self
                .sending
                .join_next()
                .await
                .and_then(Result::ok)
                .ok_or_else(interrupted)?;
            ended.map_err(|error| self.client.unavailable(&error))?;
        }
        Ok(())
    }

    async fn send_part(&mut self) -> StoreResult<()> {
        let parts_max = (SENDING_BYTES_MAX / self.part_bytes).clamp(1, SENDING_PARTS_MAX);
        // The limit must have room for this part.
        self.wait_until_sending(parts_max - 1).await?;
        let mut upload = match self.upload.take() {
            Some(upload) => upload,
            None => {
                let (path, attributes) = (&self.path, &self.client.attributes);
                let begun = self.client.address.send(path, |store| async move {
                    store.put_multipart_opts(path, attributes.clone().into()).await
                });
                begun.await.map_err(|error| self.client.unavailable(&error))?
            }
        };
        let part = upload.put_part(self.take_part());
        self.sending.spawn_on(part, &self.runtime);
        self.upload = Some(upload);
        Ok(())
    }

    /// Stores an object that is smaller than one part.
    async fn put_whole(&mut self) -> StoreResult<()> {
        let whole = &self.take_part();
        let (path, attributes) = (&self.path, &self.client.attributes);
        let stored = self.client.address.send(path, |store| async move {
            store
                .put_opts(path, whole.clone(), attributes.clone().into())
                .await
        });
        stored
            .await
            .map(drop)
            .map_err(|error| self.client.unavailable(&error))
    }

    async fn complete(&mut self) -> StoreResult<()> {
        if self.upload.is_none() {
            return self.put_whole().await;
        }
        if self.gathered_bytes > 0 {
            self.send_part().await?;
        }
        self.wait_until_sending(0).await?;
        let completed = self.upload.as_mut().ok_or_else(interrupted)?.complete().await;
        // If the response of success is lost, the retry is told that the upload no longer exists. Then only
        // the object can tell.
        if let Err(error) = completed {
            // No key is written twice, so an object of the right size shows that this upload has succeeded.
            let options = GetOptions::default().with_head(true);
            let stored = self.client.address.get(&self.path, options).await;
            if !stored.is_ok_and(|object| object.meta.size == self.size) {
                return Err(self.client.unavailable(&error));
            }
        }
        self.upload = None;
        Ok(())
    }
}

impl Upload for Multipart {
    fn write(&mut self, mut bytes: Bytes) -> BoxFuture<'_, StoreResult<()>> {
        Box::pin(async move {
            self.size += bytes.len() as u64;
            while !bytes.is_empty() {
                let piece = bytes.split_to(bytes.len().min(self.part_bytes - self.gathered_bytes));
                self.gathered_bytes += piece.len();
                self.gathered.push(piece);
                if self.gathered_bytes == self.part_bytes {
                    self.send_part().await?;
                }
            }
            Ok(())
        })
    }

    fn finish(mut self: Box<Self>) -> BoxFuture<'static, StoreResult<()>> {
        Box::pin(async move { self.complete().await })
    }
}

impl Drop for Multipart {
    fn drop(&mut self) {
        let Some(mut upload) = self.upload.take() else {
            return;
        };
        let mut sending = std::mem::take(&mut self.sending);
        self.runtime.spawn(async move {
            sending.shutdown().await;
            if upload.abort().await.is_err() {
                // The error is left out, because it names the object's key, whose prefix may be a secret.
                warn!(
                    "An upload could not be aborted. Its parts stay until a rule of the bucket removes them."
                );
            }
        });
    }
}
