//! Lists groups and reads their positions. One that cannot be read holds up no other.

use std::collections::{BTreeMap, BTreeSet};

use super::{Group, GroupPositions, Positions, TopicIds};
use crate::completeness::{Judgement, Kind, Part};
use crate::outcomes::{Message, Outcome};
use crate::reading::{old_beginnings, partitions_of};
use crate::selection::Selection;
use crate::sentences::naming;
use kavka_cluster_client::admin::acls::ALL_ACLS;
use kavka_cluster_client::admin::groups::{CommittedOffset, GroupOffsets, ListedGroup};
use kavka_cluster_client::{ByGroup, Cluster, ClusterError, ClusterResult, Metadata, Route};
use kavka_concepts::TopicPartition;
use kavka_protocol::ErrorCode;
use kavka_protocol::internal_topics::GROUP_METADATA_TOPIC;
use kavka_protocol::messages::DescribeClusterRequest;
use kavka_security::acl::{AclFilter, AclOperation};

/// A running copy asks so often whether groups may be hidden from it.
pub const HIDDEN_GROUPS_SECONDS: u32 = 30;

/// What could be read, and the errors of the other groups.
pub struct PositionsRead {
    pub positions: Positions,
    pub failed: BTreeMap<Group, ClusterError>,
    /// Why the list of groups may have lacked some.
    pub unlisted: Option<ClusterError>,
}

impl PositionsRead {
    pub fn errors(&self) -> impl Iterator<Item = ClusterError> {
        let failed = self.failed.iter().map(|(group, error)| group.error(error));
        self.unlisted.iter().cloned().chain(failed)
    }

    pub fn check(&self) -> ClusterResult<()> {
        self.errors().next().map_or(Ok(()), Err)
    }

    pub fn whole(self) -> ClusterResult<Positions> {
        self.check().map(|()| self.positions)
    }
}

/// An old broker lists no states.
pub fn may_have_members(group: &ListedGroup) -> bool {
    !["empty", "dead"].contains(&group.state.to_lowercase().as_str())
}

/// Whether a topic had records at some time. That tells a topic that was just chosen or has just become
/// visible from one that was just created. A topic has the greatest age among its partitions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Age {
    Young,
    /// The topic was deleted, or the broker has not heard of it yet. The next look will tell.
    Absent,
    /// This may last, so the copy of a new topic does not wait for an answer, and takes it for old.
    Unreadable,
    Old,
}

/// It judges by the timestamps of the first records.
pub async fn ages_at<'t>(
    cluster: &Cluster,
    metadata: &Metadata,
    topics: &[&'t str],
    at_ms: i64,
) -> BTreeMap<&'t str, Age> {
    let partitions = |topic: &str| {
        metadata
            .topic(topic)
            .map(|it| partitions_of(topic, it))
            .unwrap_or_default()
    };
    let names = Vec::from_iter(topics.iter().flat_map(|topic| partitions(topic)));
    let are_old = old_beginnings(cluster, &names, at_ms).await.unwrap_or_default();
    let age_of = |name: &TopicPartition| match are_old.get(name) {
        Some(Ok(true)) => Age::Old,
        Some(Ok(false)) => Age::Young,
        Some(Err(error)) if error.code() == ErrorCode::UnknownTopicOrPartition => Age::Absent,
        _ => Age::Unreadable,
    };
    let age_of_topic = |topic| partitions(topic).iter().map(age_of).max().unwrap_or(Age::Young);
    topics.iter().map(|topic| (*topic, age_of_topic(topic))).collect()
}

/// Without Describe on the cluster, a list of groups silently lacks those that the user may not describe.
/// That is a loss, unless the user has named all groups and may describe each.
pub async fn hidden_groups(cluster: &Cluster, selection: &Selection) -> ClusterResult<Judgement> {
    let request = |_| DescribeClusterRequest::default().with_include_cluster_authorized_operations(true);
    let sees_all = match Box::pin(cluster.call(Route::Any, request, Ok)).await {
        Ok(it) if it.error_code == 0 && it.cluster_authorized_operations >= 0 => {
            it.cluster_authorized_operations & (1 << AclOperation::Describe as i32) != 0
        }
        Err(error) if error.code().is_retriable() => return Err(error),
        // Brokers before Kafka 2.8 lack that request, but DescribeAcls needs the same right.
        _ => {
            let filter = AclFilter {
                resource_name: Some(GROUP_METADATA_TOPIC),
                ..ALL_ACLS
            };
            match cluster.describe_acls(filter).await {
                Err(error) if error.code().is_retriable() => return Err(error),
                Err(error) => error.code() == ErrorCode::SecurityDisabled,
                Ok(_) => true,
            }
        }
    };
    let mut judgement = Judgement::default();
    let text = match selection.named_groups() {
        _ if sees_all => None,
        None => Some(Outcome::GroupsMayBeHidden.into()),
        Some(names) => {
            let mut hidden = BTreeSet::new();
            for (id, offsets) in Box::pin(cluster.offsets_of_groups(&names)).await {
                match offsets {
                    Err(error) if error.code() == ErrorCode::GroupAuthorizationFailed => {
                        _ = hidden.insert(id)
                    }
                    Err(error) if error.code().is_retriable() => return Err(error),
                    _ => {}
                }
            }
            naming(
                "This user may not describe these groups, so their committed offsets are not copied",
                hidden,
            )
            .map(Message::from)
        }
    };
    if let Some(text) = text {
        judgement.add(Kind::Unseen, Part::Groups, text);
    }
    Ok(judgement)
}

fn ids_of(groups: &[Group], is_wanted: fn(&&Group) -> bool) -> Vec<String> {
    groups.iter().filter(is_wanted).map(|it| it.id.clone()).collect()
}

