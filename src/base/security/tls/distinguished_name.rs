//! Decodes the subjects and issuers of certificates, for every use: principals, hosts and comparisons. Pure.
//!
//! A second decoder would let a name mean one thing to a check and another to an ACL.

use unicode_normalization::UnicodeNormalization;
use x509_parser::x509::X509Name;

use super::der::{self, DerElement};

const COMMON_NAME: &str = "2.5.4.3";
const EMAIL_ADDRESS: &str = "1.2.840.113549.1.9.1";
const KEYWORDS: [(&str, &str); 9] = [
    (COMMON_NAME, "CN"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "STREET"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("0.9.2342.19200300.100.1.1", "UID"),
    ("0.9.2342.19200300.100.1.25", "DC"),
];

const UTF8_STRING: u8 = 0x0c;
const PRINTABLE_STRING: u8 = 0x13;
const T61_STRING: u8 = 0x14;
const IA5_STRING: u8 = 0x16;
const GENERAL_STRING: u8 = 0x1b;
const UNIVERSAL_STRING: u8 = 0x1c;
const BMP_STRING: u8 = 0x1e;

struct NameAttribute<'a> {
    oid: String,
    value: DerElement<'a>,
}

impl NameAttribute<'_> {
    fn keyword(&self) -> Option<&'static str> {
        let known = KEYWORDS.iter().find(|(oid, _)| *oid == self.oid);
        known.map(|(_, keyword)| *keyword)
    }

    fn text(&self) -> Option<String> {
        let DerElement { tag, content, .. } = self.value;
        let latin1 = |_| content.iter().copied().map(char::from).collect();
        match tag {
            BMP_STRING => {
                let units = content
                    .chunks(2)
                    .map(|unit| unit.try_into().ok().map(u16::from_be_bytes));
                String::from_utf16(&units.collect::<Option<Vec<_>>>()?).ok()
            }
            UNIVERSAL_STRING => content
                .chunks(4)
                .map(|unit| char::from_u32(u32::from_be_bytes(unit.try_into().ok()?)))
                .collect(),
            UTF8_STRING | PRINTABLE_STRING | T61_STRING | IA5_STRING | GENERAL_STRING => {
                Some(String::from_utf8(content.to_vec()).unwrap_or_else(latin1))
            }
            _ => None,
        }
    }

    fn printed(&self) -> String {
        // As in Java, the value is hexadecimal if the attribute has no keyword or holds a UniversalString.
        let is_written_as_text = self.keyword().is_some() && self.value.tag != UNIVERSAL_STRING;
        let value = match self.text() {
            Some(text) if is_written_as_text => escape(&text),
            _ => hexadecimal(self.value.encoded),
        };
        format!("{}={value}", self.keyword().unwrap_or(&self.oid))
    }

    /// The form in which Java compares the attribute. Java applies `fold` only to a UTF8String or a
    /// PrintableString, and only if the attribute has a keyword.
    fn canonical(&self) -> (String, CanonicalValue) {
        let value = match self.keyword().is_some() && matches!(self.value.tag, UTF8_STRING | PRINTABLE_STRING)
        {
            true => CanonicalValue::Folded(fold(&String::from_utf8_lossy(self.value.content))),
            false => CanonicalValue::Encoded(self.value.encoded.to_vec()),
        };
        (self.oid.clone(), value)
    }

    /// Errs on the side of equality: the values may agree as raw bytes or as decoded texts.
    fn may_equal(&self, other: &Self) -> bool {
        // NFKD can bring out capitals and blanks, which Java would keep. A second folding removes them, so
        // that more values count as equal.
        let may_fold_alike = |one: &str, other: &str| fold(&fold(one)) == fold(&fold(other));
        let [own_bytes, other_bytes] = [self, other].map(|one| String::from_utf8_lossy(one.value.content));
        let may_texts_agree = || match (self.text(), other.text()) {
            (Some(own_text), Some(other_text)) => may_fold_alike(&own_text, &other_text),
            _ => false,
        };
        self.oid == other.oid && (may_fold_alike(&own_bytes, &other_bytes) || may_texts_agree())
    }
}

