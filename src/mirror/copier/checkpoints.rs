//! Publishes the positions of groups so that they never run ahead of an application's output.
//!
//! A checkpoint reads the positions first, and then the ends of all logs. It closes when the copy has passed
//! those ends and has the marker of each transaction that was open there. Whatever an application wrote
//! before it committed is then at the destination too.
//!
//! The log starts wait for the checkpoint as well. Kafka Streams deletes the records that it has processed,
//! and after a forced promotion it must find those again whose output was not copied.

use std::cell::RefCell;
use std::collections::BTreeMap;

use tokio::time::Instant;

use super::Copier;
use crate::MirrorResult;
use crate::clusters::confirm_leaders;
use crate::error::{At, refuse};
use crate::positions::{self, GROUPS_AT_ONCE, Group, Positions, PositionsRead, TopicIds, is_own, offset_in};
use crate::reading::{about, may_be, partitions_of, some_offsets};
use kavka_cluster_client::mirror_state::{Change, GroupEntry, Phase, State};
use kavka_concepts::TopicPartition;
use kavka_io::switches::{Rule, is_off};
use kavka_protocol::special_timestamps::LATEST;

pub(super) struct CheckpointMemory {
    open: Option<Checkpoint>,
    last_opening: Option<Instant>,
    /// What has been published for `topics` since the last renewal.
    published: Positions,
    topics: TopicIds,
    last_renewal: Instant,
    /// When it has last looked for new groups while a checkpoint was open.
    last_look: Instant,
    outcome: MirrorResult,
}

impl Default for CheckpointMemory {
    fn default() -> Self {
        Self {
            open: None,
            last_opening: None,
            published: Positions::new(),
            topics: TopicIds::new(),
            last_renewal: Instant::now(),
            last_look: Instant::now(),
            outcome: Ok(()),
        }
    }
}

/// A log's end, and a leader epoch that the source had afterwards.
type Ends = BTreeMap<TopicPartition, (i64, i32)>;

struct Checkpoint {
    at_ms: i64,
    /// Only the groups that have moved.
    positions: Positions,
    ends: Ends,
    /// The source's log starts that had risen before the positions were read.
    starts: Vec<(TopicPartition, String, i64)>,
    /// Why some groups are missing.
    unread: MirrorResult,
}

