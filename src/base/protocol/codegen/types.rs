//! Emits the structs of records with their encoding and decoding, and the enums over records.
//!
//! In the emitted code, `v` is the version, `w` the sink, `r` the reader and `m` the message being read.
//! `t` reads one tagged field, and a flag like `t3` says whether the field with the tag 3 is written. The
//! functions and macros that it calls come from `protocol::prelude`.
//!
//! The `emit_` functions append to `out`. The methods of `MessageField` return Rust expressions as text.

use super::schema::{MessageSchema, SchemaField, Struct, Type, Versions};
use super::snake;
use std::fmt::Write as _;

const PRELUDE: &str = "#[allow(unused_imports)] use crate::prelude::*;\n";
/// The first flexible version of a message that has none.
const NEVER_FLEXIBLE: i16 = i16::MAX;

macro_rules! line {
    ($out:expr, $($arg:tt)*) => { let _ = writeln!($out, $($arg)*); };
}

fn primitive(name: &str) -> &'static str {
    match name {
        "string" => "StrBytes",
        "bool" => "bool",
        "int8" => "i8",
        "int16" => "i16",
        "uint16" => "u16",
        "int32" => "i32",
        "uint32" => "u32",
        "int64" => "i64",
        "float64" => "f64",
        "bytes" => "Bytes",
        "uuid" => "Uuid",
        _ => panic!("no Rust type for {name}"),
    }
}

fn bare_type(kind: &Type) -> String {
    match kind {
        Type::Primitive(name) => primitive(name).into(),
        Type::Struct(name) => name.clone(),
        Type::Array(element) => format!("Vec<{}>", bare_type(element)),
    }
}

/// A field whose versions are narrowed to `valid`, which are those of its message.
struct MessageField<'a> {
    schema: &'a SchemaField,
    name: String,
    rust_type: String,
    /// The Rust type is an `Option`, because some version allows null.
    optional: bool,
    valid: Versions,
}

