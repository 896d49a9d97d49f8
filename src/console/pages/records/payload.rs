//! A key, a value or a header as text, JSON or hex, with its matches marked. Pure.
//!
//! JSON is indented letter by letter. No number is parsed, so each stays as it was written.

use std::borrow::Cow;
use std::ops::Range;

use maud::{Markup, html};

use crate::console::view::text;
use crate::registry::formats::SchemaType;
use crate::tools::records::json_text::{self, TokenKind, Tokens};
use crate::tools::records::{Decoded, Form, Format, Part, Query, hex, readable, with_escapes};

/// Deeper levels are neither indented nor folded, or a few brackets could fill the memory with blanks.
const INDENT_LEVELS_MAX: usize = 12;
/// An excerpt begins this far before its match.
const LEAD_BYTES: usize = 60;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Style {
    Text,
    Json,
    IndentedJson,
    Hex,
}

/// What is shown of some bytes.
#[derive(Debug, Clone)]
pub(super) struct Payload {
    pub(super) text: String,
    style: Style,
    marks: Vec<Range<usize>>,
    /// True if the text lacks its beginning, so that it can show a match.
    is_excerpt: bool,
    pub(super) is_cut: bool,
    /// The number of the bytes.
    pub(super) size: usize,
    /// How the bytes were decoded, unless that is plain to see.
    pub(super) label: Option<String>,
    pub(super) problem: Option<String>,
}

impl Payload {
    /// `part` is `None` for a header. With `is_for_page`, JSON is indented and the text has its beginning.
    pub(super) fn of(
        decoded: &Decoded<'_>,
        part: Option<Part>,
        query: &Query,
        size_max: usize,
        is_for_page: bool,
    ) -> Self {
        // A byte takes three letters in hex, and up to four if it is spelled out.
        let head = decoded
            .bytes
            .get(..size_max / if is_for_page { 1 } else { 3 })
            .unwrap_or(decoded.bytes);
        let is_head_cut = head.len() < decoded.bytes.len();
        let (whole, mut style, was_cut) = match (decoded.any_json(), decoded.format) {
            (Some(json), _) => (json.into(), Style::Json, false),
            (None, Format::Text) => match str::from_utf8(decoded.bytes) {
                Ok(text) => (text.into(), Style::Text, false),
                Err(_) => (spelled_out(head).into(), Style::Text, is_head_cut),
            },
            (None, format) => match readable(decoded.bytes).filter(|_| format != Format::Hex) {
                Some(text) => (Cow::from(text), Style::Text, false),
                None => (hex(head).into(), Style::Hex, is_head_cut),
            },
        };
        let marks_of = |text: &str, style| {
            if style == Style::Hex {
                Vec::new()
            } else {
                query.marks(part, text)
            }
        };
        let mut marks = marks_of(&whole, style);
        let lies_beyond = |mark: &&Range<usize>| !is_for_page && mark.end > size_max;
        let start = marks
            .first()
            .filter(lies_beyond)
            .map_or(0, |mark| mark.start.saturating_sub(LEAD_BYTES));
        let start = boundary_before(&whole, start);
        let end = if style == Style::Hex {
            whole.len()
        } else {
            boundary_before(&whole, start + size_max)
        };
        let mut text = whole.get(start..end).unwrap_or_default().to_owned();
        if start > 0 {
            style = Style::Text;
            marks
                .iter_mut()
                .for_each(|mark| *mark = mark.start - start..mark.end - start);
        } else if style == Style::Json && (is_for_page || decoded.format == Format::Json) {
            (text, style) = (indented(&text), Style::IndentedJson);
            marks = marks_of(&text, style);
        }
        let is_unasked_hex = style == Style::Hex && decoded.format != Format::Hex;
        Self {
            text,
            style,
            marks,
            is_excerpt: start > 0,
            is_cut: was_cut || start > 0 || end < whole.len(),
            size: decoded.bytes.len(),
            label: label_of(decoded, is_unasked_hex),
            problem: decoded.problem.as_deref().map(str::to_owned),
        }
    }

    pub(super) fn is_indented(&self) -> bool {
        self.style == Style::IndentedJson
    }

    /// A part of the text, with its matches marked.
    fn piece(&self, range: Range<usize>) -> Markup {
        let plain = |range: Range<usize>| spelled_out(self.text.get(range).unwrap_or_default().as_bytes());
        let marks = self
            .marks
            .iter()
            .filter(|mark| mark.start < range.end && mark.end > range.start);
        let mut position = range.start;
        html! {
            @for mark in marks {
                @let (start, end) = (mark.start.max(range.start), mark.end.min(range.end));
                (plain(std::mem::replace(&mut position, end)..start))
                mark { (plain(start..end)) }
            }
            (plain(position..range.end))
        }
    }

    /// Colours the tokens up to the bracket that closes this level, or to the end. That bracket is left to
    /// the caller, and `position` stands before it.
    fn coloured(&self, tokens: &mut Tokens<'_>, position: &mut usize, level: usize) -> Markup {
        let (mut pieces, mut unfolded) = (Vec::new(), 0_usize);
        while let Some(token) = tokens.next() {
            let after = self.text.get(token.end()..).unwrap_or_default().trim_start();
            let class = match token.kind {
                TokenKind::String if after.starts_with(':') => "name",
                TokenKind::String => "string",
                TokenKind::Word => "word",
                TokenKind::Opening
                    if self.is_indented()
                        && level < INDENT_LEVELS_MAX
                        && unfolded == 0
                        && !after.starts_with(['}', ']']) =>
                {
                    let opening = self.piece(std::mem::replace(position, token.end())..token.end());
                    let inner = self.coloured(tokens, position, level + 1);
                    pieces.push(html! {
                        (opening) button.fold type="button" aria-label="Fold" aria-expanded="true" {} span { (inner) }
                    });
                    continue;
                }
                TokenKind::Closing if unfolded == 0 => {
                    pieces.push(self.piece(std::mem::replace(position, token.start)..token.start));
                    break;
                }
                kind => {
                    unfolded = if kind == TokenKind::Opening {
                        unfolded + 1
                    } else {
                        unfolded - 1
                    };
                    continue;
                }
            };
            let gap = self.piece(std::mem::replace(position, token.end())..token.start);
            pieces.push(html! { (gap) span.(class) { (self.piece(token.start..token.end())) } });
        }
        html! { @for piece in pieces { (piece) } }
    }
}

