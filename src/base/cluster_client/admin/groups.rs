//! Lists and deletes groups of all types, and reads and changes their committed offsets.
//!
//! Each call has a closure that builds the request for the negotiated version, and one that reads the
//! response. `by_topic` groups pairs of a partition and its entry by topic, as requests list them.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::future::{BoxFuture, join_all, try_join_all};

use crate::coordinators::FIRST_OFFSET_FETCH_WITH_MANY_GROUPS;
use crate::{
    ByGroup, ByPartition, Cluster, ClusterError, ClusterResult, CoordinatorKind, Node, Route, by_topic,
    check, completed, text,
};
use kavka_concepts::TopicPartition;
use kavka_protocol::ErrorCode;
use kavka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kavka_protocol::messages::offset_delete_request::{
    OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use kavka_protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics,
};
use kavka_protocol::messages::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartitions, OffsetFetchResponseTopics,
};
use kavka_protocol::messages::{
    DeleteGroupsRequest, DeleteGroupsResponse, GroupId, ListGroupsRequest, ListGroupsResponse,
    OffsetCommitRequest, OffsetCommitResponse, OffsetDeleteRequest, OffsetDeleteResponse, OffsetFetchRequest,
    OffsetFetchResponse,
};
use kavka_protocol::private_tags::{GROUPS_OF_TOPICS_TAG, WITHOUT_STARTS_TAG};

