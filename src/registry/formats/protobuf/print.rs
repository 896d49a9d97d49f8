//! Prints a Protobuf file as text. Pure.
//!
//! A record names its message by the indexes on the way to it, and the entries of maps count among them.
//! So in each style, each message is printed where it gets the index that it had.

use std::collections::{HashMap, HashSet, VecDeque};

use super::super::simple_name;
use super::lexer::escape;
use super::link::qualify;
use super::{FIELD_NUMBER_MAX, Item, Kind, Literal, Setting, TypeName, entry_name};

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Style {
    /// The names of types stay as they were written.
    Canonical,
    /// This has only what the descriptors of all clients have.
    Identity,
    /// The names of types are full, and what has no order of its own is sorted.
    Normalized,
}

pub(super) fn print(file: &Item, style: Style) -> String {
    let mut printer = Printer {
        out: String::new(),
        depth: 0,
        style,
    };
    printer.line(&format!("syntax = \"{}\";", file.label));
    if !file.name.is_empty() {
        printer.line(&format!("package {};", file.name));
    }
    printer.gap();
    let mut imports = Vec::from_iter(file.each(Kind::Import));
    if style != Style::Canonical {
        imports.sort_unstable_by_key(|import| (&import.name, import.label));
    }
    for import in imports {
        printer.line(&format!(
            "import {}{};",
            spaced(import.label),
            quoted(import.name.as_bytes())
        ));
    }
    printer.gap();
    printer.body(file, &file.name);
    printer.out.trim_end().to_owned() + "\n"
}

struct Printer {
    out: String,
    depth: usize,
    style: Style,
}

/// The messages of one scope.
struct Messages<'a> {
    scope: &'a str,
    /// Those that are printed as part of a field, by the name of that field.
    inline: HashMap<&'a str, &'a Item>,
    /// Those that are still to be printed, with a hole for each that is inline.
    waiting: VecDeque<Option<&'a Item>>,
}

impl Printer {
    fn line(&mut self, text: &str) {
        self.out.extend(std::iter::repeat_n("  ", self.depth));
        self.out.extend([text, "\n"]);
    }

    fn gap(&mut self) {
        if self.depth == 0 && !self.out.ends_with("\n\n") {
            self.out.push('\n');
        }
    }

    fn block(&mut self, head: &str, body: impl FnOnce(&mut Self)) {
        self.gap();
        self.line(&format!("{head} {{"));
        self.depth += 1;
        body(self);
        self.depth -= 1;
        self.line("}");
    }

