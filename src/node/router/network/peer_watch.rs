//! Ends a request that waits for others when its peer closes the connection.
//!
//! Such a request could wait for minutes, and a share fetch would then acquire records that nobody gets. The
//! records of a share fetch count as delivered only once its answer is written to an open connection.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::Poll;

use bytes::Bytes;

use super::RequestHandler;
use kavka_api::{Answer, ConnectionContext, LastContext, ListenerScope, RequestError, UnsentDeliveries};
use kavka_io::switches::{Rule, is_off};
use kavka_protocol::ApiKey;

/// Any other request runs to its end, because it is worth doing even if nobody hears the answer.
const WATCHED: [ApiKey; 4] = [
    ApiKey::Fetch,
    ApiKey::ShareFetch,
    ApiKey::JoinGroup,
    ApiKey::SyncGroup,
];

/// The watch of one request. If it is dropped before `confirm`, the records that a share fetch has acquired
/// are available again.
pub(super) struct PeerWatch {
    is_on: bool,
    /// Where the handler of a share fetch leaves what it has acquired.
    unsent: Option<UnsentDeliveries>,
}

impl PeerWatch {
    /// `frame` is a request without its size prefix.
    pub(super) fn of(connection: &ConnectionContext, frame: &[u8]) -> Self {
        let has_key = |key: ApiKey| frame.starts_with(&key.code().to_be_bytes());
        // Only simulations switch a rule off.
        let is_on = connection.scope == ListenerScope::Broker
            && WATCHED.into_iter().any(has_key)
            && !is_off(Rule::WatchPeer);
        Self {
            is_on,
            unsent: (is_on && has_key(ApiKey::ShareFetch)).then(UnsentDeliveries::default),
        }
    }

    /// Runs the handler of the request. `last` keeps the context of the last request for reuse. In a node,
    /// `handler` is the router itself.
    pub(super) async fn handle(
        &self,
        handler: &dyn RequestHandler,
        (connection, last): (&Arc<ConnectionContext>, &mut LastContext),
        frame: Bytes,
    ) -> Result<Answer, RequestError> {
        match handler.router() {
            Some(router) => router.handle(connection, last, frame, self.unsent.clone()).await,
            None => handler.handle(connection, frame).await,
        }
    }

    /// Returns `None` if the request is watched and `closed` comes first. The handler is always polled once
    /// before `closed`, because a share fetch applies its acknowledgements in that poll. Cancel-safe.
    pub(super) async fn unless_closed<Handler: Future>(
        &self,
        mut handling: Pin<&mut Handler>,
        closed: impl Future<Output = ()>,
    ) -> Option<Handler::Output> {
        let mut closed = pin!(closed);
        let mut is_first_poll = true;
        poll_fn(|context| {
            if !self.is_on {
                return handling.as_mut().poll(context).map(Some);
            }
            if is_first_poll {
                is_first_poll = false;
                return match handling.as_mut().poll(context) {
                    Poll::Ready(output) => Poll::Ready(Some(output)),
                    Poll::Pending => closed.as_mut().poll(context).map(|()| None),
                };
            }
            // Now `closed` goes first, so that a share fetch acquires nothing for a peer that is gone.
            match closed.as_mut().poll(context) {
                Poll::Ready(()) => Poll::Ready(None),
                Poll::Pending => handling.as_mut().poll(context).map(Some),
            }
        })
        .await
    }

    pub(super) fn has_deliveries(&self) -> bool {
        self.unsent.as_ref().is_some_and(|unsent| !unsent.is_empty())
    }

    /// Counts the acquired records as delivered. The connection calls this once it has written the answer.
    pub(super) fn confirm(&self) {
        if let Some(unsent) = &self.unsent {
            unsent.confirm();
        }
    }
}
