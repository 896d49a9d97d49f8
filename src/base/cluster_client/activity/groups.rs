//! Finds the groups that need a topic. A member that has paused its partitions sends no fetch, and a broker
//! forgets its readers when it restarts, so only the coordinators know of these.

use std::collections::BTreeMap;

use super::Usage;
use crate::admin::group_members::{GroupDescription, is_consumer_protocol};
use crate::admin::groups::{GroupOffsets, ListedGroup};
use crate::{ByGroup, Cluster, ClusterError, ClusterResult};
use kavka_protocol::ErrorCode;

/// What ties a group to a topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GroupTie {
    Offsets,
    /// A live member holds one of its partitions.
    Member,
}

impl Cluster {
    /// Adds the groups that this user may describe. What cannot be read is missing in the coverage.
    pub async fn add_groups_to(&self, usage: &mut Usage) {
        if let Err(error) = Box::pin(self.add_ties(usage)).await {
            usage.note_unread_groups(&error);
        }
    }

    async fn add_ties(&self, usage: &mut Usage) -> ClusterResult<()> {
        let (mut listed, failures) = self.reachable_groups_for(&usage.asked_topics).await?;
        for (id, error) in failures {
            // The coverage already names a node that has not told of its clients, unless none was asked.
            if usage.coverage.nodes.is_empty() || usage.coverage.nodes.contains(&id) {
                usage.note_unread_groups(&error);
            }
        }
        let kind_of = |group: &ListedGroup| match &*group.group_type.to_lowercase() {
            "share" => Some("share"),
            "streams" => Some("streams"),
            _ => is_consumer_protocol(&group.protocol_type).then_some("consumer"),
        };
        let ids = |groups: &[ListedGroup], kinds: &[&str]| {
            let wanted = groups
                .iter()
                .filter(|it| kind_of(it).is_some_and(|kind| kinds.contains(&kind)));
            Vec::from_iter(wanted.map(|it| it.group_id.clone()))
        };
        usage.add_offsets(
            self.offsets_of_groups(&ids(&listed, &["consumer", "streams"]))
                .await,
        );
        usage.add_offsets(self.share_offsets(&ids(&listed, &["share"])).await);
        listed.retain(|it| it.state != "Empty");
        let mut described = self.describe_consumer_groups(&ids(&listed, &["consumer"])).await;
        described.extend(self.describe_share_groups(&ids(&listed, &["share"])).await);
        for (id, group) in self.describe_streams_groups(&ids(&listed, &["streams"])).await {
            described.insert(id, group.map(|it| it.description()));
        }
        for (id, group) in described {
            match group {
                Ok(group) => usage.add_members(&id, &group),
                Err(error) => usage.note_unread_groups(&error),
            }
        }
        Ok(())
    }
}

impl Usage {
    /// The groups that hold the topic or have offsets in it, after [`Cluster::add_groups_to`].
    pub fn groups_of(&self, topic: &str) -> impl Iterator<Item = (&String, &GroupTie)> {
        self.groups.get(topic).into_iter().flatten()
    }

    fn ties_of(&mut self, topic: &str) -> &mut BTreeMap<String, GroupTie> {
        self.groups.entry(topic.to_owned()).or_default()
    }

    fn add_offsets<T>(&mut self, groups: ByGroup<GroupOffsets<T>>) {
        for (id, offsets) in groups {
            let offsets = offsets.inspect_err(|error| self.note_unread_groups(error));
            for (partition, _) in offsets.into_iter().flatten() {
                self.ties_of(&partition.topic)
                    .insert(id.clone(), GroupTie::Offsets);
            }
        }
    }

    fn add_members(&mut self, id: &str, group: &GroupDescription) {
        for partition in group.members.iter().flat_map(|it| &it.assignment) {
            self.ties_of(&partition.topic)
                .insert(id.to_owned(), GroupTie::Member);
        }
        // During a rebalance the members may hold nothing, and will go on from the group's offsets.
        if group.state != "Stable" && !group.members.is_empty() {
            for tie in self.groups.values_mut().filter_map(|ties| ties.get_mut(id)) {
                *tie = GroupTie::Member;
            }
        }
    }

    fn note_unread_groups(&mut self, error: &ClusterError) {
        // A group may be deleted after it was listed, and the right on the cluster lists hidden groups too.
        if !matches!(
            error.code(),
            ErrorCode::GroupIdNotFound | ErrorCode::GroupAuthorizationFailed
        ) {
            self.coverage
                .missing
                .insert("some groups".to_owned(), error.to_string());
        }
    }
}
