//! The keys and values of `_schemas`, which are JSON, as Confluent's registry and Karapace write them. Pure.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;

use serde::de::{Deserializer, Error, MapAccess, Visitor};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use serde_json::{Value, json};

/// The key of a [`Marker`]. Other registries parse this key as a NOOP, and skip the record. The NOOP that
/// they write has no value, so compaction would take it for the marker's tombstone if the keys had the same
/// bytes. The space after the comma makes the bytes differ.
pub(super) const MARKER_KEY: &[u8] = br#"{"keytype":"NOOP", "magic":0}"#;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct StoreRecord {
    pub(super) key: Vec<u8>,
    /// `None` makes it a tombstone.
    pub(super) value: Option<Vec<u8>>,
}

/// `Config`, `Mode` and `ClearSubject` name a scope. That of the default context is empty, and null in JSON.
/// The other keys name a subject, and `Schema` also a version.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum RecordKey {
    Schema(String, i32),
    Config(String),
    Mode(String),
    DeleteSubject(String),
    ClearSubject(String),
    Noop,
}

impl RecordKey {
    /// Returns `None` for a key of an unknown type.
    pub(super) fn parse(bytes: &[u8]) -> Option<Self> {
        #[derive(Deserialize)]
        struct Fields<'a> {
            keytype: &'a str,
            subject: Option<String>,
            version: Option<i32>,
        }
        let Fields {
            keytype,
            subject,
            version,
        } = serde_json::from_slice(bytes).ok()?;
        Some(match keytype {
            "SCHEMA" => Self::Schema(subject?, version?),
            "CONFIG" => Self::Config(subject.unwrap_or_default()),
            "MODE" => Self::Mode(subject.unwrap_or_default()),
            "DELETE_SUBJECT" => Self::DeleteSubject(subject?),
            "CLEAR_SUBJECT" => Self::ClearSubject(subject.unwrap_or_default()),
            "NOOP" => Self::Noop,
            _ => return None,
        })
    }

    /// The usual spelling. Compaction compares bytes, so the order of the fields matters.
    pub(super) fn to_bytes(&self) -> Vec<u8> {
        let of_scope = |keytype: &str, scope: &str| {
            let subject = json!(Some(scope).filter(|scope| !scope.is_empty()));
            format!(r#"{{"keytype":"{keytype}","subject":{subject},"magic":0}}"#)
        };
        let text = match self {
            Self::Schema(subject, version) => {
                let subject = json!(subject);
                format!(r#"{{"keytype":"SCHEMA","subject":{subject},"version":{version},"magic":1}}"#)
            }
            Self::Config(scope) => of_scope("CONFIG", scope),
            Self::Mode(scope) => of_scope("MODE", scope),
            Self::DeleteSubject(subject) => of_scope("DELETE_SUBJECT", subject),
            Self::ClearSubject(scope) => of_scope("CLEAR_SUBJECT", scope),
            Self::Noop => r#"{"keytype":"NOOP","magic":0}"#.to_owned(),
        };
        text.into_bytes()
    }
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Reference {
    pub(super) name: String,
    pub(super) subject: String,
    pub(super) version: i32,
}

/// The value of a SCHEMA record, apart from what its key says.
#[derive(Debug, Default)]
pub(super) struct SchemaValue {
    pub(super) id: i32,
    pub(super) schema_type: Option<String>,
    pub(super) references: Vec<Reference>,
    pub(super) metadata: Option<Value>,
    pub(super) rule_set: Option<Value>,
    pub(super) guid: Option<String>,
    pub(super) text: String,
    pub(super) is_deleted: bool,
    /// The fields that kavka does not know, as JSON with a comma before each, as in `,"a":1,"b":2`.
    pub(super) other_fields: String,
}

impl SchemaValue {
    pub(super) fn to_bytes(&self, subject: &str, version: i32) -> Vec<u8> {
        let mut text = format!(
            r#"{{"subject":{},"version":{version},"id":{}"#,
            json!(subject),
            self.id
        );
        let references = Some(&self.references).filter(|all| !all.is_empty());
        for (name, value) in [
            ("guid", json!(self.guid)),
            ("schemaType", json!(self.schema_type)),
            ("references", json!(references)),
            ("metadata", json!(self.metadata)),
            ("ruleSet", json!(self.rule_set)),
            ("schema", json!(self.text)),
            ("deleted", json!(self.is_deleted)),
        ] {
            if !value.is_null() {
                text += &format!(r#","{name}":{value}"#);
            }
        }
        (text + &self.other_fields + "}").into_bytes()
    }
}

/// A derived implementation that keeps unknown fields would make the start of the registry twice as slow.
impl<'de> Deserialize<'de> for SchemaValue {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Self::default())
    }
}

/// The value is its own visitor: it begins empty, and is filled in field by field.
impl<'de> Visitor<'de> for SchemaValue {
    type Value = Self;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("the record of a schema")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut fields: A) -> Result<Self, A::Error> {
        #[derive(Deserialize)]
        struct Name<'a>(#[serde(borrow)] Cow<'a, str>);
        let (mut id, mut text) = (None, None);
        while let Some(Name(name)) = fields.next_key()? {
            match &*name {
                "id" => id = fields.next_value()?,
                "schema" => text = fields.next_value()?,
                "schemaType" => self.schema_type = fields.next_value()?,
                "references" => self.references = fields.next_value::<Option<_>>()?.unwrap_or_default(),
                "metadata" => self.metadata = fields.next_value()?,
                "ruleSet" => self.rule_set = fields.next_value()?,
                "guid" => self.guid = fields.next_value()?,
                "deleted" => self.is_deleted = fields.next_value::<Option<_>>()?.unwrap_or_default(),
                "subject" | "version" => _ = fields.next_value::<&RawValue>()?,
                _ => self.other_fields += &format!(",{}:{}", json!(name), fields.next_value::<&RawValue>()?),
            }
        }
        self.id = id.ok_or_else(|| A::Error::missing_field("id"))?;
        self.text = text.ok_or_else(|| A::Error::missing_field("schema"))?;
        Ok(self)
    }
}

/// The last record of each batch that kavka writes. Compaction keeps the newest one.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Marker {
    /// The producer sequence with which the marker's batch begins. All instances of kavka's registry write as
    /// one idempotent producer, so the broker stores only one batch for each sequence.
    pub(super) sequence: i32,
    /// By this random number a writer recognizes whether the stored batch is its own.
    pub(super) nonce: u64,
    /// The highest id of each context in which a schema was deleted for good, so that no id is given again.
    pub(super) highest_ids: BTreeMap<String, i32>,
}
