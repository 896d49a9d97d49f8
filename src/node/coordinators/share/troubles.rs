//! Reports the share groups that lose records at the delivery limit, and those whose dead letters wait.
//!
//! A record is lost if it is given up at that limit in a group without a dead-letter topic. Losses outlive
//! the group's sessions. All times are from the monotonic clock.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use futures_util::future::join_all;
use kavka_io::clock::MonotonicMs;
use tokio::time::{Instant, timeout_at};
use uuid::Uuid;

use super::dead_letters::check_topic;
use super::service::SharePartitionService;
use super::window::{GiveUpReason, GivenUp};
use kavka_concepts::ConfigResourceType;
use kavka_concepts::node_report::{TROUBLES_OF_A_KIND_MAX, TroubleKind};
use kavka_concepts::trouble_list::TroubleList;
use kavka_coordinator::share::{SharePartitionKey, StateOperation};
use kavka_protocol::StrBytes;

/// A loss is reported for this long.
const MEMORY_MS: i64 = 3_600_000;
/// The losses within this time are counted together.
const BUCKET_MS: i64 = 60_000;
/// Dead letters are reported only after waiting this long. A short wait for a new topic or leader is normal.
const LETTER_PATIENCE_MS: i64 = 2000;

#[derive(Default)]
pub(super) struct TopicLosses {
    /// The partition of the latest loss.
    partition: i32,
    /// That partition's state epoch at the time. A reset of the group raises it.
    state_epoch: i32,
    /// The beginning of each bucket with the number of its records, the oldest first.
    buckets: VecDeque<(MonotonicMs, u64)>,
}

/// The losses by group and topic id.
pub(super) type RecentLosses = BTreeMap<(StrBytes, Uuid), TopicLosses>;

impl TopicLosses {
    /// Returns false if no loss is left.
    fn forget_old(&mut self, now_ms: MonotonicMs) -> bool {
        self.buckets.retain(|(time_ms, _)| now_ms - time_ms < MEMORY_MS);
        !self.buckets.is_empty()
    }
}

impl SharePartitionService {
    fn has_dead_letters(&self, group_id: &str) -> bool {
        self.settings_of(group_id).rules.has_dead_letters
    }

    /// Counts `records` if they are a loss.
    pub(super) fn note_given_up(&self, key: &SharePartitionKey, state_epoch: i32, records: &GivenUp) {
        let is_at_limit = matches!(
            records.reason,
            GiveUpReason::Released | GiveUpReason::LockExpired | GiveUpReason::SessionEnded
        );
        if !is_at_limit || self.has_dead_letters(&key.group_id) {
            return;
        }
        let (name, now_ms) = (
            (key.group_id.clone(), key.topic_id),
            self.parts.clock.monotonic_ms(),
        );
        let mut recent = self.recent_losses.lock();
        // A new entry needs room. If forgetting the old losses makes none, this loss is not reported.
        if !recent.contains_key(&name) {
            recent.retain(|_, losses| losses.forget_old(now_ms));
            if recent.len() >= TROUBLES_OF_A_KIND_MAX {
                return;
            }
        }
        let losses = recent.entry(name).or_default();
        // Another state epoch shows that the group has been reset, so its earlier losses no longer count.
        // Each partition has its own state epoch, so only those of the same partition can be compared.
        if losses.partition == key.partition && losses.state_epoch != state_epoch {
            losses.buckets.clear();
        }
        (losses.partition, losses.state_epoch) = (key.partition, state_epoch);
        losses.forget_old(now_ms);
        let count = records.offsets.end.abs_diff(records.offsets.start);
        match losses.buckets.back_mut() {
            Some((time_ms, sum)) if now_ms - *time_ms < BUCKET_MS => *sum += count,
            _ => losses.buckets.push_back((now_ms, count)),
        }
    }

    /// `patience` limits the wait for the share coordinators.
    pub async fn add_troubles(&self, list: &mut TroubleList, patience: Duration) {
        self.add_waiting_letters(list);
        self.add_unfit_topics(list);
        self.forget_losses_of_reset_groups(patience).await;
        self.report_or_forget_losses(list);
    }

