//! Gives the options and defaults of a Protobuf file one spelling, by encoding and decoding them. Pure.
//!
//! An option whose definition is not known stays as it was written, and is missing from the descriptor.
//! Kafka Connect writes Confluent's options without importing their file.
//!
//! An option is a field, here a `Member`, of a message such as `google.protobuf.FieldOptions`. A custom
//! option is an extension of that message. A text calls it `(name)`, and the definitions call it
//! `[full.name]`.

use std::collections::BTreeMap;
use std::mem::take;

use super::super::data::{unzigzag, zigzag};
use super::super::{Budget, Outcome, check_depth, invalid};
use super::lexer::integer;
use super::link::{Linker, Role, qualify};
use super::wire::{self, Payload, malformed};
use super::{DEPTH_MAX, Definition, FIELD_TYPE, Item, Kind, Literal, Member, Setting};

type Definitions = std::collections::HashMap<String, Definition>;

impl Linker {
    /// Respells the options and the default of `item` and of all items below it.
    pub(super) fn options(&mut self, item: &mut Item, scope: &str) -> Outcome<()> {
        let is_scope = matches!(item.kind, Kind::Message | Kind::Service);
        let inner = if is_scope {
            &qualify(scope, &item.name)
        } else {
            scope
        };
        for child in &mut item.items {
            self.options(child, inner)?;
        }
        self.spell_default(item)?;
        if item.options.is_empty() && item.encoded_options.is_empty() {
            return Ok(());
        }
        let unknown = self.encode_options(item, scope)?;
        self.decode_options(item)?;
        self.anchor_hidden_names(item, scope)?;
        item.options.extend(unknown);
        if self.has_option_imports {
            self.mark_option_imports(item, scope)?;
        }
        // `Codec` turns a spent budget into `None`, which looks like an unknown option. Spending nothing
        // fails only if the budget is used up, and so reports that case.
        self.budget.spend(0)
    }

    fn codec(&mut self) -> Codec<'_, '_> {
        Codec {
            definitions: &self.definitions,
            budget: &mut self.budget,
        }
    }

    /// Moves `options` into `encoded_options`, and returns those that cannot be encoded. In a new schema, an
    /// invalid value of a standard option is an error instead.
    fn encode_options(&mut self, item: &mut Item, scope: &str) -> Outcome<Vec<Setting>> {
        let message = options_message(item.kind);
        let mut unknown = Vec::new();
        for setting in take(&mut item.options) {
            let mut path = setting.path.clone();
            for part in &mut path {
                if let Some(name) = part.strip_prefix('(').and_then(|rest| rest.strip_suffix(')')) {
                    // An extension that is not found becomes `[]`, which no message has.
                    let full = self.find(scope, name, &[Kind::Extension])?.unwrap_or_default();
                    *part = format!("[{full}]");
                }
            }
            let mut codec = self.codec();
            let is_standard = match path.as_slice() {
                // These may name an edition that is not known yet.
                [name] if name == "edition_defaults" || name == "feature_support" => false,
                [name] if !name.starts_with('[') => codec.member(message, name).is_some(),
                _ => false,
            };
            let encoded = codec.encode_path(message, &path, &setting.value);
            match encoded {
                Some(bytes) => item.encoded_options.extend(bytes),
                None if is_standard && self.role == Role::New => {
                    return Err(invalid(format!(
                        "The value of the option {} is not valid",
                        path.concat()
                    )));
                }
                None => unknown.push(setting),
            }
        }
        Ok(unknown)
    }

    fn decode_options(&mut self, item: &mut Item) -> Outcome<()> {
        let (message, mut codec) = (options_message(item.kind), self.codec());
        for (member, values) in codec.decode(message, &item.encoded_options, 0)? {
            let name = member.name.replace('[', "(").replace(']', ")");
            let is_source_only = member.is_source_only;
            for value in values {
                let setting = Setting {
                    path: vec![name.clone()],
                    value,
                    is_source_only,
                };
                match name.as_str() {
                    "features" => codec.spread(setting, member, &mut item.options),
                    _ => item.options.push(setting),
                }
            }
        }
        Ok(())
    }

