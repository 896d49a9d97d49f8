use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use uuid::Uuid;

use super::marks::mark_in;
use super::*;
use crate::dirs::partition_files::{FileKind, file_name};
use crate::log_manager_test::{TestClock, batch, config_with, open_manager};
use crate::{AppendOrigin, FetchIsolation, LogManager, LogStanding, TransactionCheck};
use kavka_concepts::TopicPartition;
use kavka_io::clock::MonotonicMs;
use kavka_io::disk::Disk;
use kavka_io::private_files::JOURNAL;
use kavka_io::sim_disk::{SimDisk, SimOperation};
use kavka_io::stalling_disk::{StallingCall, StallingDisk};
use kavka_record::effort::Allowance;

const NOW: i64 = 1_700_000_000_000;
const DIR: &str = "/logs";

fn wait_until(condition: impl Fn() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(60);
    while !condition() {
        assert!(Instant::now() < deadline, "a lane hangs");
        std::thread::yield_now();
    }
}

struct Broker {
    disk: SimDisk,
    stalls: StallingDisk,
    manager: LogManager,
}

impl Broker {
    fn start(disk: SimDisk) -> Self {
        // The clock seeds the names of deleted folders, which must differ from those of earlier starts.
        let clock = TestClock::at(NOW + disk.changes() as i64);
        let stalls = StallingDisk::new(Arc::new(disk.clone()));
        let manager = open_manager(Arc::new(stalls.clone()), clock, &[DIR.into()]);
        manager
            .load_logs(&|_| config_with(&[]), &|_| LogStanding::Assigned)
            .unwrap();
        manager.set_durable_acks(true);
        Self {
            disk,
            stalls,
            manager,
        }
    }

    fn log(&self, index: i32) -> Arc<UnifiedLog> {
        let (name, id) = (TopicPartition::new("t", index), Uuid::from_u128(7));
        self.manager
            .get_or_create(&name, Some(id), config_with(&[]), None)
            .unwrap()
    }

    /// Nothing more gets onto the disk, and no thread of the broker works on it afterwards.
    fn kill(self) -> SimDisk {
        let Self { disk, manager, .. } = self;
        let dir = Arc::downgrade(&manager.dirs[0].dir);
        disk.fail_from(SimOperation::AnyChange, 0, io::ErrorKind::Other);
        drop(manager);
        wait_until(|| dir.strong_count() == 0);
        disk.heal();
        disk.crash_process();
        disk
    }

    fn lose_power(self, seed: u64) -> Self {
        let disk = self.kill();
        disk.lose_power(seed);
        Self::start(disk)
    }
}

fn append(log: &UnifiedLog, bytes: usize, must_be_durable: bool) {
    let records = batch(
        1,
        bytes,
        NOW + log.log_end_offset() + log.truncations() as i64 * 1000,
    );
    let mut batch = log.validate(records, AppendOrigin::Client, NOW, &Allowance::unlimited(), None);
    batch.promise = if must_be_durable {
        Promise::Durable
    } else {
        Promise::FlushMessages
    };
    log.append_validated(batch, 0, NOW, &TransactionCheck::default())
        .unwrap();
}

fn wait_until_durable(log: &UnifiedLog) {
    wait_until(|| {
        let mut state = log.durability.state.lock().clone();
        !state.is_behind() && state.enter_lane()
    });
}

fn acknowledge(log: &UnifiedLog, bytes: usize) {
    append(log, bytes, true);
    wait_until_durable(log);
}

/// One for each offset.
fn batches_of(log: &UnifiedLog) -> Vec<bytes::Bytes> {
    let read = |offset| log.read_bytes(offset, 1, FetchIsolation::LogEnd, true).unwrap();
    (0..log.log_end_offset()).map(read).collect()
}

fn has_journal(disk: &SimDisk) -> bool {
    disk.exists(&Path::new(DIR).join(JOURNAL))
}

fn marks_of(disk: &SimDisk, index: i32) -> Vec<PathBuf> {
    let folder = Path::new(DIR).join(format!("t-{index}"));
    let names = disk.list(&folder).unwrap().into_iter().map(|(name, _)| name);
    let marks = names.filter(|name| mark_in(name.to_str().unwrap()).is_some());
    marks.map(|name| folder.join(name)).collect()
}

