use std::collections::{BTreeMap, BTreeSet};

use fastrand::Rng;

use super::*;
use crate::differences::{Settings, compare_settings};
use crate::layout::{BRIM_PERCENT, Broker, FILL_PERCENT, FULL_PERCENT, PartitionLayout, Replica, Retention};
use crate::test_support::{GIB, applied, broker, disk_at, partition, roomy_brokers};

const SEEDS: u64 = 400;

fn balancing() -> Wishes {
    Wishes {
        drain: Drain::default(),
        min_difference_bytes: GIB,
    }
}

fn draining(broker: i32, paths: &[&str]) -> Wishes {
    let paths = paths.iter().map(ToString::to_string).collect();
    Wishes {
        drain: Drain {
            failed: Default::default(),
            brokers: [broker].into(),
            paths,
        },
        ..balancing()
    }
}

fn for_each_seed(test: impl Fn(&mut Rng)) {
    for seed in 0..SEEDS {
        let run = std::panic::AssertUnwindSafe(|| test(&mut Rng::with_seed(seed)));
        assert!(std::panic::catch_unwind(run).is_ok(), "seed {seed} fails");
    }
}

/// Topics of uneven sizes, mostly on the first brokers.
fn random_partitions(random: &mut Rng, brokers: &[Broker]) -> Vec<PartitionLayout> {
    let mut partitions = Vec::new();
    for topic in 0..random.usize(1..8) {
        let (factor, bytes_max) = (random.usize(1..=brokers.len().min(3)), GIB << random.u32(0..5));
        for index in 0..random.i32(1..20) {
            let mut ids: Vec<i32> = (0..random.usize(factor..=brokers.len()) as i32).collect();
            random.shuffle(&mut ids);
            let mut it = partition(
                &format!("t{topic}"),
                index,
                random.u64(0..bytes_max),
                &ids[..factor],
            );
            for replica in &mut it.replicas {
                replica.disk = Some(random.usize(..brokers[replica.broker as usize].disks.len()));
            }
            partitions.push(it);
        }
    }
    partitions
}

fn healthy_cluster(random: &mut Rng) -> Layout {
    let brokers = roomy_brokers(random.i32(2..8));
    let partitions = random_partitions(random, &brokers);
    Layout::new(brokers, partitions)
}

/// It has racks, small disks, cordons, failed disks, brokers that are down and moves of others.
fn troubled_cluster(random: &mut Rng) -> Layout {
    let (racks, disk_bytes) = (random.i32(0..5), (40 * GIB) << random.u32(0..6));
    let new = |id| {
        broker(
            id,
            (racks > 0).then(|| random.i32(0..racks)),
            &vec![disk_bytes; random.usize(1..4)],
        )
    };
    let count = Rng::with_seed(disk_bytes + racks as u64).i32(2..10);
    let mut brokers: Vec<Broker> = (0..count).map(new).collect();
    let mut partitions = random_partitions(random, &brokers);
    for broker in &mut brokers {
        broker.is_live = random.u8(..15) > 0;
        for disk in &mut broker.disks {
            (disk.is_cordoned, disk.is_offline) = (random.u8(..12) == 0, random.u8(..25) == 0);
            disk.other_bytes = if random.u8(..5) == 0 {
                random.u64(..disk_bytes)
            } else {
                0
            };
        }
    }
    for partition in &mut partitions {
        for replica in &mut partition.replicas {
            let broker = &brokers[replica.broker as usize];
            if !broker.is_live || broker.disks[replica.disk.unwrap()].is_offline {
                (replica.is_offline, replica.disk) = (true, None);
            }
        }
        partition.leader = partition
            .replicas
            .iter()
            .find(|it| !it.is_offline)
            .map(|it| it.broker);
        partition
            .adding
            .extend(partition.leader.filter(|_| random.u8(..40) == 0));
    }
    brokers
        .iter_mut()
        .filter(|it| !it.is_live)
        .for_each(|it| it.disks.clear());
    Layout::new(brokers, partitions)
}

fn random_wishes(random: &mut Rng, layout: &Layout) -> Wishes {
    let broker = random.i32(0..layout.brokers.len() as i32);
    match random.u8(..4) {
        0 => draining(broker, &[]),
        1 => draining(broker, &["/disk0"]),
        _ => balancing(),
    }
}

fn racks_of(layout: &Layout, partition: &PartitionLayout) -> usize {
    let brokers = partition
        .replicas
        .iter()
        .filter_map(|it| layout.broker(it.broker));
    BTreeSet::from_iter(brokers.filter(|it| it.is_live).map(|it| &it.rack)).len()
}

