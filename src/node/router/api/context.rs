//! Holds what a handler needs beside its request: the services of the node, the connection and the header.

use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::watch;

use super::listener_use::ListenerUse;
use super::refused::{Refusals, Sender};
use super::request::RequestHead;
use super::topics_in_creation::AutoTopicCreation;
use super::unsent::UnsentDeliveries;
use kavka_activity::clients::{ClientTable, Tally};
use kavka_activity::healing_link::HealingLink;
use kavka_activity::trail::AuditTrail;
use kavka_client::ControllerChannel;
use kavka_client_metrics::ClientMetrics;
use kavka_concepts::clocks::NodeClock;
use kavka_concepts::node_report::{CONSOLE_CLIENT_ID, STATUS_CLIENT_ID};
use kavka_concepts::refusals::{Example, bounded};
use kavka_concepts::self_healing::HEALER_CLIENT_ID;
use kavka_config::{CurrentConfig, KafkaConfig};
use kavka_controller::{ControllerContext, ControllerService, HeartbeatConnection};
use kavka_coordinator::group::GroupCoordinatorService;
use kavka_coordinator::leader_offsets::LeaderOffsets;
use kavka_coordinator::share::{ShareCoordinatorService, SharePersister};
use kavka_coordinator::transaction::{LocalMarkerWriter, TransactionCoordinatorService, TransactionVerifier};
use kavka_io::clock::Clock;
use kavka_metadata::MetadataCache;
use kavka_protocol::{ApiError, ApiKey, ErrorCode, StrBytes};
use kavka_quota::{ClientQuotas, LongPause, MutationQuota, Mute, QuotaClient, QuotaType, Throttle};
use kavka_raft::RaftClient;
use kavka_replica::{PartitionKey, ProducerIdManager, ReplicaManager};
use kavka_security::Principal;
use kavka_security::acl::Authorizer;
use kavka_security::tls::NodeTls;
use kavka_share::SharePartitionService;
use kavka_telemetry::log_limiter::LogLimiter;

/// The services of the node. A node of the controller role alone has them too, but they stay empty.
pub struct Broker {
    pub node_id: i32,
    pub cluster_id: String,
    /// The configuration with which the node was started.
    pub config: Arc<KafkaConfig>,
    /// The configuration with the dynamic configs of the metadata log applied.
    pub current_config: Arc<CurrentConfig>,
    pub tls: Arc<NodeTls>,
    /// The machine's own clock, by which tokens and certificates expire.
    pub clock: Arc<dyn Clock>,
    pub node_clock: Arc<NodeClock>,
    pub metadata: MetadataCache,
    /// `None` if every request is allowed.
    pub authorizer: Option<Arc<Authorizer>>,
    pub denial_log: LogLimiter,
    pub raft: RaftClient,
    /// `None` on a node without the controller role.
    pub controller: Option<ControllerService>,
    /// Carries the requests that this broker forwards.
    pub controller_channel: ControllerChannel,
    pub replica_manager: Arc<ReplicaManager>,
    pub producer_ids: Arc<ProducerIdManager>,
    pub quotas: Arc<ClientQuotas>,
    pub client_metrics: ClientMetrics,
    pub group_coordinator: Arc<GroupCoordinatorService>,
    pub transaction_coordinator: Arc<TransactionCoordinatorService>,
    pub transaction_verifier: TransactionVerifier,
    pub share_coordinator: Arc<ShareCoordinatorService>,
    /// Reaches the share coordinator of any share partition, on this node or another.
    pub share_persister: SharePersister,
    pub share_partitions: Arc<SharePartitionService>,
    pub latest_offsets: LeaderOffsets,
    /// Ends transactions on partitions of this node.
    pub markers: Arc<LocalMarkerWriter>,
    /// The last metadata offset that this node's broker has acted on.
    pub published_offset: watch::Receiver<i64>,
    pub auto_topic_creation: AutoTopicCreation,
    pub refusals: Arc<Refusals>,
    pub listener_use: ListenerUse,
    pub rehearse: Rehearse,
    pub to_controllers: kavka_client::Connector,
    pub clients: Arc<ClientTable>,
    pub audit: Arc<AuditTrail>,
    pub healing_link: Arc<HealingLink>,
}

/// Has the node with the id rehearse its start, and returns the obstacles. That is this node, or a controller
/// that this node asks. The result is `None` if there is no answer.
pub type Rehearse = Box<dyn Fn(Arc<Broker>, i32) -> BoxFuture<'static, Option<Vec<String>>> + Send + Sync>;

