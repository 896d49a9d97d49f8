use std::time::Instant;

use crate::test_support::*;
use kavka_io::disk::Disk;
use kavka_io::sim_disk::SimDisk;
use kavka_log::FetchIsolation;
use kavka_metadata::partition::directory_id;
use kavka_protocol::records::metadata::{
    ConfigRecord, FeatureLevelRecord, MetadataRecord, PartitionRecord, TopicRecord,
};
use kavka_record::BatchOptions;
use uuid::Uuid;

use super::*;

fn fixture() -> Fixture {
    Fixture::on_dirs(Arc::new(SimDisk::new()), Arc::default(), &["/a", "/b", "/c"])
}

/// A topic whose one replica is assigned to this directory.
fn topic_in(name: &str, topic_id: Uuid, directory: Uuid) -> Vec<MetadataRecord> {
    let topic = TopicRecord {
        name: text(name),
        topic_id,
        ..Default::default()
    };
    let partition = PartitionRecord {
        partition_id: 0,
        topic_id,
        replicas: vec![NODE],
        isr: vec![NODE],
        leader: NODE,
        leader_epoch: 0,
        partition_epoch: 0,
        directories: vec![directory],
        ..Default::default()
    };
    vec![topic.into(), partition.into()]
}

fn slow() -> MetadataRecord {
    rate("1")
}

fn rate(bytes_per_second: &str) -> MetadataRecord {
    ConfigRecord {
        resource_type: 4,
        resource_name: text("1"),
        name: text(RATE_CONFIG),
        value: Some(text(bytes_per_second)),
        ..Default::default()
    }
    .into()
}

fn dir_of(fixture: &Fixture, topic: &str) -> PathBuf {
    let partition = fixture.manager.get_partition(&topic_partition(topic)).unwrap();
    partition.log().parent_dir().to_path_buf()
}

fn alter(fixture: &Fixture, topic: &str, dir: &str) -> Result<(), AlterLogDirError> {
    fixture
        .manager
        .alter_replica_log_dir(&topic_partition(topic), Path::new(dir))
}

fn until(condition: impl Fn() -> bool) {
    let began = Instant::now();
    while !condition() {
        assert!(began.elapsed() < Duration::from_secs(20), "does not come");
        std::thread::sleep(Duration::from_millis(1));
    }
}

/// The same directories, all online, before there is metadata.
fn restarted(fixture: Fixture) -> Fixture {
    fixture.manager.shutdown();
    let Fixture {
        disk, clock, manager, ..
    } = fixture;
    // One that is offline does not close.
    let _ = manager.log_manager().shutdown(1);
    let gone = Arc::downgrade(&manager);
    drop(manager);
    until(|| gone.upgrade().is_none());
    Fixture::on_dirs(disk, clock, &["/a", "/b", "/c"])
}

fn has_stray(fixture: &Fixture, dir: &str) -> bool {
    let folders = fixture.disk.list(Path::new(dir)).unwrap();
    let mut names = folders.iter().map(|(name, _)| name.to_string_lossy());
    names.any(|name| name.ends_with("-stray"))
}

fn is_moved(fixture: &Fixture) -> bool {
    fixture.manager.moving_replicas() == 0
}

#[test]
fn new_log_is_made_in_the_directory_that_it_is_assigned_to() {
    let fixture = fixture();
    fixture.publish(&topic_in("t", id(0), directory_id(1)));
    assert_eq!(dir_of(&fixture, "t"), Path::new("/b"));
    assert_eq!(fixture.manager.directory_assignments().pending(), 0);
}

#[test]
fn directory_that_we_chose_is_told_to_the_controller() {
    let fixture = fixture();
    fixture.publish(&topic_in("t", id(0), directory_id::UNASSIGNED));
    assert_eq!(fixture.manager.directory_assignments().pending(), 1);
}