impl<'a> MessageField<'a> {
    fn new(field: &'a SchemaField, valid: Versions) -> Option<MessageField<'a>> {
        let versions = field.versions.intersect(valid);
        if versions.is_empty() {
            return None;
        }
        let optional = !field.nullable.intersect(versions).is_empty();
        let bare = bare_type(&field.kind);
        Some(MessageField {
            schema: field,
            name: snake(&field.name),
            rust_type: if optional { format!("Option<{bare}>") } else { bare },
            optional,
            valid,
        })
    }

    /// The Rust condition under which version `v` has this field.
    fn present(&self) -> String {
        condition(self.schema.versions, self.valid)
    }

    /// The Rust condition under which version `v` allows null.
    fn nullable(&self) -> String {
        condition(self.schema.nullable, self.valid.intersect(self.schema.versions))
    }

    fn default_is_null(&self) -> bool {
        self.schema.default.as_deref() == Some("null")
    }

    /// The default without the `Option` that a nullable field has around it.
    fn bare_default(&self) -> String {
        let Type::Primitive(name) = &self.schema.kind else {
            return "Default::default()".into();
        };
        let rust = primitive(name);
        match (rust, self.schema.default.as_deref()) {
            (_, None) | (_, Some("\"\"")) => "Default::default()".into(),
            ("bool", Some(value)) => value.to_lowercase(),
            ("StrBytes", Some(value)) => format!("StrBytes::from_static_str({value})"),
            (_, Some(value)) => value.into(),
        }
    }

    fn default(&self) -> String {
        if !self.optional {
            self.bare_default()
        } else if self.default_is_null() {
            "None".into()
        } else {
            format!("Some({})", self.bare_default())
        }
    }

    fn differs_from_default(&self) -> String {
        let name = &self.name;
        if self.optional {
            return if self.default_is_null() {
                format!("self.{name}.is_some()")
            } else {
                format!("self.{name} != {}", self.default())
            };
        }
        match &self.schema.kind {
            Type::Array(_) => format!("!self.{name}.is_empty()"),
            Type::Primitive(kind) if matches!(kind.as_str(), "string" | "bytes") => {
                format!("!self.{name}.is_empty()")
            }
            Type::Primitive(kind) if kind == "bool" => match self.bare_default().as_str() {
                "true" => format!("!self.{name}"),
                _ => format!("self.{name}"),
            },
            Type::Primitive(kind) if kind == "uuid" => format!("!self.{name}.is_nil()"),
            Type::Struct(kind) => format!("self.{name} != {kind}::default()"),
            // The rest are numbers. Without a default in the schema, theirs is 0.
            Type::Primitive(_) => match (self.rust_type.as_str(), self.bare_default().as_str()) {
                ("f64", "Default::default()") => format!("self.{name} != 0.0"),
                (_, "Default::default()") => format!("self.{name} != 0"),
                (_, value) => format!("self.{name} != {value}"),
            },
        }
    }

    /// Null has an encoding of its own where a struct is a tagged field.
    fn is_nullable_tagged_struct(&self) -> bool {
        self.optional && self.schema.tag.is_some() && matches!(self.schema.kind, Type::Struct(_))
    }

    /// `flexible` is the expression that says whether lengths are compact, here and in `read`.
    fn write(&self, flexible: &str) -> String {
        if self.is_nullable_tagged_struct() {
            format!("write_tagged_struct(&self.{}, w, v)", self.name)
        } else if self.optional {
            format!(
                "write_nullable(&self.{}, {}, w, v, {flexible})",
                self.name,
                self.nullable()
            )
        } else {
            format!("self.{}.write(w, v, {flexible})", self.name)
        }
    }

    fn read(&self, reader: &str, flexible: &str) -> String {
        if self.is_nullable_tagged_struct() {
            format!("read_tagged_struct({reader}, v)?")
        } else if self.optional {
            format!("read_nullable({}, {reader}, v, {flexible})?", self.nullable())
        } else {
            format!("Wire::read({reader}, v, {flexible})?")
        }
    }
}

/// The Rust condition for `v` being one of `versions`: `true`, `false`, or a comparison. `v` is known to be
/// one of `valid`, so only the bounds that are narrower than that are compared.
fn condition(versions: Versions, valid: Versions) -> String {
    let cut = versions.intersect(valid);
    if cut.is_empty() {
        "false".into()
    } else if versions.covers(valid) {
        "true".into()
    } else if cut.max >= valid.max {
        format!("v >= {}", cut.min)
    } else if cut.min <= valid.min {
        format!("v <= {}", cut.max)
    } else {
        format!("({}..={}).contains(&v)", cut.min, cut.max)
    }
}

/// Emits a struct with its `Default`. `has_tags` is true if some version of its message has tagged fields.
fn emit_definition(out: &mut String, name: &str, fields: &[MessageField], has_tags: bool) {
    line!(out, "#[derive(Debug, Clone, PartialEq)]\npub struct {name} {{");
    for field in fields {
        line!(out, "pub {}: {},", field.name, field.rust_type);
    }
    if has_tags {
        line!(out, "pub unknown_tagged_fields: BTreeMap<i32, Bytes>,");
    }
    line!(
        out,
        "}}\nimpl Default for {name} {{\nfn default() -> Self {{\nSelf {{"
    );
    for field in fields {
        line!(out, "{}: {},", field.name, field.default());
    }
    if has_tags {
        line!(out, "unknown_tagged_fields: BTreeMap::new(),");
    }
    line!(out, "}}\n}}\n}}");
}

/// Emits `impl Wire`, the encoding and decoding of a struct. `struct_nulls!` adds the methods for a struct in
/// a nullable field.
fn emit_wire(out: &mut String, name: &str, fields: &[MessageField], has_tags: bool) {
    let mut with_tag: Vec<(u32, &MessageField)> = fields
        .iter()
        .filter_map(|field| Some((field.schema.tag?, field)))
        .collect();
    with_tag.sort_by_key(|(tag, _)| *tag);
    line!(out, "impl Wire for {name} {{");
    emit_write(out, name, fields, &with_tag, has_tags);
    emit_read(out, fields, &with_tag, has_tags);
    line!(out, "struct_nulls!();\n}}");
}

fn emit_write(
    out: &mut String,
    name: &str,
    fields: &[MessageField],
    with_tag: &[(u32, &MessageField)],
    has_tags: bool,
) {
    line!(
        out,
        "fn write(&self, w: &mut dyn Sink, v: i16, flexible: bool) -> WireResult<()> {{"
    );
    for field in fields.iter().filter(|field| field.schema.tag.is_none()) {
        emit_untagged_write(out, name, field);
    }
    if has_tags {
        emit_tagged_writes(out, with_tag);
    }
    // Setting a field in a version that lacks it is an error, for tagged fields too.
    for (_, field) in with_tag {
        if !field.schema.ignorable && field.present() != "true" {
            let (present, differs) = (field.present(), field.differs_from_default());
            line!(
                out,
                "if !({present}) && {differs} {{ return Err(not_in_version(\"{name}.{}\", v)); }}",
                field.name
            );
        }
    }
    line!(out, "Ok(())\n}}");
}

/// A tagged field is written only if the version has it and its value is not the default.
fn emit_tagged_writes(out: &mut String, with_tag: &[(u32, &MessageField)]) {
    line!(out, "if flexible {{");
    for (tag, field) in with_tag {
        line!(
            out,
            "let t{tag} = ({}) && {};",
            field.present(),
            field.differs_from_default()
        );
    }
    // The number of fields to write, such as `t0 as usize + t3 as usize + 0`.
    let mut count = String::new();
    for (tag, _) in with_tag {
        count += &format!("t{tag} as usize + ");
    }
    count += "0";
    line!(
        out,
        "let mut tags = TagWriter::begin(w, &self.unknown_tagged_fields, {count});"
    );
    for (tag, field) in with_tag {
        line!(
            out,
            "if t{tag} {{ tags.field({tag}, &|w| {})?; }}",
            field.write("true")
        );
    }
    line!(out, "tags.end();\n}}");
}

fn emit_untagged_write(out: &mut String, owner: &str, field: &MessageField) {
    let write = field.write("flexible");
    match field.present().as_str() {
        "true" => {
            line!(out, "{write}?;");
        }
        present => {
            line!(out, "if {present} {{ {write}?; }}");
            if !field.schema.ignorable {
                let differs = field.differs_from_default();
                line!(
                    out,
                    "else if {differs} {{ return Err(not_in_version(\"{owner}.{}\", v)); }}",
                    field.name
                );
            }
        }
    }
}

fn emit_read(out: &mut String, fields: &[MessageField], with_tag: &[(u32, &MessageField)], has_tags: bool) {
    line!(
        out,
        "fn read(r: &mut Reader, v: i16, flexible: bool) -> WireResult<Self> {{"
    );
    line!(out, "let mut m = Self::default();");
    for field in fields.iter().filter(|field| field.schema.tag.is_none()) {
        let read = format!("m.{} = {};", field.name, field.read("r", "flexible"));
        match field.present().as_str() {
            "true" => {
                line!(out, "{read}");
            }
            present => {
                line!(out, "if {present} {{ {read} }}");
            }
        }
    }
    if has_tags {
        line!(
            out,
            "if flexible {{\nfor _ in 0..r.tag_count()? {{\nlet (tag, mut t) = r.tag()?;\nmatch tag {{"
        );
        for (tag, field) in with_tag {
            let guard = match field.present().as_str() {
                "true" => String::new(),
                present => format!(" if {present}"),
            };
            line!(
                out,
                "{tag}{guard} => {{ m.{} = {}; t.end()?; }}",
                field.name,
                field.read("&mut t", "true")
            );
        }
        line!(
            out,
            "_ => {{ m.unknown_tagged_fields.insert(tag as i32, t.rest()); }}\n}}\n}}\n}}"
        );
    }
    line!(out, "Ok(m)\n}}");
}

fn emit_structs(out: &mut String, message: &MessageSchema) {
    let has_tags = !message.flexible.intersect(message.versions).is_empty();
    for Struct { name, fields } in &message.structs {
        let fields: Vec<MessageField> = fields
            .iter()
            .filter_map(|field| MessageField::new(field, message.versions))
            .collect();
        emit_definition(out, name, &fields, has_tags);
        emit_wire(out, name, &fields, has_tags);
    }
    let first_flexible = if has_tags {
        message.flexible.min
    } else {
        NEVER_FLEXIBLE
    };
    let Versions { min, max } = message.versions;
    line!(out, "message!({}, {min}, {max}, {first_flexible});", message.name);
}

fn emit_module(out: &mut String, message: &MessageSchema) {
    let name = snake(&message.name);
    line!(
        out,
        "#[allow(unused_variables, unused_mut, clippy::all)]\npub mod {name} {{\n{PRELUDE}"
    );
    emit_structs(out, message);
    line!(out, "}}\npub use {name}::{};", message.name);
}

/// The record's module under `protocol::records`, or `None` if the record is not generated.
fn record_module(message: &MessageSchema) -> Option<&'static str> {
    match (
        message.kind.as_str(),
        message.module.as_str(),
        message.name.as_str(),
    ) {
        ("metadata", "metadata", _) => Some("metadata"),
        ("coordinator-key" | "coordinator-value", "group-coordinator", _) => Some("group"),
        ("coordinator-key" | "coordinator-value", "transaction-coordinator", _) => Some("transaction"),
        ("coordinator-key" | "coordinator-value", "share-coordinator", _) => Some("share"),
        ("data", _, "ConsumerProtocolAssignment" | "ConsumerProtocolSubscription") => {
            Some("consumer_protocol")
        }
        ("data", _, "DefaultPrincipalData") => Some("principal"),
        ("data", "clients", "AbortedTxn") | (_, "storage", _) => Some("storage"),
        ("data", "clients", _) => Some("control"),
        _ => None,
    }
}

