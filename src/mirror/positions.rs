//! Reads the positions of groups at the source, and commits them at the destination.
//!
//! A commit has no leader epoch, because the destination has its own. It is no transaction, since only a
//! plain commit is refused while the group has members.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt, stream};
use tokio::time::Instant;

use crate::check::some_of;
use crate::destination::Destination;
use crate::error::{At, refuse};
use crate::reading::about;
use crate::settings::Selection;
use crate::{Mirror, MirrorResult, SIDE_BY_SIDE};
use kavka_cluster_client::admin::groups::ListedGroup;
use kavka_cluster_client::mirror_state::{Change, GroupEntry, Position, State, of_topic};
use kavka_cluster_client::{Cluster, ClusterError, ClusterResult};
use kavka_concepts::TopicPartition;
use kavka_protocol::ErrorCode;
use kavka_protocol::internal_topics::GROUP_METADATA_TOPIC;

/// No coordinator can fence a copier. So it sends a commit only for this long after the state has allowed it,
/// and a promotion waits longer before it commits.
pub(crate) const COMMIT_SECONDS: u32 = 2;
/// So many groups can be committed well within that time.
pub(crate) const GROUPS_AT_ONCE: usize = 200;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Group {
    pub id: String,
    pub is_share_group: bool,
}

/// Each offset has its metadata.
pub(crate) type GroupPositions = BTreeMap<TopicPartition, (i64, String)>;
pub(crate) type Positions = BTreeMap<Group, GroupPositions>;
/// The names of topics, and their ids at the destination.
pub(crate) type TopicIds = BTreeMap<String, String>;

impl From<&ListedGroup> for Group {
    fn from(listed: &ListedGroup) -> Self {
        Self {
            id: listed.group_id.clone(),
            is_share_group: listed.protocol_type == "share",
        }
    }
}

/// False if somebody else has committed `found`.
pub(crate) fn is_own(position: &Position, found: Option<i64>) -> bool {
    found.is_none() || found == position.offset || found == position.previous
}

pub(crate) fn offset_in(positions: &Positions, group: &Group, name: &TopicPartition) -> Option<i64> {
    Some(positions.get(group)?.get(name)?.0)
}

/// All that the state has of the groups on these topics.
pub(crate) fn stored(
    state: &State,
    topics: &TopicIds,
) -> BTreeMap<Group, BTreeMap<TopicPartition, Position>> {
    let mut groups = BTreeMap::<_, BTreeMap<_, _>>::new();
    for (name, topic_id) in topics {
        for (id, entry) in of_topic(&state.positions, topic_id) {
            let group = Group {
                id: id.to_owned(),
                is_share_group: entry.is_share_group,
            };
            let positions = entry
                .partitions
                .iter()
                .map(|(index, it)| (TopicPartition::new(name.as_str(), *index), it.clone()));
            groups.entry(group).or_default().extend(positions);
        }
    }
    groups
}

/// Lets `change` work on what the state has for each of `positions` that is on one of `topics`.
pub(crate) fn changes(
    state: &State,
    topics: &TopicIds,
    positions: &Positions,
    mut change: impl FnMut(&Group, &TopicPartition, &(i64, String), &mut Position),
) -> Vec<Change> {
    let mut entries = BTreeMap::<String, GroupEntry>::new();
    for (group, positions) in positions {
        for (name, position) in positions {
            let Some(topic_id) = topics.get(&*name.topic) else {
                continue;
            };
            let entry = entries.entry(format!("{topic_id}/{}", group.id));
            let entry = entry.or_insert_with_key(|key| state.positions.get(key).cloned().unwrap_or_default());
            entry.is_share_group = group.is_share_group;
            change(
                group,
                name,
                position,
                entry.partitions.entry(name.partition).or_default(),
            );
        }
    }
    let changed = entries
        .iter()
        .filter(|(key, entry)| state.positions.get(*key) != Some(entry));
    changed.map(|(key, entry)| Change::put(key, entry)).collect()
}

/// What could be read, and the errors of the other groups.
pub(crate) struct PositionsRead {
    pub positions: Positions,
    pub failed: BTreeMap<Group, ClusterError>,
    may_lack_groups: bool,
}

impl PositionsRead {
    pub fn check(&self) -> ClusterResult<()> {
        if self.may_lack_groups {
            let text = "A coordinator is down, so not all groups can be listed.";
            return Err(ClusterError::api(ErrorCode::CoordinatorNotAvailable, text));
        }
        self.failed
            .iter()
            .try_for_each(|(group, error)| Err(about(format_args!("the group {}", group.id), error)))
    }

    pub fn whole(self) -> ClusterResult<Positions> {
        self.check().map(|()| self.positions)
    }
}

