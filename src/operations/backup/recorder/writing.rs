//! Uploads the drafts and writes the checkpoints, each after all the objects that it needs.
//!
//! Between checkpoints the writer uploads the ready drafts. On an `Occasion`, it takes these steps.
//! The other jobs go on changing the ledger whenever a step awaits.
//!
//! ```text
//! step                    why it comes here
//! forget_undone_endings   It awaits, and an undone ending must not count as a loss in the snapshot.
//! take_snapshot           It never awaits, so times, ends and drafts fit together.
//! write_topics            After an await, the ready drafts could have later records than the snapshot.
//! guard_last_copies       It asks the cluster, and the next step needs the cluster's fate.
//! write_schemas_and_acls  The records may need the newest schemas.
//! note_lacks              What the step before could not read is lacking too.
//! write_catalog           The catalog names the manifests, the endings and the lacks.
//! commit                  Only now is all in the store that a restore needs.
//! ```
//!
//! An ending is undone when its topic is restored into the cluster, or is chosen and backed up again.
//!
//! What the cluster or the registry does not tell stays as in the last checkpoint. A write is repeated while
//! the store is unavailable, until a single backup loses its patience. A write that fails for good ends the
//! process. So the writer never goes on past a failed write, and each object is either part of the very
//! checkpoint for which it was written, or of none.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use tokio::time::{Instant, sleep, timeout};

use super::generation::Topic;
use super::losses::Losses;
use super::survival::{ClusterFate, Document, Extent, SampleLogs};
use super::verdict::{ACLS_IN_DOUBT, READING_ACLS, READING_SCHEMAS, READING_SUBJECTS};
use super::{COMPLETING, Lifecycle, READING_GROUPS, Recorder};
use crate::acls::{AclReading, read_acls};
use crate::format::{
    self, CLUSTER, Catalog, CatalogEntry, Checkpoint, Lacks, Manifest, Object, PIECES_IN_A_LIST, Piece,
    checkpoint_key, encode, joined,
};
use crate::schemas::SchemaReader;
use kavka_buckets::StoreError;
use kavka_copying::outcomes::{Outcome, WRITING_TO_THE_STORE};
use kavka_copying::{CopyError, CopyResult, refuse};
use kavka_io::switches::{Rule, is_off};
use kavka_shell::time::iso;
use kavka_shell::units::{bytes, counted};

const OBJECTS_AT_ONCE: usize = 64;

pub(super) struct Writer<'a> {
    recorder: &'a Recorder<'a>,
    /// The number of the next checkpoint.
    number: u64,
    /// The catalog of the last checkpoint, which the steps turn into that of the next.
    catalog: Catalog,
    /// The id of each topic in `catalog`.
    ids: BTreeMap<String, Option<String>>,
    /// What is uploaded of each generation, by its folder.
    pieces: BTreeMap<String, Vec<Piece>>,
    schemas: SchemaReader,
    losses: Losses,
}

/// Why a checkpoint is written. The first that applies counts.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Occasion {
    /// A single backup is complete, so this is its last checkpoint.
    Done,
    /// The process is stopping or has lost its patience, so this is its last checkpoint.
    CutShort,
    /// Another job waits for it.
    Wanted,
    /// The interval is over.
    Routine,
}

/// All that a checkpoint takes from the ledger, at one instant.
struct Snapshot {
    /// It still refers to the catalog, the ACLs and the schemas of the one before.
    checkpoint: Checkpoint,
    /// They lack their pieces.
    manifests: Vec<Manifest>,
    /// They say nothing of the ACLs and the schemas yet.
    lacks: Lacks,
    extent: Extent,
    /// What to tell of the generations that end.
    lines: Vec<String>,
}

impl<'a> Writer<'a> {
    /// Fills the ledger from the newest checkpoint.
    pub async fn resume(recorder: &'a Recorder<'a>) -> CopyResult<Self> {
        let backup = recorder.backup;
        let writer = Self {
            recorder,
            number: 1,
            catalog: Catalog::default(),
            ids: BTreeMap::new(),
            pieces: BTreeMap::new(),
            schemas: SchemaReader::default(),
            losses: Losses::default(),
        };
        let Some(number) = backup.checkpoint_numbers().await?.pop() else {
            return Ok(writer);
        };
        match writer.go_on_from(number).await {
            Err(error) if error.is_loss() => Err(CopyError::Fatal(match backup.has_expired(number).await {
                Ok(true) => Outcome::OtherWriter {
                    url: backup.url.clone(),
                }
                .into(),
                Err(outage @ CopyError::Store(_)) => return Err(outage),
                _ => format!(
                    "{error}\nThe backup cannot continue from there. Keep it for restores, and begin \
                     another in a new place."
                )
                .into(),
            })),
            result => result,
        }
    }

