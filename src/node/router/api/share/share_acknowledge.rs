//! ShareAcknowledge (key 79), versions 1-2: a member of a share group accepts, releases or rejects records.
//!
//! Version 2 can renew locks (KIP-1222), and tells how long a lock lasts.

use std::collections::BTreeMap;

use super::acknowledgements::{Acknowledged, PendingAcknowledgements, check_member, current_leader};
use crate::records::current_leader::CurrentLeaders;
use crate::{ErrorResponse, Reply, RequestContext};
use kavka_protocol::messages::share_acknowledge_response::{
    NodeEndpoint, PartitionData, ShareAcknowledgeTopicResponse,
};
use kavka_protocol::messages::{BrokerId, ShareAcknowledgeRequest, ShareAcknowledgeResponse};
use kavka_protocol::{ApiError, ErrorCode};
use kavka_replica::PartitionKey;
use kavka_share::{Acknowledgement, FINAL_EPOCH, GroupSettings, INITIAL_EPOCH};

pub(crate) async fn handle(
    context: &RequestContext,
    request: ShareAcknowledgeRequest,
) -> Result<Reply<ShareAcknowledgeResponse>, ApiError> {
    let member = check_member(context, &request.group_id, &request.member_id)?;
    if request.share_session_epoch == INITIAL_EPOCH {
        return Err(ErrorCode::InvalidShareSessionEpoch.into());
    }
    let service = &context.broker.share_partitions;
    let session = service.resume_session(&member, request.share_session_epoch)?;
    let (group_id, _) = &member;
    let settings = service.settings_of(group_id);
    let mut requested = BTreeMap::new();
    for topic in request.topics {
        for partition in topic.partitions {
            let batches = partition
                .acknowledgement_batches
                .into_iter()
                .map(|batch| Acknowledgement {
                    first_offset: batch.first_offset,
                    last_offset: batch.last_offset,
                    types: batch.acknowledge_types,
                });
            requested.insert((topic.topic_id, partition.partition_index), batches.collect());
        }
    }
    // The acknowledgements are applied before a last request closes the session. Their outcomes come later,
    // because they may have to wait for a write.
    let pending =
        PendingAcknowledgements::apply(context, &session, &settings, requested, request.is_renew_ack);
    if request.share_session_epoch == FINAL_EPOCH {
        service.close_session(&session);
    }
    let outcomes = pending.outcomes(context).await;
    Ok(response(context, &settings, outcomes).into())
}

fn response(
    context: &RequestContext,
    settings: &GroupSettings,
    outcomes: BTreeMap<PartitionKey, Acknowledged>,
) -> ShareAcknowledgeResponse {
    let mut response = ShareAcknowledgeResponse::default();
    if context.api_version >= 2 {
        response.acquisition_lock_timeout_ms = settings.rules.lock_duration_ms;
    }
    let mut leaders = CurrentLeaders::new(context);
    for (key @ (topic_id, index), outcome) in outcomes {
        let mut partition = PartitionData::default()
            .with_partition_index(index)
            .with_error_code(outcome.code.code())
            .with_error_message(outcome.message);
        let leader = &mut partition.current_leader;
        (leader.leader_id, leader.leader_epoch) = current_leader(context, &mut leaders, key, outcome.code);
        // The outcomes are sorted, so those of one topic follow each other.
        match response.responses.last_mut() {
            Some(topic) if topic.topic_id == topic_id => topic.partitions.push(partition),
            _ => {
                let topic = ShareAcknowledgeTopicResponse::default().with_topic_id(topic_id);
                response.responses.push(topic.with_partitions(vec![partition]));
            }
        }
    }
    for endpoint in leaders.into_endpoints() {
        let node = NodeEndpoint::default().with_node_id(BrokerId(endpoint.node_id));
        let node = node.with_host(endpoint.host).with_port(endpoint.port);
        response.node_endpoints.push(node.with_rack(endpoint.rack));
    }
    response
}

impl ErrorResponse<ShareAcknowledgeRequest> for ShareAcknowledgeResponse {
    fn error_response(_: &RequestContext, _: &ShareAcknowledgeRequest, error: &ApiError) -> Self {
        Self::default().with_error_code(error.code.code())
    }
}
