//! Says what a running backup lacks, and whether a single one has succeeded.
//!
//! It turns the ledger and the failures of the jobs into the `Lacks` of a catalog, which a restore reads.
//! The user hears of them on stderr and in `kavka status`, and by the exit code of a single backup.

use std::collections::{BTreeMap, BTreeSet};

use super::{CHOOSING, READING_GROUPS, Recorder};
use crate::findings::{Wanted, judge_checkpoint};
use crate::format::{Catalog, Checkpoint, Lacks};
use kavka_cluster_client::mirror_state::KEEPING_THE_COPY_COMPLETE;
use kavka_copying::completeness::{Judgement, Kind, OnLoss, Part, Stage, TopicFate};
use kavka_copying::outcomes::{Level, Message, Outcome};
use kavka_copying::sentences::some_of;
use kavka_copying::{CopyError, CopyResult, refuse};

pub(super) const READING_ACLS: &str = "reading the ACLs";
pub(super) const READING_SCHEMAS: &str = "reading the schemas";
pub(super) const READING_SUBJECTS: &str = "reading all subjects";
/// Why a read was given up for the last checkpoint.
pub(super) const STOPPED: &str = "The backup was stopped before it got an answer.";
pub(super) const ACLS_IN_DOUBT: &str =
    "The ACLs come from a broker that may be cut off from its cluster, so they may be out of date.";
const NOT_BEGUN: &str = "Its backup has not begun yet.";

fn describe_failure(job: &str, cause: &str) -> String {
    match cause {
        STOPPED => format!(
            "The backup was stopped before it had finished {job}. It keeps any that it had read earlier, \
             which may be out of date."
        ),
        _ => format!("The backup has failed in {job}. {cause:.1000}"),
    }
}

