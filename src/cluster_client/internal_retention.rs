//! Tells whether retention or a deletion takes records that the cluster itself still needs. Pure.

use crate::mirror_state::STATE_TOPIC;
use kavka_config::value::split_list;
use kavka_protocol::internal_topics::{
    GROUP_METADATA_TOPIC, REMOTE_LOG_METADATA_TOPIC, SHARE_GROUP_STATE_TOPIC, TRANSACTION_STATE_TOPIC,
};

const POLICY: &str = "cleanup.policy";
const TIME_LIMIT: &str = "retention.ms";
const SIZE_LIMIT: &str = "retention.bytes";
/// The configs that [`what_expires`] looks at.
pub const CONFIG_KEYS: &[&str] = &[POLICY, TIME_LIMIT, SIZE_LIMIT];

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
pub fn deletion_warning(topic: &str) -> Option<String> {
    if topic == REMOTE_LOG_METADATA_TOPIC {
        return Some(format!(
            "{topic} says which segments are in tiered storage. So other topics, the tiered ones, may lose \
             the records that only tiered storage has."
        ));
    }
    let effect = match topic {
        "_schemas" => "Records that use them can then not be decoded, and their ids may go to other schemas.",
        STATE_TOPIC => "The topics of a mirror then stay read-only, and cannot be promoted.",
        TRANSACTION_STATE_TOPIC => "Open transactions may then hang.",
        _ => "Groups may then skip records, or read them again.",
    };
    let contents = contents_of(topic)?;
    Some(format!(
        "{topic} holds {contents}, which are lost with its records. {effect}"
    ))
}

/// True if the topic holds state of the cluster, and not an application's records.
pub fn is_needed_by_cluster(topic: &str) -> bool {
    is_guarded(topic) || topic == REMOTE_LOG_METADATA_TOPIC
}

pub fn is_guarded(topic: &str) -> bool {
    contents_of(topic).is_some()
}

/// Names what the topic holds, if its `effective` configs let that expire. A config that is not known counts
/// as harmless.
pub fn what_expires(topic: &str, effective: &dyn Fn(&str) -> Option<String>) -> Option<&'static str> {
    let contents = contents_of(topic)?;
    let deletes = split_list(&effective(POLICY)?)
        .iter()
        .any(|policy| policy == "delete");
    // A negative value is no limit, and neither is the largest one.
    let is_limited = |key: &str| {
        let limit = effective(key).and_then(|text| text.trim().parse::<i64>().ok());
        limit.is_some_and(|limit| (0..i64::MAX).contains(&limit))
    };
    (deletes && (is_limited(TIME_LIMIT) || is_limited(SIZE_LIMIT))).then_some(contents)
}

#[cfg(test)]
mod internal_retention_test {
    use super::*;

    #[test]
    fn only_deletion_with_a_limit_lets_a_guarded_topic_expire() {
        for (values, expires) in [
            (["compact", "1000", "1000"], false),
            (["", "1000", "1000"], false),
            (["delete", "-1", "-1"], false),
            (["delete", "9223372036854775807", "-1"], false),
            (["delete", "0", "-1"], true),
            (["delete", "-1", "1000"], true),
            (["compact, delete", " 1000", "-1"], true),
        ] {
            let effective = |key: &str| {
                let index = CONFIG_KEYS.iter().position(|each| *each == key)?;
                Some(values[index].to_owned())
            };
            assert_eq!(
                what_expires(SHARE_GROUP_STATE_TOPIC, &effective).is_some(),
                expires,
                "{values:?}"
            );
            assert_eq!(what_expires("orders", &effective), None);
        }
        assert!(is_guarded("_schemas") && is_guarded("_kavka_mirrors") && !is_guarded("orders"));
    }
}
