//! InitializeShareGroupState (key 83), version 0: a group coordinator creates or replaces the stored state of
//! share partitions (KIP-932).

use super::state_operations::{self, Operations, Results, response_topics};
use crate::{ErrorResponse, Reply, RequestContext};
use kavka_coordinator::share::StateOperation;
use kavka_protocol::ApiError;
use kavka_protocol::messages::initialize_share_group_state_response::{
    InitializeStateResult, PartitionResult,
};
use kavka_protocol::messages::{InitializeShareGroupStateRequest, InitializeShareGroupStateResponse};

pub async fn handle(
    context: &RequestContext,
    request: InitializeShareGroupStateRequest,
) -> Result<Reply<InitializeShareGroupStateResponse>, ApiError> {
    state_operations::authorize(context)?;
    // A topic without partitions is only skipped here. In the other requests for share group state, it makes
    // the whole response empty.
    let results = state_operations::execute_each(context, &request.group_id, operations(&request)).await;
    Ok(Reply::Value(response(results)))
}

fn operations(request: &InitializeShareGroupStateRequest) -> Operations {
    let topics = request.topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|asked| {
            let operation = StateOperation::Initialize {
                state_epoch: asked.state_epoch,
                start_offset: asked.start_offset,
            };
            (asked.partition, operation)
        });
        (topic.topic_id, partitions.collect())
    });
    topics.collect()
}

fn response(results: Results) -> InitializeShareGroupStateResponse {
    let topics = response_topics!(results, InitializeStateResult, PartitionResult);
    InitializeShareGroupStateResponse::default().with_results(topics)
}

impl ErrorResponse<InitializeShareGroupStateRequest> for InitializeShareGroupStateResponse {
    fn error_response(
        _context: &RequestContext,
        request: &InitializeShareGroupStateRequest,
        error: &ApiError,
    ) -> Self {
        response(state_operations::refuse(operations(request), error))
    }
}
