//! Reads the files that flags name, as editors and shells really save them.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::io::Read;
use std::path::Path;

use super::{ToolError, ToolResult};
use kavka_config::{properties, text};

pub fn read_text(path: &str) -> ToolResult<String> {
    text::read(path).map_err(|error| unreadable(path, error))
}

/// Reads all of stdin, as [`read_text`] reads a file.
pub fn read_stdin() -> ToolResult<String> {
    let mut bytes = Vec::new();
    std::io::stdin().read_to_end(&mut bytes)?;
    text::decode(&bytes).map_err(|error| unreadable("stdin", error))
}

/// Reads the properties of a client or of a topic.
pub fn read_properties(path: impl AsRef<Path>) -> ToolResult<BTreeMap<String, String>> {
    Ok(properties::read(path.as_ref())?)
}

fn unreadable(name: &str, cause: impl Display) -> ToolError {
    ToolError::Failed(format!("Cannot read {name}: {cause}"))
}
