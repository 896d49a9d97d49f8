//! Adds records and slices of snapshots to the leader's answers, and never serves what is damaged.
//!
//! Where it can, the leader serves a snapshot in place of damaged records, and the log in place of a damaged
//! snapshot. Otherwise it ends, so that another voter leads. A sole voter leads on, because it has the last
//! sound copy in its memory, and its next snapshot takes the place of the damage.

use super::RaftDriver;
use crate::files::metadata_log::response_limit;
use crate::machine::node::{LogView, ResponseToken};
use crate::machine::rpc::{FetchContent, RaftRequest, RaftResponse, SnapshotFetch, SnapshotSlice};
use crate::{OffsetAndEpoch, RaftError};
use kavka_protocol::ErrorCode;
use kavka_telemetry::{error, warn};

/// Many brokers may ask for a large snapshot at once. One that gets damage in this time asks again.
const SNAPSHOT_TRUST_MS: i64 = 2000;

impl RaftDriver {
    /// Sends a response. The state machine reads no files, so the records or the snapshot's bytes are added
    /// here. That must happen in the step in which it has checked the fetch. After a truncation in between,
    /// the follower would get a tail that does not continue its log, and no later check would notice.
    pub(super) fn answer(
        &mut self,
        token: ResponseToken,
        mut response: RaftResponse,
    ) -> Result<(), RaftError> {
        let Some((request, sender)) = self.unanswered.remove(&token) else {
            return Ok(());
        };
        match (&request, &mut response) {
            (RaftRequest::Fetch(fetch), RaftResponse::Fetch(answer)) => {
                if let FetchContent::RecordsFrom(offset) = answer.content {
                    answer.content = self.read_records(offset, fetch.max_bytes)?;
                    if answer.content == FetchContent::Nothing {
                        (answer.error, answer.high_watermark) = (ErrorCode::UnknownServerError, -1);
                    }
                }
            }
            (RaftRequest::FetchSnapshot(fetch), RaftResponse::FetchSnapshot { error, slice, .. })
                if !error.is_error() =>
            {
                match self.read_slice(fetch)? {
                    Ok(read) => *slice = Some(read),
                    Err(code) => *error = code,
                }
            }
            _ => {}
        }
        // The other node may have closed its connection meanwhile.
        let _ = sender.send(response);
        Ok(())
    }

    fn read_records(&self, offset: i64, max_bytes: i32) -> Result<FetchContent, RaftError> {
        let log = &self.shared.log;
        let covers = |id: &OffsetAndEpoch| id.offset > offset;
        match log.read(offset, response_limit(max_bytes)) {
            Ok(batches) => Ok(FetchContent::Records(batches)),
            Err(error) => match log.latest_snapshot_id().filter(covers) {
                Some(id) => {
                    warn!(%error, "a snapshot is served in place of damaged records");
                    Ok(FetchContent::Snapshot(id))
                }
                None => self.end_unless_alone(error).map(|()| FetchContent::Nothing),
            },
        }
    }

    fn read_slice(&mut self, fetch: &SnapshotFetch) -> Result<Result<SnapshotSlice, ErrorCode>, RaftError> {
        let (log, now_ms) = (&self.shared.log, self.node.now.monotonic_ms);
        let slice = log.read_snapshot(fetch);
        let is_due = match &slice {
            Ok(slice) => {
                slice.bytes.is_empty() || (slice.position == 0 && now_ms >= self.snapshot_trusted_until_ms)
            }
            Err(code) => *code == ErrorCode::UnknownServerError,
        };
        if !is_due {
            return Ok(slice);
        }
        match log.check_snapshot(fetch.snapshot_id) {
            Ok(true) => {
                self.snapshot_trusted_until_ms = self.shared.clock.monotonic_ms() + SNAPSHOT_TRUST_MS;
                Ok(slice)
            }
            Ok(false) => Ok(Err(ErrorCode::SnapshotNotFound)),
            Err(error) => self
                .end_unless_alone(error)
                .map(|()| Err(ErrorCode::UnknownServerError)),
        }
    }

    fn end_unless_alone(&self, error: RaftError) -> Result<(), RaftError> {
        match error {
            error if !self.node.is_only_voter() => return Err(error),
            RaftError::Damaged { finding, .. } => error!(
                "{finding}. Keep this controller running: other nodes can fetch again after its next snapshot"
            ),
            error => error!(%error, "the metadata cannot be read for a fetch"),
        }
        Ok(())
    }
}
