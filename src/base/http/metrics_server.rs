//! Serves kavka's own page at `/metrics`, and makes the responses of all pages.
//!
//! Each page is made on a thread of its own, and only a few at a time. So neither a large page nor a stalled
//! disk holds up the node.

use std::io::{self, Write};
use std::net::TcpListener;
use std::sync::Arc;

use axum::Router;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use flate2::Compression;
use flate2::write::GzEncoder;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, oneshot};

use super::HttpServer;
use kavka_io::threads;
use kavka_metrics::Registry;

/// The most pages that one port makes at the same time.
pub const PAGES_MAX: usize = 4;
const TEXT_FORMAT: &str = "text/plain; version=0.0.4; charset=utf-8";

/// The server stops when this is dropped.
#[derive(Debug)]
pub struct MetricsServer {
    _http: HttpServer,
}

impl MetricsServer {
    pub fn start(listener: TcpListener, registry: Arc<Registry>, runtime: &Handle) -> io::Result<Self> {
        let threads = QuietThreads::new(PAGES_MAX);
        let page =
            move |headers: HeaderMap| async move { threads.respond(&headers, move || registry.page()).await };
        let routes = Router::new().route("/metrics", get(page));
        let _http = HttpServer::start(listener, None, routes, runtime)?;
        Ok(Self { _http })
    }
}

/// Runs a bounded number of jobs, each on a new thread, so it may call [`kavka_metrics::lower_priority`].
#[derive(Clone)]
pub struct QuietThreads(Arc<Semaphore>);

impl QuietThreads {
    pub fn new(threads_max: usize) -> Self {
        Self(Arc::new(Semaphore::new(threads_max)))
    }

    /// Returns `None` if no thread can be started, or if the job panics.
    pub async fn run<T: Send + 'static>(&self, job: impl FnOnce() -> T + Send + 'static) -> Option<T> {
        let permit = self.0.clone().acquire_owned().await.ok()?;
        let (sender, outcome) = oneshot::channel();
        // The thread holds the permit, because it goes on even if the caller is dropped.
        let work = move || {
            let _ = sender.send(job());
            drop(permit);
        };
        threads::spawn("kavka-metrics", work).ok()?;
        outcome.await.ok()
    }

    /// Answers a request that has these headers with the page that `make` returns.
    pub async fn respond(
        &self,
        headers: &HeaderMap,
        make: impl FnOnce() -> String + Send + 'static,
    ) -> Response {
        let encodings = headers.get_all(header::ACCEPT_ENCODING);
        let compresses = encodings.iter().any(|list| list.to_str().is_ok_and(accepts_gzip));
        let body = self.run(move || match compresses {
            true => gzip(&make()),
            false => Ok(make().into_bytes()),
        });
        let Some(Ok(body)) = body.await else {
            return StatusCode::INTERNAL_SERVER_ERROR.into_response();
        };
        let encoding = compresses.then_some([(header::CONTENT_ENCODING, "gzip")]);
        ([(header::CONTENT_TYPE, TEXT_FORMAT)], encoding, body).into_response()
    }
}

/// Reads an Accept-Encoding list such as `br, gzip;q=0.5`. The weight `q=0` refuses an encoding.
fn accepts_gzip(encodings: &str) -> bool {
    encodings.split(',').any(|entry| {
        let (name, weight) = entry.split_once(';').unwrap_or((entry, ""));
        let weight = weight
            .trim()
            .strip_prefix("q=")
            .and_then(|text| text.parse().ok());
        name.trim().eq_ignore_ascii_case("gzip") && weight != Some(0.0_f64)
    })
}

fn gzip(page: &str) -> io::Result<Vec<u8>> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(page.as_bytes())?;
    encoder.finish()
}

#[cfg(test)]
mod metrics_server_test {
    use super::*;

    #[test]
    fn gzip_is_used_only_if_the_client_accepts_it() {
        assert!(["gzip", "br, GZIP;q=0.5"].into_iter().all(accepts_gzip));
        assert!(
            !["", "identity", "gzip; q=0", "gzipped"]
                .into_iter()
                .any(accepts_gzip)
        );
    }
}
