//! `kavka backup list` and `kavka backup verify`. Neither needs a cluster.

use std::cell::Cell;

use futures_util::future::LocalBoxFuture;
use futures_util::{StreamExt, TryStreamExt, stream};
use tokio::time::Instant;

use super::Backup;
use super::acls::Acls;
use super::findings::Wanted;
use super::format::{Catalog, Checkpoint, Ending, Object, Piece, checkpoint_key};
use super::schemas::Schemas;
use super::walk::Walk;
use crate::check::some_of;
use crate::completeness::{Judgement, Kind, OnLoss, Part, Stage};
use crate::error::refuse;
use crate::{MirrorResult, SIDE_BY_SIDE};
use kavka_shell::table::aligned;
use kavka_shell::time::iso;
use kavka_shell::units::{bytes, counted};

const TOPICS_AT_ONCE: usize = 4;

struct Verification<'a> {
    backup: &'a Backup,
    /// The objects up to this number were checked with an earlier checkpoint.
    checked_to: Cell<Option<u64>>,
    bytes: Cell<u64>,
    faults: Cell<usize>,
    last_line: Cell<Instant>,
}

impl Checkpoint {
    pub(crate) fn completeness(&self) -> String {
        let text = match self.complete_ms {
            Some(at_ms) => format!("It is complete as of {}.", iso(at_ms)),
            None => "It is not complete.".to_owned(),
        };
        self.holdup
            .iter()
            .fold(text, |text, holdup| format!("{text} {holdup}"))
    }
}

impl Ending {
    pub fn advice(&self) -> String {
        format!(
            "{} `--topics {} --at {}` restores what it had.",
            self.reason,
            self.topic,
            iso(self.at_ms)
        )
    }
}

impl Backup {
    /// Prints and returns the last `count` checkpoints up to a time.
    pub fn list(
        &self,
        at_ms: Option<i64>,
        count: usize,
    ) -> LocalBoxFuture<'_, MirrorResult<Vec<Checkpoint>>> {
        Box::pin(async move {
            let timeline = self.timeline().await?;
            let last = self.checkpoint_at(&timeline, at_ms).await?;
            let mut numbers = &timeline.numbers[..timeline.numbers.partition_point(|it| *it < last.number)];
            let mut shown = vec![last.clone()];
            while shown.len() < count
                && let Some(checkpoint) = self.last_readable(&mut numbers).await?
            {
                shown.push(checkpoint);
            }
            shown.reverse();
            let mut rows = vec![["TIME", "COMPLETE AS OF", "TOPICS", "NOTE"].map(str::to_owned)];
            rows.extend(shown.iter().map(|it| {
                [
                    iso(it.at_ms),
                    it.complete_ms.map_or("-".to_owned(), iso),
                    it.topic_count.to_string(),
                    format!("{:.300}", it.holdup.as_deref().unwrap_or_default()),
                ]
            }));
            aligned(&rows).iter().for_each(|line| self.say(line));
            if let Some(mut first) = numbers.get(..1) {
                let since = self
                    .last_readable(&mut first)
                    .await?
                    .map(|it| format!(", from {} on", iso(it.at_ms)));
                self.say(format!(
                    "It has {}{}. --at and --all show more.",
                    counted(numbers.len(), "earlier time"),
                    since.unwrap_or_default()
                ));
            }
            let catalog: Catalog = self.read_document(&last.catalog).await?;
            if !catalog.topics.is_empty() {
                self.say(format!(
                    "The topics at {} are: {}.",
                    iso(last.at_ms),
                    some_of(catalog.topics.keys().cloned())
                ));
            }
            let endings = catalog
                .endings
                .iter()
                .filter(|it| it.checkpoint >= timeline.newest.oldest);
            endings.rev().take(count).for_each(|it| self.say(it.advice()));
            let judgement = Judgement::of_checkpoint(&last, &catalog, &Wanted::ALL);
            judgement.conclude(OnLoss::Accept, &self.print_remark)?;
            if let Some(warning) = timeline.newest.last_copy_warning() {
                self.remark(format!("Warning: {warning}"));
            }
            Ok(shown)
        })
    }

    /// Judges what a restore of all topics would get.
    async fn judge(&self, checkpoint: &Checkpoint) -> MirrorResult<Judgement> {
        let catalog: Catalog = self.read_document(&checkpoint.catalog).await?;
        let mut judgement = Judgement::of_checkpoint(checkpoint, &catalog, &Wanted::ALL);
        let reads = stream::iter(&catalog.topics).map(|(name, it)| self.read_manifest(name, it.restorable()));
        let mut reads = reads.buffer_unordered(SIDE_BY_SIDE);
        while let Some(manifest) = reads.try_next().await? {
            judgement.manifest(checkpoint, &manifest, Stage::Final);
        }
        if let Some(object) = &checkpoint.schemas {
            self.read_document::<Schemas>(object).await?.judge(&mut judgement);
        }
        if let Some(warning) = checkpoint.last_copy_warning() {
            judgement.add(Kind::DeletedAtSource, Part::Topics, warning);
        }
        Ok(judgement)
    }

    /// Reads all that a restore of that time would read. Without a time it does so for each, but reads an
    /// object only once. The last of the times must also be complete.
    pub fn verify(&self, at_ms: Option<i64>, on_loss: OnLoss) -> LocalBoxFuture<'_, MirrorResult> {
        Box::pin(async move {
            let timeline = self.timeline().await?;
            let last = self.checkpoint_at(&timeline, at_ms).await?;
            let (mut expected, numbers) = match at_ms {
                Some(_) => (last.number, vec![last.number]),
                None => (last.oldest, timeline.numbers),
            };
            let run = Verification {
                backup: self,
                checked_to: Cell::new(None),
                bytes: Cell::new(0),
                faults: Cell::new(0),
                last_line: Cell::new(Instant::now()),
            };
            // It is judged first, because it may expire during a long verification.
            let (judged, mut count) = (self.judge(&last).await, 0);
            for number in numbers {
                if number > expected && !self.has_expired(number - 1).await? {
                    run.fault(&format!(
                        "The backup lacks {}, from {} on.",
                        counted((number - expected) as usize, "checkpoint"),
                        checkpoint_key(expected)
                    ));
                }
                expected = number + 1;
                let faults = run.faults.get();
                run.note(run.check(number).await)?;
                if run.faults.get() > faults && self.has_expired(number).await? {
                    self.say("That time has just expired, so this is no fault.");
                    run.faults.set(faults);
                    run.checked_to.set(None);
                } else {
                    count += 1;
                }
            }
            match (run.faults.get(), count) {
                (0, 0) => refuse!("Nothing was verified. Try again."),
                (0, _) => {}
                (faults, _) => refuse!("The backup has {}.", counted(faults, "fault")),
            }
            let judgement = judged?;
            self.say(format!(
                "The backup is {}: {} and {} were checked.",
                if judgement.is_complete() {
                    "whole"
                } else {
                    "undamaged, but not complete"
                },
                counted(count, "time"),
                bytes(run.bytes.get())
            ));
            judgement.conclude(on_loss, &self.print_remark)?;
            Ok(())
        })
    }
}