pub async fn read(cluster: &Cluster, groups: &[Group], topics: &TopicIds) -> PositionsRead {
    let committed = Box::pin(cluster.offsets_of_groups(&ids_of(groups, |it| !it.is_share_group))).await;
    with_share_groups(cluster, groups, topics, committed).await
}

/// Like [`read`], but without the starts that kavka shows where a group has committed nothing. At a
/// destination, such a start must not keep a group from getting its position.
pub async fn read_committed(cluster: &Cluster, groups: &[Group], topics: &TopicIds) -> PositionsRead {
    let committed = Box::pin(cluster.offsets_without_starts(&ids_of(groups, |it| !it.is_share_group))).await;
    with_share_groups(cluster, groups, topics, committed).await
}

/// Like [`read`], but a position that an open transaction may still change is an error.
pub async fn read_stable(cluster: &Cluster, groups: &[Group], topics: &TopicIds) -> PositionsRead {
    let committed =
        Box::pin(cluster.stable_offsets_of_groups(&ids_of(groups, |it| !it.is_share_group))).await;
    with_share_groups(cluster, groups, topics, committed).await
}

async fn with_share_groups(
    cluster: &Cluster,
    groups: &[Group],
    topics: &TopicIds,
    committed: ByGroup<GroupOffsets<CommittedOffset>>,
) -> PositionsRead {
    let mut read = PositionsRead {
        positions: Positions::new(),
        failed: BTreeMap::new(),
        unlisted: None,
    };
    let mut add = |id, is_share_group, found: ClusterResult<GroupPositions>| match found {
        Ok(found) if found.is_empty() => {}
        Ok(found) => drop(read.positions.insert(Group { id, is_share_group }, found)),
        Err(error) if error.code() == ErrorCode::GroupIdNotFound => {}
        Err(error) => drop(read.failed.insert(Group { id, is_share_group }, error)),
    };
    for (id, offsets) in committed {
        add(
            id,
            false,
            offsets.and_then(|offsets| on_topics(offsets, topics, |it| Some((it.offset, it.metadata)))),
        );
    }
    for (id, offsets) in cluster
        .share_offsets(&ids_of(groups, |it| it.is_share_group))
        .await
    {
        add(
            id,
            true,
            offsets
                .and_then(|offsets| on_topics(offsets, topics, |it| Some((it.start_offset?, String::new())))),
        );
    }
    read
}

fn on_topics<T>(
    offsets: Vec<(TopicPartition, ClusterResult<T>)>,
    topics: &TopicIds,
    position: fn(T) -> Option<(i64, String)>,
) -> ClusterResult<GroupPositions> {
    let wanted = offsets
        .into_iter()
        .filter(|(name, _)| topics.contains_key(&*name.topic));
    wanted
        .filter_map(|(name, offset)| offset.map(|it| Some((name, position(it)?))).transpose())
        .collect()
}

/// The leader epoch of each partition of `__consumer_offsets`, or `None` where it has no leader.
async fn coordinator_epochs(cluster: &Cluster) -> ClusterResult<Vec<Option<i32>>> {
    let metadata = cluster.metadata(Some(&[GROUP_METADATA_TOPIC])).await?;
    let partitions = metadata.known_topics().flat_map(|(_, it)| &it.partitions);
    Ok(partitions.map(|it| it.leader.map(|_| it.leader_epoch)).collect())
}

impl Selection {
    /// The chosen groups of a cluster that can have positions.
    pub async fn groups_of(&self, cluster: &Cluster) -> ClusterResult<Vec<ListedGroup>> {
        let mut groups = Box::pin(cluster.list_groups()).await?;
        groups.retain(|it| self.has_group(&it.group_id));
        // Kafka Connect and schema registries use groups only to find each other.
        groups.retain(|it| !["connect", "sr"].contains(&it.protocol_type.as_str()));
        Ok(groups)
    }

    /// Like `groups_of`, and also says why the list may lack some. No broker lists a group whose coordinator
    /// is down, and none may list one that moves while the brokers are asked.
    pub async fn list_groups(
        &self,
        cluster: &Cluster,
    ) -> ClusterResult<(Vec<ListedGroup>, Option<ClusterError>)> {
        let before = coordinator_epochs(cluster).await?;
        let listed = match self.groups_of(cluster).await {
            Ok(listed) => listed,
            Err(error) => return Ok((Vec::new(), Some(error))),
        };
        let after = coordinator_epochs(cluster).await?;
        let may_lack_some = after.contains(&None) || (!before.is_empty() && before != after);
        let text = "A coordinator is down or has just moved, so not all groups can be listed.";
        Ok((
            listed,
            may_lack_some.then(|| ClusterError::api(ErrorCode::CoordinatorNotAvailable, text)),
        ))
    }

    /// Reads the positions of all chosen groups. A list can lack those whose coordinator is moving, so the
    /// `known` ones are asked for in any case.
    pub async fn read_positions(
        &self,
        cluster: &Cluster,
        mut known: BTreeSet<Group>,
        topics: &TopicIds,
    ) -> ClusterResult<PositionsRead> {
        let (listed, unlisted) = Box::pin(self.list_groups(cluster)).await?;
        let ids = BTreeSet::from_iter(listed.iter().map(|it| &it.group_id));
        known.retain(|group| self.has_group(&group.id) && !ids.contains(&group.id));
        known.extend(listed.iter().map(Group::from));
        let read = Box::pin(read(cluster, &Vec::from_iter(known), topics)).await;
        Ok(PositionsRead { unlisted, ..read })
    }
}
