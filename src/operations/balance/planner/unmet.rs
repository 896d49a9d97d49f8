//! Explains the goals that a placement misses. Pure.
//!
//! A disk above `FULL_PERCENT` gives replicas away. A move may fill its target disk up to `FILL_PERCENT`,
//! and the move of a drain up to `BRIM_PERCENT`.

use std::collections::BTreeSet;
use std::ops::Range;

use super::state::{Obstacle, Slot, State};
use super::swaps::{Band, Strictness};
use super::{Goal, Unmet, counts, disks, placing};
use crate::layout::{FILL_PERCENT, FULL_PERCENT};
use kavka_shell::units::{bytes, counted, listed};

/// A broker does not report the replicas that wait for their deletion, so they look like other files.
const OTHER_FILES: &str = "unless replicas have left it within file.delete.delay.ms (a minute by default), \
                           other files than its replicas fill it";

pub(super) fn explain(state: &State<'_>) -> Vec<Unmet> {
    let mut found = vec![
        (Goal::DiskSpace, full_disks(state)),
        (Goal::SameSettings, differences(state)),
    ];
    // A drain does not set out to balance the cluster.
    if !state.wishes.drain.is_active() {
        let topics = state.topics.iter().filter_map(|topic| {
            let name = &state.layout.partitions[topic.start].name.topic;
            uneven_counts(state, topic, &format!("replicas of {name}"))
        });
        let brokers = uneven_counts(state, &(0..state.slots.len()), "replicas");
        found.extend([
            (Goal::TopicReplicas, topics.collect()),
            (Goal::BrokerReplicas, Vec::from_iter(brokers)),
            (Goal::Bytes, uneven_bytes(state)),
            (Goal::BrokerDisks, uneven_disks(state)),
            (Goal::Leaders, Vec::from_iter(uneven_leaders(state))),
        ]);
    }
    let each = |(goal, texts): (Goal, Vec<String>)| {
        texts.into_iter().map(move |explanation| Unmet {
            goal,
            partition: None,
            explanation,
        })
    };
    let others = found.into_iter().flat_map(each);
    drain(state).chain(racks(state)).chain(others).collect()
}

fn of_partition(state: &State<'_>, goal: Goal, partition: usize, explanation: String) -> Unmet {
    let partition = Some(state.layout.partitions[partition].name.clone());
    Unmet {
        goal,
        partition,
        explanation,
    }
}

/// Names the brokers that get a replica or a leadership, although its topic would behave differently there.
fn differences(state: &State<'_>) -> Vec<String> {
    let mut sentences = BTreeSet::new();
    for (partition, slots) in state.layout.partitions.iter().zip(&state.slots) {
        for (position, slot) in slots.iter().enumerate() {
            let id = state.layout.brokers[slot.at.broker].id;
            if slot.has_left() || (position == 0 && partition.replicas[0].broker != id) {
                sentences.extend(state.layout.differences.of(id, &partition.name.topic));
            }
        }
    }
    sentences.into_iter().map(str::to_owned).collect()
}

fn objection(state: &State<'_>, partition: usize, broker: usize) -> Option<String> {
    let layout = state.layout;
    layout.objection(layout.brokers[broker].id, &layout.partitions[partition])
}

/// Names a broker that lacks the partition, and would take it but for its maintenance.
fn maintenance(state: &State<'_>, partition: usize) -> Option<String> {
    let spared =
        (0..state.brokers.len()).filter(|it| state.brokers[*it].is_open && !state.was_on(partition, *it));
    let mut ids = spared.map(|it| state.layout.brokers[it].id);
    let id = ids.find(|id| state.layout.in_maintenance.contains(id))?;
    Some(format!(" Broker {id} could take it, but is in maintenance."))
}

fn undrained<'a>(state: &'a State<'_>) -> impl Iterator<Item = usize> + 'a {
    (0..state.slots.len()).filter(|it| state.slots[*it].iter().any(Slot::must_leave))
}

