//! Notes in the catalog what the cluster has lost, and forgets it when a restore has brought it back.
//!
//! Both kinds of notes lead a user to the last checkpoint that has the records. An ending is added when a
//! topic is gone or has diverged. It is removed when that checkpoint expires, when it is restored into the
//! cluster, or when a topic that was only no longer chosen is backed up again. A peak is added when a topic
//! loses most of its offsets at once, and lasts as long as its checkpoint and its generation.

use std::collections::{BTreeMap, BTreeSet};

use super::Recorder;
use super::generation::{Cause, Topic};
use crate::format::{Catalog, Checkpoint, Ending, Manifest, Peak};
use kavka_cluster_client::mirror_state::{RestorePhase, State};
use kavka_config::topic_guards::is_purged_by_streams;
use kavka_copying::{At, CopyResult};
use kavka_shell::units::counted;

#[derive(Default)]
pub(super) struct Losses {
    /// How many offsets each generation had in the last checkpoint, by its folder.
    pub offset_counts: BTreeMap<String, i64>,
    /// The folders of the generations of which it is known whether they undo an ending.
    examined: BTreeSet<String>,
}

impl Losses {
    /// Remembers the time before a topic lost over half of its offsets from one checkpoint to the next.
    pub fn note_peaks(
        &mut self,
        catalog: &mut Catalog,
        manifests: &[Manifest],
        last: Option<&Checkpoint>,
        oldest: u64,
    ) {
        let counts = std::mem::take(&mut self.offset_counts);
        let mut peaks = std::mem::take(&mut catalog.peaks);
        for manifest in manifests {
            let (count, before) = (manifest.offset_count(), counts.get(&manifest.folder));
            let latest = last.zip(before).map(|(last, offsets)| Peak {
                checkpoint: last.number,
                at_ms: last.at_ms,
                offsets: *offsets,
            });
            let known = peaks.remove(&manifest.topic).filter(|_| before.is_some());
            let peak = known
                .into_iter()
                .chain(latest.filter(|it| count < it.offsets - count))
                // Kafka Streams deletes the records of such a topic as soon as it has read them.
                .filter(|it| it.checkpoint >= oldest && !is_purged_by_streams(&manifest.topic))
                .max_by_key(|it| it.offsets);
            catalog.peaks.extend(peak.map(|it| (manifest.topic.clone(), it)));
            self.offset_counts.insert(manifest.folder.clone(), count);
        }
    }

    /// Removes each ending whose records the topic's present generation has too. A generation is examined
    /// once, after its first copy.
    pub async fn forget_undone(&mut self, recorder: &Recorder<'_>, endings: &mut Vec<Ending>) -> CopyResult {
        let (mut folders, mut new_ids) = (BTreeSet::new(), BTreeMap::new());
        for ending in endings.iter() {
            if let Some(Topic { manifest, .. }) = recorder.ledger.borrow().topics.get(&ending.topic)
                && manifest.first_bytes.is_some()
                && manifest.folder != ending.folder
            {
                if !self.examined.contains(&manifest.folder) && manifest.id.is_some() {
                    new_ids.insert(ending.topic.clone(), manifest.id.clone());
                }
                folders.insert(manifest.folder.clone());
            }
        }
        endings.retain(|it| new_ids.get(&it.topic) != Some(&it.unchosen_id));
        if !new_ids.is_empty() {
            let mut restores = State::read(&recorder.brief).await.at_source()?.restores;
            restores.retain(|name, it| it.phase > RestorePhase::Copying && new_ids.get(name) == Some(&it.id));
            let restored = endings.iter().filter(|it| restores.contains_key(&it.topic));
            for number in BTreeSet::from_iter(restored.map(|it| it.checkpoint)) {
                let checkpoint = recorder.backup.read_checkpoint(number).await?;
                let then: Catalog = recorder.backup.read_document(&checkpoint.catalog).await?;
                let is_back = |name: &String| {
                    let both = then.topics.get(name).zip(restores.get(name));
                    both.is_some_and(|(entry, restore)| {
                        entry
                            .restorable()
                            .parts()
                            .is_ok_and(|key| key.sha256 == restore.manifest)
                    })
                };
                endings.retain(|it| it.checkpoint != number || !is_back(&it.topic));
            }
        }
        self.examined = folders;
        Ok(())
    }
}

impl Recorder<'_> {
    /// Adds the generations that end with this checkpoint, and returns what to tell of them.
    pub(super) fn note_endings(&self, endings: &mut Vec<Ending>, checkpoint: u64, at_ms: i64) -> Vec<String> {
        let (ledger, mut lines) = (self.ledger.borrow(), Vec::new());
        // A process that was killed just then has left an ending that is now found again.
        endings.retain(|it| {
            it.checkpoint >= self.oldest.get()
                && ledger
                    .topics
                    .get(&it.topic)
                    .is_none_or(|topic| topic.manifest.folder != it.folder)
        });
        for Topic { manifest, course, .. } in ledger.topics.values() {
            match course.end() {
                Some((cause @ (Cause::Gone | Cause::Diverged), reason)) => {
                    let ending = Ending {
                        topic: manifest.topic.clone(),
                        folder: manifest.folder.clone(),
                        checkpoint,
                        at_ms,
                        reason: format!(
                            "{reason} It had {} in {}.",
                            counted(manifest.offset_count() as usize, "offset"),
                            counted(manifest.partitions.len(), "partition")
                        ),
                        unchosen_id: manifest
                            .id
                            .clone()
                            .filter(|_| !self.settings.selection.has_topic(&manifest.topic)),
                        divergence: (cause == Cause::Diverged).then(|| reason.to_owned()),
                        is_last_copy: false,
                    };
                    lines.push(ending.advice());
                    endings.push(ending);
                }
                Some((_, reason)) => lines.push(format!("{reason} It is copied again.")),
                None => {}
            }
        }
        lines
    }
}
