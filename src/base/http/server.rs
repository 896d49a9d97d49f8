//! Serves the caller's routes over HTTP/1.1, with or without TLS.
//!
//! There are three kinds of port. A plain one, as for metrics, closes each connection after one request. A
//! port for browsers does so too, but accepts larger request heads. A port for programs, as for the schema
//! registry, keeps its connections open and allows more of them.
//!
//! No peer can lock the others out: at the limit of connections, the address that has the most gives one up.

use std::cmp::Reverse;
use std::collections::{HashMap, VecDeque};
use std::io;
use std::net::{IpAddr, Ipv6Addr, SocketAddr, TcpListener};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use axum::Router;
use hyper::server::conn::http1;
use hyper::service::{Service, service_fn};
use hyper_util::rt::TokioIo;
use hyper_util::service::TowerToHyperService;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::runtime::Handle;
use tokio::task::{AbortHandle, JoinHandle};
use tokio::time::sleep;
use tokio_rustls::TlsAcceptor;

use kavka_security::tls::HttpsServerTls;
use kavka_telemetry::debug;

const HEAD_BYTES_MAX: usize = 8 * 1024;
/// A browser sends the cookies of all programs on a host, whatever their ports.
const BROWSER_HEAD_BYTES_MAX: usize = 64 * 1024;
const PROGRAM_HEAD_BYTES_MAX: usize = 16 * 1024;
/// Below a port's limit, ended connections are looked for whenever the count is a multiple of this.
const CONNECTIONS_PER_SEARCH: usize = 64;
/// The time for the TLS handshake and the head of the first request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The time to make and write a response. Progress is checked at this interval, so a connection without any
/// is closed after one to two intervals.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(50);
/// The pause after a failed `accept`, which mostly means that descriptors have run out.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// A plain port or a port for browsers takes 64 connections, or a sixteenth of the open files if that is
/// less. This goes by the hard limit, because a port may open before its node raises the soft one.
pub fn page_connections_max() -> usize {
    let descriptors = rustix::process::getrlimit(rustix::process::Resource::Nofile).maximum;
    descriptors.map_or(u64::MAX, |all| all / 16).clamp(1, 64) as usize
}

/// A port for programs takes a quarter of the descriptors that the process may open, and at most 4096.
/// `None` means that the process has no limit.
pub fn program_connections_max(descriptors: Option<u64>) -> usize {
    descriptors.map_or(u64::MAX, |all| all / 4).min(4096) as usize
}

/// Listens on `host:port`, or with `:port` on every interface. A malformed address is `InvalidInput`.
pub fn bind(address: &str) -> io::Result<TcpListener> {
    let listener = match address.starts_with(':') {
        true => TcpListener::bind(format!("[::]{address}"))
            .or_else(|_| TcpListener::bind(format!("0.0.0.0{address}")))?,
        false => TcpListener::bind(address)?,
    };
    listener.set_nonblocking(true)?;
    Ok(listener)
}

/// The two ends of a connection. Each request has them among its extensions.
#[derive(Debug, Clone, Copy)]
pub struct ConnectionEnds {
    pub local: SocketAddr,
    pub peer: SocketAddr,
}

/// Keeps the connection of a long response open. Each request has one among its extensions.
#[derive(Clone)]
pub struct ConnectionPulse(Arc<Activity>);

impl ConnectionPulse {
    /// Says that the response has advanced, which gives it as much time as a new request has.
    pub fn beat(&self) {
        self.0.progress.fetch_add(1, Ordering::Relaxed);
    }
}

/// The port and its connections close when this is dropped.
#[derive(Debug)]
pub struct HttpServer {
    accepting: JoinHandle<()>,
}

impl Drop for HttpServer {
    fn drop(&mut self) {
        self.accepting.abort();
    }
}

impl HttpServer {
    /// `listener` must not block.
    pub fn start(
        listener: TcpListener,
        tls: Option<HttpsServerTls>,
        routes: Router,
        runtime: &Handle,
    ) -> io::Result<Self> {
        Self::spawn(listener, tls, PortSettings::new(routes, HEAD_BYTES_MAX), runtime)
    }

    pub fn start_for_browsers(
        listener: TcpListener,
        tls: Option<HttpsServerTls>,
        routes: Router,
        runtime: &Handle,
    ) -> io::Result<Self> {
        Self::spawn(
            listener,
            tls,
            PortSettings::new(routes, BROWSER_HEAD_BYTES_MAX),
            runtime,
        )
    }

    pub fn start_for_programs(
        listener: TcpListener,
        tls: Option<HttpsServerTls>,
        routes: Router,
        connections_max: usize,
        runtime: &Handle,
    ) -> io::Result<Self> {
        let port = PortSettings {
            connections_max,
            keeps_alive: true,
            ..PortSettings::new(routes, PROGRAM_HEAD_BYTES_MAX)
        };
        Self::spawn(listener, tls, port, runtime)
    }

    fn spawn(
        listener: TcpListener,
        tls: Option<HttpsServerTls>,
        port: PortSettings,
        runtime: &Handle,
    ) -> io::Result<Self> {
        let _entered = runtime.enter();
        let listener = tokio::net::TcpListener::from_std(listener)?;
        let accepting = runtime.spawn(accept(listener, tls, port));
        Ok(Self { accepting })
    }
}

