//! Decides once for each type of an Avro schema how its values look in JSON. Pure.

use std::collections::HashMap;

use super::super::clock::Clock;
use super::super::data::{Fallible, key_of, undefined};
use super::super::decimal::{DECIMAL_BYTES_MAX, Decimal};
use super::super::simple_name;
use super::super::value::Value;
use super::{Avro, Shape, Type};

pub(super) enum Form {
    Null,
    Boolean,
    /// It has this many bits.
    Integer(u32),
    /// It has this many bits, and a second has this many of its units. A date counts days.
    Time(u32, Clock, i64),
    Float,
    Double,
    Text,
    /// A fixed has a size.
    Bytes(Option<usize>, Meaning),
    Enum(Vec<String>),
    Array(usize),
    Map(usize),
    /// The key in JSON, the name and the type of each field.
    Record(Vec<(String, String, usize)>),
    Union(Union),
}

#[derive(Clone, Copy)]
pub(super) enum Meaning {
    Plain,
    Decimal(Decimal),
    Uuid,
    Duration,
}

pub(super) struct Union {
    pub branches: Vec<Branch>,
    /// The branches by full name, and by simple name if that is unique.
    pub names: HashMap<String, usize>,
    /// The only branch that is not null.
    pub only: Option<usize>,
}

pub(super) struct Branch {
    pub of: usize,
    pub name: String,
    /// The kind of JSON that its ordinary values have.
    pub look: Look,
    /// True if a bare value would not tell the branch.
    pub is_named: bool,
    pub is_map: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Look {
    Null,
    Bool,
    Number,
    Text,
    List,
    Object,
}

impl Look {
    pub(super) fn of(value: &Value) -> Self {
        match value {
            Value::Null => Self::Null,
            Value::Bool(_) => Self::Bool,
            Value::Number(_) => Self::Number,
            Value::Text(_) => Self::Text,
            Value::List(_) => Self::List,
            Value::Object(_) => Self::Object,
        }
    }
}

pub(super) fn form_at(forms: &[Form], index: usize) -> Fallible<&Form> {
    forms.get(index).ok_or_else(undefined)
}

impl Avro {
    pub(super) fn forms(&self) -> &[Form] {
        self.forms
            .get_or_init(|| self.types.iter().map(|of| self.form(of)).collect())
    }

    fn form(&self, of: &Type) -> Form {
        match (&of.shape, of.kind) {
            (Shape::Union(branches), _) => Form::Union(self.union(branches)),
            (Shape::Record(fields), _) => Form::Record(
                fields
                    .iter()
                    .map(|(name, field)| (key_of(name), name.clone(), field.of))
                    .collect(),
            ),
            (Shape::Enum(symbols, _), _) => Form::Enum(symbols.iter().cloned().collect()),
            (Shape::Collection(_, element), "array") => Form::Array(*element),
            (Shape::Collection(_, element), _) => Form::Map(*element),
            (Shape::Fixed(size), _) => bytes(of, usize::try_from(*size).ok()),
            (_, "bytes") => bytes(of, None),
            (_, "int" | "long") => integer(of),
            (_, "boolean") => Form::Boolean,
            (_, "float") => Form::Float,
            (_, "double") => Form::Double,
            (_, "string") => Form::Text,
            _ => Form::Null,
        }
    }

    fn union(&self, indexes: &[usize]) -> Union {
        let types = Vec::from_iter(indexes.iter().filter_map(|index| self.types.get(*index)));
        let (mut names, mut namesakes, mut looks) = (HashMap::new(), HashMap::new(), HashMap::new());
        for (place, of) in types.iter().enumerate() {
            names.insert(branch_name(of).to_owned(), place);
            *namesakes.entry(simple_name(branch_name(of))).or_insert(0) += 1;
            *looks.entry(look(of)).or_insert(0) += 1;
        }
        let mut branches = Vec::new();
        for (place, (of, index)) in types.iter().zip(indexes).enumerate() {
            let simple = simple_name(branch_name(of));
            let name = if namesakes.get(simple) == Some(&1) {
                simple
            } else {
                branch_name(of)
            };
            names.insert(name.to_owned(), place);
            branches.push(Branch {
                of: *index,
                name: name.to_owned(),
                look: look(of),
                is_named: looks.get(&look(of)) != Some(&1),
                is_map: of.kind == "map",
            });
        }
        for (branch, of) in branches.iter_mut().zip(&types) {
            // Such a record would look like the name of a branch around a value.
            branch.is_named |= matches!(&of.shape, Shape::Record(fields)
                if fields.len() == 1 && fields.keys().any(|name| names.contains_key(name)));
        }
        let mut others = (0..).zip(&types).filter(|(_, of)| of.kind != "null");
        let only = others
            .next()
            .filter(|_| others.next().is_none())
            .map(|(place, _)| place);
        Union {
            branches,
            names,
            only,
        }
    }
}

fn branch_name(of: &Type) -> &str {
    if of.name.is_empty() { of.kind } else { &of.name }
}

fn look(of: &Type) -> Look {
    match of.kind {
        "null" => Look::Null,
        "boolean" => Look::Bool,
        "int" | "long" if matches!(integer(of), Form::Time(..)) => Look::Text,
        "int" | "long" | "float" | "double" => Look::Number,
        "string" | "bytes" | "fixed" | "enum" => Look::Text,
        "array" => Look::List,
        _ => Look::Object,
    }
}

fn logical_type(of: &Type) -> &str {
    of.properties
        .get("logicalType")
        .and_then(Value::text)
        .unwrap_or("")
}

/// A logical type on the wrong kind of type is ignored, as the specification demands.
fn integer(of: &Type) -> Form {
    let bits = if of.kind == "int" { 32 } else { 64 };
    let (name, unit) = logical_type(of)
        .rsplit_once('-')
        .unwrap_or((logical_type(of), ""));
    let clock = match (bits, name, unit) {
        (32, "date", "") => Clock::Date,
        (32, "time", "millis") | (64, "time", "micros" | "nanos") => Clock::Time,
        (64, "timestamp", "millis" | "micros" | "nanos") => Clock::Utc,
        (64, "local-timestamp", "millis" | "micros" | "nanos") => Clock::Local,
        _ => return Form::Integer(bits),
    };
    let per_second = match unit {
        "millis" => 1_000,
        "micros" => 1_000_000,
        _ => 1_000_000_000,
    };
    Form::Time(bits, clock, per_second)
}

fn bytes(of: &Type, size: Option<usize>) -> Form {
    let number = |key| {
        of.properties
            .get(key)
            .map_or(Some(0), |value| value.number()?.parse().ok())
    };
    let decimal = || Decimal::new(number("precision")?, number("scale")?);
    let meaning = match (logical_type(of), size) {
        ("decimal", None | Some(1..=DECIMAL_BYTES_MAX)) => decimal().map_or(Meaning::Plain, Meaning::Decimal),
        ("uuid", Some(16)) => Meaning::Uuid,
        ("duration", Some(12)) => Meaning::Duration,
        _ => Meaning::Plain,
    };
    Form::Bytes(size, meaning)
}
