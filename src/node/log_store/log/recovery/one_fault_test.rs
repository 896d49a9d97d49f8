//! One fault in one file of a log directory changes no answer. Lost records are refused, not skipped.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use uuid::Uuid;

use super::damage_test::{abort, transactional};
use crate::log_manager_test::{TestClock, batch, config_with, open_manager};
use crate::lost_data_test::{NOW, TestNode, file};
use crate::{AppendOrigin, FetchIsolation, LogCleanerConfig, LogError, LogStanding};
use kavka_concepts::TopicPartition;
use kavka_config::LogConfig;
use kavka_io::disk::{Disk, OpenMode};
use kavka_io::sim_disk::{SimDisk, SimOperation};
use kavka_record::BatchHeader;

const TOPIC_ID: Uuid = Uuid::from_u128(0x1234_5678_9abc_def0_1234_5678_9abc_def0);
const LOG_START: i64 = 3;
const LOG_END: i64 = 40;

fn start(disk: Arc<SimDisk>) -> TestNode {
    static CONFIG: std::sync::OnceLock<LogConfig> = std::sync::OnceLock::new();
    let config = CONFIG.get_or_init(|| config_with(&[("index.interval.bytes", "100")]));
    let clock = TestClock::at(NOW);
    let manager = open_manager(disk.clone(), clock.clone(), &["/d".into()]);
    manager.set_only_copies([TopicPartition::new("t", 0)].into());
    manager
        .load_logs(&|_| config.clone(), &|_| LogStanding::Assigned)
        .unwrap();
    let log = manager.get_or_create(&TopicPartition::new("t", 0), Some(TOPIC_ID), config.clone(), None);
    let log = log.unwrap();
    if log.topic_id().is_none() && log.could_have_topic_id(TOPIC_ID) {
        log.assign_topic_id(TOPIC_ID).unwrap();
    }
    manager.mark_intact();
    TestNode {
        disk,
        clock,
        manager,
        log,
    }
}

