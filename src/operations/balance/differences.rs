//! Finds the brokers on which a topic would behave differently than where it is. Pure.
//!
//! Such a broker can still follow, so it takes a replica that has no better place, but it should not lead.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::layout::{Broker, Layout, PartitionLayout};
use kavka_client::{Address, is_loopback};

/// The values that a topic would have on a broker, by the broker's keys. A key that the broker does not know
/// is left out.
pub(super) type Settings = BTreeMap<&'static str, String>;

/// The advertised listeners of each broker by their names, and whether each has accepted a connection.
pub(super) type Listeners = BTreeMap<i32, BTreeMap<String, (Address, bool)>>;

/// Each value is a sentence.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Differences {
    of_topics: BTreeMap<Arc<str>, BTreeMap<i32, String>>,
    /// These hold for all topics.
    of_brokers: BTreeMap<i32, String>,
}

impl Differences {
    pub(super) fn of(&self, broker: i32, topic: &str) -> Option<&str> {
        let of_topic = || self.of_topics.get(topic)?.get(&broker);
        self.of_brokers.get(&broker).or_else(of_topic).map(String::as_str)
    }
}

/// `all` has, for each topic, the brokers on which it would have each of its settings. A topic's usual
/// settings are those of most of its preferred leaders, because these are what its clients have met. The next
/// replica stands in for one that is down.
pub(super) fn compare_settings(layout: &mut Layout, all: &BTreeMap<String, BTreeMap<Settings, Vec<i32>>>) {
    let live = layout.live_brokers();
    for partitions in layout.partitions.chunk_by(|a, b| a.name.topic == b.name.topic) {
        let topic = &partitions[0].name.topic;
        let kinds = || all.get(&**topic).into_iter().flatten();
        let Some((usual, _)) = kinds().max_by_key(|(_, ids)| weight(partitions, ids, &live)) else {
            continue;
        };
        for (settings, ids) in kinds() {
            let mut values = settings
                .iter()
                .filter_map(|(key, own)| Some((key, own, usual.get(key)?)));
            if let Some((key, own, usual)) = values.find(|(_, own, usual)| own != usual) {
                let sentence =
                    |id| format!("On broker {id}, {topic} would have {key}={own} instead of {usual}.");
                let differences = layout.differences.of_topics.entry(topic.clone()).or_default();
                differences.extend(ids.iter().map(|id| (*id, sentence(id))));
            }
        }
    }
}

fn weight(partitions: &[PartitionLayout], ids: &[i32], live: &BTreeSet<i32>) -> (usize, usize, usize) {
    let leaders = partitions
        .iter()
        .filter_map(|it| it.replicas.iter().find(|it| live.contains(&it.broker)));
    let replicas = partitions.iter().flat_map(|it| &it.replicas);
    (
        leaders.filter(|it| ids.contains(&it.broker)).count(),
        replicas.filter(|it| ids.contains(&it.broker)).count(),
        ids.len(),
    )
}

/// A plan takes the brokers without a rack for one more rack, and so would spread partitions onto them.
pub(super) fn compare_racks(layout: &mut Layout) {
    let live = || layout.brokers.iter().filter(|it| it.is_live);
    if is_usual(live(), |it| it.rack.is_some()) {
        for Broker { id, .. } in live().filter(|it| it.rack.is_none()) {
            let sentence = format!("Broker {id} has no broker.rack, unlike the other brokers.");
            layout.differences.of_brokers.insert(*id, sentence);
        }
    }
}

/// Often the listeners for clients cannot be reached from here at all, as behind Docker's ports or a load
/// balancer. So silence counts only if the same listener of the others answers. The broker `here`, from which
/// they were tried, is no such witness if it has only reached itself at `localhost`.
pub(super) fn compare_listeners(layout: &mut Layout, listeners: &Listeners, here: Option<i32>) {
    let Layout {
        brokers, differences, ..
    } = layout;
    let telling = || brokers.iter().filter(|it| listeners.contains_key(&it.id));
    for name in BTreeSet::from_iter(listeners.values().flat_map(BTreeMap::keys)) {
        let address = |it: &Broker| Some(&listeners[&it.id].get(name)?.0);
        let is_local = |it: &Broker| address(it).is_some_and(|it| is_loopback(&it.host));
        // An address that is the same everywhere, such as one for tools at `localhost`, tells of no broker.
        let addresses = Vec::from_iter(telling().map(address));
        if telling().filter(|it| it.replica_count() > 0).count() > 1
            && addresses.iter().all(|it| *it == addresses[0])
        {
            continue;
        }
        // Whoever answers at an address that was copied from another broker's file is that broker.
        let is_copied = |it: &Broker| {
            telling().any(|other| address(other) == address(it) && other.replica_count() > it.replica_count())
        };
        let answers = |it: &Broker| listeners[&it.id].get(name).is_some_and(|it| it.1) && !is_copied(it);
        for broker @ Broker { id, .. } in telling() {
            let witnesses = || telling().filter(|it| it.id != *id && (Some(it.id) != here || !is_local(it)));
            let is_amiss = (!answers(broker) && is_usual(witnesses(), answers))
                || (is_local(broker) && is_usual(witnesses(), |it| address(it).is_some() && !is_local(it)));
            let sentence = match address(broker) {
                _ if !is_amiss => continue,
                Some(address) => format!(
                    "The listener {name} of broker {id} does not answer at {address}, unlike that of the other brokers."
                ),
                None => format!("Broker {id} lacks the listener {name}, unlike the other brokers."),
            };
            differences.of_brokers.insert(*id, sentence);
        }
    }
}

