//! Serves a Produce that carries copy appends (`concepts/copy_append.rs`). It can carry no other appends.
//!
//! A copy append can raise the log start and end transactions, so it also needs the rights for those.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::produce::writable_topic;
use super::produce_request::SentTopic;
use crate::{ErrorResponse, Reply, RequestContext};
use kavka_activity::clients::Access;
use kavka_concepts::TopicPartition;
use kavka_concepts::copy_append::{CopyAnswer, CopyAppend, MIRROR_STATE_TOPIC};
use kavka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kavka_protocol::messages::{ProduceRequest, ProduceResponse};
use kavka_protocol::private_tags::COPY_TAG;
use kavka_protocol::{ApiError, ErrorCode, StrBytes};
use kavka_replica::waiting::delayed_copy::CopyRefusal;
use kavka_security::acl::{AclOperation, ResourceType};

pub(super) fn is_copy(data: &PartitionProduceData) -> bool {
    data.unknown_tagged_fields.contains_key(&COPY_TAG)
}

pub(super) async fn handle(
    context: &RequestContext,
    request: ProduceRequest,
) -> Result<Reply<ProduceResponse>, ApiError> {
    match request.acks {
        -1 => context.authorize_cluster(AclOperation::Alter)?,
        0 => return Ok(Reply::CloseConnection),
        _ => return Err(ErrorCode::InvalidRequiredAcks.into()),
    }
    let (mut entries, mut seen) = (Vec::new(), HashSet::new());
    for topic in &request.topic_data {
        let name = authorized_name(context, topic);
        for data in &topic.partition_data {
            let append = copy_in(data)?;
            if let Ok(name) = &name {
                // Only compaction shortens this topic. Without its records, no mirror could go on.
                if append.log_start > 0 && **name == *MIRROR_STATE_TOPIC {
                    return Err(invalid("A copy append cannot delete the state of the mirrors."));
                }
                context.count_bytes(Access::Write, name, append.batches.len());
            }
            let partition = name.clone().map(|name| TopicPartition::new(name, data.index));
            if partition
                .as_ref()
                .is_ok_and(|partition| !seen.insert(partition.clone()))
            {
                return Err(invalid("A partition has two copy appends."));
            }
            entries.push(
                partition
                    .map(|partition| (partition, append))
                    .map_err(CopyRefusal::from),
            );
        }
    }
    let results = context.broker.replica_manager.append_copies(entries).await;
    let deadline = Instant::now() + Duration::from_millis(request.timeout_ms.max(0) as u64);
    // This lists the request's partitions in their order.
    let mut response = ProduceResponse::error_response(context, &request, &ErrorCode::None.into());
    Ok(Reply::TwoStage(Box::pin(async move {
        let mut results = results.into_iter();
        for topic in &mut response.responses {
            for (partition, written) in topic.partition_responses.iter_mut().zip(&mut results) {
                let replicated = async { written?.replicated(deadline).await }.await;
                let answer = replicated.unwrap_or_else(|CopyRefusal { error, log_end }| {
                    partition.error_code = error.code.code();
                    partition.error_message = error.message.map(StrBytes::from_string);
                    CopyAnswer {
                        log_end,
                        ..CopyAnswer::default()
                    }
                });
                partition.unknown_tagged_fields = answer.to_tags();
            }
        }
        response
    })))
}

fn authorized_name(context: &RequestContext, topic: &TopicProduceData) -> Result<Arc<str>, ApiError> {
    let sent = SentTopic {
        name: topic.name.0.clone(),
        topic_id: topic.topic_id,
        ..SentTopic::default()
    };
    let name = writable_topic(context, &context.broker.metadata.load(), &sent)?
        .name
        .clone();
    context.authorize(AclOperation::Delete, ResourceType::Topic, &name)?;
    Ok(name)
}

fn copy_in(data: &PartitionProduceData) -> Result<CopyAppend, ApiError> {
    let has_records = data.records.as_ref().is_some_and(|records| !records.is_empty());
    match CopyAppend::in_tags(&data.unknown_tagged_fields) {
        Ok(Some(append)) if !has_records => Ok(append),
        Ok(_) => Err(invalid("A request with copy appends can have no other records.")),
        Err(error) => Err(invalid(&error.to_string())),
    }
}

fn invalid(reason: &str) -> ApiError {
    ApiError::new(ErrorCode::InvalidRequest, reason)
}
