//! Fetches for a search until its page is complete or a bound is reached. Batches are inflated off the
//! console's thread.
//!
//! A search looks for the records of one page in the topic `subject`. It reads each partition as a *lane*,
//! and asks for each fetch by a `Step`.

use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::Instant;

use super::search::{Search, Step};
use crate::cluster_client::admin::offsets::IsolationLevel;
use crate::cluster_client::consumer::{Slice, SliceRequest};
use crate::cluster_client::{ClusterError, ClusterResult};
use crate::console::pages::topics::measures::impatient;
use crate::console::pages::topics::subject::Subject;
use crate::console::reply::{ConsoleResult, Problem, ProblemKind};
use crate::console::visit::Visit;
use crate::protocol::ErrorCode;

const FETCHES_AT_ONCE: usize = 4;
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
        fetched_bytes: 64 << 20,
        inflated_bytes: 128 << 20,
    };
    /// For the repeated requests of a page that follows the newest records.
    pub(super) const OF_A_POLL: Self = Self {
        time: Duration::from_millis(400),
        fetched_bytes: 8 << 20,
        inflated_bytes: 16 << 20,
    };

    fn reached(&self, search: &Search, elapsed: Duration) -> Option<&'static str> {
        let bounds = [
            (elapsed >= self.time, "time"),
            (search.fetched_bytes >= self.fetched_bytes, "fetched bytes"),
            (search.inflated_bytes >= self.inflated_bytes, "decompressed bytes"),
        ];
        let may_stop = search.offsets_passed() > 0 || elapsed >= TIME_WITHOUT_PROGRESS_MAX;
        bounds
            .into_iter()
            .find(|(is_reached, _)| *is_reached && may_stop)
            .map(|(_, name)| name)
    }
}

/// Also returns the name of the bound that has stopped the search, if one has.
pub(super) async fn run(
    visit: &Visit,
    subject: &Subject<'_>,
    mut search: Search,
    isolation_level: IsolationLevel,
    bounds: &Bounds,
) -> ConsoleResult<(Search, Option<&'static str>)> {
    if search.offsets_left() == 0 {
        return Ok((search, None));
    }
    let _turn = visit.turn_at_heavy_work().await?;
    let began = Instant::now();
    loop {
        let steps = search.steps(FETCHES_AT_ONCE);
        if steps.is_empty() {
            return Ok((search, None));
        }
        if let Some(bound) = bounds.reached(&search, began.elapsed()) {
            return Ok((search, Some(bound)));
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
            match answer.map_err(Problem::from) {
                Ok(slice) => slices.push((step, slice)),
                Err(problem) if matches!(problem.kind, ProblemKind::Denied | ProblemKind::LoggedOut) => {
                    return Err(problem);
                }
                Err(problem) => search.fail(step, problem.message),
            }
        }
        search = off_thread(move || {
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

pub(super) async fn off_thread<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> ConsoleResult<T> {
    let result = tokio::task::spawn_blocking(work).await;
    result.map_err(|_| Problem::unavailable("The records could not be read."))
}
