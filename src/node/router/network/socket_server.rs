//! Binds listeners early, so that a port in use stops the start, and serves them when the node is ready.
//!
//! As in Kafka, broker and controller listeners have separate limits on connections and request memory. So
//! clients cannot crowd out the quorum.

use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, ToSocketAddrs};
use std::pin::pin;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use socket2::{Domain, Protocol, SockRef, Socket, Type};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinSet};

use super::accept_limits::{AcceptLimits, with_complaint};
use super::connection::{ConnectionEnd, ServedConnection};
use super::connection_metrics::ListenerMetrics;
use super::connection_quota::{ConnectionQuota, ConnectionSlot};
use super::frame::{FrameReader, RequestMemory};
use super::log_limiter::LogLimiter;
use super::login::ListenerLogin;
use super::request_metrics::RequestMetrics;
use super::{ConnectionLimits, InFlightLimits, NetworkError, RequestHandler};
use kavka_api::{ConnectionContext, ListenerScope};
use kavka_config::KafkaConfig;
use kavka_config::listeners::Endpoint;
use kavka_io::alarm::with_alarm;
use kavka_io::calm_queue;
use kavka_io::clock::Clock;
use kavka_security::Principal;
use kavka_security::tls::ListenerTls;
use kavka_telemetry::{complaints, debug, error, info, warn};

/// How long an accept loop rests after the process ran out of descriptors or memory.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);
/// How long the closing of a listener waits for its port to be free.
const CLOSE_WAIT_MAX: Duration = Duration::from_secs(5);
/// Controller listeners get an eighth of the descriptors for connections.
const CONTROLLERS_SHARE: usize = 8;

#[derive(Debug, Clone)]
pub struct NetworkConfig {
    pub socket_listen_backlog_size: i32,
    /// With -1, here and for the send buffer, the system sizes the buffer.
    pub socket_receive_buffer_bytes: i32,
    pub socket_send_buffer_bytes: i32,
    pub socket_request_max_bytes: i32,
    pub queued_max_request_bytes: i64,
    pub connections_max_idle_ms: i64,
    pub max_connections: i32,
    pub max_connections_per_ip: i32,
    pub max_connections_per_ip_overrides: String,
    pub inter_broker_listener_name: String,
    /// The number of connections for which the process has descriptors. The node sets it at its start.
    pub open_connections_max: usize,
    /// The limit on all requests that are being read or handled.
    pub request_bytes_max: usize,
    /// The ports of the listeners at an IPv6 address. A listener at `0.0.0.0` normally takes IPv6 as well,
    /// but not on one of these ports.
    pub ipv6_ports: Vec<u16>,
}

impl From<&KafkaConfig> for NetworkConfig {
    fn from(config: &KafkaConfig) -> Self {
        Self {
            socket_listen_backlog_size: config.socket_listen_backlog_size,
            socket_receive_buffer_bytes: explicit_size(
                config,
                RECEIVE_BUFFER,
                config.socket_receive_buffer_bytes,
            ),
            socket_send_buffer_bytes: explicit_size(config, SEND_BUFFER, config.socket_send_buffer_bytes),
            socket_request_max_bytes: config.socket_request_max_bytes,
            queued_max_request_bytes: config.queued_max_request_bytes,
            connections_max_idle_ms: config.connections_max_idle_ms,
            max_connections: config.max_connections,
            max_connections_per_ip: config.max_connections_per_ip,
            max_connections_per_ip_overrides: config.max_connections_per_ip_overrides.clone(),
            inter_broker_listener_name: config.inter_broker_listener_name.clone(),
            open_connections_max: usize::MAX,
            ipv6_ports: config
                .listeners
                .iter()
                // Only an IPv6 address has a colon.
                .filter(|endpoint| endpoint.host.contains(':') && endpoint.port != 0)
                .map(|endpoint| endpoint.port)
                .collect(),
            request_bytes_max: super::memory::request_bytes_max(
                usize::try_from(config.socket_request_max_bytes).unwrap_or(0),
            ),
        }
    }
}

