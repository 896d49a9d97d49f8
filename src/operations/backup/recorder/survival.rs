//! Decides whether the cluster has survived, and protects what the backup has of one that has not.
//!
//! A cluster can come back empty under its old id. The generations that end then are last copies, and must
//! not expire. Nor may the empty cluster's ACLs and schemas get into the checkpoint with the old records.
//!
//! The ledger shows the `Extent` of a loss. If that may be total, the cluster is asked for a report of this
//! backup from before the complete time, which shows that it has kept its disks. Both give its `ClusterFate`:
//!
//! ```text
//! extent      old report  fate         last copies  changed ACLs and schemas are believed if
//! Limited     not asked   SeemsIntact  no           the cluster has its old id and one of the `SampleLogs`
//! MaybeTotal  found       Damaged      no           a topic that is not chosen still has an old record
//! Total       found       Emptied      yes          a topic that is not chosen still has an old record
//! MaybeTotal  not found   Wiped        yes          never
//! Total       not found   Wiped        yes          never
//! ```
//!
//! If no topic has had records, there are no sample logs, and the id is enough. Even a cluster that seems
//! intact must give the proof of the last column after the ACLs and schemas were read, because the survey may
//! notice a loss only later. Without the proof the checkpoint keeps the ACLs of the one before, and its
//! schemas can only be added to.

use std::collections::{BTreeMap, BTreeSet};

use super::Recorder;
use super::generation::{Cause, Topic};
use crate::format::{CLUSTER, Catalog, Checkpoint, Ending, Manifest, Object, decode, encode, sha256};
use crate::schemas::Schemas;
use kavka_cluster_client::mirror_state::State;
use kavka_concepts::TopicPartition;
use kavka_copying::reading::{answer_for, cluster_id, may_be, old_beginnings, partitions_of, some_offsets};
use kavka_copying::{At, CopyResult, refuse};
use kavka_protocol::special_timestamps::LATEST;

/// An encoded document, or `None` if the backup takes no such document.
pub(super) type Document = CopyResult<Option<String>>;

/// How much the cluster has lost of the chosen topics that had records.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Extent {
    /// No such topic is deleted or has diverged in this checkpoint, or at least one old topic is unharmed.
    Limited,
    /// Any loss that is neither `Limited` nor `Total`, as when the only topic was deleted, or each topic has
    /// diverged. That happens to living clusters too.
    MaybeTotal,
    /// No old topic is unharmed, one is deleted, and several have ended since the complete time.
    Total,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ClusterFate {
    SeemsIntact,
    /// It has kept its disks, and lost what a living cluster can lose.
    Damaged,
    /// It has kept its disks, but lost all the chosen topics.
    Emptied,
    /// Its disks may be gone.
    Wiped,
}

impl ClusterFate {
    fn of(extent: Extent, has_old_report: bool) -> Self {
        match extent {
            Extent::Limited => Self::SeemsIntact,
            _ if !has_old_report => Self::Wiped,
            Extent::MaybeTotal => Self::Damaged,
            Extent::Total => Self::Emptied,
        }
    }

    fn leaves_last_copies(self) -> bool {
        matches!(self, Self::Emptied | Self::Wiped)
    }
}

/// One log of each topic that has had records, with the topic's id and the log's end.
pub(super) struct SampleLogs(Vec<(TopicPartition, Option<String>, i64)>);

impl SampleLogs {
    pub fn of(manifests: &[Manifest]) -> Self {
        let logs = manifests.iter().filter_map(|it| {
            let (index, longest) = (0..).zip(&it.partitions).max_by_key(|(_, it)| it.end)?;
            (longest.end > 0).then(|| {
                (
                    TopicPartition::new(it.topic.as_str(), index),
                    it.id.clone(),
                    longest.end,
                )
            })
        });
        Self(logs.collect())
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// The document that was read, if it differs from the `old` object.
fn changed<'d>(read: &'d Document, old: Option<&Object>) -> Option<&'d String> {
    let old_hash = old.and_then(|it| it.parts().ok()).map(|key| key.sha256);
    read.as_ref()
        .ok()?
        .as_ref()
        .filter(|it| old_hash != Some(sha256(it.as_bytes()).as_str()))
}

