//! Protobuf's binary encoding, and a FileDescriptorProto in it. Pure.
//!
//! `decode` and `encode` convert between a descriptor and the tree of `Item`s that a .proto text also gives.
//! The code of a label or a type in a descriptor is its index in `LABELS` or `TYPES`.

use std::collections::HashSet;
use std::mem::take;

use super::super::data::{put_varint, varint};
use super::super::{Budget, Outcome, SchemaError, check_depth, invalid};
use super::features::EDITIONS;
use super::lexer::{escape, unescape};
use super::{DEPTH_MAX, EXTENDEE, FIELD_TYPE, ITEM_STEPS, Item, Kind, LABELS, Literal, TYPES, camel_case};

// The wire types. A tag has one in its lowest three bits, and the number of its field above them.
pub(super) const VARINT: u64 = 0;
pub(super) const FIXED64: u64 = 1;
pub(super) const LENGTH_DELIMITED: u64 = 2;
const GROUP_START: u64 = 3;
const GROUP_END: u64 = 4;
pub(super) const FIXED32: u64 = 5;
const SYNTAX_FIELD: i32 = 12;
const EDITION_FIELD: i32 = 14;
const VISIBILITIES: [&str; 3] = ["", "local", "export"];

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Payload<'a> {
    Number(u64),
    Fixed32(u32),
    Fixed64(u64),
    Bytes(&'a [u8]),
    Group(&'a [u8]),
}

pub(super) fn malformed() -> SchemaError {
    invalid("The FileDescriptorProto is malformed")
}

impl<'a> Payload<'a> {
    pub(super) fn wire_type(self) -> u64 {
        match self {
            Self::Number(_) => VARINT,
            Self::Fixed64(_) => FIXED64,
            Self::Bytes(_) => LENGTH_DELIMITED,
            Self::Group(_) => GROUP_START,
            Self::Fixed32(_) => FIXED32,
        }
    }

    pub(super) fn number(self) -> u64 {
        match self {
            Self::Number(value) | Self::Fixed64(value) => value,
            Self::Fixed32(value) => value.into(),
            Self::Bytes(_) | Self::Group(_) => 0,
        }
    }

    pub(super) fn bytes(self) -> &'a [u8] {
        match self {
            Self::Bytes(bytes) | Self::Group(bytes) => bytes,
            _ => &[],
        }
    }
}

/// Takes the payload that follows a tag of this wire type from `bytes`. Returns `None` if it is malformed.
pub(super) fn payload<'a>(bytes: &mut &'a [u8], wire_type: u64) -> Option<Payload<'a>> {
    Some(match wire_type {
        VARINT => Payload::Number(varint(bytes)?),
        FIXED64 => Payload::Fixed64(u64::from_le_bytes(bytes.split_off(..8)?.try_into().ok()?)),
        FIXED32 => Payload::Fixed32(u32::from_le_bytes(bytes.split_off(..4)?.try_into().ok()?)),
        LENGTH_DELIMITED => {
            let length = usize::try_from(varint(bytes)?).ok()?;
            Payload::Bytes(bytes.split_off(..length)?)
        }
        GROUP_START => {
            // A group has no length. It ends before the matching end tag, so `open` counts nested groups.
            let (start, mut open) = (*bytes, 1usize);
            loop {
                let length = start.len() - bytes.len();
                match varint(bytes)? & 7 {
                    GROUP_START => open += 1,
                    GROUP_END if open == 1 => break Payload::Group(start.get(..length)?),
                    GROUP_END => open -= 1,
                    other => _ = payload(bytes, other)?,
                }
            }
        }
        _ => return None,
    })
}

pub(super) fn fields(mut bytes: &[u8]) -> impl Iterator<Item = Outcome<(i32, Payload<'_>)>> {
    std::iter::from_fn(move || {
        if bytes.is_empty() {
            return None;
        }
        let tag = varint(&mut bytes);
        let field = tag.and_then(|tag| Some((i32::try_from(tag >> 3).ok()?, payload(&mut bytes, tag & 7)?)));
        Some(field.ok_or_else(malformed))
    })
}

