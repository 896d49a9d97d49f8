//! `kafka-storage.sh`. Its subcommands are `kavka format`, `kavka info` and the others of `cli/storage.rs`.

use clap::Command;
use serde_json::json;

use crate::{CliError, storage};
use kavka_concepts::ids::uuid_text;
use kavka_shell::{Call, Syntax, Tool, ToolError, ToolResult, misuse};
use kavka_tools::cluster::features;

pub(super) const TOOL: Tool = Tool {
    name: "storage",
    classes: &["kafka.tools.StorageTool"],
    summary: "has format, info and the like as subcommands",
    syntax: Syntax::Argparse,
    old_spellings: &[],
    has_json: true,
    flags: |command| command.subcommands(subcommands()).subcommand_required(true),
    main: |call| Box::pin(async { run(call) }),
};

fn subcommands() -> [Command; 5] {
    [
        storage::FORMAT,
        storage::INFO,
        storage::RANDOM_UUID,
        storage::VERSION_MAPPING,
        storage::FEATURE_DEPENDENCIES,
    ]
    .map(|basic| (basic.flags)(Command::new(basic.name).about(basic.summary)))
}

fn run(call: &Call) -> ToolResult {
    let name = call.flags.subcommand().unwrap_or_default();
    if call.out.is_json() {
        return print_json(call, name);
    }
    let mut printed = Vec::new();
    let result = storage::run(name, &call.flags, &mut printed);
    call.out.print(&String::from_utf8_lossy(&printed));
    match result {
        // An empty message means that `info` has printed its problems already.
        Err(CliError(ref message)) if message.is_empty() => Err(ToolError::Exit(1)),
        result => Ok(result?),
    }
}

fn print_json(call: &Call, subcommand: &str) -> ToolResult {
    let info = match subcommand {
        "info" => storage::info_for(&call.flags)?,
        "version-mapping" => return features::version_mapping(call),
        "feature-dependencies" => return features::feature_dependencies(call),
        _ => misuse!("{subcommand} describes nothing, so it has no JSON."),
    };
    // `first` has the ids of the first directory that is formatted.
    let (ids, found) = (info.first.as_ref(), info.found.iter());
    call.out.json(&json!({
        "log_dirs": found.map(|path| path.to_string_lossy()).collect::<Vec<_>>(),
        "cluster_id": ids.map(|ids| &ids.cluster_id),
        "node_id": ids.map(|ids| ids.node_id),
        "directory_id": ids.and_then(|ids| ids.directory_id).map(uuid_text),
        "problems": info.problems,
    }));
    match info.problems.is_empty() {
        true => Ok(()),
        false => Err(ToolError::Exit(1)),
    }
}