    fn spell_default(&mut self, item: &mut Item) -> Outcome<()> {
        let Some(default) = &item.default else {
            return Ok(());
        };
        let spelled = self.codec().default(item, default);
        if spelled.is_none() || item.label == "repeated" {
            return Err(invalid(format!("{}: its default is not valid", item.name)));
        }
        item.default = spelled;
        Ok(())
    }

    /// Generated code lacks the options that only an `import option` defines. Of those, features only steer
    /// the generator. Others may hold tags, so they still tell two schemas apart.
    fn mark_option_imports(&mut self, item: &mut Item, scope: &str) -> Outcome<()> {
        for setting in item.options.iter_mut().filter(|setting| setting.is_feature()) {
            for name in setting
                .path
                .iter()
                .filter_map(|part| part.strip_prefix('(')?.strip_suffix(')'))
            {
                let full = self.find(scope, name, &[Kind::Extension])?;
                setting.is_source_only |= !full.is_some_and(|full| self.is_visible(&full));
            }
        }
        Ok(())
    }

    /// A nearer scope may hide the first part of a full name. `(a.b)` is then written as `(.a.b)`.
    fn anchor_hidden_names(&mut self, item: &mut Item, scope: &str) -> Outcome<()> {
        for name in item.options.iter_mut().flat_map(|setting| &mut setting.path) {
            if let Some(full) = name.strip_prefix('(').and_then(|rest| rest.strip_suffix(')'))
                && self.find(scope, full, &[Kind::Extension])?.as_deref() != Some(full)
            {
                name.insert(1, '.');
            }
        }
        Ok(())
    }
}

fn options_message(kind: Kind) -> &'static str {
    match kind {
        Kind::File => "google.protobuf.FileOptions",
        Kind::Message => "google.protobuf.MessageOptions",
        Kind::Oneof => "google.protobuf.OneofOptions",
        Kind::ExtensionRange => "google.protobuf.ExtensionRangeOptions",
        Kind::Enum => "google.protobuf.EnumOptions",
        Kind::EnumValue => "google.protobuf.EnumValueOptions",
        Kind::Service => "google.protobuf.ServiceOptions",
        Kind::Method => "google.protobuf.MethodOptions",
        _ => "google.protobuf.FieldOptions",
    }
}

/// Converts the values of options between `Literal`s and the wire format. Its methods return `None` if a name
/// is not known, a value does not fit its type, or the budget is spent. The charges to the budget are
/// estimates of the work, which grow with the length of names and values.
struct Codec<'a, 'b> {
    definitions: &'a Definitions,
    budget: &'b mut Budget,
}

