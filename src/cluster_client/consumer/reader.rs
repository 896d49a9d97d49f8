//! The consumer: runs its parts side by side, and keeps its metadata and its positions current.
//!
//! The parts are the loops that `run` starts. They share `Progress`, and wait for each other's changes of it.
//! A `Pace` adds a growing pause between rounds of a loop that follow each other closely. A partition's *end*
//! is the offset at which reading stops, if the `Plan` has one.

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
use crate::cluster_client::{Cluster, ClusterError, ClusterResult, Metadata};
use crate::common::TopicPartition;
use crate::protocol::special_timestamps::{EARLIEST, LATEST};

/// A leader that does not answer holds up the positions of other leaders' partitions for this long.
const LOOK_UP_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(crate) struct Consumer {
    pub(super) cluster: Cluster,
    pub(super) settings: ConsumerSettings,
    subscription: Subscription,
    pub(super) progress: Watched<Progress>,
    /// Commits take turns, so that an older one cannot overwrite a newer one.
    pub(super) commit_turn: Semaphore,
}

impl Consumer {
    pub(crate) fn new(cluster: Cluster, settings: ConsumerSettings, plan: Plan) -> Self {
        Self {
            cluster,
            subscription: plan.subscription.clone(),
            progress: Watched::new(Progress::new(plan, settings.clone(), Membership::new())),
            settings,
            commit_turn: Semaphore::new(1),
        }
    }

    /// The time for which this member has had to wait for its partitions.
    pub(crate) fn rebalance_time(&self) -> Duration {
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
        let (mut pace, mut patience) = (Pace::new(), LOOK_UP_TIMEOUT);
        let open_count = |it: &Progress| it.partitions.values().filter(|it| it.needs_look_up()).count();
        loop {
            self.progress.until(|progress| progress.needs_positions).await;
            pace.next_round().await;
            self.progress.update(|progress| progress.needs_positions = false);
            // Each of the three flags is false after a transient error, which calls for another round.
            let has_committed = unless_transient(self.look_up_committed_offsets().await)?.is_some();
            let (began, open_before) = (Instant::now(), self.progress.get(open_count));
            let hasty = self.cluster.with_timeouts(patience, patience);
            let has_reset = unless_transient(self.reset_offsets(&hasty).await)?.is_some();
            let has_ends = unless_transient(self.shorten_ends(&hasty).await)?.is_some();
            // If the time ran out and no look-up was completed, the next round gets twice as long. A leader
            // that is only slow must get its time in the end.
            patience = match began.elapsed() >= patience && self.progress.get(open_count) >= open_before {
                true => (patience * 2).min(self.cluster.settings().request_timeout),
                false => LOOK_UP_TIMEOUT,
            };
            self.progress
                .update(|progress| progress.needs_positions |= !(has_committed && has_reset && has_ends));
        }
    }

    /// Lowers the end of each partition whose log may have become shorter. An end never rises, so what was
    /// written since the start stays unread.
    async fn shorten_ends(&self, cluster: &Cluster) -> ClusterResult<()> {
        let partitions: Vec<TopicPartition> = self.progress.get(|progress| {
            let doubted = progress.partitions.iter().filter(|(_, it)| it.is_end_in_doubt);
            doubted.map(|(it, _)| it.clone()).collect()
        });
        let ends = cluster
            .list_offsets(partitions, LATEST, self.settings.isolation_level)
            .await?;
        self.progress.update(|progress| {
            for (partition, end) in ends {
                let end = unless_transient(end).map_err(|error| about_topic(error, &partition.topic))?;
                match end.zip(progress.partitions.get_mut(&partition)) {
                    Some((end, followed)) => {
                        (followed.end, followed.is_end_in_doubt) = (followed.end.min(end), false)
                    }
                    None => progress.needs_metadata = true,
                }
            }
            Ok(())
        })
    }