#[test]
fn replica_moves_with_its_records_while_it_is_in_use() {
    let fixture = fixture();
    fixture.publish(&topic_in("t", id(0), directory_id(0)));
    for _ in 0..50 {
        fixture.fill("t", &[b'v'; 1000]);
    }
    alter(&fixture, "t", "/b").unwrap();
    for _ in 0..50 {
        fixture.fill("t", b"meanwhile");
    }
    until(|| is_moved(&fixture));
    assert_eq!(dir_of(&fixture, "t"), Path::new("/b"));
    let partition = fixture.manager.get_partition(&topic_partition("t")).unwrap();
    assert!(partition.is_leader());
    assert_eq!(partition.log().log_end_offset(), 100);
    assert_eq!(partition.log().high_watermark(), 100);
    fixture.fill("t", b"after");
    partition.log().check_invariants();
    assert_eq!(partition.log().high_watermark(), 101);
    assert_eq!(partition.log().leader_epochs(), [(0, 0)]);
}

#[test]
fn move_at_an_old_metadata_version_replaces_the_waiting_assignment() {
    let fixture = fixture();
    fixture.publish(&topic_in("t", id(0), directory_id::MIGRATING));
    let (target, number) = match dir_of(&fixture, "t") == Path::new("/a") {
        true => ("/b", 1),
        false => ("/a", 0),
    };
    alter(&fixture, "t", target).unwrap();
    until(|| is_moved(&fixture));
    let waiting = fixture.manager.directories.pending_directory(id(0), 0);
    assert_eq!(waiting, Some(directory_id(number)));
}

#[test]
fn move_to_where_it_lies_is_nothing() {
    let fixture = fixture();
    fixture.publish(&topic_in("t", id(0), directory_id(0)));
    alter(&fixture, "t", "/a").unwrap();
    assert!(is_moved(&fixture));
    assert!(fixture.manager.log_manager().all_futures().is_empty());
}

#[test]
fn log_that_starts_within_a_batch_moves_with_its_start() {
    let fixture = fixture();
    fixture.publish(&topic_in("t", id(0), directory_id(0)));
    let mut builder = kavka_record::BatchBuilder::new(BatchOptions::default());
    for _ in 0..10 {
        builder.append(1_699_999_999_000, None, Some(b"v"), &[]);
    }
    fixture.append("t", 1, builder.build().unwrap());
    let partition = fixture.manager.get_partition(&topic_partition("t")).unwrap();
    partition.delete_records_on_leader(4).unwrap();
    alter(&fixture, "t", "/b").unwrap();
    until(|| is_moved(&fixture));
    assert_eq!(dir_of(&fixture, "t"), Path::new("/b"));
    assert_eq!(partition.log().log_start_offset(), 4);
    assert_eq!(partition.log().log_end_offset(), 10);
}

#[test]
fn errors_are_those_of_kafka() {
    let fixture = fixture();
    let mut records = topic_in("t", id(0), directory_id(0));
    records.extend(topic("elsewhere", id(1), &[2], &[2]));
    fixture.publish(&records);
    assert!(matches!(
        alter(&fixture, "t", "/other"),
        Err(AlterLogDirError::LogDirNotFound { .. })
    ));
    assert!(matches!(
        alter(&fixture, "elsewhere", "/b"),
        Err(AlterLogDirError::ReplicaNotAvailable { .. })
    ));
    assert!(matches!(
        alter(&fixture, "missing", "/b"),
        Err(AlterLogDirError::Replica(
            ReplicaError::UnknownTopicOrPartition { .. }
        ))
    ));
    assert!(matches!(
        alter(&fixture, &"x".repeat(240), "/b"),
        Err(AlterLogDirError::TopicNameTooLong)
    ));
}

#[test]
fn other_target_ends_the_first_move_and_the_old_place_ends_any() {
    let fixture = fixture();
    let mut records = topic_in("t", id(0), directory_id(0));
    // So slow that no move comes to its end here.
    records.push(slow());
    fixture.publish(&records);
    for _ in 0..5 {
        fixture.fill("t", &[b'v'; 700_000]);
    }
    let logs = fixture.manager.log_manager();
    let future_dir = || logs.all_futures()[0].parent_dir().to_path_buf();
    alter(&fixture, "t", "/b").unwrap();
    assert_eq!(future_dir(), Path::new("/b"));
    until(|| logs.all_futures()[0].log_end_offset() > 0);
    alter(&fixture, "t", "/c").unwrap();
    assert_eq!(future_dir(), Path::new("/c"));
    alter(&fixture, "t", "/a").unwrap();
    assert!(logs.all_futures().is_empty());
    until(|| is_moved(&fixture));
    assert_eq!(dir_of(&fixture, "t"), Path::new("/a"));
    fixture.fill("t", b"after");
}

