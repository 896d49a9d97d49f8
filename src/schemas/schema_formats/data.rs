//! What all formats share to turn a record into JSON and back: errors, bounds and plain values. Pure.

use std::fmt::{self, Debug, Display, Write};
use std::str::FromStr;

use base64::Engine;
use base64::alphabet::{STANDARD, URL_SAFE};
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use base64::prelude::BASE64_STANDARD;

use super::value::{Value, quote};
use super::{SchemaError, shorten};

pub(super) const DATA_BYTES_MAX: usize = 32 << 20;
/// Callers put the JSON into JSON of their own, and `serde_json` reads only 128 levels.
pub(super) const LEVELS_MAX: usize = 100;
pub(super) const STEPS_MAX: usize = 32_000_000;
/// Once the path in an error has this length, its outer steps are replaced by an ellipsis.
const PATH_BYTES_MAX: usize = 200;
const TOO_MUCH_WORK: &str = "The value takes too much work with this schema";

pub(super) type Fallible<T = ()> = Result<T, DataError>;

/// How a Protobuf record is decoded. The other formats leave no choice.
#[derive(Debug, Clone, Copy, Default)]
pub struct Reading<'a> {
    /// A message that sets few of its many fields shows the defaults of only the fields with these names. Its
    /// cost then follows its bytes, and not the width of its schema.
    pub only_defaults: Option<&'a [String]>,
    /// The JSON will not be encoded again. So the message indexes may be missing or pass over maps, and one
    /// of Google's Values may hold NaN or an infinity, which looks like a string.
    pub is_view: bool,
}

/// Says in a whole sentence why a record or its JSON does not fit a schema.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{0}")]
pub struct DataError(Box<Fault>);

#[derive(Debug, Clone)]
struct Fault {
    /// Where the faulty value lies, such as `.items[2]`, or empty for the outermost value. `text` then
    /// continues a sentence about that value. An error made by `fatal` has no path, and its `text` is a
    /// sentence.
    path: Option<String>,
    text: String,
    /// What was found in the place of what `text` asks for.
    given: Option<String>,
}

impl Display for Fault {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let given = self.given.as_ref().map(|given| format!(", not {given}"));
        let text = self.text.clone() + &given.unwrap_or_default();
        match self.path.as_deref() {
            None => write!(out, "{text}."),
            Some("") => write!(out, "The value {text}."),
            Some(path) => write!(
                out,
                "The field {} {text}.",
                path.strip_prefix('.').unwrap_or(path)
            ),
        }
    }
}

impl DataError {
    #[cold]
    pub(super) fn new(predicate: impl Into<String>) -> Self {
        Self(Box::new(Fault {
            path: Some(String::new()),
            text: predicate.into(),
            given: None,
        }))
    }

    #[cold]
    pub(super) fn fatal(sentence: impl Into<String>) -> Self {
        Self(Box::new(Fault {
            path: None,
            text: sentence.into(),
            given: None,
        }))
    }

    pub(super) fn needs(what: impl Display, value: &Value) -> Self {
        let given = match value {
            Value::Null => "null".to_owned(),
            Value::Bool(flag) => flag.to_string(),
            Value::Number(text) => excerpt(text),
            Value::Text(text) => format!("\"{}\"", excerpt(text)),
            Value::List(_) => "an array".to_owned(),
            Value::Object(_) => "an object".to_owned(),
        };
        let mut error = Self::new(format!("needs {what}"));
        error.0.given = Some(given);
        error
    }

    /// For those who may not read the record.
    pub(super) fn without_value(mut self) -> Self {
        self.0.given = None;
        self
    }

    /// True if it is of no use to try another branch of the schema.
    pub(super) fn is_fatal(&self) -> bool {
        self.0.path.is_none()
    }

    pub(super) fn is_out_of_work(&self) -> bool {
        self.0.text == TOO_MUCH_WORK
    }

    pub(super) fn path_length(&self) -> usize {
        self.0.path.as_ref().map_or(0, String::len)
    }

    /// Says that the error lies in the member `name`. Steps are added from the inside outwards.
    pub(super) fn within(self, name: &str) -> Self {
        self.prepend_to_path(&format!(".{}", excerpt(name)))
    }

    /// Says that the error lies in this item of an array.
    pub(super) fn at(self, index: usize) -> Self {
        self.prepend_to_path(&format!("[{index}]"))
    }

    fn prepend_to_path(mut self, step: &str) -> Self {
        if let Some(path) = self.0.path.as_mut().filter(|path| !path.starts_with('…')) {
            path.insert_str(0, if path.len() < PATH_BYTES_MAX { step } else { "…" });
        }
        self
    }
}

