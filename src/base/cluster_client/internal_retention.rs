//! Tells whether a deletion takes records that the cluster itself still needs. Pure.

use crate::mirror_state::STATE_TOPIC;
use kavka_protocol::internal_topics::{
    GROUP_METADATA_TOPIC, REMOTE_LOG_METADATA_TOPIC, SHARE_GROUP_STATE_TOPIC, TRANSACTION_STATE_TOPIC,
};

/// Each topic whose old records are still needed, with what it holds.
pub const GUARDED: [(&str, &str); 5] = [
    ("_schemas", "the schemas of the registry"),
    (STATE_TOPIC, "the states of mirrors, backups and restores"),
    (GROUP_METADATA_TOPIC, "the committed offsets of groups"),
    (TRANSACTION_STATE_TOPIC, "the states of transactions"),
    (
        SHARE_GROUP_STATE_TOPIC,
        "the offsets and acknowledgements of share groups",
    ),
];

/// Names what a topic holds, if the cluster itself needs its records.
pub fn contents_of(topic: &str) -> Option<&'static str> {
    let (_, contents) = GUARDED.into_iter().find(|(name, _)| *name == topic)?;
    Some(contents)
}

/// What to tell a user who is about to delete this topic or its records, if the cluster itself needs them.
pub fn deletion_warning(topic: &str, registry_topics: &[String]) -> Option<String> {
    if topic == REMOTE_LOG_METADATA_TOPIC {
        return Some(format!(
            "{topic} says which segments are in tiered storage. So other topics, the tiered ones, may lose \
             the records that only tiered storage has."
        ));
    }
    let is_of_registry = registry_topics.iter().any(|name| name == topic);
    let usual_name = if is_of_registry { "_schemas" } else { topic };
    let effect = match usual_name {
        "_schemas" => "Records that use them can then not be decoded, and their ids may go to other schemas.",
        STATE_TOPIC => "The topics of a mirror then stay read-only, and cannot be promoted.",
        TRANSACTION_STATE_TOPIC => "Open transactions may then hang.",
        _ => "Groups may then skip records, or read them again.",
    };
    let contents = contents_of(usual_name)?;
    Some(format!(
        "{topic} holds {contents}, which are lost with its records. {effect}"
    ))
}

/// True if the topic holds state of the cluster, and not an application's records. A registry's topic of
/// another name is known only to `Cluster::registry_topics`.
pub fn is_needed_by_cluster(topic: &str) -> bool {
    is_guarded(topic) || topic == REMOTE_LOG_METADATA_TOPIC
}

pub fn is_guarded(topic: &str) -> bool {
    contents_of(topic).is_some()
}
