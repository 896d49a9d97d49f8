//! Protobuf's files in proto2, proto3 and the editions, as one tree for both texts and descriptors. Pure.
//!
//! `parse` and `print` read and write the text, and `wire` does so for a FileDescriptorProto. `link` resolves
//! names, `options` gives each option one spelling, and `rules` compares two files. `decode` and `encode`
//! convert records with the help of `layout`, and `raw` shows one without a schema. `features` says what an
//! edition means for each field, and `closed_enums` what one of its features means for a record.

mod check;
mod closed_enums;
mod decode;
mod encode;
mod features;
mod layout;
mod lexer;
mod link;
mod options;
mod parse;
mod print;
mod raw;
mod rules;
mod wire;

use std::collections::{BTreeMap, HashMap};
use std::sync::OnceLock;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;

use self::lexer::{Lexer, Token};
use self::print::Style;
pub use self::raw::decode_raw_protobuf;
pub(super) use self::rules::compare;
use super::{Budget, Dependency, Outcome, SCHEMA_BYTES_MAX, check_size, hash, invalid};

const DEPTH_MAX: usize = 40;
const FIELD_NUMBER_MAX: i32 = (1 << 29) - 1;
/// What an item costs of the budget for parsing. This bounds the memory of a tree.
const ITEM_STEPS: usize = 16;
/// The types and the labels of fields, each at the place of its number in a descriptor.
const TYPES: [&str; 19] = [
    "", "double", "float", "int64", "uint64", "int32", "fixed64", "fixed32", "bool", "string", "group",
    "message", "bytes", "uint32", "enum", "sfixed32", "sfixed64", "sint32", "sint64",
];
const LABELS: [&str; 4] = ["", "optional", "required", "repeated"];
/// The places in `Item::types` of a field's own type, and of the message that an extension extends.
const FIELD_TYPE: usize = 0;
const EXTENDEE: usize = 1;

pub(super) struct Protobuf {
    file: Item,
    /// The messages and enums of the file and of all that it imports, by full name.
    definitions: HashMap<String, Definition>,
    own_messages: Vec<String>,
    /// These are made when the first record is converted.
    layouts: OnceLock<layout::Layouts>,
}

#[derive(Clone, Copy, Default, PartialEq)]
enum Kind {
    #[default]
    File,
    Import,
    Message,
    Field,
    Oneof,
    Extension,
    ExtensionRange,
    ReservedRange,
    ReservedName,
    Enum,
    EnumValue,
    Service,
    Method,
}

/// Any part of a file. The fields of a oneof lie inside it.
#[derive(Default)]
struct Item {
    kind: Kind,
    /// For a file, this is its package.
    name: String,
    number: i32,
    /// The last number of a range.
    last: i32,
    /// The label as the text has it, the syntax or edition of a file, the word before the name of an import,
    /// or the `export` or `local` before a message or an enum.
    label: &'static str,
    /// The type of a field, as one of `TYPES`. For a named type, it may be empty until the file is linked.
    ty: &'static str,
    /// The type of a field and the message that it extends, or the input and the output of a method.
    types: [TypeName; 2],
    default: Option<Literal>,
    json_name: Option<String>,
    options: Vec<Setting>,
    encoded_options: Vec<u8>,
    /// True for a message that is written as `message X {...}`, and not implied by `map<K, V>`. Java's
    /// clients write the entries of maps in that way too.
    is_spelled_out: bool,
    items: Vec<Item>,
}

#[derive(Default)]
struct TypeName {
    written: String,
    /// The name with its package, and without a dot at its beginning. Linking fills it in.
    full: String,
    is_stream: bool,
}

#[derive(Clone)]
struct Setting {
    /// The parts of the name. That of an extension stands in parentheses.
    path: Vec<String>,
    value: Literal,
    /// True for an option that the descriptors in generated code lack, such as one with `RETENTION_SOURCE`.
    is_source_only: bool,
}

#[derive(Clone)]
enum Literal {
    /// A name or a number.
    Word(String),
    Bytes(Vec<u8>),
    List(Vec<Literal>),
    Message(Vec<(String, Literal)>),
}

/// A message or an enum, indexed for options and comparisons.
#[derive(Default)]
struct Definition {
    is_enum: bool,
    is_closed: bool,
    is_of_edition: bool,
    is_map_entry: bool,
    is_built_in: bool,
    members: BTreeMap<i32, Member>,
    /// The name of an extension stands in square brackets.
    numbers: HashMap<String, i32>,
}

