use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::log_manager_test::{TestClock, batch, config_with, open_manager};
use crate::segment::trusted::TRUST_MS;
use crate::{AppendOrigin, FetchIsolation, LogError, LogManager, LogStanding, UnifiedLog};
use kavka_concepts::TopicPartition;
use kavka_config::LogConfig;
use kavka_io::disk::Disk;
use kavka_io::no_wait;
use kavka_io::sim_disk::SimDisk;
use kavka_record::Batches;

const NOW: i64 = 1_700_000_000_000;
const FILE: &str = "/data/t-0/00000000000000000000.log";
const BATCHES: usize = 12;

struct Node {
    disk: Arc<SimDisk>,
    clock: Arc<TestClock>,
    manager: LogManager,
    log: Arc<UnifiedLog>,
    /// The file as it was written.
    written: Vec<u8>,
}

impl Node {
    /// One segment with batches of two records. Only some are indexed, and every fifth begins an epoch.
    fn new(value_bytes: usize, is_closed: bool) -> Self {
        let (disk, clock) = (Arc::new(SimDisk::new()), TestClock::at(NOW));
        let manager = open_manager(disk.clone(), clock.clone(), &[PathBuf::from("/data")]);
        manager
            .load_logs(&|_| LogConfig::default(), &|_| LogStanding::Assigned)
            .unwrap();
        let config = config_with(&[("index.interval.bytes", &(6 * value_bytes + 100).to_string())]);
        let log = manager
            .get_or_create(&TopicPartition::new("t", 0), None, config, None)
            .unwrap();
        for number in 0..BATCHES {
            let (records, epoch) = (batch(2, value_bytes, NOW + 10 * number as i64), number as i32 / 5);
            log.append_as_leader(&records, epoch, AppendOrigin::Client, NOW)
                .unwrap();
        }
        if is_closed {
            log.roll().unwrap();
        }
        log.update_high_watermark(log.log_end_offset());
        let written = disk.read(Path::new(FILE)).unwrap();
        Self {
            disk,
            clock,
            manager,
            log,
            written,
        }
    }

    fn batch_bytes(&self) -> usize {
        self.written.len() / BATCHES
    }

    fn read(&self, offset: i64, max_bytes: usize) -> Result<bytes::Bytes, LogError> {
        self.log
            .read_bytes(offset, max_bytes, FetchIsolation::HighWatermark, true)
    }

    /// Reads each offset, beginning with `first`. Each gets what was written, or an error if it is `damaged`.
    fn assert_only_fails_at(&self, damaged: Range<i64>, first: i64, max_bytes: usize, what: &str) {
        for offset in (first..2 * BATCHES as i64).chain(0..first) {
            match self.read(offset, max_bytes) {
                Ok(bytes) => {
                    let whole: usize = Batches::of_bytes(&bytes)
                        .map_while(Result::ok)
                        .map(|(_, it)| it.len())
                        .sum();
                    let written = &self.written[offset as usize / 2 * self.batch_bytes()..];
                    assert!(
                        whole > 0 && written.starts_with(&bytes[..whole]),
                        "{what}: {offset}"
                    );
                    assert!(!damaged.contains(&offset), "{what}: {offset}");
                }
                Err(LogError::CorruptRecord { .. }) => assert!(damaged.contains(&offset), "{what}: {offset}"),
                Err(error) => panic!("{what}: {offset}: {error}"),
            }
        }
        assert!(self.log.log_dir().is_online(), "{what}");
    }
}

#[test]
fn pages_that_another_read_has_loaded_are_not_trusted() {
    let node = Node::new(20, false);
    let last_byte = node.batch_bytes() - 1;
    let flip = |bytes: &mut Vec<u8>| bytes[last_byte] ^= 1;
    node.disk.corrupt(Path::new(FILE), flip).unwrap();
    node.log.active_segment().translate_offset(4).unwrap();
    node.assert_only_fails_at(0..2, 0, 1, "after a walk over the headers");
}

