//! Asks the leaders of partitions for what reviews and starts need, and runs the reviews.
//!
//! A leader that does not answer holds nothing up for long. Its partition then counts as one that had
//! records, until the next review.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::time::{Instant, sleep, timeout_at};
use uuid::Uuid;

use super::offsets::starts::{LogStarts, MissingStarts};
use super::service::GroupCoordinatorService;
use crate::futures::join_all;
use crate::leader_offsets::LeaderOffsets;
use kavka_concepts::TopicPartition;
use kavka_metadata::MetadataDelta;
use kavka_protocol::{ErrorCode, StrBytes};

/// The leader of a topic that was just created needs a moment, and so does the successor of one that failed.
const LEADER_PATIENCE: Duration = Duration::from_secs(2);
/// Tools list the offsets of thousands of groups in turn. So a leader is asked once, and its answer or its
/// silence holds for a while.
const LIST_PATIENCE: Duration = Duration::from_millis(500);
const LIST_ANSWER_LIFE: Duration = Duration::from_secs(1);
/// A review asks twice.
const REVIEW_PATIENCE: Duration = Duration::from_secs(5);
const POLL: Duration = Duration::from_millis(5);
const PAUSE: Duration = Duration::from_millis(100);
/// By default, a client notices a new topic within five minutes.
const YOUNG_TOPIC_AGE: Duration = Duration::from_secs(3600);

/// A leader that was asked in vain has `None`.
type Answers = BTreeMap<TopicPartition, Option<i64>>;

/// What the service keeps for starts, outside the shards.
#[derive(Default)]
pub(crate) struct StartsWork {
    pub log_starts: OnceLock<LeaderOffsets>,
    pub log_ends: OnceLock<LeaderOffsets>,
    /// The metadata offset and the time at which this broker has seen each topic appear.
    young_topics: Arc<Mutex<BTreeMap<Uuid, (i64, Instant)>>>,
    /// The answers for lists, and the time of the first.
    listed: Mutex<(Option<Instant>, Answers)>,
}

impl StartsWork {
    /// `offset` is that of the image which the delta leads to.
    pub(crate) fn on_metadata_update(&self, delta: &MetadataDelta, offset: i64) {
        let (before, now) = (delta.previous(), Instant::now());
        let changed = delta.topics_delta().changed_topics();
        let created = Vec::from_iter(
            changed
                .map(|it| it.id)
                .filter(|id| before.topics.by_id(*id).is_none()),
        );
        // The first image after a start has all topics, and does not tell their age.
        if created.is_empty() || before.offset() < 0 {
            return;
        }
        let mut young = self.young_topics.lock();
        young.retain(|_, (_, seen)| now - *seen < YOUNG_TOPIC_AGE);
        young.extend(created.into_iter().map(|id| (id, (offset, now))));
        // A name may belong to another topic now.
        *self.listed.lock() = Default::default();
    }

    pub(crate) async fn log_starts_for_list(&self, partitions: BTreeSet<TopicPartition>) -> LogStarts {
        let (mut found, mut unknown) = (LogStarts::new(), BTreeSet::new());
        {
            let mut listed = self.listed.lock();
            if listed.0.is_some_and(|first| first.elapsed() >= LIST_ANSWER_LIFE) {
                *listed = Default::default();
            }
            for partition in partitions {
                match listed.1.get(&partition) {
                    Some(answer) => found.extend(answer.map(|offset| (partition, offset))),
                    None => drop(unknown.insert(partition)),
                }
            }
        }
        ask_once(
            &self.log_starts,
            &unknown,
            Instant::now() + LIST_PATIENCE,
            &mut found,
        )
        .await;
        let mut listed = self.listed.lock();
        listed.0.get_or_insert_with(Instant::now);
        for partition in unknown {
            let answer = found.get(&partition).copied();
            listed.1.insert(partition, answer);
        }
        found
    }

    /// The ends are asked first. If the log then starts at such an end, all records from before are gone.
    async fn empty_of(&self, partitions: BTreeSet<TopicPartition>) -> BTreeSet<TopicPartition> {
        let (ends, _) = ask(&self.log_ends, partitions).await;
        let written = ends.iter().filter(|(_, end)| **end > 0);
        let (starts, _) = ask(&self.log_starts, written.map(|(it, _)| it.clone()).collect()).await;
        let empty = ends
            .into_iter()
            .filter(|(it, end)| *end <= starts.get(it).copied().unwrap_or(0));
        empty.map(|(partition, _)| partition).collect()
    }
}

