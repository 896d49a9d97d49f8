//! Lets any part of the node end the whole node and say why.

use std::sync::Arc;

use tokio::sync::watch;

use kavka_telemetry::error;

#[derive(Debug, Clone)]
pub(super) struct Fatal {
    reason: Arc<watch::Sender<Option<String>>>,
}

impl Fatal {
    pub(super) fn new() -> Self {
        Self {
            reason: Arc::new(watch::Sender::new(None)),
        }
    }

    /// Only the first reason is kept.
    pub(super) fn end(&self, reason: &str) {
        error!(reason, "the node ends");
        self.reason.send_if_modified(|current| {
            let is_first = current.is_none();
            if is_first {
                *current = Some(reason.to_owned());
            }
            is_first
        });
    }

    pub(super) fn callback(&self) -> Box<dyn Fn(&str) + Send + Sync> {
        let fatal = self.clone();
        Box::new(move |reason| fatal.end(reason))
    }

    /// Waits until a part ends the node.
    pub(super) async fn reason(&self) -> String {
        let mut reason = self.reason.subscribe();
        match reason.wait_for(Option::is_some).await {
            Ok(reason) => reason.clone().unwrap_or_default(),
            // The sender lives as long as `self`.
            Err(_) => std::future::pending().await,
        }
    }
}
