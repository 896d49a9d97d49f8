//! Decides what a replica fetcher sends, and what the leader's responses mean for each log. Pure.
//!
//! The driver calls `next_action`, carries the action out, reports the result to an `on_` method, and
//! repeats. Partitions can be added and removed at any time. Each of them is in one of four phases:
//!
//! ```text
//! added --> Updating --the log's new position--> Fetching --records or a diverging epoch--> Updating
//!                                                Fetching --OFFSET_OUT_OF_RANGE--> OutOfRange
//!           OutOfRange --the leader's end and start, by ListOffsets--> Updating
//!           any phase --an error, or the throttle--> Paused --time passes--> Updating
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::ops::RangeInclusive;

use bytes::Bytes;
use kavka_io::backoff::Backoff;
use kavka_io::clock::MonotonicMs;

use super::response::{LeaderAnswer, LeaderResponse};
use super::session::ClientSession;
use crate::sessions::fetch_session::{INITIAL_EPOCH, INVALID_SESSION_ID};
use crate::{DivergingEpoch, FetchPartition, PartitionKey, TopicIdPartition};
use kavka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kavka_protocol::messages::{BrokerId, FetchRequest, ListOffsetsRequest, ListOffsetsResponse, TopicName};
use kavka_protocol::special_timestamps::{EARLIEST, LATEST};
use kavka_protocol::{ErrorCode, StrBytes};

/// The first pause after an error. It doubles up to `replica.fetch.backoff.ms`. It is short because the usual
/// cause is a leader that gets the same metadata a moment later than its follower.
const FIRST_BACKOFF_MS: i64 = 5;
/// A partition's error is worth a log line when it has occurred this often in a row.
const FAILURES_TO_REPORT: u32 = 10;
/// A leader counts as out of reach when an answer is this much overdue. A leader that has died is fenced
/// sooner, by default.
const UNANSWERED_MS_MAX: i64 = 10_000;
/// While the leader refuses every partition, the fetcher connects anew this often.
const RECONNECT_INTERVAL_MS: i64 = 5_000;
/// A fetch that waits on the leader is abandoned when a partition is added, so that the next one can
/// include it. But partitions tend to be added in bursts. So for `BURST_MS` after an addition, a fetch waits
/// only `SHORT_WAIT_MS` and is never abandoned.
const BURST_MS: i64 = 500;
const SHORT_WAIT_MS: i64 = 25;
/// A fetch waits only this long while an update is detached, because its partition will want to return.
const DETACHED_WAIT_MS: i64 = 5;
/// The longest pause for the throttle. It is short, because what was held back then passes at full speed and
/// makes producers wait. It grows with the partitions, since each pause costs some work for each of them.
const THROTTLE_PAUSE_MS: RangeInclusive<usize> = 40..=200;
/// For the same reason, throttled partitions get responses that are just large enough to reach the rate.
const THROTTLED_BYTES_MIN: i32 = 128 << 10;
/// A fetcher keeps room for at most this many answers and updates from one response to the next.
pub(super) const SPARE_PARTITIONS_MAX: usize = 64;

/// The `replica.fetch.*` settings.
#[derive(Debug, Clone, Copy)]
pub(crate) struct FetcherConfig {
    pub wait_max_ms: i32,
    pub min_bytes: i32,
    pub partition_max_bytes: i32,
    pub response_max_bytes: i32,
    pub backoff_ms: i64,
}

#[derive(Debug)]
pub(crate) enum FetcherAction {
    /// Apply each update to its partition and report it to `on_log_updated`.
    UpdateLogs(Vec<LogUpdate>),
    /// Send it and report to `on_fetch_response`, `on_request_failed` or `on_fetch_abandoned`.
    Fetch(Box<FetchRequest>),
    /// Send it and report to `on_list_offsets_response` or `on_request_failed`.
    ListOffsets(ListOffsetsRequest),
    /// Do nothing until this time, or until a partition is added.
    Wait { until_ms: Option<MonotonicMs> },
}

