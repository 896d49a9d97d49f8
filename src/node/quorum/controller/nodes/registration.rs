//! Registers a standby controller with the active one (KIP-919).
//!
//! Tools find controllers through these registrations, and features cannot be raised while one is missing.

use std::time::Duration;

use super::controllers::needs_registration;
use crate::runtime::service::ControllerService;
use kavka_client::{ControllerChannel, warn_if_denied};
use kavka_io::backoff::Backoff;
use kavka_protocol::ApiKey;
use kavka_telemetry::debug;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const BACKOFF_MIN_MS: i64 = 100;
const BACKOFF_MAX_MS: i64 = 5000;

impl ControllerService {
    /// Sends the registration whenever the metadata log lacks it, until the controller shuts down.
    pub async fn keep_registered(mut self, channel: &ControllerChannel) {
        let Some(request) = self.own_registration.clone() else {
            return;
        };
        let mut backoff = Backoff::new(BACKOFF_MIN_MS, BACKOFF_MAX_MS);
        // `has_changed` fails only when the controller's task has ended.
        while self.status.has_changed().is_ok() {
            if !needs_registration(&self.status.borrow_and_update().image, &request) {
                backoff.reset();
                let _ = self.status.changed().await;
                continue;
            }
            let active = channel.active_controller().borrow().clone();
            // The active controller writes its own registration without a request.
            if active.is_some_and(|node| node.id != request.controller_id) {
                let response = channel.send(REQUEST_TIMEOUT, |_| (*request).clone()).await;
                let error_code = response.map(|response| response.error_code);
                if let Ok(code) = &error_code {
                    warn_if_denied(ApiKey::ControllerRegistration, *code);
                }
                debug!(?error_code, "controller: sent this node's registration");
            }
            tokio::time::sleep(backoff.next_delay()).await;
        }
    }
}
