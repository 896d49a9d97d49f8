use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::log_manager_test::{TestClock, batch, open_manager};
use crate::{AppendOrigin, LogConfig, TopicPartition};
use kavka_io::disk::Disk;
use kavka_io::sim_disk::{SimDisk, SimOperation};

#[test]
fn crash_during_a_swap_leaves_a_copy_of_a_log_with_the_longest_name() {
    let partition = TopicPartition::new("t".repeat(249), 0);
    for changes in 0.. {
        let disk = SimDisk::new();
        let manager = open_manager(Arc::new(disk.clone()), TestClock::at(0), &[PathBuf::from("/d")]);
        manager.load_logs(&|_| LogConfig::default(), &|_| false).unwrap();
        let old = manager
            .get_or_create(&partition, None, LogConfig::default())
            .unwrap();
        let new = manager.create_replacement(&old).unwrap();
        for log in [&old, &new] {
            log.append_as_leader(&batch(5, 10, 0), 0, AppendOrigin::Client, 0)
                .unwrap();
        }
        disk.fail_from(SimOperation::AnyChange, changes, ErrorKind::Other);
        let has_finished = manager.swap_in_replacement(&old, &new, false).is_ok();
        disk.heal();
        let folders = disk.list(Path::new("/d")).unwrap();
        let names = folders
            .iter()
            .map(|(name, _)| name.to_string_lossy().into_owned());
        let kept = Vec::from_iter(names.filter(|name| name.starts_with("ttt") && !name.ends_with("-delete")));
        assert!(!kept.is_empty(), "no copy is left after {changes} changes");
        if has_finished && old.log_dir().is_online() {
            assert_eq!(kept, [partition.to_string()]);
            break;
        }
    }
}
