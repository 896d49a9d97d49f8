//! The text filter of a search. Pure.

use std::fmt::Write;
use std::sync::LazyLock;

use regex::bytes::{Regex, RegexBuilder};

use crate::console::reply::{ConsoleResult, Problem};
use crate::record::RawRecord;

const FILTER_BYTES_MAX: usize = 256;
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
    upper.next().filter(|_| upper.next().is_none()).unwrap_or(letter)
}

/// It is the same for all cases of a letter.
fn folded(letter: char) -> char {
    upper(letter).to_lowercase().next().unwrap_or(letter)
}

/// A pattern for the UTF-8 of a letter in any case. The regular expressions are built without the tables
/// that would do this.
fn in_any_case(letter: char) -> String {
    let lower = folded(letter);
    let third_forms = THIRD_FORMS.iter().copied().filter(|form| folded(*form) == lower);
    let mut forms = Vec::from_iter([lower, upper(lower), letter].into_iter().chain(third_forms));
    forms.dedup();
    let escaped = |form: char| {
        let mut pattern = String::new();
        for byte in form.to_string().bytes() {
            let _ = write!(pattern, r"\x{byte:02x}");
        }
        pattern
    };
    format!("(?:{})", Vec::from_iter(forms.into_iter().map(escaped)).join("|"))
}

/// Looks for a text in the key, the value and the headers. The case of letters does not count.
#[derive(Debug, Clone)]
pub(super) struct Filter(Regex);

impl Filter {
    pub(super) fn new(text: &str) -> ConsoleResult<Self> {
        if text.len() > FILTER_BYTES_MAX {
            return Err(Problem::invalid(format!(
                "A filter may have at most {FILTER_BYTES_MAX} bytes."
            )));
        }
        let pattern: String = text.chars().map(in_any_case).collect();
        let regex = RegexBuilder::new(&pattern).unicode(false).build();
        regex
            .map(Self)
            .map_err(|error| Problem::invalid(error.to_string()))
    }

    pub(super) fn matches(&self, record: &RawRecord<'_>) -> bool {
        let headers = record.headers().flat_map(|(key, value)| [Some(key), value]);
        [record.key, record.value]
            .into_iter()
            .chain(headers)
            .flatten()
            .any(|bytes| self.0.is_match(bytes))
    }
}

#[cfg(test)]
mod filter_test {
    use super::*;

    #[test]
    fn case_counts_in_no_script() {
        let finds = |text: &str, record: &str| {
            let bytes = [&[0xff], record.as_bytes()].concat();
            Filter::new(text).unwrap().0.is_match(&bytes)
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
        assert!(!finds("zürich", "zurich") && !finds("a.c", "abc"));
        assert!(finds(
            &"i".repeat(FILTER_BYTES_MAX),
            &"I".repeat(FILTER_BYTES_MAX)
        ));
    }
}
