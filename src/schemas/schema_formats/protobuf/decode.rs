//! Turns a Protobuf message into JSON. Pure.
//!
//! Serializers write each field once and in the order of the numbers, which is read without allocating. Any
//! other message is first rewritten into that order.
//!
//! A `Layout` describes a message or an enum of the schema, and a `Payload` is a value as the wire has it.
//! `level` counts the nesting of the JSON, and `check_room(0)` fails once the JSON has become too long.
//! `Work` is the record's budget of steps, where a step costs about as much as one look-up in a map.

use std::borrow::Cow;
use std::collections::HashMap;
use std::fmt::Write;
use std::iter::from_fn;

use super::super::clock::{Clock, seconds_of, write_fraction};
use super::super::data::{
    DataError, Fallible, Output, Reading, Work, cut_off, deeper, unzigzag, write_digits,
};
use super::super::decimal::Decimal;
use super::super::value::quote;
use super::Protobuf;
use super::layout::{
    Coding, Field, FieldType, Layout, Layouts, Nest, Presence, Special, UNKNOWN, next_field, read_indexes,
};
use super::wire::{self, Payload};

/// Protobuf limits a Duration to 10,000 years.
pub(super) const DURATION_SECONDS_MAX: u64 = 315_576_000_000;
/// A message with no more fields than this always shows all its defaults.
const NARROW_FIELDS_MAX: usize = 16;

impl Protobuf {
    pub(in super::super) fn words_of_defaults(&self) -> String {
        let mut words = "0.0\nfalse\nnull".to_owned();
        for layout in (0..).map_while(|index| self.layouts().get(index).ok()) {
            let is_wide = layout.fields.len() > NARROW_FIELDS_MAX;
            let fields = layout
                .fields
                .iter()
                .filter(|field| is_wide && field.presence != Presence::Optional);
            for word in fields.map(|field| &field.name).chain(layout.symbols.get(&0)) {
                words.extend(["\n", word]);
            }
        }
        words
    }

    /// Returns the full name of the message.
    pub(in super::super) fn decode<'a>(
        &'a self,
        bytes: &[u8],
        reading: Reading<'_>,
        out: &mut Output<'_>,
    ) -> Fallible<&'a str> {
        let (layouts, mut work) = (self.layouts(), Work::for_record(bytes.len()));
        let (layout, body) = match indexed_message(layouts, bytes, <[Nest]>::get) {
            Err(error) if reading.is_view => match message_without_entries(layouts, bytes, &mut work) {
                Ok(found) => found,
                Err(_) => (bare_message(layouts, bytes).ok_or(error)?, bytes),
            },
            found => found?,
        };
        let mut decoder = Decoder {
            layouts,
            reading,
            out,
            work,
        };
        decoder.message(layout, body, 0)?;
        Ok(&layout.name)
    }
}

/// A record begins with indexes that name its message. For example, [1, 0] is the first message that is
/// nested in the schema's second one. Returns that message, and the bytes after the indexes.
pub(super) fn indexed_message<'a, 'b>(
    layouts: &'a Layouts,
    mut bytes: &'b [u8],
    mut pick: impl FnMut(&'a [Nest], usize) -> Option<&'a Nest>,
) -> Fallible<(&'a Layout, &'b [u8])> {
    let (mut among, mut found) = (layouts.tree.as_slice(), None);
    read_indexes(&mut bytes, |index| {
        found = pick(among, index);
        among = found.map_or(&[], |node| &node.nested);
    })?;
    let no_message = || DataError::fatal("The message indexes name no message of the schema");
    let layout = layouts.get(found.ok_or_else(no_message)?.layout)?;
    if layout.special == Special::MapEntry {
        return Err(no_message());
    }
    Ok((layout, bytes))
}

/// Like `indexed_message`, for a Java serializer that takes a text with `map<K, V>` from the registry. It
/// does not count the messages of the maps' entries.
pub(super) fn message_without_entries<'a, 'b>(
    layouts: &'a Layouts,
    bytes: &'b [u8],
    work: &mut Work,
) -> Fallible<(&'a Layout, &'b [u8])> {
    let is_entry = |nest: &Nest| {
        layouts
            .get(nest.layout)
            .is_ok_and(|it| it.special == Special::MapEntry)
    };
    indexed_message(layouts, bytes, |among, index| {
        work.0 = work.0.saturating_sub(among.len() / 8);
        work.spend(1).ok()?;
        among.iter().filter(|nest| !is_entry(nest)).nth(index)
    })
}

/// The client of kafkajs writes no indexes, and takes the schema's first message. Bytes with a field that
/// this message lacks are something else.
fn bare_message<'a>(layouts: &'a Layouts, mut bytes: &[u8]) -> Option<&'a Layout> {
    let layout = layouts.get(layouts.tree.first()?.layout).ok()?;
    from_fn(|| next_field(&mut bytes))
        .all(|(number, payload)| {
            layout
                .field(number)
                .is_some_and(|field| field.takes(number, payload))
        })
        .then_some(layout)
}

