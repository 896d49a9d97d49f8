//! Commits offsets through the group coordinator. A stable offset is never older than an acknowledged commit.

use std::collections::BTreeSet;
use std::ops::Range;

use super::super::world::World;
use super::admin::Topic;
use super::client::{Client, OpenConnection, pause, text, topic_of};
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
    for offset in (3..).step_by(4).take_while(|_| activity.goes_on()) {
        if fastrand::u8(..4) == 0 {
            let id = committer.guess_leader(&OFFSETS.partition(0));
            let (committed, fetched) = committer
                .commit_without_waiting(id, &partition, offset - 3..offset)
                .await;
            uncertain.extend((offset - 3..offset).filter(|it| !committed.contains(it)));
            acknowledged = committed.last().copied().unwrap_or(acknowledged);
            if let Some(found) = fetched.filter(|_| !committed.is_empty()) {
                let is_right = found == acknowledged || uncertain.contains(&found);
                let has_lost = committer.invariants.borrow().has_lost(OFFSETS.name);
                assert!(
                    is_right || has_lost,
                    "{found} is fetched behind the commit of {acknowledged}"
                );
            }
        }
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

fn commit_request(group: &str, partition: &TopicPartition, offset: i64) -> OffsetCommitRequest {
    let committed = OffsetCommitRequestPartition::default()
        .with_partition_index(partition.partition)
        .with_committed_offset(offset);
    let topic = OffsetCommitRequestTopic::default()
        .with_name(topic_of(partition))
        .with_partitions(vec![committed]);
    OffsetCommitRequest::default()
        .with_group_id(GroupId(text(group)))
        .with_topics(vec![topic])
}

fn fetch_request(group: &str, partition: &TopicPartition) -> OffsetFetchRequest {
    let topic = OffsetFetchRequestTopic::default()
        .with_name(topic_of(partition))
        .with_partition_indexes(vec![partition.partition]);
    OffsetFetchRequest::default()
        .with_group_id(GroupId(text(group)))
        .with_topics(Some(vec![topic]))
}

impl Client {
    /// Sends the commits and an OffsetFetch to this broker at once. Returns the offsets that were
    /// acknowledged, and the one that was fetched.
    pub async fn commit_without_waiting(
        &self,
        id: i32,
        partition: &TopicPartition,
        offsets: Range<i64>,
    ) -> (Vec<i64>, Option<i64>) {
        let mut acknowledged = Vec::new();
        let fetched = async {
            let connection = OpenConnection::to(id).await?;
            for offset in offsets.clone() {
                connection.send(
                    COMMIT_VERSION,
                    offset as i32,
                    &commit_request(GROUP, partition, offset),
                );
            }
            connection.send(FETCH_VERSION, -1, &fetch_request(GROUP, partition));
            for offset in offsets {
                let response = connection
                    .receive::<OffsetCommitRequest>(COMMIT_VERSION, offset as i32)
                    .await?;
                acknowledged.extend((response.topics[0].partitions[0].error_code == 0).then_some(offset));
            }
            let response = connection
                .receive::<OffsetFetchRequest>(FETCH_VERSION, -1)
                .await?;
            let found = response.topics.first()?.partitions.first()?;
            (found.error_code == 0).then_some(found.committed_offset)
        };
        let fetched = fetched.await;
        (acknowledged, fetched)
    }

    pub async fn commit_offset(&mut self, partition: &TopicPartition, offset: i64) -> Result<(), ErrorCode> {
        self.commit_offset_of(GROUP, partition, offset).await
    }

    pub async fn commit_offset_of(
        &mut self,
        group: &str,
        partition: &TopicPartition,
        offset: i64,
    ) -> Result<(), ErrorCode> {
        let request = commit_request(group, partition, offset);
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
        let request = fetch_request(group, partition).with_require_stable(true);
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
