//! Turns a line into headers, a key and a value, as Kafka's `LineMessageReader` does. Pure.
//!
//! With `parse.headers`, `parse.key` and the default separators, a line is `h1:v1,h2:v2\tkey\tvalue`.

use regex::bytes::Regex;

use kavka_cluster_client::Properties;
use kavka_cluster_client::producer::{Headers, NewRecord};
use kavka_config::java::java_pattern;
use kavka_shell::{ToolResult, fail};

pub(super) const KEYS: [&str; 9] = [
    "topic",
    "parse.key",
    "key.separator",
    "parse.headers",
    "headers.delimiter",
    "headers.separator",
    "headers.key.separator",
    "null.marker",
    "ignore.error",
];
/// These pairs of properties must differ.
const DISTINCT: [(&str, &str); 7] = [
    ("headers.delimiter", "headers.separator"),
    ("headers.delimiter", "headers.key.separator"),
    ("headers.separator", "headers.key.separator"),
    ("null.marker", "key.separator"),
    ("null.marker", "headers.separator"),
    ("null.marker", "headers.delimiter"),
    ("null.marker", "headers.key.separator"),
];
const DEFAULTS: [(&str, &str); 4] = [
    ("key.separator", "\t"),
    ("headers.delimiter", "\t"),
    ("headers.separator", ","),
    ("headers.key.separator", ":"),
];

#[derive(Debug)]
pub(super) struct LineReader {
    /// Only if keys are parsed.
    key_separator: Option<String>,
    header_syntax: Option<HeaderSyntax>,
    null_marker: Option<String>,
    ignores_errors: bool,
    line_number: usize,
}

#[derive(Debug)]
struct HeaderSyntax {
    delimiter: String,
    separator: Regex,
    key_separator: String,
}

impl LineReader {
    pub(super) fn new(mut properties: Properties) -> ToolResult<Self> {
        for (key, default) in DEFAULTS {
            properties.set_if_absent(key, default);
        }
        // Separators are often blanks, so they must not be trimmed.
        let exact = |key: &str| properties.0.get(key).cloned();
        let is_on = |key| {
            properties
                .text(key)
                .is_some_and(|text| text.eq_ignore_ascii_case("true"))
        };
        if let Some((one, other)) = DISTINCT.iter().find(|(one, other)| exact(one) == exact(other)) {
            fail!("{one} and {other} may not be equal");
        }
        let mut header_syntax = None;
        if is_on("parse.headers") {
            let pattern = exact("headers.separator").unwrap_or_default();
            let Some(separator) = java_pattern::compile(&pattern) else {
                fail!("headers.separator is not a valid regular expression: {pattern}");
            };
            header_syntax = Some(HeaderSyntax {
                delimiter: exact("headers.delimiter").unwrap_or_default(),
                separator,
                key_separator: exact("headers.key.separator").unwrap_or_default(),
            });
        }
        Ok(Self {
            key_separator: if is_on("parse.key") {
                exact("key.separator")
            } else {
                None
            },
            header_syntax,
            null_marker: exact("null.marker"),
            ignores_errors: is_on("ignore.error"),
            line_number: 0,
        })
    }

    /// The number of lines that were read.
    pub(super) fn line_count(&self) -> usize {
        self.line_number
    }

    /// Counts a line that the caller parses itself, as a record in JSON.
    pub(super) fn pass_line(&mut self) {
        self.line_number += 1;
    }

    pub(super) fn parses_keys(&self) -> bool {
        self.key_separator.is_some()
    }

