//! Reads the files that flags name, as editors and shells really save them.

use super::{ToolError, ToolResult};

/// Reads UTF-8, or UTF-16 as PowerShell writes it, and drops a byte-order mark. Line ends stay as they are.
pub(in crate::cli::tools) fn read_text(path: &str) -> ToolResult<String> {
    let bytes =
        std::fs::read(path).map_err(|error| ToolError::Failed(format!("Cannot read {path}: {error}")))?;
    let text =
        decode(bytes).ok_or_else(|| ToolError::Failed(format!("{path} is not text; save it as UTF-8")))?;
    Ok(text.trim_start_matches('\u{feff}').to_owned())
}

pub(in crate::cli::tools) fn read_json(path: &str) -> ToolResult<serde_json::Value> {
    let parsed = serde_json::from_str(&read_text(path)?);
    parsed.map_err(|error| ToolError::Failed(format!("{path} is not valid JSON: {error}")))
}

fn decode(bytes: Vec<u8>) -> Option<String> {
    let unit: fn([u8; 2]) -> u16 = match bytes[..] {
        [0xff, 0xfe, ..] | [1..=0x7f, 0, ..] => u16::from_le_bytes,
        [0xfe, 0xff, ..] | [0, 1..=0x7f, ..] => u16::from_be_bytes,
        _ => return String::from_utf8(bytes).ok(),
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
                    decode(text.encode_utf16().flat_map(bytes_of).collect()).unwrap(),
                    text
                );
            }
        }
        assert_eq!(decode(vec![0xff, 0xfe, 1]), None);
    }
}
