//! Gives the groups their last positions at a promotion, and takes them over when a mirror is turned round.

use futures_util::{StreamExt, stream};

use super::promotion::{Logs, advance};
use super::reversal::Claims;
use crate::completeness::{Judgement, Kind, Part};
use crate::error::At;
use crate::positions::{self, Group, GroupsHere, Positions, TopicIds, offset_in, stored_at};
use crate::{Mirror, MirrorError, MirrorResult, SIDE_BY_SIDE};
use kavka_cluster_client::mirror_state::{Change, Phase, State};
use kavka_concepts::TopicPartition;
use kavka_protocol::ErrorCode;

fn add_failure(judgement: &mut Judgement, error: impl std::fmt::Display) {
    judgement.add(
        Kind::Missing,
        Part::Groups,
        format!("Some positions could not be set. {error}"),
    );
}

impl Mirror {
    /// Gives the groups the positions that they have at a source which has come to rest.
    pub(super) async fn settle_positions(
        &self,
        topics: &TopicIds,
        at_source: &Positions,
        logs: &Logs,
    ) -> MirrorResult<Judgement> {
        // This comes first, because a commit can replace the only offset which shows that a group has moved.
        let mut judgement = Box::pin(self.settle_leftovers(topics, at_source)).await;
        judgement.merge(Box::pin(self.set_positions(topics, at_source, logs)).await?);
        Ok(judgement)
    }

    /// Gives the groups their safe positions. One that has none begins at the log's start.
    pub(super) async fn force_positions(&self, topics: &TopicIds, logs: &Logs) -> MirrorResult<Judgement> {
        let mut wanted = Positions::new();
        for (group, stored) in positions::stored(&self.state(), topics) {
            if self.settings.has_group(&group.id) {
                let safe = stored
                    .into_iter()
                    .map(|(name, it)| (name, it.safe.unwrap_or_default()));
                wanted.insert(group, safe.collect());
            }
        }
        self.destination
            .persist(async || Box::pin(self.set_positions(topics, &wanted, logs)).await)
            .await
    }

    async fn set_positions(
        &self,
        topics: &TopicIds,
        wanted: &Positions,
        logs: &Logs,
    ) -> MirrorResult<Judgement> {
        let here = self
            .groups_here(&Vec::from_iter(wanted.keys().cloned()), topics)
            .await;
        let (mut commits, mut judgement) = (Positions::new(), Judgement::default());
        for (group, wanted) in wanted {
            let Some(here) = here.group(group, &self.state(), topics) else {
                continue;
            };
            let settlement = here.settle(wanted, |name| logs.get(name).map(|it| it.log_start..it.log_end));
            for (name, found) in &settlement.kept {
                let (id, theirs) = (&group.id, wanted[name].0);
                self.say(format!(
                    "The group {id} keeps its own offset {found} of {name}. The source had {theirs}."
                ));
                if stored_at(&self.state(), topics, group, name).is_none_or(|it| it.offset.is_none()) {
                    self.remark(format!(
                        "Warning: The group {id} began to read {name} before it had a position from the mirror, so it may \
                         have skipped records from offset {theirs} on."
                    ));
                }
            }
            if !settlement.commits.is_empty() {
                commits.insert(group.clone(), settlement.commits);
            }
        }
        // This fails if another promotion has opened the topics meanwhile.
        let still_sealing = |state: &State| advance(state, topics, &Phase::Sealing, |_| false);
        let note = |state: &State| {
            let mut changes = still_sealing(state)?;
            changes.extend(positions::changes(
                state,
                topics,
                &commits,
                |group, name, new, stored| {
                    stored.previous = offset_in(&here.read.positions, group, name);
                    stored.offset = Some(new.0);
                },
            ));
            Ok(changes)
        };
        self.store.update(&note).await?;
        let fence = async || self.store.update(&still_sealing).await;
        let failures = self.destination.commit_all(commits, fence).await?;
        let unread = here
            .read
            .failed
            .iter()
            .map(|(group, error)| (group.clone(), MirrorError::Destination(group.error(error))));
        // Once the topics are open, no command sets positions on them, so the user needs all the numbers.
        for (group, error) in failures.into_iter().chain(unread) {
            let offsets = wanted.get(&group).into_iter().flatten();
            let offsets =
                Vec::from_iter(offsets.map(|(name, (offset, _))| format!("{offset} in {name}"))).join(", ");
            add_failure(
                &mut judgement,
                format!("{error} It should begin at the offsets {offsets}."),
            );
        }
        Ok(judgement)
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
        // A group may have shown on any topic of the mirror that it has moved.
        let all = TopicIds::from_iter(
            self.state()
                .topics_of(&self.settings.name)
                .filter_map(|(name, it)| Some((name.clone(), it.id.clone()?))),
        );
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
                "The group {} {fate} the positions that the source no longer has, such as that in {first}.",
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
    pub(super) async fn adopt_positions(
        &self,
        claims: &Claims,
        upstream: &State,
    ) -> MirrorResult<Vec<Change>> {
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
        let mut old = positions::read(&self.destination, &groups, &topics).await;
        // A group that is denied holds up no topic. The copier reports it when it has positions for it.
        old.failed
            .retain(|_, error| error.code() != ErrorCode::GroupAuthorizationFailed);
        let old = old.whole().at_destination()?;
        // A forced promotion may have left their output behind, so only what it has taken over is safe.
        let taken_over =
            |group: &Group, name: &TopicPartition| stored_at(upstream, &promoted, group, name)?.safe.clone();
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
