//! Writes values into the commands that tools suggest, so that a shell takes them as text. Pure.

use std::fmt::Write;

pub fn is_plain(text: &str) -> bool {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "._-/:,@+=%".contains(letter);
    // zsh expands a word that begins with an equals sign.
    !text.is_empty() && !text.starts_with('=') && text.chars().all(is_plain)
}

/// True for what a screen does not show as itself, such as a line end or a change of direction.
fn needs_escape(letter: char) -> bool {
    // `escape_debug` escapes those, but also quotes and the backslash, which do show.
    !matches!(letter, '"' | '\'' | '\\') && letter.escape_debug().len() > 1
}

/// Text that a shell reads as one word, and does not expand. `it's` becomes `'it'\''s'`, and an `a` with a
/// line end becomes `$'\x61\x0a'`.
pub fn shell_word(text: &str) -> String {
    if is_plain(text) {
        return text.to_owned();
    }
    if !text.contains(needs_escape) {
        return format!("'{}'", text.replace('\'', r"'\''"));
    }
    // A NUL would cut the argument short, and the shorter name may be that of somebody else's group. So it
    // is replaced.
    let text = text.replace('\0', "\u{fffd}");
    // Each byte is spelled out, as bash and zsh read it.
    let mut word = "$'".to_owned();
    for byte in text.bytes() {
        let _ = write!(word, "\\x{byte:02x}");
    }
    word + "'"
}

/// A flag with its value, for a shell.
pub fn flag(name: &str, value: &str) -> String {
    // A word of its own would be taken for the next flag if it is empty or begins with a dash.
    let separator = if value.is_empty() || value.starts_with('-') {
        '='
    } else {
        ' '
    };
    format!("--{name}{separator}{}", shell_word(value))
}
