//! Decides once for each type of an Avro schema how its values look in JSON. Pure.
//!
//! Types are referred to by their index in the schema's list, and branches by their position in the union.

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
    /// The number of bits.
    Integer(u32),
    /// An integer that is shown as a date or a time. A date counts days, whatever `per_second` says.
    Time {
        bits: u32,
        clock: Clock,
        /// How many of its units make a second.
        per_second: i64,
    },
    Float,
    Double,
    Text,
    /// The size is that of the type `fixed`, and `None` for the type `bytes`.
    Bytes(Option<usize>, Meaning),
    Enum(Vec<String>),
    Array(usize),
    Map(usize),
    Record(Vec<FieldForm>),
    Union(Union),
}

pub(super) struct FieldForm {
    pub name: String,
    /// The name in quotes and with a colon, ready to be written.
    pub json_key: String,
    pub type_index: usize,
}

/// The logical type of some bytes.
#[derive(Clone, Copy)]
pub(super) enum Meaning {
    Plain,
    Decimal(Decimal),
    Uuid,
    Duration,
}

pub(super) struct Union {
    pub branches: Vec<Branch>,
    /// The places of the branches by full name, and by simple name if that is unique.
    pub names: HashMap<String, usize>,
    /// The place of the only branch that is not null, if there is just one.
    pub only: Option<usize>,
}

pub(super) struct Branch {
    pub type_index: usize,
    pub name: String,
    /// The kind of JSON that its ordinary values have.
    pub look: Look,
    /// True if a bare value would not tell the branch.
    pub is_wrapped: bool,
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

#[inline]
pub(super) fn form_at(forms: &[Form], index: usize) -> Fallible<&Form> {
    forms.get(index).ok_or_else(undefined)
}

impl Avro {
    pub(super) fn forms(&self) -> &[Form] {
        self.forms
            .get_or_init(|| self.types.iter().map(|avro_type| self.form(avro_type)).collect())
    }

    fn form(&self, avro_type: &Type) -> Form {
        match (&avro_type.shape, avro_type.kind) {
            (Shape::Union(branches), _) => Form::Union(self.union(branches)),
            (Shape::Record(fields), _) => Form::Record(
                fields
                    .iter()
                    .map(|(name, field)| FieldForm {
                        name: name.clone(),
                        json_key: key_of(name),
                        type_index: field.type_index,
                    })
                    .collect(),
            ),
            (Shape::Enum(symbols, _), _) => Form::Enum(symbols.iter().cloned().collect()),
            (Shape::Collection(_, element), "array") => Form::Array(*element),
            (Shape::Collection(_, element), _) => Form::Map(*element),
            (Shape::Fixed(size), _) => bytes(avro_type, usize::try_from(*size).ok()),
            (_, "bytes") => bytes(avro_type, None),
            (_, "int" | "long") => integer(avro_type),
            (_, "boolean") => Form::Boolean,
            (_, "float") => Form::Float,
            (_, "double") => Form::Double,
            (_, "string") => Form::Text,
            _ => Form::Null,
        }
    }

    fn union(&self, indexes: &[usize]) -> Union {
        let types = Vec::from_iter(indexes.iter().filter_map(|index| self.types.get(*index)));
        // Each full name selects its branch. The counts tell which simple names and looks are unique.
        let mut names = HashMap::new();
        let (mut count_by_simple_name, mut count_by_look) = (HashMap::new(), HashMap::new());
        for (place, avro_type) in types.iter().enumerate() {
            names.insert(branch_name(avro_type).to_owned(), place);
            *count_by_simple_name
                .entry(simple_name(branch_name(avro_type)))
                .or_insert(0) += 1;
            *count_by_look.entry(look(avro_type)).or_insert(0) += 1;
        }
        let mut branches = Vec::new();
        for (place, (avro_type, index)) in types.iter().zip(indexes).enumerate() {
            let simple = simple_name(branch_name(avro_type));
            let is_simple_unique = count_by_simple_name.get(simple) == Some(&1);
            let name = if is_simple_unique {
                simple
            } else {
                branch_name(avro_type)
            };
            names.insert(name.to_owned(), place);
            branches.push(Branch {
                type_index: *index,
                name: name.to_owned(),
                look: look(avro_type),
                is_wrapped: count_by_look.get(&look(avro_type)) != Some(&1),
                is_map: avro_type.kind == "map",
            });
        }
        // A record whose only field has the name of a branch would look like a wrapped value. This check
        // needs all the names, so it has a loop of its own.
        for (branch, avro_type) in branches.iter_mut().zip(&types) {
            if let Shape::Record(fields) = &avro_type.shape
                && fields.len() == 1
                && fields.keys().any(|name| names.contains_key(name))
            {
                branch.is_wrapped = true;
            }
        }
        Union {
            branches,
            names,
            only: place_of_only_non_null(&types),
        }
    }
}

fn place_of_only_non_null(types: &[&Type]) -> Option<usize> {
    let mut not_null = (0..types.len()).filter(|place| types[*place].kind != "null");
    match (not_null.next(), not_null.next()) {
        (Some(place), None) => Some(place),
        _ => None,
    }
}

fn branch_name(avro_type: &Type) -> &str {
    if avro_type.name.is_empty() {
        avro_type.kind
    } else {
        &avro_type.name
    }
}

fn look(avro_type: &Type) -> Look {
    match avro_type.kind {
        "null" => Look::Null,
        "boolean" => Look::Bool,
        "int" | "long" if matches!(integer(avro_type), Form::Time { .. }) => Look::Text,
        "int" | "long" | "float" | "double" => Look::Number,
        "string" | "bytes" | "fixed" | "enum" => Look::Text,
        "array" => Look::List,
        _ => Look::Object,
    }
}

pub(super) fn logical_type(avro_type: &Type) -> &str {
    avro_type
        .properties
        .get("logicalType")
        .and_then(Value::text)
        .unwrap_or("")
}

/// A logical type on the wrong kind of type is ignored, as the specification demands.
fn integer(avro_type: &Type) -> Form {
    let bits = if avro_type.kind == "int" { 32 } else { 64 };
    let (name, unit) = logical_type(avro_type)
        .rsplit_once('-')
        .unwrap_or((logical_type(avro_type), ""));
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
    Form::Time {
        bits,
        clock,
        per_second,
    }
}

fn bytes(avro_type: &Type, size: Option<usize>) -> Form {
    // A property that is missing counts as 0. One that is no integer makes the bytes plain.
    let number = |key| {
        avro_type
            .properties
            .get(key)
            .map_or(Some(0), |value| value.number()?.parse().ok())
    };
    let decimal = || Decimal::new(number("precision")?, number("scale")?);
    let meaning = match (logical_type(avro_type), size) {
        ("decimal", None | Some(1..=DECIMAL_BYTES_MAX)) => decimal().map_or(Meaning::Plain, Meaning::Decimal),
        ("uuid", Some(16)) => Meaning::Uuid,
        ("duration", Some(12)) => Meaning::Duration,
        _ => Meaning::Plain,
    };
    Form::Bytes(size, meaning)
}
