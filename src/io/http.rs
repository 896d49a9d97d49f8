//! Serves routes over HTTP/1.1, with or without TLS, and with one request for each connection.
//!
//! This file knows no route. It bounds what a peer can hold: at the limit of connections, the address that
//! has the most gives one up, the oldest that has not sent a request. So no peer locks the others out.

use std::cmp::Reverse;
use std::collections::VecDeque;
use std::io;
use std::net::{IpAddr, Ipv6Addr, SocketAddr, TcpListener};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::Router;
use hyper::server::conn::http1;
use hyper::service::{Service, service_fn};
use hyper_util::rt::TokioIo;
use hyper_util::service::TowerToHyperService;
use rustls::ServerConfig;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::runtime::Handle;
use tokio::task::{AbortHandle, JoinHandle};
use tokio::time::sleep;
use tokio_rustls::TlsAcceptor;

const HEAD_BYTES_MAX: usize = 8 * 1024;
/// A browser sends the cookies of all programs on a host, whatever their ports.
const BROWSER_HEAD_BYTES_MAX: usize = 64 * 1024;
const CONNECTIONS_MAX: usize = 64;
/// It covers the TLS handshake and the head of the request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// It covers making and writing the response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(50);
/// The pause after a failed `accept`, which mostly means that descriptors have run out.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// It is asked for each connection, so that certificates can be renewed.
pub(crate) type TlsSource = Box<dyn Fn() -> Arc<ServerConfig> + Send + Sync>;

/// The two ends of a connection. Each request has them among its extensions.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ConnectionEnds {
    pub(crate) local: SocketAddr,
    pub(crate) peer: SocketAddr,
}

/// The port and its connections close when this is dropped.
#[derive(Debug)]
pub(crate) struct HttpServer {
    accepting: JoinHandle<()>,
}

impl Drop for HttpServer {
    fn drop(&mut self) {
        self.accepting.abort();
    }
}

impl HttpServer {
    /// `listener` must not block.
    pub(crate) fn start(
        listener: TcpListener,
        tls: Option<TlsSource>,
        routes: Router,
        runtime: &Handle,
    ) -> io::Result<Self> {
        Self::of(listener, tls, Routes(routes, HEAD_BYTES_MAX), runtime)
    }

    pub(crate) fn start_for_browsers(
        listener: TcpListener,
        tls: Option<TlsSource>,
        routes: Router,
        runtime: &Handle,
    ) -> io::Result<Self> {
        Self::of(listener, tls, Routes(routes, BROWSER_HEAD_BYTES_MAX), runtime)
    }

    fn of(
        listener: TcpListener,
        tls: Option<TlsSource>,
        routes: Routes,
        runtime: &Handle,
    ) -> io::Result<Self> {
        let _entered = runtime.enter();
        let listener = tokio::net::TcpListener::from_std(listener)?;
        let accepting = runtime.spawn(accept(listener, tls, routes));
        Ok(Self { accepting })
    }
}

/// The routes, and the most bytes that the head of a request may have.
#[derive(Clone)]
struct Routes(Router, usize);

async fn accept(listener: tokio::net::TcpListener, tls: Option<TlsSource>, routes: Routes) {
    let mut connections = HttpConnections::default();
    loop {
        let Ok((stream, peer)) = listener.accept().await else {
            sleep(ACCEPT_PAUSE).await;
            continue;
        };
        connections.make_room();
        let has_asked = Arc::new(AtomicBool::new(false));
        let tls = tls.as_ref().map(|source| TlsAcceptor::from(source()));
        let serving = serve(stream, tls, routes.clone(), has_asked.clone());
        let overdue = until_overdue(has_asked.clone());
        let task = tokio::spawn(async {
            tokio::select! {
                served = serving => if let Err(error) = served {
                    tracing::debug!("an HTTP connection failed: {error}");
                },
                () = overdue => {}
            }
        });
        let task = task.abort_handle();
        connections.open.push_back(HttpConnection {
            task,
            peer: machine_of(peer),
            has_asked,
        });
        // A flood of connections must not push out one whose request has arrived but is still unread.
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

async fn until_overdue(has_asked: Arc<AtomicBool>) {
    sleep(REQUEST_TIMEOUT).await;
    if has_asked.load(Ordering::Relaxed) {
        sleep(RESPONSE_TIMEOUT).await;
    }
}

struct HttpConnection {
    task: AbortHandle,
    peer: IpAddr,
    /// True once the head of the request has arrived.
    has_asked: Arc<AtomicBool>,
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
    fn make_room(&mut self) {
        self.open.retain(|connection| !connection.task.is_finished());
        if self.open.len() >= CONNECTIONS_MAX {
            // The lowest rank is closed: a connection of the peer that has the most, if possible one without
            // a request, and of those the oldest.
            let rank = |index: &usize| {
                let connection = &self.open[*index];
                let of_peer = self
                    .open
                    .iter()
                    .filter(|each| each.peer == connection.peer)
                    .count();
                (Reverse(of_peer), connection.has_asked.load(Ordering::Relaxed))
            };
            let first = (0..self.open.len()).min_by_key(rank);
            self.open.remove(first.unwrap_or(0));
        }
    }
}

async fn serve(
    stream: TcpStream,
    tls: Option<TlsAcceptor>,
    routes: Routes,
    has_asked: Arc<AtomicBool>,
) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let ends = ConnectionEnds {
        local: stream.local_addr()?,
        peer: stream.peer_addr()?,
    };
    match tls {
        Some(tls) => answer(tls.accept(stream).await?, ends, routes, has_asked).await,
        None => answer(stream, ends, routes, has_asked).await,
    }
}

async fn answer(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    ends: ConnectionEnds,
    Routes(routes, head_bytes_max): Routes,
    has_asked: Arc<AtomicBool>,
) -> io::Result<()> {
    let routes = TowerToHyperService::new(routes);
    let service = service_fn(move |mut request: hyper::Request<hyper::body::Incoming>| {
        has_asked.store(true, Ordering::Relaxed);
        request.extensions_mut().insert(ends);
        routes.call(request)
    });
    let connection = http1::Builder::new()
        .keep_alive(false)
        .half_close(true)
        .title_case_headers(true)
        .max_buf_size(head_bytes_max)
        .serve_connection(TokioIo::new(stream), service);
    connection.await.map_err(io::Error::other)
}
