//! Turns JSON into Avro's binary encoding. Pure.
//!
//! A `Shape` is a type as the schema defines it, and its `Form` says how its values look in JSON. `level`
//! counts the arrays and objects around a value. `work` bounds the time for one record: each value costs a
//! step, and a long text one more for every 16 bytes that are copied or 64 that are hashed.

use std::collections::HashMap;
use std::mem::replace;

use indexmap::IndexMap;

use super::super::clock::{Clock, read_seconds};
use super::super::data::{
    DataError, Fallible, Work, check_length, choices, deeper, put_varint, read_base64, read_float, undefined,
    zigzag,
};
use super::super::decimal::read_integer;
use super::super::value::{Members, Value};
use super::form::{Branch, Form, Look, Meaning, Union, form_at};
use super::{Avro, Field, Shape};

impl Avro {
    pub(in super::super) fn encode(&self, value: &Value, work: Work) -> Fallible<Vec<u8>> {
        let mut encoder = Encoder {
            schema: self,
            out: Vec::new(),
            work,
            is_default: false,
            chosen: HashMap::new(),
        };
        // Confluent's serializers write no length if the whole schema is "bytes".
        if let Form::Bytes(None, meaning) = form_at(self.forms(), self.root)? {
            return encoder.bytes(None, *meaning, value);
        }
        encoder.value(self.root, value, 0)?;
        Ok(encoder.out)
    }
}

const NANOS_PER_SECOND: i64 = 1_000_000_000;
const NANOS_PER_DAY: i64 = 86_400 * NANOS_PER_SECOND;
/// The work that a branch costs if it is tried in vain.
const FAILED_TRY_STEPS: usize = 16;

/// One way to encode the value of a union.
#[derive(Clone, Copy)]
struct BranchChoice<'a> {
    /// The position of the branch in the union.
    place: usize,
    value: &'a Value,
    /// The name in which the JSON has wrapped `value`, such as `int` in `{"int": 1}`.
    wrapper: Option<&'a str>,
    /// True if the user may well have meant this branch, so that its error is worth reporting.
    is_likely: bool,
}

struct Encoder<'a> {
    schema: &'a Avro,
    out: Vec<u8>,
    work: Work,
    /// True while a field's default from the schema is encoded. Such JSON names no branches, knows no logical
    /// types, and writes bytes as a string with one character for each.
    is_default: bool,
    /// The branch that a union has chosen for an array or object after a failed try, by the index of the
    /// union and the address of the value. When an outer union tries another branch, the same value is
    /// encoded again. Repeating the inner tries each time would take exponential time.
    chosen: HashMap<(usize, *const Value), Fallible<BranchChoice<'a>>>,
}

impl<'a> Encoder<'a> {
    fn long(&mut self, number: i64) {
        put_varint(&mut self.out, zigzag(number));
    }

    fn with_length(&mut self, bytes: &[u8]) {
        self.long(bytes.len() as i64);
        self.out.extend(bytes);
    }

    fn value(&mut self, index: usize, value: &'a Value, level: usize) -> Fallible {
        let text_length = value.text().or(value.number()).map_or(0, str::len);
        self.work.spend(1 + text_length / 16)?;
        check_length(self.out.len())?;
        let shape = &self.schema.types.get(index).ok_or_else(undefined)?.shape;
        match (form_at(self.schema.forms(), index)?, shape, value) {
            (Form::Union(union), ..) => self.union(index, union, value, level),
            (_, Shape::Record(fields), Value::Object(members)) => {
                self.record(fields, members, deeper(level)?)
            }
            (Form::Array(element), _, Value::List(items)) => {
                self.block(*element, items.iter().map(|item| (None, item)), deeper(level)?)
            }
            (Form::Map(element), _, Value::Object(members)) => self.block(
                *element,
                members.iter().map(|(key, member)| (Some(key), member)),
                deeper(level)?,
            ),
            (form, ..) => self.scalar(form, shape, value),
        }
    }

    /// Writes an array, or a map if the items have keys: their count, the items, and a 0 for the end.
    fn block(
        &mut self,
        element: usize,
        items: impl ExactSizeIterator<Item = (Option<&'a String>, &'a Value)>,
        level: usize,
    ) -> Fallible {
        if items.len() > 0 {
            self.long(items.len() as i64);
        }
        for (index, (key, item)) in items.enumerate() {
            if let Some(key) = key {
                self.work.spend(key.len() / 16)?;
                self.with_length(key.as_bytes());
            }
            self.value(element, item, level).map_err(|error| match key {
                Some(key) => error.within(key),
                None => error.at(index),
            })?;
        }
        self.long(0);
        Ok(())
    }