const PUBLISHED_WAIT_MAX: Duration = Duration::from_secs(5);

impl Broker {
    /// Waits until this node has acted on all metadata that is committed now. Kafka does not wait, so a
    /// client that uses a new topic at once must retry. On a single node, this wait spares the retry.
    pub(crate) async fn wait_until_published(&self) {
        let Some(high_watermark) = self.raft.high_watermark() else {
            return;
        };
        let mut published = self.published_offset.clone();
        let last_committed_offset = high_watermark - 1;
        let seen = published.wait_for(|offset| *offset >= last_committed_offset);
        // The change is committed, so the response is right even if the wait times out.
        let _ = tokio::time::timeout(PUBLISHED_WAIT_MAX, seen).await;
    }

    /// Like `wait_until_published`, and also waits until this broker has created or deleted the logs.
    pub(crate) async fn wait_until_logs_match(&self) {
        let matched = async {
            self.wait_until_published().await;
            self.replica_manager.wait_for_logs().await;
        };
        let _ = tokio::time::timeout(PUBLISHED_WAIT_MAX, matched).await;
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ListenerScope {
    Broker,
    Controller,
}

/// The software at the other end, as its ApiVersions request named it (KIP-511).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientInformation {
    pub software_name: StrBytes,
    pub software_version: StrBytes,
}

impl ClientInformation {
    /// Bindings of librdkafka send software names of their own. Some mention it only in their version.
    pub(crate) fn is_librdkafka(&self) -> bool {
        let (name, version) = (&self.software_name, &self.software_version);
        name.contains("rdkafka") || name.starts_with("confluent-kafka-") || version.contains("rdkafka")
    }

    /// True for the producers that keep a throttle time by themselves, and send a batch again after
    /// THROTTLING_QUOTA_EXCEEDED: Java's and franz-go's.
    pub(crate) fn pauses_and_retries(&self) -> bool {
        matches!(&*self.software_name, "apache-kafka-java" | "kgo")
    }
}

/// The id of the connection without a socket, by which a node's broker reaches its own controller. Requests
/// on it need no permission, unless they come from a client in an Envelope.
pub(super) const IN_PROCESS_CONNECTION_ID: u64 = u64::MAX;

/// What all requests of a connection share.
#[derive(Debug)]
pub struct ConnectionContext {
    /// The id is unique in this process.
    pub id: u64,
    pub listener_name: Arc<str>,
    pub scope: ListenerScope,
    /// The listener is the inter-broker or the control-plane one (`fromPrivilegedListener`).
    pub is_privileged: bool,
    pub peer: SocketAddr,
    pub local: SocketAddr,
    pub principal: Principal,
    /// Set by the first ApiVersions request that names the client's software.
    pub client_information: OnceLock<ClientInformation>,
    /// A pause in reading, set by a request that is above a quota. The network takes it before it reads the
    /// next request.
    pub mute: Mutex<Option<Mute>>,
    /// While this pause lasts, the Produce requests of the connection are refused.
    pub long_pause: Mutex<Option<LongPause>>,
    /// Set by the first BrokerHeartbeat request. Dropping the value tells the controller that the connection
    /// has closed.
    pub heartbeats: OnceLock<HeartbeatConnection>,
    /// True if the last Fetch came from a replica. The request metrics and the quotas use it.
    pub is_follower: std::sync::atomic::AtomicBool,
}

/// What a handler leaves for the code that applies the quotas once the handler has returned.
#[derive(Default)]
pub(super) struct Charges {
    /// The throttle that a fetch has got for its bytes.
    pub fetch: OnceLock<Throttle>,
    /// Counts the partitions that the request has created or deleted.
    pub mutations: OnceLock<Arc<MutationQuota>>,
    /// The error of the whole request. A request between nodes is exempt from quotas, unless it has failed
    /// with CLUSTER_AUTHORIZATION_FAILED.
    pub error: OnceLock<ErrorCode>,
}

/// The metadata as the clients of one listener see it, and whose refusals to count. A response that is built
/// after its handler has returned keeps this instead of the whole `RequestContext`.
pub(super) struct ListenerView {
    pub metadata: MetadataCache,
    pub listener_name: Arc<str>,
    pub refusals: Arc<Refusals>,
    pub sender: Sender,
}

/// Keeps the context of a connection's last request, so that the next request can reuse it. That saves a
/// copy of the client id, and a clone of the `Arc<Broker>`, whose counter all connections contend for.
///
/// This must be emptied before a client authenticates again. The kept context has a copy of the old
/// principal, and its `Arc<ConnectionContext>` would keep the login from storing the new one there.
#[derive(Default)]
pub struct LastContext {
    context: Option<Box<RequestContext>>,
    /// True once the connection has produced or consumed.
    pub(super) has_worked: bool,
    only_partition: Option<PartitionKey>,
    tally: Option<Arc<Tally>>,
}

impl LastContext {
    /// An idle connection does not keep a longer client id.
    const CLIENT_ID_BYTES_MAX: usize = 256;

