//! Self-healing keeps its rules in each change of the metadata.
//!
//! The metadata does not say who has changed it. A move is the administrator's if that has asked for it, and
//! the healer's if the journal lists it. Each of the healer's deeds is noted, so that the test can count it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use serde_json::{Value, json};

use super::super::machine::Machine;
use super::super::setup::DATA_DIR;
use super::super::workloads::admin::UNSET;
use crate::isolation::{note, now_ms};
use kavka_concepts::maintenance::{MAINTENANCE_BROKERS, brokers_in};
use kavka_concepts::self_healing::{HealingMode, JOURNAL, SELF_HEALING};
use kavka_concepts::{ConfigResource, TopicPartition};
use kavka_io::disk::Disk;
use kavka_metadata::MetadataImage;
use kavka_metadata::partition::PartitionRegistration;

/// A move may answer something that has happened this long before it.
const REACTION_MS: i64 = 1000;

type ConfigKey = (ConfigResource, String);

/// Something in the metadata that forbids certain moves.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Ban {
    NotSwitchedOn,
    Cordoned(i32),
    InMaintenance(i32),
    /// Over a third of the brokers are down, or a whole rack.
    Outage,
}

#[derive(Default)]
pub struct HealerJudge {
    /// An attempt may take effect much later, and twice. So none of these is ever forgotten.
    asked_moves: BTreeSet<(TopicPartition, Option<Vec<i32>>)>,
    asked_throttles: BTreeMap<ConfigKey, Vec<String>>,
    /// What the throttles would be without the healer.
    pub own_throttles: BTreeMap<ConfigKey, String>,
    /// The running moves that only the administrator can have started.
    own_moves: BTreeSet<TopicPartition>,
    /// The bans that each running broker knows. The value is true while a round may be under way that has
    /// begun before that, and can still start its moves.
    bans: BTreeMap<Ban, bool>,
    has_been_on: bool,
    /// When the healer took each partition from each broker.
    removals: BTreeMap<(TopicPartition, i32), i64>,
    elected: Option<i32>,
    /// The brokers from which a person may have moved a replica, or which the healer has rebuilt or relieved.
    pub emptied: BTreeSet<i32>,
    /// The broker on which the topics would behave differently.
    pub unfit: Option<i32>,
    /// The topics for which that broker may have counted as the usual one, as their leader or main home.
    at_home_on_unfit: BTreeSet<Arc<str>>,
    pub retired: Option<i32>,
    /// When a broker, a disk or the administrator last gave a reason to move something.
    pub last_cause_ms: i64,
    /// When a replica last began or ended a move, to another broker or disk.
    pub last_move_ms: i64,
}

pub fn cluster_config<'a>(image: &'a MetadataImage, key: &str) -> Option<&'a str> {
    let stored = image.configs.get(&ConfigResource::broker_default())?;
    stored.get(key).map(String::as_str)
}

pub fn is_on(image: &MetadataImage) -> bool {
    cluster_config(image, SELF_HEALING).map(HealingMode::of) == Some(HealingMode::On)
}

pub fn in_maintenance(image: &MetadataImage) -> BTreeSet<i32> {
    brokers_in(cluster_config(image, MAINTENANCE_BROKERS).unwrap_or(""))
}

/// One list of the healer's journal.
pub fn journal_entries(image: &MetadataImage, list: &str) -> Vec<Value> {
    let text = cluster_config(image, JOURNAL).map_or("{}", |it| it.split_once(' ').unwrap().1);
    let journal: Value = serde_json::from_str(text).unwrap();
    journal[list].as_array().cloned().unwrap_or_default()
}

/// A broker without replicas is not missed, and nor is a rack of one broker while enough racks are left.
pub fn has_outage(image: &MetadataImage) -> bool {
    let partitions = || image.topics.partitions().map(|(_, _, it)| it);
    let brokers = || image.cluster.brokers.values();
    let (mut down, up): (Vec<_>, Vec<_>) = brokers().partition(|it| it.fenced);
    down.retain(|broker| partitions().any(|it| it.replicas.contains(&broker.id)));
    let racks_left = BTreeSet::from_iter(up.iter().filter_map(|it| it.rack.as_ref()));
    let lacks_racks = partitions().any(|it| target_of(it).len() > racks_left.len());
    let is_missed = |rack: &Arc<str>| {
        let size = brokers().filter(|it| it.rack.as_ref() == Some(rack)).count();
        !racks_left.contains(rack) && (size > 1 || lacks_racks)
    };
    let are_many_down = down.len() >= 2 && 2 * down.len() > up.len();
    are_many_down || down.iter().filter_map(|it| it.rack.as_ref()).any(is_missed)
}

