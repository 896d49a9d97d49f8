//! The bytes of a key, a value or a header as text, JSON or hex. Pure.
//!
//! JSON is indented letter by letter. No number is parsed, so each stays as it was written.

use maud::{Markup, html};
use serde_json::value::RawValue;

use crate::console::view::text;

/// Deeper levels are indented no further, or a few brackets could fill the memory with blanks.
const INDENT_LEVELS_MAX: usize = 12;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Format {
    /// The first that suits the bytes: indented JSON, readable text, or hex.
    Fitting,
    /// Like `Fitting`, but JSON is not indented, so that a list has room for many records.
    Compact,
    Text,
    Json,
    Hex,
}

impl Format {
    pub(super) const OPTIONS: [(&str, &str); 4] = [
        ("auto", "Auto"),
        ("text", "Text"),
        ("json", "JSON"),
        ("hex", "Hex"),
    ];

    pub(super) fn named(name: Option<&str>) -> Self {
        match name {
            Some("text") => Self::Text,
            Some("json") => Self::Json,
            Some("hex") => Self::Hex,
            _ => Self::Fitting,
        }
    }
}

/// The beginning of some bytes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Payload {
    head: Vec<u8>,
    /// The length before the cut.
    pub(super) size: usize,
}

impl Payload {
    pub(super) fn cut(bytes: &[u8], size_max: usize) -> Self {
        Self {
            head: bytes.get(..size_max).unwrap_or(bytes).to_vec(),
            size: bytes.len(),
        }
    }

    pub(super) fn is_cut(&self) -> bool {
        self.head.len() < self.size
    }

    /// The head as text. A last character that the cut has split is left out.
    fn utf8(&self) -> Option<&str> {
        match std::str::from_utf8(&self.head) {
            Err(error) if self.is_cut() && error.error_len().is_none() => {
                self.head.utf8_chunks().next().map(|chunk| chunk.valid())
            }
            result => result.ok(),
        }
    }

    /// The head as text, if it is JSON or the beginning of an object or an array that was cut.
    fn json(&self) -> Option<&str> {
        self.utf8().filter(|text| match check_json(text) {
            // A cut is reported as an early end, except within a number: `[1.` has a wrong number. With one
            // more digit, that too is only an early end.
            Err(error) if self.is_cut() => {
                let is_cut_in_number = || check_json(&format!("{text}0")).is_err_and(|error| error.is_eof());
                text.trim_start().starts_with(['{', '[']) && (error.is_eof() || is_cut_in_number())
            }
            result => result.is_ok(),
        })
    }

    /// What is shown, and in which format. Bytes that are not JSON are shown as fits them.
    fn written(&self, format: Format) -> (String, Format) {
        let is_readable = |text: &&str| !text.contains(|it: char| it.is_control() && !"\t\r\n".contains(it));
        match format {
            Format::Hex => (hex(&self.head), format),
            Format::Text => (spelled_out(&self.head), format),
            Format::Fitting | Format::Compact | Format::Json => match (
                self.json().filter(|_| format != Format::Compact),
                self.utf8().filter(is_readable),
            ) {
                (Some(json), _) => (spelled_out(indented(json).as_bytes()), Format::Json),
                (None, Some(text)) => (spelled_out(text.as_bytes()), Format::Text),
                (None, None) => self.written(Format::Hex),
            },
        }
    }
}

pub(super) fn shown(payload: Option<&Payload>, format: Format) -> Markup {
    let Some(payload) = payload.filter(|it| it.size > 0) else {
        return html! { em.muted { @if payload.is_some() { "empty" } @else { "null" } } };
    };
    let (written, used) = payload.written(format);
    html! {
        @if used == Format::Hex && format != Format::Hex { span.badge.plain { "hex" } " " }
        bdi.payload { (written) }
        @if payload.is_cut() { span.muted { "…" } }
    }
}

pub(crate) fn check_json(text: &str) -> serde_json::Result<()> {
    serde_json::from_str::<&RawValue>(text).map(drop)
}

/// Keeps lines and tabs, and spells out what is invisible or is not UTF-8.
pub(crate) fn spelled_out(bytes: &[u8]) -> String {
    let mut written = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        for letter in chunk.valid().chars() {
            match text::is_hidden(letter) && !matches!(letter, '\n' | '\t') {
                true => written.extend(letter.escape_default()),
                false => written.push(letter),
            }
        }
        written.extend(chunk.invalid().escape_ascii().map(char::from));
    }
    written
}

