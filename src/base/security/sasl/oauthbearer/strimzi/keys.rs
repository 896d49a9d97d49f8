//! Keeps the JWKS of Strimzi's validator current. Unlike in `key_source`, keys that cannot be loaded anew
//! expire, and then nobody can log in. A login never waits for the provider.

use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, SyncSender};
use std::thread;
use std::time::Duration;

use arc_swap::ArcSwapOption;

use super::StrimziRefusal;
use super::options::StrimziOptions;
use super::provider::{self, GivenSecret};
use crate::sasl::oauthbearer::endpoint::{HttpEndpoint, ProviderError};
use crate::sasl::oauthbearer::jwks::Jwks;
use crate::sasl::oauthbearer::jwt::{Jwt, TokenError};
use kavka_config::ConfigError;
use kavka_io::clock::{Clock, SystemClock};
use kavka_telemetry::complaints::Cause;
use kavka_telemetry::{info, warn};

const JWKS_URI: &str = "jwks.endpoint.uri";
/// The keys may expire a minute after their regular download has failed.
const PAUSE_AFTER_FAILURE: Duration = Duration::from_secs(5);

pub(super) struct KeySchedule {
    refresh: Duration,
    expiry: Duration,
    /// Anybody can send an unknown key id, so this limits what strangers can make the node ask for.
    min_pause: Duration,
}

impl KeySchedule {
    pub fn new(options: &StrimziOptions) -> Result<Self, ConfigError> {
        options.required(JWKS_URI)?;
        let refresh = options.at_least("jwks.refresh.seconds", 300, 1)?;
        let expiry = options.at_least("jwks.expiry.seconds", 360, refresh as i64 + 60)?;
        let min_pause = options.at_least("jwks.refresh.min.pause.seconds", 1, 0)?;
        Ok(Self {
            refresh: Duration::from_secs(refresh),
            expiry: Duration::from_secs(expiry),
            min_pause: Duration::from_secs(min_pause).max(Duration::from_millis(100)),
        })
    }
}

struct LoadedKeys {
    jwks: Jwks,
    /// This is by the wall clock, as the expiry of a token is.
    expires_ms: i64,
}

pub(super) struct ExpiringKeys {
    loaded: Arc<ArcSwapOption<LoadedKeys>>,
    /// A message asks the thread for an early download. The thread ends when this is dropped.
    unknown_keys: SyncSender<()>,
}

impl ExpiringKeys {
    pub fn open(options: &StrimziOptions) -> Result<Self, ConfigError> {
        let loader = KeyLoader::new(options)?;
        let fails_fast = options.flag("fail.fast", true)?;
        match loader.load() {
            Err(error) if fails_fast => {
                let remedy = "With oauth.fail.fast=false, the node starts and keeps trying";
                return Err(options.error(JWKS_URI, &format!("leads to no keys: {error}. {remedy}")));
            }
            result => loader.report(result),
        }
        let (loaded, (unknown_keys, receiver)) = (loader.loaded.clone(), mpsc::sync_channel(1));
        thread::Builder::new()
            .name("kavka-jwks".to_owned())
            .spawn(move || loader.run(&receiver))
            .map_err(|error| ConfigError::rule(format!("Cannot start a thread: {error}")))?;
        Ok(Self { loaded, unknown_keys })
    }

    pub fn verify(&self, token: &Jwt, now_ms: i64) -> Result<(), StrimziRefusal> {
        let result = match self.loaded.load_full().filter(|keys| now_ms < keys.expires_ms) {
            Some(keys) => keys.jwks.verify_as_strimzi(token).map_err(StrimziRefusal::Token),
            None => Err(StrimziRefusal::ExpiredKeys),
        };
        if let Err(StrimziRefusal::ExpiredKeys | StrimziRefusal::Token(TokenError::UnknownKey)) = result {
            // A full channel means that a download has been asked for already.
            let _ = self.unknown_keys.try_send(());
        }
        result
    }
}

