//! The consumer: runs its parts side by side, and keeps its metadata and its positions current.
//!
//! The parts are the loops that `run` starts. They share `Progress`: `get` reads it, `update` changes it, and
//! `until` and `found` wait until a closure returns true or `Some`. A `Pace` adds a growing pause between
//! rounds of a loop that follow each other closely.
//!
//! `unless_transient` turns an error that may pass into `None`, and the loop then tries again.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::group::Membership;
use super::progress::{Next, Progress};
use super::records::Position;
use super::watched::{Pace, Watched};
use super::{
    ConsumerRecord, ConsumerSettings, OffsetReset, Plan, RecordSource, Subscription, Verdict, about_group,
    about_topic, unless_transient,
};
use crate::{Cluster, ClusterError, ClusterResult, Metadata};
use kavka_concepts::TopicPartition;
use kavka_protocol::special_timestamps::{EARLIEST, LATEST};

/// A leader that does not answer holds up the positions of other leaders' partitions for this long.
const LOOK_UP_TIMEOUT: Duration = Duration::from_secs(2);
/// Committed offsets are read only after the open transactions that commit offsets have ended.
const REQUIRE_STABLE: bool = true;
/// The answer of ListOffsets if no record is as new as the timestamp.
const NO_OFFSET: i64 = -1;

#[derive(Debug)]
pub struct Consumer {
    pub(super) cluster: Cluster,
    pub(super) settings: ConsumerSettings,
    subscription: Subscription,
    pub(super) progress: Watched<Progress>,
    /// One commit runs at a time, so that an older one cannot overwrite a newer one.
    pub(super) commit_turn: Semaphore,
}

impl Consumer {
    pub fn new(cluster: Cluster, settings: ConsumerSettings, plan: Plan) -> Self {
        Self {
            cluster,
            subscription: plan.subscription.clone(),
            progress: Watched::new(Progress::new(plan, settings.clone(), Membership::new())),
            settings,
            commit_turn: Semaphore::new(1),
        }
    }

    /// The time for which this member has had to wait for its partitions.
    pub fn rebalance_time(&self) -> Duration {
        self.progress.get(|progress| progress.membership.rebalance_time())
    }

    async fn keep_metadata_current(&self) -> ClusterResult<()> {
        let mut pace = Pace::new();
        loop {
            let needed = self.progress.until(|progress| progress.needs_metadata);
            let next = next_metadata(
                &self.cluster,
                &self.settings,
                &self.subscription,
                needed,
                &mut pace,
            );
            if let Some(metadata) = next.await? {
                self.progress.update(|progress| progress.learn(metadata))?;
            }
        }
    }

    async fn keep_positions_known(&self) -> ClusterResult<()> {
        let (mut pace, mut timeout) = (Pace::new(), LOOK_UP_TIMEOUT);
        loop {
            self.progress.until(|progress| progress.needs_positions).await;
            pace.next_round().await;
            self.progress.update(|progress| progress.needs_positions = false);
            let must_retry_commits = unless_transient(self.look_up_committed_offsets().await)?.is_none();

            let (began, open_before) = (Instant::now(), self.open_look_up_count());
            let cluster = self.cluster.with_timeouts(timeout, timeout);
            let must_retry_resets = unless_transient(self.reset_offsets(&cluster).await)?.is_none();
            let must_retry_ends = unless_transient(self.shorten_ends(&cluster).await)?.is_none();
            // If the time ran out and no look-up was completed, the next round gets twice as long. A leader
            // that is only slow must get its time in the end.
            let was_too_short = began.elapsed() >= timeout && self.open_look_up_count() >= open_before;
            timeout = match was_too_short {
                true => (timeout * 2).min(self.cluster.settings().request_timeout),
                false => LOOK_UP_TIMEOUT,
            };

            let had_transient_error = must_retry_commits || must_retry_resets || must_retry_ends;
            self.progress
                .update(|progress| progress.needs_positions |= had_transient_error);
        }
    }

    /// How many partitions wait for their position or their end to be looked up.
    fn open_look_up_count(&self) -> usize {
        self.progress.get(|progress| {
            let partitions = progress.partitions.values();
            partitions.filter(|followed| followed.needs_look_up()).count()
        })
    }

