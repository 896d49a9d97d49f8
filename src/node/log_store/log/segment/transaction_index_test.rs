use std::path::{Path, PathBuf};

use super::*;
use crate::dirs::open_file_cache::OpenFileCache;
use crate::dirs::partition_files::{FileKind, PartitionDir};
use kavka_io::disk::Disk;
use kavka_io::sim_disk::SimDisk;

fn index_with(entries: &[(i64, i64, i64, i64)]) -> (SimDisk, TransactionIndex) {
    let disk = SimDisk::new();
    disk.create_dir_all(Path::new("/d")).unwrap();
    let cache = OpenFileCache::new(Arc::new(disk.clone()), 10);
    let handle = FileHandle::new(
        &cache,
        &PartitionDir::new(PathBuf::from("/d")),
        0,
        FileKind::TransactionIndex,
    );
    let index = TransactionIndex::new(handle, 0, false);
    for &(producer_id, first_offset, last_offset, last_stable_offset) in entries {
        index
            .append(&AbortedTxn {
                producer_id,
                first_offset,
                last_offset,
                last_stable_offset,
            })
            .unwrap();
    }
    (disk, index)
}

fn loads(index: &TransactionIndex, end_offset: i64) -> bool {
    index.load(end_offset).unwrap();
    !index.was_found_damaged()
}

fn ids(found: &[AbortedTxn]) -> Vec<i64> {
    found.iter().map(|txn| txn.producer_id).collect()
}

#[test]
fn file_is_made_with_the_first_entry() {
    let (disk, index) = index_with(&[]);
    assert!(index.all().unwrap().is_empty());
    assert!(!disk.exists(Path::new("/d/00000000000000000000.txnindex")));
    let (disk, _) = index_with(&[(7, 8, 13, 14)]);
    let bytes = disk.read(Path::new("/d/00000000000000000000.txnindex")).unwrap();
    assert_eq!(bytes.len(), 34);
    assert_eq!(bytes[..10], [0, 0, 0, 0, 0, 0, 0, 0, 0, 7]);
}

#[test]
fn collect_aborted_txns_gives_those_that_touch_the_range_and_tells_when_it_is_complete() {
    let (_, index) = index_with(&[(0, 0, 10, 11), (1, 5, 15, 13), (2, 18, 35, 25), (3, 32, 50, 40)]);
    let (found, complete) = index.collect_aborted_txns(0, 100).unwrap();
    assert_eq!((ids(&found), complete), (vec![0, 1, 2, 3], false));
    let (found, complete) = index.collect_aborted_txns(0, 32).unwrap();
    assert_eq!((ids(&found), complete), (vec![0, 1, 2], true));
    let (found, complete) = index.collect_aborted_txns(0, 35).unwrap();
    assert_eq!((ids(&found), complete), (vec![0, 1, 2, 3], true));
    let (found, complete) = index.collect_aborted_txns(16, 35).unwrap();
    assert_eq!((ids(&found), complete), (vec![2, 3], true));
}

#[test]
fn entry_of_an_apache_follower_that_looks_past_its_marker_is_valid_and_hides_nothing() {
    // The transaction at 26 was truncated, and another one then began at 18.
    let (_, index) = index_with(&[(1, 2, 15, 26), (2, 18, 20, 21)]);
    assert!(loads(&index, 21));
    assert_eq!(ids(&index.collect_aborted_txns(0, 20).unwrap().0), [1, 2]);
}

#[test]
fn truncate_to_removes_markers_at_and_after() {
    let (_, index) = index_with(&[(0, 0, 10, 2), (1, 5, 15, 16), (2, 18, 35, 25)]);
    index.truncate_to(15).unwrap();
    assert_eq!(ids(&index.all().unwrap()), [0]);
    assert!(loads(&index, i64::MAX));
}

