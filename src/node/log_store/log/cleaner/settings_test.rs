//! The cleaner and retention while settings change, and beside each other.

use std::cell::Cell;
use std::path::Path;
use std::time::Instant;

use super::cleaner_test::{Fixture, NOW, batch_of, compacted, fixture_at, records};
use super::*;
use crate::log_manager_test::{TestClock, config_with, open_manager};
use crate::{AppendOrigin, BackgroundIntervals, LogStanding, UnifiedLog};
use kavka_config::LogConfig;
use kavka_io::clock::Clock;
use kavka_io::sim_disk::SimDisk;
use kavka_io::stalling_disk::{StallingCall, StallingDisk};
use kavka_record::BatchOptions;

const BOTH: (&str, &str) = ("cleanup.policy", "compact,delete");

/// All records have the same key.
fn write(log: &UnifiedLog, timestamp: i64) {
    let batch = batch_of(BatchOptions::default(), timestamp, &[("key", Some("value"))]);
    log.append_as_leader(&batch, 0, AppendOrigin::Client, timestamp)
        .unwrap();
    log.update_high_watermark(log.log_end_offset());
}

/// Writes closed segments of one record each, a second apart.
fn fill(log: &UnifiedLog, segments: i64) {
    for index in 0..segments {
        write(log, NOW + index * 1000);
        log.roll().unwrap();
    }
}

fn offsets(log: &UnifiedLog) -> Vec<i64> {
    records(log).iter().map(|record| record.0).collect()
}

fn wait_until(what: &str, mut is_so: impl FnMut() -> bool) {
    let began = Instant::now();
    while !is_so() {
        assert!(began.elapsed() < Duration::from_secs(20), "{what}");
        std::thread::sleep(Duration::from_millis(1));
    }
}

/// Cleans the log, and calls `disturb` after the first batch. Returns whether the cleaning has finished.
fn clean_amid(fixture: &Fixture, disturb: impl Fn()) -> bool {
    let manager = &fixture.manager.cleaner.manager;
    let target = manager
        .grab_filthiest([&fixture.log].into_iter(), NOW, MonotonicMs::at(NOW))
        .unwrap();
    let settings = PassSettings {
        read_bytes: 1,
        ..LogCleanerConfig::default().pass_settings()
    };
    let is_first = Cell::new(true);
    let pace = |_| {
        if is_first.replace(false) {
            disturb();
        }
        true
    };
    let cleaned_to = CleanerPass::new(&target, settings, NOW, &pace).run().ok();
    manager.done(&fixture.log, cleaned_to).unwrap();
    fixture.log.check_invariants();
    cleaned_to.is_some()
}

fn on_stalling_disk(config: &LogConfig) -> (StallingDisk, LogManager, Arc<UnifiedLog>) {
    let (disk, partition) = (
        StallingDisk::new(Arc::new(SimDisk::new())),
        TopicPartition::new("t", 0),
    );
    let open = || {
        let manager = open_manager(Arc::new(disk.clone()), TestClock::at(NOW), &["/d".into()]);
        manager
            .load_logs(&|_| config.clone(), &|_| LogStanding::Assigned)
            .unwrap();
        let log = manager
            .get_or_create(&partition, None, config.clone(), None)
            .unwrap();
        (manager, log)
    };
    let (manager, log) = open();
    fill(&log, 3);
    // After a restart, the ages of the segments have to be read from the disk.
    manager.shutdown(1).unwrap();
    let (manager, log) = open();
    (disk, manager, log)
}

#[test]
fn cleaning_ends_only_for_a_change_that_keeps_more_records() {
    for (change, finishes) in [
        (("cleanup.policy", "delete"), false),
        (("cleanup.policy", ""), false),
        (("min.compaction.lag.ms", "60000"), false),
        (("delete.retention.ms", "604800000"), false),
        (("min.cleanable.dirty.ratio", "1"), false),
        (("delete.retention.ms", "0"), true),
        (("max.message.bytes", "5000"), true),
    ] {
        let fixture = fixture_at(NOW, &[]);
        fill(&fixture.log, 3);
        let has_finished = clean_amid(&fixture, || fixture.log.update_config(compacted(&[change])));
        assert_eq!(has_finished, finishes, "{change:?}");
        assert_eq!(offsets(&fixture.log).len(), if finishes { 1 } else { 3 });
    }
}