/// Emits an enum with a variant for each message, named like the message without `suffix`.
fn emit_record_enum(out: &mut String, name: &str, suffix: &str, messages: &[&MessageSchema]) {
    let variant = |message: &MessageSchema| message.name.trim_end_matches(suffix).to_string();
    line!(
        out,
        "#[derive(Debug, Clone, PartialEq)]\n#[allow(clippy::large_enum_variant)]\npub enum {name} {{"
    );
    for message in messages {
        line!(out, "{}({}),", variant(message), message.name);
    }
    line!(
        out,
        "/// A record of a type or version that is not known here: kept as it came.\nUnknown(UnknownRecord),\n}}"
    );
    for message in messages {
        let (variant, ty) = (variant(message), &message.name);
        line!(
            out,
            "impl From<{ty}> for {name} {{ fn from(value: {ty}) -> Self {{ Self::{variant}(value) }} }}"
        );
    }
    line!(out, "impl {name} {{");
    emit_record_getters(out, messages, &variant);
    emit_record_wire(out, messages, &variant);
    line!(out, "}}");
}

/// Emits the methods `record_type`, `name` and `highest_version` of an enum of records.
fn emit_record_getters(
    out: &mut String,
    messages: &[&MessageSchema],
    variant: &dyn Fn(&MessageSchema) -> String,
) {
    line!(
        out,
        "/// The number that tells this type of record from others.\npub fn record_type(&self) -> i16 {{ match self {{"
    );
    for message in messages {
        line!(
            out,
            "Self::{}(_) => {},",
            variant(message),
            message.key.unwrap_or(-1)
        );
    }
    line!(out, "Self::Unknown(unknown) => unknown.record_type,\n}} }}");
    line!(
        out,
        "/// Kafka's name of the type of record.\npub fn name(&self) -> &'static str {{ match self {{"
    );
    for message in messages {
        line!(out, "Self::{}(_) => \"{}\",", variant(message), message.name);
    }
    line!(out, "Self::Unknown(_) => \"Unknown\",\n}} }}");
    line!(
        out,
        "/// The newest version of this type of record that Kafka 4.4 knows.\npub fn highest_version(&self) -> i16 {{ match self {{"
    );
    for message in messages {
        line!(out, "Self::{}(_) => {},", variant(message), message.versions.max);
    }
    line!(out, "Self::Unknown(unknown) => unknown.version,\n}} }}");
}

