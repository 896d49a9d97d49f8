//! Inflates a batch's payload chunk by chunk, with bounded memory.
//!
//! Sizes in the data are not trusted. An LZ4 block holds at most 4 MiB, a larger snappy block is inflated in
//! pieces, and gzip and zstd pass through a fixed buffer. The window of zstd has at most 128 MiB, as in
//! Kafka, and takes memory only as it fills. Each thread keeps its buffers for the next batch, so a produce
//! usually allocates nothing here. The work follows the bytes that came, not a size that a header declares.
//!
//! It accepts what Kafka accepts: snappy-java streams and raw snappy, LZ4 frames of independent blocks (with
//! the wrong header checksum of magic 0), and concatenated gzip members and zstd frames.
//!
//! An `Inflater` makes the chunks, and an `InflatedReader` reads numbers and bytes across them. With an
//! `EffortMeter`, the reader fails once it has taken more than the allowance.

use std::cell::RefCell;
use std::fmt::Display;
use std::io::ErrorKind;

use bytes::BytesMut;
use lz4_flex::block::DecompressError;
use zstd::zstd_safe;

use crate::RecordError;
use crate::compression::{Compression, LZ4_MAGIC, LZ4_UNCOMPRESSED_BLOCK, SNAPPY_MAGIC, lz4_header_checksum};
use crate::effort::{EffortMeter, HELD_BYTES_MAX};
use crate::gzip::GzipMember;
use crate::large_snappy::LargeSnappyBlock;
use crate::record_batch::read_i32;
use crate::varint::{read_varint, read_varlong};

/// Gzip and zstd produce this many bytes at a time.
const CHUNK_SIZE: usize = 64 * 1024;
/// Between batches, a thread keeps no buffer or context that takes more memory than this.
pub(crate) const KEPT_SIZE_MAX: usize = 4 * 1024 * 1024;
const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];
/// Three bytes of snappy yield at most 64, so a block that declares more than 22 times its size is damaged.
const SNAPPY_EXPANSION_MAX: usize = 22;
const SNAPPY_HEADER_SIZE: usize = 16;
/// A snappy block up to this size is inflated at once.
const SNAPPY_WHOLE_BLOCK_MAX: usize = 4 * 1024 * 1024;
/// A payload is assumed to inflate to this many times its size. If even that is too much work, none is begun.
const EXPECTED_RATIO: u64 = 3;

// The flags of an LZ4 frame. Their top two bits are the version.
const LZ4_INDEPENDENT_BLOCKS: u8 = 0x20;
const LZ4_HAS_BLOCK_CHECKSUMS: u8 = 0x10;
const LZ4_HAS_CONTENT_SIZE: u8 = 0x08;
const LZ4_HAS_CONTENT_CHECKSUM: u8 = 0x04;
const LZ4_RESERVED_FLAGS: u8 = 0x03;
/// The other three bits of the block descriptor give the largest size of a block.
const LZ4_RESERVED_DESCRIPTOR_BITS: u8 = 0x8f;
const LZ4_CUT_OFF: &str = "Stream ended prematurely";

thread_local! {
    /// An `Inflater` takes these buffers when it is made, and puts them back when it is dropped.
    static KEPT: RefCell<Buffers> = RefCell::new(Buffers::default());
}

#[derive(Default)]
struct Buffers {
    output: Vec<u8>,
    gzip: Option<flate2::Decompress>,
    zstd: Option<zstd_safe::DCtx<'static>>,
}

enum Codec {
    Stored,
    Gzip(GzipMember),
    /// If `framed`, each block has a length prefix. Otherwise the payload is one raw block.
    Snappy {
        framed: bool,
    },
    Lz4(Lz4Frame),
    Zstd {
        frame_finished: bool,
    },
    /// The last gzip member or the LZ4 frame has ended. Any bytes that follow it are ignored.
    Finished,
}

/// What the header of an LZ4 frame says.
#[derive(Clone, Copy)]
struct Lz4Frame {
    block_size_max: usize,
    has_block_checksums: bool,
    has_content_checksum: bool,
}