#[test]
fn move_goes_on_after_a_restart() {
    let fixture = fixture();
    let mut records = topic_in("t", id(0), directory_id(0));
    records.push(slow());
    fixture.publish(&records);
    for _ in 0..5 {
        fixture.fill("t", &[b'v'; 700_000]);
    }
    alter(&fixture, "t", "/b").unwrap();
    until(|| fixture.manager.log_manager().all_futures()[0].log_end_offset() > 0);
    let fixture = restarted(fixture);
    fixture.publish(&topic_in("t", id(0), directory_id(0)));
    until(|| is_moved(&fixture));
    assert_eq!(dir_of(&fixture, "t"), Path::new("/b"));
    let partition = fixture.manager.get_partition(&topic_partition("t")).unwrap();
    assert_eq!(partition.log().log_end_offset(), 5);
}

#[test]
fn copy_is_set_aside_if_the_lost_log_is_made_anew_in_its_directory() {
    let fixture = fixture();
    let logs = fixture.manager.log_manager();
    fixture.publish(&topic_in("t", id(0), directory_id(1)));
    let log = logs.get(&topic_partition("t")).unwrap();
    logs.create_future(&log, Path::new("/a")).unwrap();
    drop(log);
    fixture.disk.remove_dir_all(Path::new("/b/t-0")).unwrap();
    let fixture = restarted(fixture);
    fixture.publish(&topic_in("t", id(0), directory_id::UNASSIGNED));
    until(|| is_moved(&fixture));
    assert_eq!(dir_of(&fixture, "t"), Path::new("/a"));
    assert!(has_stray(&fixture, "/a") && !fixture.manager.log_manager().has_offline_log_dirs());
}

#[test]
fn deleted_topic_ends_its_move() {
    let fixture = fixture();
    let mut records = topic_in("t", id(0), directory_id(0));
    records.push(slow());
    fixture.publish(&records);
    fixture.fill("t", &[b'v'; 700_000]);
    fixture.fill("t", &[b'v'; 700_000]);
    alter(&fixture, "t", "/b").unwrap();
    fixture.publish(&[removed(id(0))]);
    assert!(fixture.manager.log_manager().all_futures().is_empty());
    until(|| is_moved(&fixture));
}

#[test]
fn log_in_a_directory_that_is_offline_is_not_made_anew_elsewhere() {
    let fixture = fixture();
    fixture.publish(&topic_in("t", id(0), directory_id(0)));
    fixture.fill("t", b"value");
    let (disk, clock) = fixture.stopped();

    let fixture = Fixture::on_dirs(disk, clock, &["/a", "/b"]);
    fixture.manager.log_manager().fail_log_dir(Path::new("/a"));
    let mut records = topic_in("t", id(0), directory_id(0));
    records.extend(topic_in("of nobody yet", id(1), directory_id::UNASSIGNED));
    fixture.publish(&records);
    for topic in ["t", "of nobody yet"] {
        assert!(
            matches!(
                fixture.manager.get_partition(&topic_partition(topic)),
                Err(ReplicaError::KafkaStorage { .. })
            ),
            "{topic}"
        );
    }
    // What is new after the start is made where there is room.
    fixture.publish(&topic_in("new", id(2), directory_id::UNASSIGNED));
    assert_eq!(dir_of(&fixture, "new"), Path::new("/b"));
}

#[test]
fn topic_made_anew_does_not_get_the_log_that_went_offline_with_its_directory() {
    let fixture = fixture();
    fixture.publish(&topic_in("t", id(0), directory_id(0)));
    fixture.fill("t", b"value");
    fixture.manager.log_manager().fail_log_dir(Path::new("/a"));
    fixture.manager.on_log_dir_failure(Path::new("/a"));
    until(|| fixture.manager.get_partition(&topic_partition("t")).is_err());

    let mut records = vec![removed(id(0))];
    records.extend(topic_in("t", id(1), directory_id::UNASSIGNED));
    fixture.publish(&records);
    assert_eq!(dir_of(&fixture, "t"), Path::new("/b"));
    fixture.fill("t", b"value");
    let partition = fixture.manager.get_partition(&topic_partition("t")).unwrap();
    assert_eq!(partition.topic_id(), Some(id(1)));
    assert_eq!(partition.log().log_end_offset(), 1);

    // The one in the directory that was offline is a stray when that is back.
    drop(partition);
    let fixture = restarted(fixture);
    fixture.publish(&topic_in("t", id(1), directory_id(1)));
    assert_eq!(dir_of(&fixture, "t"), Path::new("/b"));
    assert!(has_stray(&fixture, "/a"));
}

