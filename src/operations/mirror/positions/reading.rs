//! Reads the groups of the destination, and those of the source that the mirror's file leaves out.

use std::collections::BTreeSet;

use super::{GroupHere, stored_at};
use crate::Mirror;
use kavka_cluster_client::Cluster;
use kavka_cluster_client::mirror_state::{Phase, Position, State};
use kavka_concepts::TopicPartition;
use kavka_copying::completeness::Kind;
use kavka_copying::positions::{
    Group, Positions, PositionsRead, TopicIds, may_have_members, offset_in, read, read_committed,
};
use kavka_copying::sentences::some_of;
use kavka_copying::{At, CopyResult};
use kavka_protocol::ErrorCode;

/// What the destination has of some groups.
pub(crate) struct GroupsHere {
    pub read: PositionsRead,
    running: BTreeSet<String>,
}

impl GroupsHere {
    /// Returns `None` for a group that could not be read.
    pub fn group(&self, group: &Group, state: &State, topics: &TopicIds) -> Option<GroupHere> {
        if self.read.failed.contains_key(group) {
            return None;
        }
        let found = self.read.positions.get(group).cloned().unwrap_or_default();
        let stored = |name: &TopicPartition| stored_at(state, topics, group, name);
        // A reversal cannot take over the old positions of a group that is denied or hidden just then.
        let here = GroupHere::new(found, stored).adopting(|name, offset| {
            let is_due = stored(name).is_some_and(Position::is_due);
            stored(name).is_none_or(|it| it.offset.is_none())
                && (is_due || is_read_only(state, name))
                && Some(offset) <= reversal_end(state, name)
        });
        Some(if self.running.contains(&group.id) {
            here.with_members()
        } else {
            here
        })
    }

    /// Nothing shows whether a group without members has moved, or has only had a trial read.
    pub fn kind_of_own_offset(&self, group: &Group) -> Kind {
        match self.running.contains(&group.id) {
            true => Kind::Excluded,
            false => Kind::Missing,
        }
    }

    pub async fn read(cluster: &Cluster, groups: &[Group], topics: &TopicIds) -> Self {
        // If the list lacks a group with members, its coordinator still refuses to change its positions.
        let (mut listed, _) = cluster.list_reachable_groups().await.unwrap_or_default();
        listed.retain(may_have_members);
        Self {
            read: read_committed(cluster, groups, topics).await,
            running: listed.into_iter().map(|it| it.group_id).collect(),
        }
    }
}

fn is_read_only(state: &State, name: &TopicPartition) -> bool {
    let entry = state.topics.get(&*name.topic);
    entry.is_some_and(|it| matches!(it.phase, Phase::Copying | Phase::Sealing))
}

/// Where the partition ended before it was copied back, if it was. A reversal notes its first epoch at the
/// last record, which lies one below the position of a group that has read all.
pub(crate) fn reversal_end(state: &State, name: &TopicPartition) -> Option<i64> {
    state.topics.get(&*name.topic).filter(|it| it.reversals > 0)?;
    let starts = state.partition(name)?.epochs.iter();
    Some(match starts.map(|it| it.offset).min() {
        Some(start) => start.saturating_add(1),
        // Nothing was copied, so all records are old until applications can write.
        None if is_read_only(state, name) => i64::MAX,
        None => state.copy_end(name),
    })
}

impl Mirror {
    /// A coordinator leaves out the positions on a topic that the user may not describe. If they counted as
    /// gone, the mirror would forget which commits are its own. So their groups count as unreadable.
    pub(crate) async fn fail_hidden_positions(
        &self,
        wanted: &Positions,
        topics: &TopicIds,
        here: &mut PositionsRead,
    ) -> CopyResult {
        let all = wanted
            .iter()
            .flat_map(|(group, it)| it.keys().map(move |name| (group, name)));
        let vanished = Vec::from_iter(all.filter(|(group, name)| {
            offset_in(&here.positions, group, name).is_none()
                && stored_at(&self.state(), topics, group, name).is_some_and(|it| it.offset.is_some())
        }));
        if vanished.is_empty() {
            return Ok(());
        }
        let names = Vec::from_iter(BTreeSet::from_iter(vanished.iter().map(|(_, name)| &*name.topic)));
        let copy = self.destination.metadata(Some(&names)).await.at_destination()?;
        for (group, name) in vanished {
            if let Err(error) = copy.topic(&name.topic)
                && error.code() == ErrorCode::TopicAuthorizationFailed
            {
                here.failed.insert(group.clone(), error);
            }
        }
        Ok(())
    }

    /// Names the groups that read these topics, but that the mirror's file leaves out.
    pub(crate) async fn unchosen_groups(&self, topics: &TopicIds) -> CopyResult<Option<String>> {
        let listed = Box::pin(self.source.list_groups()).await.at_source()?;
        let groups = Vec::from_iter(
            listed
                .iter()
                .filter(|it| !self.settings.has_group(&it.group_id))
                .map(Group::from),
        );
        let found = read(&self.source, &groups, topics).await.positions;
        Ok((!found.is_empty()).then(|| {
            format!(
                "The file leaves out groups that read these topics, so they get no committed offsets: {}.",
                some_of(found.into_keys().map(|it| it.id))
            )
        }))
    }
}

#[cfg(test)]
mod reading_test {
    use super::*;
    use kavka_cluster_client::mirror_state::{EpochStart, PartitionEntry, TopicEntry};

    #[test]
    fn position_at_the_end_of_a_reversed_log_precedes_the_reversal() {
        let topic = TopicEntry {
            mirror: "move".to_owned(),
            source_id: None,
            id: Some("id".to_owned()),
            max_message_bytes: String::new(),
            reversals: 1,
            phase: Phase::Copying,
            loss: None,
            had_caught_up: false,
        };
        let epochs = vec![EpochStart {
            source_epoch: 0,
            offset: 8,
            leader_epoch: 0,
        }];
        let mut state = State::default();
        state.topics.insert("orders".to_owned(), topic);
        state.partitions.insert(
            "id/0".to_owned(),
            PartitionEntry {
                epochs,
                ..PartitionEntry::default()
            },
        );
        assert_eq!(reversal_end(&state, &TopicPartition::new("orders", 0)), Some(9));
    }
}