    async fn go_on_from(mut self, number: u64) -> CopyResult<Self> {
        let (recorder, backup) = (self.recorder, self.recorder.backup);
        let newest = backup.read_checkpoint(number).await?;
        let catalog: Catalog = backup.read_document(&newest.catalog).await?;
        catalog.check_size()?;
        let mut manifests = stream::iter(&catalog.topics)
            .map(|(name, it)| backup.read_manifest(name, &it.manifest))
            .buffered(OBJECTS_AT_ONCE);
        while let Some(manifest) = manifests.next().await {
            let mut manifest = manifest?;
            self.losses
                .offset_counts
                .insert(manifest.folder.clone(), manifest.offset_count());
            self.ids.insert(manifest.topic.clone(), manifest.id.clone());
            self.pieces
                .insert(manifest.folder.clone(), std::mem::take(&mut manifest.pieces));
            recorder.ledger.borrow_mut().topics.insert(
                manifest.topic.clone(),
                Topic::resumed(manifest, newest.complete_ms),
            );
        }
        drop(manifests);
        if self.pieces.len() < self.ids.len() {
            return Err(format::damaged(
                &newest.catalog.key,
                "two topics have one directory",
            ));
        }
        recorder.ledger.borrow_mut().complete_ms = newest.complete_ms;
        recorder.ledger.borrow_mut().positions_ms = newest.complete_ms;
        recorder.ledger.borrow_mut().end_again(&catalog.endings);
        let mut expected = catalog.lacks.expected_topics.clone();
        expected.retain(|name, _| recorder.settings.selection.has_topic(name));
        recorder.ledger.borrow_mut().expected_topics = expected;
        recorder.oldest.set(newest.oldest);
        recorder.newest.replace(Some(newest));
        recorder.last_progress.set(Instant::now());
        Ok(Self {
            number: number + 1,
            catalog,
            ..self
        })
    }

    pub async fn run(&mut self) -> CopyResult {
        let (recorder, mut last) = (self.recorder, Instant::now());
        let mut last_line = (Instant::now(), 0);
        loop {
            if let Some(occasion) = self.occasion(last.elapsed()) {
                last = Instant::now();
                Box::pin(self.write_checkpoint(occasion)).await?;
                if matches!(occasion, Occasion::Done | Occasion::CutShort) {
                    return self.verdict(occasion);
                }
            }
            let _ = timeout(recorder.backup.second / 10, recorder.has_drafts.notified()).await;
            self.upload_drafts().await?;
            let uploaded = recorder.uploaded_bytes.get();
            if !recorder.has_completed.get()
                && last_line.0.elapsed() > recorder.backup.seconds(5)
                && uploaded > last_line.1
            {
                last_line = (Instant::now(), uploaded);
                recorder.backup.say(format!(
                    "{} are stored, and {} records are left.",
                    bytes(uploaded),
                    recorder.following.lag()
                ));
            }
        }
    }

    fn occasion(&self, since_last: Duration) -> Option<Occasion> {
        let (recorder, settings) = (self.recorder, self.recorder.settings);
        if settings.is_single && recorder.has_completed.get() && !self.has_unchosen_topic() {
            Some(Occasion::Done)
        } else if recorder.is_stopping() || recorder.has_lost_patience() {
            Some(Occasion::CutShort)
        } else if recorder.ledger.borrow().wants_checkpoint && since_last >= recorder.backup.second {
            Some(Occasion::Wanted)
        } else {
            (since_last >= settings.interval).then_some(Occasion::Routine)
        }
    }

    /// Such a topic is no longer fetched, so the complete time cannot rise until after its last checkpoint.
    fn has_unchosen_topic(&self) -> bool {
        let ledger = self.recorder.ledger.borrow();
        ledger
            .topics
            .keys()
            .any(|name| !self.recorder.settings.selection.has_topic(name))
    }

