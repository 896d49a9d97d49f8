//! Gives the groups their positions, which never run ahead of output that the restore lacks.
//!
//! Any topic may be the output of any group. So where records are lacking, the groups get the positions of
//! the last checkpoint before those records. The state says for which topics they were set back, and a later
//! run that has those whole moves them forward. A position's metadata shows that no application has replaced
//! it.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt, TryStreamExt, stream};

use super::{Restore, Target};
use crate::format::{Catalog, Checkpoint, Manifest, sha256};
use kavka_cluster_client::mirror_state::{Change, RestorePhase, SetbackEntry, State};
use kavka_copying::completeness::{Kind, OnLoss, Part};
use kavka_copying::destination::may_pass;
use kavka_copying::outcomes::{Level, Outcome};
use kavka_copying::positions::{self, Group, Positions, TopicIds, offset_in};
use kavka_copying::sentences::some_of;
use kavka_copying::{CopyError, CopyResult, SIDE_BY_SIDE};
use kavka_shell::time::iso;

const SET_BACK: &str = "SetBackByRestore";

/// Where the restore of one topic begins to lack records. The default stands for an unknown manifest.
#[derive(Clone, Default)]
pub(super) struct Shortfall {
    pub folder: String,
    /// The first lacking offset of each partition that lacks any.
    pub offsets: BTreeMap<usize, i64>,
}

/// By the topic's name in the backup.
pub(super) type Shortfalls = BTreeMap<String, Shortfall>;

impl Shortfall {
    fn affects(&self, then: &Manifest) -> bool {
        self.offsets
            .iter()
            .any(|(index, offset)| then.partitions.get(*index).is_some_and(|it| it.end > *offset))
    }
}

fn positions_of<'t>(targets: impl IntoIterator<Item = &'t Target>) -> Positions {
    let mut positions = Positions::new();
    for (group, more) in targets.into_iter().flat_map(|it| it.manifest.positions(&it.name)) {
        positions.entry(group).or_default().extend(more);
    }
    positions
}

/// A group without a position in `then` goes to the log's start.
fn set_back(manifest: &mut Manifest, then: Option<&Manifest>) {
    for (id, entry) in &mut manifest.groups {
        for (index, position) in &mut entry.positions {
            let earlier = then.and_then(|it| {
                let (offset, _) = it.groups.get(id)?.positions.get(index)?;
                Some(it.partitions[*index as usize].end.min(*offset))
            });
            if earlier.unwrap_or(0) < position.0 {
                *position = (earlier.unwrap_or(0), SET_BACK.to_owned());
            }
        }
    }
}

fn whole_topics(targets: &[Target]) -> BTreeSet<&String> {
    let entries = targets.iter().map(|it| &it.entry);
    entries.filter(|it| !it.has_gaps).map(|it| &it.original).collect()
}

/// The topics for which an earlier run has set back the groups of `target`, and that are not `whole` now.
fn still_lacking<'s>(
    state: &'s State,
    target: &'s Target,
    whole: &'s BTreeSet<&String>,
) -> impl Iterator<Item = &'s String> {
    let keys = target.entry.setbacks.iter();
    keys.filter_map(|key| state.setbacks.get(key))
        .flat_map(|it| &it.topics)
        .filter(|topic| !whole.contains(topic))
}

fn unless_lost<T>(read: CopyResult<T>) -> CopyResult<Option<T>> {
    match read {
        Err(error) if error.is_loss() => Ok(None),
        read => read.map(Some),
    }
}

