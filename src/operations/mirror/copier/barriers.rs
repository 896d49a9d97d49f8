//! Reads the log ends that positions wait for, and stores what is known of the output in each topic.

use std::collections::{BTreeMap, BTreeSet};

use tokio::time::Instant;

use super::Copier;
use super::topics::copied_ends;
use crate::positions::Outputs;
use kavka_cluster_client::mirror_state::{Phase, State, TopicEntry};
use kavka_cluster_client::{Metadata, Topic};
use kavka_concepts::TopicPartition;
use kavka_copying::positions::{Age, Barrier, Holdup, LogEnd, Reached, TopicIds, ages_at};
use kavka_copying::reading::confirmation::newest_epoch;
use kavka_copying::reading::{
    answer_for, id_of, is_deleted, is_still_shown, may_be, partitions_of, some_offsets,
};
use kavka_copying::{At, CopyResult};
use kavka_protocol::special_timestamps::LATEST;

/// A deleted topic is stopped well within this time. An older sight of it proves nothing.
const CAUGHT_UP_SECONDS: u32 = 45;

/// The topics whose copies had all that their sources were known to have, and when that was last seen.
pub(super) type CaughtUp = BTreeMap<String, Instant>;

fn is_source_gone(entry: &TopicEntry) -> bool {
    matches!(
        entry.phase,
        Phase::Stopped {
            is_source_gone: true,
            ..
        }
    )
}

fn maybe_old<'t>(ages: &BTreeMap<&'t str, Age>) -> Vec<&'t str> {
    ages.keys()
        .copied()
        .filter(|name| ages[name] >= Age::Unreadable)
        .collect()
}