const RECEIVE_BUFFER: &str = "socket.receive.buffer.bytes";
const SEND_BUFFER: &str = "socket.send.buffer.bytes";
const SIZED_BY_SYSTEM: i32 = -1;

/// Returns `bytes` if the operator has set the key, and otherwise leaves the size to the system. Kafka's
/// default of 100 KiB cuts a large message into many wake-ups, while the system's buffers grow with the
/// traffic.
fn explicit_size(config: &KafkaConfig, key: &str, bytes: i32) -> i32 {
    match config.original(key) {
        Some(_) => bytes,
        None => SIZED_BY_SYSTEM,
    }
}

/// A listener that is bound but not served yet.
#[derive(Debug)]
pub struct BoundListener {
    pub sasl: Option<Arc<ListenerLogin>>,
    endpoint: Endpoint,
    scope: ListenerScope,
    listener: BoundSocket,
    local: SocketAddr,
    pub tls: Option<Arc<ListenerTls>>,
}

#[derive(Debug)]
enum BoundSocket {
    Tcp(TcpListener),
    #[cfg(any(test, feature = "testing"))]
    Simulated(kavka_io::sim_network::SimListener),
}

impl BoundSocket {
    fn bind(endpoint: &Endpoint, config: &NetworkConfig) -> io::Result<(Self, SocketAddr)> {
        #[cfg(any(test, feature = "testing"))]
        if let Some(host) = kavka_io::sim_network::SimHost::current() {
            let listener = host.bind(endpoint.port);
            let local = listener.local_address();
            return Ok((Self::Simulated(listener), local));
        }
        let listener = bind_any(endpoint, config)?;
        let local = listener.local_addr()?;
        Ok((Self::Tcp(listener), local))
    }
}

impl BoundListener {
    /// Binds the port and listens on it at once. To take the two steps apart, use `reserve` and `listen`.
    pub fn bind(
        endpoint: &Endpoint,
        scope: ListenerScope,
        config: &NetworkConfig,
    ) -> Result<Self, NetworkError> {
        let bound = Self::reserve(endpoint, scope, config)?;
        bound.listen(config)?;
        Ok(bound)
    }

    /// From now on the kernel accepts connections, which wait until the listener is served.
    pub fn listen(&self, config: &NetworkConfig) -> Result<(), NetworkError> {
        let listening = match &self.listener {
            BoundSocket::Tcp(listener) => SockRef::from(listener).listen(config.socket_listen_backlog_size),
            #[cfg(any(test, feature = "testing"))]
            BoundSocket::Simulated(listener) => {
                listener.listen();
                Ok(())
            }
        };
        listening.map_err(|source| NetworkError::Bind {
            listener: self.endpoint.to_string(),
            source,
        })
    }

    /// Binds the port, which refuses connections until [`Self::listen`].
    pub fn reserve(
        endpoint: &Endpoint,
        scope: ListenerScope,
        config: &NetworkConfig,
    ) -> Result<Self, NetworkError> {
        let failed = |source: io::Error| NetworkError::Bind {
            listener: endpoint.to_string(),
            source,
        };
        let (listener, local) = BoundSocket::bind(endpoint, config).map_err(failed)?;
        Ok(Self {
            sasl: None,
            endpoint: endpoint.clone(),
            scope,
            listener,
            local,
            tls: None,
        })
    }

    /// If the configured port is 0, this has the port that the system picked.
    pub fn local_address(&self) -> SocketAddr {
        self.local
    }

    pub fn endpoint(&self) -> &Endpoint {
        &self.endpoint
    }
}