#[test]
fn no_flipped_bit_reaches_a_reader_wherever_it_begins() {
    // All bits of the offset, the length, the epoch and the magic, and some of those under the checksum.
    let bits = (0..17 * 8).chain((17 * 8..90 * 8).step_by(37));
    for (bit, number) in bits.flat_map(|bit| [0, 3, 4, 5, 6, BATCHES - 1].map(|number| (bit, number))) {
        let node = Node::new(20, bit % 2 == 0);
        let position = number * node.batch_bytes() + bit / 8;
        let flip = |bytes: &mut Vec<u8>| bytes[position] ^= 1 << (bit % 8);
        node.disk.corrupt(Path::new(FILE), flip).unwrap();
        let start = 2 * number as i64;
        let (first, max_bytes) = (
            (start + bit as i64 % 5 - 2).rem_euclid(24),
            [1, 300, 1 << 20][bit % 3],
        );
        node.assert_only_fails_at(
            start..start + 2,
            first,
            max_bytes,
            &format!("batch {number}, bit {bit}"),
        );
    }
}

#[test]
fn unreadable_block_costs_only_the_batches_that_it_touches() {
    for (is_closed, first) in [(true, 0), (false, 9), (true, 23), (false, 5)] {
        let node = Node::new(1_500, is_closed);
        node.disk
            .make_unreadable(Path::new(FILE), 3 * 4096..4 * 4096)
            .unwrap();
        let batch_at = |position: usize| (position / node.batch_bytes()) as i64;
        let damaged = 2 * batch_at(3 * 4096)..2 * batch_at(4 * 4096 - 1) + 2;
        node.assert_only_fails_at(damaged, first, 1 << 20, &format!("from {first}"));
    }
}

#[test]
fn file_that_is_cut_between_two_batches_is_not_taken_for_compacted() {
    let node = Node::new(20, true);
    let length = 9 * node.batch_bytes();
    node.disk
        .corrupt(Path::new(FILE), |bytes| bytes.truncate(length))
        .unwrap();
    node.assert_only_fails_at(18..24, 20, 1 << 20, "cut");
}

#[test]
fn fresh_and_just_checked_bytes_are_not_read_again_until_their_trust_ends() {
    let node = Node::new(10_000, false);
    let bytes_read_by_a_fetch = || {
        let before = node.disk.bytes_read();
        node.log.read(0, 1 << 20, FetchIsolation::LogEnd, true).unwrap();
        (node.disk.bytes_read() - before) as usize
    };
    assert!(bytes_read_by_a_fetch() < node.batch_bytes());
    node.clock.advance(TRUST_MS);
    assert!((node.written.len()..node.written.len() * 3 / 2).contains(&bytes_read_by_a_fetch()));
    assert!(bytes_read_by_a_fetch() < node.batch_bytes());
}

/// The miss starts a read-ahead, so the next try finds the pages in the cache.
#[test]
fn miss_on_a_thread_that_may_not_wait_ends_the_trust_for_the_next_try() {
    let node = Node::new(20, false);
    node.disk
        .corrupt(Path::new(FILE), |bytes| bytes[90] ^= 1)
        .unwrap();
    assert!(no_wait::attempt(|| node.read(0, 1)).is_none());
    let file = node.log.active_segment().file().unwrap();
    file.read_at(&mut [0], 0).unwrap();
    node.assert_only_fails_at(0..2, 0, 1, "cached again");
}

#[test]
fn search_by_time_does_not_pass_a_batch_whose_time_is_damaged() {
    let node = Node::new(20, true);
    // This byte is part of the largest timestamp.
    let position = 7 * node.batch_bytes() + 38;
    node.disk
        .corrupt(Path::new(FILE), |bytes| bytes[position] = 0)
        .unwrap();
    let search = |number: i64| node.log.offset_for_timestamp(NOW + 10 * number);
    assert!(matches!(search(7), Err(LogError::CorruptRecord { .. })));
    assert_eq!(search(5).unwrap().unwrap().offset, 10);
    assert_eq!(search(11).unwrap().unwrap().offset, 22);
}

