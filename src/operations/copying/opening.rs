//! Makes a finished copy writable: it removes the mark, and aborts the copied transactions that are open.

use std::collections::BTreeMap;

use futures_util::{StreamExt, stream};

use crate::configs::{Values, about_refusal};
use crate::destination::{Destination, Failures};
use crate::outcomes::{Level, Message, Outcome};
use crate::reading::{Offsets, about, answer_for, some_offsets};
use crate::{At, CopyError, CopyResult, SIDE_BY_SIDE};
use kavka_cluster_client::admin::offsets::IsolationLevel;
use kavka_cluster_client::admin::transactions::AbortMarker;
use kavka_cluster_client::{ClusterError, ClusterResult, Metadata};
use kavka_concepts::TopicPartition;
use kavka_concepts::copy_append::{MARK_KEY, PRODUCER_ID_SHIFT};
use kavka_protocol::ErrorCode;
use kavka_protocol::special_timestamps::LATEST;

pub fn takes_no_copies(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::InvalidTopicException | ErrorCode::UnsupportedVersion
    )
}

/// Notes the error of a partition as the failure of its topic.
pub fn or_note<T>(result: ClusterResult<T>, name: &TopicPartition, failures: &mut Failures) -> Option<T> {
    let note = |error| failures.insert(name.topic.to_string(), CopyError::Destination(error));
    result.map_err(note).ok()
}

/// A log that does not tell its last stable offset may have a copied transaction open too.
fn may_hang(stable_offset: ClusterResult<i64>, copy_end: i64) -> bool {
    stable_offset.unwrap_or(0) < copy_end
}

impl Destination {
    /// Sets the `wanted` configs. Where they have no valid value to replace the mark, it is deleted.
    pub async fn unmark(
        &self,
        wanted: &BTreeMap<String, Values>,
        remark: &dyn Fn(&Message),
    ) -> CopyResult<Failures> {
        let mut unset = self.set_configs(wanted).await?;
        let mut marked = Vec::from_iter(
            wanted
                .keys()
                .filter(|it| !wanted[*it].contains_key(MARK_KEY))
                .cloned(),
        );
        for (name, key, error) in unset.refused {
            remark(&Level::Warning.of(about_refusal(&name, &key, &error)));
            marked.extend((key == MARK_KEY).then_some(name));
        }
        marked.retain(|name| !unset.failures.contains_key(name));
        unset.failures.extend(self.delete_marks(&marked).await?);
        Ok(unset.failures)
    }

    /// A topic fails until each leader has seen that the mark is gone, and no copied transaction is open.
    pub async fn unopened(
        &self,
        copy: &Metadata,
        copy_ends: &Offsets,
        say: &dyn Fn(&Message),
    ) -> CopyResult<Failures> {
        let (mut names, mut failures) = (Vec::from_iter(copy_ends.keys().cloned()), Failures::new());
        self.cluster.settle().await;
        for (name, answer) in self.take_tickets(copy, &names).await? {
            let unmarked = match answer {
                Err(error) if takes_no_copies(error.code()) => Ok(()),
                Err(error) => Err(about(&name, &error)),
                Ok(_) => Err(about(
                    format_args!("The leader of {name} still has the mark"),
                    &ErrorCode::RequestTimedOut.into(),
                )),
            };
            or_note(unmarked, &name, &mut failures);
        }
        names.retain(|name| !failures.contains_key(&*name.topic));
        failures.extend(self.abort_copied_transactions(&names, copy_ends, say).await?);
        Ok(failures)
    }

    /// For logs that an earlier run has opened. A power loss may have taken its abort markers since.
    pub async fn abort_again(&self, copy_ends: &Offsets, say: &dyn Fn(&Message)) -> CopyResult<Failures> {
        let attempt = async || {
            let mut names = Vec::from_iter(copy_ends.keys().cloned());
            let stable = self
                .cluster
                .list_offsets(names.clone(), LATEST, IsolationLevel::ReadCommitted)
                .await
                .at_destination()?;
            names.retain(|name| may_hang(answer_for(&stable, name), copy_ends[name]));
            Ok(((), self.abort_copied_transactions(&names, copy_ends, say).await?))
        };
        Ok(Box::pin(self.persist_by_topic(attempt)).await?.1)
    }

    /// No coordinator here knows of them, so they would hold up `read_committed` for ever.
    async fn abort_copied_transactions(
        &self,
        names: &[TopicPartition],
        copy_ends: &Offsets,
        say: &dyn Fn(&Message),
    ) -> CopyResult<Failures> {
        let mut failures = Failures::new();
        let producers = self
            .cluster
            .describe_producers(names, None)
            .await
            .at_destination()?;
        let abort = async |name: &TopicPartition| {
            for producer in answer_for(&producers, name)? {
                if producer.producer_id.0 >= PRODUCER_ID_SHIFT && producer.current_txn_start_offset >= 0 {
                    let marker = AbortMarker {
                        producer_id: producer.producer_id.0,
                        producer_epoch: producer.producer_epoch as i16,
                        coordinator_epoch: producer.coordinator_epoch.max(0),
                    };
                    self.cluster.write_abort_marker(name, marker).await?;
                    say(&format!(
                        "Aborted the transaction that was open in {name} since offset {}.",
                        producer.current_txn_start_offset
                    )
                    .into());
                }
            }
            ClusterResult::Ok(())
        };
        let aborts = stream::iter(names).map(async |name| (name, abort(name).await));
        for (name, aborted) in aborts.buffer_unordered(SIDE_BY_SIDE).collect::<Vec<_>>().await {
            or_note(aborted, name, &mut failures);
        }
        // The marker of an earlier attempt may be in the leader's log alone, and go with it.
        let level = IsolationLevel::ReadCommitted;
        let stable = self
            .cluster
            .list_offsets(names.to_vec(), LATEST, level)
            .await
            .at_destination()?;
        let ends = some_offsets(&self.cluster, names, LATEST)
            .await
            .at_destination()?;
        let check_decided = |name: &TopicPartition| {
            if answer_for(&stable, name)? < copy_ends[name].min(answer_for(&ends, name)?) {
                // It may be one of this cluster's own, from before a reversal, and those are not aborted on a
                // guess.
                let text = Outcome::StillOpen { name: name.clone() }.to_string();
                return Err(ClusterError::api(ErrorCode::RequestTimedOut, text));
            }
            Ok(())
        };
        for name in names {
            or_note(check_decided(name), name, &mut failures);
        }
        Ok(failures)
    }
}

#[cfg(test)]
mod opening_test {
    use super::*;

    #[test]
    fn log_that_does_not_answer_may_hang_unless_nothing_was_copied() {
        let silent = || Err(ErrorCode::LeaderNotAvailable.into());
        assert!(may_hang(Ok(9), 10) && may_hang(silent(), 10));
        assert!(!may_hang(Ok(10), 10) && !may_hang(silent(), 0));
    }
}
