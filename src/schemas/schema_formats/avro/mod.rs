//! Avro's schemas, as a list of types that refer to each other by their index. Pure.
//!
//! In JSON, the value of a union is *bare* if its kind tells the branch: `"a"` for `["null", "string"]`.
//! Otherwise it is *wrapped* in the name of its branch: `{"int": 1}` for `["int", "long"]`.

mod check;
mod decode;
mod encode;
mod form;
mod input;
mod parse;
mod print;
mod resolve;

use std::borrow::Cow;
use std::sync::OnceLock;

use indexmap::{IndexMap, IndexSet};

pub(super) use self::resolve::compare;
use super::value::{Members, Scanner, Token, Value};
use super::{Outcome, hash, simple_name};

const PRIMITIVES: [&str; 8] = [
    "null", "boolean", "int", "long", "float", "double", "bytes", "string",
];

pub(super) struct Avro {
    /// The primitives come first, then the types of the dependencies, then the schema's own.
    types: Vec<Type>,
    first_own: usize,
    root: usize,
    /// How the values of each type look in JSON. This is computed when the first record is converted.
    forms: OnceLock<Vec<form::Form>>,
}

#[derive(Default)]
struct Type {
    /// The word of the specification, such as `int` or `record`.
    kind: &'static str,
    shape: Shape,
    /// The full name, which is empty if the kind has none.
    name: String,
    aliases: IndexSet<String>,
    doc: Option<String>,
    properties: Members,
}

#[derive(Default)]
enum Shape {
    #[default]
    Primitive,
    /// An array or a map, with the key that names the type of its elements (`items` or `values`), and that
    /// type's index.
    Collection(&'static str, usize),
    Union(Vec<usize>),
    /// The size in bytes.
    Fixed(i32),
    /// The symbols, and the default symbol.
    Enum(IndexSet<String>, Option<String>),
    Record(IndexMap<String, Field>),
}

struct Field {
    type_index: usize,
    doc: Option<String>,
    default: Option<Value>,
    order: Option<String>,
    aliases: IndexSet<String>,
    properties: Members,
}

impl Avro {
    pub(super) fn defines_name_twice(&self) -> bool {
        let mut names = IndexSet::new();
        self.types
            .iter()
            .any(|each| !each.name.is_empty() && !names.insert(&each.name))
    }

    fn get(&self, index: usize) -> Outcome<&Type> {
        self.types
            .get(index)
            .ok_or_else(|| super::invalid("A type is not defined"))
    }
}

fn namespace_of(name: &str) -> &str {
    name.rsplit_once('.').map_or("", |(namespace, _)| namespace)
}

/// A hash that is equal for all ways to write one schema. It therefore covers only the structure, the simple
/// names, the docs and the outermost namespace. The text is only scanned, which is cheaper than parsing it.
pub(super) fn fingerprint(text: &str) -> Outcome<u64> {
    let mut scanner = Scanner::new(text);
    let token = scanner.next()?;
    scan(&mut scanner, token, ScanPlace::Root)
}

/// Where a JSON value stands in the schema.
#[derive(Clone, Copy, PartialEq)]
enum ScanPlace {
    Root,
    /// The list of a record's fields, or one field in it.
    Field,
    Other,
}

/// Hashes the JSON value that begins with `token`.
fn scan(scanner: &mut Scanner<'_>, token: Token<'_>, place: ScanPlace) -> Outcome<u64> {
    match token {
        // Numbers, booleans and null do not count.
        Token::Word(_) => Ok(0),
        Token::Text(name) => Ok(hash(0, simple_name(&name))),
        Token::List => {
            let item_place = if place == ScanPlace::Root {
                ScanPlace::Other
            } else {
                place
            };
            let mut sum = 1u64;
            while scanner.has_more(b']')? {
                let item = scanner.next()?;
                let item_hash = scan(scanner, item, item_place)?;
                // Mixing after each item makes their order count.
                sum = hash(sum.wrapping_add(item_hash), "");
            }
            Ok(sum)
        }
        Token::Object => scan_object(scanner, place),
    }
}

/// A member of an object: its text if it is a string, and otherwise its hash.
#[derive(Default)]
struct ScannedMember<'a> {
    text: Cow<'a, str>,
    hash: u64,
}

impl ScannedMember<'_> {
    /// The hash of the member, where a string is the name of a type.
    fn type_hash(&self) -> u64 {
        if self.text.is_empty() {
            self.hash
        } else {
            hash(0, simple_name(&self.text))
        }
    }
}

/// Hashes a type or a field. Its members may come in any order, so they are collected first.
fn scan_object(scanner: &mut Scanner<'_>, place: ScanPlace) -> Outcome<u64> {
    const KEYS: [&str; 8] = [
        "type",
        "name",
        "namespace",
        "doc",
        "fields",
        "items",
        "values",
        "symbols",
    ];
    let mut found: [ScannedMember<'_>; 8] = Default::default();
    while let Some(key) = scanner.key()? {
        let member_place = if key == "fields" {
            ScanPlace::Field
        } else {
            ScanPlace::Other
        };
        let mut member = ScannedMember::default();
        match scanner.next()? {
            Token::Text(text) => member.text = text,
            token => member.hash = scan(scanner, token, member_place)?,
        }
        if let Some((_, slot)) = KEYS.iter().zip(&mut found).find(|(known, _)| **known == key) {
            *slot = member;
        }
    }
    let [kind, name, namespace, doc, fields, items, values, symbols] = &found;
    let content = if place == ScanPlace::Field {
        kind.type_hash()
    } else {
        match &*kind.text {
            "record" | "error" => fields.type_hash(),
            "enum" => symbols.type_hash(),
            "fixed" => 0,
            // The remaining kinds have no name and no doc.
            "array" => return Ok(hash(items.type_hash(), "array")),
            "map" => return Ok(hash(values.type_hash(), "map")),
            _ => return Ok(kind.type_hash()),
        }
    };
    let with_name_and_doc = hash(hash(content, simple_name(&name.text)), &doc.text);
    if place != ScanPlace::Root {
        return Ok(with_name_and_doc);
    }
    let namespace = if name.text.contains('.') {
        namespace_of(&name.text)
    } else {
        &namespace.text
    };
    Ok(hash(with_name_and_doc, namespace))
}

#[cfg(test)]
#[path = "avro_test.rs"]
mod tests;
