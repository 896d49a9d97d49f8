//! Fetches the schema that a record names, with all to which it refers.

use std::collections::BTreeSet;
use std::fmt;
use std::hash::{DefaultHasher, Hash, Hasher};

use axum::http::Method;
use futures_util::FutureExt;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::client::{RegistryCallError, RegistryCallResult, RegistryClient, SchemaText, in_path};
use super::subject;
use kavka_record::framing::SchemaId;
use kavka_schema_formats::{Dependency, Schema, SchemaAge, SchemaType};

const REFERENCES_MAX: usize = 200;
const TEXT_BYTES_MAX: usize = 8 << 20;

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
    /// True if a rule turns the whole payload into other bytes, as encryption does.
    pub is_encoded: bool,
}

/// How a look-up waits for the registry.
#[derive(Clone, Copy)]
pub(super) enum Waiting {
    Blocking,
    Yielding,
}

fn write_rule_of(rules: &Value, kinds: &[&str]) -> Option<String> {
    let mut all = kinds.iter().filter_map(|kind| rules[kind].as_array()).flatten();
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
        let found = self.find_schema(id, subject, Waiting::Blocking).now_or_never();
        found.unwrap_or(Err(RegistryCallError::Stopped))
    }

    pub(super) async fn find_schema(
        &self,
        id: SchemaId,
        subject: &str,
        waiting: Waiting,
    ) -> RegistryCallResult<FoundSchema> {
        let schema = self.fetch(id, subject, waiting).await?;
        let mut referenced = Referenced::default();
        self.collect_references(&schema, &mut referenced, waiting).await?;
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
        // The third kind, `migrationRules`, runs only in deserializers.
        let write_rule = write_rule_of(&schema.rules, &["domainRules", "encodingRules"]);
        let mut hasher = DefaultHasher::new();
        (schema.type_name(), &schema.text, &referenced.texts, &write_rule).hash(&mut hasher);
        Ok(FoundSchema {
            schema: parsed,
            bytes: schema.text.len() + referenced.bytes + write_rule.as_ref().map_or(0, String::len),
            fingerprint: hasher.finish(),
            write_rule,
            is_encoded: write_rule_of(&schema.rules, &["encodingRules"]).is_some(),
        })
    }

    pub(super) async fn get<T: DeserializeOwned>(
        &self,
        target: &str,
        waiting: Waiting,
    ) -> RegistryCallResult<T> {
        match waiting {
            Waiting::Blocking => self.get_blocking(target),
            Waiting::Yielding => self.ask(Method::GET, target, None).await,
        }
    }

    async fn fetch(&self, id: SchemaId, subject: &str, waiting: Waiting) -> RegistryCallResult<SchemaText> {
        if let SchemaId::Guid(guid) = id {
            return match self.get(&format!("/schemas/guids/{guid}"), waiting).await {
                // This is no outage: a registry without the route still knows numbers.
                Err(RegistryCallError::Foreign(404)) => Err(RegistryCallError::Refused {
                    status: 404,
                    code: 404,
                    message: "The registry knows no GUIDs.".to_owned(),
                }),
                answer => answer,
            };
        }
        self.get_for_subject(&format!("/schemas/ids/{id}"), subject, waiting)
            .await
    }

    /// `target` has the number of a schema, whose context the registry finds by `subject`.
    pub(super) async fn get_for_subject<T: DeserializeOwned>(
        &self,
        target: &str,
        subject: &str,
        waiting: Waiting,
    ) -> RegistryCallResult<T> {
        let names_context = subject::context_of(subject) != subject::DEFAULT_CONTEXT;
        let sign = if target.contains('?') { '&' } else { '?' };
        match self
            .get(&format!("{target}{sign}subject={}", in_path(subject)?), waiting)
            .await
        {
            // A registry may look only in that subject, and not all writers name theirs after the topic.
            Err(RegistryCallError::Refused { status: 404, .. }) if !names_context => {
                self.get(target, waiting).await
            }
            answer => answer,
        }
    }

    async fn collect_references(
        &self,
        schema: &SchemaText,
        referenced: &mut Referenced,
        waiting: Waiting,
    ) -> RegistryCallResult<()> {
        for reference in schema.references() {
            if !referenced.seen.insert(reference.to_string()) {
                continue;
            }
            if referenced.seen.len() > REFERENCES_MAX || referenced.bytes > TEXT_BYTES_MAX {
                let reason = "The schema refers to too many others.";
                return Err(RegistryCallError::Unusable(reason.to_owned()));
            }
            let (subject, version) = (in_path(&reference.subject)?, reference.version);
            let target = format!("/subjects/{subject}/versions/{version}?deleted=true");
            let other: SchemaText = self.get(&target, waiting).await?;
            referenced.bytes += other.text.len();
            Box::pin(self.collect_references(&other, referenced, waiting)).await?;
            referenced.texts.push((reference.name.clone(), other.text));
        }
        Ok(())
    }
}
