//! The answers of the registry and the open questions, by subject and within bounds. Pure.

use std::collections::{BTreeMap, HashMap, VecDeque};

use super::{CheckedSubject, IdAnswer, IdQuestion, LookUpResult};
use kavka_io::clock::MonotonicMs;
use kavka_record::framing::SchemaId;

const BYTES_MAX: usize = 256 << 20;
/// What an id takes besides its schema.
const ID_BYTES: usize = 256;
/// These bound the open questions of a subject, its answers `Foreign`, and the batches of each.
const QUESTIONS_MAX: usize = 32;
const BATCHES_MAX: usize = 256;
/// An id in use is looked up again after this time, because it may have been deleted for good.
const REFRESH_MS: i64 = 300_000;
const UNUSED_MS: i64 = 3_600_000;
/// A failure is remembered this long. Meanwhile no batch waits for its subject, so that the other topics of
/// its connection go on. Counting believes the answer `Foreign` as long.
const FAILURE_MS: i64 = 30_000;
/// Counting must not slow a producer down. So it waits for a subject only once in this time, unless the id
/// fits. After this time it also has a foreign id looked up again, without waiting.
const COUNTING_MS: i64 = 5000;
const LATE: &str = "It has not answered in time.";

/// An id, and the checksums of the batches that have asked for it.
pub(super) struct AskedId {
    pub id: SchemaId,
    batches: Vec<u32>,
}

struct FittingId {
    answer: IdAnswer,
    bytes: usize,
    asked_ms: MonotonicMs,
}

#[derive(Default)]
struct SubjectIds {
    fitting: BTreeMap<SchemaId, FittingId>,
    questions: VecDeque<AskedId>,
    /// The latest comes first.
    foreign: VecDeque<(AskedId, MonotonicMs)>,
    failure: Option<(String, MonotonicMs)>,
    counting_waits_from_ms: MonotonicMs,
    /// True from its first open question until the end of its last turn.
    is_queued: bool,
}

impl SubjectIds {
    fn failure(&self, now_ms: MonotonicMs) -> Option<&String> {
        let (reason, failed_ms) = self.failure.as_ref()?;
        (now_ms - *failed_ms < FAILURE_MS).then_some(reason)
    }

    fn place_in_foreign(&self, question: IdQuestion<'_>, now_ms: MonotonicMs) -> Option<usize> {
        self.foreign.iter().position(|(asked, answered_ms)| {
            asked.id == question.id
                && match question.batch {
                    Some(batch) => asked.batches.contains(&batch),
                    None => now_ms - *answered_ms < FAILURE_MS,
                }
        })
    }
}

#[derive(Default)]
pub(super) struct KnownIds {
    /// The caller sets this before each call.
    pub now_ms: MonotonicMs,
    subjects: HashMap<CheckedSubject, SubjectIds, foldhash::fast::RandomState>,
    /// The subjects that wait for their turn.
    turns: VecDeque<CheckedSubject>,
    bytes: usize,
    swept_ms: MonotonicMs,
}

impl KnownIds {
    pub fn has_questions(&self) -> bool {
        !self.turns.is_empty()
    }

    pub fn take_answer(&mut self, question: IdQuestion<'_>) -> Option<IdAnswer> {
        let ids = self.subjects.get_mut(question.subject)?;
        let Some(fitting) = ids.fitting.get_mut(&question.id) else {
            let place = ids.place_in_foreign(question, self.now_ms)?;
            let (asked, answered_ms) = ids.foreign.get_mut(place)?;
            asked.batches.retain(|batch| Some(*batch) != question.batch);
            if question.batch.is_none() && self.now_ms - *answered_ms >= COUNTING_MS && !ids.is_queued {
                self.enqueue(question);
            }
            return Some(IdAnswer::Foreign);
        };
        let answer = fitting.answer.clone();
        if self.now_ms - fitting.asked_ms >= REFRESH_MS {
            fitting.asked_ms = self.now_ms;
            self.enqueue(IdQuestion {
                batch: None,
                ..question
            });
        }
        Some(answer)
    }

    pub fn ask(&mut self, question: IdQuestion<'_>) -> Result<(), String> {
        let ids = self.subjects.entry(question.subject.clone()).or_default();
        if question.batch.is_none() {
            if self.now_ms < ids.counting_waits_from_ms {
                // The answer serves the writer's next batch. A short queue keeps the next wait short.
                if ids.questions.is_empty() {
                    self.enqueue(question);
                }
                return Err(LATE.to_owned());
            }
            ids.counting_waits_from_ms = self.now_ms + COUNTING_MS;
        }
        let failure = ids.failure(self.now_ms).cloned();
        match self.enqueue(question) {
            true => failure.map_or(Ok(()), Err),
            false => Err("Too many unknown ids are being looked up for this topic.".to_owned()),
        }
    }

