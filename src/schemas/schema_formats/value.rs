//! Reads and writes JSON. Pure.
//!
//! A value keeps the order of its keys and the spelling of its numbers, because a stored text shows both.

use std::borrow::Cow;
use std::fmt::Write;

use indexmap::IndexMap;

use super::{Outcome, SchemaError, check_depth, invalid};

const DEPTH_MAX: usize = 200;
/// This bounds the memory of a `Value` that is parsed from the JSON of a Kafka record. No schema is long
/// enough to reach it.
const TOKENS_MAX: usize = 4_000_000;

pub(super) type Members = IndexMap<String, Value>;

#[derive(Debug, Clone, PartialEq)]
pub(super) enum Value {
    Null,
    Bool(bool),
    Number(String),
    Text(String),
    List(Vec<Value>),
    Object(Box<Members>),
}

impl Value {
    pub(super) fn parse(text: &str) -> Outcome<Self> {
        let mut scanner = Scanner::new(text);
        let value = Self::read(&mut scanner)?;
        match scanner.peek() {
            None => Ok(value),
            Some(_) => Err(scanner.unexpected()),
        }
    }

    fn read(scanner: &mut Scanner<'_>) -> Outcome<Self> {
        Ok(match scanner.next()? {
            Token::Text(text) => Self::Text(text.into_owned()),
            Token::Word("null") => Self::Null,
            Token::Word("true") => Self::Bool(true),
            Token::Word("false") => Self::Bool(false),
            Token::Word(word) if serde_json::from_str::<f64>(word).is_ok() => Self::Number(word.to_owned()),
            Token::Word(_) => return Err(scanner.unexpected()),
            Token::List => {
                let mut items = Vec::new();
                while scanner.has_more(b']')? {
                    items.push(Self::read(scanner)?);
                }
                Self::List(items)
            }
            Token::Object => {
                let mut members = Members::new();
                while let Some(key) = scanner.key()? {
                    members.insert(key.into_owned(), Self::read(scanner)?);
                }
                Self::Object(Box::new(members))
            }
        })
    }

    pub(super) fn get(&self, key: &str) -> Option<&Self> {
        self.members()?.get(key)
    }

    pub(super) fn members(&self) -> Option<&Members> {
        if let Self::Object(members) = self {
            Some(members)
        } else {
            None
        }
    }

    pub(super) fn items(&self) -> Option<&[Self]> {
        if let Self::List(items) = self {
            Some(items)
        } else {
            None
        }
    }

    pub(super) fn text(&self) -> Option<&str> {
        if let Self::Text(text) = self {
            Some(text)
        } else {
            None
        }
    }

    pub(super) fn number(&self) -> Option<&str> {
        if let Self::Number(text) = self {
            Some(text)
        } else {
            None
        }
    }

    /// The items of a list that holds only strings.
    pub(super) fn texts(&self) -> Option<Vec<&str>> {
        self.items()?.iter().map(Self::text).collect()
    }

    /// Writes the value without spaces. With `sort`, the keys of each object are sorted. `spell` turns a
    /// number as it was read into the text to write.
    pub(super) fn write(&self, out: &mut String, sort: bool, spell: fn(&str) -> String) {
        match self {
            Self::Null => out.push_str("null"),
            Self::Bool(value) => out.push_str(if *value { "true" } else { "false" }),
            Self::Number(text) => out.push_str(&spell(text)),
            Self::Text(text) => quote(out, text),
            Self::List(items) => write_list(out, items, |out, item| item.write(out, sort, spell)),
            Self::Object(members) => {
                out.push('{');
                write_members(out, members, sort, spell);
                out.push('}');
            }
        }
    }
}

pub(super) fn write_list<T>(
    out: &mut String,
    items: impl IntoIterator<Item = T>,
    mut write: impl FnMut(&mut String, T),
) {
    out.push('[');
    for (index, item) in items.into_iter().enumerate() {
        if index > 0 {
            out.push(',');
        }
        write(out, item);
    }
    out.push(']');
}

pub(super) fn write_members(out: &mut String, members: &Members, sort: bool, spell: fn(&str) -> String) {
    let mut members = Vec::from_iter(members);
    if sort {
        members.sort_unstable_by_key(|(key, _)| *key);
    }
    for (key, value) in members {
        write_key(out, key);
        value.write(out, sort, spell);
    }
}

/// Writes `"key":` into an open object, with a comma before it unless it is the object's first key.
pub(super) fn write_key(out: &mut String, key: &str) {
    if !out.ends_with('{') {
        out.push(',');
    }
    quote(out, key);
    out.push(':');
}

/// Escapes as Java's Jackson does.
pub(super) fn quote(out: &mut String, text: &str) {
    out.push('"');
    // Unlike `all`, a fold does not end early, so the compiler can check many bytes at once.
    let needs_no_escape = text.bytes().fold(true, |is_plain, byte| {
        is_plain & (byte >= b' ') & (byte != b'"') & (byte != b'\\')
    });
    if needs_no_escape {
        out.push_str(text);
        out.push('"');
        return;
    }
    for letter in text.chars() {
        match letter {
            '"' | '\\' => out.extend(['\\', letter]),
            '\u{8}' => out.push_str("\\b"),
            '\t' => out.push_str("\\t"),
            '\n' => out.push_str("\\n"),
            '\u{c}' => out.push_str("\\f"),
            '\r' => out.push_str("\\r"),
            ..' ' => _ = write!(out, "\\u{:04X}", u32::from(letter)),
            _ => out.push(letter),
        }
    }
    out.push('"');
}

