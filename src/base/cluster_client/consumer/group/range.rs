//! The `range` assignor, which the leader of a classic group runs for all members. Pure.

use std::collections::BTreeMap;
use std::ops::Range;

#[derive(Debug)]
pub(super) struct Subscriber {
    pub(super) member_id: String,
    pub(super) instance_id: Option<String>,
    pub(super) topics: Vec<String>,
}

/// Returns the partitions of each subscriber, by member id. Static members come first and are ordered by
/// their instance ids, so that they keep their partitions when they restart.
pub(super) fn assign<'a>(
    subscribers: &'a [Subscriber],
    partition_counts: &BTreeMap<String, i32>,
) -> BTreeMap<&'a str, Vec<(&'a str, Range<i32>)>> {
    let mut ordered: Vec<&Subscriber> = subscribers.iter().collect();
    ordered.sort_by_key(|member| {
        (
            member.instance_id.is_none(),
            &member.instance_id,
            &member.member_id,
        )
    });
    let mut by_topic = BTreeMap::<&str, Vec<&str>>::new();
    let mut assignments = BTreeMap::<&str, Vec<_>>::new();
    for subscriber in ordered {
        assignments.insert(&subscriber.member_id, Vec::new());
        for topic in &subscriber.topics {
            by_topic.entry(topic).or_default().push(&subscriber.member_id);
        }
    }
    for (topic, mut members) in by_topic {
        // A member may have named a topic twice.
        members.dedup();
        let count = partition_counts.get(topic).copied().unwrap_or(0);
        let member_count = i32::try_from(members.len()).unwrap_or(i32::MAX);
        // The first members get one partition more: 7 partitions for 3 members are 0..3, 3..5 and 5..7.
        let start_of = |rank: i32| rank * (count / member_count) + rank.min(count % member_count);
        for (rank, member) in (0..count).zip(members) {
            assignments
                .entry(member)
                .or_default()
                .push((topic, start_of(rank)..start_of(rank + 1)));
        }
    }
    assignments
}

#[cfg(test)]
mod range_test {
    use super::*;

    #[test]
    fn static_members_come_first_and_the_first_get_the_remainder() {
        let subscriber = |member_id: &str, instance_id: Option<&str>, topics: &[&str]| Subscriber {
            member_id: member_id.to_owned(),
            instance_id: instance_id.map(str::to_owned),
            topics: topics.iter().map(ToString::to_string).collect(),
        };
        let subscribers = [
            subscriber("b", None, &["t", "u"]),
            subscriber("a", None, &["t", "u", "u", "gone"]),
            subscriber("z", Some("static"), &["t"]),
            subscriber("idle", None, &[]),
        ];
        let counts = BTreeMap::from([("t".to_owned(), 8), ("u".to_owned(), 1)]);
        let expected = BTreeMap::from([
            ("z", vec![("t", 0..3)]),
            ("a", vec![("t", 3..6), ("u", 0..1)]),
            ("b", vec![("t", 6..8)]),
            ("idle", vec![]),
        ]);
        assert_eq!(assign(&subscribers, &counts), expected);
    }
}
