//! What the clients of S3, GCS and Azure have in common: time limits, retries and the environment.

use std::collections::BTreeMap;
use std::str::FromStr;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use object_store::{Attributes, BackoffConfig, ClientConfigKey, RetryConfig};

use super::address::Address;
use super::secrets::Secrets;
use kavka_config::ConfigError;
use kavka_config::store_settings::StoreSettings;
use kavka_security::aws::environment::Environment;
pub(super) use kavka_security::aws::profile::CredentialsFile;

const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(120);

/// All that a client is built from. It is built again when the file of its credentials has changed.
pub(super) struct Recipe {
    pub(super) bucket: String,
    pub(super) settings: StoreSettings,
    pub(super) environment: BTreeMap<String, String>,
    /// Returns a system property of the JVM's options.
    pub(super) properties: fn(&str) -> Option<String>,
    pub(super) build: fn(&Recipe) -> Result<Client, ConfigError>,
    /// True once S3 has refused a write for its lack of a checksum, as a bucket with Object Lock does. Writes
    /// have none before that, because some other stores that speak S3 refuse them.
    pub(super) needs_checksums: Arc<AtomicBool>,
}

pub(super) struct Client {
    pub(super) address: Address,
    /// The attributes that each new object gets.
    pub(super) attributes: Attributes,
    pub(super) secrets: Secrets,
    pub(super) credentials_file: Option<CredentialsFile>,
    /// The recipe's flag, if this client sends no checksums and a new one would once that is set.
    pub(super) needs_checksums: Option<Arc<AtomicBool>>,
}

impl Environment for Recipe {
    fn variable(&self, name: &str) -> Option<&str> {
        Recipe::variable(self, name)
    }

    fn property(&self, name: &str) -> Option<String> {
        Recipe::property(self, name)
    }
}

impl Recipe {
    pub(super) fn variable(&self, name: &str) -> Option<&str> {
        self.environment.get(name).map(String::as_str)
    }

    pub(super) fn property(&self, name: &str) -> Option<String> {
        (self.properties)(name).filter(|text| !text.is_empty())
    }

    /// The variables with this prefix that `object_store` knows. Each comes as its name, the key of
    /// `object_store` for which that name stands, and its value.
    pub(super) fn variables<K: FromStr>(&self, prefix: &str) -> Vec<(&str, K, &str)> {
        let own = self
            .environment
            .iter()
            .filter(|(name, _)| name.starts_with(prefix));
        own.filter_map(|(name, text)| Some((&**name, name.to_ascii_lowercase().parse().ok()?, &**text)))
            .collect()
    }

    /// The values of the variables that look like credentials, which no error message may show. `_STRING` is
    /// for `AZURE_STORAGE_CONNECTION_STRING`.
    pub(super) fn secrets(&self) -> Secrets {
        let mut secrets = Secrets::default();
        let is_secret = |name: &str| {
            ["_KEY", "_TOKEN", "_SECRET", "_STRING"]
                .iter()
                .any(|end| name.ends_with(end))
        };
        self.environment
            .iter()
            .filter(|(name, _)| is_secret(name))
            .for_each(|(_, text)| secrets.add(text));
        secrets
    }

    /// The options of the HTTP client. Without an endpoint, it talks to the cloud itself.
    pub(super) fn http_options(
        &self,
        endpoint: Option<&str>,
    ) -> Result<Vec<(ClientConfigKey, String)>, ConfigError> {
        if endpoint.is_some_and(|endpoint| !is_endpoint(endpoint)) {
            return Err(ConfigError::rule(
                "The endpoint of the remote store must be an http:// or https:// URL without credentials or a query.",
            ));
        }
        let timeout = self.settings.attempt_timeout.unwrap_or(ATTEMPT_TIMEOUT);
        let mut options = vec![(ClientConfigKey::Timeout, format!("{}ms", timeout.as_millis()))];
        if endpoint.is_some_and(|endpoint| endpoint.starts_with("http://")) {
            options.push((ClientConfigKey::AllowHttp, "true".to_owned()));
        }
        Ok(options)
    }
}

/// True if `url` can serve as an endpoint. `object_store` panics on a request whose URL is invalid.
pub(super) fn is_endpoint(url: &str) -> bool {
    // The authority is either the host alone, or has a port that is a number.
    let port_is_valid = |uri: &hyper::Uri| {
        uri.port_u16().is_some() || uri.authority().map(|authority| authority.as_str()) == uri.host()
    };
    (url.starts_with("http://") || url.starts_with("https://"))
        && !url.contains(['@', '?', '#'])
        && url
            .parse()
            .is_ok_and(|uri| port_is_valid(&uri) && uri.host().is_some_and(|host| !host.is_empty()))
}

/// Reads a switch as `object_store` does.
pub(super) fn flag_of(text: &str) -> Option<bool> {
    match &*text.to_ascii_lowercase() {
        "1" | "true" | "on" | "yes" | "y" => Some(true),
        "0" | "false" | "off" | "no" | "n" => Some(false),
        _ => None,
    }
}

/// Trims a credential, and refuses one that cannot stand in an HTTP header, where `object_store` would panic.
pub(super) fn header_text(text: &str) -> Result<String, ConfigError> {
    match text.trim() {
        text if text.chars().all(|letter| letter.is_ascii_graphic()) => Ok(text.to_owned()),
        _ => Err(ConfigError::rule(
            "A credential of the remote store has a space or a character outside of ASCII.",
        )),
    }
}

/// A client retries only briefly, because whoever reads or copies a segment tries again later anyway.
pub(super) fn retries() -> RetryConfig {
    RetryConfig {
        backoff: BackoffConfig {
            max_backoff: Duration::from_secs(2),
            ..BackoffConfig::default()
        },
        max_retries: 3,
        retry_timeout: ATTEMPT_TIMEOUT,
    }
}

pub(super) fn unusable(secrets: &Secrets, error: &object_store::Error) -> ConfigError {
    ConfigError::rule(format!(
        "The settings of the remote store cannot be used: {}",
        secrets.describe(error)
    ))
}
