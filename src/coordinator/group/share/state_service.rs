//! The async entry that initializes, alters and deletes the state of a share group at the share coordinators.
//!
//! A change writes its intent on the group's shard, calls the share coordinators, and writes the result. It
//! holds the group's claim, a lock that lets one change run at a time. It runs in a task of its own, so that
//! it does not stop halfway when its client disconnects.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use uuid::Uuid;

use super::service::for_client;
use super::state_steps::{Initialization, PartitionId};
use crate::coordinator::futures::join_all;
use crate::coordinator::group::assignor::TopicPartitions;
use crate::coordinator::group::service::GroupCoordinatorService;
use crate::coordinator::group::shard::{GroupOutcome, GroupShard};
use crate::coordinator::share::{SharePartitionKey, SharePersister, StateAnswer, StateOperation};
use crate::protocol::messages::GroupId;
use crate::protocol::messages::delete_groups_response::DeletableGroupResult;
use crate::protocol::{ApiError, ErrorCode, StrBytes};

/// After a failed initialization the claim is kept this long, so that heartbeats do not repeat it at once.
const FAILURE_PAUSE: Duration = Duration::from_secs(1);
/// A request that has waited this long for the claim is told to try again.
const CLAIM_WAIT: Duration = Duration::from_secs(10);
/// How often a change that waits for a share coordinator checks that this node still coordinates its group.
const LEADERSHIP_CHECK_INTERVAL: Duration = Duration::from_millis(100);

type Results = BTreeMap<PartitionId, Result<StateAnswer, ApiError>>;

/// A topic's name, its id unless the request failed early for it, and the result.
type TopicResult = (StrBytes, Uuid, Result<(), ApiError>);

/// One change of one group's state.
struct StateChange {
    service: Arc<GroupCoordinatorService>,
    persister: SharePersister,
    group_id: StrBytes,
}