    /// Lowers the end of each partition whose log may have become shorter. An end never rises, so what was
    /// written since the start stays unread.
    async fn shorten_ends(&self, cluster: &Cluster) -> ClusterResult<()> {
        let partitions: Vec<TopicPartition> = self.progress.get(|progress| {
            let doubted = progress
                .partitions
                .iter()
                .filter(|(_, followed)| followed.is_end_in_doubt);
            doubted.map(|(partition, _)| partition.clone()).collect()
        });
        let ends = cluster
            .list_offsets(partitions, LATEST, self.settings.isolation_level)
            .await?;
        self.progress.update(|progress| {
            for (partition, end) in ends {
                let end = unless_transient(end).map_err(|error| about_topic(error, &partition.topic))?;
                if let Some(end) = end
                    && let Some(followed) = progress.partitions.get_mut(&partition)
                {
                    followed.end = followed.end.min(end);
                    followed.is_end_in_doubt = false;
                } else {
                    progress.needs_metadata = true;
                }
            }
            Ok(())
        })
    }

    /// While this member has no partitions, polls the group's commits. When the commits have reached all
    /// ends, this sets `is_group_at_end`, which lets the consumer stop.
    async fn watch_ends_of_others(&self) -> ClusterResult<()> {
        let Some(group) = &self.settings.group else {
            return Ok(());
        };
        let mut pace = Pace::new();
        loop {
            let ends = self
                .progress
                .found(|progress| progress.ends_of_others().cloned())
                .await;
            pace.next_round().await;
            let partitions: Vec<TopicPartition> = ends.keys().cloned().collect();
            let committed = self
                .cluster
                .committed_offsets(&group.id, Some(&partitions), REQUIRE_STABLE)
                .await;
            let committed = unless_transient(committed).map_err(|error| about_group(error, &group.id))?;
            let committed = committed.unwrap_or_default();
            let offset_of = |partition| committed.get(partition).map_or(0, |commit| commit.offset.max(0));
            if ends.iter().all(|(partition, end)| offset_of(partition) >= *end) {
                self.progress.update(|progress| progress.is_group_at_end = true);
            }
        }
    }

    async fn look_up_committed_offsets(&self) -> ClusterResult<()> {
        let (removal_count, partitions) = self.progress.get(|progress| {
            let mut partitions = Vec::new();
            for (partition, followed) in &progress.partitions {
                if followed.next == Next::Committed {
                    partitions.push(partition.clone());
                }
            }
            (progress.removal_count, partitions)
        });
        let Some(group) = &self.settings.group else {
            return Ok(());
        };
        if partitions.is_empty() {
            return Ok(());
        }
        let committed = self
            .cluster
            .committed_offsets(&group.id, Some(&partitions), REQUIRE_STABLE)
            .await;
        let committed = committed.map_err(|error| about_group(error, &group.id))?;
        self.progress.update(|progress| {
            // If a partition or a topic was removed meanwhile, the answer may be outdated, so it asks again.
            if progress.removal_count != removal_count {
                progress.needs_positions = true;
                return Ok(());
            }
            for partition in &partitions {
                if let Some(found) = committed.get(partition).filter(|commit| commit.offset >= 0) {
                    let (offset, leader_epoch) = (found.offset, found.leader_epoch);
                    progress.seek(partition, Position { offset, leader_epoch })?;
                } else if let Some(followed) = progress.partitions.get_mut(partition) {
                    followed.next = Next::Reset(self.settings.offset_reset);
                }
            }
            Ok(())
        })
    }

    /// Looks up the positions of the partitions that begin by a reset policy. One without a leader is left
    /// for the round that follows the next metadata.
    async fn reset_offsets(&self, cluster: &Cluster) -> ClusterResult<()> {
        let (removal_count, by_reset) = self
            .progress
            .get(|progress| (progress.removal_count, partitions_by_reset(progress)));
        let mut found = Vec::new();
        for (reset, partitions) in by_reset {
            let offsets = self.offsets_for(cluster, reset, partitions).await?;
            for (partition, offset) in offsets {
                found.push((partition, reset, offset));
            }
        }
        // One update sets them all. Otherwise records could be read and committed while another partition
        // still has no position to commit.
        self.progress.update(|progress| {
            if progress.removal_count != removal_count {
                progress.needs_positions = true;
                return Ok(());
            }
            for (partition, reset, offset) in found {
                let offset =
                    unless_transient(offset).map_err(|error| about_topic(error, &partition.topic))?;
                // The partition may have got a position or another policy during the look-up.
                let next = progress.partitions.get(&partition).map(|followed| followed.next);
                if next != Some(Next::Reset(reset)) {
                    continue;
                }
                match offset {
                    Some(offset) => progress.seek(&partition, Position::at(offset))?,
                    None => progress.needs_metadata = true,
                }
            }
            Ok(())
        })
    }

