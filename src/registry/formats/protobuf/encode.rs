//! Turns JSON into a Protobuf message, with its fields in the order of their numbers. Pure.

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
        // The first message has a short form: a list of no indexes.
        let path = if path == [0] { &[] } else { path.as_slice() };
        for number in [path.len()].iter().chain(path) {
            put_varint(&mut message_indexes, zigzag(*number as i64));
        }
        let body = Encoder { layouts, work }.message(layout, value, 0)?;
        Ok(Encoded {
            message_indexes,
            body,
        })
    }
}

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
    Err(DataError::fatal(match found.as_slice() {
        [only] => return Ok((*only).clone()),
        [] => {
            let names = choices(all.iter().map(|(_, layout)| simple_name(&layout.name)));
            format!("The message \"{name}\" is not among those of the schema ({names})")
        }
        _ => {
            let names = choices(found.iter().map(|(_, layout)| layout.name.as_str()));
            format!("The name \"{name}\" fits several messages ({names})")
        }
    }))
}

fn list_messages<'a>(
    layouts: &'a Layouts,
    nests: &[Nest],
    outer: &[usize],
    all: &mut Vec<(Vec<usize>, &'a Layout)>,
) -> Fallible {
    for (index, nest) in nests.iter().enumerate() {
        let (path, layout) = ([outer, &[index]].concat(), layouts.get(nest.layout)?);
        all.extend((layout.special != Special::MapEntry).then(|| (path.clone(), layout)));
        list_messages(layouts, &nest.nested, &path, all)?;
    }
    Ok(())
}

struct Encoder<'a> {
    layouts: &'a Layouts,
    work: Work,
}

