//! Appends a batch to the topic, but only if kavka has appended none since the state that it rests on.
//!
//! All instances act as one idempotent producer. A writer knows the next sequence number only if it has read
//! the last batch. Say that A is paused with a batch for the number 7, and B takes over and writes 7. The
//! broker then drops A's batch, as a duplicate or as out of order. Each batch ends with a marker. A finds
//! B's nonce in the one for 7, and decides again.
//!
//! A transactional id would fence A too. But its commit markers and aborted records would lie in the topic,
//! and the readers of other registries expect neither.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::timeout;

use super::Store;
use crate::cluster_client::ClusterError;
use crate::io::switches::{Rule, is_off};
use crate::protocol::ErrorCode;
use crate::record::{BatchBuilder, BatchOptions};
use crate::registry::error::{Code, RegistryError, RegistryResult};
use crate::registry::records::{MARKER_KEY, Marker, StoreRecord};
use crate::registry::state::State;

/// A cluster hands out producer ids from 0 upwards, and never comes near this one.
pub(super) const PRODUCER_ID: i64 = 1 << 62;
/// A batch that has not been read back after this time is sent again.
const READ_BACK_PATIENCE: Duration = Duration::from_secs(1);

pub(in crate::registry) enum Appended {
    Written,
    /// Another batch came first. This is the state after it.
    Overtaken(Arc<State>),
}

impl Store {
    /// It may be cancelled at any point. The batch may then still be appended, unless another comes first.
    pub(in crate::registry) async fn append(
        &self,
        state: &State,
        records: &[StoreRecord],
        now_ms: i64,
    ) -> RegistryResult<Appended> {
        let nonce = fastrand::u64(..1 << 53);
        let batch = batch_after(state, records, nonce, now_ms)?;
        let later = loop {
            let result = self
                .cluster
                .produce_batch(
                    &self.partition,
                    state.topic_id,
                    batch.clone(),
                    ErrorCode::is_retriable,
                )
                .await;
            let is_overtaken = |code| {
                matches!(
                    code,
                    ErrorCode::OutOfOrderSequenceNumber | ErrorCode::DuplicateSequenceNumber
                )
            };
            if let Err(error) = result
                && !is_overtaken(error.code())
            {
                return Err(self.refusal(&error));
            }
            // The batch that has overtaken ours may be lost again, if its broker fails before it is
            // committed.
            let next = self.state_where(|later| match is_off(Rule::RefuseLateSchemas) {
                true => later.position > state.position,
                false => later.next_sequence != state.next_sequence,
            });
            if let Ok(later) = timeout(READ_BACK_PATIENCE, next).await {
                break later;
            }
        };
        let own = later.markers.iter().find(|marker| marker.nonce == nonce);
        let has_rival = later
            .markers
            .iter()
            .any(|marker| marker.sequence == state.next_sequence);
        match own {
            None if has_rival || records.is_empty() => Ok(Appended::Overtaken(later)),
            // This instance was away for so long that the marker is gone. A deletion must not be made twice.
            None => Err(Code::TimedOut.because("It is unknown whether the change has taken effect.")),
            Some(own) if records.is_empty() || own.changes == state.changes + records.len() as u64 => {
                Ok(Appended::Written)
            }
            Some(_) => {
                let topic = &self.partition.topic;
                let reason = format!(
                    "Another program has written to {topic} at the same time. Is a registry in another group?"
                );
                tracing::error!("{reason}");
                Err(Code::Store.because(reason))
            }
        }
    }

    fn refusal(&self, error: &ClusterError) -> RegistryError {
        let code = match error.code() {
            ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge => Code::TooLarge,
            ErrorCode::RequestTimedOut => Code::TimedOut,
            _ => Code::Store,
        };
        code.because(format!(
            "The schema registry cannot write to the topic {}: {error}",
            self.partition.topic
        ))
    }
}

fn batch_after(state: &State, records: &[StoreRecord], nonce: u64, now_ms: i64) -> RegistryResult<Bytes> {
    let mut builder = BatchBuilder::new(match is_off(Rule::RefuseLateSchemas) {
        true => BatchOptions::default(),
        false => BatchOptions {
            producer_id: PRODUCER_ID,
            producer_epoch: 0,
            base_sequence: state.next_sequence,
            ..BatchOptions::default()
        },
    });
    let mut after = state.clone();
    for StoreRecord { key, value } in records {
        builder.append(now_ms, Some(key), value.as_deref(), &[]);
        after.apply(key, value.as_deref());
    }
    // Its id would be given again, since no instance would know of it.
    if after.skipped != state.skipped {
        return Err(Code::TooLarge.because("The metadata or the rules are nested too deeply."));
    }
    let marker = Marker {
        sequence: state.next_sequence,
        nonce,
        highest_ids: after.highest_lost_ids(),
    };
    builder.append(
        now_ms,
        Some(MARKER_KEY),
        Some(serde_json::json!(marker).to_string().as_bytes()),
        &[],
    );
    builder
        .build()
        .map_err(|error| Code::TooLarge.because(error.to_string()))
}
