//! Resolves references, finds a stored schema again, and checks a new one against earlier ones. Pure.
//!
//! Two schemas are compared by forms that kavka computes for both, and never by the stored bytes alone,
//! because a former registry has printed its texts in its own way. It may also have accepted what kavka
//! refuses, so only a schema that is new to its subject, and is not imported, must pass all checks.

use std::cell::OnceCell;
use std::collections::BTreeSet;

use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;
use twox_hash::XxHash3_64;

use super::Decider;
use super::call::tree_of;
use super::contracts::{Contract, unless_empty};
use super::scopes::Level;
use crate::error::{Code, RegistryError, RegistryResult};
use crate::json::essence;
use crate::records::{Reference, SchemaValue};
use crate::state::{StoredSchema, Version};
use crate::subject;
use kavka_schema_formats::{
    Budget, Dependency, SCHEMA_BYTES_MAX, Schema, SchemaAge, SchemaType, Strictness, is_same_json,
    is_well_formed,
};
use kavka_security::acl::AclOperation;

const REFERENCE_DEPTH_MAX: usize = 64;
const REFERENCES_MAX: usize = 1000;
/// A reference with this version means the latest one.
const LATEST_VERSION: i32 = -1;
/// The most text that is parsed for one schema with all that it refers to.
const RESOLVED_BYTES_MAX: usize = 4 * SCHEMA_BYTES_MAX;
/// The most text that is parsed for one check of compatibility.
const COMPARED_BYTES_MAX: usize = 16 * SCHEMA_BYTES_MAX;
/// The hashes of a stored schema that cannot be parsed.
const UNREADABLE: [u64; 3] = [0; 3];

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

impl SchemaRequest {
    pub(super) fn is_empty(&self) -> bool {
        let has_text = self.schema.as_ref().is_some_and(|text| !text.trim().is_empty());
        !has_text && self.metadata.is_none() && self.rule_set.is_none()
    }

    fn contract(&self) -> RegistryResult<Contract> {
        let [metadata, rules] = [&self.metadata, &self.rule_set].map(|part| part.as_deref().map(tree_of));
        // Java's client sends an empty object for metadata or rules that it does not have.
        let is_stated = |part: &Value| {
            part.as_object()
                .is_none_or(|members| !members.values().all(Value::is_null))
        };
        Ok([metadata.transpose()?, rules.transpose()?].map(|part| part.filter(is_stated)))
    }
}

/// The schema of a request. It is parsed only if its text alone does not settle the matter.
pub(super) struct Offer<'a> {
    decider: Decider<'a>,
    subject: &'a str,
    pub(super) given: StoredSchema,
    /// Unlike `given`, this tells `{"domainRules":[]}` from a part that the request leaves out.
    stated: Contract,
    normalizes: bool,
    parsed: OnceCell<RegistryResult<ParsedOffer>>,
}

struct ParsedOffer {
    schema: Schema,
    /// Why it would be refused as a new schema.
    flaw: Option<RegistryError>,
    forms: [OnceCell<(String, u64)>; 3],
}

impl ParsedOffer {
    /// The text and its hash.
    fn form(&self, form: Form) -> &(String, u64) {
        self.forms[form as usize].get_or_init(|| {
            let text = form.of(&self.schema);
            let hash = hash_of(&text);
            (text, hash)
        })
    }
}

/// A text by which schemas are compared.
#[derive(Clone, Copy, PartialEq)]
enum Form {
    Identity,
    Normalized,
    Unordered,
}

impl Form {
    const ALL: [Self; 3] = [Self::Identity, Self::Normalized, Self::Unordered];

