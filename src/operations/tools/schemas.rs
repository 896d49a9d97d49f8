//! `kavka schemas`: the subjects of any schema registry with Confluent's API.

use std::collections::BTreeMap;
use std::path::Path;

use clap::{Arg, Command, ValueHint};
use serde_json::{Value, json};

use kavka_cluster_client::{Properties, REGISTRY_LOGIN, REGISTRY_TOKEN};
use kavka_config::providers::ConfigProviders;
use kavka_registry::Level;
use kavka_registry::client::{RegistryCallError, RegistryClient, SchemaReference, SchemaText};
use kavka_schema_formats::SchemaType;
use kavka_shell::flags::{file, switch, value};
use kavka_shell::java_style::joined;
use kavka_shell::registry::{DEFAULT_URL, url_of};
use kavka_shell::{Call, Syntax, Tool, ToolError, ToolResult, files, misuse};

/// Error codes of the registry's API.
const SUBJECT_SOFTLY_DELETED: u32 = 40404;
const VERSION_SOFTLY_DELETED: u32 = 40406;

pub const TOOLS: &[Tool] = &[TOOL];

const TOOL: Tool = Tool {
    name: "schemas",
    classes: &[],
    summary: "lists, shows, registers, checks and deletes the schemas of a registry",
    syntax: Syntax::Plain,
    old_spellings: &[],
    has_json: true,
    flags,
    main: |call| Box::pin(run(call)),
};

fn flags(command: Command) -> Command {
    let connection = [
        value(
            "url",
            "URL",
            "The registry. The default is the variable SCHEMA_REGISTRY_URL, or else http://localhost:8081.",
        ),
        file(
            "command-config",
            "The serializers' schema.registry.url, basic.auth.user.info and schema.registry.ssl.* in a file.",
        ),
    ];
    let subject = Arg::new("subject")
        .value_name("SUBJECT")
        .help("The subject, such as orders-value.");
    let offer = [
        subject.clone().required(true),
        Arg::new("file")
            .value_name("FILE")
            .value_hint(ValueHint::FilePath)
            .help("The file with the schema, or - for stdin.")
            .required(true),
        value(
            "type",
            "TYPE",
            "The type, unless the file ends in .avsc, .proto or .json.",
        )
        .value_parser(["avro", "protobuf", "json"])
        .ignore_case(true),
        value(
            "reference",
            "NAME=SUBJECT:VERSION",
            "A schema to which this one refers. It may be repeated.",
        ),
        switch("normalize", "Has the registry normalize the schema first."),
    ];
    let levels = format!("The new level: {}.", Level::NAMES.join(", "));
    command
        .args(connection.map(|flag| flag.global(true).help_heading("Connection")))
        .subcommand_required(true)
        .subcommands([
            Command::new("list").about("Lists the subjects."),
            Command::new("show").about("Prints a schema.").args([
                subject.clone().required_unless_present("id"),
                value("version", "NUMBER", "The version. The default is the latest."),
                value("id", "ID", "The id of a schema, in place of a subject.")
                    .conflicts_with_all(["subject", "version"]),
            ]),
            Command::new("register")
                .about("Adds a schema to a subject, unless it is there, and prints its id.")
                .args(offer.clone()),
            Command::new("check")
                .about("Says whether a schema is compatible with a subject, and exits with 1 if not.")
                .args(offer)
                .arg(switch(
                    "allow-unsafe",
                    "Passes a schema that the registry accepts, even if a consumer may fail on some records.",
                )),
            Command::new("delete")
                .about("Soft-deletes a subject or a version, so that its ids still work.")
                .args([
                    subject.clone().required(true),
                    value("version", "NUMBER", "Deletes only this version."),
                    switch("permanent", "Permanently deletes what was soft-deleted before."),
                ]),
            Command::new("level")
                .about("Shows or sets the level of compatibility of a subject, or else of the registry.")
                .args([subject, Arg::new("level").value_name("LEVEL").help(levels)]),
        ])
}

async fn run(call: &Call) -> ToolResult {
    let registry = registry_of(call)?;
    match call.flags.subcommand().unwrap_or_default() {
        "list" => list(call, &registry).await,
        "show" => show(call, &registry).await,
        "register" => register(call, &registry).await,
        "check" => check(call, &registry).await,
        "delete" => delete(call, &registry).await,
        _ => level(call, &registry).await,
    }
}

fn registry_of(call: &Call) -> ToolResult<RegistryClient> {
    let given = match call.flags.text("command-config")? {
        Some(path) => files::read_properties(path)?,
        None => BTreeMap::new(),
    };
    // Replaces the variables of config providers in the values of all keys.
    let properties = Properties(ConfigProviders::declared_in(&given)?.resolve(&given, |_| true)?);
    let url = url_of(call.flags.text("url")?, &properties);
    RegistryClient::from_properties(url.as_deref().unwrap_or(DEFAULT_URL), &properties).map_err(with_advice)
}

