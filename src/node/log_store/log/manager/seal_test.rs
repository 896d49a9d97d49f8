use std::io::ErrorKind;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use super::*;
use crate::checkpoint::format_partition_metadata;
use crate::log_manager_test::{TestClock, batch};
use crate::{AppendOrigin, LogManagerConfig, LogStanding};
use kavka_concepts::TopicPartition;
use kavka_config::LogConfig;
use kavka_io::disk::Disk;
use kavka_io::sim_disk::{SimDisk, SimOperation};

const OLD: Uuid = Uuid::from_u128(10);
const NEW: Uuid = Uuid::from_u128(20);
const METADATA: &str = "/m/__cluster_metadata-0";
const ID_FILE: &str = "/d/t-0/partition.metadata";

fn open(disk: &SimDisk, dir: &str) -> Result<(LogManager, Arc<UnifiedLog>), LogError> {
    disk.crash_process();
    // The clock seeds the seal's id, so each start needs another time.
    let clock = TestClock::at(disk.changes() as i64);
    let manager = LogManager::open(
        LogManagerConfig::new(vec![dir.into()]),
        Arc::new(disk.clone()),
        clock,
    )?;
    let metadata = manager.open_metadata_log(Path::new("/m"), LogConfig::default())?;
    Ok((manager, metadata))
}

fn start(disk: &SimDisk, dir: &str) -> Result<(LogManager, Arc<UnifiedLog>), LogError> {
    let (manager, metadata) = open(disk, dir)?;
    manager.load_logs(&|_| LogConfig::default(), &|_| LogStanding::Assigned)?;
    Ok((manager, metadata))
}

fn disk_with_old_topic() -> SimDisk {
    let disk = SimDisk::new();
    let (manager, metadata) = start(&disk, "/d").unwrap();
    let log = manager.get_or_create(
        &TopicPartition::new("t", 0),
        Some(OLD),
        LogConfig::default(),
        None,
    );
    for log in [metadata, log.unwrap()] {
        log.append_as_leader(&batch(1, 10, 0), 0, AppendOrigin::Client, 0)
            .unwrap();
    }
    disk.write_back();
    disk
}

/// Other software has made the topic anew.
fn disk_with_new_topic() -> SimDisk {
    let disk = disk_with_old_topic();
    disk.remove_file(&Path::new(METADATA).join(SEAL)).unwrap();
    disk.replace(Path::new(ID_FILE), format_partition_metadata(NEW).as_bytes())
        .unwrap();
    disk.write_back();
    disk
}

/// Takes the log's own id away, and tells whether the next start could give it this one.
fn could_get(disk: &SimDisk, id: Uuid) -> bool {
    disk.replace(Path::new(ID_FILE), b"").unwrap();
    let ((manager, _), could) = (open(disk, "/d").unwrap(), AtomicBool::new(false));
    let ask = |log: &UnifiedLog| {
        could.store(log.could_have_topic_id(id), Ordering::Relaxed);
        LogStanding::Assigned
    };
    manager.load_logs(&|_| LogConfig::default(), &ask).unwrap();
    could.into_inner()
}

#[test]
fn ids_count_unless_other_software_has_run() {
    let disk = disk_with_old_topic();
    assert!(!could_get(&disk, NEW) && could_get(&disk, OLD));
    assert!(could_get(&disk_with_new_topic(), NEW));
}

#[test]
fn ids_outlast_the_loss_of_the_metadata_log() {
    let disk = disk_with_old_topic();
    disk.remove_dir_all(Path::new(METADATA)).unwrap();
    assert!(!could_get(&disk, NEW) && could_get(&disk, OLD));
}

#[test]
fn ids_that_were_never_sealed_count_and_are_corrected() {
    let [untouched, started] = [(); 2].map(|()| {
        let disk = disk_with_new_topic();
        disk.remove_file(&Path::new("/d").join(SEAL_COPY)).unwrap();
        disk
    });
    assert!(!could_get(&untouched, NEW) && could_get(&untouched, OLD));
    start(&started, "/d").unwrap();
    assert!(could_get(&started, NEW) && !could_get(&started, OLD));
}

#[test]
fn directory_that_missed_the_first_start_after_other_software_discards_its_ids() {
    let disk = disk_with_new_topic();
    start(&disk, "/other").unwrap();
    assert!(could_get(&disk, NEW));
}

#[test]
fn full_disk_neither_refuses_the_start_nor_keeps_outdated_ids() {
    let disk = disk_with_new_topic();
    disk.fail_from(SimOperation::Write, 0, ErrorKind::StorageFull);
    assert_eq!(start(&disk, "/d").unwrap().0.live_log_dirs().len(), 1);
    disk.heal();
    assert!(could_get(&disk, NEW));
}

#[test]
fn crash_at_any_step_of_a_start_leaves_no_outdated_id() {
    for steps in 0..1000 {
        for seed in 0..8 {
            let disk = disk_with_new_topic();
            disk.fail_from(SimOperation::AnyChange, steps, ErrorKind::Other);
            let is_done = start(&disk, "/d").is_ok_and(|(manager, metadata)| {
                manager.is_log_dir_online(Path::new("/d")) && metadata.log_dir().is_online()
            });
            match seed {
                0 => disk.heal(),
                _ => disk.lose_power(seed),
            }
            assert!(could_get(&disk, NEW), "step {steps}, seed {seed}");
            if is_done && seed == 7 {
                return assert!(!could_get(&disk, OLD), "the ids protect again");
            }
        }
    }
    panic!("no start has ended");
}
