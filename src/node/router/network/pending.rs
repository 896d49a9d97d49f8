//! The answers that a connection owes, in the order of its requests, and how far it may work ahead of them.
//!
//! If the leader changes while a produce is appended but not answered, its records may survive although the
//! client sends them again. To limit such duplicates, only a few requests wait at a time. A request that has
//! waited unusually long is late: a leader change has become likely, so no request is begun behind it.
//!
//! A leader recognizes the last five batches that an idempotent producer has sent to a partition. So a
//! small request with one such batch is counted only among those of its own partition. All other requests
//! share one count.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use tokio::time::Instant;

use super::connection::PENDING_ANSWERS_MAX;
use kavka_api::{Answer, BoxFuture, EncodeError, ResponseFrame};
use kavka_config::KafkaConfig;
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

/// The times of a request whose first stage is over.
#[derive(Clone, Copy)]
pub(super) struct Handled {
    /// The end of that stage, from which on an answer that is not ready waits.
    pub at: Instant,
    /// When the request arrived, if it is a Produce.
    pub produce_arrived: Option<Instant>,
}

impl Handled {
    #[cfg(any(test, feature = "testing"))]
    pub fn now() -> Self {
        Self {
            at: Instant::now(),
            produce_arrived: None,
        }
    }

    fn count_wait(self, meter: Option<&WaitMeter>, ready: Instant) {
        if let (Some(meter), Some(arrived)) = (meter, self.produce_arrived) {
            meter.record(ready - arrived);
        }
    }
}

pub(super) struct PendingAnswers {
    /// An answer to one batch of an idempotent producer has its partition with it.
    queue: VecDeque<(PendingAnswer, Option<PartitionKey>)>,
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

    pub(super) fn push(
        &mut self,
        answer: Answer,
        handled: Handled,
        idempotent_partition: Option<PartitionKey>,
    ) {
        let answer = match answer {
            Answer::Ready(frame) => {
                handled.count_wait(self.wait_meter.as_deref(), handled.at);
                PendingAnswer::Ready(frame)
            }
            Answer::Later(later) => PendingAnswer::Later(handled, later),
            Answer::Nothing => return,
        };
        self.queue.push_back((answer, idempotent_partition));
    }

    /// The next request may add to any count, so all must be below the limit. Reading stops as soon as one
    /// reaches it, so only the count that includes the newest answer needs a check.
    pub(super) fn has_room(&self) -> bool {
        let Some((_, newest)) = self.queue.back() else {
            return true;
        };
        let alike = self.queue.iter().filter(|(_, partition)| partition == newest);
        self.queue.len() < PENDING_ANSWERS_MAX && alike.count() < self.limits.requests_max
    }

    /// Returns a test that fails once the oldest request that is waiting now has become late.
    pub(super) fn timeliness(&self) -> impl Fn() -> bool + use<> {
        let late_at = self.queue.iter().find_map(|(answer, _)| match answer {
            PendingAnswer::Ready(_) => None,
            PendingAnswer::Later(handled, _) => Some(handled.at + self.limits.patience(self.usual_wait)),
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
