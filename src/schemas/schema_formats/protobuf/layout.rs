//! Arranges the messages of a Protobuf file for reading and writing records: by index, not by name. Pure.

use std::collections::{BTreeMap, HashMap};

use super::super::data::{DataError, Fallible, key_of, undefined, unzigzag, varint};
use super::link::qualify;
use super::wire::{self, Payload};
use super::{Definition, FIELD_NUMBER_MAX, Item, Kind, Member, Protobuf, camel_case};

/// The key under which JSON keeps the fields that the schema lacks.
pub(super) const UNKNOWN: &str = "@unknown";

pub(super) struct Layouts {
    all: Vec<Layout>,
    /// The file's own messages. A record names its message by message indexes, which are a path in this tree:
    /// `[1, 0]` is the first message inside the file's second one.
    pub tree: Vec<Nest>,
}

/// A message with the messages that are declared inside it.
pub(super) struct Nest {
    /// The index in `Layouts::all`. `FieldType` names an enum or a message in the same way.
    pub layout: usize,
    pub nested: Vec<Nest>,
}

/// A message or an enum.
#[derive(Default)]
pub(super) struct Layout {
    pub name: String,
    pub special: Special,
    /// In the order of their numbers.
    pub fields: Vec<Field>,
    /// The numbers of the required fields.
    pub required: Vec<i32>,
    /// The number of a field or of an enum's value, by each of its names.
    pub numbers: HashMap<String, i32>,
    pub symbols: BTreeMap<i32, String>,
    /// True for an enum that a feature closes. One of proto2 shows and takes any number.
    pub is_closed: bool,
    pub holds_closed_enum: bool,
}

/// The types that are not written as plain objects or names.
#[derive(Clone, Copy, Default, PartialEq)]
pub(super) enum Special {
    #[default]
    Plain,
    MapEntry,
    Timestamp,
    Duration,
    Date,
    Decimal,
    Wrapper,
    /// A Struct or a ListValue.
    Container,
    Value,
    NullValue,
}

