//! What the offset index and the time index share: entries whose offsets count from the base offset.

use std::io;
use std::marker::PhantomData;
use std::sync::Arc;

use super::index_file::IndexFile;
use crate::dirs::open_file_cache::FileHandle;

/// An entry that takes `N` bytes in its file.
pub trait RelativeEntry<const N: usize> {
    fn parse(bytes: &[u8; N], base_offset: i64) -> Self;
    fn offset(&self) -> i64;
}

#[derive(Debug)]
pub struct RelativeIndex<Entry, const N: usize> {
    pub(super) file: IndexFile<N>,
    pub(super) base_offset: i64,
    pub(super) max_entries: usize,
    entry: PhantomData<Entry>,
}

impl<Entry: RelativeEntry<N>, const N: usize> RelativeIndex<Entry, N> {
    pub fn open(handle: Arc<FileHandle>, base_offset: i64, max_index_size: usize) -> Self {
        Self {
            file: IndexFile::new(handle),
            base_offset,
            max_entries: max_index_size / N,
            entry: PhantomData,
        }
    }

    pub fn file(&self) -> &IndexFile<N> {
        &self.file
    }

    pub(super) fn parse(&self, entry: &[u8; N]) -> Entry {
        Entry::parse(entry, self.base_offset)
    }

    /// Removes the entries at and after `offset`.
    pub fn truncate_to(&self, offset: i64) -> io::Result<()> {
        self.file.retain(|entry| self.parse(entry).offset() < offset)
    }

    #[cfg(test)]
    pub fn all(&self) -> io::Result<Vec<Entry>> {
        (0..self.file.entries()?)
            .map(|slot| self.file.read_entry(slot).map(|entry| self.parse(&entry)))
            .collect()
    }
}