fn boundary_before(text: &str, position: usize) -> usize {
    (0..=position.min(text.len()))
        .rev()
        .find(|index| text.is_char_boundary(*index))
        .unwrap_or(0)
}

fn label_of(decoded: &Decoded<'_>, is_unasked_hex: bool) -> Option<String> {
    let form = match decoded.form {
        Form::Schema(SchemaType::Avro) => Some("Avro"),
        Form::Schema(SchemaType::Protobuf) => decoded.message,
        Form::Schema(SchemaType::Json) | Form::UncheckedJson => Some("JSON"),
        Form::RawProtobuf => Some("raw Protobuf"),
        _ => is_unasked_hex.then_some("hex"),
    };
    let schema = decoded.schema.map(|id| format!("schema {id}"));
    let words = Vec::from_iter(form.into_iter().chain(schema.as_deref()));
    (!words.is_empty()).then(|| words.join(", "))
}

pub(super) fn shown(payload: Option<&Payload>) -> Markup {
    let Some(payload) = payload.filter(|it| !it.text.is_empty()) else {
        return html! { em.muted { @if payload.is_some() { "empty" } @else { "null" } } };
    };
    let mut position = 0;
    html! {
        bdi.payload {
            @if payload.is_excerpt { span.muted { "…" } }
            @if matches!(payload.style, Style::Json | Style::IndentedJson) {
                (payload.coloured(&mut json_text::tokens(&payload.text), &mut position, 0))
            }
            (payload.piece(position..payload.text.len()))
            @if payload.is_cut { span.muted { "…" } }
        }
    }
}

/// Keeps lines and tabs, and spells out what is invisible or is not UTF-8.
pub(crate) fn spelled_out(bytes: &[u8]) -> String {
    let mut written = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        written += &with_escapes(chunk.valid(), |letter| {
            text::is_hidden(letter) && !matches!(letter, '\n' | '\t')
        });
        written.extend(chunk.invalid().escape_ascii().map(char::from));
    }
    written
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
    use crate::tools::records::Criteria;

    fn payload(bytes: &[u8], text: Option<&str>, size_max: usize, is_for_page: bool) -> Payload {
        let criteria = Criteria {
            text,
            ..Criteria::default()
        };
        let query = Query::new(&criteria, Format::Auto).unwrap();
        Payload::of(
            &Decoded::plain(bytes, Format::Auto),
            Some(Part::Value),
            &query,
            size_max,
            is_for_page,
        )
    }

    /// What a browser shows of the markup.
    fn visible(payload: &Payload) -> String {
        let markup = shown(Some(payload)).into_string();
        let texts = markup
            .split('<')
            .filter_map(|piece| Some(piece.split_once('>')?.1));
        String::from_iter(texts).replace("&quot;", "\"")
    }

    #[test]
    fn json_is_indented_with_its_numbers_as_they_were() {
        let json = br#"{"a":[9223372036854775807, 1.10,1e999],"b\"{":{ }}"#;
        let expected =
            "{\n  \"a\": [\n    9223372036854775807,\n    1.10,\n    1e999\n  ],\n  \"b\\\"{\": {}\n}";
        assert_eq!(visible(&payload(json, None, 100, true)), expected);
        for size in 1..json.len() {
            let cut = payload(json, Some("1"), size, true);
            assert!(
                cut.is_indented() && visible(&cut) == format!("{}…", cut.text),
                "{size}"
            );
        }
    }

    #[test]
    fn style_fits_the_bytes() {
        assert_eq!(visible(&payload("{né".as_bytes(), None, 3, true)), "{n…");
        assert_eq!(visible(&payload(b"\0\xff", None, 9, true)), "00 ff");
        assert_eq!(spelled_out(b"a\r\n\xff\0"), "a\\r\n\\xff\\u{0}");
        assert!(
            shown(None).into_string().contains("null") && visible(&payload(b"", None, 9, true)) == "empty"
        );
        assert!(visible(&payload(br#"["<b>"]"#, Some("<"), 9, true)).contains("&lt;b&gt;"));
    }

    #[test]
    fn row_shows_a_match_that_lies_beyond_its_cut() {
        let json = format!(r#"{{"a":"{}","b":"Needle"}}"#, "ä".repeat(500));
        let markup = shown(Some(&payload(json.as_bytes(), Some("needle"), 100, false))).into_string();
        assert!(
            markup.contains("<mark>Needle</mark>") && markup.len() < 300,
            "{markup}"
        );
    }

    proptest::proptest! {
        #[test]
        fn indenting_and_marking_keep_the_meaning(key in r#"[{}\[\],: "\\é]{0,8}"#, numbers: Vec<i64>, depth in 0..20) {
            let value = serde_json::json!({ key.clone(): [key, numbers, {}] });
            let value = (0..depth).fold(value, |inner, _| serde_json::json!([inner, 1]));
            let written = visible(&payload(value.to_string().as_bytes(), Some("\","), 1 << 20, true));
            assert_eq!(serde_json::from_str::<serde_json::Value>(&written).unwrap(), value);
        }
    }
}
