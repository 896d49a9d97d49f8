//! Tracks the requests that a replica has in flight, their timeouts, and the pauses between retries. Pure.
//!
//! The outbox is cleared at every change of role or epoch. An answer is therefore always handled in the role
//! and epoch in which its request was sent; late and repeated answers find no entry and are dropped.
//!
//! Requests are not queued. The replica calls `begin_round`, and then `try_send` for every request that it
//! wants to send. `next_deadline_ms` says when a request times out or a held-back one may go.

use std::collections::BTreeMap;

use kavka_io::clock::MonotonicMs;

use super::rpc::RequestId;
use crate::RaftEndpoint;

/// Why a request is sent. For each purpose, at most one request to an endpoint is in flight.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum RequestPurpose {
    /// Fetch or FetchSnapshot to the leader.
    Replicate,
    /// A Fetch that is only sent because its answer names the leader.
    FindLeader,
    Vote {
        voter_id: i32,
    },
    /// A pre-vote that is only sent so that its receiver learns the epoch.
    AnnounceEpoch,
    BeginEpoch,
    EndEpoch {
        voter_id: i32,
    },
    /// A follower asks the leader to add, remove or update the follower's entry in the voter set.
    ChangeOwnVoter,
    /// The leader asks a future voter for its range of kraft.version.
    CheckNewVoter,
}

/// A purpose and a receiver. Each lane has its own request in flight, and its own pause.
pub(crate) type Lane = (RequestPurpose, RaftEndpoint);

/// The pause between retries grows to this multiple of `controller.quorum.retry.backoff.ms`.
const BACKOFF_FACTOR_MAX: i64 = 10;
/// The multiple rises by one after each run of this many retries.
const RETRIES_PER_BACKOFF_STEP: i64 = 10;

#[derive(Debug, Default)]
struct LaneState {
    in_flight: Option<RequestId>,
    /// When the request in flight times out, or else when the pause ends.
    busy_until_ms: MonotonicMs,
    /// How often the lane has backed off. A success does not reset this: only `clear` and `forget` do.
    retries: i64,
}

#[derive(Debug, Default)]
pub(crate) struct Outbox {
    lanes: BTreeMap<Lane, LaneState>,
    next_id: u64,
    /// The earliest time at which a request that this round has held back may be sent.
    wake_ms: Option<MonotonicMs>,
}

impl Outbox {
    pub fn clear(&mut self) {
        self.lanes.clear();
        self.wake_ms = None;
    }

    /// Ends the pauses of this purpose, and drops its requests in flight, so that new ones may go at once.
    pub fn forget(&mut self, purpose: RequestPurpose) {
        self.lanes.retain(|(lane_purpose, _), _| *lane_purpose != purpose);
    }

    /// Forgets the wake-up time of the last round, because the new round notes its own.
    pub fn begin_round(&mut self) {
        self.wake_ms = None;
    }

    /// Asks for another round at `time_ms` at the latest.
    pub fn wake_at(&mut self, time_ms: MonotonicMs) {
        self.wake_ms = Some(self.wake_ms.unwrap_or(MonotonicMs::MAX).min(time_ms));
    }

    /// Sends nothing itself. If the lane is free, it notes a request as in flight and returns its id.
    /// Otherwise it notes when to try again.
    pub fn try_send(&mut self, lane: &Lane, now_ms: MonotonicMs, timeout_ms: i64) -> Option<RequestId> {
        let state = self.lanes.entry(lane.clone()).or_default();
        if state.in_flight.is_some() || state.busy_until_ms > now_ms {
            let busy_until_ms = state.busy_until_ms;
            self.wake_at(busy_until_ms);
            return None;
        }
        self.next_id += 1;
        state.in_flight = Some(RequestId(self.next_id));
        state.busy_until_ms = now_ms + timeout_ms.max(1);
        state.in_flight
    }

    /// Frees the lane of a request. Returns `None` if the request is no longer in flight.
    pub fn complete(&mut self, id: RequestId) -> Option<Lane> {
        let (lane, state) = self
            .lanes
            .iter_mut()
            .find(|(_, state)| state.in_flight == Some(id))?;
        state.in_flight = None;
        state.busy_until_ms = MonotonicMs::START;
        Some(lane.clone())
    }

    pub fn pause_until(&mut self, lane: &Lane, time_ms: MonotonicMs) {
        self.lanes.entry(lane.clone()).or_default().busy_until_ms = time_ms;
    }

    pub fn back_off(&mut self, lane: &Lane, now_ms: MonotonicMs, retry_backoff_ms: i64) {
        let state = self.lanes.entry(lane.clone()).or_default();
        state.retries += 1;
        let factor = (1 + state.retries / RETRIES_PER_BACKOFF_STEP).min(BACKOFF_FACTOR_MAX);
        state.busy_until_ms = now_ms + retry_backoff_ms.max(1) * factor;
    }

    pub fn timed_out(&self, now_ms: MonotonicMs) -> Vec<RequestId> {
        let due = self.lanes.values().filter(|state| state.busy_until_ms <= now_ms);
        due.filter_map(|state| state.in_flight).collect()
    }

    pub fn next_deadline_ms(&self) -> MonotonicMs {
        let in_flight = self.lanes.values().filter(|state| state.in_flight.is_some());
        in_flight
            .map(|state| state.busy_until_ms)
            .chain(self.wake_ms)
            .min()
            .unwrap_or(MonotonicMs::MAX)
    }
}
