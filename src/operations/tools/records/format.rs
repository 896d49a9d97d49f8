//! The formats of a key or a value, and the bytes of a text in one of them. Pure.

use std::fmt::Write;
use std::str::FromStr;

use super::json_text;
use kavka_record::framing::SchemaId;
use kavka_schema_formats::{DataError, write_float};

/// The numbers are big-endian, as Kafka's serializers write them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    /// By the schema that the bytes name, or that their internal topic has. Other bytes stay as they are.
    Auto,
    Text,
    /// It is decoded like `Auto`, and is checked when it is written.
    Json,
    Hex,
    /// Protobuf's raw fields, for records that name no schema.
    Protobuf,
    Int16,
    Int32,
    Int64,
    Float32,
    Float64,
}

#[derive(Debug, thiserror::Error)]
pub enum EncodeError {
    #[error("It is not JSON: {0}.")]
    NotJson(#[from] serde_json::Error),
    #[error("It does not consist of pairs of hex digits.")]
    NotHex,
    #[error("It is not a number that fits the format {0}.")]
    NotNumber(&'static str),
    #[error("Protobuf can be written only with a schema.")]
    RawProtobuf,
    #[error("{0}")]
    NoSchema(String),
    #[error(
        "In this topic, the id {0} means another schema than in {1}, because each context has its own ids. If \
         the topic's readers use the context of that subject, add /contexts/NAME to the registry's URL."
    )]
    OtherContext(SchemaId, String),
    #[error(
        "The schema {0} has the rule {1} for writing, and kavka runs no rules. `kavka console-producer \
         --ignore-rules` sends records without them, so also without their encryption."
    )]
    WriteRule(SchemaId, String),
    #[error(transparent)]
    Unfit(#[from] DataError),
}

impl Format {
    /// Each format with its name in flags and URLs, and its label in the console. The order is that of the
    /// variants, which `name` relies on.
    pub const ALL: [(Self, &str, &str); 10] = [
        (Self::Auto, "auto", "Auto"),
        (Self::Text, "text", "Text"),
        (Self::Json, "json", "JSON"),
        (Self::Hex, "hex", "Hex"),
        (Self::Protobuf, "protobuf", "Raw Protobuf"),
        (Self::Int16, "int16", "Short (int16)"),
        (Self::Int32, "int32", "Integer (int32)"),
        (Self::Int64, "int64", "Long (int64)"),
        (Self::Float32, "float32", "Float (float32)"),
        (Self::Float64, "float64", "Double (float64)"),
    ];

    pub fn named(name: &str) -> Option<Self> {
        let found = Self::ALL
            .into_iter()
            .find(|(_, each, _)| each.eq_ignore_ascii_case(name));
        found.map(|(format, ..)| format)
    }

    pub fn name(self) -> &'static str {
        let (_, name, _) = Self::ALL[self as usize];
        name
    }

    pub fn is_writable(self) -> bool {
        !matches!(self, Self::Auto | Self::Protobuf)
    }

    pub fn encode(self, text: &str) -> Result<Vec<u8>, EncodeError> {
        match self {
            Self::Auto | Self::Text => Ok(text.into()),
            Self::Json => Ok(json_text::check(text).map(|()| text.into())?),
            Self::Hex => parse_hex(text).ok_or(EncodeError::NotHex),
            Self::Protobuf => Err(EncodeError::RawProtobuf),
            Self::Int16 => self.encode_number(text, i16::to_be_bytes),
            Self::Int32 => self.encode_number(text, i32::to_be_bytes),
            Self::Int64 => self.encode_number(text, i64::to_be_bytes),
            Self::Float32 => self.encode_number(text, f32::to_be_bytes),
            Self::Float64 => self.encode_number(text, f64::to_be_bytes),
        }
    }

    fn encode_number<T: FromStr, const N: usize>(
        self,
        text: &str,
        to_bytes: impl Fn(T) -> [u8; N],
    ) -> Result<Vec<u8>, EncodeError> {
        match text.trim().parse::<T>() {
            Ok(number) => Ok(to_bytes(number).to_vec()),
            Err(_) => Err(EncodeError::NotNumber(self.name())),
        }
    }

    /// Appends the number as JSON. Returns `None` unless this is the format of a number of that length.
    pub(super) fn write_number(self, bytes: &[u8], out: &mut String) -> Option<()> {
        match self {
            Self::Int16 => write!(out, "{}", i16::from_be_bytes(bytes.try_into().ok()?)).ok(),
            Self::Int32 => write!(out, "{}", i32::from_be_bytes(bytes.try_into().ok()?)).ok(),
            Self::Int64 => write!(out, "{}", i64::from_be_bytes(bytes.try_into().ok()?)).ok(),
            Self::Float32 => {
                write_float(out, f32::from_be_bytes(bytes.try_into().ok()?));
                Some(())
            }
            Self::Float64 => {
                write_float(out, f64::from_be_bytes(bytes.try_into().ok()?));
                Some(())
            }
            _ => None,
        }
    }
}

/// The bytes as text, if they are UTF-8 without other control characters than tabs and line ends.
pub fn readable(bytes: &[u8]) -> Option<&str> {
    str::from_utf8(bytes).ok().filter(|text| !text.contains(is_odd))
}

/// Like [`readable`], for a caller that spells out control characters. The text may also have the escape
/// character, as a terminal's colours do, if most of it is something else. Any other control character is
/// taken for a sign of binary data, because small numbers, Avro and Protobuf are often valid UTF-8.
pub fn readable_with_escapes(bytes: &[u8]) -> Option<&str> {
    let text = str::from_utf8(bytes).ok()?;
    let mut escape_count = 0_usize;
    for letter in text.chars().filter(|letter| is_odd(*letter)) {
        if letter != '\u{1b}' {
            return None;
        }
        escape_count += 1;
    }
    (escape_count == 0 || escape_count < text.len() - escape_count).then_some(text)
}

fn is_odd(letter: char) -> bool {
    letter.is_control() && !matches!(letter, '\t' | '\r' | '\n')
}

/// Pairs of hex digits, with a blank between them.
pub fn hex(bytes: &[u8]) -> String {
    let digit = |half: u8| char::from_digit(half.into(), 16).unwrap_or('0');
    bytes
        .iter()
        .flat_map(|byte| [' ', digit(byte >> 4), digit(byte & 15)])
        .skip(1)
        .collect()
}

/// Reads pairs of hex digits, with any blanks between them.
fn parse_hex(text: &str) -> Option<Vec<u8>> {
    let digits = text
        .chars()
        .filter(|letter| !letter.is_whitespace())
        .map(|letter| Some(letter.to_digit(16)? as u8));
    let digits = digits.collect::<Option<Vec<u8>>>()?;
    let (pairs, rest) = digits.as_chunks();
    rest.is_empty()
        .then(|| pairs.iter().map(|[high, low]| (high << 4) | low).collect())
}

#[cfg(test)]
mod format_test {
    use super::*;

    #[test]
    fn text_that_does_not_fit_its_format_is_refused() {
        for (format, text) in [
            (Format::Hex, "abc"),
            (Format::Hex, "+1"),
            (Format::Int16, "32768"),
        ] {
            assert!(format.encode(text).is_err(), "{text}");
        }
        for (format, name, _) in Format::ALL {
            assert_eq!((format.name(), Format::named(name)), (name, Some(format)));
        }
    }

    proptest::proptest! {
        #[test]
        fn hex_comes_back(bytes: Vec<u8>) {
            assert_eq!(parse_hex(&hex(&bytes)), Some(bytes));
        }
    }
}