impl Recorder<'_> {
    fn failure_in(&self, job: &str) -> Option<String> {
        let failures = self.jobs.failures.borrow();
        Some(describe_failure(job, failures.get(job)?))
    }

    /// The topics that the backup has begun, and may no longer read. Waiting does not bring their records.
    fn denied_topics(&self) -> BTreeSet<String> {
        let ledger = self.ledger.borrow();
        let hidden = ledger.topics.iter().filter(|(_, it)| it.is_hidden);
        let mut names = BTreeSet::from_iter(hidden.map(|(name, _)| name.clone()));
        for (name, follower) in self.following.followers().iter() {
            if follower.obstacle().is_some_and(CopyError::is_denial) {
                names.insert(name.topic.to_string());
            }
        }
        names
    }

    /// The chosen topics that the backup has not begun and may not describe, each with that reason.
    fn unseen_topics(&self) -> BTreeMap<String, String> {
        let mut names = self.hidden_topics.borrow().clone();
        names.retain(|name| !self.ledger.borrow().topics.contains_key(name));
        let reason = "The backup's user may not describe it. If it was deleted with its ACLs, leave it out \
                      with --exclude-topics.";
        names.into_iter().map(|name| (name, reason.to_owned())).collect()
    }

    /// What the manifests lack as they are now. `before` is what the last checkpoint lacked.
    pub(super) fn lacks(&self, checkpoint: &Checkpoint, before: Lacks) -> Lacks {
        let ledger = self.ledger.borrow();
        let mut lacks = Lacks {
            topics: ledger.left_out.clone(),
            records: ledger.loss.clone().map(|(_, text)| text),
            groups: self.failure_in(READING_GROUPS),
            knows_groups: ledger.knows_groups && checkpoint.complete_ms.is_none(),
            young_topics: ledger.young_topics.clone(),
            expected_topics: ledger.expected_topics.clone(),
            unread_groups: ledger.unread_groups.clone(),
            hidden_groups: self.hidden_groups.borrow().first().cloned(),
            ..Lacks::default()
        };
        // A process that has just started may not have met these obstacles yet.
        if !self.has_completed.get() {
            // The complete time is that of an earlier run, for which the user may have chosen fewer topics.
            // A topic that such a run has merely expected is newer than that time.
            for name in ledger.expected_topics.keys() {
                let is_newer = before.expected_topics.contains_key(name) && !before.topics.contains_key(name);
                if checkpoint.complete_ms.is_some() && !is_newer && ledger.may_lack_old_records(name) {
                    let reason = || NOT_BEGUN.to_owned();
                    lacks.topics.entry(name.clone()).or_insert_with(reason);
                }
            }
            lacks.topics.extend(
                before
                    .topics
                    .into_iter()
                    .filter(|(_, reason)| reason != NOT_BEGUN),
            );
            lacks.groups = lacks.groups.or(before.groups);
            lacks.young_topics.extend(before.young_topics);
            lacks.unread_groups.extend(before.unread_groups);
            lacks.hidden_groups = lacks.hidden_groups.or(before.hidden_groups);
        }
        // A topic of an earlier run is not fetched either until its configs are read.
        lacks
            .topics
            .retain(|name, _| ledger.topics.get(name).is_none_or(|it| !it.course.has_configs()));
        lacks.topics.extend(self.unseen_topics());
        for name in self.denied_topics() {
            let reason = "The backup's user may not read it, so any newer records are missing.";
            lacks.topics.insert(name, reason.to_owned());
        }
        lacks
    }

    /// The schemas and ACLs are read later than the manifests are taken.
    pub(super) fn with_schemas_and_acls(&self, mut lacks: Lacks, checkpoint: &Checkpoint) -> Lacks {
        lacks.schemas = self.failure_in(READING_SUBJECTS);
        lacks.newer_schemas = self.failure_in(READING_SCHEMAS);
        lacks.newer_acls = self.failure_in(READING_ACLS);
        // No later checkpoint catches up with a registry that cannot be used.
        let is_unusable = matches!(*self.registry.borrow(), Err(CopyError::Refused(_)));
        if checkpoint.schemas.is_none() || is_unusable && lacks.newer_schemas.is_some() {
            lacks.schemas = lacks.newer_schemas.take();
        } else if self.lacks_registry() {
            let text = "The schemas are from an earlier run, because the backup now has no registry.";
            lacks.newer_schemas = Some(text.to_owned());
        }
        if checkpoint.acls.is_none() {
            let text = "The backup has no ACLs, because its user lacks Describe on the cluster.";
            lacks.newer_acls.get_or_insert(text.to_owned());
        }
        lacks
    }

    /// The last time of a vanished cluster still lacks all that the one before it did.
    pub(super) fn add_lacks_of_last_copy(&self, lacks: &mut Lacks) {
        let ledger = self.ledger.borrow();
        lacks.young_topics.extend(ledger.young_topics.iter().cloned());
        lacks.unread_groups.extend(ledger.unread_groups.iter().cloned());
        lacks.groups = self.failure_in(READING_GROUPS).or(lacks.groups.take());
        lacks.records = ledger.loss.clone().map(|(_, text)| text).or(lacks.records.take());
        lacks.newer_acls = self.failure_in(READING_ACLS).or(lacks.newer_acls.take());
        if !self.lacks_registry() {
            let text =
                "If the registry was lost with the cluster, the schemas of the last records may be missing.";
            lacks.newer_schemas = self.failure_in(READING_SCHEMAS).or(Some(text.to_owned()));
        }
    }

    /// Keeps the findings for `kavka status`, and prints the new ones.
    pub(super) fn note_findings(&self, checkpoint: &Checkpoint, catalog: &Catalog) {
        // The line of each checkpoint and the report both tell already how far the backup lags.
        let caught_up = Checkpoint {
            complete_ms: Some(checkpoint.at_ms),
            ..Checkpoint::default()
        };
        let judgement = judge_checkpoint(&caught_up, catalog, &Wanted::ALL);
        let verdict = match judgement.is_complete() || self.settings.on_loss == OnLoss::Accept {
            true => Ok(()),
            false => Err(CopyError::Refused(
                judgement.summary(Kind::is_loss).join(" ").into(),
            )),
        };
        self.jobs.note(KEEPING_THE_COPY_COMPLETE, verdict);
        let mut notes = judgement.first_findings(|_| true);
        notes.extend(self.keeping.explain(checkpoint).map(Message::from));
        let half_restored = some_of(self.ledger.borrow().being_restored.iter().cloned());
        if !half_restored.is_empty() {
            notes.push(
                Outcome::AwaitsRestores {
                    topics: half_restored,
                }
                .into(),
            );
        }
        let mut told =
            BTreeSet::from_iter(self.notes.replace(notes.iter().map(Message::to_string).collect()));
        told.extend(
            catalog
                .lacks
                .hidden_groups
                .iter()
                .chain(&catalog.lacks.records)
                .cloned(),
        );
        for note in notes.into_iter().filter(|it| !told.contains(&**it)) {
            self.backup.remark(Level::Note.of(note));
        }
    }

    /// A single backup that has all records has no later chance to get the rest.
    pub(super) fn judge_single_run(&self) -> CopyResult {
        if self.failure_in(CHOOSING).is_some() {
            refuse!("No topic was backed up.");
        }
        let mut judgement = Judgement::default();
        for (name, reason) in self.unseen_topics() {
            judgement.topic(&name, &TopicFate::LeftOut(reason), Stage::Final);
        }
        for text in &*self.hidden_groups.borrow() {
            judgement.add(Kind::Unseen, Part::Groups, text);
        }
        for (job, part) in [
            (READING_GROUPS, Part::Groups),
            (READING_SCHEMAS, Part::Schemas),
            (READING_SUBJECTS, Part::Schemas),
            (READING_ACLS, Part::Acls),
        ] {
            if let Some(failure) = self.jobs.failures.borrow().get(job) {
                let text = format!("The backup has the records, but not all that goes with them. {failure}");
                judgement.add(Kind::Unseen, part, text);
            }
        }
        judgement.conclude(self.settings.on_loss, &self.backup.print_remark)
    }
}

#[cfg(test)]
mod verdict_test {
    use super::*;

    #[test]
    fn read_that_a_stop_cuts_short_is_not_called_a_failure() {
        let cause = CopyError::Refused(STOPPED.into()).to_string();
        let text = describe_failure(READING_ACLS, &cause);
        assert!(text.contains("out of date") && !text.contains("failed"), "{text}");
        assert_eq!(
            describe_failure(READING_ACLS, "Denied."),
            "The backup has failed in reading the ACLs. Denied."
        );
    }
}
