//! Turns a Protobuf message into JSON. Pure.
//!
//! Serializers write each field once and in the order of the numbers, which is read without allocating. Any
//! other message is first rewritten into that order.

use std::borrow::Cow;
use std::collections::HashMap;
use std::fmt::Write;

use super::super::clock::{Clock, seconds_of, write_fraction};
use super::super::data::{DataError, Fallible, Output, Work, cut_off, deeper, unzigzag, write_digits};
use super::super::decimal::Decimal;
use super::super::value::quote;
use super::Protobuf;
use super::layout::{
    Coding, Field, FieldType, Layout, Layouts, Presence, Special, UNKNOWN, next_field, read_indexes,
};
use super::wire::{self, Payload};

pub(super) const DURATION_SECONDS_MAX: u64 = 315_576_000_000;

impl Protobuf {
    /// Returns the full name of the message.
    pub(in super::super) fn decode(&self, mut bytes: &[u8], out: &mut Output<'_>) -> Fallible<&str> {
        let (layouts, work) = (self.layouts(), Work::for_record(bytes.len()));
        let (mut among, mut found) = (layouts.tree.as_slice(), None);
        read_indexes(&mut bytes, |index| {
            found = among.get(index);
            among = found.map_or(&[], |nest| &nest.nested);
        })?;
        let layout = found.map(|nest| layouts.get(nest.layout)).transpose()?;
        let layout = layout.filter(|layout| layout.special != Special::MapEntry);
        let layout =
            layout.ok_or_else(|| DataError::fatal("The message indexes name no message of the schema"))?;
        Decoder { layouts, out, work }.message(layout, bytes, 0)?;
        Ok(&layout.name)
    }
}

struct Decoder<'a, 'b> {
    layouts: &'a Layouts,
    out: &'a mut Output<'b>,
    work: Work,
}

/// Takes the next payload if it belongs to the field.
fn take<'a>(field: &Field, bytes: &mut &'a [u8]) -> Option<Payload<'a>> {
    let mut rest = *bytes;
    let (_, payload) = next_field(&mut rest).filter(|(number, payload)| field.takes(*number, *payload))?;
    *bytes = rest;
    Some(payload)
}

fn take_or_zero<'a>(field: &Field, bytes: &mut &'a [u8]) -> Payload<'a> {
    take(field, bytes).unwrap_or(field.of.zero())
}

/// True if the fields are in order, none replaces another, and the unknown ones come last.
fn is_in_order(layout: &Layout, mut bytes: &[u8]) -> Fallible<bool> {
    let (mut last, mut oneofs) = (0, 0u64);
    while !bytes.is_empty() {
        let (number, payload) = next_field(&mut bytes).ok_or_else(cut_off)?;
        let Some(field) = layout.field(number).filter(|field| field.takes(number, payload)) else {
            last = i32::MAX;
            continue;
        };
        let oneof = field.oneof.map_or(0, |oneof| 1 << (oneof % 64));
        if number < last || (number == last && field.presence != Presence::Repeated) || oneofs & oneof != 0 {
            return Ok(false);
        }
        (last, oneofs) = (number, oneofs | oneof);
    }
    Ok(true)
}

/// The last scalar counts, and so does the last field of a oneof. The parts of a message are merged.
fn put_in_order(layout: &Layout, mut bytes: &[u8]) -> Fallible<Vec<u8>> {
    let (mut known, mut unknown, mut oneofs) = (Vec::new(), Vec::new(), HashMap::new());
    let mut out = Vec::with_capacity(bytes.len());
    while !bytes.is_empty() {
        let (number, payload) = next_field(&mut bytes).ok_or_else(cut_off)?;
        let Some(field) = layout.field(number).filter(|field| field.takes(number, payload)) else {
            wire::put(&mut unknown, number, payload);
            continue;
        };
        if field.oneof.is_some() && oneofs.get(&field.oneof).is_none_or(|(set, _)| *set != number) {
            oneofs.insert(field.oneof, (number, known.len()));
        }
        known.push((known.len(), field, payload));
    }
    known.retain(|(place, field, _)| oneofs.get(&field.oneof).is_none_or(|(_, since)| place >= since));
    known.sort_unstable_by_key(|(place, field, _)| (field.number, *place));
    for parts in
        known.chunk_by(|one, next| one.1.number == next.1.number && one.1.presence != Presence::Repeated)
    {
        let merged = || {
            parts
                .iter()
                .map(|(.., part)| part.bytes())
                .collect::<Vec<_>>()
                .concat()
        };
        match parts {
            [_, .., (_, field, _)] if matches!(field.of, FieldType::Message(_)) => {
                wire::put(&mut out, field.number, Payload::Bytes(&merged()));
            }
            [_, .., (_, field, Payload::Group(_))] => {
                wire::put(&mut out, field.number, Payload::Group(&merged()))
            }
            [.., (_, field, last)] => wire::put(&mut out, field.number, *last),
            [] => {}
        }
    }
    out.extend(unknown);
    Ok(out)
}