#[test]
fn power_loss_keeps_all_up_to_the_last_acknowledgement_and_brings_nothing_back() {
    for seed in 0..40 {
        let (mut random, mut broker) = (fastrand::Rng::with_seed(seed), Broker::start(SimDisk::new()));
        let mut promised = [0; 3];
        for _ in 0..300 {
            let index = random.usize(..promised.len());
            let log = broker.log(index as i32);
            match random.u8(..100) {
                0..3 => log.roll().unwrap(),
                3..6 => {
                    log.truncate_to(random.i64(0..=log.log_end_offset())).unwrap();
                    promised[index] = promised[index].min(log.log_end_offset());
                }
                6..7 => {
                    broker.manager.async_delete(log.topic_partition()).unwrap();
                    // Only the rename is synced, so that the checkpoints still name the log.
                    log.log_dir().sync_deletions().unwrap();
                    promised[index] = 0;
                }
                7..9 => {
                    drop(log);
                    broker = Broker::start(broker.kill());
                }
                9..12 => {
                    drop(log);
                    let before = [0, 1, 2].map(|index| batches_of(&broker.log(index)));
                    broker = broker.lose_power(random.u64(..));
                    for (index, before) in before.iter().enumerate() {
                        let after = batches_of(&broker.log(index as i32));
                        assert!(after.len() as i64 >= promised[index], "seed {seed} loses records");
                        assert!(before.starts_with(&after), "seed {seed} brings records back");
                    }
                }
                12..35 => append(&log, random.usize(..2000), false),
                _ => {
                    acknowledge(&log, random.usize(..2000));
                    promised[index] = log.log_end_offset();
                }
            }
        }
    }
}

#[test]
fn one_sync_serves_all_logs_and_no_high_watermark_may_pass_it() {
    let broker = Broker::start(SimDisk::new());
    let logs = Vec::from_iter((0..20).map(|index| broker.log(index)));
    logs.iter().for_each(|log| acknowledge(log, 10));
    acknowledge(&logs[0], 10);
    let (syncs, journal) = (broker.disk.syncs(), logs[0].log_dir().journal.ring.lock());
    for log in &logs[1..] {
        append(log, 10, true);
        append(log, 10, false);
        assert_eq!(log.committable_end().message_offset, 1);
    }
    append(&logs[0], 10, false);
    assert_eq!(
        logs[0].committable_end().message_offset,
        3,
        "acks=1 waits for nothing"
    );
    drop(journal);
    logs.iter().for_each(|log| wait_until_durable(log));
    // The thread may have taken the first logs before the others came.
    assert!((1..=2).contains(&(broker.disk.syncs() - syncs)));
    assert!(logs.iter().all(|log| log.committable_end().message_offset == 3));
}

#[test]
fn large_batches_are_written_only_once() {
    let broker = Broker::start(SimDisk::new());
    (0..3).for_each(|_| acknowledge(&broker.log(0), 200_000));
    assert!(!has_journal(&broker.disk));
    assert_eq!(broker.lose_power(1).log(0).log_end_offset(), 3);
}

#[test]
fn entries_are_void_once_another_program_has_opened_the_log() {
    let broker = Broker::start(SimDisk::new());
    (0..3).for_each(|_| acknowledge(&broker.log(0), 10));
    let disk = broker.kill();
    // Apache Kafka removes the mark, and its truncation leaves the log empty.
    disk.remove_file(&marks_of(&disk, 0)[0]).unwrap();
    let segment = Path::new(DIR).join("t-0").join(file_name(0, FileKind::Log));
    disk.corrupt(&segment, Vec::clear).unwrap();
    let broker = Broker::start(disk);
    assert_eq!(broker.log(0).size_in_bytes(), 0);
    assert!(!has_journal(&broker.disk) && !broker.manager.has_unreported_loss());
}