#[derive(Default)]
struct Member {
    name: String,
    /// In an edition, the label and the type are those that say the same in proto2 or proto3.
    label: &'static str,
    ty: &'static str,
    /// True if the text has a label.
    is_labelled: bool,
    type_name: String,
    oneof: Option<String>,
    json_name: Option<String>,
    is_packed: bool,
    is_source_only: bool,
}

impl Protobuf {
    /// `text` is a .proto text or a descriptor in Base64. `is_new` is false for a stored schema.
    pub(super) fn parse(text: &str, dependencies: &[Dependency<'_>], is_new: bool) -> Outcome<Self> {
        if text.trim().is_empty() {
            return Err(invalid("The schema is empty"));
        }
        let schema = link::link(text, dependencies, is_new)?;
        if !is_descriptor(text) {
            if is_new {
                // The normalized text may be stored too, and must be short enough to be parsed again.
                check_size("The normalized text", schema.print(true).len(), SCHEMA_BYTES_MAX)?;
            }
            return Ok(schema);
        }
        // A descriptor can say things that no text can, but it is the text that is stored. So the descriptor
        // is printed and parsed again, and is refused unless that gives the same fingerprint.
        let canonical = schema.print(false);
        check_size("The canonical text", canonical.len(), SCHEMA_BYTES_MAX)?;
        let printed = Self::parse(&canonical, dependencies, is_new)?;
        if sum_of(&printed.file) != sum_of(&schema.file) {
            return Err(wire::malformed());
        }
        Ok(printed)
    }

    pub(super) fn print(&self, normalize: bool) -> String {
        let style = if normalize {
            Style::Normalized
        } else {
            Style::Canonical
        };
        print::print(&self.file, style)
    }

    /// The text by which two schemas are compared. It has only what the descriptors of all clients have.
    pub(super) fn identity(&self) -> String {
        print::print(&self.file, Style::Identity)
    }

    pub(super) fn unordered(&self) -> String {
        print::print(&self.file, Style::Unordered)
    }

    pub(super) fn serialized(&self) -> String {
        BASE64_STANDARD.encode(wire::encode(&self.file))
    }
}

impl Setting {
    fn is_feature(&self) -> bool {
        self.path.first().is_some_and(|name| name == "features")
    }
}

impl Item {
    fn new(kind: Kind, name: impl Into<String>) -> Self {
        Self {
            kind,
            name: name.into(),
            ..Self::default()
        }
    }

    fn each(&self, kind: Kind) -> impl Iterator<Item = &Self> {
        self.items.iter().filter(move |item| item.kind == kind)
    }

    /// The fields of a message or the values of an enum, each with the oneof that holds it.
    fn members(&self) -> impl Iterator<Item = (&Self, Option<&Self>)> {
        self.items.iter().flat_map(|item| {
            let (members, oneof) = match item.kind {
                Kind::Field | Kind::EnumValue => (std::slice::from_ref(item), None),
                Kind::Oneof => (item.items.as_slice(), Some(item)),
                _ => (&[][..], None),
            };
            members.iter().map(move |member| (member, oneof))
        })
    }

    /// Looks for a standard option both as a text has it, `name = word`, and as a descriptor has it, by the
    /// number and the value of its field. So this also works before the options are linked.
    fn has_option(&self, (name, word): (&str, &str), (number, value): (i32, u64)) -> bool {
        let is_word = |literal: &Literal| matches!(literal, Literal::Word(own) if own == word);
        let mut encoded = wire::fields(&self.encoded_options).map_while(Result::ok);
        self.options
            .iter()
            .any(|option| option.path == [name] && is_word(&option.value))
            || encoded.any(|field| field == (number, wire::Payload::Number(value)))
    }

    fn is_map_entry(&self) -> bool {
        let (in_text, in_descriptor) = (("map_entry", "true"), (7, 1));
        self.kind == Kind::Message && self.has_option(in_text, in_descriptor)
    }
}

/// True for a descriptor in Base64. A .proto text is never taken for one, because it has a `;` or a `{`.
fn is_descriptor(text: &str) -> bool {
    text.trim()
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || b"+/=".contains(&byte))
}

pub(super) fn is_well_formed(text: &str) -> bool {
    parse::parse(text, &mut Budget::default()).is_ok()
}

fn read(text: &str, budget: &mut Budget) -> Outcome<Item> {
    if !is_descriptor(text) {
        return parse::parse(text, budget);
    }
    let bytes = BASE64_STANDARD.decode(text.trim());
    wire::decode(
        &bytes.map_err(|_| invalid("The schema is neither a .proto text nor Base64"))?,
        budget,
    )
}