    fn sorted<'a>(&self, items: impl Iterator<Item = &'a Item>) -> Vec<&'a Item> {
        let mut items = Vec::from_iter(items);
        if self.style == Style::Normalized {
            items.sort_by_cached_key(|item| {
                let number = item
                    .items
                    .iter()
                    .map(|field| field.number)
                    .min()
                    .unwrap_or(item.number);
                (
                    number,
                    if item.kind == Kind::ReservedName {
                        item.name.as_str()
                    } else {
                        ""
                    },
                )
            });
        }
        items
    }

    fn messages<'a>(&self, parent: &'a Item, scope: &'a str) -> Messages<'a> {
        let mut unused =
            HashMap::<_, _>::from_iter(parent.each(Kind::Message).map(|each| (&*each.name, each)));
        let entries = parent.each(Kind::Message).filter(|each| each.is_map_entry());
        let (entries, mut inline) = (
            HashSet::<_>::from_iter(entries.map(|each| &*each.name)),
            HashMap::new(),
        );
        for field in parent
            .members()
            .map(|(field, _)| field)
            .chain(parent.each(Kind::Extension))
        {
            let name = simple_name(&field.types[0].full);
            let Some(message) = unused.get(name).copied() else {
                continue;
            };
            let is_map = || {
                let shape = message
                    .items
                    .iter()
                    .map(|each| (each.kind, each.name.as_str(), each.number));
                (field.kind, field.label) == (Kind::Field, "repeated")
                    && name == entry_name(&field.name)
                    && !(message.is_spelled_out && self.style == Style::Canonical)
                    && shape.eq([(Kind::Field, "key", 1), (Kind::Field, "value", 2)])
                    && entries.contains(name)
            };
            if field.types[0].full == qualify(scope, name) && (field.of == "group" || is_map()) {
                unused.remove(name);
                inline.insert(field.name.as_str(), message);
            }
        }
        let inline_names = HashSet::<_>::from_iter(inline.values().map(|message| &message.name));
        let waiting = parent
            .each(Kind::Message)
            .map(|each| (!inline_names.contains(&each.name)).then_some(each));
        Messages {
            scope,
            waiting: waiting.collect(),
            inline,
        }
    }

    /// Prints the messages that come before those which the fields define.
    fn make_room(&mut self, messages: &mut Messages<'_>, fields: &[&Item]) {
        for _ in fields
            .iter()
            .filter(|field| messages.inline.contains_key(&*field.name))
        {
            while let Some(Some(message)) = messages.waiting.pop_front() {
                self.definition("message", message, messages.scope);
            }
        }
    }

    fn definition(&mut self, keyword: &str, item: &Item, scope: &str) {
        self.block(&format!("{keyword} {}", item.name), |own| {
            own.body(item, &qualify(scope, &item.name))
        });
    }

    fn body(&mut self, item: &Item, scope: &str) {
        for option in self.options(item) {
            self.line(&format!("option {option};"));
        }
        self.ranges(item);
        let mut messages = self.messages(item, scope);
        let is_member = |each: &&Item| matches!(each.kind, Kind::Field | Kind::Oneof | Kind::EnumValue);
        let mut members = item.items.iter().filter(is_member);
        // The first value of an enum is its default, so it keeps its place.
        let first = if item.kind == Kind::Enum {
            members.next()
        } else {
            None
        };
        for member in first.into_iter().chain(self.sorted(members)) {
            if member.kind == Kind::Oneof {
                let fields = self.sorted(member.items.iter());
                self.fields_in(
                    &format!("oneof {}", member.name),
                    self.options(member),
                    &fields,
                    &mut messages,
                );
            } else {
                self.make_room(&mut messages, &[member]);
                self.field(member, &messages);
            }
        }
        let extensions = Vec::from_iter(item.each(Kind::Extension));
        let is_inline = |field: &Item| field.of == "group";
        for run in
            extensions.chunk_by(|one, next| one.types[1].full == next.types[1].full && !is_inline(next))
        {
            let extended = run
                .first()
                .map(|field| self.type_name(&field.types[1]))
                .unwrap_or_default();
            self.fields_in(&format!("extend {extended}"), Vec::new(), run, &mut messages);
        }
        for message in messages.waiting.into_iter().flatten() {
            self.definition("message", message, scope);
        }
        item.each(Kind::Enum)
            .for_each(|each| self.definition("enum", each, scope));
        item.each(Kind::Service)
            .for_each(|each| self.definition("service", each, scope));
        item.each(Kind::Method).for_each(|each| self.method(each));
    }

    fn fields_in(&mut self, head: &str, options: Vec<String>, fields: &[&Item], messages: &mut Messages<'_>) {
        self.make_room(messages, fields);
        self.block(head, |own| {
            options
                .iter()
                .for_each(|option| own.line(&format!("option {option};")));
            fields.iter().for_each(|field| own.field(field, messages));
        });
    }

    fn ranges(&mut self, item: &Item) {
        let max = if item.kind == Kind::Enum {
            i32::MAX
        } else {
            FIELD_NUMBER_MAX
        };
        for (kind, keyword) in [
            (Kind::ReservedRange, "reserved"),
            (Kind::ExtensionRange, "extensions"),
        ] {
            for range in self.sorted(item.each(kind)) {
                let end = match range.last {
                    last if last == range.number => String::new(),
                    last if last == max => " to max".to_owned(),
                    last => format!(" to {last}"),
                };
                self.line(&format!(
                    "{keyword} {}{end}{};",
                    range.number,
                    self.bracketed(range)
                ));
            }
        }
        for name in self.sorted(item.each(Kind::ReservedName)) {
            self.line(&format!("reserved {};", quoted(name.name.as_bytes())));
        }
    }

    fn type_name(&self, name: &TypeName) -> String {
        if self.style == Style::Canonical {
            name.written.clone()
        } else {
            format!(".{}", name.full)
        }
    }

    fn field_type(&self, field: &Item) -> String {
        if field.types[0].full.is_empty() {
            field.of.to_owned()
        } else {
            self.type_name(&field.types[0])
        }
    }

    fn field(&mut self, field: &Item, messages: &Messages<'_>) {
        let (label, name) = (spaced(field.label), &field.name);
        let tail = format!("= {}{}", field.number, self.bracketed(field));
        match messages.inline.get(name.as_str()) {
            Some(group) if field.of == "group" => {
                let scope = qualify(messages.scope, &group.name);
                self.block(&format!("{label}group {} {tail}", group.name), |own| {
                    own.body(group, &scope)
                });
            }
            Some(entry) => {
                let types = Vec::from_iter(entry.items.iter().map(|each| self.field_type(each)));
                self.line(&format!("map<{}> {name} {tail};", types.join(", ")));
            }
            None => self.line(&format!(
                "{label}{}{name} {tail};",
                spaced(&self.field_type(field))
            )),
        }
    }

    fn method(&mut self, method: &Item) {
        let [input, output] = method.types.each_ref().map(|name| {
            format!(
                "({}{})",
                if name.is_stream { "stream " } else { "" },
                self.type_name(name)
            )
        });
        let head = format!("rpc {}{input} returns {output}", method.name);
        match self.options(method).is_empty() {
            true => self.line(&format!("{head};")),
            false => self.block(&head, |own| own.body(method, "")),
        }
    }

    fn options(&self, item: &Item) -> Vec<String> {
        let is_kept = |setting: &&Setting| !(setting.is_source_only && self.style == Style::Identity);
        let mut settings = Vec::from_iter(item.options.iter().filter(is_kept));
        if self.style == Style::Normalized {
            settings.sort_by_key(|setting| &setting.path);
        }
        let text = |setting: &Setting| format!("{} = {}", setting.path.join("."), literal(&setting.value));
        settings.into_iter().map(text).collect()
    }

    fn bracketed(&self, item: &Item) -> String {
        let mut all = Vec::from_iter(
            item.default
                .iter()
                .map(|value| format!("default = {}", literal(value))),
        );
        all.extend(
            item.json_name
                .iter()
                .map(|name| format!("json_name = {}", quoted(name.as_bytes()))),
        );
        all.extend(self.options(item));
        if all.is_empty() {
            String::new()
        } else {
            format!(" [{}]", all.join(", "))
        }
    }
}

fn spaced(word: &str) -> String {
    if word.is_empty() {
        String::new()
    } else {
        format!("{word} ")
    }
}

fn quoted(bytes: &[u8]) -> String {
    format!("\"{}\"", escape(bytes, true))
}

fn literal(value: &Literal) -> String {
    match value {
        Literal::Word(word) => word.clone(),
        Literal::Bytes(bytes) => quoted(bytes),
        Literal::List(items) => format!("[{}]", Vec::from_iter(items.iter().map(literal)).join(", ")),
        Literal::Message(members) if members.is_empty() => "{}".to_owned(),
        Literal::Message(members) => {
            let members = members
                .iter()
                .map(|(name, value)| format!("{name}: {}", literal(value)));
            format!("{{ {} }}", Vec::from_iter(members).join(", "))
        }
    }
}
