use super::*;
use kavka_io::sim_disk::{SimDisk, SimOperation};

const FILES: [(&str, usize); 4] = [
    ("0.log", 3000),
    ("0.index", 0),
    ("9-1.checkpoint", 700),
    ("quorum-state", 90),
];

fn dirs() -> [PathBuf; 3] {
    ["/a/log", "/b/log", "/c/log"].map(PathBuf::from)
}

fn content(length: usize) -> Vec<u8> {
    Vec::from_iter((0..length).map(|index| (index % 251) as u8))
}

fn write_log(disk: &SimDisk, dir: &Path, files: &[(&str, usize)]) {
    disk.create_dir_all(&log_in(dir)).unwrap();
    for (name, length) in files {
        disk.write_atomically(&log_in(dir).join(name), &content(*length))
            .unwrap();
    }
    disk.sync_dir(dir).unwrap();
}

fn disk_with_log() -> SimDisk {
    let disk = SimDisk::new();
    for dir in dirs() {
        disk.create_dir_all(&dir).unwrap();
        dir.ancestors().for_each(|folder| disk.sync_dir(folder).unwrap());
    }
    write_log(&disk, &dirs()[0], &FILES);
    disk
}

fn move_to(disk: &SimDisk, target: usize) -> MoveResult {
    MetadataMove::new(disk, &dirs(), &dirs()[target]).run()
}

fn is_whole(disk: &SimDisk, folder: &Path) -> bool {
    (FILES.iter()).all(|(name, length)| disk.read(&folder.join(name)).ok() == Some(content(*length)))
}

/// Returns false if the move had fewer steps. An odd seed kills only the process.
fn crash_at(disk: &SimDisk, step: u64, target: usize, seed: u64) -> bool {
    disk.fail_from(SimOperation::AnyChange, step, io::ErrorKind::Other);
    let has_crashed = move_to(disk, target).is_err();
    disk.heal();
    if seed & 1 == 0 {
        disk.lose_power(seed);
    }
    // Apache Kafka must find a whole log or none, and nothing that it does not know.
    let logs = Vec::from_iter(
        dirs()
            .map(|dir| log_in(&dir))
            .into_iter()
            .filter(|log| disk.exists(log)),
    );
    assert!(
        logs.len() <= 1 && logs.iter().all(|log| is_whole(disk, log)),
        "{logs:?}"
    );
    for (name, is_folder) in dirs().iter().flat_map(|dir| disk.list(dir).unwrap()) {
        assert!(!is_folder || name == Path::new(CLUSTER_METADATA_DIR_NAME));
    }
    has_crashed
}

#[test]
fn log_and_vote_survive_two_crashes_at_any_steps_and_a_change_of_mind() {
    let steps = (0..)
        .take_while(|step| crash_at(&disk_with_log(), *step, 1, 0))
        .count() as u64;
    assert!(steps > 15, "{steps}");
    let mut random = fastrand::Rng::with_seed(1);
    for (first, second) in (0..steps).flat_map(|first| (0..steps + 8).map(move |second| (first, second))) {
        let (disk, targets) = (disk_with_log(), [1, random.usize(..3), random.usize(..3)]);
        crash_at(&disk, first, targets[0], random.u64(..));
        crash_at(&disk, second, targets[1], random.u64(..));
        move_to(&disk, targets[2]).unwrap();
        disk.lose_power(random.u64(..));
        assert!(
            is_whole(&disk, &log_in(&dirs()[targets[2]])),
            "{first} {second} {targets:?}"
        );
        for dir in dirs() {
            assert_eq!(
                disk.list(parent_of(&dir)).unwrap().len(),
                1,
                "{first} {second} {targets:?}"
            );
        }
    }
}

#[test]
fn saved_copy_is_whole_after_a_crash_at_any_step_and_is_never_replaced() {
    let [dir, ..] = dirs();
    for step in 0.. {
        let disk = disk_with_log();
        disk.fail_from(SimOperation::AnyChange, step, io::ErrorKind::Other);
        let has_ended = save_as_stray(&disk, &dir, 9).is_ok();
        disk.heal();
        disk.lose_power(step);
        let saved = save_as_stray(&disk, &dir, 9).unwrap();
        disk.lose_power(step);
        write_log(&disk, &dir, &[("0.log", 5)]);
        save_as_stray(&disk, &dir, 9).unwrap();
        assert!(is_whole(&disk, &saved), "{step}");
        if has_ended {
            return;
        }
    }
}

#[test]
fn full_volume_leaves_the_log_where_it_is() {
    let disk = disk_with_log();
    let used = disk.used();
    disk.set_capacity(Some(used + 1000));
    let message = move_to(&disk, 1).unwrap_err().to_string();
    assert!(message.contains("/b/log.metadata-scrap/0.log"), "{message}");
    assert!(is_whole(&disk, &log_in(&dirs()[0])) && disk.used() == used);
}

#[test]
fn log_of_a_running_node_or_one_of_two_is_not_touched() {
    let disk = disk_with_log();
    let lock = disk.try_lock(&dirs()[0].join(LOCK_FILE)).unwrap();
    assert!(matches!(move_to(&disk, 1), Err(MetadataMoveError::Locked(_))));
    drop(lock);
    write_log(&disk, &dirs()[1], &FILES[..1]);
    assert!(matches!(move_to(&disk, 1), Err(MetadataMoveError::TwoLogs(..))));
    assert!(is_whole(&disk, &log_in(&dirs()[0])));
}

#[test]
fn log_that_was_set_aside_is_kept_if_apache_kafka_has_begun_another() {
    let (disk, set_aside) = (disk_with_log(), beside(&dirs()[0], SET_ASIDE));
    disk.rename(&log_in(&dirs()[0]), &set_aside).unwrap();
    write_log(&disk, &dirs()[1], &[("0.log", 10)]);
    move_to(&disk, 1).unwrap();
    assert!(is_whole(&disk, &set_aside));
    assert_eq!(disk.file_len(&log_in(&dirs()[1]).join("0.log")).unwrap(), 10);
    move_to(&disk, 0).unwrap();
    assert!(matches!(move_to(&disk, 1), Err(MetadataMoveError::TwoLogs(..))));
    assert!(is_whole(&disk, &set_aside));
}
