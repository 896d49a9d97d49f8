//! Sends requests to another registry, or to another instance of this one.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use axum::http::request::Builder;
use axum::http::{Request, Response, header};
use tokio::sync::Semaphore;
use ureq::{Agent, AsSendBody, Body};

use super::service::{ForwardFailure, Forwarder};
use super::{ApiRequest, ApiResponse, FORWARDED_HEADER, MEDIA_TYPE};
use kavka_config::ConfigError;
use kavka_io::threads;
use kavka_security::https_client;

const ANSWER_BYTES_MAX: u64 = 64 * 1024 * 1024;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const FORWARD_TIMEOUT: Duration = Duration::from_secs(10);
/// This many requests are forwarded at a time, because each takes a thread.
const FORWARDS_MAX: usize = 8;

#[derive(Debug, thiserror::Error)]
pub enum RemoteError {
    #[error(transparent)]
    Tls(#[from] ConfigError),
    #[error(transparent)]
    Request(#[from] ureq::Error),
}

impl RemoteError {
    fn may_have_arrived(&self) -> bool {
        use ureq::Error::{ConnectionFailed, HostNotFound, Io, Timeout};
        match self {
            Self::Request(Io(error)) => !matches!(
                error.kind(),
                ErrorKind::ConnectionRefused | ErrorKind::HostUnreachable
            ),
            Self::Request(
                ConnectionFailed | HostNotFound | Timeout(ureq::Timeout::Connect | ureq::Timeout::Resolve),
            )
            | Self::Tls(_) => false,
            Self::Request(_) => true,
        }
    }
}

#[derive(Clone)]
pub(crate) struct RemoteRegistry {
    agent: Agent,
    url: String,
    /// The limit for a whole request with its answer.
    pub(super) timeout: Duration,
    /// The value of the header `Authorization`.
    pub(crate) authorization: Option<String>,
}

impl RemoteRegistry {
    /// `ssl_keys` are a client's `ssl.` properties, and count only for https.
    pub(crate) fn new(
        url: &str,
        ssl_keys: &BTreeMap<String, String>,
        timeout: Duration,
    ) -> Result<Self, RemoteError> {
        let config = Agent::config_builder()
            .timeout_connect(Some(CONNECT_TIMEOUT))
            .http_status_as_error(false)
            .max_redirects(0)
            .proxy(None)
            .user_agent("kavka")
            .accept(MEDIA_TYPE)
            .build();
        let ssl_keys = Vec::from_iter(ssl_keys.iter().map(|(key, value)| (key.as_str(), value.as_str())));
        Ok(Self {
            agent: https_client::agent(config, url.starts_with("https:").then_some(&ssl_keys))?,
            url: url.trim_end_matches('/').to_owned(),
            timeout,
            authorization: None,
        })
    }

    /// Blocks until the whole answer has come.
    pub(crate) fn exchange(&self, request: &ApiRequest) -> Result<ApiResponse, RemoteError> {
        let mut head = Request::builder()
            .method(&request.method)
            .uri(format!("{}{}", self.url, request.target));
        if let Some(authorization) = &self.authorization {
            head = head.header(header::AUTHORIZATION, authorization);
        }
        if request.is_forwarded {
            head = head.header(FORWARDED_HEADER, "true");
        }
        let mut response = match request.body.is_empty() {
            true => self.run(head, ())?,
            false => self.run(head.header(header::CONTENT_TYPE, MEDIA_TYPE), &request.body[..])?,
        };
        let body = response
            .body_mut()
            .with_config()
            .limit(ANSWER_BYTES_MAX)
            .read_to_vec()?;
        Ok(ApiResponse {
            status: response.status().as_u16(),
            body: body.into(),
        })
    }

    fn run(&self, head: Builder, body: impl AsSendBody) -> Result<Response<Body>, ureq::Error> {
        let request = self.agent.configure_request(head.body(body)?);
        self.agent.run(request.timeout_global(Some(self.timeout)).build())
    }
}

/// Returns the function with which an instance passes a request on to the instance that writes. A failure
/// says whether the request may have arrived, because it must then not be repeated.
pub(super) fn forwarder(ssl_keys: BTreeMap<String, String>) -> Forwarder {
    let (ssl_keys, permits) = (Arc::new(ssl_keys), Arc::new(Semaphore::new(FORWARDS_MAX)));
    Box::new(move |url, request| {
        let (ssl_keys, permits) = (ssl_keys.clone(), permits.clone());
        Box::pin(async move {
            let permit = permits.acquire_owned().await;
            let exchange = threads::spawn_blocking(move || {
                let _permit = permit;
                RemoteRegistry::new(&url, &ssl_keys, FORWARD_TIMEOUT)?.exchange(&request)
            });
            let failure = |error: &dyn std::error::Error, may_have_arrived| ForwardFailure {
                reason: error.to_string(),
                may_have_arrived,
            };
            // If the thread itself has failed, it may have sent the request before.
            let answer = exchange.await.map_err(|error| failure(&error, true))?;
            answer.map_err(|error| failure(&error, error.may_have_arrived()))
        })
    })
}
