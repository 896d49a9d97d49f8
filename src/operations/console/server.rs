//! Runs the console on one thread, and turns away what does not come from its own site.
//!
//! The thread gives way to those that serve Kafka's clients, and only a few pages are made at a time.

use std::cell::{OnceCell, RefCell};
use std::io;
use std::net::TcpListener;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::{Body, HttpBody};
use axum::extract::Request;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::task::{LocalSet, spawn_local};
use tokio::time::MissedTickBehavior;

use super::gate::{Entrance, Session, Sessions, Site, addresses};
use super::history::{TRAFFIC_INTERVAL_MS, TrafficHistory};
use super::view::layout;
use super::{pages, responses};
use kavka_activity::node_view::NodeView;
use kavka_cluster_client::ClientSettings;
use kavka_http::{ConnectionEnds, HttpServer};
use kavka_io::clock::{Clock, MonotonicMs, SystemClock};
use kavka_registry::OwnRegistry;
use kavka_registry::client::RegistryClient;
use kavka_security::acl::Authorizer;
use kavka_security::tls::HttpsServerTls;

/// People open the console when brokers are down, so a page waits for them less long than a command does.
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(4);
/// This and the next four limit what runs at a time. Heavy work is a search or a plan, for example.
const PAGES_MAX: usize = 8;
const HEAVY_WORK_MAX: usize = 2;
const EXPORTS_MAX: usize = 2;
const LOGINS_MAX: usize = 2;
const LARGE_FORMS_MAX: usize = 2;
/// A response stays in memory until its browser has read it, so only a few large ones may exist at a time.
const LARGE_RESPONSES_MAX: usize = 4;
const LARGE_RESPONSE_BYTES: u64 = 1 << 20;
const WAITING_REQUESTS_MAX: usize = 64;

/// The port of a console, and what it needs before there is a cluster to show.
pub(super) struct Port {
    pub(super) listener: TcpListener,
    pub(super) tls: Option<HttpsServerTls>,
    pub(super) site: Site,
}

/// The node that serves the console.
pub(super) struct OwnNode {
    pub(super) observation: std::sync::Arc<dyn NodeView>,
    pub(super) authorizer: Option<Authorizer>,
}

/// The schema registry that the pages show. Only the settings choose it, and never a request.
pub(super) enum SchemaSource {
    /// That of the console's node. `listener` is the one at which the console's users log in.
    Own { registry: OwnRegistry, listener: String },
    /// Any registry, by its URL. It does not learn who the user is.
    Named(RegistryClient),
}

pub(super) struct Backend {
    /// How users log in.
    pub(super) entrance: Entrance,
    /// It has no login if each user brings one.
    pub(super) client: ClientSettings,
    pub(super) node: Option<OwnNode>,
    pub(super) schemas: Option<SchemaSource>,
    pub(super) is_read_only: bool,
}

pub(super) struct Console {
    pub(super) site: Site,
    pub(super) entrance: Entrance,
    pub(super) client: ClientSettings,
    pub(super) node: Option<OwnNode>,
    pub(super) schemas: Option<SchemaSource>,
    pub(super) is_read_only: bool,
    pub(super) traffic: RefCell<TrafficHistory>,
    pub(super) sessions: Sessions,
    /// The one session of all browsers, if the console has no login.
    pub(super) shared_session: Option<Rc<Session>>,
    pub(super) logins: Arc<Semaphore>,
    pub(super) heavy_work: Arc<Semaphore>,
    pub(super) exports: Arc<Semaphore>,
    pub(super) pages: Arc<Semaphore>,
    pub(super) large_forms: Arc<Semaphore>,
    pub(super) clock: SystemClock,
}

/// A request on its way to the console's thread, with the way back for its response.
type WaitingRequest = (Request, oneshot::Sender<Response>);

/// Serves until it is dropped. Until `backend` is ready, each page says that the node is starting.
pub(super) async fn serve(port: Port, backend: impl Future<Output = Backend>) -> io::Result<()> {
    let (sender, mut requests) = mpsc::channel::<WaitingRequest>(WAITING_REQUESTS_MAX);
    let routes = routes_into(sender);
    let _http = HttpServer::start_for_browsers(port.listener, port.tls, routes, &Handle::current())?;
    let site = Rc::new(port.site);
    let console = OnceCell::<Rc<Console>>::new();
    let start_and_keep_house = async {
        let ready = Rc::new(Console::new(Site::clone(&site), backend.await)?);
        let console = console.get_or_init(|| ready);
        console.keep_house().await
    };
    let both = async {
        tokio::select! {
            () = answer_requests(&mut requests, &site, &console) => Ok(()),
            result = start_and_keep_house => result,
        }
    };
    LocalSet::new().run_until(both).await
}

/// The HTTP server needs futures that are `Send`, and those of the pages are not. So its only route passes
/// each request through this channel, and waits for the response.
fn routes_into(sender: mpsc::Sender<WaitingRequest>) -> Router {
    let large_responses = Arc::new(Semaphore::new(LARGE_RESPONSES_MAX));
    let hand_over = move |request: Request| async move {
        let (answer, response) = oneshot::channel();
        let _ = sender.send((request, answer)).await;
        let response = match response.await {
            Ok(response) => counted_if_large(response, large_responses).await,
            Err(_) => StatusCode::INTERNAL_SERVER_ERROR.into_response(),
        };
        // This adds the security headers.
        responses::guarded(response)
    };
    Router::new().fallback(hand_over)
}

