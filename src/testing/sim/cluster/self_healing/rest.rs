//! Once the faults are over, the cluster comes to rest: it has healed all that it can, nothing has moved
//! for a good while, and no throttle of the healer's is left.

use std::collections::BTreeSet;

use super::super::invariants::healer::{has_outage, in_maintenance, is_on, journal_entries};
use super::super::machine::{Machine, NEVER};
use super::super::world::World;
use super::RETENTION;
use crate::isolation::{note, now_ms};
use kavka_concepts::{ConfigResource, TopicPartition};
use kavka_metadata::partition::PartitionRegistration;
use kavka_protocol::internal_topics::REMOTE_LOG_METADATA_TOPIC;

/// Nothing must have happened for this many delays. `meanwhile` is called before each step.
pub fn await_rest(world: &mut World, delays: i64, meanwhile: impl Fn(&World) -> Option<String>) {
    let (quiet_ms, step_ms) = (delays * world.setup.healing.unwrap().delay_ms + 500, 50);
    world.run_until_none("the cluster is at rest", step_ms, |world| {
        let obstacle = meanwhile(world).or_else(|| unfinished_work(world));
        let obstacle = obstacle.or_else(|| {
            let invariants = world.invariants.borrow();
            let judge = invariants.healer.as_ref().unwrap();
            let since_ms = judge.last_move_ms.max(judge.last_cause_ms);
            (now_ms() < since_ms + quiet_ms).then(|| format!("something has changed at {since_ms} ms"))
        })?;
        Some(obstacle + &reports(world))
    });
    match is_stuck(world) {
        true => note("the healer rests, stuck: it needs a broker that is gone"),
        false => note("the healer rests: all is done"),
    }
}

fn reports(world: &World) -> String {
    let brokers = world
        .machines
        .values()
        .filter_map(|it| it.node.as_ref()?.services());
    let reports = brokers.filter_map(|it| it.healing_link.report.lock().clone());
    format!("; {:?}", Vec::from_iter(reports.filter(|it| it.is_elected)))
}

pub fn is_out(machine: &Machine) -> bool {
    machine.away_until_ms == NEVER || machine.is_retired
}

/// True if the replica cannot get into the ISR until somebody brings its broker or disk back.
pub fn is_lost(world: &World, partition: &PartitionRegistration, id: i32) -> bool {
    let machine = &world.machines[&id];
    let is_serving = partition.has_leader() && partition.isr.contains(&id);
    machine.away_until_ms == NEVER || (!machine.broken_dirs.is_empty() && !is_serving)
}

/// True if a move can neither end nor be cancelled safely. Also true if the topic that describes remote
/// segments waits for a lost replica, because then a replica of a tiered topic may never catch up.
fn is_stuck(world: &World) -> bool {
    world.metadata().topics.partitions().any(|(topic, _, it)| {
        let has_old_copy = it.has_leader() && it.isr.iter().any(|id| !it.adding_replicas.contains(id));
        let lacks_catalog = *topic.name == *REMOTE_LOG_METADATA_TOPIC && !it.has_leader();
        let is_waiting = lacks_catalog || (it.is_reassigning() && !has_old_copy);
        is_waiting && it.replicas.iter().any(|id| is_lost(world, it, *id))
    })
}

pub fn unfinished_work(world: &World) -> Option<String> {
    let (image, invariants) = (world.metadata(), world.invariants.borrow());
    for id in &world.setup.brokers {
        if image.cluster.is_active(*id) == is_out(&world.machines[id]) {
            return Some(format!("the metadata is wrong about broker {id}"));
        }
    }
    if is_stuck(world) {
        return None;
    }
    for (topic, index, it) in image.topics.partitions() {
        let name = TopicPartition::new(topic.name.clone(), index);
        let lost = it.replicas.iter().filter(|id| is_lost(world, it, **id));
        let lost = BTreeSet::from_iter(lost.copied());
        let is_in_place = |id: &i32| lost.contains(id) || it.isr.contains(id);
        let is_damaged = (invariants.partitions.get(&name)).is_some_and(|it| !it.damaged.is_empty());
        let needs_person = !lost.is_empty() && (!it.has_leader() || is_damaged);
        if it.is_reassigning() || !(needs_person || it.replicas.iter().all(is_in_place)) {
            return Some(format!("{name} has not settled: {it:?}"));
        }
        if !lost.is_empty() && !needs_person && can_rebuild(world, it, &lost) {
            return Some(format!("{name} is not rebuilt: {it:?}"));
        }
    }
    let entries = ["started", "throttles"]
        .map(|list| journal_entries(&image, list))
        .concat();
    if !entries.is_empty() {
        return Some(format!("the journal has {entries:?}"));
    }
    let judge = invariants.healer.as_ref().unwrap();
    let obstacle = judge.wrong_throttle(&image).or_else(|| unfilled_broker(world));
    obstacle.or_else(|| partition_in_too_few_racks(world))
}

