//! What the comparisons of all formats share: their budget, their messages and their cached verdicts. Pure.

use std::collections::HashMap;
use std::fmt::{Display, Write};
use std::hash::Hash;

use super::{Outcome, SchemaError, check_depth, shorten};

const STEPS: usize = 4_000_000;
const MESSAGES_MAX: usize = 50;
/// Names let a flat text describe a deep type, so the bound on the nesting of the text is not enough.
const DEPTH_MAX: usize = 250;
/// What it costs to look up the verdict on a pair, and to note a pair that has none.
const LOOK_UP_STEPS: usize = 4;
const NEW_PAIR_STEPS: usize = 8;

/// Which changes a comparison accepts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Strictness {
    /// Only those after which the reader takes all data of the writer.
    #[default]
    Strict,
    /// Also some that are not truly safe, but that Confluent's registry accepts. Like that registry, it
    /// refuses one that `Strict` takes: a Protobuf field that leaves its oneof.
    Lenient,
}

/// The work that all comparisons of one request may take together. A step is about one look-up in a map.
pub struct Budget {
    steps: usize,
    pub(super) strictness: Strictness,
}

impl Default for Budget {
    fn default() -> Self {
        Self {
            steps: STEPS,
            strictness: Strictness::Strict,
        }
    }
}

impl Budget {
    /// Sets how the comparisons that spend this budget judge.
    pub fn with(self, strictness: Strictness) -> Self {
        Self { strictness, ..self }
    }

    pub(super) fn spend(&mut self, steps: usize) -> Outcome<()> {
        self.steps = self.steps.saturating_sub(steps);
        if self.steps == 0 {
            return Err(SchemaError::TooLarge(
                "The schema takes too much work to check".to_owned(),
            ));
        }
        Ok(())
    }

    /// Pays for hashing or comparing a text.
    pub(super) fn read(&mut self, text: &str) -> Outcome<()> {
        self.spend(1 + text.len() / 64)
    }
}

#[derive(Clone, Copy)]
enum Verdict {
    Fits,
    /// The pair has failed without a message. Outside of a trial it is compared again, to get one.
    FailedInTrial,
    /// The pair has failed outside of a trial.
    Reported,
}

/// One comparison. `K` names a pair of a reader's and a writer's type.
pub(super) struct Walk<'a, K> {
    pub budget: &'a mut Budget,
    /// True while the caller tries one of several alternatives. A failure then makes no message.
    pub is_trial: bool,
    reader_is_new: bool,
    path: String,
    messages: Vec<String>,
    verdicts: HashMap<K, Verdict>,
    /// The pairs that fit or are assumed to, in the order in which they were begun.
    assumed: Vec<K>,
    /// For each pair that is begun but not ended, its position in `assumed`.
    open: Vec<usize>,
}

impl<'a, K: Clone + Eq + Hash> Walk<'a, K> {
    pub(super) fn new(root: &str, reader_is_new: bool, budget: &'a mut Budget) -> Self {
        Self {
            budget,
            is_trial: false,
            reader_is_new,
            path: root.to_owned(),
            messages: Vec::new(),
            verdicts: HashMap::new(),
            assumed: Vec::new(),
            open: Vec::new(),
        }
    }

    /// Returns the verdict if it is known. Otherwise the caller compares the pair and calls `end`. Until
    /// then the pair is assumed to fit, which ends the comparison of recursive types.
    pub(super) fn begin(&mut self, pair: &K) -> Outcome<Option<bool>> {
        self.budget.spend(LOOK_UP_STEPS)?;
        match self.verdicts.get(pair) {
            Some(Verdict::Fits) => return Ok(Some(true)),
            Some(Verdict::Reported) => return Ok(Some(false)),
            Some(Verdict::FailedInTrial) if self.is_trial => return Ok(Some(false)),
            _ => {}
        }
        check_depth(self.open.len(), DEPTH_MAX)?;
        self.budget.spend(NEW_PAIR_STEPS)?;
        self.verdicts.insert(pair.clone(), Verdict::Fits);
        self.open.push(self.assumed.len());
        self.assumed.push(pair.clone());
        Ok(None)
    }

    /// Notes the verdict on the pair that was begun last, and returns `fits`.
    pub(super) fn end(&mut self, pair: K, fits: bool) -> bool {
        let start = self.open.pop().unwrap_or(0);
        // The pairs that were begun since this one may fit only because this one was assumed to. So a failed
        // trial forgets their verdicts. A failure outside of a trial need not, as it fails the whole walk.
        if !fits && self.is_trial {
            for doubtful in self.assumed.drain(start..) {
                self.verdicts.remove(&doubtful);
            }
            self.verdicts.insert(pair, Verdict::FailedInTrial);
        } else if !fits {
            self.verdicts.insert(pair, Verdict::Reported);
        }
        fits
    }

    /// Adds at most 100 characters of `step` to the path that messages name, such as `/properties/age`.
    /// Returns what `leave` needs to undo that.
    pub(super) fn enter(&mut self, step: impl Display) -> usize {
        let length = self.path.len();
        if !self.is_trial {
            let _ = write!(self.path, "/{step:.100}");
        }
        length
    }

    pub(super) fn leave(&mut self, length: usize) {
        self.path.truncate(length);
    }

    /// Notes a failure and returns false. In `what`, READER and WRITER stand for the two schemas.
    pub(super) fn fail(&mut self, kind: &str, what: &str, detail: &str) -> bool {
        if self.is_trial || self.messages.len() >= MESSAGES_MAX {
            return false;
        }
        let (new, old) = ("the new schema", "the old schema");
        let (reader, writer) = if self.reader_is_new {
            (new, old)
        } else {
            (old, new)
        };
        let what = what.replace("READER", reader).replace("WRITER", writer);
        let path = if self.path.is_empty() {
            "/"
        } else {
            shorten(&self.path, 1000)
        };
        let mut message = format!("{{errorType:'{kind}', description:'At path '{path}', {what}'");
        if !detail.is_empty() {
            let _ = write!(message, ", additionalInfo:'{}'", shorten(detail, 300));
        }
        message.push('}');
        if !self.messages.contains(&message) {
            self.messages.push(message);
        }
        false
    }

    pub(super) fn finish(mut self, fits: bool) -> Vec<String> {
        if !fits && self.messages.is_empty() {
            self.fail("TYPE_CHANGED", "READER does not accept all that WRITER does", "");
        }
        self.messages
    }
}