fn bans_in(image: &MetadataImage) -> BTreeSet<Ban> {
    let brokers = image.cluster.brokers.values();
    let cordoned = brokers.filter(|it| !it.has_uncordoned_directories());
    let mut bans = BTreeSet::from_iter(cordoned.map(|it| Ban::Cordoned(it.id)));
    bans.extend(in_maintenance(image).into_iter().map(Ban::InMaintenance));
    bans.extend((!is_on(image)).then_some(Ban::NotSwitchedOn));
    bans.extend(has_outage(image).then_some(Ban::Outage));
    bans
}

fn throttles_in(image: &MetadataImage) -> BTreeMap<ConfigKey, String> {
    let mut throttles = BTreeMap::new();
    for (resource, configs) in image.configs.iter() {
        for (key, value) in configs.iter().filter(|(key, _)| is_throttle(key)) {
            throttles.insert((resource.clone(), key.clone()), value.clone());
        }
    }
    throttles
}

fn is_throttle(key: &str) -> bool {
    key.contains(".replication.throttled.") || key.starts_with("replica.alter.log.dirs.io.")
}

fn without(ids: &[i32], others: &[i32]) -> Vec<i32> {
    Vec::from_iter(ids.iter().copied().filter(|id| !others.contains(id)))
}

fn target_of(partition: &PartitionRegistration) -> Vec<i32> {
    without(&partition.replicas, &partition.removing_replicas)
}

impl HealerJudge {
    pub fn expect_move(&mut self, name: &TopicPartition, target: Option<&[i32]>) {
        self.asked_moves
            .insert((name.clone(), target.map(<[i32]>::to_vec)));
    }

    pub fn expect_configs(&mut self, resource: &ConfigResource, configs: &[(&str, &str)]) {
        self.last_cause_ms = now_ms();
        for (key, value) in configs.iter().filter(|(key, _)| is_throttle(key)) {
            let asked = self.asked_throttles.entry((resource.clone(), (*key).to_owned()));
            asked.or_default().push((*value).to_owned());
        }
    }

    pub fn may_be_administrators(&self, name: &TopicPartition, partition: &PartitionRegistration) -> bool {
        self.asked_moves
            .contains(&(name.clone(), Some(target_of(partition))))
    }

    /// Describes a throttle that is not as the administrator has set it.
    pub fn wrong_throttle(&self, image: &MetadataImage) -> Option<String> {
        let found = throttles_in(image);
        let mut keys = found.keys().chain(self.own_throttles.keys());
        let key = keys.find(|key| found.get(key) != self.own_throttles.get(key))?;
        let (found, wanted) = (found.get(key), self.own_throttles.get(key));
        Some(format!("the throttle {key:?} is {found:?}, not {wanted:?}"))
    }

    pub(super) fn observe(
        &mut self,
        previous: &MetadataImage,
        image: &MetadataImage,
        machines: &BTreeMap<i32, Machine>,
    ) {
        for id in previous.cluster.brokers.keys() {
            let is_registered = image.cluster.broker(*id).is_some();
            assert!(
                is_registered || self.retired == Some(*id),
                "broker {id} is unregistered"
            );
        }
        for id in image.cluster.brokers.keys().filter(|id| machines[id].is_retired) {
            assert!(
                previous.cluster.broker(*id).is_some(),
                "the retired broker {id} is back"
            );
        }
        self.observe_unfit_broker(previous);
        if previous.cluster.brokers != image.cluster.brokers {
            self.last_cause_ms = now_ms();
        }
        self.observe_throttles(previous, image);
        self.observe_brokers(image, machines);
        let mut has_started = false;
        for (topic, index, now) in image.topics.partitions() {
            let name = TopicPartition::new(topic.name.clone(), index);
            let Some(before) = previous.topics.partition(topic.id, index) else {
                self.own_moves.remove(&name);
                self.last_cause_ms = now_ms();
                continue;
            };
            if (&before.replicas, &before.directories) != (&now.replicas, &now.directories) {
                self.last_move_ms = now_ms();
            }
            if target_of(before) != target_of(now)
                && self.is_healers_move(&name, before, now, [previous, image])
            {
                self.judge_move(&name, before, now, image, machines);
                has_started = true;
            }
            // A healer whose own request has failed cannot tell the same move of a person from its own.
            if self.own_moves.contains(&name) && (!now.is_reassigning() || is_listed(image, &name, now)) {
                self.own_moves.remove(&name);
            }
        }
        if has_started {
            self.bans.values_mut().for_each(|is_new| *is_new = false);
        }
    }