/// The brokers that have nothing at all against them as a target.
pub fn open_brokers(world: &World) -> BTreeSet<i32> {
    let image = world.metadata();
    let keeps_otherwise = |id: &i32| {
        let own = image.configs.get(&ConfigResource::broker(*id));
        image.cluster.is_active(*id)
            && own.is_some_and(|own| RETENTION.iter().any(|key| own.contains_key(*key)))
    };
    if world.setup.brokers.iter().any(keeps_otherwise) {
        return BTreeSet::new();
    }
    let open = image.cluster.brokers.values().filter(|it| {
        let is_cordoned = it
            .cordoned_directories
            .as_ref()
            .is_some_and(|dirs| !dirs.is_empty());
        it.is_active() && !is_cordoned && world.machines[&it.id].broken_dirs.is_empty()
    });
    &BTreeSet::from_iter(open.map(|it| it.id)) - &in_maintenance(&image)
}

fn can_rebuild(world: &World, partition: &PartitionRegistration, lost: &BTreeSet<i32>) -> bool {
    let (image, mut room) = (world.metadata(), open_brokers(world));
    room.retain(|id| !partition.replicas.contains(id));
    // The controller accepts no assignment that names a cordoned broker, so such a replica must move too.
    let is_cordoned = |id: &&i32| !image.cluster.broker(**id).unwrap().has_uncordoned_directories();
    let leaving = partition
        .replicas
        .iter()
        .filter(|id| lost.contains(id) || is_cordoned(id));
    is_on(&image)
        && !has_outage(&image)
        && lost.is_disjoint(&in_maintenance(&image))
        && room.len() >= leaving.count()
}

fn is_whole(world: &World) -> bool {
    let are_all_open = open_brokers(world).len() == world.setup.brokers.len();
    is_on(&world.metadata()) && are_all_open && world.setup.healing.unwrap().unfit.is_none()
}

/// Describes a partition of a whole cluster that lacks a rack in which nobody has emptied a broker.
fn partition_in_too_few_racks(world: &World) -> Option<String> {
    let (image, invariants, healing) = (world.metadata(), world.invariants.borrow(), world.setup.healing?);
    let emptied = &invariants.healer.as_ref().unwrap().emptied;
    let takers = world.setup.brokers.iter().filter(|id| !emptied.contains(id));
    let open_racks = BTreeSet::from_iter(takers.map(|id| healing.rack_of(*id)));
    let (topic, index, it) = image.topics.partitions().find(|(topic, index, it)| {
        let name = TopicPartition::new(topic.name.clone(), *index);
        let is_damaged = (invariants.partitions.get(&name)).is_some_and(|it| !it.damaged.is_empty());
        let racks = BTreeSet::from_iter(it.replicas.iter().map(|id| healing.rack_of(*id)));
        racks.len() < it.replicas.len() && !open_racks.is_subset(&racks) && !is_damaged
    })?;
    is_whole(world).then(|| format!("{}-{index} is in too few racks: {it:?}", topic.name))
}

/// Describes a broker that has far less than an even share of its rack's replicas, although the cluster is
/// whole and nobody has emptied it.
fn unfilled_broker(world: &World) -> Option<String> {
    let (image, invariants) = (world.metadata(), world.invariants.borrow());
    let (brokers, healing) = (&world.setup.brokers, world.setup.healing.unwrap());
    if !is_whole(world) {
        return None;
    }
    let count = |id: &i32| {
        let partitions = image.topics.partitions();
        partitions.filter(|(_, _, it)| it.replicas.contains(id)).count()
    };
    let emptied = &invariants.healer.as_ref().unwrap().emptied;
    brokers.iter().filter(|id| !emptied.contains(id)).find_map(|id| {
        let rack = || {
            brokers
                .iter()
                .filter(|it| healing.rack_of(**it) == healing.rack_of(*id))
        };
        let share = rack().map(count).sum::<usize>() / rack().count();
        (count(id) < share / 2).then(|| format!("broker {id} is not filled: {} of {share}", count(id)))
    })
}
