//! OffsetCommit (key 8), versions 2-10: stores a group's positions.
//!
//! - Versions 2 to 4 can set a retention time.
//! - Version 6 adds the leader epoch, and 7 adds static members (KIP-345).
//! - Version 9 adds member epochs and GROUP_ID_NOT_FOUND, and 10 names topics by id (KIP-848).
//!
//! The connection's next commit may begin once this one is in the coordinator's queue, so that they share a
//! sync.

use super::committed_topics::{CommitResults, CommitTopic};
use crate::{ErrorResponse, Reply, RequestContext};
use kavka_protocol::ApiError;
use kavka_protocol::messages::{OffsetCommitRequest, OffsetCommitResponse};

pub async fn handle(
    context: &RequestContext,
    mut request: OffsetCommitRequest,
) -> Result<Reply<OffsetCommitResponse>, ApiError> {
    context.authorize_use_of_group(&request.group_id)?;
    let names_topics_by_id = context.api_version >= 10;
    let mut answer = CommitResults::new(names_topics_by_id);
    let topics = std::mem::take(&mut request.topics);
    // Partitions that are denied or do not exist get their errors in `answer`. The others are committed.
    request.topics = answer.take_valid(context, topics);
    if request.topics.is_empty() {
        return Ok(Reply::Value(
            OffsetCommitResponse::default().with_topics(answer.topics),
        ));
    }
    let (asked, coordinator) = (request.topics.clone(), &context.broker.group_coordinator);
    let knows_member_epochs = context.api_version >= 9;
    let queued = coordinator.commit_offsets(request, knows_member_epochs).await;
    Ok(Reply::TwoStage(Box::pin(async move {
        let committed = async { queued?.committed().await }.await;
        answer.finish(&asked, committed.map(|committed| committed.topics));
        OffsetCommitResponse::default().with_topics(answer.topics)
    })))
}

impl ErrorResponse<OffsetCommitRequest> for OffsetCommitResponse {
    fn error_response(_context: &RequestContext, request: &OffsetCommitRequest, error: &ApiError) -> Self {
        let topics = request.topics.iter().map(|topic| topic.failed(error.code));
        Self::default().with_topics(topics.collect())
    }
}