impl Recorder<'_> {
    /// `catalog` has the topics of the last checkpoint. Clients may have filled an empty cluster with new
    /// topics already, so only one that had records before shows that the cluster has survived.
    pub(super) fn extent_of_loss(&self, catalog: &Catalog) -> Extent {
        let (ledger, mut deleted, mut diverged) = (self.ledger.borrow(), 0, 0);
        let recent = catalog
            .endings
            .iter()
            .filter(|it| Some(it.at_ms) > ledger.complete_ms);
        let recent = BTreeSet::from_iter(recent.map(|it| &it.topic));
        for (name, Topic { manifest, course, .. }) in &ledger.topics {
            // A topic of the last checkpoint is old if its first copy is done, or if an earlier generation
            // stands in for it, or if the backup has no complete time yet, so that no first copy can be done.
            let is_old = catalog.topics.get(name).is_some_and(|entry| {
                manifest.first_bytes.is_some() || entry.previous.is_some() || ledger.complete_ms.is_none()
            });
            match course.end() {
                _ if manifest.offset_count() == 0 || !self.settings.selection.has_topic(name) => {}
                Some((Cause::Gone, _)) => deleted += 1,
                Some((Cause::Diverged, _)) => diverged += 1,
                _ if is_old && !recent.contains(name) => return Extent::Limited,
                _ => {}
            }
        }
        match (deleted, diverged) {
            (0, 0) => Extent::Limited,
            (1.., _) if recent.len() > 1 => Extent::Total,
            _ => Extent::MaybeTotal,
        }
    }

    /// A report that cannot be read counts as not found.
    pub(super) async fn cluster_fate(&self, extent: Extent, complete_ms: Option<i64>) -> ClusterFate {
        let find_old_report = async {
            let state = State::read(&self.brief).await.at_source()?;
            let report = state.backups.get(&self.backup.url);
            Ok(report.is_some_and(|it| Some(it.first_ms) <= complete_ms))
        };
        let has_old_report =
            extent != Extent::Limited && self.unless_stopping(Box::pin(find_old_report)).await == Ok(true);
        ClusterFate::of(extent, has_old_report)
    }

    /// Marks the endings since `complete_ms`, if the `fate` says so. `--force-expiry` removes all marks.
    pub(super) fn mark_last_copies(
        &self,
        endings: &mut [Ending],
        offset_counts: &BTreeMap<String, i64>,
        fate: ClusterFate,
        complete_ms: Option<i64>,
    ) {
        for ending in endings {
            // A topic that was empty may never be restored, and would then stop expiry for ever.
            let had_records = offset_counts.get(&ending.folder) != Some(&0);
            ending.is_last_copy |=
                fate.leaves_last_copies() && had_records && Some(ending.at_ms) > complete_ms;
            ending.is_last_copy &= !self.settings.forces_expiry;
        }
    }

    /// True if the cluster has its old id and, if there are samples, one of them up to its end.
    async fn has_a_sample(&self, samples: &SampleLogs) -> CopyResult<bool> {
        let metadata = self.brief.metadata(None).await.at_source()?;
        let logs = samples.0.iter();
        let mut logs =
            logs.filter(|(name, id, _)| metadata.topic(&name.topic).is_ok_and(|it| may_be(it, id)));
        let names = Vec::from_iter(logs.clone().map(|(name, ..)| name.clone()));
        let ends = some_offsets(&self.brief, &names, LATEST).await.at_source()?;
        let has_a_log = logs.any(|(name, _, end)| answer_for(&ends, name).is_ok_and(|it| it >= *end));
        Ok(
            (has_a_log || samples.is_empty())
                && cluster_id(&self.brief).await.at_source()? == self.cluster_id,
        )
    }

    /// A living cluster may have lost just the few topics that are chosen.
    async fn has_other_old_topic(&self, complete_ms: i64) -> CopyResult<bool> {
        let metadata = self.brief.metadata(None).await.at_source()?;
        let others = metadata
            .known_topics()
            .filter(|(name, _)| !name.starts_with('_') && !self.settings.selection.has_topic(name));
        let names = Vec::from_iter(others.flat_map(|(name, it)| partitions_of(name, it)));
        let are_old = old_beginnings(&self.brief, &names, complete_ms)
            .await
            .at_source()?;
        // A log that does not answer proves nothing, because its topic may be new or just being deleted.
        Ok(are_old.values().any(|it| *it == Ok(true)))
    }

    async fn check_survival(
        &self,
        checkpoint: &Checkpoint,
        fate: ClusterFate,
        samples: &SampleLogs,
    ) -> CopyResult {
        let has_survived = match (fate, checkpoint.complete_ms) {
            (ClusterFate::SeemsIntact, _) => self.has_a_sample(samples).await?,
            (ClusterFate::Wiped, _) | (_, None) => false,
            (ClusterFate::Damaged | ClusterFate::Emptied, Some(ms)) => self.has_other_old_topic(ms).await?,
        };
        if has_survived {
            return Ok(());
        }
        refuse!("The cluster may have been emptied, so this checkpoint keeps the ACLs of the one before.")
    }

    /// Returns what the checkpoint may take of the ACLs and the schemas that were just read.
    pub(super) async fn unless_emptied(
        &self,
        checkpoint: &Checkpoint,
        fate: ClusterFate,
        samples: &SampleLogs,
        acls: Document,
        schemas: Document,
    ) -> (Document, Document) {
        let new_acls = changed(&acls, checkpoint.acls.as_ref());
        let new_schemas = changed(&schemas, checkpoint.schemas.as_ref());
        if new_acls.is_none() && new_schemas.is_none() {
            return (acls, schemas);
        }
        let Err(doubt) = self
            .unless_stopping(Box::pin(self.check_survival(checkpoint, fate, samples)))
            .await
        else {
            return (acls, schemas);
        };
        let schemas = match new_schemas.zip(checkpoint.schemas.as_ref()) {
            Some((new, old)) => self.extended_schemas(old, new).await,
            None => schemas,
        };
        (if new_acls.is_some() { Err(doubt) } else { acls }, schemas)
    }

    /// A registry can outlive the cluster, and the last records may need its newest versions.
    async fn extended_schemas(&self, old: &Object, new: &str) -> Document {
        let old: Schemas = self.backup.read_document(old).await?;
        encode(&old.extended_by(decode(CLUSTER, new.as_bytes())?)?).map(Some)
    }
}

#[cfg(test)]
mod survival_test {
    use super::ClusterFate::{Damaged, Emptied, SeemsIntact, Wiped};
    use super::*;

    #[test]
    fn old_report_spares_a_cluster_only_if_its_loss_may_be_an_ordinary_one() {
        let fates = |has_old_report| {
            let extents = [Extent::Limited, Extent::MaybeTotal, Extent::Total];
            let fates = extents.map(|extent| ClusterFate::of(extent, has_old_report));
            fates.map(|it| (it, it.leaves_last_copies()))
        };
        assert_eq!(
            fates(true),
            [(SeemsIntact, false), (Damaged, false), (Emptied, true)]
        );
        assert_eq!(fates(false), [(SeemsIntact, false), (Wiped, true), (Wiped, true)]);
    }
}