pub(super) struct Field {
    pub number: i32,
    pub name: String,
    /// The name as a key of JSON, with its quotes and its colon.
    pub key: String,
    pub ty: FieldType,
    pub presence: Presence,
    pub is_packed: bool,
    pub oneof: Option<usize>,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Presence {
    /// A plain field of proto3, whose zero is not written to the wire.
    Implicit,
    Optional,
    Required,
    Repeated,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum FieldType {
    Integer {
        bits: u32,
        is_signed: bool,
        coding: Coding,
    },
    Bool,
    Float,
    Double,
    Text,
    Bytes,
    Enum(usize),
    Message(usize),
    Group(usize),
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Coding {
    Varint,
    Zigzag,
    Fixed,
}

impl FieldType {
    pub(super) fn zero(self) -> Payload<'static> {
        match self {
            Self::Float
            | Self::Integer {
                bits: 32,
                coding: Coding::Fixed,
                ..
            } => Payload::Fixed32(0),
            Self::Double
            | Self::Integer {
                coding: Coding::Fixed,
                ..
            } => Payload::Fixed64(0),
            Self::Integer { .. } | Self::Bool | Self::Enum(_) => Payload::Number(0),
            Self::Text | Self::Bytes | Self::Message(_) => Payload::Bytes(&[]),
            Self::Group(_) => Payload::Group(&[]),
        }
    }

    pub(super) fn can_be_packed(self) -> bool {
        !matches!(self, Self::Text | Self::Bytes | Self::Message(_) | Self::Group(_))
    }
}

impl Field {
    /// True if a payload with this number belongs to the field. With a wrong wire type, it counts as unknown.
    pub(super) fn takes(&self, number: i32, payload: Payload<'_>) -> bool {
        let wire_type = payload.wire_type();
        let may_be_packed = || self.presence == Presence::Repeated && self.ty.can_be_packed();
        let is_packed = || wire_type == wire::LENGTH_DELIMITED && may_be_packed();
        number == self.number && (wire_type == self.ty.zero().wire_type() || is_packed())
    }
}

impl Layout {
    pub(super) fn field(&self, number: i32) -> Option<&Field> {
        let place = self.fields.binary_search_by_key(&number, |field| field.number);
        self.fields.get(place.ok()?)
    }
}

impl Layouts {
    pub(super) fn get(&self, index: usize) -> Fallible<&Layout> {
        self.all.get(index).ok_or_else(undefined)
    }

    /// If the field is a map: the message of its entries, and that message's fields for the key and the
    /// value.
    pub(super) fn map_entry(&self, field: &Field) -> Option<(&Layout, &Field, &Field)> {
        let FieldType::Message(index) = field.ty else {
            return None;
        };
        let layout = self
            .all
            .get(index)
            .filter(|layout| layout.special == Special::MapEntry)?;
        Some((layout, layout.fields.first()?, layout.fields.last()?))
    }
}

impl Protobuf {
    pub(super) fn layouts(&self) -> &Layouts {
        self.layouts.get_or_init(|| {
            let indexes = HashMap::from_iter(self.definitions.keys().map(String::as_str).zip(0..));
            let all = self
                .definitions
                .iter()
                .map(|(name, definition)| layout(name, definition, &indexes));
            let mut layouts = Layouts {
                all: all.collect(),
                tree: nests(&self.file, &self.file.name, &indexes),
            };
            let holds = |layout: &Layout| layout.fields.iter().any(|field| layouts.holds_closed_enum(field));
            let flags = Vec::from_iter(layouts.all.iter().map(holds));
            for (layout, flag) in layouts.all.iter_mut().zip(flags) {
                layout.holds_closed_enum = flag && layout.special == Special::Plain;
            }
            layouts
        })
    }
}

fn nests(parent: &Item, scope: &str, indexes: &HashMap<&str, usize>) -> Vec<Nest> {
    let nest = |message: &Item| {
        let name = qualify(scope, &message.name);
        Some(Nest {
            layout: *indexes.get(name.as_str())?,
            nested: nests(message, &name, indexes),
        })
    };
    parent.each(Kind::Message).filter_map(nest).collect()
}

fn layout(name: &str, definition: &Definition, indexes: &HashMap<&str, usize>) -> Layout {
    let mut layout = Layout {
        name: name.to_owned(),
        numbers: definition.numbers.clone(),
        is_closed: definition.is_closed && definition.is_of_edition,
        ..Layout::default()
    };
    let mut oneofs = HashMap::new();
    for (number, member) in &definition.members {
        if definition.is_enum {
            layout.symbols.insert(*number, member.name.clone());
            continue;
        }
        // No record can hold a field with such a number: `next_field` refuses it.
        if !(1..=FIELD_NUMBER_MAX).contains(number) {
            continue;
        }
        if let Some(json_name) = &member.json_name {
            layout.numbers.entry(json_name.clone()).or_insert(*number);
        }
        let camel_name = camel_case(&member.name, false);
        layout.numbers.entry(camel_name).or_insert(*number);
        let ty = field_type(member, indexes);
        // The oneofs are numbered in the order in which they are met.
        let (mut oneof, next_index) = (None, oneofs.len());
        if let Some(name) = &member.oneof {
            oneof = Some(*oneofs.entry(name).or_insert(next_index));
        }
        layout.fields.push(Field {
            number: *number,
            name: member.name.clone(),
            key: key_of(&member.name),
            ty,
            presence: presence(member, ty),
            is_packed: member.is_packed && ty.can_be_packed(),
            oneof,
        });
    }
    let required = layout
        .fields
        .iter()
        .filter(|field| field.presence == Presence::Required);
    layout.required = required.map(|field| field.number).collect();
    // A map's entry has just a key (field 1) and a value (field 2). The numbers are sorted and at least 1, so
    // the value's number implies the key's.
    let is_single = |field: &Field| field.presence != Presence::Repeated;
    let is_pair = |key: &Field, value: &Field| value.number == 2 && is_single(key) && is_single(value);
    layout.special = match layout.fields.as_slice() {
        [key, value] if definition.is_map_entry && is_pair(key, value) => match key.ty {
            FieldType::Integer { .. } | FieldType::Bool | FieldType::Text => Special::MapEntry,
            _ => Special::Plain,
        },
        _ => special(name, definition),
    };
    layout
}

fn presence(member: &Member, ty: FieldType) -> Presence {
    let is_message = matches!(ty, FieldType::Message(_) | FieldType::Group(_));
    // An extension is named `[full.name]`.
    let is_extension = member.name.starts_with('[');
    match member.label {
        "repeated" => Presence::Repeated,
        "required" => Presence::Required,
        "optional" => Presence::Optional,
        _ if is_message || is_extension || member.oneof.is_some() => Presence::Optional,
        _ => Presence::Implicit,
    }
}

fn field_type(member: &Member, indexes: &HashMap<&str, usize>) -> FieldType {
    // A type that is not defined gets an index for which `Layouts::get` fails.
    let index = || {
        indexes
            .get(member.type_name.as_str())
            .copied()
            .unwrap_or(usize::MAX)
    };
    match member.ty {
        "bool" => FieldType::Bool,
        "float" => FieldType::Float,
        "double" => FieldType::Double,
        "string" => FieldType::Text,
        "bytes" => FieldType::Bytes,
        "enum" => FieldType::Enum(index()),
        "message" => FieldType::Message(index()),
        "group" => FieldType::Group(index()),
        ty => FieldType::Integer {
            bits: if ty.ends_with("64") { 64 } else { 32 },
            is_signed: !ty.starts_with("uint") && !ty.starts_with("fixed"),
            coding: match ty {
                "sint32" | "sint64" => Coding::Zigzag,
                _ if ty.contains("fixed") => Coding::Fixed,
                _ => Coding::Varint,
            },
        },
    }
}

/// Recognizes a well-known type by its name and its fields. The name alone is not enough, because a schema
/// may define a type of the same name itself.
///
/// `expected` has one word for each field, from number 1 on. A word joins a `|` if the field lies in a oneof,
/// the field's label if it has one, and its type. So `repeated Value values = 1` gives `repeatedValue`, and a
/// `double` in a oneof gives `|double`.
fn special(name: &str, definition: &Definition) -> Special {
    const GOOGLE: &str = "google.protobuf.";
    let (special, expected) = match (name, name.strip_prefix(GOOGLE).unwrap_or("")) {
        ("google.type.Date", _) => (Special::Date, "int32 int32 int32"),
        ("confluent.type.Decimal", _) => (Special::Decimal, "bytes uint32 int32"),
        (_, "Timestamp") => (Special::Timestamp, "int64 int32"),
        (_, "Duration") => (Special::Duration, "int64 int32"),
        (_, "Struct") => (Special::Container, "repeatedStruct.FieldsEntry"),
        (_, "ListValue") => (Special::Container, "repeatedValue"),
        (_, "Value") => (
            Special::Value,
            "|NullValue |double |string |bool |Struct |ListValue",
        ),
        (_, "NullValue") if definition.is_enum => return Special::NullValue,
        (_, "BoolValue") => (Special::Wrapper, "bool"),
        (_, "BytesValue") => (Special::Wrapper, "bytes"),
        (_, "StringValue") => (Special::Wrapper, "string"),
        (_, "FloatValue") => (Special::Wrapper, "float"),
        (_, "DoubleValue") => (Special::Wrapper, "double"),
        (_, "Int32Value") => (Special::Wrapper, "int32"),
        (_, "Int64Value") => (Special::Wrapper, "int64"),
        (_, "UInt32Value") => (Special::Wrapper, "uint32"),
        (_, "UInt64Value") => (Special::Wrapper, "uint64"),
        _ => return Special::Plain,
    };
    let words = definition.members.values().map(|member| {
        let ty = member.type_name.strip_prefix(GOOGLE).unwrap_or(member.ty);
        let oneof = if member.oneof.is_some() { "|" } else { "" };
        format!("{oneof}{}{ty}", member.label)
    });
    let is_numbered = definition
        .members
        .keys()
        .zip(1..)
        .all(|(number, place)| *number == place);
    if is_numbered && words.eq(expected.split(' ')) {
        special
    } else {
        Special::Plain
    }
}

/// Takes the number and the payload of a field. Returns `None` if the bytes are cut off or malformed.
pub(super) fn next_field<'a>(bytes: &mut &'a [u8]) -> Option<(i32, Payload<'a>)> {
    // A tag has the wire type in its lowest three bits, and the field's number above them.
    let tag = varint(bytes)?;
    let number = i32::try_from(tag >> 3)
        .ok()
        .filter(|number| (1..=FIELD_NUMBER_MAX).contains(number))?;
    let start = *bytes;
    let payload = wire::payload(bytes, tag & 7)?;
    if let Payload::Group(inner) = payload {
        // The tag that ends a group has the same number, and the next higher wire type.
        let end_tag = varint(&mut start.get(inner.len()..)?)?;
        if end_tag != tag + 1 {
            return None;
        }
    }
    Some((number, payload))
}

/// Takes the message indexes from the beginning of a record. An empty list stands for the first message.
pub(super) fn read_indexes(bytes: &mut &[u8], mut visit: impl FnMut(usize)) -> Fallible {
    let mut next = || {
        let number = varint(bytes).and_then(|number| usize::try_from(unzigzag(number)).ok());
        number.ok_or_else(|| DataError::fatal("The message indexes are cut off or malformed"))
    };
    let count = next()?;
    if count == 0 {
        visit(0);
    }
    for _ in 0..count {
        visit(next()?);
    }
    Ok(())
}