const ANY_VERSION: i16 = i16::MAX;
/// Later versions of OffsetFetch and OffsetCommit name topics by their ids.
const LAST_VERSION_WITH_TOPIC_NAMES: i16 = 9;
const FIRST_VERSION_WITH_REQUIRE_STABLE: i16 = 7;
const FIRST_LIST_GROUPS_WITH_TAGS: i16 = 3;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListedGroup {
    pub group_id: String,
    /// It is empty for a group that only stores offsets.
    pub protocol_type: String,
    pub state: String,
    /// As the broker spells it: `classic`, `consumer`, `share` or `streams`.
    pub group_type: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CommittedOffset {
    pub offset: i64,
    pub leader_epoch: i32,
    pub metadata: String,
}

/// What a group has stored for each of its partitions, in the order of the response.
pub type GroupOffsets<T> = Vec<(TopicPartition, ClusterResult<T>)>;

type ErrorsByBroker = BTreeMap<i32, ClusterError>;

impl Cluster {
    /// The groups of all brokers, each once, in the order of the responses.
    pub async fn list_groups(&self) -> ClusterResult<Vec<ListedGroup>> {
        let brokers = self.nodes().await?;
        let lists = try_join_all(brokers.iter().map(|broker| self.groups_of(broker.id, &[]))).await?;
        Ok(each_once(lists))
    }

    /// Like [`Self::list_groups`], but without retries. It also returns the error of each broker that failed.
    pub fn list_reachable_groups(&self) -> BoxFuture<'_, ClusterResult<(Vec<ListedGroup>, ErrorsByBroker)>> {
        self.reachable_groups_for(&[])
    }

    /// If topics are named, kavka's brokers leave out groups that have neither members nor offsets on them.
    pub(crate) fn reachable_groups_for<'a>(
        &'a self,
        topics: &'a [String],
    ) -> BoxFuture<'a, ClusterResult<(Vec<ListedGroup>, ErrorsByBroker)>> {
        Box::pin(async move {
            let brokers = self.nodes().await?;
            let ask = async |broker: &Node| {
                self.only_at(broker.address.clone())
                    .groups_of(broker.id, topics)
                    .await
            };
            let answers = join_all(brokers.iter().map(ask)).await;
            let (mut lists, mut failures) = (Vec::new(), BTreeMap::new());
            for (broker, answer) in brokers.iter().zip(answers) {
                match answer {
                    Ok(list) => lists.push(list),
                    Err(error) => {
                        failures.insert(broker.id, error);
                    }
                }
            }
            Ok((each_once(lists), failures))
        })
    }

    async fn groups_of(&self, broker: i32, topics: &[String]) -> ClusterResult<Vec<ListedGroup>> {
        let read = |response: ListGroupsResponse| {
            check(response.error_code, None)?;
            let groups = response.groups.iter().map(|group| ListedGroup {
                group_id: group.group_id.to_string(),
                protocol_type: group.protocol_type.to_string(),
                state: group.group_state.to_string(),
                group_type: group.group_type.to_string(),
            });
            Ok(groups.collect())
        };
        let request = |version| {
            let mut request = ListGroupsRequest::default();
            if !topics.is_empty() && version >= FIRST_LIST_GROUPS_WITH_TAGS {
                request
                    .unknown_tagged_fields
                    .insert(GROUPS_OF_TOPICS_TAG, topics.join(",").into());
            }
            request
        };
        self.call(Route::Node(broker), request, read).await
    }

    /// The offsets of these partitions, or of all. Partitions without a commit are left out, and an error of
    /// one fails the call. With `require_stable`, it waits for the transactions that commit offsets,
    /// which brokers before Kafka 2.5 cannot.
    pub async fn committed_offsets(
        &self,
        group: &str,
        partitions: Option<&[TopicPartition]>,
        require_stable: bool,
    ) -> ClusterResult<BTreeMap<TopicPartition, CommittedOffset>> {
        let wanted = OffsetFetchRequestGroup::default()
            .with_group_id(GroupId(text(group)))
            .with_topics(partitions.map(topics_to_fetch));
        // Only `request` learns the version, so it leaves this note for `read`.
        let is_old = AtomicBool::new(false);
        let request = |version| {
            is_old.store(version < FIRST_OFFSET_FETCH_WITH_MANY_GROUPS, Ordering::Relaxed);
            offset_fetch_request(version, vec![wanted.clone()], require_stable)
        };
        let read = |response: OffsetFetchResponse| {
            let groups = match is_old.load(Ordering::Relaxed) {
                true => groups_in(response),
                false => response.groups,
            };
            let found = groups.first().ok_or(ErrorCode::CoordinatorNotAvailable)?;
            let offsets = offsets_of(found)?;
            if let Some(partitions) = partitions {
                require_answers(found, partitions)?;
            }
            offsets
                .into_iter()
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

    /// All offsets that each group has committed.
    pub async fn offsets_of_groups(&self, groups: &[String]) -> ByGroup<GroupOffsets<CommittedOffset>> {
        self.fetch_offsets(groups, false, None).await
    }

    /// Like [`Self::offsets_of_groups`], but without the starts that kavka shows where nothing is committed.
    pub async fn offsets_without_starts(&self, groups: &[String]) -> ByGroup<GroupOffsets<CommittedOffset>> {
        self.fetch_offsets(groups, false, Some(WITHOUT_STARTS_TAG)).await
    }

    /// Like [`Self::offsets_of_groups`], but from Kafka 2.5 on, a partition for which a transaction is
    /// committing an offset has the error UNSTABLE_OFFSET_COMMIT. This does not wait for the transaction.
    pub async fn stable_offsets_of_groups(
        &self,
        groups: &[String],
    ) -> ByGroup<GroupOffsets<CommittedOffset>> {
        self.fetch_offsets(groups, true, None).await
    }

    fn fetch_offsets<'a>(
        &'a self,
        groups: &'a [String],
        require_stable: bool,
        tag: Option<i32>,
    ) -> BoxFuture<'a, ByGroup<GroupOffsets<CommittedOffset>>> {
        Box::pin(async move {
            let wanted = |group| {
                OffsetFetchRequestGroup::default()
                    .with_group_id(group)
                    .with_topics(None)
                    .with_unknown_tagged_fields(tag.into_iter().map(|it| (it, Default::default())).collect())
            };
            let request = |version, groups: Vec<GroupId>| {
                offset_fetch_request(version, groups.into_iter().map(wanted).collect(), require_stable)
            };
            let read = |response: OffsetFetchResponse, _: &Node| {
                groups_in(response)
                    .iter()
                    .map(|group| (group.group_id.to_string(), offsets_of(group)))
                    .collect()
            };
            self.call_coordinators(LAST_VERSION_WITH_TOPIC_NAMES, groups, request, read)
                .await
        })
    }

    /// Commits offsets from outside the group. The coordinator refuses that while the group has members.
    pub async fn alter_committed_offsets(
        &self,
        group: &str,
        offsets: &[(TopicPartition, i64)],
    ) -> ClusterResult<ByPartition<()>> {
        let plain = offsets
            .iter()
            .map(|(partition, offset)| (partition.clone(), *offset, String::new()));
        let offsets: Vec<_> = plain.collect();
        self.commit_with_metadata(group, &offsets).await
    }

    /// Like [`Self::alter_committed_offsets`], with the metadata of each offset. It commits no leader epoch.
    pub fn commit_with_metadata<'a>(
        &'a self,
        group: &'a str,
        offsets: &'a [(TopicPartition, i64, String)],
    ) -> BoxFuture<'a, ClusterResult<ByPartition<()>>> {
        Box::pin(async move {
            let request = |_| {
                let entries = offsets.iter().map(|(partition, offset, metadata)| {
                    let entry =
                        OffsetCommitRequestPartition::default().with_partition_index(partition.partition);
                    let entry = entry.with_committed_metadata(Some(text(metadata)));
                    (partition, entry.with_committed_offset(*offset))
                });
                let topics = by_topic(entries).map(|(name, entries)| {
                    OffsetCommitRequestTopic::default()
                        .with_name(name)
                        .with_partitions(entries)
                });
                OffsetCommitRequest::default()
                    .with_group_id(GroupId(text(group)))
                    .with_topics(topics.collect())
            };
            let read = |response: OffsetCommitResponse| {
                let mut results = ByPartition::new();
                for topic in &response.topics {
                    for answer in &topic.partitions {
                        let partition = TopicPartition::new(topic.name.as_str(), answer.partition_index);
                        match check(answer.error_code, None) {
                            // The coordinator may have moved. Failing the whole attempt makes the call retry.
                            Err(error) if error.is_misrouted() => return Err(error),
                            result => {
                                results.insert(partition, result);
                            }
                        }
                    }
                }
                Ok(completed(
                    results,
                    offsets.iter().map(|(partition, ..)| partition.clone()),
                ))
            };
            let route = Route::Coordinator(CoordinatorKind::Group, group);
            self.call_up_to(LAST_VERSION_WITH_TOPIC_NAMES, route, request, read)
                .await
        })
    }

    pub fn delete_committed_offsets<'a>(
        &'a self,
        group: &'a str,
        partitions: &'a [TopicPartition],
    ) -> BoxFuture<'a, ClusterResult<ByPartition<()>>> {
        Box::pin(async move {
            let request = |_| {
                let entry = |index| OffsetDeleteRequestPartition::default().with_partition_index(index);
                let entries = partitions
                    .iter()
                    .map(|partition| (partition, entry(partition.partition)));
                let topics = by_topic(entries).map(|(name, entries)| {
                    OffsetDeleteRequestTopic::default()
                        .with_name(name)
                        .with_partitions(entries)
                });
                OffsetDeleteRequest::default()
                    .with_group_id(GroupId(text(group)))
                    .with_topics(topics.collect())
            };
            let read = |response: OffsetDeleteResponse| {
                check(response.error_code, None)?;
                let mut results = ByPartition::new();
                for topic in &response.topics {
                    for answer in &topic.partitions {
                        let partition = TopicPartition::new(topic.name.as_str(), answer.partition_index);
                        results.insert(partition, check(answer.error_code, None));
                    }
                }
                Ok(results)
            };
            self.call_coordinator(ANY_VERSION, group, request, read).await
        })
    }

    /// The coordinator refuses to delete a group that has members.
    pub async fn delete_groups(&self, groups: &[String]) -> ByGroup<()> {
        let request = |_, groups| DeleteGroupsRequest::default().with_groups_names(groups);
        let read = |response: DeleteGroupsResponse, _: &Node| {
            let results = response.results.iter();
            results
                .map(|result| (result.group_id.to_string(), check(result.error_code, None)))
                .collect()
        };
        self.call_coordinators(ANY_VERSION, groups, request, read).await
    }
}