pub(super) fn put(out: &mut Vec<u8>, number: i32, payload: Payload<'_>) {
    put_varint(out, (number as u64) << 3 | payload.wire_type());
    put_payload(out, payload);
    if let Payload::Group(_) = payload {
        put_varint(out, (number as u64) << 3 | GROUP_END);
    }
}

pub(super) fn put_payload(out: &mut Vec<u8>, payload: Payload<'_>) {
    match payload {
        Payload::Number(value) => put_varint(out, value),
        Payload::Fixed64(value) => out.extend(value.to_le_bytes()),
        Payload::Fixed32(value) => out.extend(value.to_le_bytes()),
        Payload::Bytes(bytes) => {
            put_varint(out, bytes.len() as u64);
            out.extend(bytes);
        }
        Payload::Group(bytes) => out.extend(bytes),
    }
}

/// What a field of descriptor.proto holds.
#[derive(Clone, Copy)]
enum Slot {
    FileName,
    Name,
    Number,
    End,
    Label,
    TypeCode,
    /// The name at this place in `Item::types`. A method has its input at 0, and its output at 1.
    Type(usize),
    Stream(usize),
    Default,
    JsonName,
    OneofIndex,
    IsOptional,
    Options,
    Syntax,
    Edition,
    Visibility,
    /// The names after `import option`, which are not among those of the other imports.
    OptionImports,
    /// The indexes of the imports that have this label.
    Imports(&'static str),
    Items(Kind),
    /// Children that consist only of a name.
    Names(Kind),
}

/// The fields of the descriptor of each kind of item, by their numbers.
#[rustfmt::skip]
fn slots(kind: Kind) -> &'static [(i32, Slot)] {
    use Slot::*;
    match kind {
        Kind::File => &[
            (1, FileName), (2, Name), (3, Names(Kind::Import)), (4, Items(Kind::Message)), (5, Items(Kind::Enum)),
            (6, Items(Kind::Service)), (7, Items(Kind::Extension)), (8, Options), (10, Imports("public")),
            (11, Imports("weak")), (SYNTAX_FIELD, Syntax), (EDITION_FIELD, Edition), (15, OptionImports),
        ],
        Kind::Message => &[
            (1, Name), (2, Items(Kind::Field)), (3, Items(Kind::Message)), (4, Items(Kind::Enum)),
            (5, Items(Kind::ExtensionRange)), (6, Items(Kind::Extension)), (7, Options), (8, Items(Kind::Oneof)),
            (9, Items(Kind::ReservedRange)), (10, Names(Kind::ReservedName)), (11, Visibility),
        ],
        Kind::Field | Kind::Extension => &[
            (1, Name), (2, Type(EXTENDEE)), (3, Number), (4, Label), (5, TypeCode), (6, Type(FIELD_TYPE)),
            (7, Default), (8, Options), (9, OneofIndex), (10, JsonName), (17, IsOptional),
        ],
        Kind::Oneof => &[(1, Name), (2, Options)],
        Kind::ExtensionRange => &[(1, Number), (2, End), (3, Options)],
        Kind::ReservedRange => &[(1, Number), (2, End)],
        Kind::Enum => &[
            (1, Name), (2, Items(Kind::EnumValue)), (3, Options), (4, Items(Kind::ReservedRange)),
            (5, Names(Kind::ReservedName)), (6, Visibility),
        ],
        Kind::EnumValue => &[(1, Name), (2, Number), (3, Options)],
        Kind::Service => &[(1, Name), (2, Items(Kind::Method)), (3, Options)],
        Kind::Method => &[(1, Name), (2, Type(0)), (3, Type(1)), (4, Options), (5, Stream(0)), (6, Stream(1))],
        Kind::Import | Kind::ReservedName => &[],
    }
}

/// Where an item stands, as far as its encoding depends on that.
#[derive(Clone, Copy, Default)]
struct Place {
    is_proto3: bool,
    is_edition: bool,
    /// For `reserved 5 to 9`, a descriptor has the end 9 in an enum, but 10 in a message. `Item::last` is 9
    /// in both.
    is_in_enum: bool,
    oneof: Option<usize>,
    depth: usize,
}