#[test]
fn damaged_active_segment_is_closed_so_that_a_crash_does_not_cut_it() {
    let node = Node::new(20, false);
    node.disk
        .corrupt(Path::new(FILE), |bytes| bytes[90] ^= 1)
        .unwrap();
    node.read(0, 1).unwrap_err();
    assert_eq!(node.log.log_dir().deferred.take_logs().len(), 1);
    node.log.roll_if_damaged().unwrap();
    assert_eq!(node.log.segment_base_offsets(), [0, 24]);
}

/// The leader takes the answer to such a read for the position of a follower that is held back.
#[test]
fn read_of_no_bytes_does_not_pass_a_last_batch_whose_offset_is_lowered() {
    let node = Node::new(20, false);
    let position = (BATCHES - 1) * node.batch_bytes() + 7;
    node.disk
        .corrupt(Path::new(FILE), |bytes| bytes[position] = 6)
        .unwrap();
    node.log.read(22, 0, FetchIsolation::LogEnd, false).unwrap_err();
}

#[test]
fn damage_that_another_reader_reports_during_a_read_is_not_sent() {
    let node = Node::new(20, true);
    let position = 5 * node.batch_bytes() + 90;
    node.disk
        .corrupt(Path::new(FILE), |bytes| bytes[position] ^= 1)
        .unwrap();
    node.clock.advance(TRUST_MS);
    let segment = &node.log.segments()[0];
    let find = || {
        let found = segment.read(0, 1 << 20, segment.size(), true, Default::default());
        node.manager.scrub(0, &|_| true);
        found
    };
    assert!(node.log.read_checked(segment, 0, true, find).is_err());
}

#[test]
fn batch_with_a_damaged_epoch_is_not_copied_to_the_store() {
    let node = Node::new(20, true);
    let position = 7 * node.batch_bytes() + 14;
    node.disk
        .corrupt(Path::new(FILE), |bytes| bytes[position] ^= 1)
        .unwrap();
    node.log.open_copy(0).unwrap().unwrap().next_piece().unwrap_err();
    assert_eq!(node.log.first_damaged_offset(), Some(14));
}

#[test]
fn segment_whose_newest_batch_is_damaged_does_not_expire_by_its_older_ones() {
    const DAY_MS: i64 = 86_400_000;
    let node = Node::new(20, false);
    node.disk.set_now_ms(NOW + 6 * DAY_MS);
    let (newest, now_ms) = (batch(2, 20, NOW + 6 * DAY_MS), NOW + 6 * DAY_MS);
    node.log
        .append_as_leader(&newest, 2, AppendOrigin::Client, now_ms)
        .unwrap();
    node.log.roll().unwrap();
    node.manager.shutdown(1).unwrap();
    let (disk, position) = (node.disk.clone(), node.written.len() + 38);
    drop(node);
    disk.corrupt(Path::new(FILE), |bytes| bytes[position] = 0)
        .unwrap();
    let manager = open_manager(disk, TestClock::at(NOW + 8 * DAY_MS), &[PathBuf::from("/data")]);
    manager
        .load_logs(&|_| LogConfig::default(), &|_| LogStanding::Assigned)
        .unwrap();
    let log = manager.get(&TopicPartition::new("t", 0)).unwrap();
    log.update_high_watermark(log.log_end_offset());
    for _ in 0..2 {
        assert_eq!(log.delete_old_segments(NOW + 8 * DAY_MS).unwrap(), 0);
        log.rebuild_unusable_indexes().unwrap();
    }
    assert_eq!(log.delete_old_segments(NOW + 14 * DAY_MS).unwrap(), 1);
}
