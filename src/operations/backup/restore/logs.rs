//! Compares both ends of the restored logs with the backup's.
//!
//! The state says only that a topic was whole once. An unclean election or DeleteRecords may have taken
//! records from it since, also while this run was busy with other topics.

use std::ops::Range;

use super::{Restore, Target};
use kavka_cluster_client::{ByPartition, ClusterResult};
use kavka_concepts::TopicPartition;
use kavka_copying::completeness::{Kind, OnLoss, Part};
use kavka_copying::destination::Failures;
use kavka_copying::outcomes::Outcome;
use kavka_copying::reading::{about, some_offsets, spans};
use kavka_copying::{At, CopyError, CopyResult};
use kavka_protocol::special_timestamps::EARLIEST;

/// A target with the offsets that each of its logs has.
type Logs<'t> = (&'t Target, Vec<Range<i64>>);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Moment {
    BeforeOpening,
    AfterOpening,
}

/// The topics with an error that may pass.
pub(super) fn outages_in<T>(answers: &ByPartition<T>) -> Failures {
    let failures = answers.iter().filter_map(|(name, answer)| {
        let error = answer.as_ref().err().filter(|it| it.code().is_retriable())?;
        Some((name.topic.to_string(), CopyError::Destination(about(name, error))))
    });
    failures.collect()
}

impl Restore<'_> {
    /// Sets aside each topic that has lost records, unless the user accepts that.
    pub(super) async fn compare_logs(&self, targets: &[Target], moment: Moment) -> CopyResult {
        let read = async || self.read_logs(targets).await;
        let (found, failures) = Box::pin(self.destination.persist_by_topic(read)).await?;
        for (target, logs) in found {
            let is_marked = target.is_copying() && moment == Moment::BeforeOpening;
            for (index, (log, wanted)) in logs.iter().zip(&target.manifest.partitions).enumerate() {
                let deleted = wanted.start..log.start.min(wanted.end);
                if is_marked {
                    if log.end < wanted.end {
                        let text = format!(
                            "{} has lost its end, which the next run fills again.",
                            target.partition(index)
                        );
                        self.note_shortfall(target, std::iter::once((index, log.end)));
                        self.set_aside(&target.name, CopyError::Refused(text.into()))?;
                    }
                    self.note_loss(target, index, deleted);
                    continue;
                }
                self.note_loss(target, index, log.end.max(wanted.start)..wanted.end);
                if !deleted.is_empty() {
                    let text = format!(
                        "The cluster has deleted records of {} since its restore. A restore with --rename brings them back.",
                        target.name
                    );
                    self.judgement
                        .borrow_mut()
                        .add(Kind::DeletedAtSource, Part::Records, text);
                }
            }
        }
        self.set_unproven_aside(targets, failures);
        Ok(())
    }

    /// Returns the log starts, and the topics that still lack a leader after the time of a fail-over.
    pub(super) async fn await_leaders(
        &self,
        names: &[TopicPartition],
    ) -> CopyResult<(ByPartition<i64>, Failures)> {
        if names.is_empty() {
            return Ok(Default::default());
        }
        let read = async || {
            let starts = some_offsets(&self.destination, names, EARLIEST)
                .await
                .at_destination()?;
            let failures = outages_in(&starts);
            Ok((starts, failures))
        };
        Box::pin(self.destination.persist_by_topic(read)).await
    }

    async fn read_logs<'t>(&self, targets: &'t [Target]) -> CopyResult<(Vec<Logs<'t>>, Failures)> {
        let names = Vec::from_iter(targets.iter().flat_map(|it| it.partitions()));
        let spans = spans(&self.destination, &names).await.at_destination()?;
        let (mut found, mut failures) = (Vec::new(), Failures::new());
        for target in targets {
            let logs = target.partitions().map(|name| spans[&name].clone());
            match logs.collect::<ClusterResult<Vec<_>>>() {
                Ok(logs) => found.push((target, logs)),
                Err(error) => drop(failures.insert(target.name.clone(), CopyError::Destination(error))),
            }
        }
        Ok((found, failures))
    }

    fn note_loss(&self, target: &Target, index: usize, offsets: Range<i64>) {
        if offsets.is_empty() {
            return;
        }
        let text = Outcome::RestoredOffsetsLost {
            name: target.partition(index),
            first: offsets.start,
            last: offsets.end - 1,
        };
        self.judgement
            .borrow_mut()
            .add(Kind::Missing, Part::Records, text);
        self.note_shortfall(target, std::iter::once((index, offsets.start)));
        if self.settings.on_loss == OnLoss::Fail {
            self.unfinished.borrow_mut().insert(target.name.clone());
        }
    }
}
