//! Reads one gzip member with a decompressor that the caller keeps. Pure.
//!
//! flate2's own reader builds one for each member, which is a quarter of the work for a small batch.

use std::io::{self, ErrorKind};

use flate2::bufread::GzDecoder;
use flate2::{Crc, Decompress, FlushDecompress, Status};

/// The magic bytes, the method "deflate", and flags that announce no optional field.
const PLAIN_HEADER_START: [u8; 4] = [0x1f, 0x8b, 8, 0];
const PLAIN_HEADER_SIZE: usize = 10;

/// The part of a member that is read next.
#[derive(Default)]
enum MemberPart {
    #[default]
    Header,
    Body,
    Trailer,
    End,
}

#[derive(Default)]
pub(super) struct GzipMember {
    next: MemberPart,
    crc: Crc,
}

impl GzipMember {
    /// Consumes `input` and inflates it into `output`, which must not be empty. Returns the number of bytes
    /// written, which is 0 at the end of the member. A member that is cut off gives `UnexpectedEof`.
    pub(super) fn read(
        &mut self,
        state: &mut Decompress,
        input: &mut &[u8],
        output: &mut [u8],
    ) -> io::Result<usize> {
        loop {
            match self.next {
                MemberPart::Header => {
                    *input = skip_header(input).ok_or_else(|| io::Error::other("invalid gzip header"))?;
                    state.reset(false);
                    self.next = MemberPart::Body;
                }
                MemberPart::Body => {
                    let (read_before, written_before) = (state.total_in(), state.total_out());
                    let status = state.decompress(input, output, FlushDecompress::None)?;
                    let read = (state.total_in() - read_before) as usize;
                    let written = (state.total_out() - written_before) as usize;
                    *input = &input[read..];
                    if status == Status::StreamEnd {
                        self.next = MemberPart::Trailer;
                    } else if read == 0 && written == 0 {
                        return Err(ErrorKind::UnexpectedEof.into());
                    }
                    if written > 0 {
                        self.crc.update(&output[..written]);
                        return Ok(written);
                    }
                }
                MemberPart::Trailer => {
                    let expected = [self.crc.sum(), self.crc.amount()].map(u32::to_le_bytes);
                    if input.split_off(..8).ok_or(ErrorKind::UnexpectedEof)? != expected.as_flattened() {
                        return Err(io::Error::other("the checksum or the size does not match"));
                    }
                    self.next = MemberPart::End;
                }
                MemberPart::End => return Ok(0),
            }
        }
    }
}

fn skip_header(input: &[u8]) -> Option<&[u8]> {
    if input.starts_with(&PLAIN_HEADER_START) {
        return input.get(PLAIN_HEADER_SIZE..);
    }
    // The common clients write no optional fields, so those are left to flate2.
    let decoder = GzDecoder::new(input);
    decoder.header()?;
    Some(decoder.into_inner())
}
