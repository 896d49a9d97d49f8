//! Finds what the names in a Protobuf file mean, and checks what `protoc` would check. Pure.
//!
//! An import is either a dependency or one of the files in `built_in.txt`. A file is a tree of `Item`s. A
//! Protobuf scope is given by the full name of its package or declaration, and files are numbered as they are
//! loaded.
//!
//! A `Budget` bounds the work on a hostile file. Its steps are about one look-up in a map each. The charges
//! here are estimates, which grow with the length of the names and lists that are handled.

use std::collections::{HashMap, HashSet};
use std::ops::Range;

use super::super::{Budget, Dependency, NAME_BYTES_MAX, Outcome, SchemaError, check_size, invalid};
use super::features::Features;
use super::lexer::is_identifier;
use super::{
    Definition, EXTENDEE, FIELD_NUMBER_MAX, FIELD_TYPE, Item, Kind, Member, Protobuf, TypeName, camel_case,
    entry_name, read,
};

const BUILT_IN: &str = include_str!("built_in.txt");
/// The number of descriptor.proto, which is loaded first.
const DESCRIPTOR_FILE: usize = 0;
/// The field numbers that Protobuf keeps for itself.
const RESERVED_NUMBERS: Range<i32> = 19_000..20_000;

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
    /// For each file, by its number, the files that it imports publicly.
    public_imports: Vec<Vec<usize>>,
    extension_ranges: HashMap<String, Vec<(i32, i32)>>,
    /// The messages and enums that are declared `local`.
    local: HashSet<String>,
    // The rest describes the file that was loaded last.
    pub role: Role,
    is_proto3: bool,
    /// Those of the file, or of the item that is being resolved.
    pub features: Features,
    pub has_option_imports: bool,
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

fn built_in(name: &str) -> Option<&'static str> {
    let mut sections = BUILT_IN.split("\n== ").skip(1);
    sections.find_map(|section| section.strip_prefix(name)?.strip_prefix(" ==\n"))
}

impl Linker {
    /// The number of the file that was loaded last, or is being linked.
    fn current_file(&self) -> usize {
        self.public_imports.len() - 1
    }

    /// Returns the number of the file. A built-in file is loaded when it is first imported.
    fn import(&mut self, name: &str) -> Outcome<usize> {
        if let Some(index) = self.files.get(name) {
            return Ok(*index);
        }
        // Each file follows a line such as `== google/protobuf/descriptor.proto ==`. It lacks the lines for
        // its syntax and its package, which is named after its folder: `google.protobuf`.
        let text = built_in(name)
            .ok_or_else(|| invalid(format!("The import {name} is not among the references")))?;
        let package = match name.rsplit_once('/').unwrap_or_default() {
            (_, file) if file.ends_with("_features.proto") => "pb".to_owned(),
            (folder, _) => folder.replace('/', "."),
        };
        self.load(
            name,
            &format!("syntax = 'proto3'; package {package}; {text}"),
            Role::BuiltIn,
        )?;
        Ok(self.current_file())
    }

    /// Parses a file, loads its imports, and then links it as the current file. The `name` of a file's `Item`
    /// is its package, and the `label` is its syntax.
    fn load(&mut self, name: &str, text: &str, role: Role) -> Outcome<Item> {
        let mut file = read(text, &mut self.budget)?;
        let (mut imported, mut public) = (Vec::new(), Vec::new());
        for import in file.each(Kind::Import) {
            // Such an import gives no types. Generated code lacks its file, so clients do not send it.
            if import.label == "option" {
                if built_in(&import.name).is_some() {
                    self.import(&import.name)?;
                }
                continue;
            }
            let index = match self.import(&import.name) {
                // Karapace takes an import without a reference. That does no harm unless a type is missing.
                Err(SchemaError::Invalid(_)) if matches!(role, Role::Stored | Role::Dependency) => {
                    continue;
                }
                index => index?,
            };
            imported.push(index);
            if import.label == "public" {
                public.push(index);
            }
        }
        let index = self.public_imports.len();
        self.public_imports.push(public);
        self.files.insert(name.to_owned(), index);
        (self.role, self.is_proto3) = (role, file.label == "proto3");
        self.features = Features::of_file(&file);
        (self.visible, self.messages) = (HashSet::from([index]), Vec::new());
        self.has_option_imports = file.each(Kind::Import).any(|import| import.label == "option");
        if matches!(role, Role::New | Role::Stored) {
            self.make_visible(imported);
        }
        let mut package = String::new();
        if !file.name.is_empty() {
            for part in file.name.split('.') {
                package = self.declare_name(&package, part, Kind::File)?;
            }
        }
        self.declare(&file, &package)?;
        self.resolve(&mut file, &package)?;
        self.add_extensions(&file, &package)?;
        if role == Role::New && self.features.is_edition {
            self.check_features(&file, Kind::File)?;
        }
        Ok(file)
    }

