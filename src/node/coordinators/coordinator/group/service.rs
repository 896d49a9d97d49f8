//! The async entry to the group coordinator: finds a group's partition and runs an operation on its shard.
//!
//! The handlers in `api/` deal with request versions and with topics that do not exist. An `Err` from here
//! applies to the whole request, or in OffsetFetch to the whole group.
//!
//! A parameter such as `knows_member_epochs` says that the request's version is new enough for what the name
//! mentions.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::mpsc;
use uuid::Uuid;

use super::classic::join::{JoiningClient, ParkedJoin};
use super::classic::session::leave_each;
use super::config::GroupConfig;
use super::offloading::AssignorLines;
use super::offsets::DeletedTopic;
use super::offsets::starts::{LogStarts, MissingStarts};
use super::shard::groups::MemberClaim;
use super::shard::{GroupOutcome, GroupReply, GroupShard};
use super::share::ShareGroupWork;
use super::starts_service::StartsWork;
use super::streams::service::StreamsCounters;
use crate::broker_channel::BrokerDirectory;
use crate::futures::join_all;
use crate::leader_offsets::LeaderOffsets;
use crate::runtime::driver::AppendConfig;
use crate::runtime::{
    CoordinatorRuntime, OperationContext, Outcome, PartitionLog, QueuedWrite, RuntimeConfig, TopicChanges,
    TransactionEnd, coordinator_error,
};
use crate::topic_partitions::CoordinatorPartitions;
use kavka_concepts::node_report::NodeReport;
use kavka_io::clock::Clock;
use kavka_log::VerificationGuard;
use kavka_metadata::{LocalReplicaChanges, MetadataCache, MetadataDelta, MetadataImage, MetadataPublisher};
use kavka_protocol::internal_topics::GROUP_METADATA_TOPIC;
use kavka_protocol::messages::delete_groups_response::DeletableGroupResult;
use kavka_protocol::messages::describe_groups_response::DescribedGroup;
use kavka_protocol::messages::list_groups_response::ListedGroup;
use kavka_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use kavka_protocol::messages::offset_fetch_response::OffsetFetchResponseGroup;
use kavka_protocol::messages::{
    GroupId, HeartbeatRequest, JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest, LeaveGroupResponse,
    OffsetCommitRequest, OffsetCommitResponse, OffsetDeleteRequest, OffsetDeleteResponse, SyncGroupRequest,
    SyncGroupResponse, TxnOffsetCommitRequest, TxnOffsetCommitResponse,
};
use kavka_protocol::private_tags::WITHOUT_STARTS_TAG;
use kavka_protocol::{ApiError, ErrorCode, StrBytes};
use kavka_replica::ReplicaManager;
use kavka_telemetry::warn;

/// At most this many partitions of `__consumer_offsets` are loaded at the same time.
const LOADS_AT_ONCE: usize = 4;

pub struct GroupCoordinatorService {
    clock: Arc<dyn Clock>,
    node_id: i32,
    pub(super) streams_counters: StreamsCounters,
    pub(super) config: Arc<GroupConfig>,
    pub(super) metadata: MetadataCache,
    partitions: CoordinatorPartitions,
    pub(super) runtime: Arc<CoordinatorRuntime<GroupShard>>,
    /// While a large assignment of a group is computed on the blocking pool, its other requests that may
    /// assign wait in line here.
    assignor_lines: AssignorLines,
    pub(super) executor: Handle,
    /// What the service keeps for share groups, outside the shards.
    pub(super) share: ShareGroupWork,
    pub(super) starts: StartsWork,
}

