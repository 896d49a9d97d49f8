//! DeleteShareGroupState (key 86), version 0: a group coordinator deletes the stored state of share
//! partitions (KIP-932).

use super::state_operations::{self, Operations, Results, response_topics};
use crate::{ErrorResponse, Reply, RequestContext};
use kavka_coordinator::share::StateOperation;
use kavka_protocol::ApiError;
use kavka_protocol::messages::delete_share_group_state_response::{DeleteStateResult, PartitionResult};
use kavka_protocol::messages::{DeleteShareGroupStateRequest, DeleteShareGroupStateResponse};

pub async fn handle(
    context: &RequestContext,
    request: DeleteShareGroupStateRequest,
) -> Result<Reply<DeleteShareGroupStateResponse>, ApiError> {
    let results = state_operations::execute(context, &request.group_id, operations(&request)).await?;
    Ok(Reply::Value(response(results)))
}

fn operations(request: &DeleteShareGroupStateRequest) -> Operations {
    let topics = request.topics.iter().map(|topic| {
        let partitions = topic
            .partitions
            .iter()
            .map(|asked| (asked.partition, StateOperation::Delete));
        (topic.topic_id, partitions.collect())
    });
    topics.collect()
}

fn response(results: Results) -> DeleteShareGroupStateResponse {
    let topics = response_topics!(results, DeleteStateResult, PartitionResult);
    DeleteShareGroupStateResponse::default().with_results(topics)
}

impl ErrorResponse<DeleteShareGroupStateRequest> for DeleteShareGroupStateResponse {
    fn error_response(
        _context: &RequestContext,
        request: &DeleteShareGroupStateRequest,
        error: &ApiError,
    ) -> Self {
        response(state_operations::refuse(operations(request), error))
    }
}
