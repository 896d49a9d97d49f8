//! Reads an Avro schema, and accepts what Avro's library for Java accepts. Pure.
//!
//! The result is one list of types, which refer to each other by their index. It has the primitives, then the
//! types of the schemas that this one refers to, and from `first_own` on its own types.

use std::collections::{HashMap, HashSet};

use indexmap::{IndexMap, IndexSet};

use super::super::value::{Members, Value};
use super::super::{Budget, Dependency, NAME_BYTES_MAX, Outcome, check_size, invalid, simple_name};
use super::{Avro, Field, PRIMITIVES, Shape, Type, namespace_of};

/// The keys that have a meaning in a type. Any other key is kept as a property, and likewise in a field.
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
    /// Only a schema that `is_new` gets all checks. Stored schemas, and so all dependencies, are read more
    /// leniently.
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
        Ok(Self {
            types: parser.types,
            first_own: parser.first_own,
            root,
            forms: Default::default(),
        })
    }

    /// Checks the defaults of the schema's own fields. The budget counts steps of work, and fails a check
    /// that takes too many.
    pub(in super::super) fn check_defaults(&self) -> Outcome<()> {
        let mut budget = Budget::default();
        for each in self.types.iter().skip(self.first_own) {
            let Shape::Record(fields) = &each.shape else {
                continue;
            };
            for (name, field) in fields {
                if let Some(default) = &field.default
                    && !self.allows(field.type_index, default, &mut budget)?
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

    /// True if `value` is a valid default for the type at `index`. No union holds a union, so the depth of
    /// the value bounds the recursion.
    fn allows(&self, index: usize, value: &Value, budget: &mut Budget) -> Outcome<bool> {
        // Each value costs a step of the budget, and a long number costs more.
        budget.read(value.number().unwrap_or(""))?;
        let wanted = self.get(index)?;
        // The items or members of the value, each with the index of its type. They are checked at the end.
        let mut parts = Vec::new();
        match (&wanted.shape, wanted.kind, value) {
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
                        Some(member) => parts.push((field.type_index, member)),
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
        // Listing the parts costs a step for every eight, even if the first of them ends the check.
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
    /// The index of the first type of the text that is being read.
    first_own: usize,
    /// True only while a new schema's own text is read. Stored texts are read more leniently.
    validates: bool,
}

impl Parser {
    /// Reads one text. Like the methods below, it returns the index of the type that it has read.
    fn document(&mut self, text: &str) -> Outcome<usize> {
        self.first_own = self.types.len();
        let no_namespace = "";
        self.schema(&Value::parse(text)?, no_namespace)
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
                Shape::Collection(key, self.schema(required_value(value, key)?, namespace)?)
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
            aliases: self
                .aliases(value)?
                .iter()
                .map(|alias| full_name(alias, namespace))
                .collect(),
            doc: text_of(value, "doc"),
            properties: properties(value, TYPE_KEYS),
            // This is replaced below. The name must be known first, since a field may refer to its record.
            shape: Shape::Primitive,
        };
        if kind == "enum" {
            // An enum's default belongs to its shape.
            new.properties.shift_remove("default");
        }
        let index = self.add(new);
        // No text may define a name twice. A stored text may define a name again that a dependency has
        // defined, but a new schema may not.
        let former = self.names.insert(name.clone(), index);
        let is_twice_in_text = former.is_some_and(|former| former >= self.first_own);
        if is_twice_in_text || (self.validates && former.is_some()) {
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
            let type_index = self.schema(required_value(value, "type")?, namespace)?;
            let order = order_of(value, name)?;
            let default = self.default_of(value, type_index);
            let (doc, properties) = (text_of(value, "doc"), properties(value, FIELD_KEYS));
            let field = Field {
                type_index,
                doc,
                default,
                order,
                aliases: self.aliases(value)?,
                properties,
            };
            if fields.insert(name.to_owned(), field).is_some() {
                return Err(invalid(format!("Duplicate field {name}")));
            }
        }
        Ok(Shape::Record(fields))
    }

    /// A float's default that is a number in quotes, such as `"1.5"`, becomes that number.
    fn default_of(&self, field: &Value, type_index: usize) -> Option<Value> {
        let default = field.get("default")?;
        let kind = self.types.get(type_index).map(|found| found.kind);
        if matches!(kind, Some("float" | "double"))
            && let Value::Text(text) = default
            && let Some(number) = text.parse::<f64>().ok().filter(|number| number.is_finite())
        {
            return Some(Value::Number(format!("{number:e}")));
        }
        Some(default.clone())
    }

    /// Avro's library for Python does not check aliases, so a stored schema may have anything there.
    fn aliases(&self, value: &Value) -> Outcome<IndexSet<String>> {
        match required(value, "aliases", Value::texts) {
            Err(error) if self.validates && value.get("aliases").is_some() => Err(error),
            found => Ok(found.into_iter().flatten().map(str::to_owned).collect()),
        }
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

/// Returns `None` for the usual order, which is ascending.
fn order_of(field: &Value, name: &str) -> Outcome<Option<String>> {
    let order = text_of(field, "order").map(|order| order.to_ascii_lowercase());
    match order.as_deref() {
        None | Some("ascending") => Ok(None),
        Some("descending" | "ignore") => Ok(order),
        Some(_) => Err(invalid(format!("Invalid order of field {name}"))),
    }
}

/// A name with a dot has its own namespace, which is empty in `.name`. Any other name gets `namespace`.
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

fn required_value<'a>(value: &'a Value, key: &str) -> Outcome<&'a Value> {
    required(value, key, Some)
}

fn text_of(value: &Value, key: &str) -> Option<String> {
    value.get(key)?.text().map(str::to_owned)
}

fn properties(value: &Value, known: &[&str]) -> Members {
    let members = value.members().into_iter().flatten();
    let others = members.filter(|(key, _)| !known.contains(&key.as_str()));
    others.map(|(key, value)| (key.clone(), value.clone())).collect()
}
