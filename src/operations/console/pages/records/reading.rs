//! Fetches for a search until its page is complete or a bound is reached. Batches are inflated off the
//! console's thread.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;

use super::choice::formats_of;
use super::search::{LaneFetch, Search};
use crate::pages::refusal::{self, Need};
use crate::pages::schemas::registry_of;
use crate::pages::topics::subject::NamedTopic;
use crate::reply::{ConsoleResult, Problem, ProblemKind};
use crate::visit::Visit;
use kavka_cluster_client::admin::offsets::IsolationLevel;
use kavka_cluster_client::consumer::{Slice, SliceRequest};
use kavka_cluster_client::{ClusterError, ClusterResult};
use kavka_protocol::ErrorCode;
use kavka_security::acl::AclOperation;
use kavka_tools::records::{Catalog, Decoder};

const FETCHES_AT_ONCE: usize = 4;
/// The most that a round asks for if the console runs inside a broker. A produce request waits while its
/// worker sends a large response: with four fetches of a megabyte at once, the producers' p99 rises sixfold.
/// A console that runs on its own has no such limit, because it may be far away and need large fetches.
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

/// The schemas that the user may see. If the registry cannot be used, the catalog keeps the reason, which is
/// then shown beside each record that needs a schema.
pub(super) async fn catalog(visit: &Visit) -> Catalog {
    Catalog::of(registry_of(visit).await.map_err(|problem| problem.message))
}

pub(super) async fn decoder(visit: &Visit) -> Decoder {
    Decoder::new(formats_of(&visit.query), catalog(visit).await)
}

/// Names the permission, if reading was refused for its lack.
pub(super) fn problem_of(error: &ClusterError, topic: &NamedTopic<'_>) -> Problem {
    refusal::problem(error, &[Need::Topic(AclOperation::Read, topic.name)])
}

/// Runs the search and gives it back, with true if a bound has stopped it before it was complete.
pub(super) async fn run(
    visit: &Visit,
    topic: &NamedTopic<'_>,
    mut search: Search,
    isolation_level: IsolationLevel,
    bounds: &Bounds,
) -> ConsoleResult<(Search, bool)> {
    if search.offsets_left() == 0 {
        return Ok((search, false));
    }
    let permit = Arc::new(visit.turn_at_heavy_work().await?);
    if visit.console.node.is_some() {
        search.round_bytes_max = ROUND_BYTES_IN_A_NODE;
    }
    let began = Instant::now();
    loop {
        let round = search.next_fetches(FETCHES_AT_ONCE);
        if round.is_empty() {
            return Ok((search, false));
        }
        if bounds.is_reached(&search, began.elapsed()) {
            return Ok((search, true));
        }
        let slices = fetch_round(visit, topic, &mut search, round, isolation_level).await?;
        search = off_thread(permit.clone(), move || {
            for (planned, slice) in slices {
                search.absorb(planned, slice);
            }
            search
        })
        .await?;
    }
}

/// Returns the slices that have arrived. A fetch that fails ends only its own lane, unless the user is
/// refused, which ends the whole search.
async fn fetch_round(
    visit: &Visit,
    topic: &NamedTopic<'_>,
    search: &mut Search,
    round: Vec<LaneFetch>,
    isolation_level: IsolationLevel,
) -> ConsoleResult<Vec<(LaneFetch, Slice)>> {
    let ask = |planned: &LaneFetch| {
        // The lane always exists. If it did not, `fetch` would refuse the partition -1.
        let lane = search.lanes.get(planned.lane);
        let index = lane.map_or(-1, |lane| lane.partition.partition);
        fetch(
            visit,
            topic,
            index,
            planned.offset,
            planned.bytes_max,
            isolation_level,
        )
    };
    let answers = join_all(round.iter().map(ask)).await;
    let mut slices = Vec::new();
    for (planned, answer) in round.into_iter().zip(answers) {
        match answer.map_err(|error| problem_of(&error, topic)) {
            Ok(slice) => slices.push((planned, slice)),
            Err(problem) if matches!(problem.kind, ProblemKind::Denied | ProblemKind::LoggedOut) => {
                return Err(problem);
            }
            Err(problem) => search.fail(planned, problem.message),
        }
    }
    Ok(slices)
}

pub(super) async fn fetch(
    visit: &Visit,
    topic: &NamedTopic<'_>,
    index: i32,
    offset: i64,
    bytes_max: usize,
    isolation_level: IsolationLevel,
) -> ClusterResult<Slice> {
    let partition = topic
        .partition(index)
        .map_err(|_| ClusterError::from(ErrorCode::UnknownTopicOrPartition))?;
    let request = SliceRequest {
        partition: topic.id_of(partition),
        topic_id: topic.metadata.id,
        leader: partition.leader.ok_or(ErrorCode::LeaderNotAvailable)?,
        offset,
        bytes_max,
        isolation_level,
    };
    // This client has short timeouts, so that a page does not wait for a leader that has died.
    visit.cluster_with_short_timeouts().fetch_slice(&request).await
}

/// Runs `work` on a blocking thread. That thread holds the `permit` for heavy work until it is done, because
/// it goes on even if the page's request has timed out.
pub(super) async fn off_thread<T: Send + 'static>(
    permit: Arc<OwnedSemaphorePermit>,
    work: impl FnOnce() -> T + Send + 'static,
) -> ConsoleResult<T> {
    let work_with_permit = move || {
        let result = work();
        drop(permit);
        result
    };
    let result = tokio::task::spawn_blocking(work_with_permit).await;
    result.map_err(|_| Problem::unavailable("The records could not be read."))
}