    /// Forgets the losses that are old, whose topic is deleted, or whose group now has a dead-letter topic.
    fn report_or_forget_losses(&self, list: &mut TroubleList) {
        let image = self.parts.metadata.image();
        self.recent_losses.lock().retain(|(group_id, topic_id), losses| {
            let has_recent = losses.forget_old(list.monotonic_ms);
            if !has_recent || self.has_dead_letters(group_id) {
                return false;
            }
            let Some(topic) = image.topics.by_id(*topic_id) else {
                return false;
            };
            let kind = TroubleKind::ShareGivesUp {
                group: group_id.to_string(),
                topic: topic.name.to_string(),
                records: losses.buckets.iter().map(|(_, count)| count).sum(),
            };
            list.add(losses.buckets.front().map(|(time_ms, _)| *time_ms), kind);
            true
        });
    }

    /// A reset or a deletion changes only the stored state, so the share coordinators are asked. The losses
    /// of a group stay if its coordinator does not answer in time.
    async fn forget_losses_of_reset_groups(&self, patience: Duration) {
        let deadline = Instant::now() + patience;
        let latest_loss = |((group_id, topic_id), losses): (&(StrBytes, Uuid), &TopicLosses)| {
            let key = SharePartitionKey {
                group_id: group_id.clone(),
                topic_id: *topic_id,
                partition: losses.partition,
            };
            (key, losses.state_epoch)
        };
        let known = Vec::from_iter(self.recent_losses.lock().iter().map(latest_loss));
        let mut checks = Vec::new();
        for (key, state_epoch) in known {
            let name = (key.group_id.clone(), key.topic_id);
            checks.push(async move {
                let read = self
                    .parts
                    .persister
                    .execute(&key, StateOperation::ReadSummary, deadline);
                // A deletion leaves no start offset, and a reset raises the state epoch.
                if let Ok(Ok(stored)) = timeout_at(deadline, read).await
                    && (stored.start_offset < 0 || stored.state_epoch != state_epoch)
                {
                    self.recent_losses.lock().remove(&name);
                }
            });
        }
        join_all(checks).await;
    }

    /// Reports the groups whose dead-letter topic would take no letters. A group may name any topic, so
    /// without this check, nobody would notice before the first letter fails.
    fn add_unfit_topics(&self, list: &mut TroubleList) {
        let (config, image) = (self.parts.config.load(), self.parts.metadata.image());
        let resources = image.configs.iter().map(|(resource, _)| resource);
        for group in resources.filter(|resource| resource.resource_type == ConfigResourceType::Group) {
            if let Some(topic) = self.settings_of(&group.name).dead_letter_topic()
                && self.has_dead_letters(&group.name)
                && let Err(failure) = check_topic(&config, &image, topic)
            {
                let (group, topic, obstacle) = (group.name.to_string(), topic.to_owned(), failure.obstacle);
                list.add(
                    None,
                    TroubleKind::DeadLetterTopicUnfit {
                        group,
                        topic,
                        obstacle,
                    },
                );
            }
        }
    }

    /// Adds one trouble for each group, which is that of the partition that has waited longest.
    fn add_waiting_letters(&self, list: &mut TroubleList) {
        let partitions = Vec::from_iter(self.table.lock().partitions.values().cloned());
        // The partitions are sorted by group.
        for of_group in partitions.chunk_by(|one, other| one.key.group_id == other.key.group_id) {
            let obstacles = of_group.iter().filter_map(|shared| {
                let state = shared.state.lock();
                match state.closed {
                    None => state.letter_obstacle.clone(),
                    Some(_) => None,
                }
            });
            let group_id = &of_group[0].key.group_id;
            if let Some((since_ms, obstacle)) = obstacles.min_by_key(|(since_ms, _)| *since_ms)
                && list.monotonic_ms - since_ms >= LETTER_PATIENCE_MS
                && let Some(topic) = self.settings_of(group_id).dead_letter_topic()
            {
                let (group, topic) = (group_id.to_string(), topic.to_owned());
                list.add(
                    Some(since_ms),
                    TroubleKind::DeadLettersWait {
                        group,
                        topic,
                        obstacle,
                    },
                );
            }
        }
    }
}
