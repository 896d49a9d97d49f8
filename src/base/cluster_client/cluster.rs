//! Routes a request to the node that is in charge of it, and repeats it until it arrives or its time is up.
//!
//! A request may arrive twice, as it may from Kafka's admin client. Calls may run side by side: each takes a
//! connection of its own. After the error `Unanswered` a request is sent again, but not after `Invalid`.
//!
//! With `uses_controllers`, a client has the addresses of controllers as its bootstrap, and not those of
//! brokers (KIP-919).
//!
//! Until any node has described the cluster, `first_contact_timeout` applies. Later, the `delay_reporter` of
//! the settings tells the user about requests that are slow.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicI16, Ordering};
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::coordinators::{coordinators_in, find_request};
use super::delays::{SLOW, SilenceWatch};
use super::nodes::Nodes;
use super::{ClientSettings, ClusterError, ClusterResult, Metadata, Node, Retry, check, topic_name};
use kavka_client::{Address, ClientError, Peer};
use kavka_protocol::messages::metadata_request::MetadataRequestTopic;
use kavka_protocol::messages::{
    ApiVersionsResponse, DescribeClusterRequest, MetadataRequest, MetadataResponse,
};
use kavka_protocol::{ApiKey, ErrorCode, Request};

const ANY_VERSION: i16 = i16::MAX;
/// If a node has not accepted a connection after this time, the next address is tried alongside it.
const NEXT_CANDIDATE_DELAY: Duration = Duration::from_millis(250);
/// The user is told of a first contact that takes longer. Each attempt at it gets at least this time.
const SLOW_CONTACT: Duration = Duration::from_secs(2);
/// The first contact repeats a refused login once, after this pause, because a user who was just created may
/// be unknown for a moment. More attempts could lock an account.
const SECOND_LOGIN_DELAY: Duration = Duration::from_millis(200);
const IDLE_PEER_POLL: Duration = Duration::from_millis(20);
/// Older brokers may give outdated leader epochs during a reassignment (KAFKA-9212).
const FIRST_METADATA_VERSION_WITH_TRUE_EPOCHS: i16 = 9;
/// Makes DescribeCluster list the controllers.
pub(super) const CONTROLLER_ENDPOINT_TYPE: i8 = 2;

/// Says why a request to this address got no response.
type Wording = fn(&Address, &ClientError) -> String;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum CoordinatorKind {
    Group = 0,
    Transaction = 1,
}

#[derive(Debug, Clone, Copy)]
pub enum Route<'a> {
    /// Any broker, which forwards what is meant for the controller. For a client of the controllers, the
    /// active one.
    Any,
    Node(i32),
    Coordinator(CoordinatorKind, &'a str),
}

/// Clones share their connections and what they know.
#[derive(Debug, Clone)]
pub struct Cluster {
    settings: Arc<ClientSettings>,
    pub(super) nodes: Arc<Mutex<Nodes>>,
    /// See [`Self::only_at`].
    only_address: Option<Address>,
    /// See [`Self::with_wording`].
    wording: Option<Wording>,
}

impl Cluster {
    /// Nothing connects before the first call.
    pub fn new(settings: ClientSettings) -> Self {
        Self {
            settings: Arc::new(settings),
            nodes: Arc::default(),
            only_address: None,
            wording: None,
        }
    }

    /// A client that sends each call to this address, whatever its route, and does not retry. It serves to
    /// ask one node for its own view, so the brokers in that node's metadata are not remembered.
    pub fn only_at(&self, address: Address) -> Self {
        Self {
            only_address: Some(address),
            ..self.clone()
        }
    }

    /// Makes the node at `address` the one that is asked about the cluster, for as long as it answers.
    pub fn prefer(&self, address: Address) {
        self.nodes.lock().prefer(address);
    }

    /// What [`Self::nodes`] would return by the latest metadata. This sends no request.
    pub fn last_listed_nodes(&self) -> Vec<Node> {
        self.nodes.lock().listed.clone()
    }

    /// The addresses of the listed nodes, of those that were listed recently, and of the bootstrap servers.
    pub fn known_addresses(&self) -> Vec<Address> {
        self.nodes.lock().known_addresses(&self.settings.bootstrap)
    }

