//! Keeps the JWKS of a listener current. A login never waits for the provider, and the last good keys
//! stay in force while new ones cannot be read.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, SyncSender};
use std::thread;
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;

use super::endpoint::{HttpEndpoint, ProviderEndpoint, ProviderError, read_file, retry_backoff};
use super::jwks::Jwks;
use super::jwt::{Jwt, TokenError};
use crate::sasl::module_options::ModuleOptions;
use kavka_config::{ConfigError, ListenerSettings};
use kavka_io::backoff::Backoff;
use kavka_telemetry::complaints::Cause;
use kavka_telemetry::{info, warn};

pub(crate) const JWKS_URL: &str = "sasl.oauthbearer.jwks.endpoint.url";
/// Anybody can send an unknown key id, so this limits what strangers can make the node ask of the provider.
const PAUSE_AFTER_UNKNOWN_KEY: Duration = Duration::from_secs(5);

pub(crate) struct KeySource {
    current: Arc<CurrentKeys>,
    origin: KeyOrigin,
}

enum KeyOrigin {
    /// Each login reads the file, which costs less than the check of a signature.
    File(PathBuf),
    /// A message asks the thread for an early download. The thread ends when this is dropped.
    Download(SyncSender<()>),
}

impl KeySource {
    pub fn open(settings: &ListenerSettings, options: &ModuleOptions) -> Result<Self, ConfigError> {
        let (current, origin) = match ProviderEndpoint::new(settings, JWKS_URL, options)? {
            ProviderEndpoint::File(path) => (
                CurrentKeys::new(settings, read_file(&path))?,
                KeyOrigin::File(path),
            ),
            ProviderEndpoint::Http(endpoint) => {
                let downloader = KeyDownloader {
                    endpoint,
                    refresh_ms: settings.get("sasl.oauthbearer.jwks.endpoint.refresh.ms")?,
                    retries: retry_backoff(settings, "sasl.oauthbearer.jwks.endpoint")?,
                };
                let current = CurrentKeys::new(settings, downloader.first_download())?;
                let (sender, unknown_keys) = mpsc::sync_channel(1);
                let shared = current.clone();
                thread::Builder::new()
                    .name("kavka-jwks".to_owned())
                    .spawn(move || downloader.run(&shared, &unknown_keys))
                    .map_err(|error| ConfigError::rule(format!("Cannot start a thread: {error}")))?;
                (current, KeyOrigin::Download(sender))
            }
        };
        Ok(Self { current, origin })
    }

    pub fn verify(&self, token: &Jwt) -> Result<(), TokenError> {
        if let KeyOrigin::File(path) = &self.origin {
            self.current.replace(read_file(path));
        }
        let result = self.current.keys.load().verify(token);
        if let (Err(TokenError::UnknownKey), KeyOrigin::Download(sender)) = (&result, &self.origin) {
            // A full channel means that a download has been asked for already.
            let _ = sender.try_send(());
        }
        result
    }
}

struct CurrentKeys {
    setting: String,
    keys: ArcSwap<Jwks>,
    /// It stands while the keys cannot be loaded anew.
    stale: Cause,
    without_keys: Cause,
}

impl CurrentKeys {
    fn new(
        settings: &ListenerSettings,
        document: Result<String, ProviderError>,
    ) -> Result<Arc<Self>, ConfigError> {
        let keys = parse(document).map_err(|error| error.of_key(settings, JWKS_URL))?;
        let current = Self {
            setting: settings.name_in_force(JWKS_URL),
            keys: ArcSwap::from_pointee(keys),
            stale: Cause::new(),
            without_keys: Cause::new(),
        };
        current.warn_while_empty();
        Ok(Arc::new(current))
    }

    /// An empty set takes effect like any other, because that is how a provider revokes its last key.
    fn warn_while_empty(&self) {
        if !self.keys.load().is_empty() {
            self.without_keys.end();
        } else if !self.without_keys.stands() {
            self.without_keys.log(|| {
                warn!(
                    "{} has no signing key of type RSA, P-256, P-384, P-521 or Ed25519, so nobody can log in",
                    self.setting
                );
            });
        }
    }

    /// Returns whether the document was good.
    fn replace(&self, document: Result<String, ProviderError>) -> bool {
        let mut failure = None;
        match parse(document) {
            Ok(keys) => self.keys.store(Arc::new(keys)),
            Err(error) => failure = Some(error),
        }
        self.warn_while_empty();
        match (&failure, self.stale.stands()) {
            (Some(error), false) => {
                self.stale
                    .log(|| warn!("The node keeps the previous keys of {}: {error}", self.setting));
            }
            (None, true) => {
                self.stale.end();
                info!("The node can load {} again", self.setting);
            }
            _ => {}
        }
        failure.is_none()
    }
}

fn parse(document: Result<String, ProviderError>) -> Result<Jwks, ProviderError> {
    Jwks::parse(&document?).ok_or(ProviderError::MissingField("keys"))
}

struct KeyDownloader {
    endpoint: HttpEndpoint,
    refresh_ms: i64,
    retries: Backoff,
}

impl KeyDownloader {
    fn first_download(&self) -> Result<String, ProviderError> {
        let started = Instant::now();
        let mut failures = 0;
        loop {
            let document = self.endpoint.get();
            let pause = duration(self.retries.delay_ms(failures));
            if document.is_ok() || started.elapsed() + pause > duration(self.retries.max_ms()) {
                return document;
            }
            thread::sleep(pause);
            failures += 1;
        }
    }

    fn run(&self, current: &CurrentKeys, unknown_keys: &Receiver<()>) {
        let mut failures: u32 = 0;
        loop {
            let pause_ms = match failures.checked_sub(1) {
                Some(earlier_failures) => self.retries.delay_ms(earlier_failures),
                None => self.refresh_ms,
            };
            let wake_up = unknown_keys.recv_timeout(duration(pause_ms));
            if wake_up == Err(RecvTimeoutError::Disconnected) {
                return;
            }
            failures = match current.replace(self.endpoint.get()) {
                true => 0,
                false => failures.saturating_add(1),
            };
            if wake_up.is_ok() {
                thread::sleep(PAUSE_AFTER_UNKNOWN_KEY);
            }
        }
    }
}

/// A setting of zero must not turn into a busy loop.
fn duration(milliseconds: i64) -> Duration {
    Duration::from_millis(milliseconds.max(100) as u64)
}
