//! Prints a Protobuf file as text. Pure.
//!
//! A message's index is its position among the messages of its Protobuf scope, where the entries of maps
//! count too. A Kafka record names its message by such indexes: one for each enclosing message, and one for
//! the message itself. Printing must therefore change no index, in any style.
//!
//! Each part of the file is an `Item`. A field may declare a message inline: a group, or the entry behind
//! `map<K, V>`. Such a message takes its index at the place where that field is printed.

use std::collections::{HashMap, HashSet, VecDeque};

use super::super::simple_name;
use super::lexer::{escape, is_identifier};
use super::link::qualify;
use super::{EXTENDEE, FIELD_NUMBER_MAX, FIELD_TYPE, Item, Kind, Literal, Setting, TypeName, entry_name};

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Style {
    /// The names of types stay as they were written.
    Canonical,
    /// Decides whether two texts are the same schema. It has only what the descriptors of all clients have.
    Identity,
    /// The names of types are full, and what has no order of its own is sorted.
    Normalized,
    /// What `Identity` has, with everything sorted that a record does not depend on.
    Unordered,
}

impl Style {
    fn sorts(self) -> bool {
        matches!(self, Self::Normalized | Self::Unordered)
    }
}

/// The `name` of a file's `Item` is its package, and the `label` is its syntax.
pub(super) fn print(file: &Item, style: Style) -> String {
    let mut printer = Printer {
        out: String::new(),
        depth: 0,
        is_edition: file.edition().is_some(),
        style,
    };
    let keyword = if printer.is_edition { "edition" } else { "syntax" };
    printer.line(&format!("{keyword} = \"{}\";", file.label));
    if !file.name.is_empty() {
        printer.line(&format!("package {};", file.name));
    }
    printer.gap();
    let mut imports = Vec::from_iter(file.each(Kind::Import));
    if style != Style::Canonical {
        imports.sort_unstable_by_key(|import| (&import.name, import.label));
    }
    // The grammar wants these last.
    imports.sort_by_key(|import| import.label == "option");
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
    is_edition: bool,
    style: Style,
}

/// The messages of one scope.
struct Messages<'a> {
    scope: &'a str,
    /// The messages that are printed as part of a field, by the name of that field.
    inline: HashMap<&'a str, &'a Item>,
    /// The messages that are still to be printed, in the order of their indexes.
    waiting: VecDeque<WaitingMessage<'a>>,
}

