//! Checks the keys and values of one batch against their schemas, while the log validates it.
//!
//! The validation cannot wait. So if it meets an id that is new here, it asks for that and fails. The produce
//! then waits for the answer, and validates the batch again.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::ReplicaManager;
use kavka_activity::schema_link::{CheckedSubject, IdAnswer, IdQuestion, SchemaLink};
use kavka_concepts::ConfigResource;
use kavka_config::TAKES_DEAD_LETTERS;
use kavka_config::topic_guards::schema_checks::{CheckLists, CheckMode};
use kavka_log::validator::{INSPECTED_BYTES_MAX, Inspector, ValidationError};
use kavka_record::effort::Allowance;
use kavka_record::framing::{Part, SchemaId, framed};
use kavka_record::{BatchHeader, RawRecord, RecordError};

/// How long a request waits for all its schemas. The next requests of its connection wait as long.
const LOOK_UP_PATIENCE: Duration = Duration::from_secs(1);
/// A small batch can inflate to gigabytes. Work is charged by its worst case, and time depends on the load,
/// so a batch is refused only if it goes on for that time after that work.
const BATCH_WORK_MAX: u64 = 4 << 30;
const BATCH_TIME_MAX: Duration = Duration::from_secs(5);
/// What it costs to word a reason.
const WORK_PER_REASON: u64 = 2000;
/// Each dead letter of a share group has this header.
const DEAD_LETTER_HEADER: &[u8] = b"__dlq.errors.topic";

/// The records of a batch that do not fit their schemas.
#[derive(Debug, Clone)]
pub struct UnfitInBatch {
    pub records: u64,
    /// That of the first.
    pub reason: String,
}

impl ReplicaManager {
    pub fn set_check_lists(&self, lists: &CheckLists) {
        let has_entries = !lists.by_key().is_empty();
        self.check_lists
            .store(has_entries.then(|| Arc::new(lists.clone())));
    }

    /// Returns `None` if the batch is not checked.
    pub(crate) fn batch_check(
        &self,
        topic: &Arc<str>,
        records: &[u8],
        is_of_node: impl Fn() -> bool,
    ) -> Option<Box<BatchCheck>> {
        let checks = self.check_lists.load().as_ref()?.for_topic(topic)?;
        let image = self.metadata.load();
        let configs = image.configs.get(&ConfigResource::topic(topic));
        let switch = configs.and_then(|configs| configs.get(TAKES_DEAD_LETTERS));
        let takes_dead_letters = switch.is_some_and(|text| text.trim().eq_ignore_ascii_case("true"));
        // The validator refuses a batch without a header.
        let batch = BatchHeader::parse(records).ok()?.crc;
        let part_check = |part| {
            let mode = checks.modes[part as usize];
            (mode != CheckMode::default()).then(|| PartCheck {
                subject: CheckedSubject {
                    topic: topic.clone(),
                    part,
                    has_record_names: checks.has_record_names,
                },
                mode,
                batch: mode.refuses_ids.then_some(batch),
                last: None,
                foreign: None,
                unknown: None,
                busy_since: None,
            })
        };
        Some(Box::new(BatchCheck {
            link: self.schema_link.clone(),
            parts: Part::BOTH.map(part_check),
            passes_dead_letters: takes_dead_letters && is_of_node(),
            is_late: false,
            unfit: None,
        }))
    }
}

pub(crate) struct BatchCheck {
    link: Arc<SchemaLink>,
    parts: [Option<PartCheck>; 2],
    /// Dead letters are the records that a consumer could not read, so they need not fit.
    passes_dead_letters: bool,
    /// True once the request has waited for as long as it may.
    is_late: bool,
    /// What the last validation has found, whether it has refused those records or only counted them.
    pub unfit: Option<UnfitInBatch>,
}

struct PartCheck {
    subject: CheckedSubject,
    mode: CheckMode,
    batch: Option<u32>,
    /// Most batches have only one id.
    last: Option<(SchemaId, Option<IdAnswer>)>,
    /// The link gives this answer only once, so it is kept for later validations.
    foreign: Option<SchemaId>,
    /// The first id of this validation for which there is no answer.
    unknown: Option<SchemaId>,
    /// When this validation went beyond `BATCH_WORK_MAX`.
    busy_since: Option<Instant>,
}

/// Why a key or a value does not fit.
struct Misfit {
    /// It continues the sentence "The value ...".
    predicate: String,
    is_refused: bool,
}

