//! `kafka-dump-log.sh`: `kavka dump-log` with the syntax of Kafka's tool.

use crate::dump_log;
use crate::dump_log_options::{self, DECODERS, DumpOptions};
use kavka_shell::{Call, Syntax, Tool, ToolResult};

pub(super) const TOOL: Tool = Tool {
    name: "dump-log",
    classes: &[
        "org.apache.kafka.tools.DumpLogSegments",
        "kafka.tools.DumpLogSegments",
    ],
    summary: dump_log::COMMAND.summary,
    syntax: Syntax::Jopt,
    old_spellings: &[],
    has_json: false,
    flags: |command| command.args(dump_log_options::flags()),
    main: |call| Box::pin(async { run(call) }),
};

fn run(call: &Call) -> ToolResult {
    let files = dump_log_options::listed_files(call.flags.required("files")?);
    // Kafka's tool has a fixed order of preference, wherever the flags stand.
    let decoder = DECODERS.iter().find(|decoder| call.flags.has(decoder.flag));
    // Kafka's tool exits with 0 whatever damage it has printed.
    dump_log::run(&DumpOptions::of(&call.flags, files, decoder)?)?;
    Ok(())
}
