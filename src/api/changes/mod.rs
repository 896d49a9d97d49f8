//! Says for each request that is a change what the audit trail gets of it.
//!
//! Each value is named here on purpose. So a field that a request gains, and that may hold a secret, is not
//! recorded by accident. A request that only validates changes nothing, and adds no deed.

mod cluster;
mod configs;
mod groups;
mod security;
mod topics;

use std::collections::HashMap;

use crate::pipeline::auditing::DeedTarget;
use kavka_concepts::activity::changes::ResourceKind;

const DELETED: &str = "(deleted)";

fn on(kind: ResourceKind, name: &str) -> DeedTarget<'_> {
    DeedTarget(kind, name, None)
}

fn value(key: &str, value: impl ToString) -> (String, String) {
    (key.to_owned(), value.to_string())
}

fn joined(items: impl Iterator<Item = impl ToString>) -> String {
    Vec::from_iter(items.map(|item| item.to_string())).join(",")
}

/// The error codes of a response by their resources. If a request names one twice, a success counts.
fn codes_by<Key: Eq + std::hash::Hash>(results: impl Iterator<Item = (Key, i16)>) -> HashMap<Key, i16> {
    let mut codes = HashMap::new();
    for (key, code) in results {
        let kept = codes.entry(key).or_insert(code);
        if code == 0 {
            *kept = code;
        }
    }
    codes
}

/// `codes_by` for topics with partitions, whose types differ in each response.
macro_rules! partition_codes {
    ($topics:expr, $name:ident) => {
        super::codes_by($topics.iter().flat_map(|topic| {
            let partitions = topic.partitions.iter();
            partitions.map(|it| ((topic.$name.as_str(), it.partition_index), it.error_code))
        }))
    };
}
use partition_codes;
