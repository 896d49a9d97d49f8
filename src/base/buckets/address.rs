//! The address of a bucket, and the choice of its style where the settings of S3 leave that open.
//!
//! The path style is `https://HOST/BUCKET/KEY`, and the host style is `https://BUCKET.HOST/KEY`. Some
//! stores refuse the first. Others ignore the host, and take the first folder of the key for the bucket. So
//! a write that succeeds in the host style proves nothing: its object could lie where no other node looks.
//!
//! - The path style is tried first, and is chosen when it succeeds.
//! - `BUCKET.HOST` may belong to someone else. So it is contacted only after the endpoint has refused the
//!   path style, and not when the endpoint is down or has only refused the login.
//! - To try the host style, the client begins an upload. It chooses that style only if the store's answer
//!   names our bucket and key, which shows that the host style leads to the same objects as the path style.
//! - A client keeps its choice, and never asks in the other style.
//! - Before the choice, a 404 may be that of a gateway which does not know the host. It means that an object
//!   is missing only if it has S3's code for that.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use object_store::path::Path;
use object_store::{Error, GetOptions, GetResult, ObjectStore, ObjectStoreExt, PutMultipartOptions, Result};
use tokio::time::timeout;

use super::routes::AnswerCopy;
use kavka_telemetry::info;

/// The requests that try out a style must not use up the time of the whole call.
const TRIAL_TIMEOUT: Duration = Duration::from_secs(10);
const NO_SUCH_KEY: &str = "NoSuchKey";
/// With these codes, the store has understood the path style, or would refuse any style.
const CODES_OF_ANY_STYLE: [&str; 4] = [
    NO_SUCH_KEY,
    "ExpiredToken",
    "InvalidAccessKeyId",
    "SignatureDoesNotMatch",
];
/// These say that a proxy wants a login, or that the endpoint is busy.
const STATUSES_OF_ANY_STYLE: [u16; 3] = [407, 408, 429];

type Store = Arc<dyn ObjectStore>;

pub(super) enum Address {
    Fixed(Store),
    /// The settings leave the style open, so the first requests choose it.
    Open(OpenAddress),
}

pub(super) struct OpenAddress {
    bucket: String,
    by_path: Store,
    by_host: Store,
    chosen: OnceLock<Store>,
}

impl Address {
    pub(super) fn open(bucket: &str, by_path: Store, by_host: Store) -> Self {
        Self::Open(OpenAddress {
            bucket: bucket.to_owned(),
            by_path,
            by_host,
            chosen: OnceLock::new(),
        })
    }

    pub(super) async fn get(&self, path: &Path, options: GetOptions) -> Result<GetResult> {
        let options = &options;
        self.send(path, |store| async move {
            store.get_opts(path, options.clone()).await
        })
        .await
    }

    pub(super) async fn delete(&self, path: &Path) -> Result<()> {
        self.send(path, |store| async move { store.delete(path).await })
            .await
    }

    /// The request may be sent twice, once in each style.
    pub(super) async fn send<T, F>(&self, path: &Path, request: impl Fn(Store) -> F) -> Result<T>
    where
        F: Future<Output = Result<T>>,
    {
        let open = match self {
            Self::Fixed(store) => return request(store.clone()).await,
            Self::Open(open) => open,
        };
        if let Some(store) = open.chosen.get() {
            return request(store.clone()).await;
        }
        let error = match request(open.by_path.clone()).await {
            Ok(done) => {
                open.chosen.get_or_init(|| open.by_path.clone());
                return Ok(done);
            }
            Err(error) if has_code(&error, NO_SUCH_KEY) => return Err(error),
            Err(error) => error,
        };
        let Ok(trial_path) = Path::parse(format!("{path}.trial")) else {
            return Err(in_doubt(error));
        };
        let needs_host_style =
            open.refuses_path_style(&trial_path).await && open.understands_host_style(&trial_path).await;
        if !needs_host_style {
            return Err(in_doubt(error));
        }
        if open.chosen.set(open.by_host.clone()).is_ok() {
            info!("The remote store is addressed in the host style, because it refuses the path style.");
        }
        request(open.by_host.clone()).await
    }
}

impl OpenAddress {
    /// Asks in the path style for an object that does not exist, and judges the raw answer. The request that
    /// has failed before is of no use for this, because an error of `object_store` hides the answer's status.
    /// An `AnswerCopy` in a request's extensions is filled with the status and the body.
    async fn refuses_path_style(&self, path: &Path) -> bool {
        let (answer, mut options) = (AnswerCopy::default(), GetOptions::default());
        options.extensions.insert(answer.clone());
        let _ = timeout(TRIAL_TIMEOUT, self.by_path.get_opts(path, options)).await;
        let (status, text) = answer.read();
        (300..500).contains(&status)
            && !STATUSES_OF_ANY_STYLE.contains(&status)
            && !CODES_OF_ANY_STYLE
                .iter()
                .any(|code| text.contains(&format!("<Code>{code}</Code>")))
    }

    /// Begins an upload in the host style, and aborts it. That stores nothing, and needs no further
    /// permission. It returns true if the answer has our bucket and key.
    async fn understands_host_style(&self, path: &Path) -> bool {
        let (answer, mut options) = (AnswerCopy::default(), PutMultipartOptions::default());
        options.extensions.insert(answer.clone());
        let begun = timeout(TRIAL_TIMEOUT, self.by_host.put_multipart_opts(path, options));
        let Ok(Ok(mut upload)) = begun.await else {
            return false;
        };
        // An upload without parts costs nothing if it stays.
        let _ = timeout(TRIAL_TIMEOUT, upload.abort()).await;
        let (_, text) = answer.read();
        text.contains(&format!("<Bucket>{}</Bucket>", self.bucket))
            && text.contains(&format!("<Key>{path}</Key>"))
    }
}

/// True if the store has answered with this error code, as an XML element or as the last word of the error.
/// A plain search would not do: the error also shows the URL, in which a topic may be named like the code.
pub(super) fn has_code(error: &Error, code: &str) -> bool {
    let text = error.to_string();
    text.contains(&format!("<Code>{code}</Code>")) || text.trim_end().ends_with(&format!(" {code}"))
}

/// Keeps the text of an error, but lets nobody conclude from it that an object is missing.
fn in_doubt(error: Error) -> Error {
    match error {
        Error::NotFound { source, .. } => Error::Generic { store: "S3", source },
        error => error,
    }
}