impl Decoder<'_, '_> {
    fn in_order<'c>(&mut self, layout: &Layout, bytes: &'c [u8]) -> Fallible<Cow<'c, [u8]>> {
        if is_in_order(layout, bytes)? {
            return Ok(Cow::Borrowed(bytes));
        }
        // Each level has a copy of its own, so this bounds the memory.
        self.work.spend(bytes.len() / 2)?;
        put_in_order(layout, bytes).map(Cow::Owned)
    }

    fn message(&mut self, layout: &Layout, bytes: &[u8], level: usize) -> Fallible {
        self.work.spend(layout.fields.len() / 8)?;
        let ordered = self.in_order(layout, bytes)?;
        let mut rest = &*ordered;
        if layout.special != Special::Plain && self.special(layout, rest, level)? {
            return Ok(());
        }
        let level = deeper(level)?;
        self.out.text.push('{');
        let peek = |mut rest| next_field(&mut rest);
        let mut next = peek(rest);
        for field in &layout.fields {
            let is_there = next.is_some_and(|(number, payload)| field.takes(number, payload));
            if !is_there && field.presence == Presence::Required {
                return Err(DataError::new("is required but missing").within(&field.name));
            } else if is_there || (field.presence != Presence::Optional && !field.name.starts_with('[')) {
                self.out.separate();
                self.out.text.push_str(&field.key);
                self.field(field, &mut rest, level)
                    .map_err(|error| error.within(&field.name))?;
                next = if is_there { peek(rest) } else { next };
            }
        }
        if !rest.is_empty() {
            self.out.separate();
            let _ = write!(self.out.text, "\"{UNKNOWN}\":");
            self.out.base64(rest)?;
        }
        self.out.text.push('}');
        Ok(())
    }

    fn field(&mut self, field: &Field, rest: &mut &[u8], level: usize) -> Fallible {
        if field.presence != Presence::Repeated {
            return self.value(field.of, take_or_zero(field, rest), level);
        }
        let (level, entry, mut index) = (deeper(level)?, self.layouts.entry(field), 0);
        self.out.check_room(0)?;
        self.out.text.push(if entry.is_some() { '{' } else { '[' });
        let mut item = |this: &mut Self, payload: Payload<'_>| {
            this.out.separate();
            index += 1;
            match entry {
                Some(entry) => this.entry(entry, payload.bytes(), level),
                None => this
                    .value(field.of, payload, level)
                    .map_err(|error| error.at(index - 1)),
            }
        };
        while let Some(payload) = take(field, rest) {
            match payload {
                Payload::Bytes(mut packed) if field.of.can_be_packed() => {
                    while !packed.is_empty() {
                        item(
                            self,
                            wire::payload(&mut packed, field.of.zero().wire_type()).ok_or_else(cut_off)?,
                        )?;
                    }
                }
                _ => item(self, payload)?,
            }
        }
        self.out.text.push(if entry.is_some() { '}' } else { ']' });
        Ok(())
    }

    fn entry(
        &mut self,
        (layout, key, value): (&Layout, &Field, &Field),
        bytes: &[u8],
        level: usize,
    ) -> Fallible {
        let ordered = self.in_order(layout, bytes)?;
        let mut rest = &*ordered;
        let is_bare = matches!(key.of, FieldType::Bool | FieldType::Integer { bits: 32, .. });
        let (quote, start) = (if is_bare { "\"" } else { "" }, self.out.text.len());
        self.out.text.push_str(quote);
        self.value(key.of, take_or_zero(key, &mut rest), level)?;
        self.out.text.push_str(quote);
        let name = start + 1..self.out.text.len() - 1;
        self.out.text.push(':');
        let outcome = self.value(value.of, take_or_zero(value, &mut rest), level);
        outcome.map_err(|error| error.within(self.out.text.get(name).unwrap_or("")))
    }

    fn value(&mut self, of: FieldType, payload: Payload<'_>, level: usize) -> Fallible {
        self.out.check_room(0)?;
        let raw = payload.number();
        match of {
            FieldType::Message(index) | FieldType::Group(index) => {
                return self.message(self.layouts.get(index)?, payload.bytes(), level);
            }
            FieldType::Text => return self.out.string(payload.bytes()),
            FieldType::Bytes => return self.out.base64(payload.bytes()),
            FieldType::Bool => self.out.text.push_str(if raw == 0 { "false" } else { "true" }),
            FieldType::Float => self.out.float(f32::from_bits(raw as u32)),
            FieldType::Double => self.out.float(f64::from_bits(raw)),
            FieldType::Enum(index) => {
                let layout = self.layouts.get(index)?;
                match layout.symbols.get(&(raw as i32)) {
                    _ if raw as i32 == 0 && layout.special == Special::NullValue => {
                        self.out.text.push_str("null")
                    }
                    Some(symbol) => quote(self.out.text, symbol),
                    None => self.out.integer((raw as i32).into()),
                }
            }
            FieldType::Integer {
                bits: 32,
                is_signed,
                coding,
            } => self.out.integer(match coding {
                Coding::Zigzag => unzigzag((raw as u32).into()),
                _ if is_signed => (raw as i32).into(),
                _ => (raw as u32).into(),
            }),
            FieldType::Integer {
                is_signed, coding, ..
            } => {
                self.out.text.push('"');
                match coding {
                    Coding::Zigzag => self.out.integer(unzigzag(raw)),
                    _ if is_signed => self.out.integer(raw as i64),
                    _ => write_digits(self.out.text, raw, 1),
                }
                self.out.text.push('"');
            }
        }
        Ok(())
    }

    /// Returns false if the short form would lose something, so that the message is written as an object.
    fn special(&mut self, layout: &Layout, mut bytes: &[u8], level: usize) -> Fallible<bool> {
        if let (Special::Container | Special::Value, Some(first)) = (layout.special, layout.fields.first()) {
            let is_there = |field: &&Field| take(field, &mut { bytes }).is_some();
            let field = layout.fields.iter().find(is_there).unwrap_or(first);
            let raw = take_or_zero(field, &mut { bytes }).number();
            self.field(field, &mut bytes, level)?;
            let fits = if field.of == FieldType::Double {
                f64::from_bits(raw).is_finite()
            } else {
                field.number != 1 || raw == 0
            };
            // An object would be taken for a Struct, so there is no other form.
            return match fits && bytes.is_empty() {
                true => Ok(true),
                false => Err(DataError::new(format!(
                    "is a {} that JSON cannot express",
                    layout.name
                ))),
            };
        }
        let mut parts = [Payload::Number(0); 3];
        for (part, field) in parts.iter_mut().zip(&layout.fields) {
            *part = take_or_zero(field, &mut bytes);
        }
        match (layout.special, layout.fields.first()) {
            _ if !bytes.is_empty() => Ok(false),
            (Special::Wrapper, Some(field)) => self.value(field.of, parts[0], level).map(|()| true),
            (Special::Decimal, _) => self.decimal(parts, level),
            (special, _) => {
                let [first, second, third] = parts.map(Payload::number);
                let first = if special == Special::Date {
                    (first as i32).into()
                } else {
                    first as i64
                };
                Ok(write_time(
                    self.out.text,
                    special,
                    [first, (second as i32).into(), (third as i32).into()],
                ))
            }
        }
    }

    fn decimal(&mut self, [value, precision, scale]: [Payload<'_>; 3], level: usize) -> Fallible<bool> {
        let (precision, scale) = (precision.number() as u32, scale.number() as i32);
        let Some(decimal) =
            Decimal::new(precision.into(), scale.into()).filter(|_| !value.bytes().is_empty())
        else {
            return Ok(false);
        };
        deeper(level)?;
        self.out.text.push_str("{\"value\":");
        decimal.write(self.out.text, value.bytes())?;
        let _ = write!(self.out.text, ",\"precision\":{precision},\"scale\":{scale}}}");
        Ok(true)
    }
}

fn write_time(out: &mut String, special: Special, parts @ [seconds, nanos, _]: [i64; 3]) -> bool {
    match special {
        Special::Timestamp => Clock::Utc.write(out, seconds, nanos),
        Special::Date if parts.iter().all(|part| (1..10_000).contains(part)) => {
            seconds_of(parts).is_some_and(|seconds| Clock::Date.write(out, seconds, 0))
        }
        Special::Duration
            if seconds.unsigned_abs() <= DURATION_SECONDS_MAX
                && nanos.unsigned_abs() < 1_000_000_000
                && seconds.signum() * nanos.signum() >= 0 =>
        {
            out.push_str(if seconds < 0 || nanos < 0 { "\"-" } else { "\"" });
            write_digits(out, seconds.unsigned_abs(), 1);
            write_fraction(out, nanos.unsigned_abs());
            out.push_str("s\"");
            true
        }
        _ => false,
    }
}
