//! Generates the static tables: message layouts, API keys, error codes, and the lists that tests loop over.

use super::schema::{MessageSchema, Type, Versions};
use super::{screaming, snake};
use std::fmt::Write as _;

macro_rules! line {
    ($out:expr, $($arg:tt)*) => { let _ = writeln!($out, $($arg)*); };
}

/// The API keys of the requests that a broker passes on to the active controller (Kafka's
/// `ApiKeys.forwardable`).
const FORWARDABLE: &[i16] = &[
    19, 20, 30, 31, 33, 37, 38, 39, 40, 43, 44, 45, 46, 49, 51, 55, 57, 64, 67, 80, 81, 94,
];

fn static_name(message: &str, name: &str) -> String {
    if message == name {
        screaming(message)
    } else {
        format!("{}__{}", screaming(message), screaming(name))
    }
}

fn kind(message: &str, ty: &Type) -> String {
    match ty {
        Type::Struct(name) => format!("Kind::Struct(&{})", static_name(message, name)),
        Type::Array(element) => format!("Kind::Array(&{})", kind(message, element)),
        Type::Primitive(name) => format!("Kind::{}", primitive_kind(name)),
    }
}

/// A layout only needs the size of a number, so an unsigned one has the kind of the signed one.
fn primitive_kind(name: &str) -> &'static str {
    match name {
        "bool" => "Bool",
        "int8" => "Int8",
        "int16" | "uint16" => "Int16",
        "int32" | "uint32" => "Int32",
        "int64" => "Int64",
        "float64" => "Float64",
        "uuid" => "Uuid",
        "string" => "String",
        "bytes" => "Bytes",
        "records" => "Records",
        _ => panic!("unknown type {name}"),
    }
}

/// Emits a static with the fields of the message, and one for each of its structs.
fn emit_fields(out: &mut String, message: &MessageSchema) {
    for part in &message.structs {
        let fields: Vec<_> = part
            .fields
            .iter()
            .filter(|field| !field.versions.intersect(message.versions).is_empty())
            .collect();
        line!(
            out,
            "pub static {}: [Field; {}] = [",
            static_name(&message.name, &part.name),
            fields.len()
        );
        for field in fields {
            line!(
                out,
                "Field {{ name: \"{}\", kind: {}, versions: ({}, {}), nullable: ({}, {}), tag: {:?} }},",
                field.name,
                kind(&message.name, &field.kind),
                field.versions.min,
                field.versions.max,
                field.nullable.min,
                field.nullable.max,
                field.tag
            );
        }
        line!(out, "];");
    }
}

/// Returns `i16::MAX`, which no version reaches, if the message has no flexible version.
fn first_flexible(message: &MessageSchema) -> i16 {
    match message.flexible.is_empty() {
        true => i16::MAX,
        false => message.flexible.min,
    }
}

/// The expression for the `Layout` of a message. It refers to the static that `emit_fields` has emitted.
fn layout_value(message: &MessageSchema) -> String {
    format!(
        "Layout {{ name: \"{}\", versions: ({}, {}), first_flexible_version: {}, fields: &{} }}",
        message.name,
        message.versions.min,
        message.versions.max,
        first_flexible(message),
        screaming(&message.name)
    )
}

/// Generates the layouts of all messages, and the functions `request` and `response`, which find an RPC's
/// layout by its API key. The layouts of the records go into a module that only tests compile.
pub fn layouts(rpcs: &[MessageSchema], records: &[MessageSchema]) -> String {
    let mut out = String::new();
    for message in rpcs {
        emit_fields(&mut out, message);
    }
    // Each generated function has the name of the kind of message that it finds.
    for function in ["request", "response"] {
        line!(out, "/// The layout of the {function} with this API key.");
        line!(
            out,
            "pub fn {function}(api_key: i16) -> Option<Layout> {{\nSome(match api_key {{"
        );
        for message in rpcs.iter().filter(|message| message.kind == function) {
            line!(out, "{} => {},", message.key.unwrap_or(-1), layout_value(message));
        }
        line!(out, "_ => return None,\n}})\n}}");
    }
    line!(
        out,
        "#[cfg(test)]\npub mod records {{\nuse super::{{Field, Kind, Layout}};"
    );
    for message in records {
        emit_fields(&mut out, message);
    }
    line!(out, "pub fn all() -> Vec<Layout> {{ vec![");
    for message in records {
        line!(out, "{},", layout_value(message));
    }
    line!(out, "] }}\n}}");
    out
}

/// Re-exports each request and response from kafka-protocol, with the module of its structs.
pub fn messages(rpcs: &[MessageSchema]) -> String {
    let mut out = String::new();
    for message in rpcs.iter().filter(|message| message.kind != "header") {
        let (module, name) = (snake(&message.name), &message.name);
        line!(out, "pub use kafka_protocol::messages::{{{module}, {name}}};");
    }
    out
}