#[test]
fn topic_made_anew_does_not_get_the_copy_that_went_offline_with_its_directory() {
    let fixture = fixture();
    let mut records = topic_in("t", id(0), directory_id(1));
    records.push(slow());
    fixture.publish(&records);
    for _ in 0..5 {
        fixture.fill("t", &[b'v'; 700_000]);
    }
    alter(&fixture, "t", "/a").unwrap();
    until(|| fixture.manager.log_manager().all_futures()[0].log_end_offset() > 0);
    fixture.manager.log_manager().fail_log_dir(Path::new("/a"));
    fixture.manager.on_log_dir_failure(Path::new("/a"));
    let mut records = vec![removed(id(0))];
    records.extend(topic_in("t", id(1), directory_id(1)));
    fixture.publish(&records);
    for _ in 0..8 {
        fixture.fill("t", b"anew");
    }

    let fixture = restarted(fixture);
    fixture.publish(&topic_in("t", id(1), directory_id(1)));
    until(|| is_moved(&fixture));
    assert_eq!(dir_of(&fixture, "t"), Path::new("/b"));
    assert!(has_stray(&fixture, "/a"));
    let partition = fixture.manager.get_partition(&topic_partition("t")).unwrap();
    let log = partition.log();
    assert_eq!(log.log_end_offset(), 8);
    let all = log.read_bytes(0, 1 << 20, FetchIsolation::LogEnd, true).unwrap();
    assert!(all.len() < 1_000);
}

#[test]
fn deleted_key_does_not_come_back_with_a_copy_whose_directory_was_offline() {
    let fixture = fixture();
    let mut records = topic_in("t", id(0), directory_id(0));
    records.extend([slow(), topic_config("t", "cleanup.policy", "compact")]);
    fixture.publish(&records);
    let append = |key: &str, value: Option<&[u8]>| {
        let results = fixture.append("t", 1, keyed(key, value)).into_results();
        assert!(results[0].1.error.is_none(), "{:?}", results[0].1);
    };
    append("deleted", Some(&[b'v'; 700_000]));
    append("kept", Some(&[b'v'; 700_000]));
    append("kept too", Some(&[b'v'; 700_000]));
    alter(&fixture, "t", "/b").unwrap();
    let logs = fixture.manager.log_manager().clone();
    until(|| logs.all_futures()[0].log_end_offset() > 0);
    assert!(logs.all_futures()[0].log_end_offset() < 3);
    logs.fail_log_dir(Path::new("/b"));
    // Else the move sees it after its pause for the rate.
    alter(&fixture, "t", "/a").unwrap();

    // Once for the value, once for the tombstone.
    let log = logs.get(&topic_partition("t")).unwrap();
    log.update_config(kavka_config::LogConfig {
        min_cleanable_dirty_ratio: 0.0,
        delete_retention_ms: 0,
        ..(*log.config()).clone()
    });
    append("deleted", None);
    for key in ["one", "two"] {
        log.roll().unwrap();
        logs.clean_all(&kavka_log::LogCleanerConfig::default());
        fixture.clock.advance(10);
        append(key, Some(b"v"));
    }
    let keys = |log: &kavka_log::UnifiedLog| {
        let mut keys = Vec::new();
        while let Some(next) = keys.last().map_or(Some(0), |(offset, _)| Some(offset + 1)) {
            let found = log.read_bytes(next, 1, FetchIsolation::LogEnd, true).unwrap();
            let before = keys.len();
            for batch in kavka_record::Batches::of_bytes(&found) {
                for record in kavka_record::records_of(&batch.unwrap().1).unwrap() {
                    let record = record.unwrap();
                    let key = String::from_utf8(record.key.unwrap().to_vec()).unwrap();
                    keys.push((record.offset, key));
                }
            }
            if keys.len() == before {
                break;
            }
        }
        keys
    };
    let before = keys(&log);
    assert!(before.iter().all(|(_, key)| key != "deleted"), "{before:?}");
    drop((log, logs));

    let fixture = restarted(fixture);
    let mut records = topic_in("t", id(0), directory_id(0));
    records.push(topic_config("t", "cleanup.policy", "compact"));
    fixture.publish(&records);
    until(|| is_moved(&fixture));
    assert_eq!(dir_of(&fixture, "t"), Path::new("/b"));
    let log = fixture.manager.log_manager().get(&topic_partition("t")).unwrap();
    assert_eq!(keys(&log), before);
    log.check_invariants();
}