    /// How the process ends after its last checkpoint.
    fn verdict(&self, occasion: Occasion) -> CopyResult {
        if self.recorder.lifecycle.get() == Lifecycle::SourceReplaced {
            refuse!("Another cluster now answers at the source's address.");
        } else if !self.recorder.settings.is_single {
            return Ok(());
        } else if occasion != Occasion::Done {
            refuse!(
                "The backup is not complete, and its next start continues from here. {}",
                self.holdup().unwrap_or_default()
            );
        }
        self.recorder.judge_single_run()
    }

    /// What keeps the complete time from rising.
    fn holdup(&self) -> Option<String> {
        let failures = self.recorder.jobs.failures.borrow();
        let failure = failures.get(COMPLETING).or(failures.get(READING_GROUPS)).cloned();
        let failure = failure.or((!self.recorder.has_completed.get())
            .then(|| "The run that wrote this checkpoint had not caught up yet.".to_owned()));
        self.recorder
            .ledger
            .borrow()
            .holdup
            .clone()
            .or(failure)
            .map(|text| format!("{text:.1000}"))
    }

    /// Repeats the step while the store is unavailable, until a single backup loses its patience.
    async fn insist<T>(&self, step: impl AsyncFn() -> CopyResult<T>) -> CopyResult<T> {
        loop {
            match step().await {
                Err(error @ CopyError::Store(StoreError::Unavailable(_)))
                    if !self.recorder.has_lost_patience() =>
                {
                    self.recorder.jobs.note(WRITING_TO_THE_STORE, Err(error))
                }
                result => return result.inspect(|_| self.recorder.jobs.note(WRITING_TO_THE_STORE, Ok(()))),
            }
            sleep(self.recorder.backup.second).await;
        }
    }

    async fn upload(&self, folder: &str, ending: &str, content: Bytes) -> CopyResult<Object> {
        let (backup, uploaded) = (self.recorder.backup, &self.recorder.uploaded_bytes);
        let object =
            Box::pin(self.insist(async || backup.write(folder, self.number, ending, content.clone()).await))
                .await?;
        uploaded.set(uploaded.get() + object.bytes as u64);
        Ok(object)
    }

    /// Writes the document, unless the `old` object of the last checkpoint has it.
    async fn share(&self, folder: &str, document: String, old: Option<&Object>) -> CopyResult<Object> {
        match old {
            Some(old) if old.parts()?.sha256 == format::sha256(document.as_bytes()) => Ok(old.clone()),
            _ => self.upload(folder, "json", document.into()).await,
        }
    }

    /// It takes the drafts that are ready before it first waits.
    async fn upload_drafts(&mut self) -> CopyResult {
        let (recorder, mut all) = (self.recorder, std::mem::take(&mut self.pieces));
        let ready = std::mem::take(&mut recorder.ledger.borrow_mut().ready);
        let uploads = stream::iter(ready).map(async |(folder, draft)| {
            let memory = draft.bytes.capacity();
            let object = self.upload(&folder, "records", draft.bytes.into()).await?;
            recorder.ledger.borrow_mut().ready_bytes -= memory;
            recorder.has_room.notify_waiters();
            CopyResult::Ok((
                folder,
                Piece {
                    object,
                    level: 0,
                    spans: draft.spans.into_values().collect(),
                },
            ))
        });
        let mut uploads = uploads.buffered(OBJECTS_AT_ONCE);
        while let Some((folder, piece)) = uploads.next().await.transpose()? {
            all.entry(folder).or_default().push(piece);
        }
        drop(uploads);
        self.pieces = all;
        Ok(())
    }

