//! The operator's own settings, from `--set`, which go into the file of every node.

use std::collections::BTreeMap;

use kavka_config::{KafkaConfig, properties, providers};
use kavka_shell::{Flags, ToolResult, fail, misuse};

pub(super) type Settings = BTreeMap<String, String>;

/// These differ between the nodes, so one value for all would break the cluster.
const KEYS_OF_ONE_NODE: [&str; 9] = [
    "advertised.listeners",
    "broker.id",
    "broker.rack",
    "kavka.console.listener",
    "listeners",
    "log.dir",
    "log.dirs",
    "node.id",
    "process.roles",
];

pub(super) fn of(flags: &Flags) -> ToolResult<Settings> {
    let mut settings = Settings::new();
    for text in flags.texts("set") {
        let Some((key, value)) = text.split_once('=') else {
            misuse!("--set takes KEY=VALUE.");
        };
        if KEYS_OF_ONE_NODE.contains(&key) {
            misuse!("Each node has its own {key}, so --set cannot give it to all.");
        }
        settings.insert(key.to_owned(), value.to_owned());
    }
    Ok(settings)
}

/// Appends the settings to the text of a file, in which the last line of a key wins. Fails if the node would
/// not start with them, or would ignore one.
pub(super) fn append(file: String, settings: &Settings) -> ToolResult<String> {
    if settings.is_empty() {
        return Ok(file);
    }
    let mut text =
        file.clone() + "\n# These are from --set. They replace any line above with the same key.\n";
    for (key, value) in settings {
        text += &properties::format_line(key, value);
        text += "\n";
    }
    let known = warnings(&file)?;
    match warnings(&text)?.iter().find(|warning| !known.contains(warning)) {
        Some(warning) => fail!("--set is refused. {warning}"),
        None => Ok(text),
    }
}

fn warnings(file: &str) -> ToolResult<Vec<String>> {
    let mut lines = properties::parse(file).unwrap_or_default();
    // Variables can be resolved only on the node's own machine.
    lines.retain(|key, value| !key.starts_with(providers::KEY) && !value.contains("${"));
    match KafkaConfig::from_properties(lines) {
        Ok(config) => Ok(config.warnings()),
        Err(error) => fail!("--set is refused, because a node would not start: {error}"),
    }
}