pub(super) fn decode(bytes: &[u8], budget: &mut Budget) -> Outcome<Item> {
    let last = |wanted| {
        let all = fields(bytes).map_while(Result::ok);
        all.filter(|(number, _)| *number == wanted)
            .last()
            .map(|(_, payload)| payload)
    };
    let syntax = last(SYNTAX_FIELD);
    let label = match syntax {
        None | Some(Payload::Bytes(b"" | b"proto2")) => "proto2",
        Some(Payload::Bytes(b"proto3")) => "proto3",
        Some(Payload::Bytes(b"editions")) => {
            let edition = last(EDITION_FIELD).map(Payload::number);
            let known = EDITIONS.iter().find(|(_, number)| Some(*number) == edition);
            known
                .ok_or_else(|| invalid("The edition is neither 2023 nor 2024"))?
                .0
        }
        _ => return Err(malformed()),
    };
    let place = Place {
        is_proto3: label == "proto3",
        is_edition: syntax == Some(Payload::Bytes(b"editions")),
        ..Place::default()
    };
    let file = decode_item(Kind::File, bytes, place, budget)?.item;
    Ok(Item { label, ..file })
}

struct DecodedItem {
    item: Item,
    /// The index of the oneof that holds the item, among the oneofs of its message.
    oneof: Option<usize>,
}

/// `DEPTH_MAX` counts the braces of a text. A field lies one level below the innermost braces, and the fields
/// of a map's entry one more.
const ITEM_DEPTH_MAX: usize = DEPTH_MAX + 2;