/// Where the current chunk lies.
enum Chunk<'a> {
    /// In this many bytes at the start of `Buffers::output`.
    Output(usize),
    /// In the payload itself, because these bytes are not compressed.
    Input(&'a [u8]),
    LargeSnappy(Box<LargeSnappyBlock<'a>>),
}

pub(crate) struct Inflater<'a> {
    compression: Compression,
    codec: Codec,
    /// The unread part of the payload.
    input: &'a [u8],
    chunk: Chunk<'a>,
    buffers: Buffers,
    /// How much zstd may have written to its window, apart from the block that it works on.
    zstd_filled: usize,
}

impl<'a> Inflater<'a> {
    /// The batch's `magic` matters because LZ4 frames of magic 0 have a wrong header checksum.
    pub fn new(compression: Compression, payload: &'a [u8], magic: i8) -> Result<Inflater<'a>, RecordError> {
        let mut input = payload;
        let codec = match compression {
            Compression::None => Codec::Stored,
            Compression::Gzip => Codec::Gzip(GzipMember::default()),
            Compression::Snappy => {
                let framed = read_snappy_header(&mut input);
                Codec::Snappy { framed }
            }
            Compression::Lz4 => Codec::Lz4(read_lz4_header(&mut input, magic == 0)?),
            Compression::Zstd => Codec::Zstd { frame_finished: true },
        };
        let buffers = KEPT.with(|kept| match kept.try_borrow_mut() {
            Ok(mut kept) => std::mem::take(&mut *kept),
            Err(_) => Buffers::default(),
        });
        let mut inflater = Inflater {
            compression,
            codec,
            input,
            chunk: Chunk::Output(0),
            buffers,
            zstd_filled: 0,
        };
        if let Codec::Zstd { .. } = inflater.codec {
            inflater.prepare_zstd()?;
        }
        Ok(inflater)
    }

    /// The bytes that the last [`Inflater::next_chunk`] found.
    #[inline]
    pub fn chunk(&self) -> &[u8] {
        match &self.chunk {
            Chunk::Output(size) => &self.buffers.output[..*size],
            Chunk::Input(slice) => slice,
            Chunk::LargeSnappy(block) => block.chunk(),
        }
    }

    /// The size of the window in which the codec keeps earlier bytes. Only zstd and a large snappy block can
    /// have a large window, so all others count as 0.
    fn window_size(&self) -> usize {
        match (&self.chunk, &self.codec, &self.buffers.zstd) {
            (Chunk::LargeSnappy(block), _, _) => block.held_bytes(),
            (_, Codec::Zstd { .. }, Some(context)) => context.sizeof(),
            _ => 0,
        }
    }

    /// Moves to the next chunk that is not empty. Returns false at the end of the data.
    pub fn next_chunk(&mut self) -> Result<bool, RecordError> {
        // This loops because a block may inflate to nothing.
        loop {
            if let Chunk::LargeSnappy(block) = &mut self.chunk
                && block.next_chunk()
            {
                return Ok(true);
            }
            self.chunk = Chunk::Output(0);
            // Each arm sets `chunk` if it finds bytes. The `next_` methods return false if no more data
            // follows. True promises no bytes: they may have consumed only a header or an empty block.
            let more_may_follow = match self.codec {
                Codec::Stored => {
                    self.chunk = Chunk::Input(std::mem::take(&mut self.input));
                    false
                }
                Codec::Gzip(_) => self.next_gzip_chunk()?,
                Codec::Snappy { framed } => self.next_snappy_block(framed)?,
                Codec::Lz4(frame) => self.next_lz4_block(frame)?,
                Codec::Zstd { frame_finished } => self.next_zstd_chunk(frame_finished)?,
                Codec::Finished => false,
            };
            if !self.chunk().is_empty() {
                return Ok(true);
            }
            if !more_may_follow {
                return Ok(false);
            }
        }
    }

    fn damaged(&self, reason: impl Display) -> RecordError {
        RecordError::Decompression {
            compression: self.compression,
            reason: reason.to_string(),
        }
    }

    /// Grows the buffer for a block. The caller has checked `size`.
    fn reserve_output(&mut self, size: usize) {
        if self.buffers.output.len() < size {
            self.buffers.output.resize(size, 0);
        }
    }

    fn next_gzip_chunk(&mut self) -> Result<bool, RecordError> {
        self.reserve_output(CHUNK_SIZE);
        let Codec::Gzip(member) = &mut self.codec else {
            return Ok(false);
        };
        let state = self
            .buffers
            .gzip
            .get_or_insert_with(|| flate2::Decompress::new(false));
        let mut size = 0;
        while size < CHUNK_SIZE {
            match member.read(state, &mut self.input, &mut self.buffers.output[size..CHUNK_SIZE]) {
                Ok(0) if size > 0 => break,
                Ok(0) => {
                    // Like java.util.zip, this reads another member if one follows, and ignores other bytes.
                    if !self.input.starts_with(&GZIP_MAGIC) {
                        self.codec = Codec::Finished;
                        return Ok(false);
                    }
                    self.codec = Codec::Gzip(GzipMember::default());
                    return Ok(true);
                }
                Ok(read) => size += read,
                // The member is cut off. As in java.util.zip, the bytes so far are still returned, and only
                // the next call fails.
                Err(error) if size > 0 && error.kind() == ErrorKind::UnexpectedEof => break,
                Err(error) => return Err(self.damaged(error)),
            }
        }
        self.chunk = Chunk::Output(size);
        Ok(true)
    }

    fn next_snappy_block(&mut self, framed: bool) -> Result<bool, RecordError> {
        let block = if framed {
            let Some(size) = read_i32(self.input, 0) else {
                // snappy-java treats an incomplete length as the end of the stream.
                self.input = &[];
                return Ok(false);
            };
            // Streams may be concatenated, so those bytes may be the start of another header instead.
            if read_snappy_header(&mut self.input) {
                return Ok(true);
            }
            self.take_snappy_block(size)?
        } else {
            std::mem::take(&mut self.input)
        };
        if block.is_empty() {
            // A stream goes on after an empty block, but a raw payload is used up.
            return Ok(framed);
        }
        self.inflate_snappy_block(block)?;
        Ok(true)
    }

    /// Consumes a block of a snappy-java stream, together with the 4 bytes before it that declare its `size`.
    fn take_snappy_block(&mut self, size: i32) -> Result<&'a [u8], RecordError> {
        let cut_off = || self.damaged(format_args!("block of {size} bytes is cut off"));
        let size = usize::try_from(size).map_err(|_| cut_off())?;
        let (block, rest) = self.input[4..].split_at_checked(size).ok_or_else(cut_off)?;
        self.input = rest;
        Ok(block)
    }

