//! The conditions under which a reassignment is to be made, or its throttle changed. Pure.
//!
//! A move is planned from a look at the cluster, and its request can be delayed. Without a condition it
//! would replace a move that a person has started meanwhile. Apache Kafka ignores the conditions.

use std::collections::BTreeMap;

use bytes::Bytes;

use kavka_protocol::private_tags::CONDITION_TAG;

type TaggedFields = BTreeMap<i32, Bytes>;

/// For a partition: it must have these replicas in this order, or be moving to them.
pub fn replicas_are(replicas: &[i32]) -> TaggedFields {
    let bytes = replicas.iter().flat_map(|id| id.to_be_bytes());
    [(CONDITION_TAG, bytes.collect())].into()
}

/// For a request: the journal of self-healing must have this revision.
pub fn revision_is(revision: u64) -> TaggedFields {
    [(CONDITION_TAG, revision.to_be_bytes().into_iter().collect())].into()
}

/// For a config that is to be changed: it must have this value, or none.
pub fn value_is(value: Option<&str>) -> TaggedFields {
    let bytes = value.map(|text| Bytes::from(format!("={text}")));
    [(CONDITION_TAG, bytes.unwrap_or_default())].into()
}

/// True if `asked` has no condition, or else the one that `present` gives.
pub fn holds(asked: &TaggedFields, present: impl FnOnce() -> TaggedFields) -> bool {
    let condition = asked.get(&CONDITION_TAG);
    condition.is_none() || condition == present().get(&CONDITION_TAG)
}