/// The addresses to try, in order. As in Java, a host gets one address, preferably of IPv4, and a wildcard is
/// bound for both families. `shares_port` says that a listener at an IPv6 address has the same port, in which
/// case a wildcard does not take IPv6.
fn addresses(endpoint: &Endpoint, shares_port: bool) -> io::Result<Vec<SocketAddr>> {
    let is_wildcard = matches!(endpoint.host.as_str(), "" | "0.0.0.0");
    if is_wildcard && !shares_port {
        return Ok(vec![
            SocketAddr::new(IpAddr::V6(Ipv6Addr::UNSPECIFIED), endpoint.port),
            SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), endpoint.port),
        ]);
    }
    let mut addresses: Vec<SocketAddr> = (endpoint.host.as_str(), endpoint.port)
        .to_socket_addrs()?
        .collect();
    addresses.sort_by_key(SocketAddr::is_ipv6);
    addresses.truncate(1);
    Ok(addresses)
}

fn bind_any(endpoint: &Endpoint, config: &NetworkConfig) -> io::Result<TcpListener> {
    let mut failure = io::Error::new(io::ErrorKind::AddrNotAvailable, "the host has no address");
    for address in addresses(endpoint, config.ipv6_ports.contains(&endpoint.port))? {
        match bind_one(address, config) {
            Ok(listener) => return Ok(listener),
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => return Err(error),
            // After any other error the next address is tried, because the machine may lack IPv6.
            Err(error) => failure = error,
        }
    }
    Err(failure)
}

fn bind_one(address: SocketAddr, config: &NetworkConfig) -> io::Result<TcpListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    if address.is_ipv6() {
        socket.set_only_v6(false)?;
    }
    socket.set_reuse_address(true)?;
    if config.socket_receive_buffer_bytes > 0 {
        // This must precede `listen`, because accepted sockets derive their window scale from it.
        socket.set_recv_buffer_size(config.socket_receive_buffer_bytes as usize)?;
    }
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    Ok(socket.into())
}

/// What the accept loops share.
struct AcceptorContext {
    handler: Arc<dyn RequestHandler>,
    config: NetworkConfig,
    clock: Arc<dyn Clock>,
    broker_limits: RoleLimits,
    controller_limits: RoleLimits,
    log_limiter: LogLimiter,
    metrics: OnceLock<Arc<RequestMetrics>>,
    next_connection_id: AtomicU64,
    in_flight: InFlightLimits,
}

/// What the listeners of one role share.
struct RoleLimits {
    quota: Arc<ConnectionQuota>,
    accept: Arc<AcceptLimits>,
    memory: RequestMemory,
    /// How many listeners are served.
    listeners: AtomicUsize,
}

impl RoleLimits {
    fn new(config: &NetworkConfig, open_connections_max: usize) -> Result<Self, NetworkError> {
        let quota = ConnectionQuota::new(
            config.max_connections,
            config.max_connections_per_ip,
            &config.max_connections_per_ip_overrides,
            open_connections_max,
            config.request_bytes_max,
        )?;
        Ok(Self {
            quota,
            accept: Arc::new(AcceptLimits::new()),
            memory: RequestMemory::new(config.queued_max_request_bytes),
            listeners: AtomicUsize::new(0),
        })
    }
}

impl AcceptorContext {
    fn limits(&self, scope: ListenerScope) -> &RoleLimits {
        match scope {
            ListenerScope::Broker => &self.broker_limits,
            ListenerScope::Controller => &self.controller_limits,
        }
    }
}

/// The node's listeners and their connections.
pub struct SocketServer {
    shared: Arc<AcceptorContext>,
    served: Arc<ServedListeners>,
}

/// The accept loops. A broker adds and removes some while it runs.
pub struct ServedListeners {
    shared: Arc<AcceptorContext>,
    stop_accepting: watch::Sender<bool>,
    shutdown: watch::Sender<bool>,
    accept_loops: Mutex<JoinSet<()>>,
    by_name: Mutex<HashMap<String, (ListenerScope, AbortHandle)>>,
}

