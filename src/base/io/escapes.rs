//! Keeps a user's text from acting on a log or a screen, and the secrets in URLs out of both. Pure.

use std::fmt::Write;

/// A parameter of a URL's query is a secret if its name has one of these.
const SECRET_NAMES: [&str; 6] = ["credential", "key", "password", "secret", "sig", "token"];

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

/// Makes any text one line of a log.
pub fn log_line(text: &str) -> String {
    with_escapes(&hide_secrets_in_text(text), &[])
}

/// A URL in running text ends at a blank, a quote or an escape. So no user's text can hide what follows it.
pub(crate) fn hide_secrets_in_text(text: &str) -> String {
    let ends_word = |letter: char| letter.is_whitespace() || matches!(letter, '"' | '\\');
    let mut shown = String::with_capacity(text.len());
    for piece in text.split_inclusive(ends_word) {
        let word = piece.trim_end_matches(ends_word);
        shown += &hide_secrets_in_value(word);
        shown += &piece[word.len()..];
    }
    shown
}

/// Turns `https://me:pw@host/?sig=1` into `https://[hidden]@host/?sig=[hidden]`. The URLs need not be valid,
/// because a password with a slash or a blank is just what makes one appear in an error.
pub fn hide_secrets_in_value(value: &str) -> String {
    let mut pieces = value.split("://");
    let mut shown = pieces.next().unwrap_or_default().to_owned();
    for mut rest in pieces {
        shown += "://";
        if let Some((_, from_host)) = rest.rsplit_once('@').filter(|(before, _)| is_login(before)) {
            shown += "[hidden]@";
            rest = from_host;
        }
        let (address, query) = rest.split_at(rest.find('?').unwrap_or(rest.len()));
        shown += address;
        shown += &Vec::from_iter(query.split('&').map(shown_parameter)).join("&");
    }
    shown
}

/// False if the text between `://` and an `@` begins with a host, so that the `@` belongs to what follows it.
fn is_login(text: &str) -> bool {
    let Some(end) = text.find([':', '/', '\\', '?', '#', '[']) else {
        return true;
    };
    text[end..].strip_prefix(':').is_some_and(|password| {
        let after_port = password.trim_start_matches(|letter: char| letter.is_ascii_digit());
        after_port == password || !after_port.starts_with(['/', '\\', '?', '#', ',', ' '])
    })
}

fn shown_parameter(parameter: &str) -> String {
    match parameter.split_once('=') {
        Some((name, _)) if SECRET_NAMES.iter().any(|it| name.to_lowercase().contains(it)) => {
            format!("{name}=[hidden]")
        }
        _ => parameter.to_owned(),
    }
}

#[cfg(test)]
mod escapes_test {
    use super::*;

    #[test]
    fn log_line_has_neither_a_line_end_nor_a_secret() {
        for (text, line) in [
            ("a\r\nb\0\u{1b}\u{2028}ä", r"a\r\nb\u0000\u001b\u2028ä"),
            ("at https://me:p@ss@a/b: no", "at https://[hidden]@a/b: no"),
            ("http://a:80,http://me:p/w@b", "http://a:80,http://[hidden]@b"),
            (
                "http://token@a http://me:1@b",
                "http://[hidden]@a http://[hidden]@b",
            ),
            ("http://a?b=c&API_KEY=d&e", "http://a?b=c&API_KEY=[hidden]&e"),
            (
                r#"id="a://?key=\" b" by="c@d""#,
                r#"id="a://?key=[hidden]\" b" by="c@d""#,
            ),
        ] {
            assert_eq!(log_line(text), line);
            assert_eq!(log_line(line), line);
        }
    }

    #[test]
    fn host_is_never_hidden_as_a_login() {
        for url in [
            "http://a/b@c",
            "http://a#@b",
            r"http://a:1\@b",
            "C://[::1]:1,2@b",
            "C://:1,2@b",
        ] {
            assert_eq!(hide_secrets_in_value(url), url);
        }
        assert_eq!(hide_secrets_in_value("http://me:a \"b@c"), "http://[hidden]@c");
    }
}