    /// Returns false if there is no room.
    fn enqueue(&mut self, IdQuestion { subject, id, batch }: IdQuestion<'_>) -> bool {
        let ids = self.subjects.entry(subject.clone()).or_default();
        let has_room = ids.questions.len() < QUESTIONS_MAX;
        match ids.questions.iter_mut().find(|asked| asked.id == id) {
            Some(asked) if batch.is_none_or(|batch| asked.batches.contains(&batch)) => {}
            Some(asked) if asked.batches.len() < BATCHES_MAX => asked.batches.extend(batch),
            None if has_room => ids.questions.push_back(AskedId {
                id,
                batches: Vec::from_iter(batch),
            }),
            _ => return false,
        }
        if !std::mem::replace(&mut ids.is_queued, true) {
            self.turns.push_back(subject.clone());
        }
        true
    }

    pub fn is_settled(&self, question: IdQuestion<'_>) -> bool {
        self.subjects.get(question.subject).is_none_or(|ids| {
            ids.fitting.contains_key(&question.id)
                || ids.place_in_foreign(question, self.now_ms).is_some()
                || ids.failure(self.now_ms).is_some()
        })
    }

    pub fn give_up(&mut self, question: IdQuestion<'_>) {
        if let Some(ids) = self.subjects.get_mut(question.subject) {
            ids.failure = Some((LATE.to_owned(), self.now_ms));
        }
    }

    pub fn outage(&self) -> Option<String> {
        self.subjects
            .values()
            .filter_map(|ids| ids.failure(self.now_ms))
            .max()
            .cloned()
    }

    pub fn begin_turn(&mut self) -> Option<(CheckedSubject, AskedId)> {
        let subject = self.turns.pop_front()?;
        let asked = self.subjects.get_mut(&subject)?.questions.pop_front()?;
        Some((subject, asked))
    }

    pub fn end_turn(&mut self, subject: CheckedSubject) {
        match self.subjects.get_mut(&subject) {
            Some(ids) if ids.questions.is_empty() => ids.is_queued = false,
            _ => self.turns.push_back(subject),
        }
    }

    pub fn learn(&mut self, subject: &CheckedSubject, asked: AskedId, result: LookUpResult) {
        if self.now_ms - self.swept_ms >= REFRESH_MS {
            self.forget_until(self.now_ms - UNUSED_MS);
        }
        let ids = self.subjects.entry(subject.clone()).or_default();
        let (answer, bytes) = match result {
            Ok((answer, bytes)) => (answer, bytes + ID_BYTES),
            Err(reason) => return ids.failure = Some((reason, self.now_ms)),
        };
        ids.failure = None;
        self.bytes -= ids.fitting.remove(&asked.id).map_or(0, |former| former.bytes);
        if let IdAnswer::Foreign = answer {
            ids.foreign.truncate(QUESTIONS_MAX - 1);
            return ids.foreign.push_front((asked, self.now_ms));
        }
        ids.questions.retain(|other| other.id != asked.id);
        ids.counting_waits_from_ms = self.now_ms;
        let asked_ms = self.now_ms;
        ids.fitting.insert(
            asked.id,
            FittingId {
                answer,
                bytes,
                asked_ms,
            },
        );
        self.bytes += bytes;
        if self.bytes > BYTES_MAX {
            self.make_room();
        }
    }

    /// The subject that holds the most loses its schemas, so that one team cannot displace those of all.
    fn make_room(&mut self) {
        let held = |ids: &SubjectIds| ids.fitting.values().map(|it| it.bytes).sum::<usize>();
        let mut all = Vec::from_iter(self.subjects.values_mut().map(|ids| (held(ids), ids)));
        all.sort_unstable_by_key(|(bytes, _)| *bytes);
        while self.bytes > BYTES_MAX / 8 * 7
            && let Some((bytes, ids)) = all.pop()
        {
            ids.fitting.clear();
            self.bytes -= bytes;
        }
    }

    fn forget_until(&mut self, until_ms: MonotonicMs) {
        let now_ms = self.now_ms;
        self.subjects.retain(|_, ids| {
            ids.fitting.retain(|_, it| it.asked_ms > until_ms);
            ids.foreign
                .retain(|(_, answered_ms)| now_ms - *answered_ms < FAILURE_MS);
            ids.is_queued
                || !ids.fitting.is_empty()
                || !ids.foreign.is_empty()
                || ids.failure(now_ms).is_some()
        });
        let fitting = self.subjects.values().flat_map(|ids| ids.fitting.values());
        (self.bytes, self.swept_ms) = (fitting.map(|it| it.bytes).sum(), now_ms);
    }
}