    /// Keeps a node that is no longer listed among the known addresses, because it has just answered.
    pub fn keep_known(&self, address: &Address) {
        self.nodes.lock().keep_known(address);
    }

    /// Routes no more requests to the bootstrap servers, which may lead to a fenced broker with old metadata.
    /// If the client is at an address that is not listed, it moves to a listed node.
    pub fn keep_to_listed_nodes(&self) {
        self.nodes.lock().keep_to_listed();
    }

    /// The same client, with the caller's own words for requests that get no response.
    pub fn with_wording(mut self, wording: Wording) -> Self {
        self.wording = Some(wording);
        self
    }

    pub fn settings(&self) -> &ClientSettings {
        &self.settings
    }

    /// For a client that lives on after a burst of calls.
    pub fn close_spare_connections(&self) {
        self.nodes.lock().close_spare_connections();
    }

    /// The same client, with other limits for all attempts of a call and for one of them.
    pub fn with_timeouts(&self, call_timeout: Duration, request_timeout: Duration) -> Self {
        let mut settings = ClientSettings::clone(&self.settings);
        settings.first_contact_timeout = settings.first_contact_timeout.min(call_timeout);
        (settings.call_timeout, settings.request_timeout) = (call_timeout, request_timeout);
        Self {
            settings: Arc::new(settings),
            ..self.clone()
        }
    }

    /// The value for the `timeout_ms` of a request. It is 90% of our own timeout, so that the node's answer
    /// arrives before we give up.
    pub(crate) fn timeout_ms(&self) -> i32 {
        let timeout = self.settings.request_timeout.min(self.settings.call_timeout);
        i32::try_from((timeout * 9 / 10).as_millis()).unwrap_or(i32::MAX)
    }

    pub fn retry(&self) -> Retry {
        Retry::new(self.settings.call_timeout, self.settings.delay_reporter.clone())
    }

    /// Tells the delay reporter that attempts have been failing for at least `waited`. A [`Retry`] does this
    /// by itself, so only loops without one call it.
    pub fn note_delay(&self, waited: Duration, cause: &str) {
        if let Some(reporter) = &self.settings.delay_reporter {
            reporter.note(waited, cause);
        }
    }

    /// The same client for a tool that says by itself what it could not read.
    pub fn without_delay_reports(mut self) -> Self {
        Arc::make_mut(&mut self.settings).delay_reporter = None;
        self
    }

    /// Returns a guard that reports the node as slow unless it is dropped soon. `api` is `None` while
    /// connecting. There is no guard during the first contact, which reports its own slowness.
    fn watch_silence(&self, address: &Address, api: Option<ApiKey>) -> Option<SilenceWatch> {
        let reporter = self.settings.delay_reporter.as_ref()?;
        if !self.nodes.lock().has_had_contact {
            return None;
        }
        Some(reporter.watch(address, api))
    }

    /// Sends the request that `build` makes for the highest version that both sides know, and returns what
    /// `read` makes of the response. It tries again while the error `is_misrouted`: the node could not be
    /// reached, or has answered with a code such as NOT_CONTROLLER or NOT_COORDINATOR. So `read` must pass
    /// such errors on.
    pub async fn call<R: Request, T>(
        &self,
        route: Route<'_>,
        build: impl Fn(i16) -> R,
        read: impl Fn(R::Response) -> ClusterResult<T>,
    ) -> ClusterResult<T> {
        self.call_up_to(ANY_VERSION, route, build, read).await
    }

    pub async fn call_up_to<R: Request, T>(
        &self,
        max_version: i16,
        route: Route<'_>,
        build: impl Fn(i16) -> R,
        read: impl Fn(R::Response) -> ClusterResult<T>,
    ) -> ClusterResult<T> {
        if let Some(address) = &self.only_address {
            let peer = self.peer_at(address.clone());
            return read(self.exchange(peer, max_version, &build).await?);
        }
        self.make_first_contact().await?;
        let mut retry = self.retry();
        loop {
            let attempt = self.send_once(max_version, route, &build);
            let response = tokio::time::timeout(retry.time_left(), attempt).await;
            let response = response.unwrap_or_else(|_| Err(ClientError::TimedOut.into()));
            match response.and_then(&read) {
                Err(error) if error.is_misrouted() => {
                    self.forget_route(route);
                    retry.pause(&error).await?;
                }
                result => return result,
            }
        }
    }