    /// `headers` is a buffer that the record borrows. Its old content is dropped.
    pub(super) fn read<'a>(
        &mut self,
        line: &'a str,
        timestamp_ms: i64,
        headers: &'a mut Headers,
    ) -> ToolResult<NewRecord<'a>> {
        self.line_number += 1;
        let mut rest = line;
        let header_text = match &self.header_syntax {
            Some(syntax) => self.take_field(&mut rest, &syntax.delimiter, "headers delimiter", line)?,
            None => None,
        };
        let key = match &self.key_separator {
            Some(separator) => self.take_field(&mut rest, separator, "key separator", line)?,
            None => None,
        };
        headers.clear();
        if let (Some(syntax), Some(text)) = (&self.header_syntax, header_text) {
            split_as_java(&syntax.separator, text, |pair| {
                self.add_header(syntax, pair, headers)
            })?;
        }
        Ok(NewRecord {
            timestamp_ms,
            key: key.map(str::as_bytes),
            value: self.unless_null(rest).map(str::as_bytes),
            headers,
        })
    }

    /// Takes the field before `separator` off the front of `rest`. Returns `None` for the null marker, and
    /// for a missing separator if errors are ignored.
    fn take_field<'a>(
        &self,
        rest: &mut &'a str,
        separator: &str,
        separator_name: &str,
        line: &str,
    ) -> ToolResult<Option<&'a str>> {
        match rest.split_once(separator) {
            Some((field, after)) => {
                *rest = after;
                Ok(self.unless_null(field))
            }
            None if self.ignores_errors => Ok(None),
            None => fail!(
                "No {separator_name} found on line number {}: '{line}'",
                self.line_number
            ),
        }
    }

    fn add_header(&self, syntax: &HeaderSyntax, pair: &str, headers: &mut Headers) -> ToolResult {
        match pair.split_once(&syntax.key_separator) {
            Some((key, _)) if self.unless_null(key).is_none() => {
                fail!("Header keys should not be equal to the null marker '{key}' as they can't be null")
            }
            Some((key, value)) => headers.push(key.as_bytes(), self.unless_null(value).map(str::as_bytes)),
            None if self.ignores_errors => headers.push(pair.as_bytes(), None),
            None => fail!(
                "No header key separator found in pair '{pair}' on line number {}",
                self.line_number
            ),
        }
        Ok(())
    }

    fn unless_null<'a>(&self, field: &'a str) -> Option<&'a str> {
        Some(field).filter(|field| self.null_marker.as_deref() != Some(field))
    }
}

/// Calls `take` with each part of `text`. As in Java's `Pattern.split`, the empty parts at the end are left
/// out, so `a,,b,,` has the parts `a`, an empty one and `b`. But an empty `text` keeps its one empty part.
fn split_as_java(separator: &Regex, text: &str, mut take: impl FnMut(&str) -> ToolResult) -> ToolResult {
    if text.is_empty() {
        return take(text);
    }
    let matches = separator.find_iter(text.as_bytes()).map(|found| found.range());
    // Two kinds of match are no separators: an empty one at the start, which Java ignores, and one inside of
    // a character, which a pattern for bytes can find.
    let matches = matches.filter(|range| range.end > 0 && text.get(range.clone()).is_some());
    let end_of_text = text.len()..text.len();
    // Empty parts are held back until a part with text follows, which drops those at the end.
    let (mut start, mut empty_parts) = (0, 0);
    for found in matches.chain(std::iter::once(end_of_text)) {
        match text.get(start..found.start).unwrap_or_default() {
            "" => empty_parts += 1,
            part => {
                for _ in 0..empty_parts {
                    take("")?;
                }
                empty_parts = 0;
                take(part)?;
            }
        }
        start = found.end;
    }
    Ok(())
}

#[cfg(test)]
mod line_reader_test {
    use proptest::prelude::*;

    use super::*;

    fn reader(pairs: &[(&str, &str)]) -> ToolResult<LineReader> {
        let mut properties = Properties::default();
        for (key, value) in [("parse.key", "true"), ("parse.headers", " TRUE")]
            .iter()
            .chain(pairs)
        {
            properties.set(key, value);
        }
        LineReader::new(properties)
    }

    #[test]
    fn a_line_has_headers_a_key_and_a_value() {
        let (mut reader, mut headers) = (reader(&[("null.marker", "-")]).unwrap(), Headers::default());
        let record = reader.read("a:1:2,b:-,,\t-\tv\tw", 0, &mut headers).unwrap();
        assert_eq!((record.key, record.value), (None, Some(&b"v\tw"[..])));
        let found: Vec<_> = record.raw().headers().collect();
        assert_eq!(found, [(&b"a"[..], Some(&b"1:2"[..])), (b"b", None)]);
        let error = reader.read("a:1\tv", 0, &mut headers).unwrap_err();
        assert_eq!(
            error.to_string(),
            "No key separator found on line number 2: 'a:1\tv'"
        );
    }

    proptest! {
        #[test]
        fn no_line_fails_if_errors_are_ignored(line in "[aä,:\t]{0,12}|\\PC*", separator in "[aä,;]?[*]?") {
            if let Ok(mut reader) = reader(&[("ignore.error", "true"), ("headers.separator", &separator)]) {
                let mut headers = Headers::default();
                let value = reader.read(&line, 0, &mut headers).unwrap().value.unwrap();
                prop_assert!(line.as_bytes().ends_with(value));
            }
        }
    }
}
