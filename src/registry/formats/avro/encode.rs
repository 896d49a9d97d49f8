//! Turns JSON into Avro's binary encoding. Pure.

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
use super::form::{Form, Look, Meaning, Union, form_at};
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

/// A branch of a union, its value, and the name that stood around that.
type Choice<'a> = (usize, &'a Value, Option<&'a str>);

struct Encoder<'a> {
    schema: &'a Avro,
    out: Vec<u8>,
    work: Work,
    /// A default names no branches, knows no logical types, and has one character for each byte.
    is_default: bool,
    /// What came of each union and value that took several tries. Without it, the time is exponential.
    chosen: HashMap<(usize, *const Value), Fallible<Choice<'a>>>,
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
        self.work
            .spend(1 + value.text().or(value.number()).map_or(0, str::len) / 16)?;
        check_length(self.out.len())?;
        let shape = &self.schema.types.get(index).ok_or_else(undefined)?.shape;
        match (form_at(self.schema.forms(), index)?, shape, value) {
            (Form::Union(union), ..) => self.union(index, union, value, level),
            (_, Shape::Record(fields), Value::Object(members)) => {
                self.record(fields, members, deeper(level)?)
            }
            (Form::Array(of), _, Value::List(items)) => {
                self.block(*of, items.iter().map(|item| (None, item)), deeper(level)?)
            }
            (Form::Map(of), _, Value::Object(members)) => self.block(
                *of,
                members.iter().map(|(key, member)| (Some(key), member)),
                deeper(level)?,
            ),
            (form, ..) => self.scalar(form, shape, value),
        }
    }

    fn block(
        &mut self,
        of: usize,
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
            self.value(of, item, level).map_err(|error| match key {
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
            let outcome = self.value(field.of, value, level);
            self.is_default = outer;
            outcome.map_err(|error| error.within(name))?;
        }
        // A misspelled field is both unknown and missing, and the first helps more.
        for name in members.keys().take_while(|_| !self.is_default) {
            self.work.spend(1 + name.len() / 64)?;
            if !fields.contains_key(name) {
                return Err(DataError::new("is not in the schema").within(name));
            }
        }
        missing.map_or(Ok(()), |name| {
            Err(DataError::new("is missing and has no default").within(name))
        })
    }

    fn branch(&mut self, union: &Union, (place, value, name): Choice<'a>, level: usize) -> Fallible {
        self.long(place as i64);
        let outcome = self.value(union.branches.get(place).ok_or_else(undefined)?.of, value, level);
        outcome.map_err(|error| name.into_iter().fold(error, DataError::within))
    }

    /// Tries the branch that the value names, then those whose values look like it, then the others.
    fn union(&mut self, index: usize, union: &'a Union, value: &'a Value, level: usize) -> Fallible {
        let key = (index, std::ptr::from_ref(value));
        if let Some(known) = self.chosen.get(&key).cloned() {
            return self.branch(union, known?, level);
        }
        let (look, is_default, start) = (Look::of(value), self.is_default, self.out.len());
        let single = value
            .members()
            .filter(|members| members.len() == 1 && !is_default)
            .and_then(Members::first);
        self.work
            .spend(union.branches.len() / 16 + single.map_or(0, |(name, _)| name.len() / 64))?;
        let named =
            single.and_then(|(name, inner)| Some((*union.names.get(name)?, inner, Some(name.as_str()))));
        let bare = |is_alike: bool| {
            let places = (0..).zip(&union.branches);
            let places = places.filter(move |(_, branch)| (is_default || branch.look == look) == is_alike);
            places.map(move |(place, _)| ((place, value, None), is_alike || union.only == Some(place)))
        };
        let tries = named
            .map(|choice| (choice, true))
            .into_iter()
            .chain(bare(true))
            .chain(bare(false));
        let (mut found, mut has_failed) = (None, false);
        // The branch that came furthest is most likely the one that the user meant.
        let mut best: Option<((usize, usize), DataError)> = None;
        for (choice, is_likely) in tries {
            let Err(error) = self.branch(union, choice, level) else {
                found = Some(choice);
                break;
            };
            if error.is_fatal() {
                return Err(error);
            }
            self.work.spend(16)?;
            let progress = (self.out.len() - start, error.path_length());
            if is_likely && best.as_ref().is_none_or(|(furthest, _)| progress > *furthest) {
                best = Some((progress, error));
            }
            self.out.truncate(start);
            has_failed = true;
        }
        let outcome = found.ok_or_else(|| best.map_or_else(|| no_branch(union, value), |(_, error)| error));
        if has_failed && matches!(look, Look::List | Look::Object) {
            self.chosen.insert(key, outcome.clone());
        }
        outcome.map(drop)
    }

    fn scalar(&mut self, form: &Form, shape: &Shape, value: &Value) -> Fallible {
        let needs = |what| Err(DataError::needs(what, value));
        match (form, value) {
            (Form::Null, Value::Null) => {}
            (Form::Null, _) => return needs("null"),
            (Form::Boolean, Value::Bool(flag)) => self.out.push((*flag).into()),
            (Form::Boolean, _) => return needs("true or false"),
            (Form::Integer(bits), _) | (Form::Time(bits, ..), Value::Number(_)) => {
                self.long(read_integer(value.number(), value, *bits, true)? as i64);
            }
            (Form::Time(_, clock, per_second), _) => {
                let time = value
                    .text()
                    .filter(|_| !self.is_default)
                    .and_then(|text| clock.read(text));
                let (seconds, nanos) = time.ok_or_else(|| DataError::needs(clock.example(), value))?;
                let unit = if *clock == Clock::Date {
                    86_400_000_000_000
                } else {
                    1_000_000_000 / per_second
                };
                if nanos % unit != 0 {
                    return needs(&format!("a time with at most {} places", per_second.ilog10()));
                }
                let number = (i128::from(seconds) * 1_000_000_000 + i128::from(nanos)) / i128::from(unit);
                self.long(
                    number
                        .try_into()
                        .map_err(|_| DataError::needs("a time from 1678 to 2261", value))?,
                );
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

    fn bytes(&mut self, size: Option<usize>, meaning: Meaning, value: &Value) -> Fallible<Vec<u8>> {
        let text = value.text();
        let (bytes, what) = match meaning {
            _ if self.is_default => (text.and_then(read_latin1), "bytes"),
            Meaning::Plain => return read_base64(value),
            Meaning::Decimal(decimal) => return decimal.read(value, size, &mut self.work),
            Meaning::Uuid => (text.and_then(read_uuid), "a UUID"),
            Meaning::Duration => (
                text.and_then(read_duration),
                "a duration such as \"P1M2DT3.004S\"",
            ),
        };
        bytes.ok_or_else(|| DataError::needs(what, value))
    }
}

fn no_branch(union: &Union, value: &Value) -> DataError {
    let names = choices(union.branches.iter().map(|branch| branch.name.as_str()));
    DataError::needs(format_args!("a value of the union [{names}]"), value)
}

fn read_latin1(text: &str) -> Option<Vec<u8>> {
    text.chars().map(|letter| letter.try_into().ok()).collect()
}

fn read_uuid(text: &str) -> Option<Vec<u8>> {
    let has_form = text.split('-').map(str::len).eq([8, 4, 4, 4, 12]) && !text.starts_with('+');
    let number = u128::from_str_radix(&text.replace('-', ""), 16)
        .ok()
        .filter(|_| has_form)?;
    Some(number.to_be_bytes().to_vec())
}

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
