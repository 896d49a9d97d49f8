//! A member of a group with the consumer protocol (KIP-848).
//!
//! One loop sends heartbeats, which report the owned partitions and bring the target assignment. Another
//! makes the owned partitions follow the target, and may have to wait for the application.
//!
//! Both loops share the consumer's `Progress`, whose `is_assigned` is false while more partitions are
//! expected.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use tokio::time::Instant;
use uuid::Uuid;

use super::{LEAVE_EPOCH, eager_interval, must_rejoin, new_member_id};
use crate::consumer::Consumer;
use crate::consumer::progress::Progress;
use crate::consumer::settings::{GroupSettings, milliseconds};
use crate::consumer::watched::Pace;
use crate::{ClusterResult, check, text, topic_name};
use kavka_concepts::TopicPartition;
use kavka_protocol::messages::consumer_group_heartbeat_request::TopicPartitions;
use kavka_protocol::messages::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse};

/// A heartbeat with this epoch asks to join.
const JOIN_EPOCH: i32 = 0;
/// With this epoch a static member keeps its partitions until its session ends.
const STATIC_LEAVE_EPOCH: i32 = -2;

impl Consumer {
    pub(super) async fn stay_in_consumer_group(&self, group: &GroupSettings) -> ClusterResult<()> {
        self.progress
            .update(|progress| progress.membership.member_id = new_member_id());
        tokio::select! {
            result = self.send_heartbeats(group) => result,
            () = self.follow_target(group) => Ok(()),
        }
    }

    async fn send_heartbeats(&self, group: &GroupSettings) -> ClusterResult<()> {
        let (mut pace, mut joined) = (Pace::new(), Instant::now());
        loop {
            let (request, reported_count) = self
                .progress
                .get(|progress| (self.heartbeat_of(progress, group), news_count(progress)));
            let response = match self.send_heartbeat(group, &request).await {
                Ok(response) => response,
                Err(error) => {
                    // A fatal error ends the loop here. After any other, the member tries again.
                    if must_rejoin(error)? {
                        self.progress.update(begin_again);
                    }
                    pace.next_round().await;
                    continue;
                }
            };
            if request.member_epoch == JOIN_EPOCH {
                joined = Instant::now();
            }
            let interval = milliseconds(response.heartbeat_interval_ms);
            let pause = self.progress.update(|progress| {
                receive(progress, response);
                if !progress.membership.target.is_empty() {
                    return interval;
                }
                // The target is empty. A member that has just joined still expects partitions, and asks
                // for them at a shorter interval.
                if let Some(shorter) = eager_interval(joined, interval) {
                    return shorter;
                }
                // The member expects no more, so its empty assignment counts as complete.
                progress.is_assigned |= progress.partitions.is_empty();
                interval
            });
            // A change is reported at once, without waiting for the interval.
            let has_news = |progress: &Progress| news_count(progress) != reported_count;
            let _ = tokio::time::timeout(pause, self.progress.until(has_news)).await;
        }
    }

    /// Each heartbeat says everything, so none depends on whether the last one has arrived.
    fn heartbeat_of(&self, progress: &Progress, group: &GroupSettings) -> ConsumerGroupHeartbeatRequest {
        let mut owned = BTreeMap::<Uuid, Vec<i32>>::new();
        for (topic_id, index) in &progress.membership.owned {
            owned.entry(*topic_id).or_default().push(*index);
        }
        let owned = owned.into_iter();
        let owned = owned.map(|(id, indexes)| {
            TopicPartitions::default()
                .with_topic_id(id)
                .with_partitions(indexes)
        });
        let topics = progress.subscribed_topics();
        heartbeat(group, &progress.membership.member_id, progress.membership.epoch)
            .with_rack_id(self.settings.rack.as_deref().map(text))
            .with_rebalance_timeout_ms(group.rebalance_timeout_ms)
            .with_subscribed_topic_names(Some(topics.iter().map(|name| topic_name(name)).collect()))
            .with_server_assignor(group.remote_assignor.as_deref().map(text))
            .with_topic_partitions(Some(owned.collect()))
    }

    async fn send_heartbeat(
        &self,
        group: &GroupSettings,
        request: &ConsumerGroupHeartbeatRequest,
    ) -> ClusterResult<ConsumerGroupHeartbeatResponse> {
        let read = |response: ConsumerGroupHeartbeatResponse| {
            check(response.error_code, response.error_message.as_ref()).map(|()| response)
        };
        self.cluster.call(group.route(), |_| request.clone(), read).await
    }

