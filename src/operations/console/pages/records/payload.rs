//! A key, a value or a header as text, JSON or hex, with its matches marked. Pure.
//!
//! JSON is indented letter by letter. No number is parsed, so each stays as it was written.

use std::borrow::Cow;
use std::ops::Range;

use maud::{Html, html};

use kavka_io::escapes::with_escapes;
use kavka_schema_formats::SchemaType;
use kavka_tools::records::json_text::{self, Token, TokenKind, Tokens};
use kavka_tools::records::{Decoded, Form, Format, Part, Query, hex, readable_with_escapes};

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
    /// The places in `text` that match the search.
    marks: Vec<Range<usize>>,
    /// True if the text lacks its beginning, so that it can show a match.
    is_excerpt: bool,
    pub(super) is_cut: bool,
    /// The size of the original bytes, also if the text is cut.
    pub(super) size: usize,
    /// How the bytes were decoded, unless that is plain to see.
    pub(super) label: Option<String>,
    pub(super) problem: Option<String>,
}

/// Bytes as text, before that is cut to the size that is shown.
struct WholeText<'a> {
    text: Cow<'a, str>,
    style: Style,
    /// True if only the first bytes were turned into text.
    lacks_end: bool,
}

impl<'a> WholeText<'a> {
    /// Of bytes that must be written in hex or with escapes, it takes only the first `binary_bytes_max`.
    fn of(decoded: &'a Decoded<'_>, binary_bytes_max: usize) -> Self {
        let complete = |text: &'a str, style: Style| Self {
            text: Cow::Borrowed(text),
            style,
            lacks_end: false,
        };
        if let Some(json) = decoded.any_json() {
            return complete(json, Style::Json);
        }
        let as_text = match decoded.format {
            Format::Text => str::from_utf8(decoded.bytes).ok(),
            Format::Hex => None,
            _ => readable_with_escapes(decoded.bytes),
        };
        if let Some(text) = as_text {
            return complete(text, Style::Text);
        }
        let head = decoded.bytes.get(..binary_bytes_max).unwrap_or(decoded.bytes);
        let (text, style) = match decoded.format {
            Format::Text => (spelled_out(head), Style::Text),
            _ => (hex(head), Style::Hex),
        };
        Self {
            text: Cow::Owned(text),
            style,
            lacks_end: head.len() < decoded.bytes.len(),
        }
    }
}

impl Payload {
    /// Turns the bytes into text, cuts that to about `size_max`, and finds the matches of `query` in it.
    ///
    /// `part` is `None` for a header. `is_for_page` is true for the page of one record, where the text keeps
    /// its beginning and JSON is always indented. A list indents only if the user has chosen the format JSON.
    pub(super) fn of(
        decoded: &Decoded<'_>,
        part: Option<Part>,
        query: &Query,
        size_max: usize,
        is_for_page: bool,
    ) -> Self {
        // There are two cuts. The first limits the bytes that are turned into hex or escapes, so that a large
        // value is not converted whole. A byte takes three letters in hex, so a list converts only a third as
        // many bytes as it has room for. A page shows `size_max` bytes in hex too, so its text may be three
        // times as long as `size_max`.
        let binary_bytes_max = if is_for_page { size_max } else { size_max / 3 };
        let whole = WholeText::of(decoded, binary_bytes_max);
        let mut style = whole.style;
        let marks_of = |text: &str, style| {
            if style == Style::Hex {
                Vec::new()
            } else {
                query.marks(part, text)
            }
        };
        let mut marks = marks_of(&whole.text, style);
        // If the cut would hide the first match, a list shows an excerpt that begins just before that match.
        let start = match marks.first() {
            Some(first) if !is_for_page && first.end > size_max => {
                boundary_before(&whole.text, first.start.saturating_sub(LEAD_BYTES))
            }
            _ => 0,
        };
        // The second cut limits the text to `size_max`. Hex is exempt, because the first cut has set its
        // length.
        let end = if style == Style::Hex {
            whole.text.len()
        } else {
            boundary_before(&whole.text, start + size_max)
        };
        let mut text = whole.text.get(start..end).unwrap_or_default().to_owned();
        let is_excerpt = start > 0;
        if is_excerpt {
            // An excerpt of JSON may begin inside a string, so it cannot be coloured or indented.
            style = Style::Text;
            for mark in &mut marks {
                *mark = mark.start - start..mark.end - start;
            }
        } else if style == Style::Json && (is_for_page || decoded.format == Format::Json) {
            (text, style) = (indented(&text), Style::IndentedJson);
            // The indenting has moved the matches.
            marks = marks_of(&text, style);
        }
        let is_unasked_hex = style == Style::Hex && decoded.format != Format::Hex;
        Self {
            text,
            style,
            marks,
            is_excerpt,
            is_cut: whole.lacks_end || is_excerpt || end < whole.text.len(),
            size: decoded.bytes.len(),
            label: label_of(decoded, is_unasked_hex),
            problem: decoded.problem.as_deref().map(str::to_owned),
        }
    }