/// Returns the attributes of each relative name. The most general comes first.
fn relative_names<'a>(name: &'a X509Name<'_>) -> Option<Vec<Vec<NameAttribute<'a>>>> {
    let attribute = |pair: DerElement<'a>| {
        let [oid, value] = der::fields(pair.encoded)?;
        let oid = oid.object_identifier()?;
        Some(NameAttribute { oid, value })
    };
    let attributes = |set: DerElement<'a>| der::children(set.encoded)?.into_iter().map(attribute).collect();
    der::children(name.as_raw())?
        .into_iter()
        .map(attributes)
        .collect()
}

/// Writes the name as Java's `X500Principal.getName` does. ACLs and `super.users` hold this text.
pub(super) fn rfc2253(name: &X509Name<'_>) -> String {
    let Some(parts) = relative_names(name) else {
        return hexadecimal(name.as_raw());
    };
    let printed =
        |part: &Vec<NameAttribute<'_>>| Vec::from_iter(part.iter().map(NameAttribute::printed)).join("+");
    Vec::from_iter(parts.iter().rev().map(printed)).join(",")
}

/// Returns the most specific common name.
pub(super) fn common_name(name: &X509Name<'_>) -> Option<String> {
    let parts = relative_names(name)?;
    let mut attributes = parts.iter().rev().flatten();
    attributes.find(|attribute| attribute.oid == COMMON_NAME)?.text()
}

pub(super) fn email_addresses(name: &X509Name<'_>) -> Vec<String> {
    let attributes = relative_names(name).into_iter().flatten().flatten();
    let addresses = attributes.filter(|attribute| attribute.oid == EMAIL_ADDRESS);
    addresses.filter_map(|address| address.text()).collect()
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum CanonicalValue {
    Folded(String),
    Encoded(Vec<u8>),
}

/// The sorted attributes of one relative name.
pub(super) type CanonicalPart = Vec<(String, CanonicalValue)>;

/// Java takes two names for equal if this returns the same parts for both. The most general part comes first.
pub(super) fn canonical(name: &X509Name<'_>) -> Vec<CanonicalPart> {
    let Some(parts) = relative_names(name) else {
        return vec![vec![(
            String::new(),
            CanonicalValue::Encoded(name.as_raw().to_vec()),
        )]];
    };
    let sorted = |part: &Vec<NameAttribute<'_>>| {
        let mut attributes: CanonicalPart = part.iter().map(NameAttribute::canonical).collect();
        attributes.sort();
        attributes
    };
    parts.iter().map(sorted).collect()
}

/// False only if `name` is certainly not below `base`, in whatever type of string or form of Unicode. `base`
/// is a subtree that a name constraint excludes, so a doubt must count as a match.
pub(super) fn may_be_within(name: &X509Name<'_>, base: &X509Name<'_>) -> bool {
    let (Some(name), Some(base)) = (relative_names(name), relative_names(base)) else {
        return true;
    };
    name.len() >= base.len()
        && name.iter().zip(&base).all(|(own, base)| {
            own.len() == base.len()
                && base
                    .iter()
                    .all(|wanted| own.iter().any(|own| own.may_equal(wanted)))
        })
}

/// Folds blanks, case and forms of Unicode, in the order of Java's canonical names.
fn fold(text: &str) -> String {
    let words = text.trim_matches(|letter: char| letter <= ' ').split(' ');
    let words: Vec<_> = words.filter(|word| !word.is_empty()).collect();
    words.join(" ").to_uppercase().to_lowercase().nfkd().collect()
}

fn hexadecimal(bytes: &[u8]) -> String {
    bytes
        .iter()
        .fold("#".to_owned(), |text, byte| text + &format!("{byte:02x}"))
}

fn escape(text: &str) -> String {
    const BLANKS: [char; 2] = [' ', '\r'];
    // Blanks at the start and at the end are escaped, so this is the range between them.
    let leading_blanks = text.len() - text.trim_start_matches(BLANKS).len();
    let inner = leading_blanks..text.trim_end_matches(BLANKS).len();
    let mut escaped = String::new();
    for (position, letter) in text.char_indices() {
        if letter == '\0' {
            escaped.push_str("\\00");
        } else if ",=+<>#;\"\\".contains(letter) || !inner.contains(&position) {
            escaped.extend(['\\', letter]);
        } else {
            escaped.push(letter);
        }
    }
    escaped
}