fn camel_case(name: &str, mut is_upper: bool) -> String {
    let mut camel = String::new();
    for letter in name.chars() {
        if letter != '_' {
            camel.push(if is_upper {
                letter.to_ascii_uppercase()
            } else {
                letter
            });
        }
        is_upper = letter == '_';
    }
    camel
}

/// The message that a map field implies: `user_ids` gives `UserIdsEntry`.
fn entry_name(field: &str) -> String {
    camel_case(field, true) + "Entry"
}

/// A rough hash, by which a look-up finds its candidates among the stored schemas. It sums up the hashes of
/// the package, of the names of messages, and of the names and numbers of fields and enum values. A text is
/// only scanned, but gives the same sum that `sum_of` gives for its tree.
pub(super) fn fingerprint(text: &str) -> Outcome<u64> {
    if is_descriptor(text) {
        return Ok(sum_of(&read(text, &mut Budget::default())?));
    }
    let mut lexer = Lexer::new(text);
    let (mut sum, mut brackets, mut braces) = (0u64, 0usize, 0usize);
    // The first word of the current statement, and the three tokens before the current one.
    let mut statement = None;
    let mut before = [Token::End; 3];
    loop {
        let token = lexer.next();
        let mut add = |kind, name, number| sum = sum.wrapping_add(hash_of_item(kind, name, number));
        match (before, token) {
            (_, Token::End) => return Ok(sum),
            (_, Token::Sign(b'[')) => brackets += 1,
            (_, Token::Sign(b']')) => brackets = brackets.saturating_sub(1),
            // Options do not count, neither those in brackets nor the `option` statements below.
            _ if brackets > 0 => {}
            // The sign of a number is kept out of `before`, so that `A = -1` is seen as `A = 1`.
            (_, Token::Sign(b'-' | b'+')) => continue,
            ([_, Token::Word("message"), Token::Word(name)], Token::Sign(b'{')) => {
                add(Kind::Message, name, 0);
                statement = None;
            }
            (_, Token::Sign(b';' | b'{' | b'}')) => statement = None,
            (_, Token::Word(word)) if statement.is_none() => statement = Some(word),
            _ if statement == Some("option") => {}
            // `name = number` is a field or an enum value. After `group`, it also declares a message.
            ([first, Token::Word(name), Token::Sign(b'=')], Token::Word(number)) => {
                add(Kind::Field, name, lexer::integer(number).unwrap_or(0) as u64);
                if first == Token::Word("group") {
                    add(Kind::Message, name, 0);
                }
            }
            (_, Token::Word(name)) if statement == Some("package") && braces == 0 => add(Kind::File, name, 0),
            _ => {}
        }
        match token {
            Token::Sign(b'{') => braces += 1,
            Token::Sign(b'}') => braces = braces.saturating_sub(1),
            _ => {}
        }
        before = [before[1], before[2], token];
    }
}

fn sum_of(item: &Item) -> u64 {
    let own = hash_of_item(item.kind, &item.name, item.number.unsigned_abs().into());
    item.items.iter().map(sum_of).fold(own, u64::wrapping_add)
}

/// What one item adds to the fingerprint. It must be the same for each form of a file. A `map<K, V>` hides
/// its message `...Entry` with the fields `key` and `value`, so such names add nothing. A group's field has
/// the group's name in lower case, so the case of a field's name is ignored. The seeds 0 and 1, the factor
/// 131 and the `=` serve only to make hashes differ.
fn hash_of_item(kind: Kind, name: &str, number: u64) -> u64 {
    const LOWER_CASE_BIT: u8 = 32;
    match kind {
        Kind::File => {
            let parts = name.split('.').filter(|part| !part.is_empty());
            parts.map(|part| hash(0, part)).fold(0, u64::wrapping_add)
        }
        Kind::Message if !name.ends_with("Entry") => hash(1, name),
        Kind::Field | Kind::Extension | Kind::EnumValue => {
            let is_of_entry = name.eq_ignore_ascii_case("key") || name.eq_ignore_ascii_case("value");
            let fold =
                |sum: u64, byte: u8| sum.wrapping_mul(131).wrapping_add((byte | LOWER_CASE_BIT).into());
            if is_of_entry {
                0
            } else {
                hash(name.bytes().fold(number, fold), "=")
            }
        }
        _ => 0,
    }
}

#[cfg(test)]
#[path = "protobuf_test.rs"]
mod tests;
