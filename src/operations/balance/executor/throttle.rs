//! The configs that throttle our moves. Pure.
//!
//! A broker's configs give the rates, and a topic's configs list the replicas to throttle. All traffic of a
//! listed replica counts towards the rate, even while it is in sync. So a partition is listed only while it
//! moves.
//!
//! Others may set the same configs, so the journal keeps our `Stake` in each.

use std::collections::{BTreeMap, BTreeSet};

use super::journal::{Journal, Key, Owner, Stake};
use crate::layout::Layout;
use kavka_cluster_client::admin::configs::{
    FOLLOWER_RATE, FOLLOWER_REPLICAS, LEADER_RATE, LEADER_REPLICAS, LOG_DIR_RATE,
};

const RATES: [&str; 3] = [LEADER_RATE, FOLLOWER_RATE, LOG_DIR_RATE];

/// For each config, the rate or the entries of its list that the running moves need.
pub(super) type Needs = BTreeMap<Key, BTreeSet<String>>;

/// What the moves in the journal need, whether they run already or are about to. `owners` get the rates.
/// A replica is not listed if that would put it under one of the rates that are `too_low` for a move to end.
pub(super) fn configs(
    layout: &Layout,
    journal: &Journal,
    owners: &[Owner],
    bytes_per_second: u64,
    too_low: &BTreeSet<Key>,
) -> Needs {
    let mut configs = Needs::new();
    // Each moving partition lists its old replicas as throttled leaders, and its new ones as followers.
    for (name, target) in &journal.started {
        let Some(partition) = layout.partition(name) else {
            continue;
        };
        let present = partition.all_replicas().map(|replica| replica.broker);
        let old: Vec<i32> = present.filter(|id| !partition.adding.contains(id)).collect();
        let new: Vec<i32> = target.iter().copied().filter(|id| !old.contains(id)).collect();
        // A move that adds no broker copies nothing between brokers.
        if new.is_empty() {
            continue;
        }
        let sides = [
            (LEADER_REPLICAS, LEADER_RATE, old),
            (FOLLOWER_REPLICAS, FOLLOWER_RATE, new),
        ];
        for (config, rate, mut brokers) in sides {
            brokers.retain(|id| !too_low.contains(&(Owner::Broker(*id), rate.to_owned())));
            let list = configs
                .entry((Owner::Topic(name.topic.clone()), config.to_owned()))
                .or_default();
            list.extend(
                brokers
                    .iter()
                    .map(|broker| format!("{}:{broker}", name.partition)),
            );
        }
    }
    if !journal.started.is_empty() {
        for owner in owners {
            for config in RATES {
                let key = (owner.clone(), config.to_owned());
                configs.insert(key, BTreeSet::from([bytes_per_second.to_string()]));
            }
        }
    }
    configs
}

/// The value that a config must get if it has `current` now, and our stake in it afterwards. What is not in
/// our stake belongs to others, who may have changed the config since we did.
pub(super) fn next(
    owner: &Owner,
    current: Option<&str>,
    stake: &Stake,
    needed: &BTreeSet<String>,
) -> (Option<String>, Stake) {
    match owner {
        Owner::Cluster | Owner::Broker(_) => next_rate(current, stake, needed),
        Owner::Topic(_) => next_list(current, stake, needed),
    }
}

/// A broker's config is one rate. Ours replaces it, and the earlier one returns when none is needed.
fn next_rate(current: Option<&str>, stake: &Stake, needed: &BTreeSet<String>) -> (Option<String>, Stake) {
    let is_ours = current.is_some_and(|rate| stake.ours.contains(rate));
    let earlier = match is_ours {
        true => stake.earlier.clone(),
        false => current.map(str::to_owned),
    };
    let value = needed.first().cloned().or(earlier.clone());
    let ours = needed.clone();
    (value, Stake { earlier, ours })
}

/// A topic's config is a list of `partition:broker` entries, in which ours stand beside those of others. If
/// it is `0:1,5:2`, of which we own `5:2` and now need `6:3`, it becomes `0:1,6:3`, and `earlier` is `0:1`.
fn next_list(current: Option<&str>, stake: &Stake, needed: &BTreeSet<String>) -> (Option<String>, Stake) {
    let present = entries(current);
    let theirs = &present - &stake.ours;
    // Without us, the list would have only their entries.
    let earlier = match present == theirs {
        true => current.map(str::to_owned),
        false => list_text(&theirs, stake.earlier.as_deref()),
    };
    // `*` throttles every replica already.
    let ours = match theirs.contains("*") {
        true => BTreeSet::new(),
        false => needed - &theirs,
    };
    let value = list_text(&(&theirs | &ours), earlier.as_deref());
    (value, Stake { earlier, ours })
}

/// The config's value for the `wanted` entries. If the text `known` has just these entries, it is kept as it
/// is, so that a user's order and spaces survive.
fn list_text(wanted: &BTreeSet<String>, known: Option<&str>) -> Option<String> {
    if entries(known) == *wanted {
        known.map(str::to_owned)
    } else if wanted.is_empty() {
        None
    } else {
        Some(Vec::from_iter(wanted.iter().cloned()).join(","))
    }
}

fn entries(list: Option<&str>) -> BTreeSet<String> {
    let entries = list.unwrap_or("").split(',').map(str::trim);
    entries.filter(|it| !it.is_empty()).map(str::to_owned).collect()
}
