//! Makes the ledger the sink of the source's batches.
//!
//! `Following` fetches, and calls these methods for each partition:
//!
//! ```text
//! open         tells where the copy ends, so that its last batch can be matched with the source's
//! admit        lets it go on at an offset, and reports the records that the source has deleted before that
//! take         appends fetched batches to the topic's draft, and notes whether it has caught up
//! write        holds up the next fetch while too many drafts wait for their upload
//! on_failure   asks for a survey, and ends the generation if the source has another history
//! ```

use std::rc::Rc;

use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use tokio::time::Instant;

use super::Recorder;
use super::generation::Cause;
use crate::format::{Catalog, Manifest, Partition, Piece};
use crate::runs::Run;
use crate::walk::Walk;
use kavka_concepts::TopicPartition;
use kavka_copying::following::{
    Attempt, Copied, Failures, Follower, Goal, Member, News, Opened, Route, Sink,
};
use kavka_copying::matching::{LastCopied, StoredLogs, Tail};
use kavka_copying::reading::accepted_gap;
use kavka_copying::reading::trust::Trust;
use kavka_copying::{CopyError, CopyResult, refuse, stop};

/// A backup does not follow transactions. It asks the source whether they have ended.
fn copied(partition: &Partition) -> Copied {
    Copied {
        start: partition.start,
        end: partition.end,
        decided_end: partition.end,
    }
}

impl Recorder<'_> {
    /// Tells `Following` where to fetch whenever a leader or a generation has changed.
    pub(super) async fn keep_routing(&self) -> CopyError {
        let mut seen = None;
        loop {
            let version = self.ledger.borrow().version;
            if seen.replace(version) != Some(version) {
                self.following.set_routes(self.ledger.borrow().routes());
            }
            self.pause().await;
        }
    }

    /// The start of a generation never falls, so it ends if the source has earlier records. ListOffsets and
    /// Fetch must both say so, or a broker whose two answers differ would be copied anew for ever.
    fn check_start(&self, member: &Member<Self>) -> CopyResult {
        let (name, mut ledger) = (member.attempt.name(), self.ledger.borrow_mut());
        let topic = ledger.topic_of(&member.attempt)?;
        let manifest = &topic.manifest;
        let fetched_start = |index| {
            let name = TopicPartition::new(name.topic.clone(), index);
            let follower = self.following.follower(&name, &manifest.folder)?;
            follower.current_source_end().map(|_| follower.source_start())
        };
        let deleted = 0..manifest.partitions[name.partition as usize].start;
        if member.starts_earlier && fetched_start(name.partition).is_some_and(|it| deleted.contains(&it)) {
            topic.course.on_earlier_records();
        }
        // All partitions are matched first, because the same event may have cost one of them records.
        let mut indexes = 0..manifest.partitions.len() as i32;
        if topic.course.lacks_beginning() && indexes.all(|it| fetched_start(it).is_some()) {
            let reason = format!("{} has records again that were deleted.", name.topic);
            ledger.end(&name.topic, Cause::Undeleted, reason.clone());
            refuse!("{reason}");
        }
        Ok(())
    }

    /// The manifest of the newest checkpoint, if that has this offset of the present generation.
    async fn stored_manifest(&self, name: &TopicPartition, offset: i64) -> CopyResult<Option<Manifest>> {
        let Some(newest) = self.newest.borrow().clone() else {
            return Ok(None);
        };
        let catalog: Catalog = self.backup.read_document(&newest.catalog).await?;
        let Some(entry) = catalog.topics.get(&*name.topic) else {
            return Ok(None);
        };
        let manifest = self.backup.read_manifest(&name.topic, &entry.manifest).await?;
        let ledger = self.ledger.borrow();
        let is_current = ledger
            .topics
            .get(&*name.topic)
            .is_some_and(|it| it.manifest.folder == manifest.folder);
        let partition = manifest.partitions.get(name.partition as usize);
        Ok((is_current && partition.is_some_and(|it| offset < it.end)).then_some(manifest))
    }
}

impl StoredLogs for Recorder<'_> {
    fn batches_from<'a>(
        &'a self,
        name: &'a TopicPartition,
        offset: i64,
    ) -> LocalBoxFuture<'a, CopyResult<Bytes>> {
        Box::pin(async move {
            let Some(manifest) = self.stored_manifest(name, offset).await? else {
                self.ledger.borrow_mut().wants_checkpoint = true;
                refuse!("Its last record is compared with the source's after the next checkpoint.");
            };
            let index = name.partition as usize;
            let mut from = Vec::from_iter(manifest.partitions.iter().map(|it| it.end));
            from[index] = offset.max(manifest.partitions[index].start);
            let first = from[index];
            let has_first = |piece: &Piece| {
                piece
                    .spans
                    .iter()
                    .any(|it| it.partition == index && it.start <= first)
            };
            let step = Walk::new(self.backup, &manifest, from, &has_first).next().await?;
            match step.map_or(Ok(Vec::new()), |it| it.copies) {
                Ok(mut copies) => Ok(copies.pop().unwrap_or_default().bytes.freeze()),
                Err(damage) => stop!("The backup of {name} cannot be compared with the source. {damage}"),
            }
        })
    }
}

