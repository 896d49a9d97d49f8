//! Gives the groups their last positions at a promotion, and takes them over when a mirror is turned round.

use std::collections::BTreeSet;
use std::ops::Range;

use futures_util::{StreamExt, stream};

use super::promotion::{Logs, Promotion, advance};
use super::reversal::Claims;
use crate::Mirror;
use crate::positions::{self, GroupsHere, Outcome, Outputs, Settlement, precedes_reversal, stored_at};
use kavka_cluster_client::ByPartition;
use kavka_cluster_client::mirror_state::{Change, Phase, Position, State};
use kavka_concepts::TopicPartition;
use kavka_copying::completeness::{Judgement, Kind, OnLoss, Part};
use kavka_copying::outcomes::{self, Level};
use kavka_copying::positions::{Failures, Group, GroupPositions, Positions, TopicIds, offset_in};
use kavka_copying::reading::{id_of, spans};
use kavka_copying::sentences::some_of;
use kavka_copying::{At, CopyError, CopyResult, SIDE_BY_SIDE, refuse};
use kavka_protocol::ErrorCode;

/// The logs on which a promotion sets positions.
enum Bounds<'a> {
    Sealed(&'a Logs),
    /// An earlier promotion has opened them, so applications may be running.
    Open(ByPartition<Range<i64>>),
}

impl Bounds<'_> {
    fn of(&self, name: &TopicPartition) -> Option<Range<i64>> {
        match self {
            Self::Sealed(logs) => logs.get(name).map(|it| it.log_start..it.log_end),
            Self::Open(spans) => spans.get(name)?.clone().ok(),
        }
    }

    /// Fails if another promotion has opened the sealed topics meanwhile.
    fn fence(&self, state: &State, topics: &TopicIds) -> CopyResult<Vec<Change>> {
        match self {
            Self::Sealed(_) => advance(state, topics, &Phase::Sealing, |_| false),
            Self::Open(_) => Ok(Vec::new()),
        }
    }
}

fn add_failure(judgement: &mut Judgement, error: impl std::fmt::Display) {
    judgement.add(
        Kind::Missing,
        Part::Groups,
        format!("Some committed offsets could not be set. {error}"),
    );
}

fn judge_failures(failures: &Failures, wanted: &Positions) -> Judgement {
    let mut judgement = Judgement::default();
    for (group, error) in failures {
        let offsets = wanted.get(group).into_iter().flatten();
        let offsets =
            Vec::from_iter(offsets.map(|(name, (offset, _))| format!("{offset} in {name}"))).join(", ");
        let text = format!(
            "{error} It should begin at the offsets {offsets}. Remove the cause, and run this command again before \
             the group starts."
        );
        add_failure(&mut judgement, text);
    }
    judgement
}

impl Mirror {
    /// Gives the groups the positions that they have at a source which has come to rest.
    pub(super) async fn settle_positions(
        &self,
        topics: &TopicIds,
        at_source: &Positions,
        logs: &Logs,
    ) -> CopyResult<Judgement> {
        // This comes first, because a commit can replace the only offset which shows that a group has moved.
        let mut judgement = Box::pin(self.settle_leftovers(topics, at_source)).await;
        judgement
            .merge(Box::pin(self.set_positions(topics, at_source, at_source, &Bounds::Sealed(logs))).await?);
        Ok(judgement)
    }

    /// Gives the groups their safe positions. One that has none begins at the log's start.
    pub(super) async fn force_positions(&self, topics: &TopicIds, logs: &Logs) -> CopyResult<Judgement> {
        let safe = self.stored_positions(topics, |it| Some(it.safe.unwrap_or_default()));
        let set = async || {
            let uncovered = self.uncovered_topics().await?;
            Box::pin(self.set_covered_positions(topics, &safe, &Bounds::Sealed(logs), uncovered)).await
        };
        self.destination.persist(set).await
    }

    /// Sees to the groups of the topics that an earlier promotion has opened.
    pub(super) async fn finish_positions(&self, topics: &TopicIds, promotion: &Promotion) -> CopyResult {
        let set = async || Box::pin(self.set_owed_positions(topics, promotion.is_forced)).await;
        let (judgement, unchecked) = self.destination.persist(set).await?;
        let on_loss = if promotion.is_forced {
            OnLoss::Accept
        } else {
            self.settings.on_loss
        };
        for error in unchecked.values() {
            self.remark(format!(
                "Problem: Some committed offsets could not be checked. {error}"
            ));
        }
        judgement.conclude(on_loss, &self.print_remark)?;
        if !unchecked.is_empty() {
            refuse!(
                "The offsets of these groups may be ahead of their output, but could not be checked: {}. Remove \
                 the cause or add them to groups.exclude, and run this command again before they start.",
                some_of(unchecked.into_keys().map(|it| it.id))
            );
        }
        Ok(())
    }

