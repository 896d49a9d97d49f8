//! The one door to the active controller.
//!
//! Raft says which node that is. If it is this node, the request goes to its own request router without a
//! socket: a single node must work even if it cannot reach the address that it advertises.

use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, timeout_at};

use super::{Address, ClientError, Connector, Peer, codec};
use kavka_protocol::messages::api_versions_response::ApiVersion;
use kavka_protocol::{ApiKey, Request};

/// Each request in flight has a connection to itself. Further callers wait for a permit.
const REQUESTS_IN_FLIGHT_MAX: usize = 8;

/// The leader of the metadata quorum.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ControllerNode {
    pub id: i32,
    /// `None` while raft knows only the id.
    pub address: Option<Address>,
}

pub type LocalResponse<'a> = Pin<Box<dyn Future<Output = Result<Bytes, ClientError>> + Send + 'a>>;

/// The controller of this process. It takes and returns frames without their size prefix.
pub trait LocalController: Send + Sync + 'static {
    fn api_versions(&self) -> &[ApiVersion];
    fn exchange(&self, request: Bytes) -> LocalResponse<'_>;
}

/// Clones share their connections.
#[derive(Debug, Clone)]
pub struct ControllerChannel {
    route: Arc<ControllerRoute>,
    connections: Arc<ConnectionPool>,
}

#[derive(Debug)]
struct ControllerRoute {
    node_id: i32,
    connector: Connector,
    active: watch::Receiver<Option<ControllerNode>>,
    local: OnceLock<Weak<dyn LocalController>>,
    /// The id of the remote controller that answered last, and the APIs that it serves.
    remote_apis: Mutex<Option<(i32, Vec<ApiVersion>)>>,
    last_response: Mutex<Option<Instant>>,
}

#[derive(Debug)]
struct ConnectionPool {
    idle: Mutex<Vec<Peer>>,
    /// Each request in flight holds one.
    permits: Semaphore,
}

impl Default for ConnectionPool {
    fn default() -> Self {
        Self {
            idle: Mutex::default(),
            permits: Semaphore::new(REQUESTS_IN_FLIGHT_MAX),
        }
    }
}

impl ControllerChannel {
    pub fn new(node_id: i32, connector: Connector, active: watch::Receiver<Option<ControllerNode>>) -> Self {
        let route = ControllerRoute {
            node_id,
            connector,
            active,
            local: OnceLock::new(),
            remote_apis: Mutex::default(),
            last_response: Mutex::default(),
        };
        Self {
            route: Arc::new(route),
            connections: Arc::default(),
        }
    }

    /// Returns a channel whose requests never wait behind the requests of this one.
    pub fn with_own_connection(&self) -> Self {
        Self {
            route: self.route.clone(),
            connections: Arc::default(),
        }
    }

    /// The local controller is built after the services that hold a channel, so it is set afterwards. All
    /// channels that derive from this one share it.
    pub fn set_local_controller(&self, local: Weak<dyn LocalController>) {
        let _ = self.route.local.set(local);
    }

    pub fn active_controller(&self) -> watch::Receiver<Option<ControllerNode>> {
        self.route.active.clone()
    }

    /// True if this node leads the metadata quorum.
    pub fn is_local(&self) -> bool {
        self.route
            .active
            .borrow()
            .as_ref()
            .is_some_and(|node| node.id == self.route.node_id)
    }

    /// The time since a controller last responded on any channel of this node, or zero if none has yet.
    pub fn silence(&self) -> Duration {
        self.route
            .last_response
            .lock()
            .map_or(Duration::ZERO, |at| at.elapsed())
    }

    /// Cuts the versions `min` to `max` of an API down to those that the active controller is known to serve.
    /// Returns `None` if none is left, and all of them while that controller's versions are unknown.
    pub fn common_versions(&self, key: ApiKey, min: i16, max: i16) -> Option<(i16, i16)> {
        let active_id = self.route.active.borrow().as_ref().map(|node| node.id);
        match &*self.route.remote_apis.lock() {
            Some((id, apis)) if active_id == Some(*id) => apis
                .iter()
                .find(|api| api.api_key == key.code())
                .map(|api| (min.max(api.min_version), max.min(api.max_version)))
                .filter(|(min, max)| min <= max),
            _ => Some((min, max)),
        }
    }

