//! Fetches the schema that a record names, with all to which it refers.

use std::collections::BTreeSet;
use std::fmt;
use std::hash::{DefaultHasher, Hash, Hasher};

use serde_json::Value;
use uuid::Uuid;

use super::client::{RegistryCallError, RegistryCallResult, RegistryClient, SchemaText, in_path};
use super::subject;
use kavka_schema_formats::{Dependency, Schema, SchemaAge, SchemaType};

const REFERENCES_MAX: usize = 200;
const TEXT_BYTES_MAX: usize = 8 << 20;

/// Each context counts its own numbers. A GUID means the same schema in all.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum SchemaId {
    Number(u32),
    Guid(Uuid),
}

impl SchemaId {
    pub fn parse(text: &str) -> Option<Self> {
        let guid = || Uuid::try_parse(text).ok().map(Self::Guid);
        text.parse().ok().map(Self::Number).or_else(guid)
    }
}

impl fmt::Display for SchemaId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Number(id) => id.fmt(formatter),
            Self::Guid(guid) => guid.fmt(formatter),
        }
    }
}

/// The schema with which a user wants to encode.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SchemaChoice {
    pub id: SchemaId,
    /// The subject from which the id was taken, if that is known.
    pub subject: Option<String>,
    /// The name of a Protobuf message. Without it, the schema's first is meant.
    pub message: Option<String>,
}

pub struct FoundSchema {
    pub schema: Schema,
    /// The length of its text, together with those that it refers to.
    pub bytes: usize,
    /// A hash of those texts and of `write_rule`, which tells apart the schemas that have one id.
    pub fingerprint: u64,
    /// The name and the type of the first rule that a serializer would run.
    pub write_rule: Option<String>,
}

/// The third kind, `migrationRules`, runs only in deserializers.
fn write_rule_of(rules: &Value) -> Option<String> {
    let kinds = ["domainRules", "encodingRules"].into_iter();
    let mut all = kinds.filter_map(|kind| rules[kind].as_array()).flatten();
    let rule = all.find(|rule| rule["disabled"] != true && rule["mode"] != "READ")?;
    Some(format!("{} of the type {}", rule["name"], rule["type"]))
}

/// The schemas that one refers to, directly or not.
#[derive(Default)]
struct Referenced {
    /// The name and the text of each, after those that it needs.
    texts: Vec<(String, String)>,
    seen: BTreeSet<String>,
    bytes: usize,
}

impl RegistryClient {
    /// Reads what a user has typed to choose a schema: its id, or a subject for its latest version. The name
    /// of a Protobuf message may follow a `#`.
    pub async fn choose(&self, typed: &str) -> RegistryCallResult<SchemaChoice> {
        let (name, message) = match typed.trim().rsplit_once('#') {
            Some((name, message)) => (name, Some(message.to_owned()).filter(|name| !name.is_empty())),
            None => (typed.trim(), None),
        };
        let (id, subject) = match SchemaId::parse(name) {
            Some(id) => (id, None),
            None => {
                let latest = self.version(name, None).await?;
                (SchemaId::Number(latest.id), Some(latest.subject))
            }
        };
        Ok(SchemaChoice { id, subject, message })
    }

    /// Asks as Confluent's deserializers do: by `subject`, the registry finds the context of a number. The
    /// call blocks.
    pub fn look_up(&self, id: SchemaId, subject: &str) -> RegistryCallResult<FoundSchema> {
        let schema = self.fetch(id, subject)?;
        let mut referenced = Referenced::default();
        self.collect_references(&schema, &mut referenced)?;
        let unusable = |reason: &dyn fmt::Display| {
            RegistryCallError::Unusable(format!("The schema {id} cannot be used: {reason}."))
        };
        let kind =
            SchemaType::from_name(schema.type_name()).ok_or_else(|| unusable(&"its type is unknown"))?;
        let dependencies = Vec::from_iter(
            referenced
                .texts
                .iter()
                .map(|(name, text)| Dependency { name, text }),
        );
        let parsed = Schema::parse(kind, &schema.text, &dependencies, SchemaAge::Stored)
            .map_err(|error| unusable(&error))?;
        let (write_rule, mut hasher) = (write_rule_of(&schema.rules), DefaultHasher::new());
        (schema.type_name(), &schema.text, &referenced.texts, &write_rule).hash(&mut hasher);
        Ok(FoundSchema {
            schema: parsed,
            bytes: schema.text.len() + referenced.bytes + write_rule.as_ref().map_or(0, String::len),
            fingerprint: hasher.finish(),
            write_rule,
        })
    }

    fn fetch(&self, id: SchemaId, subject: &str) -> RegistryCallResult<SchemaText> {
        if let SchemaId::Guid(guid) = id {
            return match self.get_blocking(&format!("/schemas/guids/{guid}")) {
                // This is no outage: a registry without the route still knows numbers.
                Err(RegistryCallError::Foreign(404)) => Err(RegistryCallError::Refused {
                    status: 404,
                    code: 404,
                    message: "The registry knows no GUIDs.".to_owned(),
                }),
                answer => answer,
            };
        }
        let names_context = subject::context_of(subject) != subject::DEFAULT_CONTEXT;
        match self.get_blocking(&format!("/schemas/ids/{id}?subject={}", in_path(subject)?)) {
            // A registry may look only in that subject, and not all writers name theirs after the topic.
            Err(RegistryCallError::Refused { status: 404, .. }) if !names_context => {
                self.get_blocking(&format!("/schemas/ids/{id}"))
            }
            answer => answer,
        }
    }

    fn collect_references(&self, schema: &SchemaText, referenced: &mut Referenced) -> RegistryCallResult<()> {
        for reference in schema.references() {
            if !referenced.seen.insert(reference.to_string()) {
                continue;
            }
            if referenced.seen.len() > REFERENCES_MAX || referenced.bytes > TEXT_BYTES_MAX {
                let reason = "The schema refers to too many others.";
                return Err(RegistryCallError::Unusable(reason.to_owned()));
            }
            let (subject, version) = (in_path(&reference.subject)?, reference.version);
            let other: SchemaText =
                self.get_blocking(&format!("/subjects/{subject}/versions/{version}?deleted=true"))?;
            referenced.bytes += other.text.len();
            self.collect_references(&other, referenced)?;
            referenced.texts.push((reference.name.clone(), other.text));
        }
        Ok(())
    }
}
