//! The fields of the form for a record: from a record that is to be sent again, and back to bytes. Pure.
//!
//! A text field cannot hold all bytes, and encoding need not give the same ones again. So a key, a value or
//! a header whose field was not changed keeps the bytes of the original.

use std::collections::{BTreeMap, VecDeque};

use super::payload::{indented, spelled_out};
use crate::cluster_client::consumer::{ConsumerRecord, TransactionDoubt};
use crate::console::fields::Fields;
use crate::console::reply::{ConsoleResult, Problem};
use crate::tools::records::{Decoded, Decoder, Draft, Form, Format, Part, hex, readable};

/// A form spells a byte with up to three, and may have 4 MiB.
const TEXT_BYTES_MAX: usize = 1_300_000;
/// The format of a text that is encoded with a schema.
pub(super) const SCHEMA: &str = "schema";
pub(super) const NULL: &str = "null";

/// The fields for a key or for a value.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct TypedPart {
    pub(super) text: String,
    /// The name of a format, or `SCHEMA`, or `NULL`. If it is empty, it is text, but an empty key is null.
    pub(super) format: String,
    pub(super) schema: String,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Typed {
    pub(super) parts: [TypedPart; 2],
    pub(super) headers: String,
}

/// The record that is sent again.
pub(super) struct Original {
    pub(super) typed: Typed,
    pub(super) draft: Draft,
    pub(super) partition: i32,
    pub(super) timestamp_ms: i64,
    pub(super) doubt: Option<TransactionDoubt>,
}

impl TypedPart {
    fn of(decoded: &Decoded<'_>, part: Part) -> Self {
        // A browser changes carriage returns, and the field of the key has only one line.
        let fits = |text: &&str| !text.contains('\r') && (part == Part::Value || !text.contains('\n'));
        let own = readable(decoded.bytes)
            .filter(fits)
            .filter(|_| decoded.format != Format::Hex);
        let (text, format) = match (decoded.form, decoded.json, own) {
            (Form::Schema(_), Some(json), _) if part == Part::Value && json.len() <= TEXT_BYTES_MAX => {
                (indented(json), SCHEMA)
            }
            (Form::Schema(_), Some(json), _) => (json.to_owned(), SCHEMA),
            (Form::Number, Some(number), _) => (number.replace('"', ""), decoded.format.name()),
            (.., Some(text)) if decoded.any_json().is_some() => (text.to_owned(), Format::Json.name()),
            (.., Some(text)) => (text.to_owned(), Format::Text.name()),
            _ => (hex(decoded.bytes), Format::Hex.name()),
        };
        let message = decoded.message.map(|name| format!("#{name}")).unwrap_or_default();
        let schema = decoded
            .schema
            .filter(|_| format == SCHEMA)
            .map(|id| format!("{id}{message}"));
        Self {
            text,
            format: format.to_owned(),
            schema: schema.unwrap_or_default(),
        }
    }

    /// Returns `None` for a null. A text with a schema is JSON.
    pub(super) fn format(&self, part: Part) -> ConsoleResult<Option<Format>> {
        let invalid = |what: &str| Problem::invalid(format!("The {} {what}.", part.name()));
        match self.format.as_str() {
            "" if part == Part::Key && self.text.is_empty() => Ok(None),
            "" => Ok(Some(Format::Text)),
            NULL if self.text.is_empty() => Ok(None),
            NULL => Err(invalid("is to be null, so its field must be empty")),
            SCHEMA if self.schema.is_empty() => Err(invalid("needs the subject or the id of its schema")),
            SCHEMA => Ok(Some(Format::Json)),
            name => Format::named(name)
                .map(Some)
                .ok_or_else(|| invalid("has an unknown format")),
        }
    }
}

impl Typed {
    /// A browser sends each line end as CRLF.
    pub(super) fn of(form: &Fields) -> Self {
        let exact = |name: &str| form.exact(name).unwrap_or_default().replace("\r\n", "\n");
        let part = |part: Part| {
            let trimmed = |suffix| {
                form.text(&format!("{}-{suffix}", part.name()))
                    .unwrap_or_default()
                    .to_owned()
            };
            TypedPart {
                text: exact(part.name()),
                format: trimmed("format"),
                schema: trimmed("schema"),
            }
        };
        Self {
            parts: Part::BOTH.map(part),
            headers: exact("headers"),
        }
    }

