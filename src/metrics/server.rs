//! Serves `GET /metrics` and `HEAD /metrics` over HTTP/1.1, with one request for each connection.
//!
//! Pages are made on a bounded number of blocking threads, so a stalled disk cannot hold up the node. At the
//! limit of connections, the oldest one that has not sent a request is closed for the new one.

use std::collections::VecDeque;
use std::io;
use std::net::TcpListener;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio::task::{AbortHandle, JoinHandle};

use super::Registry;

const REQUEST_BYTES_MAX: usize = 8 * 1024;
const CONNECTIONS_MAX: usize = 64;
/// The most pages that are made at the same time.
const PAGES_MAX: usize = 4;
/// It covers reading the request and writing the response.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The pause after a failed `accept`, which mostly means that descriptors have run out.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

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

/// The server stops when this is dropped.
#[derive(Debug)]
pub struct MetricsServer {
    accepting: JoinHandle<()>,
}

impl Drop for MetricsServer {
    fn drop(&mut self) {
        self.accepting.abort();
    }
}

impl MetricsServer {
    pub fn start(listener: TcpListener, registry: Arc<Registry>, runtime: &Handle) -> io::Result<Self> {
        let _entered = runtime.enter();
        let listener = tokio::net::TcpListener::from_std(listener)?;
        let accepting = runtime.spawn(accept(listener, registry));
        Ok(Self { accepting })
    }
}

async fn accept(listener: tokio::net::TcpListener, registry: Arc<Registry>) {
    let pages = Arc::new(Semaphore::new(PAGES_MAX));
    let mut connections = HttpConnections::default();
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            tokio::time::sleep(ACCEPT_PAUSE).await;
            continue;
        };
        connections.make_room();
        let has_asked = Arc::new(AtomicBool::new(false));
        let serving = serve(stream, registry.clone(), pages.clone(), has_asked.clone());
        let task = tokio::spawn(tokio::time::timeout(REQUEST_TIMEOUT, serving)).abort_handle();
        connections.open.push_back(HttpConnection { task, has_asked });
    }
}

struct HttpConnection {
    task: AbortHandle,
    /// True once the whole request has arrived.
    has_asked: Arc<AtomicBool>,
}

/// The connections from oldest to newest. Some may have ended already.
#[derive(Default)]
struct HttpConnections {
    open: VecDeque<HttpConnection>,
}

impl HttpConnections {
    fn make_room(&mut self) {
        if self.open.len() < CONNECTIONS_MAX {
            return;
        }
        self.open.retain(|connection| !connection.task.is_finished());
        if self.open.len() < CONNECTIONS_MAX {
            return;
        }
        let silent = self
            .open
            .iter()
            .position(|connection| !connection.has_asked.load(Ordering::Relaxed));
        if let Some(oldest) = self.open.remove(silent.unwrap_or(0)) {
            oldest.task.abort();
        }
    }
}

async fn serve(
    mut stream: TcpStream,
    registry: Arc<Registry>,
    pages: Arc<Semaphore>,
    has_asked: Arc<AtomicBool>,
) -> io::Result<()> {
    let request = read_head(&mut stream).await?;
    has_asked.store(true, Ordering::Relaxed);
    let asked = parse_request(&request);
    let (status, body) = match asked {
        Ok(_) => {
            let permit = pages.acquire_owned().await.map_err(io::Error::other)?;
            // The thread holds the permit, because it goes on even if this connection is dropped.
            let made = tokio::task::spawn_blocking(move || (registry.page(), permit)).await;
            match made {
                Ok((page, _permit)) => ("200 OK", page),
                Err(_) => ("500 Internal Server Error", String::new()),
            }
        }
        Err(status) => (status, String::new()),
    };
    let head = format!(
        "HTTP/1.1 {status}\r\nContent-Type: text/plain; version=0.0.4; charset=utf-8\r\nContent-Length: {}\r\n\
         Connection: close\r\n\r\n",
        body.len()
    );
    stream.write_all(head.as_bytes()).await?;
    if asked != Ok(HttpMethod::Head) {
        stream.write_all(body.as_bytes()).await?;
    }
    stream.shutdown().await
}

/// Reads up to the empty line that ends the request, the size limit, or the end of the stream.
async fn read_head(stream: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut request = Vec::with_capacity(512);
    while !request.windows(4).any(|four| four == b"\r\n\r\n") && request.len() < REQUEST_BYTES_MAX {
        if stream.read_buf(&mut request).await? == 0 {
            break;
        }
    }
    Ok(request)
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum HttpMethod {
    Get,
    Head,
}

/// The error is the HTTP status with which the request is refused.
pub(super) fn parse_request(request: &[u8]) -> Result<HttpMethod, &'static str> {
    const BAD: &str = "400 Bad Request";
    if request.len() > REQUEST_BYTES_MAX || !request.windows(4).any(|four| four == b"\r\n\r\n") {
        return Err(BAD);
    }
    let line = request.split(|byte| *byte == b'\r').next().unwrap_or_default();
    let line = std::str::from_utf8(line).map_err(|_| BAD)?;
    let mut words = line.split(' ');
    let (Some(method), Some(target), Some(version)) = (words.next(), words.next(), words.next()) else {
        return Err(BAD);
    };
    let path = target.split('?').next().unwrap_or_default();
    match (method, path) {
        _ if !version.starts_with("HTTP/1.") || words.next().is_some() => Err(BAD),
        ("GET", "/metrics") => Ok(HttpMethod::Get),
        ("HEAD", "/metrics") => Ok(HttpMethod::Head),
        (_, "/metrics") => Err("405 Method Not Allowed"),
        _ => Err("404 Not Found"),
    }
}
