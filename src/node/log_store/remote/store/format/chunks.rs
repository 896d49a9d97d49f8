//! The log object: the segment's file in chunks, each compressed and then encrypted if asked. Pure.

use std::io::Cursor;
use std::ops::Range;

use bytes::{Buf, BufMut, Bytes};
use zstd::bulk::{Compressor, Decompressor};
use zstd::zstd_safe::compress_bound;

use super::cipher::{Cipher, OVERHEAD_BYTES};
use crate::store::damaged;
use kavka_buckets::{StoreError, StoreResult};
use kavka_config::store_settings::CHUNK_BYTES_MAX;

pub(crate) const BLOCK_BYTES: u64 = 1 << 20;
/// The number of chunks of the largest segment, if it is cut into the smallest chunks that kavka writes.
const LISTED_CHUNKS_MAX: usize = 1 << 21;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ChunkIndex {
    /// The size of each chunk but the last in the segment's file, so before compression and encryption.
    pub(crate) chunk_bytes: u64,
    pub(crate) file_bytes: u64,
    pub(crate) is_compressed: bool,
    pub(crate) is_encrypted: bool,
    /// Where each stored chunk ends. It is empty without compression, because the sizes are then known.
    pub(crate) ends: Vec<u32>,
}

impl ChunkIndex {
    pub(super) fn count(&self) -> u64 {
        self.file_bytes.div_ceil(self.chunk_bytes)
    }

    fn is_plain(&self) -> bool {
        !self.is_compressed && !self.is_encrypted
    }

    /// The bytes that encryption adds to each chunk.
    pub(super) fn overhead(&self) -> u64 {
        if self.is_encrypted {
            OVERHEAD_BYTES as u64
        } else {
            0
        }
    }

    /// Where a chunk begins in the object.
    fn stored_start(&self, chunk: u64) -> u64 {
        if !self.is_compressed {
            return (chunk * self.chunk_bytes).min(self.file_bytes) + chunk * self.overhead();
        }
        let before = chunk
            .checked_sub(1)
            .and_then(|before| self.ends.get(before as usize));
        before.map_or(0, |end| u64::from(*end))
    }

    pub(super) fn stored_size(&self, chunk: u64) -> u64 {
        self.stored_start(chunk + 1)
            .saturating_sub(self.stored_start(chunk))
    }

    /// True if the sizes are within bounds and agree with each other. The other methods rely on that, so an
    /// index from the store must pass this first.
    pub(super) fn is_possible(&self) -> bool {
        const JAVA_INT_MAX: u64 = i32::MAX as u64;
        if !(1..=JAVA_INT_MAX).contains(&self.chunk_bytes) || self.file_bytes > JAVA_INT_MAX {
            return false;
        }
        // A chunk that needs decoding is held in memory whole.
        let largest_chunk = self.chunk_bytes.min(self.file_bytes);
        if self.needs_decoding() && largest_chunk > CHUNK_BYTES_MAX {
            return false;
        }
        if !self.is_compressed {
            return true;
        }
        let stored_max = compress_bound(largest_chunk as usize) as u64 + self.overhead();
        self.ends.len() as u64 == self.count()
            && (0..self.count()).all(|chunk| (1..=stored_max).contains(&self.stored_size(chunk)))
    }

    /// The blocks that hold these bytes of the file.
    pub(crate) fn blocks(&self, bytes: Range<u64>) -> impl Iterator<Item = Range<u64>> + use<> {
        let size = match self.is_plain() {
            true => BLOCK_BYTES,
            false => (BLOCK_BYTES / self.chunk_bytes).max(1) * self.chunk_bytes,
        };
        let file_bytes = self.file_bytes;
        let numbers = bytes.start / size..bytes.end.min(file_bytes).div_ceil(size);
        numbers.map(move |number| number * size..((number + 1) * size).min(file_bytes))
    }

    fn chunks_of(&self, block: &Range<u64>) -> Range<u64> {
        block.start / self.chunk_bytes..block.end.div_ceil(self.chunk_bytes)
    }

    pub(crate) fn stored_range(&self, block: &Range<u64>) -> Range<u64> {
        let chunks = self.chunks_of(block);
        match self.is_plain() {
            true => block.clone(),
            false => self.stored_start(chunks.start)..self.stored_start(chunks.end),
        }
    }

