//! Finds the row of the router table (`table.rs`) for a request frame, and starts its handler on the right
//! runtime.
//!
//! As in Kafka, the connection is closed if the listener does not serve the key or the version, or if the
//! body does not decode.

use std::sync::Arc;

use bytes::Bytes;
use tokio::runtime::Handle;

use super::context::{Broker, ConnectionContext, LastContext, ListenerScope};
use super::pipeline::bulk::{self, BulkRuntime};
use super::pipeline::throttling;
use super::reply::Answer;
use super::request::RequestHead;
use super::request_error::RequestError;
use super::table;
use super::unsent::UnsentDeliveries;
use crate::Refusals;
use kavka_concepts::self_healing::HEALER_CLIENT_ID;
use kavka_protocol::ApiKey;

/// Returns the row and the version of the body. A too new ApiVersions is served as version 0 (KIP-511).
pub fn route(
    head: &RequestHead,
    scope: ListenerScope,
) -> Result<(&'static table::ApiRow, i16), RequestError> {
    let refused = RequestError::NotEnabled {
        key: head.api_key.name(),
        version: head.api_version,
    };
    match table::row(head.api_key).filter(|row| row.is_on(scope)) {
        Some(row) if row.serves(head.api_version) => Ok((row, head.api_version)),
        Some(row) if row.key == ApiKey::ApiVersions => Ok((row, 0)),
        _ => Err(refused),
    }
}

/// Does all that happens to a frame before its handler runs. Fuzzers and tests call it.
pub fn check_frame(scope: ListenerScope, mut frame: Bytes) -> Result<(), RequestError> {
    let head = RequestHead::decode(&mut frame, None)?;
    let (row, version) = route(&head, scope)?;
    // The versions differ only for a too new ApiVersions, whose body is never read.
    if version != head.api_version {
        return Ok(());
    }
    (row.check)(row.key, version, frame)
}

/// Serves the requests of all connections.
pub struct Router {
    pub(super) broker: Arc<Broker>,
    bulk: BulkRuntime,
}

impl Router {
    /// Bulky requests, which are too much work for the threads that serve all clients, run on the runtime
    /// `bulk`, so that they delay no other request.
    pub fn new(broker: Arc<Broker>, bulk: Handle) -> Self {
        let bulk = BulkRuntime::new(bulk);
        Self { broker, bulk }
    }

    pub fn refusals(&self) -> &Refusals {
        &self.broker.refusals
    }

    pub fn broker(&self) -> &Broker {
        &self.broker
    }

    /// Ends what lives only as long as its connection.
    pub fn on_connection_closed(&self, connection: &ConnectionContext) {
        self.broker.share_partitions.on_connection_closed(connection.id);
    }

    /// `frame` is a request without its size prefix. An error means: close the connection.
    ///
    /// A share fetch leaves what it has acquired in `unsent`, so that its connection can count the records as
    /// delivered once the response is written. `last` holds the context of the connection's previous request,
    /// which is reused for this one.
    pub async fn handle(
        &self,
        connection: &Arc<ConnectionContext>,
        last: &mut LastContext,
        mut frame: Bytes,
        unsent: Option<UnsentDeliveries>,
    ) -> Result<Answer, RequestError> {
        let size = frame.len();
        let head = RequestHead::decode(&mut frame, last.client_id())?;
        let (row, api_version) = route(&head, connection.scope)?;
        // Self-healing asks for metadata all day, and never produces or consumes.
        if !last.has_worked
            && connection.scope == ListenerScope::Broker
            && head.client_id.as_deref() != Some(HEALER_CLIENT_ID)
        {
            last.has_worked = self
                .broker
                .listener_use
                .note(&connection.listener_name, head.api_key);
        }
        let mut context = last.take_for(&self.broker, connection, head, api_version);
        context.unsent = unsent;
        context.count_request();
        if bulk::is_bulky(&context, &frame) {
            return Box::pin(self.bulk.handle(row, *context, frame, size)).await;
        }
        // This runs the row's handler, with the quotas around it.
        let answer = throttling::handle(row, &context, frame, size).await;
        last.keep(context);
        answer
    }
}

#[cfg(test)]
#[path = "router_test.rs"]
mod router_test;