/// The beginning of a text from a record or a schema, on one line, for an error message.
pub(super) fn excerpt(text: &str) -> String {
    let kept = shorten(text, 60);
    kept.replace(char::is_control, " ") + if kept.len() < text.len() { "…" } else { "" }
}

/// Names the first few of the things among which the user may choose.
pub(super) fn choices<'a>(names: impl Iterator<Item = &'a str>) -> String {
    const SHOWN: usize = 8;
    // If there is one more name, an ellipsis stands in its place.
    let names = names.take(SHOWN + 1).enumerate();
    Vec::from_iter(names.map(|(index, name)| excerpt(if index < SHOWN { name } else { "…" }))).join(", ")
}

pub(super) fn cut_off() -> DataError {
    DataError::new("is cut off or malformed")
}

pub(super) fn utf8(bytes: &[u8]) -> Fallible<&str> {
    str::from_utf8(bytes).map_err(|_| DataError::new("is not valid UTF-8"))
}

/// Most texts are short and ASCII, and this tells that several times as fast as `utf8`.
#[inline]
pub(super) fn check_utf8(bytes: &[u8]) -> Fallible {
    match bytes.is_ascii() {
        true => Ok(()),
        false => utf8(bytes).map(drop),
    }
}

pub(super) fn undefined() -> DataError {
    DataError::fatal("A type of the schema is not defined")
}

pub(super) fn too_deep() -> DataError {
    DataError::fatal(format!("The value is nested more than {LEVELS_MAX} levels deep"))
}

pub(super) fn deeper(level: usize) -> Fallible<usize> {
    if level < LEVELS_MAX {
        Ok(level + 1)
    } else {
        Err(too_deep())
    }
}

pub(super) fn check_length(bytes: usize) -> Fallible {
    if bytes > DATA_BYTES_MAX {
        return Err(DataError::fatal("The value is longer than 32 MiB"));
    }
    Ok(())
}

/// What one record may still cost. A step is about one look-up in a map.
pub(super) struct Work(pub usize);

impl Work {
    /// The budget for a single input: a generous fixed part, and some steps for each of its bytes.
    pub(super) fn for_input(bytes: usize) -> Self {
        Self(bytes.saturating_mul(32).saturating_add(2_000_000).min(STEPS_MAX))
    }

    /// The budget for decoding a record of a batch. Its fixed part is small, because one batch can hold a
    /// million tiny records.
    pub(super) fn for_record(bytes: usize) -> Self {
        Self(bytes.saturating_mul(64).saturating_add(512).min(STEPS_MAX))
    }

    /// The budget for checking a record. Its fixed part must suffice for a small value that is tried against
    /// many branches, so the caller bounds the sum of a batch.
    pub(super) fn for_check(bytes: usize, steps_max: usize) -> Self {
        Self(bytes.saturating_mul(64).saturating_add(100_000).min(steps_max))
    }

    #[inline]
    pub(super) fn spend(&mut self, steps: usize) -> Fallible {
        let left = self.0.checked_sub(steps);
        self.0 = left.ok_or_else(|| DataError::fatal(TOO_MUCH_WORK))?;
        Ok(())
    }
}

/// The JSON of one record. A few bytes of input can stand for any number of nulls, so the length of the JSON
/// has a bound, which grows with the length of the input.
pub(super) struct Output<'a> {
    pub text: &'a mut String,
    /// The length that `text` had before this record. It does not count towards `bytes_max`.
    start: usize,
    bytes_max: usize,
}

impl<'a> Output<'a> {
    pub(super) fn new(text: &'a mut String, input: &[u8]) -> Self {
        let bytes_max = input
            .len()
            .saturating_mul(200)
            .saturating_add(1 << 20)
            .min(DATA_BYTES_MAX);
        Self {
            start: text.len(),
            text,
            bytes_max,
        }
    }

    pub(super) fn check_room(&self, bytes: usize) -> Fallible {
        if self.text.len() + bytes > self.start + self.bytes_max {
            return Err(DataError::fatal(format!(
                "The JSON would be longer than {} bytes",
                self.bytes_max
            )));
        }
        Ok(())
    }

    /// Begins an item of an array, or a member of an object.
    pub(super) fn separate(&mut self) {
        if !self.text.ends_with(['[', '{']) {
            self.text.push(',');
        }
    }

    pub(super) fn string(&mut self, bytes: &[u8]) -> Fallible {
        self.check_room(bytes.len())?;
        quote(self.text, utf8(bytes)?);
        Ok(())
    }