    /// Fails if the promotion could not take back an offset that the copier has committed. A group without
    /// offsets is noticed, but this one would start as if all were well, and its output would be missing.
    pub(super) fn check_no_group_is_ahead(&self, topics: &TopicIds) -> CopyResult {
        let mut ahead = positions::stored(&self.state(), topics);
        ahead.retain(|group, stored| {
            self.settings.has_group(&group.id) && stored.values().any(|it| it.is_ahead)
        });
        if !ahead.is_empty() {
            refuse!(
                "Do not start these groups yet, because their offsets could not be set back: {}. Remove the \
                 cause or add them to groups.exclude, and run this command again.",
                some_of(ahead.into_keys().map(|it| it.id))
            );
        }
        Ok(())
    }

    /// Gives the groups the positions that an earlier promotion of these topics still owes them. It also
    /// returns the groups of which it cannot tell whether they need to be set back.
    async fn set_owed_positions(
        &self,
        topics: &TopicIds,
        is_forced: bool,
    ) -> CopyResult<(Judgement, Failures)> {
        let mut owed = self.stored_positions(topics, |it| it.owed);
        if topics.is_empty() || (owed.is_empty() && !is_forced) {
            return Ok(Default::default());
        }
        let uncovered = self.uncovered_topics().await?;
        // The operator may have deleted a topic that could not be promoted, and with it a group's output.
        if is_forced && !uncovered.is_empty() {
            // A planned promotion commits positions without storing them as safe.
            owed = self.stored_positions(topics, |it| {
                it.owed.or(it.safe).or_else(|| Some((it.offset?, String::new())))
            });
        }
        if owed.is_empty() {
            return Ok(Default::default());
        }
        let names = BTreeSet::from_iter(owed.values().flat_map(|it| it.keys().cloned()));
        let spans = spans(&self.destination, &Vec::from_iter(names))
            .await
            .at_destination()?;
        let (mut judgement, mut unchecked) = (Judgement::default(), Failures::new());
        if !uncovered.is_empty() {
            unchecked = self.spare_started_groups(topics, &mut owed, &spans).await;
        }
        if owed.is_empty() {
            return Ok((judgement, unchecked));
        }
        self.remark(format!(
            "This run tries to set the committed offsets that an earlier promotion has not settled, for these \
             groups: {}.",
            some_of(owed.keys().map(|it| it.id.clone()))
        ));
        for (group, positions) in &owed {
            let Some(error) = positions.keys().find_map(|name| spans.get(name)?.as_ref().err()) else {
                continue;
            };
            let error = CopyError::Destination(group.error(error));
            match uncovered.is_empty() {
                true => add_failure(&mut judgement, error),
                false => drop(unchecked.insert(group.clone(), error)),
            }
        }
        let bounds = Bounds::Open(spans);
        judgement.merge(
            self.set_covered_positions(topics, &owed, &bounds, uncovered)
                .await?,
        );
        Ok((judgement, unchecked))
    }

    /// Takes out of `last` the positions of the groups that have started, except where those would skip
    /// records. A group that cannot be read may have started too, so it is taken out and returned. But a
    /// group that an earlier promotion has told the operator not to start is set back in any case.
    async fn spare_started_groups(
        &self,
        topics: &TopicIds,
        last: &mut Positions,
        spans: &ByPartition<Range<i64>>,
    ) -> Failures {
        let all = self.all_topics();
        let here = self
            .groups_here(&Vec::from_iter(last.keys().cloned()), &all)
            .await;
        let (state, mut unread) = (self.state(), Failures::new());
        let start = |name: &TopicPartition| Some(spans.get(name)?.as_ref().ok()?.start);
        last.retain(|group, positions| {
            let stored = |name: &TopicPartition| stored_at(&state, topics, group, name);
            if positions.keys().filter_map(stored).any(|it| it.is_ahead) {
                return true;
            }
            let is_past_start = |name| stored(name).and_then(|it| it.offset.max(it.previous)) > start(name);
            if let Some(error) = here.read.failed.get(group)
                && positions.keys().any(is_past_start)
            {
                unread.insert(group.clone(), CopyError::Destination(group.error(error)));
                return false;
            }
            if let Some(started) = here.group(group, &state, &all).filter(|it| !it.is_mirrored()) {
                // The promotion that owes these positions may have been unable to read the group.
                let own = positions.keys().find_map(|name| {
                    let (found, (owed, _)) = (started.offset(name)?, stored(name)?.owed.as_ref()?);
                    (started.is_foreign(name) && found > *owed).then(|| outcomes::Outcome::OwnOffset {
                        group: group.clone(),
                        name: name.clone(),
                        own: found,
                        wanted: *owed,
                    })
                });
                own.into_iter()
                    .for_each(|text| self.remark(Level::Warning.of(text)));
                positions.retain(|name, _| started.offset(name).is_none_or(|it| Some(it) < start(name)));
            }
            !positions.is_empty()
        });
        unread
    }