    fn inflate_snappy_block(&mut self, block: &'a [u8]) -> Result<(), RecordError> {
        let size = snap::raw::decompress_len(block).map_err(|error| self.damaged(error))?;
        if size > block.len().saturating_mul(SNAPPY_EXPANSION_MAX) {
            return Err(self.damaged(format_args!("block of {} bytes declares {size}", block.len())));
        }
        if size > SNAPPY_WHOLE_BLOCK_MAX {
            let large = LargeSnappyBlock::new(block, size).map_err(|reason| self.damaged(reason))?;
            self.chunk = Chunk::LargeSnappy(Box::new(large));
            return Ok(());
        }
        self.reserve_output(size);
        let inflated = snap::raw::Decoder::new().decompress(block, &mut self.buffers.output);
        let size = inflated.map_err(|error| self.damaged(error))?;
        self.chunk = Chunk::Output(size);
        Ok(())
    }

    fn take_lz4_number(&mut self) -> Result<u32, RecordError> {
        let number = read_u32_le(self.input).ok_or_else(|| self.damaged(LZ4_CUT_OFF))?;
        self.input = &self.input[4..];
        Ok(number)
    }

    /// A block has its size, whose top bit says that it is not compressed, its bytes, and maybe a checksum.
    fn next_lz4_block(&mut self, frame: Lz4Frame) -> Result<bool, RecordError> {
        let block_size_max = frame.block_size_max;
        let flag_and_size = self.take_lz4_number()?;
        let is_uncompressed = flag_and_size & LZ4_UNCOMPRESSED_BLOCK != 0;
        let size = (flag_and_size & !LZ4_UNCOMPRESSED_BLOCK) as usize;
        if size == 0 {
            // This ends the frame. The checksum of the content must be there, but is not verified.
            if frame.has_content_checksum && self.input.len() < 4 {
                return Err(self.damaged(LZ4_CUT_OFF));
            }
            self.codec = Codec::Finished;
            return Ok(false);
        }
        if size > block_size_max {
            return Err(self.damaged(format_args!("Block size {size} exceeded max: {block_size_max}")));
        }
        let block = self.input.get(..size).ok_or_else(|| self.damaged(LZ4_CUT_OFF))?;
        self.input = &self.input[size..];
        if frame.has_block_checksums {
            let checksum = self.take_lz4_number()?;
            if checksum != twox_hash::XxHash32::oneshot(0, block) {
                return Err(self.damaged("Block checksum mismatch"));
            }
        }
        if is_uncompressed {
            self.chunk = Chunk::Input(block);
            return Ok(true);
        }
        self.chunk = Chunk::Output(self.inflate_lz4_block(block, block_size_max)?);
        Ok(true)
    }