/// The `ApiKey` enum and its table.
pub fn api_keys(rpcs: &[MessageSchema]) -> String {
    let requests: Vec<(&str, &MessageSchema)> = rpcs
        .iter()
        .filter(|message| message.kind == "request")
        .map(|message| (message.name.trim_end_matches("Request"), message))
        .collect();
    let mut out = String::new();
    line!(
        out,
        "/// Every API of Kafka 4.4.\n#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]\n#[repr(i16)]\npub enum ApiKey {{"
    );
    for (name, message) in &requests {
        line!(out, "{name} = {},", message.key.unwrap_or(-1));
    }
    line!(out, "}}\nstatic TABLE: [ApiKeyInfo; {}] = [", requests.len());
    for (name, message) in &requests {
        let Versions { min, max } = message.versions;
        let key = message.key.unwrap_or(-1);
        line!(
            out,
            "ApiKeyInfo {{ key: ApiKey::{name}, name: \"{name}\", min_version: {min}, max_version: {max}, first_flexible_version: {}, \
             on_broker: {}, on_controller: {}, forwardable: {} }},",
            first_flexible(message),
            message.listeners.iter().any(|listener| listener == "broker"),
            message.listeners.iter().any(|listener| listener == "controller"),
            FORWARDABLE.contains(&key)
        );
    }
    line!(out, "];");
    out
}

/// A line of the table of error codes.
struct ErrorCodeRow<'a> {
    code: &'a str,
    name: &'a str,
    retriable: &'a str,
    message: &'a str,
}

fn parse_error_code(line: &str) -> ErrorCodeRow<'_> {
    let columns: Vec<&str> = line.split('\t').collect();
    let (code, name, retriable, message) = match columns[..] {
        [code, name, retriable, _refreshes_metadata, message, ..] => (code, name, retriable, message),
        [code, name, retriable, ..] => (code, name, retriable, ""),
        _ => panic!("error code cut short: `{line}`"),
    };
    ErrorCodeRow {
        code,
        name,
        retriable,
        message: if message.is_empty() { name } else { message },
    }
}

/// Turns `OFFSET_OUT_OF_RANGE` into `OffsetOutOfRange`.
fn camel(name: &str) -> String {
    name.split('_')
        .map(|word| {
            let (first, rest) = word.split_at(1);
            format!("{first}{}", rest.to_lowercase())
        })
        .collect()
}

/// The `ErrorCode` enum with names and default messages.
pub fn error_codes(table: &str) -> String {
    let rows: Vec<ErrorCodeRow<'_>> = table
        .lines()
        .filter(|line| !line.starts_with('#') && !line.is_empty())
        .map(parse_error_code)
        .collect();
    let mut out = String::new();
    line!(
        out,
        "/// Every error code of Kafka 4.4.\n#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]\n#[repr(i16)]\npub enum ErrorCode {{"
    );
    for row in &rows {
        line!(out, "{} = {},", camel(row.name), row.code);
    }
    line!(out, "}}\nstatic TABLE: [ErrorCodeInfo; {}] = [", rows.len());
    for row in &rows {
        line!(
            out,
            "ErrorCodeInfo {{ code: ErrorCode::{}, name: \"{}\", retriable: {}, message: {:?} }},",
            camel(row.name),
            row.name,
            row.retriable,
            row.message
        );
    }
    line!(out, "];");
    out
}

/// What the unit tests loop over: versions of every RPC type, and round trips.
pub fn message_tests(rpcs: &[MessageSchema], records: &[MessageSchema]) -> String {
    let mut out = String::new();
    line!(
        out,
        "fn versions() -> Vec<(&'static str, (i16, i16), VersionRange)> {{ vec!["
    );
    for message in rpcs.iter().filter(|message| message.kind != "header") {
        let Versions { min, max } = message.versions;
        line!(
            out,
            "(\"{0}\", ({min}, {max}), crate::messages::{0}::VERSIONS),",
            message.name
        );
    }
    line!(out, "] }}\nfn round_trips() -> Vec<(Layout, RoundTrip)> {{ vec![");
    for message in rpcs.iter().filter(|message| message.kind != "header") {
        let ty = format!("crate::messages::{}", message.name);
        // The tests are in another module than the statics, so `fields: &FETCH_REQUEST` becomes
        // `fields: &layout::FETCH_REQUEST`.
        let layout = layout_value(message).replace("fields: &", "fields: &layout::");
        line!(out, "({layout}, round_trip::<{ty}>),");
    }
    // No type is generated for QuorumStateData.
    for message in records.iter().filter(|message| message.name != "QuorumStateData") {
        let family = family_of(message);
        let ty = format!("crate::records::{family}::{}", snake(&message.name));
        let layout = layout_value(message).replace("fields: &", "fields: &layout::records::");
        line!(out, "({layout}, round_trip::<{ty}::{}>),", message.name);
    }
    line!(out, "] }}");
    out
}

/// The record's module under `protocol::records`. It must agree with `record_module` in `types.rs`.
fn family_of(message: &MessageSchema) -> &'static str {
    match (
        message.kind.as_str(),
        message.module.as_str(),
        message.name.as_str(),
    ) {
        ("metadata", "metadata", _) => "metadata",
        (_, "group-coordinator", _) => "group",
        (_, "transaction-coordinator", _) => "transaction",
        (_, "share-coordinator", _) => "share",
        (_, _, "ConsumerProtocolAssignment" | "ConsumerProtocolSubscription") => "consumer_protocol",
        (_, _, "DefaultPrincipalData") => "principal",
        (_, _, "AbortedTxn") | (_, "storage", _) => "storage",
        _ => "control",
    }
}