#[test]
fn entries_that_cannot_be_are_told_from_those_that_can() {
    let right = [(0, 0, 10, 2), (1, 2, 15, 13), (2, 13, 35, 25)];
    let (_, index) = index_with(&right);
    assert!(loads(&index, 36));
    assert!(!loads(&index, 35), "the marker is in the next segment");
    let wrong = [
        (-1, 2, 15, 13),
        (1, -2, 15, 13),
        (1, 15, 15, 13),
        (1, 2, 10, 9),
        (1, 2, 9, 9),
        (1, 2, 36, 13),
        (1, 2, 15, 1),
        (1, 2, -15, -15),
    ];
    for middle in wrong {
        let (_, index) = index_with(&[right[0], middle, right[2]]);
        assert!(!loads(&index, 36), "{middle:?}");
        let error = index.collect_aborted_txns(0, 100).unwrap_err();
        assert_eq!(error.kind(), std::io::ErrorKind::InvalidData, "{middle:?}");
    }
    let (disk, index) = index_with(&right);
    let path = Path::new("/d/00000000000000000000.txnindex");
    disk.flip_bit(path, 8 * 35).unwrap();
    assert!(!loads(&index, 36), "another version");
    assert!(index.all().is_err());
}

/// Transaction n lies at the offsets 2n + 1 and 2n + 2. One that begins at 0 may stay open until the end.
fn long_index(count: i64, has_open_transaction: bool) -> (SimDisk, TransactionIndex) {
    let stable = |n| if has_open_transaction { 0 } else { 2 * n + 3 };
    let mut entries: Vec<_> = (0..count).map(|n| (n, 2 * n + 1, 2 * n + 2, stable(n))).collect();
    if has_open_transaction {
        entries.push((count, 0, 2 * count + 1, 2 * count + 2));
    }
    index_with(&entries)
}

#[test]
fn read_costs_a_few_blocks_however_long_the_index_is() {
    for has_open_transaction in [false, true] {
        let (disk, index) = long_index(4_000, has_open_transaction);
        index.collect_aborted_txns(0, 1).unwrap();
        for n in [0, 127, 128, 2_000, 3_999] {
            let before = disk.bytes_read();
            let (found, is_complete) = index.collect_aborted_txns(2 * n + 1, 2 * n + 3).unwrap();
            assert_eq!(ids(&found), [n, 4_000][..1 + usize::from(has_open_transaction)]);
            assert!(is_complete);
            assert!(disk.bytes_read() - before <= 2 * BLOCK_SIZE as u64);
        }
    }
}

#[test]
fn summaries_follow_appends_and_truncations() {
    let mut random = fastrand::Rng::with_seed(5);
    let (_, index) = index_with(&[]);
    for round in 0..60 {
        let last = index.all().unwrap().pop();
        let (mut offset, mut stable) =
            last.map_or((0, 0), |last| (last.last_offset, last.last_stable_offset));
        for producer_id in 0..random.i64(..200) {
            offset += random.i64(2..5);
            let first_offset = random.i64(stable.min(offset - 1)..offset);
            if random.u8(..100) == 0 {
                stable = random.i64(stable..=offset + 1);
            }
            let txn = AbortedTxn {
                producer_id,
                first_offset,
                last_offset: offset,
                last_stable_offset: stable,
            };
            index.append(&txn).unwrap();
        }
        let all = index.all().unwrap();
        for _ in 0..10 {
            let start = random.i64(0..offset + 2);
            let end = start + random.i64(1..300);
            let completing = all.iter().position(|txn| txn.last_stable_offset >= end);
            let mut expected = all[..completing.map_or(all.len(), |index| index + 1)].to_vec();
            expected.retain(|txn| txn.last_offset >= start && txn.first_offset < end);
            let found = index.collect_aborted_txns(start, end).unwrap();
            assert_eq!(found, (expected, completing.is_some()), "round {round}");
        }
        match random.u8(..20) {
            0 => index.reset().unwrap(),
            1..6 => index.truncate_to(random.i64(offset / 2..=offset)).unwrap(),
            _ => {}
        }
    }
}

#[test]
fn damage_is_found_anywhere_by_a_check_and_by_a_read_in_the_blocks_that_it_needs() {
    let path = Path::new("/d/00000000000000000000.txnindex");
    for byte in 0..ENTRY_SIZE as u64 {
        let [read, checked] = [(); 2].map(|()| {
            let (disk, index) = long_index(300, false);
            disk.flip_bit(path, 8 * (200 * ENTRY_SIZE as u64 + byte)).unwrap();
            index
        });
        assert!(read.collect_aborted_txns(0, 1).is_ok());
        assert!(read.collect_aborted_txns(401, 403).is_err() && read.was_found_damaged());
        assert!(!checked.check().unwrap());
    }
}
