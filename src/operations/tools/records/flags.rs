//! The flags that the tools for records share: formats, the registry, and which records are wanted.

use clap::Arg;

use super::{Catalog, Criteria, Decoder, Format, Part, Query};
use kavka_cluster_client::Properties;
use kavka_registry::client::RegistryClient;
use kavka_shell::connection::is_for_default_address;
use kavka_shell::flags::value;
use kavka_shell::{Call, ToolError, ToolResult, registry, time};

const NO_REGISTRY: &str = "No schema registry is known. --schema-registry names one.";
pub(crate) const FORMAT_FLAGS: [&str; 2] = ["key-format", "value-format"];

/// The flags for the two formats and for the registry. They accept the formats for which `is_offered` holds.
pub(crate) fn format_flags(is_offered: fn(Format) -> bool) -> [Arg; 3] {
    let offered = || Format::ALL.into_iter().filter(|(format, ..)| is_offered(*format));
    let format = |name, help| {
        let names = Vec::from_iter(offered().map(|(_, name, _)| name));
        value(name, "FORMAT", help).value_parser(names).ignore_case(true)
    };
    [
        format(FORMAT_FLAGS[0], "The format of the keys."),
        format(FORMAT_FLAGS[1], "The format of the values."),
        value(
            "schema-registry",
            "URL",
            "The default is the property schema.registry.url, or the variable SCHEMA_REGISTRY_URL, or else \
             http://localhost:8081 if the broker is localhost:9092.",
        ),
    ]
    .map(|flag| flag.help_heading("Formats"))
}

pub(crate) fn query_flags() -> [Arg; 6] {
    [
        value(
            "key",
            "KEY",
            "Only records with exactly this key, in the format of the keys.",
        ),
        value(
            "header",
            "NAME[=VALUE]",
            "Only records with this header. It may be repeated.",
        ),
        value(
            "field",
            "PATH=VALUE",
            "Only values with this field, as in address.city=Praha. It may be repeated.",
        ),
        value(
            "text",
            "TEXT",
            "Only records with this text in the key, the value or a header, in any case.",
        ),
        value(
            "since",
            "TIME",
            "Begins at this time, such as 2026-01-31T08:00Z, or this long ago, such as 2h.",
        ),
        value("until", "TIME", "Only records before this time."),
    ]
    .map(|flag| flag.help_heading("Which records"))
}

pub(crate) fn format_of(call: &Call, part: Part) -> ToolResult<Option<Format>> {
    Ok(call
        .flags
        .text(FORMAT_FLAGS[part as usize])?
        .and_then(Format::named))
}

/// `defaults` are the formats of the key and of the value for which no flag is given.
pub(crate) fn decoder(call: &Call, properties: &Properties, defaults: [Format; 2]) -> ToolResult<Decoder> {
    let formats = [
        format_of(call, Part::Key)?.unwrap_or(defaults[0]),
        format_of(call, Part::Value)?.unwrap_or(defaults[1]),
    ];
    // A tool that decodes nothing must not fail over a registry's properties in a shared file.
    let decodes_nothing = formats == [Format::Text; 2];
    let registry = match decodes_nothing {
        // No schema is ever looked up, so nobody sees this empty reason.
        true => Err(String::new()),
        false => registry(call, properties)?,
    };
    Ok(Decoder::new(formats, Catalog::of(registry)))
}

/// Returns the client of the schema registry. The outer error means that a flag or property is invalid. The
/// inner error only says that no registry is known, which matters once a schema is needed.
///
/// The registry on `localhost` is the default only together with the default broker, because it would decode
/// the records of another cluster with the wrong schemas.
pub(crate) fn registry(call: &Call, properties: &Properties) -> ToolResult<Result<RegistryClient, String>> {
    let default = is_for_default_address(properties).then(|| registry::DEFAULT_URL.to_owned());
    match registry::url_of(call.flags.text("schema-registry")?, properties).or(default) {
        Some(url) => RegistryClient::from_properties(&url, properties)
            .map(Ok)
            .map_err(|error| ToolError::Failed(error.to_string())),
        None => Ok(Err(NO_REGISTRY.to_owned())),
    }
}

pub(crate) fn time_of(call: &Call, flag: &str) -> ToolResult<Option<i64>> {
    let advice = time::ADVICE;
    let refusal = || {
        ToolError::Usage(format!(
            "--{flag} is not a time, nor a duration such as 2h. {advice}"
        ))
    };
    let now_ms = jiff::Timestamp::now().as_millisecond();
    let parse = |text| time::parse_or_ago_ms(text, now_ms).ok_or_else(refusal);
    call.flags.text(flag)?.map(parse).transpose()
}

pub(crate) fn query(call: &Call) -> ToolResult<Query> {
    let key_format = format_of(call, Part::Key)?.unwrap_or(Format::Auto);
    let all = |name| call.flags.texts(name).iter().map(String::as_str).collect();
    let criteria = Criteria {
        text: call.flags.text("text")?,
        key: call.flags.text("key")?,
        headers: all("header"),
        fields: all("field"),
        since_ms: time_of(call, "since")?,
        until_ms: time_of(call, "until")?,
    };
    Query::new(&criteria, key_format).map_err(|error| ToolError::Usage(error.to_string()))
}
