//! Reads the JSON files that people write for the tools. A message names the file, the place and the cause.

use std::collections::BTreeSet;

use serde_json::Value;

use kavka_concepts::TopicPartition;
use kavka_shell::files::read_text;
use kavka_shell::{Output, ToolError, ToolResult, fail};

const SHOWN_LETTERS_MAX: usize = 60;

pub(super) struct JsonFile {
    path: String,
    document: Value,
}

/// A value, and the way to it, as in `partitions[2].replicas`.
pub(super) struct Place<'a> {
    file: &'a str,
    way: String,
    value: &'a Value,
}

impl JsonFile {
    pub(super) fn read(path: &str, out: &Output) -> ToolResult<Self> {
        let text = read_text(path)?;
        let (file, rest) = Self::parse(path, &text)?;
        // Kafka's tools read only the first document, so a second list of partitions would be passed over.
        if let Some(line) = rest.lines().map(str::trim).find(|line| !line.is_empty()) {
            out.object(&format!(
                "{path} continues after its JSON with `{}`.",
                shortened(line)
            ))?;
        }
        Ok(file)
    }

    /// Also returns the text behind the document.
    pub(super) fn parse<'a>(path: &str, text: &'a str) -> ToolResult<(Self, &'a str)> {
        let mut documents = serde_json::Deserializer::from_str(text).into_iter();
        let document = match documents.next() {
            Some(Ok(document)) => document,
            Some(Err(error)) => fail!("{path} is not valid JSON: {error}.{}", advice(text, &error)),
            None => fail!("{path} is empty."),
        };
        let rest = text.get(documents.byte_offset()..).unwrap_or_default();
        Ok((
            Self {
                path: path.to_owned(),
                document,
            },
            rest,
        ))
    }

    pub(super) fn root(&self) -> Place<'_> {
        Place {
            file: &self.path,
            way: String::new(),
            value: &self.document,
        }
    }

    /// The root of a file whose `version` is 1 or left out.
    pub(super) fn root_of_version_1(&self) -> ToolResult<Place<'_>> {
        let root = self.root();
        match root.optional("version")? {
            Some(version) if version.value.as_i64() != Some(1) => Err(version.must_be("1")),
            _ => Ok(root),
        }
    }
}

impl<'a> Place<'a> {
    pub(super) fn optional(&self, key: &str) -> ToolResult<Option<Self>> {
        let fields = self
            .value
            .as_object()
            .ok_or_else(|| self.must_be("an object in { }"))?;
        let dot = if self.way.is_empty() { "" } else { "." };
        Ok(fields
            .get(key)
            .map(|value| self.below(format_args!("{dot}{key}"), value)))
    }

    pub(super) fn field(&self, key: &str) -> ToolResult<Self> {
        let missing = || match self.similar_key(key) {
            Some(similar) => self.error(&format!("lacks the field \"{key}\", but has \"{similar}\"")),
            None => self.error(&format!("lacks the field \"{key}\"")),
        };
        self.optional(key)?.ok_or_else(missing)
    }

    /// A key of this object that may be a mistyped `key`.
    pub(super) fn similar_key(&self, key: &str) -> Option<&'a str> {
        let mut keys = self.value.as_object()?.keys().map(String::as_str);
        keys.find(|other| *other != key && strsim::levenshtein(&other.trim().to_lowercase(), key) <= 2)
    }

    /// Reads each item of a list.
    pub(super) fn each<T>(&self, mut read: impl FnMut(&Self) -> ToolResult<T>) -> ToolResult<Vec<T>> {
        let items = self
            .value
            .as_array()
            .ok_or_else(|| self.must_be("a list in [ ]"))?;
        let items = items.iter().enumerate();
        items
            .map(|(index, value)| read(&self.below(format_args!("[{index}]"), value)))
            .collect()
    }

    pub(super) fn text(&self) -> ToolResult<&'a str> {
        self.value
            .as_str()
            .ok_or_else(|| self.must_be("a text in quotes"))
    }

    pub(super) fn number<T: TryFrom<i64>>(&self) -> ToolResult<T> {
        match self.value.as_i64().map(T::try_from) {
            Some(Ok(number)) => Ok(number),
            Some(Err(_)) => Err(self.must_be("a number of 32 bits")),
            None if self.value.is_string() => Err(self.must_be("a whole number without quotes")),
            None => Err(self.must_be("a whole number")),
        }
    }

    /// Reads the fields `topic` and `partition`.
    pub(super) fn partition(&self) -> ToolResult<TopicPartition> {
        Ok(TopicPartition::new(
            self.field("topic")?.text()?,
            self.field("partition")?.number()?,
        ))
    }

    /// `predicate` continues a sentence whose subject is this place.
    pub(super) fn error(&self, predicate: &str) -> ToolError {
        ToolError::Failed(match self.way.as_str() {
            "" => format!("{} {predicate}.", self.file),
            way => format!("In {}, {way} {predicate}.", self.file),
        })
    }

    fn must_be(&self, expected: &str) -> ToolError {
        self.error(&format!(
            "must be {expected}, but is {}",
            shortened(&self.value.to_string())
        ))
    }

    fn below(&self, step: std::fmt::Arguments<'_>, value: &'a Value) -> Self {
        Self {
            file: self.file,
            way: format!("{}{step}", self.way),
            value,
        }
    }
}

