//! The generator with which `build.rs` turns schemas into Rust. The library has only its parser.

pub mod schema;
pub mod tables;
pub mod types;

/// Turns `TopicData` into `topic_data`, and spells irregular names as the kafka-protocol crate does.
pub fn snake(name: &str) -> String {
    let mut out = String::new();
    let chars: Vec<char> = name.chars().collect();
    for (index, &letter) in chars.iter().enumerate() {
        if index > 0 && starts_word(chars[index - 1], letter, chars.get(index + 1).copied()) {
            out.push('_');
        }
        out.extend(letter.to_lowercase());
    }
    if out == "type" { "_type".into() } else { out }
}

/// A word begins at a capital after a non-capital (`Topic|Data`), at the last capital of a run before a small
/// letter (`K|Raft`), and at a digit after a small letter (`Crc|32`).
fn starts_word(previous: char, letter: char, next: Option<char>) -> bool {
    if letter.is_uppercase() {
        !previous.is_uppercase() || next.is_some_and(char::is_lowercase)
    } else {
        letter.is_ascii_digit() && previous.is_lowercase()
    }
}

/// Makes the name of a static, such as `SHARE_FETCH_REQUEST`.
pub fn screaming(name: &str) -> String {
    snake(name).trim_start_matches('_').to_uppercase()
}