/// Starts a task for each request. The task gives up when nobody waits for its response any more.
async fn answer_requests(
    requests: &mut mpsc::Receiver<WaitingRequest>,
    site: &Rc<Site>,
    console: &OnceCell<Rc<Console>>,
) {
    while let Some((request, mut answer)) = requests.recv().await {
        let (site, console) = (Rc::clone(site), console.get().cloned());
        spawn_local(async move {
            tokio::select! {
                response = respond(&site, console, request) => drop(answer.send(response)),
                () = answer.closed() => {}
            }
        });
    }
}

/// The body of a large response. It holds its permit until the last byte is written.
struct CountedBody {
    bytes: Bytes,
    _permit: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for CountedBody {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// A large response takes one of the `permits`, and is refused if none is free.
async fn counted_if_large(response: Response, permits: Arc<Semaphore>) -> Response {
    if response.body().size_hint().lower() <= LARGE_RESPONSE_BYTES {
        return response;
    }
    let (head, body) = response.into_parts();
    match (
        permits.try_acquire_owned(),
        axum::body::to_bytes(body, usize::MAX).await,
    ) {
        (Ok(_permit), Ok(bytes)) => Response::from_parts(
            head,
            Body::from(Bytes::from_owner(CountedBody { bytes, _permit })),
        ),
        _ => (StatusCode::SERVICE_UNAVAILABLE, "The console is busy. Try again.").into_response(),
    }
}

async fn respond(site: &Site, console: Option<Rc<Console>>, request: Request) -> Response {
    let Some(ends) = request.extensions().get::<ConnectionEnds>() else {
        return StatusCode::INTERNAL_SERVER_ERROR.into_response();
    };
    let peer = ends.peer.ip().to_canonical();
    let browser = match site.admit(request.method(), request.headers(), *ends) {
        Ok(browser) => browser,
        Err(refusal) => return (refusal.status(), refusal.message).into_response(),
    };
    let (path, name) = (request.uri().path(), site.page_of(request.uri().path()));
    if let Some(asset) = responses::asset(name) {
        return asset;
    }
    // Links are relative, so they work only if the console's own path ends with its slash. `/console` is
    // thus redirected to `/console/`, unless it is also the name of a page.
    let lacks_final_slash = site.path().strip_suffix('/') == Some(path);
    let is_post = false;
    if lacks_final_slash && pages::find(name, is_post).is_none() {
        return responses::redirect(&site.path(), None);
    }
    let Some(console) = console else {
        return responses::html(StatusCode::SERVICE_UNAVAILABLE, layout::starting_page());
    };
    match addresses::check_connection_limits(&console, browser) {
        Ok(()) => console.respond(browser, peer, request).await,
        Err(refusal) => (refusal.status(), refusal.message).into_response(),
    }
}

impl Console {
    fn new(site: Site, backend: Backend) -> io::Result<Self> {
        let mut client = backend.client;
        client.call_timeout = CALL_TIMEOUT;
        client.request_timeout = CALL_TIMEOUT;
        client.first_contact_timeout = CALL_TIMEOUT;
        // A command tells the person at its terminal about slow requests. The requests of pages do not.
        client.on_slow_contact = None;
        client.delay_reporter = None;
        let shared_session = if matches!(backend.entrance, Entrance::Open) {
            let (user, browser, began_ms) = (None, None, MonotonicMs::START);
            Some(Session::new(user, browser, client.clone(), began_ms)?)
        } else {
            None
        };
        Ok(Self {
            site,
            entrance: backend.entrance,
            client,
            node: backend.node,
            schemas: backend.schemas,
            is_read_only: backend.is_read_only,
            traffic: RefCell::default(),
            sessions: Sessions::default(),
            shared_session: shared_session.map(Rc::new),
            logins: Arc::new(Semaphore::new(LOGINS_MAX)),
            heavy_work: Arc::new(Semaphore::new(HEAVY_WORK_MAX)),
            exports: Arc::new(Semaphore::new(EXPORTS_MAX)),
            pages: Arc::new(Semaphore::new(PAGES_MAX)),
            large_forms: Arc::new(Semaphore::new(LARGE_FORMS_MAX)),
            clock: SystemClock::new(),
        })
    }

    pub(super) fn monotonic_ms(&self) -> MonotonicMs {
        self.clock.monotonic_ms()
    }

    /// For ever, samples the node's traffic for the graphs, and drops old sessions and clients.
    async fn keep_house(&self) -> io::Result<()> {
        let mut ticks = tokio::time::interval(Duration::from_millis(TRAFFIC_INTERVAL_MS.unsigned_abs()));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            if let Some(node) = &self.node {
                self.traffic
                    .borrow_mut()
                    .add(self.clock.now_ms(), node.observation.totals());
            }
            self.sessions.tidy(self.monotonic_ms());
            if let Some(session) = &self.shared_session {
                session.drop_old_client(self.monotonic_ms());
            }
        }
    }
}
