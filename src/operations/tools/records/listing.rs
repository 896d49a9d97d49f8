//! Records as JSON lines, as CSV, or as lines for a terminal. Pure.

use std::borrow::Cow;
use std::io::{self, Write};

use super::{Decoded, Decoder, Format, Part, Query, hex, json_line, readable_with_escapes};
use kavka_cluster_client::consumer::ConsumerRecord;
use kavka_io::escapes::with_escapes;
use kavka_shell::time;

/// Without the byte-order mark, Excel does not take the file for UTF-8.
const CSV_TITLES: &str = "\u{feff}partition,offset,time,key,value,headers,transaction\r\n";
const MONTHS: [&str; 12] = [
    "jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec",
];
const FORMULA_SIGNS: [char; 4] = ['=', '+', '-', '@'];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Layout {
    Json,
    Csv,
    /// Columns that are parted by tabs. With `true`, the matches are highlighted for a terminal.
    Text(bool),
}

impl Layout {
    pub(super) fn opening(self) -> &'static str {
        if self == Self::Csv { CSV_TITLES } else { "" }
    }

    /// The last line of a file that lacks records, for a reader who sees no exit code. `gaps` says why
    /// records are missing. Only JSON and CSV are exported as files. The CSV row has all seven columns.
    pub fn incomplete(self, gaps: &str) -> String {
        match self {
            Self::Json => format!("{}\n", serde_json::json!({ "incomplete": gaps })),
            _ => format!("{},,,,,,\r\n", cell(&format!("Incomplete: {gaps}"))),
        }
    }

    pub(super) fn write(
        self,
        record: &ConsumerRecord<'_>,
        decoder: &mut Decoder,
        query: &Query,
        out: &mut Vec<u8>,
    ) -> io::Result<()> {
        if self == Self::Json {
            return json_line::write(record, decoder, json_line::RecordBytes::Original, out);
        }
        let headers = headers_text(record);
        // A key or a value that is null has no text.
        let [key, value] = Part::BOTH.map(|part| Some(column_text(&decoder.decode(record, part)?)));
        let (separator, end) = if self == Self::Csv {
            (',', "\r\n")
        } else {
            ('\t', "\n")
        };
        let (partition, time) = (record.partition.partition, time::iso(record.timestamp));
        write!(out, "{partition}{separator}{}{separator}{time}", record.offset)?;
        for (part, text) in [(Part::Key, key), (Part::Value, value)] {
            let column = match text {
                Some(text) => self.column(&text, query, Some(part)),
                None if self == Self::Csv => String::new(),
                None => "null".to_owned(),
            };
            write!(out, "{separator}{column}")?;
        }
        let headers = headers.map(|text| self.column(&text, query, None));
        write!(out, "{separator}{}", headers.unwrap_or_default())?;
        // This column marks a record whose transaction was aborted or is pending.
        let transaction = record.doubt.map_or("", |doubt| doubt.name());
        write!(out, "{separator}{transaction}{end}")
    }

    /// `part` is `None` for the column of the headers.
    fn column(self, text: &str, query: &Query, part: Option<Part>) -> String {
        match self {
            Self::Text(true) => highlighted(text, query, part),
            Self::Text(false) => escaped(text),
            Self::Csv | Self::Json => cell(text),
        }
    }
}

/// The headers as `name=value, name=value`, if the record has any.
fn headers_text(record: &ConsumerRecord<'_>) -> Option<String> {
    let text_of = |bytes| readable_with_escapes(bytes).map_or_else(|| hex(bytes), str::to_owned);
    let mut headers = String::new();
    for (index, (name, value)) in record.fields.headers().enumerate() {
        headers += if index > 0 { ", " } else { "" };
        headers += &text_of(name);
        if let Some(value) = value {
            headers += &format!("={}", text_of(value));
        }
    }
    (record.fields.header_count > 0).then_some(headers)
}

fn column_text(decoded: &Decoded<'_>) -> String {
    let text = plain_text(decoded, readable_with_escapes);
    match decoded.json {
        // JSON has tabs only between its tokens, where an escape would make it invalid.
        Some(_) => text.replace('\t', " "),
        None => text.into_owned(),
    }
}

/// A key or a value for people: its JSON, its text or its hex digits, followed by any problem. `as_text`
/// tells text from binary data, where the format leaves that open.
pub(crate) fn plain_text<'a>(decoded: &Decoded<'a>, as_text: fn(&[u8]) -> Option<&str>) -> Cow<'a, str> {
    let text = match (decoded.json, decoded.format) {
        (Some(json), _) => json.into(),
        (None, Format::Hex) => hex(decoded.bytes).into(),
        (None, Format::Text) => String::from_utf8_lossy(decoded.bytes),
        (None, _) => as_text(decoded.bytes).map_or_else(|| hex(decoded.bytes).into(), Cow::from),
    };
    match (&decoded.problem, decoded.schema) {
        (Some(problem), Some(id)) => format!("{text} [schema {id}: {problem}]").into(),
        (Some(problem), None) => format!("{text} [{problem}]").into(),
        (None, _) => text,
    }
}

