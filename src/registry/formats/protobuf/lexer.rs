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

    /// After a comment or a string that does not end, there is one sign that no statement has, and no more.
    pub(super) fn next(&mut self) -> Token<'a> {
        loop {
            let rest = self.text.get(self.at..).unwrap_or("");
            let Some(first) = rest.bytes().next() else {
                return Token::End;
            };
            let (length, token) = match first {
                b' ' | b'\t'..=b'\r' => (1, None),
                b'/' if rest.starts_with("//") || rest.starts_with("/*") => match comment_length(rest) {
                    Some(length) => (length, None),
                    None => (rest.len(), Some(Token::Sign(0))),
                },
                b'"' | b'\'' => match quoted(rest, first) {
                    Some(text) => (text.len() + 2, Some(Token::Text(text))),
                    None => (rest.len(), Some(Token::Sign(0))),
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
    let mut last = 0;
    let belongs = |byte: &u8| {
        let follows_e = matches!(std::mem::replace(&mut last, *byte), b'e' | b'E');
        is_in_word(*byte) || (is_number && follows_e && b"+-".contains(byte))
    };
    text.get(..text.bytes().take_while(belongs).count())
        .unwrap_or(text)
}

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

pub(super) fn unescape(text: &str) -> Option<Vec<u8>> {
    let (mut out, mut rest) = (Vec::new(), text);
    while let Some((plain, escaped)) = rest.split_once('\\') {
        out.extend(plain.bytes());
        let letter = escaped.bytes().next()?;
        let (skip, digits_max, radix) = match letter {
            b'0'..=b'7' => (0, 3, 8),
            b'x' | b'X' => (1, 2, 16),
            b'u' => (1, 4, 16),
            b'U' => (1, 8, 16),
            _ => {
                let place = b"abfnrtv\\'\"?".iter().position(|known| *known == letter)?;
                out.extend(b"\x07\x08\x0c\n\r\t\x0b\\'\"?".get(place));
                rest = escaped.get(1..)?;
                continue;
            }
        };
        let digits = escaped.get(skip..)?;
        let count = digits
            .chars()
            .take(digits_max)
            .take_while(|digit| digit.is_digit(radix))
            .count();
        let (digits, after) = digits.split_at_checked(count)?;
        let code = u32::from_str_radix(digits, radix).ok()?;
        match digits_max {
            4.. => out.extend(char::from_u32(code)?.to_string().bytes()),
            _ => out.push(code as u8),
        }
        rest = after;
    }
    out.extend(rest.bytes());
    Some(out)
}

/// `keeps_unicode` leaves the letters outside of ASCII as they are.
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