impl Encoder<'_> {
    fn message(&mut self, layout: &Layout, value: &Value, level: usize) -> Fallible<Vec<u8>> {
        let mut out = Vec::new();
        let place = match (layout.special, value) {
            (Special::Value, Value::Number(_)) => 1,
            (Special::Value, Value::Text(_)) => 2,
            (Special::Value, Value::Bool(_)) => 3,
            (Special::Value, Value::Object(_)) => 4,
            (Special::Value, Value::List(_)) => 5,
            (Special::Value | Special::Container, _) => 0,
            (_, Value::Object(members)) => return self.object(layout, members, deeper(level)?),
            (Special::Wrapper, _) => 0,
            (special, _) => {
                for (number, part) in (1..)
                    .zip(read_time(special, value)?)
                    .filter(|(_, part)| *part != 0)
                {
                    wire::put(&mut out, number, Payload::Number(part as u64));
                }
                return Ok(out);
            }
        };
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
        self.work.spend(layout.fields.len() / 8)?;
        let (mut given, mut taken) = (Vec::new(), HashMap::new());
        for (name, value) in members.iter().filter(|(name, _)| *name != UNKNOWN) {
            let field = layout.numbers.get(name).and_then(|number| layout.field(*number));
            let field = field.ok_or_else(|| DataError::new("is not in the schema").within(name))?;
            let takes_null = match field.of {
                FieldType::Message(index) | FieldType::Enum(index)
                    if field.presence != Presence::Repeated =>
                {
                    matches!(
                        self.layouts.get(index)?.special,
                        Special::Value | Special::NullValue
                    )
                }
                _ => false,
            };
            if *value == Value::Null && !takes_null {
                continue;
            }
            // A field has two names, and a oneof has room for one field.
            if let Some(other) = taken.insert(field.oneof.ok_or(field.number), name) {
                return Err(
                    DataError::new(format!("cannot be set together with {}", excerpt(other))).within(name),
                );
            }
            given.push((field, value));
        }
        given.sort_unstable_by_key(|(field, _)| field.number);
        for field in layout
            .fields
            .iter()
            .filter(|field| field.presence == Presence::Required)
        {
            if given
                .binary_search_by_key(&field.number, |(field, _)| field.number)
                .is_err()
            {
                return Err(DataError::new("is required but missing").within(&field.name));
            }
        }
        Ok(given)
    }

    fn object(&mut self, layout: &Layout, members: &Members, level: usize) -> Fallible<Vec<u8>> {
        let (mut out, unknown) = (Vec::new(), members.get(UNKNOWN));
        let number = |key| {
            members
                .get(key)
                .and_then(|value| read_integer(digits(value), value, 64, true).ok())
        };
        let decimal = (layout.special == Special::Decimal && unknown.is_none()).then(|| {
            Decimal::new(
                number("precision").unwrap_or(0) as i64,
                number("scale").unwrap_or(0) as i64,
            )
        });
        for (field, value) in self.given(layout, members)? {
            let outcome = match decimal
                .flatten()
                .filter(|_| field.number == 1 && value.text() != Some(""))
            {
                Some(decimal) => {
                    let bytes = decimal.read(value, None, &mut self.work);
                    bytes.map(|bytes| wire::put(&mut out, 1, Payload::Bytes(&bytes)))
                }
                None => self.field(&mut out, field, value, level),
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
            return self.value(field.of, value, level, &mut |payload| {
                if field.presence != Presence::Implicit || payload != field.of.zero() {
                    wire::put(out, field.number, payload);
                }
            });
        }
        let (level, mut inner) = (deeper(level)?, Vec::new());
        if let Some((_, key, of)) = self.layouts.entry(field) {
            for (name, member) in value
                .members()
                .ok_or_else(|| DataError::needs("an object", value))?
            {
                let name_value = match name.parse() {
                    Ok(flag) if key.of == FieldType::Bool => Value::Bool(flag),
                    _ => Value::Text(name.clone()),
                };
                inner.clear();
                for (part, value) in [(key, &name_value), (of, member)] {
                    let put = &mut |payload: Payload<'_>| wire::put(&mut inner, part.number, payload);
                    self.value(part.of, value, level, put)
                        .map_err(|error| error.within(name))?;
                }
                wire::put(out, field.number, Payload::Bytes(&inner));
            }
            return Ok(());
        }
        for (index, item) in value
            .items()
            .ok_or_else(|| DataError::needs("an array", value))?
            .iter()
            .enumerate()
        {
            let put = &mut |payload: Payload<'_>| match field.is_packed {
                true => wire::put_payload(&mut inner, payload),
                false => wire::put(out, field.number, payload),
            };
            self.value(field.of, item, level, put)
                .map_err(|error| error.at(index))?;
        }
        if !inner.is_empty() {
            wire::put(out, field.number, Payload::Bytes(&inner));
        }
        Ok(())
    }

    fn value(
        &mut self,
        of: FieldType,
        value: &Value,
        level: usize,
        put: &mut dyn FnMut(Payload<'_>),
    ) -> Fallible {
        match of {
            FieldType::Message(index) => put(Payload::Bytes(&self.message(
                self.layouts.get(index)?,
                value,
                level,
            )?)),
            FieldType::Group(index) => put(Payload::Group(&self.message(
                self.layouts.get(index)?,
                value,
                level,
            )?)),
            FieldType::Bytes => put(Payload::Bytes(&read_base64(value)?)),
            _ => put(self.scalar(of, value)?),
        }
        Ok(())
    }

    fn scalar<'b>(&self, of: FieldType, value: &'b Value) -> Fallible<Payload<'b>> {
        Ok(match (of, value) {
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
                Payload::Number(read_integer(Some(text), value, 32, true)? as u64)
            }
            (FieldType::Enum(index), _) => {
                let layout = self.layouts.get(index)?;
                let null = (*value == Value::Null && layout.special == Special::NullValue).then_some(&0);
                let number = value.text().and_then(|name| layout.numbers.get(name)).or(null);
                let names = || format!("one of {}", choices(layout.symbols.values().map(String::as_str)));
                Payload::Number(*number.ok_or_else(|| DataError::needs(names(), value))? as u64)
            }
            (_, Value::Text(text)) => Payload::Bytes(text.as_bytes()),
            _ => return Err(DataError::needs("a string", value)),
        })
    }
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

/// Returns the first three fields of the message for which a string stands.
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
