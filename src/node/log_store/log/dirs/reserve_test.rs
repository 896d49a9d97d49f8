use std::path::Path;
use std::sync::Arc;

use super::*;
use kavka_io::disk::Disk;
use kavka_io::sim_disk::SimDisk;

const RESERVE_BYTES: u64 = 100_000;

/// A directory with a whole reserve, and no free byte.
fn full_dir() -> (Arc<SimDisk>, Arc<LogDir>) {
    let disk = Arc::new(SimDisk::new());
    disk.create_dir_all(Path::new("/d")).unwrap();
    disk.set_capacity(Some(1_000_000));
    let dir = LogDir::new(Path::new("/d"), disk.clone(), Arc::new(|_, _| {}));
    dir.open_reserve(Some(RESERVE_BYTES));
    dir.refill_reserve();
    assert_eq!(disk.used(), RESERVE_BYTES);
    write(&dir, "other", 900_000).unwrap();
    (disk, dir)
}

fn write(dir: &LogDir, name: &str, bytes: usize) -> Result<(), LogError> {
    let path = dir.path.join(name);
    let file = dir.disk.open(&path, OpenMode::CreateTruncate).unwrap();
    let written = file.write_all_at(&vec![1; bytes], 0);
    written.map_err(|error| dir.write_failed(&path, "writing", error))
}

#[test]
fn reserve_scales_with_the_disk() {
    let wanted_kib = |setting, total_mib: u64, usable_mib: u64| {
        let (total_bytes, usable_bytes) = (total_mib << 20, usable_mib << 20);
        let space = DiskSpace {
            total_bytes,
            usable_bytes,
            usable_inodes: None,
        };
        wanted_bytes(setting, space) >> 10
    };
    assert_eq!(wanted_kib(None, 2, 2), 128);
    assert_eq!(wanted_kib(None, 32, 32), 1024);
    assert_eq!(wanted_kib(None, 1024, 1024), 16 * 1024);
    assert_eq!(wanted_kib(None, 1 << 20, 1 << 19), 1024);
    assert_eq!(wanted_kib(None, 1 << 20, 1000), 64 * 1024);
    assert_eq!(wanted_kib(Some(0), 1024, 1024), 0);
    assert_eq!(wanted_kib(Some(u64::MAX), 2, 2), 1024);
}

#[test]
fn write_takes_a_slice_and_only_the_metadata_gets_the_second_half() {
    let (_disk, dir) = full_dir();
    dir.with_reserve(|| write(&dir, "a", 100)).unwrap();
    assert_eq!(dir.reserve_in_use(), Some(RESERVE_BYTES - SLICE_BYTES));
    dir.with_reserve(|| write(&dir, "a", 70_000)).unwrap_err();
    assert_eq!(dir.reserve_in_use(), Some(RESERVE_BYTES / 2));
    let write_metadata = |bytes| {
        dir.with_reserve_for(ReserveUse::LastResort, LogError::is_no_space, || {
            write(&dir, "a", bytes)
        })
    };
    write_metadata(70_000).unwrap();
    write_metadata(100_001).unwrap_err();
    assert!(!dir.disk.exists(&dir.reserve_path()));
}

#[test]
fn records_get_no_freed_byte_until_the_reserve_is_whole() {
    let (disk, dir) = full_dir();
    let written = dir.with_reserve_for(ReserveUse::LastResort, LogError::is_no_space, || {
        write(&dir, "a", 90_000)
    });
    written.unwrap();
    write(&dir, "a", 60_000).unwrap();
    dir.check_room();
    assert_eq!((dir.reserve_in_use(), disk.used()), (Some(40_000), 1_000_000));
    write(&dir, "other", 0).unwrap();
    dir.probe_space();
    assert!(dir.is_full());
    dir.check_room();
    assert!(!dir.is_full());
    assert_eq!(disk.used(), 60_000 + RESERVE_BYTES);
}

#[test]
fn start_on_a_full_disk_takes_little_of_the_reserve() {
    let (disk, _) = full_dir();
    let dir = LogDir::new(Path::new("/d"), disk, Arc::new(|_, _| {}));
    dir.open_reserve(Some(RESERVE_BYTES));
    assert_eq!(dir.reserve_in_use(), Some(RESERVE_BYTES / 16 * 15));
}