#[test]
fn policy_that_is_undone_during_the_last_sync_of_a_cleaning_keeps_all_records() {
    let (disk, manager, log) = on_stalling_disk(&compacted(&[]));
    disk.stall(Path::new("/d/t-0"), StallingCall::Sync);
    std::thread::scope(|scope| {
        scope.spawn(|| manager.clean_all(&LogCleanerConfig::default()));
        wait_until("the cleaning syncs", || disk.hanging() > 0);
        log.update_config(LogConfig::default());
        disk.release();
    });
    assert_eq!(offsets(&log), [0, 1, 2]);
}

#[test]
fn retention_that_is_undone_while_the_check_reads_the_disk_keeps_all_records() {
    let (disk, manager, log) = on_stalling_disk(&config_with(&[("retention.ms", "1")]));
    disk.stall(Path::new("/d/t-0"), StallingCall::Read);
    std::thread::scope(|scope| {
        scope.spawn(|| manager.run_retention(NOW + 60_000));
        wait_until("the check reads", || disk.hanging() > 0);
        log.update_config(LogConfig::default());
        disk.release();
    });
    assert_eq!(offsets(&log), [0, 1, 2]);
}

#[test]
fn retention_and_a_cleaning_of_one_log_both_get_done() {
    let fixture = fixture_at(NOW, &[BOTH, ("retention.ms", "500")]);
    fill(&fixture.log, 100);
    assert!(clean_amid(&fixture, || {
        fixture.manager.run_retention(NOW + 70_000);
        assert_eq!(fixture.log.log_start_offset(), 70);
    }));
    assert_eq!(offsets(&fixture.log), [99]);
    fixture.manager.run_retention(NOW + 70_000);
    assert_eq!(fixture.log.segment_base_offsets(), [70, 100]);
}

#[test]
fn segments_that_the_next_check_deletes_are_not_merged_with_younger_ones() {
    let fixture = fixture_at(NOW, &[]);
    fill(&fixture.log, 3);
    fixture
        .log
        .update_config(compacted(&[BOTH, ("retention.ms", "1500")]));
    let manager = &fixture.manager.cleaner.manager;
    let is_picked = || {
        manager
            .grab_filthiest(
                [&fixture.log].into_iter(),
                NOW + 2000,
                MonotonicMs::at(NOW + 2000),
            )
            .is_some()
    };
    assert!(!is_picked());
    fixture.manager.run_retention(NOW + 2000);
    assert!(is_picked());
    assert_eq!(offsets(&fixture.log), [1, 2]);
}

#[test]
fn cleaning_whose_records_have_all_expired_keeps_no_files() {
    let fixture = fixture_at(NOW, &[BOTH, ("retention.ms", "500")]);
    fill(&fixture.log, 3);
    assert!(!clean_amid(&fixture, || {
        fixture.manager.run_retention(NOW + 70_000);
        assert_eq!(fixture.log.size_in_bytes(), 0);
    }));
}

/// Which of two dirty logs the cleaner picks in four long cleanings that never finish. "t" is the filthier.
fn picks_beside(config: LogConfig) -> Vec<String> {
    let fixture = fixture_at(NOW, &[]);
    let other = fixture
        .manager
        .get_or_create(&TopicPartition::new("u", 0), None, config, None)
        .unwrap();
    fill(&other, 1);
    fixture.clean();
    fill(&other, 1);
    fill(&fixture.log, 3);
    let manager = &fixture.manager.cleaner.manager;
    let pick = |minute: i64| {
        let logs = [&fixture.log, &other].into_iter();
        let log = manager
            .grab_filthiest(
                logs,
                NOW + minute * 60_000,
                MonotonicMs::at(NOW + minute * 60_000),
            )
            .unwrap()
            .log;
        manager.done(&log, None).unwrap();
        log.topic_partition().topic.to_string()
    };
    (1..=4).map(pick).collect()
}