/// Says why a drain is impossible, if a partition has more replicas than brokers would remain for it.
pub(super) fn too_few_brokers(state: &State<'_>) -> Option<String> {
    let open = state.brokers.iter().filter(|it| it.is_open).count();
    undrained(state).find_map(|partition| {
        let slots = &state.slots[partition];
        // A broker that is down still counts for the partition if its replica stays there.
        let stays_down = |slot: &&Slot| !slot.is_drained && !state.layout.brokers[slot.at.broker].is_live;
        // An open broker does not count if the drained replica is on a failed disk of it, which shows as an
        // unknown disk. That broker cannot take the replica again.
        let is_on_failed_disk =
            |slot: &&Slot| slot.is_drained && slot.at.disk.is_none() && state.brokers[slot.at.broker].is_open;
        let down_but_counted = slots.iter().filter(stays_down).count();
        let open_but_unusable = slots.iter().filter(is_on_failed_disk).count();
        let left = open + down_but_counted - open_but_unusable;
        let name = &state.layout.partitions[partition].name.topic;
        (left < slots.len()).then(|| {
            let (needed, left) = (counted(slots.len(), "replica"), counted(left, "broker"));
            format!("Each partition of {name} has {needed}, but only {left} would remain for them")
        })
    })
}

fn drain<'a>(state: &'a State<'_>) -> impl Iterator<Item = Unmet> + 'a {
    let explain = move |index: usize| {
        let partition = &state.layout.partitions[index];
        let (name, brokers) = (&partition.name, listed(partition.brokers()));
        match state.holds[index] {
            Some(Obstacle::NoLeader) if partition.replicas.len() == 1 => {
                format!(
                    "{name} has its only replica on broker {brokers}, where it is offline. Bring it back, or delete the topic."
                )
            }
            Some(Obstacle::NoLeader) => {
                format!(
                    "{name} has no leader, and any of its replicas on {brokers} may be the last with all records."
                )
            }
            Some(Obstacle::OutOfBounds) => {
                format!(
                    "{name} has damaged records, whose last sound copy may be on the replica that would go."
                )
            }
            Some(_) => format!("{name} is being moved already, and has to finish that first."),
            None => {
                let is_free = |to: &&usize| !state.was_on(index, **to);
                let free = || state.open.iter().filter(is_free);
                let has_to_go = |it: &&Slot| {
                    let broker = it.at.broker;
                    let is_closed = !state.brokers[broker].is_open;
                    is_closed && (it.is_drained || state.layout.brokers[broker].is_live)
                };
                let refusal = free().next().and_then(|to| objection(state, index, *to));
                let cause = if free().next().is_none() {
                    format!(
                        "There is nowhere to move {name}: each broker that takes replicas has it already."
                    )
                } else if free().count() < state.slots[index].iter().filter(has_to_go).count() {
                    format!(
                        "Too few brokers can take the replicas of {name} that must leave together. The \
                         controller accepts no move that keeps one on a cordoned broker."
                    )
                } else if let Some(refusal) =
                    refusal.filter(|_| free().all(|to| state.would_keep_less(index, *to)))
                {
                    format!("No other broker can store {name}. {refusal}")
                } else {
                    let (size, percent) = (bytes(partition.bytes), state.drain_percent());
                    format!(
                        "{name} ({size}) fits on no other broker without filling a disk beyond {percent} %."
                    )
                };
                cause + &maintenance(state, index).unwrap_or_default()
            }
        }
    };
    undrained(state).map(move |index| of_partition(state, Goal::Drain, index, explain(index)))
}

fn racks<'a>(state: &'a State<'_>) -> impl Iterator<Item = Unmet> + 'a {
    let racks = placing::open_racks(state);
    let explain = move |partition: usize| {
        // This broker shares its rack with another replica, although an open rack has none.
        let broker = placing::doubled_in_rack(state, partition, &racks)?;
        let to = *state
            .open
            .iter()
            .find(|to| state.rack_gain(partition, broker, **to) > 0)?;
        let name = &state.layout.partitions[partition].name;
        let explanation = match state.way(partition, broker, to).err().unwrap_or(Obstacle::NoRoom) {
            // A drain does not set out to spread the replicas that it leaves alone.
            Obstacle::NotDrained => return None,
            Obstacle::KeepsLess | Obstacle::Differs => {
                format!(
                    "{name} could be in more racks. {}",
                    objection(state, partition, to)?
                )
            }
            obstacle => format!("{name} could be in more racks, but {}.", cause(obstacle)),
        };
        Some(of_partition(state, Goal::Racks, partition, explanation))
    };
    (0..state.slots.len()).filter_map(explain)
}