struct KeyLoader {
    listener_name: String,
    schedule: KeySchedule,
    endpoint: HttpEndpoint,
    /// The scheme and the credentials of the header `Authorization`.
    authorization: Option<(&'static str, GivenSecret)>,
    ignores_key_use: bool,
    loaded: Arc<ArcSwapOption<LoadedKeys>>,
    failing: Cause,
    without_keys: Cause,
}

impl KeyLoader {
    fn new(options: &StrimziOptions) -> Result<Self, ConfigError> {
        if !options.required(JWKS_URI)?.starts_with("https:") && !provider::ssl_keys(options)?.is_empty() {
            return Err(options.error(JWKS_URI, "must begin with https://, because oauth.ssl.* is set"));
        }
        let authorization = match (
            GivenSecret::find(options, "server.bearer.token")?,
            options.text("client.id"),
        ) {
            (Some(_), Some(_)) => {
                return Err(options.error(
                    "client.id",
                    "cannot be set together with oauth.server.bearer.token",
                ));
            }
            (Some(token), None) => Some(("Bearer", token)),
            (None, Some(id)) => {
                // The library sends this word in place of a missing secret.
                let secret = options.text("client.secret").unwrap_or_else(|| "null".to_owned());
                Some((
                    "Basic",
                    GivenSecret::Text(provider::basic_credentials(&id, &secret)),
                ))
            }
            (None, None) => None,
        };
        Ok(Self {
            listener_name: options.listener_name.to_owned(),
            schedule: KeySchedule::new(options)?,
            endpoint: provider::endpoint(options, JWKS_URI)?,
            authorization,
            ignores_key_use: options.flag("jwks.ignore.key.use", false)?,
            loaded: Arc::default(),
            failing: Cause::new(),
            without_keys: Cause::new(),
        })
    }

    fn load(&self) -> Result<(), ProviderError> {
        let authorization = match &self.authorization {
            Some((scheme, credentials)) => Some(format!("{scheme} {}", credentials.read()?)),
            None => None,
        };
        let document = self.endpoint.get_with(authorization.as_deref())?;
        let jwks = Jwks::parse_as_strimzi(&document, self.ignores_key_use)
            .ok_or(ProviderError::MissingField("keys"))?;
        if !jwks.is_empty() {
            self.without_keys.end();
        } else if !self.without_keys.stands() {
            self.without_keys.log(|| {
                warn!(
                    "Nobody can log in with a token on listener {}, because oauth.{JWKS_URI} has no signing key \
                     of type RSA or EC. A key without \"use\":\"sig\" needs oauth.jwks.ignore.key.use=true",
                    self.listener_name
                );
            });
        }
        let expires_ms = SystemClock::new().now_ms() + self.schedule.expiry.as_millis() as i64;
        self.loaded.store(Some(Arc::new(LoadedKeys { jwks, expires_ms })));
        Ok(())
    }

    fn report(&self, download: Result<(), ProviderError>) {
        let (name, expiry) = (&self.listener_name, self.schedule.expiry.as_secs());
        match (download, self.failing.stands()) {
            (Err(error), false) => self.failing.log(|| {
                warn!(
                    "Listener {name} cannot load oauth.{JWKS_URI}, and refuses all tokens unless it has keys \
                     from the last {expiry} seconds: {error}"
                );
            }),
            (Ok(()), true) => {
                self.failing.end();
                info!("Listener {name} can load oauth.{JWKS_URI} again");
            }
            _ => {}
        }
    }

    fn run(&self, unknown_keys: &Receiver<()>) {
        let KeySchedule {
            refresh, min_pause, ..
        } = self.schedule;
        loop {
            let pause = match self.failing.stands() {
                true => refresh.min(PAUSE_AFTER_FAILURE),
                false => refresh,
            };
            thread::sleep(min_pause);
            if unknown_keys.recv_timeout(pause.saturating_sub(min_pause))
                == Err(RecvTimeoutError::Disconnected)
            {
                return;
            }
            self.report(self.load());
        }
    }
}