#[test]
fn log_that_is_always_the_filthiest_starves_no_other() {
    let picks = picks_beside(compacted(&[]));
    assert!(picks[0] == "t" && picks.contains(&"u".to_owned()), "{picks:?}");
}

#[test]
fn overdue_log_goes_first_but_starves_no_other() {
    let picks = picks_beside(compacted(&[("max.compaction.lag.ms", "1000")]));
    assert!(picks[0] == "u" && picks.contains(&"t".to_owned()), "{picks:?}");
}

#[test]
fn append_rolls_a_compacted_log_after_the_largest_compaction_lag() {
    for (policy, segments) in [("compact", &[0, 2][..]), ("delete", &[0])] {
        let fixture = fixture_at(
            NOW,
            &[("cleanup.policy", policy), ("max.compaction.lag.ms", "1000")],
        );
        for age_ms in [0, 1000, 1001] {
            write(&fixture.log, NOW + age_ms);
        }
        assert_eq!(fixture.log.segment_base_offsets(), segments);
    }
}

#[test]
fn quiet_log_is_compacted_after_the_largest_compaction_lag() {
    let fixture = fixture_at(NOW, &[("max.compaction.lag.ms", "1000")]);
    fixture.append(&[("a", Some("secret")), ("a", None)]);
    fixture.clock.advance(1000);
    assert_eq!(fixture.clean(), 0);
    fixture.clock.advance(1);
    assert_eq!(fixture.clean(), 1);
    assert_eq!(offsets(&fixture.log), [1]);
    write(&fixture.log, NOW);
    assert_eq!(
        fixture.clean(),
        0,
        "old timestamps do not cause a cleaning for each write"
    );
}

#[test]
fn shorter_backoff_reaches_a_thread_that_sleeps() {
    let Fixture { manager, log, .. } = fixture_at(NOW, &[]);
    let manager = Arc::new(manager);
    let with_backoff = |backoff_ms| LogCleanerConfig {
        backoff_ms,
        ..LogCleanerConfig::default()
    };
    fill(&log, 2);
    manager.start_cleaner(with_backoff(i64::MAX as u64)).unwrap();
    wait_until("the thread has found nothing more", || {
        offsets(&log) == [1] && manager.cleaner.manager.last_run().0 == 0
    });
    fill(&log, 1);
    manager.update_cleaner(with_backoff(1)).unwrap();
    wait_until("the log is cleaned", || offsets(&log) == [2]);
    manager.shutdown(1).unwrap();
}

#[test]
fn new_buffer_size_reaches_a_throttled_cleaning() {
    let Fixture { manager, log, .. } = fixture_at(NOW, &[]);
    let manager = Arc::new(manager);
    let with_buffer = |io_buffer_size| LogCleanerConfig {
        io_buffer_size,
        io_max_bytes_per_second: 1.0,
        ..LogCleanerConfig::default()
    };
    fill(&log, 100);
    manager.start_cleaner(with_buffer(0)).unwrap();
    wait_until("the cleaning begins", || manager.cleaner.manager.last_run().0 > 0);
    // The throttle is asked once for each buffer, and this one holds the whole log.
    manager.update_cleaner(with_buffer(1 << 20)).unwrap();
    wait_until("the log is cleaned", || offsets(&log) == [99]);
    manager.shutdown(1).unwrap();
}

#[test]
fn rate_that_is_negative_or_no_number_does_not_throttle() {
    for rate in [-1.0, f64::NAN] {
        assert_eq!(
            IoThrottle::new(rate).charge(1000, MonotonicMs::at(NOW)),
            Duration::ZERO
        );
    }
}