/// Pairs of hex digits, with a blank between them.
fn hex(bytes: &[u8]) -> String {
    let digit = |half: u8| char::from_digit(half.into(), 16).unwrap_or('0');
    bytes
        .iter()
        .flat_map(|byte| [' ', digit(byte >> 4), digit(byte & 15)])
        .skip(1)
        .collect()
}

/// Reads pairs of hex digits, with any blanks between them.
pub(super) fn parse_hex(text: &str) -> Option<Vec<u8>> {
    let digits = text
        .chars()
        .filter(|it| !it.is_whitespace())
        .map(|it| Some(it.to_digit(16)? as u8));
    let digits = digits.collect::<Option<Vec<u8>>>()?;
    let (pairs, rest) = digits.as_chunks();
    rest.is_empty()
        .then(|| pairs.iter().map(|[high, low]| (high << 4) | low).collect())
}

/// Changes only the blanks outside of strings. The text may end anywhere.
pub(crate) fn indented(json: &str) -> String {
    let mut written = String::with_capacity(json.len());
    let (mut depth, mut previous, mut is_in_string, mut is_escaped) = (0_usize, ' ', false, false);
    for letter in json.chars() {
        if is_in_string {
            // A quote ends the string and a backslash escapes the next letter, unless it is itself escaped.
            (is_in_string, is_escaped) = (is_escaped || letter != '"', !is_escaped && letter == '\\');
            written.push(letter);
            continue;
        }
        if letter.is_ascii_whitespace() {
            continue;
        }
        let (follows_opening, is_closing) = (matches!(previous, '{' | '['), matches!(letter, '}' | ']'));
        depth = (depth + usize::from(follows_opening)).saturating_sub(usize::from(is_closing));
        // A line begins after an opening bracket, before a closing one, and after a comma. Where the two
        // brackets meet, as in `{}`, they stay on one line.
        if follows_opening != is_closing || previous == ',' {
            written.push('\n');
            written.extend(std::iter::repeat_n(' ', 2 * depth.min(INDENT_LEVELS_MAX)));
        } else if previous == ':' {
            written.push(' ');
        }
        written.push(letter);
        (previous, is_in_string) = (letter, letter == '"');
    }
    written
}

#[cfg(test)]
mod payload_test {
    use super::*;

    fn fitting(bytes: &[u8], size_max: usize) -> (String, Format) {
        Payload::cut(bytes, size_max).written(Format::Fitting)
    }

    #[test]
    fn json_is_indented_with_its_numbers_as_they_were() {
        let json = br#"{"a":[9223372036854775807, 1.10,1e999],"b\"{":{ }}"#;
        let expected =
            "{\n  \"a\": [\n    9223372036854775807,\n    1.10,\n    1e999\n  ],\n  \"b\\\"{\": {}\n}";
        assert_eq!(fitting(json, 100), (expected.to_owned(), Format::Json));
        for size in 1..json.len() {
            assert_eq!(fitting(json, size).1, Format::Json, "{size}");
        }
    }

    #[test]
    fn format_fits_the_bytes() {
        assert_eq!(fitting("{né".as_bytes(), 3), ("{n".to_owned(), Format::Text));
        assert_eq!(fitting(b"\0\xff", 9), ("00 ff".to_owned(), Format::Hex));
        assert_eq!(spelled_out(b"a\r\n\xff\0"), "a\\r\n\\xff\\u{0}");
        let shown = |bytes: Option<&[u8]>| {
            shown(bytes.map(|it| Payload::cut(it, 9)).as_ref(), Format::Text).into_string()
        };
        assert!(shown(None).contains("null") && shown(Some(b"")).contains("empty"));
        assert!(shown(Some(b"<b>")).contains("&lt;b&gt;"));
        assert_eq!([parse_hex("abc"), parse_hex("+1")], [None, None]);
    }

    proptest::proptest! {
        #[test]
        fn hex_comes_back(bytes: Vec<u8>) {
            assert_eq!(parse_hex(&hex(&bytes)), Some(bytes));
        }

        #[test]
        fn indenting_keeps_the_meaning(key in r#"[{}\[\],: "\\é]{0,8}"#, numbers: Vec<i64>) {
            let value = serde_json::json!({ key.clone(): [key, numbers, {}] });
            let written = indented(&value.to_string());
            assert_eq!(serde_json::from_str::<serde_json::Value>(&written).unwrap(), value);
        }
    }
}
