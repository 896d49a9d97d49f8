//! A cache of the schemas that records have named, with bounds on its size and on its look-ups. Pure.
//!
//! A key or value names its schema with a magic byte and an id. Other bytes can look the same, so the number
//! of look-ups that find nothing is limited. An id means a schema only together with a subject.
//! A catalog belongs to one user and one request or run of a tool, so it shows nobody another's schemas.

use std::collections::BTreeMap;

use super::{EncodeError, Part};
use kavka_registry::client::{RegistryCallError, RegistryCallResult, RegistryClient};
use kavka_registry::{FoundSchema, SchemaChoice, SchemaId};
use kavka_schema_formats::Schema;

const SCHEMAS_MAX: usize = 1000;
const SCHEMA_BYTES_MAX: usize = 16 << 20;
/// Many topics may share a schema.
const ANSWERS_MAX: usize = 100_000;
/// The failed look-ups of keys and of values are counted apart, and so are those of numbers and of GUIDs.
/// Keys that are numbers often begin with a zero, and must not use up the look-ups of the values.
const FAILURES_MAX: usize = 100;
/// An error code of the registry's API.
const NO_SUCH_SCHEMA: u32 = 40403;

const TOO_MANY: &str = "These records name too many schemas, so this one was not looked up.";

type LookUp = Box<dyn FnMut(SchemaId, &str) -> RegistryCallResult<FoundSchema> + Send>;

pub struct Catalog {
    /// The error says why there is no registry to ask.
    look_up: Result<LookUp, String>,
    /// Why the registry has not answered. It is not asked again, or each record would wait for it.
    outage: Option<String>,
    /// By subject and id: the fingerprint of a schema, or why there is none.
    answers: BTreeMap<String, BTreeMap<SchemaId, Result<u64, String>>>,
    answer_count: usize,
    /// By their fingerprints.
    schemas: BTreeMap<u64, FoundSchema>,
    /// The length of the texts of the `schemas`.
    bytes: usize,
    /// The number of failed look-ups for each `Part`, of numbers and of GUIDs.
    failures: [[usize; 2]; 2],
    /// The user wants to encode even with a schema that has a rule for writing.
    pub(crate) ignores_rules: bool,
}

impl Catalog {
    /// A look-up blocks its thread.
    pub fn of(registry: Result<RegistryClient, String>) -> Self {
        Self::new(
            registry
                .map(|registry| Box::new(move |id, subject: &str| registry.look_up(id, subject)) as LookUp),
        )
    }

    pub(super) fn new(look_up: Result<LookUp, String>) -> Self {
        Self {
            look_up,
            outage: None,
            answers: BTreeMap::new(),
            answer_count: 0,
            schemas: BTreeMap::new(),
            bytes: 0,
            failures: Default::default(),
            ignores_rules: false,
        }
    }

    /// Asks the registry for an id that is new in this subject. The error says why there is no schema.
    pub(super) fn get(&mut self, id: SchemaId, subject: &str, part: Part) -> Result<&FoundSchema, &str> {
        if self.answer(id, subject).is_none() && self.outage.is_none() && !self.is_full() {
            self.ask(id, subject, part);
        }
        match (
            self.answer(id, subject),
            self.look_up.as_ref().err().or(self.outage.as_ref()),
        ) {
            (Some(Ok(fingerprint)), _) => self.schemas.get(fingerprint).ok_or(TOO_MANY),
            (Some(Err(reason)), _) | (None, Some(reason)) => Err(reason),
            (None, None) => Err(TOO_MANY),
        }
    }

    /// The chosen schema, unless the readers of `topic` would take its id for another, or it has a rule that
    /// a serializer would have to run.
    pub(super) fn for_writing(
        &mut self,
        choice: &SchemaChoice,
        topic: &str,
        part: Part,
    ) -> Result<&Schema, EncodeError> {
        let (id, own, ignores_rules) = (choice.id, part.subject(topic), self.ignores_rules);
        let missing = |reason: &str| EncodeError::NoSchema(reason.to_owned());
        let subject = choice.subject.as_deref().unwrap_or(&own);
        let meant = self.get(id, subject, part).map_err(missing)?.fingerprint;
        let found = self.get(id, &own, part).map_err(missing)?;
        match &found.write_rule {
            _ if found.fingerprint != meant => Err(EncodeError::OtherContext(id, subject.to_owned())),
            Some(rule) if !ignores_rules => Err(EncodeError::WriteRule(id, rule.clone())),
            _ => Ok(&found.schema),
        }
    }

    fn answer(&self, id: SchemaId, subject: &str) -> Option<&Result<u64, String>> {
        self.answers.get(subject)?.get(&id)
    }

    fn ask(&mut self, id: SchemaId, subject: &str, part: Part) {
        let failures = &mut self.failures[part as usize][usize::from(matches!(id, SchemaId::Guid(_)))];
        let Some(look_up) = self.look_up.as_mut().ok().filter(|_| *failures < FAILURES_MAX) else {
            return;
        };
        let answer = match look_up(id, subject) {
            Ok(found) => {
                let kept = self.schemas.entry(found.fingerprint).or_insert_with(|| {
                    self.bytes += found.bytes;
                    found
                });
                Ok(kept.fingerprint)
            }
            Err(error) if error.is_outage() => {
                self.outage = Some(reason_of(id, &error));
                return;
            }
            Err(error) => {
                *failures += 1;
                Err(reason_of(id, &error))
            }
        };
        self.answers
            .entry(subject.to_owned())
            .or_default()
            .insert(id, answer);
        self.answer_count += 1;
    }

    /// For a reader that runs for long. What has failed is tried again, and a full catalog begins anew.
    pub(crate) fn renew(&mut self) {
        if self.is_full() {
            (self.answers, self.schemas, self.bytes) = Default::default();
        }
        self.answers.retain(|_, by_id| {
            by_id.retain(|_, answer| answer.is_ok());
            !by_id.is_empty()
        });
        self.answer_count = self.answers.values().map(BTreeMap::len).sum();
        (self.outage, self.failures) = Default::default();
    }

    fn is_full(&self) -> bool {
        self.schemas.len() >= SCHEMAS_MAX
            || self.bytes >= SCHEMA_BYTES_MAX
            || self.answer_count >= ANSWERS_MAX
    }
}

fn reason_of(id: SchemaId, error: &RegistryCallError) -> String {
    match error {
        RegistryCallError::Refused {
            code: NO_SUCH_SCHEMA, ..
        } => format!("The registry has no schema {id}."),
        RegistryCallError::Refused { status: 401, .. } => {
            "The schema registry needs a valid login.".to_owned()
        }
        _ => error.to_string(),
    }
}
