//! The registry's port: turns HTTP into requests, and bounds the memory that clients can hold.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, TcpListener};
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::{Body, HttpBody, to_bytes};
use axum::extract::Request;
use axum::http::request::Parts;
use axum::http::{Method, StatusCode, header};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::api::Permissions;
use super::auditing::{PORT_NAME, RequestOrigin};
use super::error::{Code, RegistryError, RegistryResult};
use super::gate::{Gate, UserOfNode};
use super::service::Registry;
use super::{ApiRequest, ApiResponse, FORWARDED_HEADER, MEDIA_TYPE};
use kavka_config::ConfigError;
use kavka_http::{ConnectionEnds, HttpServer};
use kavka_schema_formats::SCHEMA_BYTES_MAX;
use kavka_security::tls::HttpsServerTls;
use kavka_security::web_port::ListenAddress;

/// The escapes of JSON make a schema longer.
const BODY_BYTES_MAX: usize = 3 * SCHEMA_BYTES_MAX;
/// Bodies up to this size are not counted, because the limit on connections bounds their memory. Larger ones
/// share the two budgets below.
const SMALL_BYTES: usize = 16 * 1024;
const LARGE_REQUESTS_BYTES: usize = 64 * 1024 * 1024;
const LARGE_ANSWERS_BYTES: usize = 256 * 1024 * 1024;
const BODY_TIMEOUT: Duration = Duration::from_secs(10);
const DISCARD_TIMEOUT: Duration = Duration::from_secs(1);
/// Clients that start together connect faster than one thread accepts.
const BACKLOG: i32 = 4096;

/// A port that is bound, but not served yet.
pub(super) struct RegistryPort {
    listener: TcpListener,
    tls: Option<HttpsServerTls>,
    pub(super) number: u16,
    pub(super) is_loopback: bool,
}

impl RegistryPort {
    /// `ssl_keys` are a listener's, and count only for https.
    pub(super) fn bind(
        address: &ListenAddress,
        ssl_keys: &BTreeMap<String, String>,
    ) -> Result<Self, ConfigError> {
        let refusal = |error: &dyn std::fmt::Display| {
            ConfigError::rule(format!(
                "The schema registry cannot serve {}: {error}",
                address.host_and_port
            ))
        };
        let tls = address.uses_tls.then(|| HttpsServerTls::new(ssl_keys, None));
        let tls = tls.transpose().map_err(|error| refusal(&error))?;
        // `bind` is a general helper, for which `:port` means every interface. Its socket listens
        // already, so the second `listen` only sets the backlog.
        let bound = kavka_http::bind(&address.host_and_port).and_then(|listener| {
            rustix::net::listen(&listener, BACKLOG)?;
            Ok((listener.local_addr()?, listener))
        });
        let (local, listener) = bound.map_err(|error| refusal(&error))?;
        Ok(Self {
            listener,
            tls,
            number: local.port(),
            is_loopback: local.ip().is_loopback(),
        })
    }

    /// The `gate` checks the client's login. Without one, everybody may do everything.
    pub(super) fn serve(
        self,
        registry: Arc<Registry>,
        gate: Option<Gate>,
        connections_max: usize,
    ) -> io::Result<HttpServer> {
        let handler = Arc::new(PortHandler {
            registry,
            gate,
            large_requests: Semaphore::new(LARGE_REQUESTS_BYTES),
            large_answers: Arc::new(Semaphore::new(LARGE_ANSWERS_BYTES)),
        });
        let respond = move |request| async move {
            to_http(handler.answer(request).await.unwrap_or_else(ApiResponse::from))
        };
        HttpServer::start_for_programs(
            self.listener,
            self.tls,
            Router::new().fallback(respond),
            connections_max,
            &Handle::current(),
        )
    }
}

/// Each permit of the two semaphores stands for one byte.
struct PortHandler {
    registry: Arc<Registry>,
    gate: Option<Gate>,
    large_requests: Semaphore,
    large_answers: Arc<Semaphore>,
}