#[test]
fn flush_ms_acts_without_an_interval_of_the_scheduler() {
    let Fixture {
        manager, log, clock, ..
    } = fixture_at(NOW, &[]);
    let manager = Arc::new(manager);
    manager.start_background(BackgroundIntervals::default()).unwrap();
    log.update_config(config_with(&[("flush.ms", "10")]));
    for end_offset in 1..=2 {
        write(&log, clock.now_ms());
        wait_until("the record is flushed", || {
            clock.advance(1);
            log.recovery_point() == end_offset
        });
    }
    manager.shutdown(1).unwrap();
}

#[test]
fn check_of_retention_does_not_chase_a_producer() {
    let (disk, manager, log) = on_stalling_disk(&config_with(&[("retention.bytes", "0")]));
    disk.stall(Path::new("/d/t-0/00000000000000000000.log"), StallingCall::Rename);
    std::thread::scope(|scope| {
        scope.spawn(|| manager.run_retention(NOW));
        wait_until("the check deletes", || disk.hanging() > 0);
        write(&log, NOW);
        disk.release();
    });
    assert_eq!(offsets(&log), [3]);
}

#[test]
fn full_disk_does_not_pause_the_compaction_on_another() {
    let disk = Arc::new(SimDisk::new());
    let manager = open_manager(disk.clone(), TestClock::at(NOW), &["/a".into(), "/b".into()]);
    manager
        .load_logs(&|_| LogConfig::default(), &|_| LogStanding::Assigned)
        .unwrap();
    let logs = [0, 1].map(|index| {
        let log = manager
            .get_or_create(&TopicPartition::new("t", index), None, compacted(&[]), None)
            .unwrap();
        fill(&log, 2);
        log.flush().unwrap();
        log
    });
    disk.fail_nth(
        kavka_io::sim_disk::SimOperation::Write,
        0,
        io::ErrorKind::StorageFull,
    );
    for _ in 0..2 {
        manager.clean_all(&LogCleanerConfig::default());
    }
    assert_eq!(logs.map(|log| offsets(&log).len()), [2, 1]);
}

#[test]
fn senseless_load_factor_gives_way_to_the_default() {
    let default = LogCleanerConfig::default();
    for load_factor in [0.0, -1.0, 90.0, f64::NAN] {
        let settings = LogCleanerConfig {
            load_factor,
            ..default
        }
        .pass_settings();
        assert_eq!(settings.keys_max, default.pass_settings().keys_max);
    }
}

#[test]
fn truncation_goes_by_the_present_expiration_of_producers() {
    let fixture = fixture_at(NOW + 2 * 86_400_000, &[]);
    let options = BatchOptions {
        producer_id: 7,
        producer_epoch: 0,
        base_sequence: 0,
        ..BatchOptions::default()
    };
    fixture.append_batch(&batch_of(options, NOW, &[("a", None)]), AppendOrigin::Client);
    fill(&fixture.log, 2);
    fixture.manager.set_producer_id_expiration_ms(i32::MAX);
    fixture.log.truncate_to(2).unwrap();
    assert!(fixture.log.knows_producer(7));
}

/// Takes the first turn of a new thread, which looks at the logs at once, as a busy one does.
fn take_turn(manager: &Arc<LogManager>) {
    *manager.cleaner.settings.lock() = Some(CleanerSettings::new(LogCleanerConfig::default()));
    let mut thread = CleanerThread {
        manager: Arc::downgrade(manager),
        cleaner: Arc::clone(&manager.cleaner),
        index: 0,
        seen_changes: 0,
        idle_since_ms: None,
    };
    thread.turn().unwrap();
}

#[test]
fn busy_cleaner_leaves_a_changed_policy_to_its_regular_check() {
    for before in [
        ("cleanup.policy", "delete"),
        ("min.compaction.lag.ms", "600000"),
        ("delete.retention.ms", "604800000"),
    ] {
        let Fixture {
            manager, log, clock, ..
        } = fixture_at(NOW, &[before]);
        let manager = Arc::new(manager);
        take_turn(&manager);
        fill(&log, 3);
        manager.update_topic_config("t", compacted(&[]));
        for (wait_ms, left) in [(14_999, 3), (1, 1)] {
            clock.advance(wait_ms);
            take_turn(&manager);
            assert_eq!(offsets(&log).len(), left, "{before:?}");
        }
    }
}