impl Verification<'_> {
    fn fault(&self, text: &str) {
        self.faults.set(self.faults.get() + 1);
        self.backup.say(text);
    }

    fn note(&self, result: MirrorResult) -> MirrorResult {
        match result {
            Err(error) if error.is_loss() => self.fault(&error.to_string()),
            result => result?,
        }
        Ok(())
    }

    /// Counts the object if it is yet to be read.
    fn takes(&self, object: &Object) -> bool {
        if object
            .parts()
            .is_ok_and(|key| Some(key.number) <= self.checked_to.get())
        {
            return false;
        }
        if self.last_line.get().elapsed() > self.backup.seconds(5) {
            self.last_line.set(Instant::now());
            self.backup
                .say(format!("{} are checked.", bytes(self.bytes.get())));
        }
        self.bytes
            .set(self.bytes.get().saturating_add(object.bytes as u64));
        true
    }

    async fn check(&self, number: u64) -> MirrorResult {
        let (backup, checkpoint) = (self.backup, self.backup.read_checkpoint(number).await?);
        if let Some(acls) = checkpoint.acls.filter(|it| self.takes(it)) {
            self.note(backup.read_document::<Acls>(&acls).await.map(drop))?;
        }
        if let Some(schemas) = checkpoint.schemas.filter(|it| self.takes(it)) {
            self.note(backup.read_document::<Schemas>(&schemas).await.map(drop))?;
        }
        if self.takes(&checkpoint.catalog) {
            let catalog: Catalog = backup.read_document(&checkpoint.catalog).await?;
            let manifests = catalog
                .topics
                .iter()
                .flat_map(|(topic, entry)| entry.manifests().map(move |it| (topic, it)));
            let checks = stream::iter(manifests.filter(|(_, it)| self.takes(it)))
                .map(async |(topic, it)| self.note(self.check_topic(topic, it).await));
            checks
                .buffer_unordered(TOPICS_AT_ONCE)
                .try_collect::<()>()
                .await?;
        }
        self.checked_to.set(Some(number));
        Ok(())
    }

    async fn check_topic(&self, topic: &str, object: &Object) -> MirrorResult {
        let manifest = self.backup.read_manifest(topic, object).await?;
        let mut walk = Walk::new(self.backup, &manifest, manifest.starts());
        while let Some(step) = walk.next(&mut |piece: &Piece| self.takes(&piece.object)).await? {
            if let Err(text) = step.copies {
                self.fault(&text);
            }
        }
        Ok(())
    }
}
