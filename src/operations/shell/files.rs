//! Reads the files that flags name, as editors and shells really save them.

use std::collections::BTreeMap;
use std::io::Read;
use std::path::Path;

use super::{ToolError, ToolResult, encoding};
use kavka_config::properties;

/// Reads UTF-8, or UTF-16 as PowerShell writes it, and drops a byte-order mark. Line ends stay as they are.
pub fn read_text(path: &str) -> ToolResult<String> {
    as_text(read(Path::new(path))?, path)
}

/// Reads all of stdin, as [`read_text`] reads a file.
pub fn read_stdin() -> ToolResult<String> {
    let mut bytes = Vec::new();
    std::io::stdin().read_to_end(&mut bytes)?;
    as_text(encoding::decode_file(bytes), "stdin")
}

fn as_text(bytes: Vec<u8>, path: &str) -> ToolResult<String> {
    String::from_utf8(bytes).map_err(|error| {
        let valid = error.as_bytes().iter().take(error.utf8_error().valid_up_to());
        let line = 1 + valid.filter(|byte| **byte == b'\n').count();
        ToolError::Failed(format!(
            "Line {line} of {path} is not UTF-8. Save the file as UTF-8 text."
        ))
    })
}

/// Reads the properties of a client or of a topic.
pub fn read_properties(path: impl AsRef<Path>) -> ToolResult<BTreeMap<String, String>> {
    let path = path.as_ref();
    Ok(properties::parse_file(path, read(path)?)?)
}

fn read(path: &Path) -> ToolResult<Vec<u8>> {
    let unreadable = |error| ToolError::Failed(format!("Cannot read {}: {error}", path.display()));
    std::fs::read(path).map(encoding::decode_file).map_err(unreadable)
}