#[test]
fn cleaner_leaves_a_changed_retention_to_the_regular_check() {
    let Fixture {
        disk, manager, log, ..
    } = fixture_at(NOW + 60_000, &[]);
    disk.set_now_ms(NOW);
    let manager = Arc::new(manager);
    fill(&log, 1);
    log.update_config(compacted(&[BOTH, ("retention.ms", "1")]));
    take_turn(&manager);
    assert_eq!(log.log_start_offset(), 0);
    manager.run_retention(NOW + 60_000);
    assert_eq!(log.log_start_offset(), 1);
    fill(&log, 1);
    take_turn(&manager);
    assert_eq!(log.log_start_offset(), 2);
}

#[test]
fn cleaner_applies_no_retention_between_a_start_and_the_first_check() {
    let (_disk, manager, log) = on_stalling_disk(&compacted(&[BOTH, ("retention.bytes", "0")]));
    take_turn(&Arc::new(manager));
    assert_eq!(log.log_start_offset(), 0);
}

#[test]
fn log_start_that_rises_during_a_cleaning_is_checkpointed_at_once() {
    let fixture = fixture_at(NOW, &[BOTH, ("retention.ms", "500")]);
    fill(&fixture.log, 3);
    assert!(clean_amid(&fixture, || fixture.manager.run_retention(NOW + 1000)));
    let starts = fixture
        .log
        .log_dir()
        .read_checkpoint(crate::checkpoint::LOG_START_OFFSET_CHECKPOINT);
    assert_eq!(starts.unwrap().get(fixture.log.topic_partition()), Some(&1));
}

#[test]
fn lowered_retention_frees_the_disk_during_a_cleaning() {
    let fixture = fixture_at(NOW, &[BOTH]);
    fill(&fixture.log, 3);
    clean_amid(&fixture, || {
        fixture
            .log
            .update_config(compacted(&[BOTH, ("retention.bytes", "1")]));
        fixture.manager.run_retention(NOW);
        assert_eq!(fixture.log.segment_base_offsets(), [2, 3]);
    });
}

fn without_threads() -> LogCleanerConfig {
    LogCleanerConfig {
        threads: 0,
        ..LogCleanerConfig::default()
    }
}

#[test]
fn change_just_before_the_start_of_the_cleaner_holds() {
    let manager = Arc::new(fixture_at(NOW, &[]).manager);
    manager.update_cleaner(without_threads()).unwrap();
    manager.start_cleaner(LogCleanerConfig::default()).unwrap();
    assert!(manager.cleaner.threads.lock().is_empty());
}

#[test]
fn cleaning_on_the_calling_thread_may_have_buffers_of_its_own() {
    let Fixture { manager, log, .. } = fixture_at(NOW, &[]);
    let manager = Arc::new(manager);
    manager.start_cleaner(without_threads()).unwrap();
    fill(&log, 100);
    manager.clean_all(&LogCleanerConfig {
        io_buffer_size: 0,
        ..LogCleanerConfig::default()
    });
    assert_eq!(offsets(&log), [99]);
}

#[test]
fn changed_number_of_recovery_threads_closes_the_logs() {
    let (disk, manager, _log) = on_stalling_disk(&LogConfig::default());
    for index in 0..3 {
        let log = manager.get_or_create(&TopicPartition::new("t", index), None, LogConfig::default(), None);
        write(&log.unwrap(), NOW);
    }
    manager.set_recovery_threads(3);
    disk.stall(Path::new("/d"), StallingCall::Sync);
    let shutdown = std::thread::spawn(move || manager.shutdown(1).unwrap());
    wait_until("three threads sync", || disk.hanging() == 3);
    disk.release();
    shutdown.join().unwrap();
}
