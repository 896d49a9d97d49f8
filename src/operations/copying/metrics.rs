//! Serves the page for Prometheus of a process that copies.

use std::sync::Arc;

use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};

use crate::CopyError;
use kavka_http::{MetricsServer, PAGES_MAX};
use kavka_metrics::Registry;
use kavka_metrics::text::{push_head, push_label};

/// It binds the port before it first waits, so a process whose port is busy takes over from no other.
pub async fn serve_page(setting: &str, address: Option<&str>, page: &dyn Fn() -> String) -> CopyError {
    if let Some(address) = address {
        // The server asks from threads of its own, but only this one can reach the state.
        let (asker, mut requests) = mpsc::channel(PAGES_MAX);
        let mut registry = Registry::default();
        registry.add(move |page| {
            let (reply, text) = oneshot::channel::<String>();
            let _ = asker.blocking_send(reply);
            page.text_mut().extend(text.blocking_recv());
        });
        let server = kavka_http::bind(address)
            .and_then(|listener| MetricsServer::start(listener, Arc::new(registry), &Handle::current()));
        if let Err(error) = &server {
            return CopyError::Fatal(format!("Cannot listen at {setting}={address}: {error}").into());
        }
        while let Some(reply) = requests.recv().await {
            let _ = reply.send(page());
        }
    }
    std::future::pending().await
}

/// `owner` is "mirror" or "backup". It is part of the metric's name, and the label that has `name`.
pub fn push(text: &mut String, (owner, name): (&str, &str), suffix: &str, help: &str, value: f64) {
    let (metric, is_counter) = (format!("kavka_{owner}_{suffix}"), suffix.ends_with("_total"));
    push_head(text, &metric, if is_counter { "counter" } else { "gauge" }, help);
    text.extend([&metric, "{"]);
    push_label(text, owner, name);
    text.push_str(&format!("}} {value}\n"));
}
