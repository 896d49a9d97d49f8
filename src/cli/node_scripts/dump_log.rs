//! `kafka-dump-log.sh`: `kavka dump-log` with the syntax of Kafka's tool.

use clap::{Arg, ValueHint};

use crate::cli::dump_log;
use crate::tools::shell::flags::{optional_value, switch, value};
use crate::tools::shell::{Call, Syntax, Tool, ToolResult};

pub(super) const TOOL: Tool = Tool {
    name: "dump-log",
    classes: &[
        "org.apache.kafka.tools.DumpLogSegments",
        "kafka.tools.DumpLogSegments",
    ],
    summary: "prints log segments, indexes and snapshots",
    syntax: Syntax::Jopt,
    old_spellings: &[],
    has_json: false,
    flags: |command| command.args(flags()),
    main: |call| Box::pin(async { run(call) }),
};

fn flags() -> Vec<Arg> {
    let decoder = |name| {
        optional_value(
            name,
            "CLASS",
            "Kafka's StringDecoder, IntegerDecoder or LongDecoder.",
        )
    };
    vec![
        value("files", "FILE,...", "The files to print.").value_hint(ValueHint::FilePath),
        switch("deep-iteration", "Prints each record, not only each batch."),
        switch("print-data-log", "Also prints keys and values."),
        switch(
            "skip-record-metadata",
            "Leaves out each record's offset, time and sizes.",
        ),
        value("max-bytes", "N", "Reads at most N bytes of each segment."),
        value(
            "max-message-size",
            "N",
            "The largest batch that an index entry may point to.",
        ),
        switch(
            "index-sanity-check",
            "Only checks the size and the last entry of an index.",
        ),
        switch(
            "verify-index-only",
            "Compares an index with its segment without printing it.",
        ),
        decoder("key-decoder-class"),
        decoder("value-decoder-class"),
        // Of several decoders the last in this list counts, as in Kafka's tool.
        switch("share-group-state-decoder", "Decodes __share_group_state."),
        switch("remote-log-metadata-decoder", "Decodes __remote_log_metadata."),
        switch("cluster-metadata-decoder", "Decodes the metadata log."),
        switch("transaction-log-decoder", "Decodes __transaction_state."),
        switch("offsets-decoder", "Decodes __consumer_offsets."),
    ]
}

fn run(call: &Call) -> ToolResult {
    call.flags.required("files")?;
    Ok(dump_log::run(super::words_of(&call.flags, &flags()))?)
}
