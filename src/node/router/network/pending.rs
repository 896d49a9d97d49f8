//! The answers that a connection owes, in the order of its requests, and how far it may work ahead of them.
//!
//! If the leader changes while a produce is appended but not answered, its records may survive although the
//! client sends them again. To limit such duplicates, only a few requests wait at a time. A request that has
//! waited unusually long is late: a leader change has become likely, so no request is begun behind it.
//!
//! A small request with one batch is counted only among those of its own partition, because librdkafka sends
//! one for each partition. A client that puts all partitions into one request risks as much. All other
//! produces share one count.
//!
//! A repeated commit of offsets does no harm, so only their size limits commits, and none is late. But a
//! request of another kind may depend on them, as OffsetFetch does, and so begins only when they are
//! answered.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use tokio::time::Instant;

use super::connection::PENDING_ANSWERS_MAX;
use kavka_api::{Answer, BoxFuture, EncodeError, ResponseFrame};
use kavka_config::KafkaConfig;
use kavka_protocol::ApiKey;
use kavka_replica::{PartitionKey, WaitMeter};

/// How many small answers are held back to be sent by one call. Producers keep five requests in flight; if
/// all five were answered at once, client and broker would take turns at being idle.
const ANSWERS_TOGETHER_MAX: usize = 3;
/// A larger answer leaves at once.
const SMALL_ANSWER_MAX: usize = 4096;
/// A request is late when it has waited this many times as long as is usual on its connection.
const LATE_FACTOR: u32 = 4;
/// After this long, a request is late whatever is usual.
const PATIENCE_MAX: Duration = Duration::from_millis(500);
/// The usual wait is a moving average, in which the newest wait has a weight of one in this many.
const AVERAGED_WAITS: u32 = 8;

#[derive(Debug, Clone, Copy)]
pub struct InFlightLimits {
    /// Nothing is read while the count of a partition, or that of all other requests, is this high.
    pub(super) requests_max: usize,
    /// No request is late before it has waited this long.
    pub(super) patience_min: Duration,
}

impl Default for InFlightLimits {
    fn default() -> Self {
        Self {
            requests_max: 5,
            patience_min: Duration::from_millis(10),
        }
    }
}

impl InFlightLimits {
    pub fn of(config: &KafkaConfig) -> Self {
        let configured = config.get::<i32>("kavka.max.in.flight.requests.per.connection");
        let default = Self::default();
        Self {
            requests_max: configured.map_or(default.requests_max, |count| count as usize),
            ..default
        }
    }

    /// The wait after which a request is late.
    fn patience(&self, usual_wait: Duration) -> Duration {
        (usual_wait * LATE_FACTOR)
            .min(PATIENCE_MAX)
            .max(self.patience_min)
    }

    /// Adds `wait` to the moving average. It counts only up to the patience, so that one stall does not make
    /// stalls look usual.
    fn usual_wait_after(&self, usual_wait: Duration, wait: Duration) -> Duration {
        let wait = wait.min(self.patience(usual_wait));
        (usual_wait * (AVERAGED_WAITS - 1) + wait) / AVERAGED_WAITS
    }
}

enum PendingAnswer {
    Ready(ResponseFrame),
    Later(Handled, BoxFuture<Result<ResponseFrame, EncodeError>>),
}

/// A waiting commit stays in memory, which no pool counts.
const COMMITS_BYTES_MAX: usize = 128 * 1024;

/// What a waiting answer is counted as.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// With the size of its request.
    Commit(usize),
    /// A produce, with its partition if it has one small batch.
    Other(Option<PartitionKey>),
}

/// `request` begins with its API key.
pub(super) fn api_key_of(request: &[u8]) -> Option<ApiKey> {
    ApiKey::from_code(i16::from_be_bytes(*request.first_chunk()?))
}

/// A request whose first stage is over.
#[derive(Clone, Copy)]
pub(super) struct Handled {
    pub api_key: Option<ApiKey>,
    pub request_bytes: usize,
    /// The end of that stage, from which on an answer that is not ready waits.
    pub at: Instant,
    pub arrived: Instant,
}

impl Handled {
    #[cfg(any(test, feature = "testing"))]
    pub fn now(api_key: Option<ApiKey>, request_bytes: usize) -> Self {
        Self {
            api_key,
            request_bytes,
            at: Instant::now(),
            arrived: Instant::now(),
        }
    }

    fn count_wait(self, meter: Option<&WaitMeter>, ready: Instant) {
        if let (Some(meter), Some(ApiKey::Produce)) = (meter, self.api_key) {
            meter.record(ready - self.arrived);
        }
    }
}

pub(super) struct PendingAnswers {
    queue: VecDeque<(PendingAnswer, Kind)>,
    limits: InFlightLimits,
    usual_wait: Duration,
    pub wait_meter: Option<Arc<WaitMeter>>,
}