    /// Drops the pieces that lie below the log starts, and gathers each full set of one level into a list.
    async fn write_manifest(
        &self,
        mut manifest: Manifest,
        pieces: Vec<Piece>,
    ) -> CopyResult<(Manifest, CatalogEntry)> {
        let starts = manifest.starts();
        for piece in pieces
            .into_iter()
            .filter(|it| it.beyond(&starts).next().is_some())
        {
            let kept = &mut manifest.pieces;
            kept.push(piece);
            while let Some(last) = kept
                .last_chunk::<PIECES_IN_A_LIST>()
                .filter(|last| last.iter().all(|it| it.level == last[0].level))
            {
                let object = self
                    .share(&manifest.folder, encode(&last.as_slice())?, None)
                    .await?;
                let list = Piece {
                    object,
                    level: last[0].level + 1,
                    spans: joined(last.iter().flat_map(|it| &it.spans)),
                };
                kept.splice(kept.len() - PIECES_IN_A_LIST.., [list]);
            }
        }
        let old = self.catalog.topics.get(&manifest.topic);
        // Until a new generation of the same topic has caught up, a restore uses the one before it.
        let previous = match old.filter(|_| {
            !manifest.has_caught_up()
                && manifest.first_bytes.is_none()
                && self.ids.get(&manifest.topic) == Some(&manifest.id)
        }) {
            Some(old) if old.manifest.key.starts_with(&manifest.folder) => old.previous.clone(),
            old => old.map(|it| it.restorable().clone()),
        };
        let object = self
            .share(&manifest.folder, encode(&manifest)?, old.map(|it| &it.manifest))
            .await?;
        Ok((
            manifest,
            CatalogEntry {
                manifest: object,
                previous,
            },
        ))
    }

    /// Uploads the ready drafts and then the manifests, and puts those into the catalog.
    async fn write_topics(&mut self, manifests: Vec<Manifest>) -> CopyResult {
        self.upload_drafts().await?;
        let (mut old_pieces, mut written) = (std::mem::take(&mut self.pieces), Vec::new());
        let writes = stream::iter(manifests).map(|manifest| {
            let pieces = old_pieces.remove(&manifest.folder).unwrap_or_default();
            self.write_manifest(manifest, pieces)
        });
        let mut writes = writes.buffer_unordered(OBJECTS_AT_ONCE);
        while let Some(result) = writes.next().await {
            written.push(result?);
        }
        drop(writes);
        (self.catalog.topics, self.ids) = Default::default();
        for (manifest, entry) in written {
            self.ids.insert(manifest.topic.clone(), manifest.id);
            self.catalog.topics.insert(manifest.topic, entry);
            self.pieces.insert(manifest.folder, manifest.pieces);
        }
        self.recorder
            .jobs
            .note("keeping clear of its size limits", self.catalog.check_headroom());
        self.catalog.check_size()
    }

    async fn read_schemas(&mut self) -> Document {
        let (recorder, backup) = (self.recorder, self.recorder.backup);
        let Some(registry) = recorder.registry.borrow().clone()? else {
            return Ok(None);
        };
        let began = Instant::now();
        let read = self
            .schemas
            .read(backup, recorder.settings, &registry, &self.catalog);
        let schemas = recorder.unless_stopping(Box::pin(read)).await;
        // A large registry must not use up the patience of a single backup.
        if schemas.is_ok() {
            recorder
                .last_progress
                .update(|it| (it + began.elapsed()).min(Instant::now()));
        }
        recorder.jobs.note(READING_SUBJECTS, self.schemas.check_whole());
        schemas.map(Some)
    }

    /// A single backup has no later checkpoint that could get the ACLs, so it waits for an agreement and
    /// tries again.
    async fn read_acls(&self, were_read: bool) -> CopyResult<AclReading> {
        let Recorder {
            brief,
            trust,
            settings,
            has_completed,
            ..
        } = self.recorder;
        let read = || read_acls(brief, trust, &settings.selection, were_read);
        match read().await {
            Err(_) if settings.is_single && has_completed.get() => {
                trust.await_agreement().await;
                read().await
            }
            reading => reading,
        }
    }

    /// What cannot be read now stays as it was.
    async fn write_beside(
        &self,
        job: &str,
        read: Document,
        old: Option<&Object>,
    ) -> CopyResult<Option<Object>> {
        self.recorder
            .jobs
            .note(job, read.as_ref().map(drop).map_err(Clone::clone));
        match read {
            Ok(Some(document)) => self.share(CLUSTER, document, old).await.map(Some),
            _ => Ok(old.cloned()),
        }
    }