    /// One attempt, for callers that decide by themselves what follows a failure.
    pub async fn send_once<R: Request>(
        &self,
        max_version: i16,
        route: Route<'_>,
        build: impl FnOnce(i16) -> R,
    ) -> ClusterResult<R::Response> {
        let peer = self.connect(route).await?;
        self.exchange(peer, max_version, build).await
    }

    /// What the node said that it serves when a connection to it was made. This makes one attempt.
    pub async fn handshake(&self, route: Route<'_>) -> ClusterResult<ApiVersionsResponse> {
        let peer = self.connect(route).await?;
        let versions = peer.api_versions().cloned().unwrap_or_default();
        self.nodes.lock().keep_idle(peer);
        Ok(versions)
    }

    /// Makes the next request on this route find its node anew.
    pub(crate) fn forget_route(&self, route: Route<'_>) {
        let mut nodes = self.nodes.lock();
        match route {
            Route::Any => nodes.active_controller = None,
            Route::Node(_) => {}
            Route::Coordinator(kind, key) => nodes.set_coordinator(kind, key, None),
        }
    }

    /// Describes these topics, or all. It never creates one.
    pub async fn metadata(&self, topics: Option<&[&str]>) -> ClusterResult<Metadata> {
        self.ask_for_metadata(topics, false).await
    }

    /// Like [`Self::metadata`], but a broker that creates topics on demand begins to create the missing ones.
    pub async fn metadata_creating(&self, topics: &[&str]) -> ClusterResult<Metadata> {
        self.ask_for_metadata(Some(topics), true).await
    }