/// The routes of a port, with its limits.
#[derive(Clone)]
struct PortSettings {
    router: Router,
    head_bytes_max: usize,
    connections_max: usize,
    keeps_alive: bool,
}

impl PortSettings {
    fn new(router: Router, head_bytes_max: usize) -> Self {
        Self {
            router,
            head_bytes_max,
            connections_max: page_connections_max(),
            keeps_alive: false,
        }
    }
}

/// What has happened on a connection.
#[derive(Default)]
struct Activity {
    /// Counts the heads of requests that have arrived, and the beats of a `ConnectionPulse`.
    progress: AtomicU64,
    has_open_request: AtomicBool,
}

async fn accept(listener: tokio::net::TcpListener, tls: Option<HttpsServerTls>, port: PortSettings) {
    let mut connections = HttpConnections::default();
    loop {
        let Ok((stream, peer)) = listener.accept().await else {
            sleep(ACCEPT_PAUSE).await;
            continue;
        };
        connections.make_room(port.connections_max);
        let activity = Arc::<Activity>::default();
        let tls = tls.as_ref().map(|tls| TlsAcceptor::from(tls.config()));
        let serving = serve(stream, tls, port.clone(), activity.clone());
        let overdue = until_overdue(activity.clone());
        let task = tokio::spawn(async {
            tokio::select! {
                served = serving => if let Err(error) = served {
                    debug!("an HTTP connection failed: {error}");
                },
                () = overdue => {}
            }
        });
        let task = task.abort_handle();
        connections.open.push_back(HttpConnection {
            task,
            peer: machine_of(peer),
            activity,
        });
        // This lets the new connection read its request. Otherwise it would still look idle, and a flood of
        // further connections could push it out.
        tokio::task::yield_now().await;
    }
}

/// One machine may have all addresses of an IPv6 network, so only the first 64 bits count.
fn machine_of(peer: SocketAddr) -> IpAddr {
    match peer.ip().to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        address => address,
    }
}

/// Returns when no request has arrived within `REQUEST_TIMEOUT`, or later when a whole `RESPONSE_TIMEOUT`
/// between two checks has brought no progress.
async fn until_overdue(activity: Arc<Activity>) {
    sleep(REQUEST_TIMEOUT).await;
    let mut seen = 0;
    loop {
        let progress = activity.progress.load(Ordering::Relaxed);
        if progress == seen {
            return;
        }
        seen = progress;
        sleep(RESPONSE_TIMEOUT).await;
    }
}

struct HttpConnection {
    task: AbortHandle,
    peer: IpAddr,
    activity: Arc<Activity>,
}

impl Drop for HttpConnection {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// The connections from oldest to newest. Some may have ended already.
#[derive(Default)]
struct HttpConnections {
    open: VecDeque<HttpConnection>,
}

impl HttpConnections {
    fn make_room(&mut self, connections_max: usize) {
        // The search for ended connections visits them all, so below the limit it runs only now and then.
        let is_search_due = self.open.len().is_multiple_of(CONNECTIONS_PER_SEARCH);
        if self.open.len() >= connections_max || is_search_due {
            self.open.retain(|connection| !connection.task.is_finished());
        }
        if self.open.len() >= connections_max
            && let Some(index) = self.index_to_close()
        {
            self.open.remove(index);
        }
    }

    /// Picks a connection of the peer that has the most: if possible one without an open request, and of
    /// those the oldest.
    fn index_to_close(&self) -> Option<usize> {
        let mut counts = HashMap::<IpAddr, usize>::new();
        for connection in &self.open {
            *counts.entry(connection.peer).or_default() += 1;
        }
        (0..self.open.len()).min_by_key(|index| {
            let HttpConnection { peer, activity, .. } = &self.open[*index];
            let has_open_request = activity.has_open_request.load(Ordering::Relaxed);
            (Reverse(counts[peer]), has_open_request)
        })
    }
}

async fn serve(
    stream: TcpStream,
    tls: Option<TlsAcceptor>,
    port: PortSettings,
    activity: Arc<Activity>,
) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let ends = ConnectionEnds {
        local: stream.local_addr()?,
        peer: stream.peer_addr()?,
    };
    match tls {
        Some(tls) => answer(tls.accept(stream).await?, ends, port, activity).await,
        None => answer(stream, ends, port, activity).await,
    }
}

async fn answer(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    ends: ConnectionEnds,
    PortSettings {
        router,
        head_bytes_max,
        keeps_alive,
        ..
    }: PortSettings,
    activity: Arc<Activity>,
) -> io::Result<()> {
    let routes = TowerToHyperService::new(router);
    let service = service_fn(move |mut request: hyper::Request<hyper::body::Incoming>| {
        activity.progress.fetch_add(1, Ordering::Relaxed);
        activity.has_open_request.store(true, Ordering::Relaxed);
        request.extensions_mut().insert(ends);
        request.extensions_mut().insert(ConnectionPulse(activity.clone()));
        let (responding, activity) = (routes.call(request), activity.clone());
        async move {
            let response = responding.await;
            // Without keep-alive, the one request counts as open until its response is written and the
            // connection ends.
            activity.has_open_request.store(!keeps_alive, Ordering::Relaxed);
            response
        }
    });
    let connection = http1::Builder::new()
        .keep_alive(keeps_alive)
        .half_close(true)
        .title_case_headers(true)
        .max_buf_size(head_bytes_max)
        .serve_connection(TokioIo::new(stream), service);
    connection.await.map_err(io::Error::other)
}
