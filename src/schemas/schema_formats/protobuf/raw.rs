//! Shows a Protobuf message without its schema, as JSON with the numbers of the fields as keys. Pure. For
//! example, the bytes `08 01 08 02 12 02 68 69` become `{"1":[1,2],"2":"hi"}`.

use std::fmt::Write;
use std::iter::from_fn;

use super::super::data::{DataError, Fallible, LEVELS_MAX, Output, Work};
use super::layout::{next_field, read_indexes};
use super::wire::Payload;

/// What a field costs of the budget `Work`, and how many bytes of a payload cost one step more.
const STEPS_PER_FIELD: usize = 8;
const BYTES_PER_STEP: usize = 32;

/// `has_indexes` is true if the bytes begin with message indexes, which name a type of the schema and are
/// skipped here. All other bytes must belong to a field.
pub fn decode_raw_protobuf(mut bytes: &[u8], has_indexes: bool, out: &mut String) -> Result<(), DataError> {
    let (mut out, mut work) = (Output::new(out, bytes), Work::for_input(bytes.len()));
    if has_indexes {
        read_indexes(&mut bytes, drop)?;
    }
    match try_write_message(&mut out, &mut work, bytes, 0)? {
        // With 0, this fails only if the JSON is already longer than its limit.
        true => out.check_room(0),
        false => Err(DataError::new("is not a Protobuf message")),
    }
}

/// Returns false, and writes nothing, if the bytes are no message.
fn try_write_message(out: &mut Output<'_>, work: &mut Work, bytes: &[u8], level: usize) -> Fallible<bool> {
    // The first pass checks that all bytes are fields, and learns whether their numbers ascend.
    let (mut rest, mut last, mut is_sorted) = (bytes, 0, true);
    while !rest.is_empty() {
        let Some((number, _)) = next_field(&mut rest) else {
            return Ok(false);
        };
        work.spend(STEPS_PER_FIELD)?;
        (last, is_sorted) = (number, is_sorted && number >= last);
    }
    // The second pass writes the fields in the order of their numbers.
    rest = bytes;
    let mut fields = from_fn(|| next_field(&mut rest));
    let mut sorted = Vec::new();
    if !is_sorted {
        sorted.extend(&mut fields);
        sorted.sort_by_key(|(number, _)| *number);
    }
    // Either `sorted` has taken all fields, or it is empty and they are read without allocating.
    let mut fields = sorted.into_iter().chain(fields).peekable();
    // The values of a number that occurs several times form an array.
    let mut is_in_array = false;
    out.text.push('{');
    while let Some((number, payload)) = fields.next() {
        let has_more = fields.peek().is_some_and(|(next, _)| *next == number);
        out.separate();
        if !is_in_array {
            out.text.push('"');
            out.integer(number.into());
            out.text.push_str(if has_more { "\":[" } else { "\":" });
        }
        // The object is one level of JSON, and the array that may lie in it is another.
        write_value(out, work, payload, level + 2)?;
        if is_in_array && !has_more {
            out.text.push(']');
        }
        is_in_array = has_more;
    }
    out.text.push('}');
    Ok(true)
}

fn write_value(out: &mut Output<'_>, work: &mut Work, payload: Payload<'_>, level: usize) -> Fallible {
    out.check_room(0)?;
    match payload {
        // A number with its highest bit set is far more often negative than huge.
        Payload::Number(number) => out.integer(number as i64),
        Payload::Fixed32(bits) => _ = write!(out.text, "\"{bits:#010x}\""),
        Payload::Fixed64(bits) => _ = write!(out.text, "\"{bits:#018x}\""),
        // Without a schema, bytes may be a text, a nested message or binary data, so the content decides.
        Payload::Bytes(bytes) | Payload::Group(bytes) => {
            work.spend(bytes.len() / BYTES_PER_STEP)?;
            let is_unreadable = |letter: char| letter.is_control() && !matches!(letter, '\t' | '\n' | '\r');
            let is_text = matches!(payload, Payload::Bytes(_))
                && str::from_utf8(bytes).is_ok_and(|text| !text.contains(is_unreadable));
            // A tab and the line ends are also tags of field 1, so a text that begins so may be a message.
            let is_surely_text = is_text && !bytes.first().is_some_and(u8::is_ascii_control);
            if level < LEVELS_MAX && !is_surely_text && try_write_message(out, work, bytes, level)? {
                return Ok(());
            }
            return if is_text {
                out.string(bytes)
            } else {
                out.base64(bytes)
            };
        }
    }
    Ok(())
}
