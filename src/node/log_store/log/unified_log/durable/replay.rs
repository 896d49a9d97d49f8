//! Writes the entries of a journal back into their segments, before a start loads any log of the directory.
//!
//! The recovery then checks those bytes like all others. An entry that is torn or damaged leaves a log that
//! ends early. If a whole entry proves that the log was longer, records are lost, and the start says so.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::io;
use std::path::Path;

use super::entries::{self, ENTRY_BYTES_MAX, Place};
use super::lanes::SYNCING_THREADS_MAX;
use super::marks::mark_in;
use super::ring::PAGE_BYTES;
use crate::LogError;
use crate::dirs::LogDir;
use crate::dirs::folder::Folder;
use crate::dirs::partition_files::{FileKind, file_name};
use crate::error::is_unreadable;
use crate::manager::in_parallel;
use kavka_io::disk::{OpenMode, is_no_space};
use kavka_io::private_files::JOURNAL;
use kavka_telemetry::{info, warn};

const WINDOW_BYTES: usize = 8 << 20;

/// By the name of its folder, the offset that each log has reached according to the journal.
pub(crate) type JournaledEnds = HashMap<String, i64>;

/// Bytes that follow each other in a segment, by the position of the first.
type Runs = BTreeMap<u64, Vec<u8>>;

impl LogDir {
    /// Removes the journal at the end, when the segments are synced. Loading the logs then removes the marks.
    pub(crate) fn replay_journal(&self) -> Result<JournaledEnds, LogError> {
        let (path, mut ends) = (self.path().join(JOURNAL), JournaledEnds::new());
        if !self.disk().exists(&path) {
            return Ok(ends);
        }
        let (folders, mut segments) = (self.marked_folders()?, BTreeSet::new());
        self.for_each_window(&path, |window| {
            let mut runs = BTreeMap::<(i64, i64), Runs>::new();
            for (place, bytes) in entries::all_in(window, |mark| folders.contains_key(&mark)) {
                add_to(
                    runs.entry((place.mark, place.base_offset)).or_default(),
                    place,
                    bytes,
                );
                for folder in &folders[&place.mark] {
                    match ends.get_mut(folder) {
                        Some(end) => *end = place.proven_offset.max(*end),
                        None => drop(ends.insert(folder.clone(), place.proven_offset)),
                    }
                }
            }
            for ((mark, base_offset), runs) in runs {
                for folder in &folders[&mark] {
                    let segment = self
                        .path()
                        .join(folder)
                        .join(file_name(base_offset, FileKind::Log));
                    self.with_reserve(|| self.write_back(&segment, &runs))?;
                    segments.insert(segment);
                }
            }
            Ok(())
        })?;
        let segments = Vec::from_iter(segments);
        in_parallel(&segments, SYNCING_THREADS_MAX, |segment| {
            self.sync_segment(segment)
        })?;
        self.remove_durably(JOURNAL)?;
        info!(logs = ends.len(), "replayed {}", path.display());
        Ok(ends)
    }

    /// The names of the folders by their marks. An operator's copy of a folder has the same mark.
    fn marked_folders(&self) -> Result<HashMap<i64, Vec<String>>, LogError> {
        let list = |path: &Path| (self.disk().list(path)).map_err(|error| self.fail(path, "listing", error));
        let mut folders = HashMap::<i64, Vec<String>>::new();
        let names = list(self.path())?
            .into_iter()
            .filter(|(_, is_directory)| *is_directory);
        for folder in names.filter_map(|(name, _)| Folder::parse(name.to_str()?)) {
            let files = list(&self.path().join(&folder.name))?;
            for mark in files.iter().filter_map(|(name, _)| mark_in(name.to_str()?)) {
                folders.entry(mark).or_default().push(folder.name.clone());
            }
        }
        Ok(folders)
    }

    /// The windows overlap, so that each entry is whole in one of them.
    fn for_each_window(
        &self,
        path: &Path,
        mut work: impl FnMut(&[u8]) -> Result<(), LogError>,
    ) -> Result<(), LogError> {
        let failed = |error| self.fail(path, "reading", error);
        let file = self.disk().open(path, OpenMode::Read).map_err(failed)?;
        let length = file.len().map_err(failed)?;
        let mut window = vec![0; (WINDOW_BYTES + ENTRY_BYTES_MAX).min(length as usize)];
        for position in (0..length).step_by(WINDOW_BYTES) {
            let count = match file.read_at(&mut window, position) {
                // The segments still have the bytes of a bad block, unless the power was lost too.
                Err(error) if is_unreadable(&error) => {
                    warn!("cannot read all of {}: {error}", path.display());
                    window.fill(0);
                    for (page, bytes) in (0..).zip(window.chunks_mut(PAGE_BYTES as usize)) {
                        let _ = file.read_at(bytes, position + page * PAGE_BYTES);
                    }
                    window.len()
                }
                count => count.map_err(failed)?,
            };
            work(&window[..count])?;
        }
        Ok(())
    }

    fn write_back(&self, segment: &Path, runs: &Runs) -> Result<(), LogError> {
        let write = || {
            let file = self.disk().open(segment, OpenMode::ReadWrite)?;
            for (position, bytes) in runs {
                // After a failed sync, the page cache shows bytes that the disk lacks.
                if !self.boot_marker.was_found() {
                    match file.write_all_at(bytes, *position) {
                        Err(error) if is_no_space(&error) => file.drop_cache_from(*position)?,
                        Err(error) => return Err(error),
                        Ok(()) => continue,
                    }
                }
                // Equal bytes are left alone, because a full disk that copies on write cannot overwrite them.
                let mut found = vec![0; bytes.len()];
                let count = file.read_at(&mut found, *position).unwrap_or(0);
                let equal = found[..count]
                    .iter()
                    .zip(bytes)
                    .take_while(|(a, b)| a == b)
                    .count();
                if equal < bytes.len() {
                    file.write_all_at(&bytes[equal..], position + equal as u64)?;
                }
            }
            Ok(())
        };
        unless_gone(write()).map_err(|error| self.write_failed(segment, "writing", error))
    }

    fn sync_segment(&self, segment: &Path) -> Result<(), LogError> {
        let synced = (self.disk().open(segment, OpenMode::Read)).and_then(|file| file.sync_data());
        unless_gone(synced).map_err(|error| self.fail(segment, "flushing", error))
    }
}

fn add_to(runs: &mut Runs, Place { position, .. }: Place, bytes: &[u8]) {
    match runs.range_mut(..=position).next_back() {
        Some((start, run)) if start + run.len() as u64 == position => run.extend_from_slice(bytes),
        Some((start, run)) if *start == position && run.len() >= bytes.len() => {}
        _ => drop(runs.insert(position, bytes.to_vec())),
    }
}

/// Retention deletes segments whatever the journal has.
fn unless_gone(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}