    /// The brokers that are not fenced. For a client of the controllers, the controllers.
    pub fn nodes(&self) -> BoxFuture<'_, ClusterResult<Vec<Node>>> {
        Box::pin(async move {
            self.make_first_contact().await?;
            self.retry()
                .repeat(ClusterError::is_misrouted, || self.discover())
                .await
        })
    }

    pub async fn coordinator(&self, kind: CoordinatorKind, key: &str) -> ClusterResult<Node> {
        self.make_first_contact().await?;
        let attempt = || self.find_coordinator(kind, key);
        self.retry().repeat(ClusterError::is_misrouted, attempt).await
    }

    /// Makes one attempt to connect. The caller may keep the peer, for requests that wait at the node.
    ///
    /// The future is boxed, because a plain one would be compiled anew into each place that sends a request.
    pub(crate) fn connect<'a>(&'a self, route: Route<'a>) -> BoxFuture<'a, ClusterResult<Peer>> {
        Box::pin(self.connect_along(route))
    }

    async fn connect_along(&self, route: Route<'_>) -> ClusterResult<Peer> {
        if let Some(address) = &self.only_address {
            return self.connect_to(address.clone()).await;
        }
        let id = match route {
            Route::Any if self.settings.uses_controllers => self.find_active_controller().await?,
            Route::Any => return self.connect_to_any().await,
            Route::Node(id) => id,
            Route::Coordinator(kind, key) => {
                let coordinator = self.find_coordinator(kind, key).await?;
                return self.connect_to(coordinator.address).await;
            }
        };
        if self.nodes.lock().address_of(id).is_none() {
            self.discover().await?;
        }
        let address = self.nodes.lock().address_of(id);
        let missing = || ClusterError::Unanswered(format!("node {id} is not among the running nodes"));
        self.connect_to(address.ok_or_else(missing)?).await
    }

    async fn find_active_controller(&self) -> ClusterResult<i32> {
        if self.nodes.lock().active_controller.is_none() {
            self.discover().await?;
        }
        let active = self.nodes.lock().active_controller;
        active.ok_or_else(|| ClientError::NoController.into())
    }

    /// Waits until a node answers, since a script may start a tool before its node.
    pub fn make_first_contact(&self) -> BoxFuture<'_, ClusterResult<()>> {
        Box::pin(self.wait_for_first_answer())
    }

    /// Repeats `discover` until it succeeds, until it fails in a way that waiting cannot cure, or until
    /// `first_contact_timeout` has passed. A slow contact is reported through `on_slow_contact`.
    async fn wait_for_first_answer(&self) -> ClusterResult<()> {
        if self.nodes.lock().has_had_contact {
            return Ok(());
        }
        let delay_reporter = None;
        let mut retry = Retry::new(self.settings.first_contact_timeout, delay_reporter);
        let mut on_slow_contact = self.settings.on_slow_contact;
        // A slow contact is reported only once, and not if the wait is about to end anyway.
        let mut report_if_slow = |retry: &Retry, failure: &ClusterError| {
            let is_slow = retry.elapsed() >= SLOW_CONTACT && retry.time_left() >= SLOW_CONTACT;
            if is_slow && let Some(report) = on_slow_contact.take() {
                report(&failure.to_string());
            }
        };
        let mut has_tried_login = false;
        loop {
            let patience = retry.time_left().max(SLOW_CONTACT);
            let mut attempt = pin!(tokio::time::timeout(patience, self.discover()));
            // At a node that hangs, the attempt fails only after `request.timeout.ms`, too late to tell.
            let outcome = match tokio::time::timeout(SLOW, attempt.as_mut()).await {
                Ok(outcome) => outcome,
                Err(_) => {
                    let silence = self.with_no_contact_advice(self.no_answer_from_bootstrap());
                    report_if_slow(&retry, &silence);
                    attempt.await
                }
            };
            let failure = match outcome.unwrap_or_else(|_| Err(self.no_answer_from_bootstrap())) {
                Ok(_) => return Ok(()),
                // A refused login is tried once more.
                Err(ClusterError::Login(..)) if !has_tried_login => {
                    has_tried_login = true;
                    tokio::time::sleep(SECOND_LOGIN_DELAY).await;
                    continue;
                }
                Err(ClusterError::Unsupported { api: "Metadata" }) => {
                    let message = "This is a controller's port, but the address of a broker is needed.";
                    return Err(ClusterError::api(ErrorCode::UnsupportedVersion, message));
                }
                Err(error) if error.is_misrouted() => error,
                Err(error) => return Err(error),
            };
            // If no bootstrap host resolves, there is no node to wait for.
            if !self.has_resolvable_bootstrap().await {
                return Err(ClusterError::Invalid(failure.to_string()));
            }
            let failure = self.with_no_contact_advice(failure);
            report_if_slow(&retry, &failure);
            retry.pause(&failure).await?;
        }
    }

    fn with_no_contact_advice(&self, failure: ClusterError) -> ClusterError {
        match self.settings.no_contact_advice {
            Some(advice) => ClusterError::Unanswered(format!("{failure}. {advice}")),
            None => failure,
        }
    }

    fn no_answer_from_bootstrap(&self) -> ClusterError {
        let addresses: Vec<String> = self.settings.bootstrap.iter().map(Address::to_string).collect();
        ClusterError::Unanswered(format!("no answer came from {}", addresses.join(", ")))
    }

    async fn has_resolvable_bootstrap(&self) -> bool {
        for Address { host, port } in &self.settings.bootstrap {
            if tokio::net::lookup_host((host.as_str(), *port)).await.is_ok() {
                return true;
            }
        }
        false
    }

    fn ask_for_metadata<'a>(
        &'a self,
        topics: Option<&'a [&'a str]>,
        creates: bool,
    ) -> BoxFuture<'a, ClusterResult<Metadata>> {
        Box::pin(async move {
            // Only `request` learns the version, so it leaves this note for `read`.
            let spoken = AtomicI16::new(0);
            let request = |version| {
                spoken.store(version, Ordering::Relaxed);
                metadata_request(topics, creates)
            };
            let read = |mut response: MetadataResponse| {
                if spoken.load(Ordering::Relaxed) < FIRST_METADATA_VERSION_WITH_TRUE_EPOCHS {
                    for partition in response.topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
                        partition.leader_epoch = -1;
                    }
                }
                self.remember(Metadata::of(response)?)
            };
            self.call(Route::Any, request, read).await
        })
    }

    /// Notes the brokers of `metadata`, and passes it on. It fails if there are none.
    fn remember(&self, metadata: Metadata) -> ClusterResult<Metadata> {
        if self.only_address.is_some() {
            return Ok(metadata);
        }
        if metadata.brokers.is_empty() {
            // The other nodes may know some brokers, so the next attempt asks them first.
            self.nodes.lock().demote_preferred();
            let reason = "no broker is registered and unfenced";
            return Err(ClusterError::Unanswered(reason.to_owned()));
        }
        let mut nodes = self.nodes.lock();
        nodes.replace(&metadata.brokers);
        nodes.has_had_contact = true;
        Ok(metadata)
    }

    /// Makes one attempt to learn the nodes.
    async fn discover(&self) -> ClusterResult<Vec<Node>> {
        let peer = self.connect_to_any().await?;
        match self.settings.uses_controllers {
            true => self.discover_controllers(peer).await,
            false => self.discover_brokers(peer).await,
        }
    }

    async fn discover_brokers(&self, peer: Peer) -> ClusterResult<Vec<Node>> {
        let creates_topics = false;
        let request = |_| metadata_request(Some(&[]), creates_topics);
        let response = self.exchange(peer, ANY_VERSION, request).await?;
        Ok(self.remember(Metadata::of(response)?)?.brokers)
    }

    async fn discover_controllers(&self, peer: Peer) -> ClusterResult<Vec<Node>> {
        let request = |_| DescribeClusterRequest::default().with_endpoint_type(CONTROLLER_ENDPOINT_TYPE);
        let response = self.exchange(peer, ANY_VERSION, request).await?;
        check(response.error_code, response.error_message.as_ref())?;
        let controllers = response.brokers.iter();
        let controllers =
            controllers.map(|node| Node::new(node.broker_id, &node.host, node.port, node.rack.as_ref()));
        let controllers = controllers.collect::<ClusterResult<Vec<Node>>>()?;
        let mut nodes = self.nodes.lock();
        nodes.replace(&controllers);
        nodes.active_controller = Some(response.controller_id.0).filter(|id| *id >= 0);
        nodes.has_had_contact = true;
        Ok(controllers)
    }

    async fn find_coordinator(&self, kind: CoordinatorKind, key: &str) -> ClusterResult<Node> {
        let known = self.nodes.lock().coordinator(kind, key);
        if let Some(node) = known {
            return Ok(node);
        }
        let request = |version| find_request(version, kind, key, &[]);
        let peer = self.connect_to_any().await?;
        let response = self.exchange(peer, ANY_VERSION, request).await?;
        let found = coordinators_in(response, key).into_iter().next();
        let found = found.ok_or(ErrorCode::CoordinatorNotAvailable)?;
        check(found.error_code, found.error_message.as_ref())?;
        let node = Node::new(found.node_id, &found.host, found.port, None)?;
        self.nodes.lock().set_coordinator(kind, key, Some(node.clone()));
        Ok(node)
    }

    /// Returns the first connection that succeeds. It tries one more address after each failure and after
    /// each `NEXT_CANDIDATE_DELAY`, until all have failed.
    async fn connect_to_any(&self) -> ClusterResult<Peer> {
        let mut candidates = self.nodes.lock().candidates(&self.settings.bootstrap).into_iter();
        let (mut attempts, mut failures) = (FuturesUnordered::new(), Vec::new());
        loop {
            if let Some(address) = candidates.next() {
                attempts.push(self.connect_to(address));
            }
            let Ok(finished) = tokio::time::timeout(NEXT_CANDIDATE_DELAY, attempts.next()).await else {
                continue;
            };
            match finished {
                Some(Ok(peer)) => {
                    self.nodes.lock().preferred = Some(peer.address().clone());
                    return Ok(peer);
                }
                // This address is silent, or something other than Kafka listens there. The others may work.
                Some(Err(error @ (ClusterError::Unanswered(_) | ClusterError::Invalid(_)))) => {
                    failures.push(error);
                }
                Some(Err(error)) => return Err(error),
                None => return Err(joined(&failures)),
            }
        }
    }

    fn peer_at(&self, address: Address) -> Peer {
        let idle = self.nodes.lock().take_idle(&address);
        idle.unwrap_or_else(|| self.settings.connector.peer(address))
    }

    async fn connect_to(&self, address: Address) -> ClusterResult<Peer> {
        let _watch = self.watch_silence(&address, None);
        let (began, timeout) = (Instant::now(), self.settings.request_timeout);
        loop {
            let mut peer = self.peer_at(address.clone());
            let Err(error) = peer.open(timeout.saturating_sub(began.elapsed())).await else {
                return Ok(peer);
            };
            match error.login_pause() {
                Some(pause) if began.elapsed() + pause < timeout => {
                    self.await_idle_peer(&address, pause).await
                }
                _ => return Err(self.note_failure(&address, error)),
            }
        }
    }

    /// Waits out the `pause` before the next login, unless another call gives its connection back earlier.
    async fn await_idle_peer(&self, address: &Address, pause: Duration) {
        let began = Instant::now();
        while began.elapsed() < pause && !self.nodes.lock().has_idle(address) {
            tokio::time::sleep(IDLE_PEER_POLL).await;
        }
    }

    /// Sends one request. After a response, the connection is kept for later calls.
    pub(super) async fn exchange<R: Request>(
        &self,
        mut peer: Peer,
        max_version: i16,
        build: impl FnOnce(i16) -> R,
    ) -> ClusterResult<R::Response> {
        let _watch = self.watch_silence(peer.address(), ApiKey::from_code(R::KEY));
        let response = peer
            .send_up_to(max_version, self.settings.request_timeout, build)
            .await;
        let response = response.map_err(|error| self.note_failure(peer.address(), error))?;
        self.nodes.lock().keep_idle(peer);
        Ok(response)
    }

    /// Words the error for the user. After a retriable one, it also forgets what it knew of that address.
    pub(super) fn note_failure(&self, address: &Address, error: ClientError) -> ClusterError {
        let mut nodes = self.nodes.lock();
        if error.is_retriable() && error.login_pause().is_none() {
            nodes.forget(address);
        }
        match self.wording {
            Some(wording) => in_callers_words(wording, address, error),
            None => in_default_words(address, error, nodes.has_had_contact),
        }
    }
}

