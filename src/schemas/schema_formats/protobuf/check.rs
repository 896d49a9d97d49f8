//! Checks that bytes are a message of a Protobuf schema. Pure.
//!
//! Protobuf's libraries take almost any bytes for fields that they do not know. So here each field must be in
//! the schema, with its own wire type.

use super::super::data::{DataError, Fallible, Work, check_utf8, cut_off, deeper};
use super::super::simple_name;
use super::Protobuf;
use super::decode::{indexed_message, message_without_entries};
use super::layout::{Field, FieldType, Layout, Layouts, Nest, Presence, next_field};
use super::wire::{self, Payload};

impl Protobuf {
    pub(in super::super) fn check(&self, bytes: &[u8], work: &mut Work) -> Fallible {
        let layouts = self.layouts();
        let mut walk = MessageWalk {
            layouts,
            work,
            has_groups: self.file.label != "proto3",
        };
        let named = indexed_message(layouts, bytes, <[Nest]>::get);
        let Err(error) = named.and_then(|(layout, body)| walk.message(layout, body, 0)) else {
            return Ok(());
        };
        if error.is_out_of_work() {
            return Err(error);
        }
        let named = message_without_entries(layouts, bytes, walk.work);
        // That search fails in the same way whether it finds nothing or runs out of work.
        walk.work.spend(1)?;
        let outcome = named.and_then(|(layout, body)| walk.message(layout, body, 0));
        outcome.map_err(|other| if other.is_out_of_work() { other } else { error })
    }

    pub(in super::super) fn has_message(&self, full_name: &str) -> bool {
        self.own_messages.iter().any(|name| name == full_name)
    }
}

struct MessageWalk<'a> {
    layouts: &'a Layouts,
    work: &'a mut Work,
    has_groups: bool,
}

impl MessageWalk<'_> {
    fn message(&mut self, layout: &Layout, mut bytes: &[u8], level: usize) -> Fallible {
        let (level, mut required) = (deeper(level)?, Vec::new());
        // Serializers write the items of a field one after the other.
        let (mut last_number, mut index) = (0, 0);
        while !bytes.is_empty() {
            self.work.spend(1)?;
            let (number, payload) = next_field(&mut bytes).ok_or_else(cut_off)?;
            let unknown = || DataError::new(format!("has a field number {number}, which the schema lacks"));
            let field = layout.field(number).ok_or_else(unknown)?;
            index = if number == last_number { index + 1 } else { 0 };
            last_number = number;
            self.field(field, payload, level)
                .map_err(|error| match field.presence {
                    Presence::Repeated if !field.ty.can_be_packed() => error.at(index).within(&field.name),
                    _ => error.within(&field.name),
                })?;
            if field.presence == Presence::Required {
                required.push(number);
            }
        }
        required.sort_unstable();
        let missing = layout
            .required
            .iter()
            .find(|number| required.binary_search(number).is_err());
        match missing.and_then(|number| layout.field(*number)) {
            Some(field) => Err(DataError::new("is required but missing").within(&field.name)),
            None => Ok(()),
        }
    }

    fn field(&mut self, field: &Field, payload: Payload<'_>, level: usize) -> Fallible {
        match (field.ty, payload) {
            (FieldType::Group(index) | FieldType::Message(index), Payload::Group(bytes))
                if self.may_be_group(field, index) =>
            {
                // Each level of nesting has had to search for the end of its group.
                self.work.spend(bytes.len() / 8)?;
                self.message(self.layouts.get(index)?, bytes, level)
            }
            _ if !field.takes(field.number, payload) => {
                Err(DataError::new("has another type than in the schema"))
            }
            (FieldType::Message(index), _) => self.message(self.layouts.get(index)?, payload.bytes(), level),
            (FieldType::Text, _) => check_utf8(payload.bytes()),
            (FieldType::Bytes, _) => Ok(()),
            (ty, Payload::Bytes(mut packed)) => {
                self.work.spend(packed.len() / 8)?;
                while !packed.is_empty() {
                    let item = wire::payload(&mut packed, ty.zero().wire_type());
                    self.scalar(ty, item.ok_or_else(cut_off)?)?;
                }
                Ok(())
            }
            (ty, _) => self.scalar(ty, payload),
        }
    }

    /// Confluent's Java client registers a group as a plain message, but writes it as a group. Only the name
    /// of the field, which is that of its type in lower case, still tells.
    fn may_be_group(&self, field: &Field, index: usize) -> bool {
        let is_named_so = |layout: &Layout| simple_name(&layout.name).eq_ignore_ascii_case(&field.name);
        matches!(field.ty, FieldType::Group(_))
            || (self.has_groups && self.layouts.get(index).is_ok_and(is_named_so))
    }

    fn scalar(&self, ty: FieldType, payload: Payload<'_>) -> Fallible {
        match self.layouts.lacks(ty, payload) {
            true => Err(DataError::new("has a number that its enum lacks")),
            false => Ok(()),
        }
    }
}