    fn record(
        &mut self,
        fields: &'a IndexMap<String, Field>,
        members: &'a Members,
        level: usize,
    ) -> Fallible {
        let mut missing = None;
        for (name, field) in fields {
            self.work.spend(1 + name.len() / 64)?;
            let given = members.get(name);
            let Some(value) = given.or(field.default.as_ref()) else {
                missing = Some(name);
                break;
            };
            let is_default = self.is_default || given.is_none();
            let outer = replace(&mut self.is_default, is_default);
            let outcome = self.value(field.type_index, value, level);
            self.is_default = outer;
            outcome.map_err(|error| error.within(name))?;
        }
        // A misspelled field is both unknown and missing. It is reported as unknown, which helps more. A
        // default may have unknown members, because the check of the schema has accepted them.
        if !self.is_default {
            for name in members.keys() {
                self.work.spend(1 + name.len() / 64)?;
                if !fields.contains_key(name) {
                    return Err(DataError::new("is not in the schema").within(name));
                }
            }
        }
        match missing {
            Some(name) => Err(DataError::new("is missing and has no default").within(name)),
            None => Ok(()),
        }
    }

    fn branch(&mut self, union: &Union, choice: BranchChoice<'a>, level: usize) -> Fallible {
        self.long(choice.place as i64);
        let branch = union.branches.get(choice.place).ok_or_else(undefined)?;
        let outcome = self.value(branch.type_index, choice.value, level);
        outcome.map_err(|error| match choice.wrapper {
            Some(name) => error.within(name),
            None => error,
        })
    }

    /// The branch that the value names, if it is an object whose only key is the name of one.
    fn named_branch(&mut self, union: &Union, value: &'a Value) -> Fallible<Option<BranchChoice<'a>>> {
        let only_member = match value.members() {
            Some(members) if members.len() == 1 && !self.is_default => members.first(),
            _ => None,
        };
        let Some((name, inner)) = only_member else {
            return Ok(None);
        };
        self.work.spend(name.len() / 64)?;
        Ok(union.names.get(name).map(|place| BranchChoice {
            place: *place,
            value: inner,
            wrapper: Some(name.as_str()),
            is_likely: true,
        }))
    }

    /// Tries the branch that the value names, and then the others, until one takes the value.
    fn union(&mut self, index: usize, union: &'a Union, value: &'a Value, level: usize) -> Fallible {
        let key = (index, std::ptr::from_ref(value));
        if let Some(known) = self.chosen.get(&key).cloned() {
            return self.branch(union, known?, level);
        }
        let start = self.out.len();
        self.work.spend(union.branches.len() / 16)?;
        let named = self.named_branch(union, value)?;
        let tries = named
            .into_iter()
            .chain(bare_choices(union, value, self.is_default));
        let (mut found, mut has_failed) = (None, false);
        // If all fail, the error is that of the likely branch that came furthest. The progress of a branch is
        // the number of bytes that it wrote, and among equals the length of its error's path.
        let mut best_progress: Option<(usize, usize)> = None;
        let mut best_error: Option<DataError> = None;
        for choice in tries {
            let Err(error) = self.branch(union, choice, level) else {
                found = Some(choice);
                break;
            };
            if error.is_fatal() {
                return Err(error);
            }
            self.work.spend(FAILED_TRY_STEPS)?;
            let bytes_written = self.out.len() - start;
            let progress = Some((bytes_written, error.path_length()));
            if choice.is_likely && progress > best_progress {
                (best_progress, best_error) = (progress, Some(error));
            }
            self.out.truncate(start);
            has_failed = true;
        }
        let outcome = match found {
            Some(choice) => Ok(choice),
            None => Err(best_error.unwrap_or_else(|| no_branch(union, value))),
        };
        if has_failed && matches!(value, Value::List(_) | Value::Object(_)) {
            self.chosen.insert(key, outcome.clone());
        }
        outcome.map(drop)
    }

    /// Also makes the error for an array, a map or a record that has been given the wrong kind of JSON.
    fn scalar(&mut self, form: &Form, shape: &Shape, value: &Value) -> Fallible {
        let needs = |what| Err(DataError::needs(what, value));
        match (form, value) {
            (Form::Null, Value::Null) => {}
            (Form::Null, _) => return needs("null"),
            (Form::Boolean, Value::Bool(flag)) => self.out.push((*flag).into()),
            (Form::Boolean, _) => return needs("true or false"),
            (Form::Integer(bits), _) | (Form::Time { bits, .. }, Value::Number(_)) => {
                let is_signed = true;
                self.long(read_integer(value.number(), value, *bits, is_signed)? as i64);
            }
            (
                Form::Time {
                    clock, per_second, ..
                },
                _,
            ) => {
                let number = self.read_time(*clock, *per_second, value)?;
                self.long(number);
            }
            (Form::Float, _) => self
                .out
                .extend(read_float::<f32>(value.number(), value)?.to_le_bytes()),
            (Form::Double, _) => self
                .out
                .extend(read_float::<f64>(value.number(), value)?.to_le_bytes()),
            (Form::Text, Value::Text(text)) => self.with_length(text.as_bytes()),
            (Form::Text, _) => return needs("a string"),
            (Form::Bytes(size, meaning), _) => match (self.bytes(*size, *meaning, value)?, size) {
                (bytes, None) => self.with_length(&bytes),
                (bytes, Some(size)) if bytes.len() == *size => self.out.extend(bytes),
                (_, Some(size)) => return needs(&format!("exactly {size} bytes")),
            },
            (Form::Enum(names), _) => {
                let Shape::Enum(symbols, _) = shape else {
                    return Err(undefined());
                };
                match value.text().and_then(|text| symbols.get_index_of(text)) {
                    Some(index) => self.long(index as i64),
                    None => return needs(&format!("one of {}", choices(names.iter().map(String::as_str)))),
                }
            }
            (Form::Array(_), _) => return needs("an array"),
            _ => return needs("an object"),
        }
        Ok(())
    }

    /// Turns the text of a date into days, and that of a time into units of which a second has `per_second`.
    fn read_time(&self, clock: Clock, per_second: i64, value: &Value) -> Fallible<i64> {
        let time = match value.text() {
            Some(text) if !self.is_default => clock.read(text),
            _ => None,
        };
        let (seconds, nanos) = time.ok_or_else(|| DataError::needs(clock.example(), value))?;
        let nanos_per_unit = if clock == Clock::Date {
            NANOS_PER_DAY
        } else {
            NANOS_PER_SECOND / per_second
        };
        if nanos % nanos_per_unit != 0 {
            let places = per_second.ilog10();
            return Err(DataError::needs(
                format_args!("a time with at most {places} places"),
                value,
            ));
        }
        let all_nanos = i128::from(seconds) * i128::from(NANOS_PER_SECOND) + i128::from(nanos);
        // Only a count of nanoseconds can be too large for 64 bits.
        i64::try_from(all_nanos / i128::from(nanos_per_unit))
            .map_err(|_| DataError::needs("a time from 1678 to 2261", value))
    }

    /// Returns the bytes that `value` stands for, without writing them.
    fn bytes(&mut self, size: Option<usize>, meaning: Meaning, value: &Value) -> Fallible<Vec<u8>> {
        let read = |parse: fn(&str) -> Option<Vec<u8>>, what: &str| {
            value
                .text()
                .and_then(parse)
                .ok_or_else(|| DataError::needs(what, value))
        };
        if self.is_default {
            return read(read_latin1, "bytes");
        }
        match meaning {
            Meaning::Plain => read_base64(value),
            Meaning::Decimal(decimal) => decimal.read(value, size, &mut self.work),
            Meaning::Uuid => read(read_uuid, "a UUID"),
            Meaning::Duration => read(read_duration, "a duration such as \"P1M2DT3.004S\""),
        }
    }
}

/// Each branch with the value as it stands. Those whose values are the same kind of JSON come first.
fn bare_choices<'a>(
    union: &'a Union,
    value: &'a Value,
    is_default: bool,
) -> impl Iterator<Item = BranchChoice<'a>> {
    let look = Look::of(value);
    // A default may not have the usual look of its type, so the branches keep their order for it.
    let is_alike = move |branch: &Branch| is_default || branch.look == look;
    let all = union.branches.iter().enumerate();
    let alike = all.clone().filter(move |(_, branch)| is_alike(branch));
    let others = all.filter(move |(_, branch)| !is_alike(branch));
    alike.chain(others).map(move |(place, branch)| BranchChoice {
        place,
        value,
        wrapper: None,
        // `only` is the one branch that is not null.
        is_likely: is_alike(branch) || union.only == Some(place),
    })
}

