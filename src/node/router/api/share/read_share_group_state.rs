//! ReadShareGroupState (key 84), version 0: a partition's leader reads the stored state of share partitions,
//! and fences the former leaders (KIP-932).

use super::state_operations::{self, Operations, Results, response_topics};
use crate::{ErrorResponse, Reply, RequestContext};
use kavka_coordinator::share::{StateAnswer, StateOperation};
use kavka_protocol::ApiError;
use kavka_protocol::messages::read_share_group_state_response::{PartitionResult, ReadStateResult};
use kavka_protocol::messages::{ReadShareGroupStateRequest, ReadShareGroupStateResponse};

pub async fn handle(
    context: &RequestContext,
    request: ReadShareGroupStateRequest,
) -> Result<Reply<ReadShareGroupStateResponse>, ApiError> {
    // `execute` also authorizes the request.
    let results = state_operations::execute(context, &request.group_id, operations(&request)).await?;
    Ok(Reply::Value(response(results)))
}

fn operations(request: &ReadShareGroupStateRequest) -> Operations {
    let topics = request.topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|asked| {
            let leader_epoch = asked.leader_epoch;
            (asked.partition, StateOperation::Read { leader_epoch })
        });
        (topic.topic_id, partitions.collect())
    });
    topics.collect()
}

fn response(results: Results) -> ReadShareGroupStateResponse {
    let topics = response_topics!(results, ReadStateResult, PartitionResult, with_answer);
    ReadShareGroupStateResponse::default().with_results(topics)
}

fn with_answer(partition: PartitionResult, answer: &StateAnswer) -> PartitionResult {
    partition
        .with_state_epoch(answer.state_epoch)
        .with_start_offset(answer.start_offset)
        .with_state_batches(answer.batches.iter().map(Into::into).collect())
}

impl ErrorResponse<ReadShareGroupStateRequest> for ReadShareGroupStateResponse {
    fn error_response(
        _context: &RequestContext,
        request: &ReadShareGroupStateRequest,
        error: &ApiError,
    ) -> Self {
        response(state_operations::refuse(operations(request), error))
    }
}