impl SocketServer {
    pub fn new(
        config: NetworkConfig,
        in_flight: InFlightLimits,
        handler: Arc<dyn RequestHandler>,
        clock: Arc<dyn Clock>,
    ) -> Result<Self, NetworkError> {
        let of_controllers = config.open_connections_max / CONTROLLERS_SHARE;
        let of_brokers = config.open_connections_max - of_controllers;
        let shared = Arc::new(AcceptorContext {
            handler,
            broker_limits: RoleLimits::new(&config, of_brokers)?,
            controller_limits: RoleLimits::new(&config, of_controllers)?,
            config,
            clock,
            log_limiter: LogLimiter::default(),
            metrics: OnceLock::new(),
            next_connection_id: AtomicU64::new(0),
            in_flight,
        });
        let served = Arc::new(ServedListeners {
            shared: shared.clone(),
            stop_accepting: watch::Sender::new(false),
            shutdown: watch::Sender::new(false),
            accept_loops: Mutex::default(),
            by_name: Mutex::default(),
        });
        Ok(Self { shared, served })
    }

    /// The reference is weak, so that the listeners end with this server.
    pub fn served_listeners(&self) -> Weak<ServedListeners> {
        Arc::downgrade(&self.served)
    }

    /// Turns on the measuring of requests, for the connections that are accepted from now on.
    pub fn request_metrics(&self) -> Arc<RequestMetrics> {
        self.shared
            .metrics
            .get_or_init(|| Arc::new(RequestMetrics::new()))
            .clone()
    }

    pub fn connection_limits(&self) -> ConnectionLimits {
        ConnectionLimits {
            broker_quota: self.shared.broker_limits.quota.clone(),
            roles: [&self.shared.broker_limits, &self.shared.controller_limits]
                .map(|role| role.accept.clone()),
        }
    }

    /// Begins to serve `listeners` on `runtime`. They must be all listeners of one role.
    pub fn start(
        &mut self,
        listeners: Vec<BoundListener>,
        runtime: &tokio::runtime::Handle,
    ) -> Result<(), NetworkError> {
        self.served.serve(listeners, runtime)
    }

    /// Lets each connection finish its current request, and closes those that are still busy after `grace`.
    pub async fn shutdown(self, grace: Duration) {
        self.served.stop_accepting.send_replace(true);
        self.served.shutdown.send_replace(true);
        let mut accept_loops = std::mem::take(&mut *self.served.accept_loops.lock());
        let drained = async { while accept_loops.join_next().await.is_some() {} };
        if tokio::time::timeout(grace, drained).await.is_err() {
            info!("connections still busy after {grace:?} are closed");
        }
        // Aborting an accept loop also aborts its connections.
        accept_loops.shutdown().await;
    }
}

impl ServedListeners {
    pub fn serve(
        &self,
        listeners: Vec<BoundListener>,
        runtime: &tokio::runtime::Handle,
    ) -> Result<(), NetworkError> {
        for bound in listeners {
            let (name, scope) = (bound.endpoint.listener_name.clone(), bound.scope);
            let accept_loop = self.spawn_accept_loop(bound, runtime)?;
            self.shared
                .limits(scope)
                .listeners
                .fetch_add(1, Ordering::Relaxed);
            self.by_name.lock().insert(name, (scope, accept_loop));
        }
        Ok(())
    }

