use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::log_manager_test::{TestClock, batch, open_manager};
use crate::{AppendOrigin, LogManager, LogStanding};
use kavka_concepts::TopicPartition;
use kavka_config::LogConfig;
use kavka_io::disk::Disk;
use kavka_io::sim_disk::{SimDisk, SimOperation};

const SEGMENT: &str = "00000000000000000000.log";

fn start(disk: &SimDisk) -> LogManager {
    let manager = open_manager(Arc::new(disk.clone()), TestClock::at(0), &[PathBuf::from("/d")]);
    manager
        .load_logs(&|_| LogConfig::default(), &|_| LogStanding::Assigned)
        .unwrap();
    manager
}

/// Swaps a log of 5 records for one of 7, on a disk that takes only so many more `changes`. Returns whether
/// that was enough, and the old log's segment.
fn swap_until_crash(disk: &SimDisk, partition: &TopicPartition, changes: u64) -> (bool, Vec<u8>) {
    let manager = start(disk);
    let old = manager
        .get_or_create(partition, None, LogConfig::default(), None)
        .unwrap();
    let new = manager.create_replacement(&old).unwrap();
    for (log, count) in [(&old, 5), (&new, 5), (&new, 2)] {
        log.append_as_leader(&batch(count, 10, 0), 0, AppendOrigin::Client, 0)
            .unwrap();
    }
    old.flush().unwrap();
    let segment = disk.read(&old.dir().join(SEGMENT)).unwrap();
    disk.fail_from(SimOperation::AnyChange, changes, ErrorKind::Other);
    let is_swapped = manager.swap_in_replacement(&old, &new, false).is_ok();
    (is_swapped && old.log_dir().is_online(), segment)
}

/// Crashes after each change of a swap, and starts again. If the start finds no log, `may_be_stray` accepts
/// the old records in a `-stray` folder.
fn assert_records_survive_each_crash(partition: &TopicPartition, may_be_stray: bool) {
    for power_loss in [None, Some(0), Some(1), Some(2)] {
        for changes in 0.. {
            let disk = SimDisk::new();
            let (has_finished, old_segment) = swap_until_crash(&disk, partition, changes);
            disk.heal();
            match power_loss {
                Some(seed) => disk.lose_power(seed),
                None => disk.crash_process(),
            }
            let manager = start(&disk);
            let end_offset = manager.get(partition).map(|log| log.log_end_offset());
            let folders = disk.list(Path::new("/d")).unwrap();
            let strays = folders
                .iter()
                .filter(|(name, _)| name.to_string_lossy().ends_with("-stray"));
            let strays = Vec::from_iter(
                strays.map(|(name, _)| disk.read(&Path::new("/d").join(name).join(SEGMENT)).unwrap()),
            );
            let case = format!("after {changes} changes and the power loss {power_loss:?}");
            if has_finished {
                assert_eq!((end_offset, strays.len()), (Some(7), 0), "{case}");
                break;
            }
            match end_offset {
                Some(offset) => assert!(matches!(offset, 5 | 7), "the log ends at {offset} {case}"),
                None => assert!(may_be_stray && strays == [old_segment], "no copy is left {case}"),
            }
        }
    }
}

#[test]
fn crash_during_a_swap_leaves_a_whole_log() {
    assert_records_survive_each_crash(&TopicPartition::new("t", 0), false);
}

#[test]
fn crash_during_a_swap_leaves_a_copy_of_a_log_with_the_longest_name() {
    assert_records_survive_each_crash(&TopicPartition::new("t".repeat(249), 0), true);
}
