//! Turns JSON into a Protobuf message, with its fields in the order of their numbers. Pure.
//!
//! A `Layout` describes a message or an enum of the schema. It is `Special` if its JSON is not a plain
//! object, as for a Timestamp. `level` counts the nesting of the JSON. Under the key `UNKNOWN`, an object has
//! the encoded fields that the schema lacks, in Base64.

use std::collections::HashMap;

use super::super::clock::{Clock, date_of, read_seconds};
use super::super::data::{
    DataError, Fallible, Work, choices, deeper, excerpt, put_varint, read_base64, read_float, zigzag,
};
use super::super::decimal::{Decimal, read_integer};
use super::super::value::{Members, Value};
use super::super::{Encoded, simple_name};
use super::Protobuf;
use super::decode::DURATION_SECONDS_MAX;
use super::layout::{
    Coding, Field, FieldType, Layout, Layouts, Nest, Presence, Special, UNKNOWN, next_field,
};
use super::wire::{self, Payload};

impl Protobuf {
    pub(in super::super) fn encode(
        &self,
        value: &Value,
        message: Option<&str>,
        work: Work,
    ) -> Fallible<Encoded> {
        let layouts = self.layouts();
        let (path, layout) = find_message(layouts, message)?;
        let mut message_indexes = Vec::new();
        // Confluent's message indexes name the type: `[1, 0]` is the first message inside the second one.
        // They are written behind their count, but `[0]` has a short form: a list of no indexes.
        let path = if path == [0] { &[] } else { path.as_slice() };
        put_varint(&mut message_indexes, zigzag(path.len() as i64));
        for index in path {
            put_varint(&mut message_indexes, zigzag(*index as i64));
        }
        let body = Encoder { layouts, work }.message(layout, value, 0)?;
        Ok(Encoded {
            message_indexes,
            body,
        })
    }
}

/// Finds the message called `name`, or without a name the first one. Returns the message indexes that lead to
/// the message, and its layout. A full name wins over one that only ends with `name`.
fn find_message<'a>(layouts: &'a Layouts, name: Option<&str>) -> Fallible<(Vec<usize>, &'a Layout)> {
    let Some(name) = name.map(|name| name.trim_start_matches('.')) else {
        let first = layouts
            .tree
            .first()
            .ok_or_else(|| DataError::fatal("The schema has no message"))?;
        return Ok((vec![0], layouts.get(first.layout)?));
    };
    let mut all = Vec::new();
    list_messages(layouts, &layouts.tree, &[], &mut all)?;
    let is_meant = |full: &str| full.strip_suffix(name).is_some_and(|outer| outer.ends_with('.'));
    let mut found = Vec::from_iter(all.iter().filter(|(_, layout)| layout.name == name));
    if found.is_empty() {
        found.extend(all.iter().filter(|(_, layout)| is_meant(&layout.name)));
    }
    let name = excerpt(name);
    let why = match found.as_slice() {
        [only] => return Ok((*only).clone()),
        [] => {
            let names = choices(all.iter().map(|(_, layout)| simple_name(&layout.name)));
            format!("The message \"{name}\" is not among those of the schema ({names})")
        }
        _ => {
            let names = choices(found.iter().map(|(_, layout)| layout.name.as_str()));
            format!("The name \"{name}\" fits several messages ({names})")
        }
    };
    Err(DataError::fatal(why))
}

fn list_messages<'a>(
    layouts: &'a Layouts,
    nests: &[Nest],
    outer: &[usize],
    all: &mut Vec<(Vec<usize>, &'a Layout)>,
) -> Fallible {
    for (index, nest) in nests.iter().enumerate() {
        let (path, layout) = ([outer, &[index]].concat(), layouts.get(nest.layout)?);
        if layout.special != Special::MapEntry {
            all.push((path.clone(), layout));
        }
        list_messages(layouts, &nest.nested, &path, all)?;
    }
    Ok(())
}