fn disk_bytes(layout: &Layout) -> BTreeMap<(i32, usize), u64> {
    let mut sums = BTreeMap::new();
    for partition in &layout.partitions {
        for key in partition
            .replicas
            .iter()
            .filter_map(|it| Some((it.broker, it.disk?)))
        {
            *sums.entry(key).or_default() += partition.bytes;
        }
    }
    sums
}

fn spread(values: impl Iterator<Item = usize> + Clone) -> usize {
    values.clone().max().unwrap_or(0) - values.min().unwrap_or(0)
}

/// Judges a layout without the planner's help.
fn missed_goals(layout: &Layout, wishes: &Wishes) -> BTreeSet<Goal> {
    let (all, drain) = (&layout.partitions[..], &wishes.drain);
    if drain.is_active() {
        let mut replicas = all.iter().flat_map(|it| &it.replicas);
        return BTreeSet::from_iter(replicas.any(|it| drain.covers(layout, it)).then_some(Goal::Drain));
    }
    let open: Vec<&Broker> = layout
        .brokers
        .iter()
        .filter(|it| it.disks.iter().any(|it| it.is_open()))
        .collect();
    let on = |it: &PartitionLayout, broker: &Broker| it.brokers().contains(&broker.id);
    let is_uneven = |some: &[PartitionLayout]| {
        spread(open.iter().map(|b| some.iter().filter(|it| on(it, b)).count())) > 1
    };
    let could_spread = |it: &PartitionLayout| {
        let live = it.replicas.iter().filter(|it| layout.is_live(it.broker));
        let has_rack = |rack| {
            live.clone()
                .any(|it| layout.broker(it.broker).unwrap().rack == rack)
        };
        racks_of(layout, it) < live.clone().count() && open.iter().any(|it| !has_rack(it.rack.clone()))
    };
    let is_full = |((id, disk), bytes): (&(i32, usize), &u64)| {
        layout.broker(*id).unwrap().disks[*disk]
            .percent_with(*bytes)
            .unwrap()
            > FULL_PERCENT
    };
    let bytes = Vec::from_iter(
        open.iter()
            .map(|b| all.iter().filter(|it| on(it, b)).map(|it| it.bytes).sum::<u64>()),
    );
    let mean = bytes.iter().sum::<u64>() / open.len().max(1) as u64;
    let leaders = open
        .iter()
        .map(|b| all.iter().filter(|it| it.replicas[0].broker == b.id).count());
    let verdicts = [
        (Goal::Racks, all.iter().any(could_spread)),
        (Goal::DiskSpace, disk_bytes(layout).iter().any(is_full)),
        (
            Goal::TopicReplicas,
            all.chunk_by(|a, b| a.name.topic == b.name.topic).any(is_uneven),
        ),
        (Goal::BrokerReplicas, is_uneven(all)),
        (
            Goal::Bytes,
            bytes.iter().any(|it| it.abs_diff(mean) > (mean / 10).max(GIB)),
        ),
        (Goal::Leaders, spread(leaders) > 1),
    ];
    verdicts
        .into_iter()
        .filter(|(_, is_missed)| *is_missed)
        .map(|(goal, _)| goal)
        .collect()
}

fn check_change(layout: &Layout, wishes: &Wishes, change: &Change) {
    let old = layout.partition(&change.partition).unwrap();
    assert!(old.leader.is_some() && !old.is_moving(), "{change:?}");
    assert_eq!(
        BTreeSet::from_iter(&change.after).len(),
        old.replicas.len(),
        "{change:?}"
    );
    assert_eq!(
        BTreeSet::from_iter(change.moves.iter().map(|it| it.from.broker)).len(),
        change.moves.len()
    );
    for Move { from, to, .. } in &change.moves {
        assert!(from != to && change.before.contains(&from.broker), "{change:?}");
        assert!(
            to.broker == from.broker || !change.before.contains(&to.broker),
            "{change:?}"
        );
        let disk = &layout.broker(to.broker).unwrap().disks[disk_at(layout, to)];
        assert!(
            disk.is_open() && !wishes.drain.covers_disk(to.broker, disk),
            "{change:?}"
        );
    }
    let is_cordoned =
        |id: &i32| layout.is_live(*id) && layout.broker(*id).unwrap().disks.iter().all(|it| it.is_cordoned);
    assert!(
        change.before == change.after || !change.after.iter().any(is_cordoned),
        "{change:?}"
    );
    let is_drained = |it: &Replica| wishes.drain.covers(layout, it);
    assert!(
        !wishes.drain.is_active() || old.replicas.iter().any(is_drained),
        "{change:?}"
    );
}

