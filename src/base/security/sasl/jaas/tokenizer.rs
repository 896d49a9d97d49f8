//! Cuts a JAAS configuration into tokens by the rules of Java's `StreamTokenizer`. Pure.

use std::iter::Peekable;
use std::str::Chars;

#[derive(PartialEq, Eq)]
pub(super) enum JaasToken {
    /// A word or a quoted string.
    Text(String),
    /// Any other character. That includes a digit outside a word: Java would read a number there, which JAAS
    /// allows nowhere.
    Symbol(char),
}

pub(super) struct JaasTokenizer<'a> {
    characters: Peekable<Chars<'a>>,
    /// Only in a file may a word contain `*`.
    is_file: bool,
    pub line: usize,
}

fn is_line_end(character: char) -> bool {
    matches!(character, '\n' | '\r')
}

impl<'a> JaasTokenizer<'a> {
    pub fn new(text: &'a str, is_file: bool) -> Self {
        Self {
            characters: text.chars().peekable(),
            is_file,
            line: 1,
        }
    }

    pub fn next_token(&mut self) -> Option<JaasToken> {
        let is_file = self.is_file;
        // Java takes every character from U+00A0 on for a letter.
        let is_letter =
            |c: char| c.is_ascii_alphabetic() || matches!(c, '_' | '$' | '\u{a0}'..) || (is_file && c == '*');
        loop {
            match self.take()? {
                '\0'..=' ' => {}
                '/' => self.skip_comment(),
                quote @ ('"' | '\'') => return Some(JaasToken::Text(self.quoted(quote))),
                first if is_letter(first) => {
                    let mut word = String::from(first);
                    while let Some(next) =
                        self.take_if(|c| is_letter(c) || matches!(c, '0'..='9' | '.' | '-'))
                    {
                        word.push(next);
                    }
                    return Some(JaasToken::Text(word));
                }
                other => return Some(JaasToken::Symbol(other)),
            }
        }
    }

    fn take(&mut self) -> Option<char> {
        self.take_if(|_| true)
    }

    fn take_if(&mut self, is_wanted: impl FnOnce(char) -> bool) -> Option<char> {
        let character = self.characters.next_if(|next| is_wanted(*next))?;
        self.line += usize::from(character == '\n');
        Some(character)
    }

    /// A single slash begins a line comment, too.
    fn skip_comment(&mut self) {
        if self.take_if(|c| c == '*').is_none() {
            while self.take_if(|c| !is_line_end(c)).is_some() {}
            return;
        }
        while let Some(character) = self.take() {
            if character == '*' && self.take_if(|c| c == '/').is_some() {
                return;
            }
        }
    }

    /// The end of the line closes a string as its quote does.
    fn quoted(&mut self, quote: char) -> String {
        let mut text = String::new();
        while let Some(character) = self.take_if(|c| !is_line_end(c)).filter(|c| *c != quote) {
            match character {
                '\\' => text.extend(self.escaped()),
                _ => text.push(character),
            }
        }
        text
    }

    fn escaped(&mut self) -> Option<char> {
        Some(match self.take()? {
            'a' => '\x07',
            'b' => '\x08',
            'f' => '\x0c',
            'n' => '\n',
            'r' => '\r',
            't' => '\t',
            'v' => '\x0b',
            // An octal escape has up to three digits, and is at most `\377`.
            first @ '0'..='7' => {
                let further_digits = if first <= '3' { 2 } else { 1 };
                let mut code = first.to_digit(8)?;
                for _ in 0..further_digits {
                    let Some(digit) = self.take_if(|c| c.is_digit(8)) else {
                        break;
                    };
                    code = code * 8 + digit.to_digit(8)?;
                }
                char::from_u32(code)?
            }
            other => other,
        })
    }
}