    /// The search for a time needs them in order, even if the clock was set back.
    fn time_after(&self, last: Option<&Checkpoint>) -> i64 {
        let now_ms = self.recorder.now_ms();
        let at_ms = now_ms.max(last.map_or(0, |it| it.at_ms.saturating_add(1)));
        let text = "The last checkpoint lies in the future, so the times of new ones are wrong too. Correct \
                    the clock, or begin another backup.";
        let error = (at_ms > now_ms + 60_000).then(|| CopyError::Refused(text.into()));
        self.recorder.jobs.note("keeping time", error.map_or(Ok(()), Err));
        at_ms
    }

    /// Returns true if the ACLs were read in an agreement that is in doubt.
    async fn write_schemas_and_acls(
        &mut self,
        checkpoint: &mut Checkpoint,
        fate: ClusterFate,
        samples: &SampleLogs,
    ) -> CopyResult<bool> {
        let (recorder, schemas) = (self.recorder, self.read_schemas().await);
        let acls = self.read_acls(checkpoint.acls.is_some());
        let acls = recorder.unless_stopping(Box::pin(acls)).await;
        let are_acls_in_doubt = acls.as_ref().is_ok_and(|it| it.is_in_doubt);
        let acls = acls.map(|it| it.document);
        let (acls, schemas) = recorder
            .unless_emptied(checkpoint, fate, samples, acls, schemas)
            .await;
        if let Err(error) = &schemas {
            checkpoint
                .holdup
                .get_or_insert(format!("The schemas are older. {:.1000}", error.to_string()));
        }
        checkpoint.acls = self
            .write_beside(READING_ACLS, acls, checkpoint.acls.as_ref())
            .await?;
        checkpoint.schemas = self
            .write_beside(READING_SCHEMAS, schemas, checkpoint.schemas.as_ref())
            .await?;
        Ok(are_acls_in_doubt)
    }

    /// After a failure the endings stay, and the next checkpoint tries again.
    async fn forget_undone_endings(&mut self) {
        let undoing = self
            .losses
            .forget_undone(self.recorder, &mut self.catalog.endings);
        let _ = self.recorder.unless_stopping(Box::pin(undoing)).await;
    }

    /// It also makes all drafts ready, and notes the endings and the peaks in the catalog. A peak names the
    /// last checkpoint before a topic lost most of its records at once.
    fn take_snapshot(&mut self, last: Option<&Checkpoint>) -> Snapshot {
        let (recorder, guards_expiry) = (self.recorder, !self.recorder.settings.forces_expiry);
        let at_ms = self.time_after(last);
        let mut checkpoint = Checkpoint {
            number: self.number,
            at_ms,
            holdup: self.holdup(),
            oldest: recorder.oldest.get(),
            clock_jump: last
                .filter(|_| guards_expiry)
                .and_then(|it| recorder.keeping.jump_after(it, at_ms)),
            ..last.cloned().unwrap_or_default()
        };
        if !self.has_unchosen_topic() {
            checkpoint.complete_ms = recorder.ledger.borrow().complete_ms;
        }
        // These two look at the generations that have ended, which the ledger then drops or renews.
        let lines = recorder.note_endings(&mut self.catalog.endings, self.number, at_ms);
        let extent = recorder.extent_of_loss(&self.catalog);
        let manifests = recorder
            .ledger
            .borrow_mut()
            .take_manifests(recorder.now_ms(), || fastrand::u64(..));
        let lacks = recorder.lacks(&checkpoint, self.catalog.lacks.clone());
        self.losses
            .note_peaks(&mut self.catalog, &manifests, last, checkpoint.oldest);
        Snapshot {
            checkpoint,
            manifests,
            lacks,
            extent,
            lines,
        }
    }

    /// Stops expiry while an ending is a last copy, or while there is an ending and no topic has had records.
    async fn guard_last_copies(
        &mut self,
        checkpoint: &mut Checkpoint,
        extent: Extent,
        samples: &SampleLogs,
    ) -> ClusterFate {
        let (recorder, endings) = (self.recorder, &mut self.catalog.endings);
        let fate = recorder.cluster_fate(extent, checkpoint.complete_ms).await;
        recorder.mark_last_copies(endings, &self.losses.offset_counts, fate, checkpoint.complete_ms);
        checkpoint.holds_last_copy = !recorder.settings.forces_expiry
            && endings.iter().any(|it| it.is_last_copy || samples.is_empty());
        fate
    }

