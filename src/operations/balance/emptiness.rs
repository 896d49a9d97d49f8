//! Decides whether the drained brokers or directories are empty. People remove a disk when they are told so,
//! and therefore any doubt counts as not empty. Pure.

use super::layout::{Disk, Drain, Layout};
use kavka_shell::units::counted;

/// Counts the replicas that the metadata has on what is drained.
pub(super) fn left(layout: &Layout, drain: &Drain) -> usize {
    let replicas = layout.partitions.iter().flat_map(|it| it.all_replicas());
    replicas.filter(|it| drain.covers(layout, it)).count()
}

/// Why something may be there although no replica is [`left`].
pub(super) fn doubt(layout: &Layout, drain: &Drain) -> Option<String> {
    drain
        .brokers
        .iter()
        .find_map(|&id| doubt_about_broker(layout, drain, id))
}

fn doubt_about_broker(layout: &Layout, drain: &Drain, id: i32) -> Option<String> {
    // A whole broker can be drained while it is down, but only a live one tells what is on a certain disk.
    if !drain.paths.is_empty() && !layout.is_live(id) {
        return Some(format!("broker {id} is down or does not answer"));
    }
    let disks = || drained_disks(layout, drain, id);
    for path in &drain.paths {
        if !disks().any(|disk| disk.path == *path) {
            return Some(format!("broker {id} no longer lists {path}"));
        }
    }
    if let Some(disk) = disks().find(|disk| disk.replica_count > 0) {
        let replicas = counted(disk.replica_count, "replica");
        return Some(format!("broker {id} still reports {replicas} in {}", disk.path));
    }
    // A replica whose disk is unknown may be on a drained one. An offline replica is no doubt: it is on a
    // failed disk, and `left` counts it if that may be a drained one.
    let unplaced = layout.partitions.iter().find(|partition| {
        let mut replicas = partition.all_replicas();
        replicas.any(|replica| replica.broker == id && replica.disk.is_none() && !replica.is_offline)
    });
    unplaced.map(|partition| format!("broker {id} does not say which disk has {}", partition.name))
}

/// True if the broker itself has described the drained disks. Otherwise only the metadata says that they are
/// empty, and that lacks the topics that the user may not describe.
pub(super) fn is_confirmed(layout: &Layout, drain: &Drain, broker: i32) -> bool {
    layout.is_live(broker) && drained_disks(layout, drain, broker).all(|it| !it.is_offline)
}

fn drained_disks<'a>(layout: &'a Layout, drain: &'a Drain, broker: i32) -> impl Iterator<Item = &'a Disk> {
    let disks = layout.broker(broker).into_iter().flat_map(|it| &it.disks);
    disks.filter(move |disk| drain.covers_disk(broker, disk))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::layout::Broker;
    use crate::test_support::GIB;
    use crate::test_support::broker;
    use crate::test_support::partition;

    /// The doubt about draining these paths of a broker that has one replica, on its first disk.
    fn doubt_after(paths: &[&str], edit: impl FnOnce(&mut Layout)) -> (Option<String>, bool) {
        let mut layout = Layout::new(
            vec![broker(1, None, &[GIB, GIB])],
            vec![partition("a", 0, 1, &[1])],
        );
        let drain = Drain {
            brokers: [1].into(),
            paths: paths.iter().map(ToString::to_string).collect(),
            ..Drain::default()
        };
        edit(&mut layout);
        assert_eq!(left(&layout, &drain), 0);
        (doubt(&layout, &drain), is_confirmed(&layout, &drain, 1))
    }

    #[test]
    fn disk_is_empty_only_if_its_broker_says_so() {
        let doubt = |edit: fn(&mut Layout)| doubt_after(&["/disk1"], edit).0.unwrap();
        assert_eq!(doubt_after(&["/disk1"], |_| {}), (None, true));
        let silent = doubt(|it| {
            it.brokers[0] = Broker {
                id: 1,
                ..Broker::default()
            }
        });
        assert!(silent.contains("does not answer"));
        assert!(doubt(|it| it.brokers[0].disks.truncate(1)).contains("no longer lists /disk1"));
        assert!(doubt(|it| it.brokers[0].disks[1].replica_count = 1).contains("1 replica in /disk1"));
        assert!(doubt(|it| it.partitions[0].replicas[0].disk = None).contains("which disk has a-0"));
    }

    #[test]
    fn dead_broker_or_disk_is_empty_but_not_confirmed() {
        let failed = doubt_after(&["/disk1"], |it| it.brokers[0].disks[1].is_offline = true);
        let gone = doubt_after(&[], |it| *it = Layout::default());
        assert_eq!((failed, gone), ((None, false), (None, false)));
    }
}
