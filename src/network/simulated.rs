//! Serves a listener of the simulated network, in place of the accept loop and `connection`.
//!
//! It shares the rules of `pending` and `peer_watch` with the real connections.

use std::pin::pin;
use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::peer_watch::PeerWatch;
use super::pending::PendingAnswers;
use super::{InFlightLimits, RequestHandler, wait_for_signal};
use crate::api::{ConnectionContext, ListenerScope, Principal, RequestError, ResponsePart};
use crate::io::sim_network::{SimListener, SimStream};

const SIZE_PREFIX_BYTES: usize = 4;

pub(super) struct SimAcceptor {
    pub listener: SimListener,
    pub handler: Arc<dyn RequestHandler>,
    pub in_flight: InFlightLimits,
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
            let pending = PendingAnswers::new(self.in_flight);
            connections.spawn(async move {
                SimConnection { stream, pending }
                    .serve(&context, &*handler, shutdown)
                    .await;
                if let Some(router) = handler.router() {
                    router.on_connection_closed(&context);
                }
            });
        }
        drop(self);
        while connections.join_next().await.is_some() {}
    }
}

/// Its methods return `None` if the connection must close at once. A closed stream drops what is sent.
struct SimConnection {
    stream: SimStream,
    pending: PendingAnswers,
}

impl SimConnection {
    async fn serve(
        mut self,
        context: &Arc<ConnectionContext>,
        handler: &dyn RequestHandler,
        mut shutdown: watch::Receiver<bool>,
    ) -> Option<()> {
        loop {
            let (may_read, is_timely) = (self.pending.has_room(), self.pending.timeliness());
            let next = async {
                self.stream.readable().await;
                match is_timely() {
                    true => self.stream.receive().await,
                    false => std::future::pending().await,
                }
            };
            let request = tokio::select! {
                biased;
                () = wait_for_signal(&mut shutdown) => None,
                ready = self.pending.front_ready() => {
                    ready.expect("the response can be encoded");
                    self.write_ready()?;
                    continue;
                }
                request = next, if may_read => request,
            };
            match request {
                Some(request) => {
                    self.handle(context, handler, request.slice(SIZE_PREFIX_BYTES..))
                        .await?
                }
                None => return self.finish().await,
            }
        }
    }

    async fn handle(
        &mut self,
        context: &Arc<ConnectionContext>,
        handler: &dyn RequestHandler,
        request: Bytes,
    ) -> Option<()> {
        let watch = PeerWatch::of(context, &request);
        let mut handling = pin!(watch.start(handler, context, request));
        let answer = loop {
            tokio::select! {
                biased;
                answer = watch.unless_closed(handling.as_mut(), self.stream.closed()) => break answer,
                ready = self.pending.front_ready() => {
                    ready.expect("the response can be encoded");
                    self.write_ready()?;
                }
            }
        };
        match answer {
            None => {}
            Some(Ok(answer)) => self.pending.push(answer),
            Some(Err(RequestError::Unanswered(_))) => return self.finish().await.and(None),
            Some(Err(error)) => panic!("a request of {} was not understood: {error}", self.stream.peer),
        }
        if watch.has_deliveries() {
            self.finish().await?;
            if !self.stream.is_closed() {
                watch.confirm();
            }
        }
        self.write_ready()
    }

    fn write_ready(&mut self) -> Option<()> {
        while let Some(response) = self.pending.pop_ready() {
            self.stream.send(read_parts(&response.parts)?);
        }
        Some(())
    }

    async fn finish(&mut self) -> Option<()> {
        while !self.pending.is_empty() {
            self.pending
                .front_ready()
                .await
                .expect("the response can be encoded");
            self.write_ready()?;
        }
        Some(())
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