    async fn offsets_for(
        &self,
        cluster: &Cluster,
        reset: OffsetReset,
        partitions: BTreeSet<TopicPartition>,
    ) -> ClusterResult<BTreeMap<TopicPartition, ClusterResult<i64>>> {
        let list = |timestamp| {
            let level = self.settings.isolation_level;
            cluster.list_offsets(partitions.iter().cloned(), timestamp, level)
        };
        match reset {
            OffsetReset::Earliest => list(EARLIEST).await,
            OffsetReset::Latest => list(LATEST).await,
            OffsetReset::ByDuration { milliseconds } => {
                // A partition without a record that is new enough begins at the end of its log. The ends are
                // asked for first, so that a record that is written between the two requests is not skipped.
                let mut offsets = list(LATEST).await?;
                let since = jiff::Timestamp::now()
                    .as_millisecond()
                    .saturating_sub(milliseconds);
                let found = list(since.max(0)).await?.into_iter();
                offsets.extend(found.filter(|(_, offset)| *offset != Ok(NO_OFFSET)));
                Ok(offsets)
            }
            OffsetReset::None => {
                let names: Vec<String> = partitions.iter().map(ToString::to_string).collect();
                let message = "Undefined offset with no reset policy for partitions";
                Err(ClusterError::Invalid(format!(
                    "{message}: [{}]",
                    names.join(", ")
                )))
            }
        }
    }

    /// Runs `part`, and stores its failure for `ready` to return. This never ends, so the other parts go on
    /// after a failure: the last commit needs them.
    async fn report_failure(&self, part: impl Future<Output = ClusterResult<()>>) {
        if let Err(error) = part.await {
            self.progress.update(|progress| {
                progress.failure.get_or_insert(error);
            });
        }
        std::future::pending().await
    }
}

/// The partitions that wait for a reset and have a leader to ask.
fn partitions_by_reset(progress: &Progress) -> BTreeMap<OffsetReset, BTreeSet<TopicPartition>> {
    let mut by_reset = BTreeMap::<OffsetReset, BTreeSet<TopicPartition>>::new();
    for (partition, followed) in &progress.partitions {
        if let Next::Reset(reset) = followed.next
            && followed.leader.is_some()
        {
            by_reset.entry(reset).or_default().insert(partition.clone());
        }
    }
    by_reset
}

/// Asks for the subscription's metadata once it is `needed` or too old. `None` stands for a transient error.
pub(super) async fn next_metadata(
    cluster: &Cluster,
    settings: &ConsumerSettings,
    subscription: &Subscription,
    needed: impl Future<Output = ()>,
    pace: &mut Pace,
) -> ClusterResult<Option<Metadata>> {
    let _ = tokio::time::timeout(settings.metadata_max_age, needed).await;
    pace.next_round().await;
    let answer = match subscription.names() {
        Some(names) if settings.creates_topics => cluster.metadata_creating(&names).await,
        names => cluster.metadata(names.as_deref()).await,
    };
    let metadata = unless_transient(answer)?;
    // The user is told of a missing topic or leader if that lasts.
    if let Some(metadata) = &metadata
        && let Some(cause) = subscription.obstacle(metadata)
    {
        let waited = Duration::ZERO;
        cluster.note_delay(waited, &cause);
    }
    Ok(metadata)
}

impl RecordSource for Consumer {
    async fn run(&self) -> ClusterResult<()> {
        let reading = async {
            let (metadata, positions) = (self.keep_metadata_current(), self.keep_positions_known());
            tokio::try_join!(
                metadata,
                positions,
                self.keep_fetching(),
                self.watch_ends_of_others()
            )
            .map(drop)
        };
        // Only the last branch ever ends.
        let committed = tokio::select! {
            () = self.report_failure(reading) => Ok(()),
            () = self.report_failure(self.stay_in_group()) => Ok(()),
            committed = self.commit_until_stopped() => committed,
        };
        self.leave_group().await;
        committed
    }

    fn stop(&self) {
        self.progress.update(|progress| {
            progress.is_stopping = true;
            // Nothing more will be confirmed, so a member that is giving up partitions must not wait for it.
            progress.unconfirmed.clear();
        });
    }

    /// Waits for records. Returns false if there will be none, because all ends are reached.
    async fn ready(&self) -> ClusterResult<bool> {
        let outcome = |progress: &Progress| {
            // The records that were fetched before a failure are read first.
            if !progress.queue.is_empty() {
                Some(Ok(true))
            } else if let Some(failure) = &progress.failure {
                Some(Err(failure.clone()))
            } else if progress.is_at_end() {
                Some(Ok(false))
            } else {
                None
            }
        };
        self.progress.found(outcome).await
    }

    fn read(&self, visit: impl FnMut(&ConsumerRecord<'_>) -> Verdict) {
        self.progress.update(|progress| progress.read(visit));
    }

    /// The caller says that the records that it has read are processed, so their offsets may be committed.
    fn confirm(&self) {
        self.progress.update(Progress::confirm);
    }
}
