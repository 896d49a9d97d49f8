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
    /// The file's own messages, as the message indexes count them.
    pub tree: Vec<Nest>,
}

pub(super) struct Nest {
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
    /// The number of a field or of an enum's value, by each of its names.
    pub numbers: HashMap<String, i32>,
    pub symbols: BTreeMap<i32, String>,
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
    pub key: String,
    pub of: FieldType,
    pub presence: Presence,
    pub is_packed: bool,
    pub oneof: Option<usize>,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Presence {
    /// Its zero is not written.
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
    /// With another wire type, a field counts as unknown.
    pub(super) fn takes(&self, number: i32, payload: Payload<'_>) -> bool {
        let is_packed =
            || self.presence == Presence::Repeated && self.of.can_be_packed() && payload.wire_type() == 2;
        number == self.number && (payload.wire_type() == self.of.zero().wire_type() || is_packed())
    }
}

impl Layout {
    pub(super) fn field(&self, number: i32) -> Option<&Field> {
        self.fields.get(
            self.fields
                .binary_search_by_key(&number, |field| field.number)
                .ok()?,
        )
    }
}

impl Layouts {
    pub(super) fn get(&self, index: usize) -> Fallible<&Layout> {
        self.all.get(index).ok_or_else(undefined)
    }

    /// The key and the value, if the field is a map.
    pub(super) fn entry(&self, field: &Field) -> Option<(&Layout, &Field, &Field)> {
        let FieldType::Message(index) = field.of else {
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
            Layouts {
                all: all.collect(),
                tree: nests(&self.file, &self.file.name, &indexes),
            }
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
        ..Layout::default()
    };
    let mut oneofs = HashMap::new();
    for (number, member) in &definition.members {
        if definition.is_enum {
            layout.symbols.insert(*number, member.name.clone());
            continue;
        } else if !(1..=FIELD_NUMBER_MAX).contains(number) {
            continue;
        }
        for alias in member
            .json_name
            .clone()
            .into_iter()
            .chain([camel_case(&member.name, false)])
        {
            layout.numbers.entry(alias).or_insert(*number);
        }
        let (of, count) = (field_type(member, indexes), oneofs.len());
        let has_presence = member.oneof.is_some() || member.name.starts_with('[');
        let presence = match (member.label, of) {
            ("repeated", _) => Presence::Repeated,
            ("required", _) => Presence::Required,
            ("optional", _) | (_, FieldType::Message(_) | FieldType::Group(_)) => Presence::Optional,
            _ if has_presence => Presence::Optional,
            _ => Presence::Implicit,
        };
        layout.fields.push(Field {
            number: *number,
            name: member.name.clone(),
            key: key_of(&member.name),
            of,
            presence,
            is_packed: member.is_packed && of.can_be_packed(),
            oneof: member
                .oneof
                .as_ref()
                .map(|oneof| *oneofs.entry(oneof).or_insert(count)),
        });
    }
    let is_single = |field: &Field| field.presence != Presence::Repeated;
    layout.special = match layout.fields.as_slice() {
        [key, value]
            if definition.is_map_entry && value.number == 2 && is_single(key) && is_single(value) =>
        {
            let is_key = matches!(
                key.of,
                FieldType::Integer { .. } | FieldType::Bool | FieldType::Text
            );
            if is_key { Special::MapEntry } else { Special::Plain }
        }
        _ => special(name, definition),
    };
    layout
}

fn field_type(member: &Member, indexes: &HashMap<&str, usize>) -> FieldType {
    let index = || {
        indexes
            .get(member.type_name.as_str())
            .copied()
            .unwrap_or(usize::MAX)
    };
    match member.of {
        "bool" => FieldType::Bool,
        "float" => FieldType::Float,
        "double" => FieldType::Double,
        "string" => FieldType::Text,
        "bytes" => FieldType::Bytes,
        "enum" => FieldType::Enum(index()),
        "message" => FieldType::Message(index()),
        "group" => FieldType::Group(index()),
        of => FieldType::Integer {
            bits: if of.ends_with("64") { 64 } else { 32 },
            is_signed: !of.starts_with(['u', 'f']),
            coding: match of {
                "sint32" | "sint64" => Coding::Zigzag,
                _ if of.contains("fixed") => Coding::Fixed,
                _ => Coding::Varint,
            },
        },
    }
}

/// A schema may define a type of the same name itself, so the fields must match too.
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
        let of = member.type_name.strip_prefix(GOOGLE).unwrap_or(member.of);
        format!(
            "{}{}{of}",
            member.oneof.as_ref().map_or("", |_| "|"),
            member.label
        )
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

pub(super) fn next_field<'a>(bytes: &mut &'a [u8]) -> Option<(i32, Payload<'a>)> {
    let tag = varint(bytes)?;
    let number = i32::try_from(tag >> 3)
        .ok()
        .filter(|number| (1..=FIELD_NUMBER_MAX).contains(number))?;
    let start = *bytes;
    match wire::payload(bytes, tag & 7)? {
        Payload::Group(inner) if varint(&mut start.get(inner.len()..)?)? != tag + 1 => None,
        payload => Some((number, payload)),
    }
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
    (0..count).try_for_each(|_| next().map(&mut visit))
}
