//! The addresses and files of an identity provider. Every read is bounded in size, and every request in time.
//!
//! Messages name the config key that holds an address, and never the address, which may hold a password.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde_json::Value;
use ureq::config::Config;
use ureq::http::{Response, Uri};
use ureq::{Agent, Body};

use super::https;
use super::jwt::TokenError;
use crate::sasl::module_options::{ModuleOptions, non_blank, path_of_file_url};
use kavka_config::java::jvm_options::{system_property, variable_of};
use kavka_config::{ConfigError, ListenerSettings};
use kavka_io::backoff::Backoff;

const DOCUMENT_BYTES_MAX: u64 = 1024 * 1024;
/// A provider's error code is cut to this length before it goes into a message.
const ERROR_CODE_CHARS_MAX: usize = 40;
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);
pub(crate) const ALLOWED_URLS: &str = "org.apache.kafka.sasl.oauthbearer.allowed.urls";
pub(crate) const ALLOWED_FILES: &str = "org.apache.kafka.sasl.oauthbearer.allowed.files";

#[derive(Debug, thiserror::Error)]
pub enum ProviderError {
    #[error("{} cannot be used: {reason}", path.display())]
    File { path: PathBuf, reason: String },
    #[error("the request failed: {0}")]
    Request(#[from] ureq::Error),
    #[error("the response cannot be read: {0}")]
    Response(#[from] io::Error),
    #[error("the response has the status {status} and the error {code:?}")]
    Status { status: u16, code: String },
    #[error("the document is not JSON with the field {0}")]
    MissingField(&'static str),
    #[error("the token is useless because {0}")]
    Token(#[from] TokenError),
}

impl ProviderError {
    pub fn file(path: &Path, reason: impl ToString) -> Self {
        Self::File {
            path: path.to_owned(),
            reason: reason.to_string(),
        }
    }

    pub(crate) fn of_key(&self, settings: &ListenerSettings, key: &str) -> ConfigError {
        ConfigError::rule(format!("Cannot load {}: {self}", settings.name_in_force(key)))
    }
}

pub(crate) enum ProviderEndpoint {
    File(PathBuf),
    Http(HttpEndpoint),
}

impl ProviderEndpoint {
    pub fn new(settings: &ListenerSettings, key: &str, options: &ModuleOptions) -> Result<Self, ConfigError> {
        let url = non_blank(settings, key).ok_or_else(|| missing(settings, key))?;
        check_allowed(settings, key, url, ALLOWED_URLS)?;
        if let Some(path) = path_of_file_url(url) {
            return Ok(Self::File(path));
        }
        let uri = http_uri(url).ok_or_else(|| {
            let name = settings.name_in_force(key);
            ConfigError::rule(format!(
                "{name} must be a URL that begins with https://, http:// or file:"
            ))
        })?;
        let connect_timeout = timeout(settings, "sasl.login.connect.timeout.ms")?;
        let read_timeout = timeout(settings, "sasl.login.read.timeout.ms")?;
        let agent = |config, is_https: bool| https::agent(config, is_https.then_some(options));
        HttpEndpoint::new(uri, (connect_timeout, read_timeout), "application/json", agent).map(Self::Http)
    }
}

pub(crate) fn http_uri(url: &str) -> Option<Uri> {
    url.parse::<Uri>()
        .ok()
        .filter(|uri| matches!(uri.scheme_str(), Some("http" | "https")))
}

pub(crate) struct HttpEndpoint {
    agent: Agent,
    uri: Uri,
}

impl HttpEndpoint {
    /// `agent` adds the trust to a configuration. It is told whether the address is one of https.
    pub fn new(
        uri: Uri,
        (connect_timeout, read_timeout): (Duration, Duration),
        accept: &str,
        agent: impl FnOnce(Config, bool) -> Result<Agent, ConfigError>,
    ) -> Result<Self, ConfigError> {
        let is_https = uri.scheme_str() == Some("https");
        let config = Agent::config_builder()
            .timeout_connect(Some(connect_timeout))
            .timeout_recv_response(Some(read_timeout))
            .timeout_global(Some(connect_timeout + read_timeout))
            .http_status_as_error(false)
            // A redirect must not lead from https to http.
            .https_only(is_https)
            .proxy(https::proxy(&uri, system_property)?)
            .max_idle_connections(0)
            .user_agent("kavka")
            .accept(accept)
            .build();
        let agent = agent(config, is_https)?;
        Ok(Self { agent, uri })
    }

    pub fn get(&self) -> Result<String, ProviderError> {
        self.get_with(None)
    }

    pub fn get_with(&self, authorization: Option<&str>) -> Result<String, ProviderError> {
        let mut request = self.agent.get(&self.uri).header("Cache-Control", "no-cache");
        if let Some(authorization) = authorization {
            request = request.header("Authorization", authorization);
        }
        body_of(request.call()?)
    }

    pub fn post(
        &self,
        form: &[(&str, String)],
        authorization: Option<&str>,
    ) -> Result<String, ProviderError> {
        let mut request = self.agent.post(&self.uri).header("Cache-Control", "no-cache");
        if let Some(authorization) = authorization {
            request = request.header("Authorization", authorization);
        }
        body_of(request.send_form(form.iter().cloned())?)
    }
}

fn body_of(mut response: Response<Body>) -> Result<String, ProviderError> {
    let body = read_bounded(response.body_mut().as_reader())?;
    if response.status().is_success() {
        return Ok(body);
    }
    // Only the error code is kept, because its description may quote the request with its secrets.
    let document: Value = serde_json::from_str(&body).unwrap_or_default();
    let whole_code = document["error"].as_str().unwrap_or_default();
    let code = format!("{whole_code:.ERROR_CODE_CHARS_MAX$}");
    Err(ProviderError::Status {
        status: response.status().as_u16(),
        code,
    })
}

pub fn read_file(path: &Path) -> Result<String, ProviderError> {
    File::open(path)
        .and_then(read_bounded)
        .map_err(|error| ProviderError::file(path, error))
}

fn read_bounded(source: impl Read) -> io::Result<String> {
    let mut bytes = Vec::new();
    source.take(DOCUMENT_BYTES_MAX + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > DOCUMENT_BYTES_MAX {
        return Err(io::Error::other(format!(
            "it is longer than {DOCUMENT_BYTES_MAX} bytes"
        )));
    }
    Ok(kavka_config::text::decode(&bytes)?.trim().to_owned())
}

/// Returns the path that `key` names, after a check that the file is allowed and can be read.
pub(crate) fn file_setting(settings: &ListenerSettings, key: &str) -> Result<Option<PathBuf>, ConfigError> {
    let Some(text) = non_blank(settings, key) else {
        return Ok(None);
    };
    let path = std::path::absolute(text).unwrap_or_else(|_| text.into());
    check_allowed(settings, key, &path.to_string_lossy(), ALLOWED_FILES)?;
    read_file(&path).map_err(|error| error.of_key(settings, key))?;
    Ok(Some(path))
}

pub fn missing(settings: &ListenerSettings, key: &str) -> ConfigError {
    ConfigError::rule(format!(
        "OAUTHBEARER on listener {} needs {key}",
        settings.listener_name()
    ))
}

/// The value must be in the list of the system property, as Kafka 4 demands. Without that list, kavka accepts
/// a value from the node's properties file but not a dynamic one, because a request that changes configs must
/// not make the node send its secret or a file to somebody else.
fn check_allowed(
    settings: &ListenerSettings,
    key: &str,
    value: &str,
    property: &str,
) -> Result<(), ConfigError> {
    let is_allowed = match system_property(property) {
        Some(list) => is_listed(&list, value),
        None => !settings.is_dynamic(key),
    };
    if is_allowed {
        return Ok(());
    }
    let name = settings.name_in_force(key);
    let variable = variable_of(property).unwrap_or("the JVM's options");
    Err(ConfigError::rule(format!(
        "The value of {name} is not listed in -D{property} of {variable}"
    )))
}

pub fn is_listed(list: &str, value: &str) -> bool {
    list.split(',').any(|allowed| allowed.trim() == value)
}

fn timeout(settings: &ListenerSettings, key: &str) -> Result<Duration, ConfigError> {
    let timeout_ms = settings
        .get::<Option<i32>>(key)?
        .filter(|timeout_ms| *timeout_ms > 0);
    Ok(timeout_ms.map_or(DEFAULT_TIMEOUT, |timeout_ms| {
        Duration::from_millis(timeout_ms as u64)
    }))
}

/// The pauses after failed requests.
pub(crate) fn retry_backoff(settings: &ListenerSettings, prefix: &str) -> Result<Backoff, ConfigError> {
    let min_ms = settings.get::<i64>(&format!("{prefix}.retry.backoff.ms"))?;
    let max_ms = settings.get::<i64>(&format!("{prefix}.retry.backoff.max.ms"))?;
    Ok(Backoff::new(min_ms.max(1), max_ms.max(1)))
}