    fn observe_unfit_broker(&mut self, image: &MetadataImage) {
        let Some(unfit) = self.unfit else { return };
        for topic in image.topics.iter() {
            let targets = Vec::from_iter(topic.partitions.values().map(|it| target_of(it)));
            let running = targets
                .iter()
                .flatten()
                .filter(|id| image.cluster.is_active(**id));
            let (here, elsewhere): (Vec<i32>, Vec<i32>) = running.partition(|id| **id == unfit);
            if targets.iter().any(|it| {
                it[0] == unfit || it.iter().find(|id| image.cluster.is_active(**id)) == Some(&unfit)
            }) || (!here.is_empty() && here.len() >= elsewhere.len())
            {
                self.at_home_on_unfit.insert(topic.name.clone());
            }
        }
    }

    /// The healer changes configs only together with its journal, but one image may hold several changes.
    fn observe_throttles(&mut self, previous: &MetadataImage, image: &MetadataImage) {
        let has_healer_written = cluster_config(previous, JOURNAL) != cluster_config(image, JOURNAL);
        let (before, now) = (throttles_in(previous), throttles_in(image));
        for key in before.keys().chain(now.keys()) {
            let asked = self.asked_throttles.get(key).map_or(&[][..], Vec::as_slice);
            let mut possible = asked
                .iter()
                .rev()
                .take(if has_healer_written { 1 } else { usize::MAX });
            let value = now.get(key).map_or(UNSET, String::as_str);
            let is_deleted =
                image.configs.get(&key.0).is_none() && key.0 == ConfigResource::topic(&key.0.name);
            if before.get(key) != now.get(key) && (is_deleted || possible.any(|it| it == value)) {
                self.own_throttles.insert(key.clone(), value.to_owned());
            }
        }
        self.own_throttles.retain(|_, value| value != UNSET);
    }

    fn observe_brokers(&mut self, image: &MetadataImage, machines: &BTreeMap<i32, Machine>) {
        let (mut known, mut elected) = (bans_in(image), Vec::new());
        for machine in machines.values().filter(|it| it.sized_disk.is_some()) {
            if let Some(broker) = machine.node.as_ref().and_then(|node| node.services())
                && broker.metadata.image().cluster.broker(machine.host).is_some()
            {
                known = &known & &bans_in(&broker.metadata.image());
                let orders = broker.healing_link.orders.borrow();
                elected.extend(orders.is_elected.then_some(machine.host));
            }
        }
        self.has_been_on |= is_on(image);
        self.bans.retain(|ban, _| known.contains(ban));
        for ban in known {
            self.bans.entry(ban).or_insert(self.has_been_on);
        }
        if let [id] = elected[..]
            && self.elected.replace(id).is_some_and(|former| former != id)
        {
            match journal_entries(image, "started").len() {
                0 => note(format_args!("the healer changes: {id}")),
                moves => note(format_args!("the healer changes amid moves: {id} finds {moves}")),
            }
        }
    }

