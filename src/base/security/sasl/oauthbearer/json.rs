//! Reads the JSON of a token's header and claims. Pure.
//!
//! Java takes some values that Rust cannot hold, such as half a surrogate pair. Such a value must not spoil a
//! token if no rule reads it, and must not pass for another value if a rule does. So it becomes an empty
//! object, which no rule for a claim accepts.

use std::fmt;

use serde::de::{self, Deserialize, Deserializer, MapAccess, Visitor};
use serde_json::value::RawValue;
use serde_json::{Map, Value};

/// Each level of nesting scans its text once more, so this bounds the work for a sender who is not logged in.
const DEPTH_MAX: usize = 32;

/// What becomes of a name that an object has twice, at any depth.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum RepeatedNames {
    /// Like jose4j, with which Kafka checks signed tokens.
    Refuse,
    /// Like Jackson, with which Kafka reads all other tokens.
    TakeLast,
}

/// Returns `None` unless the text is a JSON object within `DEPTH_MAX` whose names `repeats` allows.
pub(super) fn parse_object(text: &str, repeats: RepeatedNames) -> Option<Value> {
    // A lone string or number that cannot be decoded also gives an object, so the text is checked too.
    decode(serde_json::from_str(text).ok()?, repeats, DEPTH_MAX)
        .filter(|value| value.is_object() && text.trim_start().starts_with('{'))
}

fn decode(raw: &RawValue, repeats: RepeatedNames, levels: usize) -> Option<Value> {
    let text = raw.get();
    let inner = |raw: &RawValue| decode(raw, repeats, levels.checked_sub(1)?);
    if text.starts_with('[') {
        let items: Vec<&RawValue> = serde_json::from_str(text).ok()?;
        let items: Option<Vec<Value>> = items.into_iter().map(inner).collect();
        return items.map(Value::Array);
    }
    if !text.starts_with('{') {
        return Some(serde_json::from_str(text).unwrap_or_else(|_| Value::Object(Map::new())));
    }
    let Members(members) = serde_json::from_str(text).ok()?;
    let mut names = std::collections::BTreeSet::new();
    let mut object = Map::new();
    for (MemberName(name), raw) in &members {
        if !names.insert(name) && repeats == RepeatedNames::Refuse {
            return None;
        }
        let value = inner(raw)?;
        // A member whose name is not UTF-8 is left out, because no rule can ask for it.
        if let Ok(name) = str::from_utf8(name) {
            object.insert(name.to_owned(), value);
        }
    }
    Some(Value::Object(object))
}

/// The members of an object in their order, with their values still undecoded.
struct Members<'a>(Vec<(MemberName, &'a RawValue)>);

/// The escapes are decoded, but the result need not be UTF-8.
struct MemberName(Vec<u8>);

impl<'de> Deserialize<'de> for Members<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Self(Vec::new()))
    }
}

impl<'de> Visitor<'de> for Members<'de> {
    type Value = Self;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<Self, A::Error> {
        while let Some(member) = map.next_entry()? {
            self.0.push(member);
        }
        Ok(self)
    }
}

impl<'de> Deserialize<'de> for MemberName {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_bytes(Self(Vec::new()))
    }
}

impl Visitor<'_> for MemberName {
    type Value = Self;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a name")
    }

    fn visit_bytes<E: de::Error>(self, bytes: &[u8]) -> Result<Self, E> {
        Ok(Self(bytes.to_vec()))
    }
}

#[cfg(test)]
#[path = "json_test.rs"]
mod json_test;