impl GroupCoordinatorService {
    /// Register the service as a metadata publisher after the replica manager.
    pub fn new(
        node_id: i32,
        config: GroupConfig,
        log: Arc<dyn PartitionLog>,
        clock: Arc<dyn Clock>,
        metadata: MetadataCache,
        executor: Handle,
    ) -> Arc<Self> {
        let config = Arc::new(config);
        let runtime_config = RuntimeConfig {
            topic: GROUP_METADATA_TOPIC.into(),
            append: AppendConfig {
                compression: config.offsets_topic_compression,
                // Kafka's group coordinator writes this into every batch.
                base_sequence: 0,
                write_timeout_ms: i64::from(config.offsets_commit_timeout_ms),
            },
            load_buffer_bytes: config.offsets_load_buffer_size,
            loads_at_once: LOADS_AT_ONCE,
        };
        let shard_config = config.clone();
        // The channel has at most one entry for each review that is due.
        let (wake, due_reviews) = mpsc::unbounded_channel();
        let new_shard = move |_, _| {
            let (mut shard, wake) = (GroupShard::new(shard_config.clone()), wake.clone());
            shard.reviews.wake = Some(Box::new(move |group_id| _ = wake.send(group_id.clone())));
            shard
        };
        let runtime = CoordinatorRuntime::new(
            runtime_config,
            log,
            clock.clone(),
            metadata.clone(),
            executor.clone(),
            new_shard,
        );
        let service = Arc::new(Self {
            clock,
            node_id,
            streams_counters: StreamsCounters::default(),
            partitions: CoordinatorPartitions::new(
                GROUP_METADATA_TOPIC,
                config.offsets_topic_num_partitions,
                metadata.clone(),
            ),
            config,
            metadata,
            runtime: Arc::new(runtime),
            share: ShareGroupWork::default(),
            assignor_lines: AssignorLines::default(),
            executor,
            starts: StartsWork::default(),
        });
        service.run_reviews(due_reviews);
        service
    }

    /// Also starts a task that tells each shard the log start offsets for which its expiry waits.
    pub fn reach_leaders_through(
        self: &Arc<Self>,
        replicas: &Arc<ReplicaManager>,
        brokers: &BrokerDirectory,
    ) {
        let log_starts = LeaderOffsets::earliest(replicas.clone(), brokers.clone());
        let log_ends = LeaderOffsets::latest(replicas.clone(), brokers.clone());
        self.starts.log_starts.get_or_init(|| log_starts);
        self.starts.log_ends.get_or_init(|| log_ends);
        let interval = Duration::from_millis(self.config.offsets_retention_check_interval_ms.unsigned_abs());
        let weak = Arc::downgrade(self);
        self.runtime.repeat_in_each_partition(interval, move |partition| {
            let service = weak.upgrade()?;
            Some(async move { service.learn_log_starts(partition).await })
        });
    }

    /// After a failure the offsets stay, and the next round of expiry asks again.
    async fn learn_log_starts(&self, partition: i32) {
        let wanted = self.runtime.write(partition, |shard, _| {
            Ok(Outcome::of(shard.take_wanted_log_starts()))
        });
        let (Ok(wanted), Some(leaders)) = (wanted.await, self.starts.log_starts.get()) else {
            return;
        };
        let asked = wanted
            .into_iter()
            .map(|(id, name)| async move { Some((id, leaders.of(name).await.ok()?)) });
        let answers = join_all(asked.collect()).await;
        let told = self.runtime.write(partition, |shard, _| {
            shard.expiry.log_starts.extend(answers.into_iter().flatten());
            Ok(Outcome::of(()))
        });
        let _ = told.await;
    }

    /// `group.consumer.assignment.interval.ms`, for groups that have none of their own.
    pub fn set_assignment_interval_ms(&self, interval_ms: i32) {
        self.config.consumer_group_assignment_interval.set(interval_ms);
    }

    pub fn assignment_interval_ms(&self) -> i32 {
        self.config.consumer_group_assignment_interval.now().value_ms
    }

    /// The partition of `__consumer_offsets` that a group belongs to; its leader is the group's coordinator.
    pub fn partition_for(&self, group_id: &str) -> i32 {
        self.partitions.partition_for(group_id)
    }

