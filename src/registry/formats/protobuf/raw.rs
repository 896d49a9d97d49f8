//! Shows a Protobuf message without its schema, as JSON with the numbers of the fields as keys. Pure.

use std::fmt::Write;
use std::iter::from_fn;

use super::super::data::{DataError, Fallible, LEVELS_MAX, Output, Work};
use super::layout::{next_field, read_indexes};
use super::wire::Payload;

/// `has_indexes` is true if message indexes come first. All bytes must belong to a field.
pub(crate) fn decode_raw_protobuf(
    mut bytes: &[u8],
    has_indexes: bool,
    out: &mut String,
) -> Result<(), DataError> {
    let (mut out, mut work) = (Output::new(out, bytes), Work::for_input(bytes.len()));
    if has_indexes {
        read_indexes(&mut bytes, drop)?;
    }
    match message(&mut out, &mut work, bytes, 0)? {
        true => out.check_room(0),
        false => Err(DataError::new("is not a Protobuf message")),
    }
}

/// Returns false, and writes nothing, if the bytes are no message.
fn message(out: &mut Output<'_>, work: &mut Work, bytes: &[u8], level: usize) -> Fallible<bool> {
    let (mut rest, mut last, mut is_sorted) = (bytes, 0, true);
    while !rest.is_empty() {
        let Some((number, _)) = next_field(&mut rest) else {
            return Ok(false);
        };
        work.spend(8)?;
        (last, is_sorted) = (number, is_sorted && number >= last);
    }
    rest = bytes;
    let mut fields = from_fn(|| next_field(&mut rest));
    let mut sorted = Vec::new();
    if !is_sorted {
        sorted.extend(&mut fields);
        sorted.sort_by_key(|(number, _)| *number);
    }
    let (mut fields, mut open) = (sorted.into_iter().chain(fields).peekable(), None);
    out.text.push('{');
    while let Some((number, payload)) = fields.next() {
        let has_more = fields.peek().is_some_and(|(next, _)| *next == number);
        out.separate();
        if open.is_none() {
            out.text.push('"');
            out.integer(number.into());
            out.text.push_str(if has_more { "\":[" } else { "\":" });
        }
        value(out, work, payload, level + 2)?;
        if open.is_some() && !has_more {
            out.text.push(']');
        }
        open = has_more.then_some(number);
    }
    out.text.push('}');
    Ok(true)
}

fn value(out: &mut Output<'_>, work: &mut Work, payload: Payload<'_>, level: usize) -> Fallible {
    out.check_room(0)?;
    match payload {
        // A number with its highest bit set is far more often negative than huge.
        Payload::Number(number) => out.integer(number as i64),
        Payload::Fixed32(bits) => _ = write!(out.text, "\"{bits:#010x}\""),
        Payload::Fixed64(bits) => _ = write!(out.text, "\"{bits:#018x}\""),
        Payload::Bytes(bytes) | Payload::Group(bytes) => {
            work.spend(bytes.len() / 32)?;
            let is_unreadable = |letter: char| letter.is_control() && !matches!(letter, '\t' | '\n' | '\r');
            let is_text = payload.wire_type() == 2
                && str::from_utf8(bytes).is_ok_and(|text| !text.contains(is_unreadable));
            // The tags of field 1 are the bytes of a tab and of line ends.
            let may_be_message =
                level < LEVELS_MAX && (!is_text || bytes.first().is_some_and(u8::is_ascii_control));
            if !(may_be_message && message(out, work, bytes, level)?) {
                return if is_text {
                    out.string(bytes)
                } else {
                    out.base64(bytes)
                };
            }
        }
    }
    Ok(())
}