    /// A file may use the types of its imports, and of all that those import publicly.
    fn make_visible(&mut self, mut waiting: Vec<usize>) {
        while let Some(next) = waiting.pop() {
            if self.visible.insert(next) {
                waiting.extend(self.public_imports.get(next).into_iter().flatten());
            }
        }
    }

    pub(super) fn is_visible(&self, full: &str) -> bool {
        self.symbols
            .get(full)
            .is_some_and(|(_, file)| self.visible.contains(file))
    }

    /// Refuses a new file unless the rule holds. Other files are not validated.
    pub(super) fn demand(&self, holds: bool, owner: &str, rule: &str) -> Outcome<()> {
        if holds || self.role != Role::New {
            Ok(())
        } else {
            Err(invalid(format!("{owner}: {rule}")))
        }
    }

    fn declare_name(&mut self, scope: &str, name: &str, kind: Kind) -> Outcome<String> {
        let (full, file) = (qualify(scope, name), self.current_file());
        check_size("A name", full.len(), NAME_BYTES_MAX)?;
        self.budget.spend(2 + full.len() / 8)?;
        if !is_identifier(name) {
            return Err(invalid(format!("\"{name}\" is not a valid name")));
        }
        let Some((former_kind, former_file)) = self.symbols.insert(full.clone(), (kind, file)) else {
            return Ok(full);
        };
        let is_same_package = (former_kind, kind) == (Kind::File, Kind::File);
        let clashes_within_file = former_file == file && kind != Kind::EnumValue;
        // Only a new file is checked against the others, because two dependencies may be versions of one
        // file. It may repeat the names of descriptor.proto, which a client may register itself.
        let clashes_as_new = self.role == Role::New && former_file != DESCRIPTOR_FILE;
        if !is_same_package && (clashes_within_file || clashes_as_new) {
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
            if item.label == "local" {
                self.local.insert(full.clone());
            }
            // The values of an enum and the fields of a oneof lie beside it.
            let is_transparent = matches!(item.kind, Kind::Enum | Kind::Oneof);
            self.declare(item, if is_transparent { scope } else { &full })?;
        }
        Ok(())
    }