#[test]
fn consumers_see_only_committed_records_when_the_copy_has_other_file_positions() {
    let fixture = fixture();
    fixture.publish(&topic("t", id(0), &[1, 2, 3], &[1, 2, 3]));
    let partition = fixture.manager.get_partition(&topic_partition("t")).unwrap();
    let fetch = |replica, offset| {
        at_once(
            fixture
                .manager
                .fetch_messages(&follower(replica, 0), &[fetch_from("t", offset)]),
        );
    };
    let sizes = [b"0", b"1", b"2"].map(|value| fixture.fill("t", value));
    fetch(2, 2);
    fetch(3, 1);
    partition.delete_records_on_leader(1).unwrap();
    alter(&fixture, "t", "/b").unwrap();
    until(|| is_moved(&fixture));
    fetch(3, 3);
    let visible = partition
        .log()
        .read_bytes(1, 1 << 20, FetchIsolation::HighWatermark, true);
    assert_eq!(visible.unwrap().len(), sizes[1]);
}

fn until_controller_is_told(fixture: &Fixture, directory: Uuid) {
    until(|| fixture.manager.directories.pending_directory(id(0), 0) == Some(directory));
}

/// A move of a replicated partition from `/a` to `/b` that waits for the controller.
fn waiting_move() -> Fixture {
    let fixture = fixture();
    let version = FeatureLevelRecord {
        name: text("metadata.version"),
        feature_level: 21,
        ..Default::default()
    };
    fixture.publish(&[version.into()]);
    fixture.publish(&topic("t", id(0), &[1, 2], &[1, 2]));
    alter(&fixture, "t", "/b").unwrap();
    until_controller_is_told(&fixture, directory_id(1));
    fixture
}

#[test]
fn move_asks_again_when_a_handover_has_replaced_its_assignment() {
    let fixture = waiting_move();
    fixture
        .manager
        .directories
        .assign(id(0), 0, directory_id::LOST, None);
    until_controller_is_told(&fixture, directory_id(1));
}

#[test]
fn controller_learns_that_the_replica_is_still_in_the_directory_that_failed() {
    let fixture = waiting_move();
    fixture.manager.on_log_dir_failure(Path::new("/a"));
    until_controller_is_told(&fixture, directory_id(0));
}

#[test]
fn replica_that_returns_just_before_the_swap_names_the_target_directory() {
    let fixture = waiting_move();
    let (manager, directories) = (&fixture.manager, &fixture.manager.directories);
    // The move must not repeat its assignment by itself.
    manager.moves.stop();
    directories.assign(id(0), 0, directory_id::LOST, None);
    manager.announce_directory(&manager.get_partition(&topic_partition("t")).unwrap());
    assert_eq!(directories.pending_directory(id(0), 0), Some(directory_id(1)));
}

fn end_of_copy(fixture: &Fixture) -> Option<i64> {
    let future = fixture.manager.log_manager().future(&topic_partition("t"))?;
    Some(future.log_end_offset())
}

/// A start of Apache Kafka puts such a copy in the place of the log without comparing the two.
#[test]
fn copy_that_the_controller_may_know_has_every_acknowledged_record() {
    let fixture = waiting_move();
    fixture.manager.moves.stop();
    fixture.fill("t", b"value");
    assert_eq!(end_of_copy(&fixture), Some(1));
}

#[test]
fn copy_that_the_controller_may_know_is_given_up_when_it_misses_a_record() {
    let fixture = waiting_move();
    let logs = fixture.manager.log_manager();
    logs.future(&topic_partition("t")).unwrap().mark_closed();
    fixture.fill("t", b"value");
    assert_eq!(end_of_copy(&fixture), None);
    until_controller_is_told(&fixture, directory_id(0));
}