#[derive(Debug, Clone)]
pub(crate) struct LogUpdate {
    pub partition: TopicIdPartition,
    /// The epoch and the offset of the fetch that led to the change. `Start` has no offset.
    pub leader_epoch: i32,
    pub fetch_offset: Option<i64>,
    pub last_fetched_epoch: Option<i32>,
    pub change: LogChange,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum LogChange {
    /// The fetcher asks where to begin.
    Start,
    Append {
        records: Bytes,
        high_watermark: i64,
        log_start_offset: i64,
    },
    Diverged(DivergingEpoch),
    OutOfRange {
        leader_start: i64,
        leader_end: i64,
    },
}

/// Where a follower continues to fetch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FollowerPosition {
    pub fetch_offset: i64,
    pub last_fetched_epoch: Option<i32>,
    pub log_start_offset: i64,
    /// The follower throttle applies, unless the replica has reached the leader's high watermark.
    pub is_throttled: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum FetchPhase {
    Updating,
    Fetching,
    /// `leader_end` is `None` until the first of two ListOffsets requests is answered.
    OutOfRange {
        leader_end: Option<i64>,
    },
    Paused {
        until_ms: MonotonicMs,
    },
}

#[derive(Debug)]
struct FollowedPartition {
    id: TopicIdPartition,
    leader_epoch: i32,
    phase: FetchPhase,
    fetch_offset: i64,
    last_fetched_epoch: Option<i32>,
    leader_high_watermark: Option<i64>,
    /// The errors since the last successful append.
    failures: u32,
    /// The number of the last response that had records of the partition.
    last_served: u64,
}

#[derive(Debug)]
pub(crate) struct ReplicaFetcher {
    node_id: i32,
    config: FetcherConfig,
    partitions: BTreeMap<PartitionKey, FollowedPartition>,
    // These five index `partitions` by phase, so that no step has to visit all partitions. `session` holds
    // those that are fetching, and `throttled` those among them that the follower throttle applies to.
    updates: BTreeMap<PartitionKey, LogUpdate>,
    session: ClientSession,
    throttled: BTreeSet<PartitionKey>,
    out_of_range: BTreeSet<PartitionKey>,
    paused: BTreeSet<(MonotonicMs, PartitionKey)>,
    /// The partitions whose update is still being applied. A further update waits in `updates`.
    detached: BTreeSet<PartitionKey>,
    /// The size of a response if all partitions in the session are throttled.
    throttled_bytes: i32,
    has_new_partitions: bool,
    burst_until_ms: MonotonicMs,
    /// The last fetch may wait on the leader for longer than `SHORT_WAIT_MS`.
    is_long_fetch: bool,
    responses: u64,
    request_failures: u32,
    /// When the first request after the last response was sent.
    unanswered_since_ms: Option<MonotonicMs>,
    no_request_before_ms: MonotonicMs,
    /// The last response has refused a partition that keeps failing.
    was_refused_again: bool,
    no_reconnect_before_ms: MonotonicMs,
    /// The memory of earlier actions, which `reuse` has got back.
    spare_request: Option<Box<FetchRequest>>,
    spare_updates: Vec<LogUpdate>,
}

impl ReplicaFetcher {
    pub fn new(node_id: i32, config: FetcherConfig) -> Self {
        Self {
            node_id,
            config,
            partitions: BTreeMap::new(),
            updates: BTreeMap::new(),
            session: ClientSession::default(),
            throttled: BTreeSet::new(),
            out_of_range: BTreeSet::new(),
            paused: BTreeSet::new(),
            detached: BTreeSet::new(),
            throttled_bytes: THROTTLED_BYTES_MIN,
            has_new_partitions: false,
            burst_until_ms: MonotonicMs::START,
            is_long_fetch: false,
            responses: 0,
            request_failures: 0,
            unanswered_since_ms: None,
            no_request_before_ms: MonotonicMs::START,
            was_refused_again: false,
            no_reconnect_before_ms: MonotonicMs::START,
            spare_request: None,
            spare_updates: Vec::new(),
        }
    }

    /// A partition that is already here starts again from its log's position.
    pub fn add(&mut self, id: TopicIdPartition, leader_epoch: i32) {
        let key = id.key();
        self.remove(key);
        let phase = FetchPhase::Updating;
        let partition = FollowedPartition {
            id,
            leader_epoch,
            phase,
            fetch_offset: 0,
            last_fetched_epoch: None,
            leader_high_watermark: None,
            failures: 0,
            last_served: 0,
        };
        self.partitions.insert(key, partition);
        self.queue_update(key, LogChange::Start);
        self.has_new_partitions = true;
    }

    /// Returns the arguments with which the partition was added. The change of phase takes it out of all
    /// indexes.
    pub fn remove(&mut self, key: PartitionKey) -> Option<(TopicIdPartition, i32)> {
        self.set_phase(key, FetchPhase::Updating);
        self.partitions
            .remove(&key)
            .map(|partition| (partition.id, partition.leader_epoch))
    }

