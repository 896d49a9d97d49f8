//! Gives the groups their positions at a restore.
//!
//! It surveys the groups, and `kavka_copying::positions::plan` decides. The state has nothing about a group,
//! because the offsets show themselves whose they are: kavka's are the backup's, or have the metadata
//! `SET_BACK`. A run never lowers an offset on a topic that is open.

use std::collections::{BTreeMap, BTreeSet};

use super::shortfalls::Lacks;
use super::{Restore, Target, changed};
use crate::format::Checkpoint;
use kavka_cluster_client::mirror_state::{RestorePhase, SET_BACK, State};
use kavka_copying::completeness::{Kind, Part};
use kavka_copying::destination::may_pass;
use kavka_copying::outcomes::{Level, Outcome};
use kavka_copying::positions::plan::{Facts, Found, GroupFacts, Plan, Progress, Unreached};
use kavka_copying::positions::{self, Group, PositionsRead, TopicIds};
use kavka_copying::{CopyError, CopyResult};

type Survey = BTreeMap<Group, GroupFacts>;

/// What a group that `has` this position on a topic in `phase` has there, and how far that is.
fn standing(phase: RestorePhase, has: Option<&(i64, String)>, last: i64) -> (Found, Progress) {
    match has {
        None => (Found::Nothing, Progress::Due(0)),
        Some((offset, metadata)) if *offset == last || metadata == SET_BACK => (
            Found::Copied(*offset, metadata.clone()),
            Progress::Settled(*offset),
        ),
        Some((own, _)) if phase == RestorePhase::Done => (Found::Own(*own), Progress::Settled(*own)),
        Some((own, _)) => (Found::Own(*own), Progress::Due(0)),
    }
}

/// Returns the positions that need attention. What a group has on a read-only topic is replaced in any case.
/// It also returns the open topics on which a group stays beyond the records that this run lacks.
fn survey_of(targets: &[Target], lacks: &Lacks, here: &PositionsRead) -> (Survey, BTreeSet<String>) {
    let (mut survey, mut passed) = (Survey::new(), BTreeSet::new());
    for target in targets {
        let starts = target.manifest.starts();
        for (group, positions) in target.manifest.positions(&target.name) {
            for (name, last) in positions {
                let start = starts[name.partition as usize];
                let (found, progress) = match here.failed.get(&group).cloned().map(Unreached::Unreadable) {
                    _ if target.is_copying() => (Found::Nothing, Progress::Sealed),
                    Some(cause) => (Found::Unknown { at_most: None, cause }, Progress::Due(0)),
                    None => {
                        let has = here.positions.get(&group).and_then(|it| it.get(&name));
                        standing(target.entry.phase, has, last.0)
                    }
                };
                let earlier = lacks.earlier_offset(&group, &name);
                let facts = Facts {
                    last,
                    earlier: earlier.map(|offset| (offset.max(start), SET_BACK.to_owned())),
                    progress,
                    log: start..i64::MAX,
                    found,
                };
                if facts.needs_attention(false) {
                    survey
                        .entry(group.clone())
                        .or_default()
                        .partitions
                        .insert(name, facts);
                } else if matches!(facts.found, Found::Copied(offset, _) if offset > facts.goal().0)
                    && lacks.concern(target)
                {
                    passed.insert(target.name.clone());
                }
            }
        }
    }
    (survey, passed)
}