/// The values that occur more than once.
pub(super) fn duplicates<T: Ord + Copy>(values: impl IntoIterator<Item = T>) -> BTreeSet<T> {
    let mut seen = BTreeSet::new();
    let mut repeated = BTreeSet::new();
    for value in values {
        let is_new = seen.insert(value);
        if !is_new {
            repeated.insert(value);
        }
    }
    repeated
}

fn shortened(text: &str) -> String {
    let dots = if text.chars().nth(SHOWN_LETTERS_MAX).is_some() {
        "..."
    } else {
        ""
    };
    text.chars().take(SHOWN_LETTERS_MAX).chain(dots.chars()).collect()
}

/// Names what editors, web pages and shells commonly put at the place of a syntax error.
fn advice(text: &str, error: &serde_json::Error) -> &'static str {
    let line = text
        .split('\n')
        .nth(error.line().saturating_sub(1))
        .unwrap_or_default();
    if line.starts_with("Current partition") || line.starts_with("Proposed partition") {
        return " This is the whole output of the tool. Keep only the line with the plan that you want.";
    }
    if error.is_eof() {
        return " A closing bracket or quote is missing.";
    }
    // The error's column counts bytes from 1, so the last character that begins before it is the culprit.
    let culprit = line.char_indices().rfind(|(start, _)| *start < error.column());
    match culprit.map(|(_, letter)| letter) {
        Some('\'' | '‘' | '’' | '“' | '”' | '„') => " JSON needs straight double quotes.",
        Some('`') => " Remove the backticks of Markdown.",
        // These begin `NaN`, `None`, `Infinity`, `True` and `False`.
        Some('N' | 'I' | 'T' | 'F') => " JSON has no such word. A text needs double quotes.",
        Some('/' | '#') => " JSON has no comments.",
        // These are the no-break space, the zero-width space and the byte order mark.
        Some('\u{a0}' | '\u{200b}' | '\u{feff}') => {
            " An invisible character stands there. Replace it with a space."
        }
        _ => "",
    }
}

#[cfg(test)]
mod json_file_test {
    use proptest::prelude::*;

    use super::*;

    fn partitions(text: &str) -> ToolResult<Vec<TopicPartition>> {
        let (file, _) = JsonFile::parse("f", text)?;
        file.root_of_version_1()?
            .field("partitions")?
            .each(Place::partition)
    }

    #[test]
    fn messages_name_the_place_and_the_cause() {
        for (text, expected) in [
            (" \r\n", "f is empty."),
            ("[1]", "f must be an object in { }, but is [1]."),
            (r#"{"version": 2}"#, "In f, version must be 1, but is 2."),
            (
                r#"{"Partitions": []}"#,
                r#"f lacks the field "partitions", but has "Partitions"."#,
            ),
            (
                r#"{"partitions": [{"topic": "a", "partition": 0}, {"topic": "a", "partition": "1"}]}"#,
                r#"In f, partitions[1].partition must be a whole number without quotes, but is "1"."#,
            ),
            (
                "{\n “a”: 1}",
                "line 2 column 2. JSON needs straight double quotes.",
            ),
            ("{\u{a0}\"a\": 1}", "Replace it with a space."),
            ("```json\n{}\n```", "Remove the backticks of Markdown."),
            ("// mine\n{}", "line 1 column 1. JSON has no comments."),
            ("{\"a\": [1,]}", "trailing comma at line 1 column 10."),
            ("{\"a\": [1]", "A closing bracket or quote is missing."),
            (
                "Proposed partition reassignment configuration\n{}",
                "the plan that you want.",
            ),
        ] {
            let message = partitions(text).unwrap_err().to_string();
            assert!(message.ends_with(expected), "{message}");
        }
    }

    #[test]
    fn text_behind_the_document_is_set_apart() {
        assert_eq!(
            JsonFile::parse("f", "{}\n\nSave this").unwrap().1,
            "\n\nSave this"
        );
    }

    proptest! {
        #[test]
        fn no_text_causes_a_panic(text in "([\\[\\]{}:,\n“ä1\"]|\"partitions\"){0,12}") {
            let _ = partitions(&text);
        }
    }
}
