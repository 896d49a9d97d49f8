//! Takes a schema out of `{"schema": "..."}`, as it is written for curl or saved from a registry. Pure.
//!
//! Such an envelope is itself a valid JSON Schema, which allows anything. So no registry would refuse it.

use std::collections::BTreeMap;

use serde::de::DeserializeOwned;
use serde_json::value::RawValue;

use super::client::{RegistryCallError, RegistryCallResult, SchemaReference, SchemaText};
use super::json;
use kavka_schema_formats::SchemaType;

/// An object with one of these keys is a schema itself.
const KEYWORDS: [&str; 11] = [
    "$schema",
    "$ref",
    "$defs",
    "definitions",
    "properties",
    "items",
    "enum",
    "const",
    "allOf",
    "anyOf",
    "oneOf",
];

type Members = BTreeMap<String, Box<RawValue>>;

fn member<T: DeserializeOwned>(members: &Members, key: &str) -> RegistryCallResult<Option<T>> {
    let text = members.get(key).map_or("null", |raw| raw.get());
    json::parse(text.as_bytes()).map_err(|_| invalid(key))
}

fn invalid(key: &str) -> RegistryCallError {
    RegistryCallError::Unusable(format!(
        "The schema is in an envelope whose \"{key}\" is not valid."
    ))
}

impl SchemaText {
    /// Returns `None` if `text` is no envelope. `kind` holds unless the envelope names a type, and any
    /// `references` replace its own.
    pub fn from_envelope(
        kind: SchemaType,
        text: &str,
        references: &[SchemaReference],
    ) -> RegistryCallResult<Option<Self>> {
        let members: Members = json::parse(text.as_bytes()).unwrap_or_default();
        // `kavka schemas show --output json` has the type under this key, but in capitals.
        let shown = member::<String>(&members, "type").ok().flatten();
        let shown = shown.as_deref().and_then(SchemaType::from_name);
        let is_schema = (members.contains_key("type") && shown.is_none())
            || KEYWORDS.iter().any(|key| members.contains_key(*key));
        let Some(inner) = members.get("schema").filter(|_| !is_schema) else {
            return Ok(None);
        };
        let kind = match member::<String>(&members, "schemaType")?.filter(|name| !name.is_empty()) {
            Some(name) => SchemaType::from_name(&name).ok_or_else(|| invalid("schemaType"))?,
            None => shown.unwrap_or(kind),
        };
        let references = match references {
            [] => member(&members, "references")?.unwrap_or_default(),
            given => given.to_vec(),
        };
        // People also write the schema itself in place of a string.
        let text: String = serde_json::from_str(inner.get()).unwrap_or_else(|_| inner.get().to_owned());
        let mut schema = Self::new(kind, &text, references);
        schema.metadata = member(&members, "metadata")?.unwrap_or_default();
        schema.rules = member(&members, "ruleSet")?.unwrap_or_default();
        Ok(Some(schema))
    }
}
