//! The tokens of JSON, and its fields. Pure.
//!
//! No number is parsed, so each stays as it was written. The text need not be valid or complete JSON.

use std::borrow::Cow;
use std::ops::Range;

use serde_json::value::RawValue;

/// A field is sought no deeper than this.
const DEPTH_MAX: usize = 128;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TokenKind {
    Opening,
    Closing,
    String,
    /// A number, `true`, `false` or `null`.
    Word,
}

#[derive(Debug, Clone, Copy)]
pub struct Token<'a> {
    pub kind: TokenKind,
    pub start: usize,
    pub(crate) text: &'a str,
}

impl<'a> Token<'a> {
    pub fn end(self) -> usize {
        self.start + self.text.len()
    }

    /// What a string says, without its quotes and escapes. Any other token stays as it is.
    pub(super) fn content(self) -> Cow<'a, str> {
        match self
            .text
            .strip_prefix('"')
            .and_then(|rest| rest.strip_suffix('"'))
        {
            Some(inner) if !inner.bytes().any(|byte| byte == b'\\') => inner.into(),
            Some(inner) => serde_json::from_str::<String>(self.text).map_or(inner.into(), Cow::from),
            None => self.text.into(),
        }
    }

    /// True if people would type this value as `typed`. The number `1.50` is also typed as `1.5`.
    pub(super) fn is_typed_as(self, typed: &str) -> bool {
        match self.kind {
            TokenKind::String => {
                let content = self.content();
                // A schema's decimals are shown as strings, so a string may hold a number too.
                let is_same_number =
                    || shortest(&content) == shortest(typed) && content.parse::<f64>().is_ok();
                self.text == typed || content == typed || is_same_number()
            }
            TokenKind::Word => shortest(self.text) == shortest(typed),
            _ => false,
        }
    }
}

/// A number without the zeros at the end of its fraction.
pub(super) fn shortest(number: &str) -> &str {
    match number.contains('.') && !number.contains(['e', 'E']) {
        true => number.trim_end_matches('0').trim_end_matches('.'),
        false => number,
    }
}

/// An iterator over tokens. Blanks, commas and colons are no tokens.
pub struct Tokens<'a> {
    json: &'a str,
    position: usize,
}

pub fn tokens(json: &str) -> Tokens<'_> {
    Tokens { json, position: 0 }
}

impl<'a> Iterator for Tokens<'a> {
    type Item = Token<'a>;

    fn next(&mut self) -> Option<Token<'a>> {
        let is_gap = |byte: &u8| matches!(byte, b' ' | b'\t' | b'\r' | b'\n' | b',' | b':');
        let bytes = self.json.as_bytes();
        let gap = bytes
            .get(self.position..)?
            .iter()
            .position(|byte| !is_gap(byte))?;
        let start = self.position + gap;
        let (first, rest) = bytes.get(start..)?.split_first()?;
        // `more` is the length of the token after its first byte, or `None` if it runs to the end.
        let (kind, more) = match first {
            b'{' | b'[' => (TokenKind::Opening, Some(0)),
            b'}' | b']' => (TokenKind::Closing, Some(0)),
            b'"' => (TokenKind::String, length_through_closing_quote(rest)),
            _ => {
                let ends = |byte: &u8| is_gap(byte) || matches!(byte, b'}' | b']');
                (TokenKind::Word, rest.iter().position(ends))
            }
        };
        self.position = start + 1 + more.unwrap_or(rest.len());
        let text = self.json.get(start..self.position)?;
        Some(Token { kind, start, text })
    }
}

/// `bytes` begin after the opening quote of a string.
pub fn length_through_closing_quote(bytes: &[u8]) -> Option<usize> {
    let mut is_escaped = false;
    for (index, byte) in bytes.iter().enumerate() {
        if is_escaped {
            is_escaped = false;
        } else if *byte == b'\\' {
            is_escaped = true;
        } else if *byte == b'"' {
            return Some(index + 1);
        }
    }
    None
}

impl Tokens<'_> {
    /// Passes over the rest of the value that begins with `first`.
    fn pass(&mut self, first: Token<'_>) {
        let mut depth = usize::from(first.kind == TokenKind::Opening);
        while depth > 0 {
            match self.next().map(|token| token.kind) {
                Some(TokenKind::Opening) => depth += 1,
                Some(TokenKind::Closing) => depth -= 1,
                Some(_) => {}
                None => return,
            }
        }
    }

    /// Does the work of [`find_field`] in the value that begins with `first`. `path` is what is left of the
    /// path there. If nothing is found, all tokens of that value have been consumed.
    fn seek(
        &mut self,
        first: Token<'_>,
        path: &str,
        typed: Option<&str>,
        depth: usize,
    ) -> Option<Range<usize>> {
        if path.is_empty() && typed.is_none_or(|typed| first.is_typed_as(typed)) {
            return Some(first.start..first.end());
        }
        if first.kind != TokenKind::Opening || depth == DEPTH_MAX {
            self.pass(first);
            return None;
        }
        let is_object = first.text == "{";
        loop {
            let next = self.next().filter(|token| token.kind != TokenKind::Closing)?;
            // In an object, `next` is the name of a field. In an array, it begins an item.
            let (value, rest) = if is_object {
                (self.next()?, path_below(path, &next.content()))
            } else {
                (next, Some(path))
            };
            let Some(rest) = rest else {
                self.pass(value);
                continue;
            };
            if let Some(found) = self.seek(value, rest, typed, depth + 1) {
                return Some(found);
            }
        }
    }
}

/// The rest of `path` if it leads through the field `name`: for `address.city` and `address`, it is `city`.
/// A name may hold dots itself, so the path is not split beforehand.
fn path_below<'a>(path: &'a str, name: &str) -> Option<&'a str> {
    match path.strip_prefix(name)? {
        "" => Some(""),
        after => after.strip_prefix('.'),
    }
}

/// Where the field at `path` has the value `typed`, or any value if that is `None`. Arrays are looked
/// through, so `items.sku` is that field of any item.
pub(super) fn find_field(json: &str, path: &str, typed: Option<&str>) -> Option<Range<usize>> {
    let mut tokens = tokens(json);
    let first = tokens.next()?;
    tokens.seek(first, path, typed, 0)
}

pub fn check(text: &str) -> serde_json::Result<()> {
    serde_json::from_str::<&RawValue>(text).map(drop)
}

/// Valid JSON has line ends only between its tokens, so blanks can take their place.
pub(super) fn on_one_line(json: &str) -> String {
    json.trim().replace(['\r', '\n'], " ")
}

/// Python writes NaN and the infinities as bare words, which JSON does not have. They become strings.
pub(super) fn with_quoted_nan(text: &str) -> String {
    let (mut json, mut copied) = (String::new(), 0);
    for token in tokens(text).filter(|token| matches!(token.text, "NaN" | "Infinity" | "-Infinity")) {
        json.extend([&text[copied..token.start], "\"", token.text, "\""]);
        copied = token.end();
    }
    json + &text[copied..]
}
