//! Judges whether a copy has all that the user chose. Pure.
//!
//! `check`, `verify`, `promote`, a backup, a restore and the reports for `kavka status` all tell a
//! `Judgement` what they have seen, and it alone decides what is a loss. A loss fails the command unless
//! the user accepts it. Every other finding is only named.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use crate::outcomes::{Level, Message, Outcome};
use crate::{CopyError, CopyResult, refuse};
use kavka_cluster_client::mirror_state::Phase;
use kavka_concepts::TopicPartition;
use kavka_io::switches::{Rule, is_off};

/// So many findings of one kind about one part are named, and the others are counted.
const NAMED_MAX: usize = 20;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Part {
    Topics,
    Records,
    Configs,
    Groups,
    Schemas,
    Acls,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// The source has it and the copy does not, and waiting will not change that.
    Missing,
    /// The user chose it, but it cannot be copied.
    LeftOut,
    /// The user chose it, but it could not be read, so nobody knows whether the copy has it.
    Unseen,
    /// It would keep something from being copied. Only `check` looks for these, and no flag accepts one.
    Obstacle,
    /// It is on its way.
    Lag,
    /// The user did not choose it.
    Excluded,
    DeletedAtSource,
    /// The destination refuses a config, so the copy has a value that deletes nothing.
    Replaced,
    /// A registry's list may leave out subjects, and no request can tell whether it does.
    MayBeHidden,
}

impl Kind {
    pub fn is_loss(self) -> bool {
        matches!(
            self,
            Self::Missing | Self::LeftOut | Self::Unseen | Self::Obstacle
        )
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    /// The copy goes on, so what it lacks at its end is lag.
    Growing,
    /// Nothing more will be copied.
    Final,
}

impl Stage {
    /// What it means that something is not copied yet.
    pub fn shortfall(self) -> Kind {
        match self {
            Self::Growing => Kind::Lag,
            Self::Final => Kind::Missing,
        }
    }
}

/// What a command does about a loss. `--accept-loss` and `--force` accept it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OnLoss {
    Fail,
    Accept,
}

/// How the user makes a topic complete.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cure {
    Run,
    Mark,
    Recopy,
    Resend,
}

impl Cure {
    /// A promoted topic may have the only copy of newer records, so it must not be deleted.
    pub fn of_records(phase: &Phase) -> Self {
        match phase {
            Phase::Opening { .. } | Phase::Promoted { .. } => Self::Resend,
            _ => Self::Recopy,
        }
    }
}

/// What has become of a topic that the user chose, unless it is simply being copied.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TopicFate {
    NotBegun,
    LeftOut(String),
    Stopped(String),
    CopyDeleted,
    /// The source does not list it. Kafka answers alike if it is deleted and if the user may not see it.
    Unlisted,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Judgement {
    findings: BTreeMap<(Kind, Part), BTreeSet<Message>>,
    /// The topics that need each cure.
    cures: BTreeMap<Cure, BTreeSet<String>>,
}

fn offsets_in(range: &Range<i64>) -> String {
    format!("the offsets {} to {}", range.start, range.end - 1)
}

/// The offsets that the source still has, and that lie before the start of the copy's log.
pub fn lacking_beginning(source: &Range<i64>, copy: &Range<i64>) -> Option<Range<i64>> {
    let lacking = source.start..copy.start.min(source.end);
    (!lacking.is_empty() && !is_off(Rule::JudgeLogStarts)).then_some(lacking)
}

impl Judgement {
    /// `text` is one or more whole sentences that name their subject.
    pub fn add(&mut self, kind: Kind, part: Part, text: impl Into<Message>) {
        self.findings.entry((kind, part)).or_default().insert(text.into());
    }

    pub fn obstacles(&mut self, part: Part, texts: impl IntoIterator<Item = impl ToString>) {
        for text in texts {
            self.add(Kind::Obstacle, part, text.to_string());
        }
    }

    pub fn advise(&mut self, cure: Cure, topic: &str) {
        self.cures.entry(cure).or_default().insert(topic.to_owned());
    }

    pub fn cures(&self) -> &BTreeMap<Cure, BTreeSet<String>> {
        &self.cures
    }

    pub fn lost_mark(&mut self, kind: Kind, topic: &str) {
        let text =
            format!("The copy of {topic} has lost its mark, so producers can write, and nothing is copied.");
        self.add(kind, Part::Topics, text);
        self.advise(Cure::Mark, topic);
    }