    /// The full name of `name`, if it is one of `kinds`. The innermost scope that has its first part decides.
    /// So within `a.b`, `c.D` means `a.b.c.D` if there is an `a.b.c`, even if only `a.c.D` exists.
    pub(super) fn find(&mut self, mut scope: &str, name: &str, kinds: &[Kind]) -> Outcome<Option<String>> {
        let first = name.split('.').next().unwrap_or(name);
        let full = loop {
            self.budget.spend(2 + (scope.len() + name.len()) / 16)?;
            if let Some(full) = name.strip_prefix('.') {
                break full.to_owned();
            }
            // A simple name needs a symbol of the wanted kind. The first part of a dotted name needs a scope.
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

    /// Fills in the full name, and returns which of `kinds` it names.
    fn resolve_name(&mut self, name: &mut TypeName, scope: &str, kinds: &[Kind]) -> Outcome<Kind> {
        let undefined = || invalid(format!("The type \"{}\" in {scope} is not defined", name.written));
        let full = self.find(scope, &name.written, kinds)?.ok_or_else(undefined)?;
        let (kind, file) = self.symbols.get(&full).copied().unwrap_or_default();
        self.demand(self.visible.contains(&file), &full, "its file is not imported")?;
        // The default visibility is not checked, because the descriptors in generated code do not have it.
        let is_hidden = file != self.current_file() && self.local.contains(&full);
        self.demand(!is_hidden, &full, "it is local to its file")?;
        name.full = full;
        Ok(kind)
    }

    fn resolve_types(&mut self, item: &mut Item, scope: &str) -> Outcome<()> {
        match (item.kind, item.ty) {
            (Kind::Method, _) => {
                for name in &mut item.types {
                    self.resolve_name(name, scope, &[Kind::Message])?;
                }
            }
            (Kind::Field | Kind::Extension, "group") => {
                self.resolve_name(&mut item.types[FIELD_TYPE], scope, &[Kind::Message])?;
            }
            // A text does not say whether a named type is a message or an enum, so the parser leaves "".
            (Kind::Field | Kind::Extension, "" | "message" | "enum") => {
                let kinds = [Kind::Message, Kind::Enum];
                let kind = self.resolve_name(&mut item.types[FIELD_TYPE], scope, &kinds)?;
                item.ty = if kind == Kind::Enum { "enum" } else { "message" };
            }
            _ => {}
        }
        if item.kind == Kind::Extension {
            self.resolve_name(&mut item.types[EXTENDEE], scope, &[Kind::Message])?;
        }
        Ok(())
    }

    /// Resolves the types in the item and in all below it, and defines each message and enum.
    fn resolve(&mut self, item: &mut Item, scope: &str) -> Outcome<()> {
        self.resolve_types(item, scope)?;
        // A JSON name that is the default one is dropped.
        item.json_name
            .take_if(|name| *name == camel_case(&item.name, false));
        let is_scope = matches!(item.kind, Kind::Message | Kind::Enum | Kind::Service);
        let inner = if is_scope {
            &qualify(scope, &item.name)
        } else {
            scope
        };
        let outer = self.features;
        self.features = outer.within(item);
        for child in &mut item.items {
            self.resolve(child, inner)?;
        }
        if matches!(item.kind, Kind::Message | Kind::Enum) {
            self.define(item, inner)?;
        }
        self.features = outer;
        Ok(())
    }

    fn define(&mut self, item: &Item, full: &str) -> Outcome<()> {
        let is_map_entry = item.is_map_entry();
        let mut definition = Definition {
            is_enum: item.kind == Kind::Enum,
            is_closed: item.kind == Kind::Enum && self.features.is_closed,
            is_of_edition: self.features.is_edition,
            is_map_entry,
            is_built_in: self.role == Role::BuiltIn,
            ..Definition::default()
        };
        // A text has `allow_alias = true`. A binary descriptor has the value 1 in the options' field 2.
        let allows_alias = item.kind == Kind::Enum && item.has_option(("allow_alias", "true"), (2, 1));
        for (field, oneof) in item.members() {
            self.budget.spend(oneof.map_or(0, |oneof| oneof.name.len() / 8))?;
            let is_first = definition.add(field.number, self.member(field, oneof, is_map_entry));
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
        // A client may register a descriptor.proto that is older than some or all features.
        let former = self
            .definitions
            .remove(full)
            .filter(|_| full.starts_with("google.protobuf."));
        for (number, member) in former.into_iter().flat_map(|former| former.members) {
            if member.type_name.starts_with("google.protobuf.FeatureSet") {
                self.budget.spend(2 + member.name.len() / 8)?;
                definition.add(number, member);
            }
        }
        self.definitions.insert(full.to_owned(), definition);
        if item.kind == Kind::Message && !is_map_entry {
            self.messages.push(full.to_owned());
        }
        Ok(())
    }

    pub(super) fn is_map(&self, field: &Item) -> bool {
        let definition = self.definitions.get(&field.types[FIELD_TYPE].full);
        definition.is_some_and(|definition| definition.is_map_entry)
    }

    fn member(&self, field: &Item, oneof: Option<&Item>, is_in_entry: bool) -> Member {
        let (features, is_labelled) = (self.features.within(field), !field.label.is_empty());
        let keeps_label = is_labelled || oneof.is_some() || is_in_entry;
        // A map and its values always have a length.
        let is_group = features.is_delimited && field.ty == "message" && !is_in_entry && !self.is_map(field);
        Member {
            name: field.name.clone(),
            label: if keeps_label { field.label } else { features.label },
            ty: if is_group { "group" } else { field.ty },
            is_labelled,
            type_name: field.types[FIELD_TYPE].full.clone(),
            oneof: oneof.map(|oneof| oneof.name.clone()),
            json_name: field.json_name.clone(),
            is_packed: features.is_packed,
            is_source_only: field.has_option(("retention", "RETENTION_SOURCE"), (17, 2)),
        }
    }

    /// Runs when all messages of the file are defined, because an extension may come before its message.
    fn add_extensions(&mut self, parent: &Item, scope: &str) -> Outcome<()> {
        for message in parent.each(Kind::Message) {
            self.add_extensions(message, &qualify(scope, &message.name))?;
        }
        for field in parent.each(Kind::Extension) {
            let (full, extended) = (qualify(scope, &field.name), &field.types[EXTENDEE].full);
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
            let needs_no_label = false;
            self.check_field(field, needs_no_label)?;
            let is_in_entry = false;
            let member = Member {
                name: format!("[{full}]"),
                ..self.member(field, None, is_in_entry)
            };
            let definition = self.definitions.entry(extended.clone()).or_default();
            let is_first = definition.add(field.number, member);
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
        let mut first_free = if item.kind == Kind::Enum { i64::MIN } else { 1 };
        for (first, last) in ranges {
            if i64::from(first) < first_free || last < first {
                return Err(invalid(format!(
                    "{full}: the number {first} is invalid, reserved or used twice"
                )));
            }
            first_free = i64::from(last) + 1;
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
                .is_some_and(|(first, _)| first.number == 0 || self.features.is_closed);
            return self.demand(
                is_valid,
                full,
                "an enum needs a value, and in proto3 or an open enum the first must be 0",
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
        let allows_conflicts = item.has_option(("deprecated_legacy_json_field_conflicts", "true"), (11, 1));
        let mut json_names = HashSet::new();
        for (field, oneof) in item.members() {
            self.check_field(field, oneof.is_some() || is_map_entry)?;
            let is_unique =
                json_names.insert(field.json_name.clone().unwrap_or(camel_case(&field.name, false)));
            self.demand(
                is_unique || allows_conflicts || !self.features.has_unique_json_names,
                &field.name,
                "another field has its name in JSON",
            )?;
            self.demand(
                oneof.is_none() || field.label.is_empty(),
                &field.name,
                "a oneof allows no label or map",
            )?;
            self.check_map_rules(field, full, is_map_entry)?;
        }
        Ok(())
    }

    /// A map is a repeated field of a message that is named after it, with the key as field 1.
    fn check_map_rules(&self, field: &Item, message: &str, is_in_entry: bool) -> Outcome<()> {
        let is_key = is_in_entry && field.number == 1;
        let is_bad_key = is_key && matches!(field.ty, "float" | "double" | "bytes" | "message" | "enum");
        self.demand(!is_bad_key, message, "a map cannot have keys of this type")?;
        let type_name = &field.types[FIELD_TYPE].full;
        if !self.is_map(field) {
            return Ok(());
        }
        let is_own = field.label == "repeated" && *type_name == qualify(message, &entry_name(&field.name));
        self.demand(is_own, &field.name, "its type is the entry of another map")
    }

    fn check_field(&self, field: &Item, needs_no_label: bool) -> Outcome<()> {
        let is_valid =
            (1..=FIELD_NUMBER_MAX).contains(&field.number) && !RESERVED_NUMBERS.contains(&field.number);
        self.demand(is_valid, &field.name, "a field cannot have this number")?;
        let is_proto2 = field.label == "required" || field.ty == "group" || field.default.is_some();
        self.demand(
            !(self.is_proto3 && is_proto2),
            &field.name,
            "proto3 has no required, group or default",
        )?;
        let has_label =
            self.is_proto3 || self.features.is_edition || needs_no_label || !field.label.is_empty();
        self.demand(
            has_label,
            &field.name,
            "in proto2, a field is optional, required or repeated",
        )
    }
}

impl Definition {
    /// False if the number is taken. Its first member keeps it.
    fn add(&mut self, number: i32, member: Member) -> bool {
        self.numbers.insert(member.name.clone(), number);
        let is_first = !self.members.contains_key(&number);
        self.members.entry(number).or_insert(member);
        is_first
    }
}