/// The numbers of the fields that are set, required or among `names`, in their order.
fn numbers_to_show(layout: &Layout, mut bytes: &[u8], names: &[String]) -> Vec<i32> {
    let mut numbers = Vec::from_iter(from_fn(|| Some(next_field(&mut bytes)?.0)));
    numbers.extend(&layout.required);
    numbers.extend(names.iter().filter_map(|name| layout.numbers.get(name)));
    numbers.sort_unstable();
    numbers.dedup();
    numbers
}

struct Decoder<'a, 'b> {
    layouts: &'a Layouts,
    reading: Reading<'a>,
    out: &'a mut Output<'b>,
    work: Work,
}

/// Takes the next payload if the field `takes` it, which needs the field's number and a fitting wire type.
fn take<'a>(field: &Field, bytes: &mut &'a [u8]) -> Option<Payload<'a>> {
    let mut rest = *bytes;
    let (_, payload) = next_field(&mut rest).filter(|(number, payload)| field.takes(*number, *payload))?;
    *bytes = rest;
    Some(payload)
}

fn take_or_zero<'a>(field: &Field, bytes: &mut &'a [u8]) -> Payload<'a> {
    take(field, bytes).unwrap_or(field.ty.zero())
}

/// True if the fields are in order, none replaces another, and the unknown ones come last.
fn is_in_order(layout: &Layout, mut bytes: &[u8]) -> Fallible<bool> {
    // Each oneof has one bit. If two share a bit, a message is at worst rewritten without need.
    let (mut last, mut seen_oneofs) = (0, 0u64);
    while !bytes.is_empty() {
        let (number, payload) = next_field(&mut bytes).ok_or_else(cut_off)?;
        let Some(field) = layout.field(number).filter(|field| field.takes(number, payload)) else {
            // Any known field that follows is out of order.
            last = i32::MAX;
            continue;
        };
        let oneof = field.oneof.map_or(0, |oneof| 1 << (oneof % 64));
        let replaces_itself = number == last && field.presence != Presence::Repeated;
        if number < last || replaces_itself || seen_oneofs & oneof != 0 {
            return Ok(false);
        }
        (last, seen_oneofs) = (number, seen_oneofs | oneof);
    }
    Ok(true)
}

/// One value of a known field, with its place among all such values of the message.
struct Occurrence<'a> {
    place: usize,
    field: &'a Field,
    payload: Payload<'a>,
}