    /// Waits until a controller is active and makes one attempt, as [`Peer::send`] does. The attempt ends as
    /// soon as another controller becomes active, because the former one may be paused or cut off.
    pub async fn send<R: Request>(
        &self,
        timeout: Duration,
        build: impl FnOnce(i16) -> R,
    ) -> Result<R::Response, ClientError> {
        let deadline = Instant::now() + timeout;
        let _permit = timeout_at(deadline, self.connections.permits.acquire())
            .await
            .map_err(|_| ClientError::TimedOut)?;
        let node = timeout_at(deadline, self.next_controller(None))
            .await
            .map_err(|_| ClientError::NoController)?;
        let attempt = async {
            match &node.address {
                Some(address) if node.id != self.route.node_id => {
                    self.send_remote(node.id, address, timeout, build).await
                }
                _ => self.send_local(build).await,
            }
        };
        let response = tokio::select! {
            biased;
            response = timeout_at(deadline, attempt) => response.unwrap_or(Err(ClientError::TimedOut)),
            _ = self.next_controller(Some(&node)) => Err(ClientError::ControllerChanged),
        }?;
        *self.route.last_response.lock() = Some(Instant::now());
        Ok(response)
    }

    /// False if the next request has to connect first.
    pub fn has_idle_connection(&self) -> bool {
        !self.connections.idle.lock().is_empty()
    }

    /// Waits until the controller closes an idle connection. A broker waits for this between heartbeats, so
    /// that it notices early when the controller is gone. Without a connection it waits for ever.
    pub async fn closed(&self) {
        let mut borrowed = BorrowedPeer {
            peer: self.connections.idle.lock().pop(),
            pool: &self.connections,
        };
        match &mut borrowed.peer {
            Some(peer) => peer.closed().await,
            None => std::future::pending().await,
        }
    }

    /// Waits for an active controller that is not `former` and whose address is known.
    async fn next_controller(&self, former: Option<&ControllerNode>) -> ControllerNode {
        let is_next = |node: &ControllerNode| {
            Some(node) != former && (node.id == self.route.node_id || node.address.is_some())
        };
        let mut active = self.active_controller();
        let next = active
            .wait_for(|node| node.as_ref().is_some_and(is_next))
            .await
            .ok()
            .and_then(|node| node.clone());
        match next {
            Some(node) => node,
            // Raft has dropped the sender, so no controller will ever come.
            None => std::future::pending().await,
        }
    }

    async fn send_local<R: Request>(&self, build: impl FnOnce(i16) -> R) -> Result<R::Response, ClientError> {
        let local = self
            .route
            .local
            .get()
            .and_then(Weak::upgrade)
            .ok_or(ClientError::NoController)?;
        let version = codec::choose_version(R::KEY, i16::MAX, local.api_versions())?;
        let (correlation_id, client_id) = (0, None);
        let request = codec::encode_request(&build(version), version, correlation_id, client_id)?;
        codec::decode_response::<R>(local.exchange(request).await?, version, correlation_id)
    }

    async fn send_remote<R: Request>(
        &self,
        id: i32,
        address: &Address,
        timeout: Duration,
        build: impl FnOnce(i16) -> R,
    ) -> Result<R::Response, ClientError> {
        let idle = {
            let mut idle = self.connections.idle.lock();
            // Connections to former controllers are closed.
            idle.retain(|peer| peer.address() == address);
            idle.pop()
        };
        let mut peer = idle.unwrap_or_else(|| self.route.connector.peer(address.clone()));
        let response = peer.send(timeout, build).await?;
        *self.route.remote_apis.lock() = peer
            .api_versions()
            .map(|versions| (id, versions.api_keys.clone()));
        self.connections.idle.lock().push(peer);
        Ok(response)
    }
}

/// Returns a peer to its pool even if the call that borrowed it is cancelled.
struct BorrowedPeer<'a> {
    peer: Option<Peer>,
    pool: &'a ConnectionPool,
}

impl Drop for BorrowedPeer<'_> {
    fn drop(&mut self) {
        self.pool.idle.lock().extend(self.peer.take());
    }
}
