//! Kafka's five codecs: their names and ids, and compression. `decompress.rs` does the reverse.
//!
//! The output has the framing that every Kafka client reads: gzip members, snappy-java streams, LZ4 frames of
//! independent 64 KiB blocks, and zstd frames.

use std::cell::Cell;
use std::fmt;
use std::io::Write;

use flate2::write::GzEncoder;
use zstd::zstd_safe::{self, CCtx, CParameter};

use crate::decompress::{Inflater, KEPT_SIZE_MAX};
use crate::{RecordError, lz4_high};

/// A snappy-java stream starts with these bytes, its version and the lowest compatible version.
pub(crate) const SNAPPY_MAGIC: [u8; 8] = [0x82, b'S', b'N', b'A', b'P', b'P', b'Y', 0];
const SNAPPY_VERSION: u32 = 1;
const SNAPPY_BLOCK_SIZE: usize = 32 * 1024;

pub(crate) const LZ4_MAGIC: u32 = 0x184D_2204;
/// Version 1, independent blocks, no checksums, no content size.
const LZ4_FLAGS: u8 = 0x60;
/// Blocks of 64 KiB at most.
const LZ4_BLOCK_DESCRIPTOR: u8 = 0x40;
const LZ4_BLOCK_SIZE: usize = 64 * 1024;
/// Kafka uses the fast compressor at this level, and the high compressor at all others.
pub(super) const LZ4_DEFAULT_LEVEL: i32 = 9;
/// This bit in a block's size marks a block that is stored without compression.
pub(crate) const LZ4_UNCOMPRESSED_BLOCK: u32 = 0x8000_0000;

/// Above this level, zstd would give a stream of unknown size tables of up to 700 MiB.
const ZSTD_SMALL_LEVEL_MAX: i32 = 9;
/// These limits keep the memory of such a stream at about 20 MiB.
const ZSTD_STREAM_LIMITS: [CParameter; 3] = [
    CParameter::WindowLog(22),
    CParameter::HashLog(21),
    CParameter::ChainLog(21),
];

thread_local! {
    static KEPT_ZSTD: Cell<Option<CCtx<'static>>> = const { Cell::new(None) };
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub enum Compression {
    #[default]
    None,
    Gzip,
    Snappy,
    Lz4,
    Zstd,
}

impl Compression {
    pub const ALL: [Compression; 5] = [
        Compression::None,
        Compression::Gzip,
        Compression::Snappy,
        Compression::Lz4,
        Compression::Zstd,
    ];

    /// The id in the attributes of a batch.
    pub fn id(self) -> u8 {
        self as u8
    }

    pub fn from_id(id: u8) -> Result<Compression, RecordError> {
        Self::ALL
            .get(usize::from(id))
            .copied()
            .ok_or(RecordError::UnknownCompression(id))
    }

    /// The name in configurations and in dumps.
    pub fn name(self) -> &'static str {
        match self {
            Compression::None => "none",
            Compression::Gzip => "gzip",
            Compression::Snappy => "snappy",
            Compression::Lz4 => "lz4",
            Compression::Zstd => "zstd",
        }
    }

    pub fn from_name(name: &str) -> Option<Compression> {
        Self::ALL
            .into_iter()
            .find(|compression| compression.name() == name)
    }
}

impl fmt::Display for Compression {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.name())
    }
}

/// Compresses a whole payload. Without a `level`, Kafka's default for the codec applies. Snappy has no
/// levels.
pub fn compress(
    compression: Compression,
    level: Option<i32>,
    payload: &[u8],
) -> Result<Vec<u8>, RecordError> {
    if compression == Compression::Zstd {
        let level = level.unwrap_or(zstd::DEFAULT_COMPRESSION_LEVEL);
        return compress_zstd(payload, level).map_err(failed(compression));
    }
    let mut deflater = Deflater::new(compression, level, Vec::with_capacity(payload.len() / 2 + 16))?;
    deflater.write(payload)?;
    deflater.finish()
}

/// Since it knows the size, zstd takes only the memory that this payload needs. The thread keeps the context,
/// because making one is a quarter of the work for a small batch.
fn compress_zstd(payload: &[u8], level: i32) -> Result<Vec<u8>, &'static str> {
    let kept = KEPT_ZSTD.try_with(Cell::take).ok().flatten();
    let mut context = kept.or_else(CCtx::try_create).ok_or("no memory for a context")?;
    let mut out = Vec::with_capacity(zstd_safe::compress_bound(payload.len()));
    context
        .compress(&mut out, payload, level)
        .map_err(zstd_safe::get_error_name)?;
    if context.sizeof() <= KEPT_SIZE_MAX {
        // The context is dropped if the thread is ending.
        let _ = KEPT_ZSTD.try_with(|kept| kept.set(Some(context)));
    }
    Ok(out)
}

fn failed<E: fmt::Display>(compression: Compression) -> impl Fn(E) -> RecordError {
    move |error| RecordError::Compression {
        compression,
        reason: error.to_string(),
    }
}