    fn spawn_accept_loop(
        &self,
        bound: BoundListener,
        runtime: &tokio::runtime::Handle,
    ) -> Result<AbortHandle, NetworkError> {
        let failed = |source: io::Error| NetworkError::Bind {
            listener: bound.endpoint.to_string(),
            source,
        };
        let is_privileged = bound.endpoint.listener_name == self.shared.config.inter_broker_listener_name;
        let accept_loop = match bound.listener {
            BoundSocket::Tcp(listener) => {
                let _entered = runtime.enter();
                let acceptor = Acceptor {
                    shared: self.shared.clone(),
                    listener: tokio::net::TcpListener::from_std(listener).map_err(failed)?,
                    listener_name: Arc::from(bound.endpoint.listener_name.as_str()),
                    scope: bound.scope,
                    tls: bound.tls,
                    metrics: OnceLock::new(),
                    sasl: bound.sasl,
                    is_privileged,
                    shutdown: self.shutdown.subscribe(),
                };
                let accepting = acceptor.run(self.stop_accepting.subscribe());
                self.accept_loops.lock().spawn_on(accepting, runtime)
            }
            #[cfg(any(test, feature = "testing"))]
            BoundSocket::Simulated(listener) => {
                let acceptor = super::simulated::SimAcceptor {
                    listener,
                    handler: self.shared.handler.clone(),
                    in_flight: self.shared.in_flight,
                    listener_name: Arc::from(bound.endpoint.listener_name.as_str()),
                    scope: bound.scope,
                    is_privileged,
                    shutdown: self.shutdown.subscribe(),
                };
                let accepting = acceptor.run(self.stop_accepting.subscribe());
                self.accept_loops.lock().spawn(accepting)
            }
        };
        Ok(accept_loop)
    }

    /// Closes a listener and, as Kafka does, its connections at once. It blocks until the port is free,
    /// because another listener may be about to take it.
    pub fn close(&self, name: &str) {
        let Some((scope, accept_loop)) = self.by_name.lock().remove(name) else {
            return;
        };
        self.shared
            .limits(scope)
            .listeners
            .fetch_sub(1, Ordering::Relaxed);
        accept_loop.abort();
        let began = Instant::now();
        while !accept_loop.is_finished() && began.elapsed() < CLOSE_WAIT_MAX {
            std::thread::sleep(Duration::from_millis(1));
        }
        // This removes the ended task from the set.
        while self.accept_loops.lock().try_join_next().is_some() {}
    }
}

/// One accept loop; owns the tasks of its connections.
struct Acceptor {
    shared: Arc<AcceptorContext>,
    listener: tokio::net::TcpListener,
    listener_name: Arc<str>,
    scope: ListenerScope,
    tls: Option<Arc<ListenerTls>>,
    sasl: Option<Arc<ListenerLogin>>,
    metrics: OnceLock<Arc<ListenerMetrics>>,
    /// This is the inter-broker listener.
    is_privileged: bool,
    shutdown: watch::Receiver<bool>,
}

impl Acceptor {
    async fn run(self, mut stop: watch::Receiver<bool>) {
        // The listener's metrics should show before its first connection.
        self.get_or_create_metrics();
        let mut connections = JoinSet::new();
        let mut stopped = pin!(super::wait_for_signal(&mut stop));
        loop {
            let open = connections.len();
            let (stream, peer) = tokio::select! {
                biased;
                _ = &mut stopped => break,
                Some(ended) = connections.join_next() => {
                    Self::report_panic(ended);
                    continue;
                }
                accepted = self.accept(open) => match accepted {
                    Ok(accepted) => accepted,
                    Err(error) => {
                        self.log_and_back_off(&error).await;
                        continue;
                    }
                }
            };
            // A socket for both families shows an IPv4 peer as a mapped IPv6 address.
            let peer = SocketAddr::new(peer.ip().to_canonical(), peer.port());
            let accepted_at = Instant::now();
            let admitted = tokio::select! {
                biased;
                _ = &mut stopped => break,
                admitted = self.admit(stream, peer.ip()) => admitted,
            };
            if let Some(metrics) = self.get_or_create_metrics() {
                metrics.add_blocked_time(accepted_at.elapsed());
            }
            if let Some((stream, slot)) = admitted {
                self.serve(stream, peer, slot, &mut connections);
            }
        }
        // This closes the listening socket, while the open connections are served to their end.
        drop(self);
        while let Some(ended) = connections.join_next().await {
            Self::report_panic(ended);
        }
    }

