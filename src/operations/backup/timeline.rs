//! Finds the checkpoints that count, and the one for a time.
//!
//! A process that was paused can create a checkpoint whose number has long expired. That is never the highest
//! number, so the newest checkpoint is genuine, and it says where the others begin.

use super::Backup;
use super::format::{CHECKPOINTS, Checkpoint, LABEL_KEY, Label, checkpoint_key, checkpoint_number, damaged};
use kavka_buckets::StoreError;
use kavka_copying::{CopyError, CopyResult, refuse};
use kavka_shell::time::iso;

pub(crate) struct Timeline {
    pub newest: Checkpoint,
    /// Those that count and exist, in rising order.
    pub numbers: Vec<u64>,
    /// It is unknown if the label is lost.
    pub cluster_id: Option<String>,
}

impl Backup {
    /// The numbers of all checkpoints that exist, in rising order.
    pub(super) async fn checkpoint_numbers(&self) -> CopyResult<Vec<u64>> {
        let mut numbers = std::collections::BTreeSet::new();
        self.visit_keys(CHECKPOINTS, async |key| {
            numbers.extend(checkpoint_number(key));
            Ok(())
        })
        .await?;
        Ok(Vec::from_iter(numbers))
    }

    pub(super) async fn read_checkpoint(&self, number: u64) -> CopyResult<Checkpoint> {
        let key = checkpoint_key(number);
        match self.read_wrapped::<Checkpoint>(&key).await? {
            it if it.number == number && it.oldest <= number => Ok(it),
            _ => Err(damaged(&key, "it has a wrong number")),
        }
    }

    /// Passes over damaged checkpoints with a warning, and takes those and the result off the end of
    /// `numbers`.
    pub(crate) async fn last_readable(&self, numbers: &mut &[u64]) -> CopyResult<Option<Checkpoint>> {
        while let Some(number) = numbers.split_off_last() {
            match Box::pin(self.read_checkpoint(*number)).await {
                Err(error) if error.is_loss() => {
                    self.say(format!("Warning: A checkpoint cannot be restored. {error}"))
                }
                read => return read.map(Some),
            }
        }
        Ok(None)
    }

    pub(crate) async fn timeline(&self) -> CopyResult<Timeline> {
        let label = match self.read_wrapped::<Label>(LABEL_KEY).await {
            Err(error) if !error.is_loss() => return Err(error),
            label => label,
        };
        let mut numbers = self.checkpoint_numbers().await?;
        let newest = match (self.last_readable(&mut &numbers[..]).await?, &label) {
            (Some(newest), _) => newest,
            (None, Err(CopyError::Store(StoreError::Missing(_)))) => {
                refuse!("There is no backup at {}.", self.url)
            }
            (None, _) => refuse!("The backup at {} has no checkpoint yet.", self.url),
        };
        numbers.retain(|number| *number >= newest.oldest);
        let cluster_id = label.ok().map(|it| it.cluster_id);
        Ok(Timeline {
            newest,
            numbers,
            cluster_id,
        })
    }

    /// The last checkpoint that is not after `at_ms`.
    pub(super) async fn search(&self, mut numbers: &[u64], at_ms: i64) -> CopyResult<Option<Checkpoint>> {
        let mut found = None;
        while !numbers.is_empty() {
            let (mut lower, upper) = numbers.split_at(numbers.len().div_ceil(2));
            match self.last_readable(&mut lower).await? {
                Some(checkpoint) if checkpoint.at_ms > at_ms => numbers = lower,
                checkpoint => (found, numbers) = (checkpoint.or(found), upper),
            }
        }
        Ok(found)
    }

    /// Without a time, it is the newest.
    pub(crate) async fn checkpoint_at(
        &self,
        timeline: &Timeline,
        at_ms: Option<i64>,
    ) -> CopyResult<Checkpoint> {
        let Some(at_ms) = at_ms.filter(|at_ms| *at_ms < timeline.newest.at_ms) else {
            return Ok(timeline.newest.clone());
        };
        let Some(found) = self.search(&timeline.numbers, at_ms).await? else {
            refuse!(
                "The backup has nothing as old as {}. `kavka backup list` shows its checkpoints.",
                iso(at_ms)
            );
        };
        if found.at_ms < at_ms {
            // Somebody who leaves out the milliseconds of a time gets the one before it.
            self.say(match self.read_checkpoint(found.number + 1).await {
                Ok(next) => format!(
                    "{} lies between the backup's checkpoints {} and {}, so the first is taken.",
                    iso(at_ms),
                    iso(found.at_ms),
                    iso(next.at_ms)
                ),
                Err(error) => format!("Warning: A later checkpoint may have been nearer. {error}"),
            });
        }
        Ok(found)
    }

    /// An object may be missing only because its time has just expired.
    pub(crate) async fn has_expired(&self, number: u64) -> CopyResult<bool> {
        Ok(number < Box::pin(self.timeline()).await?.newest.oldest)
    }
}