impl Restore<'_> {
    /// A group that fails holds up no other. Returns true if none has.
    pub(super) async fn hand_over(&self, taken: &Checkpoint, targets: &mut Vec<Target>) -> CopyResult<bool> {
        let lacks = Box::pin(self.find_lacks(taken, targets)).await?;
        let (mut survey, passed) = survey_of(targets, &lacks, &self.read_groups(targets).await?);
        self.read_open_logs(&mut survey).await?;
        self.drop_unfinished(targets);
        self.reopen(targets, &survey).await?;
        let names = survey.values().flat_map(|it| it.partitions.keys());
        let attended = BTreeSet::from_iter(names.map(|it| it.topic.to_string()));
        self.store_lacks(targets, &lacks, &attended).await?;
        self.tell_of_lacks(targets, &lacks, &attended);
        self.warn_of_groups_not_set_back(taken, targets, &passed);
        let (plan, mut named) = (Plan::new(survey), None);
        plan.late_commits()
            .into_iter()
            .for_each(|it| self.backup.remark(it));
        for (group, name, own, facts) in plan.own_offsets() {
            if named.replace(group) != Some(group) {
                let outcome = Outcome::own_offset(group, name, own, facts.target());
                self.backup.remark(Level::Warning.of(outcome));
            }
        }
        let copied = Vec::from_iter(targets.iter().filter(|it| it.is_copying()));
        // A process that was paused must not commit after another has finished the restore.
        let fence = async || self.advance(&copied, RestorePhase::Copying).await;
        let unset = plan.unset_groups(&self.destination.commit_all(plan.commits(), fence).await?);
        for it in &unset {
            let is_delayed = match &it.cause {
                Unreached::Unreadable(error) => error.code().is_retriable(),
                Unreached::Failed(error) => may_pass(error),
            };
            // Nobody means to accept the loss of what an outage only delays.
            if is_delayed {
                let topics = it.targets.iter().map(|(name, _)| name.topic.to_string());
                self.unfinished.borrow_mut().extend(topics);
            }
            let outcome = Outcome::OffsetsNotSet(it.clone());
            self.judgement
                .borrow_mut()
                .add(Kind::Missing, Part::Groups, outcome);
        }
        Ok(unset.is_empty())
    }

    /// A topic is finished only while the chosen groups have offsets on it. So one that gets a new group is
    /// in the phase `Opening` again, and a run that follows a failure keeps to this checkpoint.
    async fn reopen(&self, targets: &mut [Target], survey: &Survey) -> CopyResult {
        let all = survey.values().flat_map(|it| &it.partitions);
        let due = all.filter(|(_, it)| matches!(it.progress, Progress::Due(_)));
        let due = BTreeSet::from_iter(due.map(|(name, _)| &*name.topic));
        let mut reopened = Vec::new();
        for target in targets {
            if target.entry.phase == RestorePhase::Done && due.contains(&*target.name) {
                target.entry.phase = RestorePhase::Opening;
                reopened.push(&*target);
            }
        }
        let reopen = |state: &State| Ok(changed(state, &reopened, |it| it.phase = RestorePhase::Opening));
        self.store.update(&reopen).await
    }

    /// Reads the groups on the open topics. One counts as unreadable only after the time of a fail-over.
    async fn read_groups(&self, targets: &[Target]) -> CopyResult<PositionsRead> {
        let open = || targets.iter().filter(|it| !it.is_copying());
        let groups = open().flat_map(|it| it.manifest.positions(&it.name).map(|(group, _)| group));
        let groups = Vec::from_iter(BTreeSet::from_iter(groups));
        let topics = TopicIds::from_iter(open().map(|it| (it.name.clone(), String::new())));
        let read = async || {
            let found = positions::read_committed(&self.destination, &groups, &topics).await;
            let failed = found.failed.iter();
            let failures = failed.map(|(group, it)| (group.id.clone(), CopyError::Destination(it.clone())));
            let failures = failures.collect();
            Ok((found, failures))
        };
        Ok(Box::pin(self.destination.persist_by_topic(read)).await?.0)
    }

    /// An open topic may have deleted records since its restore. One without a leader is set aside.
    async fn read_open_logs(&self, survey: &mut Survey) -> CopyResult {
        let all = survey.values().flat_map(|it| &it.partitions);
        let open = all.filter(|(_, it)| it.progress != Progress::Sealed);
        let names = BTreeSet::from_iter(open.map(|(name, _)| name.clone()));
        let (starts, leaderless) = self.await_leaders(&Vec::from_iter(names)).await?;
        self.set_all_aside(leaderless);
        for GroupFacts { partitions, .. } in survey.values_mut() {
            partitions.retain(|name, _| !self.unfinished.borrow().contains(&*name.topic));
            for (name, facts) in partitions {
                if let Some(Ok(start)) = starts.get(name) {
                    facts.log.start = *start;
                }
            }
        }
        Ok(())
    }
}
