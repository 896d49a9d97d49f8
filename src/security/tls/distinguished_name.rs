//! Writes the subject of a certificate as Java's `X500Principal.getName` does (RFC 2253). Pure.
//!
//! ACLs and `super.users` hold this text, so it must be the same to the letter.

use x509_parser::asn1_rs::Oid;
use x509_parser::x509::X509Name;

use super::der::{self, DerElement};

const KEYWORDS: [(&str, &str); 9] = [
    ("2.5.4.3", "CN"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "STREET"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("0.9.2342.19200300.100.1.1", "UID"),
    ("0.9.2342.19200300.100.1.25", "DC"),
];

/// UTF8String, PrintableString, T61String, IA5String and GeneralString.
const BYTE_STRINGS: [u8; 5] = [0x0c, 0x13, 0x14, 0x16, 0x1b];
const BMP_STRING: u8 = 0x1e;

pub(super) fn rfc2253(name: &X509Name<'_>) -> String {
    let mut parts = relative_names(name);
    parts.reverse();
    parts.join(",")
}

/// Two names are the same if these parts are. The most general part comes first.
pub(super) fn canonical(name: &X509Name<'_>) -> Vec<String> {
    let fold = |part: &String| {
        part.to_lowercase()
            .split_whitespace()
            .collect::<Vec<_>>()
            .join(" ")
    };
    relative_names(name).iter().map(fold).collect()
}

fn relative_names(name: &X509Name<'_>) -> Vec<String> {
    let relative_name = |set: &DerElement<'_>| {
        let attributes: Option<Vec<_>> = der::children(set.encoded)?.iter().map(attribute).collect();
        Some(attributes?.join("+"))
    };
    der::children(name.as_raw())
        .and_then(|sets| sets.iter().map(relative_name).collect())
        .unwrap_or_else(|| vec![hexadecimal(name.as_raw())])
}

fn attribute(pair: &DerElement<'_>) -> Option<String> {
    let [oid, value] = der::fields(pair.encoded)?;
    let oid = Oid::new(oid.content.into()).to_id_string();
    let Some((_, keyword)) = KEYWORDS.iter().find(|(known, _)| *known == oid) else {
        return Some(format!("{oid}={}", hexadecimal(value.encoded)));
    };
    let text = text_of(value).map_or_else(|| hexadecimal(value.encoded), |text| escape(&text));
    Some(format!("{keyword}={text}"))
}

fn text_of(value: DerElement<'_>) -> Option<String> {
    if value.tag == BMP_STRING {
        let units = value
            .content
            .chunks(2)
            .map(|unit| unit.try_into().ok().map(u16::from_be_bytes));
        return String::from_utf16(&units.collect::<Option<Vec<_>>>()?).ok();
    }
    let latin1 = |_| value.content.iter().copied().map(char::from).collect();
    BYTE_STRINGS
        .contains(&value.tag)
        .then(|| String::from_utf8(value.content.to_vec()).unwrap_or_else(latin1))
}

fn hexadecimal(bytes: &[u8]) -> String {
    bytes
        .iter()
        .fold("#".to_owned(), |text, byte| text + &format!("{byte:02x}"))
}

fn escape(text: &str) -> String {
    const BLANKS: [char; 2] = [' ', '\r'];
    let inner = text.len() - text.trim_start_matches(BLANKS).len()..text.trim_end_matches(BLANKS).len();
    let mut escaped = String::new();
    for (position, letter) in text.char_indices() {
        match letter {
            '\0' => escaped.push_str("\\00"),
            _ if ",=+<>#;\"\\".contains(letter) || !inner.contains(&position) => {
                escaped.extend(['\\', letter])
            }
            _ => escaped.push(letter),
        }
    }
    escaped
}
