//! Appends the records of a backup. While one wave of objects is appended, the next is read.

use std::cell::Cell;
use std::collections::BTreeMap;

use futures_util::future::join;
use futures_util::{StreamExt, stream};
use tokio::time::{Instant, sleep};

use super::{Restore, Target};
use crate::Checkpoint;
use crate::format::{Piece, Span};
use crate::walk::{Step, Walk};
use kavka_cluster_client::Metadata;
use kavka_cluster_client::mirror_state::{Change, PartitionEntry, RestoreEntry, RestorePhase, State};
use kavka_concepts::copy_append::{CopyAnswer, CopyAppend};
use kavka_copying::batches::Copies;
use kavka_copying::outcomes::{Level, Message, Outcome};
use kavka_copying::reading::{Place, answer_for};
use kavka_copying::{At, CopyError, CopyResult, refuse};
use kavka_protocol::ErrorCode;
use kavka_shell::units::bytes;

/// Each topic that is being filled can have a connection to each broker.
const CONNECTIONS_MAX: usize = 96;
const TOPICS_AT_ONCE_MIN: usize = 4;
/// A topic gives up after so long without an append.
const PATIENCE_SECONDS: u32 = 60;

struct Filling<'a> {
    restore: &'a Restore<'a>,
    checkpoint: &'a Checkpoint,
    target: &'a Target,
    /// The end of each log, as far as that is known.
    ends: Vec<Cell<i64>>,
    bytes: Cell<u64>,
    /// True if earlier runs have finished all topics of this one.
    are_all_done: bool,
    knows_earlier_gaps: Cell<bool>,
    /// When it began to fail.
    failing_since: Cell<Option<Instant>>,
}

impl Restore<'_> {
    /// A topic that fails holds up no other.
    pub(super) async fn copy(&self, checkpoint: &Checkpoint, targets: &[Target]) -> CopyResult {
        // The gaps of a topic that an earlier run has filled also hold back the positions of this run.
        let needed = targets.iter().filter(|it| it.is_copying() || it.entry.has_gaps);
        let are_all_done = targets.iter().all(|it| it.entry.phase == RestorePhase::Done);
        let fillings = Vec::from_iter(needed.map(|target| Filling {
            restore: self,
            checkpoint,
            target,
            ends: target.manifest.starts().into_iter().map(Cell::new).collect(),
            bytes: Cell::new(0),
            are_all_done,
            knows_earlier_gaps: Cell::new(false),
            failing_since: Cell::new(None),
        }));
        let brokers = self.destination.nodes().await.at_destination()?.len();
        let mut results = stream::iter(&fillings)
            .map(async |filling| {
                let Err(error) = filling.run().await else {
                    return Ok(());
                };
                self.check_not_expired(checkpoint).await?;
                self.note_shortfall(filling.target, filling.ends.iter().map(Cell::get).enumerate());
                self.set_aside(&filling.target.name, error)
            })
            .buffer_unordered((CONNECTIONS_MAX / brokers.max(1)).max(TOPICS_AT_ONCE_MIN));
        let mut next_line = Instant::now() + self.backup.seconds(2);
        loop {
            match tokio::time::timeout_at(next_line, results.next()).await {
                Ok(Some(result)) => result?,
                Ok(None) => return Ok(()),
                Err(_) => {
                    self.tell_of_progress(&fillings);
                    next_line = Instant::now() + self.backup.seconds(5);
                }
            }
        }
    }

    fn tell_of_progress(&self, fillings: &[Filling<'_>]) {
        let (mut done, mut all) = (0.0, 1.0);
        for (partition, end) in fillings
            .iter()
            .flat_map(|it| it.target.manifest.partitions.iter().zip(&it.ends))
        {
            done += end.get().saturating_sub(partition.start).max(0) as f64;
            all += (partition.end - partition.start) as f64;
        }
        let written = bytes(fillings.iter().map(|it| it.bytes.get()).sum());
        self.backup.say(format!(
            "{} % of the offsets are restored, and {written} were written.",
            (100.0 * done / all) as u32
        ));
    }
}

