//! Gives the groups their positions at a promotion.
//!
//! It surveys the groups, and `kavka_copying::positions::plan` decides. Each offset is stored before it is
//! committed, so that a later run knows it to be kavka's. A second write notes that the commit has succeeded.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::promotion::{Logs, advance};
use crate::Mirror;
use crate::positions::{self, GroupsHere, Outputs, reversal_end, stored_at};
use kavka_cluster_client::ByPartition;
use kavka_cluster_client::mirror_state::{Change, Phase, Position, State};
use kavka_config::topic_guards::is_purged_by_streams;
use kavka_copying::completeness::{Judgement, Kind, Part};
use kavka_copying::outcomes::{Level, Message, Outcome};
use kavka_copying::positions::plan::{Facts, Found, GroupFacts, Plan, Progress, Risk, Step, Unreached};
use kavka_copying::positions::{GROUPS_AT_ONCE, Group, Positions, TopicIds};
use kavka_copying::reading::{id_of, spans};
use kavka_copying::sentences::some_of;
use kavka_copying::{At, CopyError, CopyResult};

/// The plan raises this position to the start of the log.
const LOG_START: (i64, String) = (0, String::new());

/// Where the last positions of the groups come from.
#[derive(Clone, Copy)]
pub(super) enum Basis<'a> {
    /// A planned promotion has read them at a source that has come to rest.
    Source(&'a Positions, &'a Logs),
    /// A forced promotion takes the safe ones. A group that has none begins at the log's start.
    Safe(&'a Logs),
    /// An earlier promotion has stored them and opened the topics, so applications may be running.
    Stored { is_forced: bool },
}

impl Basis<'_> {
    /// Fails if another promotion has opened the sealed topics meanwhile.
    fn fence(self, state: &State, topics: &TopicIds) -> CopyResult<Vec<Change>> {
        match self {
            Self::Source(..) | Self::Safe(_) => advance(state, topics, &Phase::Sealing, |_| false),
            Self::Stored { .. } => Ok(Vec::new()),
        }
    }
}

/// Fails if a group may skip records. No flag accepts one that may be ahead of its target. One that may lack
/// offsets is a loss like any other to a planned promotion, which fails for it without `--accept-loss`.
pub(super) fn check_no_group_skips(judgement: &Judgement, is_forced: bool) -> CopyResult {
    let with = |risk| {
        let ids = judgement.outcomes().filter_map(|it| match it {
            Outcome::OffsetsNotSet(unset) if unset.risk == risk => Some(unset.group.id.clone()),
            _ => None,
        });
        Some(some_of(BTreeSet::from_iter(ids))).filter(|it| !it.is_empty())
    };
    let refusals = [
        with(Risk::Unplaced)
            .filter(|_| is_forced)
            .map(|groups| Outcome::GroupsUnplaced { groups }),
        with(Risk::Unchecked).map(|groups| Outcome::GroupsUnchecked { groups }),
        with(Risk::Ahead).map(|groups| Outcome::GroupsAhead { groups }),
    ];
    let messages = refusals.into_iter().flatten().map(Message::from);
    let all = messages.reduce(|all, next| all.and("\n", next));
    all.map_or(Ok(()), |it| Err(CopyError::Refused(it)))
}

impl Mirror {
    /// Plans and commits the positions of the groups on these topics, and returns the problems.
    pub(super) async fn hand_over(&self, topics: &TopicIds, basis: Basis<'_>) -> CopyResult<Judgement> {
        let uncovered = match basis {
            Basis::Source(..) => Vec::new(),
            _ => self.uncovered_topics().await?,
        };
        let mut survey = self.last_positions(topics, basis, !uncovered.is_empty());
        let here = Box::pin(self.survey_groups(&mut survey, basis)).await?;
        let mut affected = survey
            .values()
            .filter(|it| !it.has_started || matches!(basis, Basis::Safe(_)));
        if affected.any(|it| it.partitions.values().any(Facts::is_set_back)) {
            let topics = some_of(uncovered);
            self.remark(Level::Warning.of(Outcome::SetBackForCopies { topics }));
        }
        let plan = Plan::new(survey);
        let mut judgement = self.tell_of_plan(&plan, &here);
        self.store_steps(topics, basis, &plan, |_, step| Some(step))
            .await?;
        let fence = async || self.store.update(&|state| basis.fence(state, topics)).await;
        let failures = self.destination.commit_all(plan.commits(), fence).await?;
        let confirm = |group: &Group, step| {
            (step == Step::Commit && !failures.contains_key(group)).then_some(Step::Confirm)
        };
        self.store_steps(topics, basis, &plan, confirm).await?;
        for unset in plan.unset_groups(&failures) {
            judgement.add(Kind::Missing, Part::Groups, Outcome::OffsetsNotSet(unset));
        }
        Ok(judgement)
    }