impl PortHandler {
    async fn answer(&self, request: Request) -> RegistryResult<ApiResponse> {
        let (head, body) = request.into_parts();
        let address = head
            .extensions
            .get::<ConnectionEnds>()
            .map(|ends| ends.peer.ip().to_canonical());
        let address = address.ok_or_else(|| Code::Forbidden.because("The client's address is unknown."))?;
        let mut request = ApiRequest {
            target: head
                .uri
                .path_and_query()
                .map_or("/", |target| target.as_str())
                .to_owned(),
            is_forwarded: head.headers.contains_key(FORWARDED_HEADER),
            method: head.method.clone(),
            body: Bytes::new(),
        };
        let mut origin = RequestOrigin {
            user: None,
            address,
            listener: PORT_NAME,
        };
        let user = match self.admit(&head, address).await {
            Ok(user) => user,
            Err(error) => return Ok(self.registry.deny(origin, &request, error.into())),
        };
        origin.user = user.as_ref().map(|user| user.principal.clone());
        let caller = user.map(|user| user as Arc<dyn Permissions>);
        // A body of unknown length counts as the largest that is allowed.
        let size = match body.size_hint().upper() {
            Some(size) => usize::try_from(size).unwrap_or(usize::MAX),
            None => BODY_BYTES_MAX,
        };
        if size > BODY_BYTES_MAX {
            discard(body).await;
            return Err(too_large());
        }
        let counted_bytes = if size > SMALL_BYTES { size as u32 } else { 0 };
        let _room = self.large_requests.acquire_many(counted_bytes).await;
        let body = tokio::time::timeout(BODY_TIMEOUT, to_bytes(body, size)).await;
        let body = body.map_err(|_| Code::BadRequest.because("The body has not arrived in time."))?;
        request.body = body.map_err(|_| too_large())?;
        self.within_budget(self.registry.handle_from(origin, request, caller).await)
    }

    async fn admit(&self, head: &Parts, address: IpAddr) -> RegistryResult<Option<Arc<UserOfNode>>> {
        // Any web page can make a browser send a POST, also to loopback and with a login that it remembers.
        if head.headers.contains_key(header::ORIGIN) && ![Method::GET, Method::HEAD].contains(&head.method) {
            return Err(Code::Forbidden.because("The registry takes no changes from web pages."));
        }
        let Some(gate) = &self.gate else { return Ok(None) };
        gate.admit(head.headers.get(header::AUTHORIZATION), address)
            .await
            .map(Some)
    }

    /// Refuses a large answer for which `large_answers` has no room. Otherwise the permits become part of the
    /// body, so that they are released only when the client has taken it.
    fn within_budget(&self, mut response: ApiResponse) -> RegistryResult<ApiResponse> {
        struct Counted(
            Bytes,
            #[expect(dead_code, reason = "It is only held.")] OwnedSemaphorePermit,
        );
        impl AsRef<[u8]> for Counted {
            fn as_ref(&self) -> &[u8] {
                &self.0
            }
        }
        if response.body.len() > SMALL_BYTES {
            let size = u32::try_from(response.body.len()).unwrap_or(u32::MAX);
            let room = self.large_answers.clone().try_acquire_many_owned(size);
            let room = room.map_err(|_| {
                Code::Busy.because("Too many large answers are on their way. Try again, or with a limit.")
            })?;
            response.body = Bytes::from_owner(Counted(response.body, room));
        }
        Ok(response)
    }
}

fn too_large() -> RegistryError {
    Code::TooLarge.because(format!(
        "Schema is too large: a request may have {BODY_BYTES_MAX} bytes."
    ))
}

/// Reads a refused body for a moment. Otherwise a client that is still sending would see a reset of the
/// connection in place of the answer.
async fn discard(body: Body) {
    let mut rest = body.into_data_stream();
    let skip = async { while let Some(Ok(_)) = futures_util::StreamExt::next(&mut rest).await {} };
    let _ = tokio::time::timeout(DISCARD_TIMEOUT, skip).await;
}

fn to_http(ApiResponse { status, body }: ApiResponse) -> Response {
    let status = StatusCode::from_u16(status).unwrap_or(StatusCode::BAD_GATEWAY);
    let challenge =
        (status == StatusCode::UNAUTHORIZED).then_some([(header::WWW_AUTHENTICATE, "Basic realm=\"kavka\"")]);
    (status, [(header::CONTENT_TYPE, MEDIA_TYPE)], challenge, body).into_response()
}
