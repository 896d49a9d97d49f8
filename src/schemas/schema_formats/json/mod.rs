//! JSON Schema from draft 4 to 2020-12, as a list of `Node`s that refer to each other by index. Pure.
//!
//! `compile` makes the list and removes the differences between the drafts. `cover` proves that one schema
//! accepts all documents of another, and `keywords` has its rules for each type of value. What they cannot
//! prove counts as incompatible. `constants` shortens long lists of branches. `validate` checks one document.

mod compile;
mod constants;
mod cover;
mod keywords;
mod number;
mod patterns;
mod validate;

use std::sync::OnceLock;

use indexmap::{IndexMap, IndexSet};

pub(super) use self::cover::compare;
use self::number::Number;
pub(super) use self::validate::{Purpose, copy_on_one_line};
use super::value::{Scanner, Token, Value};
use super::{Outcome, hash};

/// The indexes of the first two nodes of each schema: one accepts each value, and the other none.
const ANYTHING: usize = 0;
const NOTHING: usize = 1;

/// So many branches are cheap to try against each other.
const FEW_BRANCHES: usize = 8;

// A set of types has one bit for each.
const NULL: u8 = 1;
const BOOLEAN: u8 = 2;
const INTEGER: u8 = 4;
const FRACTION: u8 = 8;
const STRING: u8 = 16;
const ARRAY: u8 = 32;
const OBJECT: u8 = 64;
const NUMBER: u8 = INTEGER | FRACTION;
const ALL_TYPES: u8 = 127;

pub(super) struct Json {
    document: Value,
    nodes: Vec<Node>,
    root: usize,
    /// These are compiled when the first document is validated.
    patterns: OnceLock<patterns::Patterns>,
}

/// A condition. `All`, `Any` and `One` stand for `allOf`, `anyOf` and `oneOf`. Each `usize` here and in
/// `Rules` is the index of a node, so the default of 0 is `ANYTHING`.
#[derive(PartialEq)]
enum Node {
    All(Vec<usize>),
    Any(Vec<usize>),
    One(Vec<usize>),
    Not(usize),
    /// The nodes of `if`, `then` and `else`.
    If([usize; 3]),
    Rules(Box<Rules>),
    /// A condition that is not understood. Its text only serves to tell it from other such conditions.
    Opaque(String),
}

/// The keywords that speak of one value. The default allows any.
#[derive(Default, PartialEq)]
struct Rules {
    forbidden_types: u8,
    /// The values of `enum` or `const`, by a text that equal values share.
    values: Option<IndexMap<String, Value>>,
    /// True if the two fields above are known to say all.
    is_only_type_and_values: bool,
    /// The flag beside each bound is true if the bound is exclusive.
    minimum: Vec<(Number, bool)>,
    maximum: Vec<(Number, bool)>,
    multiple_of: Option<Number>,
    length: Count,
    pattern: Option<String>,
    format: Option<String>,
    prefix_items: Vec<usize>,
    other_items: usize,
    item_count: Count,
    has_unique_items: bool,
    contains: Option<(usize, Count)>,
    properties: IndexMap<String, usize>,
    pattern_properties: IndexMap<String, usize>,
    other_properties: usize,
    property_names: usize,
    property_count: Count,
    required: IndexSet<String>,
    defaults: Defaults,
    /// What the whole object must fulfil if it has the property.
    dependencies: Vec<(String, usize)>,
}

/// The required properties that have a `default`.
#[derive(Default)]
struct Defaults(IndexSet<String>);

/// Rules that differ only in their defaults accept the same values.
impl PartialEq for Defaults {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

#[derive(Default, Clone, Copy, PartialEq)]
struct Count {
    min: u64,
    max: Option<u64>,
}

impl Json {
    /// To normalize is to sort the keys.
    pub(super) fn print(&self, normalize: bool) -> String {
        let mut out = String::new();
        // `str::to_owned` keeps each number spelled as it was read.
        self.document.write(&mut out, normalize, str::to_owned);
        out
    }

    pub(super) fn unordered(&self) -> String {
        let mut out = String::new();
        self.document.write(&mut out, true, one_spelling);
        out
    }
}

/// A registry that sorts keys also prints fractions anew, such as `1.0E-4` as `0.0001`. The digits follow the
/// float here, since two long numbers may round to one.
fn one_spelling(number: &str) -> String {
    let mantissa = number
        .split(['e', 'E'])
        .next()
        .unwrap_or(number)
        .replace(['-', '.'], "");
    let digits = mantissa.trim_matches('0');
    match number.parse::<f64>() {
        Ok(float) if number.contains(['.', 'e', 'E']) && (float.is_normal() || digits.is_empty()) => {
            format!("{float:e}~{digits}")
        }
        _ => number.to_owned(),
    }
}

fn type_of(value: &Value) -> u8 {
    match value {
        Value::Null => NULL,
        Value::Bool(_) => BOOLEAN,
        Value::Number(text) => Number::new(text).types(),
        Value::Text(_) => STRING,
        Value::List(_) => ARRAY,
        Value::Object(_) => OBJECT,
    }
}

/// Hashes a JSON text so that the order of the keys in an object makes no difference.
pub(super) fn fingerprint(text: &str) -> Outcome<u64> {
    scan(&mut Scanner::new(text), &mut Vec::new())
}

/// The hashes of one key of an object and of its value. Members sort by key, and then by place in the text.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct HashedMember {
    key: u64,
    place: usize,
    value: u64,
}

/// Hashes the next value. `members` is scratch space: each object pushes its members there, and removes them
/// at its end. The seeds 1 to 3 tell strings, bare words and keys apart, and their values do not matter.
fn scan(scanner: &mut Scanner<'_>, members: &mut Vec<HashedMember>) -> Outcome<u64> {
    let mut sum = 0u64;
    match scanner.next()? {
        Token::Text(text) => sum = hash(1, &text),
        Token::Word(word) => {
            sum = word
                .parse()
                .map_or_else(|_| hash(2, word), |number: f64| hash(number.to_bits(), "0"));
        }
        Token::List => {
            while scanner.has_more(b']')? {
                sum = hash(sum ^ scan(scanner, members)?, "]");
            }
        }
        Token::Object => {
            let start = members.len();
            while let Some(key) = scanner.key()? {
                let value = scan(scanner, members)?;
                let (key, place) = (hash(3, &key), members.len());
                members.push(HashedMember { key, place, value });
            }
            let own = members.get_mut(start..).unwrap_or_default();
            own.sort_unstable();
            // Of a key that comes twice, only the last value counts.
            let by_key = own.chunk_by(|one, next| one.key == next.key);
            for member in by_key.filter_map(<[_]>::last) {
                sum = hash(hash(sum ^ member.key, ":") ^ member.value, "}");
            }
            members.truncate(start);
        }
    }
    Ok(sum)
}

#[cfg(test)]
#[path = "json_test.rs"]
mod tests;
