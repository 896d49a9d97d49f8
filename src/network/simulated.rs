//! Serves a listener of the simulated network, in place of the accept loop and `connection`.
//!
//! Its clients have one request in flight, so a connection simply takes one request after the other.

use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::{RequestHandler, wait_for_signal};
use crate::api::{Answer, ConnectionContext, ListenerScope, Principal, RequestError, ResponsePart};
use crate::io::sim_network::{SimListener, SimStream};

const SIZE_PREFIX_BYTES: usize = 4;

pub(super) struct SimAcceptor {
    pub listener: SimListener,
    pub handler: Arc<dyn RequestHandler>,
    pub listener_name: Arc<str>,
    pub scope: ListenerScope,
    pub is_privileged: bool,
    pub shutdown: watch::Receiver<bool>,
}

impl SimAcceptor {
    pub(super) async fn run(self, mut stop: watch::Receiver<bool>) {
        let mut connections = JoinSet::new();
        loop {
            let stream = tokio::select! {
                biased;
                () = wait_for_signal(&mut stop) => break,
                Some(_) = connections.join_next() => continue,
                stream = self.listener.accept() => stream,
            };
            let context = Arc::new(ConnectionContext {
                id: stream.peer.port().into(),
                listener_name: self.listener_name.clone(),
                scope: self.scope,
                is_privileged: self.is_privileged,
                peer: stream.peer,
                local: self.listener.local_address(),
                principal: Principal::anonymous(),
                client_information: Default::default(),
                mute: Default::default(),
                heartbeats: Default::default(),
                is_follower: Default::default(),
            });
            let (handler, shutdown) = (self.handler.clone(), self.shutdown.clone());
            connections.spawn(async move {
                serve(stream, context.clone(), handler.clone(), shutdown).await;
                if let Some(router) = handler.router() {
                    router.on_connection_closed(&context);
                }
            });
        }
        drop(self);
        while connections.join_next().await.is_some() {}
    }
}

async fn serve(
    stream: SimStream,
    context: Arc<ConnectionContext>,
    handler: Arc<dyn RequestHandler>,
    mut shutdown: watch::Receiver<bool>,
) -> Option<()> {
    loop {
        let request = tokio::select! {
            biased;
            () = wait_for_signal(&mut shutdown) => None,
            request = stream.receive() => request,
        }?;
        let response = match handler.handle(&context, request.slice(SIZE_PREFIX_BYTES..)).await {
            Ok(Answer::Ready(frame)) => frame,
            Ok(Answer::Later(frame)) => frame.await.expect("the response can be encoded"),
            Ok(Answer::Nothing) => continue,
            Err(RequestError::Unanswered(_)) => return None,
            Err(error) => panic!("a request of {} was not understood: {error}", stream.peer),
        };
        stream.send(read_parts(&response.parts)?);
    }
}

/// Returns `None` if a file has changed since the handler chose its range. That closes the connection.
fn read_parts(parts: &[ResponsePart]) -> Option<Bytes> {
    let mut bytes = Vec::new();
    for part in parts {
        match part {
            ResponsePart::Bytes(part) => bytes.extend_from_slice(part),
            ResponsePart::File(slice) => {
                let start = bytes.len();
                bytes.resize(start + slice.length, 0);
                let read = slice.file.read_at(&mut bytes[start..], slice.position);
                slice.guard.check().ok()?;
                read.ok().filter(|read| *read == slice.length)?;
            }
        }
    }
    Some(bytes.into())
}
