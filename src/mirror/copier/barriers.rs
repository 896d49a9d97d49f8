//! Reads the log ends that positions wait for, and finds the deleted topics that they need not wait for.

use std::collections::{BTreeMap, BTreeSet};

use tokio::time::Instant;

use super::Copier;
use crate::MirrorResult;
use crate::clusters::confirm_leaders;
use crate::error::At;
use crate::positions::{Barrier, Holdup, LogEnd, Reached};
use crate::reading::{about, may_be, partitions_of, some_offsets};
use kavka_cluster_client::Metadata;
use kavka_cluster_client::mirror_state::{Phase, TopicEntry};
use kavka_concepts::TopicPartition;
use kavka_protocol::ErrorCode;
use kavka_protocol::special_timestamps::LATEST;

/// The reason of a stopped topic ends with this, which tells later copiers too. So it must never change.
const HAD_CAUGHT_UP: &str = " The copy had caught up before the deletion.";
/// A deleted topic is stopped well within this time. An older sight of it proves nothing.
const CAUGHT_UP_SECONDS: u32 = 45;

/// The topics whose copies had all that their sources were known to have, and when that was last seen.
pub(super) type CaughtUp = BTreeMap<String, Instant>;

fn had_caught_up(entry: &TopicEntry) -> bool {
    matches!(&entry.phase, Phase::Stopped { reason, .. } if reason.ends_with(HAD_CAUGHT_UP))
}

/// `named` must have been asked for this very topic. Only then does Kafka say if it is merely hidden.
fn is_deleted(named: &Metadata, topic: &str, entry: &TopicEntry) -> bool {
    match named.topic(topic) {
        Ok(found) => !may_be(found, &entry.source_id),
        Err(error) => error.code() == ErrorCode::UnknownTopicOrPartition,
    }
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
    pub(super) async fn store_caught_up(&self, caught_up: &CaughtUp) -> MirrorResult {
        let (mirror, mut changes) = (self.mirror, Vec::new());
        for (name, entry) in mirror.state().topics_of(&mirror.settings.name) {
            let mut new = entry.clone();
            if let Phase::Stopped {
                reason,
                is_source_gone: true,
            } = &mut new.phase
                && caught_up.contains_key(name)
                && !had_caught_up(entry)
            {
                reason.push_str(HAD_CAUGHT_UP);
                changes.push((name.clone(), Some(entry.clone()), new));
            }
        }
        if changes.is_empty() {
            return Ok(());
        }
        let names = Vec::from_iter(changes.iter().map(|it| it.0.as_str()));
        let named = mirror.source.metadata(Some(&names)).await.at_source()?;
        changes.retain(|(name, _, entry)| is_deleted(&named, name, entry));
        mirror.replace_topics(&changes).await
    }

    /// Topics that the mirror has yet to begin count too, and so do those that the source no longer lists.
    pub(super) async fn read_barrier(&self, caught_up: &CaughtUp) -> MirrorResult<Barrier> {
        let mirror = self.mirror;
        let before = mirror.source.metadata(None).await.at_source()?;
        confirm_leaders(&mirror.source, &mirror.settings.selection, &before).await?;
        let is_chosen = |name: &str| {
            mirror.settings.has_topic(name)
                && match mirror.state().topics.get(name) {
                    Some(entry) => {
                        entry.mirror == mirror.settings.name && !matches!(entry.phase, Phase::Promoted { .. })
                    }
                    None => !self.foreign_topics.borrow().contains(name),
                }
        };
        let chosen = before
            .known_topics()
            .filter(|(name, it)| is_chosen(name) && !it.is_internal);
        let names = Vec::from_iter(chosen.flat_map(|(name, it)| partitions_of(name, it)));
        let ends = some_offsets(&mirror.brief(&mirror.source), &names, LATEST)
            .await
            .at_source()?;
        let after = mirror.source.metadata(None).await.at_source()?;
        let mut lost = mirror.state().topics.clone();
        lost.retain(|name, entry| {
            let is_shown = |view: &Metadata| view.topic(name).is_ok_and(|it| may_be(it, &entry.source_id));
            let goes_on =
                is_shown(&before) && is_shown(&after) && !matches!(entry.phase, Phase::Stopped { .. });
            is_chosen(name) && !goes_on
        });
        let (mut barrier, mut written) = (Barrier::default(), BTreeSet::new());
        for (name, end) in ends {
            if !lost.contains_key(&*name.topic) {
                let offset = end.map_err(|error| about(&name, &error)).at_source()?;
                let epoch = after.partition(&name).at_source()?.leader_epoch;
                barrier.ends.insert(name, LogEnd { offset, epoch });
            } else if end != Ok(0) {
                written.insert(name.topic);
            }
        }
        if lost.is_empty() {
            return Ok(barrier);
        }
        let names = Vec::from_iter(lost.keys().map(String::as_str));
        let named = mirror.source.metadata(Some(&names)).await.at_source()?;
        for (name, entry) in &lost {
            // Say that `scratch` was copied to its end and then deleted. It lacks no output until somebody
            // creates it again and writes to it.
            let was_copied =
                had_caught_up(entry) || (entry.phase == Phase::Copying && caught_up.contains_key(name));
            if !was_copied || !is_deleted(&named, name, entry) || written.contains(name.as_str()) {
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
