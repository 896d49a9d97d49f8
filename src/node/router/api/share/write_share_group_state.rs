//! WriteShareGroupState (key 85), versions 0-1: a partition's leader stores what has happened to records
//! (KIP-932).
//!
//! Version 1 adds the number of finished records, from which the lag is counted (KIP-1226).

use super::state_operations::{self, Operations, Results, response_topics};
use crate::{ErrorResponse, Reply, RequestContext};
use kavka_coordinator::share::{StateOperation, StateUpdate};
use kavka_protocol::ApiError;
use kavka_protocol::messages::write_share_group_state_response::{PartitionResult, WriteStateResult};
use kavka_protocol::messages::{WriteShareGroupStateRequest, WriteShareGroupStateResponse};

pub async fn handle(
    context: &RequestContext,
    request: WriteShareGroupStateRequest,
) -> Result<Reply<WriteShareGroupStateResponse>, ApiError> {
    let results = state_operations::execute(context, &request.group_id, operations(&request)).await?;
    Ok(Reply::Value(response(results)))
}

fn operations(request: &WriteShareGroupStateRequest) -> Operations {
    let topics = request.topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|asked| {
            let update = StateUpdate {
                state_epoch: asked.state_epoch,
                leader_epoch: asked.leader_epoch,
                start_offset: asked.start_offset,
                delivery_complete_count: asked.delivery_complete_count,
                batches: asked.state_batches.iter().map(Into::into).collect(),
            };
            (asked.partition, StateOperation::Write(update))
        });
        (topic.topic_id, partitions.collect())
    });
    topics.collect()
}

fn response(results: Results) -> WriteShareGroupStateResponse {
    let topics = response_topics!(results, WriteStateResult, PartitionResult);
    WriteShareGroupStateResponse::default().with_results(topics)
}

impl ErrorResponse<WriteShareGroupStateRequest> for WriteShareGroupStateResponse {
    fn error_response(
        _context: &RequestContext,
        request: &WriteShareGroupStateRequest,
        error: &ApiError,
    ) -> Self {
        response(state_operations::refuse(operations(request), error))
    }
}