/// What one key of a JSON object sets. Two keys may claim one slot, because a field has both a name and a
/// JSON name, and because a oneof holds only one of its fields.
#[derive(PartialEq, Eq, Hash)]
enum FieldSlot {
    Oneof(usize),
    Number(i32),
}

struct Encoder<'a> {
    layouts: &'a Layouts,
    work: Work,
}

impl Encoder<'_> {
    fn message(&mut self, layout: &Layout, value: &Value, level: usize) -> Fallible<Vec<u8>> {
        // Some special types put the whole JSON value into one field, which is at this place in `fields`.
        // Google's Value has one field for each type of JSON, with null first. The others have only one.
        let place = match (layout.special, value) {
            (Special::Value, Value::Number(_)) => 1,
            (Special::Value, Value::Text(_)) => 2,
            (Special::Value, Value::Bool(_)) => 3,
            (Special::Value, Value::Object(_)) => 4,
            (Special::Value, Value::List(_)) => 5,
            (Special::Value | Special::Container, _) => 0,
            (_, Value::Object(members)) => return self.object(layout, members, deeper(level)?),
            (Special::Wrapper, _) => 0,
            (special, _) => return time_message(special, value),
        };
        let mut out = Vec::new();
        if let Some(field) = layout.fields.get(place) {
            self.field(&mut out, field, value, level)?;
        }
        Ok(out)
    }

    /// Returns the fields that the object sets, in the order of their numbers.
    fn given<'b>(
        &mut self,
        layout: &'b Layout,
        members: &'b Members,
    ) -> Fallible<Vec<(&'b Field, &'b Value)>> {
        // The search for required fields below walks the whole layout. Eight fields count as a step of work.
        self.work.spend(layout.fields.len() / 8)?;
        let (mut given, mut taken) = (Vec::new(), HashMap::new());
        for (name, value) in members.iter().filter(|(name, _)| *name != UNKNOWN) {
            let field = layout.numbers.get(name).and_then(|number| layout.field(*number));
            let field = field.ok_or_else(|| DataError::new("is not in the schema").within(name))?;
            let takes_null = self.takes_null(field)?;
            if *value == Value::Null && !takes_null {
                continue;
            }
            let slot = match field.oneof {
                Some(oneof) => FieldSlot::Oneof(oneof),
                None => FieldSlot::Number(field.number),
            };
            if let Some(other) = taken.insert(slot, name) {
                return Err(
                    DataError::new(format!("cannot be set together with {}", excerpt(other))).within(name),
                );
            }
            given.push((field, value));
        }
        given.sort_unstable_by_key(|(field, _)| field.number);
        let is_given = |number: i32| {
            given
                .binary_search_by_key(&number, |(field, _)| field.number)
                .is_ok()
        };
        for field in &layout.fields {
            if field.presence == Presence::Required && !is_given(field.number) {
                return Err(DataError::new("is required but missing").within(&field.name));
            }
        }
        Ok(given)
    }

    /// True if null is a value of the field's type. For any other field, null means that it is not set.
    fn takes_null(&self, field: &Field) -> Fallible<bool> {
        match field.ty {
            FieldType::Message(index) | FieldType::Group(index) | FieldType::Enum(index)
                if field.presence != Presence::Repeated =>
            {
                let special = self.layouts.get(index)?.special;
                Ok(matches!(special, Special::Value | Special::NullValue))
            }
            _ => Ok(false),
        }
    }

    fn object(&mut self, layout: &Layout, members: &Members, level: usize) -> Fallible<Vec<u8>> {
        let (mut out, unknown) = (Vec::new(), members.get(UNKNOWN));
        let decimal = decimal_format(layout, members);
        for (field, value) in self.given(layout, members)? {
            let outcome = match decimal {
                // Field 1 of a decimal has its bytes, which JSON gives as digits and not in Base64.
                Some(decimal) if field.number == 1 && value.text() != Some("") => {
                    let bytes = decimal.read(value, None, &mut self.work);
                    bytes.map(|bytes| wire::put(&mut out, 1, Payload::Bytes(&bytes)))
                }
                _ => self.field(&mut out, field, value, level),
            };
            outcome.map_err(|error| error.within(&field.name))?;
        }
        if let Some(value) = unknown {
            out.extend(read_unknown(value).map_err(|error| error.within(UNKNOWN))?);
        }
        Ok(out)
    }

    fn field(&mut self, out: &mut Vec<u8>, field: &Field, value: &Value, level: usize) -> Fallible {
        if field.presence != Presence::Repeated {
            return self.value(field.ty, value, level, &mut |payload| {
                if field.presence != Presence::Implicit || payload != field.ty.zero() {
                    wire::put(out, field.number, payload);
                }
            });
        }
        let level = deeper(level)?;
        match self.layouts.map_entry(field) {
            Some((_, key, item)) => self.map(out, field, [key, item], value, level),
            None => self.list(out, field, value, level),
        }
    }

    /// Each member becomes a message with two fields, which are given as the key's and the value's.
    fn map(
        &mut self,
        out: &mut Vec<u8>,
        field: &Field,
        [key_field, value_field]: [&Field; 2],
        value: &Value,
        level: usize,
    ) -> Fallible {
        let members = value
            .members()
            .ok_or_else(|| DataError::needs("an object", value))?;
        let mut entry = Vec::new();
        for (name, member) in members {
            let key = match name.parse() {
                Ok(flag) if key_field.ty == FieldType::Bool => Value::Bool(flag),
                _ => Value::Text(name.clone()),
            };
            entry.clear();
            for (part, value) in [(key_field, &key), (value_field, member)] {
                let put = &mut |payload: Payload<'_>| wire::put(&mut entry, part.number, payload);
                self.value(part.ty, value, level, put)
                    .map_err(|error| error.within(name))?;
            }
            wire::put(out, field.number, Payload::Bytes(&entry));
        }
        Ok(())
    }

    fn list(&mut self, out: &mut Vec<u8>, field: &Field, value: &Value, level: usize) -> Fallible {
        let items = value.items().ok_or_else(|| DataError::needs("an array", value))?;
        let mut packed = Vec::new();
        for (index, item) in items.iter().enumerate() {
            let put = &mut |payload: Payload<'_>| match field.is_packed {
                true => wire::put_payload(&mut packed, payload),
                false => wire::put(out, field.number, payload),
            };
            self.value(field.ty, item, level, put)
                .map_err(|error| error.at(index))?;
        }
        if !packed.is_empty() {
            wire::put(out, field.number, Payload::Bytes(&packed));
        }
        Ok(())
    }

    fn value(
        &mut self,
        ty: FieldType,
        value: &Value,
        level: usize,
        put: &mut dyn FnMut(Payload<'_>),
    ) -> Fallible {
        match ty {
            FieldType::Message(index) => {
                let bytes = self.message(self.layouts.get(index)?, value, level)?;
                put(Payload::Bytes(&bytes));
            }
            FieldType::Group(index) => {
                let bytes = self.message(self.layouts.get(index)?, value, level)?;
                put(Payload::Group(&bytes));
            }
            FieldType::Bytes => put(Payload::Bytes(&read_base64(value)?)),
            _ => put(self.scalar(ty, value)?),
        }
        Ok(())
    }

    fn scalar<'b>(&self, ty: FieldType, value: &'b Value) -> Fallible<Payload<'b>> {
        Ok(match (ty, value) {
            (FieldType::Bool, Value::Bool(flag)) => Payload::Number((*flag).into()),
            (FieldType::Bool, _) => return Err(DataError::needs("true or false", value)),
            (FieldType::Float, _) => Payload::Fixed32(read_float::<f32>(digits(value), value)?.to_bits()),
            (FieldType::Double, _) => Payload::Fixed64(read_float::<f64>(digits(value), value)?.to_bits()),
            (
                FieldType::Integer {
                    bits,
                    is_signed,
                    coding,
                },
                _,
            ) => {
                let number = read_integer(digits(value), value, bits, is_signed)?;
                match (coding, bits) {
                    (Coding::Varint, _) => Payload::Number(number as u64),
                    (Coding::Zigzag, _) => Payload::Number(zigzag(number as i64)),
                    (Coding::Fixed, 32) => Payload::Fixed32(number as u32),
                    (Coding::Fixed, _) => Payload::Fixed64(number as u64),
                }
            }
            (FieldType::Enum(_), Value::Number(text)) => {
                let payload = Payload::Number(read_integer(Some(text), value, 32, true)? as u64);
                if self.layouts.lacks(ty, payload) {
                    return Err(DataError::needs("a value of its closed enum", value));
                }
                payload
            }
            (FieldType::Enum(index), _) => {
                let layout = self.layouts.get(index)?;
                if *value == Value::Null && layout.special == Special::NullValue {
                    return Ok(Payload::Number(0));
                }
                let number = value.text().and_then(|name| layout.numbers.get(name));
                let names = || format!("one of {}", choices(layout.symbols.values().map(String::as_str)));
                Payload::Number(*number.ok_or_else(|| DataError::needs(names(), value))? as u64)
            }
            (_, Value::Text(text)) => Payload::Bytes(text.as_bytes()),
            _ => return Err(DataError::needs("a string", value)),
        })
    }
}

