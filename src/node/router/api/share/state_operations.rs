//! What the five requests to the share coordinator have in common. Each names one group, and has an operation
//! for each of some partitions.

use indexmap::IndexMap;
use uuid::Uuid;

use crate::RequestContext;
use kavka_coordinator::futures::join_all;
use kavka_coordinator::share::{SharePartitionKey, StateAnswer, StateOperation};
use kavka_protocol::{ApiError, StrBytes};
use kavka_security::acl::{AclOperation, CLUSTER_NAME, ResourceType};

/// The operations by topic id and partition.
pub(super) type Operations = Vec<(Uuid, Vec<(i32, StateOperation)>)>;

/// A partition that a request names twice has one result, as in Kafka: that of its last operation.
pub(super) type Results = IndexMap<Uuid, IndexMap<i32, Result<StateAnswer, ApiError>>>;

/// Turns [`Results`] into the topics of a response. Each of the five responses has its own types for a topic
/// and a partition. The function `$with_answer` fills in the further fields of a partition without an error.
macro_rules! response_topics {
    ($results:expr, $topic:ty, $partition:ty $(, $with_answer:ident)?) => {
        Vec::from_iter($results.into_iter().map(|(topic_id, partitions)| {
            let partitions = partitions.into_iter().map(|(index, result)| {
                let (error_code, message) = $crate::share::error_fields(&result);
                let partition = <$partition>::default()
                    .with_partition(index)
                    .with_error_code(error_code)
                    .with_error_message(message);
                $(if let Ok(answer) = result {
                    return $with_answer(partition, &answer);
                })?
                partition
            });
            <$topic>::default()
                .with_topic_id(topic_id)
                .with_partitions(partitions.collect())
        }))
    };
}
pub(super) use response_topics;

pub(super) fn authorize(context: &RequestContext) -> Result<(), ApiError> {
    context.authorize(AclOperation::ClusterAction, ResourceType::Cluster, CLUSTER_NAME)
}

/// Authorizes the request and runs its operations with `execute_each`. As in Kafka, the whole response is
/// empty if any topic has no partitions.
pub(super) async fn execute(
    context: &RequestContext,
    group_id: &StrBytes,
    operations: Operations,
) -> Result<Results, ApiError> {
    authorize(context)?;
    match operations.iter().any(|(_, partitions)| partitions.is_empty()) {
        true => Ok(Results::new()),
        false => Ok(execute_each(context, group_id, operations).await),
    }
}

/// Runs the operations side by side, for a request that is authorized already. As in Kafka, the response is
/// empty if the group id is. InitializeShareGroupState calls this directly, because in that request a topic
/// without partitions is only skipped.
pub(super) async fn execute_each(
    context: &RequestContext,
    group_id: &StrBytes,
    operations: Operations,
) -> Results {
    if group_id.is_empty() {
        return Results::new();
    }
    let mut executions = Vec::new();
    for (topic_id, partitions) in operations {
        for (partition, operation) in partitions {
            let key = SharePartitionKey {
                group_id: group_id.clone(),
                topic_id,
                partition,
            };
            let coordinator = &context.broker.share_coordinator;
            executions.push(async move {
                // This `join_all` runs only a limited number at a time. The large future is made only when it
                // starts, so the waiting ones take little memory.
                let result = Box::pin(coordinator.execute(key, operation)).await;
                (topic_id, partition, result)
            });
        }
    }
    let mut results = Results::new();
    for (topic_id, partition, result) in join_all(executions).await {
        results.entry(topic_id).or_default().insert(partition, result);
    }
    results
}

pub(super) fn refuse(operations: Operations, error: &ApiError) -> Results {
    let mut results = Results::new();
    for (topic_id, partitions) in operations {
        let refused = partitions
            .iter()
            .map(|(partition, _)| (*partition, Err(error.clone())));
        results.entry(topic_id).or_default().extend(refused);
    }
    results
}
