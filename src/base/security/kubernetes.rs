//! Reads a Secret from the API server of Kubernetes, as the pod's service account.
//!
//! It sends only `GET` for one name, because Strimzi's role allows no more. No error quotes the token or any
//! part of an answer.

use std::io::Read;
use std::time::{Duration, Instant};

use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::Value;
use ureq::Agent;

use super::https_client;
use kavka_config::ConfigError;
use kavka_config::secrets::{SecretData, SecretName};

const ACCOUNT_FOLDER: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
/// A Secret has at most 1 MiB, which Base64 and the annotations make longer.
const ANSWER_BYTES_MAX: u64 = 4 * 1024 * 1024;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// No attempt begins after this time. Kubernetes then restarts the container.
const PATIENCE: Duration = Duration::from_secs(20);
const RETRY_PAUSE: Duration = Duration::from_secs(1);

#[derive(Debug, thiserror::Error)]
enum SecretError {
    #[error("KUBERNETES_SERVICE_HOST is not set, so this is no pod")]
    NoPod,
    #[error("{path}: {source}")]
    AccountFile { path: String, source: std::io::Error },
    #[error("the CA of the API server cannot be used: {0}")]
    Authority(#[from] ConfigError),
    #[error("it does not exist")]
    Missing,
    #[error("the pod's service account may not get it (status {0})")]
    Forbidden(u16),
    #[error("the API server answers with the status {0}")]
    Status(u16),
    #[error("the request to the API server failed: {0}")]
    Request(#[from] ureq::Error),
    #[error("the answer is longer than {ANSWER_BYTES_MAX} bytes")]
    TooLong,
    #[error("the answer is not a Secret")]
    Malformed,
}

impl SecretError {
    fn is_transient(&self) -> bool {
        matches!(self, Self::Request(_) | Self::Status(429 | 500..))
    }
}

pub fn read_secret(name: &SecretName) -> Result<SecretData, ConfigError> {
    let variable = |name: &str| std::env::var(name).ok().filter(|text| !text.is_empty());
    let server = ApiServer::of_pod(&variable, REQUEST_TIMEOUT);
    (server.and_then(|server| server.read(name, PATIENCE))).map_err(|error| name.unreadable(error))
}

struct ApiServer {
    agent: Agent,
    address: String,
    token: String,
    own_namespace: String,
}

impl ApiServer {
    /// The variables that replace the account's files are those of the Java client that Strimzi uses.
    fn of_pod(variable: &dyn Fn(&str) -> Option<String>, timeout: Duration) -> Result<Self, SecretError> {
        let host = variable("KUBERNETES_SERVICE_HOST").ok_or(SecretError::NoPod)?;
        let port = variable("KUBERNETES_SERVICE_PORT").unwrap_or_else(|| "443".to_owned());
        let account_file = |name: &str, path: Option<String>| {
            let path = path.unwrap_or_else(|| format!("{ACCOUNT_FOLDER}/{name}"));
            match kavka_config::text::read(&path) {
                Ok(text) => Ok(text.trim().to_owned()),
                Err(source) => Err(SecretError::AccountFile { path, source }),
            }
        };
        let authority = account_file("ca.crt", variable("KUBERNETES_CERTS_CA_FILE"))?;
        let trust = [
            ("ssl.truststore.type", "PEM"),
            ("ssl.truststore.certificates", &authority),
        ];
        // The token is for this server alone, so it follows no redirect and passes no proxy.
        let config = Agent::config_builder()
            .timeout_global(Some(timeout))
            .http_status_as_error(false)
            .max_redirects(0)
            .proxy(None)
            .user_agent("kavka")
            .accept("application/json")
            .build();
        Ok(Self {
            agent: https_client::agent(config, Some(&trust))?,
            address: match host.contains(':') {
                true => format!("[{host}]:{port}"),
                false => format!("{host}:{port}"),
            },
            token: account_file("token", variable("KUBERNETES_AUTH_SERVICEACCOUNT_TOKEN"))?,
            own_namespace: match variable("KUBERNETES_NAMESPACE") {
                Some(namespace) => namespace,
                None => account_file("namespace", None)?,
            },
        })
    }

    fn read(&self, name: &SecretName, patience: Duration) -> Result<SecretData, SecretError> {
        let began = Instant::now();
        loop {
            match self.read_once(name) {
                Err(error) if error.is_transient() && began.elapsed() + RETRY_PAUSE < patience => {
                    std::thread::sleep(RETRY_PAUSE);
                }
                result => return result,
            }
        }
    }

    fn read_once(&self, secret: &SecretName) -> Result<SecretData, SecretError> {
        let (address, name) = (&self.address, &secret.name);
        let namespace = secret.namespace.as_ref().unwrap_or(&self.own_namespace);
        let url = format!("https://{address}/api/v1/namespaces/{namespace}/secrets/{name}");
        let request = self
            .agent
            .get(url)
            .header("Authorization", format!("Bearer {}", self.token));
        let mut response = request.call()?;
        match response.status().as_u16() {
            200 => {}
            404 => return Err(SecretError::Missing),
            status @ (401 | 403) => return Err(SecretError::Forbidden(status)),
            status => return Err(SecretError::Status(status)),
        }
        // One byte more than the limit shows that the answer is too long.
        let mut body = response.body_mut().as_reader().take(ANSWER_BYTES_MAX + 1);
        let mut answer = Vec::new();
        body.read_to_end(&mut answer).map_err(ureq::Error::from)?;
        if answer.len() as u64 > ANSWER_BYTES_MAX {
            return Err(SecretError::TooLong);
        }
        data_of(&answer).ok_or(SecretError::Malformed)
    }
}

/// An empty Secret has no `data`. Like Java, this replaces bytes that are not UTF-8.
fn data_of(answer: &[u8]) -> Option<SecretData> {
    let secret: Value = serde_json::from_slice(answer).ok()?;
    let entries = secret.as_object()?.get("data").and_then(Value::as_object);
    let decoded = entries.into_iter().flatten().map(|(key, value)| {
        let bytes = BASE64_STANDARD.decode(value.as_str()?).ok()?;
        Some((key.clone(), String::from_utf8_lossy(&bytes).into_owned()))
    });
    decoded.collect()
}

#[cfg(test)]
#[path = "kubernetes_test.rs"]
mod kubernetes_test;