fn decode_item(kind: Kind, bytes: &[u8], place: Place, budget: &mut Budget) -> Outcome<DecodedItem> {
    check_depth(place.depth, ITEM_DEPTH_MAX)?;
    budget.spend(ITEM_STEPS)?;
    let inner = Place {
        is_in_enum: kind == Kind::Enum,
        depth: place.depth + 1,
        ..place
    };
    let (mut item, mut oneof, mut is_proto3_optional) = (Item::new(kind, ""), None, false);
    let (mut children, mut imports) = (Vec::new(), Vec::new());
    for field in fields(bytes) {
        let (number, payload) = field?;
        let Some((_, slot)) = slots(kind).iter().find(|(known, _)| *known == number) else {
            continue;
        };
        let word =
            |words: &[&'static str], value: u64| words.get(value as usize).copied().ok_or_else(malformed);
        match (*slot, payload) {
            (Slot::FileName | Slot::Syntax | Slot::Edition, _) => {}
            (Slot::Visibility, Payload::Number(value)) => item.label = word(&VISIBILITIES, value)?,
            (Slot::Name, Payload::Bytes(bytes)) => item.name = text(bytes)?,
            (Slot::Number, Payload::Number(value)) => item.number = value as i32,
            (Slot::End, Payload::Number(end)) => {
                item.last = (end as i32).saturating_sub((!place.is_in_enum).into())
            }
            (Slot::Label, Payload::Number(value)) => item.label = word(&LABELS, value)?,
            (Slot::TypeCode, Payload::Number(value)) => item.ty = word(&TYPES, value)?,
            (Slot::Type(which), Payload::Bytes(bytes)) => item.types[which].written = text(bytes)?,
            (Slot::Stream(which), Payload::Number(value)) => item.types[which].is_stream = value != 0,
            (Slot::Default, Payload::Bytes(bytes)) => item.default = Some(Literal::Word(text(bytes)?)),
            (Slot::JsonName, Payload::Bytes(bytes)) => item.json_name = Some(text(bytes)?),
            (Slot::OneofIndex, Payload::Number(value)) => oneof = Some(value as usize),
            (Slot::IsOptional, Payload::Number(value)) => is_proto3_optional = value != 0,
            (Slot::Options, Payload::Bytes(bytes)) => item.encoded_options.extend(bytes),
            (Slot::Imports(label), Payload::Number(index)) => imports.push((index, label)),
            (Slot::Imports(label), Payload::Bytes(mut packed)) => {
                imports.extend(std::iter::from_fn(|| Some((varint(&mut packed)?, label))));
            }
            (Slot::Items(kind), Payload::Bytes(bytes)) => {
                children.push(decode_item(kind, bytes, inner, budget)?)
            }
            (Slot::Names(kind), Payload::Bytes(bytes)) => children.push(named(kind, "", bytes, budget)?),
            (Slot::OptionImports, Payload::Bytes(bytes)) => {
                children.push(named(Kind::Import, "option", bytes, budget)?)
            }
            _ => return Err(malformed()),
        }
    }
    item.items = nest(children)?;
    label_imports(&mut item, imports)?;
    // A descriptor calls each single field optional, also where a text has no label.
    let has_no_label_in_text =
        !is_proto3_optional && (place.is_proto3 || place.is_edition || oneof.is_some());
    if item.label == "optional" && has_no_label_in_text {
        item.label = "";
    }
    convert_text_default(&mut item);
    // The oneof around a proto3 `optional` exists only in descriptors.
    let may_be_in_oneof = kind == Kind::Field && !is_proto3_optional;
    let oneof = if may_be_in_oneof { oneof } else { None };
    Ok(DecodedItem { item, oneof })
}

fn text(bytes: &[u8]) -> Outcome<String> {
    String::from_utf8(bytes.to_vec()).map_err(|_| malformed())
}

fn named(kind: Kind, label: &'static str, name: &[u8], budget: &mut Budget) -> Outcome<DecodedItem> {
    budget.spend(ITEM_STEPS)?;
    let item = Item {
        label,
        ..Item::new(kind, text(name)?)
    };
    Ok(DecodedItem { item, oneof: None })
}

/// Each default is decoded as a word, because the field's type may come later in the descriptor. This turns
/// the default of a `string` or `bytes` field into its bytes.
fn convert_text_default(item: &mut Item) {
    match (item.ty, &item.default) {
        ("string", Some(Literal::Word(text))) => item.default = Some(Literal::Bytes(text.clone().into())),
        ("bytes", Some(Literal::Word(text))) => item.default = unescape(text).map(Literal::Bytes),
        _ => {}
    }
}

/// Each label comes with the index of its import.
fn label_imports(file: &mut Item, labels: Vec<(u64, &'static str)>) -> Outcome<()> {
    let is_counted = |item: &&mut Item| item.kind == Kind::Import && item.label != "option";
    let mut imports = Vec::from_iter(file.items.iter_mut().filter(is_counted));
    for (index, label) in labels {
        imports.get_mut(index as usize).ok_or_else(malformed)?.label = label;
    }
    Ok(())
}

/// Moves each field that belongs to a oneof into that oneof. The oneof takes the position of its first field.
/// The oneof of a proto3 `optional` gets no field, and so is dropped.
fn nest(children: Vec<DecodedItem>) -> Outcome<Vec<Item>> {
    let (oneofs, others): (Vec<_>, Vec<_>) = children
        .into_iter()
        .partition(|child| child.item.kind == Kind::Oneof);
    // Each oneof is paired with its position in `items`, once it has been moved there.
    let mut oneofs = Vec::from_iter(oneofs.into_iter().map(|oneof| (oneof.item, None::<usize>)));
    let mut items: Vec<Item> = Vec::new();
    for DecodedItem { item, oneof: index } in others {
        let Some(index) = index else {
            items.push(item);
            continue;
        };
        let (oneof, place_in_items) = oneofs.get_mut(index).ok_or_else(malformed)?;
        let place = place_in_items.unwrap_or(items.len());
        if place_in_items.is_none() {
            *place_in_items = Some(place);
            items.push(take(oneof));
        }
        items.get_mut(place).ok_or_else(malformed)?.items.push(item);
    }
    Ok(items)
}

pub(super) fn encode(file: &Item) -> Vec<u8> {
    let place = Place {
        is_proto3: file.label == "proto3",
        ..Place::default()
    };
    encode_item(file, place)
}

fn encode_item(item: &Item, place: Place) -> Vec<u8> {
    let mut out = Vec::new();
    let children = |kind, is_option| {
        item.each(kind)
            .filter(move |child| (child.label == "option") == is_option)
    };
    let name_of = |child: &Item| child.name.clone().into_bytes();
    for (number, slot) in slots(item.kind) {
        let (mut texts, mut values) = (Vec::<Vec<u8>>::new(), Vec::<i64>::new());
        let place_in =
            |words: &[&str], word| words.iter().position(|known| *known == word).unwrap_or(0) as i64;
        match *slot {
            // Clients give the file a name of their own, but some first demand that it has one.
            Slot::FileName => texts.push("default".into()),
            Slot::Name if !item.name.is_empty() => texts.push(item.name.clone().into()),
            Slot::Number => values.push(item.number.into()),
            Slot::End => values.push(item.last.saturating_add((!place.is_in_enum).into()).into()),
            // A field without a label is written as optional, which is 1.
            Slot::Label => values.push(place_in(&LABELS, item.label).max(1)),
            Slot::TypeCode => values.push(place_in(&TYPES, item.ty)),
            Slot::Type(which) if !item.types[which].full.is_empty() => {
                texts.push(format!(".{}", item.types[which].full).into());
            }
            Slot::Stream(which) if item.types[which].is_stream => values.push(1),
            Slot::Default => match &item.default {
                Some(Literal::Word(word)) => texts.push(word.clone().into()),
                Some(Literal::Bytes(bytes)) if item.ty == "bytes" => texts.push(escape(bytes, false).into()),
                Some(Literal::Bytes(bytes)) => texts.push(bytes.clone()),
                _ => {}
            },
            Slot::JsonName => texts.push(
                item.json_name
                    .clone()
                    .unwrap_or(camel_case(&item.name, false))
                    .into(),
            ),
            Slot::OneofIndex => values.extend(place.oneof.map(|index| index as i64)),
            Slot::IsOptional if place.is_proto3 && item.label == "optional" => values.push(1),
            Slot::Options if !item.encoded_options.is_empty() => texts.push(item.encoded_options.clone()),
            Slot::Syntax if place.is_proto3 => texts.push(item.label.into()),
            Slot::Syntax if item.edition().is_some() => texts.push("editions".into()),
            Slot::Edition => values.extend(item.edition().map(|number| number as i64)),
            Slot::Visibility if !item.label.is_empty() => values.push(place_in(&VISIBILITIES, item.label)),
            Slot::OptionImports => texts.extend(children(Kind::Import, true).map(name_of)),
            Slot::Imports(label) => {
                let imports = children(Kind::Import, false).zip(0..);
                values.extend(
                    imports
                        .filter(|(import, _)| import.label == label)
                        .map(|(_, index)| index),
                );
            }
            Slot::Items(kind) => texts = encode_children(item, kind, place.is_proto3),
            Slot::Names(kind) => texts.extend(children(kind, false).map(name_of)),
            _ => {}
        }
        texts
            .iter()
            .for_each(|text| put(&mut out, *number, Payload::Bytes(text)));
        values
            .iter()
            .for_each(|value| put(&mut out, *number, Payload::Number(*value as u64)));
    }
    out
}

/// In a descriptor, each `optional` field of proto3 has a oneof of its own, after the real ones.
fn encode_children(parent: &Item, kind: Kind, is_proto3: bool) -> Vec<Vec<u8>> {
    let place = Place {
        is_proto3,
        is_in_enum: parent.kind == Kind::Enum,
        ..Place::default()
    };
    let is_optional = |field: &&Item| is_proto3 && field.kind == Kind::Field && field.label == "optional";
    let mut encoded = Vec::new();
    let (mut real_indexes, mut added_indexes) = (0.., parent.each(Kind::Oneof).count()..);
    for item in &parent.items {
        if item.kind == kind {
            let oneof = if is_optional(&item) {
                added_indexes.next()
            } else {
                None
            };
            encoded.push(encode_item(item, Place { oneof, ..place }));
        } else if (item.kind, kind) == (Kind::Oneof, Kind::Field) {
            // A descriptor lists the fields of a oneof among those of its message.
            let place = Place {
                oneof: real_indexes.next(),
                ..place
            };
            encoded.extend(item.items.iter().map(|field| encode_item(field, place)));
        }
    }
    if kind == Kind::Oneof {
        // An added oneof is named `_field`, with as many `X` before that as make the name unique.
        let items = parent
            .items
            .iter()
            .chain(parent.members().map(|(field, _)| field));
        let mut taken = HashSet::<_>::from_iter(items.map(|item| item.name.clone()));
        for field in parent.items.iter().filter(is_optional) {
            let mut name = format!("_{}", field.name.strip_prefix('_').unwrap_or(&field.name));
            while !taken.insert(name.clone()) {
                name.insert(0, 'X');
            }
            encoded.push(encode_item(&Item::new(Kind::Oneof, name), place));
        }
    }
    encoded
}
