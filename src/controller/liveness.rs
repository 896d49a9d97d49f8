//! Notices a dead broker long before its session expires.
//!
//! A broker is fenced early only if two independent signs agree:
//!
//! 1. It is *disconnected*: the connection of its last heartbeat has closed, or it has sent no heartbeat
//!    since this controller became active. That alone proves nothing, because an Apache Kafka broker
//!    reconnects only for its next heartbeat.
//! 2. One of its listeners that this controller could connect to before no longer accepts connections.
//!    Advertised addresses need not be reachable from controllers, so every controller, also a standby,
//!    tries them once when the broker is unfenced. If none is reachable, only the session timeout applies.
//!
//! A mistake is safe. It does what the timeout does, and the broker's next heartbeat unfences it.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use rustix::io::Errno;
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{sleep, timeout};

use super::heartbeats::BrokerIdAndEpoch;
use super::service::{ControllerService, ControllerStatus};
use super::worker::ControllerEvent;
use crate::client::Backoff;
use crate::metadata::{BrokerRegistration, Endpoint};

/// The kernel accepts connections even for a busy or paused process, so this need only cover the network. The
/// address of a container that was killed does not answer at all.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);

/// A connection that carries heartbeats owns this value. Dropping it tells the controller that it closed.
#[derive(Debug)]
pub struct HeartbeatConnection {
    broker: BrokerIdAndEpoch,
    pub(super) last_heartbeat_ms: AtomicI64,
    events: mpsc::Sender<ControllerEvent>,
}

impl Drop for HeartbeatConnection {
    fn drop(&mut self) {
        // If the queue is full, the session timeout still applies.
        let _ = self.events.try_send(ControllerEvent::BrokerDisconnected {
            broker: self.broker,
            last_heartbeat_ms: self.last_heartbeat_ms.load(Ordering::Relaxed),
        });
    }
}

impl ControllerService {
    pub(super) fn heartbeat_connection(&self, broker: BrokerIdAndEpoch) -> HeartbeatConnection {
        HeartbeatConnection {
            broker,
            last_heartbeat_ms: AtomicI64::new(i64::MIN),
            events: self.requests.clone(),
        }
    }

    /// Keeps one watcher for each unfenced broker on another node, until the controller shuts down.
    pub(super) async fn watch_brokers(mut self, node_id: i32) {
        let mut tasks = JoinSet::new();
        let mut watchers: HashMap<BrokerIdAndEpoch, AbortHandle> = HashMap::new();
        while self.status.changed().await.is_ok() {
            let brokers = self.status.borrow_and_update().image.cluster.brokers.clone();
            let mut previous = std::mem::take(&mut watchers);
            for broker in brokers
                .values()
                .filter(|broker| !broker.fenced && broker.id != node_id)
            {
                let key = (broker.id, broker.epoch);
                let start = || tasks.spawn(self.clone().watch_broker(broker.clone()));
                watchers.insert(key, previous.remove(&key).unwrap_or_else(start));
            }
            previous.values().for_each(AbortHandle::abort);
            while tasks.try_join_next().is_some() {}
        }
    }

    async fn watch_broker(mut self, broker: Arc<BrokerRegistration>) {
        let key = (broker.id, broker.epoch);
        // An Apache Kafka broker opens its ports only after it has been unfenced.
        let mut backoff = Backoff::new(50, 60_000);
        let mut listeners = reachable(&broker.listeners).await.unwrap_or_default();
        while listeners.is_empty() {
            sleep(backoff.next_delay()).await;
            listeners = reachable(&broker.listeners).await.unwrap_or_default();
        }
        let is_disconnected = |status: &ControllerStatus| status.disconnected_brokers.contains(&key);
        while self.status.wait_for(is_disconnected).await.is_ok() {
            // A dying process closes its sockets one by one, so the first attempt may still succeed.
            let mut backoff = Backoff::new(5, 250);
            while is_disconnected(&self.status.borrow()) {
                if reachable(&listeners)
                    .await
                    .is_some_and(|now| now.len() < listeners.len())
                {
                    let _ = self.requests.send(ControllerEvent::BrokerUnreachable(key)).await;
                }
                sleep(backoff.next_delay()).await;
            }
        }
    }
}

/// Returns the listeners that accept a connection, or `None` if this process lacks the resources to find out.
async fn reachable(listeners: &[Endpoint]) -> Option<Vec<Endpoint>> {
    let mut accepting = Vec::new();
    for listener in listeners {
        let connected = timeout(
            CONNECT_TIMEOUT,
            TcpStream::connect((&*listener.host, listener.port)),
        )
        .await;
        match connected.map(|result| result.map_err(|error| Errno::from_io_error(&error))) {
            Ok(Ok(_)) => accepting.push(listener.clone()),
            Ok(Err(Some(Errno::MFILE | Errno::NFILE | Errno::NOBUFS | Errno::NOMEM))) => return None,
            Ok(Err(_)) | Err(_) => {}
        }
    }
    Some(accepting)
}
