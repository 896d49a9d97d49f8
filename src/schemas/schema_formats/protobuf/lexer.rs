//! The words, signs, numbers and strings of a .proto text. Pure.

use std::fmt::Write;

use super::super::value::comment_length;

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Token<'a> {
    /// A name with its dots, or a number without its sign.
    Word(&'a str),
    /// What stands between two quotes.
    Text(&'a str),
    Sign(u8),
    End,
}

/// Stands for a comment or a string that does not end. No statement has this sign, so the parser fails at it.
const UNTERMINATED: Token<'static> = Token::Sign(0);

#[derive(Clone)]
pub(super) struct Lexer<'a> {
    text: &'a str,
    at: usize,
}

impl<'a> Lexer<'a> {
    pub(super) fn new(text: &'a str) -> Self {
        Self {
            text: text.trim_start_matches('\u{feff}'),
            at: 0,
        }
    }

    pub(super) fn line(&self) -> usize {
        1 + self
            .text
            .bytes()
            .take(self.at)
            .filter(|byte| *byte == b'\n')
            .count()
    }

    pub(super) fn next(&mut self) -> Token<'a> {
        loop {
            let rest = self.text.get(self.at..).unwrap_or("");
            let Some(first) = rest.bytes().next() else {
                return Token::End;
            };
            // White space and comments have a length, but yield no token.
            let (length, token) = match first {
                b' ' | b'\t'..=b'\r' => (1, None),
                b'/' if rest.starts_with("//") || rest.starts_with("/*") => match comment_length(rest) {
                    Some(length) => (length, None),
                    None => (rest.len(), Some(UNTERMINATED)),
                },
                b'"' | b'\'' => match quoted(rest, first) {
                    Some(text) => (text.len() + 2, Some(Token::Text(text))),
                    None => (rest.len(), Some(UNTERMINATED)),
                },
                _ if is_in_word(first) => {
                    let word = word(rest);
                    (word.len(), Some(Token::Word(word)))
                }
                _ => (1, Some(Token::Sign(first))),
            };
            self.at += length;
            if let Some(token) = token {
                return token;
            }
        }
    }
}

fn is_in_word(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_' || byte == b'.'
}

fn word(text: &str) -> &str {
    let is_number = text
        .strip_prefix('.')
        .unwrap_or(text)
        .starts_with(|first: char| first.is_ascii_digit());
    let (mut length, mut last) = (0, 0);
    for byte in text.bytes() {
        let is_sign_of_exponent = is_number && matches!((last, byte), (b'e' | b'E', b'+' | b'-'));
        if !is_in_word(byte) && !is_sign_of_exponent {
            break;
        }
        (length, last) = (length + 1, byte);
    }
    text.get(..length).unwrap_or(text)
}

/// `text` begins with `quote`. Returns what lies before the closing one, with its escapes still in it.
fn quoted(text: &str, quote: u8) -> Option<&str> {
    let mut end = 1;
    loop {
        match *text.as_bytes().get(end)? {
            b'\n' => return None,
            b'\\' => end += 2,
            byte if byte == quote => return text.get(1..end),
            _ => end += 1,
        }
    }
}

pub(super) fn is_identifier(name: &str) -> bool {
    name.starts_with(|first: char| !first.is_ascii_digit())
        && name.bytes().all(|byte| is_in_word(byte) && byte != b'.')
}

pub(super) fn integer(word: &str) -> Option<i128> {
    let (sign, word) = word.strip_prefix('-').map_or((1, word), |rest| (-1, rest));
    let (digits, radix) = match word.strip_prefix("0x").or_else(|| word.strip_prefix("0X")) {
        Some(digits) => (digits, 16),
        None => (word, if word.starts_with('0') { 8 } else { 10 }),
    };
    Some(sign * i128::from(u64::from_str_radix(digits, radix).ok()?))
}

/// Returns the bytes for which the text of a string stands, or `None` if one of its escapes is invalid.
pub(super) fn unescape(text: &str) -> Option<Vec<u8>> {
    let (mut out, mut rest) = (Vec::new(), text);
    while let Some((plain, escaped)) = rest.split_once('\\') {
        out.extend(plain.bytes());
        let letter = escaped.bytes().next()?;
        let after_letter = escaped.get(1..)?;
        let (code, after) = match letter {
            b'0'..=b'7' => split_number(escaped, 3, 8)?,
            b'x' | b'X' => split_number(after_letter, 2, 16)?,
            b'u' => split_number(after_letter, 4, 16)?,
            b'U' => split_number(after_letter, 8, 16)?,
            _ => (u32::from(escaped_byte(letter)?), after_letter),
        };
        match letter {
            b'u' | b'U' => out.extend(char::from_u32(code)?.to_string().bytes()),
            _ => out.push(code as u8),
        }
        rest = after;
    }
    out.extend(rest.bytes());
    Some(out)
}

/// Reads a number of at least one and at most `digits_max` digits. Returns it with the text behind it.
fn split_number(text: &str, digits_max: usize, radix: u32) -> Option<(u32, &str)> {
    let candidates = text.chars().take(digits_max);
    let count = candidates.take_while(|digit| digit.is_digit(radix)).count();
    let (digits, after) = text.split_at_checked(count)?;
    Some((u32::from_str_radix(digits, radix).ok()?, after))
}

/// The byte for which a backslash and this letter stand.
fn escaped_byte(letter: u8) -> Option<u8> {
    match letter {
        b'a' => Some(0x07),
        b'b' => Some(0x08),
        b'f' => Some(0x0c),
        b'n' => Some(b'\n'),
        b'r' => Some(b'\r'),
        b't' => Some(b'\t'),
        b'v' => Some(0x0b),
        b'\\' | b'\'' | b'"' | b'?' => Some(letter),
        _ => None,
    }
}

/// The inverse of `unescape`. `keeps_unicode` is for a string that is printed between double quotes in a
/// .proto text. It leaves the letters outside of ASCII as they are, and the single quote too.
pub(super) fn escape(bytes: &[u8], keeps_unicode: bool) -> String {
    let mut out = String::new();
    let octal =
        |out: &mut String, bytes: &[u8]| bytes.iter().for_each(|byte| _ = write!(out, "\\{byte:03o}"));
    for chunk in bytes.utf8_chunks() {
        for letter in chunk.valid().chars() {
            match letter {
                '\'' if keeps_unicode => out.push(letter),
                '"' | '\'' | '\\' | '\n' | '\r' | '\t' => out.extend(letter.escape_default()),
                ' '..='~' => out.push(letter),
                '\u{80}'.. if keeps_unicode => out.push(letter),
                _ => octal(&mut out, letter.to_string().as_bytes()),
            }
        }
        octal(&mut out, chunk.invalid());
    }
    out
}