    fn of(self, schema: &Schema) -> String {
        match self {
            Self::Identity => schema.identity(),
            Self::Normalized => schema.normalized(),
            Self::Unordered => schema.unordered(),
        }
    }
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
        let stated = request.contract()?;
        let mut value = self.requested_schema(subject, request, &stated)?;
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
            given,
            stated,
            normalizes,
            parsed: OnceCell::new(),
        })
    }

    /// A request with a contract but no text stands for the subject's latest schema with that contract.
    fn requested_schema(
        self,
        subject: &str,
        request: &SchemaRequest,
        stated: &Contract,
    ) -> RegistryResult<SchemaValue> {
        let [metadata, rule_set] = stated.clone().map(unless_empty);
        let mut value = SchemaValue {
            text: request.schema.clone().unwrap_or_default(),
            schema_type: request.schema_type.clone(),
            references: request.references.clone().unwrap_or_default(),
            metadata,
            rule_set,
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

    /// The number of the version that an offered schema refers to.
    fn referred_version(self, referrer: &str, reference: &Reference) -> RegistryResult<i32> {
        let target = subject::qualified(subject::context_of(referrer), &reference.subject);
        // Otherwise the messages of a check could show the fields of a schema that the caller may not read.
        self.call.require(AclOperation::Describe, &target)?;
        let found = match reference.version {
            LATEST_VERSION => self.live_versions(&target).pop(),
            number => self.state.version(&target, number),
        };
        found
            .map(|version| version.number)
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
            let parse_as = |age| self.decider.parse(self.subject, &self.given, age);
            let ((schema, _), flaw) = match parse_as(SchemaAge::New) {
                Err(flaw) if flaw.code == Code::InvalidSchema => {
                    (parse_as(SchemaAge::Stored).map_err(|_| flaw.clone())?, Some(flaw))
                }
                parsed => (parsed?, None),
            };
            Ok(ParsedOffer {
                schema,
                flaw,
                forms: Default::default(),
            })
        };
        self.parsed.get_or_init(parse).as_ref().map_err(Clone::clone)
    }

    /// The form that decides whether two schemas share an id.
    fn exact_form(&self) -> Form {
        if self.normalizes {
            Form::Normalized
        } else {
            Form::Identity
        }
    }

    /// Makes the checks that only a new schema must pass.
    pub(super) fn require_valid(&self) -> RegistryResult<()> {
        for reference in &self.given.references {
            let target = subject::qualified(subject::context_of(self.subject), &reference.subject);
            let version = self.decider.state.version(&target, reference.version);
            let live = version.filter(|version| !version.is_deleted);
            if live.ok_or_else(|| no_such_reference(reference))?.schema.kind != Some(kind_of(&self.given)?) {
                let reason = format!("Invalid schema: it refers to {target}, which has another schema type.");
                return Err(Code::InvalidSchema.because(reason));
            }
        }
        let parsed = self.parsed()?;
        if self.decider.defaults.is_strict {
            parsed.schema.check_defaults()?;
        }
        parsed.flaw.clone().map_or(Ok(()), Err)
    }

    /// Validates the schema unless its subject has it already, and completes its contract.
    pub(super) fn into_next_version(mut self) -> RegistryResult<Self> {
        if let Err(flaw) = self.require_valid() {
            let live = self.decider.live_versions(self.subject);
            if !live
                .iter()
                .any(|version| self.has_schema_of(&version.schema, Form::Unordered))
            {
                return Err(flaw);
            }
        }
        let contract = self.decider.next_contract(self.subject, self.stated.clone());
        self.given = self.with(self.given.text.to_string(), contract);
        Ok(self)
    }

    pub(super) fn to_stored(&self) -> RegistryResult<StoredSchema> {
        let schema = &self.parsed()?.schema;
        Ok(self.with_text(match self.normalizes {
            true => schema.normalized(),
            false => schema.canonical(),
        }))
    }

    /// An import keeps the text, so that the schema's GUID, a digest of its content, stays the same. A
    /// Protobuf schema is printed, since it may have come as a descriptor in Base64. But a .proto text with a
    /// flaw is kept too, because printing might not preserve it.
    pub(super) fn to_imported(&self) -> RegistryResult<StoredSchema> {
        if self
            .parsed()
            .is_err_and(|error| error.code == Code::InvalidSchema)
            && is_well_formed(kind_of(&self.given)?, &self.given.text)
        {
            // The former registry has made sense of it, and so do its clients.
            return Ok(self.with_text(self.given.text.to_string()));
        }
        let is_flawed_text = self.parsed()?.flaw.is_some() && self.given.text.contains([';', '{']);
        if self.normalizes || (self.given.kind == Some(SchemaType::Protobuf) && !is_flawed_text) {
            return self.to_stored();
        }
        Ok(self.with_text(self.given.text.to_string()))
    }

    fn with_text(&self, text: String) -> StoredSchema {
        self.with(
            text,
            [self.given.metadata().cloned(), self.given.rule_set().cloned()],
        )
    }

    fn with(&self, text: String, [metadata, rule_set]: Contract) -> StoredSchema {
        StoredSchema::new(SchemaValue {
            schema_type: self.given.type_name().map(str::to_owned),
            references: self.given.references.to_vec(),
            metadata,
            rule_set,
            text,
            ..SchemaValue::default()
        })
    }

    /// The newest of these versions of its subject that has this schema. One that differs in its order counts
    /// only if none matches exactly, so two such versions each keep their clients.
    pub(super) fn find_among<'v>(&self, versions: &[&'v Version]) -> Option<&'v Version> {
        [self.exact_form(), Form::Unordered].into_iter().find_map(|form| {
            let newest_first = versions.iter().rev().copied();
            self.choose_by_contract(newest_first.filter(|version| self.has_schema_of(&version.schema, form)))
        })
    }

    /// An offer without a contract, as serializers send it, matches any. Otherwise a version must have the
    /// same contract. The newest may also have what this request got by inheritance and from the config.
    fn choose_by_contract<'v>(&self, mut versions: impl Iterator<Item = &'v Version>) -> Option<&'v Version> {
        let given = self.given.contract();
        if given == [None, None] {
            return versions.next();
        }
        let completed = self.decider.next_contract(self.subject, self.stated.clone());
        let completed = completed.map(|part| essence(&part?));
        let mut second_best = None;
        for (age, version) in versions.enumerate() {
            let stored = version.schema.contract();
            if stored == given {
                return Some(version);
            }
            if age == 0
                && (0..stored.len())
                    .all(|part| self.stated[part].is_none() || stored[part] == completed[part])
            {
                second_best = Some(version);
            }
        }
        second_best
    }

    /// True if one id may name both. `stored` must lie in the same context. With normalization, the stored
    /// text must itself be the normalized one.
    pub(super) fn is_same_as(&self, stored: &StoredSchema) -> RegistryResult<bool> {
        Ok(self.has_schema_of(stored, self.exact_form())
            && self.given.contract() == stored.contract()
            && (!self.normalizes || *stored.text == *self.parsed()?.form(Form::Normalized).0))
    }

    /// The cheap comparisons come first, because a look-up asks this of every version of its subject.
    fn has_schema_of(&self, stored: &StoredSchema, form: Form) -> bool {
        let (own, context) = (&self.given, subject::context_of(self.subject));
        let has_same_text = stored.text == own.text;
        stored.type_name() == own.type_name()
            && stored.references.len() == own.references.len()
            && (has_same_text || stored.rough_fingerprint() == own.rough_fingerprint())
            && stored.targets(context) == own.targets(context)
            && (has_same_text || self.has_form_of(stored, form))
            && !self.differs_by_order_of_references(stored)
    }

    fn differs_by_order_of_references(&self, stored: &StoredSchema) -> bool {
        let target = |each: &Reference| {
            (
                subject::qualified(subject::context_of(self.subject), &each.subject),
                each.version,
            )
        };
        stored
            .references
            .iter()
            .map(target)
            .ne(self.given.references.iter().map(target))
            && self
                .parsed()
                .is_ok_and(|parsed| parsed.schema.has_rival_references())
    }

    /// `stored` caches the hashes of its forms, so it is parsed again only if the hash matches, to rule out
    /// a collision. A schema that kavka cannot parse is compared as plain JSON.
    fn has_form_of(&self, stored: &StoredSchema, form: Form) -> bool {
        let parse = || self.decider.parse_stored(self.subject, stored);
        let hashes = stored.hashes.get_or_init(|| match parse() {
            Ok(schema) => Form::ALL.map(|form| hash_of(&form.of(&schema))),
            Err(_) => UNREADABLE,
        });
        if *hashes == UNREADABLE {
            return form == Form::Unordered
                && stored.kind.is_some()
                && is_same_json(&stored.text, &self.given.text);
        }
        self.parsed().is_ok_and(|offered| {
            let (text, hash) = offered.form(form);
            hashes[form as usize] == *hash && parse().is_ok_and(|schema| form.of(&schema) == *text)
        })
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
        match self.decider.defaults.is_strict {
            true => self.compare(earlier, Strictness::Strict),
            false => self.compare(earlier, Strictness::Lenient),
        }
    }

    /// Why a compatible schema is not truly safe. A strict registry would refuse it for these reasons.
    pub(super) fn warnings(&self, earlier: &[&'a Version]) -> RegistryResult<Vec<String>> {
        let compared = self.compare(earlier, Strictness::Strict);
        let mut warnings = compared.unwrap_or_else(|error| vec![error.message]);
        warnings.extend(
            self.parsed()?
                .schema
                .check_defaults()
                .err()
                .map(|flaw| flaw.to_string()),
        );
        Ok(warnings)
    }

    fn compare(&self, earlier: &[&'a Version], strictness: Strictness) -> RegistryResult<Vec<String>> {
        let new = &self.parsed()?.schema;
        let level = self.decider.level_of(self.subject)?;
        if level == Level::NONE {
            return Ok(Vec::new());
        }
        // Both the steps of the comparisons and the parsed text have a limit for the whole check.
        let (mut budget, mut bytes) = (Budget::default().with(strictness), 0);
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