#[test]
fn start_completes_the_copy_that_the_metadata_names() {
    let in_directory = |index| {
        let mut records = topic_in("t", id(0), directory_id(index));
        records.extend([slow(), topic_config("t", "cleanup.policy", "compact")]);
        records
    };
    let fixture = fixture();
    fixture.publish(&in_directory(0));
    for key in ["a", "b", "c"] {
        fixture.append("t", 1, keyed(key, Some(&[b'v'; 700_000])));
    }
    alter(&fixture, "t", "/b").unwrap();
    until(|| end_of_copy(&fixture) > Some(0));
    let fixture = restarted(fixture);
    fixture.manager.moves.stop();
    fixture.publish(&in_directory(1));
    assert_eq!(end_of_copy(&fixture), Some(3));
}

#[test]
fn throttled_move_ends_although_each_of_its_turns_finds_new_records() {
    let fixture = fixture();
    let mut records = topic_in("t", id(0), directory_id(0));
    records.push(rate("1000"));
    fixture.publish(&records);
    fixture.fill("t", b"first");
    alter(&fixture, "t", "/b").unwrap();
    until(|| {
        fixture.fill("t", b"next");
        is_moved(&fixture)
    });
}

#[test]
fn move_that_has_lost_its_copy_is_taken_back_before_the_next_one_begins() {
    let fixture = waiting_move();
    fixture.manager.moves.stop();
    fixture
        .manager
        .log_manager()
        .delete_future(&topic_partition("t"))
        .unwrap();
    alter(&fixture, "t", "/c").unwrap();
    until_controller_is_told(&fixture, directory_id(0));
}

#[test]
fn raised_or_lifted_rate_ends_the_pause_of_the_old_one() {
    for new_rate in ["1000000000", "9223372036854775807"] {
        let fixture = fixture();
        let mut records = topic_in("t", id(0), directory_id(0));
        records.push(slow());
        fixture.publish(&records);
        for _ in 0..3 {
            fixture.fill("t", &[b'v'; 700_000]);
        }
        alter(&fixture, "t", "/b").unwrap();
        until(|| fixture.manager.moves.state.lock().throttled_until_ms > 0.0);
        fixture.publish(&[rate(new_rate)]);
        until(|| is_moved(&fixture));
        assert_eq!(dir_of(&fixture, "t"), Path::new("/b"));
    }
}

#[test]
fn rate_of_zero_holds_moves_back() {
    let fixture = fixture();
    fixture.publish(&[rate("0")]);
    assert!(fixture.manager.charge_to_move_rate(1000) > Duration::from_secs(60));
}

#[test]
fn copy_drops_the_segments_that_were_deleted_during_the_move() {
    let fixture = fixture();
    fixture.publish(&topic_in("t", id(0), directory_id(0)));
    fixture.fill("t", b"old");
    let partition = fixture.manager.get_partition(&topic_partition("t")).unwrap();
    let logs = fixture.manager.log_manager();
    let future = logs.create_future(&partition.log(), Path::new("/b")).unwrap();
    partition.copy_to_future(&future).unwrap();
    future.roll().unwrap();
    fixture.fill("t", b"new");
    partition.delete_records_on_leader(1).unwrap();
    alter(&fixture, "t", "/b").unwrap();
    until(|| future.segment_base_offsets() == [1]);
}

#[test]
fn log_of_a_topic_that_is_gone_keeps_its_settings() {
    let fixture = fixture();
    fixture.publish(&topic_in("t", id(0), directory_id(0)));
    fixture.publish(&[topic_config("t", "retention.ms", "-1")]);
    let log = fixture.manager.log_manager().get(&topic_partition("t")).unwrap();
    let removal = kavka_protocol::records::metadata::RemoveTopicRecord {
        topic_id: id(0),
        ..Default::default()
    };
    let mut records = vec![removal.into()];
    records.extend(topic_in("t", id(1), directory_id(0)));
    records.push(topic_config("t", "retention.ms", "1"));
    fixture.publish(&records);
    let new = fixture.manager.log_manager().get(&topic_partition("t")).unwrap();
    assert_eq!([log, new].map(|log| log.config().retention_ms), [-1, 1]);
}