    pub fn topic(&mut self, name: &str, fate: &TopicFate, stage: Stage) {
        let (kind, text) = match fate {
            TopicFate::NotBegun => (stage.shortfall(), format!("{name} is not copied yet.")),
            TopicFate::LeftOut(reason) => (Kind::LeftOut, format!("{name} is left out. {reason}")),
            TopicFate::Stopped(reason) => (Kind::Missing, format!("{name} is stopped. {reason}")),
            TopicFate::CopyDeleted => (
                Kind::Missing,
                format!("The copy of {name} was deleted at the destination."),
            ),
            TopicFate::Unlisted => (
                Kind::DeletedAtSource,
                format!("The source has no topic {name}, or does not show it to this user."),
            ),
        };
        self.add(kind, Part::Topics, text);
    }

    /// Compares both ends of a log. Each range goes from the log start to the log end. Read the copy's
    /// first, because it follows the source's and could otherwise seem to be ahead.
    pub fn log(&mut self, name: &TopicPartition, source: Range<i64>, copy: Range<i64>, stage: Stage) {
        if source.start < 0 || source.end < 0 {
            let text = format!("The source does not tell where {name} begins and ends.");
            return self.add(Kind::Unseen, Part::Records, text);
        }
        if let Some(lacking) = lacking_beginning(&source, &copy) {
            let offsets = offsets_in(&lacking);
            let text = format!("The copy of {name} lacks {offsets}, which the source still has.");
            self.add(Kind::Missing, Part::Records, text);
        }
        let overtaken = copy.end..source.start;
        if copy.end > 0 && !overtaken.is_empty() {
            let offsets = offsets_in(&overtaken);
            let text = format!("The source has deleted {offsets} of {name}, which the copy never got.");
            self.add(Kind::DeletedAtSource, Part::Records, text);
        }
        let rest = copy.end.max(source.start)..source.end;
        if !rest.is_empty() {
            let offsets = offsets_in(&rest);
            let text = match stage {
                Stage::Growing => format!("The copy of {name} does not have {offsets} yet."),
                Stage::Final => format!("The source has {offsets} of {name}, beyond the end of the copy."),
            };
            self.add(stage.shortfall(), Part::Records, text);
        }
    }

    /// Notes that a part could not be compared, if `result` is an error. `what` is such as "The ACLs".
    pub fn seen<T>(&mut self, part: Part, what: &str, result: CopyResult<T>) -> Option<T> {
        let note = |error: CopyError| {
            self.add(
                Kind::Unseen,
                part,
                Message::from(format!("{what} could not be compared.")).and(" ", error),
            )
        };
        result.map_err(note).ok()
    }

    pub fn merge(&mut self, other: Self) {
        for (key, texts) in other.findings {
            self.findings.entry(key).or_default().extend(texts);
        }
        for (cure, topics) in other.cures {
            self.cures.entry(cure).or_default().extend(topics);
        }
    }

    pub fn only(mut self, is_wanted: impl Fn(Kind) -> bool) -> Self {
        self.findings.retain(|(kind, _), _| is_wanted(*kind));
        self
    }

    pub fn without(mut self, named: &Self) -> Self {
        self.findings.retain(|key, texts| {
            texts.retain(|text| named.findings.get(key).is_none_or(|it| !it.contains(text)));
            !texts.is_empty()
        });
        self
    }

    pub fn is_complete(&self) -> bool {
        !self.findings.keys().any(|(kind, _)| kind.is_loss())
    }

    /// Every loss, since nobody can accept one that is not named.
    fn each_loss(&self) -> impl Iterator<Item = &Message> {
        let losses = self.findings.iter().filter(|((kind, _), _)| kind.is_loss());
        losses.flat_map(|(_, texts)| texts)
    }

    pub fn outcomes(&self) -> impl Iterator<Item = &Outcome> {
        self.findings.values().flatten().flat_map(Message::outcomes)
    }

    pub fn losses(&self) -> Vec<String> {
        self.each_loss().map(Message::to_string).collect()
    }

    /// The first findings of each wanted kind. They are few enough for a report to `kavka status`.
    pub fn first_findings(&self, is_wanted: impl Fn(Kind) -> bool) -> Vec<Message> {
        let mut lines = Vec::new();
        for (_, texts) in self.findings.iter().filter(|((kind, _), _)| is_wanted(*kind)) {
            lines.extend(texts.iter().take(NAMED_MAX).cloned());
            if texts.len() > NAMED_MAX {
                let count = texts.len() - NAMED_MAX;
                lines.push(format!("There are {count} more findings of this kind.").into());
            }
        }
        lines
    }

    /// The first findings as they are stored.
    pub fn summary(&self, is_wanted: impl Fn(Kind) -> bool) -> Vec<String> {
        Vec::from_iter(self.first_findings(is_wanted).iter().map(Message::to_string))
    }

    /// The findings that are no loss.
    pub fn notes(&self) -> Vec<String> {
        self.summary(|kind| !kind.is_loss())
    }

