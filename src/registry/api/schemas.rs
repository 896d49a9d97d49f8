//! Resolves references, finds a stored schema again, and checks a new one against earlier ones. Pure.
//!
//! Two schemas are compared by forms that kavka computes for both, and never by the stored bytes alone,
//! because a former registry has printed its texts in its own way. `form_of` returns a schema's `identity()`,
//! a text that is equal for all spellings that must get one id. If normalization is asked for, the form is
//! its normalized text instead. A schema's metadata and rules are its data contract.

use std::cell::OnceCell;
use std::collections::BTreeSet;

use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;
use twox_hash::XxHash3_64;

use super::Decider;
use super::call::tree_of;
use super::scopes::Level;
use crate::error::{Code, RegistryError, RegistryResult};
use crate::json::essence;
use crate::records::{Reference, SchemaValue};
use crate::state::{StoredSchema, Version};
use crate::subject;
use kavka_schema_formats::{Budget, Dependency, SCHEMA_BYTES_MAX, Schema, SchemaAge, SchemaType};
use kavka_security::acl::AclOperation;

const REFERENCE_DEPTH_MAX: usize = 64;
const REFERENCES_MAX: usize = 1000;
/// A reference with this version means the latest one.
const LATEST_VERSION: i32 = -1;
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
    decider: Decider<'a>,
    subject: &'a str,
    kind: SchemaType,
    given: StoredSchema,
    normalizes: bool,
    parsed: OnceCell<RegistryResult<ParsedOffer>>,
}

struct ParsedOffer {
    schema: Schema,
    form: String,
    form_hash: u64,
}

/// The schemas that another one refers to, directly or not, each after those that it needs itself.
#[derive(Default)]
struct Resolved<'a> {
    dependencies: Vec<Dependency<'a>>,
    /// The name, the qualified subject and the version of each reference that has been followed.
    seen: BTreeSet<(&'a str, String, i32)>,
    bytes: usize,
}

impl<'a> Decider<'a> {
    pub(super) fn offer(self, subject: &'a str, request: &SchemaRequest) -> RegistryResult<Offer<'a>> {
        let mut value = self.requested_schema(subject, request)?;
        if value.references.len() > REFERENCES_MAX {
            return Err(too_many_references());
        }
        for reference in &mut value.references {
            reference.version = self.referred_version(subject, reference)?;
        }
        let normalizes =
            self.call.has("normalize") || self.config_field(subject, "normalize") == Some(&Value::Bool(true));
        if normalizes {
            // This sorts them and drops duplicates.
            value.references = BTreeSet::from_iter(value.references).into_iter().collect();
        }
        value.schema_type = value.schema_type.filter(|name| !name.is_empty());
        let given = StoredSchema::new(value);
        Ok(Offer {
            decider: self,
            subject,
            kind: kind_of(&given)?,
            given,
            normalizes,
            parsed: OnceCell::new(),
        })
    }

    /// A request with a contract but no text stands for the subject's latest schema with that contract.
    fn requested_schema(self, subject: &str, request: &SchemaRequest) -> RegistryResult<SchemaValue> {
        let mut value = SchemaValue {
            text: request.schema.clone().unwrap_or_default(),
            schema_type: request.schema_type.clone(),
            references: request.references.clone().unwrap_or_default(),
            metadata: tree_unless_empty(request.metadata.as_deref())?,
            rule_set: tree_unless_empty(request.rule_set.as_deref())?,
            ..SchemaValue::default()
        };
        if value.text.trim().is_empty() {
            let has_contract = value.metadata.is_some() || value.rule_set.is_some();
            let latest = match self.live_versions(subject).pop() {
                Some(latest) if has_contract => latest,
                _ => return Err(Code::InvalidSchema.because("Empty schema")),
            };
            value.text = latest.schema.text.to_string();
            value.references = latest.schema.references.to_vec();
            value.schema_type = latest.schema.type_name().map(str::to_owned);
        }
        Ok(value)
    }

    /// The number of the version that a new schema refers to. That version must not be deleted.
    fn referred_version(self, referrer: &str, reference: &Reference) -> RegistryResult<i32> {
        let target = subject::qualified(subject::context_of(referrer), &reference.subject);
        // Otherwise the messages of a check could show the fields of a schema that the caller may not read.
        self.call.require(AclOperation::Describe, &target)?;
        let mut live = self
            .live_versions(&target)
            .into_iter()
            .map(|version| version.number);
        live.rfind(|number| reference.version == LATEST_VERSION || reference.version == *number)
            .ok_or_else(|| no_such_reference(reference))
    }

    /// Adds all that `schema`, a schema of the subject `referrer`, refers to.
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
            let is_unseen = resolved
                .seen
                .insert((&reference.name, target.clone(), reference.version));
            if is_unseen {
                self.resolve(&target, referred, depth + 1, resolved)?;
                resolved.dependencies.push(Dependency {
                    name: &reference.name,
                    text: &referred.text,
                });
            }
        }
        Ok(())
    }

    /// Parses a schema with all that it refers to, and also returns the size of all those texts. Only a
    /// new schema is validated in full.
    fn parse(
        self,
        subject: &str,
        schema: &'a StoredSchema,
        age: SchemaAge,
    ) -> RegistryResult<(Schema, usize)> {
        let mut resolved = Resolved::default();
        self.resolve(subject, schema, 0, &mut resolved)?;
        Ok((
            Schema::parse(kind_of(schema)?, &schema.text, &resolved.dependencies, age)?,
            resolved.bytes,
        ))
    }

    pub(super) fn parse_stored(self, subject: &str, schema: &'a StoredSchema) -> RegistryResult<Schema> {
        let (parsed, _) = self.parse(subject, schema, SchemaAge::Stored)?;
        Ok(parsed)
    }
}

