//! Finds the numbers in a record that a closed enum lacks. Pure.
//!
//! Protobuf's libraries keep such a number among the unknown fields, and in a map its whole entry.

use std::iter::from_fn;

use super::super::data::{Fallible, cut_off};
use super::layout::{Field, FieldType, Layout, Layouts, next_field};
use super::wire::{self, Payload};

impl Layouts {
    /// The enum of this type, if it allows only its own numbers.
    fn closed_enum(&self, ty: FieldType) -> Option<&Layout> {
        let FieldType::Enum(index) = ty else { return None };
        self.get(index).ok().filter(|layout| layout.is_closed)
    }

    /// True if the type is a closed enum without this number.
    pub(super) fn lacks(&self, ty: FieldType, payload: Payload<'_>) -> bool {
        let number = payload.number() as i32;
        self.closed_enum(ty)
            .is_some_and(|layout| !layout.symbols.contains_key(&number))
    }

    /// True if the field, or the value of its map, is a closed enum.
    pub(super) fn holds_closed_enum(&self, field: &Field) -> bool {
        let value = self.map_entry(field).map_or(field, |(_, _, value)| value);
        self.closed_enum(value.ty).is_some()
    }

    /// Divides a message into the fields that stay, and those that a closed enum makes unknown.
    pub(super) fn sift(&self, layout: &Layout, mut bytes: &[u8]) -> Fallible<(Vec<u8>, Vec<u8>)> {
        let (mut kept, mut unknown) = (Vec::new(), Vec::new());
        while !bytes.is_empty() {
            let (number, payload) = next_field(&mut bytes).ok_or_else(cut_off)?;
            let mut put = |payload, is_unknown| {
                wire::put(if is_unknown { &mut unknown } else { &mut kept }, number, payload)
            };
            let is_concerned = |field: &&Field| field.takes(number, payload) && self.holds_closed_enum(field);
            let Some(field) = layout.field(number).filter(is_concerned) else {
                put(payload, false);
                continue;
            };
            match (self.map_entry(field), payload) {
                (Some((_, _, value)), Payload::Bytes(mut entry)) => {
                    let parts = from_fn(|| next_field(&mut entry));
                    let last = parts.filter(|(number, part)| value.takes(*number, *part)).last();
                    put(
                        payload,
                        self.lacks(value.ty, last.map_or(value.ty.zero(), |(_, part)| part)),
                    );
                }
                (None, Payload::Bytes(mut packed)) => {
                    while !packed.is_empty() {
                        let item = wire::payload(&mut packed, wire::VARINT).ok_or_else(cut_off)?;
                        put(item, self.lacks(field.ty, item));
                    }
                }
                _ => put(payload, self.lacks(field.ty, payload)),
            }
        }
        Ok((kept, unknown))
    }
}