    /// Returns `None` while the node measures nothing.
    fn get_or_create_metrics(&self) -> Option<&Arc<ListenerMetrics>> {
        let connections = &self.shared.metrics.get()?.connections;
        Some(
            self.metrics
                .get_or_init(|| connections.of_listener(&self.listener_name)),
        )
    }

    /// While the listener's `open` connections are at its own limit, this waits.
    async fn accept(&self, open: usize) -> io::Result<(TcpStream, SocketAddr)> {
        let RoleLimits { accept, quota, .. } = self.shared.limits(self.scope);
        accept
            .accept(&self.listener, &self.listener_name, open, quota)
            .await
    }

    /// Applies the limits on the rate and the number of connections. At max.connections the accepted socket
    /// waits here until another connection ends. `None` means that its address is above a limit.
    async fn admit(&self, stream: TcpStream, address: IpAddr) -> Option<(TcpStream, ConnectionSlot)> {
        let RoleLimits {
            accept,
            quota,
            listeners,
            ..
        } = self.shared.limits(self.scope);
        // As in Kafka, clients on other listeners must not use up the connections that brokers need. If the
        // inter-broker listener is the only one, the clients use it too, so it gets no protection.
        let is_protected = self.is_privileged && listeners.load(Ordering::Relaxed) > 1;
        let (clock, listener) = (&*self.shared.clock, &self.listener_name);
        let throttled = accept.throttle(clock, listener, is_protected, stream, address);
        let Some(stream) = throttled.await else {
            let reason = "the address is above its quota connection_creation_rate";
            self.shared.count_failure(listener, address, reason);
            return None;
        };
        match with_complaint(listener, quota, quota.admit(address, is_protected)).await {
            Ok(slot) => Some((stream, slot)),
            Err(limit) => {
                let reason = format!("the address has {limit} connections, its max.connections.per.ip");
                self.shared.count_failure(listener, address, &reason);
                self.log_rejection(address, limit);
                None
            }
        }
    }

    /// A panic ends only its own connection.
    fn report_panic(result: Result<(), tokio::task::JoinError>) {
        if let Err(error) = result
            && error.is_panic()
        {
            error!("a connection's task panicked: {error}");
        }
    }

    async fn log_and_back_off(&self, error: &io::Error) {
        if let Some(left_out) = self.shared.log_limiter.admit(self.shared.clock.monotonic_ms()) {
            error!(
                "accepting on {} failed: {error} ({left_out} lines left out)",
                self.listener_name
            );
        }
        if is_out_of_resources(error) {
            tokio::time::sleep(ACCEPT_BACKOFF).await;
        }
    }

    fn log_rejection(&self, address: IpAddr, limit: usize) {
        if let Some(left_out) = self.shared.log_limiter.admit(self.shared.clock.monotonic_ms()) {
            info!(
                "Rejected connection from /{address}, address already has the configured maximum of {limit} \
                 connections. ({left_out} lines left out)"
            );
        }
    }

    fn serve(
        &self,
        stream: TcpStream,
        peer: SocketAddr,
        mut slot: ConnectionSlot,
        connections: &mut JoinSet<()>,
    ) {
        let shared = self.shared.clone();
        let Ok(local) = self.prepare(&stream) else { return };
        if self.tls.is_some() || self.sasl.is_some() {
            // Until its login is complete, the connection may be closed to make room for another.
            slot.begin_login();
        }
        let connection = self.new_connection(stream, peer, local, &slot);
        let (listener, tls) = (self.listener_name.clone(), self.tls.clone());
        // The two wrappers only save work. `queued` lets the connections of a quiet node share one worker,
        // and `with_alarm` gives all deadlines of this task one timer.
        connections.spawn(calm_queue::queued(with_alarm(async move {
            let end = connection.run().await;
            drop(slot);
            note_end(&shared, &listener, tls.as_deref(), peer, &end);
        })));
    }