    /// Each partition with the number of offsets by which it is behind the leader's high watermark.
    pub fn lags(&self) -> impl Iterator<Item = (&TopicIdPartition, i64)> {
        self.partitions.values().map(|partition| {
            let lag = partition
                .leader_high_watermark
                .unwrap_or(0)
                .saturating_sub(partition.fetch_offset);
            (&partition.id, lag.max(0))
        })
    }

    pub fn partition_count(&self) -> usize {
        self.partitions.len()
    }

    /// The number of partitions that keep failing.
    pub fn failed_partitions(&self) -> usize {
        self.partitions
            .values()
            .filter(|partition| partition.failures >= FAILURES_TO_REPORT)
            .count()
    }

    /// Since when the leader has not answered, if that is too long. Failures are not counted, because
    /// on a link that drops packets each one takes a whole timeout.
    pub fn out_of_reach_since_ms(&self, now_ms: MonotonicMs) -> Option<MonotonicMs> {
        let limit_ms = UNANSWERED_MS_MAX + i64::from(self.config.wait_max_ms);
        self.unanswered_since_ms
            .filter(|since_ms| now_ms - *since_ms >= limit_ms && !self.partitions.is_empty())
    }

    /// True if the fetch in flight can wait long on the leader and lacks a partition. Producers of that
    /// partition would wait with it.
    pub fn should_abandon_fetch(&self) -> bool {
        self.is_long_fetch && self.has_new_partitions
    }

    /// The driver calls this once after each response, and must connect anew if the result is true. That is
    /// the case if every partition keeps failing, because another broker may have taken over the leader's
    /// old address.
    ///
    /// A true result also resets the session, and the next one comes only after `RECONNECT_INTERVAL_MS`.
    pub(crate) fn should_reconnect(&mut self, now_ms: MonotonicMs) -> bool {
        let keeps_failing = |partition: &FollowedPartition| partition.failures >= FAILURES_TO_REPORT;
        let was_refused_again = std::mem::take(&mut self.was_refused_again);
        let should = was_refused_again
            && now_ms >= self.no_reconnect_before_ms
            && self.partitions.values().all(keeps_failing);
        if should {
            self.no_reconnect_before_ms = now_ms + RECONNECT_INTERVAL_MS;
            self.session.reset();
        }
        should
    }

    pub fn next_action(
        &mut self,
        now_ms: MonotonicMs,
        broker_epoch: i64,
        is_throttle_exceeded: bool,
    ) -> FetcherAction {
        if self.has_new_partitions {
            self.has_new_partitions = false;
            self.burst_until_ms = now_ms + BURST_MS;
            // A new partition suggests that the leader was just elected and is alive, so the backoff ends.
            (self.request_failures, self.no_request_before_ms) = (0, MonotonicMs::START);
        }
        self.end_due_pauses(now_ms);
        if self.updates.keys().any(|key| !self.detached.contains(key)) {
            return FetcherAction::UpdateLogs(self.take_updates());
        }
        if now_ms < self.no_request_before_ms {
            return FetcherAction::Wait {
                until_ms: Some(self.no_request_before_ms),
            };
        }
        if !self.out_of_range.is_empty() {
            self.unanswered_since_ms.get_or_insert(now_ms);
            return FetcherAction::ListOffsets(self.list_offsets_request());
        }
        if is_throttle_exceeded && !self.throttled.is_empty() {
            self.pause_throttled(now_ms);
        }
        let resume_ms = self.paused.first().map(|(until_ms, _)| *until_ms);
        if self.session.partition_count() == 0 {
            // Nothing is left to fetch. The next request starts a new session, because in this one the leader
            // would not repeat a high watermark that it has sent but that this follower has not applied.
            self.session.reset();
            self.unanswered_since_ms = None;
            return FetcherAction::Wait { until_ms: resume_ms };
        }
        self.unanswered_since_ms.get_or_insert(now_ms);
        FetcherAction::Fetch(self.fetch_request(now_ms, broker_epoch, resume_ms))
    }