fn full_disks(state: &State<'_>) -> Vec<String> {
    let mut texts = Vec::new();
    for (index, broker) in state.layout.brokers.iter().enumerate() {
        for (position, disk) in broker.disks.iter().enumerate() {
            let percent = disk
                .percent_with(state.brokers[index].disks[position].bytes)
                .unwrap_or(0);
            let has_too_many_replicas = placing::excess(state, index, position, FULL_PERCENT) > 0;
            if !has_too_many_replicas && percent <= FULL_PERCENT {
                continue;
            }
            let cause = if !has_too_many_replicas {
                OTHER_FILES.to_owned()
            } else if state.wishes.drain.is_active() {
                cause(Obstacle::NotDrained)
            } else if !state.brokers[index].is_open {
                cause(Obstacle::Cordoned)
            } else {
                format!("none of its replicas may move to a disk that stays below {FILL_PERCENT} %")
            };
            texts.push(format!(
                "{} of broker {} will be {percent} % full: {cause}.",
                disk.path, broker.id
            ));
        }
    }
    texts
}

fn uneven_counts(state: &State<'_>, partitions: &Range<usize>, what: &str) -> Option<String> {
    let [(from, most), (to, fewest)] = counts::uneven_pair(state, partitions)?;
    // The partitions that could go from the fullest broker to the emptiest, and what stops each of them.
    let here = partitions
        .clone()
        .filter(|it| state.slot(*it, from).is_some() && state.slot(*it, to).is_none());
    let obstacles: BTreeSet<Option<Obstacle>> = here.map(|it| state.way(it, from, to).err()).collect();
    let text = |obstacle: Option<Obstacle>| match obstacle {
        Some(obstacle) => cause(obstacle),
        // The planner has only one reason to leave out a move that has no obstacle.
        None => "a move would make a topic less even".to_owned(),
    };
    let causes: Vec<String> = obstacles.into_iter().map(text).collect();
    let (from, to) = (state.layout.brokers[from].id, state.layout.brokers[to].id);
    Some(format!(
        "Broker {from} will have {most} {what} and broker {to} {fewest}: {}.",
        causes.join(", or ")
    ))
}

fn uneven_bytes(state: &State<'_>) -> Vec<String> {
    // The range of bytes around the mean within which a broker counts as even.
    let band = Band::of(state, Strictness::Loose);
    let explain = |broker: &usize| {
        format!(
            "Broker {} will have {} where the mean is {}: each swap that the earlier goals allow gains too little for what it copies.",
            state.layout.brokers[*broker].id,
            bytes(state.brokers[*broker].bytes),
            bytes(band.mean)
        )
    };
    state
        .open
        .iter()
        .filter(|it| !band.holds(state.brokers[**it].bytes))
        .map(explain)
        .collect()
}

fn uneven_disks(state: &State<'_>) -> Vec<String> {
    let explain = |&index: &usize| {
        let standings = disks::standings(state, index, Strictness::Loose);
        // A disk's share is the part of its broker's bytes that is due to it by its size.
        let worst = standings.iter().find(|disk| !disk.is_even)?;
        let broker = &state.layout.brokers[index];
        Some(format!(
            "{} of broker {} will have {} where its share is {}: the replicas that could even that out are too \
             large, are left alone, or would fill a disk beyond {FILL_PERCENT} %.",
            broker.disks[worst.disk].path,
            broker.id,
            bytes(worst.bytes),
            bytes(worst.share)
        ))
    };
    state.open.iter().filter_map(explain).collect()
}

fn uneven_leaders(state: &State<'_>) -> Option<String> {
    let loads = state.loads();
    let leaders_and_ids = || {
        state
            .open
            .iter()
            .map(|it| (loads[*it].leaders, state.layout.brokers[*it].id))
    };
    let ((most, from), (fewest, to)) = (leaders_and_ids().max()?, leaders_and_ids().min()?);
    (most > fewest + 1).then(|| {
        format!(
            "Broker {from} will be the preferred leader of {most} partitions and broker {to} of {fewest}: \
             the partitions that may change have no replicas that could take over."
        )
    })
}

fn cause(obstacle: Obstacle) -> String {
    let text = match obstacle {
        Obstacle::NoLeader => "a partition without a leader is left alone",
        Obstacle::Moving => "a partition that is being moved is left alone",
        Obstacle::Offline => "a partition with an offline replica is left alone",
        Obstacle::Cordoned => "a partition with a replica on a cordoned broker is left alone",
        Obstacle::NotDrained => "a drain moves only what it drains",
        Obstacle::OutOfBounds => "self-healing leaves it alone",
        Obstacle::KeepsLess => "the other broker may keep the records for less time, or lacks tiered storage",
        Obstacle::Differs => "the topic would behave differently on the other broker",
        Obstacle::Present => "the other broker has the partition already",
        Obstacle::Racks => "a move would leave a partition in fewer racks",
        Obstacle::NoRoom => return format!("a move would fill a disk beyond {FILL_PERCENT} %"),
    };
    text.to_owned()
}
