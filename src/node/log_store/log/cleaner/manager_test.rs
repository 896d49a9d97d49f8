use std::path::{Path, PathBuf};

use super::*;
use crate::LogStanding;
use crate::log_manager_test::{TestClock, checkpoint_text, open_manager};
use kavka_config::LogConfig;
use kavka_io::sim_disk::SimDisk;
use kavka_io::stalling_disk::{StallingCall, StallingDisk};

#[test]
fn cleaning_that_ends_while_its_log_is_deleted_leaves_no_offset_to_the_next_of_that_name() {
    let sim = Arc::new(SimDisk::new());
    let disk = StallingDisk::new(sim.clone());
    let manager = open_manager(
        Arc::new(disk.clone()),
        TestClock::at(1_700_000_000_000),
        &[PathBuf::from("/d")],
    );
    manager
        .load_logs(&|_| LogConfig::default(), &|_| LogStanding::Assigned)
        .unwrap();
    let made = |topic: &str| {
        let topic_partition = TopicPartition::new(topic, 0);
        let log = manager.get_or_create(&topic_partition, None, LogConfig::default(), None);
        log.unwrap()
    };
    let (deleted, other) = (made("t"), made("other"));
    let cleaner = &manager.cleaner.manager;

    let path = Path::new("/d/cleaner-offset-checkpoint");
    disk.stall(path, StallingCall::Write);
    std::thread::scope(|scope| {
        let first = scope.spawn(|| cleaner.done(&other, Some(5)));
        while disk.hanging() == 0 {
            std::thread::yield_now();
        }
        let second = scope.spawn(|| cleaner.done(&deleted, Some(7)));
        // The second thread gets time to wait for the checkpoint. The result must be the same if it is late.
        std::thread::sleep(std::time::Duration::from_millis(50));
        deleted.mark_closed();
        disk.release();
        first.join().unwrap().unwrap();
        second.join().unwrap().unwrap();
    });
    let text = checkpoint_text(&sim, "/d", "cleaner-offset-checkpoint");
    assert_eq!(text, "0\n1\nother 0 5\n");
}