    /// Returns the inflated size. A block does not tell it, and franz-go declares a `size_max` of 4 MiB for
    /// the smallest batch. So the buffer grows only when a block has not fitted.
    fn inflate_lz4_block(&mut self, block: &[u8], size_max: usize) -> Result<usize, RecordError> {
        self.reserve_output(CHUNK_SIZE);
        loop {
            let room = self.buffers.output.len().min(size_max);
            match lz4_flex::block::decompress_into(block, &mut self.buffers.output[..room]) {
                Err(DecompressError::OutputTooSmall { .. }) if room < size_max => {
                    self.reserve_output(size_max.min(room * 2));
                }
                inflated => return inflated.map_err(|error| self.damaged(error)),
            }
        }
    }

    fn prepare_zstd(&mut self) -> Result<(), RecordError> {
        match &mut self.buffers.zstd {
            Some(context) => {
                let reset = context.reset(zstd_safe::ResetDirective::SessionOnly);
                reset
                    .map(|_| ())
                    .map_err(|code| self.damaged(zstd_safe::get_error_name(code)))
            }
            None => {
                let context = zstd_safe::DCtx::try_create();
                self.buffers.zstd = Some(context.ok_or_else(|| self.damaged("no memory for a context"))?);
                Ok(())
            }
        }
    }

    /// zstd's call for a whole payload would save a copy, but it accepts frames that Kafka's clients, which
    /// read a stream, refuse.
    fn next_zstd_chunk(&mut self, frame_finished: bool) -> Result<bool, RecordError> {
        self.reserve_output(CHUNK_SIZE);
        if self.input.is_empty() && frame_finished {
            return Ok(false);
        }
        let Some(context) = &mut self.buffers.zstd else {
            return Ok(false);
        };
        let mut input = zstd_safe::InBuffer::around(self.input);
        let mut output = zstd_safe::OutBuffer::around(&mut self.buffers.output[..CHUNK_SIZE]);
        self.zstd_filled = self.zstd_filled.saturating_add(CHUNK_SIZE);
        // zstd returns a hint of how much more input the frame needs, which is 0 once it is complete.
        let hint = context.decompress_stream(&mut output, &mut input);
        let (read, written) = (input.pos, output.pos());
        let hint = hint.map_err(|code| self.damaged(zstd_safe::get_error_name(code)))?;
        self.input = &self.input[read..];
        self.codec = Codec::Zstd {
            frame_finished: hint == 0,
        };
        self.chunk = Chunk::Output(written);
        if read == 0 && written == 0 && hint != 0 {
            return Err(self.damaged("Truncated source"));
        }
        Ok(true)
    }
}

impl Drop for Inflater<'_> {
    fn drop(&mut self) {
        let mut buffers = std::mem::take(&mut self.buffers);
        if buffers.output.capacity() > KEPT_SIZE_MAX {
            buffers.output = Vec::new();
        }
        // High levels declare a large window for the smallest batch, but only its filled part takes memory.
        // A window beyond `HELD_BYTES_MAX` would count against the allowances of later batches.
        let size_max = if self.zstd_filled < KEPT_SIZE_MAX {
            HELD_BYTES_MAX
        } else {
            KEPT_SIZE_MAX
        };
        buffers.zstd = buffers.zstd.filter(|context| context.sizeof() <= size_max);
        // The buffers are dropped if the thread is ending.
        let _ = KEPT.try_with(|kept| {
            if let Ok(mut kept) = kept.try_borrow_mut() {
                *kept = buffers;
            }
        });
    }
}

/// The bytes that this thread keeps for its next batch, or `None` if it keeps nothing.
#[cfg(any(test, feature = "testing"))]
pub fn kept_size() -> Option<usize> {
    KEPT.with_borrow(|kept| Some(kept.output.capacity() + kept.zstd.as_ref()?.sizeof()))
}

