//! Reads the files that flags name, as editors and shells really save them.

use std::collections::BTreeMap;
use std::path::Path;

use super::{ToolError, ToolResult};
use crate::config::properties;

/// Reads UTF-8, or UTF-16 as PowerShell writes it, and drops a byte-order mark. Line ends stay as they are.
pub(crate) fn read_text(path: &str) -> ToolResult<String> {
    let bytes = read(Path::new(path))?;
    let Some(text) = from_utf_16(&bytes).or_else(|| String::from_utf8(bytes).ok()) else {
        fail!("{path} is not text; save it as UTF-8");
    };
    Ok(text.trim_start_matches('\u{feff}').to_owned())
}

/// Reads the properties of a client or of a topic.
pub(crate) fn read_properties(path: impl AsRef<Path>) -> ToolResult<BTreeMap<String, String>> {
    let path = path.as_ref();
    let bytes = read(path)?;
    let bytes = from_utf_16(&bytes).map_or(bytes, String::into_bytes);
    Ok(properties::parse_file(path, bytes)?)
}

fn read(path: &Path) -> ToolResult<Vec<u8>> {
    std::fs::read(path).map_err(|error| ToolError::Failed(format!("Cannot read {}: {error}", path.display())))
}

/// UTF-16 shows by its byte-order mark, or by the zero byte beside a first character that is ASCII.
fn from_utf_16(bytes: &[u8]) -> Option<String> {
    let unit: fn([u8; 2]) -> u16 = match bytes {
        [0xff, 0xfe, ..] | [1..=0x7f, 0, ..] => u16::from_le_bytes,
        [0xfe, 0xff, ..] | [0, 1..=0x7f, ..] => u16::from_be_bytes,
        _ => return None,
    };
    let (pairs, []) = bytes.as_chunks() else {
        return None;
    };
    char::decode_utf16(pairs.iter().copied().map(unit))
        .collect::<Result<_, _>>()
        .ok()
}

#[cfg(test)]
mod files_test {
    use super::*;

    #[test]
    fn utf_16_is_read_with_and_without_its_mark() {
        for text in ["{ä}", "\u{feff}{ä}"] {
            for bytes_of in [u16::to_le_bytes, u16::to_be_bytes] {
                assert_eq!(
                    from_utf_16(&text.encode_utf16().flat_map(bytes_of).collect::<Vec<u8>>()).unwrap(),
                    text
                );
            }
        }
        assert_eq!(from_utf_16(&[0xff, 0xfe, 1]), None);
    }
}
