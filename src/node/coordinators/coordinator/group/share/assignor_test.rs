use super::*;
use crate::group::fixture_test::text;

fn topic(number: u128) -> Uuid {
    Uuid::from_u128(number)
}

/// Topic `n` has `counts[n]` partitions. Each member comes with its number and its topics.
fn assign(counts: &[i32], members: &[(usize, Vec<u128>)], previous: &GroupAssignment) -> GroupAssignment {
    let member = |(number, topics): &(usize, Vec<u128>)| {
        let member_id = text(&format!("{number:03}"));
        let spec = MemberSpec {
            instance_id: None,
            subscribed_topic_ids: Arc::new(topics.iter().copied().map(topic).collect()),
            assignment: previous.get(&member_id).cloned().unwrap_or_default(),
        };
        (member_id, spec)
    };
    let assignable = (0..)
        .zip(counts)
        .map(|(number, count)| (topic(number), (0..*count).collect()));
    ShareGroupSpec {
        members: members.iter().map(member).collect(),
        assignable: assignable.collect(),
    }
    .assign()
}

fn partitions(target: &TopicPartitions) -> Vec<(Uuid, i32)> {
    let of_topic = |(id, partitions): (&Uuid, &BTreeSet<i32>)| {
        Vec::from_iter(partitions.iter().map(|index| (*id, *index)))
    };
    target.iter().flat_map(of_topic).collect()
}

#[test]
fn equal_subscriptions_are_spread_evenly_and_stay_when_nothing_changes() {
    for seed in 0..300 {
        let mut random = fastrand::Rng::with_seed(seed);
        let mut previous = GroupAssignment::new();
        for _ in 0..8 {
            let counts = [random.i32(1..7), random.i32(0..7)];
            let numbers = (0..random.usize(1..30)).filter(|number| *number == 0 || random.u8(..4) > 0);
            let members: Vec<_> = numbers.map(|number| (number, vec![0, 1])).collect();
            let assignment = assign(&counts, &members, &previous);
            let sizes = assignment.values().map(|target| partitions(target).len());
            let (least, most) = (sizes.clone().min().unwrap(), sizes.max().unwrap());
            assert!(least >= 1 && most - least <= 1, "seed {seed}: {assignment:?}");
            let mut sharing = BTreeMap::new();
            for partition in assignment.values().flat_map(|target| partitions(target)) {
                *sharing.entry(partition).or_insert(0) += 1;
            }
            let total = (counts[0] + counts[1]) as usize;
            assert_eq!(
                Vec::from_iter(sharing.into_values()),
                vec![members.len().div_ceil(total); total],
                "seed {seed}"
            );
            assert_eq!(assign(&counts, &members, &assignment), assignment, "seed {seed}");
            previous = assignment;
        }
    }
}

#[test]
fn new_member_takes_only_its_share_from_the_others() {
    let members: Vec<_> = (0..4).map(|number| (number, vec![0])).collect();
    let before = assign(&[12], &members[1..], &GroupAssignment::new());
    let after = assign(&[12], &members, &before);
    for (member_id, target) in &before {
        assert_eq!(
            after[member_id][&topic(0)]
                .intersection(&target[&topic(0)])
                .count(),
            3
        );
    }
}

#[test]
fn each_topic_goes_whole_to_its_own_subscribers() {
    let members = [(0, vec![0]), (1, vec![0, 1]), (2, vec![1, 2]), (3, vec![9])];
    let assignment = assign(&[3, 1, 2], &members, &GroupAssignment::new());
    let numbered = |target| {
        Vec::from_iter(
            partitions(target)
                .into_iter()
                .map(|(id, index)| (id.as_u128(), index)),
        )
    };
    let expected = [
        vec![(0, 0), (0, 2)],
        vec![(0, 1), (1, 0)],
        vec![(1, 0), (2, 0), (2, 1)],
        vec![],
    ];
    assert_eq!(
        Vec::from_iter(assignment.values().map(|target| numbered(target))),
        expected
    );
}

#[test]
fn each_topic_is_spread_over_the_members() {
    let members = Vec::from_iter((0..4).map(|number| (number, vec![0, 1])));
    for counts in [[8, 8], [4, 40]] {
        let alone = assign(&counts, &members[..1], &GroupAssignment::new());
        for previous in [GroupAssignment::new(), alone] {
            for target in assign(&counts, &members, &previous).values() {
                let sizes = Vec::from_iter(target.values().map(|partitions| partitions.len() as i32));
                assert_eq!(sizes, counts.map(|count| count / 4));
            }
        }
    }
}