fn no_branch(union: &Union, value: &Value) -> DataError {
    let names = choices(union.branches.iter().map(|branch| branch.name.as_str()));
    DataError::needs(format_args!("a value of the union [{names}]"), value)
}

fn read_latin1(text: &str) -> Option<Vec<u8>> {
    text.chars().map(|letter| letter.try_into().ok()).collect()
}

fn read_uuid(text: &str) -> Option<Vec<u8>> {
    // The library also takes forms without hyphens or with braces, which have other lengths.
    let uuid = uuid::Uuid::try_parse(text).ok()?;
    (text.len() == uuid::fmt::Hyphenated::LENGTH).then(|| uuid.as_bytes().to_vec())
}

/// Turns `P1M2DT3.004S` into three little-endian numbers: months, days and milliseconds.
fn read_duration(text: &str) -> Option<Vec<u8>> {
    let (months, rest) = text.strip_prefix('P')?.split_once('M')?;
    let (days, seconds) = rest.strip_suffix('S')?.split_once("DT")?;
    let (seconds, nanos) = read_seconds(seconds).filter(|(_, nanos)| nanos % 1_000_000 == 0)?;
    let millis = u32::try_from(seconds.checked_mul(1000)?.checked_add(nanos / 1_000_000)?).ok()?;
    Some(
        [months.parse().ok()?, days.parse().ok()?, millis]
            .map(u32::to_le_bytes)
            .concat(),
    )
}
