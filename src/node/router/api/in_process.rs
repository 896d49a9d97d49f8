//! Serves the requests that the broker of this process sends to the controller of this process.
//!
//! They take the same path as requests of other nodes, from the router on, so both get the same answers.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;

use super::context::{ConnectionContext, IN_PROCESS_CONNECTION_ID, LastContext, ListenerScope};
use super::reply::Answer;
use super::router::Router;
use super::table::{self, ApiRow};
use kavka_client::{ClientError, LocalController, LocalResponse};
use kavka_controller::ControllerService;
use kavka_protocol::messages::api_versions_response::ApiVersion;
use kavka_security::Principal;

pub struct InProcessController {
    router: Arc<Router>,
    controller: ControllerService,
    connection: Arc<ConnectionContext>,
    api_versions: Vec<ApiVersion>,
}

impl InProcessController {
    pub fn new(router: Arc<Router>, controller: ControllerService, listener_name: &str) -> Self {
        let loopback = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        let connection = Arc::new(ConnectionContext {
            // This id exempts the node's own requests from ACLs, so the principal can be anonymous.
            id: IN_PROCESS_CONNECTION_ID,
            listener_name: listener_name.into(),
            scope: ListenerScope::Controller,
            is_privileged: true,
            peer: loopback,
            local: loopback,
            principal: Principal::anonymous(),
            client_information: OnceLock::new(),
            mute: Default::default(),
            long_pause: Default::default(),
            heartbeats: OnceLock::new(),
            is_follower: false.into(),
        });
        let api_versions = table::rows(ListenerScope::Controller)
            .map(ApiRow::advertised)
            .collect();
        Self {
            router,
            controller,
            connection,
            api_versions,
        }
    }
}

impl LocalController for InProcessController {
    fn api_versions(&self) -> &[ApiVersion] {
        &self.api_versions
    }

    fn exchange(&self, request: Bytes) -> LocalResponse<'_> {
        Box::pin(async move {
            // The controller becomes active a moment after raft has won. Waiting for it saves the caller a
            // backoff.
            let _ = self.controller.active_epoch().wait_for(Option::is_some).await;
            let mut last = LastContext::default();
            let response = match self
                .router
                .handle(&self.connection, &mut last, request, None)
                .await
            {
                Ok(Answer::Ready(frame)) => frame.without_size_prefix(),
                Ok(_) => None,
                Err(error) => return Err(ClientError::invalid_request(error)),
            };
            // A request above a quota asks to mute its connection, but there is no socket to mute.
            *self.connection.mute.lock() = None;
            response.ok_or_else(|| ClientError::invalid_response("the handler returned no value"))
        })
    }
}
