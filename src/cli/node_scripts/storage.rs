//! `kafka-storage.sh`. Its subcommands are `kavka format`, `kavka info` and the others of `cli/storage.rs`.

use std::ffi::OsString;

use clap::{Arg, Command, ValueHint};
use serde_json::json;

use crate::cli::storage;
use crate::common::ids::directory_id_text;
use crate::tools::cluster::features;
use crate::tools::shell::flags::{switch, value};
use crate::tools::shell::{Call, Syntax, Tool, ToolError, ToolResult};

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
    let config = [
        value("config", "FILE", "The node's server.properties.")
            .short('c')
            .value_hint(ValueHint::FilePath),
        value("override", "KEY=VALUE", "Overrides the file."),
    ];
    let release = value("release-version", "RELEASE", "A release, such as 4.0.").short('r');
    let feature = value("feature", "NAME=LEVEL", "The level of one feature.").short('f');
    [
        Command::new("format")
            .about("Formats a node's log directories.")
            .args(&config)
            .args([&release, &feature])
            .args(format_flags()),
        Command::new("info")
            .about("Prints the ids in a node's log directories, and their problems.")
            .args(config),
        Command::new("random-uuid").about("Prints a new id for a cluster or a directory."),
        Command::new("version-mapping")
            .about("Prints the feature levels of a release.")
            .arg(release),
        Command::new("feature-dependencies")
            .about("Prints what a feature level requires.")
            .arg(feature),
    ]
}

fn format_flags() -> [Arg; 6] {
    [
        value("cluster-id", "ID", "The same on all nodes.")
            .short('t')
            .allow_hyphen_values(true),
        value(
            "add-scram",
            "USER",
            "Adds a user: SCRAM-SHA-256=[name=alice,password=secret].",
        )
        .short('S'),
        switch("ignore-formatted", "Skips formatted directories.").short('g'),
        switch("standalone", "This node is the first and only voter.").short('s'),
        switch("no-initial-controllers", "This node joins an existing quorum.").short('N'),
        value(
            "initial-controllers",
            "LIST",
            "The first voters, as ID@HOST:PORT:DIRECTORY_ID,...",
        )
        .short('I'),
    ]
}

fn run(call: &Call) -> ToolResult {
    let name = call.flags.subcommand().unwrap_or_default();
    let subcommands = subcommands();
    let chosen = subcommands.iter().filter(|command| command.get_name() == name);
    let words = super::words_of(&call.flags, chosen.flat_map(Command::get_arguments));
    if call.out.is_json() {
        return print_json(call, name, words);
    }
    let mut printed = Vec::new();
    let result = storage::run(name, words, &mut printed);
    call.out.print(&String::from_utf8_lossy(&printed));
    match result {
        // `info` has printed its problems.
        Err(error) if error.0.is_empty() => Err(ToolError::Exit(1)),
        result => Ok(result?),
    }
}

fn print_json(call: &Call, subcommand: &str, words: Vec<OsString>) -> ToolResult {
    let info = match subcommand {
        "info" => storage::info_for(words)?,
        "version-mapping" => return features::version_mapping(call),
        "feature-dependencies" => return features::feature_dependencies(call),
        _ => misuse!("{subcommand} describes nothing, so it has no JSON."),
    };
    let (ids, found) = (info.first.as_ref(), info.found.iter());
    call.out.json(&json!({
        "log_dirs": found.map(|path| path.to_string_lossy()).collect::<Vec<_>>(),
        "cluster_id": ids.map(|it| &it.cluster_id),
        "node_id": ids.map(|it| it.node_id),
        "directory_id": ids.and_then(|it| it.directory_id).map(directory_id_text),
        "problems": info.problems,
    }));
    match info.problems.is_empty() {
        true => Ok(()),
        false => Err(ToolError::Exit(1)),
    }
}
