//! Fetches the schema that a record names, with all to which it refers.

use std::collections::BTreeSet;
use std::fmt;

use uuid::Uuid;

use super::client::{RegistryCallError, RegistryCallResult, RegistryClient, SchemaText, in_path};
use super::subject;
use kavka_schema_formats::{Dependency, Schema, SchemaAge, SchemaType};

const REFERENCES_MAX: usize = 200;
const TEXT_BYTES_MAX: usize = 8 << 20;

/// A record has the number in its prefix, or the GUID in a header.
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
    /// of a Protobuf message may follow a `#`, and is returned too.
    pub async fn choose(&self, typed: &str) -> RegistryCallResult<(SchemaId, Option<String>)> {
        let (name, message) = match typed.trim().rsplit_once('#') {
            Some((name, message)) => (name, Some(message.to_owned()).filter(|name| !name.is_empty())),
            None => (typed.trim(), None),
        };
        if let Some(id) = SchemaId::parse(name) {
            return Ok((id, message));
        }
        let latest = self.version(name, None).await?;
        // Each context has its own ids, and `look_up` would find another schema under this one.
        if subject::context_of(&latest.subject) != subject::DEFAULT_CONTEXT {
            let reason = "Only the schemas of the registry's default context can be used.";
            return Err(RegistryCallError::Unusable(reason.to_owned()));
        }
        Ok((SchemaId::Number(latest.id), message))
    }

    /// Returns the schema, and the length of its text together with those that it refers to. The call blocks.
    pub fn look_up(&self, id: SchemaId) -> RegistryCallResult<(Schema, usize)> {
        let path = match id {
            SchemaId::Number(id) => format!("/schemas/ids/{id}"),
            SchemaId::Guid(guid) => format!("/schemas/guids/{guid}"),
        };
        let schema: SchemaText = self.get_blocking(&path)?;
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
        Ok((parsed, schema.text.len() + referenced.bytes))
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