    /// A group may have shown on any topic of the mirror that it has moved.
    fn all_topics(&self) -> TopicIds {
        TopicIds::from_iter(
            self.state()
                .topics_of(&self.settings.name)
                .filter_map(|(name, it)| Some((name.clone(), it.id.clone()?))),
        )
    }

    async fn uncovered_topics(&self) -> CopyResult<Vec<String>> {
        let copy = self.destination.metadata(None).await.at_destination()?;
        let mut uncovered =
            Outputs::of(&self.state(), &self.settings.name).uncovered(|name| id_of(copy.topic(name).ok()?));
        uncovered.retain(|name| self.settings.has_topic(name));
        Ok(uncovered)
    }

    fn stored_positions(&self, topics: &TopicIds, pick: fn(Position) -> Option<(i64, String)>) -> Positions {
        let groups = positions::stored(&self.state(), topics)
            .into_iter()
            .map(|(group, stored)| {
                let picked = stored
                    .into_iter()
                    .filter_map(|(name, it)| Some((name, pick(it)?)));
                (group, GroupPositions::from_iter(picked))
            });
        groups
            .filter(|(group, it)| self.settings.has_group(&group.id) && !it.is_empty())
            .collect()
    }

    /// Sets the `last` positions, or the log starts while a topic is `uncovered`.
    async fn set_covered_positions(
        &self,
        topics: &TopicIds,
        last: &Positions,
        bounds: &Bounds<'_>,
        uncovered: Vec<String>,
    ) -> CopyResult<Judgement> {
        let wanted = match uncovered.is_empty() {
            true => last.clone(),
            false => positions::floors(last, |_| Some(0)),
        };
        if wanted != *last {
            self.remark(Level::Warning.of(format!(
                "The copy of {} is missing or had not caught up, so it may lack the output of any \
                 group. The groups therefore begin at the log's start, and process records again. To give \
                 them their last committed offsets instead, name it in topics.exclude, and run this command \
                 again before they start.",
                some_of(uncovered)
            )));
        }
        Box::pin(self.set_positions(topics, &wanted, last, bounds)).await
    }

    /// Commits `wanted`, and stores which of the `last` positions the groups are still owed.
    async fn set_positions(
        &self,
        topics: &TopicIds,
        wanted: &Positions,
        last: &Positions,
        bounds: &Bounds<'_>,
    ) -> CopyResult<Judgement> {
        let here = self
            .groups_here(&Vec::from_iter(wanted.keys().cloned()), topics)
            .await;
        let (mut commits, mut judgement) = (Positions::new(), Judgement::default());
        for (group, wanted) in wanted {
            let Some(here) = here.group(group, &self.state(), topics) else {
                continue;
            };
            let settlement = match bounds {
                Bounds::Sealed(_) => here.settle(wanted, |name| bounds.of(name)),
                Bounds::Open(_) => here.settle_late(wanted, |name| bounds.of(name)),
            };
            self.tell_of_kept(group, &last[group], &settlement);
            if let Some((name, found)) = settlement.kept.first() {
                let text = outcomes::Outcome::OwnOffset {
                    group: group.clone(),
                    name: name.clone(),
                    own: *found,
                    wanted: wanted[name].0,
                };
                judgement.add(here.kind_of_own_offset(), Part::Groups, text);
            }
            if !settlement.commits.is_empty() {
                commits.insert(group.clone(), settlement.commits);
            }
        }
        let note_commits = |state: &State| {
            let changes = positions::changes(state, topics, &commits, |group, name, new, stored| {
                stored.previous = offset_in(&here.read.positions, group, name);
                stored.offset = Some(new.0);
            });
            Ok([bounds.fence(state, topics)?, changes].concat())
        };
        self.store.update(&note_commits).await?;
        let fence = async || self.store.update(&|state| bounds.fence(state, topics)).await;
        let mut failures = self.destination.commit_all(commits, fence).await?;
        for (group, error) in &here.read.failed {
            failures.insert(group.clone(), CopyError::Destination(group.error(error)));
        }
        let note_owed = |state: &State| {
            let changes = positions::changes(state, topics, last, |group, name, last, stored| {
                let Some(log) = bounds.of(name) else { return };
                let outcome = Outcome {
                    wanted: offset_in(wanted, group, name).unwrap_or(log.start),
                    last,
                    log,
                    has_failed: failures.contains_key(group),
                };
                outcome.note(stored, |offset| precedes_reversal(state, name, offset));
            });
            Ok([bounds.fence(state, topics)?, changes].concat())
        };
        self.store.update(&note_owed).await?;
        judgement.merge(judge_failures(&failures, wanted));
        Ok(judgement)
    }