impl StateChange {
    /// Runs a step on the group's shard, and waits until its records are committed.
    async fn step<T: Send + 'static>(
        &self,
        step: impl FnOnce(&GroupShard, &StrBytes) -> Result<GroupOutcome<T>, ApiError> + Send + 'static,
    ) -> Result<T, ApiError> {
        let (group_id, partition) = (self.group_id.clone(), self.service.partition_for(&self.group_id));
        let written = self
            .service
            .runtime
            .write(partition, move |shard, _| step(shard, &group_id));
        written.await.map_err(for_client)
    }

    /// Sends the operations to the share coordinators side by side. Their retries end when this node no
    /// longer coordinates the group: a deletion has no epoch, so a late one would remove the state that the
    /// next coordinator has initialized.
    async fn execute(&self, operations: Vec<(PartitionId, StateOperation)>) -> Results {
        let ids: Vec<PartitionId> = operations.iter().map(|(id, _)| *id).collect();
        let deadline = Instant::now() + self.service.config.share.state_timeout;
        let executions = operations
            .into_iter()
            .map(|((topic_id, partition), operation)| async move {
                let key = SharePartitionKey {
                    group_id: self.group_id.clone(),
                    topic_id,
                    partition,
                };
                (
                    (topic_id, partition),
                    self.persister.execute(&key, operation, deadline).await,
                )
            });
        tokio::select! {
            biased;
            results = join_all(executions.collect()) => results.into_iter().collect(),
            error = self.deposed() => ids.into_iter().map(|id| (id, Err(error.into()))).collect(),
        }
    }

    /// Returns only when this node no longer coordinates the group.
    async fn deposed(&self) -> ErrorCode {
        let partition = self.service.partition_for(&self.group_id);
        loop {
            tokio::time::sleep(LEADERSHIP_CHECK_INTERVAL).await;
            if let Err(error) = self.service.runtime.confirm_leadership(partition).await {
                return error;
            }
        }
    }

    async fn initialize(
        &self,
        Initialization {
            state_epoch,
            start_offsets,
        }: Initialization,
    ) -> Results {
        let operations = start_offsets.into_iter().map(|(id, start_offset)| {
            (
                id,
                StateOperation::Initialize {
                    state_epoch,
                    start_offset,
                },
            )
        });
        self.execute(operations.collect()).await
    }

    /// Initializes the subscribed partitions that have no state. If one fails, none of its topic is recorded
    /// as initialized. Otherwise the failed one would later look like a partition that was added to the
    /// topic, and would start at offset 0 whatever `share.auto.offset.reset` says.
    async fn initialize_subscribed(&self) -> Result<(), ApiError> {
        let results = self
            .initialize(self.step(GroupShard::begin_initialization).await?)
            .await;
        let (mut failed_topics, mut fenced) = (BTreeSet::new(), Vec::new());
        for (id, result) in &results {
            let Err(error) = result else { continue };
            failed_topics.insert(id.0);
            if error.code == ErrorCode::FencedStateEpoch {
                fenced.push((*id, StateOperation::ReadSummary));
            }
        }
        // The group's epoch is raised to the highest one that has fenced it, so that the next attempt
        // succeeds.
        let summaries = self.execute(fenced).await.into_values().flatten();
        let fencing_epoch = summaries.map(|summary| summary.state_epoch).max();
        let initialized: Vec<_> = results
            .keys()
            .copied()
            .filter(|id| !failed_topics.contains(&id.0))
            .collect();
        self.step(move |shard, group_id| shard.end_initialization(group_id, &initialized, fencing_epoch))
            .await?;
        results.into_values().try_for_each(|result| result.map(drop))
    }

    async fn alter(self, topics: Vec<(StrBytes, Vec<(i32, i64)>)>) -> Result<Results, ApiError> {
        let initialization = self
            .step(move |shard, group_id| shard.begin_altering(group_id, &topics))
            .await?;
        let results = self.initialize(initialization).await;
        let initialized: Vec<_> = results
            .iter()
            .filter(|(_, result)| result.is_ok())
            .map(|(id, _)| *id)
            .collect();
        // Until this is written, the next member would initialize a new partition again, at another offset.
        if !initialized.is_empty() {
            self.step(move |shard, group_id| shard.end_initialization(group_id, &initialized, None))
                .await?;
        }
        Ok(results)
    }

    /// Deletes the state of the topics with these names, or with `None` that of all.
    async fn delete(&self, names: Option<Vec<StrBytes>>) -> Result<Vec<TopicResult>, ApiError> {
        let deletion = self
            .step(move |shard, group_id| shard.begin_deletion(group_id, names.as_deref()))
            .await?;
        let mut operations = Vec::new();
        for (topic_id, (_, partitions)) in &deletion.topics {
            operations
                .extend((0..*partitions).map(|partition| ((*topic_id, partition), StateOperation::Delete)));
        }
        let mut errors = BTreeMap::new();
        for ((topic_id, _), result) in self.execute(operations).await {
            errors.extend(result.err().map(|error| (topic_id, error.code)));
        }
        let deleted: Vec<_> = deletion
            .topics
            .keys()
            .copied()
            .filter(|id| !errors.contains_key(id))
            .collect();
        self.step(move |shard, group_id| shard.end_deletion(group_id, &deleted))
            .await?;
        let attempted = deletion.topics.into_iter().map(|(topic_id, (name, _))| {
            (
                name,
                topic_id,
                errors.get(&topic_id).map_or(Ok(()), |code| Err((*code).into())),
            )
        });
        let refused = deletion
            .refused
            .into_iter()
            .map(|(name, error)| (name, Uuid::nil(), Err(error)));
        Ok(attempted.chain(refused).collect())
    }

    async fn delete_group(self) -> Result<(), ApiError> {
        self.delete(None)
            .await?
            .into_iter()
            .try_for_each(|(_, _, result)| result)?;
        let results = self.service.delete_groups(vec![GroupId(self.group_id)]).await;
        results
            .iter()
            .try_for_each(|result| ApiError::check(result.error_code))
    }
}

