//! Builds the HTTP clients of `object_store`, with kavka's root certificates and its choice of proxies.
//!
//! `object_store` takes these only as part of a whole client. So each of its options for HTTP, which users
//! set with variables such as `AWS_CONNECT_TIMEOUT`, is applied here.

use std::error::Error;
use std::net::SocketAddr;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use object_store::client::{HttpClient, HttpConnector};
use object_store::{ClientConfigKey as Key, ClientOptions};
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use reqwest::{ClientBuilder, NoProxy, Proxy};
use rustls::ClientConfig;

use super::clients::{Recipe, flag_of};
use super::routes::{RouteRules, Routes};
use kavka_security::tls::HttpsTrust;
use kavka_telemetry::warn;

const USER_AGENT: &str = concat!("kavka/", env!("CARGO_PKG_VERSION"));

type BuildResult<T> = Result<T, Box<dyn Error + Send + Sync>>;

#[derive(Debug, Clone)]
pub(super) struct Connector {
    trust: Arc<HttpsTrust>,
    rules: Arc<RouteRules>,
}

impl Connector {
    /// Without an endpoint, the client talks to the cloud itself.
    pub(super) fn new(recipe: &Recipe, endpoint: Option<&str>) -> Self {
        let trust = HttpsTrust::load();
        if trust.is_empty() && endpoint.is_none_or(|endpoint| endpoint.starts_with("https://")) {
            warn!("This machine has no root certificates to check the remote store with; set SSL_CERT_FILE.");
        }
        Self {
            trust: Arc::new(trust),
            rules: Arc::new(RouteRules::of(recipe)),
        }
    }

    /// Builds a client for each way that a request may take. `Routes` chooses among them by `rules`.
    fn routes(&self, options: &HttpOptions<'_>) -> BuildResult<Routes> {
        let tls = self.tls(options)?;
        let client = |builder: ClientBuilder| -> BuildResult<HttpClient> {
            let builder = match tls.clone() {
                Some(tls) => builder.tls_backend_preconfigured(tls),
                None => builder.tls_danger_accept_invalid_certs(true),
            };
            Ok(HttpClient::new(options.apply(builder)?.build()?))
        };
        // A builder that is given no proxy follows `HTTPS_PROXY` and its like.
        let (mut usual, mut through_jvm_proxy) = (ClientBuilder::new(), Vec::new());
        if let Some(url) = options.text(Key::ProxyUrl) {
            let exempt = options.text(Key::ProxyExcludes);
            usual = usual.proxy(Proxy::all(url)?.no_proxy(exempt.as_deref().and_then(NoProxy::from_string)));
        } else {
            for (scheme, proxy) in &self.rules.jvm_proxies {
                through_jvm_proxy.push((*scheme, client(ClientBuilder::new().proxy(proxy.clone()))?));
            }
        }
        let direct = client(ClientBuilder::new().no_proxy())?;
        Ok(Routes::new(
            self.rules.clone(),
            client(usual)?,
            direct,
            through_jvm_proxy,
        ))
    }

    /// Returns `None` if certificates are not to be checked.
    fn tls(&self, options: &HttpOptions<'_>) -> BuildResult<Option<ClientConfig>> {
        if options.flag(Key::AllowInvalidCertificates)? {
            return Ok(None);
        }
        let proxy_certificate = match options.text(Key::ProxyUrl) {
            Some(_) => options.text(Key::ProxyCaCertificate).unwrap_or_default(),
            None => String::new(),
        };
        let trusts_system = !options.flag(Key::NoSystemCertificates)?;
        let mut config = self.trust.client_config(trusts_system, &proxy_certificate)?;
        let protocols: &[&str] = match (options.flag(Key::Http2Only)?, options.flag(Key::Http1Only)?) {
            (true, _) => &["h2"],
            (false, true) => &["http/1.1"],
            (false, false) => &["h2", "http/1.1"],
        };
        config.alpn_protocols = protocols.iter().map(|name| name.as_bytes().to_vec()).collect();
        Ok(Some(config))
    }
}

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let routes = self.routes(&HttpOptions(options));
        routes
            .map(HttpClient::new)
            .map_err(|source| object_store::Error::Generic {
                store: "HTTP client",
                source,
            })
    }
}

struct HttpOptions<'a>(&'a ClientOptions);

impl HttpOptions<'_> {
    fn text(&self, key: Key) -> Option<String> {
        self.0.get_config_value(&key)
    }

    fn parsed<T>(&self, key: Key, parse: fn(&str) -> Option<T>) -> BuildResult<Option<T>> {
        let Some(text) = self.text(key) else {
            return Ok(None);
        };
        let invalid = || format!("{text:?} is no value for the option {}", key.as_ref());
        Ok(Some(parse(&text).ok_or_else(invalid)?))
    }

    fn flag(&self, key: Key) -> BuildResult<bool> {
        Ok(self.parsed(key, flag_of)? == Some(true))
    }

    fn duration(&self, key: Key) -> BuildResult<Option<Duration>> {
        self.parsed(key, |text| humantime::parse_duration(text).ok())
    }

    /// Applies all options but those for TLS and proxies.
    fn apply(&self, mut builder: ClientBuilder) -> BuildResult<ClientBuilder> {
        if let Some(limit) = self.duration(Key::Timeout)? {
            builder = builder.timeout(limit);
        }
        if let Some(limit) = self.duration(Key::ConnectTimeout)? {
            builder = builder.connect_timeout(limit);
        }
        if let Some(limit) = self.duration(Key::ReadTimeout)? {
            builder = builder.read_timeout(limit);
        }
        if let Some(limit) = self.duration(Key::PoolIdleTimeout)? {
            builder = builder.pool_idle_timeout(limit);
        }
        if let Some(count) = self.parsed(Key::PoolMaxIdlePerHost, |text| usize::from_str(text).ok())? {
            builder = builder.pool_max_idle_per_host(count);
        }
        if let Some(limit) = self.duration(Key::Http2KeepAliveTimeout)? {
            builder = builder.http2_keep_alive_timeout(limit);
        }
        if self.flag(Key::Http1Only)? {
            builder = builder.http1_only();
        }
        if self.flag(Key::Http2Only)? {
            builder = builder.http2_prior_knowledge();
        }
        if self.flag(Key::RandomizeAddresses)? {
            builder = builder.dns_resolver(Arc::new(ShufflingResolver));
        }
        // A compressed answer would not have the length of the object.
        Ok(builder
            .no_gzip()
            .no_brotli()
            .no_zstd()
            .no_deflate()
            .user_agent(self.text(Key::UserAgent).as_deref().unwrap_or(USER_AGENT))
            .http2_keep_alive_interval(self.duration(Key::Http2KeepAliveInterval)?)
            .http2_keep_alive_while_idle(self.flag(Key::Http2KeepAliveWhileIdle)?)
            .http2_max_frame_size(self.parsed(Key::Http2MaxFrameSize, |text| u32::from_str(text).ok())?)
            .https_only(!self.flag(Key::AllowHttp)?))
    }
}

/// Spreads the connections over all addresses of a store.
struct ShufflingResolver;

impl Resolve for ShufflingResolver {
    fn resolve(&self, name: Name) -> Resolving {
        Box::pin(async move {
            let mut addresses: Vec<SocketAddr> = tokio::net::lookup_host((name.as_str(), 0)).await?.collect();
            fastrand::shuffle(&mut addresses);
            Ok(Box::new(addresses.into_iter()) as Addrs)
        })
    }
}