#[test]
fn damaged_entry_before_a_whole_one_is_a_known_loss_and_a_torn_end_is_none() {
    for (damaged, end_offset, is_loss) in [(0, 1, true), (1, 2, false)] {
        let broker = Broker::start(SimDisk::new());
        (0..3).for_each(|_| acknowledge(&broker.log(0), 500));
        let size = broker.log(0).size_in_bytes() / 3;
        let disk = broker.kill();
        let segment = Path::new(DIR).join("t-0").join(file_name(0, FileKind::Log));
        disk.corrupt(&segment, |bytes| bytes.truncate(size as usize))
            .unwrap();
        let bit = (damaged * size + size / 2) * 8;
        disk.flip_bit(&Path::new(DIR).join(JOURNAL), bit).unwrap();
        disk.lose_power(1);
        let broker = Broker::start(disk);
        assert_eq!(broker.log(0).log_end_offset(), end_offset);
        assert_eq!(broker.manager.has_unreported_loss(), is_loss);
    }
}

#[test]
fn failed_sync_is_final_and_commits_nothing() {
    let broker = Broker::start(SimDisk::new());
    let log = broker.log(0);
    (0..2).for_each(|_| acknowledge(&log, 10));
    broker.disk.fail_nth(SimOperation::Sync, 0, io::ErrorKind::Other);
    append(&log, 10, true);
    wait_until(|| !log.log_dir().is_online());
    assert_eq!(log.committable_end().message_offset, 2);
}

#[test]
fn disk_without_room_for_the_journal_syncs_the_segment() {
    let broker = Broker::start(SimDisk::new());
    acknowledge(&broker.log(0), 10);
    broker.disk.set_capacity(Some(broker.disk.used() + 1000));
    acknowledge(&broker.log(0), 10);
    broker.disk.set_capacity(None);
    assert_eq!(broker.lose_power(1).log(0).log_end_offset(), 2);
}

#[test]
fn prepared_logs_share_the_sync_of_their_first_records() {
    let broker = Broker::start(SimDisk::new());
    (0..2).for_each(|_| acknowledge(&broker.log(0), 10));
    let logs = Vec::from_iter((1..20).map(|index| broker.log(index)));
    logs.iter().for_each(|log| log.prepare_for_journal());
    wait_until(|| {
        logs.iter()
            .all(|log| log.durability.state.lock().durable_mark().is_some())
    });
    logs.iter().for_each(|log| wait_until_durable(log));
    let (syncs, ring) = (broker.disk.syncs(), logs[0].log_dir().journal.ring.lock());
    logs.iter().for_each(|log| append(log, 10, true));
    drop(ring);
    logs.iter().for_each(|log| wait_until_durable(log));
    assert_eq!(broker.disk.syncs() - syncs, 1);
    drop(logs);
    let broker = broker.lose_power(1);
    assert!((1..20).all(|index| broker.log(index).log_end_offset() == 1));
}

/// Leaves three records of a log in three groups, whose syncs hang.
fn with_three_groups_in_flight() -> Broker {
    let broker = Broker::start(SimDisk::new());
    let (log, journal) = (broker.log(0), Path::new(DIR).join(JOURNAL));
    acknowledge(&log, 10);
    // One sync of this length makes the disk count as slow.
    broker.stalls.stall(&journal, StallingCall::Sync);
    append(&log, 10, true);
    wait_until(|| broker.stalls.hanging() == 1);
    std::thread::sleep(Duration::from_millis(10));
    broker.stalls.release();
    wait_until_durable(&log);
    broker.stalls.stall(&journal, StallingCall::Sync);
    for count in 1..=3 {
        append(&log, 10, true);
        wait_until(|| broker.stalls.hanging() == count);
    }
    assert_eq!(log.committable_end().message_offset, 2);
    broker
}

#[test]
fn slow_disk_has_several_groups_in_flight() {
    let broker = with_three_groups_in_flight();
    broker.stalls.release();
    wait_until_durable(&broker.log(0));
    assert_eq!(broker.lose_power(1).log(0).log_end_offset(), 5);
}

