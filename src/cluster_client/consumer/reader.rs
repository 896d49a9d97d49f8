//! The consumer: runs its parts side by side, and keeps its metadata and its positions current.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::sync::Semaphore;

use super::group::Membership;
use super::progress::{Next, Progress};
use super::records::Position;
use super::watched::{Pace, Watched};
use super::{
    ConsumerRecord, ConsumerSettings, OffsetReset, Plan, RecordSource, Subscription, Verdict, about_group,
    about_topic, unless_transient,
};
use crate::cluster_client::admin::offsets::{EARLIEST, LATEST};
use crate::cluster_client::{Cluster, ClusterError, ClusterResult};
use crate::log::TopicPartition;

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
        let (names, mut pace) = (self.subscription.names(), Pace::new());
        loop {
            let needed = self.progress.until(|progress| progress.needs_metadata);
            let _ = tokio::time::timeout(self.settings.metadata_max_age, needed).await;
            pace.next_round().await;
            let metadata = match &names {
                Some(names) if self.settings.creates_topics => self.cluster.metadata_creating(names).await,
                names => self.cluster.metadata(names.as_deref()).await,
            };
            if let Some(metadata) = unless_transient(metadata)? {
                self.progress.update(|progress| progress.learn(metadata))?;
            }
        }
    }

    async fn keep_positions_known(&self) -> ClusterResult<()> {
        let mut pace = Pace::new();
        loop {
            self.progress.until(|progress| progress.needs_positions).await;
            pace.next_round().await;
            self.progress.update(|progress| progress.needs_positions = false);
            let has_committed = unless_transient(self.look_up_committed_offsets().await)?.is_some();
            let has_reset = unless_transient(self.reset_offsets().await)?.is_some();
            self.progress
                .update(|progress| progress.needs_positions |= !(has_committed && has_reset));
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
        let committed = self
            .cluster
            .committed_offsets(&group.id, Some(&partitions), true)
            .await;
        let committed = committed.map_err(|error| about_group(error, &group.id))?;
        self.progress.update(|progress| {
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
    async fn reset_offsets(&self) -> ClusterResult<()> {
        let mut by_reset = BTreeMap::<OffsetReset, BTreeSet<TopicPartition>>::new();
        self.progress.get(|progress| {
            for (partition, followed) in &progress.partitions {
                if let (Next::Reset(reset), Some(_)) = (followed.next, followed.leader) {
                    by_reset.entry(reset).or_default().insert(partition.clone());
                }
            }
        });
        let mut found = Vec::new();
        for (reset, partitions) in by_reset {
            let offsets = self.offsets_for(reset, partitions).await?;
            found.extend(
                offsets
                    .into_iter()
                    .map(|(partition, offset)| (partition, reset, offset)),
            );
        }
        // One update sets them all, so that no record is read while a start that could be committed is open.
        self.progress.update(|progress| {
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
        reset: OffsetReset,
        partitions: BTreeSet<TopicPartition>,
    ) -> ClusterResult<BTreeMap<TopicPartition, ClusterResult<i64>>> {
        let list = |timestamp| {
            let level = self.settings.isolation_level;
            self.cluster
                .list_offsets(partitions.iter().cloned(), timestamp, level)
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
            self.progress
                .update(|progress| progress.failure = progress.failure.take().or(Some(error)));
        }
        std::future::pending().await
    }
}

impl RecordSource for Consumer {
    async fn run(&self) -> ClusterResult<()> {
        let reading = async {
            let (metadata, positions) = (self.keep_metadata_current(), self.keep_positions_known());
            tokio::try_join!(metadata, positions, self.keep_fetching()).map(drop)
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

    fn confirm(&self) {
        self.progress.update(Progress::confirm);
    }
}
