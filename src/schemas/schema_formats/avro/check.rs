//! Checks that bytes are a value of an Avro schema. It allocates nothing, because a broker runs it for each
//! record. Pure.

use super::super::data::{Fallible, Work, check_utf8, deeper};
use super::Avro;
use super::form::{Form, form_at};
use super::input::Input;

impl Avro {
    pub(in super::super) fn check(&self, bytes: &[u8], work: &mut Work) -> Fallible {
        let (forms, input) = (self.forms(), Input(bytes));
        // Confluent's serializers write no length if the whole schema is "bytes".
        if let Form::Bytes(None, _) = form_at(forms, self.root)? {
            return Ok(());
        }
        let mut walk = Walk { forms, input, work };
        walk.value(self.root, 0)?;
        walk.input.end()
    }

    pub(in super::super) fn record_name(&self) -> Option<&str> {
        self.types.get(self.root).map(|root| root.name.as_str())
    }
}

struct Walk<'a> {
    forms: &'a [Form],
    input: Input<'a>,
    work: &'a mut Work,
}

impl Walk<'_> {
    #[inline(always)]
    fn value(&mut self, index: usize, level: usize) -> Fallible {
        let input = &mut self.input;
        let mut form = form_at(self.forms, index)?;
        if let Form::Union(union) = form {
            form = form_at(self.forms, input.choose(&union.branches, "branch")?.type_index)?;
        }
        match form {
            Form::Null => Ok(()),
            Form::Boolean => input.boolean().map(drop),
            Form::Integer(bits) | Form::Time { bits, .. } => input.integer(*bits).map(drop),
            Form::Float => input.take(Some(4)).map(drop),
            Form::Double => input.take(Some(8)).map(drop),
            Form::Text => check_utf8(input.take(None)?),
            Form::Bytes(size, _) => input.take(*size).map(drop),
            Form::Enum(symbols) => input.choose(symbols, "symbol").map(drop),
            _ => self.container(form, deeper(level)?),
        }
    }

    /// Values may take no bytes, so each costs a step. An error names an entry of a map by its position,
    /// because its key is a part of the record.
    fn container(&mut self, form: &Form, level: usize) -> Fallible {
        match form {
            Form::Record(fields) => {
                self.work.spend(fields.len())?;
                for field in fields {
                    self.value(field.type_index, level)
                        .map_err(|error| error.within(&field.name))?;
                }
            }
            Form::Array(element) | Form::Map(element) => {
                let mut index = 0;
                while let count @ 1.. = self.input.block()? {
                    for _ in 0..count {
                        self.work.spend(1)?;
                        if matches!(form, Form::Map(_)) {
                            self.input
                                .take(None)
                                .and_then(check_utf8)
                                .map_err(|error| error.at(index))?;
                        }
                        self.value(*element, level).map_err(|error| error.at(index))?;
                        index += 1;
                    }
                }
            }
            // No schema has a union directly within another.
            _ => {}
        }
        Ok(())
    }
}
