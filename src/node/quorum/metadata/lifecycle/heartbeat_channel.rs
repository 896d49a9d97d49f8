//! Sends the registration and the heartbeats of a broker in the versions that the active controller serves.

use std::time::Duration;

use super::broker_lifecycle_manager::{ChannelFuture, LifecycleChannel};
use kavka_client::ControllerChannel;
use kavka_protocol::ApiError;
use kavka_protocol::messages::{
    BrokerHeartbeatRequest, BrokerHeartbeatResponse, BrokerRegistrationRequest, BrokerRegistrationResponse,
};

/// A registration has to be committed, and may first wait for the fencing of the previous process. A new
/// connection may need a look-up, TLS and a login. Neither gets faster with a short heartbeat interval.
const SLOW_REQUEST_TIMEOUT_MIN: Duration = Duration::from_millis(4500);

pub struct HeartbeatChannel {
    /// It must have a connection of its own: the controller watches it to notice the death of this broker.
    pub channel: ControllerChannel,
    pub request_timeout: Duration,
}

impl LifecycleChannel for HeartbeatChannel {
    fn register(
        &self,
        mut request: BrokerRegistrationRequest,
    ) -> ChannelFuture<'_, Result<BrokerRegistrationResponse, ApiError>> {
        let build = move |version| {
            // Controllers before Kafka 3.9 cannot read a feature whose lowest level is 0 (KAFKA-17011).
            request
                .features
                .retain(|feature| version >= 4 || feature.min_supported_version > 0);
            request
        };
        let timeout = self.request_timeout.max(SLOW_REQUEST_TIMEOUT_MIN);
        Box::pin(async move { Ok(self.channel.send(timeout, build).await?) })
    }

    fn heartbeat(
        &self,
        mut request: BrokerHeartbeatRequest,
    ) -> ChannelFuture<'_, Result<BrokerHeartbeatResponse, ApiError>> {
        let build = move |version| {
            // Versions before 2 lack this field, and cannot be encoded while it is set.
            if version < 2 {
                request.cordoned_log_dirs = None;
            }
            request
        };
        let timeout = match self.channel.has_idle_connection() {
            true => self.request_timeout,
            false => self.request_timeout.max(SLOW_REQUEST_TIMEOUT_MIN),
        };
        Box::pin(async move { Ok(self.channel.send(timeout, build).await?) })
    }

    /// Completes when another controller becomes active or the connection closes.
    fn interrupted(&self) -> ChannelFuture<'_, ()> {
        let mut active = self.channel.active_controller();
        active.mark_unchanged();
        Box::pin(async move {
            tokio::select! {
                Ok(()) = active.changed() => {}
                () = self.channel.closed() => {}
            }
        })
    }
}
