//! Kafka's deserializers of strings and numbers, which show bytes as Java's `toString` would. Pure.

use std::io::Write;

use uuid::Uuid;

use kavka_cluster_client::Properties;
use kavka_config::value::java_double;
use kavka_protocol::java_text;

const PACKAGE: &str = "org.apache.kafka.common.serialization.";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Deserializer {
    /// The bytes stay as they are.
    ByteArray,
    ByteBuffer,
    Bytes,
    String(Charset),
    Uuid(Charset),
    Boolean,
    Short,
    Integer,
    Long,
    Float,
    Double,
    Void,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Charset {
    Utf8,
    Ascii,
    Latin1,
    /// A byte-order mark chooses one of the next two.
    Utf16,
    Utf16BigEndian,
    Utf16LittleEndian,
}

impl Deserializer {
    /// The one that the formatter's property `{field}.deserializer` names.
    pub(super) fn of_field(properties: &Properties, field: &str) -> Result<Self, String> {
        let Some(class) = properties.text(&format!("{field}.deserializer")) else {
            return Ok(Self::ByteArray);
        };
        // Java configures a deserializer for keys or for values, and headers count as values. The encoding of
        // keys is `key.deserializer.key.deserializer.encoding`, or else
        // `key.deserializer.deserializer.encoding`.
        let side = if field == "key" { "key" } else { "value" };
        let encoding =
            |prefix: &str| properties.text(&format!("{field}.deserializer.{prefix}deserializer.encoding"));
        let charset = || Charset::named(encoding(&format!("{side}.")).or(encoding("")).unwrap_or("UTF-8"));
        let name = class
            .strip_prefix(PACKAGE)
            .and_then(|name| name.strip_suffix("Deserializer"));
        Ok(match name {
            Some("ByteArray") => Self::ByteArray,
            Some("ByteBuffer") => Self::ByteBuffer,
            Some("Bytes") => Self::Bytes,
            Some("String") => Self::String(charset()?),
            Some("UUID") => Self::Uuid(charset()?),
            Some("Boolean") => Self::Boolean,
            Some("Short") => Self::Short,
            Some("Integer") => Self::Integer,
            Some("Long") => Self::Long,
            Some("Float") => Self::Float,
            Some("Double") => Self::Double,
            Some("Void") => Self::Void,
            _ => {
                return Err(format!(
                    "The deserializer {class} is not built in, and kavka cannot load Java classes."
                ));
            }
        })
    }

    pub(super) fn write(self, bytes: &[u8], out: &mut Vec<u8>) -> Result<(), String> {
        let written = match self {
            Self::ByteArray => out.write_all(bytes),
            Self::String(Charset::Utf8) if std::str::from_utf8(bytes).is_ok() => out.write_all(bytes),
            Self::String(charset) => out.write_all(charset.decode(bytes).as_bytes()),
            Self::ByteBuffer => write!(out, "java.nio.HeapByteBuffer[pos=0 lim={0} cap={0}]", bytes.len()),
            Self::Bytes => bytes.iter().try_for_each(|byte| match byte {
                b' '..=b'~' if *byte != b'\\' => out.write_all(&[*byte]),
                _ => write!(out, "\\x{byte:02X}"),
            }),
            Self::Uuid(charset) => write!(
                out,
                "{}",
                java_uuid(&charset.decode(bytes)).ok_or("it is not a UUID")?
            ),
            Self::Boolean => match sized(bytes)? {
                [byte @ (0 | 1)] => write!(out, "{}", byte == 1),
                [byte] => return Err(format!("the byte {byte} is neither true nor false")),
            },
            Self::Short => write!(out, "{}", i16::from_be_bytes(sized(bytes)?)),
            Self::Integer => write!(out, "{}", i32::from_be_bytes(sized(bytes)?)),
            Self::Long => write!(out, "{}", i64::from_be_bytes(sized(bytes)?)),
            Self::Float => {
                // A cast to `f64` would show digits that the float never had, so it goes through its text.
                let shortest = f32::from_be_bytes(sized(bytes)?).to_string();
                write_double(shortest.parse().unwrap_or(f64::NAN), out)
            }
            Self::Double => write_double(f64::from_be_bytes(sized(bytes)?), out),
            Self::Void => return Err("VoidDeserializer takes no data".to_owned()),
        };
        written.map_err(|error| error.to_string())
    }
}

impl Charset {
    fn named(name: &str) -> Result<Self, String> {
        Ok(match name.to_ascii_uppercase().replace(['-', '_'], "").as_str() {
            "UTF8" => Self::Utf8,
            "USASCII" | "ASCII" => Self::Ascii,
            "ISO88591" | "LATIN1" => Self::Latin1,
            "UTF16" => Self::Utf16,
            "UTF16BE" => Self::Utf16BigEndian,
            "UTF16LE" => Self::Utf16LittleEndian,
            _ => {
                return Err(format!(
                    "The encoding {name} is not built in: use UTF-8, UTF-16 or ISO-8859-1."
                ));
            }
        })
    }

    fn decode(self, bytes: &[u8]) -> String {
        match (self, bytes) {
            (Self::Utf8, _) => java_text::decode(bytes),
            (Self::Latin1, _) => bytes.iter().copied().map(char::from).collect(),
            (Self::Ascii, _) => {
                let letter = |byte: &u8| {
                    if byte.is_ascii() {
                        char::from(*byte)
                    } else {
                        char::REPLACEMENT_CHARACTER
                    }
                };
                bytes.iter().map(letter).collect()
            }
            (Self::Utf16, [0xff, 0xfe, rest @ ..]) => decode_utf16(rest, u16::from_le_bytes),
            (Self::Utf16, [0xfe, 0xff, rest @ ..]) => decode_utf16(rest, u16::from_be_bytes),
            (Self::Utf16 | Self::Utf16BigEndian, _) => decode_utf16(bytes, u16::from_be_bytes),
            (Self::Utf16LittleEndian, _) => decode_utf16(bytes, u16::from_le_bytes),
        }
    }
}

fn decode_utf16(bytes: &[u8], unit_of: fn([u8; 2]) -> u16) -> String {
    let (pairs, odd_byte) = bytes.as_chunks::<2>();
    let letters = char::decode_utf16(pairs.iter().copied().map(unit_of));
    let mut text: String = letters
        .map(|letter| letter.unwrap_or(char::REPLACEMENT_CHARACTER))
        .collect();
    if !odd_byte.is_empty() {
        text.push(char::REPLACEMENT_CHARACTER);
    }
    text
}

fn sized<const N: usize>(bytes: &[u8]) -> Result<[u8; N], String> {
    bytes
        .try_into()
        .map_err(|_| format!("the deserializer needs {N} bytes, but there are {}", bytes.len()))
}

/// `java_double` spells an infinite number `inf`, as Rust does, but Java spells it `Infinity`.
fn write_double(number: f64, out: &mut Vec<u8>) -> std::io::Result<()> {
    out.write_all(java_double(number).replace("inf", "Infinity").as_bytes())
}

/// Reads a UUID as Java's `UUID.fromString` does. That takes five parts of any length, such as `1-2-3-4-5`,
/// and keeps the low bits of each.
fn java_uuid(text: &str) -> Option<Uuid> {
    let (mut parts, mut number) = (text.split('-'), 0u128);
    for bits in [32, 16, 16, 16, 48] {
        let part = i64::from_str_radix(parts.next()?, 16).ok()?;
        let low_bits = u128::from(part.unsigned_abs()) & ((1 << bits) - 1);
        number = (number << bits) | low_bits;
    }
    (parts.next().is_none() && text.len() <= 36).then(|| Uuid::from_u128(number))
}

#[cfg(test)]
mod deserializer_test {
    use super::*;

    proptest::proptest! {
        #[test]
        fn any_bytes_give_text_or_an_error(bytes: Vec<u8>, text in "[0-9a-f+-]{0,40}") {
            let charsets = [Charset::Utf8, Charset::Ascii, Charset::Latin1, Charset::Utf16];
            let texts = [charsets.map(Deserializer::String), charsets.map(Deserializer::Uuid)].concat();
            let others = [Deserializer::Bytes, Deserializer::Float, Deserializer::Boolean];
            for deserializer in texts.into_iter().chain(others) {
                let mut out = Vec::new();
                let _ = deserializer.write(&bytes, &mut out);
                let _ = deserializer.write(text.as_bytes(), &mut out);
                assert!(String::from_utf8(out).is_ok());
            }
        }
    }
}