/// While a coordinator moves, two brokers may list its groups.
fn each_once(lists: Vec<Vec<ListedGroup>>) -> Vec<ListedGroup> {
    let (mut groups, mut seen) = (Vec::new(), HashSet::new());
    for group in lists.into_iter().flatten() {
        let is_new = seen.insert(group.group_id.clone());
        if is_new {
            groups.push(group);
        }
    }
    groups
}

/// Adds an error for each of the `changes` that a response does not mention.
pub(super) fn with_left_out(
    mut results: ByPartition<()>,
    changes: &[(TopicPartition, i64)],
) -> ByPartition<()> {
    for (partition, _) in changes {
        results
            .entry(partition.clone())
            .or_insert_with(|| Err(ClusterError::left_out(partition)));
    }
    results
}

/// Fails if the response does not mention one of `partitions`. The caller would otherwise conclude that the
/// group has no commit for it.
fn require_answers(group: &OffsetFetchResponseGroup, partitions: &[TopicPartition]) -> ClusterResult<()> {
    let mut answered = HashSet::new();
    for topic in &group.topics {
        for answer in &topic.partitions {
            answered.insert((topic.name.as_str(), answer.partition_index));
        }
    }
    for partition in partitions {
        if !answered.contains(&(&*partition.topic, partition.partition)) {
            return Err(ClusterError::left_out(partition));
        }
    }
    Ok(())
}

