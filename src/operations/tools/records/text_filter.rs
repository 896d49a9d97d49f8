//! Finds a text in any case, also where JSON has escaped its letters. Pure.

use std::fmt::Write;
use std::sync::LazyLock;

use regex::bytes::{Regex, RegexBuilder};

/// No script with upper and lower case lies beyond this.
const LAST_CASED: char = '\u{1ffff}';

/// The letters that are a third form beside an upper and a lower case, such as `ς` beside `Σ` and `σ`.
static THIRD_FORMS: LazyLock<Vec<char>> = LazyLock::new(|| {
    let is_third = |letter: &char| *letter != folded(*letter) && *letter != upper(folded(*letter));
    ('\0'..=LAST_CASED).filter(is_third).collect()
});

/// A letter whose upper case is several letters, such as `ß`, stays as it is.
fn upper(letter: char) -> char {
    let mut upper = letter.to_uppercase();
    match (upper.next(), upper.next()) {
        (Some(only), None) => only,
        _ => letter,
    }
}

/// The lower case that all forms of a letter share, such as `σ` for `Σ`, `σ` and `ς`.
fn folded(letter: char) -> char {
    upper(letter).to_lowercase().next().unwrap_or(letter)
}

/// A pattern for the UTF-8 of a letter in any case. The crate `regex` is built without its Unicode tables
/// of cases, so each form is spelled out.
fn in_any_case(letter: char) -> String {
    let lower = folded(letter);
    let third_forms = THIRD_FORMS.iter().copied().filter(|form| folded(*form) == lower);
    let mut forms = Vec::from_iter([lower, upper(lower), letter].into_iter().chain(third_forms));
    forms.dedup();
    let mut spellings = Vec::new();
    for form in forms {
        add_spellings(form, &mut spellings);
    }
    format!("(?:{})", spellings.join("|"))
}

/// Adds a pattern for the UTF-8 of `letter`, and one for each way in which JSON may have escaped it. For `/`,
/// they match the texts `/`, `\/` and `\u002f`.
fn add_spellings(letter: char, spellings: &mut Vec<String>) {
    let mut utf_8 = String::new();
    for byte in letter.to_string().bytes() {
        let _ = write!(utf_8, r"\x{byte:02x}");
    }
    if matches!(letter, '"' | '\\' | '/') {
        spellings.push(format!(r"\\{utf_8}"));
    }
    spellings.push(utf_8);
    // Python escapes all that is not ASCII, and Go and Gson escape signs such as `&` and `=`.
    if !letter.is_ascii_alphanumeric() && letter != ' ' {
        let escape = |unit: &mut u16| format!(r"\\u(?i:{unit:04x})");
        spellings.push(letter.encode_utf16(&mut [0; 2]).iter_mut().map(escape).collect());
    }
}

pub(super) fn pattern_of(text: &str) -> Result<Regex, regex::Error> {
    let pattern: String = text.chars().map(in_any_case).collect();
    RegexBuilder::new(&pattern).unicode(false).build()
}

#[cfg(test)]
mod text_filter_test {
    use super::*;

    #[test]
    fn case_counts_in_no_script() {
        let finds = |text: &str, record: &str| {
            let bytes = [&[0xff], record.as_bytes()].concat();
            pattern_of(text).unwrap().is_match(&bytes)
        };
        for (one, other) in [
            ("привет", "ПриВет"),
            ("οδός", "ΟΔΌΣ"),
            ("straße", "STRAẞE"),
            ("istanbul", "İSTANBUL"),
            ("ılık", "ILIK"),
            ("zürich (東京)", "ZÜRICH (東京)"),
        ] {
            assert!(finds(one, other) && finds(other, one), "{one}");
        }
        assert!(finds("zürich", r"Z\u00DCrich") && finds("😀 a/b&", r"\ud83d\ude00 a\/b\u0026"));
        assert!(!finds("zürich", "zurich") && !finds("a.c", "abc"));
        assert!(finds(&"i".repeat(256), &"I".repeat(256)));
    }
}
