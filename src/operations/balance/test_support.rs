//! Builds layouts for tests, and applies plans to them.

use super::layout::{Broker, Disk, Layout, PartitionLayout, Replica};
use super::planner::{Change, Place};
use kavka_concepts::TopicPartition;

pub(super) const GIB: u64 = 1 << 30;

/// `disks` has the size of each disk in bytes.
pub(super) fn broker(id: i32, rack: Option<i32>, disks: &[u64]) -> Broker {
    let disk = |(index, total): (usize, &u64)| Disk {
        path: format!("/disk{index}"),
        total_bytes: Some(*total),
        ..Disk::default()
    };
    Broker {
        id,
        is_live: true,
        rack: rack.map(|rack| format!("rack{rack}")),
        disks: disks.iter().enumerate().map(disk).collect(),
    }
}

/// Each broker has one disk of 32 PiB, so that space does not limit a plan.
pub(super) fn roomy_brokers(count: i32) -> Vec<Broker> {
    (0..count).map(|id| broker(id, None, &[1 << 55])).collect()
}

pub(super) fn partition(topic: &str, index: i32, bytes: u64, brokers: &[i32]) -> PartitionLayout {
    let replica = |id: &i32| Replica {
        broker: *id,
        disk: Some(0),
        bytes,
        ..Replica::default()
    };
    PartitionLayout {
        name: TopicPartition::new(topic, index),
        bytes,
        leader: brokers.first().copied(),
        isr: brokers.to_vec(),
        replicas: brokers.iter().map(replica).collect(),
        adding: Vec::new(),
        removing: Vec::new(),
    }
}

pub(super) fn disk_at(layout: &Layout, place: &Place) -> usize {
    let disks = &layout.broker(place.broker).unwrap().disks;
    place
        .log_dir
        .as_ref()
        .map_or(0, |path| disks.iter().position(|it| it.path == *path).unwrap())
}

pub(super) fn applied(layout: &Layout, changes: &[Change]) -> Layout {
    let mut after = layout.clone();
    for change in changes {
        let position = after
            .partitions
            .binary_search_by(|it| it.name.cmp(&change.partition))
            .unwrap();
        let partition = &mut after.partitions[position];
        for it in &change.moves {
            let replica = partition
                .replicas
                .iter_mut()
                .find(|replica| replica.broker == it.from.broker)
                .unwrap();
            *replica = Replica {
                broker: it.to.broker,
                disk: Some(disk_at(layout, &it.to)),
                bytes: change.bytes,
                ..Replica::default()
            };
        }
        partition
            .replicas
            .sort_by_key(|it| change.after.iter().position(|id| *id == it.broker));
        assert_eq!(partition.brokers(), change.after);
        (partition.leader, partition.isr) = (Some(change.after[0]), change.after.clone());
    }
    after
}