    fn new_connection(
        &self,
        stream: TcpStream,
        peer: SocketAddr,
        local: SocketAddr,
        slot: &ConnectionSlot,
    ) -> ServedConnection {
        let shared = &self.shared;
        let reader = FrameReader::new(
            shared.config.socket_request_max_bytes.max(0) as usize,
            shared.limits(self.scope).memory.clone(),
        );
        ServedConnection {
            context: Arc::new(ConnectionContext {
                id: shared.next_connection_id.fetch_add(1, Ordering::Relaxed),
                listener_name: self.listener_name.clone(),
                scope: self.scope,
                is_privileged: self.is_privileged,
                peer,
                local,
                principal: Principal::anonymous(),
                client_information: Default::default(),
                mute: Default::default(),
                long_pause: Default::default(),
                heartbeats: Default::default(),
                is_follower: Default::default(),
            }),
            stream: stream.into(),
            tls: self.tls.clone(),
            bytes_moved: reader.bytes_moved(),
            reader,
            request_bytes: slot.request_bytes(),
            handler: shared.handler.clone(),
            metrics: shared.metrics.get().cloned(),
            unanswered: Default::default(),
            counted: self.get_or_create_metrics().map(ListenerMetrics::open),
            // A negative value means no limit.
            max_idle: u64::try_from(shared.config.connections_max_idle_ms)
                .ok()
                .map(Duration::from_millis),
            sasl: self.sasl.clone(),
            session: None,
            usage: slot.usage(),
            shutdown: self.shutdown.clone(),
            in_flight: shared.in_flight,
            has_lost_answer: false,
            tally: None,
        }
    }

    /// Sets the socket's options, and returns its local address. An error means that the peer has gone.
    fn prepare(&self, stream: &TcpStream) -> io::Result<SocketAddr> {
        stream.set_nodelay(true)?;
        let socket = SockRef::from(stream);
        socket.set_keepalive(true)?;
        if self.shared.config.socket_send_buffer_bytes > 0 {
            socket.set_send_buffer_size(self.shared.config.socket_send_buffer_bytes as usize)?;
        }
        let local = stream.local_addr()?;
        Ok(SocketAddr::new(local.ip().to_canonical(), local.port()))
    }
}

fn is_out_of_resources(error: &io::Error) -> bool {
    use rustix::io::Errno;
    [Errno::MFILE, Errno::NFILE, Errno::NOBUFS, Errno::NOMEM]
        .iter()
        .any(|errno| error.raw_os_error() == Some(errno.raw_os_error()))
}

impl AcceptorContext {
    fn count_failure(&self, listener: &str, address: IpAddr, reason: &str) {
        if let Some(router) = self.handler.router() {
            router.refusals().count_connection(listener, address, reason);
        }
    }
}

fn note_end(
    shared: &AcceptorContext,
    listener: &str,
    tls: Option<&ListenerTls>,
    peer: SocketAddr,
    end: &ConnectionEnd,
) {
    if !end.is_misbehaviour() {
        debug!("connection from {peer}: {end}");
        return;
    }
    if let Some(mut reason) = end.reason_to_report() {
        if let ConnectionEnd::Handshake(error) = end
            && let Some(cause) = tls.and_then(|tls| tls.why_clients_may_refuse(error))
        {
            reason = format!("{reason}; {cause}");
        }
        shared.count_failure(listener, peer.ip(), &reason);
    }
    if let Some(left_out) = shared.log_limiter.admit(shared.clock.monotonic_ms()) {
        complaints::ignoring(|| match left_out {
            0 => warn!("closed the connection from {peer}: {end}"),
            _ => warn!("closed the connection from {peer}: {end} ({left_out} such lines left out)"),
        });
    }
}

#[cfg(test)]
#[path = "socket_server_test.rs"]
mod socket_server_test;
