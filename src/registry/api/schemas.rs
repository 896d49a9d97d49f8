//! Resolves references, finds a schema that is stored already, and checks a new one against earlier ones.
//! Pure.
//!
//! Two schemas are compared by forms that kavka computes for both, and never by the stored bytes alone,
//! because a former registry has printed its texts in its own way.

use std::cell::OnceCell;
use std::collections::BTreeSet;

use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;
use twox_hash::XxHash3_64;

use super::Case;
use super::call::tree_of;
use super::scopes::Level;
use crate::registry::error::{Code, RegistryError, RegistryResult};
use crate::registry::formats::{Budget, Dependency, SCHEMA_BYTES_MAX, Schema, SchemaType};
use crate::registry::json::essence;
use crate::registry::records::{Reference, SchemaValue};
use crate::registry::state::{StoredSchema, Version};
use crate::registry::subject;
use crate::security::acl::AclOperation;

const REFERENCE_DEPTH_MAX: usize = 64;
const REFERENCES_MAX: usize = 1000;
/// The most text that is parsed for one schema with all that it refers to.
const RESOLVED_BYTES_MAX: usize = 4 * SCHEMA_BYTES_MAX;
/// The most text that is parsed for one check of compatibility.
const COMPARED_BYTES_MAX: usize = 16 * SCHEMA_BYTES_MAX;

/// The body of a request that brings a schema.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct SchemaRequest {
    schema: Option<String>,
    schema_type: Option<String>,
    references: Option<Vec<Reference>>,
    metadata: Option<Box<RawValue>>,
    rule_set: Option<Box<RawValue>>,
    pub(super) id: Option<i32>,
    pub(super) version: Option<i32>,
}

/// The schema of a request. It is parsed only if its text alone does not settle the matter.
pub(super) struct Offer<'a> {
    case: Case<'a>,
    subject: &'a str,
    kind: SchemaType,
    given: StoredSchema,
    normalizes: bool,
    parsed: OnceCell<RegistryResult<ParsedOffer>>,
}

struct ParsedOffer {
    schema: Schema,
    /// Its identity, or its normalized text if the request asks for that.
    form: String,
    hash: u64,
}

/// The schemas that another one refers to, directly or not, each after those that it needs itself.
#[derive(Default)]
struct Resolved<'a> {
    dependencies: Vec<Dependency<'a>>,
    seen: BTreeSet<(&'a str, String, i32)>,
    bytes: usize,
}

