//! Finds what the names in a Protobuf file mean, and checks what `protoc` would check. Pure.
//!
//! An import is either a dependency or one of the files in `built_in.txt`.

use std::collections::{HashMap, HashSet};

use super::super::{Budget, Dependency, NAME_BYTES_MAX, Outcome, check_size, invalid};
use super::lexer::is_identifier;
use super::{Definition, FIELD_NUMBER_MAX, Item, Kind, Member, Protobuf, camel_case, entry_name, read};

const BUILT_IN: &str = include_str!("built_in.txt");

pub(super) fn link(text: &str, dependencies: &[Dependency<'_>], is_new: bool) -> Outcome<Protobuf> {
    let mut linker = Linker::default();
    // The standard options are defined there, whether a file imports it or not.
    linker.import("google/protobuf/descriptor.proto")?;
    for dependency in dependencies {
        linker
            .load(dependency.name, dependency.text, Role::Dependency)
            .map_err(|why| dependency.blame(why))?;
    }
    let mut file = linker.load("", text, if is_new { Role::New } else { Role::Stored })?;
    let package = file.name.clone();
    linker.options(&mut file, &package)?;
    Ok(Protobuf {
        file,
        definitions: linker.definitions,
        own_messages: linker.messages,
        layouts: Default::default(),
    })
}

#[derive(Clone, Copy, Default, PartialEq)]
pub(super) enum Role {
    #[default]
    BuiltIn,
    Dependency,
    Stored,
    /// Only such a file is validated.
    New,
}

#[derive(Default)]
pub(super) struct Linker {
    pub budget: Budget,
    pub definitions: HashMap<String, Definition>,
    /// The kind and the file of each full name. A package has the kind of a file.
    symbols: HashMap<String, (Kind, usize)>,
    files: HashMap<String, usize>,
    public_imports: Vec<Vec<usize>>,
    extension_ranges: HashMap<String, Vec<(i32, i32)>>,
    // The rest describes the file that was loaded last.
    pub role: Role,
    is_proto3: bool,
    visible: HashSet<usize>,
    messages: Vec<String>,
}

pub(super) fn qualify(scope: &str, name: &str) -> String {
    if scope.is_empty() {
        name.to_owned()
    } else {
        format!("{scope}.{name}")
    }
}

impl Linker {
    fn import(&mut self, name: &str) -> Outcome<usize> {
        if let Some(index) = self.files.get(name) {
            return Ok(*index);
        }
        let mut sections = BUILT_IN.split("\n== ").skip(1);
        let text = sections.find_map(|section| section.strip_prefix(name)?.strip_prefix(" ==\n"));
        let text = text.ok_or_else(|| invalid(format!("The import {name} is not among the references")))?;
        let package = name
            .rsplit_once('/')
            .map_or("", |(folder, _)| folder)
            .replace('/', ".");
        self.load(
            name,
            &format!("syntax = 'proto3'; package {package}; {text}"),
            Role::BuiltIn,
        )?;
        Ok(self.public_imports.len() - 1)
    }

    fn load(&mut self, name: &str, text: &str, role: Role) -> Outcome<Item> {
        let mut file = read(text, &mut self.budget)?;
        let (mut waiting, mut public) = (Vec::new(), Vec::new());
        for import in file.each(Kind::Import) {
            let index = self.import(&import.name)?;
            waiting.push(index);
            public.extend((import.label == "public").then_some(index));
        }
        let index = self.public_imports.len();
        self.public_imports.push(public);
        self.files.insert(name.to_owned(), index);
        (self.role, self.is_proto3) = (role, file.label == "proto3");
        (self.visible, self.messages) = (HashSet::from([index]), Vec::new());
        while let Some(next) = waiting.pop().filter(|_| role == Role::New) {
            if self.visible.insert(next) {
                waiting.extend(self.public_imports.get(next).into_iter().flatten());
            }
        }
        let mut package = String::new();
        for part in file.name.split('.').filter(|_| !file.name.is_empty()) {
            package = self.declare_name(&package, part, Kind::File)?;
        }
        self.declare(&file, &package)?;
        self.resolve(&mut file, &package)?;
        self.extend(&file, &package)?;
        Ok(file)
    }

    fn demand(&self, holds: bool, owner: &str, rule: &str) -> Outcome<()> {
        if holds || self.role != Role::New {
            Ok(())
        } else {
            Err(invalid(format!("{owner}: {rule}")))
        }
    }

    fn declare_name(&mut self, scope: &str, name: &str, kind: Kind) -> Outcome<String> {
        let (full, file) = (qualify(scope, name), self.public_imports.len() - 1);
        check_size("A name", full.len(), NAME_BYTES_MAX)?;
        self.budget.spend(2 + full.len() / 8)?;
        if !is_identifier(name) {
            return Err(invalid(format!("\"{name}\" is not a valid name")));
        }
        // Dependencies may be two versions of one file, and a client may register descriptor.proto itself.
        if let Some((former, origin)) = self.symbols.insert(full.clone(), (kind, file))
            && (former, kind) != (Kind::File, Kind::File)
            && ((origin == file && kind != Kind::EnumValue) || (self.role == Role::New && origin > 0))
        {
            return Err(invalid(format!("{full} is already defined")));
        }
        Ok(full)
    }

    fn declare(&mut self, parent: &Item, scope: &str) -> Outcome<()> {
        for item in &parent.items {
            if matches!(item.kind, Kind::ExtensionRange) {
                self.budget.spend(scope.len() / 8)?;
                self.extension_ranges
                    .entry(scope.to_owned())
                    .or_default()
                    .push((item.number, item.last));
            }
            if matches!(
                item.kind,
                Kind::Import | Kind::ExtensionRange | Kind::ReservedRange | Kind::ReservedName
            ) {
                continue;
            }
            let full = self.declare_name(scope, &item.name, item.kind)?;
            // The values of an enum and the fields of a oneof lie beside it.
            self.declare(
                item,
                if matches!(item.kind, Kind::Enum | Kind::Oneof) {
                    scope
                } else {
                    &full
                },
            )?;
        }
        Ok(())
    }

    /// The innermost scope that has the first part of the name decides.
    pub(super) fn find(&mut self, mut scope: &str, name: &str, kinds: &[Kind]) -> Outcome<Option<String>> {
        let first = name.split('.').next().unwrap_or(name);
        let full = loop {
            self.budget.spend(2 + (scope.len() + name.len()) / 16)?;
            if let Some(full) = name.strip_prefix('.') {
                break full.to_owned();
            }
            let decides = |(kind, _): &(Kind, usize)| match first == name {
                true => kinds.contains(kind),
                false => matches!(kind, Kind::File | Kind::Message | Kind::Enum | Kind::Service),
            };
            if scope.is_empty() || self.symbols.get(&qualify(scope, first)).is_some_and(decides) {
                break qualify(scope, name);
            }
            scope = scope.rsplit_once('.').map_or("", |(outer, _)| outer);
        };
        Ok(self
            .symbols
            .get(&full)
            .is_some_and(|(kind, _)| kinds.contains(kind))
            .then_some(full))
    }

    fn resolve(&mut self, item: &mut Item, scope: &str) -> Outcome<()> {
        let is_field = matches!(item.kind, Kind::Field | Kind::Extension);
        let has_type = is_field && matches!(item.of, "" | "message" | "enum" | "group");
        let needed = [
            has_type || item.kind == Kind::Method,
            matches!(item.kind, Kind::Extension | Kind::Method),
        ];
        for (place, name) in item
            .types
            .iter_mut()
            .enumerate()
            .filter(|(place, _)| needed[*place])
        {
            let may_be_enum = is_field && place == 0 && item.of != "group";
            let kinds: &[_] = if may_be_enum {
                &[Kind::Message, Kind::Enum]
            } else {
                &[Kind::Message]
            };
            let undefined = || invalid(format!("The type \"{}\" in {scope} is not defined", name.written));
            let full = self.find(scope, &name.written, kinds)?.ok_or_else(undefined)?;
            let (kind, file) = self.symbols.get(&full).copied().unwrap_or_default();
            self.demand(self.visible.contains(&file), &full, "its file is not imported")?;
            if may_be_enum {
                item.of = if kind == Kind::Enum { "enum" } else { "message" };
            }
            name.full = full;
        }
        item.json_name
            .take_if(|name| *name == camel_case(&item.name, false));
        let is_scope = matches!(item.kind, Kind::Message | Kind::Enum | Kind::Service);
        let inner = if is_scope {
            &qualify(scope, &item.name)
        } else {
            scope
        };
        for child in &mut item.items {
            self.resolve(child, inner)?;
        }
        if matches!(item.kind, Kind::Message | Kind::Enum) {
            self.define(item, inner)?;
        }
        Ok(())
    }

    fn define(&mut self, item: &Item, full: &str) -> Outcome<()> {
        let is_map_entry = item.is_map_entry();
        let mut definition = Definition {
            is_enum: item.kind == Kind::Enum,
            is_map_entry,
            is_built_in: self.role == Role::BuiltIn,
            ..Definition::default()
        };
        let allows_alias = item.kind == Kind::Enum && item.has_option(("allow_alias", "true"), (2, 1));
        for (field, oneof) in item.members() {
            self.budget.spend(oneof.map_or(0, |oneof| oneof.name.len() / 8))?;
            let is_first = definition.add(field, field.name.clone(), oneof, self.is_proto3);
            self.demand(
                is_first || allows_alias,
                &field.name,
                "its number is already used",
            )?;
        }
        if self.role == Role::New {
            self.check_numbers(item, full, &definition)?;
            self.check_members(item, full, is_map_entry)?;
        }
        self.definitions.insert(full.to_owned(), definition);
        self.messages
            .extend((item.kind == Kind::Message && !is_map_entry).then(|| full.to_owned()));
        Ok(())
    }

    /// Runs when all messages of the file are defined, because an extension may come before its message.
    fn extend(&mut self, parent: &Item, scope: &str) -> Outcome<()> {
        for message in parent.each(Kind::Message) {
            self.extend(message, &qualify(scope, &message.name))?;
        }
        for field in parent.each(Kind::Extension) {
            let (full, extended) = (qualify(scope, &field.name), &field.types[1].full);
            let ranges = self.extension_ranges.get(extended).map_or(&[][..], Vec::as_slice);
            self.budget.spend(ranges.len() / 16)?;
            let is_in_range = ranges
                .iter()
                .any(|(first, last)| (*first..=*last).contains(&field.number));
            self.demand(
                is_in_range,
                &full,
                "its number is in no extension range of the message",
            )?;
            self.check_field(field, false)?;
            let definition = self.definitions.entry(extended.clone()).or_default();
            let is_first = definition.add(field, format!("[{full}]"), None, self.is_proto3);
            self.demand(is_first, &full, "its number is already used")?;
        }
        Ok(())
    }

    fn check_numbers(&self, item: &Item, full: &str, definition: &Definition) -> Outcome<()> {
        let ranges = item
            .each(Kind::ReservedRange)
            .chain(item.each(Kind::ExtensionRange));
        let mut ranges = Vec::from_iter(ranges.map(|range| (range.number, range.last)));
        ranges.extend(definition.members.keys().map(|number| (*number, *number)));
        ranges.sort_unstable();
        let mut free = if item.kind == Kind::Enum { i64::MIN } else { 1 };
        for (first, last) in ranges {
            if i64::from(first) < free || last < first {
                return Err(invalid(format!(
                    "{full}: the number {first} is invalid, reserved or used twice"
                )));
            }
            free = i64::from(last) + 1;
        }
        let is_used = |reserved: &Item| definition.numbers.contains_key(&reserved.name);
        self.demand(
            !item.each(Kind::ReservedName).any(is_used),
            full,
            "it uses a name that it reserves",
        )
    }

    fn check_members(&self, item: &Item, full: &str, is_map_entry: bool) -> Outcome<()> {
        if item.kind == Kind::Enum {
            let is_valid = item
                .members()
                .next()
                .is_some_and(|(first, _)| first.number == 0 || !self.is_proto3);
            return self.demand(
                is_valid,
                full,
                "an enum needs a value, and in proto3 the first must be 0",
            );
        }
        self.demand(
            item.each(Kind::Oneof).all(|oneof| !oneof.items.is_empty()),
            full,
            "a oneof has no field",
        )?;
        let has_ranges = item.each(Kind::ExtensionRange).next().is_some();
        self.demand(
            !(self.is_proto3 && has_ranges),
            full,
            "proto3 has no extension ranges",
        )?;
        let mut json_names = HashSet::new();
        for (field, oneof) in item.members() {
            self.check_field(field, oneof.is_some() || is_map_entry)?;
            let is_unique =
                json_names.insert(field.json_name.clone().unwrap_or(camel_case(&field.name, false)));
            self.demand(
                is_unique || !self.is_proto3,
                &field.name,
                "another field has its name in JSON",
            )?;
            self.demand(
                oneof.is_none() || field.label.is_empty(),
                &field.name,
                "a oneof allows no label or map",
            )?;
            let is_bad_key =
                field.number == 1 && matches!(field.of, "float" | "double" | "bytes" | "message" | "enum");
            self.demand(
                !(is_map_entry && is_bad_key),
                full,
                "a map cannot have keys of this type",
            )?;
            let is_map = self
                .definitions
                .get(&field.types[0].full)
                .is_some_and(|of| of.is_map_entry);
            let is_own = || {
                field.label == "repeated" && field.types[0].full == qualify(full, &entry_name(&field.name))
            };
            self.demand(
                !is_map || is_own(),
                &field.name,
                "its type is the entry of another map",
            )?;
        }
        Ok(())
    }

    fn check_field(&self, field: &Item, needs_no_label: bool) -> Outcome<()> {
        let is_valid =
            (1..=FIELD_NUMBER_MAX).contains(&field.number) && !(19_000..20_000).contains(&field.number);
        self.demand(is_valid, &field.name, "a field cannot have this number")?;
        let is_proto2 = field.label == "required" || field.of == "group" || field.default.is_some();
        self.demand(
            !(self.is_proto3 && is_proto2),
            &field.name,
            "proto3 has no required, group or default",
        )?;
        let has_label = self.is_proto3 || needs_no_label || !field.label.is_empty();
        self.demand(
            has_label,
            &field.name,
            "in proto2, a field is optional, required or repeated",
        )
    }
}

impl Definition {
    /// False if the number is taken. Its first member keeps it.
    fn add(&mut self, field: &Item, name: String, oneof: Option<&Item>, is_proto3: bool) -> bool {
        self.numbers.insert(name.clone(), field.number);
        let is_first = !self.members.contains_key(&field.number);
        self.members.entry(field.number).or_insert_with(|| Member {
            name,
            label: field.label,
            of: field.of,
            type_name: field.types[0].full.clone(),
            oneof: oneof.map(|oneof| oneof.name.clone()),
            json_name: field.json_name.clone(),
            is_packed: match is_proto3 {
                true => !field.has_option(("packed", "false"), (2, 0)),
                false => field.has_option(("packed", "true"), (2, 1)),
            },
            is_source_only: field.has_option(("retention", "RETENTION_SOURCE"), (17, 2)),
        });
        is_first
    }
}
