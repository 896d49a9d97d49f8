//! Serves a listener of the simulated network, in place of the accept loop and `connection`.
//!
//! It shares two sets of rules with the real connections. `pending` keeps the responses in order and limits
//! how many may wait. `peer_watch` ends a waiting request when its peer closes the connection.
#![allow(clippy::expect_used)]

use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::peer_watch::PeerWatch;
use super::pending::{Handled, PendingAnswers, api_key_of};
use super::{InFlightLimits, RequestHandler, wait_for_signal};
use kavka_api::{ConnectionContext, LastContext, ListenerScope, RequestError, ResponsePart};
use kavka_io::alarm::with_alarm;
use kavka_io::sim_network::{SimListener, SimStream};
use kavka_security::Principal;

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
    /// `stop` ends the accepting, and `shutdown` the open connections. This returns when the last has ended.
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
                long_pause: Default::default(),
                heartbeats: Default::default(),
                is_follower: Default::default(),
            });
            let (handler, shutdown) = (self.handler.clone(), self.shutdown.clone());
            let pending = PendingAnswers::new(self.in_flight);
            connections.spawn(with_alarm(async move {
                // The connection closes, whichever way the serving ends.
                let _ = SimConnection { stream, pending }
                    .serve(&context, &*handler, shutdown)
                    .await;
                if let Some(router) = handler.router() {
                    router.on_connection_closed(&context);
                }
            }));
        }
        // This closes the listener.
        drop(self);
        while connections.join_next().await.is_some() {}
    }
}

/// The connection must close at once.
struct MustClose;

/// Sending cannot fail, because a closed stream drops what is sent.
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
    ) -> Result<(), MustClose> {
        let mut last = LastContext::default();
        loop {
            // No further request is read while too many responses wait, or while the oldest is overdue.
            // `is_timely` is a test that runs only when a request has arrived.
            let (may_read, is_timely) = (self.pending.has_room(), self.pending.timeliness());
            let next = async {
                self.stream.readable().await;
                match is_timely() {
                    true => self.stream.receive().await,
                    // The request stays unread until a response is ready and the loop begins again.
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
                    let request = request.slice(SIZE_PREFIX_BYTES..);
                    self.handle(context, &mut last, handler, request).await?;
                }
                // The node shuts down, or the peer has closed the connection.
                None => return self.write_all_pending().await,
            }
        }
    }

    async fn handle(
        &mut self,
        context: &Arc<ConnectionContext>,
        last: &mut LastContext,
        handler: &dyn RequestHandler,
        request: Bytes,
    ) -> Result<(), MustClose> {
        let (api_key, request_bytes) = (api_key_of(&request), request.len());
        if self.pending.must_finish_before(api_key) {
            self.write_all_pending().await?;
        }
        let watch = PeerWatch::of(context, &request);
        let mut handling = Box::pin(watch.handle(handler, (context, last), request));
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
        drop(handling);
        match answer {
            // The peer has closed the connection while the request waited.
            None => {}
            Some(Ok(answer)) => self.pending.push(
                answer,
                Handled::now(api_key, request_bytes),
                last.take_only_partition(),
            ),
            // The handler wants the connection closed, as after a failed produce with acks=0.
            Some(Err(RequestError::Unanswered(_))) => {
                self.write_all_pending().await?;
                return Err(MustClose);
            }
            Some(Err(error)) => panic!("a request of {} was not understood: {error}", self.stream.peer),
        }
        // The records of a share fetch count as delivered only once the response is written to an open
        // connection. Without `confirm` they become available again.
        if watch.has_deliveries() {
            self.write_all_pending().await?;
            if !self.stream.is_closed() {
                watch.confirm();
            }
        }
        self.write_ready()
    }

    fn write_ready(&mut self) -> Result<(), MustClose> {
        while let Some(response) = self.pending.pop_ready() {
            self.stream.send(read_parts(&response.parts).ok_or(MustClose)?);
        }
        Ok(())
    }

    async fn write_all_pending(&mut self) -> Result<(), MustClose> {
        while !self.pending.is_empty() {
            self.pending
                .front_ready()
                .await
                .expect("the response can be encoded");
            self.write_ready()?;
        }
        Ok(())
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
                if read.ok()? != slice.length {
                    return None;
                }
            }
        }
    }
    Some(bytes.into())
}
