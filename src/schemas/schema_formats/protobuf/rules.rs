//! Decides whether one Protobuf file reads the records of another, by the language guide's rules. Pure.
//!
//! Fields may come, go and be renamed, and enums may change. A message must keep its name, because that is
//! how a consumer finds its class.
//!
//! `own` is the reader's side of a comparison, and `written` or `other` the writer's. `Walk` collects the
//! failures, each with the path that was entered, and puts the names of the two schemas in place of READER
//! and WRITER. `Budget` bounds the work in steps of about one look-up, so a long name costs more steps.

use std::collections::{BTreeMap, HashSet, VecDeque};

use super::super::walk::Walk;
use super::super::{Budget, Outcome, Strictness};
use super::{Definition, Member, Protobuf};

pub(in super::super) fn compare(
    reader: &Protobuf,
    writer: &Protobuf,
    reader_is_new: bool,
    budget: &mut Budget,
) -> Outcome<Vec<String>> {
    let allows_lists = reader_is_new && budget.strictness == Strictness::Lenient;
    let mut walk = Walk::<()>::new("#", reader_is_new, budget);
    if reader.file.name != writer.file.name {
        walk.fail(
            "PACKAGE_CHANGED",
            "the package of READER is not that of WRITER",
            &writer.file.name,
        );
        return Ok(walk.finish(false));
    }
    // The pairs of a reader's and a writer's message. Their names differ only for the entries of maps.
    let mut waiting = VecDeque::from_iter(writer.own_messages.iter().map(|name| (name, name)));
    let mut seen = HashSet::new();
    while let Some((own_name, name)) = waiting.pop_front() {
        walk.budget.spend(4 + name.len() / 16)?;
        let Some(written) = writer.definitions.get(name) else {
            continue;
        };
        if !seen.insert((own_name, name)) {
            continue;
        }
        let outer = walk.enter(name);
        match reader.definitions.get(own_name).filter(|own| !own.is_enum) {
            None => _ = walk.fail("MESSAGE_REMOVED", "READER lacks a message of WRITER", name),
            Some(own) if own.is_built_in || written.is_built_in => {}
            Some(own) => {
                pay_for_fields(walk.budget, own, written)?;
                check_removed(&mut walk, own, written);
                check_required_and_oneofs(&mut walk, own, written);
                for (number, field) in &own.members {
                    let Some(other) = written.members.get(number) else {
                        continue;
                    };
                    let is_map = is_map(reader, field) || is_map(writer, other);
                    match change(field, other, is_map, allows_lists) {
                        Some((kind, what)) => fail(&mut walk, *number, field, kind, what),
                        None if matches!(field.ty, "message" | "group") => {
                            waiting.push_back((&field.type_name, &other.type_name));
                        }
                        None => {}
                    }
                }
            }
        }
        walk.leave(outer);
    }
    // This returns the failures noted above. `false` would only add a general one if there were none.
    Ok(walk.finish(true))
}

fn pay_for_fields(budget: &mut Budget, own: &Definition, written: &Definition) -> Outcome<()> {
    for member in own.members.values().chain(written.members.values()) {
        let name_bytes = member.type_name.len() + member.oneof.as_ref().map_or(0, String::len);
        budget.spend(2 + name_bytes / 32)?;
    }
    Ok(())
}

fn is_map(schema: &Protobuf, field: &Member) -> bool {
    let definition = schema.definitions.get(&field.type_name);
    definition.is_some_and(|definition| definition.is_map_entry)
}

fn fail(walk: &mut Walk<'_, ()>, number: i32, field: &Member, kind: &str, what: &str) {
    let outer = walk.enter(number);
    walk.fail(kind, what, &field.name);
    walk.leave(outer);
}

/// The types of one family read each other's values.
fn family(ty: &str) -> &str {
    match ty {
        "int32" | "uint32" | "int64" | "uint64" | "bool" | "enum" => "int32",
        "sint64" => "sint32",
        "sfixed32" => "fixed32",
        "sfixed64" => "fixed64",
        "bytes" => "string",
        other => other,
    }
}

