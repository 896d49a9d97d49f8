use std::path::{Path, PathBuf};
use std::thread;

use super::*;
use crate::cleaner::manager::first_dirty_offset_of;
use crate::log_manager_test::{TestClock, batch, config_with, open_manager};
use crate::{AppendOrigin, LogStanding};
use kavka_concepts::TopicPartition;
use kavka_config::LogConfig;
use kavka_io::clock::{Clock, SystemClock};
use kavka_io::disk::Disk;
use kavka_io::sim_disk::SimDisk;
use kavka_io::stalling_disk::{StallingCall, StallingDisk};

#[test]
fn passes_come_due_after_the_delay_and_their_interval_and_again() {
    let intervals = BackgroundIntervals {
        initial_delay_ms: 10,
        retention_check_ms: 100,
        producer_check_ms: i64::MAX,
        flush_check_ms: i64::MAX,
        recovery_point_checkpoint_ms: 60,
        log_start_offset_checkpoint_ms: 60,
        high_watermark_checkpoint_ms: 1000,
    };
    let mut schedule = TaskSchedule::new(&intervals, MonotonicMs::at(1000));
    assert_eq!(schedule.next_ms(), MonotonicMs::at(1010));
    assert_eq!(schedule.take_due(MonotonicMs::at(1009)), []);
    assert_eq!(
        schedule.take_due(MonotonicMs::at(1010)),
        [LogTask::Retention, LogTask::Checkpoint(HIGH_WATERMARK_CHECKPOINT)]
    );
    assert_eq!(schedule.next_ms(), MonotonicMs::at(1070));
    assert_eq!(
        schedule.take_due(MonotonicMs::at(1070)),
        [
            LogTask::Checkpoint(RECOVERY_POINT_CHECKPOINT),
            LogTask::Checkpoint(LOG_START_OFFSET_CHECKPOINT)
        ]
    );
    assert_eq!(
        schedule.take_due(MonotonicMs::at(1200)),
        [
            LogTask::Retention,
            LogTask::Checkpoint(RECOVERY_POINT_CHECKPOINT),
            LogTask::Checkpoint(LOG_START_OFFSET_CHECKPOINT)
        ]
    );
    assert_eq!(
        schedule.take_due(MonotonicMs::at(1260)),
        [
            LogTask::Checkpoint(RECOVERY_POINT_CHECKPOINT),
            LogTask::Checkpoint(LOG_START_OFFSET_CHECKPOINT)
        ]
    );
}

/// Asserts that `has_happened` after `start` and 60 s, and no sooner, however the wall clock jumps meanwhile.
fn assert_takes_a_minute(
    setting: &str,
    start: impl Fn(&LogManager),
    has_happened: impl Fn(&UnifiedLog, &SimDisk) -> bool,
) {
    for jump_ms in [3_600_000, -3_600_000] {
        let (disk, clock) = (Arc::new(SimDisk::new()), TestClock::at(1_700_000_000_000));
        let manager = open_manager(disk.clone(), clock.clone(), &[PathBuf::from("/d")]);
        manager
            .load_logs(&|_| LogConfig::default(), &|_| LogStanding::Assigned)
            .unwrap();
        let (name, config) = (TopicPartition::new("t", 0), config_with(&[(setting, "60000")]));
        let log = manager.get_or_create(&name, None, config, None).unwrap();
        append_without_timestamp(&log);
        let mut intervals = BackgroundIntervals::default();
        (intervals.flush_check_ms, intervals.retention_check_ms) = (1, i64::MAX);
        intervals.producer_check_ms = i64::MAX;
        let mut schedule = TaskSchedule::new(&intervals, clock.monotonic_ms());
        // This takes the first check of retention, which comes whatever its interval is.
        schedule.take_due(clock.monotonic_ms() + intervals.initial_delay_ms);
        start(&manager);
        clock.jump(jump_ms);
        for (passed_ms, is_due) in [(59_999, false), (2, true)] {
            clock.advance(passed_ms);
            manager.run_due(&manager.dirs[0], &mut schedule);
            assert_eq!(has_happened(&log, &disk), is_due, "{jump_ms}");
        }
    }
}

fn append_without_timestamp(log: &UnifiedLog) {
    let now_ms = log.files().context.clock.now_ms();
    log.append_as_leader(&batch(1, 1, -1), 0, AppendOrigin::Client, now_ms)
        .unwrap();
}

#[test]
fn jump_of_the_wall_clock_moves_no_flush() {
    assert_takes_a_minute("flush.ms", |_| {}, |log, _| log.recovery_point() == 1);
}

#[test]
fn jump_of_the_wall_clock_moves_no_removal_of_files() {
    let delete = |manager: &LogManager| manager.async_delete(&TopicPartition::new("t", 0)).unwrap();
    assert_takes_a_minute("file.delete.delay.ms", delete, |log, disk| {
        !disk.exists(&log.dir())
    });
}

#[test]
fn jump_of_the_wall_clock_moves_no_roll_of_records_without_timestamps() {
    let rolls = |log: &UnifiedLog, _: &SimDisk| {
        append_without_timestamp(log);
        log.segments().len() == 2
    };
    assert_takes_a_minute("segment.ms", |_| {}, rolls);
}

/// Two directories; a log of three segments in each, of which the first is due for retention.
struct TwoDirs {
    disk: StallingDisk,
    manager: Arc<LogManager>,
    slow: Arc<UnifiedLog>,
    fast: Arc<UnifiedLog>,
}