/// A whole scalar, or the beginning of a list or an object.
pub(super) enum Token<'a> {
    Text(Cow<'a, str>),
    /// A run of characters without quotes, such as `true` or a number. The scanner does not validate it.
    Word(&'a str),
    List,
    Object,
}

/// Reads JSON piece by piece, and bounds its nesting. It passes over comments, as Avro's library does.
pub(super) struct Scanner<'a> {
    text: &'a str,
    at: usize,
    depth: usize,
    tokens: usize,
    has_just_opened: bool,
}

impl<'a> Scanner<'a> {
    pub(super) fn new(text: &'a str) -> Self {
        Self {
            text,
            at: 0,
            depth: 0,
            tokens: 0,
            has_just_opened: false,
        }
    }

    fn rest(&self) -> &'a str {
        self.text.get(self.at..).unwrap_or("")
    }

    fn unexpected(&self) -> SchemaError {
        let read = self.text.get(..self.at).unwrap_or(self.text);
        let (line, column) = (
            read.split('\n').count(),
            read.chars().rev().take_while(|letter| *letter != '\n').count() + 1,
        );
        invalid(format!(
            "The text is not valid JSON near line {line}, column {column}"
        ))
    }

    /// Skips white space and comments, and returns the next byte without taking it.
    fn peek(&mut self) -> Option<u8> {
        loop {
            match *self.text.as_bytes().get(self.at)? {
                b' ' | b'\t' | b'\n' | b'\r' => self.at += 1,
                b'/' => match comment_length(self.rest()) {
                    Some(length) => self.at += length,
                    None => return Some(b'/'),
                },
                byte => return Some(byte),
            }
        }
    }

    fn take(&mut self, byte: u8) -> bool {
        let is_next = self.peek() == Some(byte);
        self.at += usize::from(is_next);
        is_next
    }

    pub(super) fn next(&mut self) -> Outcome<Token<'a>> {
        self.tokens += 1;
        if self.tokens > TOKENS_MAX {
            return Err(SchemaError::TooLarge("The text has too many values".to_owned()));
        }
        match self.peek() {
            Some(b'"') => self.string().map(Token::Text),
            Some(byte @ (b'[' | b'{')) => {
                self.at += 1;
                self.depth += 1;
                self.has_just_opened = true;
                check_depth(self.depth, DEPTH_MAX)?;
                Ok(if byte == b'[' { Token::List } else { Token::Object })
            }
            _ => {
                let is_in_word = |byte: &u8| byte.is_ascii_alphanumeric() || b"+-.".contains(byte);
                let length = self.rest().bytes().take_while(is_in_word).count();
                let word = self.rest().get(..length).filter(|word| !word.is_empty());
                self.at += length;
                word.map(Token::Word).ok_or_else(|| self.unexpected())
            }
        }
    }

    fn string(&mut self) -> Outcome<Cow<'a, str>> {
        let rest = self.rest();
        // The search begins after the opening quote, and leaves `end` at the closing one.
        let (mut end, mut is_plain) = (1, true);
        loop {
            match rest.as_bytes().get(end) {
                Some(b'"') => break,
                Some(b'\\') => (end, is_plain) = (end + 2, false),
                Some(b' '..) => end += 1,
                _ => return Err(self.unexpected()),
            }
        }
        self.at += end + 1;
        let text = match is_plain {
            true => rest.get(1..end).map(Cow::Borrowed),
            false => rest
                .get(..=end)
                .and_then(|text| serde_json::from_str(text).ok().map(Cow::Owned)),
        };
        text.ok_or_else(|| self.unexpected())
    }

    /// Takes the comma before the next item and returns true, or takes the closing `end` and returns false.
    pub(super) fn has_more(&mut self, end: u8) -> Outcome<bool> {
        let is_first = std::mem::take(&mut self.has_just_opened);
        if self.take(end) {
            self.depth -= 1;
            return Ok(false);
        }
        if is_first || self.take(b',') {
            Ok(true)
        } else {
            Err(self.unexpected())
        }
    }

    /// The next key of an object, or none at its end.
    pub(super) fn key(&mut self) -> Outcome<Option<Cow<'a, str>>> {
        if !self.has_more(b'}')? {
            return Ok(None);
        }
        match self.next()? {
            Token::Text(key) if self.take(b':') => Ok(Some(key)),
            _ => Err(self.unexpected()),
        }
    }
}

/// The length of the comment with which `text` begins.
pub(super) fn comment_length(text: &str) -> Option<usize> {
    match text.strip_prefix("/*") {
        Some(rest) => rest.find("*/").map(|end| end + "/**/".len()),
        None if text.starts_with("//") => Some(text.find('\n').unwrap_or(text.len())),
        None => None,
    }
}