    /// An empty one, for a connection whose requests count in `tally`.
    pub fn counting_in(tally: Option<Arc<Tally>>) -> Self {
        Self {
            tally,
            ..Self::default()
        }
    }

    pub(super) fn client_id(&self) -> Option<&StrBytes> {
        self.context.as_ref()?.client_id.as_ref()
    }

    /// The partition of the last request, if that was a produce of one small batch, and waits.
    pub fn take_only_partition(&mut self) -> Option<PartitionKey> {
        self.only_partition.take()
    }

    /// Returns what `RequestContext::new` would, but reuses the kept context if it is of this connection.
    pub(super) fn take_for(
        &mut self,
        broker: &Arc<Broker>,
        connection: &Arc<ConnectionContext>,
        head: RequestHead,
        api_version: i16,
    ) -> Box<RequestContext> {
        let mut context = match self.context.take() {
            Some(last) if Arc::ptr_eq(&last.connection, connection) => last,
            _ => {
                let mut context = Box::new(RequestContext::new(broker, connection, head, api_version));
                context.tally = self.tally.clone();
                context.name_client_in_tally();
                return context;
            }
        };
        context.api_key = head.api_key;
        context.api_version = api_version;
        context.requested_version = head.api_version;
        context.correlation_id = head.correlation_id;
        if context.client_id != head.client_id {
            context.client_id = head.client_id;
            context.listener_view.take();
            context.name_client_in_tally();
        }
        context.now_ms = broker.clock.now_ms();
        context
    }

    /// Drops what belongs to the request that has ended, and keeps the rest.
    pub(super) fn keep(&mut self, mut context: Box<RequestContext>) {
        context.charges = Charges::default();
        context.unsent = None;
        self.only_partition = context.only_partition.take();
        if context.client_id_or_empty().len() > Self::CLIENT_ID_BYTES_MAX {
            context.client_id = None;
        }
        self.context = Some(context);
    }
}

pub struct RequestContext {
    pub broker: Arc<Broker>,
    pub connection: Arc<ConnectionContext>,
    pub api_key: ApiKey,
    /// The version of the body. It is 0 for an ApiVersions request whose `requested_version` is too new.
    pub api_version: i16,
    /// The version that the header named.
    pub(crate) requested_version: i16,
    pub correlation_id: i32,
    pub client_id: Option<StrBytes>,
    /// The principal of the connection, or the one that the Envelope names.
    pub principal: Principal,
    /// The peer of the connection, or the address that the Envelope names.
    pub(crate) client_address: IpAddr,
    /// The request came in an Envelope from another broker.
    pub is_forwarded: bool,
    /// The wall clock when the request arrived.
    pub now_ms: i64,
    pub(super) charges: Charges,
    /// Forwarding sets this for the audit trail, if a controller may have acted on an earlier attempt.
    pub(super) was_resent: Arc<AtomicBool>,
    /// Holds the records of a share fetch until its response is written, so that they can be taken back if it
    /// never is. With `None`, they count as delivered when the handler returns.
    pub(super) unsent: Option<UnsentDeliveries>,
    pub(super) listener_view: OnceLock<Arc<ListenerView>>,
    /// A produce leaves this for [`LastContext::take_only_partition`].
    pub(super) only_partition: OnceLock<PartitionKey>,
    /// It is `None` for a request that has no connection of its own.
    pub(super) tally: Option<Arc<Tally>>,
}

impl RequestContext {
    pub(super) fn new(
        broker: &Arc<Broker>,
        connection: &Arc<ConnectionContext>,
        head: RequestHead,
        api_version: i16,
    ) -> Self {
        Self {
            broker: broker.clone(),
            connection: connection.clone(),
            api_key: head.api_key,
            api_version,
            requested_version: head.api_version,
            correlation_id: head.correlation_id,
            client_id: head.client_id,
            principal: connection.principal.clone(),
            client_address: connection.peer.ip(),
            is_forwarded: false,
            now_ms: broker.clock.now_ms(),
            charges: Charges::default(),
            was_resent: Arc::default(),
            unsent: None,
            listener_view: OnceLock::new(),
            only_partition: OnceLock::new(),
            tally: None,
        }
    }

