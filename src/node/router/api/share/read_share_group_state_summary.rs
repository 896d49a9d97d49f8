//! ReadShareGroupStateSummary (key 87), versions 0-1: a group coordinator reads the start offsets and epochs
//! of share partitions (KIP-932).
//!
//! Version 1 adds the number of finished records, from which the lag is counted (KIP-1226).

use super::state_operations::{self, Operations, Results, response_topics};
use crate::{ErrorResponse, Reply, RequestContext};
use kavka_coordinator::share::{StateAnswer, StateOperation};
use kavka_protocol::ApiError;
use kavka_protocol::messages::read_share_group_state_summary_response::{
    PartitionResult, ReadStateSummaryResult,
};
use kavka_protocol::messages::{ReadShareGroupStateSummaryRequest, ReadShareGroupStateSummaryResponse};

pub async fn handle(
    context: &RequestContext,
    request: ReadShareGroupStateSummaryRequest,
) -> Result<Reply<ReadShareGroupStateSummaryResponse>, ApiError> {
    let results = state_operations::execute(context, &request.group_id, operations(&request)).await?;
    Ok(Reply::Value(response(results)))
}

fn operations(request: &ReadShareGroupStateSummaryRequest) -> Operations {
    let topics = request.topics.iter().map(|topic| {
        let partitions = topic
            .partitions
            .iter()
            .map(|asked| (asked.partition, StateOperation::ReadSummary));
        (topic.topic_id, partitions.collect())
    });
    topics.collect()
}

fn response(results: Results) -> ReadShareGroupStateSummaryResponse {
    let topics = response_topics!(results, ReadStateSummaryResult, PartitionResult, with_answer);
    ReadShareGroupStateSummaryResponse::default().with_results(topics)
}

fn with_answer(partition: PartitionResult, answer: &StateAnswer) -> PartitionResult {
    partition
        .with_state_epoch(answer.state_epoch)
        .with_leader_epoch(answer.leader_epoch)
        .with_start_offset(answer.start_offset)
        .with_delivery_complete_count(answer.delivery_complete_count)
}

impl ErrorResponse<ReadShareGroupStateSummaryRequest> for ReadShareGroupStateSummaryResponse {
    fn error_response(
        _context: &RequestContext,
        request: &ReadShareGroupStateSummaryRequest,
        error: &ApiError,
    ) -> Self {
        response(state_operations::refuse(operations(request), error))
    }
}