/// Consumes the header of a snappy-java stream, ignoring its versions as snappy-java does. Returns false if
/// the payload is one raw block.
fn read_snappy_header(input: &mut &[u8]) -> bool {
    let framed = input.len() >= SNAPPY_HEADER_SIZE && input.starts_with(&SNAPPY_MAGIC);
    if framed {
        *input = &input[SNAPPY_HEADER_SIZE..];
    }
    framed
}

/// The numbers of LZ4 are little-endian.
fn read_u32_le(bytes: &[u8]) -> Option<u32> {
    bytes.first_chunk::<4>().copied().map(u32::from_le_bytes)
}

/// Consumes a frame's header: 4 magic bytes, a byte of flags, a byte of block descriptor, an optional content
/// size of 8 bytes, and a byte of checksum. The checksum covers what lies between the magic bytes and itself.
fn read_lz4_header(input: &mut &[u8], ignore_checksum: bool) -> Result<Lz4Frame, RecordError> {
    let damaged = |reason: &str| RecordError::Decompression {
        compression: Compression::Lz4,
        reason: reason.to_string(),
    };
    let ended = || damaged(LZ4_CUT_OFF);
    if read_u32_le(input).ok_or_else(ended)? != LZ4_MAGIC {
        return Err(damaged("Stream unsupported (invalid magic bytes)"));
    }
    let &flags = input.get(4).ok_or_else(ended)?;
    let &block_descriptor = input.get(5).ok_or_else(ended)?;
    if flags >> 6 != 1 {
        return Err(damaged("Version must be 1"));
    }
    if flags & LZ4_RESERVED_FLAGS != 0 {
        return Err(damaged("Reserved bits must be 0"));
    }
    if flags & LZ4_INDEPENDENT_BLOCKS == 0 {
        return Err(damaged("Dependent block stream is unsupported"));
    }
    if block_descriptor & LZ4_RESERVED_DESCRIPTOR_BITS != 0 {
        return Err(damaged("Reserved bits must be 0"));
    }
    let block_size_max = match block_descriptor >> 4 {
        4 => 64 << 10,
        5 => 256 << 10,
        6 => 1 << 20,
        7 => 4 << 20,
        _ => return Err(damaged("Block size value must be between 4 and 7")),
    };
    let content_size_bytes = if flags & LZ4_HAS_CONTENT_SIZE != 0 { 8 } else { 0 };
    let checksum_position = 6 + content_size_bytes;
    let covered = input.get(4..checksum_position).ok_or_else(ended)?;
    let &checksum = input.get(checksum_position).ok_or_else(ended)?;
    if !ignore_checksum && checksum != lz4_header_checksum(covered) {
        return Err(damaged("Stream frame descriptor corrupted"));
    }
    *input = &input[checksum_position + 1..];
    Ok(Lz4Frame {
        block_size_max,
        has_block_checksums: flags & LZ4_HAS_BLOCK_CHECKSUMS != 0,
        has_content_checksum: flags & LZ4_HAS_CONTENT_CHECKSUM != 0,
    })
}

/// Reads the fields of records from an inflater, across its chunks.
pub struct InflatedReader<'a> {
    inflater: Inflater<'a>,
    /// How much of the current chunk has been read.
    position: usize,
    ended: bool,
    meter: Option<EffortMeter<'a>>,
    /// The size of all chunks so far.
    inflated: usize,
}

