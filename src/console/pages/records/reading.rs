//! Fetches for a search until its page is complete or a bound is reached. Batches are inflated off the
//! console's thread.
//!
//! A search looks for the records of one page in the topic `subject`. It reads each partition as a *lane*,
//! and asks for each fetch by a `Step`.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;

use super::choice::formats_of;
use super::search::{Search, Step};
use crate::cluster_client::admin::offsets::IsolationLevel;
use crate::cluster_client::consumer::{Slice, SliceRequest};
use crate::cluster_client::{ClusterError, ClusterResult};
use crate::console::pages::refusal::{self, Need};
use crate::console::pages::schemas::registry_of;
use crate::console::pages::topics::measures::impatient;
use crate::console::pages::topics::subject::Subject;
use crate::console::reply::{ConsoleResult, Problem, ProblemKind};
use crate::console::visit::Visit;
use crate::protocol::ErrorCode;
use crate::security::acl::AclOperation;
use crate::tools::records::{Catalog, Decoder};

const FETCHES_AT_ONCE: usize = 4;
/// A produce waits while a worker of its node sends a response. With four fetches of a megabyte at once, the
/// producers' p99 rises sixfold. Only a console outside of a node may be so far away that it needs those.
const ROUND_BYTES_IN_A_NODE: usize = 256 << 10;
/// A search that has not advanced by a single offset goes beyond its bounds for this long. Otherwise its link
/// to the next page would lead to the same place.
const TIME_WITHOUT_PROGRESS_MAX: Duration = Duration::from_secs(5);

/// The most that one search may cost. They are checked after each round of fetches.
pub(super) struct Bounds {
    time: Duration,
    fetched_bytes: usize,
    inflated_bytes: usize,
}

impl Bounds {
    pub(super) const OF_A_PAGE: Self = Self {
        time: Duration::from_millis(800),
        fetched_bytes: 256 << 20,
        inflated_bytes: 512 << 20,
    };
    /// For the repeated requests of a page that follows the newest records.
    pub(super) const OF_A_POLL: Self = Self {
        time: Duration::from_millis(400),
        fetched_bytes: 8 << 20,
        inflated_bytes: 16 << 20,
    };

    fn is_reached(&self, search: &Search, elapsed: Duration) -> bool {
        let may_stop = search.offsets_passed() > 0 || elapsed >= TIME_WITHOUT_PROGRESS_MAX;
        let has_read_enough =
            search.fetched_bytes >= self.fetched_bytes || search.inflated_bytes >= self.inflated_bytes;
        may_stop && (elapsed >= self.time || has_read_enough)
    }
}

/// The schemas that the user may see. A registry that cannot be used is the reason beside each such record.
pub(super) async fn catalog(visit: &Visit) -> Catalog {
    Catalog::of(registry_of(visit).await.map_err(|problem| problem.message))
}

pub(super) async fn decoder(visit: &Visit) -> Decoder {
    Decoder::new(formats_of(&visit.query), catalog(visit).await)
}

/// Names the permission, if reading was refused for its lack.
pub(super) fn problem_of(error: &ClusterError, subject: &Subject<'_>) -> Problem {
    refusal::problem(error, &[Need::Topic(AclOperation::Read, subject.name)])
}

/// Also returns true if a bound has stopped the search.
pub(super) async fn run(
    visit: &Visit,
    subject: &Subject<'_>,
    mut search: Search,
    isolation_level: IsolationLevel,
    bounds: &Bounds,
) -> ConsoleResult<(Search, bool)> {
    if search.offsets_left() == 0 {
        return Ok((search, false));
    }
    let turn = Arc::new(visit.turn_at_heavy_work().await?);
    if visit.console.node.is_some() {
        search.round_bytes_max = ROUND_BYTES_IN_A_NODE;
    }
    let began = Instant::now();
    loop {
        let steps = search.steps(FETCHES_AT_ONCE);
        if steps.is_empty() {
            return Ok((search, false));
        }
        if bounds.is_reached(&search, began.elapsed()) {
            return Ok((search, true));
        }
        let ask = |step: &Step| {
            let index = search
                .lanes
                .get(step.lane)
                .map_or(-1, |lane| lane.partition.partition);
            fetch(
                visit,
                subject,
                index,
                step.offset,
                step.bytes_max,
                isolation_level,
            )
        };
        let mut slices = Vec::new();
        let answers = join_all(steps.iter().map(ask)).await;
        for (step, answer) in steps.into_iter().zip(answers) {
            match answer.map_err(|error| problem_of(&error, subject)) {
                Ok(slice) => slices.push((step, slice)),
                Err(problem) if matches!(problem.kind, ProblemKind::Denied | ProblemKind::LoggedOut) => {
                    return Err(problem);
                }
                Err(problem) => search.fail(step, problem.message),
            }
        }
        search = off_thread(turn.clone(), move || {
            slices
                .into_iter()
                .for_each(|(step, slice)| search.absorb(step, slice));
            search
        })
        .await?;
    }
}

pub(super) async fn fetch(
    visit: &Visit,
    subject: &Subject<'_>,
    index: i32,
    offset: i64,
    bytes_max: usize,
    isolation_level: IsolationLevel,
) -> ClusterResult<Slice> {
    let partition = subject
        .partition(index)
        .map_err(|_| ClusterError::from(ErrorCode::UnknownTopicOrPartition))?;
    let request = SliceRequest {
        partition: subject.id_of(partition),
        topic_id: subject.topic.id,
        leader: partition.leader.ok_or(ErrorCode::LeaderNotAvailable)?,
        offset,
        bytes_max,
        isolation_level,
    };
    // This client has short timeouts, so that a page does not wait for a leader that has died.
    impatient(visit).fetch_slice(&request).await
}

/// The thread keeps the `turn`, because it goes on after a page has run out of time.
pub(super) async fn off_thread<T: Send + 'static>(
    turn: Arc<OwnedSemaphorePermit>,
    work: impl FnOnce() -> T + Send + 'static,
) -> ConsoleResult<T> {
    let result = tokio::task::spawn_blocking(move || (work(), turn).0).await;
    result.map_err(|_| Problem::unavailable("The records could not be read."))
}
