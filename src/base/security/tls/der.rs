//! Takes DER apart where the exact bytes of an element are needed, and puts small values together. Pure.

use x509_parser::asn1_rs::{Any, FromDer, Oid};
use x509_parser::certificate::X509Certificate;

pub(super) const INTEGER: u8 = 0x02;
pub(super) const OCTET_STRING: u8 = 0x04;
const OBJECT_IDENTIFIER: u8 = 0x06;
pub(super) const SEQUENCE: u8 = 0x30;
pub(super) const NULL: &[u8] = &[0x05, 0];

#[derive(Clone, Copy)]
pub(super) struct DerElement<'a> {
    pub tag: u8,
    pub content: &'a [u8],
    /// The tag, the length and the content.
    pub encoded: &'a [u8],
}

impl<'a> DerElement<'a> {
    /// Returns the dotted form.
    pub(super) fn object_identifier(&self) -> Option<String> {
        (self.tag == OBJECT_IDENTIFIER).then(|| Oid::new(self.content.into()).to_id_string())
    }

    /// Returns the big-endian bytes without leading zeros. As in Java's keys, the top bit is not taken for a
    /// sign.
    pub(super) fn unsigned_integer(&self) -> Option<&'a [u8]> {
        let zeros = self.content.iter().take_while(|digit| **digit == 0).count();
        (self.tag == INTEGER).then(|| &self.content[zeros..])
    }

    /// Returns `None` for a number that is too large, or negative, as the top bit of its first byte shows.
    pub(super) fn small_integer(&self) -> Option<u16> {
        if !matches!(self.content, [0..=0x7f, ..]) {
            return None;
        }
        match *self.unsigned_integer()? {
            [] => Some(0),
            [low] => Some(u16::from(low)),
            [high, low] => Some(u16::from_be_bytes([high, low])),
            _ => None,
        }
    }
}

/// Cuts off what follows the first element, as Java does when it reads one from a file.
pub(super) fn without_trailer(bytes: &[u8]) -> &[u8] {
    Any::from_der(bytes).map_or(bytes, |(trailer, _)| &bytes[..bytes.len() - trailer.len()])
}

/// Returns the elements of a SEQUENCE or SET.
pub(super) fn children(encoded: &[u8]) -> Option<Vec<DerElement<'_>>> {
    let (_, parent) = Any::from_der(encoded).ok()?;
    let mut rest = parent.data;
    let mut elements = Vec::new();
    while let Some(&tag) = rest.first() {
        let (behind, element) = Any::from_der(rest).ok()?;
        elements.push(DerElement {
            tag,
            content: element.data,
            encoded: &rest[..rest.len() - behind.len()],
        });
        rest = behind;
    }
    Some(elements)
}

/// Returns the first `N` elements of a SEQUENCE.
pub(super) fn fields<const N: usize>(encoded: &[u8]) -> Option<[DerElement<'_>; N]> {
    children(encoded)?.first_chunk().copied()
}

pub(super) fn encode(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let content = parts.concat();
    let length = content.len().to_be_bytes();
    let zero_bytes = content.len().leading_zeros() as usize / 8;
    let digits = &length[zero_bytes..];
    // A length below 128 is one byte. A longer one follows a byte with the top bit and its number of bytes.
    match content.len() {
        short @ ..0x80 => [&[tag, short as u8][..], &content].concat(),
        _ => [&[tag, 0x80 | digits.len() as u8][..], digits, &content].concat(),
    }
}

pub(super) fn certificate(encoded: &[u8]) -> Option<X509Certificate<'_>> {
    let (rest, certificate) = X509Certificate::from_der(encoded).ok()?;
    rest.is_empty().then_some(certificate)
}
