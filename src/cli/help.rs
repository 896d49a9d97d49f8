//! What `kavka --help` and `kavka COMMAND --help` print.

use super::commands;

pub(super) const VERSION: &str = concat!("kavka ", env!("CARGO_PKG_VERSION"), " (Apache Kafka 4.4)");

/// A command is suggested only if its [`likeness`] with the typed word lies above this.
const LIKENESS_THRESHOLD: f64 = 0.8;

const OPENING: &str = "\
kavka: an Apache Kafka cluster without the JVM

kavka [server.properties] [--override KEY=VALUE]...
    Runs a node. Without a file it has both roles, listens on localhost:9092 and keeps its data in ./kavka-data.
    Its console is then at http://localhost:9280/.
kavka COMMAND [FLAG]...
    A command that needs a cluster asks --bootstrap-server, or else a profile, or else localhost:9092.
kavka help COMMAND
kavka --version
";

/// The headings of the overview, each with the names of its commands.
const SUBJECTS: [(&str, &str); 8] = [
    (
        "Topics and records",
        "topics console-producer console-consumer console-share-consumer search get-offsets delete-records \
         transactions producer-perf-test consumer-perf-test",
    ),
    (
        "Groups",
        "groups consumer-groups share-groups streams-groups streams-application-reset",
    ),
    ("Schemas", "schemas schema-registry"),
    (
        "Settings and security",
        "configs client-metrics acls delegation-tokens export apply",
    ),
    (
        "The cluster",
        "dev init console status clients changes backup restore mirror balance drain add-replicas restart-check \
         maintenance retire admit reassign-partitions leader-election log-dirs metadata-quorum cluster \
         features broker-api-versions",
    ),
    (
        "A node",
        "server-start server-stop docker-run strimzi-run health check",
    ),
    (
        "Log directories",
        "format info random-uuid version-mapping feature-dependencies storage dump-log",
    ),
    ("Scripts and shells", "links run-class completion"),
];

pub(super) fn command_names() -> impl Iterator<Item = &'static str> {
    commands::all().map(|entry| entry.name())
}

/// The help for `command`, or the overview if there is no such command.
pub(super) fn text(command: &str) -> String {
    match commands::named(command) {
        Some(entry) => entry.command().render_help().to_string(),
        None => overview(),
    }
}

fn overview() -> String {
    let mut text = OPENING.to_owned();
    for (subject, names) in SUBJECTS {
        text.push_str(&format!("\n{subject}\n"));
        for entry in names.split(' ').filter_map(commands::named) {
            text.push_str(&format!("  {:<25}  {}\n", entry.name(), entry.summary()));
        }
    }
    text
}

/// False for a flag and for what is probably the name of a file.
pub(super) fn looks_like_a_command(word: &str) -> bool {
    !word.starts_with('-') && !word.trim_end_matches(".sh").contains(['.', '/'])
}

/// The command that `word` is, or was probably meant to be.
pub(super) fn similar_command(word: &str) -> Option<&'static str> {
    if word.is_empty() || !looks_like_a_command(word) {
        return None;
    }
    let word = word.to_lowercase();
    let word = word.trim_start_matches("kafka-").trim_end_matches(".sh");
    let best = command_names().max_by(|left, right| likeness(word, left).total_cmp(&likeness(word, right)));
    best.filter(|name| likeness(word, name) > LIKENESS_THRESHOLD)
}

/// The likeness of different words lies between 0 and 1. An exact match gets 2, so that it beats all others.
fn likeness(word: &str, command: &str) -> f64 {
    if word == command {
        return 2.0;
    }
    match (word, command) {
        ("consume" | "consumer", "console-consumer") | ("produce" | "producer", "console-producer") => 1.0,
        _ => strsim::jaro_winkler(word, command),
    }
}

#[cfg(test)]
mod help_test {
    use super::*;

    #[test]
    fn each_command_is_in_the_overview_and_has_its_help() {
        for name in command_names() {
            assert!(overview().contains(&format!("\n  {name} ")), "{name}");
            assert!(text(name).starts_with(&format!("kavka {name}")), "{name}");
        }
    }
}
