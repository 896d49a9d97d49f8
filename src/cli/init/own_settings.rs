//! The operator's own settings. Those of `--set` go into the file of every node, and the edits of a node's
//! file go into that of its replacement. `shared_edits` finds those for an added node.

use std::collections::{BTreeMap, BTreeSet};

use super::layout::PlannedNode;
use super::node_files;
use super::roster::Roster;
use kavka_config::{ConfigError, KafkaConfig, properties, providers};
use kavka_shell::{Flags, ToolResult, fail, misuse};

pub(super) type Settings = BTreeMap<String, String>;

/// These differ between the nodes, so one value for all would break the cluster.
pub(super) const KEYS_OF_ONE_NODE: [&str; 9] = [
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

/// Appends the settings and the edits to the text of a file, in which the last line of a key wins. Fails if
/// the node would not start with them, or would ignore a setting. It may ignore an edit, as the old node did.
pub(super) fn append(file: String, settings: &Settings, edits: &Edits) -> ToolResult<String> {
    let file = without(&file, &edits.deleted);
    let mut text = file.clone() + &section("--set", settings);
    if !settings.is_empty() {
        let check = |text: &str| warnings(text, "--set is refused");
        let known = check(&file)?;
        if let Some(warning) = check(&text)?.iter().find(|warning| !known.contains(warning)) {
            fail!("--set is refused. {warning}");
        }
    }
    if !edits.kept.is_empty() || !edits.deleted.is_empty() {
        text += &section("your edits of earlier files", &edits.kept);
        warnings(&text, "Correct your edits of server.properties first")?;
    }
    Ok(text)
}

fn without(file: &str, keys: &BTreeSet<String>) -> String {
    let mut is_dropped = false;
    let is_kept = |line: &&str| {
        // `kavka init` indents the lines that continue a value.
        if !line.starts_with(' ') {
            is_dropped = line.split_once('=').is_some_and(|(key, _)| keys.contains(key));
        }
        !is_dropped
    };
    file.split_inclusive('\n').filter(is_kept).collect()
}

/// The lines for the end of a file. There are none without settings.
fn section(source: &str, settings: &Settings) -> String {
    if settings.is_empty() {
        return String::new();
    }
    let mut text = format!("\n# These are from {source}. They replace any line above with the same key.\n");
    for (key, value) in settings {
        text += &properties::format_line(key, value);
        text += "\n";
    }
    text
}

/// How a node's file differs from what `kavka init` writes.
#[derive(Default)]
pub(super) struct Edits {
    pub(super) kept: Settings,
    /// The keys that `kavka init` writes, and that the new file is to lack.
    pub(super) deleted: BTreeSet<String>,
    /// The keys that a flag decides, or that may fit only the old machine.
    pub(super) left_out: Vec<String>,
    /// The keys that the new file has and the old one lacks, so the operator may have deleted them.
    restored: Vec<String>,
}

impl Edits {
    /// `path` is that of the edited file.
    pub(super) fn describe(&self, path: &str) -> Vec<String> {
        let mut lines = Vec::new();
        if !self.kept.is_empty() {
            lines.push(format!(
                "The new file ends with your edits of {path}. Copy any file that they name."
            ));
        }
        if !self.left_out.is_empty() {
            let keys = self.left_out.join(", ");
            lines.push(format!(
                "It does not have the values of {keys} in {path}. See whether it needs them."
            ));
        }
        if !self.restored.is_empty() {
            let keys = self.restored.join(", ");
            lines.push(format!(
                "The new file has {keys}, which {path} lacks. Delete again what you had deleted."
            ));
        }
        lines
    }
}

/// The settings that `kavka init` writes for a node.
pub(super) fn written(roster: &Roster, node: &PlannedNode) -> Settings {
    let mut lines = properties::parse(&node_files::server_properties(roster, node)).unwrap_or_default();
    lines.extend(roster.settings.clone());
    lines
}

/// `before` is the roster without the flags of this run, and `node` is as those have made it.
pub(super) fn edits_in(
    file: Settings,
    node: &PlannedNode,
    before: &Roster,
    now: &Roster,
) -> ToolResult<Edits> {
    let (old, new) = (
        written(before, &before.nodes[before.index_of(node.id)?]),
        written(now, node),
    );
    let mut edits = Edits::default();
    if !file.is_empty() {
        let missing = old
            .keys()
            .filter(|key| new.contains_key(*key) && !file.contains_key(*key));
        edits.restored = missing.cloned().collect();
    }
    for (key, value) in &file {
        if [old.get(key), new.get(key)].contains(&Some(value)) || is_outdated(key, value, &file) {
            continue;
        }
        let is_of_flags = old.get(key) != new.get(key) || now.settings.contains_key(key);
        if is_of_flags || KEYS_OF_ONE_NODE.contains(&key.as_str()) {
            edits.left_out.push(key.clone());
        } else {
            edits.kept.insert(key.clone(), value.clone());
        }
    }
    Ok(edits)
}

/// True for a line that `kavka init` wrote before the cluster grew, or in version 0.3.0.
pub(super) fn is_outdated(key: &str, value: &str, file: &Settings) -> bool {
    let few_replicas = file.get("offsets.topic.replication.factor");
    match key {
        "controller.quorum.bootstrap.servers" => true,
        "kavka.protected.topics" => value == "__*,_schemas,_kavka_mirrors",
        "default.replication.factor" => value != "3" && few_replicas.is_some_and(|few| few == value),
        "min.insync.replicas" => value == "1" && few_replicas.is_some(),
        _ => node_files::is_of_small_cluster(key, value),
    }
}

pub(super) fn load(mut lines: Settings) -> Result<KafkaConfig, ConfigError> {
    // Variables can be resolved only on the node's own machine.
    lines.retain(|key, value| !key.starts_with(providers::KEY) && !value.contains("${"));
    KafkaConfig::from_properties(lines)
}

fn warnings(file: &str, refusal: &str) -> ToolResult<Vec<String>> {
    match load(properties::parse(file).unwrap_or_default()) {
        Ok(config) => Ok(config.warnings()),
        Err(error) => fail!("{refusal}, because a node would not start: {error}"),
    }
}
