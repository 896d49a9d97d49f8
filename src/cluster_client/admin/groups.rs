//! The calls that are the same for groups of all types.

use std::collections::BTreeMap;

use futures_util::future::try_join_all;

use crate::cluster_client::{
    ByPartition, Cluster, ClusterResult, CoordinatorKind, Route, by_topic, check, text,
};
use crate::log::TopicPartition;
use crate::protocol::ErrorCode;
use crate::protocol::messages::offset_fetch_request::{OffsetFetchRequestGroup, OffsetFetchRequestTopics};
use crate::protocol::messages::offset_fetch_response::OffsetFetchResponseGroup;
use crate::protocol::messages::{
    GroupId, ListGroupsRequest, ListGroupsResponse, OffsetFetchRequest, OffsetFetchResponse,
};

/// Later versions of OffsetFetch and OffsetCommit name topics by their ids.
const LAST_VERSION_WITH_TOPIC_NAMES: i16 = 9;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ListedGroup {
    pub(crate) group_id: String,
    /// It is empty for a group that only stores offsets.
    pub(crate) protocol_type: String,
    pub(crate) state: String,
    /// As the broker spells it: `classic`, `consumer`, `share` or `streams`.
    pub(crate) group_type: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct CommittedOffset {
    pub(crate) offset: i64,
    pub(crate) leader_epoch: i32,
    pub(crate) metadata: String,
}

impl Cluster {
    /// The groups of all brokers, each once, in the order of the responses.
    pub(crate) async fn list_groups(&self) -> ClusterResult<Vec<ListedGroup>> {
        let read = |response: ListGroupsResponse| check(response.error_code, None).map(|()| response.groups);
        let brokers = self.nodes().await?;
        let ask = |id| self.call(Route::Node(id), |_| ListGroupsRequest::default(), read);
        let lists = try_join_all(brokers.iter().map(|broker| ask(broker.id))).await?;
        // While a coordinator moves, two brokers may list its groups.
        let mut seen = std::collections::HashSet::new();
        let groups = lists
            .iter()
            .flatten()
            .filter(|it| seen.insert(it.group_id.as_str()));
        let groups = groups.map(|it| ListedGroup {
            group_id: it.group_id.to_string(),
            protocol_type: it.protocol_type.to_string(),
            state: it.group_state.to_string(),
            group_type: it.group_type.to_string(),
        });
        Ok(groups.collect())
    }

    /// The offsets of these partitions, or of all. Partitions without a commit are left out. With
    /// `require_stable`, it waits for the transactions that are committing offsets.
    pub(crate) async fn committed_offsets(
        &self,
        group: &str,
        partitions: Option<&[TopicPartition]>,
        require_stable: bool,
    ) -> ClusterResult<BTreeMap<TopicPartition, CommittedOffset>> {
        let topics = partitions.map(|partitions| {
            let topics = by_topic(partitions.iter().map(|it| (it, it.partition)));
            let topics = topics.map(|(name, indexes)| {
                OffsetFetchRequestTopics::default()
                    .with_name(name)
                    .with_partition_indexes(indexes)
            });
            topics.collect()
        });
        let wanted = OffsetFetchRequestGroup::default()
            .with_group_id(GroupId(text(group)))
            .with_topics(topics);
        let request = |_| offset_fetch_request(vec![wanted.clone()]).with_require_stable(require_stable);
        let read = |response: OffsetFetchResponse| {
            let found = response.groups.first();
            let offsets = offsets_of(found.ok_or(ErrorCode::CoordinatorNotAvailable)?)?.into_iter();
            offsets
                .map(|(partition, offset)| Ok((partition, offset?)))
                .collect::<ClusterResult<_>>()
        };
        let (route, mut retry) = (Route::Coordinator(CoordinatorKind::Group, group), self.retry());
        loop {
            let result = self.call_up_to(LAST_VERSION_WITH_TOPIC_NAMES, route, request, read);
            match result.await {
                Err(error) if error.code() == ErrorCode::UnstableOffsetCommit => retry.pause(&error).await?,
                result => return result,
            }
        }
    }
}

fn offset_fetch_request(groups: Vec<OffsetFetchRequestGroup>) -> OffsetFetchRequest {
    OffsetFetchRequest::default().with_groups(groups)
}

fn offsets_of(group: &OffsetFetchResponseGroup) -> ClusterResult<ByPartition<CommittedOffset>> {
    check(group.error_code, None)?;
    let mut offsets = ByPartition::new();
    for topic in &group.topics {
        let name = std::sync::Arc::<str>::from(topic.name.as_str());
        for it in &topic.partitions {
            let offset = check(it.error_code, None).map(|()| CommittedOffset {
                offset: it.committed_offset,
                leader_epoch: it.committed_leader_epoch,
                metadata: it.metadata.as_deref().unwrap_or_default().to_owned(),
            });
            if offset.is_err() || it.committed_offset >= 0 {
                offsets.insert(TopicPartition::new(name.clone(), it.partition_index), offset);
            }
        }
    }
    Ok(offsets)
}