impl PartCheck {
    fn question(&self, id: SchemaId) -> IdQuestion<'_> {
        IdQuestion {
            subject: &self.subject,
            id,
            batch: self.batch,
        }
    }

    /// A null key or value always fits, because it may be a tombstone.
    fn judge(
        &mut self,
        record: Option<&RawRecord<'_>>,
        link: &SchemaLink,
        allowance: &Allowance,
    ) -> Result<Option<Misfit>, RecordError> {
        let (part, mode) = (self.subject.part, self.mode);
        let misfit = |is_refused, predicate| {
            Ok(Some(Misfit {
                predicate,
                is_refused,
            }))
        };
        let Some(record) = record else {
            let size = INSPECTED_BYTES_MAX >> 20;
            return misfit(
                mode.refuses_ids,
                format!("is in a record of over {size} MiB, which is not checked."),
            );
        };
        let Some(bytes) = part.of(record) else {
            return Ok(None);
        };
        let Some((id, payload)) = framed(record, part, bytes) else {
            return misfit(
                mode.refuses_ids,
                "names no schema, neither in a prefix nor in a header.".to_owned(),
            );
        };
        if self.last.as_ref().is_none_or(|(last, _)| *last != id) {
            let answer = match self.foreign == Some(id) {
                true => Some(IdAnswer::Foreign),
                false => link.take_answer(self.question(id)),
            };
            self.last = Some((id, answer));
        }
        match self.last.as_ref().and_then(|(_, answer)| answer.as_ref()) {
            None => _ = self.unknown.get_or_insert(id),
            Some(IdAnswer::Foreign) => {
                self.foreign = Some(id);
                let subject = part.subject(&self.subject.topic);
                return misfit(
                    mode.refuses_ids,
                    format!("names the schema {id}, which is not in the subject {subject}."),
                );
            }
            Some(IdAnswer::Fits(Some(schema))) if mode.reads_payloads => {
                if allowance.spent() > BATCH_WORK_MAX
                    && self.busy_since.get_or_insert_with(Instant::now).elapsed() > BATCH_TIME_MAX
                {
                    return misfit(
                        mode.refuses_payloads,
                        "is in a batch that takes too much work to check.".to_owned(),
                    );
                }
                if let Some(reason) = schema.check(&payload, allowance)? {
                    return misfit(
                        mode.refuses_payloads,
                        format!("does not fit its schema {id}. {reason}"),
                    );
                }
            }
            Some(IdAnswer::Fits(_)) => {}
        }
        Ok(None)
    }
}

impl Inspector for BatchCheck {
    fn begin(&mut self) {
        self.unfit = None;
        for part in self.parts.iter_mut().flatten() {
            (part.last, part.unknown, part.busy_since) = (None, None, None);
        }
    }

    fn inspect(
        &mut self,
        record: Option<&RawRecord<'_>>,
        allowance: &Allowance,
    ) -> Result<Option<String>, RecordError> {
        let is_dead_letter =
            |record: &RawRecord<'_>| record.headers().any(|(key, _)| key == DEAD_LETTER_HEADER);
        if self.passes_dead_letters && record.is_some_and(is_dead_letter) {
            return Ok(None);
        }
        let mut worst = None;
        for part in self.parts.iter_mut().flatten() {
            if let Some(misfit) = part.judge(record, &self.link, allowance)? {
                allowance.spend(WORK_PER_REASON)?;
                let reason = format!("The {} {}", part.subject.part.name(), misfit.predicate);
                worst = worst.max(Some((misfit.is_refused, reason)));
            }
        }
        let Some((is_refused, reason)) = worst else {
            return Ok(None);
        };
        let first = || UnfitInBatch {
            records: 0,
            reason: reason.clone(),
        };
        self.unfit.get_or_insert_with(first).records += 1;
        Ok(is_refused.then_some(reason))
    }

    fn conclude(&mut self) -> Result<(), ValidationError> {
        let mut outcome = Ok(());
        for part in self.parts.iter_mut().flatten() {
            let Some(id) = part.unknown else { continue };
            match self.link.ask(part.question(id)) {
                Ok(()) if !self.is_late => outcome = Err(ValidationError::SchemaAwaited),
                // Records that are only counted never depend on the registry.
                _ if !part.mode.refuses_ids => part.unknown = None,
                asked => {
                    let reason = asked.err().unwrap_or("It has not answered in time.".to_owned());
                    return Err(ValidationError::RegistryUnavailable(format!(
                        "The schema {id} cannot be looked up in the schema registry now. {reason}"
                    )));
                }
            }
        }
        outcome
    }
}

impl BatchCheck {
    /// Waits for what the last validation has asked for. The first wait of a request sets its `deadline`.
    pub async fn await_schemas(&mut self, deadline: &mut Option<Instant>) {
        let deadline = *deadline.get_or_insert_with(|| Instant::now() + LOOK_UP_PATIENCE);
        for part in self.parts.iter().flatten() {
            if let Some(id) = part.unknown {
                self.link.wait(part.question(id), deadline).await;
            }
        }
        self.is_late = Instant::now() >= deadline;
    }
}
