//! Zeroed memory for the cleaner's table, which goes back to the system when the cleaning ends.
//!
//! A `Vec` would not do that. Once glibc has freed a large block, it serves later blocks of up to 32 MiB from
//! its heap. It then writes zeros to all their pages, also to those that no key ever reaches, and keeps the
//! pages after they are freed. An anonymous memory map does neither.

use std::ops::{Deref, DerefMut};

use memmap2::MmapMut;

/// For less than this, the two system calls of a map cost more than they save.
const MAPPED_BYTES_MIN: usize = 128 << 10;

#[derive(Debug)]
pub(super) enum TableMemory {
    Heap(Vec<u8>),
    Mapped(MmapMut),
}

impl TableMemory {
    /// If the system refuses another map, the heap may still have room.
    pub fn zeroed(bytes: usize) -> Self {
        if bytes >= MAPPED_BYTES_MIN
            && let Ok(map) = MmapMut::map_anon(bytes)
        {
            return Self::Mapped(map);
        }
        Self::Heap(vec![0; bytes])
    }
}

impl Deref for TableMemory {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match self {
            Self::Heap(bytes) => bytes,
            Self::Mapped(map) => map,
        }
    }
}

impl DerefMut for TableMemory {
    fn deref_mut(&mut self) -> &mut [u8] {
        match self {
            Self::Heap(bytes) => bytes,
            Self::Mapped(map) => map,
        }
    }
}

#[cfg(test)]
mod table_memory_test {
    use super::*;

    #[test]
    fn only_large_tables_are_mapped_and_all_begin_as_zeros() {
        for (bytes, is_mapped) in [(24, false), (MAPPED_BYTES_MIN + 24, true)] {
            let mut memory = TableMemory::zeroed(bytes);
            assert_eq!(matches!(memory, TableMemory::Mapped(_)), is_mapped);
            assert!(*memory == *vec![0; bytes]);
            memory[bytes - 1] = 7;
            assert_eq!(memory.last(), Some(&7));
        }
    }
}