    async fn uncovered_topics(&self) -> CopyResult<Vec<String>> {
        let copy = self.destination.metadata(None).await.at_destination()?;
        let mut uncovered =
            Outputs::of(&self.state(), &self.settings.name).uncovered(|name| id_of(copy.topic(name).ok()?));
        uncovered.retain(|name| self.settings.has_topic(name));
        Ok(uncovered)
    }

    pub(super) fn chosen_positions(&self, topics: &TopicIds) -> positions::Stored {
        let mut stored = positions::stored(&self.state(), topics);
        stored.retain(|group, _| self.settings.has_group(&group.id));
        stored
    }

    /// What Kafka Streams has purged before it was copied is a loss only if its group needs it again.
    pub(super) fn add_purged_records(&self, topics: &TopicIds, judgement: &mut Judgement) {
        for (group, stored) in self.chosen_positions(topics) {
            for (name, it) in stored.into_iter().filter(|it| is_purged_by_streams(&it.0.topic)) {
                let skipped_to = self.state().partition(&name).map_or(0, |it| it.skipped_to);
                if it.safe.unwrap_or(LOG_START).0 < skipped_to {
                    let text = format!(
                        "The group {} needs records of {name} that the source deleted before they were copied.",
                        group.id
                    );
                    judgement.add(Kind::Missing, Part::Records, text);
                }
            }
        }
    }

    /// Begins the survey with the positions that need attention.
    fn last_positions(
        &self,
        topics: &TopicIds,
        basis: Basis<'_>,
        is_lacking: bool,
    ) -> BTreeMap<Group, GroupFacts> {
        let mut survey = BTreeMap::<_, GroupFacts>::new();
        let mut add = |group: &Group, name, mut last: (i64, String), progress| {
            if let Basis::Source(_, logs) | Basis::Safe(logs) = basis {
                let Some(log) = logs.get(&name) else { return };
                // Once the topic is open, what lies beyond this end are other records than the source's.
                last.0 = last.0.min(log.log_end);
            }
            let facts = Facts {
                last,
                earlier: is_lacking.then_some(LOG_START),
                progress,
                log: 0..i64::MAX,
                found: Found::Nothing,
            };
            if facts.needs_attention(matches!(basis, Basis::Stored { is_forced: true })) {
                let group = survey.entry(group.clone()).or_default();
                group.partitions.insert(name, facts);
            }
        };
        if let Basis::Source(at_source, _) = basis {
            for (group, positions) in at_source {
                for (name, last) in positions.clone() {
                    add(group, name, last, Progress::Sealed);
                }
            }
            return survey;
        }
        for (group, stored) in self.chosen_positions(topics) {
            for (name, it) in stored {
                if let Basis::Safe(_) = basis {
                    add(&group, name, it.safe.unwrap_or(LOG_START), Progress::Sealed);
                } else if let Some((last, progress)) = positions::progress(&it) {
                    add(&group, name, last, progress);
                }
            }
        }
        survey
    }

