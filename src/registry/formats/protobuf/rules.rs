//! Decides whether one Protobuf file reads the records of another, by the language guide's rules. Pure.
//!
//! Fields may come, go and be renamed, and enums may change. A message must keep its name, because that is
//! how a consumer finds its class.

use std::collections::{BTreeMap, HashSet, VecDeque};

use super::super::walk::Walk;
use super::super::{Budget, Outcome};
use super::{Definition, Member, Protobuf};

pub(in super::super) fn compare(
    reader: &Protobuf,
    writer: &Protobuf,
    reader_is_new: bool,
    budget: &mut Budget,
) -> Outcome<Vec<String>> {
    let mut walk = Walk::<()>::new("#", reader_is_new, budget);
    if reader.file.name != writer.file.name {
        walk.fail(
            "PACKAGE_CHANGED",
            "the package of READER is not that of WRITER",
            &writer.file.name,
        );
        return Ok(walk.finish(false));
    }
    let mut waiting = VecDeque::from_iter(writer.own_messages.iter().map(|name| (name, name)));
    let mut seen = HashSet::new();
    while let Some((own_name, name)) = waiting.pop_front() {
        walk.budget.spend(4 + name.len() / 16)?;
        let Some(written) = writer
            .definitions
            .get(name)
            .filter(|_| seen.insert((own_name, name)))
        else {
            continue;
        };
        let outer = walk.enter(name);
        match reader.definitions.get(own_name).filter(|own| !own.is_enum) {
            None => _ = walk.fail("MESSAGE_REMOVED", "READER lacks a message of WRITER", name),
            Some(own) if own.is_built_in || written.is_built_in => {}
            Some(own) => {
                for member in own.members.values().chain(written.members.values()) {
                    let names = member.type_name.len() + member.oneof.as_ref().map_or(0, String::len);
                    walk.budget.spend(2 + names / 32)?;
                }
                presence(&mut walk, own, written);
                for (number, field) in &own.members {
                    let Some(other) = written.members.get(number) else {
                        continue;
                    };
                    let is_map = |schema: &Protobuf, field: &Member| {
                        schema
                            .definitions
                            .get(&field.type_name)
                            .is_some_and(|of| of.is_map_entry)
                    };
                    match change(field, other, is_map(reader, field) || is_map(writer, other)) {
                        Some((kind, what)) => fail(&mut walk, *number, field, kind, what),
                        None if matches!(field.of, "message" | "group") => {
                            waiting.push_back((&field.type_name, &other.type_name));
                        }
                        None => {}
                    }
                }
            }
        }
        walk.leave(outer);
    }
    Ok(walk.finish(true))
}

fn fail(walk: &mut Walk<'_, ()>, number: i32, field: &Member, kind: &str, what: &str) {
    let outer = walk.enter(number);
    walk.fail(kind, what, &field.name);
    walk.leave(outer);
}

/// The types of one family read each other's values.
fn family(of: &str) -> &str {
    match of {
        "int32" | "uint32" | "int64" | "uint64" | "bool" | "enum" => "int32",
        "sint64" => "sint32",
        "sfixed32" => "fixed32",
        "sfixed64" => "fixed64",
        "bytes" => "string",
        other => other,
    }
}

/// The entry of a map is named after its field, so only its content counts.
fn change(own: &Member, other: &Member, is_map: bool) -> Option<(&'static str, &'static str)> {
    let is_message = |field: &Member| matches!(field.of, "message" | "group");
    let is_repeated = |field: &Member| field.label == "repeated";
    if family(own.of) != family(other.of) {
        let kind = if is_message(own) || is_message(other) {
            "FIELD_KIND_CHANGED"
        } else {
            "FIELD_SCALAR_KIND_CHANGED"
        };
        Some((
            kind,
            "the type of a field in READER cannot read its type in WRITER",
        ))
    } else if is_message(own) && !is_map && own.type_name != other.type_name {
        Some((
            "FIELD_NAMED_TYPE_CHANGED",
            "a field holds another message in READER than in WRITER",
        ))
    } else if is_repeated(own) != is_repeated(other) && !is_message(own) && family(own.of) != "string" {
        Some((
            "FIELD_NUMERIC_LABEL_CHANGED",
            "a numeric field is repeated in only one of READER and WRITER",
        ))
    } else {
        None
    }
}

/// Checks which fields must be there, and which may be there together.
fn presence(walk: &mut Walk<'_, ()>, own: &Definition, written: &Definition) {
    let oneofs = |of: &Definition| {
        HashSet::<_>::from_iter(of.members.values().filter_map(|field| field.oneof.clone()))
    };
    let (own_oneofs, written_oneofs) = (oneofs(own), oneofs(written));
    for (number, field) in written
        .members
        .iter()
        .filter(|(number, _)| !own.members.contains_key(number))
    {
        if field.label == "required" {
            fail(
                walk,
                *number,
                field,
                "REQUIRED_FIELD_REMOVED",
                "READER lacks a required field of WRITER",
            );
        } else if field
            .oneof
            .as_ref()
            .is_some_and(|oneof| own_oneofs.contains(oneof))
        {
            fail(
                walk,
                *number,
                field,
                "ONEOF_FIELD_REMOVED",
                "a oneof in READER lacks a field of WRITER",
            );
        }
    }
    let mut origins = BTreeMap::new();
    for (number, field) in &own.members {
        let other = written.members.get(number);
        if field.label == "required" && other.is_none_or(|other| other.label != "required") {
            fail(
                walk,
                *number,
                field,
                "REQUIRED_FIELD_ADDED",
                "READER requires a field that WRITER does not",
            );
        }
        let (Some(oneof), Some(other)) = (&field.oneof, other) else {
            continue;
        };
        let origin = other.oneof.as_ref().ok_or(number);
        if *origins.entry(oneof).or_insert(origin) != origin {
            let is_new = !written_oneofs.contains(oneof);
            let kind = if is_new {
                "MULTIPLE_FIELDS_MOVED_TO_ONEOF"
            } else {
                "FIELD_MOVED_TO_EXISTING_ONEOF"
            };
            fail(
                walk,
                *number,
                field,
                kind,
                "a oneof in READER has fields that WRITER may set together",
            );
        }
    }
}
