//! `kavka backup verify`, which needs no cluster.
//!
//! A checkpoint takes older objects only from the one before it, so its check reads just the newer ones.
//! Many are checked at once. Where one cannot be read, the next is checked again, with the objects of both.

use std::cell::{Cell, RefCell};

use futures_util::future::LocalBoxFuture;
use futures_util::{StreamExt, TryStreamExt, stream};
use serde::de::DeserializeOwned;
use tokio::time::Instant;

use super::Backup;
use super::acls::Acls;
use super::budgets::{Budget, REQUESTS_AT_ONCE};
use super::findings::{Wanted, judge_checkpoint, judge_manifest};
use super::format::{Catalog, Checkpoint, Object, Piece, checkpoint_key};
use super::schemas::Schemas;
use super::walk::Walk;
use kavka_copying::completeness::{Judgement, Kind, OnLoss, Part, Stage};
use kavka_copying::outcomes::{Message, Outcome};
use kavka_copying::{CopyResult, refuse};
use kavka_shell::units::{bytes, counted};

/// The limit on the bytes of the catalogs in memory. The other documents share a second limit of this size.
const DOCUMENT_BYTES: usize = 8 << 20;
/// The checkpoints are checked in rounds of this size, and the faults are printed after each round.
const CHECKPOINTS_IN_A_ROUND: usize = 1024;

struct Verification<'a> {
    backup: &'a Backup,
    /// A catalog is held while its manifests are read, so those cannot wait for the same budget.
    catalogs: Budget,
    documents: Budget,
    bytes: Cell<u64>,
    last_line: Cell<Instant>,
}

/// The check of one checkpoint.
struct Check<'a> {
    run: &'a Verification<'a>,
    number: u64,
    /// The objects up to this number are left to an earlier checkpoint.
    checked_to: Option<u64>,
    has_read_catalog: bool,
    faults: RefCell<Vec<Message>>,
}