    /// The memory that it takes to download and decode a block.
    pub(crate) fn cost(&self, block: &Range<u64>) -> usize {
        let stored = self.stored_range(block);
        let inflated = if self.is_compressed {
            block.end - block.start
        } else {
            0
        };
        (stored.end - stored.start + inflated) as usize
    }

    /// Turns the bytes of [`Self::stored_range`] into those of the file. The index must need decoding.
    pub(crate) fn decode(
        &self,
        block: &Range<u64>,
        stored: Bytes,
        cipher: Option<&Cipher>,
    ) -> StoreResult<Bytes> {
        let stored = Vec::from(stored);
        match (self.is_compressed, cipher) {
            (true, _) => self.decompress(block, stored, cipher),
            (false, Some(cipher)) => self.decrypt_in_place(block, stored, cipher),
            // Without compression, only an encrypted object needs decoding, and that takes a cipher.
            (false, None) => Err(wrong_chunk_size()),
        }
    }

    /// With a `cipher`, each chunk is decrypted first.
    fn decompress(
        &self,
        block: &Range<u64>,
        mut stored: Vec<u8>,
        cipher: Option<&Cipher>,
    ) -> StoreResult<Bytes> {
        let length = (block.end - block.start) as usize;
        let mut inflated = Vec::with_capacity(length);
        let mut inflater = Decompressor::new().map_err(zstd_failed)?;
        let (mut read, mut written) = (0, 0);
        for chunk in self.chunks_of(block) {
            let size = self.stored_size(chunk) as usize;
            let expected = (length - written).min(self.chunk_bytes as usize);
            let bytes = stored.get_mut(read..read + size).ok_or_else(wrong_chunk_size)?;
            let bytes = match cipher {
                Some(cipher) => cipher.open(bytes)?,
                None => bytes,
            };
            // The cursor makes zstd write behind the earlier chunks, and not at the start of the vector.
            let mut output = Cursor::new(&mut inflated);
            output.set_position(written as u64);
            if inflater.decompress_to_buffer(bytes, &mut output).ok() != Some(expected) {
                return Err(damaged("a chunk cannot be decompressed"));
            }
            (read, written) = (read + size, written + expected);
        }
        Ok(inflated.into())
    }

    /// Decrypts each chunk where it lies, and moves it to the front without its nonce and its tag.
    fn decrypt_in_place(
        &self,
        block: &Range<u64>,
        mut stored: Vec<u8>,
        cipher: &Cipher,
    ) -> StoreResult<Bytes> {
        let length = (block.end - block.start) as usize;
        let (mut read, mut written) = (0, 0);
        for chunk in self.chunks_of(block) {
            let size = self.stored_size(chunk) as usize;
            let expected = (length - written).min(self.chunk_bytes as usize);
            let bytes = stored.get_mut(read..read + size).ok_or_else(wrong_chunk_size)?;
            if cipher.open(bytes)?.len() != expected {
                return Err(wrong_chunk_size());
            }
            let start = read + aws_lc_rs::aead::NONCE_LEN;
            stored.copy_within(start..start + expected, written);
            (read, written) = (read + size, written + expected);
        }
        stored.truncate(length);
        Ok(stored.into())
    }

    pub(crate) fn needs_decoding(&self) -> bool {
        !self.is_plain()
    }
}

fn wrong_chunk_size() -> StoreError {
    damaged("a chunk has not the size that the manifest says")
}

fn zstd_failed(error: std::io::Error) -> StoreError {
    StoreError::Unavailable(format!("zstd has failed: {error}"))
}

/// Makes the chunks of one log object.
pub(crate) struct ChunkWriter {
    pub(crate) index: ChunkIndex,
    pub(crate) cipher: Option<Cipher>,
    compressor: Option<Compressor<'static>>,
}

impl ChunkWriter {
    pub(crate) fn new(
        chunk_bytes: usize,
        file_bytes: u64,
        is_compressed: bool,
        cipher: Option<Cipher>,
    ) -> StoreResult<Self> {
        // A frame that is made in one call states its content size. Aiven's plug-in for Kafka, whose format
        // this is, needs that to read it.
        let compressor = is_compressed.then(|| Compressor::new(zstd::DEFAULT_COMPRESSION_LEVEL));
        Ok(Self {
            index: ChunkIndex {
                chunk_bytes: chunk_bytes as u64,
                file_bytes,
                is_compressed,
                is_encrypted: cipher.is_some(),
                ends: Vec::new(),
            },
            cipher,
            compressor: compressor.transpose().map_err(zstd_failed)?,
        })
    }

