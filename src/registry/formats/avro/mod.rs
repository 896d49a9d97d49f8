//! Avro's schemas, as a list of types that refer to each other by their index. Pure.

mod decode;
mod encode;
mod form;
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
    /// One for each type. They are made for the first record.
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
    /// An array or a map, with the key that holds the type of its elements.
    Collection(&'static str, usize),
    Union(Vec<usize>),
    Fixed(i32),
    Enum(IndexSet<String>, Option<String>),
    Record(IndexMap<String, Field>),
}

struct Field {
    of: usize,
    doc: Option<String>,
    default: Option<Value>,
    order: Option<String>,
    aliases: IndexSet<String>,
    properties: Members,
}

impl Avro {
    fn get(&self, index: usize) -> Outcome<&Type> {
        self.types
            .get(index)
            .ok_or_else(|| super::invalid("A type is not defined"))
    }
}

fn namespace_of(name: &str) -> &str {
    name.rsplit_once('.').map_or("", |(namespace, _)| namespace)
}

/// Hashes only what each way to write a schema keeps: its structure, simple names, docs and outer namespace.
pub(super) fn fingerprint(text: &str) -> Outcome<u64> {
    let mut scanner = Scanner::new(text);
    let token = scanner.next()?;
    scan(&mut scanner, token, false, true)
}

fn scan(scanner: &mut Scanner<'_>, token: Token<'_>, is_field: bool, is_root: bool) -> Outcome<u64> {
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
    match token {
        Token::Word(_) => return Ok(0),
        Token::Text(name) => return Ok(hash(0, simple_name(&name))),
        Token::List => {
            let mut sum = 1u64;
            while scanner.has_more(b']')? {
                let item = scanner.next()?;
                sum = hash(sum.wrapping_add(scan(scanner, item, is_field, false)?), "");
            }
            return Ok(sum);
        }
        Token::Object => {}
    }
    let mut found: [(Cow<'_, str>, u64); 8] = Default::default();
    while let Some(key) = scanner.key()? {
        let member = match scanner.next()? {
            Token::Text(text) => (text, 0),
            token => (Cow::default(), scan(scanner, token, key == "fields", false)?),
        };
        if let Some((_, place)) = KEYS.iter().zip(&mut found).find(|(known, _)| **known == key) {
            *place = member;
        }
    }
    let [kind, name, namespace, doc, fields, items, values, symbols] = &found;
    let of = |(text, sum): &(Cow<'_, str>, u64)| {
        if text.is_empty() {
            *sum
        } else {
            hash(0, simple_name(text))
        }
    };
    let content = match &*kind.0 {
        _ if is_field => of(kind),
        "record" | "error" => of(fields),
        "enum" => of(symbols),
        "fixed" => 0,
        "array" => return Ok(hash(of(items), "array")),
        "map" => return Ok(hash(of(values), "map")),
        _ => return Ok(of(kind)),
    };
    let namespace = if name.0.contains('.') {
        namespace_of(&name.0)
    } else {
        &namespace.0
    };
    let content = hash(hash(content, simple_name(&name.0)), &doc.0);
    Ok(if is_root {
        hash(content, namespace)
    } else {
        content
    })
}

#[cfg(test)]
#[path = "avro_test.rs"]
mod tests;