    /// A wiped cluster cannot show that an earlier lack is over, so those of the last checkpoint stay.
    fn note_lacks(&mut self, checkpoint: &Checkpoint, new: Lacks, was_wiped: bool, are_acls_in_doubt: bool) {
        let lacks = &mut self.catalog.lacks;
        match was_wiped {
            true => self.recorder.add_lacks_of_last_copy(lacks),
            false => *lacks = self.recorder.with_schemas_and_acls(new, checkpoint),
        }
        if are_acls_in_doubt {
            lacks.newer_acls.get_or_insert(ACLS_IN_DOUBT.to_owned());
        }
    }

    async fn write_catalog(&self, checkpoint: &mut Checkpoint, last: Option<&Checkpoint>) -> CopyResult {
        checkpoint.topic_count = self.ids.len();
        checkpoint.catalog = self
            .share(CLUSTER, encode(&self.catalog)?, last.map(|it| &it.catalog))
            .await?;
        Ok(())
    }

    /// Writes all that the next checkpoint needs, in the order that the header explains. Returns the
    /// checkpoint, and what to tell of the generations that end.
    async fn prepare(&mut self, last: Option<&Checkpoint>) -> CopyResult<(Checkpoint, Vec<String>)> {
        self.forget_undone_endings().await;
        let snapshot = self.take_snapshot(last);
        let (mut checkpoint, samples) = (snapshot.checkpoint, SampleLogs::of(&snapshot.manifests));
        self.write_topics(snapshot.manifests).await?;
        let fate = self
            .guard_last_copies(&mut checkpoint, snapshot.extent, &samples)
            .await;
        let are_acls_in_doubt = self
            .write_schemas_and_acls(&mut checkpoint, fate, &samples)
            .await?;
        let was_wiped = fate == ClusterFate::Wiped && last.is_some();
        self.note_lacks(&checkpoint, snapshot.lacks, was_wiped, are_acls_in_doubt);
        self.write_catalog(&mut checkpoint, last).await?;
        Ok((checkpoint, snapshot.lines))
    }

    /// A routine checkpoint gets a line only if something has changed.
    async fn write_checkpoint(&mut self, occasion: Occasion) -> CopyResult {
        let (recorder, last) = (self.recorder, self.recorder.newest.borrow().clone());
        let (backup, last) = (recorder.backup, last.as_ref());
        let (checkpoint, lines) = self.prepare(last).await?;
        if !self.insist(async || self.commit(&checkpoint, last).await).await? {
            return Err(CopyError::Fatal(
                Outcome::CheckpointRefused {
                    url: backup.url.clone(),
                }
                .into(),
            ));
        }
        if occasion != Occasion::Routine
            || last.is_none_or(|it| it.catalog != checkpoint.catalog || it.holdup != checkpoint.holdup)
        {
            backup.say(format!(
                "Stored {} at {}. {}",
                counted(checkpoint.topic_count, "topic"),
                iso(checkpoint.at_ms),
                checkpoint.completeness()
            ));
        }
        lines.iter().for_each(|line| backup.say(line));
        recorder.note_findings(&checkpoint, &self.catalog);
        recorder.newest.replace(Some(checkpoint));
        self.number += 1;
        Ok(())
    }

    /// False if this process has not written the checkpoint, or if its number had already expired.
    async fn commit(&self, checkpoint: &Checkpoint, last: Option<&Checkpoint>) -> CopyResult<bool> {
        let (backup, key, content) = (
            self.recorder.backup,
            checkpoint_key(self.number),
            format::wrap(checkpoint)?.into(),
        );
        if is_off(Rule::FenceBackup) {
            return backup.replace(&key, &content).await.map(|()| true);
        }
        let has = async |expected: &Checkpoint| match backup.read_checkpoint(expected.number).await {
            Err(CopyError::Store(StoreError::Missing(_))) => Ok(false),
            read => read.map(|found| found == *expected),
        };
        let is_own = match backup.create_new(&key, &content).await {
            // A locked bucket may refuse the repetition of a write whose answer was lost.
            Err(_) if !backup.is_directory() && has(checkpoint).await? => true,
            created => created? || has(checkpoint).await?,
        };
        // The key was also free if another process has gone on and let it expire. Then `last` is gone too.
        Ok(match last {
            Some(last) => is_own && has(last).await?,
            None => is_own && backup.checkpoint_numbers().await? == [self.number],
        })
    }
}