    /// The length of the pause is as good as random. With a fixed one, the same fetcher could always be the
    /// first to return and take the whole rate, or all would return at once and add their responses up.
    fn pause_throttled(&mut self, now_ms: MonotonicMs) {
        let keys = std::mem::take(&mut self.throttled);
        let longest_ms = keys
            .len()
            .clamp(*THROTTLE_PAUSE_MS.start(), *THROTTLE_PAUSE_MS.end());
        let lot = BuildHasherDefault::<DefaultHasher>::new().hash_one((keys.first(), now_ms.since_start()));
        let until_ms = now_ms + 1 + (lot % longest_ms as u64) as i64;
        for key in keys {
            self.set_phase(key, FetchPhase::Paused { until_ms });
        }
        self.resize_throttled_response(self.throttled_bytes / 4);
    }

    fn resize_throttled_response(&mut self, bytes: i32) {
        self.throttled_bytes = bytes.max(THROTTLED_BYTES_MIN).min(self.config.response_max_bytes);
    }

    fn end_due_pauses(&mut self, now_ms: MonotonicMs) {
        while let Some(&(until_ms, key)) = self.paused.first()
            && until_ms <= now_ms
        {
            // This takes the partition out of `paused`.
            self.queue_update(key, LogChange::Start);
        }
    }

    fn take_updates(&mut self) -> Vec<LogUpdate> {
        let mut updates = std::mem::take(&mut self.spare_updates);
        // A map that is emptied by popping keeps its last node, so that the next response allocates none.
        while let Some((_, update)) = self.updates.pop_first() {
            updates.push(update);
        }
        if !self.detached.is_empty() {
            let waiting = updates.extract_if(.., |update| self.detached.contains(&update.partition.key()));
            self.updates
                .extend(waiting.map(|update| (update.partition.key(), update)));
        }
        updates
    }

    /// The driver goes on, and reports this update to `on_log_updated` between two later actions.
    pub(super) fn on_update_detached(&mut self, update: &LogUpdate) {
        self.detached.insert(update.partition.key());
    }

    /// Takes back an action that was carried out, so that the next of its kind needs no allocation.
    pub(super) fn reuse(&mut self, action: FetcherAction) {
        match action {
            FetcherAction::UpdateLogs(mut updates) => {
                updates.clear();
                updates.shrink_to(SPARE_PARTITIONS_MAX);
                self.spare_updates = updates;
            }
            // A full request is not kept, because it may be large.
            FetcherAction::Fetch(request) if request.session_epoch != INITIAL_EPOCH => {
                self.spare_request = Some(request);
            }
            _ => {}
        }
    }

    /// The fetch waits on the leader at most until `resume_ms`, when the next paused partition is due.
    fn fetch_request(
        &mut self,
        now_ms: MonotonicMs,
        broker_epoch: i64,
        resume_ms: Option<MonotonicMs>,
    ) -> Box<FetchRequest> {
        let mut wait_ms = i64::from(self.config.wait_max_ms);
        if let Some(resume_ms) = resume_ms {
            wait_ms = wait_ms.min(resume_ms - now_ms);
        }
        if now_ms < self.burst_until_ms {
            wait_ms = wait_ms.min(SHORT_WAIT_MS);
        }
        if !self.detached.is_empty() {
            wait_ms = wait_ms.min(DETACHED_WAIT_MS);
        }
        self.is_long_fetch = wait_ms > SHORT_WAIT_MS;
        let mut request = self.spare_request.take().unwrap_or_default();
        self.session.fill(&mut request);
        // Current versions name the follower in `replica_state`, and leave this older field unset.
        request.replica_id = BrokerId(-1);
        request.replica_state.replica_id = BrokerId(self.node_id);
        request.replica_state.replica_epoch = broker_epoch;
        request.max_wait_ms = wait_ms as i32;
        request.min_bytes = self.config.min_bytes;
        request.max_bytes = self.config.response_max_bytes;
        if self.throttled.len() == self.session.partition_count() {
            request.max_bytes = request.max_bytes.min(self.throttled_bytes);
        }
        request
    }