impl<'a> Case<'a> {
    pub(super) fn offer(self, subject: &'a str, request: &SchemaRequest) -> RegistryResult<Offer<'a>> {
        let (mut text, mut schema_type) = (
            request.schema.clone().unwrap_or_default(),
            request.schema_type.clone(),
        );
        let mut references = request.references.clone().unwrap_or_default();
        // Java's client sends an empty object for metadata or rules that it does not have.
        let present = |part: &Option<Box<RawValue>>| {
            let tree: Option<Value> = part.as_deref().map(tree_of).transpose()?;
            RegistryResult::Ok(tree.filter(|tree| essence(tree).is_some()))
        };
        let (metadata, rule_set) = (present(&request.metadata)?, present(&request.rule_set)?);
        if text.trim().is_empty() {
            // New metadata or rules alone make a version with the latest schema.
            let latest = self
                .live_versions(subject)
                .pop()
                .filter(|_| metadata.is_some() || rule_set.is_some());
            let latest = &latest
                .ok_or_else(|| Code::InvalidSchema.because("Empty schema"))?
                .schema;
            (text, references) = (latest.text.to_string(), latest.references.to_vec());
            schema_type = latest.type_name().map(str::to_owned);
        }
        if references.len() > REFERENCES_MAX {
            return Err(too_many_references());
        }
        for reference in &mut references {
            reference.version = self.referred_version(subject, reference)?;
        }
        let normalizes =
            self.call.has("normalize") || self.config_field(subject, "normalize") == Some(&Value::Bool(true));
        if normalizes {
            references = BTreeSet::from_iter(references).into_iter().collect();
        }
        let schema_type = schema_type.filter(|name| !name.is_empty());
        let given = StoredSchema::new(SchemaValue {
            schema_type,
            references,
            metadata,
            rule_set,
            text,
            ..SchemaValue::default()
        });
        Ok(Offer {
            case: self,
            subject,
            kind: kind_of(&given)?,
            given,
            normalizes,
            parsed: OnceCell::new(),
        })
    }

    /// The number of the version that a new schema refers to, which may be given as -1 for the latest.
    fn referred_version(self, referrer: &str, reference: &Reference) -> RegistryResult<i32> {
        let target = subject::qualified(subject::context_of(referrer), &reference.subject);
        // Otherwise the messages of a check could show the fields of a schema that the caller may not read.
        self.call.require(AclOperation::Describe, &target)?;
        let mut live = self
            .live_versions(&target)
            .into_iter()
            .map(|version| version.number);
        live.rfind(|number| [-1, *number].contains(&reference.version))
            .ok_or_else(|| no_such_reference(reference))
    }

    fn resolve(
        self,
        referrer: &str,
        schema: &'a StoredSchema,
        depth: usize,
        resolved: &mut Resolved<'a>,
    ) -> RegistryResult<()> {
        resolved.bytes += schema.text.len();
        if depth > REFERENCE_DEPTH_MAX
            || resolved.seen.len() > REFERENCES_MAX
            || resolved.bytes > RESOLVED_BYTES_MAX
        {
            return Err(too_many_references());
        }
        for reference in &schema.references {
            let target = subject::qualified(subject::context_of(referrer), &reference.subject);
            let version = self.state.version(&target, reference.version);
            let referred = &version.ok_or_else(|| no_such_reference(reference))?.schema;
            if resolved
                .seen
                .insert((&reference.name, target.clone(), reference.version))
            {
                self.resolve(&target, referred, depth + 1, resolved)?;
                resolved.dependencies.push(Dependency {
                    name: &reference.name,
                    text: &referred.text,
                });
            }
        }
        Ok(())
    }

    /// Also returns how many bytes of text that took.
    fn parse(self, subject: &str, schema: &'a StoredSchema, is_new: bool) -> RegistryResult<(Schema, usize)> {
        let mut resolved = Resolved::default();
        self.resolve(subject, schema, 0, &mut resolved)?;
        Ok((
            Schema::parse(kind_of(schema)?, &schema.text, &resolved.dependencies, is_new)?,
            resolved.bytes,
        ))
    }

    pub(super) fn parse_stored(self, subject: &str, schema: &'a StoredSchema) -> RegistryResult<Schema> {
        Ok(self.parse(subject, schema, false)?.0)
    }
}

impl<'a> Offer<'a> {
    fn parsed(&self) -> RegistryResult<&ParsedOffer> {
        let parse = || {
            let (schema, _) = self.case.parse(self.subject, &self.given, true)?;
            let form = self.form_of(&schema);
            Ok(ParsedOffer {
                hash: hash_of(&form),
                form,
                schema,
            })
        };
        self.parsed.get_or_init(parse).as_ref().map_err(Clone::clone)
    }

    fn form_of(&self, schema: &Schema) -> String {
        if self.normalizes {
            schema.normalized()
        } else {
            schema.identity()
        }
    }

    /// What is stored for it. An import keeps the text as it is, so that its GUID stays the same.
    pub(super) fn to_stored(&self, keeps_text: bool) -> RegistryResult<StoredSchema> {
        let schema = &self.parsed()?.schema;
        Ok(StoredSchema::new(SchemaValue {
            schema_type: self.given.type_name().map(str::to_owned),
            references: self.given.references.to_vec(),
            metadata: self.given.metadata().cloned(),
            rule_set: self.given.rule_set().cloned(),
            text: match (self.normalizes, keeps_text && self.kind != SchemaType::Protobuf) {
                (true, _) => schema.normalized(),
                (false, true) => self.given.text.to_string(),
                (false, false) => schema.canonical(),
            },
            ..SchemaValue::default()
        }))
    }

