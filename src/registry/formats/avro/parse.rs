//! Reads an Avro schema, and accepts what Avro's library for Java accepts. Pure.

use std::collections::{HashMap, HashSet};

use indexmap::{IndexMap, IndexSet};

use super::super::value::{Members, Value};
use super::super::{Budget, Dependency, NAME_BYTES_MAX, Outcome, check_size, invalid, simple_name};
use super::{Avro, Field, PRIMITIVES, Shape, Type, namespace_of};

const TYPE_KEYS: &[&str] = &[
    "type",
    "name",
    "namespace",
    "doc",
    "aliases",
    "fields",
    "items",
    "values",
    "size",
    "symbols",
];
const FIELD_KEYS: &[&str] = &["type", "name", "doc", "aliases", "default", "order"];

impl Avro {
    pub(in super::super) fn parse(
        text: &str,
        dependencies: &[Dependency<'_>],
        is_new: bool,
    ) -> Outcome<Self> {
        let mut parser = Parser::default();
        parser.types.extend(PRIMITIVES.map(|kind| Type {
            kind,
            ..Type::default()
        }));
        for dependency in dependencies {
            parser
                .document(dependency.text)
                .map_err(|error| dependency.blame(error))?;
        }
        parser.validates = is_new;
        let root = parser.document(text)?;
        let schema = Self {
            types: parser.types,
            first_own: parser.first_own,
            root,
            forms: Default::default(),
        };
        if is_new {
            schema.check_defaults()?;
        }
        Ok(schema)
    }

    fn check_defaults(&self) -> Outcome<()> {
        let mut budget = Budget::default();
        for each in self.types.iter().skip(self.first_own) {
            let Shape::Record(fields) = &each.shape else {
                continue;
            };
            for (name, field) in fields {
                if let Some(default) = &field.default
                    && !self.allows(field.of, default, &mut budget)?
                {
                    return Err(invalid(format!(
                        "Invalid default for field {name} of {}",
                        each.name
                    )));
                }
            }
        }
        Ok(())
    }

    /// No union holds a union, so the depth of the value bounds the recursion.
    fn allows(&self, index: usize, value: &Value, budget: &mut Budget) -> Outcome<bool> {
        budget.read(value.number().unwrap_or(""))?;
        let of = self.get(index)?;
        let mut parts = Vec::new();
        match (&of.shape, of.kind, value) {
            (Shape::Union(branches), ..) => {
                for branch in branches {
                    if self.allows(*branch, value, budget)? {
                        return Ok(true);
                    }
                }
                return Ok(false);
            }
            (Shape::Collection(_, element), "array", Value::List(items)) => {
                parts.extend(items.iter().map(|item| (*element, item)));
            }
            (Shape::Collection(_, element), "map", Value::Object(members)) => {
                parts.extend(members.values().map(|member| (*element, member)));
            }
            (Shape::Record(fields), _, Value::Object(members)) => {
                for (name, field) in fields {
                    budget.read(name)?;
                    match members.get(name) {
                        Some(member) => parts.push((field.of, member)),
                        None if field.default.is_some() => {}
                        None => return Ok(false),
                    }
                }
            }
            (_, "int", Value::Number(text)) => return Ok(text.parse::<i32>().is_ok()),
            (_, "long", Value::Number(text)) => return Ok(text.parse::<i64>().is_ok()),
            (_, "float" | "double", Value::Text(text)) => {
                return Ok(["NaN", "Infinity", "-Infinity"].contains(&text.as_str()));
            }
            (_, "null", Value::Null)
            | (_, "boolean", Value::Bool(_))
            | (_, "float" | "double", Value::Number(_))
            | (_, "string" | "bytes" | "enum" | "fixed", Value::Text(_)) => {}
            _ => return Ok(false),
        }
        budget.spend(parts.len() / 8)?;
        for (index, part) in parts {
            if !self.allows(index, part, budget)? {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

#[derive(Default)]
struct Parser {
    types: Vec<Type>,
    names: HashMap<String, usize>,
    first_own: usize,
    validates: bool,
}

impl Parser {
    fn document(&mut self, text: &str) -> Outcome<usize> {
        self.first_own = self.types.len();
        self.schema(&Value::parse(text)?, "")
    }

    fn add(&mut self, new: Type) -> usize {
        self.types.push(new);
        self.types.len() - 1
    }

    fn find(&self, name: &str, namespace: &str) -> Outcome<usize> {
        let primitive = PRIMITIVES.iter().position(|kind| *kind == name);
        let named = || {
            self.names
                .get(&full_name(name, namespace))
                .or_else(|| self.names.get(name))
                .copied()
        };
        primitive
            .or_else(named)
            .ok_or_else(|| invalid(format!("Undefined name: \"{name}\"")))
    }

    fn schema(&mut self, value: &Value, namespace: &str) -> Outcome<usize> {
        let word = match value {
            Value::Text(name) => return self.find(name, namespace),
            Value::List(branches) => return self.union(branches, namespace),
            _ => required(value, "type", Value::text)?,
        };
        let others = ["record", "error", "enum", "fixed", "array", "map"];
        let Some(kind) = PRIMITIVES.into_iter().chain(others).find(|kind| *kind == word) else {
            return self.find(word, namespace);
        };
        let shape = match kind {
            "record" | "error" | "enum" | "fixed" => return self.named(kind, value, namespace),
            "array" | "map" => {
                let key = if kind == "array" { "items" } else { "values" };
                Shape::Collection(key, self.schema(required(value, key, Some)?, namespace)?)
            }
            _ => Shape::Primitive,
        };
        Ok(self.add(Type {
            kind,
            shape,
            properties: properties(value, TYPE_KEYS),
            ..Type::default()
        }))
    }

    fn union(&mut self, values: &[Value], namespace: &str) -> Outcome<usize> {
        let branches = values.iter().map(|value| self.schema(value, namespace));
        let branches = branches.collect::<Outcome<Vec<_>>>()?;
        let mut seen = HashSet::new();
        for branch in branches.iter().filter_map(|index| self.types.get(*index)) {
            let name = if branch.name.is_empty() {
                branch.kind
            } else {
                &branch.name
            };
            if branch.kind == "union" {
                return Err(invalid("Nested union"));
            } else if !seen.insert(name) {
                return Err(invalid(format!("Duplicate in union: {name}")));
            }
        }
        Ok(self.add(Type {
            kind: "union",
            shape: Shape::Union(branches),
            ..Type::default()
        }))
    }

    fn named(&mut self, kind: &'static str, value: &Value, outer: &str) -> Outcome<usize> {
        let namespace = value.get("namespace").and_then(Value::text).unwrap_or(outer);
        let name = full_name(required(value, "name", Value::text)?, namespace);
        check_size("A name", name.len(), NAME_BYTES_MAX)?;
        self.check_name(simple_name(&name))?;
        if PRIMITIVES.contains(&name.as_str()) {
            return Err(invalid(format!(
                "Schemas may not be named after primitives: {name}"
            )));
        }
        let namespace = namespace_of(&name);
        let mut new = Type {
            kind,
            name: name.clone(),
            aliases: aliases(value)?
                .iter()
                .map(|alias| full_name(alias, namespace))
                .collect(),
            doc: text_of(value, "doc"),
            properties: properties(value, TYPE_KEYS),
            shape: Shape::Primitive,
        };
        if kind == "enum" {
            new.properties.shift_remove("default");
        }
        let index = self.add(new);
        // Two dependencies may each have a copy of one type.
        let former = self.names.insert(name.clone(), index);
        if former.is_some_and(|former| self.validates || former >= self.first_own) {
            return Err(invalid(format!("Can't redefine: {name}")));
        }
        let shape = match kind {
            "enum" => self.symbols(value)?,
            "fixed" => {
                let size = |size: &Value| size.number()?.parse().ok().filter(|size| *size >= 0);
                Shape::Fixed(required(value, "size", size)?)
            }
            _ => self.fields(required(value, "fields", Value::items)?, namespace)?,
        };
        if let Some(added) = self.types.get_mut(index) {
            added.shape = shape;
        }
        Ok(index)
    }

    fn symbols(&self, value: &Value) -> Outcome<Shape> {
        let mut symbols = IndexSet::new();
        for symbol in required(value, "symbols", Value::texts)? {
            self.check_name(symbol)?;
            if !symbols.insert(symbol.to_owned()) {
                return Err(invalid(format!("Duplicate enum symbol: {symbol}")));
            }
        }
        match text_of(value, "default") {
            Some(default) if self.validates && !symbols.contains(&default) => Err(invalid(format!(
                "The default {default} is not among the symbols of its enum"
            ))),
            default => Ok(Shape::Enum(symbols, default)),
        }
    }

    fn fields(&mut self, values: &[Value], namespace: &str) -> Outcome<Shape> {
        let mut fields = IndexMap::with_capacity(values.len());
        for value in values {
            let name = required(value, "name", Value::text)?;
            self.check_name(name)?;
            let of = self.schema(required(value, "type", Some)?, namespace)?;
            let order = text_of(value, "order").map(|order| order.to_ascii_lowercase());
            let order = order.filter(|order| order != "ascending");
            if order
                .as_ref()
                .is_some_and(|order| order != "descending" && order != "ignore")
            {
                return Err(invalid(format!("Invalid order of field {name}")));
            }
            let mut default = value.get("default").cloned();
            if self
                .types
                .get(of)
                .is_some_and(|of| matches!(of.kind, "float" | "double"))
                && let Some(Value::Text(text)) = &default
                && let Some(number) = text.parse().ok().filter(|number: &f64| number.is_finite())
            {
                default = Some(Value::Number(format!("{number:e}")));
            }
            let (doc, properties) = (text_of(value, "doc"), properties(value, FIELD_KEYS));
            let field = Field {
                of,
                doc,
                default,
                order,
                aliases: aliases(value)?,
                properties,
            };
            if fields.insert(name.to_owned(), field).is_some() {
                return Err(invalid(format!("Duplicate field {name}")));
            }
        }
        Ok(Shape::Record(fields))
    }

    fn check_name(&self, name: &str) -> Outcome<()> {
        let is_valid = name.starts_with(|first: char| first.is_alphabetic() || first == '_')
            && name
                .chars()
                .all(|letter| letter.is_alphanumeric() || letter == '_');
        if name.is_empty() || (self.validates && !is_valid) {
            return Err(invalid(format!("Illegal name: \"{name}\"")));
        }
        Ok(())
    }
}

fn full_name(name: &str, namespace: &str) -> String {
    match name.rsplit_once('.').unwrap_or((namespace, name)) {
        ("", name) => name.to_owned(),
        (namespace, name) => format!("{namespace}.{name}"),
    }
}

fn required<'a, T>(value: &'a Value, key: &str, read: impl Fn(&'a Value) -> Option<T>) -> Outcome<T> {
    value.get(key).and_then(read).ok_or_else(|| {
        let owner = value.get("name").and_then(Value::text).unwrap_or("a type");
        invalid(format!("The \"{key}\" of {owner} is missing or invalid"))
    })
}

fn text_of(value: &Value, key: &str) -> Option<String> {
    value.get(key)?.text().map(str::to_owned)
}

fn aliases(value: &Value) -> Outcome<IndexSet<String>> {
    if value.get("aliases").is_none() {
        return Ok(IndexSet::new());
    }
    Ok(required(value, "aliases", Value::texts)?
        .into_iter()
        .map(str::to_owned)
        .collect())
}

fn properties(value: &Value, known: &[&str]) -> Members {
    let members = value.members().into_iter().flatten();
    let others = members.filter(|(key, _)| !known.contains(&key.as_str()));
    others.map(|(key, value)| (key.clone(), value.clone())).collect()
}
