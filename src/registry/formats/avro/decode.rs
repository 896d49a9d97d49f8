//! Turns Avro's binary encoding into JSON. Pure.
//!
//! Each value writes at least one byte, so the bound on the output also bounds the work.

use std::fmt::Write;

use super::super::clock::{Clock, write_fraction};
use super::super::data::{DataError, Fallible, Output, cut_off, deeper, key_of, unzigzag, varint};
use super::super::value::quote;
use super::Avro;
use super::form::{Form, Look, Meaning, Union, form_at};

impl Avro {
    pub(in super::super) fn decode(&self, bytes: &[u8], out: &mut Output<'_>) -> Fallible {
        let mut decoder = Decoder {
            forms: self.forms(),
            rest: bytes,
            out,
        };
        // Confluent's serializers write no length if the whole schema is "bytes".
        if let Form::Bytes(None, meaning) = form_at(decoder.forms, self.root)? {
            return decoder.bytes(bytes, *meaning);
        }
        decoder.value(self.root, 0)?;
        match decoder.rest.len() {
            0 => Ok(()),
            1 => Err(DataError::new("has 1 byte more than its schema describes")),
            left => Err(DataError::new(format!(
                "has {left} bytes more than its schema describes"
            ))),
        }
    }
}

struct Decoder<'a, 'b> {
    forms: &'a [Form],
    rest: &'a [u8],
    out: &'a mut Output<'b>,
}

