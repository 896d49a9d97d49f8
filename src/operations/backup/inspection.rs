//! `kavka backup list`, which needs no cluster.

use futures_util::future::LocalBoxFuture;
use futures_util::{StreamExt, TryStreamExt, stream};

use super::Backup;
use super::budgets::REQUESTS_AT_ONCE;
use super::findings::{Wanted, judge_checkpoint};
use super::format::{Catalog, Checkpoint, Ending};
use kavka_copying::CopyResult;
use kavka_copying::completeness::OnLoss;
use kavka_copying::sentences::some_of;
use kavka_shell::table::aligned;
use kavka_shell::time::iso;
use kavka_shell::units::counted;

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
    pub fn list(&self, at_ms: Option<i64>, count: usize) -> LocalBoxFuture<'_, CopyResult<Vec<Checkpoint>>> {
        Box::pin(async move {
            let timeline = self.timeline().await?;
            let last = self.checkpoint_at(&timeline, at_ms).await?;
            let mut numbers = &timeline.numbers[..timeline.numbers.partition_point(|it| *it < last.number)];
            let mut shown = vec![last.clone()];
            while shown.len() < count && !numbers.is_empty() {
                let later;
                (numbers, later) = numbers.split_at(numbers.len().saturating_sub(count - shown.len()));
                let reads =
                    stream::iter(later.rchunks(1)).map(async |mut one| self.last_readable(&mut one).await);
                let read: Vec<_> = reads.buffered(REQUESTS_AT_ONCE).try_collect().await?;
                shown.extend(read.into_iter().flatten());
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
                    counted(numbers.len(), "earlier checkpoint"),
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
            let judgement = judge_checkpoint(&last, &catalog, &Wanted::ALL);
            judgement.conclude(OnLoss::Accept, &self.print_remark)?;
            if let Some(warning) = timeline.newest.last_copy_warning() {
                self.remark(format!("Warning: {warning}"));
            }
            Ok(shown)
        })
    }
}