    /// Lets a member without partitions end once the others have consumed everything.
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
            // `true` waits for open transactions that commit offsets.
            let committed = self
                .cluster
                .committed_offsets(&group.id, Some(&partitions), true)
                .await;
            let committed = unless_transient(committed).map_err(|error| about_group(error, &group.id))?;
            let committed = committed.unwrap_or_default();
            let offset_of = |partition| committed.get(partition).map_or(0, |it| it.offset.max(0));
            if ends.iter().all(|(partition, end)| offset_of(partition) >= *end) {
                self.progress.update(|progress| progress.is_group_at_end = true);
            }
        }
    }

    async fn look_up_committed_offsets(&self) -> ClusterResult<()> {
        let (removal_count, partitions) = self.progress.get(|progress| {
            let open = progress
                .partitions
                .iter()
                .filter(|(_, it)| it.next == Next::Committed);
            (
                progress.removal_count,
                open.map(|(it, _)| it.clone()).collect::<Vec<_>>(),
            )
        });
        let Some(group) = self.settings.group.as_ref().filter(|_| !partitions.is_empty()) else {
            return Ok(());
        };
        // `true` waits for open transactions that commit offsets.
        let committed = self
            .cluster
            .committed_offsets(&group.id, Some(&partitions), true)
            .await;
        let committed = committed.map_err(|error| about_group(error, &group.id))?;
        self.progress.update(|progress| {
            // If a partition or a topic was removed meanwhile, the answer may be outdated, so it asks again.
            if progress.removal_count != removal_count {
                progress.needs_positions = true;
                return Ok(());
            }
            for partition in &partitions {
                if let Some(found) = committed.get(partition).filter(|it| it.offset >= 0) {
                    let (offset, leader_epoch) = (found.offset, found.leader_epoch);
                    progress.seek(partition, Position { offset, leader_epoch })?;
                } else if let Some(followed) = progress.partitions.get_mut(partition) {
                    followed.next = Next::Reset(self.settings.offset_reset);
                }
            }
            Ok(())
        })
    }

    /// A partition without a leader is left for the round that follows the next metadata.
    async fn reset_offsets(&self, cluster: &Cluster) -> ClusterResult<()> {
        let mut by_reset = BTreeMap::<OffsetReset, BTreeSet<TopicPartition>>::new();
        let removal_count = self.progress.get(|progress| {
            for (partition, followed) in &progress.partitions {
                if let (Next::Reset(reset), Some(_)) = (followed.next, followed.leader) {
                    by_reset.entry(reset).or_default().insert(partition.clone());
                }
            }
            progress.removal_count
        });
        let mut found = Vec::new();
        for (reset, partitions) in by_reset {
            let offsets = self.offsets_for(cluster, reset, partitions).await?;
            found.extend(
                offsets
                    .into_iter()
                    .map(|(partition, offset)| (partition, reset, offset)),
            );
        }
        // One update sets them all. Otherwise records could be read and committed while another partition
        // still has no position to commit.
        self.progress.update(|progress| {
            if progress.removal_count != removal_count {
                progress.needs_positions = true;
                return Ok(());
            }
            for (partition, reset, offset) in found {
                let next = progress.partitions.get(&partition).map(|it| it.next);
                match unless_transient(offset).map_err(|error| about_topic(error, &partition.topic))? {
                    _ if next != Some(Next::Reset(reset)) => {}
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
                // If no record is new enough, the next one will be. The ends come first, so none is skipped.
                let mut offsets = list(LATEST).await?;
                let since = jiff::Timestamp::now()
                    .as_millisecond()
                    .saturating_sub(milliseconds);
                let found = list(since.max(0)).await?.into_iter();
                offsets.extend(found.filter(|(_, offset)| *offset != Ok(-1)));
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

    /// The other parts go on after a failure, because the last commit needs them.
    async fn report_failure(&self, part: impl Future<Output = ClusterResult<()>>) {
        if let Err(error) = part.await {
            self.progress.update(|progress| {
                progress.failure.get_or_insert(error);
            });
        }
        std::future::pending().await
    }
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
    let metadata = unless_transient(match subscription.names() {
        Some(names) if settings.creates_topics => cluster.metadata_creating(&names).await,
        names => cluster.metadata(names.as_deref()).await,
    })?;
    if let Some(cause) = metadata
        .as_ref()
        .and_then(|metadata| subscription.obstacle(metadata))
    {
        cluster.note_delay(Duration::ZERO, &cause);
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
            progress.unconfirmed.clear();
        });
    }

    /// Waits for records. Returns false if there will be none, because all ends are reached.
    async fn ready(&self) -> ClusterResult<bool> {
        let outcome = |progress: &Progress| match &progress.failure {
            _ if !progress.queue.is_empty() => Some(Ok(true)),
            Some(failure) => Some(Err(failure.clone())),
            None => progress.is_at_end().then_some(Ok(false)),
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