fn two_dirs() -> TwoDirs {
    let disk = StallingDisk::new(Arc::new(SimDisk::new()));
    let dirs = [PathBuf::from("/slow"), PathBuf::from("/fast")];
    let manager = Arc::new(open_manager(
        Arc::new(disk.clone()),
        Arc::new(SystemClock::new()),
        &dirs,
    ));
    manager
        .load_logs(&|_| LogConfig::default(), &|_| LogStanding::Assigned)
        .unwrap();
    let make = |topic: &str, dir: &str| {
        let config = config_with(&[("file.delete.delay.ms", "0"), ("retention.ms", "1")]);
        let log = manager
            .get_or_create(&TopicPartition::new(topic, 0), None, config, Some(Path::new(dir)))
            .unwrap();
        for _ in 0..2 {
            log.append_as_leader(&batch(2, 50, 1_000), 0, AppendOrigin::Client, 1_000)
                .unwrap();
            log.roll().unwrap();
        }
        log.update_high_watermark(log.log_end_offset());
        log
    };
    let (slow, fast) = (make("s", "/slow"), make("f", "/fast"));
    TwoDirs {
        disk,
        manager,
        slow,
        fast,
    }
}

fn wait_until(what: &str, mut is_so: impl FnMut() -> bool) {
    let began = std::time::Instant::now();
    while !is_so() {
        assert!(began.elapsed() < Duration::from_secs(20), "{what}");
        thread::yield_now();
    }
}

#[test]
fn passes_of_a_directory_go_on_while_another_one_stalls() {
    let dirs = two_dirs();
    dirs.disk.stall(Path::new("/slow"), StallingCall::Sync);
    let intervals = BackgroundIntervals {
        initial_delay_ms: 1,
        retention_check_ms: 1,
        producer_check_ms: 1,
        flush_check_ms: 1,
        recovery_point_checkpoint_ms: 1,
        log_start_offset_checkpoint_ms: 1,
        high_watermark_checkpoint_ms: 1,
    };
    dirs.manager.start_background(intervals).unwrap();
    wait_until("the slow directory hangs", || dirs.disk.hanging() > 0);
    let path = |name: &str| Path::new("/fast").join(name);
    let has_lines = |name: &str, lines: usize| {
        let text = dirs.disk.read(&path(name)).unwrap_or_default();
        String::from_utf8(text).unwrap().lines().count() == lines
    };
    wait_until("flush of what was rolled", || dirs.fast.recovery_point() == 4);
    wait_until("retention", || dirs.fast.log_start_offset() == 4);
    wait_until("removal", || {
        let names = dirs.disk.list(Path::new("/fast/f-0")).unwrap();
        names
            .iter()
            .all(|(name, _)| !name.to_string_lossy().ends_with(".deleted"))
    });
    for checkpoint in [
        "recovery-point-offset-checkpoint",
        "replication-offset-checkpoint",
    ] {
        wait_until(checkpoint, || has_lines(checkpoint, 4));
    }
    wait_until("log start offsets", || {
        has_lines("log-start-offset-checkpoint", 2)
    });
    assert_eq!(dirs.slow.recovery_point(), 0);
    dirs.disk.release();
    wait_until("the slow directory's passes", || {
        dirs.slow.log_start_offset() == 4
    });
    dirs.manager.shutdown(1).unwrap();
    assert!(dirs.manager.background.lock().is_empty());
}

#[test]
fn scrub_of_a_directory_goes_on_while_another_one_stalls() {
    let dirs = two_dirs();
    dirs.disk.stall(Path::new("/slow"), StallingCall::Read);
    let config = crate::LogScrubConfig {
        bytes_per_second: Some(1e9),
        interval_ms: 600_000,
        initial_delay_ms: 0,
    };
    dirs.manager.start_scrub(config).unwrap();
    let is_read = |log: &UnifiedLog| {
        let segments = log.segments();
        segments[..2]
            .iter()
            .all(|segment| segment.scrubbed.lock().is_some())
    };
    wait_until("the fast directory is read", || is_read(&dirs.fast));
    wait_until("the slow directory hangs", || dirs.disk.hanging() > 0);
    assert!(!is_read(&dirs.slow));
    dirs.disk.release();
    wait_until("the slow directory is read", || is_read(&dirs.slow));
    dirs.manager.shutdown(1).unwrap();
}

#[test]
fn cleaner_goes_on_in_a_directory_while_another_ones_checkpoint_stalls() {
    let dirs = two_dirs();
    let compacted = config_with(&[
        ("cleanup.policy", "compact"),
        ("min.cleanable.dirty.ratio", "0.0"),
    ]);
    dirs.slow.update_config(compacted.clone());
    dirs.fast.update_config(compacted);
    dirs.disk
        .stall(Path::new("/slow/cleaner-offset-checkpoint"), StallingCall::Write);
    let config = crate::LogCleanerConfig {
        threads: 2,
        backoff_ms: 1,
        ..Default::default()
    };
    dirs.manager.start_cleaner(config).unwrap();
    wait_until("the slow directory hangs", || dirs.disk.hanging() > 0);
    wait_until("the fast directory's log is clean", || {
        first_dirty_offset_of(&dirs.fast).unwrap() == 4
    });
    // Nor does a deletion there wait.
    dirs.manager.async_delete(&TopicPartition::new("f", 0)).unwrap();
    dirs.disk.release();
    dirs.manager.shutdown(1).unwrap();
}

#[test]
fn interval_that_is_not_positive_does_not_make_the_thread_spin() {
    let intervals = BackgroundIntervals {
        initial_delay_ms: 0,
        recovery_point_checkpoint_ms: 0,
        high_watermark_checkpoint_ms: -1,
        producer_check_ms: i64::MAX,
        ..BackgroundIntervals::default()
    };
    let mut schedule = TaskSchedule::new(&intervals, MonotonicMs::at(0));
    schedule.take_due(MonotonicMs::at(0));
    assert_eq!(schedule.next_ms(), MonotonicMs::at(100));
}
