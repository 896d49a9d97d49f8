//! Turns a stream of records into UTF-8 as it arrives. Whole files go through `kavka_config::text`. Pure.
//!
//! A byte-order mark at the start is dropped, and UTF-16 is converted. All other bytes pass unchanged, so
//! the caller decides what to do with those that are not UTF-8.

use std::borrow::Cow;

use encoding_rs::{DecoderResult, Encoding, UTF_8};

/// A byte that UTF-8 never has. It stands for a piece of UTF-16 that is no character.
const INVALID: u8 = 0xff;
const MARK_BYTES_MAX: usize = 3;

/// Only a byte-order mark makes a stream UTF-16, because a zero byte may be data.
pub enum Decoder {
    /// The bytes so far may be the beginning of a mark.
    Undecided(Vec<u8>),
    Utf8,
    Utf16(encoding_rs::Decoder),
}

impl Default for Decoder {
    fn default() -> Self {
        Self::Undecided(Vec::new())
    }
}

impl Decoder {
    /// Returns the UTF-8 for the next bytes. Empty `bytes` stand for the end of the stream.
    pub fn push<'a>(&mut self, bytes: &'a [u8]) -> Cow<'a, [u8]> {
        self.decode(bytes, bytes.is_empty())
    }

    fn decode<'a>(&mut self, bytes: &'a [u8], is_end: bool) -> Cow<'a, [u8]> {
        let start = match self {
            Self::Utf8 => return bytes.into(),
            Self::Utf16(decoder) => return convert(decoder, bytes, is_end).into(),
            Self::Undecided(held) => [&held[..], bytes].concat(),
        };
        // No mark has a byte of ASCII, so a short first line does not wait for the next.
        if !is_end && start.len() < MARK_BYTES_MAX && !start.iter().any(u8::is_ascii) {
            *self = Self::Undecided(start);
            return Cow::Borrowed(&[]);
        }
        let (encoding, mark_bytes) = Encoding::for_bom(&start).unwrap_or((UTF_8, 0));
        *self = match encoding == UTF_8 {
            true => Self::Utf8,
            false => Self::Utf16(encoding.new_decoder_without_bom_handling()),
        };
        self.decode(&start[mark_bytes..], is_end).into_owned().into()
    }
}

fn convert(decoder: &mut encoding_rs::Decoder, mut bytes: &[u8], is_end: bool) -> Vec<u8> {
    let (mut text, mut buffer) = (Vec::new(), [0; 4096]);
    loop {
        let (result, read, written) = decoder.decode_to_utf8_without_replacement(bytes, &mut buffer, is_end);
        text.extend_from_slice(&buffer[..written]);
        bytes = &bytes[read..];
        match result {
            DecoderResult::InputEmpty => return text,
            DecoderResult::OutputFull => {}
            DecoderResult::Malformed(..) => text.push(INVALID),
        }
    }
}

#[cfg(test)]
mod encoding_test {
    use super::*;

    fn streamed(bytes: &[u8], read_bytes: usize) -> Vec<u8> {
        let (mut decoder, mut text) = (Decoder::default(), Vec::new());
        for read in bytes.chunks(read_bytes).chain([&[][..]]) {
            text.extend_from_slice(&decoder.push(read));
        }
        text
    }

    #[test]
    fn marked_text_is_decoded_wherever_a_read_ends() {
        let (text, marked) = ("{ä😀}\r\n", "\u{feff}{ä😀}\r\n");
        for bytes_of in [u16::to_le_bytes, u16::to_be_bytes] {
            let utf_16 = |text: &str| Vec::from_iter(text.encode_utf16().flat_map(bytes_of));
            for read_bytes in 1..9 {
                assert_eq!(streamed(&utf_16(marked), read_bytes), text.as_bytes());
                assert_eq!(streamed(marked.as_bytes(), read_bytes), text.as_bytes());
            }
        }
    }

    #[test]
    fn other_bytes_pass_unchanged_and_a_cut_character_is_not_lost() {
        for bytes in [&b"a\0b\0"[..], b"\0\0\0\0\x07", b"\xef\xbb", b"\xffa", b""] {
            assert_eq!(streamed(bytes, 1), bytes);
        }
        assert_eq!(streamed(b"\xff\xfea\0b", 9), b"a\xff");
    }
}