impl Backup {
    /// Judges what a restore of all topics would get.
    async fn judge(&self, checkpoint: &Checkpoint) -> CopyResult<Judgement> {
        let catalog: Catalog = self.read_document(&checkpoint.catalog).await?;
        let mut judgement = judge_checkpoint(checkpoint, &catalog, &Wanted::ALL);
        let budget = Budget::new(DOCUMENT_BYTES);
        let reads = stream::iter(&catalog.topics).map(async |(name, it)| {
            let _share = budget.take(it.restorable().bytes).await;
            self.read_manifest(name, it.restorable()).await
        });
        let mut reads = reads.buffer_unordered(REQUESTS_AT_ONCE);
        while let Some(manifest) = reads.try_next().await? {
            judge_manifest(&mut judgement, checkpoint, &catalog, &manifest, Stage::Final);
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
    pub fn verify(&self, at_ms: Option<i64>, on_loss: OnLoss) -> LocalBoxFuture<'_, CopyResult> {
        Box::pin(async move {
            let timeline = self.timeline().await?;
            let last = self.checkpoint_at(&timeline, at_ms).await?;
            let (first, numbers) = match at_ms {
                Some(_) => (last.number, vec![last.number]),
                None => (last.oldest, timeline.numbers),
            };
            let run = Verification {
                backup: self,
                catalogs: Budget::new(DOCUMENT_BYTES),
                documents: Budget::new(DOCUMENT_BYTES),
                bytes: Cell::new(0),
                last_line: Cell::new(Instant::now()),
            };
            // It is judged first, because it may expire during a long verification.
            let judged = self.judge(&last).await;
            let count = run.check_all(first, &numbers).await?;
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
    /// Returns how many times it has checked. `expected` is the first number that should exist.
    async fn check_all(&self, mut expected: u64, numbers: &[u64]) -> CopyResult<usize> {
        let (backup, mut checked_to) = (self.backup, None);
        let (mut oldest, mut count, mut fault_count) = (expected, 0, 0);
        for numbers in numbers.chunks(CHECKPOINTS_IN_A_ROUND) {
            let before = std::iter::once(checked_to).chain(numbers.iter().copied().map(Some));
            let checks = stream::iter(numbers.iter().zip(before)).map(|(number, to)| self.check(*number, to));
            let checks: Vec<_> = checks.buffered(REQUESTS_AT_ONCE).try_collect().await?;
            // True once `oldest` has been read anew after these checks. Only then can a gap or a fault be
            // told from a checkpoint that has expired meanwhile.
            let mut knows_oldest = false;
            for mut check in checks {
                let number = check.number;
                if number >= oldest && check.has_read_catalog && check.checked_to != checked_to {
                    (check, knows_oldest) = (self.check(number, checked_to).await?, false);
                }
                let mut faults = check.faults.take();
                if !knows_oldest && (number > expected || !faults.is_empty()) {
                    (oldest, knows_oldest) = (Box::pin(backup.timeline()).await?.newest.oldest, true);
                }
                // The checkpoints from this number up to just before `number` have not expired, yet are
                // absent.
                let first_lacking = std::mem::replace(&mut expected, number + 1).max(oldest);
                if number < oldest {
                    // What an expired time lacks is no fault.
                    continue;
                } else if number > first_lacking {
                    let lacking = counted((number - first_lacking) as usize, "checkpoint");
                    faults.push(
                        format!(
                            "The backup lacks {lacking}, from {} on.",
                            checkpoint_key(first_lacking)
                        )
                        .into(),
                    );
                }
                faults.iter().for_each(|text| backup.say(text.clone()));
                (count, fault_count) = (count + 1, fault_count + faults.len());
                if check.has_read_catalog {
                    checked_to = Some(number);
                }
            }
        }
        match (fault_count, count) {
            (0, 0) => refuse!("Nothing was verified, because it has just expired. Try again."),
            (0, _) => Ok(count),
            _ => refuse!(Outcome::Faults { count: fault_count }),
        }
    }

    async fn check(&self, number: u64, checked_to: Option<u64>) -> CopyResult<Check<'_>> {
        let mut check = Check {
            run: self,
            number,
            checked_to,
            has_read_catalog: false,
            faults: RefCell::default(),
        };
        let result = Box::pin(check.read_checkpoint()).await;
        check.has_read_catalog = result.is_ok();
        check.note(result).map(|()| check)
    }
}

impl Check<'_> {
    fn note(&self, result: CopyResult) -> CopyResult {
        match result {
            Err(error) if error.is_loss() => self.faults.borrow_mut().push(error.into()),
            result => result?,
        }
        Ok(())
    }

    /// Returns whether this check must read the object, and if so counts its bytes. An object that is left to
    /// an earlier checkpoint is not read.
    fn takes(&self, object: &Object) -> bool {
        let run = self.run;
        if object
            .parts()
            .is_ok_and(|key| Some(key.number) <= self.checked_to)
        {
            return false;
        }
        if run.last_line.get().elapsed() > run.backup.seconds(5) {
            run.last_line.set(Instant::now());
            run.backup.say(format!("{} are checked.", bytes(run.bytes.get())));
        }
        run.bytes.update(|sum| sum.saturating_add(object.bytes as u64));
        true
    }

    async fn read_document<T: DeserializeOwned>(&self, object: Option<Object>) -> CopyResult {
        let Some(object) = object.filter(|it| self.takes(it)) else {
            return Ok(());
        };
        let _share = self.run.documents.take(object.bytes).await;
        self.note(self.run.backup.read_document::<T>(&object).await.map(drop))
    }

    async fn read_checkpoint(&self) -> CopyResult {
        let (run, checkpoint) = (self.run, self.run.backup.read_checkpoint(self.number).await?);
        self.read_document::<Acls>(checkpoint.acls).await?;
        self.read_document::<Schemas>(checkpoint.schemas).await?;
        if !self.takes(&checkpoint.catalog) {
            return Ok(());
        }
        let _share = run.catalogs.take(checkpoint.catalog.bytes).await;
        let catalog: Catalog = run.backup.read_document(&checkpoint.catalog).await?;
        let manifests = catalog
            .topics
            .iter()
            .flat_map(|(topic, entry)| entry.manifests().map(move |it| (topic, it)));
        let checks = stream::iter(manifests.filter(|(_, it)| self.takes(it))).map(async |(topic, it)| {
            let _share = run
                .documents
                .take(it.bytes.max(DOCUMENT_BYTES / REQUESTS_AT_ONCE))
                .await;
            self.note(Box::pin(self.read_topic(topic, it)).await)
        });
        checks.buffer_unordered(REQUESTS_AT_ONCE).try_collect().await
    }

    async fn read_topic(&self, topic: &str, object: &Object) -> CopyResult {
        let manifest = self.run.backup.read_manifest(topic, object).await?;
        let is_read = |piece: &Piece| self.takes(&piece.object);
        let mut walk = Walk::new(self.run.backup, &manifest, manifest.starts(), &is_read);
        while let Some(step) = walk.next().await? {
            self.faults.borrow_mut().extend(step.copies.err());
        }
        Ok(())
    }
}
