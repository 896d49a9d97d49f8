//! A consumer as a member of a group: what both protocols share.
//!
//! ```text
//! classic      JoinGroup, SyncGroup and Heartbeat
//! range        the assignor of a classic group's leader
//! heartbeats   the consumer protocol (KIP-848)
//! ```
//!
//! A member gives up a partition in three steps: it reads no more of it, waits until what was read is
//! confirmed, and commits that. Heartbeats go on meanwhile.

mod classic;
mod heartbeats;
mod range;

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::{Instant, timeout};
use uuid::Uuid;

use super::progress::Progress;
use super::settings::{GroupProtocol, GroupSettings, milliseconds};
use super::{Consumer, about_group, is_transient};
use crate::{ClusterError, ClusterResult, CoordinatorKind, Route, by_topic, check, text};
use kavka_concepts::TopicPartition;
use kavka_concepts::ids::uuid_text;
use kavka_protocol::ErrorCode;
use kavka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kavka_protocol::messages::{GroupId, OffsetCommitRequest, OffsetCommitResponse};

/// Later versions name topics by their ids.
const OFFSET_COMMIT_VERSION: i16 = 9;
pub(super) const LEAVE_EPOCH: i32 = -1;
/// A member that cannot say goodbye is removed when its session ends.
pub(super) const LEAVE_TIMEOUT: Duration = Duration::from_secs(2);
/// The interval of a new member's heartbeats until it has partitions. The coordinator does not hold a
/// heartbeat back until partitions are assigned, so the member has to ask again.
const EAGER_INTERVAL: Duration = Duration::from_millis(100);
/// A new member expects partitions until one heartbeat interval plus this time has passed. The extra time is
/// needed because a coordinator may put off the next assignment for a second.
const ASSIGNMENT_DELAY: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(super) struct Membership {
    member_id: String,
    /// The generation or the member epoch. It is 0 outside the group.
    epoch: i32,
    /// Only the consumer protocol uses these two: the partitions that the coordinator has assigned, and those
    /// that the member has taken over. Each is a topic id and an index.
    target: BTreeSet<(Uuid, i32)>,
    owned: BTreeSet<(Uuid, i32)>,
    /// Counts the changes of `target` and of `owned`.
    change_count: u64,
    /// Since when the member has been waiting in a rebalance, and the sum of its finished waits.
    waiting_since: Option<Instant>,
    waited: Duration,
}

impl Membership {
    pub(super) fn new() -> Self {
        Self {
            member_id: String::new(),
            epoch: 0,
            target: BTreeSet::new(),
            owned: BTreeSet::new(),
            change_count: 0,
            waiting_since: Some(Instant::now()),
            waited: Duration::ZERO,
        }
    }

    pub(super) fn rebalance_time(&self) -> Duration {
        self.waited
    }

    fn begin_waiting(&mut self) {
        self.waiting_since.get_or_insert_with(Instant::now);
    }

    fn end_waiting(&mut self) {
        if let Some(since) = self.waiting_since.take() {
            self.waited += since.elapsed();
        }
    }
}

impl GroupSettings {
    pub(super) fn route(&self) -> Route<'_> {
        Route::Coordinator(CoordinatorKind::Group, &self.id)
    }

    pub(super) fn group_id(&self) -> GroupId {
        GroupId(text(&self.id))
    }
}

/// A random UUID in base64.
pub(super) fn new_member_id() -> String {
    uuid_text(Uuid::from_u128(fastrand::u128(..)))
}

/// The time until the next heartbeat of a member without partitions, or `None` once it expects none.
pub(super) fn eager_interval(joined: Instant, interval: Duration) -> Option<Duration> {
    (joined.elapsed() < interval + ASSIGNMENT_DELAY).then_some(interval.min(EAGER_INTERVAL))
}

/// Judges the error of a heartbeat. With `Ok(true)` the member must join anew, and with `Ok(false)` it only
/// repeats the heartbeat. An error that neither can cure is returned, and the member gives up.
pub(super) fn must_rejoin(error: ClusterError) -> ClusterResult<bool> {
    match error.code() {
        ErrorCode::FencedMemberEpoch | ErrorCode::UnknownMemberId => Ok(true),
        _ if is_transient(&error) => Ok(false),
        _ => Err(error),
    }
}

impl Consumer {
    pub(super) async fn stay_in_group(&self) -> ClusterResult<()> {
        let Some(group) = &self.settings.group else {
            return Ok(());
        };
        // The member joins once metadata has arrived, and its subscription names a topic.
        let knows_topics =
            |progress: &Progress| progress.metadata_count > 0 && !progress.subscribed_topics().is_empty();
        self.progress.until(knows_topics).await;
        let result = match group.protocol {
            GroupProtocol::Classic => self.stay_in_classic_group(group).await,
            GroupProtocol::Consumer => self.stay_in_consumer_group(group).await,
        };
        self.progress.update(Progress::lose_partitions);
        result.map_err(|error| about_group(error, &group.id))
    }

