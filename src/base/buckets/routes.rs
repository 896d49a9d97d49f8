//! Sends each request of `object_store` directly or through a proxy. The first row that fits applies.
//!
//! | request | route |
//! | --- | --- |
//! | to a cloud's metadata address | direct: a proxy would see the credentials, or get its own machine's |
//! | with a proxy in the variables | as those say |
//! | with a proxy in the JVM's options | that proxy or the direct route, whichever connects and is admitted |
//! | any other | direct |
//!
//! The settings come from variables of the environment, such as `HTTPS_PROXY`, and from the JVM's options,
//! such as `-Dhttps.proxyHost`, which kavka reads although it runs no JVM.

use std::error::Error;
use std::net::{Ipv4Addr, Ipv6Addr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use async_trait::async_trait;
use bytes::Bytes;
use hyper::header::{AUTHORIZATION, HeaderValue};
use hyper::{StatusCode, Uri};
use object_store::client::{HttpClient, HttpError, HttpRequest, HttpResponse, HttpService};
use parking_lot::Mutex;
use reqwest::{NoProxy, Proxy};

use super::clients::Recipe;
use kavka_config::java::jvm_proxy;
use kavka_telemetry::{info, warn};

/// Each of these has the URL or the host of a metadata address.
const METADATA_VARIABLES: [&str; 9] = [
    "AWS_CONTAINER_CREDENTIALS_FULL_URI",
    "AWS_EC2_METADATA_SERVICE_ENDPOINT",
    "AWS_METADATA_ENDPOINT",
    "AZURE_IDENTITY_ENDPOINT",
    "AZURE_MSI_ENDPOINT",
    "GCE_METADATA_HOST",
    "GCE_METADATA_IP",
    "GCE_METADATA_ROOT",
    "IDENTITY_ENDPOINT",
];

/// A caller puts this into the extensions of a request to get the status and the body of the answer, which
/// `object_store` would not return whole.
#[derive(Clone, Default)]
pub(super) struct AnswerCopy(Arc<Mutex<(u16, Bytes)>>);

impl AnswerCopy {
    /// Returns the status and the body. The status is 0 if no answer has come.
    pub(super) fn read(&self) -> (u16, String) {
        let (status, body) = self.0.lock().clone();
        (status, String::from_utf8_lossy(&body).into_owned())
    }
}

#[derive(Debug)]
pub(super) struct RouteRules {
    metadata_addresses: Vec<Uri>,
    container_token: Option<HeaderValue>,
    /// The JVM's proxy for each scheme for which the variables name none.
    pub(super) jvm_proxies: Vec<(&'static str, Proxy)>,
    /// Looks up a property in the JVM's options.
    properties: fn(&str) -> Option<String>,
}

impl RouteRules {
    pub(super) fn of(recipe: &Recipe) -> Self {
        let addresses = METADATA_VARIABLES
            .iter()
            .filter_map(|name| recipe.variable(name)?.parse().ok());
        let token = recipe.variable("AWS_CONTAINER_AUTHORIZATION_TOKEN");
        let proxies = ["http", "https"].map(|scheme| Some((scheme, jvm_proxy_of(recipe, scheme)?)));
        Self {
            metadata_addresses: addresses.collect(),
            container_token: token.and_then(|token| token.trim().parse().ok()),
            jvm_proxies: proxies.into_iter().flatten().collect(),
            properties: recipe.properties,
        }
    }

    /// True for the address of a cloud's metadata service, which hands a machine its credentials. Examples
    /// are `169.254.169.254`, which is link-local, and Amazon's `fd00:ec2::254`.
    fn is_metadata(&self, uri: &Uri) -> bool {
        let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
        let is_link_local = |address: Ipv4Addr| address.is_link_local();
        let is_amazons = |address: Ipv6Addr| address.segments().starts_with(&[0xfd00, 0xec2]);
        let is_well_known = host == "metadata.google.internal"
            || host.parse().is_ok_and(is_link_local)
            || host.parse().is_ok_and(is_amazons);
        let is_same = |named: &Uri| named.authority() == uri.authority();
        is_well_known || self.metadata_addresses.iter().any(is_same)
    }

    /// Replaces an empty Authorization header by `container_token`, or removes the header if there is no
    /// token. `object_store` reads a container's token only from a file. If the container has no such file,
    /// `object_store` is given an empty one, and so sends an empty header.
    fn add_container_token(&self, request: &mut HttpRequest) {
        let headers = request.headers_mut();
        if headers.get(AUTHORIZATION).is_some_and(HeaderValue::is_empty) {
            match self.container_token.clone() {
                Some(token) => headers.insert(AUTHORIZATION, token),
                None => headers.remove(AUTHORIZATION),
            };
        }
    }
}

fn jvm_proxy_of(recipe: &Recipe, scheme: &str) -> Option<Proxy> {
    let url = jvm_proxy::url(scheme, &recipe.properties)?;
    let is_set = |name: &str| {
        recipe
            .variable(name)
            .or(recipe.variable(&name.to_uppercase()))
            .is_some()
    };
    if is_set("all_proxy") || is_set(&format!("{scheme}_proxy")) {
        return None;
    }
    let Ok(mut proxy) = Proxy::all(url) else {
        warn!(
            "The remote store is asked directly, because -D{scheme}.proxyHost and -D{scheme}.proxyPort do not \
             name a host and a port."
        );
        return None;
    };
    if let Some(user) = recipe.property(&format!("{scheme}.proxyUser")) {
        let password = recipe.property(&format!("{scheme}.proxyPassword"));
        proxy = proxy.basic_auth(&user, &password.unwrap_or_default());
    }
    Some(proxy.no_proxy(NoProxy::from_env()))
}

#[derive(Debug)]
pub(super) struct Routes {
    rules: Arc<RouteRules>,
    /// Uses the proxy of the variables, if they name one.
    usual: HttpClient,
    direct: HttpClient,
    through_jvm_proxy: Vec<(&'static str, HttpClient)>,
    /// True while `send_either_way` tries its routes in the reverse order, because the first has failed.
    is_swapped: AtomicBool,
    /// True once a route of `send_either_way` has had a successful answer.
    has_succeeded: AtomicBool,
}

impl Routes {
    pub(super) fn new(
        rules: Arc<RouteRules>,
        usual: HttpClient,
        direct: HttpClient,
        through_jvm_proxy: Vec<(&'static str, HttpClient)>,
    ) -> Self {
        Self {
            rules,
            usual,
            direct,
            through_jvm_proxy,
            is_swapped: AtomicBool::new(false),
            has_succeeded: AtomicBool::new(false),
        }
    }

    async fn send(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let uri = request.uri();
        if self.rules.is_metadata(uri) {
            self.rules.add_container_token(&mut request);
            return self.direct.execute(request).await;
        }
        let proxied = self.through_jvm_proxy.iter().find(|(scheme, _)| {
            uri.scheme_str() == Some(*scheme)
                && !jvm_proxy::is_exempt(uri.host().unwrap_or_default(), &self.rules.properties)
        });
        match proxied {
            Some((_, proxied)) => self.send_either_way(proxied, request).await,
            None => self.usual.execute(request).await,
        }
    }

    /// There are two routes: through the JVM's proxy, and direct. Tries one, and then the other if the first
    /// is to blame for a failure. If the other route succeeds, later requests try that route first.
    ///
    /// The proxy may be meant for an identity provider alone, and refuse requests to the store. With https
    /// the proxy is tried first at the start. With http the direct route is, because the proxy's refusal
    /// would look like an answer of the store.
    async fn send_either_way(
        &self,
        proxied: &HttpClient,
        request: HttpRequest,
    ) -> Result<HttpResponse, HttpError> {
        let has_succeeded = self.has_succeeded.load(Ordering::Relaxed);
        let is_swapped = self.is_swapped.load(Ordering::Relaxed);
        let is_https = request.uri().scheme_str() == Some("https");
        let is_proxy_first = if is_swapped { !is_https } else { is_https };
        let (first, second, second_name) = match is_proxy_first {
            true => (proxied, &self.direct, "without"),
            false => (&self.direct, proxied, "through"),
        };
        let result = first.execute(request.clone()).await;
        let is_route_to_blame = match result.as_ref().map(HttpResponse::status) {
            Ok(status) if status.is_success() => {
                self.has_succeeded.store(true, Ordering::Relaxed);
                return result;
            }
            // A bucket may admit only one route, such as that through its VPC endpoint. Once a request has
            // succeeded, an admitted route is known, and a refusal is taken for the store's true answer.
            Ok(StatusCode::FORBIDDEN | StatusCode::PROXY_AUTHENTICATION_REQUIRED) => !has_succeeded,
            Ok(_) => false,
            Err(error) => has_not_connected(error),
        };
        if !is_route_to_blame {
            return result;
        }
        // Only a success of the second route counts, or a proxy's own 404 could pass for a missing object.
        let response = second.execute(request).await.ok();
        let Some(response) = response.filter(|response| response.status().is_success()) else {
            return result;
        };
        let was_swapped = self.is_swapped.swap(!is_swapped, Ordering::Relaxed);
        // Of several requests that change the order at the same time, only the first logs it.
        if was_swapped == is_swapped {
            info!("The remote store is asked {second_name} the JVM's proxy, because the other route failed.");
        }
        self.has_succeeded.store(true, Ordering::Relaxed);
        Ok(response)
    }
}

/// Asks the underlying `reqwest` error, because an `HttpError` has the same kind for a timeout while
/// connecting and for a timeout while waiting for the answer.
fn has_not_connected(error: &HttpError) -> bool {
    let cause = error
        .source()
        .and_then(|cause| cause.downcast_ref::<reqwest::Error>());
    cause.is_some_and(reqwest::Error::is_connect)
}

#[async_trait]
impl HttpService for Routes {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let Some(copy) = request.extensions().get::<AnswerCopy>().cloned() else {
            return self.send(request).await;
        };
        let (head, body) = self.send(request).await?.into_parts();
        let body = body.bytes().await?;
        *copy.0.lock() = (head.status.as_u16(), body.clone());
        Ok(HttpResponse::from_parts(head, body.into()))
    }
}