    /// A record with the headers alone.
    pub(super) fn draft(&self, original: Option<&Original>) -> Draft {
        let mut unchanged = BTreeMap::<String, VecDeque<_>>::new();
        for header in original.iter().flat_map(|original| &original.draft.headers) {
            unchanged.entry(line_of(header)).or_default().push_back(header);
        }
        let header = |line: &str| {
            let (name, value) = line
                .split_once('=')
                .map_or((line, None), |(name, value)| (name, Some(value)));
            let typed = || (!line.trim().is_empty()).then(|| (name.into(), value.map(Vec::from)));
            unchanged
                .get_mut(line)
                .and_then(VecDeque::pop_front)
                .cloned()
                .or_else(typed)
        };
        Draft {
            headers: self.headers.lines().filter_map(header).collect(),
            ..Draft::default()
        }
    }
}

fn line_of((name, value): &(Vec<u8>, Option<Vec<u8>>)) -> String {
    let value = value.as_ref().map(|value| format!("={}", spelled_out(value)));
    (spelled_out(name) + &value.unwrap_or_default()).replace('\n', "\\n")
}

impl Original {
    pub(super) fn of(record: &ConsumerRecord<'_>, decoder: &mut Decoder) -> ConsoleResult<Self> {
        let null = || TypedPart {
            format: NULL.to_owned(),
            ..TypedPart::default()
        };
        let too_large = || {
            Problem::invalid(
                "This record is too large for a form. Send it again with kavka search and kavka console-producer.",
            )
        };
        let fields = &record.fields;
        if Part::BOTH
            .iter()
            .filter_map(|part| part.of(fields))
            .chain([fields.headers])
            .any(|bytes| bytes.len() > TEXT_BYTES_MAX)
        {
            return Err(too_large());
        }
        let draft = Draft::of(fields);
        let typed = Typed {
            parts: Part::BOTH.map(|part| {
                decoder
                    .decode(record, part)
                    .map_or_else(null, |it| TypedPart::of(&it, part))
            }),
            headers: draft
                .headers
                .iter()
                .map(|header| line_of(header) + "\n")
                .collect(),
        };
        if typed.parts.iter().map(|part| part.text.len()).sum::<usize>() + typed.headers.len()
            > TEXT_BYTES_MAX
        {
            return Err(too_large());
        }
        Ok(Self {
            typed,
            draft,
            partition: record.partition.partition,
            timestamp_ms: record.timestamp,
            doubt: record.doubt,
        })
    }
}

#[cfg(test)]
mod typed_test {
    use super::*;

    #[test]
    fn fields_become_the_bytes_that_were_typed() {
        let read = |form: &str, part: Part| {
            let typed = &Typed::of(&Fields::parse(form.as_bytes())).parts[part as usize];
            let format = typed.format(part).ok()?;
            format.map(|format| format.encode(&typed.text)).transpose().ok()
        };
        assert_eq!(
            read("value=[1.10,%0D%0A+2]&value-format=json", Part::Value),
            Some(Some(b"[1.10,\n 2]".to_vec()))
        );
        assert_eq!(
            read("value=00+fF&value-format=hex", Part::Value),
            Some(Some(vec![0, 255]))
        );
        assert_eq!(
            [read("key=", Part::Key), read("value-format=null", Part::Value)],
            [Some(None), Some(None)]
        );
        for (form, part) in [("key-format=text", Part::Key), ("", Part::Value)] {
            assert_eq!(read(form, part), Some(Some(vec![])));
        }
        for format in ["json", "hex", "null", "schema", "int32", "other"] {
            assert_eq!(read(&format!("value=x&value-format={format}"), Part::Value), None);
        }
    }

    #[test]
    fn headers_may_repeat_and_be_null_or_empty_and_unchanged_ones_keep_their_bytes() {
        let header = |name: &[u8], value: Option<&[u8]>| (name.to_vec(), value.map(<[u8]>::to_vec));
        let odd = [
            header(b"x=y", Some(b"\xff\r\n")),
            header(b"", None),
            header(b"gone", None),
        ];
        let original = Original {
            typed: Typed::default(),
            draft: Draft {
                headers: odd.to_vec(),
                ..Draft::default()
            },
            partition: 0,
            timestamp_ms: 0,
            doubt: None,
        };
        let typed = Typed {
            headers: format!("{}\n\na=b=c\n\na\na=", line_of(&odd[0])),
            ..Typed::default()
        };
        let new = [
            header(b"a", Some(b"b=c")),
            header(b"a", None),
            header(b"a", Some(b"")),
        ];
        assert_eq!(typed.draft(Some(&original)).headers, [&odd[..2], &new].concat());
    }
}