fn topics_to_fetch(partitions: &[TopicPartition]) -> Vec<OffsetFetchRequestTopics> {
    let indexes = partitions
        .iter()
        .map(|partition| (partition, partition.partition));
    let topics = by_topic(indexes).map(|(name, indexes)| {
        OffsetFetchRequestTopics::default()
            .with_name(name)
            .with_partition_indexes(indexes)
    });
    topics.collect()
}

/// An old version asks only for the last of `groups`.
pub(super) fn offset_fetch_request(
    version: i16,
    mut groups: Vec<OffsetFetchRequestGroup>,
    require_stable: bool,
) -> OffsetFetchRequest {
    let request = OffsetFetchRequest::default()
        .with_require_stable(require_stable && version >= FIRST_VERSION_WITH_REQUIRE_STABLE);
    if version >= FIRST_OFFSET_FETCH_WITH_MANY_GROUPS {
        return request.with_groups(groups);
    }
    let group = groups.pop().unwrap_or_default();
    let old_form = |topic: OffsetFetchRequestTopics| {
        OffsetFetchRequestTopic::default()
            .with_name(topic.name)
            .with_partition_indexes(topic.partition_indexes)
    };
    request.with_group_id(group.group_id).with_topics(
        group
            .topics
            .map(|topics| topics.into_iter().map(old_form).collect()),
    )
}

/// The answer of an old version becomes a group without a name.
pub(super) fn groups_in(response: OffsetFetchResponse) -> Vec<OffsetFetchResponseGroup> {
    if !response.groups.is_empty() {
        return response.groups;
    }
    let topics = response.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.into_iter().map(|answer| {
            OffsetFetchResponsePartitions::default()
                .with_partition_index(answer.partition_index)
                .with_committed_offset(answer.committed_offset)
                .with_committed_leader_epoch(answer.committed_leader_epoch)
                .with_metadata(answer.metadata)
                .with_error_code(answer.error_code)
        });
        OffsetFetchResponseTopics::default()
            .with_name(topic.name)
            .with_partitions(partitions.collect())
    });
    let group = OffsetFetchResponseGroup::default().with_error_code(response.error_code);
    vec![group.with_topics(topics.collect())]
}

fn offsets_of(group: &OffsetFetchResponseGroup) -> ClusterResult<GroupOffsets<CommittedOffset>> {
    check(group.error_code, None)?;
    let mut offsets = Vec::new();
    for topic in &group.topics {
        let name = Arc::<str>::from(topic.name.as_str());
        for answer in &topic.partitions {
            let offset = check(answer.error_code, None).map(|()| CommittedOffset {
                offset: answer.committed_offset,
                leader_epoch: answer.committed_leader_epoch,
                metadata: answer.metadata.as_deref().unwrap_or_default().to_owned(),
            });
            let has_commit = answer.committed_offset >= 0;
            if has_commit || offset.is_err() {
                offsets.push((TopicPartition::new(name.clone(), answer.partition_index), offset));
            }
        }
    }
    Ok(offsets)
}