/// Emits `write`, which writes only a record's body, and `read`, which picks the variant by the record type.
fn emit_record_wire(
    out: &mut String,
    messages: &[&MessageSchema],
    variant: &dyn Fn(&MessageSchema) -> String,
) {
    line!(
        out,
        "pub(super) fn write(&self, w: &mut dyn Sink, version: i16) -> WireResult<()> {{ match self {{"
    );
    for message in messages {
        line!(
            out,
            "Self::{}(record) => write_message(record, w, version),",
            variant(message)
        );
    }
    line!(
        out,
        "Self::Unknown(unknown) => {{ w.put(&unknown.body); Ok(()) }}\n}} }}"
    );
    line!(
        out,
        "pub(super) fn read(record_type: i16, r: &mut Reader, version: i16) -> WireResult<Self> {{\nOk(match record_type {{"
    );
    for message in messages {
        line!(
            out,
            "{} if {}::knows(version) => Self::{}(read_message(r, version)?),",
            message.key.unwrap_or(-1),
            message.name,
            variant(message)
        );
    }
    line!(
        out,
        "_ => Self::Unknown(UnknownRecord {{ record_type, version, body: r.rest() }}),\n}})\n}}"
    );
}

/// All record types, a module for each family.
pub fn records(records: &[MessageSchema]) -> String {
    let mut out = String::new();
    let families = [
        "metadata",
        "group",
        "transaction",
        "share",
        "control",
        "consumer_protocol",
        "principal",
        "storage",
    ];
    for family in families {
        let members: Vec<&MessageSchema> = records
            .iter()
            .filter(|message| record_module(message) == Some(family))
            .collect();
        line!(out, "pub mod {family} {{\n{PRELUDE}");
        for message in &members {
            emit_module(&mut out, message);
        }
        match family {
            "metadata" => emit_record_enum(&mut out, "MetadataRecord", "Record", &members),
            "group" => emit_key_and_value_enums(&mut out, "GroupRecord", &members),
            "transaction" => emit_key_and_value_enums(&mut out, "TransactionRecord", &members),
            "share" => emit_key_and_value_enums(&mut out, "ShareRecord", &members),
            _ => {}
        }
        line!(out, "}}");
    }
    out
}

/// Emits the two enums of a coordinator's records, such as `GroupRecordKey` and `GroupRecordValue`.
fn emit_key_and_value_enums(out: &mut String, prefix: &str, members: &[&MessageSchema]) {
    for (suffix, kind) in [("Key", "coordinator-key"), ("Value", "coordinator-value")] {
        let of_kind: Vec<&MessageSchema> = members
            .iter()
            .copied()
            .filter(|message| message.kind == kind)
            .collect();
        emit_record_enum(out, &format!("{prefix}{suffix}"), suffix, &of_kind);
    }
}
