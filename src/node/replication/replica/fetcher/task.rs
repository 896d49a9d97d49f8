//! Runs the fetchers: one task for each, which carries out the actions of its state machine.
//!
//! A leader may hold a fetch for long. If a partition is added meanwhile, its producers would wait as long,
//! so the task abandons that fetch: it closes the connection and fetches again on a new one.

use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use kavka_io::clock::MonotonicMs;
use tokio::task::JoinSet;

use super::response::LeaderResponse;
use super::state_machine::SPARE_PARTITIONS_MAX;
use super::updates::LogUpdater;
use super::{FetcherAction, FetcherHandle};
use crate::{ClusterLinks, ReplicaManager};
use kavka_client::{Address, ClientError, Peer, warn_if_denied};
use kavka_concepts::metadata_version::MetadataVersion;
use kavka_io::alarm::with_alarm;
use kavka_io::calm_queue;
use kavka_protocol::messages::{ApiVersionsRequest, FetchRequest, ListOffsetsRequest};
use kavka_protocol::{ApiKey, ErrorCode};
use kavka_telemetry::complaints::Cause;
use kavka_telemetry::warn;

/// A fetch that lacks a new partition gets this long before it is abandoned. A busy leader answers within
/// this time, and then the connection and the session survive.
const ABANDON_GRACE: Duration = Duration::from_millis(5);
/// The pause after a failed attempt to get the connection for which a fetch is abandoned.
const SECOND_CONNECTION_BACKOFF: Duration = Duration::from_secs(1);

/// Starts a task for every fetcher that the pool creates. A panic in one of them is passed on.
pub(crate) async fn run_fetchers(manager: &Arc<ReplicaManager>, links: &Arc<ClusterLinks>) {
    let mut tasks = JoinSet::new();
    loop {
        // The pool only ever appends fetchers, so the first `tasks.len()` of them have their tasks.
        for handle in manager.fetchers().all().into_iter().skip(tasks.len()) {
            let task = FetcherTask {
                manager: manager.clone(),
                links: links.clone(),
                handle,
                unreachable: Cause::new(),
            };
            // These wrappers change only how the task is woken and scheduled, to save processor time.
            tasks.spawn(calm_queue::queued(with_alarm(task.run())));
        }
        tokio::select! {
            () = manager.fetchers().fetcher_created.notified() => {}
            Some(Err(error)) = tasks.join_next() => match error.try_into_panic() {
                Ok(panic) => std::panic::resume_unwind(panic),
                Err(_) => return,
            }
        }
    }
}

struct FetcherTask {
    manager: Arc<ReplicaManager>,
    links: Arc<ClusterLinks>,
    handle: Arc<FetcherHandle>,
    unreachable: Cause,
}

/// A fetcher's connection, and the memory that all its fetches use.
#[derive(Default)]
struct LeaderLink {
    peer: Option<Peer>,
    request_bytes: BytesMut,
    response: LeaderResponse,
}

impl FetcherTask {
    async fn run(self) {
        let (mut link, mut done) = (LeaderLink::default(), None);
        let mut updater = LogUpdater::new(self.manager.clone(), self.handle.clone());
        loop {
            updater.collect_detached();
            let mut action = self.next_action(done.take());
            match &mut action {
                FetcherAction::UpdateLogs(updates) => updater.apply(updates).await,
                FetcherAction::Fetch(request) => self.fetch(&mut link, request).await,
                FetcherAction::ListOffsets(request) => {
                    Box::pin(self.list_offsets(&mut link.peer, std::mem::take(request))).await;
                }
                FetcherAction::Wait { until_ms } => {
                    if until_ms.is_none() && !updater.has_detached() {
                        // Nothing is left to fetch, so the connection and the buffers are given up.
                        link = LeaderLink::default();
                        self.unreachable.end();
                    }
                    self.wait(*until_ms, &mut updater).await;
                }
            }
            done = Some(action);
        }
    }

