//! Prints an Avro schema as Java's `Schema.toString` does, with the types of dependencies as names. Pure.

use std::collections::HashSet;

use super::super::simple_name;
use super::super::value::{quote, write_key, write_list, write_members};
use super::{Avro, Field, PRIMITIVES, Shape, Type, namespace_of};
use kavka_config::value::java_double;

impl Avro {
    /// To normalize is to sort the properties and the aliases.
    pub(in super::super) fn print(&self, normalize: bool) -> String {
        let mut out = String::new();
        let mut printer = Printer {
            schema: self,
            normalize,
            printed: HashSet::new(),
            names: self.types.iter().map(|each| each.name.as_str()).collect(),
        };
        let no_namespace = "";
        printer.schema(&mut out, self.root, no_namespace);
        out
    }
}

struct Printer<'a> {
    schema: &'a Avro,
    normalize: bool,
    /// The indexes of the named types whose definitions have been printed.
    printed: HashSet<usize>,
    /// The full names of all types.
    names: HashSet<&'a str>,
}

impl Printer<'_> {
    /// Prints the type at `index`, within the namespace `outer`. A named type is defined at its first use, as
    /// in the parsed text, so the recursion is no deeper than that text was.
    fn schema(&mut self, out: &mut String, index: usize, outer: &str) {
        let Ok(own) = self.schema.get(index) else { return };
        let is_named = !own.name.is_empty();
        if is_named {
            let is_of_dependency = index < self.schema.first_own;
            if is_of_dependency || self.printed.contains(&index) {
                return self.reference(out, &own.name, outer);
            }
            self.printed.insert(index);
        }
        match &own.shape {
            Shape::Primitive if own.properties.is_empty() => return quote(out, own.kind),
            Shape::Union(branches) => {
                return write_list(out, branches, |out, branch| self.schema(out, *branch, outer));
            }
            _ => out.push('{'),
        }
        let namespace = namespace_of(&own.name);
        member(out, "type", Some(own.kind));
        if is_named {
            member(out, "name", Some(simple_name(&own.name)));
            member(out, "namespace", (namespace != outer).then_some(namespace));
            member(out, "doc", own.doc.as_deref());
        }
        self.content(out, own, if is_named { namespace } else { outer });
        write_members(out, &own.properties, self.normalize, java_number);
        self.aliases(out, own.aliases.iter(), Some(namespace));
        out.push('}');
    }

    fn reference(&self, out: &mut String, name: &str, outer: &str) {
        // A type without a namespace needs a dot where the outer namespace has one of the same name. Within
        // the namespace `a`, `T` would mean `a.T`, so it is written `.T`.
        let is_hidden = !name.contains('.') && self.names.contains(&*format!("{outer}.{name}"));
        match is_hidden {
            true => quote(out, &format!(".{name}")),
            false => quote(out, relative(name, outer)),
        }
    }

    fn content(&mut self, out: &mut String, own: &Type, namespace: &str) {
        match &own.shape {
            Shape::Primitive | Shape::Union(_) => {}
            Shape::Collection(key, element) => {
                write_key(out, key);
                self.schema(out, *element, namespace);
            }
            Shape::Fixed(size) => {
                write_key(out, "size");
                out.push_str(&size.to_string());
            }
            Shape::Enum(symbols, default) => {
                write_key(out, "symbols");
                write_list(out, symbols, |out, symbol| quote(out, symbol));
                member(out, "default", default.as_deref());
            }
            Shape::Record(fields) => {
                write_key(out, "fields");
                write_list(out, fields, |out, (name, field)| {
                    self.field(out, name, field, namespace)
                });
            }
        }
    }

    fn field(&mut self, out: &mut String, name: &str, field: &Field, namespace: &str) {
        out.push('{');
        member(out, "name", Some(name));
        write_key(out, "type");
        self.schema(out, field.type_index, namespace);
        member(out, "doc", field.doc.as_deref());
        if let Some(default) = &field.default {
            write_key(out, "default");
            default.write(out, self.normalize, java_number);
        }
        member(out, "order", field.order.as_deref());
        self.aliases(out, field.aliases.iter(), None);
        write_members(out, &field.properties, self.normalize, java_number);
        out.push('}');
    }

    /// `namespace` is that of the type whose aliases these are. The aliases of a field have none.
    fn aliases<'a>(&self, out: &mut String, all: impl Iterator<Item = &'a String>, namespace: Option<&str>) {
        let mut aliases = Vec::from_iter(all);
        if self.normalize {
            aliases.sort_unstable();
        }
        if !aliases.is_empty() {
            write_key(out, "aliases");
            write_list(out, aliases, |out, alias| match namespace {
                // Without the dot, the alias would move into the namespace when the text is read again.
                Some(namespace) if !namespace.is_empty() && !alias.contains('.') => {
                    quote(out, &format!(".{alias}"));
                }
                Some(namespace) => quote(out, relative(alias, namespace)),
                None => quote(out, alias),
            });
        }
    }
}

fn member(out: &mut String, key: &str, text: Option<&str>) {
    if let Some(text) = text {
        write_key(out, key);
        quote(out, text);
    }
}

/// Leaves out the namespace if it is the given one, unless the rest would read as a keyword such as `int`.
fn relative<'a>(name: &'a str, namespace: &str) -> &'a str {
    let simple = simple_name(name);
    let is_a_kind = PRIMITIVES.contains(&simple)
        || ["record", "enum", "array", "map", "union", "fixed"].contains(&simple);
    if namespace_of(name) == namespace && !is_a_kind {
        simple
    } else {
        name
    }
}

/// Leaves an integer as it is, and spells any other number as Java's `Double.toString` does: `1e3` becomes
/// `1000.0`, and `1e7` becomes `1.0E7`.
fn java_number(text: &str) -> String {
    let is_integer = !text.contains(['.', 'e', 'E']);
    if is_integer {
        return if text == "-0" { "0" } else { text }.to_owned();
    }
    text.parse().map_or_else(|_| text.to_owned(), java_double)
}