impl<'a> InflatedReader<'a> {
    pub fn new(
        compression: Compression,
        payload: &'a [u8],
        magic: i8,
        meter: Option<EffortMeter<'a>>,
    ) -> Result<InflatedReader<'a>, RecordError> {
        if compression != Compression::None
            && let Some(meter) = meter
        {
            let expected = payload.len() as u64 * EXPECTED_RATIO;
            // This only checks that the expected work would be allowed. `refill` spends it.
            meter.allowance.foresee(expected * meter.work_per_byte)?;
        }
        Ok(InflatedReader {
            inflater: Inflater::new(compression, payload, magic)?,
            position: 0,
            ended: false,
            meter,
            inflated: 0,
        })
    }

    /// Returns the unread part of the current chunk, after inflating the next chunk if this one is used up.
    /// The result is empty only at the end of the data.
    #[inline(always)]
    pub(crate) fn available(&mut self) -> Result<&[u8], RecordError> {
        if self.position >= self.inflater.chunk().len() {
            self.refill()?;
        }
        Ok(&self.inflater.chunk()[self.position..])
    }

    /// Consumes the first `size` bytes of those that [`Self::available`] has returned.
    #[inline]
    pub(crate) fn take_available(&mut self, size: usize) -> &[u8] {
        self.position += size;
        &self.inflater.chunk()[self.position - size..self.position]
    }

    #[inline(never)]
    fn refill(&mut self) -> Result<(), RecordError> {
        if self.ended {
            return Ok(());
        }
        self.position = 0;
        self.ended = !self.inflater.next_chunk()?;
        let size = self.inflater.chunk().len();
        self.inflated = self.inflated.saturating_add(size);
        if let Some(meter) = self.meter {
            meter.allowance.spend(size as u64 * meter.work_per_byte)?;
            // The codec's window takes memory only as it fills.
            let held_bytes = self.inflated.min(self.inflater.window_size());
            meter.allowance.hold(held_bytes)?;
        }
        Ok(())
    }

    pub(crate) fn inflated_size(&self) -> usize {
        self.inflated
    }

    pub(crate) fn is_at_end(&mut self) -> Result<bool, RecordError> {
        Ok(self.available()?.is_empty())
    }

    #[inline]
    pub(crate) fn read_byte(&mut self) -> Result<Option<u8>, RecordError> {
        let byte = self.available()?.first().copied();
        self.position += usize::from(byte.is_some());
        Ok(byte)
    }

    /// Returns `None` if the number is incomplete or too long.
    #[inline]
    pub(crate) fn read_varint(&mut self) -> Result<Option<i32>, RecordError> {
        if let Some((value, size)) = read_varint(self.available()?) {
            self.position += size;
            return Ok(Some(value));
        }
        let (bytes, size) = self.gather_varint::<5>()?;
        Ok(read_varint(&bytes[..size]).map(|(value, _)| value))
    }

    #[inline]
    pub(crate) fn read_varlong(&mut self) -> Result<Option<i64>, RecordError> {
        if let Some((value, size)) = read_varlong(self.available()?) {
            self.position += size;
            return Ok(Some(value));
        }
        let (bytes, size) = self.gather_varint::<10>()?;
        Ok(read_varlong(&bytes[..size]).map(|(value, _)| value))
    }

    /// Collects the bytes of a number that spans two chunks, and returns them with their count. The last
    /// byte of a number is the first one below 0x80.
    #[cold]
    fn gather_varint<const SIZE: usize>(&mut self) -> Result<([u8; SIZE], usize), RecordError> {
        let mut bytes = [0; SIZE];
        for index in 0..SIZE {
            match self.read_byte()? {
                Some(byte) => bytes[index] = byte,
                None => return Ok((bytes, index)),
            }
            if bytes[index] < 0x80 {
                return Ok((bytes, index + 1));
            }
        }
        Ok((bytes, SIZE))
    }

    /// Passes the next `size` bytes to `visit` in pieces, and returns how many were missing.
    #[inline]
    pub(crate) fn read_pieces(
        &mut self,
        size: usize,
        mut visit: impl FnMut(&[u8]),
    ) -> Result<usize, RecordError> {
        let mut rest = size;
        while rest > 0 {
            let available = self.available()?;
            let step = available.len().min(rest);
            if step == 0 {
                break;
            }
            visit(&available[..step]);
            self.position += step;
            rest -= step;
        }
        Ok(rest)
    }

    /// Skips `size` bytes; returns how many were missing.
    #[inline]
    pub(crate) fn skip(&mut self, size: usize) -> Result<usize, RecordError> {
        self.read_pieces(size, |_| {})
    }

    /// Appends `size` bytes to `buffer`, and returns how many were missing. The buffer grows only by bytes
    /// that exist, so a false size allocates nothing.
    pub(crate) fn read_into(&mut self, buffer: &mut BytesMut, size: usize) -> Result<usize, RecordError> {
        self.read_pieces(size, |piece| buffer.extend_from_slice(piece))
    }
}

#[cfg(test)]
#[path = "decompress_test.rs"]
mod decompress_test;
