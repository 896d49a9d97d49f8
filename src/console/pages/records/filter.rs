//! The text filter of a search. Pure.

use std::fmt::Write;

use regex::bytes::{Regex, RegexBuilder};

use crate::console::reply::{ConsoleResult, Problem};
use crate::record::RawRecord;

const FILTER_BYTES_MAX: usize = 256;

/// Looks for a text in the key, the value and the headers. The case of ASCII letters does not count.
#[derive(Debug, Clone)]
pub(super) struct Filter(Regex);

impl Filter {
    pub(super) fn new(text: &str) -> ConsoleResult<Self> {
        if text.len() > FILTER_BYTES_MAX {
            return Err(Problem::invalid(format!(
                "A filter may have at most {FILTER_BYTES_MAX} bytes."
            )));
        }
        let mut pattern = String::new();
        for byte in text.bytes() {
            let _ = write!(pattern, r"\x{byte:02x}");
        }
        let regex = RegexBuilder::new(&pattern)
            .unicode(false)
            .case_insensitive(true)
            .build();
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