impl Copier<'_> {
    fn reached(&self, name: &TopicPartition) -> Reached {
        self.following
            .followers()
            .get(name)
            .map_or_else(Reached::default, |it| Reached {
                copied_end: it.copied().end,
                decided_end: it.copied().decided_end,
                matched_epoch: it.matched_epoch(),
                obstacle: it.obstacle().map(ToString::to_string),
            })
    }

    fn known_source_end(&self, name: &TopicPartition) -> Option<i64> {
        let followers = self.following.followers();
        let follower = followers.get(name)?;
        Some(follower.copied().end.saturating_add(follower.lag()?))
    }

    pub(super) fn note_caught_up(&self, caught_up: &mut CaughtUp, barrier: Option<&Barrier>) {
        caught_up.retain(|_, seen| seen.elapsed() < self.mirror.seconds(CAUGHT_UP_SECONDS));
        let names = Vec::from_iter(self.following.followers().keys().cloned());
        for names in names.chunk_by(|a, b| a.topic == b.topic) {
            let lags = |name: &TopicPartition| {
                let awaited = barrier
                    .and_then(|it| it.ends.get(name))
                    .filter(|it| **it != LogEnd::UNREACHABLE);
                Some(self.reached(name).decided_end)
                    < self.known_source_end(name).max(awaited.map(|it| it.offset))
            };
            if names.iter().any(lags) {
                caught_up.remove(&*names[0].topic);
            } else if names.iter().all(|it| self.reached(it).matched_epoch.is_some()) {
                caught_up.insert(names[0].topic.to_string(), Instant::now());
            }
        }
    }

    /// Stores which of the deleted topics the copy had caught up with.
    pub(super) async fn store_caught_up(&self, caught_up: &CaughtUp) -> CopyResult {
        let (mirror, mut changes) = (self.mirror, Vec::new());
        for (name, entry) in mirror.state().topics_of(&mirror.settings.name) {
            if is_source_gone(entry) && caught_up.contains_key(name) && !entry.had_caught_up {
                let new = TopicEntry {
                    had_caught_up: true,
                    ..entry.clone()
                };
                changes.push((name.clone(), Some(entry.clone()), new));
            }
        }
        if changes.is_empty() {
            return Ok(());
        }
        let names = Vec::from_iter(changes.iter().map(|it| it.0.as_str()));
        // `caught_up` expires while a witness cannot be reached. One broker will do here, because each
        // barrier asks the witnesses again.
        let named = mirror.source.metadata(Some(&names)).await.at_source()?;
        changes.retain(|(name, _, entry)| is_deleted(&named, name, &entry.source_id));
        mirror.replace_topics(&changes).await
    }

    /// Stores which of these new topics have records that the safe positions have not waited for.
    /// Returns the topics without the absent ones, which are left to the next look.
    pub(super) async fn note_older_records<'t>(
        &self,
        topics: &[&'t str],
        source: &Metadata,
    ) -> CopyResult<Vec<&'t str>> {
        let (mirror, name) = (self.mirror, &self.mirror.settings.name);
        let safe_ms = Outputs::of(&mirror.state(), name).safe_ms();
        let ages = match safe_ms {
            Some(at_ms) => ages_at(&mirror.brief(&mirror.source), source, topics, at_ms).await,
            None => BTreeMap::new(),
        };
        self.note_uncovered(&maybe_old(&ages)).await?;
        Ok(topics
            .iter()
            .copied()
            .filter(|name| ages.get(name) != Some(&Age::Absent))
            .collect())
    }

    /// The same for topics that are left out. The safe positions stand still for one that is younger than
    /// they are. For any other, no position but the log's start is covered.
    pub(super) async fn note_left_out_records(
        &self,
        left_out: &BTreeMap<String, String>,
        source: &Metadata,
    ) -> CopyResult {
        let (mirror, known) = (self.mirror, BTreeSet::from_iter(self.uncovered()));
        let is_new = |name: &&str| !known.contains(*name) && !mirror.state().topics.contains_key(*name);
        let names = left_out.keys().map(String::as_str).filter(is_new);
        let (shown, mut old): (Vec<&str>, Vec<&str>) = names.partition(|name| source.topic(name).is_ok());
        let safe_ms = Outputs::of(&mirror.state(), &mirror.settings.name).safe_ms();
        let at_ms = safe_ms.unwrap_or(mirror.clock.now_ms());
        let ages = ages_at(&mirror.brief(&mirror.source), source, &shown, at_ms).await;
        old.extend(maybe_old(&ages));
        self.note_uncovered(&old).await
    }

    async fn note_uncovered(&self, topics: &[&str]) -> CopyResult {
        let (mirror, name) = (self.mirror, &self.mirror.settings.name);
        let note = |state: &State| {
            let mut outputs = Outputs::of(state, name);
            topics.iter().for_each(|topic| outputs.note_uncovered(topic));
            Ok(outputs.changes())
        };
        mirror.store.update(&note).await
    }

    /// Stores which copies have passed `barrier`. Nothing may be awaited between `holdup` and this.
    pub(super) async fn note_passed(&self, barrier: &Barrier, gone: &BTreeSet<String>) -> CopyResult {
        let settings = &self.mirror.settings;
        let mut passed: TopicIds = self.mirror.copied_topics(&self.mirror.state());
        for (topic, id) in &mut passed {
            // The follower may still be that of a copy which was deleted.
            if let Some(follower) = self
                .following
                .followers()
                .get(&TopicPartition::new(topic.as_str(), 0))
            {
                *id = follower.copy_id().to_owned();
            }
        }
        let note = |state: &State| {
            let mut outputs = Outputs::of(state, &settings.name);
            outputs.note_passed(barrier, gone, &passed, |topic| settings.has_topic(topic));
            Ok(outputs.changes())
        };
        self.mirror.store.update(&note).await
    }

    /// Also returns the names of the source's topics, with those that it is known to hide.
    pub(super) async fn read_barrier(&self, caught_up: &CaughtUp) -> CopyResult<(Barrier, BTreeSet<String>)> {
        // A topic that another job sees from here on may be newer than the barrier's list.
        let mut vanished = self.shown_topics.borrow().clone();
        let source = self.trust.confirm().await?;
        self.note_shown_topics(&source);
        vanished.extend(
            self.chosen(&source)
                .map(|(name, it)| (name.to_owned(), id_of(it))),
        );
        let mut barrier = self.read_ends(&source, caught_up).await?;
        vanished.retain(|name, _| !barrier.has_topic(name));
        self.note_vanished_topics(vanished).await?;
        for name in self.outgrown_copies(&source).await? {
            barrier
                .ends
                .insert(TopicPartition::new(name.topic, 0), LogEnd::UNREACHABLE);
        }
        // After a failed request, `left_out` lacks the hidden topics, which would seem deleted.
        let mut left_out = self.left_out.borrow().clone();
        Box::pin(self.find_hidden(&source, &mut left_out)).await?;
        let mut listed = BTreeSet::from_iter(left_out.into_keys());
        listed.extend(source.known_topics().map(|(name, _)| name.to_owned()));
        Ok((barrier, listed))
    }

    /// The promoted partitions of which the source may have more than the copy, as during a drill.
    async fn outgrown_copies(&self, source: &Metadata) -> CopyResult<Vec<TopicPartition>> {
        let (mirror, mut copy_ends) = (self.mirror, BTreeMap::new());
        for (topic, entry) in mirror.state().topics_of(&mirror.settings.name) {
            if let (Phase::Promoted { .. }, Ok(original)) = (&entry.phase, source.topic(topic))
                && mirror.settings.has_topic(topic)
                && !self.foreign_topics.borrow().contains(topic)
            {
                copy_ends.extend(copied_ends(&mirror.state(), topic, original));
            }
        }
        let mut names = Vec::from_iter(copy_ends.keys().cloned());
        let ends = some_offsets(&mirror.brief(&mirror.source), &names, LATEST)
            .await
            .at_source()?;
        names.retain(|name| !answer_for(&ends, name).is_ok_and(|end| end <= copy_ends[name]));
        Ok(names)
    }

    /// True if this mirror is to copy the topic, whether or not it has begun.
    pub(super) fn is_chosen(&self, name: &str) -> bool {
        let mirror = self.mirror;
        mirror.settings.has_topic(name)
            && match mirror.state().topics.get(name) {
                Some(entry) => {
                    entry.mirror == mirror.settings.name && !matches!(entry.phase, Phase::Promoted { .. })
                }
                None => !self.foreign_topics.borrow().contains(name),
            }
    }

    pub(super) fn chosen<'m>(&self, source: &'m Metadata) -> impl Iterator<Item = (&'m str, &'m Topic)> {
        let topics = source.known_topics();
        topics.filter(|(name, it)| self.is_chosen(name) && !it.is_internal && !it.partitions.is_empty())
    }

    /// Topics that the mirror has yet to begin count too, and so do those that the source no longer lists.
    async fn read_ends(&self, before: &Metadata, caught_up: &CaughtUp) -> CopyResult<Barrier> {
        let mirror = self.mirror;
        let chosen = BTreeMap::from_iter(self.chosen(before));
        let names = Vec::from_iter(chosen.iter().flat_map(|(name, it)| partitions_of(name, it)));
        let ends = some_offsets(&mirror.brief(&mirror.source), &names, LATEST)
            .await
            .at_source()?;
        let mut after = mirror.source.metadata(None).await.at_source()?;
        self.note_shown_topics(&after);
        // A topic that has vanished leaves the barrier, so the word of one broker is not enough.
        if !chosen.iter().all(|(name, it)| is_still_shown(&after, name, it)) {
            after = self.trust.confirm().await?;
        }
        let mut lost = mirror.state().topics.clone();
        lost.retain(|name, entry| {
            let is_shown = |view: &Metadata| view.topic(name).is_ok_and(|it| may_be(it, &entry.source_id));
            let goes_on =
                is_shown(before) && is_shown(&after) && !matches!(entry.phase, Phase::Stopped { .. });
            self.is_chosen(name) && !goes_on
        });
        let (mut barrier, mut written) = (Barrier::default(), BTreeSet::new());
        for name in names {
            let (listed, end) = (chosen[&*name.topic], answer_for(&ends, &name));
            if let Some(entry) = lost.get(&*name.topic) {
                let is_other_topic = !may_be(listed, &entry.source_id);
                written.extend((is_other_topic && end != Ok(0)).then_some(name.topic));
            } else if is_still_shown(&after, &name.topic, listed) {
                let offset = end.at_source()?;
                let epoch = newest_epoch(&name, listed, &after).at_source()?;
                barrier.ends.insert(name, LogEnd { offset, epoch });
            }
        }
        if lost.is_empty() {
            return Ok(barrier);
        }
        let names = Vec::from_iter(lost.keys().map(String::as_str));
        let answers = self.ask_about(&names).await?;
        for (name, entry) in &lost {
            // Say that `scratch` was deleted before its copy began, or after that had caught up. It holds
            // nothing back until somebody creates it again and writes to it.
            let has_caught_up =
                caught_up.contains_key(name) && (entry.phase == Phase::Copying || is_source_gone(entry));
            let is_half_copied = entry.id.is_some() && !entry.had_caught_up && !has_caught_up;
            if is_half_copied
                || !answers.is_deleted(name, &entry.source_id)
                || written.contains(name.as_str())
            {
                barrier
                    .ends
                    .insert(TopicPartition::new(name.as_str(), 0), LogEnd::UNREACHABLE);
            }
        }
        Ok(barrier)
    }

    pub(super) fn holdup(&self, barrier: &Barrier) -> Option<Holdup> {
        let state = self.mirror.state();
        let is_awaited = |topic: &str| match state.topics.get(topic) {
            Some(entry) if entry.id.is_some() => {
                entry.mirror == self.mirror.settings.name
                    && matches!(entry.phase, Phase::Copying | Phase::Returning)
            }
            _ => !self.left_out.borrow().contains_key(topic) && !self.foreign_topics.borrow().contains(topic),
        };
        barrier.holdup(|name| is_awaited(&name.topic).then(|| self.reached(name)))
    }
}