    /// Returns the errors that are worth a log line. It takes the partitions out of `response`.
    pub(crate) fn on_fetch_response(
        &mut self,
        now_ms: MonotonicMs,
        response: &mut LeaderResponse,
    ) -> Vec<(TopicIdPartition, ErrorCode)> {
        self.unanswered_since_ms = None;
        if !self.throttled.is_empty() {
            // A response without records may mean that the leader's throttle is reached.
            let has_records = response.partitions.iter().any(|it| !it.records.is_empty());
            self.resize_throttled_response(match has_records {
                true => self.throttled_bytes.saturating_mul(2),
                false => self.throttled_bytes / 4,
            });
        }
        let answers = response.partitions.drain(..);
        let error = ErrorCode::from_code(response.error_code);
        if error.is_error() {
            // Each error resets the session's epoch below. After this one, the session's id is dropped too.
            if error == ErrorCode::FetchSessionIdNotFound {
                self.session.on_response(INVALID_SESSION_ID);
            }
            self.on_request_failed(now_ms);
            return Vec::new();
        }
        self.request_failures = 0;
        self.responses += 1;
        self.session.on_response(response.session_id);
        let mut errors = Vec::new();
        for answer in answers {
            errors.extend(self.on_answer(now_ms, answer));
        }
        errors
    }

    /// Returns the partition's error if that is worth a log line.
    fn on_answer(
        &mut self,
        now_ms: MonotonicMs,
        data: LeaderAnswer,
    ) -> Option<(TopicIdPartition, ErrorCode)> {
        let key = data.key;
        let partition = self.partitions.get_mut(&key)?;
        if partition.phase != FetchPhase::Fetching {
            // It was added again during the request, so this answers another epoch or offset. Only a new
            // session makes the leader repeat the high watermark that is dropped here.
            self.session.reset();
            return None;
        }
        match (data.error, data.diverging) {
            (ErrorCode::None, Some(diverging)) => self.queue_update(key, LogChange::Diverged(diverging)),
            (ErrorCode::None, None) => {
                partition.leader_high_watermark = Some(data.high_watermark);
                if !data.records.is_empty() {
                    partition.last_served = self.responses;
                }
                let change = LogChange::Append {
                    records: data.records,
                    high_watermark: data.high_watermark,
                    log_start_offset: data.log_start_offset,
                };
                self.queue_update(key, change);
            }
            (ErrorCode::OffsetOutOfRange, _) => {
                self.set_phase(key, FetchPhase::OutOfRange { leader_end: None })
            }
            (error, _) => {
                let id = partition.id.clone();
                self.was_refused_again |= partition.failures >= FAILURES_TO_REPORT;
                let is_worth_reporting = self.back_off(now_ms, key);
                return is_worth_reporting.then_some((id, error));
            }
        }
        None
    }

    /// A request can name a partition only once, so the leader's end and start take one request each.
    fn list_offsets_request(&self) -> ListOffsetsRequest {
        let mut request = ListOffsetsRequest::default();
        request.replica_id = BrokerId(self.node_id);
        for followed in self
            .out_of_range
            .iter()
            .filter_map(|key| self.partitions.get(key))
        {
            let name = &*followed.id.topic_partition.topic;
            let mut partition = ListOffsetsPartition::default();
            partition.partition_index = followed.id.topic_partition.partition;
            partition.current_leader_epoch = followed.leader_epoch;
            partition.timestamp = match followed.phase {
                FetchPhase::OutOfRange { leader_end: None } => LATEST,
                _ => EARLIEST,
            };
            match request.topics.last_mut() {
                Some(topic) if topic.name.as_str() == name => topic.partitions.push(partition),
                _ => {
                    let mut topic = ListOffsetsTopic::default();
                    topic.name = TopicName(StrBytes::from_string(name.to_owned()));
                    topic.partitions.push(partition);
                    request.topics.push(topic);
                }
            }
        }
        request
    }

    pub fn on_list_offsets_response(&mut self, now_ms: MonotonicMs, response: &ListOffsetsResponse) {
        self.unanswered_since_ms = None;
        let mut offsets = BTreeMap::new();
        for topic in &response.topics {
            for partition in &topic.partitions {
                if partition.error_code == ErrorCode::None.code() && partition.offset >= 0 {
                    offsets.insert((topic.name.as_str(), partition.partition_index), partition.offset);
                }
            }
        }
        for key in self.out_of_range.clone() {
            let Some(partition) = self.partitions.get(&key) else {
                continue;
            };
            let name = &partition.id.topic_partition;
            let Some(&offset) = offsets.get(&(&*name.topic, name.partition)) else {
                self.back_off(now_ms, key);
                continue;
            };
            if let FetchPhase::OutOfRange {
                leader_end: Some(leader_end),
            } = partition.phase
            {
                let change = LogChange::OutOfRange {
                    leader_start: offset,
                    leader_end,
                };
                self.queue_update(key, change);
            } else {
                // This answer is the leader's end, and the next request asks for its start.
                let leader_end = Some(offset);
                self.set_phase(key, FetchPhase::OutOfRange { leader_end });
            }
        }
    }