    #[cold]
    pub(super) fn name_client_in_tally(&self) {
        let Some(tally) = &self.tally else { return };
        tally.set_client_id(self.client_id_or_empty());
        if let Some(client) = self.connection.client_information.get() {
            tally.set_library(&client.software_name, &client.software_version);
        }
    }

    pub(super) fn listener_view(&self) -> &Arc<ListenerView> {
        self.listener_view.get_or_init(|| {
            Arc::new(ListenerView {
                metadata: self.broker.metadata.clone(),
                listener_name: self.connection.listener_name.clone(),
                refusals: self.broker.refusals.clone(),
                sender: self.sender(),
            })
        })
    }

    fn sender(&self) -> Sender {
        let client_id = self.client_id_or_empty();
        Sender {
            user: bounded(&self.principal.to_string()),
            example: Example {
                client_id: bounded(client_id),
                address: self.client_address.to_string(),
                message: None,
            },
            is_counted: !self.is_forwarded
                && ![STATUS_CLIENT_ID, CONSOLE_CLIENT_ID, HEALER_CLIENT_ID].contains(&client_id),
            is_node: self.scope() == ListenerScope::Controller,
        }
    }

    pub fn listener_name(&self) -> &str {
        &self.connection.listener_name
    }

    pub fn scope(&self) -> ListenerScope {
        self.connection.scope
    }

    /// Returns the controller of this process, which answers NOT_CONTROLLER unless it is the active one.
    pub fn controller(&self) -> Result<&ControllerService, ApiError> {
        self.broker
            .controller
            .as_ref()
            .ok_or(ErrorCode::NotController.into())
    }

    pub(crate) fn for_controller(&self, timeout_ms: i32) -> ControllerContext {
        ControllerContext {
            api_version: self.api_version,
            mutation_quota: self.mutation_quota(),
            principal: Arc::from(self.principal.to_string()),
            deadline_ms: Some(self.broker.clock.monotonic_ms() + i64::from(timeout_ms)),
        }
    }

    /// For a request that has no timeout, or whose timeout Kafka ignores.
    pub(super) fn for_controller_untimed(&self) -> ControllerContext {
        self.for_controller(0).without_deadline()
    }

    pub(super) fn quota_client(&self) -> QuotaClient<'_> {
        QuotaClient {
            user: &self.principal.name,
            client_id: self.client_id_or_empty(),
        }
    }

    /// Returns `None` unless the request creates or deletes partitions. A strict one is refused above the
    /// quota, whereas one of an older version is only throttled (KIP-599).
    pub(super) fn is_strict_mutation(&self) -> Option<bool> {
        let first_strict_version = match self.api_key {
            ApiKey::CreateTopics => 6,
            ApiKey::DeleteTopics => 5,
            ApiKey::CreatePartitions => 3,
            _ => return None,
        };
        Some(self.api_version >= first_strict_version)
    }

    /// Returns `None` unless the request creates or deletes partitions and a quota for mutations is set.
    pub(super) fn mutation_quota(&self) -> Option<Arc<MutationQuota>> {
        let (quotas, is_strict) = (&self.broker.quotas, self.is_strict_mutation()?);
        if !quotas.has(QuotaType::ControllerMutation) {
            return None;
        }
        let create = || Arc::new(MutationQuota::new(quotas.clone(), self.quota_client(), is_strict));
        // The quota stays in `charges`, where the throttle time is looked up after the handler.
        Some(self.charges.mutations.get_or_init(create).clone())
    }

    pub(crate) fn client_id_or_empty(&self) -> &str {
        self.client_id.as_deref().unwrap_or("")
    }

    /// Formats the address as Java does (`/127.0.0.1`), because groups store it in this form.
    pub(crate) fn client_host(&self) -> String {
        match self.client_address.to_canonical() {
            IpAddr::V4(address) => format!("/{address}"),
            // Java leaves out no zeros.
            IpAddr::V6(address) => {
                let parts = address.segments().map(|part| format!("{part:x}"));
                format!("/{}", parts.join(":"))
            }
        }
    }
}