#[test]
fn plans_are_safe_final_and_explained() {
    for_each_seed(|random| {
        let layout = troubled_cluster(random);
        let wishes = random_wishes(random, &layout);
        let first = plan(&layout, &wishes);
        first
            .changes
            .iter()
            .for_each(|change| check_change(&layout, &wishes, change));
        let after = applied(&layout, &first.changes);
        // A drain outranks the racks.
        for (old, new) in layout
            .partitions
            .iter()
            .zip(&after.partitions)
            .filter(|_| !wishes.drain.is_active())
        {
            assert!(racks_of(&after, new) >= racks_of(&layout, old), "{old:?} {new:?}");
        }
        let (before, percent) = (
            disk_bytes(&layout),
            if wishes.drain.is_active() {
                BRIM_PERCENT
            } else {
                FILL_PERCENT
            },
        );
        for (key, bytes) in disk_bytes(&after) {
            let limit = layout.broker(key.0).unwrap().disks[key.1].limit(percent);
            assert!(
                bytes <= limit.max(*before.get(&key).unwrap_or(&0)),
                "{key:?} is overfilled"
            );
        }
        assert_eq!(plan(&after, &wishes).changes, []);
        let explained = BTreeSet::from_iter(first.unmet.iter().map(|it| it.goal));
        assert!(
            missed_goals(&after, &wishes).is_subset(&explained),
            "{:?}",
            first.unmet
        );
        assert!(
            first.unmet.iter().all(|it| !it.explanation.contains(": .")),
            "{:?}",
            first.unmet
        );
    });
}

#[test]
fn healthy_cluster_gets_even_counts_and_stays_even_while_it_grows() {
    for_each_seed(|random| {
        let layout = healthy_cluster(random);
        let first = plan(&layout, &balancing());
        let mut after = applied(&layout, &first.changes);
        let missed = missed_goals(&after, &balancing());
        assert_eq!(missed, first.unmet.iter().map(|it| it.goal).collect());
        assert!(missed.iter().all(|goal| *goal >= Goal::Bytes), "{missed:?}");
        if first.changes.iter().any(|it| !it.moves.is_empty()) {
            after
                .partitions
                .iter_mut()
                .for_each(|it| it.bytes += random.u64(..=it.bytes / 200));
            assert_eq!(plan(&after, &balancing()).changes, []);
        }
    });
}

#[test]
fn drain_keeps_the_racks_if_the_rack_has_another_broker() {
    for_each_seed(|random| {
        let brokers = Vec::from_iter((0..random.i32(6..10)).map(|id| broker(id, Some(id % 3), &[1 << 50])));
        let partitions = random_partitions(random, &brokers);
        let layout = Layout::new(brokers, partitions);
        let wishes = draining(random.i32(0..6), &[]);
        let after = applied(&layout, &plan(&layout, &wishes).changes);
        assert_eq!(missed_goals(&after, &wishes), [].into());
        for (old, new) in layout.partitions.iter().zip(&after.partitions) {
            assert!(racks_of(&after, new) >= racks_of(&layout, old));
        }
    });
}

#[test]
fn added_broker_only_receives() {
    for_each_seed(|random| {
        let count = random.i32(3..8);
        let mut partitions = Vec::new();
        for topic in 0..random.usize(1..8) {
            let (factor, bytes) = (random.i32(1..=3), random.u64(..GIB / 100));
            for index in 0..count * random.i32(1..6) {
                let ids = Vec::from_iter((0..factor).map(|step| (index + step) % count));
                partitions.push(partition(&format!("t{topic}"), index, bytes, &ids));
            }
        }
        assert_eq!(
            plan(
                &Layout::new(roomy_brokers(count), partitions.clone()),
                &balancing()
            )
            .changes,
            []
        );
        let first = plan(&Layout::new(roomy_brokers(count + 1), partitions), &balancing());
        assert!(
            first
                .changes
                .iter()
                .flat_map(|it| &it.moves)
                .all(|it| it.to.broker == count),
            "{first:?}"
        );
        assert!(spread(first.loads.iter().map(|[_, after]| after.replicas)) <= 1);
    });
}