    pub(super) fn base64(&mut self, bytes: &[u8]) -> Fallible {
        self.check_room(bytes.len())?;
        self.text.push('"');
        BASE64_STANDARD.encode_string(bytes, self.text);
        self.text.push('"');
        Ok(())
    }

    pub(super) fn integer(&mut self, number: i64) {
        if number < 0 {
            self.text.push('-');
        }
        write_digits(self.text, number.unsigned_abs(), 1);
    }

    pub(super) fn float(&mut self, number: impl Into<f64> + Debug + Copy) {
        write_float(self.text, number);
    }
}

/// JSON has no number for NaN or an infinity, so those become strings. `Debug` keeps the `.0` of `1.0`.
/// A finite number is printed in its own type, since a widened `f32` would show further digits.
pub fn write_float(out: &mut String, number: impl Into<f64> + Debug + Copy) {
    match number.into() {
        wide if wide.is_finite() => _ = write!(out, "{number:?}"),
        f64::INFINITY => out.push_str("\"Infinity\""),
        f64::NEG_INFINITY => out.push_str("\"-Infinity\""),
        _ => out.push_str("\"NaN\""),
    }
}

/// Writes `number` with leading zeros up to `width` digits. This is several times as fast as `write!`.
pub(super) fn write_digits(out: &mut String, mut number: u64, width: usize) {
    // The digits are collected with the lowest first.
    let (mut digits, mut count) = ([b'0'; 20], 0);
    for digit in &mut digits {
        if number == 0 {
            break;
        }
        *digit += (number % 10) as u8;
        (number, count) = (number / 10, count + 1);
    }
    for digit in digits.iter().take(count.max(width)).rev() {
        // The mask changes no digit, but shows the compiler that the character takes one byte.
        out.push(char::from(digit & 127));
    }
}

/// A name in quotes, with the colon that follows it.
pub(super) fn key_of(name: &str) -> String {
    let mut key = String::new();
    quote(&mut key, name);
    key + ":"
}

pub(super) fn read_json(json: &str) -> Fallible<Value> {
    check_length(json.len())?;
    Value::parse(json).map_err(|error| match error {
        SchemaError::Invalid(why) => DataError::fatal(why),
        SchemaError::TooLarge(_) => DataError::fatal("The JSON is nested too deeply or has too many values"),
    })
}

pub(super) fn read_base64(value: &Value) -> Fallible<Vec<u8>> {
    const CONFIG: GeneralPurposeConfig =
        GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent);
    const ENGINES: [GeneralPurpose; 2] = [
        GeneralPurpose::new(&STANDARD, CONFIG),
        GeneralPurpose::new(&URL_SAFE, CONFIG),
    ];
    let bytes = value
        .text()
        .and_then(|text| ENGINES.iter().find_map(|engine| engine.decode(text).ok()));
    bytes.ok_or_else(|| DataError::needs("bytes in Base64", value))
}

/// Reads `value` as a float: either one of the strings "NaN", "Infinity" and "-Infinity", or a finite number.
/// The caller passes the digits of `value` as `text`, or `None` if its format takes no number from that kind
/// of JSON value.
pub(super) fn read_float<T: FromStr + Into<f64> + Copy>(text: Option<&str>, value: &Value) -> Fallible<T> {
    let number = match value.text() {
        Some(word @ ("NaN" | "Infinity" | "-Infinity")) => word.parse::<T>().ok(),
        // A number that is too large parses as infinite, and is refused.
        _ => text
            .and_then(|text| text.parse::<T>().ok())
            .filter(|number| (*number).into().is_finite()),
    };
    number.ok_or_else(|| DataError::needs(format_args!("a float of {} bits", 8 * size_of::<T>()), value))
}

#[inline]
pub(super) fn varint(bytes: &mut &[u8]) -> Option<u64> {
    let mut value = 0;
    for shift in (0..64).step_by(7) {
        let byte = *bytes.split_off_first()?;
        value |= u64::from(byte & 127) << shift;
        if byte < 128 {
            return Some(value);
        }
    }
    None
}

pub(super) fn put_varint(out: &mut Vec<u8>, mut value: u64) {
    while value >= 128 {
        out.push(value as u8 | 128);
        value >>= 7;
    }
    out.push(value as u8);
}

pub(super) fn zigzag(number: i64) -> u64 {
    ((number << 1) ^ (number >> 63)) as u64
}

pub(super) fn unzigzag(number: u64) -> i64 {
    (number >> 1) as i64 ^ -((number & 1) as i64)
}

#[cfg(test)]
#[path = "data_test.rs"]
mod tests;
