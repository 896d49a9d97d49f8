//! Tells the first controller whether this one has ever been part of a quorum (`raft/founding.rs`).
//!
//! No request of Kafka reveals the directory id of a controller that has no leader. So the question and the
//! answer are a tagged field of ApiVersions. A blank controller answers with its node id (4 bytes), its
//! directory id (16) and its cluster id. Every other node leaves the field out, as Apache Kafka does.

use bytes::Bytes;
use uuid::Uuid;

use crate::api::{ListenerScope, RequestContext};
use crate::protocol::messages::{ApiVersionsRequest, ApiVersionsResponse};
use crate::protocol::private_tags::FOUNDING_TAG;
use crate::raft::ReplicaKey;
use crate::raft::founding::QuorumPast;

pub(crate) fn add_question(mut request: ApiVersionsRequest) -> ApiVersionsRequest {
    request.unknown_tagged_fields.insert(FOUNDING_TAG, Bytes::new());
    request
}

/// Returns the key and the cluster id of the controller, if it is blank.
pub(crate) fn blank_controller_in(response: &ApiVersionsResponse) -> Option<(ReplicaKey, String)> {
    let (id, rest) = response
        .unknown_tagged_fields
        .get(&FOUNDING_TAG)?
        .split_first_chunk()?;
    let (directory_id, cluster_id) = rest.split_first_chunk()?;
    let key = ReplicaKey::new(i32::from_be_bytes(*id), Uuid::from_bytes(*directory_id));
    Some((key, String::from_utf8_lossy(cluster_id).into_owned()))
}

pub(in crate::api) fn answer(
    context: &RequestContext,
    request: &ApiVersionsRequest,
    response: &mut ApiVersionsResponse,
) {
    if request.unknown_tagged_fields.contains_key(&FOUNDING_TAG)
        && context.scope() == ListenerScope::Controller
        && let QuorumPast::Blank(key) = context.broker.raft.past()
        && let Some(directory_id) = key.directory_id
    {
        let parts: [&[u8]; 3] = [
            &key.id.to_be_bytes(),
            directory_id.as_bytes(),
            context.broker.cluster_id.as_bytes(),
        ];
        response
            .unknown_tagged_fields
            .insert(FOUNDING_TAG, parts.concat().into());
    }
}