impl<'a> Offer<'a> {
    fn parsed(&self) -> RegistryResult<&ParsedOffer> {
        let parse = || {
            let (schema, _) = self.decider.parse(self.subject, &self.given, SchemaAge::New)?;
            let form = self.form_of(&schema);
            Ok(ParsedOffer {
                form_hash: hash_of(&form),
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

    pub(super) fn to_stored(&self) -> RegistryResult<StoredSchema> {
        let schema = &self.parsed()?.schema;
        Ok(self.with_text(match self.normalizes {
            true => schema.normalized(),
            false => schema.canonical(),
        }))
    }

    /// An import keeps the text, so that the schema's GUID, a digest of its content, stays the same. A
    /// Protobuf schema, which may have come as a descriptor in Base64, is always stored as a printed text.
    pub(super) fn to_imported(&self) -> RegistryResult<StoredSchema> {
        if self.normalizes || self.kind == SchemaType::Protobuf {
            return self.to_stored();
        }
        self.parsed()?;
        Ok(self.with_text(self.given.text.to_string()))
    }

    fn with_text(&self, text: String) -> StoredSchema {
        StoredSchema::new(SchemaValue {
            schema_type: self.given.type_name().map(str::to_owned),
            references: self.given.references.to_vec(),
            metadata: self.given.metadata().cloned(),
            rule_set: self.given.rule_set().cloned(),
            text,
            ..SchemaValue::default()
        })
    }

    /// The newest of these versions of its subject that has this schema. An offer without a contract, as
    /// serializers send it, matches a version with any contract.
    pub(super) fn find_among<'v>(&self, versions: &[&'v Version]) -> RegistryResult<Option<&'v Version>> {
        let is_bare = self.given.metadata().is_none() && self.given.rule_set().is_none();
        for version in versions.iter().rev() {
            if self.has_schema_of(&version.schema)? && (is_bare || self.has_contract_of(&version.schema)) {
                return Ok(Some(version));
            }
        }
        Ok(None)
    }

    /// True if one id may name both. `stored` must lie in the same context. With normalization, the stored
    /// text must itself be the normalized one.
    pub(super) fn is_same_as(&self, stored: &StoredSchema) -> RegistryResult<bool> {
        Ok(self.has_schema_of(stored)?
            && self.has_contract_of(stored)
            && (!self.normalizes || *stored.text == *self.parsed()?.form))
    }

    fn has_contract_of(&self, stored: &StoredSchema) -> bool {
        // `essence` drops the members that are null or empty, which each client writes in its own way.
        let contract =
            |schema: &StoredSchema| [schema.metadata(), schema.rule_set()].map(|part| essence(part?));
        contract(&self.given) == contract(stored)
    }

    /// The cheap comparisons come first, because a registration asks this of every schema in its context. A
    /// rough fingerprint is a hash that needs no parsing, and is equal for any texts whose forms may be
    /// equal.
    fn has_schema_of(&self, stored: &StoredSchema) -> RegistryResult<bool> {
        let own = &self.given;
        if stored.kind != own.kind || stored.references.len() != own.references.len() {
            return Ok(false);
        }
        let has_same_text = stored.text == own.text;
        if !has_same_text && stored.rough_fingerprint() != own.rough_fingerprint() {
            return Ok(false);
        }
        if self.targets_of(stored) != self.targets_of(own) {
            return Ok(false);
        }
        if has_same_text {
            return Ok(true);
        }
        self.has_form_of(stored)
    }

    /// The name, the qualified subject and the version of each of the schema's references.
    fn targets_of(&self, schema: &StoredSchema) -> BTreeSet<(String, String, i32)> {
        let context = subject::context_of(self.subject);
        let target = |reference: &Reference| {
            let subject = subject::qualified(context, &reference.subject);
            (reference.name.clone(), subject, reference.version)
        };
        schema.references.iter().map(target).collect()
    }

    /// `stored` caches the hashes of both its forms, so it is parsed again only if the hash matches, to
    /// rule out a collision. A stored schema that cannot be parsed matches nothing.
    fn has_form_of(&self, stored: &StoredSchema) -> RegistryResult<bool> {
        let offered = self.parsed()?;
        let parse = || self.decider.parse_stored(self.subject, stored);
        let [identity_hash, normalized_hash] = *stored.hashes.get_or_init(|| match parse() {
            Ok(schema) => [hash_of(&schema.identity()), hash_of(&schema.normalized())],
            Err(_) => [0; 2],
        });
        let stored_hash = if self.normalizes {
            normalized_hash
        } else {
            identity_hash
        };
        Ok(stored_hash == offered.form_hash
            && parse().is_ok_and(|schema| self.form_of(&schema) == offered.form))
    }

    /// The versions of `earlier` that `level` asks to check, newest first.
    fn versions_to_compare(
        &self,
        earlier: &[&'a Version],
        level: Level,
    ) -> impl Iterator<Item = &'a Version> {
        // This setting names a property of the metadata. If it is set, only versions that have the same value
        // there are compared.
        let property = self
            .decider
            .config_field(self.subject, "compatibilityGroup")
            .and_then(Value::as_str);
        let group_of = move |schema: &StoredSchema| essence(&schema.metadata()?["properties"][property?]);
        let newest_first = earlier.iter().rev().copied();
        let in_group = newest_first.filter(move |version| group_of(&version.schema) == group_of(&self.given));
        in_group.take(if level.is_transitive { usize::MAX } else { 1 })
    }

    /// The reasons why the subject's compatibility level forbids this schema after the `earlier` versions,
    /// whose last is the newest. There are none if it is compatible.
    pub(super) fn incompatibilities(&self, earlier: &[&'a Version]) -> RegistryResult<Vec<String>> {
        let new = &self.parsed()?.schema;
        let level = self.decider.level_of(self.subject)?;
        if level == Level::NONE {
            return Ok(Vec::new());
        }
        // Both the steps of the comparisons and the parsed text have a limit for the whole check.
        let (mut budget, mut bytes) = (Budget::default(), 0);
        for version in self.versions_to_compare(earlier, level) {
            let number = version.number;
            let parsed = self
                .decider
                .parse(self.subject, &version.schema, SchemaAge::Stored);
            let (old, parsed_bytes) = parsed.map_err(|error| {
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
            // Each call has the form `reader.incompatibilities(writer, reader_is_new, budget)`.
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

/// Java's client sends an empty object for metadata or rules that it does not have.
fn tree_unless_empty(part: Option<&RawValue>) -> RegistryResult<Option<Value>> {
    let tree: Option<Value> = part.map(tree_of).transpose()?;
    Ok(tree.filter(|tree| essence(tree).is_some()))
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
