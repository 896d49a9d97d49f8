//! Turns Avro's binary encoding into JSON. Pure.
//!
//! Each value writes at least one byte, so the bound on the output also bounds the work. A `Form` says how
//! the values of one type look in JSON. `level` counts the arrays and objects around a value, and `deeper`
//! adds one to it or fails at the limit.

use std::fmt::Write;

use super::super::clock::{Clock, write_fraction};
use super::super::data::{Fallible, Output, deeper, key_of};
use super::super::value::quote;
use super::Avro;
use super::form::{Form, Look, Meaning, Union, form_at};
use super::input::Input;

impl Avro {
    pub(in super::super) fn decode(&self, bytes: &[u8], out: &mut Output<'_>) -> Fallible {
        let mut decoder = Decoder {
            forms: self.forms(),
            input: Input(bytes),
            out,
        };
        // Confluent's serializers write no length if the whole schema is "bytes".
        if let Form::Bytes(None, meaning) = form_at(decoder.forms, self.root)? {
            return decoder.bytes(bytes, *meaning);
        }
        decoder.value(self.root, 0)?;
        decoder.input.end()
    }
}

struct Decoder<'a, 'b> {
    forms: &'a [Form],
    input: Input<'a>,
    out: &'a mut Output<'b>,
}

impl<'a> Decoder<'a, '_> {
    fn value(&mut self, index: usize, level: usize) -> Fallible {
        // This fails if the output has already grown beyond its bound.
        self.out.check_room(0)?;
        match form_at(self.forms, index)? {
            Form::Record(fields) => {
                let level = deeper(level)?;
                self.out.text.push('{');
                for field in fields {
                    self.out.separate();
                    self.out.text.push_str(&field.json_key);
                    self.value(field.type_index, level)
                        .map_err(|error| error.within(&field.name))?;
                }
                self.out.text.push('}');
                Ok(())
            }
            Form::Union(union) => self.union(union, level),
            form @ (Form::Array(element) | Form::Map(element)) => {
                let is_map = matches!(form, Form::Map(_));
                self.blocks(*element, is_map, deeper(level)?)
            }
            scalar => self.scalar(scalar),
        }
    }

    fn blocks(&mut self, element: usize, is_map: bool, level: usize) -> Fallible {
        self.out.text.push(if is_map { '{' } else { '[' });
        let mut index = 0;
        loop {
            let count = self.input.block()?;
            if count == 0 {
                self.out.text.push(if is_map { '}' } else { ']' });
                return Ok(());
            }
            for _ in 0..count {
                self.out.separate();
                if is_map {
                    let key = self.input.take(None)?;
                    self.out.string(key)?;
                    self.out.text.push(':');
                    self.value(element, level)
                        .map_err(|error| error.within(&String::from_utf8_lossy(key)))?;
                } else {
                    self.value(element, level).map_err(|error| error.at(index))?;
                }
                index += 1;
            }
        }
    }

    /// Writes the value bare if a reader can tell its branch from that, and otherwise wrapped in the name of
    /// the branch, as in `{"int":1}`.
    fn union(&mut self, union: &'a Union, level: usize) -> Fallible {
        let branch = self.input.choose(&union.branches, "branch")?;
        if branch.is_wrapped || (branch.is_map && self.begins_with_name(union)) {
            self.out.text.push('{');
            quote(self.out.text, &branch.name);
            self.out.text.push(':');
            self.value(branch.type_index, deeper(level)?)
                .map_err(|error| error.within(&branch.name))?;
            self.out.text.push('}');
            return Ok(());
        }
        let start = self.out.text.len();
        self.value(branch.type_index, level)?;
        // A few values do not have the usual look of their branch: NaN is a string, and a time out of range
        // is a number. They are wrapped after all if there is another branch that they could be taken for.
        let is_text = self.out.text.as_bytes().get(start) == Some(&b'"');
        let looks_unusual = is_text != (branch.look == Look::Text);
        let has_other_branches = union.only.is_none();
        if looks_unusual && has_other_branches {
            // This turns `"NaN"` into `{"double":"NaN"}`. The wrapper must not exceed the limit on nesting
            // either.
            deeper(level)?;
            self.out
                .text
                .insert_str(start, &format!("{{{}", key_of(&branch.name)));
            self.out.text.push('}');
        }
        Ok(())
    }

    /// True if the first key of the map that follows could be taken for the name of a branch. This only
    /// looks ahead, and consumes nothing.
    fn begins_with_name(&self, union: &Union) -> bool {
        let mut ahead = self.input;
        let key = ahead
            .block()
            .ok()
            .filter(|count| *count > 0)
            .and_then(|_| ahead.take(None).ok());
        key.is_some_and(|key| str::from_utf8(key).is_ok_and(|key| union.names.contains_key(key)))
    }

    fn scalar(&mut self, form: &'a Form) -> Fallible {
        match form {
            Form::Boolean => self
                .out
                .text
                .push_str(if self.input.boolean()? { "true" } else { "false" }),
            Form::Integer(bits) => {
                let number = self.input.integer(*bits)?;
                self.out.integer(number);
            }
            Form::Time {
                bits,
                clock,
                per_second,
            } => {
                let number = self.input.integer(*bits)?;
                self.time(number, *clock, *per_second);
            }
            Form::Float => {
                let number = f32::from_le_bytes(self.input.array()?);
                self.out.float(number);
            }
            Form::Double => {
                let number = f64::from_le_bytes(self.input.array()?);
                self.out.float(number);
            }
            Form::Text => {
                let bytes = self.input.take(None)?;
                self.out.string(bytes)?;
            }
            Form::Bytes(size, meaning) => {
                let bytes = self.input.take(*size)?;
                self.bytes(bytes, *meaning)?;
            }
            Form::Enum(symbols) => {
                let symbol = self.input.choose(symbols, "symbol")?;
                quote(self.out.text, symbol);
            }
            // Only `Form::Null` is left, since `value` handles the forms that are not scalar.
            _ => self.out.text.push_str("null"),
        }
        Ok(())
    }

    /// `number` counts days for a date, and otherwise units of which a second has `per_second`. A time that
    /// is out of the clock's range is written as its plain number.
    fn time(&mut self, number: i64, clock: Clock, per_second: i64) {
        let (seconds, units) = match clock {
            Clock::Date => (number * 86_400, 0),
            _ => (number.div_euclid(per_second), number.rem_euclid(per_second)),
        };
        let nanos = units * (1_000_000_000 / per_second);
        let is_written = clock.write(self.out.text, seconds, nanos);
        if !is_written {
            self.out.integer(number);
        }
    }

    fn bytes(&mut self, bytes: &[u8], meaning: Meaning) -> Fallible {
        match meaning {
            Meaning::Plain => self.out.base64(bytes)?,
            Meaning::Decimal(decimal) => decimal.write(self.out.text, bytes)?,
            Meaning::Uuid => write_uuid(self.out.text, bytes),
            Meaning::Duration => write_duration(self.out.text, bytes),
        }
        Ok(())
    }
}

fn write_uuid(out: &mut String, bytes: &[u8]) {
    out.push('"');
    for (index, byte) in bytes.iter().enumerate() {
        if matches!(index, 4 | 6 | 8 | 10) {
            out.push('-');
        }
        for half in [byte >> 4, byte & 15] {
            out.extend(char::from_digit(half.into(), 16));
        }
    }
    out.push('"');
}

/// The 12 bytes are three little-endian numbers of 32 bits: months, days and milliseconds. The numbers 1, 2
/// and 3000 give `"P1M2DT3S"`.
fn write_duration(out: &mut String, bytes: &[u8]) {
    let all = bytes
        .iter()
        .rev()
        .fold(0, |all, byte| all << 8 | u128::from(*byte));
    let (months, days, millis) = (all as u32, (all >> 32) as u32, (all >> 64) as u64);
    let _ = write!(out, "\"P{months}M{days}DT{}", millis / 1000);
    write_fraction(out, millis % 1000 * 1_000_000);
    out.push_str("S\"");
}