    /// Releases the partitions that have left the target, and only then takes over the new ones.
    async fn follow_target(&self, group: &GroupSettings) {
        loop {
            let (seen_count, wanted, revoked) = self.progress.get(|progress| {
                let wanted = named_target(progress);
                let mut revoked = progress.all_partitions();
                revoked.retain(|partition| !wanted.contains_key(partition));
                (news_count(progress), wanted, revoked)
            });
            if !revoked.is_empty() {
                self.release(group, &revoked).await;
                continue;
            }
            self.progress.update(|progress| take_over(progress, wanted));
            self.progress
                .until(|progress| news_count(progress) != seen_count)
                .await;
        }
    }

    pub(super) async fn leave_consumer_group(
        &self,
        group: &GroupSettings,
        member_id: &str,
    ) -> ClusterResult<()> {
        let epoch = match group.instance_id {
            Some(_) => STATIC_LEAVE_EPOCH,
            None => LEAVE_EPOCH,
        };
        self.send_heartbeat(group, &heartbeat(group, member_id, epoch))
            .await
            .map(drop)
    }
}

fn heartbeat(group: &GroupSettings, member_id: &str, epoch: i32) -> ConsumerGroupHeartbeatRequest {
    ConsumerGroupHeartbeatRequest::default()
        .with_group_id(group.group_id())
        .with_member_id(text(member_id))
        .with_member_epoch(epoch)
        .with_instance_id(group.instance_id.as_deref().map(text))
}

/// This grows whenever the target, the owned partitions or the subscribed topics may have changed.
fn news_count(progress: &Progress) -> u64 {
    progress.membership.change_count + progress.metadata_count
}

fn receive(progress: &mut Progress, response: ConsumerGroupHeartbeatResponse) {
    let membership = &mut progress.membership;
    membership.epoch = response.member_epoch;
    if let Some(member_id) = response.member_id.filter(|id| !id.is_empty()) {
        membership.member_id = member_id.to_string();
    }
    if let Some(assignment) = response.assignment {
        let topics = assignment.topic_partitions.iter();
        let target = topics
            .flat_map(|topic| topic.partitions.iter().map(|index| (topic.topic_id, *index)))
            .collect();
        if membership.target != target {
            membership.target = target;
            membership.change_count += 1;
        }
    }
}

/// Drops all partitions, commits nothing, and makes the next heartbeat a join. The time of the rebalance
/// counts from here until `take_over` gets partitions.
fn begin_again(progress: &mut Progress) {
    progress.lose_partitions();
    let membership = &mut progress.membership;
    membership.epoch = JOIN_EPOCH;
    membership.target.clear();
    membership.owned.clear();
    membership.change_count += 1;
    membership.begin_waiting();
}

/// The target names topics by their ids. This returns its partitions by name, each with its topic id, and
/// leaves out the topics whose names are not known yet.
fn named_target(progress: &Progress) -> BTreeMap<TopicPartition, Uuid> {
    let mut names: HashMap<Uuid, &Arc<str>> = HashMap::new();
    // A partition that is being read keeps its name, even if the last metadata lacks its topic.
    for (partition, followed) in &progress.partitions {
        names.insert(followed.topic_id, &partition.topic);
    }
    for (name, topic) in &progress.topics {
        names.insert(topic.id, name);
    }
    let mut named = BTreeMap::new();
    for &(topic_id, index) in &progress.membership.target {
        if let Some(&name) = names.get(&topic_id) {
            named.insert(TopicPartition::new(Arc::clone(name), index), topic_id);
        }
    }
    named
}

/// Makes `wanted` the owned partitions. They are only a part of the target while a topic's name is unknown.
fn take_over(progress: &mut Progress, wanted: BTreeMap<TopicPartition, Uuid>) {
    let owned: BTreeSet<(Uuid, i32)> = wanted
        .iter()
        .map(|(partition, id)| (*id, partition.partition))
        .collect();
    let is_complete = owned == progress.membership.target;
    progress.needs_metadata |= !is_complete;
    // Whether an empty assignment is complete is decided in `send_heartbeats`.
    if !owned.is_empty() {
        progress.is_assigned = is_complete;
        progress.membership.end_waiting();
    }
    if owned != progress.membership.owned {
        progress.membership.owned = owned;
        progress.membership.change_count += 1;
    }
    progress.assign(wanted.into_keys());
}