/// The error type and the description, if the field `own` cannot read the field `other` of the same number.
/// With `is_map` the names of their types may differ, because the type of a map's entries is named after the
/// field, and a field may be renamed.
fn change(
    own: &Member,
    other: &Member,
    is_map: bool,
    allows_lists: bool,
) -> Option<(&'static str, &'static str)> {
    let is_message = |field: &Member| matches!(field.ty, "message" | "group");
    let is_repeated = |field: &Member| field.label == "repeated";
    // A list reads a single number, but a single number does not read a packed list. Confluent's
    // registry allows the change only for a field without a label.
    let may_be_list = allows_lists && !other.is_labelled;
    if family(own.ty) != family(other.ty) {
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
    } else if is_repeated(own) != is_repeated(other)
        && !is_message(own)
        && family(own.ty) != "string"
        && !may_be_list
    {
        Some((
            "FIELD_NUMERIC_LABEL_CHANGED",
            "a numeric field is repeated in only one of READER and WRITER",
        ))
    } else {
        None
    }
}

fn oneofs(message: &Definition) -> HashSet<&String> {
    message
        .members
        .values()
        .filter_map(|field| field.oneof.as_ref())
        .collect()
}

/// The reader must not lack a required field, or a field of a oneof that it still has.
fn check_removed(walk: &mut Walk<'_, ()>, own: &Definition, written: &Definition) {
    // A field that only moves out of its oneof is still read, but Confluent's registry refuses that too.
    let is_as_confluent = walk.budget.strictness == Strictness::Lenient;
    let own_oneofs = oneofs(own);
    for (number, field) in &written.members {
        let kept = own.members.get(number);
        if field.label == "required" && kept.is_none() {
            let what = "READER lacks a required field of WRITER";
            fail(walk, *number, field, "REQUIRED_FIELD_REMOVED", what);
        } else if field
            .oneof
            .as_ref()
            .is_some_and(|oneof| own_oneofs.contains(oneof))
            && kept.is_none_or(|kept| is_as_confluent && kept.oneof != field.oneof)
        {
            let what = "a oneof in READER lacks a field of WRITER";
            fail(walk, *number, field, "ONEOF_FIELD_REMOVED", what);
        }
    }
}

/// Where a field of a reader's oneof lies in the writer's message.
#[derive(Clone, Copy, PartialEq)]
enum OneofFieldOrigin<'a> {
    Oneof(&'a str),
    /// The field of this number is in no oneof.
    LoneField(i32),
}

/// The reader must not require more fields, or join fields in a oneof that the writer may set together.
fn check_required_and_oneofs(walk: &mut Walk<'_, ()>, own: &Definition, written: &Definition) {
    let written_oneofs = oneofs(written);
    // The writer may set fields of different origins together, so all fields of a oneof need the same origin.
    let mut origins = BTreeMap::new();
    for (number, field) in &own.members {
        let other = written.members.get(number);
        if field.label == "required" && other.is_none_or(|other| other.label != "required") {
            let what = "READER requires a field that WRITER does not";
            fail(walk, *number, field, "REQUIRED_FIELD_ADDED", what);
        }
        let (Some(oneof), Some(other)) = (&field.oneof, other) else {
            continue;
        };
        let origin = match &other.oneof {
            Some(name) => OneofFieldOrigin::Oneof(name.as_str()),
            None => OneofFieldOrigin::LoneField(*number),
        };
        let first_origin = *origins.entry(oneof).or_insert(origin);
        if first_origin != origin {
            let is_new = !written_oneofs.contains(oneof);
            let kind = if is_new {
                "MULTIPLE_FIELDS_MOVED_TO_ONEOF"
            } else {
                "FIELD_MOVED_TO_EXISTING_ONEOF"
            };
            let what = "a oneof in READER has fields that WRITER may set together";
            fail(walk, *number, field, kind, what);
        }
    }
}
