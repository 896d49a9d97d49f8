//! kavka's own ways to make a record of a line: a line of JSON, or a key and a value in a format.

use clap::Arg;

use crate::records::flags::{self, FORMAT_FLAGS};
use crate::records::{Catalog, Draft, Encoding, Format, Part};
use kavka_cluster_client::Properties;
use kavka_cluster_client::producer::NewRecord;
use kavka_registry::client::RegistryClient;
use kavka_shell::flags::{switch, value};
use kavka_shell::{Call, ToolResult, fail};

/// Like `FORMAT_FLAGS`, this is indexed by `Part`: the key, and then the value.
const SCHEMA_FLAGS: [&str; 2] = ["key-schema", "value-schema"];

pub(super) fn flags() -> impl Iterator<Item = Arg> {
    let schema = "SUBJECT|ID[#MESSAGE]";
    let own = [
        value(
            "input",
            "FORMAT",
            "With json, each line is a record as --output json prints it.",
        )
        .value_parser(["text", "json"]),
        value(
            SCHEMA_FLAGS[0],
            schema,
            "The keys are JSON, and are encoded with this schema.",
        ),
        value(SCHEMA_FLAGS[1], schema, "The same for the values."),
        switch(
            "ignore-rules",
            "Encodes even with a schema that has rules for writing. They are not run, so nothing is encrypted.",
        ),
    ];
    let own = own.map(|flag| flag.help_heading("Formats"));
    own.into_iter().chain(flags::format_flags(Format::is_writable))
}

/// What the flags choose for the keys or for the values. The error of `registry` says why there is none.
async fn encoding_of(
    call: &Call,
    part: Part,
    registry: &Result<RegistryClient, String>,
) -> ToolResult<Option<Encoding>> {
    let schema_flag = SCHEMA_FLAGS[part as usize];
    call.flags.exclude(schema_flag, &[FORMAT_FLAGS[part as usize]])?;
    match (call.flags.text(schema_flag)?, registry) {
        (Some(typed), Ok(registry)) => match registry.choose(typed).await {
            Ok(choice) => Ok(Some(Encoding::Schema(choice))),
            Err(error) => fail!("--{schema_flag}: {error}"),
        },
        (Some(_), Err(reason)) => fail!("{reason}"),
        (None, _) => Ok(flags::format_of(call, part)?.map(Encoding::Plain)),
    }
}

pub(super) struct Encoder {
    pub(super) reads_json: bool,
    /// Looks up schemas in the registry, and remembers them.
    pub(super) catalog: Catalog,
    /// The encodings of the key and of the value. A part without an encoding is sent as it was typed.
    encodings: [Option<Encoding>; 2],
}

impl Encoder {
    /// Returns `None` if the lines are sent as by Kafka's tool.
    pub(super) async fn of(call: &Call, properties: &Properties) -> ToolResult<Option<Self>> {
        let reads_json = call.flags.text("input")? == Some("json");
        let own = [FORMAT_FLAGS, SCHEMA_FLAGS].concat();
        if reads_json {
            call.flags.exclude(
                "input",
                &[&own[..], &["reader-property", "reader-config"]].concat(),
            )?;
        } else if !own.iter().any(|flag| call.flags.has(flag)) {
            return Ok(None);
        }
        let registry = flags::registry(call, properties)?;
        let encodings = [
            encoding_of(call, Part::Key, &registry).await?,
            encoding_of(call, Part::Value, &registry).await?,
        ];
        let mut catalog = Catalog::of(registry);
        catalog.ignores_rules = call.flags.has("ignore-rules");
        Ok(Some(Self {
            reads_json,
            catalog,
            encodings,
        }))
    }

    pub(super) fn encodes_keys(&self) -> bool {
        self.encodings[Part::Key as usize].is_some()
    }

    /// Encodes the key and the value of `typed`, which are the texts of a line. A null stays null.
    pub(super) fn encode(&mut self, topic: &str, typed: &NewRecord<'_>) -> Result<Draft, String> {
        let raw = typed.raw();
        let mut draft = Draft::of(&raw);
        for (part, encoding) in Part::BOTH.into_iter().zip(&self.encodings) {
            if let (Some(text), Some(encoding)) = (part.of(&raw), encoding) {
                let text = String::from_utf8_lossy(text);
                let encoded = draft.encode(topic, part, &text, encoding, &mut self.catalog);
                encoded.map_err(|error| format!("Its {} cannot be encoded. {error}", part.name()))?;
            }
        }
        Ok(draft)
    }
}
