//! Serves routes over HTTP/1.1, with or without TLS, and with one request for each connection.
//!
//! This file knows no route. It bounds what a peer can hold: at the limit of connections, the oldest one
//! that has not sent a request is closed for the new one, so silent peers lock nobody out.

use std::collections::VecDeque;
use std::io;
use std::net::TcpListener;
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
const CONNECTIONS_MAX: usize = 64;
/// It covers the TLS handshake and the head of the request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// It covers making and writing the response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(50);
/// The pause after a failed `accept`, which mostly means that descriptors have run out.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// It is asked for each connection, so that certificates can be renewed.
pub(crate) type TlsSource = Box<dyn Fn() -> Arc<ServerConfig> + Send + Sync>;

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
        let _entered = runtime.enter();
        let listener = tokio::net::TcpListener::from_std(listener)?;
        let accepting = runtime.spawn(accept(listener, tls, routes));
        Ok(Self { accepting })
    }
}

async fn accept(listener: tokio::net::TcpListener, tls: Option<TlsSource>, routes: Router) {
    let mut connections = HttpConnections::default();
    loop {
        let Ok((stream, _)) = listener.accept().await else {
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
        connections.open.push_back(HttpConnection { task, has_asked });
        // A flood of connections must not push out one whose request has arrived but is still unread.
        tokio::task::yield_now().await;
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
            let is_silent = |connection: &HttpConnection| !connection.has_asked.load(Ordering::Relaxed);
            let silent = self.open.iter().position(is_silent);
            self.open.remove(silent.unwrap_or(0));
        }
    }
}

async fn serve(
    stream: TcpStream,
    tls: Option<TlsAcceptor>,
    routes: Router,
    has_asked: Arc<AtomicBool>,
) -> io::Result<()> {
    stream.set_nodelay(true)?;
    match tls {
        Some(tls) => answer(tls.accept(stream).await?, routes, has_asked).await,
        None => answer(stream, routes, has_asked).await,
    }
}

async fn answer(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    routes: Router,
    has_asked: Arc<AtomicBool>,
) -> io::Result<()> {
    let routes = TowerToHyperService::new(routes);
    let service = service_fn(move |request: hyper::Request<hyper::body::Incoming>| {
        has_asked.store(true, Ordering::Relaxed);
        routes.call(request)
    });
    let connection = http1::Builder::new()
        .keep_alive(false)
        .half_close(true)
        .title_case_headers(true)
        .max_buf_size(HEAD_BYTES_MAX)
        .serve_connection(TokioIo::new(stream), service);
    connection.await.map_err(io::Error::other)
}
