//! A record as a line of JSON, and back. Pure.
//!
//! A line that nobody has changed gives the same bytes again. Encoding cannot promise that, because Avro,
//! Protobuf and JSON each have several spellings of one value. So beside `data`, a decoded key or value keeps
//! its bytes in `base64`, with a `checksum` of the decoded form. If the checksum still fits when the line is
//! read, those bytes are used. Otherwise somebody has edited the line, and `data` is encoded anew.

mod reading;
mod writing;

use twox_hash::XxHash3_64;

pub(crate) use self::reading::{Oddity, read};
pub(crate) use self::writing::{RecordBytes, write};
use super::json_text::{TokenKind, shortest, tokens};

/// `members` are the JSON of `format`, `schema`, `message` and `data`. JSON that cannot be encoded again is
/// named `view` instead of `data`. What jq changes by itself does not count: blanks, the escapes in a string,
/// and zeros at the end of a fraction.
fn checksum_of(members: [Option<&str>; 4]) -> String {
    let mut spelled = Vec::new();
    for token in members
        .into_iter()
        .flat_map(|json| tokens(json.unwrap_or("null")))
    {
        let content = token.content();
        let content = if token.kind == TokenKind::Word {
            shortest(&content)
        } else {
            &content
        };
        // Each token begins with a byte for its kind, from 0xfc to 0xff. UTF-8 never has these bytes, so they
        // also separate the tokens.
        spelled.push(u8::MAX - token.kind as u8);
        spelled.extend_from_slice(content.as_bytes());
    }
    format!("{:016x}", XxHash3_64::oneshot(&spelled))
}

/// This checksum shows whether the key of a line was edited. If so, the line's partition no longer applies.
fn key_checksum_of(key: Option<&[u8]>) -> u32 {
    crc32c::crc32c(key.unwrap_or_default())
}