    /// Waits until this time, until a partition is added, or until a detached update has ended.
    async fn wait(&self, until_ms: Option<MonotonicMs>, updater: &mut LogUpdater) {
        let pause =
            |until_ms: MonotonicMs| Duration::from_millis((until_ms - self.now_ms()).max(0).unsigned_abs());
        tokio::select! {
            biased;
            () = self.handle.partition_added.notified() => {}
            () = updater.await_detached() => {}
            () = tokio::time::sleep(until_ms.map_or(Duration::ZERO, pause)), if until_ms.is_some() => {}
        }
    }

    /// `done` is the previous action, whose memory the state machine reuses.
    fn next_action(&self, done: Option<FetcherAction>) -> FetcherAction {
        let (now_ms, broker_epoch) = (self.now_ms(), (self.links.broker_epoch)());
        let is_exceeded = self.manager.context.follower_throttle.lock().is_exceeded(now_ms);
        let mut fetcher = self.handle.fetcher.lock();
        if let Some(done) = done {
            fetcher.reuse(done);
        }
        fetcher.next_action(now_ms, broker_epoch, is_exceeded)
    }

    fn now_ms(&self) -> MonotonicMs {
        self.manager.context.now_ms()
    }

    async fn fetch(&self, link: &mut LeaderLink, request: &mut FetchRequest) {
        let Self { links, handle, .. } = self;
        let Some((peer, metadata_version)) = self.peer_or_report_failure(&mut link.peer) else {
            return;
        };
        let response = &mut link.response;
        // `send_again` is no retry. It sends once, and reuses the memory of the previous fetch.
        let sending = peer.send_again(
            (fetch_version(metadata_version), links.socket_timeout),
            &mut link.request_bytes,
            |version| for_version(request, version),
            |frame, version, correlation_id| response.decode(frame, version, correlation_id),
        );
        let sent = tokio::select! {
            biased;
            sent = sending => sent,
            peer = self.connection_for_abandoning() => {
                link.peer = Some(peer);
                return handle.fetcher.lock().on_fetch_abandoned();
            }
        };
        match sent {
            Ok(()) => self.on_response(link),
            Err(error) => self.on_failure(peer, &error),
        }
    }

    /// Waits until the fetch in flight should be abandoned, and returns a second connection to go on with.
    /// The first is closed only once the second works, because a new one may not be possible, for instance
    /// while the name server is down.
    async fn connection_for_abandoning(&self) -> Peer {
        while !self.handle.fetcher.lock().should_abandon_fetch() {
            self.handle.partition_added.notified().await;
        }
        tokio::time::sleep(ABANDON_GRACE).await;
        Box::pin(connect(&self.manager, &self.links, &self.handle)).await
    }

    fn on_response(&self, link: &mut LeaderLink) {
        let handle = &self.handle;
        handle.fetches.add(1);
        self.unreachable.end();
        report_tiered_offsets(&self.manager, &link.response);
        let (mut fetcher, now_ms) = (handle.fetcher.lock(), self.now_ms());
        let errors = fetcher.on_fetch_response(now_ms, &mut link.response);
        if fetcher.should_reconnect(now_ms) {
            link.peer = None;
        }
        drop(fetcher);
        link.response.partitions.shrink_to(SPARE_PARTITIONS_MAX);
        for (id, error) in errors {
            warn_if_denied(ApiKey::Fetch, error.code());
            let (partition, leader, error) = (id.topic_partition, handle.leader_id, error.name());
            warn!(%partition, leader, error, "the leader refuses this replica's fetches");
        }
    }

    async fn list_offsets(&self, peer: &mut Option<Peer>, request: ListOffsetsRequest) {
        let Some((peer, metadata_version)) = self.peer_or_report_failure(peer) else {
            return;
        };
        let (max_version, timeout) = (list_offsets_version(metadata_version), self.links.socket_timeout);
        let response = match peer.send_up_to(max_version, timeout, |_| request).await {
            Ok(response) => response,
            Err(error) => return self.on_failure(peer, &error),
        };
        for partition in response.topics.iter().flat_map(|topic| &topic.partitions) {
            warn_if_denied(ApiKey::ListOffsets, partition.error_code);
        }
        self.handle
            .fetcher
            .lock()
            .on_list_offsets_response(self.now_ms(), &response);
    }