/// If a topic does not divide evenly, what it must give the new broker can leave the old ones uneven.
#[test]
fn broker_added_to_any_balanced_cluster_gets_all_that_topics_give() {
    for_each_seed(|random| {
        let layout = healthy_cluster(random);
        let balanced = applied(&layout, &plan(&layout, &balancing()).changes);
        let new = balanced.brokers.len() as i32;
        let layout = Layout::new(roomy_brokers(new + 1), balanced.partitions);
        let counts_only = Wishes {
            min_difference_bytes: u64::MAX,
            ..balancing()
        };
        for it in plan(&layout, &counts_only)
            .changes
            .iter()
            .flat_map(|it| &it.moves)
        {
            assert!(it.to.broker == new || it.reason == Goal::BrokerReplicas, "{it:?}");
        }
    });
}

#[test]
fn bytes_are_swapped_only_above_the_floor() {
    let layout = |unit: u64| {
        let sized = |index| {
            partition(
                "t",
                index,
                if index % 2 == 0 { 3 * unit } else { unit },
                &[index % 2],
            )
        };
        Layout::new(roomy_brokers(2), (0..8).map(sized).collect())
    };
    assert_eq!(plan(&layout(GIB / 8), &balancing()).changes, []);
    let swapped = plan(&layout(GIB), &balancing());
    assert_eq!(
        Vec::from_iter(swapped.changes.iter().map(|it| it.moves[0].reason)),
        [Goal::Bytes; 4]
    );
    assert!(
        swapped
            .loads
            .iter()
            .all(|[_, after]| (after.replicas, after.bytes) == (4, 8 * GIB))
    );
}

#[test]
fn full_disk_is_relieved_on_its_own_broker() {
    let partitions = (0..9)
        .map(|index| partition("t", index, 10 * GIB, &[0]))
        .collect();
    let layout = Layout::new(vec![broker(0, None, &[101 * GIB; 2])], partitions);
    let changes = plan(&layout, &balancing()).changes;
    let moves = Vec::from_iter(changes.iter().flat_map(|change| &change.moves));
    let count = |goal| moves.iter().filter(|step| step.reason == goal).count();
    assert_eq!(
        (moves.len(), count(Goal::DiskSpace), count(Goal::BrokerDisks)),
        (4, 1, 3)
    );
    assert!(
        moves
            .iter()
            .all(|step| step.to.log_dir.as_deref() == Some("/disk1"))
    );
}

/// One broker, whose replicas are all on its first disk.
fn on_first_disk(disks: &[u64], sizes: &[u64]) -> Layout {
    let partitions = (0..)
        .zip(sizes)
        .map(|(index, bytes)| partition("t", index, *bytes, &[0]));
    Layout::new(vec![broker(0, None, disks)], partitions.collect())
}

fn gib_afterwards(plan: &Plan, broker: usize) -> Vec<u64> {
    plan.disk_bytes[broker]
        .iter()
        .map(|[_, after]| after / GIB)
        .collect()
}

#[test]
fn open_disks_get_shares_by_their_sizes() {
    let mut layout = on_first_disk(&[1000 * GIB, 3000 * GIB, 4000 * GIB], &[10 * GIB; 8]);
    assert_eq!(gib_afterwards(&plan(&layout, &balancing()), 0), [10, 30, 40]);
    layout.brokers[0].disks[2].is_cordoned = true;
    assert_eq!(gib_afterwards(&plan(&layout, &balancing()), 0), [20, 60, 0]);
    assert_eq!(plan(&layout, &draining(0, &["/disk2"])).changes, []);
    layout.brokers[0].disks[0].is_cordoned = true;
    assert_eq!(plan(&layout, &balancing()).changes, []);
}

#[test]
fn disks_stay_uneven_if_moving_gains_nothing() {
    let little = plan(&on_first_disk(&[GIB; 2], &[4 << 20; 4]), &balancing());
    assert_eq!((little.changes, little.unmet), (vec![], vec![]));
    let lump = plan(&on_first_disk(&[100 * GIB; 2], &[10 * GIB, 0]), &balancing());
    assert_eq!((lump.changes, lump.unmet[0].goal), (vec![], Goal::BrokerDisks));
}

#[test]
fn cordon_of_another_broker_keeps_no_disk_uneven() {
    let mut brokers = vec![broker(0, None, &[100 * GIB; 2]), broker(1, None, &[100 * GIB])];
    brokers[1].disks[0].is_cordoned = true;
    let partitions = (0..4).map(|index| partition("t", index, GIB, &[1, 0]));
    let first = plan(&Layout::new(brokers, partitions.collect()), &balancing());
    assert_eq!(gib_afterwards(&first, 0), [2, 2]);
    assert!(first.changes.iter().all(|change| change.before == change.after));
}