impl GroupCoordinatorService {
    fn state_change(self: &Arc<Self>, persister: &SharePersister, group_id: &StrBytes) -> StateChange {
        StateChange {
            service: self.clone(),
            persister: persister.clone(),
            group_id: group_id.clone(),
        }
    }

    /// Does nothing while another change is running. A later heartbeat then finds what is still missing.
    pub(super) fn start_initialization(self: &Arc<Self>, persister: &SharePersister, group_id: &StrBytes) {
        let Some(claim) = self.share.claims.try_claim(group_id) else {
            return;
        };
        let change = self.state_change(persister, group_id);
        self.executor.spawn(async move {
            if let Err(error) = change.initialize_subscribed().await {
                tracing::warn!(group = %change.group_id, %error, "the state of a share group could not be initialized; it is tried again");
                tokio::time::sleep(FAILURE_PAUSE).await;
            }
            drop(claim);
        });
    }

    async fn with_claim<T: Send + 'static>(
        &self,
        group_id: &StrBytes,
        change: impl Future<Output = Result<T, ApiError>> + Send + 'static,
    ) -> Result<T, ApiError> {
        if group_id.is_empty() {
            return Err(ErrorCode::InvalidGroupId.into());
        }
        let claim = tokio::time::timeout(CLAIM_WAIT, self.share.claims.claim(group_id)).await;
        let claim = claim.map_err(|_| ErrorCode::CoordinatorLoadInProgress)?;
        let task = self.executor.spawn(async move {
            let _claim = claim;
            change.await
        });
        task.await.map_err(|_| ErrorCode::CoordinatorNotAvailable)?
    }

    /// Sets start offsets, which are given by topic name and partition. Partitions that do not exist have no
    /// result.
    pub(crate) async fn alter_share_group_offsets(
        self: &Arc<Self>,
        persister: &SharePersister,
        group_id: &StrBytes,
        topics: Vec<(StrBytes, Vec<(i32, i64)>)>,
    ) -> Result<Results, ApiError> {
        self.with_claim(group_id, self.state_change(persister, group_id).alter(topics))
            .await
    }

    pub(crate) async fn delete_share_group_offsets(
        self: &Arc<Self>,
        persister: &SharePersister,
        group_id: &StrBytes,
        names: Vec<StrBytes>,
    ) -> Result<Vec<TopicResult>, ApiError> {
        let change = self.state_change(persister, group_id);
        self.with_claim(group_id, async move { change.delete(Some(names)).await })
            .await
    }

    /// Like `delete_groups`, and deletes a share group's state before the group.
    pub(crate) async fn delete_groups_with_state(
        self: &Arc<Self>,
        persister: &SharePersister,
        group_ids: Vec<GroupId>,
    ) -> Vec<DeletableGroupResult> {
        let mut results = self.delete_groups(group_ids).await;
        // A shard gives this error for an empty share group that still has state.
        let with_state = results
            .iter_mut()
            .filter(|result| result.error_code == ErrorCode::GroupDeletionFailed.code());
        let deletions = with_state.map(|result| async move {
            let change = self.state_change(persister, &result.group_id);
            let deleted = self.with_claim(&result.group_id, change.delete_group()).await;
            result.error_code = deleted.err().map_or(ErrorCode::None, |error| error.code).code();
        });
        join_all(deletions.collect()).await;
        results
    }

    pub(crate) async fn initialized_share_partitions(
        &self,
        group_id: &StrBytes,
    ) -> Result<TopicPartitions, ApiError> {
        let (partition, group_id) = (self.partition_for(group_id), group_id.clone());
        self.runtime
            .read(partition, move |shard, _| shard.initialized_partitions(&group_id))
            .await
    }
}