    pub(super) async fn leave_group(&self) {
        let member_id = self
            .progress
            .get(|progress| progress.membership.member_id.clone());
        let Some(group) = &self.settings.group else {
            return;
        };
        if member_id.is_empty() {
            return;
        }
        let _ = match group.protocol {
            GroupProtocol::Classic => {
                timeout(LEAVE_TIMEOUT, self.leave_classic_group(group, &member_id)).await
            }
            GroupProtocol::Consumer => {
                timeout(LEAVE_TIMEOUT, self.leave_consumer_group(group, &member_id)).await
            }
        };
    }

    /// Returns the result of the last commit. An earlier one that fails is made good by the next.
    pub(super) async fn commit_until_stopped(&self) -> ClusterResult<()> {
        let stopped = || self.progress.until(|progress| progress.is_stopping);
        if let Some(group) = &self.settings.group
            && let Some(interval) = group.commit_interval
        {
            while timeout(interval, stopped()).await.is_err() {
                let _ = self.commit(group).await;
            }
            return self.commit(group).await;
        }
        stopped().await;
        Ok(())
    }

    /// Gives up the partitions: reads no more of them, waits until what was read is confirmed, and commits.
    async fn release(&self, group: &GroupSettings, partitions: &BTreeSet<TopicPartition>) {
        self.progress.update(|progress| {
            progress.is_assigned = false;
            progress.revoke(partitions);
        });
        let is_confirmed = |progress: &Progress| {
            let mut unconfirmed = progress.unconfirmed.keys();
            unconfirmed.all(|partition| !partitions.contains(partition))
        };
        // The wait and the commit each get half of the time that the group allows for a rebalance.
        let patience = milliseconds(group.rebalance_timeout_ms) / 2;
        let _ = timeout(patience, self.progress.until(is_confirmed)).await;
        if group.commit_interval.is_some() {
            // After a failure the next owner reads some records again.
            let _ = timeout(patience, self.commit(group)).await;
        }
        self.progress.update(|progress| progress.remove(partitions));
    }

    async fn commit(&self, group: &GroupSettings) -> ClusterResult<()> {
        // One commit runs at a time, so that an older one cannot overwrite a newer one.
        let _turn = self.commit_turn.acquire().await;
        // All attempts together get only the time of one request.
        let limit = self.cluster.settings().request_timeout;
        let cluster = self.cluster.with_timeouts(limit, limit);
        let mut retry = cluster.retry();
        // Each attempt takes the member epoch and the offsets anew.
        while let Some(request) = self.progress.get(|progress| commit_request(progress, group)) {
            let response = cluster
                .send_once(OFFSET_COMMIT_VERSION, group.route(), |_| request)
                .await;
            match response.and_then(check_commit) {
                Err(error) if is_transient(&error) || error.code() == ErrorCode::StaleMemberEpoch => {
                    cluster.forget_route(group.route());
                    retry.pause(&error).await?;
                }
                result => return result.map_err(|error| about_group(error, &group.id)),
            }
        }
        Ok(())
    }
}

/// The request that commits the confirmed position of each partition, or `None` if no partition has one.
fn commit_request(progress: &Progress, group: &GroupSettings) -> Option<OffsetCommitRequest> {
    let entries = progress.partitions.iter().filter_map(|(partition, followed)| {
        let position = followed.consumed?;
        let entry = OffsetCommitRequestPartition::default()
            .with_partition_index(partition.partition)
            .with_committed_offset(position.offset)
            .with_committed_leader_epoch(position.leader_epoch);
        Some((partition, entry))
    });
    let topics = by_topic(entries).map(|(name, entries)| {
        OffsetCommitRequestTopic::default()
            .with_name(name)
            .with_partitions(entries)
    });
    let request = OffsetCommitRequest::default()
        .with_group_id(group.group_id())
        .with_generation_id_or_member_epoch(progress.membership.epoch)
        .with_member_id(text(&progress.membership.member_id))
        .with_group_instance_id(group.instance_id.as_deref().map(text))
        .with_topics(topics.collect());
    (!request.topics.is_empty()).then_some(request)
}

/// The offsets of a deleted topic are of no use, so that error does not count.
fn check_commit(response: OffsetCommitResponse) -> Result<(), ClusterError> {
    let codes = response
        .topics
        .iter()
        .flat_map(|topic| &topic.partitions)
        .map(|partition| partition.error_code);
    let mut codes = codes.filter(|code| *code != ErrorCode::UnknownTopicOrPartition.code());
    codes.try_for_each(|code| check(code, None))
}
