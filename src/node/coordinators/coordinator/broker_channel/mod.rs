//! Sends one kind of request to other brokers, with the entries of many callers in each request.
//!
//! A response comes only when the slowest of its entries is replicated, and a connection serves one request
//! at a time. So entries that wait for the same partitions form a *convoy*, which has requests and a
//! connection of its own. Neither a stuck partition nor a slow broker then delays another, unless the stuck
//! convoys take all connections to a broker. A convoy has one request in flight, and the entries that arrive
//! meanwhile form its next.
//!
//! Nothing is retried here, because the caller has to look up the leader again first.

mod destination;
mod request_queue;

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::oneshot;

use self::destination::Destination;
use crate::futures::without_panic;
use kavka_client::{Address, ClientError, Connector, Peer};
use kavka_config::KafkaConfig;
use kavka_metadata::MetadataCache;
use kavka_telemetry::debug;

/// How often a request in flight checks whether its broker has been fenced.
const FENCING_POLL: Duration = Duration::from_millis(100);

/// One caller's part of a request.
pub(crate) trait RequestEntry: Sized + Send + Sync + 'static {
    /// Identifies the entry in the response.
    type Key: Hash + Eq + Send;
    /// The entry's part of the response.
    type Answer: Send + 'static;

    fn key(&self) -> Self::Key;
    /// Stands for the partitions whose replication the answer waits for.
    fn convoy(&self) -> impl Hash;
    /// False if one request cannot carry both entries.
    fn goes_with(&self, _other: &Self) -> bool {
        true
    }
    fn send(
        peer: &mut Peer,
        timeout: Duration,
        entries: &[Self],
    ) -> impl Future<Output = Result<HashMap<Self::Key, Self::Answer>, ClientError>> + Send;
}

/// Finds other brokers and connects to them.
#[derive(Clone)]
pub struct BrokerDirectory {
    pub(crate) node_id: i32,
    pub(crate) metadata: MetadataCache,
    listener_name: String,
    request_timeout: Duration,
    connector: Connector,
}

impl BrokerDirectory {
    pub fn new(config: &KafkaConfig, metadata: MetadataCache, connector: Connector) -> Self {
        Self {
            node_id: config.node_id,
            metadata,
            listener_name: config.inter_broker_listener_name.clone(),
            request_timeout: Duration::from_millis(config.request_timeout_ms.unsigned_abs().into()),
            connector,
        }
    }

    /// Returns `None` if the broker is unknown or fenced.
    fn address_of(&self, broker_id: i32) -> Option<Address> {
        let image = self.metadata.load();
        let endpoint = image
            .cluster
            .alive_broker(broker_id)?
            .listener(&self.listener_name)?;
        Some(Address {
            host: (*endpoint.host).into(),
            port: endpoint.port,
        })
    }

    /// Returns when the broker is fenced, or has another address.
    async fn until_gone(&self, broker_id: i32, address: &Address) {
        while self.address_of(broker_id).as_ref() == Some(address) {
            tokio::time::sleep(FENCING_POLL).await;
        }
    }
}

pub(crate) struct BrokerChannel<E: RequestEntry> {
    pub brokers: Arc<BrokerDirectory>,
    destinations: Mutex<HashMap<i32, Arc<Mutex<Destination<E>>>>>,
}

impl<E: RequestEntry> BrokerChannel<E> {
    pub fn new(brokers: BrokerDirectory) -> Self {
        Self {
            brokers: Arc::new(brokers),
            destinations: Mutex::default(),
        }
    }

    /// Returns `None` if the queue is full, if the request fails, or if the response leaves the entry out.
    pub async fn send(&self, broker_id: i32, entry: E) -> Option<E::Answer> {
        self.enqueue(broker_id, entry).await.ok()
    }

    fn enqueue(&self, broker_id: i32, entry: E) -> oneshot::Receiver<E::Answer> {
        let shared = self.destinations.lock().entry(broker_id).or_default().clone();
        let (sender, receiver) = oneshot::channel();
        let may_leave = shared.lock().push(entry, sender);
        if may_leave {
            start_requests(&self.brokers, broker_id, &shared);
        }
        receiver
    }
}

/// Starts a task for each request that can leave now.
fn start_requests<E: RequestEntry>(
    brokers: &Arc<BrokerDirectory>,
    broker_id: i32,
    shared: &Arc<Mutex<Destination<E>>>,
) {
    let mut destination = shared.lock();
    while let Some((entries, callers)) = destination.begin_request() {
        let (brokers, shared, idle) = (
            brokers.clone(),
            shared.clone(),
            destination.idle_connections.pop(),
        );
        tokio::spawn(async move {
            let response = without_panic(exchange(&brokers, broker_id, idle, &entries)).await;
            let (connection, answers) = response.flatten().unzip();
            shared.lock().end_request(&entries, connection);
            let mut answers = answers.unwrap_or_default();
            // Dropping a caller tells it that the request failed.
            for (entry, caller) in entries.iter().zip(callers) {
                if let Some(answer) = answers.remove(&entry.key()) {
                    let _ = caller.send(answer);
                }
            }
            start_requests(&brokers, broker_id, &shared);
        });
    }
}

/// Returns `None` if the broker is gone. A request that fails has no answers.
async fn exchange<E: RequestEntry>(
    brokers: &BrokerDirectory,
    broker_id: i32,
    idle: Option<Peer>,
    entries: &[E],
) -> Option<(Peer, HashMap<E::Key, E::Answer>)> {
    let address = brokers.address_of(broker_id)?;
    let mut peer = match idle {
        Some(peer) if *peer.address() == address => peer,
        _ => brokers.connector.to_broker(broker_id).peer(address.clone()),
    };
    let response = tokio::select! {
        response = E::send(&mut peer, brokers.request_timeout, entries) => response,
        // A broker that hangs is fenced, and its partitions get other leaders, long before the request
        // times out. The request is then given up, so that the callers can turn to the new leaders.
        () = brokers.until_gone(broker_id, &address) => return None,
    };
    if let Err(error) = &response {
        debug!(broker_id, %error, "a request to another broker failed");
    }
    Some((peer, response.unwrap_or_default()))
}