/// With `is_final`, a position that an open transaction may still change is an error.
pub(crate) async fn read(
    cluster: &Cluster,
    groups: &[Group],
    topics: &TopicIds,
    is_final: bool,
) -> PositionsRead {
    let ids = |shares| {
        Vec::from_iter(
            groups
                .iter()
                .filter(|it| it.is_share_group == shares)
                .map(|it| it.id.clone()),
        )
    };
    let committed = match is_final {
        true => Box::pin(cluster.stable_offsets_of_groups(&ids(false))).await,
        false => Box::pin(cluster.offsets_of_groups(&ids(false))).await,
    };
    let mut read = PositionsRead {
        positions: Positions::new(),
        failed: BTreeMap::new(),
        may_lack_groups: false,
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
    for (id, offsets) in Box::pin(cluster.share_offsets(&ids(true))).await {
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

impl Selection {
    /// The chosen groups of a cluster that can have positions.
    pub(crate) async fn groups_of(&self, cluster: &Cluster) -> ClusterResult<Vec<ListedGroup>> {
        let mut groups = Box::pin(cluster.list_groups()).await?;
        groups.retain(|it| self.has_group(&it.group_id));
        // Kafka Connect and schema registries use groups only to find each other.
        groups.retain(|it| !["connect", "sr"].contains(&it.protocol_type.as_str()));
        Ok(groups)
    }

    /// Reads the positions of all chosen groups. A list can lack those whose coordinator is moving, so the
    /// `known` ones are asked for in any case.
    pub(crate) async fn read_positions(
        &self,
        cluster: &Cluster,
        mut known: BTreeSet<Group>,
        topics: &TopicIds,
    ) -> ClusterResult<PositionsRead> {
        let listed = self.groups_of(cluster).await?;
        let metadata = cluster.metadata(Some(&[GROUP_METADATA_TOPIC])).await?;
        let may_lack_groups = metadata
            .known_topics()
            .any(|(_, it)| it.partitions.iter().any(|it| it.leader.is_none()));
        let ids = BTreeSet::from_iter(listed.iter().map(|it| &it.group_id));
        known.retain(|group| self.has_group(&group.id) && !ids.contains(&group.id));
        known.extend(listed.iter().map(Group::from));
        let read = Box::pin(read(cluster, &Vec::from_iter(known), topics, false)).await;
        Ok(PositionsRead {
            may_lack_groups,
            ..read
        })
    }
}

impl Mirror {
    /// Names the groups that read these topics, but that the mirror's file leaves out.
    pub(crate) async fn unchosen_groups(&self, topics: &TopicIds) -> MirrorResult<Option<String>> {
        let listed = Box::pin(self.source.list_groups()).await.at_source()?;
        let groups = Vec::from_iter(
            listed
                .iter()
                .filter(|it| !self.settings.has_group(&it.group_id))
                .map(Group::from),
        );
        let found = read(&self.source, &groups, topics, false).await.positions;
        Ok((!found.is_empty()).then(|| {
            format!(
                "The file leaves out groups that read these topics, so they get no positions: {}.",
                some_of(found.into_keys().map(|it| it.id))
            )
        }))
    }
}

impl Destination {
    /// Sends nothing after `deadline`, not even if the process was paused.
    pub async fn commit(
        &self,
        positions: &Positions,
        deadline: Option<Instant>,
    ) -> BTreeMap<Group, MirrorResult> {
        let commit = async |group: &Group, positions: &GroupPositions| {
            let mut commit = Box::pin(self.commit_group(group, positions));
            let guarded = std::future::poll_fn(|context| {
                match deadline.is_some_and(|deadline| Instant::now() > deadline) {
                    true => Err(ErrorCode::RequestTimedOut.into()).into(),
                    false => commit.as_mut().poll(context),
                }
            });
            match guarded.await {
                Err(error)
                    if matches!(
                        error.code(),
                        ErrorCode::UnknownMemberId
                            | ErrorCode::NonEmptyGroup
                            | ErrorCode::RebalanceInProgress
                    ) =>
                {
                    refuse!(
                        "The group {} has members at the destination, so it cannot get its positions. Stop them, or leave the group out.",
                        group.id
                    )
                }
                result => result
                    .map_err(|error| about(format_args!("the group {}", group.id), &error))
                    .at_destination(),
            }
        };
        let commits = stream::iter(positions)
            .map(async |(group, positions)| (group.clone(), commit(group, positions).await));
        commits.buffer_unordered(SIDE_BY_SIDE).collect().await
    }

    async fn commit_group(&self, group: &Group, positions: &GroupPositions) -> ClusterResult<()> {
        let results = if group.is_share_group {
            let offsets = Vec::from_iter(
                positions
                    .iter()
                    .map(|(name, (offset, _))| (name.clone(), *offset)),
            );
            self.cluster.alter_share_offsets(&group.id, &offsets).await?
        } else {
            let offsets = Vec::from_iter(
                positions
                    .iter()
                    .map(|(name, (offset, text))| (name.clone(), *offset, text.clone())),
            );
            self.cluster.commit_with_metadata(&group.id, &offsets).await?
        };
        results.into_values().collect()
    }
}
