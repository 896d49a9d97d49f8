//! Turns the text of files and of stdin into UTF-8, as editors and shells really save it. Pure.
//!
//! A byte-order mark at the start is dropped, and UTF-16 is converted. All other bytes pass unchanged, so
//! the caller decides what to do with those that are not UTF-8.

use std::borrow::Cow;

/// A byte that UTF-8 never has. It stands for a piece of UTF-16 that is no character.
const INVALID: u8 = 0xff;
const MARKS: [(&[u8], Encoding); 3] = [
    (b"\xef\xbb\xbf", Encoding::Utf8),
    (b"\xff\xfe", Encoding::Utf16(u16::from_le_bytes)),
    (b"\xfe\xff", Encoding::Utf16(u16::from_be_bytes)),
];

#[derive(Debug, Clone, Copy)]
enum Encoding {
    Utf8,
    /// The function joins two bytes in their order.
    Utf16(fn([u8; 2]) -> u16),
}

/// Decodes a stream. Only a byte-order mark makes a stream UTF-16, because a zero byte may be data.
#[derive(Debug, Default)]
pub struct Decoder {
    /// It is `None` while the bytes so far may be the beginning of a mark.
    encoding: Option<Encoding>,
    /// The beginning of a mark, or of a character in UTF-16.
    held: Vec<u8>,
}

impl Decoder {
    /// Returns the UTF-8 for the next bytes. Empty `bytes` stand for the end of the stream.
    pub fn push<'a>(&mut self, bytes: &'a [u8]) -> Cow<'a, [u8]> {
        if matches!(self.encoding, Some(Encoding::Utf8)) {
            return bytes.into();
        }
        let is_end = bytes.is_empty();
        self.held.extend_from_slice(bytes);
        if self.encoding.is_none() {
            let may_become_mark = !is_end && MARKS.iter().any(|(mark, _)| mark.starts_with(&self.held));
            match MARKS.iter().find(|(mark, _)| self.held.starts_with(mark)) {
                Some((mark, encoding)) => {
                    self.held.drain(..mark.len());
                    self.encoding = Some(*encoding);
                }
                None if may_become_mark => return Cow::Borrowed(&[]),
                None => self.encoding = Some(Encoding::Utf8),
            }
        }
        match self.encoding {
            Some(Encoding::Utf16(unit)) => self.take_utf_16(unit, is_end).into(),
            _ => std::mem::take(&mut self.held).into(),
        }
    }

    fn take_utf_16(&mut self, unit: fn([u8; 2]) -> u16, is_end: bool) -> Vec<u8> {
        let (mut pairs, _) = self.held.as_chunks::<2>();
        // A high surrogate at the end stays held, because it needs the unit that follows it.
        if let [earlier @ .., last] = pairs
            && (0xd800..0xdc00).contains(&unit(*last))
        {
            pairs = earlier;
        }
        let mut text = Vec::with_capacity(pairs.len());
        for letter in char::decode_utf16(pairs.iter().copied().map(unit)) {
            match letter {
                Ok(letter) => text.extend_from_slice(letter.encode_utf8(&mut [0; 4]).as_bytes()),
                Err(_) => text.push(INVALID),
            }
        }
        let used = pairs.len() * 2;
        self.held.drain(..used);
        if is_end && !self.held.is_empty() {
            text.push(INVALID);
        }
        text
    }
}

/// Decodes a file, which is known to be text. So UTF-16 also shows without a mark, by the zero byte beside a
/// first character that is ASCII. If the result would not be UTF-8, the bytes stay as they are.
pub(super) fn decode_file(bytes: Vec<u8>) -> Vec<u8> {
    let encoding = match bytes[..] {
        [1..=0x7f, 0, ..] => Some(Encoding::Utf16(u16::from_le_bytes)),
        [0, 1..=0x7f, ..] => Some(Encoding::Utf16(u16::from_be_bytes)),
        _ => None,
    };
    let mut decoder = Decoder {
        encoding,
        held: Vec::new(),
    };
    let mut text = decoder.push(&bytes).into_owned();
    text.extend_from_slice(&decoder.push(&[]));
    if str::from_utf8(&text).is_ok() {
        text
    } else {
        bytes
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
            assert_eq!(decode_file(utf_16(marked)), text.as_bytes());
            assert_eq!(decode_file(utf_16(text)), text.as_bytes());
        }
    }

    #[test]
    fn other_bytes_pass_unchanged_and_a_cut_character_is_not_lost() {
        for bytes in [&b"a\0b\0"[..], b"\0\0\0\0\x07", b"\xef\xbb", b"\xffa", b""] {
            assert_eq!(streamed(bytes, 1), bytes);
        }
        assert_eq!(streamed(b"\xff\xfea\0b", 9), b"a\xff");
        assert_eq!(decode_file(b"a\0b".to_vec()), b"a\0b");
    }
}
