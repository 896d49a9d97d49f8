//! Finds out which records a restore lacks, and where the groups were before those.
//!
//! Any topic may be the output of any group. So where records are lacking, the groups on the other topics get
//! the positions of the last checkpoint before those records. The state keeps the names of the lacking topics
//! for each of those other topics. They count until a run has them whole, also in runs that do not choose
//! them.
//!
//! Say that a run finishes `orders` while `invoices` is damaged, and a later run chooses only `orders` and
//! adds a group. That run does not look at `invoices`, and knows no checkpoint before the damage. So the new
//! group begins at the log start, even if `invoices` is whole by then.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt, TryStreamExt, stream};

use super::{Restore, Target, changed};
use crate::format::{Catalog, Checkpoint, Manifest, sha256};
use kavka_cluster_client::mirror_state::{Change, LackEntry, RestorePhase, State};
use kavka_concepts::TopicPartition;
use kavka_copying::completeness::OnLoss;
use kavka_copying::outcomes::{Level, Outcome};
use kavka_copying::positions::Group;
use kavka_copying::sentences::some_of;
use kavka_copying::{CopyResult, SIDE_BY_SIDE};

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

/// What may be missing of the output of the groups.
#[derive(Default)]
pub(super) struct Lacks {
    /// The topics that this run lacks records of, and the last time before those, if one is known.
    topics: Vec<String>,
    before_ms: Option<i64>,
    /// For each restored topic, those that an earlier run has lacked, and that this one has not looked at.
    unchosen: BTreeMap<String, Vec<String>>,
    /// For each restored topic whose groups are set back, its manifest at that time.
    then: BTreeMap<String, Option<Manifest>>,
}

impl Lacks {
    /// A group's position is not set back for the topic that it is on.
    pub fn concern(&self, target: &Target) -> bool {
        self.topics.iter().any(|it| *it != target.entry.original)
    }

    /// Returns `None` if the group is not set back, and 0 if it has no known position before the lack.
    pub fn earlier_offset(&self, group: &Group, name: &TopicPartition) -> Option<i64> {
        let offset = self.then.get(&*name.topic)?.as_ref().and_then(|then| {
            let (offset, _) = then.groups.get(&group.id)?.positions.get(&name.partition)?;
            Some(then.partitions[name.partition as usize].end.min(*offset))
        });
        Some(offset.unwrap_or(0))
    }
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

    pub(super) async fn find_lacks(&self, taken: &Checkpoint, targets: &[Target]) -> CopyResult<Lacks> {
        let shortfalls = self.shortfalls.borrow().clone();
        let mut lacks = Lacks {
            topics: shortfalls.keys().cloned().collect(),
            ..Lacks::default()
        };
        if self.settings.on_loss == OnLoss::Accept {
            return Ok(lacks);
        }
        let read = targets.iter().filter(|it| !it.manifest.groups.is_empty());
        let affected = Vec::from_iter(read.clone().filter(|it| lacks.concern(it)));
        if !affected.is_empty() {
            let found = self.time_before(taken, &shortfalls).await?;
            lacks.before_ms = found.as_ref().map(|it| it.0);
            let (_, catalog) = &found.unwrap_or_default();
            let reads = stream::iter(affected).map(|Target { name, manifest, .. }| async move {
                let then = self.manifest_in(catalog, &manifest.topic, &manifest.folder);
                CopyResult::Ok((name.clone(), then.await?))
            });
            lacks.then = reads.buffer_unordered(SIDE_BY_SIDE).try_collect().await?;
        }
        let (state, entries) = (self.store.state(), targets.iter().map(|it| &it.entry));
        let whole = BTreeSet::from_iter(entries.filter(|it| !it.has_gaps).map(|it| &it.original));
        for Target { name, entry, .. } in read {
            let stored = entry.lacks.iter().filter_map(|key| state.lacks.get(key));
            let mut unchosen = Vec::from_iter(stored.flat_map(|it| it.topics.clone()));
            unchosen
                .retain(|it| *it != entry.original && !whole.contains(it) && !shortfalls.contains_key(it));
            if !unchosen.is_empty() {
                // This run knows no checkpoint before their lacking records.
                lacks.then.insert(name.clone(), None);
                lacks.unchosen.insert(name.clone(), unchosen);
            }
        }
        Ok(lacks)
    }

    /// It leaves out a finished topic unless the run has `attended` to a group on it. It does not leave out
    /// a topic without groups, because a later run may choose some.
    pub(super) async fn store_lacks(
        &self,
        targets: &[Target],
        lacks: &Lacks,
        attended: &BTreeSet<String>,
    ) -> CopyResult {
        let affected = Vec::from_iter(targets.iter().filter(|it| {
            lacks.concern(it) && (it.entry.phase != RestorePhase::Done || attended.contains(&it.name))
        }));
        if affected.is_empty() || self.settings.on_loss == OnLoss::Accept {
            return Ok(());
        }
        let topics = lacks.topics.clone();
        let (key, lack) = (sha256(topics.join(",").as_bytes()), LackEntry { topics });
        let note = |state: &State| {
            let mut changes = changed(state, &affected, |it| _ = it.lacks.insert(key.clone()));
            changes.push(Change::put(&key, &lack));
            Ok(changes)
        };
        self.store.update(&note).await
    }

    pub(super) fn tell_of_lacks(&self, targets: &[Target], lacks: &Lacks, attended: &BTreeSet<String>) {
        let warn = |outcome| self.backup.remark(Level::Warning.of(outcome));
        let is_accepted = self.settings.on_loss == OnLoss::Accept;
        if targets
            .iter()
            .any(|it| attended.contains(&it.name) && lacks.concern(it))
        {
            let (topics, at_ms) = (some_of(lacks.topics.clone()), lacks.before_ms);
            warn(match is_accepted {
                true => Outcome::LackAccepted { topics },
                false => Outcome::SetBackForRecords { topics, at_ms },
            });
        }
        let unchosen = attended.iter().filter_map(|name| lacks.unchosen.get(name));
        let topics = some_of(BTreeSet::from_iter(unchosen.flatten().cloned()));
        if !topics.is_empty() {
            warn(Outcome::SetBackForEarlierRun { topics });
        }
    }

    /// A topic is not set back for another that was chosen only in an earlier or a later run.
    /// Nor is a group whose offset on an open topic has `passed` the lacking records.
    pub(super) fn warn_of_groups_not_set_back(
        &self,
        taken: &Checkpoint,
        targets: &[Target],
        passed: &BTreeSet<String>,
    ) {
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
                && (passed.contains(&target.name) || entry.is_some_and(|it| it.lacks.is_empty()))
                && is_whole
                    .iter()
                    .any(|(topic, is_whole)| !is_whole && *topic != target.entry.original)
        });
        let exposed = Vec::from_iter(exposed.map(|it| it.name.clone()));
        is_whole.retain(|_, is_whole| !*is_whole);
        if !exposed.is_empty() && self.settings.on_loss != OnLoss::Accept {
            let (exposed, topics) = (some_of(exposed), some_of(is_whole.into_keys()));
            self.backup
                .remark(Level::Warning.of(Outcome::NotSetBack { exposed, topics }));
        }
    }
}
