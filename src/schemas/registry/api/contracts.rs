//! The metadata and the rules of a version, which are the two parts of its data contract. Pure.
//!
//! A part that a request leaves out comes from the latest version. The config's default lies under it, and
//! the config's override above it.

use std::collections::BTreeSet;

use serde_json::Value;

use super::Decider;
use crate::json::essence;

/// The metadata, and then the rules.
pub(super) type Contract = [Option<Value>; 2];

/// In this property, Confluent's registry repeats the number of the version.
const OWN_NUMBER: &str = "/properties/confluent:version";

impl Decider<'_> {
    /// The contract of the subject's next version.
    pub(super) fn next_contract(self, subject: &str, [metadata, rules]: Contract) -> Contract {
        let latest = self.live_versions(subject).pop();
        let metadata = metadata.or_else(|| {
            let mut inherited = latest?.schema.metadata()?.clone();
            if let Some(number) = inherited.pointer_mut(OWN_NUMBER) {
                *number = self.next_number(subject).ok()?.to_string().into();
            }
            Some(inherited)
        });
        let rules = rules.or_else(|| latest?.schema.rule_set().cloned());
        [("Metadata", metadata), ("RuleSet", rules)].map(|(part, own)| {
            let configured = |layer| self.config_field(subject, &format!("{layer}{part}")).cloned();
            let layers = [configured("default"), own, configured("override")];
            layers.into_iter().filter_map(unless_empty).reduce(merged)
        })
    }
}

pub(super) fn unless_empty(part: Option<Value>) -> Option<Value> {
    part.filter(|tree| essence(tree).is_some())
}

/// A property, the tags of a path, or a rule of `upper` replaces the one with the same name in `lower`.
fn merged(lower: Value, upper: Value) -> Value {
    let (mut all, upper) = match (lower, upper) {
        (Value::Object(lower), Value::Object(upper)) => (lower, upper),
        (_, upper) => return upper,
    };
    let name_of = |item: &Value| item.get("name").unwrap_or(item).to_string();
    for (key, member) in upper.into_iter().filter(|(_, member)| !member.is_null()) {
        match (all.entry(key).or_insert(Value::Null), member) {
            (Value::Object(known), Value::Object(more)) => known.extend(more),
            (Value::Array(known), Value::Array(more)) => {
                let replaced = BTreeSet::from_iter(more.iter().map(name_of));
                known.retain(|item| !replaced.contains(&name_of(item)));
                known.extend(more);
            }
            (known, member) => *known = member,
        }
    }
    all.into()
}

pub(super) fn is_metadata(value: &Value) -> bool {
    let is_map = |key: &str| value[key].is_null() || value[key].is_object();
    value.is_object() && is_map("properties") && is_map("tags")
}

/// Rules are merged by their names, so each needs one.
pub(super) fn is_rule_set(value: &Value) -> bool {
    value.as_object().is_some_and(|lists| {
        let mut rules = lists.values().filter_map(Value::as_array).flatten();
        rules.all(|rule| rule["name"].is_string())
    })
}