    /// `position` is `None` if the update failed. Returns true if that is worth a log line.
    pub fn on_log_updated(
        &mut self,
        now_ms: MonotonicMs,
        update: &LogUpdate,
        position: Option<FollowerPosition>,
    ) -> bool {
        let key = update.partition.key();
        self.detached.remove(&key);
        if self.updates.contains_key(&key) {
            // `add` has queued a new `Start` meanwhile, which makes this result void.
            return false;
        }
        let Some(partition) = self.partitions.get_mut(&key) else {
            return false;
        };
        let Some(position) = position else {
            return self.back_off(now_ms, key);
        };
        if matches!(update.change, LogChange::Append { .. }) {
            partition.failures = 0;
        }
        // `set_phase` is not needed, because a partition whose update has been taken is in no index.
        partition.phase = FetchPhase::Fetching;
        partition.fetch_offset = position.fetch_offset;
        partition.last_fetched_epoch = position.last_fetched_epoch;
        let is_behind = partition
            .leader_high_watermark
            .is_none_or(|offset| position.fetch_offset < offset);
        if position.is_throttled && is_behind {
            self.throttled.insert(key);
        }
        let fetch = FetchPartition {
            fetch_offset: position.fetch_offset,
            log_start_offset: position.log_start_offset,
            max_bytes: self.config.partition_max_bytes,
            current_leader_epoch: Some(partition.leader_epoch),
            last_fetched_epoch: position.last_fetched_epoch,
        };
        self.session.insert(key, fetch, partition.last_served);
        false
    }

    /// Returns true if this is worth a log line.
    pub fn on_request_failed(&mut self, now_ms: MonotonicMs) -> bool {
        self.session.reset();
        self.no_request_before_ms = now_ms + self.config.backoff_after(self.request_failures);
        self.request_failures = self.request_failures.saturating_add(1);
        self.request_failures == FAILURES_TO_REPORT
    }

    pub fn on_fetch_abandoned(&mut self) {
        self.session.reset();
    }

    /// Pauses the partition. Returns true once for a series of failures.
    fn back_off(&mut self, now_ms: MonotonicMs, key: PartitionKey) -> bool {
        let Some(partition) = self.partitions.get_mut(&key) else {
            return false;
        };
        let until_ms = now_ms + self.config.backoff_after(partition.failures);
        partition.failures = partition.failures.saturating_add(1);
        let is_worth_reporting = partition.failures == FAILURES_TO_REPORT;
        self.set_phase(key, FetchPhase::Paused { until_ms });
        is_worth_reporting
    }

    fn queue_update(&mut self, key: PartitionKey, change: LogChange) {
        self.set_phase(key, FetchPhase::Updating);
        if let Some(partition) = self.partitions.get(&key) {
            let update = LogUpdate {
                partition: partition.id.clone(),
                leader_epoch: partition.leader_epoch,
                fetch_offset: (change != LogChange::Start).then_some(partition.fetch_offset),
                last_fetched_epoch: partition.last_fetched_epoch,
                change,
            };
            self.updates.insert(key, update);
        }
    }

    /// Changes the phase and takes the partition out of all indexes. For `Paused` and `OutOfRange` it then
    /// enters the partition in the index of that phase. For `Updating`, `queue_update` does that.
    fn set_phase(&mut self, key: PartitionKey, phase: FetchPhase) {
        let Some(partition) = self.partitions.get_mut(&key) else {
            return;
        };
        if let FetchPhase::Paused { until_ms } = std::mem::replace(&mut partition.phase, phase) {
            self.paused.remove(&(until_ms, key));
        }
        self.updates.remove(&key);
        self.session.remove(key);
        self.throttled.remove(&key);
        self.out_of_range.remove(&key);
        if let FetchPhase::Paused { until_ms } = phase {
            self.paused.insert((until_ms, key));
        } else if let FetchPhase::OutOfRange { .. } = phase {
            self.out_of_range.insert(key);
        }
    }
}

impl FetcherConfig {
    fn backoff_after(&self, earlier_failures: u32) -> i64 {
        Backoff::new(FIRST_BACKOFF_MS, self.backoff_ms.max(1)).delay_ms(earlier_failures)
    }
}

#[cfg(test)]
#[path = "state_machine_test.rs"]
mod state_machine_test;