    fn tell_of_kept(&self, group: &Group, last: &GroupPositions, settlement: &Settlement) {
        for (name, found) in &settlement.kept {
            let (id, theirs) = (&group.id, last[name].0);
            self.say(format!(
                "The group {id} keeps its own offset {found} of {name}. The source had {theirs}."
            ));
        }
    }

    /// A group counts as unreadable only after the time that a fail-over may take.
    async fn groups_here(&self, groups: &[Group], topics: &TopicIds) -> GroupsHere {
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

    /// Deletes or names the mirror's commits for which the source has no position any more.
    async fn settle_leftovers(&self, topics: &TopicIds, at_source: &Positions) -> Judgement {
        let mut stored = positions::stored(&self.state(), topics);
        stored.retain(|group, stored| {
            self.settings.has_group(&group.id)
                && stored
                    .keys()
                    .any(|name| offset_in(at_source, group, name).is_none())
        });
        let all = self.all_topics();
        let groups = Vec::from_iter(stored.into_keys());
        let here = self.groups_here(&groups, &all).await;
        let (mut judgement, mut outdated) = (Judgement::default(), Vec::new());
        for group in &groups {
            let Some(here) = here.group(group, &self.state(), &all) else {
                continue;
            };
            let at_source = at_source.get(group).cloned().unwrap_or_default();
            let mut names = here.leftovers(&at_source);
            names.retain(|name| topics.contains_key(&*name.topic));
            let Some(first) = names.first().cloned() else {
                continue;
            };
            let mut fate = "keeps";
            if here.loses_leftovers(&at_source) && !group.is_share_group {
                outdated.push((group, names));
                fate = "loses";
            }
            let text = format!(
                "The group {} {fate} the committed offsets that the source no longer has, such as that in \
                 {first}.",
                group.id
            );
            judgement.add(Kind::DeletedAtSource, Part::Groups, text);
        }
        let deletions = stream::iter(outdated).map(async |(group, names)| {
            let delete = async || {
                let results = self.destination.delete_committed_offsets(&group.id, &names).await;
                let result = results.and_then(|all| all.into_values().try_for_each(|it| it));
                result.map_err(|error| group.error(&error)).at_destination()
            };
            self.destination.persist(delete).await.err()
        });
        let failures: Vec<_> = deletions.buffer_unordered(SIDE_BY_SIDE).collect().await;
        for error in failures.iter().flatten() {
            add_failure(&mut judgement, error);
        }
        judgement
    }

    /// The positions from before the cut-over are the mirror's to replace.
    pub(super) async fn adopt_positions(&self, claims: &Claims, upstream: &State) -> CopyResult<Vec<Change>> {
        let topics = TopicIds::from_iter(
            claims
                .iter()
                .filter_map(|(name, it)| Some((name.clone(), it.id.clone()?))),
        );
        let listed = self
            .settings
            .selection
            .groups_of(&self.destination)
            .await
            .at_destination()?;
        // The list lacks the groups whose coordinator is down, so those that were mirrored are asked for too.
        let promoted = claims
            .iter()
            .filter_map(|(name, it)| Some((name.clone(), it.source_id.clone()?)));
        let promoted = TopicIds::from_iter(promoted);
        let mirrored = positions::stored(upstream, &promoted).into_keys();
        let groups = Vec::from_iter(mirrored.chain(listed.iter().map(Group::from)));
        let mut old = kavka_copying::positions::read(&self.destination, &groups, &topics).await;
        // A group that is denied holds up no topic. The copier reports it when it has positions for it.
        old.failed
            .retain(|_, error| error.code() != ErrorCode::GroupAuthorizationFailed);
        let old = old.whole().at_destination()?;
        // A forced promotion may have left their output behind, so only what it has taken over is safe.
        let taken_over = |group: &Group, name: &TopicPartition| {
            let stored = stored_at(upstream, &promoted, group, name)?;
            stored.safe.clone().filter(|_| stored.owed.is_none())
        };
        Ok(positions::changes(
            &self.state(),
            &topics,
            &old,
            |group, name, old, stored| {
                (stored.offset, stored.safe) = (Some(old.0), taken_over(group, name));
            },
        ))
    }
}