    /// Runs an operation on the group's shard, and returns its response once its records are committed.
    async fn write<T: Send + 'static>(
        &self,
        group_id: GroupId,
        operation: impl FnOnce(&mut GroupShard, &OperationContext) -> Result<GroupOutcome<T>, ApiError>
        + Send
        + 'static,
    ) -> Result<T, ErrorCode> {
        self.begin_write(group_id, operation).await?.committed().await
    }

    async fn begin_write<T: Send + 'static>(
        &self,
        group_id: GroupId,
        operation: impl FnOnce(&mut GroupShard, &OperationContext) -> Result<GroupOutcome<T>, ApiError>
        + Send
        + 'static,
    ) -> Result<QueuedWrite<T>, ErrorCode> {
        let queued = self.runtime.begin_write(self.partition_for(&group_id), operation);
        queued.await.map_err(|error| coordinator_error(error.code))
    }

    /// Like `runtime.write`, for an operation that may run an assignor. A large assignment is computed on the
    /// blocking pool, so that it does not hold up the shard, and the operation is then run again with the
    /// result.
    pub(super) async fn write_assigning<T: Send + 'static>(
        &self,
        group_id: &StrBytes,
        operation: impl Fn(&mut GroupShard, &OperationContext) -> Result<GroupOutcome<T>, ApiError>
        + Send
        + Sync
        + 'static,
    ) -> Result<T, ApiError> {
        let (partition, operation) = (self.partition_for(group_id), Arc::new(operation));
        let written = self.assignor_lines.run(group_id, |attempt| {
            let operation = operation.clone();
            self.runtime.write(partition, move |shard, context| {
                attempt.run(shard, |shard| operation(shard, context))
            })
        });
        written.await
    }

    pub async fn join_group(&self, client: JoiningClient, request: JoinGroupRequest) -> JoinGroupResponse {
        let refused = |error: ErrorCode| {
            JoinGroupResponse::default()
                .with_member_id(request.member_id.clone())
                .with_error_code(error.code())
        };
        if request.group_id.is_empty() {
            return refused(ErrorCode::InvalidGroupId);
        }
        let allowed_ms = self.config.group_min_session_timeout_ms..=self.config.group_max_session_timeout_ms;
        if !allowed_ms.contains(&request.session_timeout_ms) {
            return refused(ErrorCode::InvalidSessionTimeout);
        }
        let partition = self.partition_for(&request.group_id);
        // A member of the classic protocol may join a consumer group, whose assignor then runs. So as in
        // `write_assigning`, there may be several attempts, which share the client and the request.
        let shared = Arc::new((client, request));
        let (_, request) = &*shared;
        let joined = self.assignor_lines.run(&request.group_id, |attempt| {
            let shared = shared.clone();
            self.runtime
                .write_parked(partition, move |shard, context, token| {
                    let (client, request) = &*shared;
                    let join = ParkedJoin {
                        client,
                        request,
                        token,
                    };
                    attempt.run(shard, |shard| shard.join_group(context, join))
                })
        });
        let error = match joined.await {
            Ok(GroupReply::Join(response)) => return response,
            Ok(GroupReply::Sync(_)) => ErrorCode::UnknownServerError,
            Err(error) => coordinator_error(error.code),
        };
        JoinGroupResponse::default().with_error_code(error.code())
    }

    pub async fn sync_group(&self, request: SyncGroupRequest) -> Result<SyncGroupResponse, ErrorCode> {
        let partition = self.partition_for(&not_empty(&request.group_id)?);
        let synced = self
            .runtime
            .write_parked(partition, move |shard, context, token| {
                shard.sync_group(context, &request, token)
            });
        match synced.await.map_err(|error| coordinator_error(error.code)) {
            Ok(GroupReply::Sync(response)) => Ok(response),
            Ok(GroupReply::Join(_)) => Err(ErrorCode::UnknownServerError),
            // The rebalance was lost with the previous coordinator, so the member has to join again.
            Err(ErrorCode::CoordinatorLoadInProgress) => Err(ErrorCode::RebalanceInProgress),
            Err(error) => Err(error),
        }
    }

    pub async fn heartbeat(&self, request: HeartbeatRequest) -> Result<(), ErrorCode> {
        let result = self.write(not_empty(&request.group_id)?, move |shard, context| {
            let instance_id = request.group_instance_id.as_ref();
            let sender = MemberClaim::new(&request.member_id, instance_id, request.generation_id);
            Ok(shard.heartbeat(context, &request.group_id, sender))
        });
        // The shard answers with an error code, so `Ok` can hold an error too.
        match result.await {
            // As in Kafka, members are not disturbed while their group loads.
            Ok(ErrorCode::None) | Err(ErrorCode::CoordinatorLoadInProgress) => Ok(()),
            Ok(error) | Err(error) => Err(error),
        }
    }

    pub async fn leave_group(&self, request: LeaveGroupRequest) -> Result<LeaveGroupResponse, ErrorCode> {
        let members = request.members.clone();
        let result = self.write(not_empty(&request.group_id)?, move |shard, context| {
            shard.leave_group(context, &request.group_id, &request.members)
        });
        match result.await {
            // The shard gives this error for an unknown group. The response repeats it for each member.
            Err(error @ ErrorCode::UnknownMemberId) => Ok(leave_each(&members, |_| Err(error))),
            result => result,
        }
    }

    /// A commit takes its topic ids from the newest metadata, which the shard follows a moment later. If that
    /// names another coordinator, the ids may be newer than its election, and look like old ones to it.
    fn check_not_replaced(&self, group_id: &str) -> Result<(), ErrorCode> {
        let partition = self.partition_for(group_id);
        match self
            .metadata
            .load()
            .topics
            .leader_of(GROUP_METADATA_TOPIC, partition)
        {
            Some(leader) if leader != self.node_id => Err(ErrorCode::NotCoordinator),
            _ => Ok(()),
        }
    }

    pub async fn commit_offsets(
        &self,
        request: OffsetCommitRequest,
        knows_member_epochs: bool,
    ) -> Result<QueuedWrite<OffsetCommitResponse>, ErrorCode> {
        self.check_not_replaced(&request.group_id)?;
        // As in Kafka, offsets may be committed for the empty group id.
        let result = self.begin_write(request.group_id.clone(), move |shard, context| {
            shard.commit_offsets(context, &request, knows_member_epochs)
        });
        result.await
    }

    pub async fn commit_transactional_offsets(
        &self,
        request: TxnOffsetCommitRequest,
        guard: Option<VerificationGuard>,
        knows_member_epochs: bool,
    ) -> Result<QueuedWrite<TxnOffsetCommitResponse>, ErrorCode> {
        self.check_not_replaced(&request.group_id)?;
        let result = self.begin_write(not_empty(&request.group_id)?, move |shard, context| {
            shard.commit_transactional_offsets(context, &request, guard, knows_member_epochs)
        });
        result.await
    }

    /// Writes and applies a transaction marker. Its sender expects the errors of a partition leader.
    pub async fn end_transaction(&self, partition: i32, end: TransactionEnd) -> Result<(), ErrorCode> {
        let written = self.runtime.end_transaction(partition, end).await;
        written.map_err(|error| match error.code {
            ErrorCode::CoordinatorNotAvailable
            | ErrorCode::CoordinatorLoadInProgress
            | ErrorCode::NotCoordinator => ErrorCode::NotLeaderOrFollower,
            code => code,
        })
    }

    pub async fn fetch_offsets(
        &self,
        request: OffsetFetchRequestGroup,
        require_stable: bool,
    ) -> Result<OffsetFetchResponseGroup, ErrorCode> {
        let (partition, request) = (self.partition_for(&request.group_id), Arc::new(request));
        let fetch = |log_starts| self.fetch_once(partition, request.clone(), require_stable, log_starts);
        let response = self.fetch_with_starts(request.topics.is_none(), fetch).await?;
        if require_stable {
            // Nothing was written, so only this check shows that no other coordinator has taken over.
            self.runtime.confirm_leadership(partition).await?;
        }
        Ok(response)
    }

    async fn fetch_once(
        &self,
        partition: i32,
        request: Arc<OffsetFetchRequestGroup>,
        require_stable: bool,
        log_starts: LogStarts,
    ) -> Result<(OffsetFetchResponseGroup, MissingStarts), ErrorCode> {
        let metadata = self.metadata.clone();
        let is_report_asked = !require_stable && NodeReport::is_asked_in(&request.unknown_tagged_fields);
        let asked_ms = is_report_asked.then(|| self.clock.now_ms());
        let fetch = move |shard: &GroupShard, high_watermark: Option<i64>| {
            let image = metadata.load();
            let mut response = shard.fetch_offsets(&request, high_watermark, &image)?;
            let missing = match request.unknown_tagged_fields.contains_key(&WITHOUT_STARTS_TAG) {
                true => MissingStarts::default(),
                false => shard.show_starts(&mut response, request.topics.is_none(), &log_starts, &image),
            };
            if let Some(now_ms) = asked_ms {
                shard.add_standstills(&mut response, now_ms);
            }
            Ok::<_, ApiError>((response, missing))
        };
        if !require_stable {
            let read = self
                .runtime
                .read(partition, move |shard, committed| fetch(shard, Some(committed)));
            return read.await.flatten().map_err(|error| error.code);
        }
        // This reads the latest offsets. A write without records waits until those are committed.
        let result = self
            .runtime
            .write(partition, move |shard, _| fetch(shard, None).map(Outcome::of));
        result.await.map_err(|error| match error.code {
            // `coordinator_error` would turn these into COORDINATOR_NOT_AVAILABLE, which consumers before 3.9
            // do not expect here.
            ErrorCode::UnknownTopicOrPartition
            | ErrorCode::NotEnoughReplicas
            | ErrorCode::RequestTimedOut => ErrorCode::NotCoordinator,
            code => coordinator_error(code),
        })
    }

    pub async fn list_groups(
        &self,
        states: Vec<StrBytes>,
        types: Vec<StrBytes>,
        topics: Option<Arc<[StrBytes]>>,
    ) -> Result<Vec<ListedGroup>, ErrorCode> {
        let list = move |shard: &GroupShard, _| shard.list_groups(&states, &types, topics.as_deref());
        self.runtime.read_all(list).await
    }

    pub async fn describe_groups(
        &self,
        group_ids: Vec<GroupId>,
        knows_group_id_not_found: bool,
    ) -> Vec<DescribedGroup> {
        let describe = move |shard: &GroupShard, id: &_| shard.describe_group(id, knows_group_id_not_found);
        let failed = |id, code| DescribedGroup::default().with_group_id(id).with_error_code(code);
        self.describe_each(group_ids, describe, failed).await
    }

    /// Describes groups partition by partition. `failed` makes the entry of a group whose shard is
    /// unavailable.
    pub(super) async fn describe_each<T: Send + 'static>(
        &self,
        group_ids: Vec<GroupId>,
        describe: impl Fn(&GroupShard, &StrBytes) -> T + Copy + Send + 'static,
        failed: fn(GroupId, i16) -> T,
    ) -> Vec<T> {
        let mut described = Vec::with_capacity(group_ids.len());
        for (partition, ids) in self.by_partition(group_ids) {
            let asked = ids.clone();
            let result = self.runtime.read(partition, move |shard, _| {
                asked.iter().map(|id| describe(shard, id)).collect::<Vec<_>>()
            });
            match result.await.map_err(|error| error.code.code()) {
                Ok(groups) => described.extend(groups),
                Err(code) => described.extend(ids.into_iter().map(|id| failed(GroupId(id), code))),
            }
        }
        described
    }

    pub async fn delete_groups(&self, group_ids: Vec<GroupId>) -> Vec<DeletableGroupResult> {
        let mut deleted = Vec::with_capacity(group_ids.len());
        for (partition, group_ids) in self.by_partition(group_ids) {
            let asked = group_ids.clone();
            let result = self
                .runtime
                .write(partition, move |shard, _| Ok(shard.delete_groups(&asked)));
            match result.await {
                Ok(results) => deleted.extend(results),
                Err(error) => deleted.extend(group_ids.into_iter().map(|group_id| {
                    DeletableGroupResult::default()
                        .with_group_id(GroupId(group_id))
                        .with_error_code(coordinator_error(error.code).code())
                })),
            }
        }
        deleted
    }

    pub async fn delete_offsets(
        &self,
        request: OffsetDeleteRequest,
    ) -> Result<OffsetDeleteResponse, ErrorCode> {
        let result = self.write(not_empty(&request.group_id)?, move |shard, _| {
            shard.delete_offsets(&request).map_err(ApiError::from)
        });
        result.await
    }

    /// Sorts group ids into the order in which they are described, which is by partition.
    pub fn in_response_order(&self, group_ids: Vec<GroupId>) -> impl Iterator<Item = StrBytes> {
        self.by_partition(group_ids).into_values().flatten()
    }

    fn by_partition(&self, group_ids: Vec<GroupId>) -> BTreeMap<i32, Vec<StrBytes>> {
        let mut by_partition: BTreeMap<i32, Vec<StrBytes>> = BTreeMap::new();
        for group_id in group_ids {
            let partition = self.partition_for(&group_id);
            by_partition.entry(partition).or_default().push(group_id.0);
        }
        by_partition
    }

    /// Has every shard remove the offsets of these topics, and take the topics out of its share groups.
    fn on_topics_deleted(&self, topics: Vec<DeletedTopic>) {
        let topics = Arc::new(topics);
        for partition in self.runtime.partition_ids() {
            let (runtime, topics) = (self.runtime.clone(), topics.clone());
            self.executor.spawn(async move {
                let result = runtime
                    .write(partition, move |shard, _| {
                        let mut outcome = shard.on_topics_deleted(&topics);
                        outcome.records.extend(shard.share_groups_without(&topics));
                        Ok(outcome)
                    })
                    .await;
                if let Err(error) = result {
                    warn!(partition, %error, "offsets of deleted topics could not be removed");
                }
            });
        }
    }

    pub fn shutdown(&self) {
        self.runtime.shutdown();
    }
}