impl Sink for Recorder<'_> {
    /// The generation.
    type Target = u64;
    type Log = ();
    /// The ledger takes batches at once, and the writer uploads them.
    type Load = !;

    fn trust(&self) -> &Trust<'_> {
        &self.trust
    }

    async fn open(&self, attempts: &[Attempt<u64>]) -> CopyResult<Vec<CopyResult<Opened<'_, Self>>>> {
        let mut ledger = self.ledger.borrow_mut();
        let opened = attempts.iter().map(|attempt| {
            let (name, topic) = (attempt.name(), ledger.topic_of(attempt)?);
            let partition = &topic.manifest.partitions[name.partition as usize];
            let tail = Tail {
                source: attempt.source.clone(),
                copy: LastCopied::Stored(self, partition.last_batch),
                end: partition.end,
                source_epoch: partition
                    .last_batch
                    .map(|it| it.epoch)
                    .filter(|epoch| *epoch >= 0),
                skipped_to: 0,
                is_compacted: topic.tombstones_ms().is_some(),
                accepts_gap: self.settings.accepted_gaps.matches(&name.topic),
            };
            Ok(Opened {
                log: (),
                copied: copied(partition),
                tail,
            })
        });
        Ok(opened.collect())
    }

    async fn admit(
        &self,
        members: &[(Rc<Member<Self>>, i64)],
    ) -> CopyResult<Vec<CopyResult<Option<Self::Load>>>> {
        let mut ledger = self.ledger.borrow_mut();
        let admitted = members.iter().map(|(member, offset)| {
            if let Some(loss) = ledger.admit(&member.attempt, *offset, self.now_ms())? {
                self.following.during(&member.attempt, Follower::forget_goal);
                self.backup.say(loss);
            }
            Ok(None)
        });
        Ok(admitted.collect())
    }

    fn take(
        &self,
        member: &Rc<Member<Self>>,
        offset: i64,
        news: News,
        asked_ms: i64,
    ) -> CopyResult<(i64, Option<Self::Load>)> {
        let (attempt, name) = (&member.attempt, member.attempt.name());
        let run = match &news {
            News::Batches(batches) => Run::of(batches, offset).or_else(|error| {
                refuse!("The batch at offset {offset} of {name} cannot be backed up: {error}")
            })?,
            News::GapTo(end) => Run::of_gap(*end),
        };
        self.check_start(member)?;
        let mut ledger = self.ledger.borrow_mut();
        ledger.append(attempt, &run, self.now_ms())?;
        if let News::GapTo(end) = news {
            self.backup.remark(accepted_gap(name, offset..end));
        }
        if !ledger.ready.is_empty() {
            self.has_drafts.notify_one();
        }
        let (topic, index) = (ledger.topic_of(attempt)?, name.partition as usize);
        self.following.during(attempt, |follower| {
            follower.on_copied(copied(&topic.manifest.partitions[index]));
            let Some(end) = follower.current_source_end() else {
                return;
            };
            if offset < run.end.min(topic.note_source_end(index, end)) {
                self.last_progress.set(Instant::now());
            }
            if let Goal::Reached { seen_ms } = follower.advance_goal(asked_ms) {
                // The end of a deposed leader stands still, while the new leader's tombstones expire.
                let is_leader = self.trust.is_beyond_doubt(self.configs_agreement.get())
                    && topic
                        .places
                        .get(index)
                        .is_some_and(|it| it.as_ref() == Ok(&attempt.source));
                topic.note_current(index, is_leader.then_some(seen_ms));
            }
        });
        Ok((run.end, None))
    }

    async fn write(&self, _: Vec<Self::Load>) -> Failures<u64> {
        while self.ledger.borrow().is_full() {
            let began = Instant::now();
            self.has_room.notified().await;
            // Uploads that are slow but succeed must not use up the patience of a single backup.
            self.last_progress
                .update(|it| (it + began.elapsed()).min(Instant::now()));
        }
        Failures::new()
    }

    async fn on_failure(&self, route: &Route<u64>, error: CopyError) {
        let mut ledger = self.ledger.borrow_mut();
        self.needs_survey.set(true);
        if let (CopyError::Stop(reason), Ok(_)) = (error, ledger.topic_of(route)) {
            ledger.end(&route.name().topic, Cause::Diverged, reason.to_string());
        }
    }
}
