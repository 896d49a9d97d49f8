//! Sends one kind of request to other brokers, with the entries of many callers in each request.
//!
//! Every broker has its own queue and connection, so a slow broker delays no other. One request is in flight
//! at a time, and the entries that arrive meanwhile form the next. Nothing is retried here, because the
//! caller has to look up the leader again first.

mod request_queue;

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::oneshot;

use self::request_queue::RequestQueue;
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

struct Destination<E: RequestEntry> {
    queue: RequestQueue<(E, oneshot::Sender<E::Answer>)>,
    has_sending_task: bool,
    idle_connection: Option<Peer>,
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
        let mut destinations = self.destinations.lock();
        let shared = destinations.entry(broker_id).or_insert_with(|| {
            Arc::new(Mutex::new(Destination {
                queue: RequestQueue::new(),
                has_sending_task: false,
                idle_connection: None,
            }))
        });
        let (sender, receiver) = oneshot::channel();
        let mut destination = shared.lock();
        // A full queue drops `sender`, which tells the caller that the request failed.
        destination.queue.push((entry, sender));
        if !destination.has_sending_task {
            destination.has_sending_task = true;
            tokio::spawn(send_until_empty(self.brokers.clone(), broker_id, shared.clone()));
        }
        receiver
    }
}

async fn send_until_empty<E: RequestEntry>(
    brokers: Arc<BrokerDirectory>,
    broker_id: i32,
    destination: Arc<Mutex<Destination<E>>>,
) {
    loop {
        let (batch, connection) = {
            let mut destination = destination.lock();
            let batch = destination.queue.take_batch(
                // An entry whose caller no longer waits gets no key, and so is discarded.
                |(entry, caller)| (!caller.is_closed()).then(|| entry.key()),
                |(entry, _), (other, _)| entry.goes_with(other),
            );
            if batch.is_empty() {
                destination.has_sending_task = false;
                return;
            }
            (batch, destination.idle_connection.take())
        };
        // Dropping `callers` tells them that the request failed.
        let (entries, callers): (Vec<_>, Vec<_>) = batch.into_iter().unzip();
        let Some(address) = brokers.address_of(broker_id) else {
            continue;
        };
        let mut peer = match connection {
            Some(peer) if *peer.address() == address => peer,
            _ => brokers.connector.to_broker(broker_id).peer(address.clone()),
        };
        let response = tokio::select! {
            response = E::send(&mut peer, brokers.request_timeout, &entries) => response,
            // A broker that hangs is fenced, and its partitions get other leaders, long before the request
            // times out. The request is then given up, so that the callers can turn to the new leaders.
            () = brokers.until_gone(broker_id, &address) => continue,
        };
        destination.lock().idle_connection = Some(peer);
        match response {
            Ok(mut results) => {
                for (entry, caller) in entries.iter().zip(callers) {
                    if let Some(answer) = results.remove(&entry.key()) {
                        let _ = caller.send(answer);
                    }
                }
            }
            Err(error) => debug!(broker_id, %error, "a request to another broker failed"),
        }
    }
}
