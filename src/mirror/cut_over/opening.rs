//! The last step of a promotion: it removes the mark, and aborts the copied transactions that are open.

use super::promotion::takes_no_copies;
use crate::configs::set_limit;
use crate::destination::Destination;
use crate::error::At;
use crate::positions::TopicIds;
use crate::reading::{Offsets, about, answer_for, offsets};
use crate::{Mirror, MirrorResult};
use kavka_cluster_client::Metadata;
use kavka_cluster_client::admin::offsets::IsolationLevel;
use kavka_cluster_client::admin::transactions::AbortMarker;
use kavka_cluster_client::mirror_state::{Change, Phase, State, TopicEntry};
use kavka_concepts::TopicPartition;
use kavka_concepts::copy_append::PRODUCER_ID_SHIFT;
use kavka_protocol::ErrorCode;
use kavka_protocol::special_timestamps::LATEST;

impl Mirror {
    pub(super) async fn open(&self, topics: &TopicIds) -> MirrorResult {
        let (copy, names) = self.copies_of(topics).await?;
        let limits = topics
            .keys()
            .filter_map(|name| Some(set_limit(name, &self.state().topics.get(name)?.max_message_bytes)));
        self.destination.alter_topics(limits.collect()).await?;
        let ends = Offsets::from_iter(names.into_iter().map(|name| {
            let end = self.state().copy_end(&name);
            (name, end)
        }));
        self.destination.await_open(&copy, &ends, &self.print).await?;
        Box::pin(self.release_schemas(topics)).await?;
        let finish = |state: &State| {
            let changes = topics.keys().filter_map(|name| match state.topics.get(name)? {
                entry @ TopicEntry {
                    phase: Phase::Opening { at_ms },
                    ..
                } => Some(Change::put(
                    name,
                    &TopicEntry {
                        phase: Phase::Promoted { at_ms: *at_ms },
                        ..entry.clone()
                    },
                )),
                _ => None,
            });
            Ok(changes.collect())
        };
        self.store.update(&finish).await
    }
}

impl Destination {
    /// Fails until each leader has seen that the mark is gone, and no copied transaction is open.
    pub async fn await_open(&self, copy: &Metadata, copy_ends: &Offsets, say: &dyn Fn(&str)) -> MirrorResult {
        let names = Vec::from_iter(copy_ends.keys().cloned());
        self.cluster.settle().await;
        for (name, answer) in self.take_tickets(copy, &names).await? {
            match answer {
                Err(error) if takes_no_copies(error.code()) => {}
                Err(error) => return Err(about(name, &error)).at_destination(),
                Ok(_) => {
                    return Err(about(
                        format_args!("The leader of {name} still has the mark"),
                        &ErrorCode::RequestTimedOut.into(),
                    ))
                    .at_destination();
                }
            }
        }
        self.abort_copied_transactions(&names, copy_ends, say).await
    }

    /// No coordinator here knows of them, so they would hold up `read_committed` for ever.
    async fn abort_copied_transactions(
        &self,
        names: &[TopicPartition],
        copy_ends: &Offsets,
        say: &dyn Fn(&str),
    ) -> MirrorResult {
        let producers = self
            .cluster
            .describe_producers(names, None)
            .await
            .at_destination()?;
        for name in names {
            for producer in answer_for(&producers, name).at_destination()? {
                if producer.producer_id.0 >= PRODUCER_ID_SHIFT && producer.current_txn_start_offset >= 0 {
                    let marker = AbortMarker {
                        producer_id: producer.producer_id.0,
                        producer_epoch: producer.producer_epoch as i16,
                        coordinator_epoch: producer.coordinator_epoch.max(0),
                    };
                    self.cluster
                        .write_abort_marker(name, marker)
                        .await
                        .at_destination()?;
                    say(&format!(
                        "Aborted the transaction that was open in {name} since offset {}.",
                        producer.current_txn_start_offset
                    ));
                }
            }
        }
        // The marker of an earlier attempt may be in the leader's log alone, and go with it.
        let level = IsolationLevel::ReadCommitted;
        let stable = self
            .cluster
            .list_offsets(names.to_vec(), LATEST, level)
            .await
            .at_destination()?;
        let ends = offsets(&self.cluster, names, LATEST).await.at_destination()?;
        for name in names {
            if answer_for(&stable, name).at_destination()? < copy_ends[name].min(ends[name]) {
                return Err(about(
                    format_args!("A transaction is still open in {name}"),
                    &ErrorCode::RequestTimedOut.into(),
                ))
                .at_destination();
            }
        }
        Ok(())
    }
}
