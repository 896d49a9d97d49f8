//! Chooses the checkpoint of a restore.

use std::collections::BTreeSet;

use tokio::time::{Instant, sleep};

use super::{Restore, expiry_advice};
use crate::format::{Catalog, Checkpoint, Ending};
use crate::timeline::Timeline;
use kavka_cluster_client::Metadata;
use kavka_cluster_client::mirror_state::RestorePhase;
use kavka_copying::completeness::{Kind, OnLoss, Part};
use kavka_copying::outcomes::Outcome;
use kavka_copying::reading::{cluster_id, may_be};
use kavka_copying::sentences::some_of;
use kavka_copying::{At, CopyError, CopyResult, refuse};
use kavka_shell::time::iso;

const DELETION_WAIT_SECONDS: u32 = 5;

impl Restore<'_> {
    /// Without `--at`, it goes on with a restore that has begun, or takes the last time of a deleted topic.
    pub(super) async fn choose_checkpoint(&self, here: &Metadata) -> CopyResult<(Checkpoint, Catalog)> {
        let (backup, settings) = (self.backup, self.settings);
        let is_target = |name: &String| {
            settings.renames.values().any(|it| it == name)
                || (settings.selection.matches_topic(name) && !settings.renames.contains_key(name))
        };
        let begun_ms = self.store.state().restores.iter().find_map(|(name, it)| {
            let is_unfinished =
                it.phase != RestorePhase::Done && here.topic(name).is_ok_and(|found| may_be(found, &it.id));
            (is_unfinished && it.backup == backup.url && is_target(name)).then_some(it.at_ms)
        });
        let at_ms = settings.at_ms.or(begun_ms);
        let timeline = match at_ms {
            Some(_) => backup.timeline().await?,
            None => Box::pin(self.await_deletions(here)).await?,
        };
        let mut checkpoint = match (backup.checkpoint_at(&timeline, at_ms).await, begun_ms) {
            (Err(CopyError::Refused(_)), Some(begun_ms)) if at_ms == Some(begun_ms) => {
                refuse!("{}", expiry_advice(begun_ms))
            }
            (found, _) => found?,
        };
        if settings.at_ms.is_none() && begun_ms.is_some() {
            self.check_no_later_loss(&checkpoint, &timeline.newest, here)
                .await?;
        }
        let mut catalog: Catalog = backup.read_document(&checkpoint.catalog).await?;
        let mut endings = std::mem::take(&mut catalog.endings);
        endings.retain(|it| {
            settings.selection.matches_topic(&it.topic) && it.checkpoint >= timeline.newest.oldest
        });
        let times = BTreeSet::from_iter(endings.iter().map(|it| it.at_ms));
        if at_ms.is_none()
            && times.len() == 1
            && !catalog
                .topics
                .keys()
                .any(|name| settings.selection.matches_topic(name))
        {
            checkpoint = backup.checkpoint_at(&timeline, times.first().copied()).await?;
            catalog = backup.read_document(&checkpoint.catalog).await?;
        }
        if at_ms.is_none()
            && checkpoint.number == timeline.newest.number
            && timeline.numbers.last() > Some(&checkpoint.number)
            && !settings.skips_damaged
        {
            refuse!(
                "The newest checkpoint is damaged, so its records cannot be restored. --skip-damaged or \
                 --at {} takes the one before it.",
                iso(checkpoint.at_ms)
            );
        }
        self.tell_of_endings(&checkpoint, &catalog, &endings, at_ms)?;
        if !self.store.state().backups.contains_key(&backup.url) {
            backup.remark(
                "Note: Restart all producers and consumers of the old cluster before they use this one.",
            );
        }
        let Checkpoint {
            oldest,
            number: newest,
            ..
        } = timeline.newest;
        if oldest > 1 && checkpoint.number.saturating_sub(oldest) < (newest - oldest).div_ceil(10) {
            backup.remark(
                "Warning: This checkpoint is among the next to expire. If the backup of another cluster \
                 still writes here, raise its --keep until the restore has ended.",
            );
        }
        Ok((checkpoint, catalog))
    }

    /// A restore that was left unfinished long ago must not give its time to a topic that was lost since.
    async fn check_no_later_loss(
        &self,
        begun: &Checkpoint,
        newest: &Checkpoint,
        here: &Metadata,
    ) -> CopyResult {
        if begun.number == newest.number {
            return Ok(());
        }
        let Catalog { endings, .. } = self.backup.read_document(&newest.catalog).await?;
        let later = endings.iter().find(|it| {
            it.checkpoint > begun.number
                && self.settings.selection.matches_topic(&it.topic)
                && here.topic(self.new_name(&it.topic)).is_err()
        });
        if let Some(ending) = later {
            refuse!(
                "The restore of the checkpoint {} is not finished, and --at with that time continues it. \
                 But the backup has a later checkpoint of {}. {}",
                iso(begun.at_ms),
                ending.topic,
                ending.advice()
            );
        }
        Ok(())
    }

    /// A client may have created a lost topic again at once, and that is hardly the one that is wanted. So
    /// without a time, it refuses if the user has named such a topic, or if the whole cluster was lost. It
    /// also does if the restore only undoes deletions, and this time lacks one of them.
    fn tell_of_endings(
        &self,
        taken: &Checkpoint,
        catalog: &Catalog,
        endings: &[Ending],
        at_ms: Option<i64>,
    ) -> CopyResult {
        let (selection, patterns) = (&self.settings.selection, self.settings.selection.topic_patterns());
        let ending_now = endings
            .iter()
            .filter(|it| it.checkpoint == taken.number && !it.is_last_copy);
        let ending_now = BTreeSet::from_iter(ending_now.map(|it| &it.topic));
        let mut chosen = catalog.topics.keys().filter(|name| selection.matches_topic(name));
        let only_undoes = chosen.all(|name| ending_now.contains(name));
        let is_missed = |it: &Ending| {
            it.is_last_copy || patterns.names(&it.topic) || (only_undoes && it.unchosen_id.is_none())
        };
        let doubted = endings
            .iter()
            .find(|it| it.checkpoint < taken.number && is_missed(it))
            .filter(|_| at_ms.is_none() && self.settings.on_loss == OnLoss::Fail);
        let told = endings
            .iter()
            .rev()
            .filter(|it| it.checkpoint < taken.number || doubted.is_some());
        told.take(20).for_each(|it| self.backup.say(it.advice()));
        if let Some(Ending { topic, .. }) = doubted {
            refuse!(Outcome::NewestLacksRecords {
                topic: topic.clone(),
                at_ms: taken.at_ms
            });
        }
        for ending in endings.iter().filter(|it| it.checkpoint == taken.number) {
            let text = format!(
                "{} What the backup had not fetched by then is missing.",
                ending.reason
            );
            self.judgement
                .borrow_mut()
                .add(Kind::DeletedAtSource, Part::Topics, text);
        }
        Ok(())
    }

    /// A running backup gives a deleted topic a last checkpoint, which takes it about a second. A restore
    /// that came before that would lack the records of up to one interval.
    async fn await_deletions(&self, here: &Metadata) -> CopyResult<Timeline> {
        let (backup, began) = (self.backup, Instant::now());
        let own_id = Some(cluster_id(&self.destination).await.at_destination()?);
        loop {
            let timeline = backup.timeline().await?;
            if timeline.cluster_id != own_id {
                return Ok(timeline);
            }
            let unseen = self.unseen_deletions(&timeline.newest, here).await?;
            if unseen.is_empty() {
                return Ok(timeline);
            }
            if began.elapsed() >= backup.seconds(DELETION_WAIT_SECONDS) {
                backup.say(format!(
                    "Warning: The backup has not seen the deletion of {}, so it lacks any records after {}. If it is running, it may still store them.",
                    some_of(unseen),
                    iso(timeline.newest.at_ms)
                ));
                return Ok(timeline);
            }
            sleep(backup.second).await;
        }
    }

    /// The chosen topics that the cluster no longer has, although `newest` is not their last checkpoint.
    async fn unseen_deletions(&self, newest: &Checkpoint, here: &Metadata) -> CopyResult<Vec<String>> {
        let Catalog {
            mut topics, endings, ..
        } = self.backup.read_document(&newest.catalog).await?;
        topics.retain(|name, _| self.settings.selection.matches_topic(name));
        for ending in endings.iter().filter(|it| it.checkpoint == newest.number) {
            topics.remove(&ending.topic);
        }
        let mut unseen = Vec::new();
        for (name, entry) in topics {
            let is_gone = match here.topic(&name) {
                // A client may have created it again, and then only another name can take the old one.
                Ok(found) if self.settings.renames.contains_key(&name) => !may_be(
                    found,
                    &self.backup.read_manifest(&name, entry.restorable()).await?.id,
                ),
                found => found.is_err(),
            };
            unseen.extend(is_gone.then_some(name));
        }
        Ok(unseen)
    }
}