/// Adds the answers to `found`, and returns the partitions for which it is worth asking again.
async fn ask_once(
    leaders: &OnceLock<LeaderOffsets>,
    partitions: &BTreeSet<TopicPartition>,
    deadline: Instant,
    found: &mut BTreeMap<TopicPartition, i64>,
) -> BTreeSet<TopicPartition> {
    let (Some(leaders), mut failed) = (leaders.get(), BTreeSet::new()) else {
        return BTreeSet::new();
    };
    let asked = Vec::from_iter(
        partitions
            .iter()
            .map(|it| timeout_at(deadline, leaders.of(it.clone()))),
    );
    for (partition, answer) in partitions.iter().zip(join_all(asked).await) {
        match answer {
            Ok(Ok(offset)) => drop(found.insert(partition.clone(), offset)),
            Ok(Err(error)) if !error.is_retriable() => {}
            _ => drop(failed.insert(partition.clone())),
        }
    }
    failed
}

/// Returns the answers, and the partitions whose leaders have not answered in time.
async fn ask(
    leaders: &OnceLock<LeaderOffsets>,
    mut partitions: BTreeSet<TopicPartition>,
) -> (BTreeMap<TopicPartition, i64>, BTreeSet<TopicPartition>) {
    let (deadline, mut found) = (Instant::now() + LEADER_PATIENCE, BTreeMap::new());
    loop {
        partitions = ask_once(leaders, &partitions, deadline, &mut found).await;
        if partitions.is_empty() || Instant::now() + PAUSE >= deadline {
            return (found, partitions);
        }
        sleep(PAUSE).await;
    }
}

impl GroupCoordinatorService {
    /// Starts a task for each group whose id the shards send.
    pub(super) fn run_reviews(self: &Arc<Self>, mut due: UnboundedReceiver<StrBytes>) {
        let weak = Arc::downgrade(self);
        self.executor.spawn(async move {
            while let Some((group_id, service)) = due.recv().await.zip(weak.upgrade()) {
                tokio::spawn(async move { service.review_while_due(group_id).await });
            }
        });
    }

    async fn review_while_due(&self, group_id: StrBytes) {
        let partition = self.partition_for(&group_id);
        loop {
            let (id, young) = (group_id.clone(), self.starts.young_topics.clone());
            let created_at = move |topic_id| {
                let (offset, seen): (i64, Instant) = *young.lock().get(&topic_id)?;
                (seen.elapsed() < YOUNG_TOPIC_AGE).then_some(offset)
            };
            let begun = self
                .runtime
                .read(partition, move |shard, _| shard.begin_review(&id, created_at));
            let mut review = match begun.await {
                Ok(Some(review)) => review,
                Err(error) if error.code == ErrorCode::CoordinatorLoadInProgress => {
                    sleep(PAUSE).await;
                    continue;
                }
                Ok(None) | Err(_) => return,
            };
            let empty = self.starts.empty_of(std::mem::take(&mut review.asked)).await;
            // The answers stay the same if the write fails, because they tell of the subscription's time.
            let answered = Arc::new((group_id.clone(), review, empty));
            loop {
                let answered = answered.clone();
                let ended = self.runtime.write(partition, move |shard, context| {
                    let (group_id, review, empty) = &*answered;
                    Ok(shard.end_review(group_id, review, empty, context.now_ms))
                });
                match ended.await.map_err(|error| error.code) {
                    Ok(()) => break,
                    // The next load makes the review due again.
                    Err(ErrorCode::NotCoordinator | ErrorCode::CoordinatorLoadInProgress) => return,
                    Err(_) => sleep(LEADER_PATIENCE).await,
                }
            }
        }
    }

    /// Repeats `fetch`, which is given the log start offsets, until its answer lacks nothing.
    pub(super) async fn fetch_with_starts<T, F>(
        &self,
        is_list: bool,
        fetch: impl Fn(LogStarts) -> F,
    ) -> Result<T, ErrorCode>
    where
        F: Future<Output = Result<(T, MissingStarts), ErrorCode>>,
    {
        let deadline = Instant::now() + REVIEW_PATIENCE;
        let (mut answer, mut missing) = fetch(LogStarts::new()).await?;
        while missing.awaits_review && Instant::now() < deadline {
            sleep(POLL).await;
            (answer, missing) = fetch(LogStarts::new()).await?;
        }
        if missing.partitions.is_empty() {
            return Ok(answer);
        }
        if is_list {
            return Ok(fetch(self.starts.log_starts_for_list(missing.partitions).await)
                .await?
                .0);
        }
        let (log_starts, silent) = ask(&self.starts.log_starts, missing.partitions).await;
        // The offset 0 may lie below the log, and the consumer would then go to its end. So it must ask again
        // during a fail-over. But a partition that stays offline must not keep it from all its others.
        let image = self.metadata.image();
        if silent.iter().any(|it| {
            image
                .topics
                .leader_of(&it.topic, it.partition)
                .is_some_and(|id| id >= 0)
        }) {
            return Err(ErrorCode::CoordinatorLoadInProgress);
        }
        Ok(fetch(log_starts).await?.0)
    }
}
