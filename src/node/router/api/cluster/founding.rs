//! Lets one controller ask another whether it has ever been part of a quorum. The cluster's first controller
//! asks this when it starts with an empty disk: it founds a new quorum only if no other controller has been
//! part of one (`raft/founding.rs`).
//!
//! No request of Kafka reveals the directory id of a controller that has no leader. So the question and the
//! answer are a tagged field of ApiVersions. The answer has the node id (4 bytes), the directory id (16) and
//! the cluster id. The directory id is zero unless the controller is blank: it has no record, knows no
//! voters and has heard of no election.

use bytes::Bytes;
use uuid::Uuid;

use crate::{ListenerScope, RequestContext};
use kavka_protocol::messages::{ApiVersionsRequest, ApiVersionsResponse};
use kavka_protocol::private_tags::FOUNDING_TAG;
use kavka_raft::ReplicaKey;
use kavka_raft::founding::QuorumPast;

pub fn add_question(mut request: ApiVersionsRequest) -> ApiVersionsRequest {
    request.unknown_tagged_fields.insert(FOUNDING_TAG, Bytes::new());
    request
}

/// Returns the controller's past and its cluster id. Apache Kafka does not answer.
pub fn answer_in(response: &ApiVersionsResponse) -> Option<(QuorumPast, String)> {
    let (id, rest) = response
        .unknown_tagged_fields
        .get(&FOUNDING_TAG)?
        .split_first_chunk()?;
    let (directory_id, cluster_id) = rest.split_first_chunk()?;
    let key = ReplicaKey::new(i32::from_be_bytes(*id), Uuid::from_bytes(*directory_id));
    // `ReplicaKey::new` turns a directory id of zero into `None`.
    let past = match key.directory_id {
        Some(_) => QuorumPast::Blank(key),
        None => QuorumPast::Member,
    };
    Some((past, String::from_utf8_lossy(cluster_id).into_owned()))
}

pub(crate) fn answer(
    context: &RequestContext,
    request: &ApiVersionsRequest,
    response: &mut ApiVersionsResponse,
) {
    if !request.unknown_tagged_fields.contains_key(&FOUNDING_TAG)
        || context.scope() != ListenerScope::Controller
    {
        return;
    }
    let broker = &context.broker;
    let directory_id = match broker.raft.past() {
        QuorumPast::Blank(key) => key.directory_id_or_nil(),
        QuorumPast::Member => Uuid::nil(),
    };
    let parts: [&[u8]; 3] = [
        &broker.node_id.to_be_bytes(),
        directory_id.as_bytes(),
        broker.cluster_id.as_bytes(),
    ];
    response
        .unknown_tagged_fields
        .insert(FOUNDING_TAG, parts.concat().into());
}