impl Filling<'_> {
    async fn run(&self) -> CopyResult {
        let backup = self.restore.backup;
        loop {
            let Err(error) = Box::pin(self.attempt()).await else {
                return Ok(());
            };
            let may_pass = match &error {
                CopyError::Destination(error) => {
                    error.code().is_retriable() || error.code() == ErrorCode::OffsetOutOfRange
                }
                error => matches!(error, CopyError::Store(_)) && !error.is_loss(),
            };
            let since = self.failing_since.get().unwrap_or_else(Instant::now);
            if !may_pass || since.elapsed() > backup.seconds(PATIENCE_SECONDS) {
                return Err(error);
            }
            self.failing_since.set(Some(since));
            sleep(backup.second / 5).await;
        }
    }

    /// Goes on from wherever the logs end.
    async fn attempt(&self) -> CopyResult {
        if !self.target.is_copying() {
            for (end, partition) in self.ends.iter().zip(&self.target.manifest.partitions) {
                end.set(partition.end);
            }
            return self.find_earlier_gaps().await;
        }
        let (here, manifest) = (self.restore.locate(&[self.target]).await?, &self.target.manifest);
        let (logs, mut gaps) = (self.logs(&here).await?, Vec::new());
        for (partition, (log, wanted)) in logs.iter().zip(&manifest.partitions).enumerate() {
            if self.ends[partition].replace(log.log_end) < log.log_end {
                self.failing_since.set(None);
            }
            gaps.extend((log.log_end < wanted.start).then_some(Span {
                partition,
                start: log.log_end,
                end: wanted.start,
                bytes: 0,
            }));
        }
        self.append(&here, &gaps, self.fillers(&gaps, &logs)?).await?;
        if self.target.entry.has_gaps && !self.knows_earlier_gaps.get() {
            self.find_earlier_gaps().await?;
        }
        let from = self.ends.iter().map(Cell::get).collect();
        let mut walk = Walk::new(self.restore.backup, manifest, from, &|_| true);
        let mut next = walk.next().await?;
        while let Some(step) = next {
            let (read, appended) = join(walk.next(), self.take(&here, step)).await;
            appended?;
            next = read?;
        }
        Ok(())
    }

    async fn take(&self, here: &Metadata, step: Step<'_>) -> CopyResult {
        let damage = match step.copies {
            Ok(copies) => return self.append(here, &step.spans, copies).await,
            Err(damage) => damage,
        };
        let fillers = Box::pin(self.skip(here, &step.spans, damage)).await?;
        self.append(here, &step.spans, fillers).await?;
        let counts = step.spans.iter().map(|it| it.end - it.start);
        self.restore
            .skipped_offsets
            .update(|sum| counts.fold(sum, i64::saturating_add));
        Ok(())
    }

    /// An earlier run may have skipped objects before it died, and only reading them again tells which.
    async fn find_earlier_gaps(&self) -> CopyResult {
        let (backup, manifest) = (self.restore.backup, &self.target.manifest);
        let is_passed = |span: &Span| {
            span.start.max(manifest.partitions[span.partition].start) < self.ends[span.partition].get()
        };
        let indexes = 0..manifest.partitions.len();
        let first_gap = |index| Some((index, self.first_gap(&self.restore.store.state(), index)?));
        let gaps = Vec::from_iter(indexes.filter_map(first_gap));
        // A run that copies nothing need not read a whole topic again, unless 0.2.0 has stored no gaps.
        let seeks_damage = !self.are_all_done || gaps.is_empty();
        let is_read = |piece: &Piece| seeks_damage && piece.spans.iter().any(is_passed);
        let mut walk = Walk::new(backup, manifest, manifest.starts(), &is_read);
        while let Some(step) = walk.next().await? {
            if let Err(damage) = step.copies {
                backup.say(
                    Level::Warning
                        .of(damage)
                        .and(" ", "An earlier run may have skipped them."),
                );
                self.note_gaps(&step.spans);
            }
        }
        // An object that was repaired since has left its gap too.
        self.restore.note_shortfall(self.target, gaps.into_iter());
        self.knows_earlier_gaps.set(true);
        Ok(())
    }

    fn partition_key(&self, index: usize) -> String {
        format!("{}/{index}", self.target.entry.id.as_deref().unwrap_or_default())
    }

    fn first_gap(&self, state: &State, index: usize) -> Option<i64> {
        state.partitions.get(&self.partition_key(index))?.first_gap
    }

    fn note_gaps(&self, spans: &[Span]) {
        self.restore
            .note_shortfall(self.target, spans.iter().map(|it| (it.partition, it.start)));
    }

    async fn logs(&self, here: &Metadata) -> CopyResult<Vec<CopyAnswer>> {
        let names = Vec::from_iter(self.target.partitions());
        let answers = self.restore.destination.take_tickets(here, &names).await?;
        names
            .iter()
            .map(|name| answer_for(&answers, name).at_destination())
            .collect()
    }

    async fn skip(&self, here: &Metadata, spans: &[Span], damage: Message) -> CopyResult<Vec<Copies>> {
        if !self.restore.settings.skips_damaged {
            return Err(CopyError::Stop(damage));
        }
        self.restore.check_not_expired(self.checkpoint).await?;
        let Target { name, entry, .. } = self.target;
        let remember = |state: &State| {
            let found = state
                .restores
                .get(name)
                .filter(|it| it.id == entry.id && !it.has_gaps);
            let marked = found.map(|it| RestoreEntry {
                has_gaps: true,
                ..it.clone()
            });
            let mut changes = Vec::from_iter(marked.map(|it| Change::put(name, &it)));
            for span in spans
                .iter()
                .filter(|it| self.first_gap(state, it.partition).is_none())
            {
                let partition = PartitionEntry {
                    first_gap: Some(span.start),
                    ..PartitionEntry::default()
                };
                changes.push(Change::put(&self.partition_key(span.partition), &partition));
            }
            Ok(changes)
        };
        self.restore.store.update(&remember).await?;
        self.note_gaps(spans);
        self.restore.backup.say(Level::Warning.of(damage).and(
            " ",
            "They are skipped, and transactions that were open there are aborted.",
        ));
        self.fillers(spans, &self.logs(here).await?)
    }

    /// The marker of an open transaction may have been in a gap. The producer's next commit would then show
    /// it.
    fn fillers(&self, gaps: &[Span], logs: &[CopyAnswer]) -> CopyResult<Vec<Copies>> {
        let fillers = gaps.iter().map(|gap| {
            let open = &logs[gap.partition].open_transactions;
            match Copies::of_gap(gap.start..gap.end, -1, open, self.restore.backup.clock.now_ms()) {
                Ok(copies) if copies.offsets.end == gap.end => Ok(copies),
                _ => refuse!(Outcome::TooFewToAbort {
                    name: self.target.partition(gap.partition)
                }),
            }
        });
        fillers.collect()
    }

    async fn append(&self, here: &Metadata, spans: &[Span], copies: Vec<Copies>) -> CopyResult {
        let names = Vec::from_iter(spans.iter().map(|it| self.target.partition(it.partition)));
        let loads = BTreeMap::from_iter(
            spans
                .iter()
                .zip(copies)
                .map(|(span, it)| (span.partition, (span.start, it.bytes.freeze()))),
        );
        let append = |place: &Place| {
            let index = place.name.partition as usize;
            let (expected_end, batches) = loads[&index].clone();
            CopyAppend {
                topic_id: place.topic_id,
                expected_end,
                log_start: self.target.manifest.partitions[index].start,
                batches,
                ..CopyAppend::default()
            }
        };
        let answers = self
            .restore
            .destination
            .append_to_each(here, &names, &append)
            .await?;
        for (name, span) in names.iter().zip(spans) {
            answer_for(&answers, name).at_destination()?;
            self.ends[span.partition].set(span.end);
            self.bytes
                .set(self.bytes.get() + loads[&span.partition].1.len() as u64);
            self.failing_since.set(None);
        }
        Ok(())
    }
}
