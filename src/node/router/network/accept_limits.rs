//! Limits what an accept loop takes in: the rates of new connections, and the connections of one listener.
//!
//! The connections of a protected listener do not count towards the total rate of the node. As in Kafka, any
//! listener without a limit of its own takes the node's value as its limit, even a protected one.

use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, watch};

use super::connection_quota::ConnectionQuota;
use kavka_config::listeners::{MAX_CONNECTION_CREATION_RATE, MAX_CONNECTIONS};
use kavka_config::{KafkaConfig, ListenerSettings};
use kavka_io::clock::Clock;
use kavka_quota::{ConnectionRates, QuotaWindow};
use kavka_telemetry::complaints::Cause;
use kavka_telemetry::{debug, warn};

/// A refused connection is closed after a delay. Only this many wait for that at a time, because each holds a
/// descriptor. Further ones are closed at once.
const DELAYED_CLOSES_MAX: usize = 32;

/// The listeners of one role share these.
#[derive(Debug)]
pub(super) struct AcceptLimits {
    pub rates: Mutex<ConnectionRates>,
    /// `max.connections`, by the name of the listener.
    connections_max: watch::Sender<HashMap<String, usize>>,
    delayed_closes: Arc<Semaphore>,
}

/// Waits for room for another connection, and complains from the first second on.
pub(super) async fn with_complaint<T>(
    listener: &str,
    quota: &ConnectionQuota,
    room: impl Future<Output = T>,
) -> T {
    let mut room = std::pin::pin!(room);
    if let Ok(room) = tokio::time::timeout(Duration::from_secs(1), &mut room).await {
        return room;
    }
    let cause = Cause::new();
    if let Some((address, count)) = quota.busiest_address() {
        cause.log(|| {
            warn!(
                "the listener {listener} is at max.connections, so new connections wait. The most come from \
                 {address}, which has {count}; max.connections.per.ip would keep a leak from taking all"
            );
        });
    }
    room.await
}

impl AcceptLimits {
    pub(super) fn new() -> Self {
        Self {
            rates: Mutex::default(),
            connections_max: watch::Sender::new(HashMap::new()),
            delayed_closes: Arc::new(Semaphore::new(DELAYED_CLOSES_MAX)),
        }
    }

    /// Takes the limits from `config`. Errors are ignored, because its values were checked when it was built.
    pub(super) fn update(&self, config: &KafkaConfig) {
        let by_listener = |key: &'static str| {
            config.listeners.iter().filter_map(move |endpoint| {
                let name = &endpoint.listener_name;
                let limit = ListenerSettings::new(config, name).get::<i32>(key).ok()?;
                Some((name.clone(), limit.unsigned_abs()))
            })
        };
        let connections_max = by_listener(MAX_CONNECTIONS).map(|(name, max)| (name, max as usize));
        self.connections_max.send_replace(connections_max.collect());
        let mut rates = self.rates.lock();
        rates.window = QuotaWindow::new(config.quota_window_num, config.quota_window_size_seconds);
        rates.total_limit = config
            .get::<i32>(MAX_CONNECTION_CREATION_RATE)
            .ok()
            .map(f64::from);
        rates.listener_limits = by_listener(MAX_CONNECTION_CREATION_RATE)
            .map(|(name, max)| (name, f64::from(max)))
            .collect();
    }

    /// While the `open` connections of a listener are at its limit, new ones wait in its socket's backlog.
    /// When a connection ends, the caller must drop this future and call again with the new count.
    pub(super) async fn accept(
        &self,
        socket: &TcpListener,
        listener: &str,
        open: usize,
        quota: &ConnectionQuota,
    ) -> io::Result<(TcpStream, SocketAddr)> {
        let mut limits = self.connections_max.subscribe();
        loop {
            let has_room = limits
                .borrow_and_update()
                .get(listener)
                .is_none_or(|max| open < *max);
            tokio::select! {
                biased;
                _ = limits.changed() => {}
                accepted = socket.accept(), if has_room => return accepted,
                () = with_complaint(listener, quota, std::future::pending()), if !has_room => {}
            }
        }
    }

    /// Delays a new connection as the rates demand. It returns `None` if the address is above its quota.
    pub(super) async fn throttle(
        &self,
        clock: &dyn Clock,
        listener: &str,
        is_protected: bool,
        stream: TcpStream,
        address: IpAddr,
    ) -> Option<TcpStream> {
        let sleep = |time_ms: i32| tokio::time::sleep(Duration::from_millis(time_ms.unsigned_abs().into()));
        // The rates of the listener and of the node only delay the connection.
        let delay_ms = self
            .rates
            .lock()
            .record(clock.monotonic_ms(), listener, is_protected);
        if delay_ms > 0 {
            sleep(delay_ms).await;
        }
        // The rate of its address may refuse it.
        let admitted = self
            .rates
            .lock()
            .admit(clock.monotonic_ms(), listener, is_protected, address);
        let Err(close_delay_ms) = admitted else {
            return Some(stream);
        };
        debug!("a connection from {address} is above its connection_creation_rate and is closed");
        // The delay keeps the client from connecting again at once.
        if let Ok(permit) = self.delayed_closes.clone().try_acquire_owned() {
            tokio::spawn(async move {
                sleep(close_delay_ms).await;
                drop((stream, permit));
            });
        }
        None
    }
}
