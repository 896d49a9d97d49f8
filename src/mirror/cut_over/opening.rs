//! The last step of a promotion: it removes the mark, and aborts the copied transactions that are open.

use super::promotion::takes_no_copies;
use crate::configs::set_limit;
use crate::error::At;
use crate::positions::TopicIds;
use crate::reading::{about, answer_for, offsets};
use crate::{Mirror, MirrorResult};
use kavka_cluster_client::admin::offsets::IsolationLevel;
use kavka_cluster_client::admin::transactions::AbortMarker;
use kavka_concepts::TopicPartition;
use kavka_concepts::copy_append::PRODUCER_ID_SHIFT;
use kavka_protocol::ErrorCode;
use kavka_protocol::special_timestamps::LATEST;
use kavka_tools::mirror_state::{Change, Phase, State, TopicEntry};

impl Mirror {
    pub(super) async fn open(&self, topics: &TopicIds) -> MirrorResult {
        let (copy, names) = self.copies_of(topics).await?;
        let limits = topics
            .keys()
            .filter_map(|name| Some(set_limit(name, &self.state().topics.get(name)?.max_message_bytes)));
        self.alter_topics(limits.collect()).await?;
        self.destination.settle().await;
        for (name, answer) in self.take_tickets(&copy, &names).await? {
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
        self.abort_copied_transactions(&names).await?;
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

    /// No coordinator here knows of them, so they would hold up `read_committed` for ever.
    async fn abort_copied_transactions(&self, names: &[TopicPartition]) -> MirrorResult {
        let producers = self
            .destination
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
                    self.destination
                        .write_abort_marker(name, marker)
                        .await
                        .at_destination()?;
                    self.say(format!(
                        "Aborted the transaction that was open in {name} since offset {}.",
                        producer.current_txn_start_offset
                    ));
                }
            }
        }
        // The marker of an earlier attempt may be in the leader's log alone, and go with it.
        let level = IsolationLevel::ReadCommitted;
        let stable = self
            .destination
            .list_offsets(names.to_vec(), LATEST, level)
            .await
            .at_destination()?;
        let ends = offsets(&self.destination, names, LATEST).await.at_destination()?;
        for name in names {
            let copy_end = self
                .state()
                .partition(name)
                .and_then(|it| it.copy_end)
                .map_or(0, |it| it.offset);
            if answer_for(&stable, name).at_destination()? < copy_end.min(ends[name]) {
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
