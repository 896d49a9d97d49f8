//! Lets a disk lie in one of its files. The files are listed from the disk, so that no kind is forgotten.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};

use super::super::log_files::StoredBatch;
use super::super::setup::{DATA_DIR, METADATA_DIR, pick};
use crate::kinds::{kinds, note_struck, pick_kind};
use kavka_io::disk::Disk;
use kavka_io::sim_disk::SimDisk;

/// If it is set, the lie is in a file whose path contains its value.
const FILE_VARIABLE: &str = "KAVKA_SIMULATION_FILE";
const BLOCK_BYTES: usize = 512;
const TAIL_BYTES: usize = 60;
/// In a batch, these are the two lowest bytes of the base offset, and the lowest of the leader epoch.
const UNGUARDED_BYTES: [usize; 3] = [6, 7, 15];

kinds! {
    pub enum LieKind {
        FlippedBit,
        ZeroedBlock,
        ForeignBlock,
        Cut,
        Removal,
        ReadError,
    }
}

pub struct Lie {
    pub kind: LieKind,
    pub path: PathBuf,
    /// The flipped byte, a byte of the block, or the first byte that is cut off.
    position: usize,
}

impl fmt::Display for Lie {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            out,
            "{:?} at byte {} of {}",
            self.kind,
            self.position,
            self.path.display()
        )
    }
}

impl Lie {
    pub fn tell(disk: &SimDisk) -> Self {
        use LieKind::{Cut, FlippedBit, ForeignBlock, ReadError, Removal, ZeroedBlock};
        let kind = pick_kind(&[
            FlippedBit,
            FlippedBit,
            FlippedBit,
            ZeroedBlock,
            ForeignBlock,
            Cut,
            Removal,
            ReadError,
        ]);
        let mut files = files_of(disk);
        files.retain(|_, bytes| kind == Removal || !bytes.is_empty());
        let part = std::env::var(FILE_VARIABLE).unwrap_or_default();
        let named = files.keys().filter(|path| path.to_string_lossy().contains(&part));
        let path = choose(named).or_else(|| choose(files.keys())).unwrap();
        let bytes = files.remove(&path).unwrap();
        let (length, mut places) = (bytes.len(), unguarded_places(&path, bytes));
        if kind != FlippedBit || places.is_empty() || fastrand::u8(..3) == 0 {
            places = Vec::from_iter(0..length.max(1));
        }
        // Much depends on a file's last batch or line.
        let tail = places.partition_point(|place| place + TAIL_BYTES < *places.last().unwrap());
        let position = pick(&places[pick(&[0, tail])..]);
        let start = position - position % BLOCK_BYTES;
        let block = start..length.min(start + BLOCK_BYTES);
        let told = match kind {
            // A low bit turns a digit into another digit.
            FlippedBit => disk.corrupt(&path, |bytes| {
                bytes[position] ^= 1 << fastrand::u8(..pick(&[3, 8]))
            }),
            ZeroedBlock => disk.corrupt(&path, |bytes| bytes[block].fill(0)),
            ForeignBlock => {
                let other = &files[&choose(files.keys()).unwrap()];
                let mut foreign = fastrand::choice(other.chunks(BLOCK_BYTES)).unwrap().to_vec();
                foreign.resize(block.len(), 0);
                disk.corrupt(&path, |bytes| bytes[block].copy_from_slice(&foreign))
            }
            Cut => disk.corrupt(&path, |bytes| bytes.truncate(position)),
            Removal => disk.remove_file(&path),
            ReadError => disk.make_unreadable(&path, block),
        };
        told.unwrap();
        note_struck(kind);
        Self { kind, path, position }
    }

    pub fn is_in_segment(&self) -> bool {
        is_segment(&self.path)
    }

    /// The log directory, or that of the metadata.
    pub fn dir(&self) -> &'static Path {
        Path::new(if self.path.starts_with(DATA_DIR) {
            DATA_DIR
        } else {
            METADATA_DIR
        })
    }
}

fn is_segment(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "log")
}

/// The bytes of a file that may hold a number without a checksum. A flipped bit leaves it plausible.
fn unguarded_places(path: &Path, bytes: Vec<u8>) -> Vec<usize> {
    if !is_segment(path) {
        return Vec::from_iter((0..bytes.len()).filter(|place| bytes[*place].is_ascii_digit()));
    }
    let (mut places, mut start) = (Vec::new(), 0);
    for batch in StoredBatch::all_in(&bytes.into()) {
        places.extend(UNGUARDED_BYTES.map(|place| start + place));
        start += batch.bytes.len();
    }
    places
}

/// One time in three this is a segment. Otherwise each kind of file is equally likely, however few files it
/// has. A kind is a directory with a name without its digits.
fn choose<'a>(paths: impl Iterator<Item = &'a PathBuf>) -> Option<PathBuf> {
    let (mut paths, mut kinds) = (Vec::from_iter(paths), BTreeMap::<_, Vec<_>>::new());
    let wants_segment = fastrand::u8(..3) == 0 && paths.iter().any(|path| is_segment(path));
    paths.retain(|path| !wants_segment || is_segment(path));
    for path in paths {
        let name = path.file_name().unwrap().to_string_lossy();
        let name = match name.ends_with(".deleted") {
            true => String::new(),
            false => name.replace(|letter: char| letter.is_ascii_digit(), ""),
        };
        // Among the segments, each partition is a kind.
        let folder = path.parent().filter(|_| wants_segment);
        kinds
            .entry((path.starts_with(DATA_DIR), folder, name))
            .or_default()
            .push(path);
    }
    Some(pick(fastrand::choice(kinds.values())?).clone())
}

/// All files with their bytes. One that cannot be read counts as empty.
pub fn files_of(disk: &SimDisk) -> BTreeMap<PathBuf, Vec<u8>> {
    let (mut files, mut folders) = (BTreeMap::new(), vec![PathBuf::from("/")]);
    while let Some(folder) = folders.pop() {
        for (name, is_folder) in disk.list(&folder).unwrap() {
            let path = folder.join(name);
            match is_folder {
                true => folders.push(path),
                false => drop(files.insert(path.clone(), disk.read(&path).unwrap_or_default())),
            }
        }
    }
    files
}