#[test]
fn power_loss_that_takes_one_group_in_flight_and_spares_a_later_one_is_no_known_loss() {
    let broker = with_three_groups_in_flight();
    let journal = Path::new(DIR).join(JOURNAL);
    let (disk, mut written) = (broker.disk.synced_copy(), broker.disk.read(&journal).unwrap());
    broker.stalls.release();
    // The first page has the acknowledged entry, and then that of the first group in flight.
    written[..4096].copy_from_slice(&disk.read(&journal).unwrap()[..4096]);
    disk.corrupt(&journal, |bytes| *bytes = written).unwrap();
    disk.lose_power(1);
    let broker = Broker::start(disk);
    assert_eq!(broker.log(0).log_end_offset(), 2);
    assert!(!broker.manager.has_unreported_loss());
}

#[test]
fn old_entries_are_cleared_once_their_segments_are_synced() {
    for records in [3, 200] {
        let broker = Broker::start(SimDisk::new());
        (0..records).for_each(|index| acknowledge(&broker.log(index % 2), 700));
        let journal = || broker.disk.read(&Path::new(DIR).join(JOURNAL)).unwrap();
        let dir = Arc::clone(broker.log(0).log_dir());
        dir.tend_journal(MonotonicMs::START);
        assert!(journal().iter().any(|byte| *byte != 0));
        dir.tend_journal(MonotonicMs::at(20_000));
        wait_until(|| journal().iter().all(|byte| *byte == 0));
        drop(dir);
        let broker = broker.lose_power(1);
        assert_eq!(
            broker.log(0).log_end_offset() + broker.log(1).log_end_offset(),
            i64::from(records)
        );
    }
}

#[test]
fn replay_after_a_reboot_overwrites_nothing_that_the_segment_has() {
    let broker = Broker::start(SimDisk::new());
    (0..3).for_each(|_| acknowledge(&broker.log(0), 500));
    let disk = broker.kill();
    disk.write_back();
    disk.lose_power(1);
    let manager = open_manager(Arc::new(disk.clone()), TestClock::at(NOW), &[DIR.into()]);
    disk.fail_from(SimOperation::Write, 0, io::ErrorKind::StorageFull);
    assert_eq!(manager.dirs[0].dir.replay_journal().unwrap()["t-0"], 3);
}

#[test]
fn syncs_of_the_journal_show_that_the_disk_has_not_stalled() {
    let broker = Broker::start(SimDisk::new());
    let log = broker.log(0);
    (0..2).for_each(|_| acknowledge(&log, 10));
    let before = log.log_dir().progress_of_syncs();
    (0..5).for_each(|_| acknowledge(&log, 10));
    assert!(log.log_dir().progress_of_syncs() >= before + 5);
}

#[test]
fn log_that_becomes_a_stray_needs_the_journal_no_more() {
    let broker = Broker::start(SimDisk::new());
    let log = broker.log(0);
    (0..3).for_each(|_| acknowledge(&log, 10));
    broker.manager.spare(&log);
    broker.manager.async_delete(log.topic_partition()).unwrap();
    let segment = log.dir().join(file_name(0, FileKind::Log));
    let synced = broker.disk.synced_copy().read(&segment).unwrap();
    assert_eq!(synced, broker.disk.read(&segment).unwrap());
}

#[test]
fn log_is_deleted_although_its_folder_cannot_be_renamed() {
    let broker = Broker::start(SimDisk::new());
    let log = broker.log(0);
    acknowledge(&log, 10);
    (broker.disk).fail_nth(SimOperation::Rename, 0, io::ErrorKind::CrossesDevices);
    broker.manager.async_delete(log.topic_partition()).unwrap();
    assert!(!broker.disk.exists(&Path::new(DIR).join("t-0")));
    assert_eq!(batches_of(&log).len(), 1);
    broker.manager.run_deletion(MonotonicMs::at(i64::MAX / 2));
    assert!(log.log_dir().is_online() && !broker.disk.exists(&log.dir()));
}

#[test]
fn clean_shutdown_leaves_neither_a_journal_nor_a_mark() {
    let broker = Broker::start(SimDisk::new());
    (0..2).for_each(|_| acknowledge(&broker.log(0), 10));
    assert!(has_journal(&broker.disk) && marks_of(&broker.disk, 0).len() == 1);
    broker.manager.shutdown(1).unwrap();
    assert!(!has_journal(&broker.disk) && marks_of(&broker.disk, 0).is_empty());
}