/// Compresses a payload that comes in pieces. With snappy and LZ4 each piece ends a block, so the pieces
/// should be large.
pub(super) enum Deflater {
    Stored(Vec<u8>),
    Gzip(Box<GzEncoder<Vec<u8>>>),
    Snappy(Vec<u8>),
    /// The output, and the compression level.
    Lz4(Vec<u8>, Option<i32>),
    Zstd(zstd::stream::write::Encoder<'static, Vec<u8>>),
}

impl Deflater {
    /// The output is appended to `out`.
    pub(super) fn new(
        compression: Compression,
        level: Option<i32>,
        mut out: Vec<u8>,
    ) -> Result<Self, RecordError> {
        Ok(match compression {
            Compression::None => Self::Stored(out),
            Compression::Gzip => {
                // Kafka's level -1 stands for zlib's default, which is 6. The highest is 9.
                let level = level.and_then(|level| u32::try_from(level).ok());
                let level = flate2::Compression::new(level.unwrap_or(6).min(9));
                Self::Gzip(Box::new(GzEncoder::new(out, level)))
            }
            Compression::Snappy => {
                out.extend_from_slice(&SNAPPY_MAGIC);
                out.extend_from_slice(&SNAPPY_VERSION.to_be_bytes());
                // The lowest compatible version is the same.
                out.extend_from_slice(&SNAPPY_VERSION.to_be_bytes());
                Self::Snappy(out)
            }
            Compression::Lz4 => {
                let descriptor = [LZ4_FLAGS, LZ4_BLOCK_DESCRIPTOR];
                out.extend_from_slice(&LZ4_MAGIC.to_le_bytes());
                out.extend_from_slice(&descriptor);
                out.push(lz4_header_checksum(&descriptor));
                Self::Lz4(out, level)
            }
            Compression::Zstd => {
                let level = level.unwrap_or(zstd::DEFAULT_COMPRESSION_LEVEL);
                let mut encoder =
                    zstd::stream::write::Encoder::new(out, level).map_err(failed(compression))?;
                if level > ZSTD_SMALL_LEVEL_MAX {
                    for limit in ZSTD_STREAM_LIMITS {
                        encoder.set_parameter(limit).map_err(failed(compression))?;
                    }
                }
                Self::Zstd(encoder)
            }
        })
    }

    pub(super) fn write(&mut self, piece: &[u8]) -> Result<(), RecordError> {
        match self {
            Self::Stored(out) => {
                out.extend_from_slice(piece);
                Ok(())
            }
            Self::Gzip(encoder) => encoder.write_all(piece).map_err(failed(Compression::Gzip)),
            Self::Snappy(out) => put_snappy_blocks(out, piece).map_err(failed(Compression::Snappy)),
            Self::Lz4(out, level) => put_lz4_blocks(out, piece, *level).map_err(failed(Compression::Lz4)),
            Self::Zstd(encoder) => encoder.write_all(piece).map_err(failed(Compression::Zstd)),
        }
    }

    /// The size of the output so far.
    pub(super) fn size(&self) -> usize {
        match self {
            Self::Stored(out) | Self::Snappy(out) | Self::Lz4(out, _) => out.len(),
            Self::Gzip(encoder) => encoder.get_ref().len(),
            Self::Zstd(encoder) => encoder.get_ref().len(),
        }
    }

    pub(super) fn finish(self) -> Result<Vec<u8>, RecordError> {
        match self {
            Self::Stored(out) | Self::Snappy(out) => Ok(out),
            Self::Gzip(encoder) => encoder.finish().map_err(failed(Compression::Gzip)),
            Self::Lz4(mut out, _) => {
                // A block size of 0 ends the frame.
                out.extend_from_slice(&0u32.to_le_bytes());
                Ok(out)
            }
            Self::Zstd(encoder) => encoder.finish().map_err(failed(Compression::Zstd)),
        }
    }
}

fn put_snappy_blocks(out: &mut Vec<u8>, payload: &[u8]) -> Result<(), snap::Error> {
    let mut encoder = snap::raw::Encoder::new();
    let mut block = vec![0; snap::raw::max_compress_len(SNAPPY_BLOCK_SIZE.min(payload.len()))];
    for chunk in payload.chunks(SNAPPY_BLOCK_SIZE) {
        let size = encoder.compress(chunk, &mut block)?;
        out.extend_from_slice(&(size as u32).to_be_bytes());
        out.extend_from_slice(&block[..size]);
    }
    Ok(())
}

fn put_lz4_blocks(
    out: &mut Vec<u8>,
    payload: &[u8],
    level: Option<i32>,
) -> Result<(), lz4_flex::block::CompressError> {
    let block_size = LZ4_BLOCK_SIZE.min(payload.len());
    let mut block = vec![0; lz4_flex::block::get_maximum_output_size(block_size)];
    for chunk in payload.chunks(LZ4_BLOCK_SIZE) {
        let size = match level {
            None | Some(LZ4_DEFAULT_LEVEL) => lz4_flex::block::compress_into(chunk, &mut block)?,
            Some(level) => lz4_high::compress_block(chunk, level, &mut block),
        };
        if size < chunk.len() {
            out.extend_from_slice(&(size as u32).to_le_bytes());
            out.extend_from_slice(&block[..size]);
        } else {
            out.extend_from_slice(&(chunk.len() as u32 | LZ4_UNCOMPRESSED_BLOCK).to_le_bytes());
            out.extend_from_slice(chunk);
        }
    }
    Ok(())
}

/// The second byte of the descriptor's xxHash32.
pub(crate) fn lz4_header_checksum(descriptor: &[u8]) -> u8 {
    (twox_hash::XxHash32::oneshot(0, descriptor) >> 8) as u8
}

/// Inflates a whole payload of a magic 2 batch; fails as soon as it becomes larger than `limit`.
pub fn decompress(compression: Compression, payload: &[u8], limit: usize) -> Result<Vec<u8>, RecordError> {
    let magic = 2;
    let mut inflater = Inflater::new(compression, payload, magic)?;
    let mut out = Vec::new();
    while inflater.next_chunk()? {
        if out.len() + inflater.chunk().len() > limit {
            return Err(RecordError::InflatedTooLarge { limit });
        }
        out.extend_from_slice(inflater.chunk());
    }
    Ok(out)
}

#[cfg(test)]
#[path = "compression_test.rs"]
mod compression_test;