    fn on_failure(&self, peer: &Peer, error: &ClientError) {
        self.report_failure(&format!("{}: {error}", peer.address()));
    }

    fn report_failure(&self, error: &str) {
        if self.handle.fetcher.lock().on_request_failed(self.now_ms()) {
            let leader = self.handle.leader_id;
            self.unreachable
                .log(|| warn!(leader, error, "the replica fetcher cannot reach the leader"));
        }
    }

    /// Makes `peer` point to the address of the leader's current registration. Returns the peer with the
    /// metadata.version, which limits the versions of requests. If the leader has no address, the state
    /// machine is told of a failed request, and the result is `None`.
    fn peer_or_report_failure<'a>(
        &self,
        peer: &'a mut Option<Peer>,
    ) -> Option<(&'a mut Peer, MetadataVersion)> {
        let (image, listener) = (self.manager.metadata.load(), &self.links.listener_name);
        let broker = image.cluster.broker(self.handle.leader_id);
        if let Some(endpoint) = broker.and_then(|broker| broker.listener(listener)) {
            let has_moved =
                |peer: &Peer| *peer.address().host != *endpoint.host || peer.address().port != endpoint.port;
            if peer.as_ref().is_none_or(has_moved) {
                *peer = new_peer(&self.manager, &self.links, &self.handle);
            }
            if let Some(peer) = peer.as_mut() {
                return Some((peer, image.features.metadata_version_or_minimum()));
            }
        }
        self.report_failure(&format!("it has no listener named {listener}"));
        None
    }
}

/// Tells tiering of each OFFSET_MOVED_TO_TIERED_STORAGE, so that it lets this log begin at the end of a
/// remote segment. To the state machine this is an error like any other, so it keeps asking until then.
fn report_tiered_offsets(manager: &ReplicaManager, response: &LeaderResponse) {
    for answer in &response.partitions {
        if answer.error == ErrorCode::OffsetMovedToTieredStorage
            && let Some(tiering) = manager.context.tiering.get()
        {
            tiering.on_follower_behind(answer.key);
        }
    }
}

fn new_peer(manager: &ReplicaManager, links: &ClusterLinks, handle: &FetcherHandle) -> Option<Peer> {
    let image = manager.metadata.load();
    let endpoint = image
        .cluster
        .broker(handle.leader_id)?
        .listener(&links.listener_name)?;
    let client_id = format!("broker-{}-fetcher-{}", manager.config.node_id, handle.index);
    let address = Address {
        host: (&*endpoint.host).into(),
        port: endpoint.port,
    };
    let connector = links.connector.to_broker(handle.leader_id);
    Some(connector.with_client_id(client_id).peer(address))
}

/// Tries until a new connection to the leader has carried a request.
async fn connect(manager: &ReplicaManager, links: &ClusterLinks, handle: &FetcherHandle) -> Peer {
    loop {
        if let Some(mut peer) = new_peer(manager, links, handle)
            && peer
                .send_up_to(0, links.socket_timeout, |_| ApiVersionsRequest::default())
                .await
                .is_ok()
        {
            return peer;
        }
        tokio::time::sleep(SECOND_CONNECTION_BACKOFF).await;
    }
}

/// The highest version of Fetch at each level of metadata.version (`MetadataVersion.fetchRequestVersion`).
fn fetch_version(metadata_version: MetadataVersion) -> i16 {
    match metadata_version.level() {
        ..=8 => 13,
        9 => 14,
        10..=18 => 15,
        19..=20 => 16,
        21..=26 => 17,
        27.. => 18,
    }
}

/// The same for ListOffsets (`MetadataVersion.listOffsetRequestVersion`).
fn list_offsets_version(metadata_version: MetadataVersion) -> i16 {
    match metadata_version.level() {
        ..=8 => 7,
        9..=20 => 8,
        21..=24 => 9,
        25..=28 => 10,
        29.. => 11,
    }
}

/// Before version 15 the follower names itself in another field, without its broker epoch.
fn for_version(request: &mut FetchRequest, version: i16) -> &FetchRequest {
    if version < 15 {
        request.replica_id = std::mem::take(&mut request.replica_state).replica_id;
    }
    request
}