/// True if this holds for the brokers with most of the replicas. So several new brokers set no example.
fn is_usual<'a>(brokers: impl Iterator<Item = &'a Broker>, holds: impl Fn(&Broker) -> bool) -> bool {
    let (mut with, mut without) = (0, 0);
    for broker in brokers {
        *(if holds(broker) { &mut with } else { &mut without }) += broker.replica_count();
    }
    with > without
}

#[cfg(test)]
mod differences_test {
    use super::*;
    use crate::test_support::{partition, roomy_brokers};

    /// The brokers 0 to 2 have all replicas, and 3 to 5 are new.
    fn layout() -> Layout {
        let mut brokers = roomy_brokers(6);
        brokers[..3]
            .iter_mut()
            .for_each(|it| it.disks[0].replica_count = 1);
        Layout::new(brokers, vec![partition("t", 0, 1, &[0, 1, 2])])
    }

    fn differing(layout: &Layout) -> Vec<i32> {
        Vec::from_iter((0..6).filter(|id| layout.differences.of(*id, "t").is_some()))
    }

    #[test]
    fn address_that_all_brokers_share_is_no_difference() {
        let shared = BTreeMap::from([("LOCAL".to_owned(), (Address::new("localhost", 9094), true))]);
        let (mut layout, listeners) = (layout(), (0..6).map(|id| (id, shared.clone())));
        compare_listeners(&mut layout, &listeners.collect(), Some(0));
        assert!(differing(&layout).is_empty());
    }

    #[test]
    fn silent_listener_counts_only_if_that_of_the_brokers_in_use_answers() {
        let found = |answering: &[i32]| {
            let listener = |id| (Address::new("localhost", id as u16), answering.contains(&id));
            let listeners = (0..6).map(|id| (id, [("CLIENT".to_owned(), listener(id))].into()));
            let mut layout = layout();
            compare_listeners(&mut layout, &listeners.collect(), Some(0));
            differing(&layout)
        };
        assert_eq!(found(&[0, 1, 2]), [3, 4, 5]);
        assert_eq!(found(&[1, 2, 3, 4, 5]), [0]);
        assert!(found(&[0]).is_empty() && found(&[3, 4, 5]).is_empty());
    }

    #[test]
    fn answer_at_localhost_or_at_the_address_of_another_broker_does_not_count() {
        let hosts = ["a", "b", "c", "d", "localhost", "b"];
        let listener = |host| [("CLIENT".to_owned(), (Address::new(host, 1), true))].into();
        let mut layout = layout();
        compare_listeners(&mut layout, &(0..).zip(hosts.map(listener)).collect(), Some(0));
        assert_eq!(differing(&layout), [4, 5]);
    }

    #[test]
    fn usual_settings_stay_when_the_preferred_leader_dies() {
        let mut layout = Layout::new(roomy_brokers(5), vec![partition("t", 0, 1, &[0, 1, 3])]);
        layout.brokers[0].is_live = false;
        let limit = |value: &str| Settings::from([("message.max.bytes", value.to_owned())]);
        let kinds = [(limit("5"), vec![1]), (limit("1"), vec![3, 4])];
        compare_settings(&mut layout, &[("t".to_owned(), kinds.into())].into());
        assert_eq!(differing(&layout), [3, 4]);
    }

    #[test]
    fn settings_of_the_preferred_leaders_are_the_usual_ones() {
        let limit = |value: &str| Settings::from([("message.max.bytes", value.to_owned())]);
        // Broker 5 does not know the key.
        let kinds = [
            (limit("5"), vec![0]),
            (limit("1"), vec![1, 2, 3, 4]),
            (Settings::new(), vec![5]),
        ];
        let mut layout = layout();
        compare_settings(&mut layout, &[("t".to_owned(), kinds.into())].into());
        assert_eq!(differing(&layout), [1, 2, 3, 4]);
        let sentence = "On broker 3, t would have message.max.bytes=1 instead of 5.";
        assert_eq!(layout.differences.of(3, "t"), Some(sentence));
    }

    #[test]
    fn broker_without_a_rack_differs_only_among_brokers_with_racks() {
        for (with_rack, expected) in [(0..4, vec![4, 5]), (3..6, vec![])] {
            let mut layout = layout();
            layout.brokers[with_rack]
                .iter_mut()
                .for_each(|it| it.rack = Some("a".to_owned()));
            compare_racks(&mut layout);
            assert_eq!(differing(&layout), expected);
        }
    }
}
