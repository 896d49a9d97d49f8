//! Appends a batch to the topic, but only if kavka has appended none since the state that it rests on.
//!
//! All instances act as one idempotent producer. A writer knows the next sequence number only if it has read
//! the last batch. Say that A is paused with a batch for the number 7, and B takes over and writes 7. The
//! broker then drops A's batch, as a duplicate or as out of order.
//!
//! The broker's answer to a duplicate may look like a success, so a writer reads the topic to learn the
//! outcome. The marker of each batch has the batch's sequence number and a random nonce. Writer A finds B's
//! nonce in the marker for 7, and decides on its request again.
//!
//! A transactional id would fence A too. But its commit markers and aborted records would lie in the topic,
//! and the readers of other registries expect neither.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::timeout;

use super::Store;
use crate::error::{Code, RegistryError, RegistryResult};
use crate::records::{MARKER_KEY, Marker, StoreRecord};
use crate::state::State;
use kavka_cluster_client::ClusterError;
use kavka_io::switches::{Rule, is_off};
use kavka_protocol::ErrorCode;
use kavka_record::{BatchBuilder, BatchOptions};
use kavka_telemetry::error;

/// A cluster hands out producer ids from 0 upwards, and never comes near this one.
pub(super) const PRODUCER_ID: i64 = 1 << 62;
/// A batch that has not been read back after this time is sent again.
const READ_BACK_PATIENCE: Duration = Duration::from_secs(1);

pub(crate) enum Appended {
    Written,
    /// Another batch came first. This is the state after it.
    Overtaken(Arc<State>),
}

impl Store {
    /// The future may be dropped at any point. The batch may then still be appended, unless another comes
    /// first.
    pub(crate) async fn append(
        &self,
        state: &State,
        records: &[StoreRecord],
        now_ms: i64,
    ) -> RegistryResult<Appended> {
        // The marker is JSON, in which numbers below 2^53 are exact for any reader.
        let nonce = fastrand::u64(..1 << 53);
        let batch = batch_after(state, records, nonce, now_ms)?;
        let later = self.produce_and_read_back(state, &batch).await?;
        self.outcome_of_append(state, later, records, nonce)
    }

    /// Sends the batch until some batch with its sequence number has been read back, whether this one or a
    /// rival's. Returns the state after that.
    async fn produce_and_read_back(&self, state: &State, batch: &Bytes) -> RegistryResult<Arc<State>> {
        let is_overtaken = |code| {
            matches!(
                code,
                ErrorCode::OutOfOrderSequenceNumber | ErrorCode::DuplicateSequenceNumber
            )
        };
        loop {
            let result = self
                .cluster
                .produce_batch(
                    &self.partition,
                    state.topic_id,
                    batch.clone(),
                    ErrorCode::is_retriable,
                )
                .await;
            if let Err(error) = result
                && !is_overtaken(error.code())
            {
                return Err(self.refusal(&error));
            }
            // A batch has been read back once the next sequence number changes. A test may switch
            // `RefuseLateSchemas` off. Batches then have no sequence numbers, so any new record will do.
            let next = self.state_where(|later| match is_off(Rule::RefuseLateSchemas) {
                true => later.position > state.position,
                false => later.next_sequence != state.next_sequence,
            });
            // This wait has a limit, because a rival's batch never arrives if its broker fails before the
            // batch is committed.
            if let Ok(later) = timeout(READ_BACK_PATIENCE, next).await {
                return Ok(later);
            }
        }
    }

    /// Tells from the markers in the `later` state what has become of the batch with `nonce`. A batch without
    /// `records` has only its marker and changes nothing, so it may always be repeated.
    fn outcome_of_append(
        &self,
        state: &State,
        later: Arc<State>,
        records: &[StoreRecord],
        nonce: u64,
    ) -> RegistryResult<Appended> {
        let Some(own) = later.markers.iter().find(|marker| marker.nonce == nonce) else {
            let has_rival = later
                .markers
                .iter()
                .any(|marker| marker.sequence == state.next_sequence);
            if has_rival || records.is_empty() {
                return Ok(Appended::Overtaken(later));
            }
            // Only the newest markers are kept, and this instance is so late that the one for its number is
            // gone. The request is not decided again, because a deletion must not be made twice.
            return Err(Code::TimedOut.because("It is unknown whether the change has taken effect."));
        };
        // `changes` counts the records that have been applied. If that count has grown by more than
        // `records`, a program that uses no sequence numbers has written just before this batch.
        if records.is_empty() || own.changes == state.changes + records.len() as u64 {
            return Ok(Appended::Written);
        }
        let topic = &self.partition.topic;
        let reason = format!(
            "Another program has written to {topic} at the same time. Is a registry in another group?"
        );
        error!("{reason}");
        Err(Code::Store.because(reason))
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
    // A record that cannot be parsed again must not be written. Every instance would skip it, and so would
    // give its id to another schema.
    if after.skipped != state.skipped {
        return Err(Code::TooLarge.because("The metadata or the rules are nested too deeply."));
    }
    let marker = Marker {
        sequence: state.next_sequence,
        nonce,
        // The topic no longer shows the ids of schemas that are deleted for good, so the marker keeps them
        // from being given again.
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