/// Moves of "t" and then "u", each of this many chunks. The test takes the turns of their only thread.
fn two_moves(chunks: usize) -> (Fixture, Mover) {
    let fixture = fixture();
    fixture.manager.moves.state.lock().threads = 1;
    for (number, topic) in [(0, "t"), (1, "u")] {
        fixture.publish(&topic_in(topic, id(number), directory_id(0)));
        add_chunks(&fixture, topic, chunks);
        alter(&fixture, topic, "/b").unwrap();
    }
    let manager = Arc::downgrade(&fixture.manager);
    (fixture, Mover { manager, pause: None })
}

fn add_chunks(fixture: &Fixture, topic: &str, chunks: usize) {
    for _ in 0..chunks {
        fixture.fill(topic, &[b'v'; 600_000]);
    }
}

#[test]
fn thread_stays_with_one_move() {
    let (fixture, mut mover) = two_moves(3);
    for end_offset in 1..=3 {
        mover.turn();
        assert_eq!(end_of_copy(&fixture), Some(end_offset));
    }
}

#[test]
fn move_that_never_catches_up_starves_no_other() {
    let (fixture, mut mover) = two_moves(2);
    for _ in 0..25 {
        add_chunks(&fixture, "t", 1);
        mover.turn();
    }
    assert_eq!(dir_of(&fixture, "u"), Path::new("/b"));
}

#[test]
fn failing_move_delays_no_other() {
    let (fixture, mut mover) = two_moves(2);
    let logs = fixture.manager.log_manager();
    logs.future(&topic_partition("t")).unwrap().mark_closed();
    let slept: Duration = (0..10).filter_map(|_| mover.turn()).sum();
    assert_eq!(dir_of(&fixture, "u"), Path::new("/b"));
    assert!(!slept.is_zero() && slept < RETRY);
}

#[test]
fn move_that_fills_its_target_is_cancelled() {
    let (fixture, mut mover) = two_moves(2);
    fixture.disk.set_capacity(Some(fixture.disk.used() + 100_000));
    mover.turn();
    assert_eq!(
        (end_of_copy(&fixture), fixture.manager.moving_replicas()),
        (None, 1)
    );
    assert!(!fixture.manager.log_manager().has_offline_log_dirs());
}

#[test]
fn backlog_of_a_long_pause_is_not_copied_at_once() {
    let (fixture, mut mover) = two_moves(1);
    mover.turn();
    add_chunks(&fixture, "t", 8);
    mover.turn();
    assert!(end_of_copy(&fixture).unwrap() < 9);
}

#[test]
fn copy_drops_deleted_segments_while_it_waits_for_the_controller() {
    let fixture = waiting_move();
    let future = fixture
        .manager
        .log_manager()
        .future(&topic_partition("t"))
        .unwrap();
    fixture.fill("t", b"old");
    future.roll().unwrap();
    future.update_high_watermark(1);
    future.maybe_increment_log_start_offset(1).unwrap();
    until(|| future.segment_base_offsets() == [1]);
}

#[test]
fn move_that_waits_for_the_controller_holds_up_no_other() {
    let fixture = waiting_move();
    fixture.publish(&topic_in("u", id(1), directory_id(0)));
    fixture.fill("u", b"record");
    alter(&fixture, "u", "/b").unwrap();
    let copy = fixture
        .manager
        .log_manager()
        .future(&topic_partition("u"))
        .unwrap();
    until(|| copy.log_end_offset() == 1);
}

#[test]
fn accepted_move_ends_during_the_pause_of_another() {
    let fixture = waiting_move();
    fixture.publish(&[slow()]);
    fixture.publish(&topic_in("u", id(1), directory_id(0)));
    add_chunks(&fixture, "u", 3);
    alter(&fixture, "u", "/b").unwrap();
    let logs = fixture.manager.log_manager();
    let throttled = logs.future(&topic_partition("u")).unwrap();
    until(|| throttled.log_end_offset() == 1);
    let accepted = Arc::clone(&fixture.manager.moves.state.lock().moves[&topic_partition("t")]);
    PendingAssignment(accepted).accept();
    until(|| fixture.manager.moving_replicas() == 1);
    assert_eq!(dir_of(&fixture, "t"), Path::new("/b"));
    assert_eq!(throttled.log_end_offset(), 1);
}