#[test]
fn no_disk_keeps_a_replica_that_is_within_its_excess() {
    for_each_seed(|random| {
        let mut brokers = Vec::new();
        for id in 0..random.i32(1..5) {
            let sizes = Vec::from_iter((0..random.usize(2..14)).map(|_| 1_u64 << random.u32(45..48)));
            brokers.push(broker(id, None, &sizes));
        }
        let partitions = random_partitions(random, &brokers);
        let layout = Layout::new(brokers, partitions);
        let after = applied(&layout, &plan(&layout, &balancing()).changes);
        let sums = disk_bytes(&after);
        for partition in after.partitions.iter().filter(|partition| partition.bytes > 0) {
            for replica in &partition.replicas {
                let disks = &after.broker(replica.broker).unwrap().disks;
                let bytes = |disk| *sums.get(&(replica.broker, disk)).unwrap_or(&0) as f64;
                let size = |disk: usize| disks[disk].total_bytes.unwrap() as f64;
                let (own, all) = (replica.disk.unwrap(), || 0..disks.len());
                let share = all().map(bytes).sum::<f64>() * size(own) / all().map(size).sum::<f64>();
                let allowed = (share / 10.0).max(partition.bytes.max(8 << 20) as f64);
                assert!(bytes(own) - share <= allowed, "{partition:?}");
            }
        }
        assert_eq!(plan(&after, &balancing()).changes, []);
    });
}

#[test]
fn replicas_that_await_their_deletion_do_not_make_a_disk_full_again() {
    let layout = on_first_disk(&[100 * GIB; 2], &[GIB; 90]);
    let mut after = applied(&layout, &plan(&layout, &balancing()).changes);
    after.brokers[0].disks[0].other_bytes = 45 * GIB;
    assert_ne!(plan(&after, &balancing()).changes, []);
    after.overlook_leftovers(&layout);
    assert_eq!(plan(&after, &balancing()).changes, []);
}

#[test]
fn file_system_that_others_fill_is_named_but_stops_no_move() {
    let mut brokers = vec![broker(0, None, &[1000 * GIB]), broker(1, None, &[1000 * GIB])];
    brokers
        .iter_mut()
        .for_each(|it| it.disks[0].other_bytes = 970 * GIB);
    let layout = Layout::new(
        brokers,
        (0..4).map(|index| partition("t", index, GIB, &[0])).collect(),
    );
    let first = plan(&layout, &balancing());
    assert_eq!(first.changes.len(), 2);
    let explanation = &first.unmet[0].explanation;
    assert!(explanation.contains("97 % full: unless replicas have left it"));
    assert!(explanation.ends_with("other files than its replicas fill it."));
}

#[test]
fn drain_names_sole_replicas_and_refuses_too_few_brokers() {
    let mut partitions = vec![partition("alone", 0, 1, &[9]), partition("pair", 0, 1, &[0, 9])];
    (partitions[0].leader, partitions[0].replicas[0].is_offline) = (None, true);
    let first = plan(&Layout::new(roomy_brokers(2), partitions), &draining(9, &[]));
    assert_eq!(
        (&first.changes[0].after, first.changes.len(), first.refusal),
        (&vec![0, 1], 1, None)
    );
    assert!(
        first.unmet[0]
            .explanation
            .starts_with("alone-0 has its only replica on broker 9")
    );
    let tight = Layout::new(roomy_brokers(2), vec![partition("pair", 0, 1, &[0, 1])]);
    assert!(
        plan(&tight, &draining(1, &[]))
            .refusal
            .unwrap()
            .contains("only 1 broker would")
    );
}

#[test]
fn leaders_of_each_topic_become_even_although_the_totals_are() {
    let busy = (0..6).map(|index| partition("busy", index, 0, &[0, 1, 2]));
    let idle = (0..12).map(|index| partition("idle", index, 0, &[1 + index % 2, 2 - index % 2, 0]));
    let layout = Layout::new(roomy_brokers(3), busy.chain(idle).collect());
    let after = applied(&layout, &plan(&layout, &balancing()).changes);
    for (topic, share) in [("busy", 2), ("idle", 4)] {
        let of_topic = || after.partitions.iter().filter(|it| *it.name.topic == *topic);
        let leads = |id| of_topic().filter(|it| it.replicas[0].broker == id).count();
        assert_eq!([0, 1, 2].map(leads), [share; 3], "{topic}");
    }
}