fn with_advice(error: RegistryCallError) -> ToolError {
    ToolError::Failed(match &error {
        // This advice is only for http, because with https the cause is more likely a certificate.
        RegistryCallError::Unreachable { url, .. } if url.starts_with("http:") => format!(
            "{error} A node serves one with kavka.schema.registry.listener=localhost:8081, and --url \
             names another, with https:// if it has TLS."
        ),
        RegistryCallError::Unreachable { reason, .. } if reason.contains("trust store") => {
            format!("{error} Give schema.registry.ssl.truststore.location in the file of --command-config.")
        }
        RegistryCallError::Refused { status: 401, .. } => format!(
            "The schema registry needs a valid login, as {REGISTRY_LOGIN}=USER:PASSWORD in the file \
             of --command-config, or a {REGISTRY_TOKEN} there. It says: {error}"
        ),
        RegistryCallError::Refused {
            code: SUBJECT_SOFTLY_DELETED | VERSION_SOFTLY_DELETED,
            ..
        } => format!("{error} The flag for that is --permanent."),
        _ => error.to_string(),
    })
}

fn print(call: &Call, document: &Value, text: &str) {
    match call.out.is_json() {
        true => call.out.json(document),
        false => call.out.print(text),
    }
}

async fn list(call: &Call, registry: &RegistryClient) -> ToolResult {
    let subjects = registry.subjects().await.map_err(with_advice)?;
    let lines = String::from_iter(subjects.iter().flat_map(|subject| [subject.as_str(), "\n"]));
    print(call, &json!({ "subjects": subjects }), &lines);
    Ok(())
}

/// Only the schema goes to stdout, so that it can be saved and registered again.
async fn show(call: &Call, registry: &RegistryClient) -> ToolResult {
    let (subject_and_version, id, schema) = match call.flags.number::<u32>("id")? {
        Some(id) => (None, id, registry.schema_with_id(id).await.map_err(with_advice)?),
        None => {
            let number = match call.flags.text("version")? {
                Some("latest") => None,
                _ => call.flags.number::<u32>("version")?,
            };
            let found = registry
                .version(call.flags.required("subject")?, number)
                .await
                .map_err(with_advice)?;
            (Some((found.subject, found.version)), found.id, found.schema)
        }
    };
    if !call.out.is_json() {
        let version = subject_and_version
            .as_ref()
            .map(|(subject, version)| format!("{subject}, version {version}, "));
        call.out.note(&format!(
            "{}id {id}, {}",
            version.unwrap_or_default(),
            schema.type_name()
        ));
        for reference in schema.references() {
            call.out.note(&format!("refers to {reference}"));
        }
        if !schema.metadata.is_null() || !schema.rules.is_null() {
            call.out
                .note("has metadata or rules, which only --output json shows and copies");
        }
    }
    let (subject, version) = subject_and_version.unzip();
    let document = json!({
        "subject": subject,
        "version": version,
        "id": id,
        "type": schema.type_name(),
        "references": schema.references(),
        "metadata": schema.metadata,
        "ruleSet": schema.rules,
        "schema": schema.text,
    });
    // A byte-order mark would be spelled out, and the text could then not be registered again.
    let text = schema.text.trim_start_matches('\u{feff}').trim_end();
    print(call, &document, &format!("{}\n", text.replace("\r\n", "\n")));
    Ok(())
}

/// The schema that the command line brings.
fn offered_schema(call: &Call) -> ToolResult<SchemaText> {
    let path = call.flags.required("file")?;
    let ending = Path::new(path).extension().and_then(|ending| ending.to_str());
    let name = call.flags.text("type")?.or(ending).unwrap_or_default();
    let kind = match name.to_ascii_lowercase().as_str() {
        "avro" | "avsc" => SchemaType::Avro,
        "protobuf" | "proto" => SchemaType::Protobuf,
        "json" => SchemaType::Json,
        _ => misuse!("Give --type avro, protobuf or json, or a file that ends in .avsc, .proto or .json."),
    };
    let references = call
        .flags
        .texts("reference")
        .iter()
        .map(|text| SchemaReference::parse(text));
    let references = references.collect::<Result<Vec<_>, _>>().map_err(with_advice)?;
    let text = match path {
        "-" => files::read_stdin()?,
        _ => files::read_text(path)?,
    };
    // Files of all sorts end in .json. An envelope that names no type has Avro.
    let is_guess = kind == SchemaType::Json && call.flags.text("type")?.is_none();
    let inner_kind = if is_guess { SchemaType::Avro } else { kind };
    if let Some(inner) = SchemaText::from_envelope(inner_kind, &text, &references).map_err(with_advice)? {
        call.out.note(&format!(
            "The input is an envelope, so the {} schema inside it is used.",
            inner.type_name()
        ));
        return Ok(inner);
    }
    if is_guess && can_only_be_avro(&text) {
        call.out
            .note(&format!("{path} is no JSON Schema, so it is read as Avro."));
        return Ok(SchemaText::new(SchemaType::Avro, &text, references));
    }
    Ok(SchemaText::new(kind, &text, references))
}

