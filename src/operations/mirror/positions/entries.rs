//! Reads and changes the positions in the mirror's state. Pure.

use std::collections::BTreeMap;

use kavka_cluster_client::mirror_state::{Change, GroupEntry, Position, State, of_topic};
use kavka_concepts::TopicPartition;
use kavka_copying::positions::{Group, Positions, TopicIds};

pub(crate) fn stored_at<'a>(
    state: &'a State,
    topics: &TopicIds,
    group: &Group,
    name: &TopicPartition,
) -> Option<&'a Position> {
    let key = format!("{}/{}", topics.get(&*name.topic)?, group.id);
    state.positions.get(&key)?.partitions.get(&name.partition)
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
