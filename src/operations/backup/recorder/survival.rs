//! Keeps the ACLs and schemas of an emptied cluster out of a checkpoint that has the old cluster's records.
//!
//! The survey may notice the loss only after that checkpoint. So whenever the ACLs or the schemas have
//! changed, the cluster must show afterwards that it still has one of the logs.

use super::Recorder;
use super::losses::Extent;
use crate::MirrorResult;
use crate::backup::format::{CLUSTER, Checkpoint, Manifest, Object, decode, encode, sha256};
use crate::backup::schemas::Schemas;
use crate::clusters::cluster_id;
use crate::error::{At, refuse};
use crate::reading::{answer_for, may_be, old_beginnings, partitions_of, some_offsets};
use kavka_concepts::TopicPartition;
use kavka_protocol::special_timestamps::LATEST;

/// An encoded document, or `None` if the backup takes no such document.
pub(super) type Document = MirrorResult<Option<String>>;

/// What shows whether the cluster is still the one whose records a checkpoint has.
pub(super) struct Evidence {
    extent: Extent,
    /// See `Recorder::mark_last_copies`.
    pub has_new_disks: bool,
    /// One log of each topic that has had records, with the topic's id and the log's end.
    logs: Vec<(TopicPartition, Option<String>, i64)>,
}

impl Evidence {
    pub fn new(extent: Extent, manifests: &[Manifest]) -> Self {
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
        Self {
            extent,
            has_new_disks: false,
            logs: logs.collect(),
        }
    }

    pub fn has_records(&self) -> bool {
        !self.logs.is_empty()
    }
}

fn changed<'d>(read: &'d Document, old: Option<&Object>) -> Option<&'d String> {
    let old_hash = old.and_then(|it| it.parts().ok()).map(|key| key.sha256);
    read.as_ref()
        .ok()?
        .as_ref()
        .filter(|it| old_hash != Some(sha256(it.as_bytes()).as_str()))
}

impl Recorder<'_> {
    async fn check_survival(&self, checkpoint: &Checkpoint, evidence: &Evidence) -> MirrorResult {
        if evidence.extent == Extent::NotEverything {
            let metadata = self.brief.metadata(None).await.at_source()?;
            let logs = evidence.logs.iter();
            let mut logs =
                logs.filter(|(name, id, _)| metadata.topic(&name.topic).is_ok_and(|it| may_be(it, id)));
            let names = Vec::from_iter(logs.clone().map(|(name, ..)| name.clone()));
            let ends = some_offsets(&self.brief, &names, LATEST).await.at_source()?;
            let has_a_log = logs.any(|(name, _, end)| answer_for(&ends, name).is_ok_and(|it| it >= *end));
            if (has_a_log || !evidence.has_records())
                && cluster_id(&self.brief).await.at_source()? == self.cluster_id
            {
                return Ok(());
            }
        } else if let Some(complete_ms) = checkpoint.complete_ms.filter(|_| !evidence.has_new_disks) {
            // A living cluster may have lost just the few topics that are chosen.
            let metadata = self.brief.metadata(None).await.at_source()?;
            let others = metadata
                .known_topics()
                .filter(|(name, _)| !name.starts_with('_') && !self.settings.selection.has_topic(name));
            let names = Vec::from_iter(others.flat_map(|(name, it)| partitions_of(name, it)));
            let are_old = old_beginnings(&self.brief, &names, complete_ms)
                .await
                .at_source()?;
            // A log that does not answer proves nothing, because its topic may be new or just being deleted.
            if are_old.values().any(|it| *it == Ok(true)) {
                return Ok(());
            }
        }
        refuse!("The cluster may have been emptied, so this checkpoint keeps the ACLs of the one before.")
    }

    /// Returns what the checkpoint may take of the ACLs and the schemas that were just read.
    pub(super) async fn unless_emptied(
        &self,
        checkpoint: &Checkpoint,
        evidence: &Evidence,
        acls: Document,
        schemas: Document,
    ) -> (Document, Document) {
        let new_acls = changed(&acls, checkpoint.acls.as_ref());
        let new_schemas = changed(&schemas, checkpoint.schemas.as_ref());
        if new_acls.is_none() && new_schemas.is_none() {
            return (acls, schemas);
        }
        let Err(doubt) = self
            .unless_stopping(Box::pin(self.check_survival(checkpoint, evidence)))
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
