//! The syntax of `.properties` files, as `java.util.Properties.load` reads it.
//!
//! A line is `key=value`, `key:value` or `key value`. `#` and `!` start a comment line. A backslash continues
//! the line if it is the last character, and starts an escape elsewhere.

use std::collections::BTreeMap;
use std::path::Path;

use super::ConfigError;
use super::text::{self, Undecodable};

const MALFORMED_ESCAPE: &str = "Malformed \\uxxxx encoding.";

/// If the file sets a key twice, the later line wins.
pub fn read(path: &Path) -> Result<BTreeMap<String, String>, ConfigError> {
    let bytes = std::fs::read(path).map_err(|error| unreadable(path, error))?;
    parse_file(path, &bytes)
}

/// Java always reads Latin-1. A file that is valid UTF-8 was almost surely meant as UTF-8.
pub fn decode(bytes: &[u8]) -> Result<String, Undecodable<'_>> {
    text::decode(bytes).or_else(Undecodable::or_latin1)
}

fn unreadable(path: &Path, reason: impl ToString) -> ConfigError {
    ConfigError::File {
        path: path.to_owned(),
        reason: reason.to_string(),
    }
}

/// `bytes` are those of the file at `path`, which errors name.
pub fn parse_file(path: &Path, bytes: &[u8]) -> Result<BTreeMap<String, String>, ConfigError> {
    let text = decode(bytes).map_err(|error| unreadable(path, error))?;
    if text.chars().take(4).any(|letter| letter == '\0') {
        return Err(unreadable(path, "the file is binary; save it as UTF-8 text"));
    }
    parse(&text).map_err(|(line, message)| ConfigError::Syntax {
        path: path.to_owned(),
        line,
        message,
    })
}

/// Explains a value that was probably written with the syntax of a shell in mind.
pub(super) fn syntax_hint(key: &str, value: &str) -> Option<String> {
    let part = match value.trim() {
        value if value.starts_with(['"', '\'']) && value.ends_with(['"', '\'']) => "the quotes are",
        value if value.contains(" #") => "the comment is",
        _ => return None,
    };
    Some(format!("{part} part of the value of {key}"))
}

/// The error holds the line's number, counted from 1.
pub fn parse(text: &str) -> Result<BTreeMap<String, String>, (usize, String)> {
    let mut properties = BTreeMap::new();
    for (number, line) in logical_lines(text) {
        let (key, value) = split_key(&line);
        let key = unescape(key).map_err(|message| (number, message))?;
        let value = unescape(value).map_err(|message| (number, message))?;
        properties.insert(key, value);
    }
    Ok(properties)
}

/// Writes one property in the form that [`parse`] reads.
pub fn format_line(key: &str, value: &str) -> String {
    let escape = |text: &str, is_key: bool| {
        let mut escaped = String::with_capacity(text.len());
        for (index, character) in text.chars().enumerate() {
            match character {
                '\\' => escaped.push_str("\\\\"),
                '\n' => escaped.push_str("\\n"),
                '\r' => escaped.push_str("\\r"),
                '\t' => escaped.push_str("\\t"),
                ' ' if is_key || index == 0 => escaped.push_str("\\ "),
                '=' | ':' | '#' | '!' => {
                    escaped.push('\\');
                    escaped.push(character);
                }
                character => escaped.push(character),
            }
        }
        escaped
    };
    format!("{}={}", escape(key, true), escape(value, false))
}

/// Joins continued lines and drops comments and blank lines. Each result has the number of its first line.
fn logical_lines(text: &str) -> Vec<(usize, String)> {
    let mut lines = Vec::new();
    // The logical line so far, while its last part has ended with a backslash.
    let mut open: Option<(usize, String)> = None;
    // A line ends with `\n`, `\r\n` or `\r`.
    let physical_lines = text
        .split('\n')
        .flat_map(|line| line.strip_suffix('\r').unwrap_or(line).split('\r'));
    for (index, line) in physical_lines.enumerate() {
        let line = line.trim_start_matches([' ', '\t', '\u{c}']);
        if open.is_none() && (line.is_empty() || line.starts_with(['#', '!'])) {
            continue;
        }
        // Two backslashes are an escaped one, so only an odd number continues the line.
        let backslashes = line.len() - line.trim_end_matches('\\').len();
        let is_continued = backslashes % 2 == 1;
        let part = if is_continued {
            &line[..line.len() - 1]
        } else {
            line
        };
        let (number, mut joined) = open.take().unwrap_or_else(|| (index + 1, String::new()));
        joined.push_str(part);
        if is_continued {
            open = Some((number, joined));
        } else {
            lines.push((number, joined));
        }
    }
    lines.extend(open);
    lines.retain(|(_, line)| !line.is_empty());
    lines
}

/// Cuts at the first unescaped `=`, `:` or white space; one `=` or `:` may stand within that white space.
fn split_key(line: &str) -> (&str, &str) {
    let is_space = |character: char| matches!(character, ' ' | '\t' | '\u{c}');
    let mut is_escaped = false;
    let mut end = line.len();
    for (index, character) in line.char_indices() {
        if is_escaped {
            is_escaped = false;
        } else if character == '\\' {
            is_escaped = true;
        } else if is_space(character) || matches!(character, '=' | ':') {
            end = index;
            break;
        }
    }
    let (key, rest) = line.split_at(end);
    let rest = rest.trim_start_matches(is_space);
    let rest = rest.strip_prefix(['=', ':']).unwrap_or(rest);
    (key, rest.trim_start_matches(is_space))
}

fn unescape(text: &str) -> Result<String, String> {
    if !text.contains('\\') {
        return Ok(text.to_owned());
    }
    // Escapes are UTF-16: a character beyond the first plane is two of them.
    let mut units: Vec<u16> = Vec::with_capacity(text.len());
    let mut buffer = [0; 2];
    let mut characters = text.chars();
    while let Some(character) = characters.next() {
        let plain = if character != '\\' {
            character
        } else {
            match characters.next() {
                Some('t') => '\t',
                Some('n') => '\n',
                Some('r') => '\r',
                Some('f') => '\u{c}',
                Some('u') => {
                    let digits: String = characters.by_ref().take(4).collect();
                    units.push(parse_code_unit(&digits).ok_or(MALFORMED_ESCAPE)?);
                    continue;
                }
                Some(other) => other,
                None => break,
            }
        };
        units.extend_from_slice(plain.encode_utf16(&mut buffer));
    }
    String::from_utf16(&units).map_err(|_| MALFORMED_ESCAPE.to_owned())
}

/// Takes exactly four hexadecimal digits. `from_str_radix` alone would also take fewer, or a sign.
fn parse_code_unit(digits: &str) -> Option<u16> {
    if digits.len() != 4 || !digits.bytes().all(|digit| digit.is_ascii_hexdigit()) {
        return None;
    }
    u16::from_str_radix(digits, 16).ok()
}

#[cfg(test)]
#[path = "properties_test.rs"]
mod properties_test;
