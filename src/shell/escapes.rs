//! Which characters the console and kavka's own tools spell out, and how. Pure.

use std::fmt::Write;

/// True for what is invisible, or turns the text around it back to front: control characters, the marks and
/// overrides of direction, blanks without width, and the separators of lines and paragraphs.
pub fn is_hidden(letter: char) -> bool {
    letter.is_control()
        || matches!(letter, '\u{61c}' | '\u{200b}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}' | '\u{feff}')
}

/// Spells out each hidden character but those in `kept`. The escapes are those of JSON, such as `\n` or
/// `\u202e`, so that a string of JSON stays valid and keeps its meaning.
pub fn with_escapes(text: &str, kept: &[char]) -> String {
    let mut written = String::with_capacity(text.len());
    for letter in text.chars() {
        match letter {
            _ if !is_hidden(letter) || kept.contains(&letter) => written.push(letter),
            '\t' | '\r' | '\n' => written.extend(letter.escape_default()),
            _ => {
                let _ = write!(written, "\\u{:04x}", u32::from(letter));
            }
        }
    }
    written
}
