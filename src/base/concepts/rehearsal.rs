//! The question of `kavka restart-check` for a node's rehearsal, and its answer, as they travel in a tagged
//! field of DescribeCluster. Pure.

use std::collections::BTreeMap;

use bytes::Bytes;

use kavka_protocol::private_tags::REHEARSAL_TAG;

type TaggedFields = BTreeMap<i32, Bytes>;

pub fn question(node_id: i32) -> TaggedFields {
    [(REHEARSAL_TAG, Bytes::copy_from_slice(&node_id.to_be_bytes()))].into()
}

pub fn node_asked_in(request: &TaggedFields) -> Option<i32> {
    Some(i32::from_be_bytes(*request.get(&REHEARSAL_TAG)?.first_chunk()?))
}

/// Each obstacle is a sentence.
pub fn answer(obstacles: &[String]) -> TaggedFields {
    [(
        REHEARSAL_TAG,
        serde_json::Value::from(obstacles).to_string().into(),
    )]
    .into()
}

/// Returns `None` if the node has not rehearsed.
pub fn obstacles_in(response: &TaggedFields) -> Option<Vec<String>> {
    serde_json::from_slice(response.get(&REHEARSAL_TAG)?).ok()
}
