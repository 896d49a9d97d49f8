//! Decodes UTF-8 as Java does, replacing invalid bytes with U+FFFD.
//!
//! It differs from Rust's lossy decoding in one case: a surrogate in three bytes gets one U+FFFD, not three.

const REPLACEMENT: char = char::REPLACEMENT_CHARACTER;

pub fn decode(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    let mut left = bytes;
    loop {
        let error = match std::str::from_utf8(left) {
            Ok(valid) => {
                text.push_str(valid);
                return text;
            }
            Err(error) => error,
        };
        let (valid, rest) = left.split_at(error.valid_up_to());
        // The error says that this prefix is valid.
        text.push_str(std::str::from_utf8(valid).unwrap_or_default());
        text.push(REPLACEMENT);
        // The error has no length if the input ends in the middle of a character.
        let length_in_rust = error.error_len().unwrap_or(rest.len());
        let invalid_length = surrogate_length(rest).unwrap_or(length_in_rust);
        left = &rest[invalid_length..];
    }
}

/// The length of the whole or partial surrogate at the start of `bytes`, if there is one.
fn surrogate_length(bytes: &[u8]) -> Option<usize> {
    match bytes {
        [0xed, 0xa0..=0xbf, 0x80..=0xbf, ..] => Some(3),
        [0xed, 0xa0..=0xbf, ..] => Some(2),
        _ => None,
    }
}

#[cfg(test)]
#[path = "java_text_test.rs"]
mod java_text_test;