    /// The newest of these versions of its subject that has this schema. Serializers send no metadata and no
    /// rules, and then any will do.
    pub(super) fn find_among<'v>(&self, versions: &[&'v Version]) -> RegistryResult<Option<&'v Version>> {
        let is_bare = self.given.metadata().is_none() && self.given.rule_set().is_none();
        for version in versions.iter().rev() {
            if self.has_schema_of(&version.schema)? && (is_bare || self.has_contract_of(&version.schema)) {
                return Ok(Some(version));
            }
        }
        Ok(None)
    }

    /// True if one id may name both. `stored` must lie in the same context. Who asks for normalization gets
    /// only the id of the normalized text.
    pub(super) fn is_same_as(&self, stored: &StoredSchema) -> RegistryResult<bool> {
        Ok(self.has_schema_of(stored)?
            && self.has_contract_of(stored)
            && (!self.normalizes || *stored.text == *self.parsed()?.form))
    }

    fn has_contract_of(&self, stored: &StoredSchema) -> bool {
        let contract =
            |schema: &StoredSchema| [schema.metadata(), schema.rule_set()].map(|part| essence(part?));
        contract(&self.given) == contract(stored)
    }

    /// The cheap comparisons come first, because a registration asks this of every schema in its context.
    fn has_schema_of(&self, stored: &StoredSchema) -> RegistryResult<bool> {
        let own = &self.given;
        if stored.kind != own.kind || stored.references.len() != own.references.len() {
            return Ok(false);
        }
        let has_same_text = stored.text == own.text;
        if !has_same_text && stored.rough_fingerprint() != own.rough_fingerprint() {
            return Ok(false);
        }
        let context = subject::context_of(self.subject);
        let targets = |schema: &StoredSchema| {
            let target = |it: &Reference| {
                (
                    it.name.clone(),
                    subject::qualified(context, &it.subject),
                    it.version,
                )
            };
            BTreeSet::from_iter(schema.references.iter().map(target))
        };
        if targets(stored) != targets(own) {
            return Ok(false);
        }
        if has_same_text {
            return Ok(true);
        }
        let offered = self.parsed()?;
        let parse = || self.case.parse_stored(self.subject, stored);
        let hashes = stored.hashes.get_or_init(|| {
            parse().map_or([0; 2], |schema| {
                [hash_of(&schema.identity()), hash_of(&schema.normalized())]
            })
        });
        Ok(hashes[usize::from(self.normalizes)] == offered.hash
            && parse().is_ok_and(|schema| self.form_of(&schema) == offered.form))
    }

    /// Why the subject's level forbids it after `earlier`, whose last is the newest. It is empty if it does
    /// not.
    pub(super) fn incompatibilities(&self, earlier: &[&'a Version]) -> RegistryResult<Vec<String>> {
        let (new, level) = (&self.parsed()?.schema, self.case.level_of(self.subject)?);
        // With this setting, only versions with the same value of one property in their metadata are
        // compared.
        let group = self
            .case
            .config_field(self.subject, "compatibilityGroup")
            .and_then(Value::as_str);
        let group_of = |schema: &StoredSchema| essence(&schema.metadata()?["properties"][group?]);
        let rivals = earlier
            .iter()
            .rev()
            .filter(|it| level != Level::NONE && group_of(&it.schema) == group_of(&self.given));
        let (mut budget, mut bytes) = (Budget::default(), 0);
        for version in rivals.take(if level.is_transitive { usize::MAX } else { 1 }) {
            let number = version.number;
            let (old, parsed_bytes) =
                self.case
                    .parse(self.subject, &version.schema, false)
                    .map_err(|error| {
                        error.code.because(format!(
                            "The stored version {number} cannot be compared with. {error}"
                        ))
                    })?;
            bytes += parsed_bytes;
            if bytes > COMPARED_BYTES_MAX {
                let reason =
                    format!("The versions to compare have over {COMPARED_BYTES_MAX} bytes. Delete old ones.");
                return Err(Code::TooLarge.because(reason));
            }
            let mut messages = Vec::new();
            if level.is_backward {
                messages.extend(new.incompatibilities(&old, true, &mut budget)?);
            }
            if level.is_forward {
                messages.extend(old.incompatibilities(new, false, &mut budget)?);
            }
            if !messages.is_empty() {
                messages.push(format!("{{oldSchemaVersion: {number}}}"));
                messages.push(format!("{{compatibility: '{}'}}", level.name));
                return Ok(messages);
            }
        }
        Ok(Vec::new())
    }
}

fn kind_of(schema: &StoredSchema) -> RegistryResult<SchemaType> {
    let name = schema.type_name().unwrap_or_default();
    let unknown =
        || Code::InvalidSchema.because(format!("Invalid schema type {name}. Use AVRO, PROTOBUF or JSON."));
    schema.kind.ok_or_else(unknown)
}

fn hash_of(text: &str) -> u64 {
    XxHash3_64::oneshot(text.as_bytes())
}

fn no_such_reference(Reference { subject, version, .. }: &Reference) -> RegistryError {
    Code::InvalidSchema.because(format!(
        "No schema reference found for subject \"{subject}\" and version {version}"
    ))
}

fn too_many_references() -> RegistryError {
    Code::TooLarge.because(format!(
        "Schema is too large: with all that it refers to, it may have {RESOLVED_BYTES_MAX} bytes, {REFERENCES_MAX} \
         references and {REFERENCE_DEPTH_MAX} levels of them."
    ))
}