fn in_callers_words(wording: Wording, address: &Address, error: ClientError) -> ClusterError {
    if matches!(error, ClientError::UnsupportedVersion { .. }) {
        error.into()
    } else if error.is_retriable() {
        ClusterError::Unanswered(wording(address, &error))
    } else {
        ClusterError::Invalid(wording(address, &error))
    }
}

fn in_default_words(address: &Address, error: ClientError, has_had_contact: bool) -> ClusterError {
    if matches!(error, ClientError::TimedOut) {
        return ClusterError::Unanswered(format!("no answer came from {address}"));
    }
    if has_had_contact || matches!(error, ClientError::OtherProtocol { .. }) {
        return error.into();
    }
    // No node has answered yet, so `security.protocol` may be wrong. A listener with another security
    // protocol closes the connection without a word.
    if matches!(error, ClientError::Disconnected { .. }) {
        ClusterError::Unanswered(format!(
            "{error}; if that listener uses TLS or SASL, give its security.protocol with --command-config"
        ))
    } else if matches!(
        error,
        ClientError::HandshakeFailed {
            is_refusal: false,
            ..
        }
    ) {
        ClusterError::Unanswered(format!(
            "{error}; if that listener does not use TLS, change security.protocol"
        ))
    } else {
        error.into()
    }
}

/// Makes one error of the failures at all addresses. It is worth a retry if one of the failures is.
fn joined(failures: &[ClusterError]) -> ClusterError {
    let reasons: Vec<String> = failures.iter().map(ToString::to_string).collect();
    match failures.iter().any(ClusterError::is_misrouted) {
        true => ClusterError::Unanswered(reasons.join("; ")),
        false => ClusterError::Invalid(reasons.join("; ")),
    }
}

fn metadata_request(topics: Option<&[&str]>, creates: bool) -> MetadataRequest {
    let topic = |name: &&str| MetadataRequestTopic::default().with_name(Some(topic_name(name)));
    MetadataRequest::default()
        .with_topics(topics.map(|names| names.iter().map(topic).collect()))
        .with_allow_auto_topic_creation(creates)
}
