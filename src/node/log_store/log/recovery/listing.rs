//! Lists a partition's folder, after finishing or undoing a cleaning or a split that a crash interrupted.
//!
//! Both replace segments. They write the new files as `.cleaned`, rename them to `.swap` once all are
//! complete, rename the old files to `.deleted`, and at last take the suffix `.swap` away.

use std::collections::BTreeSet;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::LogError;
use crate::dirs::gap_mark::GAP_MARK;
use crate::dirs::inventory::INVENTORY;
use crate::dirs::partition_files::{
    CLEANED_SUFFIX, DELETED_SUFFIX, FileKind, PartitionFiles, REBUILT_SUFFIX, SWAP_SUFFIX, file_name,
};
use crate::dirs::start_note::START_NOTE;
use crate::segment::batch_scanner::{BatchScanner, HEADER_READ_BYTES, unless_damaged};
use kavka_io::disk::{Disk, OpenMode};

/// Files of segments, by base offset and kind.
pub(super) type SegmentFiles = BTreeSet<(i64, FileKind)>;

const NO_SUFFIX: &str = "";

const KINDS: [FileKind; 5] = [
    FileKind::Log,
    FileKind::OffsetIndex,
    FileKind::TimeIndex,
    FileKind::TransactionIndex,
    FileKind::ProducerSnapshot,
];

fn parse_file_name(name: &str) -> Option<(i64, FileKind)> {
    let (digits, extension) = name.split_at(name.find('.')?);
    let kind = KINDS.into_iter().find(|kind| kind.extension() == extension)?;
    Some((digits.parse().ok().filter(|offset| *offset >= 0)?, kind))
}

/// Removes or renames each file that has a temporary suffix, and returns the files of the log. The gap
/// mark is left alone. That file says up to which offset gaps come from compaction, and is named like a
/// `.cleaned` file on purpose. The seal of `manager/seal.rs` shares its stem, and so stays too. The
/// inventory is named in the same way. So is the start note, which stays only with `keeps_start_note`.
pub(super) fn list_segment_files(
    files: &PartitionFiles,
    keeps_start_note: bool,
) -> Result<SegmentFiles, LogError> {
    let folder = files.dir.path();
    let entries = files.disk().list(&folder);
    let entries = entries.map_err(|error| files.log_dir.fail(&folder, "listing", error))?;
    let names = entries
        .iter()
        .filter(|(_, is_directory)| !is_directory)
        .filter_map(|(name, _)| name.to_str());
    files.find_commit_epoch(names.clone());
    let with_suffix = |suffix: &str| -> SegmentFiles {
        let stems = names.clone().filter_map(|name| name.strip_suffix(suffix));
        stems
            .filter_map(parse_file_name)
            .filter(|file| !([GAP_MARK, INVENTORY].contains(file) || keeps_start_note && *file == START_NOTE))
            .collect()
    };

    let (mut plain, mut swaps) = (with_suffix(NO_SUFFIX), with_suffix(SWAP_SUFFIX));
    // `.swap` files at or above a `.cleaned` file belong to an incomplete replacement (KAFKA-6264).
    if let Some((first_cleaned, _)) = with_suffix(CLEANED_SUFFIX).first() {
        for file in swaps.split_off(&(*first_cleaned, FileKind::Log)) {
            files.remove(&path_with(files, file, SWAP_SUFFIX))?;
        }
    }
    // These files were about to be removed, or are the unfinished work of an index rebuild or a cleaning.
    for suffix in [DELETED_SUFFIX, REBUILT_SUFFIX, CLEANED_SUFFIX] {
        for file in with_suffix(suffix) {
            files.remove(&path_with(files, file, suffix))?;
        }
    }
    finish_swaps(files, swaps, &mut plain)?;
    Ok(plain)
}

/// Puts complete `.swap` files in the place of the segments whose offsets they cover. `plain` lists the files
/// without a suffix, and is kept up to date.
fn finish_swaps(
    files: &PartitionFiles,
    swaps: SegmentFiles,
    plain: &mut SegmentFiles,
) -> Result<(), LogError> {
    for &(base_offset, _) in swaps.iter().filter(|(_, kind)| *kind == FileKind::Log) {
        let swap_path = path_with(files, (base_offset, FileKind::Log), SWAP_SUFFIX);
        let replaced = offsets_in(files.disk(), &swap_path, base_offset)
            .map_err(|error| files.log_dir.fail(&swap_path, "reading", error))?;
        for (offset, kind) in plain.clone() {
            // Producer snapshots stay. The recovery removes the stray ones later.
            if replaced.contains(&offset) && kind != FileKind::ProducerSnapshot {
                files.remove(&files.path_of(offset, kind))?;
                plain.remove(&(offset, kind));
            }
        }
    }
    for file in swaps {
        files.rename(
            &path_with(files, file, SWAP_SUFFIX),
            &path_with(files, file, NO_SUFFIX),
        )?;
        plain.insert(file);
    }
    Ok(())
}

fn path_with(files: &PartitionFiles, (offset, kind): (i64, FileKind), suffix: &str) -> PathBuf {
    files.path(&(file_name(offset, kind) + suffix))
}

/// The offsets that a `.log` file covers, up to its first unreadable header.
fn offsets_in(disk: &dyn Disk, path: &Path, base_offset: i64) -> io::Result<Range<i64>> {
    let file = disk.open(path, OpenMode::Read)?;
    let mut scanner = BatchScanner::new(Arc::clone(&file), 0..file.len()?, HEADER_READ_BYTES);
    let mut offsets = base_offset..base_offset;
    while let Some(batch) = unless_damaged(scanner.next_header())?.flatten() {
        offsets.end = batch.header.next_offset();
    }
    Ok(offsets)
}