/// Rewrites a message so that `is_in_order` holds. Of a oneof, only the field that was set last is kept.
fn put_in_order(layout: &Layout, mut bytes: &[u8]) -> Fallible<Vec<u8>> {
    let (mut known, mut unknown) = (Vec::new(), Vec::new());
    // For each oneof, the number of the field that is set, and the place at which it replaced another.
    let mut oneofs = HashMap::<_, (i32, usize)>::new();
    let mut out = Vec::with_capacity(bytes.len());
    while !bytes.is_empty() {
        let (number, payload) = next_field(&mut bytes).ok_or_else(cut_off)?;
        let Some(field) = layout.field(number).filter(|field| field.takes(number, payload)) else {
            wire::put(&mut unknown, number, payload);
            continue;
        };
        let place = known.len();
        if field.oneof.is_some() && oneofs.get(&field.oneof).is_none_or(|(set, _)| *set != number) {
            oneofs.insert(field.oneof, (number, place));
        }
        known.push(Occurrence {
            place,
            field,
            payload,
        });
    }
    known.retain(|each| {
        oneofs
            .get(&each.field.oneof)
            .is_none_or(|(_, since)| each.place >= *since)
    });
    known.sort_unstable_by_key(|each| (each.field.number, each.place));
    let is_same_value = |one: &Occurrence<'_>, next: &Occurrence<'_>| {
        one.field.number == next.field.number && one.field.presence != Presence::Repeated
    };
    for parts in known.chunk_by(is_same_value) {
        put_as_one(&mut out, parts);
    }
    out.extend(unknown);
    Ok(out)
}