enum WaitingMessage<'a> {
    /// This only marks the index of a message that is printed with its field.
    Inline,
    Separate(&'a Item),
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
        if self.style.sorts() {
            items.sort_by_cached_key(|item| {
                // A oneof is sorted by its lowest field, and a reserved name, which has no number, by itself.
                let lowest = item.items.iter().map(|field| field.number).min();
                let name = match item.kind {
                    Kind::ReservedName => item.name.as_str(),
                    _ => "",
                };
                (lowest.unwrap_or(item.number), name)
            });
        }
        items
    }

    fn declared<'a>(&self, parent: &'a Item, kind: Kind) -> Vec<&'a Item> {
        let mut items = Vec::from_iter(parent.each(kind));
        if self.style == Style::Unordered {
            items.sort_by_key(|item| &item.name);
        }
        items
    }

    /// Finds out which messages of `parent` are inline. Only the first field that fits can claim a message.
    fn messages<'a>(&self, parent: &'a Item, scope: &'a str) -> Messages<'a> {
        let mut unclaimed =
            HashMap::<_, _>::from_iter(parent.each(Kind::Message).map(|each| (&*each.name, each)));
        let entries = parent.each(Kind::Message).filter(|each| each.is_map_entry());
        let entries = HashSet::<_>::from_iter(entries.map(|each| &*each.name));
        let mut inline = HashMap::new();
        let fields = parent.members().map(|(field, _)| field);
        for field in fields.chain(parent.each(Kind::Extension)) {
            let name = simple_name(&field.types[FIELD_TYPE].full);
            let Some(message) = unclaimed.get(name).copied() else {
                continue;
            };
            let is_declared_here = field.types[FIELD_TYPE].full == qualify(scope, name);
            let is_map = || entries.contains(name) && self.prints_as_map(field, message);
            if is_declared_here && (field.ty == "group" || is_map()) {
                unclaimed.remove(name);
                inline.insert(field.name.as_str(), message);
            }
        }
        let inline_names = HashSet::<_>::from_iter(inline.values().map(|message| &message.name));
        let waiting = parent
            .each(Kind::Message)
            .map(|each| match inline_names.contains(&each.name) {
                true => WaitingMessage::Inline,
                false => WaitingMessage::Separate(each),
            });
        Messages {
            scope,
            waiting: waiting.collect(),
            inline,
        }
    }

    /// True if `map<K, V>` says all that the field and its entry say.
    fn prints_as_map(&self, field: &Item, entry: &Item) -> bool {
        // The canonical text keeps an entry that the original text has written as a message.
        if entry.is_spelled_out && self.style == Style::Canonical {
            return false;
        }
        let shape = entry
            .items
            .iter()
            .map(|each| (each.kind, each.name.as_str(), each.number));
        (field.kind, field.label) == (Kind::Field, "repeated")
            && entry.name == entry_name(&field.name)
            && shape.eq([(Kind::Field, "key", 1), (Kind::Field, "value", 2)])
    }

    /// For each field that has an inline message, prints the messages whose indexes come before that one's.
    fn earlier_messages(&mut self, messages: &mut Messages<'_>, fields: &[&Item]) {
        for field in fields {
            if !messages.inline.contains_key(&*field.name) {
                continue;
            }
            // The loop ends by taking the `Inline` that marks the index of this field's message.
            while let Some(WaitingMessage::Separate(message)) = messages.waiting.pop_front() {
                self.definition("message", message, messages.scope);
            }
        }
    }

    fn definition(&mut self, keyword: &str, item: &Item, scope: &str) {
        self.block(
            &format!("{}{keyword} {}", spaced(item.label), item.name),
            |printer| printer.body(item, &qualify(scope, &item.name)),
        );
    }

    fn body(&mut self, item: &Item, scope: &str) {
        for option in self.options(item) {
            self.line(&format!("option {option};"));
        }
        self.ranges(item);
        if self.style == Style::Unordered {
            // Sorting moves a group with its field, and so would hide that it has another index.
            let indexed = item.each(Kind::Message).enumerate();
            for (index, message) in indexed.filter(|(_, message)| !message.is_map_entry()) {
                self.line(&format!("// {index}: {}", message.name));
            }
        }
        let mut messages = self.messages(item, scope);
        self.members(item, &mut messages);
        self.extensions(item, &mut messages);
        for waiting in messages.waiting {
            if let WaitingMessage::Separate(message) = waiting {
                self.definition("message", message, scope);
            }
        }
        for (kind, keyword) in [(Kind::Enum, "enum"), (Kind::Service, "service")] {
            for each in self.declared(item, kind) {
                self.definition(keyword, each, scope);
            }
        }
        for each in self.declared(item, Kind::Method) {
            self.method(each);
        }
    }

    fn members(&mut self, item: &Item, messages: &mut Messages<'_>) {
        let is_member = |each: &&Item| matches!(each.kind, Kind::Field | Kind::Oneof | Kind::EnumValue);
        let mut members = item.items.iter().filter(is_member);
        // The first value of an enum is its default, so it keeps its place.
        if item.kind == Kind::Enum
            && let Some(first) = members.next()
        {
            self.field(first, messages);
        }
        let written = Vec::from_iter(members.clone().map(|each| (each, Vec::from_iter(&each.items))));
        let sorted = self.sorted(members).into_iter();
        let sorted = Vec::from_iter(sorted.map(|each| (each, self.sorted(each.items.iter()))));
        // A group moves with its field, so the fields keep their order if one would get another index.
        let inline_order = |members: &[(&Item, Vec<&Item>)]| {
            let fields = members
                .iter()
                .flat_map(|(member, inner)| inner.iter().chain([member]));
            let inline = fields.filter(|field| messages.inline.contains_key(&*field.name));
            Vec::from_iter(inline.map(|field| (field.ty == "group").then_some(field.number)))
        };
        let moves_group = self.style == Style::Normalized && inline_order(&written) != inline_order(&sorted);
        for (member, fields) in if moves_group { written } else { sorted } {
            if member.kind == Kind::Oneof {
                let head = format!("oneof {}", member.name);
                self.fields_in(&head, self.options(member), &fields, messages);
            } else {
                self.earlier_messages(messages, &[member]);
                self.field(member, messages);
            }
        }
    }

    /// Neighbours that extend one message share a block. But a group begins a new one, because earlier
    /// messages may have to be printed before it, and an `extend` block cannot hold them.
    fn extensions(&mut self, item: &Item, messages: &mut Messages<'_>) {
        let extensions = self.declared(item, Kind::Extension);
        let shares_block = |one: &&Item, next: &&Item| {
            one.types[EXTENDEE].full == next.types[EXTENDEE].full && next.ty != "group"
        };
        for run in extensions.chunk_by(shares_block) {
            let Some(first) = run.first() else { continue };
            let head = format!("extend {}", self.type_name(&first.types[EXTENDEE]));
            self.fields_in(&head, Vec::new(), run, messages);
        }
    }

    fn fields_in(&mut self, head: &str, options: Vec<String>, fields: &[&Item], messages: &mut Messages<'_>) {
        self.earlier_messages(messages, fields);
        self.block(head, |printer| {
            options
                .iter()
                .for_each(|option| printer.line(&format!("option {option};")));
            fields.iter().for_each(|field| printer.field(field, messages));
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
            match self.is_edition && is_identifier(&name.name) {
                true => self.line(&format!("reserved {};", name.name)),
                false => self.line(&format!("reserved {};", quoted(name.name.as_bytes()))),
            }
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
        if field.types[FIELD_TYPE].full.is_empty() {
            field.ty.to_owned()
        } else {
            self.type_name(&field.types[FIELD_TYPE])
        }
    }

    fn field(&mut self, field: &Item, messages: &Messages<'_>) {
        let (label, name) = (spaced(field.label), &field.name);
        let tail = format!("= {}{}", field.number, self.bracketed(field));
        match messages.inline.get(name.as_str()) {
            Some(group) if field.ty == "group" => {
                let scope = qualify(messages.scope, &group.name);
                self.block(&format!("{label}group {} {tail}", group.name), |printer| {
                    printer.body(group, &scope)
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
            false => self.block(&head, |printer| printer.body(method, "")),
        }
    }

    fn options(&self, item: &Item) -> Vec<String> {
        let is_stored = matches!(self.style, Style::Canonical | Style::Normalized);
        let is_kept = |setting: &&Setting| is_stored || !setting.is_source_only;
        let mut settings = Vec::from_iter(item.options.iter().filter(is_kept));
        if self.style.sorts() {
            settings.sort_by_key(|setting| &setting.path);
        }
        let text = |setting: &Setting| format!("{} = {}", setting.path.join("."), literal(&setting.value));
        settings.into_iter().map(text).collect()
    }

    fn bracketed(&self, item: &Item) -> String {
        let mut all = Vec::new();
        if let Some(value) = &item.default {
            all.push(format!("default = {}", literal(value)));
        }
        if let Some(name) = &item.json_name {
            all.push(format!("json_name = {}", quoted(name.as_bytes())));
        }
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