    pub(super) fn is_indented(&self) -> bool {
        self.style == Style::IndentedJson
    }

    /// A part of the text, with its matches marked.
    fn piece(&self, range: Range<usize>) -> Html {
        let plain = |range: Range<usize>| spelled_out(self.text.get(range).unwrap_or_default().as_bytes());
        let marks = self
            .marks
            .iter()
            .filter(|mark| mark.start < range.end && mark.end > range.start);
        let (mut pieces, mut position) = (Vec::new(), range.start);
        for found in marks {
            let (start, end) = (found.start.max(range.start), found.end.min(range.end));
            pieces.push(html! { (plain(position..start)) mark { (plain(start..end)) } });
            position = end;
        }
        html! { @for piece in pieces { (piece) } (plain(position..range.end)) }
    }

    /// Returns the text from `position` to `end`, and moves `position` there.
    fn take_until(&self, position: &mut usize, end: usize) -> Html {
        let piece = self.piece(*position..end);
        *position = end;
        piece
    }

    /// Like `take_until` for the end of the token, which gets the colour of the CSS class.
    fn take_token(&self, position: &mut usize, token: Token<'_>, class: &str) -> Html {
        let before = self.take_until(position, token.start);
        let inside = self.take_until(position, token.end());
        html! { (before) span.(class) { (inside) } }
    }