#[test]
#[ignore = "scripts/test-long runs it in a release build"]
fn plans_200_000_partitions_on_100_brokers() {
    for (partitions_of_a_topic, racks) in [(200_000, 0), (100, 3), (100, 5), (1, 0)] {
        let random = &mut Rng::with_seed(1);
        let brokers = (0..100)
            .map(|id| broker(id, (racks > 0).then(|| id % racks), &[1 << 50]))
            .collect();
        let new = |index: i32| {
            // Ten brokers are new, and the first ten have larger partitions.
            let (first, step) = (random.i32(0..90), random.i32(1..30));
            let bytes = random.u64(..GIB) << if first < 10 { 2 } else { 0 };
            let topic = format!("t{}", index / partitions_of_a_topic);
            partition(
                &topic,
                index % partitions_of_a_topic,
                bytes,
                &[first, (first + step) % 90, (first + 2 * step) % 90],
            )
        };
        let layout = Layout::new(brokers, (0..200_000).map(new).collect());
        let first = plan(&layout, &balancing());
        // With three racks each has a replica of everything, and one has a broker more to hold them.
        let is_excused = |it: &Unmet| racks == 3 && it.explanation.contains("fewer racks");
        assert!(first.unmet.iter().all(is_excused), "{:?}", first.unmet.last());
        assert!(racks == 3 || first.loads.iter().all(|[_, after]| after.replicas == 6000));
        assert!(first.loads.iter().all(|[_, after]| after.leaders == 2000));
        assert!(
            plan(&applied(&layout, &first.changes), &balancing())
                .changes
                .is_empty()
        );
    }
}

#[test]
fn a_planner_that_runs_out_of_time_returns_no_plan() {
    let layout = Layout::new(roomy_brokers(3), Vec::new());
    assert!(super::plan_while(&layout, &balancing(), &|| false).is_none());
    assert!(super::plan_while(&layout, &balancing(), &|| true).is_some());
}

#[test]
fn broker_in_maintenance_gets_no_replica_but_may_empty_a_disk() {
    let brokers = Vec::from_iter((0..4).map(|id| broker(id, None, &[100 * GIB; 2])));
    let partitions = (0..8).map(|index| partition("t", index, GIB, &[0, 1]));
    let mut layout = Layout::new(brokers, partitions.collect());
    layout.in_maintenance = [3].into();
    for wishes in [balancing(), draining(0, &[])] {
        let changes = plan(&layout, &wishes).changes;
        assert!(!changes.is_empty() && changes.iter().all(|it| !it.after.contains(&3)));
    }
    layout.in_maintenance = [0].into();
    let changes = plan(&layout, &draining(0, &["/disk0"])).changes;
    assert!(changes.len() == 8 && changes.iter().all(|it| it.after.contains(&0)));
}

#[test]
fn plans_of_a_person_name_a_broker_that_differs() {
    let partitions = (0..6).map(|index| partition("t", index, GIB, &[0, 1]));
    let mut layout = Layout::new(roomy_brokers(3), partitions.collect());
    let limit = |value: &str| Settings::from([("message.max.bytes", value.to_owned())]);
    let kinds = [(limit("5"), vec![0, 1]), (limit("1"), vec![2])];
    compare_settings(&mut layout, &[("t".to_owned(), kinds.into())].into());
    for wishes in [balancing(), draining(0, &[])] {
        let first = plan(&layout, &wishes);
        let named = Vec::from_iter(first.unmet.iter().map(|it| (it.goal, it.explanation.as_str())));
        let sentence = "On broker 2, t would have message.max.bytes=1 instead of 5.";
        assert_eq!(named, [(Goal::SameSettings, sentence)]);
        let leads = first.changes.iter().any(|it| it.after[0] == 2);
        assert_eq!(leads, !wishes.drain.is_active());
    }
}

#[test]
fn follower_that_keeps_less_is_not_made_the_leader() {
    let partitions = (0..6).map(|index| partition("t", index, GIB, &[0, 1, 2]));
    let mut layout = Layout::new(roomy_brokers(3), partitions.collect());
    let retention = |ms| Retention {
        ms,
        bytes: u64::MAX,
        is_compacted: false,
        lacks_tiers: false,
    };
    let retentions = [(0, retention(7)), (1, retention(7)), (2, retention(1))];
    layout.retentions.insert("t".into(), retentions.into());
    let changes = plan(&layout, &balancing()).changes;
    assert_eq!(Vec::from_iter(changes.iter().map(|it| it.after[0])), [1, 1, 1]);
}