fn can_only_be_avro(text: &str) -> bool {
    let tree: Value = serde_json::from_str(text).unwrap_or_default();
    let is_named = matches!(tree["type"].as_str(), Some("record" | "error" | "enum" | "fixed"));
    is_named || tree.is_array() || tree.is_string()
}

async fn register(call: &Call, registry: &RegistryClient) -> ToolResult {
    let (subject, schema) = (call.flags.required("subject")?, offered_schema(call)?);
    let id = registry
        .register(subject, &schema, call.flags.has("normalize"))
        .await
        .map_err(with_advice)?;
    print(
        call,
        &json!({ "id": id }),
        &format!("{subject} has this schema with the id {id}.\n"),
    );
    Ok(())
}

async fn check(call: &Call, registry: &RegistryClient) -> ToolResult {
    let (subject, schema) = (call.flags.required("subject")?, offered_schema(call)?);
    let verdict = registry
        .check(subject, &schema, call.flags.has("normalize"))
        .await
        .map_err(with_advice)?;
    // A mistyped subject would otherwise pass in silence.
    let versions = registry.versions(subject).await;
    if versions.is_err_and(|error| error.is_missing_subject()) {
        call.out
            .note(&format!("{subject} has no versions, so nothing was compared."));
    }
    let not = if verdict.is_compatible { "" } else { "not " };
    let is_safe = verdict.warnings.is_empty();
    let but = if is_safe { "" } else { ", but it is not truly safe" };
    let reasons = verdict.reasons.iter().chain(&verdict.warnings);
    let reasons = joined(reasons.map(|reason| format!("- {reason}\n")), "");
    let mut document = json!({ "is_compatible": verdict.is_compatible, "reasons": verdict.reasons });
    if !is_safe {
        document["warnings"] = json!(verdict.warnings);
    }
    print(
        call,
        &document,
        &format!("The schema is {not}compatible with {subject}{but}.\n{reasons}"),
    );
    if !is_safe && !call.flags.has("allow-unsafe") {
        call.out
            .note("The registry would accept it. With --allow-unsafe, this check does so too.");
        return Err(ToolError::Exit(1));
    }
    match verdict.is_compatible {
        true => Ok(()),
        false => Err(ToolError::Exit(1)),
    }
}

async fn delete(call: &Call, registry: &RegistryClient) -> ToolResult {
    let (subject, is_permanent) = (call.flags.required("subject")?, call.flags.has("permanent"));
    let versions = registry
        .delete(subject, call.flags.number("version")?, is_permanent)
        .await
        .map_err(with_advice)?;
    let manner = if is_permanent { "for good" } else { "softly" };
    let noun = if versions.len() == 1 {
        "version"
    } else {
        "versions"
    };
    let text = format!(
        "Deleted {noun} {} of {subject} {manner}.\n",
        joined(&versions, ", ")
    );
    print(call, &json!({ "versions": versions }), &text);
    Ok(())
}

async fn level(call: &Call, registry: &RegistryClient) -> ToolResult {
    // A single word counts as a level only in capitals: `level FULL` sets the level of the registry, but
    // `level full` shows that of the subject `full`, and changes nothing.
    let (subject, wanted) = match (call.flags.text("subject")?, call.flags.text("level")?) {
        (Some(word), None) if Level::NAMES.contains(&word) => (None, Some(word)),
        words => words,
    };
    let (verb, level) = match wanted.map(str::to_ascii_uppercase) {
        Some(wanted) => {
            registry.set_level(subject, &wanted).await.map_err(with_advice)?;
            ("is now", wanted)
        }
        None => ("is", registry.level(subject).await.map_err(with_advice)?),
    };
    let looks_like_level =
        subject.is_some_and(|word| Level::NAMES.contains(&word.to_ascii_uppercase().as_str()));
    if looks_like_level && wanted.is_none() {
        call.out
            .note("To set the level of the registry, write it in capitals.");
    }
    let scope = subject.map_or_else(|| "the registry".to_owned(), |name| format!("the subject {name}"));
    let text = format!("The level of {scope} {verb} {level}.\n");
    print(call, &json!({ "subject": subject, "level": level }), &text);
    Ok(())
}