/// A record stays on its line, and can neither steer a terminal nor turn the direction of text.
fn escaped(text: &str) -> String {
    with_escapes(text, &[])
}

/// Shows the matches in reverse video.
fn highlighted(text: &str, query: &Query, part: Option<Part>) -> String {
    let piece = |from: usize, to: usize| escaped(text.get(from..to).unwrap_or_default());
    let (mut written, mut position) = (String::new(), 0);
    for mark in query.marks(part, text) {
        written += &format!(
            "{}\x1b[7m{}\x1b[0m",
            piece(position, mark.start),
            piece(mark.start, mark.end)
        );
        position = mark.end;
    }
    written + &piece(position, text.len())
}

/// A cell of CSV that a spreadsheet keeps as text. An apostrophe stands before what it could take for a
/// formula, a number, a date or a truth value: `=1+1`, `007`, `Mar 3` and `true` all get one.
fn cell(text: &str) -> String {
    let text = escaped(text);
    let begins_with = |word: &&str| {
        text.get(..word.len())
            .is_some_and(|start| start.eq_ignore_ascii_case(word))
    };
    let is_date = MONTHS.iter().any(begins_with) && text.contains(|letter: char| letter.is_ascii_digit());
    let is_truth = ["true", "false"]
        .iter()
        .any(|word| text.trim().eq_ignore_ascii_case(word));
    let is_word = text.starts_with(|letter: char| letter.is_alphabetic() || matches!(letter, '{' | '['));
    let stays_text = is_word && !is_date && !is_truth;
    let mut cell = String::from(if stays_text { "\"" } else { "\"'" });
    // In many countries a spreadsheet parts the cells at semicolons, and then ignores the quotes. So a
    // formula after a semicolon gets an apostrophe too.
    for (index, piece) in text.split(';').enumerate() {
        let begins_formula = piece.trim_start_matches([' ', '"']).starts_with(FORMULA_SIGNS);
        cell += match (index, begins_formula) {
            (0, _) => "",
            (_, true) => ";'",
            (_, false) => ";",
        };
        cell += &piece.replace('"', "\"\"");
    }
    cell + "\""
}

#[cfg(test)]
mod listing_test {
    use super::*;

    #[test]
    fn spreadsheet_keeps_each_cell_as_text() {
        for text in [
            "=1+1", "+1", "-1", "@a", "007", " =1", "1e5", "Mar 3", "TRUE", "＝1", "'a", "",
        ] {
            assert_eq!(cell(text), format!("\"'{text}\""));
        }
        assert_eq!(cell("\t=1\r\n=2"), r#""'\t=1\r\n=2""#);
        assert_eq!(cell(r#"{"a":"b;c; =1"}"#), r#""{""a"":""b;c;' =1""}""#);
        assert_eq!(cell("Mary"), "\"Mary\"");
    }

    #[test]
    fn turn_of_direction_is_spelled_out() {
        assert_eq!(escaped("a\u{202e}\u{2067}ä"), r"a\u202e\u2067ä");
        assert_eq!(cell("a\u{202e}"), r#""a\u202e""#);
    }

    #[test]
    fn decoded_value_stays_json() {
        let json = "{\"a\":\t\"\\u0000\u{7f}\u{9b}\u{202e}\\t\"}";
        let mut decoded = Decoded::plain(b"", Format::Auto);
        decoded.json = Some(json);
        let shown = escaped(&column_text(&decoded));
        assert_eq!(shown, r#"{"a": "\u0000\u007f\u009b\u202e\t"}"#);
        let parsed = |text: &str| serde_json::from_str::<serde_json::Value>(text).unwrap();
        assert_eq!(parsed(&shown), parsed(json));
    }

    #[test]
    fn text_with_an_escape_character_is_no_binary_data() {
        let shown = |bytes: &[u8]| escaped(&column_text(&Decoded::plain(bytes, Format::Auto)));
        assert_eq!(shown(b"key\x1b[2J"), r"key\u001b[2J");
        for binary in [&b"\0\0\0\x1b"[..], b"\x1bA", b"\n\x03Ada", b"key\x1b\xff"] {
            assert_eq!(shown(binary), hex(binary));
        }
    }
}