impl<'a> Decoder<'a, '_> {
    fn long(&mut self) -> Fallible<i64> {
        varint(&mut self.rest).map(unzigzag).ok_or_else(cut_off)
    }

    fn integer(&mut self, bits: u32) -> Fallible<i64> {
        match self.long()? {
            number if bits == 64 || i32::try_from(number).is_ok() => Ok(number),
            number => Err(DataError::new(format!(
                "has the number {number}, which is no int"
            ))),
        }
    }

    /// Without a size, the length comes first.
    fn take(&mut self, size: Option<usize>) -> Fallible<&'a [u8]> {
        let size = match size {
            Some(size) => size,
            None => usize::try_from(self.long()?).map_err(|_| cut_off())?,
        };
        self.rest.split_off(..size).ok_or_else(cut_off)
    }

    fn array<const N: usize>(&mut self) -> Fallible<[u8; N]> {
        self.take(Some(N))?.try_into().map_err(|_| cut_off())
    }

    fn choose<T>(&mut self, among: &'a [T], what: &str) -> Fallible<&'a T> {
        let index = self.long()?;
        let chosen = usize::try_from(index).ok().and_then(|index| among.get(index));
        chosen.ok_or_else(|| DataError::new(format!("has the {what} {index}, which the schema lacks")))
    }

    fn value(&mut self, index: usize, level: usize) -> Fallible {
        self.out.check_room(0)?;
        match form_at(self.forms, index)? {
            Form::Record(fields) => {
                let level = deeper(level)?;
                self.out.text.push('{');
                for (key, name, of) in fields {
                    self.out.separate();
                    self.out.text.push_str(key);
                    self.value(*of, level).map_err(|error| error.within(name))?;
                }
                self.out.text.push('}');
                Ok(())
            }
            Form::Union(union) => self.union(union, level),
            Form::Array(of) => self.blocks(*of, false, deeper(level)?),
            Form::Map(of) => self.blocks(*of, true, deeper(level)?),
            scalar => self.scalar(scalar),
        }
    }

    fn blocks(&mut self, of: usize, is_map: bool, level: usize) -> Fallible {
        self.out.text.push(if is_map { '{' } else { '[' });
        let mut index = 0;
        loop {
            let count = self.long()?;
            if count == 0 {
                self.out.text.push(if is_map { '}' } else { ']' });
                return Ok(());
            } else if count < 0 {
                // The size of the block only serves to skip it.
                self.long()?;
            }
            for _ in 0..count.unsigned_abs() {
                self.out.separate();
                if is_map {
                    let key = self.take(None)?;
                    self.out.string(key)?;
                    self.out.text.push(':');
                    self.value(of, level)
                        .map_err(|error| error.within(&String::from_utf8_lossy(key)))?;
                } else {
                    self.value(of, level).map_err(|error| error.at(index))?;
                }
                index += 1;
            }
        }
    }

    fn union(&mut self, union: &'a Union, level: usize) -> Fallible {
        let branch = self.choose(&union.branches, "branch")?;
        if branch.is_named || (branch.is_map && self.begins_with_name(union)) {
            self.out.text.push('{');
            quote(self.out.text, &branch.name);
            self.out.text.push(':');
            self.value(branch.of, deeper(level)?)
                .map_err(|error| error.within(&branch.name))?;
            self.out.text.push('}');
            return Ok(());
        }
        let start = self.out.text.len();
        self.value(branch.of, level)?;
        // NaN is a string, and a time out of range is a number. Another branch could claim either.
        let is_text = self.out.text.as_bytes().get(start) == Some(&b'"');
        if union.only.is_none() && is_text != (branch.look == Look::Text) {
            deeper(level)?;
            self.out
                .text
                .insert_str(start, &format!("{{{}", key_of(&branch.name)));
            self.out.text.push('}');
        }
        Ok(())
    }

    /// True if the first key of the map that follows could be taken for the name of a branch.
    fn begins_with_name(&mut self, union: &Union) -> bool {
        let start = self.rest;
        let has_key = self
            .long()
            .is_ok_and(|count| count > 0 || (count < 0 && self.long().is_ok()));
        let key = has_key
            .then(|| str::from_utf8(self.take(None).ok()?).ok())
            .flatten();
        self.rest = start;
        key.is_some_and(|key| union.names.contains_key(key))
    }

    fn scalar(&mut self, form: &'a Form) -> Fallible {
        match form {
            Form::Boolean => match self.array()? {
                [0] => self.out.text.push_str("false"),
                [1] => self.out.text.push_str("true"),
                [byte] => {
                    return Err(DataError::new(format!(
                        "has the byte {byte}, which is no boolean"
                    )));
                }
            },
            Form::Integer(bits) => self.integer(*bits).map(|number| self.out.integer(number))?,
            Form::Time(bits, clock, per_second) => {
                let number = self.integer(*bits)?;
                let (seconds, part) = match clock {
                    Clock::Date => (number * 86_400, 0),
                    _ => (number.div_euclid(*per_second), number.rem_euclid(*per_second)),
                };
                if !clock.write(self.out.text, seconds, part * (1_000_000_000 / per_second)) {
                    self.out.integer(number);
                }
            }
            Form::Float => self
                .array()
                .map(|bytes| self.out.float(f32::from_le_bytes(bytes)))?,
            Form::Double => self
                .array()
                .map(|bytes| self.out.float(f64::from_le_bytes(bytes)))?,
            Form::Text => self.take(None).and_then(|bytes| self.out.string(bytes))?,
            Form::Bytes(size, meaning) => self.take(*size).and_then(|bytes| self.bytes(bytes, *meaning))?,
            Form::Enum(symbols) => self
                .choose(symbols, "symbol")
                .map(|symbol| quote(self.out.text, symbol))?,
            _ => self.out.text.push_str("null"),
        }
        Ok(())
    }

    fn bytes(&mut self, bytes: &[u8], meaning: Meaning) -> Fallible {
        let out = &mut *self.out.text;
        match meaning {
            Meaning::Plain => return self.out.base64(bytes),
            Meaning::Decimal(decimal) => return decimal.write(out, bytes),
            Meaning::Uuid => {
                out.push('"');
                for (index, byte) in bytes.iter().enumerate() {
                    out.extend(matches!(index, 4 | 6 | 8 | 10).then_some('-'));
                    out.extend(
                        [byte >> 4, byte & 15]
                            .iter()
                            .filter_map(|half| char::from_digit((*half).into(), 16)),
                    );
                }
            }
            Meaning::Duration => {
                let all = bytes
                    .iter()
                    .rev()
                    .fold(0, |all, byte| all << 8 | u128::from(*byte));
                let (months, days, millis) = (all as u32, (all >> 32) as u32, (all >> 64) as u64);
                let _ = write!(out, "\"P{months}M{days}DT{}", millis / 1000);
                write_fraction(out, millis % 1000 * 1_000_000);
                out.push('S');
            }
        }
        out.push('"');
        Ok(())
    }
}