impl Copier<'_> {
    /// Between two checkpoints, it repeats the outcome of the last.
    pub(super) async fn advance_checkpoint(&self, memory: &mut CheckpointMemory) -> MirrorResult {
        let is_older = |seconds| {
            memory
                .last_opening
                .is_none_or(|last| last.elapsed() >= self.mirror.seconds(seconds))
        };
        let (is_due, is_overdue) = (is_older(5), is_older(60));
        if memory.open.is_none() && is_due {
            memory.open = Some(Box::pin(self.open_checkpoint(memory)).await?);
            memory.last_opening = Some(Instant::now());
        } else if let Some(open) = memory.open.as_mut().filter(|_| is_overdue) {
            // It stays open, or a copy that always lags a minute would never publish. But a log that has
            // lost records may never reach its old end again.
            let now = self.source_ends().await?;
            open.ends = open
                .ends
                .iter()
                .filter_map(|(name, old)| now.get(name).map(|new| (name.clone(), (old.0.min(new.0), new.1))))
                .collect();
            memory.last_opening = Some(Instant::now());
            memory.outcome = self.explain_delay(open);
        }
        if let Some(closed) = memory.open.take_if(|open| self.holdup(open).is_none()) {
            memory.outcome = Box::pin(self.publish(closed, memory)).await;
        }
        if memory.open.is_some() && is_due && memory.last_look.elapsed() >= self.mirror.seconds(5) {
            memory.last_look = Instant::now();
            let topics = self.mirror.copied_topics(&self.mirror.state());
            self.note_groups(&topics, &self.read_positions(&topics).await?.positions)
                .await?;
        }
        memory.outcome.clone()
    }

    async fn open_checkpoint(&self, memory: &mut CheckpointMemory) -> MirrorResult<Checkpoint> {
        let (mirror, at_ms) = (self.mirror, self.mirror.clock.now_ms());
        let starts = Vec::from_iter(
            self.following
                .followers()
                .iter()
                .filter(|(_, it)| it.source_start() > it.allowed_start())
                .map(|(name, it)| (name.clone(), it.copy_id().to_owned(), it.source_start())),
        );
        let topics = mirror.copied_topics(&mirror.state());
        let read = self.read_positions(&topics).await?;
        let groups = Vec::from_iter(read.positions.keys().chain(read.failed.keys()).cloned());
        let (unread, mut positions) = (read.check().at_source(), read.positions);
        // The destination lets the positions of a group without members expire.
        let needs_renewal = memory.last_renewal.elapsed() > mirror.seconds(600);
        if needs_renewal {
            memory.last_renewal = Instant::now();
            self.forget_expired(&topics, &groups).await?;
        }
        if needs_renewal || topics != memory.topics {
            (memory.published, memory.topics) = (Positions::new(), topics);
        }
        positions.retain(|group, it| memory.published.get(group) != Some(it));
        let mut ends = Ends::new();
        if !positions.is_empty() {
            self.note_groups(&memory.topics, &positions).await?;
            ends = self.source_ends().await?;
        }
        Ok(Checkpoint {
            at_ms,
            starts,
            positions,
            ends,
            unread,
        })
    }

    async fn read_positions(&self, topics: &TopicIds) -> MirrorResult<PositionsRead> {
        let mirror = self.mirror;
        let known = positions::stored(&mirror.state(), topics).into_keys().collect();
        mirror
            .settings
            .selection
            .read_positions(&mirror.brief(&mirror.source), known, topics)
            .await
            .at_source()
    }

    /// A forced promotion must know of these groups, or they would begin wherever their settings say.
    async fn note_groups(&self, topics: &TopicIds, positions: &Positions) -> MirrorResult {
        let note = |state: &State| {
            Ok(positions::changes(
                state,
                &self.still_copied(state, topics),
                positions,
                |_, _, _, _| {},
            ))
        };
        self.mirror.store.update(&note).await
    }

    fn still_copied(&self, state: &State, topics: &TopicIds) -> TopicIds {
        let mut copied = self.mirror.copied_topics(state);
        copied.retain(|name, id| topics.get(name) == Some(id));
        copied
    }

    /// Topics that the mirror has yet to begin count too. One that was made anew has an end that no copy
    /// reaches.
    async fn source_ends(&self) -> MirrorResult<Ends> {
        let mirror = self.mirror;
        let before = mirror.source.metadata(None).await.at_source()?;
        confirm_leaders(&mirror.source, &mirror.settings.selection, &before).await?;
        let is_chosen = |name: &str| match mirror.state().topics.get(name) {
            Some(entry) => {
                entry.mirror == mirror.settings.name && !matches!(entry.phase, Phase::Promoted { .. })
            }
            None => !self.left_out.borrow().contains_key(name),
        };
        let chosen = before
            .known_topics()
            .filter(|(name, it)| mirror.settings.has_topic(name) && is_chosen(name) && !it.is_internal);
        let names = Vec::from_iter(chosen.flat_map(|(name, it)| partitions_of(name, it)));
        let ends = some_offsets(&mirror.brief(&mirror.source), &names, LATEST)
            .await
            .at_source()?;
        let after = mirror.source.metadata(None).await.at_source()?;
        let state = mirror.state();
        let ends = ends.into_iter().map(|(name, end)| {
            if state
                .topics
                .get(&*name.topic)
                .is_some_and(|it| matches!(it.phase, Phase::Stopped { .. }))
            {
                return Ok((name, (i64::MAX, -1)));
            }
            let end = end.map_err(|error| about(&name, &error))?;
            let (topic, epoch) = (after.topic(&name.topic)?, after.partition(&name)?.leader_epoch);
            let is_original = state
                .topics
                .get(&*name.topic)
                .is_none_or(|entry| may_be(topic, &entry.source_id));
            Ok((name, (if is_original { end } else { i64::MAX }, epoch)))
        });
        ends.collect::<kavka_cluster_client::ClusterResult<_>>()
            .at_source()
    }

    /// A partition for which the checkpoint waits.
    fn holdup<'c>(&self, checkpoint: &'c Checkpoint) -> Option<&'c TopicPartition> {
        let (state, partitions) = (self.mirror.state(), self.following.followers());
        let is_awaited = |topic: &str| match state.topics.get(topic) {
            Some(entry) if entry.id.is_some() => {
                entry.mirror == self.mirror.settings.name
                    && matches!(entry.phase, Phase::Copying | Phase::Returning)
            }
            _ => {
                !self.left_out.borrow().contains_key(topic) && !self.copied_from_here.borrow().contains(topic)
            }
        };
        let found = checkpoint.ends.iter().find(|(name, (end, epoch))| {
            let has_passed = partitions
                .get(name)
                .is_some_and(|it| it.copied().decided_end >= *end && it.matched_epoch() >= Some(*epoch));
            !has_passed && is_awaited(&name.topic)
        });
        found
            .map(|(name, _)| name)
            .filter(|_| !is_off(Rule::AwaitCheckpoint))
    }

    /// Lag is no failure, and is reported by itself.
    fn explain_delay(&self, checkpoint: &Checkpoint) -> MirrorResult {
        let Some(name) = self.holdup(checkpoint) else {
            return Ok(());
        };
        match self
            .following
            .followers()
            .get(name)
            .filter(|it| it.obstacle().is_none())
        {
            None => refuse!("They wait for {name}, which is not being copied."),
            Some(it)
                if (it.copied().decided_end + 1..=it.copied().end).contains(&checkpoint.ends[name].0) =>
            {
                refuse!(
                    "They wait for the transaction that is open in {name} since offset {}.",
                    it.copied().decided_end
                )
            }
            Some(_) => Ok(()),
        }
    }

    /// False if the checkpoint has not waited for some topic. What that lacks may be the output for the new
    /// positions.
    fn is_whole(&self, checkpoint: &Checkpoint) -> bool {
        let (state, settings) = (self.mirror.state(), &self.mirror.settings);
        let mut chosen = state
            .topics_of(&settings.name)
            .filter(|(name, _)| settings.has_topic(name));
        chosen.all(|(name, entry)| match entry.phase {
            Phase::Copying => entry.id.is_some(),
            Phase::Promoted { .. } => !checkpoint
                .ends
                .contains_key(&TopicPartition::new(name.as_str(), 0)),
            _ => false,
        })
    }

    async fn publish(&self, checkpoint: Checkpoint, memory: &mut CheckpointMemory) -> MirrorResult {
        let is_whole = self.is_whole(&checkpoint);
        let (mut result, all) = (checkpoint.unread.clone(), Vec::from_iter(checkpoint.positions));
        for groups in all.chunks(GROUPS_AT_ONCE) {
            let mut wanted = Positions::from_iter(groups.iter().cloned());
            for positions in wanted.values_mut() {
                positions.retain(|name, (offset, _)| {
                    checkpoint
                        .ends
                        .get(name)
                        .inspect(|(end, _)| *offset = (*offset).min(*end))
                        .is_some()
                });
            }
            let mut outcomes = self
                .publish_groups(wanted.clone(), &memory.topics, is_whole)
                .await?;
            for (group, positions) in wanted {
                let outcome = outcomes.remove(&group).unwrap_or(Ok(()));
                match outcome.is_ok() && is_whole {
                    true => memory.published.insert(group, positions),
                    false => memory.published.remove(&group),
                };
                result = result.and(outcome);
            }
        }
        if is_whole {
            self.checkpoint_ms.set(Some(checkpoint.at_ms));
            for (name, id, start) in checkpoint.starts.into_iter().filter(|_| result.is_ok()) {
                self.following.update(&name, &id, |it| it.allow_start(start));
            }
        }
        result
    }

    /// A group that needs no commit has no result.
    async fn publish_groups(
        &self,
        mut wanted: Positions,
        topics: &TopicIds,
        is_whole: bool,
    ) -> MirrorResult<BTreeMap<Group, MirrorResult>> {
        let (mirror, groups) = (self.mirror, Vec::from_iter(wanted.keys().cloned()));
        let here = positions::read(&mirror.brief(&mirror.destination), &groups, topics, false).await;
        wanted.retain(|group, _| !here.failed.contains_key(group));
        let decided = RefCell::new((Positions::new(), Instant::now()));
        let note = |state: &State| {
            let mut commits = Positions::new();
            let mut changes = positions::changes(
                state,
                &self.still_copied(state, topics),
                &wanted,
                |group, name, new, stored| {
                    let found = offset_in(&here.positions, group, name);
                    if is_own(stored, found) {
                        stored.previous = found;
                        commits
                            .entry(group.clone())
                            .or_default()
                            .insert(name.clone(), new.clone());
                    }
                    stored.offset = Some(new.0);
                    if is_whole {
                        stored.safe = Some(new.clone());
                    }
                },
            );
            decided.replace((commits, Instant::now()));
            changes.extend(self.proof_of_ownership(state));
            Ok(changes)
        };
        mirror.store.update(&note).await?;
        let (commits, decided_at) = decided.into_inner();
        let mut outcomes = mirror
            .destination
            .commit(
                &commits,
                Some(decided_at + mirror.seconds(positions::COMMIT_SECONDS)),
            )
            .await;
        for (group, error) in here.failed {
            let error = about(format_args!("the group {}", group.id), &error);
            outcomes.insert(group, Err(error).at_destination());
        }
        Ok(outcomes)
    }

    /// Forgets the groups that neither cluster has any more.
    async fn forget_expired(&self, topics: &TopicIds, at_source: &[Group]) -> MirrorResult {
        let mut gone = positions::stored(&self.mirror.state(), topics);
        let here = self
            .mirror
            .settings
            .selection
            .groups_of(&self.mirror.destination)
            .await
            .at_destination()?;
        for group in here.iter().map(Group::from).chain(at_source.iter().cloned()) {
            gone.remove(&group);
        }
        let keys = gone.iter().flat_map(|(group, positions)| {
            positions
                .keys()
                .map(|name| format!("{}/{}", topics[&*name.topic], group.id))
        });
        let keys = std::collections::BTreeSet::from_iter(keys);
        self.mirror
            .store
            .update(&|_| Ok(keys.iter().map(|key| Change::remove::<GroupEntry>(key)).collect()))
            .await
    }
}