/// Four segments of ten offsets, each with its own epoch and two aborted transactions. One transaction stays
/// open at the end. The closed segments are flushed, and the checkpoints are written.
fn running_node() -> TestNode {
    let node = start(Arc::default());
    let log = &node.log;
    for epoch in 0..4 {
        log.roll().unwrap();
        let append = |bytes: Bytes, origin| _ = log.append_as_leader(&bytes, 2 * epoch, origin, NOW).unwrap();
        let append_plain = || append(batch(1, 60, NOW + log.log_end_offset()), AppendOrigin::Client);
        for producer_id in [2 * i64::from(epoch), 2 * i64::from(epoch) + 1] {
            append(transactional(producer_id), AppendOrigin::Client);
            (0..2).for_each(|_| append_plain());
            append(abort(producer_id), AppendOrigin::Coordinator);
        }
        match epoch {
            3 => append(transactional(100), AppendOrigin::Client),
            _ => append_plain(),
        }
        append_plain();
    }
    log.update_high_watermark(LOG_END);
    log.maybe_increment_log_start_offset(LOG_START).unwrap();
    node.manager.run_roll_flushes();
    node.manager.checkpoint_recovery_points().unwrap();
    node.manager.checkpoint_high_watermarks().unwrap();
    node
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Moment {
    AfterShutdown,
    AfterKill,
    WhileRunning,
}

/// The node is there only while it runs.
fn prepare(moment: Moment) -> (Arc<SimDisk>, Option<TestNode>) {
    let node = running_node();
    let disk = node.disk.clone();
    if moment != Moment::AfterKill {
        node.manager.shutdown(1).unwrap();
    }
    drop(node);
    disk.crash_process();
    (
        disk.clone(),
        (moment == Moment::WhileRunning).then(|| start(disk)),
    )
}

/// The offset of the first batch of a committed read, and the first offsets of the aborted transactions that
/// span it.
fn read(node: &TestNode, offset: i64) -> Result<(i64, Vec<i64>), LogError> {
    let bytes = node.log.read_bytes(offset, 1, FetchIsolation::LogEnd, true)?;
    let info = node.log.read(offset, 1, FetchIsolation::TxnCommitted, true)?;
    let aborted = info
        .aborted_transactions
        .unwrap()
        .into_iter()
        .map(|txn| txn.first_offset);
    let spanning = aborted.filter(|first| (LOG_START..=offset).contains(first));
    Ok((
        BatchHeader::parse(&bytes).unwrap().base_offset,
        spanning.collect(),
    ))
}

fn answers(node: &TestNode) -> Vec<String> {
    let log = &node.log;
    log.update_high_watermark(LOG_END);
    let offsets = [
        log.log_start_offset(),
        log.last_stable_offset(),
        log.log_end_offset(),
    ];
    let mut answers = vec![format!(
        "{offsets:?} {:?} {:?}",
        log.leader_epochs(),
        log.topic_id()
    )];
    for offset in LOG_START..LOG_END {
        let by_time = log
            .offset_for_timestamp(NOW + offset)
            .map(|found| found.map(|it| it.offset));
        answers.push(format!("{offset}: {:?} {by_time:?}", read(node, offset)));
    }
    answers
}

/// Returns the first answer that differs.
fn difference(node: &TestNode, expected: &[String], allows_errors: bool) -> Option<String> {
    let is_refusal = |answer: &str| allows_errors && answer.contains("CorruptRecord");
    let mut pairs = answers(node).into_iter().zip(expected);
    let (answer, expected) = pairs.find(|(answer, expected)| answer != *expected && !is_refusal(answer))?;
    Some(format!("{answer} instead of {expected}"))
}

#[derive(Debug, Clone, Copy)]
enum Fault {
    Flip(u64),
    CutTo(u64),
    Zeros,
    Foreign,
    Removed,
    Unreadable,
}

impl Fault {
    fn all_for(length: u64) -> Vec<Self> {
        let bytes = (0..length).rev().step_by(1 + length as usize / 24);
        let mut faults = Vec::from_iter(bytes.map(|byte| Self::Flip(8 * byte + byte % 2)));
        faults.extend([0, length / 2, length.saturating_sub(12)].map(Self::CutTo));
        faults.extend([Self::Zeros, Self::Foreign, Self::Removed, Self::Unreadable]);
        faults
    }

    fn apply(self, disk: &SimDisk, path: &Path) {
        let opened = disk.open(path, OpenMode::ReadWrite).unwrap();
        let length = opened.len().unwrap() as usize;
        let done = match self {
            Self::Flip(bit) => disk.flip_bit(path, bit),
            Self::CutTo(length) => opened.set_len(length),
            Self::Zeros => opened.write_all_at(&vec![0; length], 0),
            Self::Foreign => opened.write_all_at(&disk.read(&file(10, "log")).unwrap()[..length], 0),
            Self::Removed => disk.remove_file(path),
            Self::Unreadable => disk.make_unreadable(path, 0..length),
        };
        done.unwrap();
    }
}

fn files_other_than_records(disk: &SimDisk) -> Vec<PathBuf> {
    let mut paths = Vec::new();
    for folder in ["/d", "/d/t-0"].map(Path::new) {
        let names = disk.list(folder).unwrap().into_iter();
        paths.extend(
            names
                .filter(|(_, is_folder)| !is_folder)
                .map(|(name, _)| folder.join(name)),
        );
    }
    paths.retain(|path| path.extension().is_none_or(|extension| extension != "log"));
    paths
}

fn assert_no_fault_changes_an_answer(moment: Moment) {
    let expected = answers(&running_node());
    let (sample, _node) = prepare(moment);
    let mut wrong = Vec::new();
    for path in files_other_than_records(&sample) {
        let outcome_of = |fault: Fault| {
            let (disk, node) = prepare(moment);
            fault.apply(&disk, &path);
            let node = node.unwrap_or_else(|| start(disk));
            let mut found = difference(&node, &expected, moment == Moment::WhileRunning);
            node.manager.run_roll_flushes();
            found = found.or_else(|| difference(&node, &expected, false));
            node.manager.shutdown(2).unwrap();
            let disk = node.disk.clone();
            drop(node);
            found = found.or_else(|| difference(&start(disk), &expected, false));
            found.map(|found| format!("{} with {fault:?}: {found}", path.display()))
        };
        let faults = Fault::all_for(sample.file_len(&path).unwrap());
        wrong.extend(faults.into_iter().find_map(outcome_of));
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn no_fault_in_a_small_file_changes_an_answer_after_a_shutdown() {
    assert_no_fault_changes_an_answer(Moment::AfterShutdown);
}

#[test]
fn no_fault_in_a_small_file_changes_an_answer_after_a_kill() {
    assert_no_fault_changes_an_answer(Moment::AfterKill);
}

#[test]
fn no_fault_in_a_small_file_changes_an_answer_of_a_running_node() {
    assert_no_fault_changes_an_answer(Moment::WhileRunning);
}

#[test]
fn records_that_a_flushed_segment_has_lost_are_refused_at_each_start_until_they_are_back() {
    for (moment, flushed) in [(Moment::AfterShutdown, 4), (Moment::AfterKill, 3)] {
        for (base_offset, kept) in (0..flushed).flat_map(|index| [(10 * index, 0), (10 * index, 5)]) {
            let (disk, path) = (prepare(moment).0, file(base_offset, "log"));
            let whole = disk.read(&path).unwrap();
            match kept {
                0 => Fault::Removed.apply(&disk, &path),
                _ => Fault::CutTo(position_of(&disk, base_offset + kept)).apply(&disk, &path),
            }
            let lost = Vec::from_iter(LOG_START.max(base_offset + kept)..base_offset + 10);
            let mut node = start(disk);
            assert!(node.manager.has_unreported_loss() || moment == Moment::AfterKill);
            for _ in 0..2 {
                assert_eq!(node.log.first_damaged_offset(), Some(lost[0]), "{moment:?}");
                assert_eq!(node.refused_offsets(), lost, "{moment:?}");
                assert_eq!(
                    (node.log.log_start_offset(), node.log.log_end_offset()),
                    (LOG_START, LOG_END)
                );
                node.manager.run_roll_flushes();
                node = node.restart();
            }
            node.manager.shutdown(1).unwrap();
            node.disk.replace(&path, &whole).unwrap();
            assert!(node.kill().refused_offsets().is_empty());
        }
    }
}

fn position_of(disk: &SimDisk, offset: i64) -> u64 {
    let base_offset = offset / 10 * 10;
    let bytes = disk.read(&file(base_offset, "log")).unwrap();
    (base_offset..offset).fold(0, |at, _| {
        at + BatchHeader::parse(&bytes[at..]).unwrap().size_in_bytes()
    }) as u64
}

#[test]
fn flipped_offset_of_the_last_batch_is_damage_and_leaves_the_log_end() {
    for moment in [Moment::AfterShutdown, Moment::AfterKill] {
        for bit in [3, 4, 6, 16, 30] {
            let disk = prepare(moment).0;
            let byte = position_of(&disk, LOG_END - 1) + 7 - bit / 8;
            disk.flip_bit(&file(30, "log"), 8 * byte + bit % 8).unwrap();
            let node = start(disk);
            assert_eq!(node.log.log_end_offset(), LOG_END, "{moment:?}, bit {bit}");
            assert_eq!(node.refused_offsets(), [LOG_END - 1], "{moment:?}, bit {bit}");
        }
    }
}

#[test]
fn flipped_epoch_of_a_batch_changes_no_epoch_of_the_log() {
    let cases = (30..LOG_END).map(|offset| (Moment::AfterShutdown, offset));
    // After a kill, the first and the last batch may be all that knows of an epoch.
    for (moment, offset) in cases.chain((31..LOG_END - 1).map(|offset| (Moment::AfterKill, offset))) {
        for bit in [0, 1, 4] {
            let disk = prepare(moment).0;
            let byte = position_of(&disk, offset) + 15;
            disk.flip_bit(&file(30, "log"), 8 * byte + bit).unwrap();
            // This makes even a clean start read the batches.
            disk.remove_file(&file(30, "index")).unwrap();
            let epochs = start(disk).log.leader_epochs();
            assert_eq!(
                epochs,
                [(0, LOG_START), (2, 10), (4, 20), (6, 30)],
                "{moment:?} {offset} {bit}"
            );
        }
    }
}

#[test]
fn only_copy_keeps_the_records_behind_damage_in_its_active_segment() {
    for offset in [30, 31, 35] {
        let disk = prepare(Moment::AfterKill).0;
        let byte = position_of(&disk, offset + 1) - 2;
        disk.flip_bit(&file(30, "log"), 8 * byte).unwrap();
        let node = start(disk);
        assert_eq!(
            (node.log.log_end_offset(), node.refused_offsets()),
            (LOG_END, vec![offset])
        );
    }
}

#[test]
fn unreadable_end_of_a_flushed_log_is_damage_and_fails_no_start() {
    let (disk, path) = (prepare(Moment::AfterShutdown).0, file(30, "log"));
    let length = disk.file_len(&path).unwrap() as usize;
    disk.make_unreadable(&path, length - 1..length).unwrap();
    let node = start(disk);
    assert_eq!(
        (node.log.log_end_offset(), node.log.first_damaged_offset()),
        (LOG_END, Some(30))
    );
    assert!(read(&node, 29).is_ok());
}

/// As Apache Kafka does when it starts.
fn remove_cleaned_files(disk: &SimDisk) {
    for path in files_other_than_records(disk) {
        if path.extension().is_some_and(|extension| extension == "cleaned") {
            disk.remove_file(&path).unwrap();
        }
    }
}

#[test]
fn epoch_file_of_other_software_is_compared_with_the_last_batches() {
    for text in [
        "0\n4\n0 3\n2 10\n4 20\n7 30\n",
        "0\n4\n0 3\n2 10\n4 20\n6 70\n",
        "",
    ] {
        let disk = prepare(Moment::AfterShutdown).0;
        remove_cleaned_files(&disk);
        let path = Path::new("/d/t-0/leader-epoch-checkpoint");
        disk.replace(path, text.as_bytes()).unwrap();
        assert_eq!(
            start(disk).log.leader_epochs(),
            [(0, LOG_START), (2, 10), (4, 20), (6, 30)]
        );
    }
}

#[test]
fn segment_that_other_software_has_deleted_is_not_missed() {
    let disk = prepare(Moment::AfterShutdown).0;
    remove_cleaned_files(&disk);
    disk.remove_file(&file(0, "log")).unwrap();
    let node = start(disk);
    assert_eq!(
        (node.log.log_start_offset(), node.log.first_damaged_offset()),
        (10, None)
    );
    assert!(!node.manager.has_unreported_loss());
}

#[test]
fn crash_at_any_step_of_a_change_of_segments_leaves_no_damage() {
    let changes: [fn(&TestNode); 3] = [
        |node| {
            let _ = node.log.truncate_to(15);
            let _ = node
                .log
                .append_as_leader(&batch(9, 1, NOW), 8, AppendOrigin::Client, NOW);
            let _ = node.log.roll();
        },
        |node| {
            node.log
                .update_config(config_with(&[("retention.bytes", "1500")]));
            let _ = node.log.delete_old_segments(NOW);
        },
        |node| {
            node.log
                .update_config(config_with(&[("cleanup.policy", "compact")]));
            node.manager.clean_all(&LogCleanerConfig::default());
        },
    ];
    for (number, change) in changes.into_iter().enumerate() {
        for step in 0.. {
            let (disk, node) = prepare(Moment::WhileRunning);
            let node = node.unwrap();
            let size_before = node.log.size_in_bytes();
            disk.write_back();
            disk.fail_from(SimOperation::AnyChange, step, std::io::ErrorKind::Other);
            change(&node);
            node.manager.run_roll_flushes();
            let (is_done, size) = (node.log.log_dir().is_online(), node.log.size_in_bytes());
            drop(node);
            match step % 3 {
                0 => disk.heal(),
                _ => disk.lose_power(step),
            }
            assert_eq!(
                start(disk).log.first_damaged_offset(),
                None,
                "change {number}, step {step}"
            );
            if is_done {
                assert!(size < size_before, "change {number}");
                break;
            }
        }
    }
}
