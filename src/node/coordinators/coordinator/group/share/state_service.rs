//! The async entry that initializes, alters and deletes the state of a share group at the share coordinators.
//!
//! A change writes its intent on the group's shard, calls the share coordinators, and writes the result. It
//! holds the group's claim, so that one change runs at a time. It runs in a task of its own, so that
//! it does not stop halfway when its client disconnects.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use uuid::Uuid;

use super::service::for_client;
use super::state_steps::{Initialization, PartitionId};
use crate::futures::join_all;
use crate::group::assignor::TopicPartitions;
use crate::group::service::GroupCoordinatorService;
use crate::group::shard::{GroupOutcome, GroupShard};
use crate::share::{SharePartitionKey, SharePersister, StateAnswer, StateOperation};
use kavka_protocol::messages::GroupId;
use kavka_protocol::messages::delete_groups_response::DeletableGroupResult;
use kavka_protocol::{ApiError, ErrorCode, StrBytes};
use kavka_telemetry::warn;

/// After a failed initialization the claim is kept this long, so that heartbeats do not repeat it at once.
const FAILURE_PAUSE: Duration = Duration::from_secs(1);
/// A request that has waited this long for the claim is told to try again.
const CLAIM_WAIT: Duration = Duration::from_secs(10);
/// How often a change that waits for a share coordinator checks that this node still coordinates its group.
const LEADERSHIP_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The answers of the share coordinators, by topic id and partition.
type Results = BTreeMap<PartitionId, Result<StateAnswer, ApiError>>;

/// A topic's name, its id, and the result of its deletion. The id is nil if the shard refused the topic.
type TopicResult = (StrBytes, Uuid, Result<(), ApiError>);