    /// Finds out who has given the partition a new target. True if the healer has started a move.
    fn is_healers_move(
        &mut self,
        name: &TopicPartition,
        before: &PartitionRegistration,
        now: &PartitionRegistration,
        images: [&MetadataImage; 2],
    ) -> bool {
        let (target, old) = (target_of(now), without(&before.replicas, &before.adding_replicas));
        let was_administrators = self.own_moves.remove(name);
        let is_listed = images.iter().any(|image| is_listed(image, name, now));
        let is_revert = target.len() == old.len() && without(&target, &old).is_empty();
        let may_have_cancelled = self.asked_moves.contains(&(name.clone(), None));
        if self.may_be_administrators(name, now) || (may_have_cancelled && (is_revert || !is_listed)) {
            if !is_listed && !is_revert {
                self.own_moves.insert(name.clone());
            }
            self.emptied.extend(without(&before.replicas, &target));
            self.last_cause_ms = now_ms();
            return false;
        }
        assert!(
            !was_administrators || !before.is_reassigning(),
            "the healer replaces the administrator's move of {name} by one to {target:?}"
        );
        if is_revert {
            // Otherwise it has only chosen another preferred leader.
            if before.is_reassigning() {
                note(format_args!("the healer cancels: {name}"));
            }
            self.emptied.extend(&before.adding_replicas);
            return false;
        }
        assert!(is_listed, "no journal lists the move of {name} to {target:?}");
        true
    }

    fn judge_move(
        &mut self,
        name: &TopicPartition,
        before: &PartitionRegistration,
        now: &PartitionRegistration,
        image: &MetadataImage,
        machines: &BTreeMap<i32, Machine>,
    ) {
        let (old, new) = (target_of(before), target_of(now));
        let (sources, targets) = (without(&old, &new), without(&new, &old));
        let is_down = |id: &i32| image.cluster.alive_broker(*id).is_none();
        let has_failed = |id: &i32| {
            let directory = before.directory_of(*id).unwrap();
            !image.cluster.broker(*id).unwrap().may_serve_from(directory)
        };
        let is_small = |id: &i32| {
            let disk = machines[id].sized_disk.as_ref().unwrap();
            // A broker reports a full disk until its next check of the space.
            let room_since_ms = machines[id].was_small_ms.max(machines[id].was_full_ms);
            room_since_ms.is_some_and(|ms| now_ms() < ms + 2 * REACTION_MS)
                || !disk.sizes.lock().is_empty()
                || machines[id].disk.space(Path::new(DATA_DIR)).is_ok()
        };
        let purpose = match () {
            () if sources.iter().any(is_down) => "rebuilds a broker",
            () if sources.iter().any(has_failed) => "rebuilds a disk",
            () if sources.iter().any(is_small) => "relieves",
            () => "fills",
        };
        note(format_args!(
            "the healer {purpose}: {name} goes from {old:?} to {new:?}"
        ));
        for (ban, _) in self.bans.iter().filter(|(_, is_new)| !**is_new) {
            let is_broken = match ban {
                Ban::NotSwitchedOn => true,
                Ban::Cordoned(id) => targets.contains(id),
                Ban::InMaintenance(id) => targets.contains(id) || (sources.contains(id) && is_down(id)),
                Ban::Outage => sources.iter().any(is_down),
            };
            assert!(!is_broken, "the healer moves {name} despite {ban:?}");
        }
        if let Some(unfit) = self
            .unfit
            .filter(|_| !self.at_home_on_unfit.contains(&name.topic))
        {
            let is_filled = purpose == "fills" && targets.contains(&unfit);
            assert!(
                !is_filled,
                "the healer fills the unfit broker {unfit} with {name}"
            );
            assert!(
                new[0] != unfit,
                "the healer makes the unfit broker {unfit} the leader of {name}"
            );
            if targets.contains(&unfit) {
                note(format_args!("the healer falls back on an unfit broker: {name}"));
            }
        }
        if purpose != "fills" {
            self.emptied.extend(&sources);
        }
        for id in targets {
            let removed_ms = self.removals.get(&(name.clone(), id));
            let cause_ms = self.last_cause_ms.max(machines[&id].was_full_ms.unwrap_or(0));
            assert!(
                purpose != "fills" || removed_ms.is_none_or(|ms| *ms < cause_ms + REACTION_MS),
                "the healer moves {name} back to broker {id} without a cause"
            );
        }
        self.removals
            .extend(sources.into_iter().map(|id| ((name.clone(), id), now_ms())));
    }
}

pub fn is_listed(image: &MetadataImage, name: &TopicPartition, partition: &PartitionRegistration) -> bool {
    let entry = json!({"topic": &*name.topic, "partition": name.partition, "replicas": target_of(partition)});
    let is_same = |it: &Value| {
        ["topic", "partition", "replicas"]
            .iter()
            .all(|key| it[key] == entry[key])
    };
    journal_entries(image, "started").iter().any(is_same)
}