    /// Takes the next whole chunks of the file, or its rest.
    pub(crate) fn encode(&mut self, chunks: &[u8]) -> StoreResult<Bytes> {
        let mut stored = Vec::new();
        for chunk in chunks.chunks(self.index.chunk_bytes as usize) {
            let start = stored.len();
            let compressed = match &mut self.compressor {
                Some(compressor) => Some(compressor.compress(chunk).map_err(zstd_failed)?),
                None => None,
            };
            match (&self.cipher, compressed) {
                (Some(cipher), Some(compressed)) => cipher.seal(&compressed, &mut stored)?,
                (Some(cipher), None) => cipher.seal(chunk, &mut stored)?,
                // Taking the first chunk's buffer saves a copy.
                (None, Some(compressed)) if stored.is_empty() => stored = compressed,
                (None, Some(compressed)) => stored.extend_from_slice(&compressed),
                (None, None) => stored.extend_from_slice(chunk),
            }
            if self.index.is_compressed {
                let before = self.index.ends.last().copied().unwrap_or(0);
                self.index
                    .ends
                    .push(before.saturating_add((stored.len() - start) as u32));
            }
        }
        // An upload buffers many of these results and counts only their lengths, so none may have spare
        // capacity.
        stored.shrink_to_fit();
        Ok(stored.into())
    }
}

/// The sizes of the chunks as the manifest has them: all but the last as differences from the smallest.
/// The layout is the count (u32), the smallest (u32), the bytes of a difference (u8), the differences, and
/// the last size (u32). All of it is one zstd frame. For example, the sizes 500, 520 and 90 give the fields
/// 3, 500, 1, 0, 20 and 90.
pub(super) fn encode_sizes(index: &ChunkIndex) -> StoreResult<Vec<u8>> {
    let sizes: Vec<u64> = (0..index.count()).map(|chunk| index.stored_size(chunk)).collect();
    let mut bytes = Vec::new();
    bytes.put_u32(sizes.len() as u32);
    if let Some((last, others)) = sizes.split_last() {
        if let (Some(base), Some(largest)) = (others.iter().min(), others.iter().max()) {
            // As many bytes as the largest difference needs, and at least one.
            let width = (largest - base).max(1).ilog2() as usize / 8 + 1;
            bytes.put_u32(*base as u32);
            bytes.put_u8(width as u8);
            for size in others {
                bytes.put_uint(size - base, width);
            }
        }
        bytes.put_u32(*last as u32);
    }
    zstd::bulk::compress(&bytes, zstd::DEFAULT_COMPRESSION_LEVEL).map_err(zstd_failed)
}

/// Reads what `encode_sizes` writes, and returns where each of the `count` chunks ends.
pub(super) fn decode_ends(frame: &[u8], count: u64) -> Option<Vec<u32>> {
    let count = usize::try_from(count)
        .ok()
        .filter(|count| *count <= LISTED_CHUNKS_MAX)?;
    // The capacity is the limit for the frame: at most 4 bytes for each size, and the fields before them.
    let mut bytes = Vec::with_capacity(count * 4 + 16);
    Decompressor::new()
        .ok()?
        .decompress_to_buffer(frame, &mut bytes)
        .ok()?;
    let mut rest = &bytes[..];
    if rest.try_get_u32().ok()? as usize != count {
        return None;
    }
    let (base, width) = match count {
        // There are no differences then, so these two fields are absent and their values unused.
        0 | 1 => (0, 4),
        _ => (
            rest.try_get_u32().ok()?,
            rest.try_get_u8().ok().filter(|width| (1..=4).contains(width))?,
        ),
    };
    let (mut ends, mut end) = (Vec::with_capacity(count), 0u32);
    for chunk in 1..=count {
        let size = match chunk == count {
            true => rest.try_get_u32().ok()?,
            false => base.checked_add(rest.try_get_uint(width.into()).ok()? as u32)?,
        };
        end = end.checked_add(size)?;
        ends.push(end);
    }
    rest.is_empty().then_some(ends)
}