    /// Completes the survey with the logs, and with what the groups have.
    async fn survey_groups(
        &self,
        survey: &mut BTreeMap<Group, GroupFacts>,
        basis: Basis<'_>,
    ) -> CopyResult<GroupsHere> {
        let logs: ByPartition<Range<i64>> = match basis {
            Basis::Source(_, logs) | Basis::Safe(logs) => logs
                .iter()
                .map(|(name, it)| (name.clone(), Ok(it.log_start..it.log_end)))
                .collect(),
            Basis::Stored { .. } => {
                let names = BTreeSet::from_iter(survey.values().flat_map(|it| it.partitions.keys().cloned()));
                spans(&self.destination, &Vec::from_iter(names))
                    .await
                    .at_destination()?
            }
        };
        let all = self.all_topics();
        let here = self
            .groups_here(&Vec::from_iter(survey.keys().cloned()), &all)
            .await;
        // Another promotion may have committed what the groups have.
        self.store.refresh().await?;
        let state = self.state();
        for (group, it) in survey {
            let found = here.group(group, &state, &all);
            it.has_started = found.as_ref().is_some_and(|it| !it.is_mirrored());
            for (name, facts) in &mut it.partitions {
                let mut cause = here.read.failed.get(group).cloned().map(Unreached::Unreadable);
                match logs.get(name) {
                    Some(Ok(log)) => facts.log = log.clone(),
                    Some(Err(error)) => {
                        cause = Some(Unreached::Failed(CopyError::Destination(group.error(error))))
                    }
                    None => {}
                }
                facts.found = match cause {
                    None => found.as_ref().map_or(Found::Nothing, |it| it.found(name)),
                    Some(cause) => {
                        let committed =
                            stored_at(&state, &all, group, name).and_then(|it| it.offset.max(it.previous));
                        // A group that a reversal could not read still has its offset from before.
                        let at_most = committed.or(reversal_end(&state, name).min(Some(facts.log.end)));
                        Found::Unknown { at_most, cause }
                    }
                };
            }
        }
        Ok(here)
    }

    /// A group may have shown on any topic of the mirror that it has started.
    pub(super) fn all_topics(&self) -> TopicIds {
        TopicIds::from_iter(
            self.state()
                .topics_of(&self.settings.name)
                .filter_map(|(name, it)| Some((name.clone(), it.id.clone()?))),
        )
    }

    /// A group counts as unreadable only after the time that a fail-over may take.
    pub(super) async fn groups_here(&self, groups: &[Group], topics: &TopicIds) -> GroupsHere {
        let attempt = async || {
            let here = GroupsHere::read(&self.destination, groups, topics).await;
            let retriable = here.read.errors().find(|it| it.code().is_retriable());
            retriable.map_or(Ok(here), Err).at_destination()
        };
        match Box::pin(self.destination.persist(attempt)).await {
            Ok(here) => here,
            Err(_) => GroupsHere::read(&self.brief(&self.destination), groups, topics).await,
        }
    }

    fn tell_of_plan(&self, plan: &Plan, here: &GroupsHere) -> Judgement {
        plan.late_commits().into_iter().for_each(|it| self.remark(it));
        let (mut judgement, mut named) = (Judgement::default(), None);
        for (group, name, own, facts) in plan.own_offsets() {
            self.say(Outcome::KeepsOwnOffset {
                group: group.id.clone(),
                name: name.clone(),
                own,
                at_source: facts.last.0,
            });
            if named.replace(group) != Some(group) {
                let outcome = Outcome::own_offset(group, name, own, facts.target());
                judgement.add(here.kind_of_own_offset(group), Part::Groups, outcome);
            }
        }
        judgement
    }

    /// Stores the step that `choose` returns for each step of the plan.
    async fn store_steps(
        &self,
        topics: &TopicIds,
        basis: Basis<'_>,
        plan: &Plan,
        choose: impl Fn(&Group, Step) -> Option<Step>,
    ) -> CopyResult {
        let mut chosen = Vec::new();
        for (group, steps) in &plan.0 {
            let steps = steps
                .iter()
                .filter_map(|(name, (step, facts))| Some((name.clone(), (choose(group, *step)?, facts))));
            let steps = BTreeMap::from_iter(steps);
            chosen.extend((!steps.is_empty()).then(|| (group.clone(), steps)));
        }
        for some in chosen.chunks(GROUPS_AT_ONCE) {
            let some = BTreeMap::from_iter(some.iter().cloned());
            let note = |_: &Group, _: &_, &(step, facts): &(Step, &Facts), stored: &mut Position| {
                positions::note_step(stored, step, facts)
            };
            let changes = |state: &State| {
                Ok([
                    basis.fence(state, topics)?,
                    positions::changes(state, topics, &some, note),
                ]
                .concat())
            };
            self.store.update(&changes).await?;
        }
        Ok(())
    }
}