    /// Names the findings through `remark`, which prints to stderr, and fails at a loss that is not accepted.
    pub fn conclude(&self, on_loss: OnLoss, remark: &dyn Fn(&Message)) -> CopyResult {
        for note in self.first_findings(|kind| !kind.is_loss()) {
            remark(&Level::Note.of(note));
        }
        let level = match on_loss {
            OnLoss::Fail => Level::Problem,
            OnLoss::Accept => Level::AcceptedLoss,
        };
        for loss in self.each_loss() {
            remark(&level.of(loss.clone()));
        }
        if on_loss == OnLoss::Fail && !self.is_complete() {
            refuse!(Outcome::Incomplete);
        }
        Ok(())
    }
}

#[cfg(test)]
mod completeness_test {
    use std::cell::RefCell;

    use super::*;

    fn kinds(judgement: &Judgement) -> Vec<Kind> {
        judgement.findings.keys().map(|it| it.0).collect()
    }

    fn concluded(judgement: &Judgement, on_loss: OnLoss) -> (CopyResult, Vec<String>) {
        let lines = RefCell::new(Vec::new());
        let result = judgement.conclude(on_loss, &|line| lines.borrow_mut().push(line.to_string()));
        (result, lines.into_inner())
    }

    #[test]
    fn both_ends_of_a_log_count() {
        use Kind::{DeletedAtSource, Lag, Missing, Unseen};
        for (source, copy, stage, expected) in [
            (0..110, 0..110, Stage::Final, vec![]),
            (50..110, 0..110, Stage::Final, vec![]),
            (110..110, 110..110, Stage::Final, vec![]),
            (0..110, 100..110, Stage::Growing, vec![Missing]),
            (0..110, 110..110, Stage::Growing, vec![Missing]),
            (0..110, 0..100, Stage::Growing, vec![Lag]),
            (0..110, 0..100, Stage::Final, vec![Missing]),
            (50..110, 0..0, Stage::Growing, vec![Lag]),
            (50..110, 0..20, Stage::Growing, vec![Lag, DeletedAtSource]),
            (-1..-1, 0..0, Stage::Growing, vec![Unseen]),
        ] {
            let mut judgement = Judgement::default();
            judgement.log(&TopicPartition::new("a", 0), source.clone(), copy.clone(), stage);
            assert_eq!(kinds(&judgement), expected, "{source:?} and {copy:?}");
        }
    }

    #[test]
    fn topic_that_is_not_begun_is_lag_until_the_copy_ends() {
        for (fate, expected) in [
            (TopicFate::NotBegun, [true, false]),
            (TopicFate::Unlisted, [true, true]),
            (TopicFate::CopyDeleted, [false, false]),
            (TopicFate::LeftOut(String::new()), [false, false]),
            (TopicFate::Stopped(String::new()), [false, false]),
        ] {
            let is_complete = [Stage::Growing, Stage::Final].map(|stage| {
                let mut judgement = Judgement::default();
                judgement.topic("a", &fate, stage);
                judgement.is_complete()
            });
            assert_eq!(is_complete, expected, "{fate:?}");
        }
    }

    #[test]
    fn only_a_loss_fails_and_it_names_the_flag() {
        let mut judgement = Judgement::default();
        for kind in [
            Kind::Lag,
            Kind::Excluded,
            Kind::DeletedAtSource,
            Kind::MayBeHidden,
        ] {
            judgement.add(kind, Part::Groups, "Something.");
        }
        let (result, lines) = concluded(&judgement, OnLoss::Fail);
        assert_eq!((result, lines.len()), (Ok(()), 4));
        judgement.seen::<()>(Part::Acls, "The ACLs", Err(CopyError::Refused("No.".into())));
        let error = concluded(&judgement, OnLoss::Fail).0.unwrap_err();
        assert!(error.to_string().contains("--accept-loss"));
        assert_eq!(error.outcomes(), [Outcome::Incomplete]);
        let (result, lines) = concluded(&judgement, OnLoss::Accept);
        assert_eq!(result, Ok(()));
        assert_eq!(lines[4], "Warning: The ACLs could not be compared. No.");
    }

    #[test]
    fn each_loss_is_named_and_notes_are_bounded() {
        let mut judgement = Judgement::default();
        for index in 0..100 {
            judgement.add(Kind::Missing, Part::Schemas, index.to_string());
            judgement.add(Kind::Lag, Part::Records, index.to_string());
        }
        assert_eq!(judgement.losses().len(), 100);
        assert_eq!(
            judgement.notes()[NAMED_MAX..],
            ["There are 80 more findings of this kind."]
        );
    }
}
