//! A cache of the schemas that records have named, with bounds on its size and on its look-ups. Pure.
//!
//! A key or value names its schema with a magic byte and an id. Other bytes can look the same, so the number
//! of look-ups that find nothing is limited. An id means a schema only together with a subject.
//! A catalog belongs to one user and one request or run of a tool, so it shows nobody another's schemas.

use std::collections::BTreeMap;

use super::{EncodeError, Part};
use kavka_record::framing::SchemaId;
use kavka_registry::client::{RegistryCallError, RegistryCallResult, RegistryClient};
use kavka_registry::{FoundSchema, SchemaChoice};
use kavka_schema_formats::Schema;

const SCHEMAS_MAX: usize = 1000;
const SCHEMA_BYTES_MAX: usize = 16 << 20;
/// Many topics may share a schema.
const ANSWERS_MAX: usize = 100_000;
/// The failed look-ups of keys and of values are counted apart. Keys that are numbers often begin with a
/// zero, and must not use up the look-ups of the values.
const FAILURES_MAX: usize = 100;
/// An error code of the registry's API.
const NO_SUCH_SCHEMA: u32 = 40403;

const TOO_MANY: &str = "These records name too many schemas, so this one was not looked up.";

type LookUp = Box<dyn FnMut(SchemaId, &str) -> RegistryCallResult<FoundSchema> + Send>;

struct Failure {
    reason: String,
    /// The registry has said that it lacks the id.
    is_absent: bool,
}

#[derive(Default)]
struct Setbacks {
    /// Why the registry has not answered. It is not asked again, or each record would wait for it.
    outage: Option<String>,
    /// The number of failed look-ups for each `Part`: the keys and the values.
    failures: [usize; 2],
}

pub struct Catalog {
    /// The error says why there is no registry to ask.
    look_up: Result<LookUp, String>,
    /// By subject and id: the fingerprint of a schema, or why there is none.
    answers: BTreeMap<String, BTreeMap<SchemaId, Result<u64, Failure>>>,
    answer_count: usize,
    /// By their fingerprints.
    schemas: BTreeMap<u64, FoundSchema>,
    /// The length of the texts of the `schemas`.
    bytes: usize,
    /// Those of guesses come second. They are kept apart, so that binary data cannot hide real ids.
    setbacks: [Setbacks; 2],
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
            answers: BTreeMap::new(),
            answer_count: 0,
            schemas: BTreeMap::new(),
            bytes: 0,
            setbacks: Default::default(),
            ignores_rules: false,
        }
    }

    /// Asks the registry for an id that is new in this subject. The error says why there is no schema.
    pub(super) fn get(&mut self, id: SchemaId, subject: &str, part: Part) -> Result<&FoundSchema, &str> {
        self.find(id, subject, part, false).unwrap_or(Err(TOO_MANY))
    }

    /// With `is_guess`, the id may well be other bytes. The result is then `None` if no registry has it.
    pub(super) fn find(
        &mut self,
        id: SchemaId,
        subject: &str,
        part: Part,
        is_guess: bool,
    ) -> Option<Result<&FoundSchema, &str>> {
        if self.answer(id, subject).is_none() && !self.is_full() {
            self.ask(id, subject, part, is_guess);
        }
        match (
            self.answer(id, subject),
            &self.setbacks[usize::from(is_guess)].outage,
        ) {
            (Some(Ok(fingerprint)), _) => self.schemas.get(fingerprint).map(Ok),
            (Some(Err(Failure { is_absent: true, .. })), _) | (None, None) if is_guess => None,
            (Some(Err(Failure { reason, .. })), _) | (None, Some(reason)) => Some(Err(reason)),
            (None, None) => Some(Err(self.look_up.as_ref().err().map_or(TOO_MANY, String::as_str))),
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

    fn answer(&self, id: SchemaId, subject: &str) -> Option<&Result<u64, Failure>> {
        self.answers.get(subject)?.get(&id)
    }

    fn ask(&mut self, id: SchemaId, subject: &str, part: Part, is_guess: bool) {
        let Setbacks { outage, failures } = &mut self.setbacks[usize::from(is_guess)];
        let may_ask = outage.is_none() && failures[part as usize] < FAILURES_MAX;
        let (Ok(look_up), true) = (&mut self.look_up, may_ask) else {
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
                *outage = Some(reason_of(id, &error));
                return;
            }
            Err(error) => {
                failures[part as usize] += 1;
                Err(Failure {
                    reason: reason_of(id, &error),
                    is_absent: matches!(error, RegistryCallError::Refused { status: 404, .. }),
                })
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
        self.setbacks = Default::default();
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
