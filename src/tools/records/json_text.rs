//! The tokens of JSON, and its fields. Pure.
//!
//! No number is parsed, so each stays as it was written. The text may end anywhere.

use std::borrow::Cow;
use std::ops::Range;

use serde_json::value::RawValue;

/// A field is sought no deeper than this.
const DEPTH_MAX: usize = 128;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TokenKind {
    Opening,
    Closing,
    String,
    /// A number, `true`, `false` or `null`.
    Word,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Token<'a> {
    pub(crate) kind: TokenKind,
    pub(crate) start: usize,
    pub(crate) text: &'a str,
}

impl<'a> Token<'a> {
    pub(crate) fn end(self) -> usize {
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
                // A decimal of a schema is a string.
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

/// It passes over blanks, commas and colons.
pub(crate) struct Tokens<'a> {
    json: &'a str,
    position: usize,
}

pub(crate) fn tokens(json: &str) -> Tokens<'_> {
    Tokens { json, position: 0 }
}

impl<'a> Iterator for Tokens<'a> {
    type Item = Token<'a>;

    fn next(&mut self) -> Option<Token<'a>> {
        let is_gap = |byte: &u8| matches!(byte, b' ' | b'\t' | b'\r' | b'\n' | b',' | b':');
        let bytes = self.json.as_bytes();
        let start = self.position
            + bytes
                .get(self.position..)?
                .iter()
                .position(|byte| !is_gap(byte))?;
        let (first, rest) = bytes.get(start..)?.split_first()?;
        let (kind, more) = match first {
            b'{' | b'[' => (TokenKind::Opening, Some(0)),
            b'}' | b']' => (TokenKind::Closing, Some(0)),
            b'"' => {
                let mut is_escaped = false;
                let closes = |byte: &u8| {
                    let was_escaped = std::mem::replace(&mut is_escaped, false);
                    is_escaped = !was_escaped && *byte == b'\\';
                    !was_escaped && *byte == b'"'
                };
                (
                    TokenKind::String,
                    rest.iter().position(closes).map(|quote| quote + 1),
                )
            }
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

    /// Seeks in the value that begins with `first`. If nothing is found, that value has been passed.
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
        loop {
            let mut value = self.next().filter(|token| token.kind != TokenKind::Closing)?;
            let mut rest = Some(path);
            if first.text == "{" {
                // A name may hold dots itself, so the path is not split beforehand.
                let after = path.strip_prefix(&*value.content());
                rest = after.and_then(|after| after.strip_prefix('.').or(after.is_empty().then_some("")));
                value = self.next()?;
            }
            match rest.map(|rest| self.seek(value, rest, typed, depth + 1)) {
                Some(Some(found)) => return Some(found),
                Some(None) => {}
                None => self.pass(value),
            }
        }
    }
}

/// Where the field at `path` has the value `typed`, or else any value. Arrays are looked through, so
/// `items.sku` is that field of any item.
pub(super) fn find_field(json: &str, path: &str, typed: Option<&str>) -> Option<Range<usize>> {
    let mut tokens = tokens(json);
    let first = tokens.next()?;
    tokens.seek(first, path, typed, 0)
}

pub(crate) fn check(text: &str) -> serde_json::Result<()> {
    serde_json::from_str::<&RawValue>(text).map(drop)
}

/// JSON has line ends only between its tokens.
pub(super) fn on_one_line(json: &str) -> String {
    json.trim().replace(['\r', '\n'], " ")
}