impl<'a> Codec<'a, '_> {
    /// Turns `features = { a: X, [b]: { c: Y } }` into `features.a = X` and `features.(b).c = Y`. That is how
    /// people write them, and generated code lacks some features but not others.
    fn spread(&mut self, setting: Setting, member: &Member, out: &mut Vec<Setting>) {
        match setting.value {
            Literal::Message(members) if setting.path.len() < 3 && member.label != "repeated" => {
                for (name, value) in members {
                    let Some((_, inner)) = self.member(&member.type_name, &name) else {
                        continue;
                    };
                    let mut path = setting.path.clone();
                    path.push(inner.name.replace('[', "(").replace(']', ")"));
                    let is_source_only = setting.is_source_only || inner.is_source_only;
                    self.spread(
                        Setting {
                            path,
                            value,
                            is_source_only,
                        },
                        inner,
                        out,
                    );
                }
            }
            _ => out.push(setting),
        }
    }

    /// Respells a field's default by encoding and decoding it, so that `0x10` becomes `16`.
    fn default(&mut self, field: &Item, value: &Literal) -> Option<Literal> {
        let member = Member {
            ty: field.ty,
            type_name: field.types[FIELD_TYPE].full.clone(),
            ..Member::default()
        };
        let payload = self.scalar(&member, value)?;
        match value {
            // An enum's default keeps its name, because a number may have several. A bare number is invalid.
            Literal::Word(name) if field.ty == "enum" => {
                integer(name).is_none().then(|| Literal::Word(name.clone()))
            }
            _ => self.literal(&member, payload),
        }
    }

    /// Returns the number and the definition of a field of `message`, or of a value if that is an enum.
    fn member(&mut self, message: &str, name: &str) -> Option<(i32, &'a Member)> {
        self.budget.read(message).ok()?;
        let definition = self.definitions.get(message)?;
        // The text format calls a group by the name of its type.
        let number = definition
            .numbers
            .get(name)
            .or_else(|| definition.numbers.get(&name.to_ascii_lowercase()))?;
        Some((*number, definition.members.get(number)?))
    }

    /// Encodes the option `a.b = 1`, whose `path` is `a` and `b`, as if it were `a = { b: 1 }`.
    fn encode_path(&mut self, message: &str, path: &[String], value: &Literal) -> Option<Vec<u8>> {
        let (name, rest) = path.split_first()?;
        let (number, member) = self.member(message, name)?;
        let mut out = Vec::new();
        if rest.is_empty() {
            self.encode(&mut out, number, member, value)?;
        } else {
            let inner = self.encode_path(&member.type_name, rest, value)?;
            wire::put(&mut out, number, nested(member, &inner)?);
        }
        Some(out)
    }

    /// Appends `value` to `out` as the field `number`. After `None`, `out` is incomplete.
    fn encode(&mut self, out: &mut Vec<u8>, number: i32, member: &Member, value: &Literal) -> Option<()> {
        match value {
            Literal::List(items) if member.label == "repeated" => {
                return items
                    .iter()
                    .try_for_each(|item| self.encode(out, number, member, item));
            }
            Literal::Message(members) => {
                let mut inner = Vec::new();
                for (name, value) in members {
                    let (number, member) = self.member(&member.type_name, name)?;
                    self.encode(&mut inner, number, member, value)?;
                }
                wire::put(out, number, nested(member, &inner)?);
            }
            _ => wire::put(out, number, self.scalar(member, value)?),
        }
        Some(())
    }

    fn scalar<'v>(&mut self, member: &Member, value: &'v Literal) -> Option<Payload<'v>> {
        let word = match (member.ty, value) {
            ("string" | "bytes", Literal::Bytes(bytes)) => return Some(Payload::Bytes(bytes)),
            (_, Literal::Word(word)) => word.as_str(),
            _ => return None,
        };
        let whole = integer(word);
        let float = || {
            let written = word
                .parse()
                .or_else(|_| word.trim_end_matches(['f', 'F']).parse::<f64>())
                .ok();
            // An integer may be octal or hexadecimal. But zero is read as a float, to keep the sign of -0.
            whole
                .filter(|whole| *whole != 0)
                .map(|whole| whole as f64)
                .or(written)
        };
        let bits: u32 = if member.ty.ends_with("64") { 64 } else { 32 };
        // A number fits if its higher bits only repeat its sign, or are all zero for an unsigned type.
        let signed = whole
            .filter(|whole| matches!(whole >> (bits - 1), 0 | -1))
            .map(|whole| whole as i64);
        let unsigned = whole.filter(|whole| whole >> bits == 0).map(|whole| whole as u64);
        Some(match (member.ty, word) {
            ("bool", "true" | "True" | "t" | "1") => Payload::Number(1),
            ("bool", "false" | "False" | "f" | "0") => Payload::Number(0),
            ("enum", _) if whole.is_none() => {
                let (number, _) = self.member(&member.type_name, word)?;
                Payload::Number(number as u64)
            }
            ("int32" | "int64" | "enum", _) => Payload::Number(signed? as u64),
            ("uint32" | "uint64", _) => Payload::Number(unsigned?),
            ("sint32" | "sint64", _) => Payload::Number(zigzag(signed?)),
            ("fixed32", _) => Payload::Fixed32(unsigned? as u32),
            ("fixed64", _) => Payload::Fixed64(unsigned?),
            ("sfixed32", _) => Payload::Fixed32(signed? as u32),
            ("sfixed64", _) => Payload::Fixed64(signed? as u64),
            ("float", _) => Payload::Fixed32((float()? as f32).to_bits()),
            ("double", _) => Payload::Fixed64(float()?.to_bits()),
            _ => return None,
        })
    }

    fn literal(&mut self, member: &Member, payload: Payload<'_>) -> Option<Literal> {
        Some(Literal::Word(match (member.ty, payload) {
            ("string" | "bytes", Payload::Bytes(bytes)) => return Some(Literal::Bytes(bytes.to_vec())),
            ("bool", Payload::Number(value)) => (value != 0).to_string(),
            ("enum", Payload::Number(value)) => {
                let named = self
                    .definitions
                    .get(&member.type_name)?
                    .members
                    .get(&(value as i32));
                self.budget
                    .spend(named.map_or(0, |named| named.name.len() / 4))
                    .ok()?;
                named.map_or_else(|| (value as i32).to_string(), |named| named.name.clone())
            }
            ("int32", Payload::Number(value)) => (value as i32).to_string(),
            ("int64", Payload::Number(value)) | ("sfixed64", Payload::Fixed64(value)) => {
                (value as i64).to_string()
            }
            ("uint32" | "uint64", Payload::Number(value)) | ("fixed64", Payload::Fixed64(value)) => {
                value.to_string()
            }
            ("sint32" | "sint64", Payload::Number(n)) => unzigzag(n).to_string(),
            ("fixed32", Payload::Fixed32(value)) => value.to_string(),
            ("sfixed32", Payload::Fixed32(value)) => (value as i32).to_string(),
            ("float", Payload::Fixed32(bits)) => float_word(format!("{:?}", f32::from_bits(bits))),
            ("double", Payload::Fixed64(bits)) => float_word(format!("{:?}", f64::from_bits(bits))),
            _ => return None,
        }))
    }

    /// Returns the values of each known field, in the order of the numbers.
    fn decode(
        &mut self,
        message: &str,
        bytes: &[u8],
        depth: usize,
    ) -> Outcome<Vec<(&'a Member, Vec<Literal>)>> {
        check_depth(depth, DEPTH_MAX)?;
        self.budget.spend(2 + (message.len() + bytes.len()) / 64)?;
        let mut found = BTreeMap::<_, Vec<_>>::new();
        for field in wire::fields(bytes) {
            let (number, payload) = field?;
            self.budget.spend(1)?;
            found.entry(number).or_default().push(payload);
        }
        let (definition, mut decoded) = (self.definitions.get(message), Vec::new());
        for (number, payloads) in found {
            let Some(member) = definition.and_then(|definition| definition.members.get(&number)) else {
                continue;
            };
            let mut values = match member.ty {
                "message" | "group" => self.messages(member, &payloads, depth)?,
                _ => self.scalars(member, payloads)?,
            };
            self.budget
                .spend(values.len() * (2 + (member.name.len() + member.type_name.len()) / 16))?;
            if member.label != "repeated" {
                // Only the last value counts.
                values.drain(..values.len().saturating_sub(1));
            }
            if !values.is_empty() {
                decoded.push((member, values));
            }
        }
        Ok(decoded)
    }

    fn scalars(&mut self, member: &Member, mut payloads: Vec<Payload<'_>>) -> Outcome<Vec<Literal>> {
        // For a plain field of proto3, zero means no value. Only some encoders write it, so it is dropped.
        if member.label.is_empty() && member.oneof.is_none() && !member.name.starts_with('[') {
            let zeros = [
                Payload::Number(0),
                Payload::Fixed32(0),
                Payload::Fixed64(0),
                Payload::Bytes(b""),
            ];
            payloads = Vec::from_iter(payloads.pop().filter(|last| !zeros.contains(last)));
        }
        let packed_as = match member.ty {
            "string" | "bytes" => None,
            "double" | "fixed64" | "sfixed64" => Some(wire::FIXED64),
            "float" | "fixed32" | "sfixed32" => Some(wire::FIXED32),
            _ => Some(wire::VARINT),
        };
        let mut values = Vec::new();
        for payload in payloads {
            let (Payload::Bytes(mut packed), Some(wire_type)) = (payload, packed_as) else {
                values.push(self.literal(member, payload).ok_or_else(malformed)?);
                continue;
            };
            while !packed.is_empty() {
                let value =
                    wire::payload(&mut packed, wire_type).and_then(|value| self.literal(member, value));
                values.push(value.ok_or_else(malformed)?);
            }
        }
        Ok(values)
    }

    fn messages(&mut self, member: &Member, payloads: &[Payload<'_>], depth: usize) -> Outcome<Vec<Literal>> {
        let mut parts = Vec::new();
        for payload in payloads {
            let (Payload::Bytes(bytes) | Payload::Group(bytes)) = payload else {
                return Err(malformed());
            };
            parts.push(*bytes);
        }
        // The parts of a field that is not repeated merge into one message, as their joined bytes do.
        let merged = parts.concat();
        let definition = self.definitions.get(&member.type_name);
        if member.label != "repeated" {
            parts = vec![&merged];
        } else if definition.is_some_and(|definition| definition.is_map_entry) {
            // Encoders write a map in any order, so it is sorted. Of two entries with one key, the last
            // counts.
            let mut by_key = BTreeMap::new();
            for part in take(&mut parts) {
                by_key.insert(key_of_entry(part), part);
            }
            parts.extend(by_key.into_values());
        }
        let mut values = Vec::new();
        for part in parts {
            let mut members = Vec::new();
            for (field, mut list) in self.decode(&member.type_name, part, depth + 1)? {
                // The text format calls a group by the name of its type, if the field is named after it
                // and declared beside it. An extension or a delimited field of an edition may not be.
                let (scope, simple) = field.type_name.rsplit_once('.').unwrap_or_default();
                let is_group = field.ty == "group"
                    && scope == member.type_name
                    && field.name == simple.to_ascii_lowercase();
                let name = if is_group { simple } else { &field.name };
                let only = if list.len() == 1 { list.pop() } else { None };
                members.push((name.to_owned(), only.unwrap_or(Literal::List(list))));
            }
            values.push(Literal::Message(members));
        }
        Ok(values)
    }
}

/// The key of a map's entry, which is its field 1: `(key, "")` for a number, and `(0, key)` for a string.
fn key_of_entry(entry: &[u8]) -> (u64, &[u8]) {
    let fields = wire::fields(entry).map_while(Result::ok);
    match fields.filter(|(number, _)| *number == 1).last() {
        None | Some((_, Payload::Group(_))) => Default::default(),
        Some((_, key)) => (key.number(), key.bytes()),
    }
}

fn nested<'a>(member: &Member, bytes: &'a [u8]) -> Option<Payload<'a>> {
    match member.ty {
        "message" => Some(Payload::Bytes(bytes)),
        "group" => Some(Payload::Group(bytes)),
        _ => None,
    }
}

/// Turns Rust's `1.0` into `1`, and its `NaN` into `nan`.
fn float_word(text: String) -> String {
    text.strip_suffix(".0").unwrap_or(&text).to_ascii_lowercase()
}
