//! Commits offsets through the group coordinator. A stable offset is never older than an acknowledged commit.

use std::collections::BTreeSet;

use super::super::world::World;
use super::admin::Topic;
use super::client::{Client, pause, text, topic_of};
use super::producers::PLAIN;
use super::{Activities, Activity, Workload};
use kavka_concepts::TopicPartition;
use kavka_protocol::ErrorCode;
use kavka_protocol::internal_topics::GROUP_METADATA_TOPIC;
use kavka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kavka_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use kavka_protocol::messages::{
    GroupId, OffsetCommitRequest, OffsetCommitResponse, OffsetFetchRequest, OffsetFetchResponse,
};

pub const OFFSETS: Topic = Topic {
    name: GROUP_METADATA_TOPIC,
    partitions: 1,
    is_compacted: true,
};
pub const GROUP: &str = "committer";
const COMMIT_VERSION: i16 = 8;
const FETCH_VERSION: i16 = 7;

pub struct OffsetCommits;

impl Workload for OffsetCommits {
    fn topics(&self) -> Vec<Topic> {
        vec![PLAIN, OFFSETS]
    }

    fn start(&self, world: &World, activities: &mut Activities) {
        activities.spawn(world, "a committer of offsets", keep_committing);
    }
}

async fn keep_committing(mut committer: Client, activity: &Activity) {
    // The reader has its own idea of the coordinator, so it can stay with one that is deposed.
    let mut reader = Client::new(committer.setup.clone(), committer.invariants.clone());
    let partition = PLAIN.partition(0);
    // A group without an offset has -1.
    let mut acknowledged = -1;
    // A commit without an acknowledgement may take effect at any later time.
    let mut uncertain = BTreeSet::new();
    for offset in (0..).take_while(|_| activity.goes_on()) {
        let is_committed = committer.commit_offset(&partition, offset).await.is_ok();
        if is_committed {
            acknowledged = offset;
        } else {
            uncertain.insert(offset);
        }
        if let Ok(found) = reader.fetch_stable_offset(GROUP, &partition).await {
            // If a fault was allowed to destroy records of the offsets topic, any offset may be found.
            assert!(
                found == acknowledged
                    || uncertain.contains(&found)
                    || reader.invariants.borrow().has_lost(OFFSETS.name),
                "the stable offset is {found}, but {acknowledged} was committed"
            );
            if is_committed {
                activity.count_success();
            }
        }
        pause(1..200).await;
    }
}

impl Client {
    pub async fn commit_offset(&mut self, partition: &TopicPartition, offset: i64) -> Result<(), ErrorCode> {
        self.commit_offset_of(GROUP, partition, offset).await
    }

    pub async fn commit_offset_of(
        &mut self,
        group: &str,
        partition: &TopicPartition,
        offset: i64,
    ) -> Result<(), ErrorCode> {
        let committed = OffsetCommitRequestPartition::default()
            .with_partition_index(partition.partition)
            .with_committed_offset(offset);
        let topic = OffsetCommitRequestTopic::default()
            .with_name(topic_of(partition))
            .with_partitions(vec![committed]);
        let request = OffsetCommitRequest::default()
            .with_group_id(GroupId(text(group)))
            .with_topics(vec![topic]);
        let error_of = |response: &OffsetCommitResponse| response.topics[0].partitions[0].error_code;
        // The coordinator is the leader of the only partition of the offsets topic.
        self.send(&OFFSETS.partition(0), COMMIT_VERSION, request, error_of)
            .await
            .map(drop)
    }

    /// Makes one attempt. A group without an offset has -1.
    pub async fn fetch_stable_offset(
        &mut self,
        group: &str,
        partition: &TopicPartition,
    ) -> Result<i64, ErrorCode> {
        let topic = OffsetFetchRequestTopic::default()
            .with_name(topic_of(partition))
            .with_partition_indexes(vec![partition.partition]);
        let request = OffsetFetchRequest::default()
            .with_group_id(GroupId(text(group)))
            .with_topics(Some(vec![topic]))
            .with_require_stable(true);
        let error_of = |response: &OffsetFetchResponse| match response.error_code {
            0 => response.topics[0].partitions[0].error_code,
            error => error,
        };
        let response = self
            .send(&OFFSETS.partition(0), FETCH_VERSION, request, error_of)
            .await?;
        Ok(response.topics[0].partitions[0].committed_offset)
    }
}