/// The parts of a message or a group are merged. Of a scalar, the last one counts.
fn put_as_one(out: &mut Vec<u8>, parts: &[Occurrence<'_>]) {
    let [earlier @ .., last] = parts else { return };
    let (number, has_several) = (last.field.number, !earlier.is_empty());
    let merged = || Vec::from_iter(parts.iter().map(|part| part.payload.bytes())).concat();
    if has_several && matches!(last.field.ty, FieldType::Message(_)) {
        wire::put(out, number, Payload::Bytes(&merged()));
    } else if has_several && matches!(last.payload, Payload::Group(_)) {
        wire::put(out, number, Payload::Group(&merged()));
    } else {
        wire::put(out, number, last.payload);
    }
}

impl Decoder<'_, '_> {
    fn in_order<'c>(&mut self, layout: &Layout, bytes: &'c [u8]) -> Fallible<Cow<'c, [u8]>> {
        if is_in_order(layout, bytes)? {
            return Ok(Cow::Borrowed(bytes));
        }
        // Each level of nesting may make a copy of its own. Charging a step for every two bytes of a copy
        // bounds the memory of all copies together.
        self.work.spend(bytes.len() / 2)?;
        put_in_order(layout, bytes).map(Cow::Owned)
    }

    fn message(&mut self, layout: &Layout, bytes: &[u8], level: usize) -> Fallible {
        if !layout.holds_closed_enum {
            return self.sifted(layout, bytes, &[], level);
        }
        self.work.spend(bytes.len())?;
        let (kept, unknown) = self.layouts.sift(layout, bytes)?;
        self.sifted(layout, &kept, &unknown, level)
    }

    /// `unknown` has the fields that closed enums have taken out of the message.
    fn sifted(&mut self, layout: &Layout, bytes: &[u8], unknown: &[u8], level: usize) -> Fallible {
        let ordered = self.in_order(layout, bytes)?;
        let rest = &*ordered;
        if let (Special::Container | Special::Value, Some(first)) = (layout.special, layout.fields.first()) {
            return self.free_form(layout, first, rest, level);
        }
        if layout.special != Special::Plain && self.try_write_short_form(layout, rest, level)? {
            return Ok(());
        }
        // A field that is set takes at least two bytes.
        let is_sparse = layout.fields.len() > NARROW_FIELDS_MAX.max(rest.len() / 2);
        // Even an empty message causes a walk over the fields that may be shown. Eight count as a step.
        match self.reading.only_defaults {
            Some(names) if is_sparse => {
                self.work.spend(names.len() + layout.required.len() / 8)?;
                let numbers = numbers_to_show(layout, rest, names);
                self.object(
                    numbers.iter().filter_map(|number| layout.field(*number)),
                    rest,
                    unknown,
                    level,
                )
            }
            _ => {
                self.work.spend(layout.fields.len() / 8)?;
                self.object(layout.fields.iter(), rest, unknown, level)
            }
        }
    }

    fn object<'f>(
        &mut self,
        fields: impl Iterator<Item = &'f Field>,
        mut rest: &[u8],
        unknown: &[u8],
        level: usize,
    ) -> Fallible {
        let level = deeper(level)?;
        self.out.text.push('{');
        let peek = |mut rest| next_field(&mut rest);
        let mut next = peek(rest);
        for field in fields {
            let is_there = next.is_some_and(|(number, payload)| field.takes(number, payload));
            if !is_there && field.presence == Presence::Required {
                return Err(DataError::new("is required but missing").within(&field.name));
            }
            // An absent field is written with its zero value or as an empty list, unless the field is
            // optional or an extension. The name of an extension is in brackets.
            let is_extension = field.name.starts_with('[');
            let shows_zero = field.presence != Presence::Optional && !is_extension;
            if is_there || shows_zero {
                self.out.separate();
                self.out.text.push_str(&field.key);
                self.field(field, &mut rest, level)
                    .map_err(|error| error.within(&field.name))?;
            }
            if is_there {
                next = peek(rest);
            }
        }
        if !rest.is_empty() || !unknown.is_empty() {
            self.out.separate();
            let _ = write!(self.out.text, "\"{UNKNOWN}\":");
            match unknown {
                [] => self.out.base64(rest)?,
                _ => self.out.base64(&[rest, unknown].concat())?,
            }
        }
        self.out.text.push('}');
        Ok(())
    }

    fn field(&mut self, field: &Field, rest: &mut &[u8], level: usize) -> Fallible {
        if field.presence != Presence::Repeated {
            return self.value(field.ty, take_or_zero(field, rest), level);
        }
        let (level, map_entry, mut count) = (deeper(level)?, self.layouts.map_entry(field), 0);
        self.out.check_room(0)?;
        self.out.text.push(if map_entry.is_some() { '{' } else { '[' });
        let mut write_item = |this: &mut Self, payload: Payload<'_>| {
            this.out.separate();
            count += 1;
            match map_entry {
                Some(entry) => this.map_entry(entry, payload.bytes(), level),
                None => this
                    .value(field.ty, payload, level)
                    .map_err(|error| error.at(count - 1)),
            }
        };
        while let Some(payload) = take(field, rest) {
            match payload {
                Payload::Bytes(mut packed) if field.ty.can_be_packed() => {
                    while !packed.is_empty() {
                        let item = wire::payload(&mut packed, field.ty.zero().wire_type());
                        write_item(self, item.ok_or_else(cut_off)?)?;
                    }
                }
                _ => write_item(self, payload)?,
            }
        }
        self.out.text.push(if map_entry.is_some() { '}' } else { ']' });
        Ok(())
    }

    fn map_entry(
        &mut self,
        (layout, key, value): (&Layout, &Field, &Field),
        bytes: &[u8],
        level: usize,
    ) -> Fallible {
        let ordered = self.in_order(layout, bytes)?;
        let mut rest = &*ordered;
        // A key of JSON is a string, but `value` writes these types without quotes.
        let lacks_quotes = matches!(key.ty, FieldType::Bool | FieldType::Integer { bits: 32, .. });
        let (added_quote, start) = (if lacks_quotes { "\"" } else { "" }, self.out.text.len());
        self.out.text.push_str(added_quote);
        self.value(key.ty, take_or_zero(key, &mut rest), level)?;
        self.out.text.push_str(added_quote);
        let within_quotes = start + 1..self.out.text.len() - 1;
        self.out.text.push(':');
        let outcome = self.value(value.ty, take_or_zero(value, &mut rest), level);
        outcome.map_err(|error| error.within(self.out.text.get(within_quotes).unwrap_or("")))
    }

    fn value(&mut self, ty: FieldType, payload: Payload<'_>, level: usize) -> Fallible {
        self.out.check_room(0)?;
        let raw = payload.number();
        match ty {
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
                let number = raw as i32;
                if number == 0 && layout.special == Special::NullValue {
                    self.out.text.push_str("null");
                } else if let Some(symbol) = layout.symbols.get(&number) {
                    quote(self.out.text, symbol);
                } else {
                    self.out.integer(number.into());
                }
            }
            FieldType::Integer {
                bits: 32,
                is_signed,
                coding,
            } => match coding {
                Coding::Zigzag => self.out.integer(unzigzag((raw as u32).into())),
                _ if is_signed => self.out.integer((raw as i32).into()),
                _ => self.out.integer((raw as u32).into()),
            },
            // Protobuf's JSON has integers of 64 bits in quotes.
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

    /// Writes Google's Struct, ListValue or Value as the one field that it has set, or else as `first`. They
    /// have no other form, because an object with their fields would be taken for a Struct.
    fn free_form(&mut self, layout: &Layout, first: &Field, mut bytes: &[u8], level: usize) -> Fallible {
        // `&mut { bytes }` reads from a copy of the slice, and so only peeks.
        let is_there = |field: &&Field| take(field, &mut { bytes }).is_some();
        let field = layout.fields.iter().find(is_there).unwrap_or(first);
        let raw = take_or_zero(field, &mut { bytes }).number();
        self.field(field, &mut bytes, level)?;
        let is_infinite_or_nan = field.ty == FieldType::Double && !f64::from_bits(raw).is_finite();
        // Field 1 of a Value is the enum for null, whose only value is 0.
        let is_unknown_null = field.number == 1 && raw != 0;
        if (is_infinite_or_nan && !self.reading.is_view) || is_unknown_null || !bytes.is_empty() {
            let name = &layout.name;
            return Err(DataError::new(format!("is a {name} that JSON cannot express")));
        }
        Ok(())
    }

    /// Writes a wrapper, a decimal or a time in its own form. If that would lose something, it writes nothing
    /// and returns false, so that the message is written as a plain object.
    fn try_write_short_form(&mut self, layout: &Layout, mut bytes: &[u8], level: usize) -> Fallible<bool> {
        // None of these types has more than three fields.
        let mut parts = [Payload::Number(0); 3];
        for (part, field) in parts.iter_mut().zip(&layout.fields) {
            *part = take_or_zero(field, &mut bytes);
        }
        if !bytes.is_empty() {
            return Ok(false);
        }
        match (layout.special, layout.fields.first()) {
            (Special::Wrapper, Some(field)) => self.value(field.ty, parts[0], level).map(|()| true),
            (Special::Decimal, _) => self.decimal(parts, level),
            (special, _) => Ok(write_time(self.out.text, special, parts.map(Payload::number))),
        }
    }

    fn decimal(&mut self, [value, precision, scale]: [Payload<'_>; 3], level: usize) -> Fallible<bool> {
        let (precision, scale) = (precision.number() as u32, scale.number() as i32);
        if value.bytes().is_empty() {
            return Ok(false);
        }
        let Some(decimal) = Decimal::new(precision.into(), scale.into()) else {
            return Ok(false);
        };
        // A decimal is written as an object, so it must keep within the limit on nesting too.
        deeper(level)?;
        self.out.text.push_str("{\"value\":");
        decimal.write(self.out.text, value.bytes())?;
        let _ = write!(self.out.text, ",\"precision\":{precision},\"scale\":{scale}}}");
        Ok(true)
    }
}

/// `fields` are the year, month and day of a date, or else seconds and nanoseconds. Returns false, and writes
/// nothing, if they are out of range.
fn write_time(out: &mut String, special: Special, fields: [u64; 3]) -> bool {
    let (seconds, nanos) = (fields[0] as i64, i64::from(fields[1] as i32));
    match special {
        Special::Timestamp => Clock::Utc.write(out, seconds, nanos),
        Special::Date => {
            let date = fields.map(|field| i64::from(field as i32));
            date.iter().all(|part| (1..10_000).contains(part))
                && seconds_of(date).is_some_and(|midnight| Clock::Date.write(out, midnight, 0))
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