/// A topic's name, and for some of its partitions the index and the new start offset.
type TopicStartOffsets = (StrBytes, Vec<(i32, i64)>);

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
                let result = self.persister.execute(&key, operation, deadline).await;
                ((topic_id, partition), result)
            });
        tokio::select! {
            biased;
            results = join_all(executions.collect()) => results.into_iter().collect(),
            error = self.leadership_lost() => ids.into_iter().map(|id| (id, Err(error.into()))).collect(),
        }
    }

    /// Returns only when this node no longer coordinates the group.
    async fn leadership_lost(&self) -> ErrorCode {
        let partition = self.service.partition_for(&self.group_id);
        loop {
            tokio::time::sleep(LEADERSHIP_CHECK_INTERVAL).await;
            if let Err(error) = self.service.runtime.confirm_leadership(partition).await {
                return error;
            }
        }
    }

    async fn initialize(&self, initialization: Initialization) -> Results {
        let state_epoch = initialization.state_epoch;
        let mut operations = Vec::new();
        for (id, start_offset) in initialization.start_offsets {
            operations.push((
                id,
                StateOperation::Initialize {
                    state_epoch,
                    start_offset,
                },
            ));
        }
        self.execute(operations).await
    }

    /// Initializes the subscribed partitions that have no state. If a partition fails, no partition of its
    /// topic is recorded as initialized. Otherwise the failed partition would later look as if it had been
    /// added to the topic, and would start at offset 0 whatever `share.auto.offset.reset` says.
    async fn initialize_subscribed(&self) -> Result<(), ApiError> {
        let initialization = self.step(GroupShard::begin_initialization).await?;
        let results = self.initialize(initialization).await;
        let errors = errors_by_topic(&results);
        let initialized: Vec<_> = results
            .keys()
            .copied()
            .filter(|(topic_id, _)| !errors.contains_key(topic_id))
            .collect();
        // An earlier group of this name may have left state with a higher epoch. `end_initialization` raises
        // this group's epoch to `fencing_epoch`, so that the next attempt is not fenced.
        let fencing_epoch = self.read_fencing_epoch(&results).await;
        self.step(move |shard, group_id| shard.end_initialization(group_id, &initialized, fencing_epoch))
            .await?;
        for result in results.into_values() {
            result?;
        }
        Ok(())
    }

    /// Asks for the state epochs of the partitions whose initialization was fenced, and returns the highest.
    async fn read_fencing_epoch(&self, results: &Results) -> Option<i32> {
        let mut reads = Vec::new();
        for (id, result) in results {
            if matches!(result, Err(error) if error.code == ErrorCode::FencedStateEpoch) {
                reads.push((*id, StateOperation::ReadSummary));
            }
        }
        let summaries = self.execute(reads).await.into_values().filter_map(Result::ok);
        summaries.map(|summary| summary.state_epoch).max()
    }

    /// Sets start offsets. State that an earlier group of this name has left can fence the first attempt.
    async fn alter(self, topics: Vec<TopicStartOffsets>) -> Result<Results, ApiError> {
        let results = self.initialize_at(topics.clone()).await?;
        let Some(fencing_epoch) = self.read_fencing_epoch(&results).await else {
            return Ok(results);
        };
        self.step(move |shard, group_id| shard.end_initialization(group_id, &[], Some(fencing_epoch)))
            .await?;
        match self.initialize_at(topics).await {
            // A member has joined meanwhile. The client must still learn which partitions were reset.
            Err(error) if error.code == ErrorCode::NonEmptyGroup => Ok(results),
            repeated => repeated,
        }
    }

    async fn initialize_at(&self, topics: Vec<TopicStartOffsets>) -> Result<Results, ApiError> {
        let initialization = self
            .step(move |shard, group_id| shard.begin_altering(group_id, &topics))
            .await?;
        let results = self.initialize(initialization).await;
        let initialized: Vec<_> = results
            .iter()
            .filter(|(_, result)| result.is_ok())
            .map(|(id, _)| *id)
            .collect();
        // A partition that had no state before must be recorded as initialized. Otherwise the next member to
        // join would initialize it again, at another offset.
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
        for (topic_id, (_, partition_count)) in &deletion.topics {
            for partition in 0..*partition_count {
                operations.push(((*topic_id, partition), StateOperation::Delete));
            }
        }
        let errors = errors_by_topic(&self.execute(operations).await);
        let deleted: Vec<_> = deletion
            .topics
            .keys()
            .copied()
            .filter(|id| !errors.contains_key(id))
            .collect();
        self.step(move |shard, group_id| shard.end_deletion(group_id, &deleted))
            .await?;
        let mut results: Vec<TopicResult> = Vec::new();
        for (topic_id, (name, _)) in deletion.topics {
            let result = match errors.get(&topic_id) {
                Some(code) => Err(ApiError::from(*code)),
                None => Ok(()),
            };
            results.push((name, topic_id, result));
        }
        for (name, error) in deletion.refused {
            results.push((name, Uuid::nil(), Err(error)));
        }
        Ok(results)
    }

    /// Deletes all state, and then the group itself.
    async fn delete_group(self) -> Result<(), ApiError> {
        let topic_results = self.delete(None).await?;
        for (_, _, result) in topic_results {
            result?;
        }
        let results = self.service.delete_groups(vec![GroupId(self.group_id)]).await;
        results
            .iter()
            .try_for_each(|result| ApiError::check(result.error_code))
    }
}

/// For each topic with a partition that has failed, the error of the last such partition.
fn errors_by_topic(results: &Results) -> BTreeMap<Uuid, ErrorCode> {
    let mut errors = BTreeMap::new();
    for ((topic_id, _), result) in results {
        if let Err(error) = result {
            errors.insert(*topic_id, error.code);
        }
    }
    errors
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
                warn!(group = %change.group_id, %error, "the state of a share group could not be initialized; it is tried again");
                tokio::time::sleep(FAILURE_PAUSE).await;
            }
            drop(claim);
        });
    }

    /// Waits for the group's claim, and runs `change` in a task that holds it.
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
    pub async fn alter_share_group_offsets(
        self: &Arc<Self>,
        persister: &SharePersister,
        group_id: &StrBytes,
        topics: Vec<TopicStartOffsets>,
    ) -> Result<Results, ApiError> {
        let change = self.state_change(persister, group_id);
        self.with_claim(group_id, change.alter(topics)).await
    }

    pub async fn delete_share_group_offsets(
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
    pub async fn delete_groups_with_state(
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
            result.error_code = match deleted {
                Ok(()) => ErrorCode::None.code(),
                Err(error) => error.code.code(),
            };
        });
        join_all(deletions.collect()).await;
        results
    }

    pub async fn initialized_share_partitions(
        &self,
        group_id: &StrBytes,
    ) -> Result<TopicPartitions, ApiError> {
        let (partition, group_id) = (self.partition_for(group_id), group_id.clone());
        self.runtime
            .read(partition, move |shard, _| shard.initialized_partitions(&group_id))
            .await
    }
}