impl PendingAnswers {
    pub(super) fn new(limits: InFlightLimits) -> Self {
        Self {
            queue: VecDeque::new(),
            limits,
            usual_wait: Duration::ZERO,
            wait_meter: None,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    pub(super) fn push(&mut self, answer: Answer, handled: Handled, only_partition: Option<PartitionKey>) {
        let kind = match handled.api_key {
            Some(ApiKey::OffsetCommit | ApiKey::TxnOffsetCommit) => Kind::Commit(handled.request_bytes),
            _ => Kind::Other(only_partition),
        };
        let answer = match answer {
            Answer::Ready(frame) => {
                handled.count_wait(self.wait_meter.as_deref(), handled.at);
                PendingAnswer::Ready(frame)
            }
            Answer::Later(later) => PendingAnswer::Later(handled, later),
            Answer::Nothing => return,
        };
        self.queue.push_back((answer, kind));
    }

    /// True if the waiting answers have to be written before a request with this key may begin. Commits keep
    /// their order in the coordinator's queue, and a heartbeat must count when it arrives.
    pub(super) fn must_finish_before(&self, api_key: Option<ApiKey>) -> bool {
        use ApiKey::{
            ConsumerGroupHeartbeat, Heartbeat, OffsetCommit, StreamsGroupHeartbeat, TxnOffsetCommit,
        };
        let may_follow_commits = matches!(
            api_key,
            Some(OffsetCommit | TxnOffsetCommit | Heartbeat | ConsumerGroupHeartbeat | StreamsGroupHeartbeat)
        );
        let is_waiting_commit = |it: &(_, _)| matches!(it, (PendingAnswer::Later(..), Kind::Commit(_)));
        !may_follow_commits && self.queue.iter().any(is_waiting_commit)
    }

    /// The next request may add to any count, so all must be below the limit. Reading stops as soon as one
    /// reaches it, so only the count that includes the newest answer needs a check.
    pub(super) fn has_room(&self) -> bool {
        let Some((_, newest)) = self.queue.back() else {
            return true;
        };
        let kinds = self.queue.iter().map(|(_, kind)| kind);
        let has_room = match newest {
            Kind::Commit(_) => {
                let bytes = kinds.map(|kind| if let Kind::Commit(bytes) = kind { *bytes } else { 0 });
                // A limit of 1 is for Apache Kafka's behaviour, so it applies to commits too.
                self.limits.requests_max > 1 && bytes.sum::<usize>() < COMMITS_BYTES_MAX
            }
            Kind::Other(_) => kinds.filter(|kind| *kind == newest).count() < self.limits.requests_max,
        };
        has_room && self.queue.len() < PENDING_ANSWERS_MAX
    }

    /// Returns a test that fails once the oldest request that is waiting now has become late.
    pub(super) fn timeliness(&self) -> impl Fn() -> bool + use<> {
        let late_at = self.queue.iter().find_map(|pending| match pending {
            (PendingAnswer::Ready(_), _) | (_, Kind::Commit(_)) => None,
            (PendingAnswer::Later(handled, _), _) => Some(handled.at + self.limits.patience(self.usual_wait)),
        });
        move || late_at.is_none_or(|late_at| Instant::now() < late_at)
    }

    /// True if the answers that are ready may wait for that of a request which has already arrived, so that
    /// all leave by one call. They must be few, the last must not be large, and that request must be allowed
    /// to begin.
    pub(super) fn may_be_held_back(&self) -> bool {
        let are_few = self.queue.len() < ANSWERS_TOGETHER_MAX;
        are_few && self.is_front_ready() && !self.is_last_large() && self.may_begin_request()
    }

    fn is_last_large(&self) -> bool {
        matches!(self.queue.back(), Some((PendingAnswer::Ready(frame), _)) if frame.len() > SMALL_ANSWER_MAX)
    }

    fn may_begin_request(&self) -> bool {
        let is_timely = self.timeliness();
        self.has_room() && is_timely()
    }

    fn is_front_ready(&self) -> bool {
        matches!(self.queue.front(), Some((PendingAnswer::Ready(_), _)))
    }

    pub(super) fn pop_ready(&mut self) -> Option<ResponseFrame> {
        let (PendingAnswer::Ready(frame), _) = self.queue.front_mut()? else {
            return None;
        };
        let frame = std::mem::take(frame);
        self.queue.pop_front();
        Some(frame)
    }

    /// Waits until the first answer is ready. The answers that follow it are polled too, because one rise of
    /// the high watermark often completes several produces, which can then leave by one call. Cancel-safe.
    pub(super) async fn front_ready(&mut self) -> Result<(), EncodeError> {
        poll_fn(|context| {
            for (answer, _) in &mut self.queue {
                if let PendingAnswer::Later(handled, later) = answer {
                    let Poll::Ready(frame) = later.as_mut().poll(context)? else {
                        break;
                    };
                    let now = Instant::now();
                    handled.count_wait(self.wait_meter.as_deref(), now);
                    self.usual_wait = self.limits.usual_wait_after(self.usual_wait, now - handled.at);
                    *answer = PendingAnswer::Ready(frame);
                }
            }
            match self.is_front_ready() {
                true => Poll::Ready(Ok(())),
                false => Poll::Pending,
            }
        })
        .await
    }
}

#[cfg(test)]
#[path = "pending_test.rs"]
mod pending_test;
