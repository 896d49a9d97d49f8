//! Reads and changes the positions in the mirror's state. Pure.

use std::collections::BTreeMap;

use kavka_cluster_client::mirror_state::{Change, GroupEntry, Position, State, of_topic};
use kavka_concepts::TopicPartition;
use kavka_copying::positions::plan::{Facts, Progress, Step};
use kavka_copying::positions::{Group, TopicIds};

pub(crate) fn stored_at<'a>(
    state: &'a State,
    topics: &TopicIds,
    group: &Group,
    name: &TopicPartition,
) -> Option<&'a Position> {
    let key = format!("{}/{}", topics.get(&*name.topic)?, group.id);
    state.positions.get(&key)?.partitions.get(&name.partition)
}

pub(crate) type Stored = BTreeMap<Group, BTreeMap<TopicPartition, Position>>;

/// All that the state has of the groups on these topics.
pub(crate) fn stored(state: &State, topics: &TopicIds) -> Stored {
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
pub(crate) fn changes<T>(
    state: &State,
    topics: &TopicIds,
    positions: &BTreeMap<Group, BTreeMap<TopicPartition, T>>,
    mut change: impl FnMut(&Group, &TopicPartition, &T, &mut Position),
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

/// The group's last position on a topic that is open, and how far the promotions have got with it.
pub(crate) fn progress(stored: &Position) -> Option<((i64, String), Progress)> {
    let Some(last) = stored.last.clone().or(stored.owed.clone()) else {
        // The promotion has not chosen the group, or it was one of 0.3.0 or older and has settled it.
        let last = stored
            .safe
            .clone()
            .or(stored.offset.map(|it| (it, String::new())))?;
        let goal = last.0;
        return Some((last, Progress::Settled(goal)));
    };
    let goal = stored.goal.unwrap_or(if stored.is_ahead { 0 } else { last.0 });
    let progress = if stored.is_settled {
        Progress::Settled
    } else {
        Progress::Due
    };
    Some((last, progress(goal)))
}

/// Notes a step of a promotion. A commit is noted before it is sent, and confirmed when it has succeeded.
pub(crate) fn note_step(stored: &mut Position, step: Step, facts: &Facts) {
    let (goal, target) = (facts.goal().0, Some(facts.target()));
    let (earlier_goal, was_settled) = match facts.progress {
        Progress::Sealed => (goal, false),
        Progress::Due(goal) => (goal, false),
        Progress::Settled(goal) => (goal, true),
    };
    let (offset, previous, goal, is_settled) = match step {
        Step::Commit => (target, facts.offset(), goal, false),
        // If the group reads up to the previous offset again, that is its own.
        Step::Confirm => (target, None, goal, true),
        Step::Keep => (stored.offset, stored.previous, goal.max(earlier_goal), true),
        Step::Fail(_) => (stored.offset, stored.previous, earlier_goal, was_settled),
    };
    *stored = Position {
        offset,
        previous,
        safe: stored.safe.take(),
        last: Some(facts.last.clone()),
        goal: Some(goal),
        is_settled,
        owed: (!is_settled || goal < facts.last.0).then(|| facts.last.clone()),
        is_ahead: false,
    };
}