impl MetadataPublisher for GroupCoordinatorService {
    fn name(&self) -> &'static str {
        "GroupCoordinator"
    }

    fn on_hearsay(&self, outdated: &LocalReplicaChanges) {
        self.runtime.on_local_changes(outdated);
    }

    fn on_metadata_update(&self, delta: &MetadataDelta, image: &Arc<MetadataImage>) {
        let local_changes = delta.topics_delta().local_changes(self.node_id);
        self.runtime.on_local_changes(&local_changes);
        self.starts.on_metadata_update(delta, image.offset());
        let topic_changes = TopicChanges::of(delta);
        let topics_changed = !topic_changes.topics.is_empty();
        let configs_changed = !delta.changed_configs().is_empty();
        // A subscription by pattern matches only the topics that a member may describe, so ACLs matter too.
        let acls_changed = delta.previous().acls != image.acls;
        if topics_changed || configs_changed || acls_changed {
            self.runtime.on_metadata_update(image, &topic_changes);
        }
        let deleted: Vec<DeletedTopic> = delta
            .topics_delta()
            .deleted_topics()
            .map(|topic| DeletedTopic {
                id: topic.id,
                name: StrBytes::from_string(topic.name.to_string()),
            })
            .collect();
        if !deleted.is_empty() {
            self.on_topics_deleted(deleted);
        }
    }
}

pub fn random_uuid() -> Uuid {
    uuid::Builder::from_random_bytes(fastrand::u128(..).to_be_bytes()).into_uuid()
}

/// Returns a copy of the group id, or refuses an empty one.
fn not_empty(group_id: &GroupId) -> Result<GroupId, ErrorCode> {
    match group_id.is_empty() {
        true => Err(ErrorCode::InvalidGroupId),
        false => Ok(group_id.clone()),
    }
}