/// The precision and the scale, if the object is Confluent's Decimal with its value given as digits.
fn decimal_format(layout: &Layout, members: &Members) -> Option<Decimal> {
    if layout.special != Special::Decimal || members.contains_key(UNKNOWN) {
        return None;
    }
    let number = |key: &str| match members.get(key) {
        Some(value) => read_integer(digits(value), value, 64, true).unwrap_or(0) as i64,
        None => 0,
    };
    Decimal::new(number("precision"), number("scale"))
}

/// Protobuf's JSON allows any number in quotes.
fn digits(value: &Value) -> Option<&str> {
    value.number().or(value.text())
}

fn read_unknown(value: &Value) -> Fallible<Vec<u8>> {
    let bytes = read_base64(value)?;
    let mut rest = bytes.as_slice();
    while !rest.is_empty() {
        next_field(&mut rest).ok_or_else(|| DataError::needs("fields of Protobuf in Base64", value))?;
    }
    Ok(bytes)
}

/// Encodes a Timestamp, a Date or a Duration from its string. For any other type, it fails because the value
/// should have been an object.
fn time_message(special: Special, value: &Value) -> Fallible<Vec<u8>> {
    let mut out = Vec::new();
    for (number, part) in (1..).zip(read_time(special, value)?) {
        if part != 0 {
            wire::put(&mut out, number, Payload::Number(part as u64));
        }
    }
    Ok(out)
}

/// Reads a time from a string. Returns its message's fields: year, month and day, or seconds, nanos and 0.
fn read_time(special: Special, value: &Value) -> Fallible<[i64; 3]> {
    let text = value.text().unwrap_or("");
    let (parts, what) = match special {
        Special::Timestamp => (
            Clock::Utc.read(text).map(|(seconds, nanos)| [seconds, nanos, 0]),
            Clock::Utc.example(),
        ),
        Special::Date => (
            Clock::Date
                .read(text)
                .map(|(seconds, _)| date_of(seconds / 86_400)),
            Clock::Date.example(),
        ),
        Special::Duration => {
            let (sign, text) = text.strip_prefix('-').map_or((1, text), |rest| (-1, rest));
            let parts = text.strip_suffix('s').and_then(read_seconds);
            let parts = parts.filter(|(seconds, _)| seconds.unsigned_abs() <= DURATION_SECONDS_MAX);
            (
                parts.map(|(seconds, nanos)| [sign * seconds, sign * nanos, 0]),
                "a duration such as \"1.5s\"",
            )
        }
        _ => (None, "an object"),
    };
    parts.ok_or_else(|| DataError::needs(what, value))
}
