//! The configs that throttle our moves. Pure.
//!
//! All traffic of a listed replica counts towards the rate, also that of a replica in sync. So a partition is
//! listed only while it moves.

use std::collections::BTreeMap;

use super::journal::{Configs, Journal, Key, Owner};
use crate::cli::tools::balance::layout::Layout;

const RATES: [&str; 3] = [
    "leader.replication.throttled.rate",
    "follower.replication.throttled.rate",
    "replica.alter.log.dirs.io.max.bytes.per.second",
];
const LEADER_REPLICAS: &str = "leader.replication.throttled.replicas";
const FOLLOWER_REPLICAS: &str = "follower.replication.throttled.replicas";

/// What the moves in the journal need, whether they run already or are about to.
pub(super) fn configs(layout: &Layout, journal: &Journal, bytes_per_second: u64) -> BTreeMap<Key, String> {
    let mut configs = BTreeMap::<Key, String>::new();
    for (name, target) in &journal.started {
        let Some(partition) = layout.partition(name) else {
            continue;
        };
        let present = partition.all_replicas().map(|replica| replica.broker);
        let old: Vec<i32> = present.filter(|id| !partition.adding.contains(id)).collect();
        let new: Vec<i32> = target.iter().copied().filter(|id| !old.contains(id)).collect();
        if new.is_empty() {
            continue;
        }
        for (config, brokers) in [(LEADER_REPLICAS, old), (FOLLOWER_REPLICAS, new)] {
            let list = configs
                .entry((Owner::Topic(name.topic.clone()), config.to_owned()))
                .or_default();
            for broker in brokers {
                let comma = if list.is_empty() { "" } else { "," };
                list.push_str(&format!("{comma}{}:{broker}", name.partition));
            }
        }
    }
    for broker in layout
        .brokers
        .iter()
        .filter(|it| it.is_live && !journal.started.is_empty())
    {
        configs.extend(RATES.map(|it| {
            (
                (Owner::Broker(broker.id), it.to_owned()),
                bytes_per_second.to_string(),
            )
        }));
    }
    configs
}

/// The changes after which the wanted configs are set, and all others are as they were earlier. A broker that
/// is down has to wait, since only it accepts changes of its configs.
pub(super) fn writes(
    layout: &Layout,
    earlier: &Configs,
    wanted: &BTreeMap<Key, String>,
    written: &Configs,
) -> Configs {
    let write = |(key, earlier): (&Key, &Option<String>)| {
        let value = match (&key.0, wanted.get(key)) {
            (Owner::Broker(id), _) if !layout.is_live(*id) => return None,
            (_, None) => return Some((key.clone(), earlier.clone())),
            (Owner::Broker(_), Some(rate)) => Some(rate.clone()),
            (Owner::Topic(_), Some(ours)) => Some(joined(earlier.as_deref().unwrap_or(""), ours)),
        };
        (written.get(key) != Some(&value)).then(|| (key.clone(), value))
    };
    earlier.iter().filter_map(write).collect()
}

/// The replicas that others have throttled stay so.
fn joined(earlier: &str, ours: &str) -> String {
    let mut entries: Vec<&str> = earlier.split(',').chain(ours.split(',')).map(str::trim).collect();
    entries.retain(|entry| !entry.is_empty());
    entries.sort_unstable();
    entries.dedup();
    if entries.contains(&"*") {
        "*".to_owned()
    } else {
        entries.join(",")
    }
}