    /// Colours the tokens up to the bracket that closes this level, or to the end. `position` is how far the
    /// text has been written.
    ///
    /// Nesting is tracked in two ways. An object or an array that gets a button to fold it is a level of
    /// its own, which a nested call writes. Any other one stays in this call, and only counts in
    /// `plain_depth`.
    ///
    /// A nested call takes its closing bracket from `tokens`, but leaves `position` before that bracket. Each
    /// piece begins at `position`, so the next piece that a caller writes includes the bracket. `shown`
    /// writes what is left at the end. The bracket thus lies outside the `span` that folds, and stays
    /// visible.
    fn coloured(&self, tokens: &mut Tokens<'_>, position: &mut usize, level: usize) -> Html {
        let may_fold = self.is_indented() && level < INDENT_LEVELS_MAX;
        let mut pieces = Vec::new();
        // The number of open brackets that got no button. Their closing brackets do not end this level.
        let mut plain_depth = 0_usize;
        while let Some(token) = tokens.next() {
            let after = self.text.get(token.end()..).unwrap_or_default().trim_start();
            let closes_at_once = after.starts_with(['}', ']']);
            match token.kind {
                TokenKind::String => {
                    let class = if after.starts_with(':') { "name" } else { "string" };
                    pieces.push(self.take_token(position, token, class));
                }
                TokenKind::Word => pieces.push(self.take_token(position, token, "word")),
                TokenKind::Opening if may_fold && plain_depth == 0 && !closes_at_once => {
                    let opening = self.take_until(position, token.end());
                    let inner = self.coloured(tokens, position, level + 1);
                    pieces.push(html! {
                        (opening) button.fold type="button" aria-label="Fold" aria-expanded="true" {} span { (inner) }
                    });
                }
                TokenKind::Opening => plain_depth += 1,
                TokenKind::Closing if plain_depth > 0 => plain_depth -= 1,
                TokenKind::Closing => {
                    pieces.push(self.take_until(position, token.start));
                    break;
                }
            }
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
        Form::Schema(SchemaType::Protobuf) | Form::View(SchemaType::Protobuf) => decoded.message,
        Form::Schema(SchemaType::Json) | Form::View(SchemaType::Json) | Form::UncheckedJson => Some("JSON"),
        Form::RawProtobuf => Some("raw Protobuf"),
        _ => is_unasked_hex.then_some("hex"),
    };
    match (form, decoded.schema) {
        (Some(form), Some(id)) => Some(format!("{form}, schema {id}")),
        (Some(form), None) => Some(form.to_owned()),
        (None, Some(id)) => Some(format!("schema {id}")),
        (None, None) => None,
    }
}

pub(super) fn shown(payload: Option<&Payload>) -> Html {
    let Some(payload) = payload else {
        return html! { em.muted { "null" } };
    };
    if payload.text.is_empty() {
        return html! { em.muted { "empty" } };
    }
    let mut position = 0;
    let coloured = match payload.style {
        Style::Json | Style::IndentedJson => {
            payload.coloured(&mut json_text::tokens(&payload.text), &mut position, 0)
        }
        Style::Text | Style::Hex => html! {},
    };
    html! {
        bdi.payload {
            @if payload.is_excerpt { span.muted { "…" } }
            (coloured)
            (payload.piece(position..payload.text.len()))
            @if payload.is_cut { span.muted { "…" } }
        }
    }
}

/// Keeps lines and tabs, and spells out what is invisible or is not UTF-8.
pub(crate) fn spelled_out(bytes: &[u8]) -> String {
    let mut written = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        written += &with_escapes(chunk.valid(), &['\n', '\t']);
        written.extend(chunk.invalid().escape_ascii().map(char::from));
    }
    written
}

/// Changes only the blanks outside of strings. The text may end anywhere.
pub(crate) fn indented(json: &str) -> String {
    let mut written = String::with_capacity(json.len());
    let (mut depth, mut previous, mut letters) = (0_usize, ' ', json.chars());
    while let Some(letter) = letters.next() {
        if letter.is_ascii_whitespace() {
            continue;
        }
        let (follows_opening, is_closing) = (matches!(previous, '{' | '['), matches!(letter, '}' | ']'));
        if follows_opening {
            depth += 1;
        }
        if is_closing {
            depth = depth.saturating_sub(1);
        }
        // A line begins after an opening bracket, before a closing one, and after a comma. Where the two
        // brackets meet, as in `{}`, they stay on one line.
        if follows_opening != is_closing || previous == ',' {
            written.push('\n');
            written.extend(std::iter::repeat_n(' ', 2 * depth.min(INDENT_LEVELS_MAX)));
        } else if previous == ':' {
            written.push(' ');
        }
        written.push(letter);
        previous = letter;
        if letter == '"' {
            let rest = letters.as_str();
            let length = json_text::length_through_closing_quote(rest.as_bytes());
            let (string, after) = rest.split_at(length.unwrap_or(rest.len()));
            written.push_str(string);
            letters = after.chars();
        }
    }
    written
}

#[cfg(test)]
mod payload_test {
    use super::*;
    use kavka_tools::records::Criteria;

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
        assert_eq!(spelled_out(b"a\r\n\xff\0"), "a\\r\n\\xff\\u0000");
        assert_eq!(visible(&payload(b"a\x1bb", None, 9, true)), r"a\u001bb");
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