impl Restore<'_> {
    /// Notes the topics that were chosen after the positions were read, and whose older records are lacking.
    pub(super) fn note_first_copies(&self, taken: &Checkpoint, catalog: &Catalog, targets: &[Target]) {
        let manifests = targets.iter().map(|it| &it.manifest);
        let begun = manifests.filter(|it| it.first_bytes.is_none() && !it.has_caught_up());
        let left_out = catalog.lacks.topics.keys().filter(|name| {
            self.settings.selection.matches_topic(name) && !catalog.topics.contains_key(*name)
        });
        for name in begun.map(|it| &it.topic).chain(left_out) {
            if taken.complete_ms.is_some() && !catalog.lacks.young_topics.contains(name) {
                self.shortfalls.borrow_mut().entry(name.clone()).or_default();
            }
        }
    }

    /// An earlier run may have finished a topic without some of the groups that this one chooses. Such a
    /// topic goes back to the phase `Opening`, in which a group gets just the positions that it lacks.
    pub(super) async fn reopen_for_new_groups(&self, targets: &mut [Target]) -> CopyResult {
        let mut done = Vec::from_iter(
            targets
                .iter_mut()
                .filter(|it| it.entry.phase == RestorePhase::Done),
        );
        let groups = Vec::from_iter(positions_of(done.iter().map(|it| &**it)).into_keys());
        let topics = TopicIds::from_iter(done.iter().map(|it| (it.name.clone(), String::new())));
        let found = positions::read(&self.destination, &groups, &topics)
            .await
            .positions;
        done.retain(|it| {
            let mut wanted = positions_of([&**it]).into_iter();
            wanted.any(|(group, wanted)| {
                wanted
                    .keys()
                    .any(|name| offset_in(&found, &group, name).is_none())
            })
        });
        done.iter_mut()
            .for_each(|it| it.entry.phase = RestorePhase::Opening);
        let reopen = |state: &State| {
            let changes = done.iter().filter_map(|target| {
                let found = state.restores.get(&target.name);
                let mut entry = found.filter(|it| it.id == target.entry.id)?.clone();
                entry.phase = RestorePhase::Opening;
                Some(Change::put(&target.name, &entry))
            });
            Ok(changes.collect())
        };
        self.store.update(&reopen).await
    }

    /// The manifest that `catalog` has for this very generation of a topic.
    async fn manifest_in(
        &self,
        catalog: &Catalog,
        topic: &str,
        folder: &str,
    ) -> CopyResult<Option<Manifest>> {
        let object = catalog.topics.get(topic).map(|it| &it.manifest);
        match object.filter(|it| it.parts().is_ok_and(|key| key.folder == folder)) {
            Some(object) => unless_lost(self.backup.read_manifest(topic, object).await),
            None => Ok(None),
        }
    }

    /// The last time at which the backup was complete without any of the lacking records.
    async fn time_before(
        &self,
        taken: &Checkpoint,
        shortfalls: &Shortfalls,
    ) -> CopyResult<Option<(i64, Catalog)>> {
        let (backup, mut found) = (self.backup, None);
        let all = backup.timeline().await?.numbers;
        let mut numbers = &all[..all.partition_point(|it| *it < taken.number)];
        while !numbers.is_empty() {
            let (mut lower, upper) = numbers.split_at(numbers.len().div_ceil(2));
            numbers = upper;
            let Some(checkpoint) = backup.last_readable(&mut lower).await? else {
                continue;
            };
            let catalog: Catalog =
                unless_lost(backup.read_document(&checkpoint.catalog).await)?.unwrap_or_default();
            let reads =
                stream::iter(shortfalls).map(|(topic, it)| self.manifest_in(&catalog, topic, &it.folder));
            let manifests: Vec<_> = reads.buffered(SIDE_BY_SIDE).try_collect().await?;
            if shortfalls
                .values()
                .zip(&manifests)
                .any(|(it, then)| then.as_ref().is_some_and(|then| it.affects(then)))
            {
                numbers = lower;
            } else if manifests
                .iter()
                .all(|it| it.as_ref().is_some_and(|it| it.first_bytes.is_some()))
            {
                found = Some((checkpoint.at_ms, catalog));
            }
        }
        Ok(found)
    }

    /// Sets back the positions on each target, if another topic lacks records.
    pub(super) async fn avoid_shortfalls(&self, taken: &Checkpoint, targets: &mut [Target]) -> CopyResult {
        let shortfalls = self.shortfalls.borrow().clone();
        let mut affected = Vec::from_iter(targets.iter_mut().filter(|it| {
            it.entry.phase != RestorePhase::Done && shortfalls.keys().any(|topic| *topic != it.manifest.topic)
        }));
        // This is stored for a topic without groups too, because a later run may choose some.
        if !affected.is_empty() && self.settings.on_loss != OnLoss::Accept {
            self.note_setback(&affected, &shortfalls).await?;
        }
        affected.retain(|it| !it.manifest.groups.is_empty());
        if affected.is_empty() {
            return Ok(());
        }
        if self.settings.on_loss == OnLoss::Accept {
            self.backup.remark(format!(
                "Warning: With --accept-loss, the groups get their last committed offsets, although the \
                 restore may lack their output in {}.",
                some_of(shortfalls.into_keys())
            ));
            return Ok(());
        }
        let found = self.time_before(taken, &shortfalls).await?;
        self.backup.remark(format!(
            "Warning: The restore lacks records of {}, which may be the output of a group. So the groups on \
             the other topics begin {}, and process records again. To give them their last committed \
             offsets, run the restore again before they start, with the cause repaired or with \
             --accept-loss.",
            some_of(shortfalls.into_keys()),
            found.as_ref().map_or("at the log start".to_owned(), |it| format!(
                "where they were at {}",
                iso(it.0)
            ))
        ));
        let (_, catalog) = &found.unwrap_or_default();
        let steps = stream::iter(affected).map(|Target { manifest, .. }| async move {
            let then = self
                .manifest_in(catalog, &manifest.topic, &manifest.folder)
                .await?;
            set_back(manifest, then.as_ref());
            CopyResult::Ok(())
        });
        steps.buffer_unordered(SIDE_BY_SIDE).try_collect().await
    }

    async fn note_setback(&self, targets: &[&mut Target], shortfalls: &Shortfalls) -> CopyResult {
        let topics = Vec::from_iter(shortfalls.keys().cloned());
        let (key, setback) = (sha256(topics.join(",").as_bytes()), SetbackEntry { topics });
        let note = |state: &State| {
            let changes = targets.iter().filter_map(|target| {
                let found = state.restores.get(&target.name);
                let mut entry = found.filter(|it| it.id == target.entry.id)?.clone();
                entry.setbacks.insert(key.clone());
                Some(Change::put(&target.name, &entry))
            });
            Ok(changes.chain([Change::put(&key, &setback)]).collect())
        };
        self.store.update(&note).await
    }

    /// The topics whose groups were set back, and may now get their last positions.
    fn topics_to_advance<'t>(&self, targets: &'t [Target]) -> BTreeSet<&'t str> {
        let (state, shortfalls) = (self.store.state(), self.shortfalls.borrow());
        let whole = whole_topics(targets);
        let has_output = |target: &Target| {
            still_lacking(&state, target, &whole)
                .chain(shortfalls.keys())
                .all(|topic| *topic == target.entry.original)
        };
        let ready = targets.iter().filter(|it| {
            !it.entry.setbacks.is_empty() && (self.settings.on_loss == OnLoss::Accept || has_output(it))
        });
        ready.map(|it| it.name.as_str()).collect()
    }

    /// The positions that an earlier run has set back or could not commit, on topics that are writable. It
    /// also returns the groups that an outage hides.
    async fn outstanding_positions(&self, targets: &[Target]) -> CopyResult<(Positions, Vec<Group>)> {
        let advancing = self.topics_to_advance(targets);
        let open = || targets.iter().filter(|it| !it.is_copying());
        let unfinished = BTreeSet::from_iter(
            open()
                .filter(|it| it.entry.phase == RestorePhase::Opening)
                .map(|it| it.name.as_str()),
        );
        let mut wanted =
            positions_of(open().filter(|it| advancing.contains(&*it.name) || unfinished.contains(&*it.name)));
        let groups = Vec::from_iter(wanted.keys().cloned());
        let topics = TopicIds::from_iter(open().map(|it| (it.name.clone(), String::new())));
        let read = async || {
            let found = positions::read(&self.destination, &groups, &topics).await;
            let failed = found.failed.iter();
            let failures = failed.map(|(group, it)| (group.id.clone(), CopyError::Destination(it.clone())));
            let failures = failures.collect();
            Ok((found, failures))
        };
        let (found, _) = Box::pin(self.destination.persist_by_topic(read)).await?;
        let mut delayed = Vec::new();
        for (group, error) in found.failed {
            let text = format!(
                "The committed offsets of {} cannot be read: {error}",
                Outcome::GroupFails { id: group.id.clone() }
            );
            self.judgement.borrow_mut().add(Kind::Unseen, Part::Groups, text);
            wanted.remove(&group);
            delayed.extend(error.code().is_retriable().then_some(group));
        }
        wanted.retain(|group, positions| {
            let ahead = positions.iter().find_map(|(name, (offset, _))| {
                let own = offset_in(&found.positions, group, name)?;
                (own > *offset && unfinished.contains(&*name.topic)).then(|| Outcome::OwnOffset {
                    group: group.clone(),
                    name: name.clone(),
                    own,
                    wanted: *offset,
                })
            });
            if let Some(text) = ahead {
                self.backup.remark(Level::Warning.of(text));
            }
            positions.retain(
                |name, _| match found.positions.get(group).and_then(|it| it.get(name)) {
                    Some((_, metadata)) => advancing.contains(&*name.topic) && metadata == SET_BACK,
                    None => unfinished.contains(&*name.topic),
                },
            );
            !positions.is_empty()
        });
        Ok((wanted, delayed))
    }

    /// A group may get its first position from a run that does not choose the topic for which an earlier run
    /// has set the groups back. This run knows no checkpoint before the lacking records of that topic.
    fn avoid_earlier_shortfalls(&self, targets: &[Target], positions: &mut Positions) {
        let (state, shortfalls) = (self.store.state(), self.shortfalls.borrow());
        let (whole, mut causes, mut floors) = (whole_topics(targets), BTreeSet::new(), BTreeMap::new());
        for target in targets {
            let unchosen = still_lacking(&state, target, &whole)
                .filter(|it| **it != target.entry.original && !shortfalls.contains_key(*it));
            let unchosen = Vec::from_iter(unchosen);
            if !unchosen.is_empty() {
                floors.insert(target.name.as_str(), (target.manifest.starts(), unchosen));
            }
        }
        for (name, position) in positions.values_mut().flatten() {
            if let Some((starts, unchosen)) = floors.get(&*name.topic) {
                *position = (starts[name.partition as usize], SET_BACK.to_owned());
                causes.extend(unchosen.iter().copied());
            }
        }
        if !causes.is_empty() {
            self.backup.remark(format!(
                "Warning: An earlier run lacked records of {}, which may be the output of a group. So the \
                 groups that get their first offsets now begin at the log start. To give them their last \
                 committed offsets, run the restore again before they start, with the cause repaired and \
                 those topics chosen, or with --accept-loss.",
                some_of(causes.into_iter().cloned())
            ));
        }
    }

    /// A topic is not set back for another that was chosen only in an earlier or a later run.
    pub(super) fn warn_of_groups_not_set_back(&self, taken: &Checkpoint, targets: &[Target]) {
        let (state, mut is_whole) = (self.store.state(), BTreeMap::<_, bool>::new());
        let entries = state.restores.values();
        for it in entries.filter(|it| it.backup == self.backup.url && it.at_ms == taken.at_ms) {
            *is_whole.entry(it.original.clone()).or_default() |=
                it.phase != RestorePhase::Copying && !it.has_gaps;
        }
        is_whole.extend(
            targets
                .iter()
                .map(|it| (it.entry.original.clone(), !it.entry.has_gaps)),
        );
        is_whole.extend(self.shortfalls.borrow().keys().map(|it| (it.clone(), false)));
        let exposed = targets.iter().filter(|target| {
            let entry = state.restores.get(&target.name);
            !target.manifest.groups.is_empty()
                && entry.is_some_and(|it| it.setbacks.is_empty())
                && is_whole
                    .iter()
                    .any(|(topic, is_whole)| !is_whole && *topic != target.entry.original)
        });
        let exposed = Vec::from_iter(exposed.map(|it| it.name.clone()));
        if !exposed.is_empty() {
            is_whole.retain(|_, is_whole| !*is_whole);
            self.backup.remark(format!(
                "Warning: The groups on {} were not set back, although the restore lacks records of {}. If \
                 those are a group's output, reset its offsets before it starts.",
                some_of(exposed),
                some_of(is_whole.into_keys())
            ));
        }
    }

    /// A group that fails holds up no other. Returns true if none has.
    pub(super) async fn commit_positions(&self, targets: &mut Vec<Target>) -> CopyResult<bool> {
        let losses_before = self.judgement.borrow().losses().len();
        let (mut positions, mut delayed) = self.outstanding_positions(targets).await?;
        let names = BTreeSet::from_iter(positions.values().flat_map(|it| it.keys().cloned()));
        let (starts, leaderless) = self.await_leaders(&Vec::from_iter(names)).await?;
        self.set_all_aside(leaderless);
        positions.retain(|_, positions| {
            positions.retain(|name, _| !self.unfinished.borrow().contains(&*name.topic));
            !positions.is_empty()
        });
        if !positions.is_empty() {
            let ids = some_of(positions.keys().map(|it| it.id.clone()));
            self.backup.remark(format!(
                "These groups get the committed offsets that an earlier run has left out: {ids}."
            ));
        }
        for (group, more) in positions_of(targets.iter().filter(|it| it.is_copying())) {
            positions.entry(group).or_default().extend(more);
        }
        if self.settings.on_loss != OnLoss::Accept {
            self.avoid_earlier_shortfalls(targets, &mut positions);
        }
        // A writable topic may have deleted records since. Below the log start, a consumer jumps to the end.
        for (name, (offset, _)) in positions.values_mut().flatten() {
            if let Some(Ok(start)) = starts.get(name) {
                *offset = (*start).max(*offset);
            }
        }
        self.drop_unfinished(targets);
        let copied = Vec::from_iter(targets.iter().filter(|it| it.is_copying()));
        // A process that was paused must not commit after another has finished the restore.
        let fence = async || self.advance(&copied, RestorePhase::Copying).await;
        for (group, error) in self.destination.commit_all(positions, fence).await? {
            delayed.extend(may_pass(&error).then_some(group));
            let text = format!("A group lacks committed offsets. {error}");
            self.judgement.borrow_mut().add(Kind::Missing, Part::Groups, text);
        }
        // Nobody means to accept the loss of what an outage only delays.
        let read = targets.iter().filter(|it| {
            delayed
                .iter()
                .any(|group| it.manifest.groups.contains_key(&group.id))
        });
        self.unfinished
            .borrow_mut()
            .extend(read.map(|it| it.name.clone()));
        Ok(self.judgement.borrow().losses().len() == losses_before)
    }
}
