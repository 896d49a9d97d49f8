//! What `kavka --help` and `kavka COMMAND --help` print.

use super::commands;

pub(super) const VERSION: &str = concat!("kavka ", env!("CARGO_PKG_VERSION"), " (Apache Kafka 4.4)");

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

/// The commands that are not in the table of tools.
pub(super) const OTHER_COMMANDS: [(&str, &str); 10] = [
    ("server-start", "runs a node, with -daemon in the background"),
    (
        "docker-run",
        "runs a node configured by KAFKA_* environment variables",
    ),
    ("health", "checks that a node serves"),
    ("check", "says whether kavka can take over a node of Apache Kafka"),
    ("format", "formats log directories"),
    ("info", "prints what log directories hold"),
    ("random-uuid", "prints a new cluster or directory id"),
    ("version-mapping", "prints the feature levels of a release"),
    ("feature-dependencies", "prints what a feature level requires"),
    (
        "run-class",
        "runs the tool that has this main class in Apache Kafka",
    ),
];

const SUBJECTS: [(&str, &str); 7] = [
    (
        "Topics and records",
        "topics console-producer console-consumer console-share-consumer get-offsets delete-records transactions \
         producer-perf-test consumer-perf-test",
    ),
    (
        "Groups",
        "groups consumer-groups share-groups streams-groups streams-application-reset",
    ),
    (
        "Settings and security",
        "configs client-metrics acls delegation-tokens",
    ),
    (
        "The cluster",
        "console status balance drain restart-check reassign-partitions leader-election log-dirs metadata-quorum \
         cluster features broker-api-versions",
    ),
    ("A node", "server-start server-stop docker-run health check"),
    (
        "Log directories",
        "format info random-uuid version-mapping feature-dependencies storage dump-log",
    ),
    ("Scripts and shells", "links run-class completion"),
];

/// One paragraph for each command.
const COMMANDS: &str = "\
kavka format -t CLUSTER_ID -c FILE [FLAG]...
Formats a node's log directories, as kafka-storage.sh format does.
  -t, --cluster-id ID             the same on all nodes; `kavka random-uuid` makes one
  -c, --config FILE               the node's server.properties
      --override KEY=VALUE        overrides the file, or without a file the built-in defaults
  -g, --ignore-formatted          skips formatted directories; this adds a new disk
  -r, --release-version RELEASE   takes the feature levels of a release, such as 4.0
  -f, --feature NAME=LEVEL        sets the level of one feature
  -S, --add-scram USER            adds a user, such as SCRAM-SHA-256=[name=alice,password=secret]
A controller without controller.quorum.voters needs one of:
  -s, --standalone                this node is the first and only voter
  -I, --initial-controllers LIST  ID@HOST:PORT:DIRECTORY_ID,... and the same on all first voters
  -N, --no-initial-controllers    this node joins an existing quorum

kavka info -c FILE [--override KEY=VALUE]...
Prints the ids in a node's log directories, and the problems that it finds.

kavka random-uuid
Prints a new id for a cluster or a directory.

kavka version-mapping [-r RELEASE]
Prints the feature levels that Apache Kafka gives a new cluster of this release, or of the latest.

kavka feature-dependencies -f NAME=LEVEL [-f NAME=LEVEL]...
Prints the metadata.version that each feature level requires.

kavka dump-log [FLAG]... FILE...
Prints log segments, indexes and snapshots, as kafka-dump-log.sh does.
  --files FILE,FILE...      another way to name the files
  --deep-iteration          prints each record, not only each batch
  --print-data-log          also prints keys and values
  --skip-record-metadata    leaves out the offset, time and sizes of each record
  --max-bytes N             reads at most N bytes of each segment
  --max-message-size N      the largest batch that an index entry may point to
  --index-sanity-check      only checks the size and the last entry of an index
  --verify-index-only       compares an index with its segment without printing it
  --cluster-metadata-decoder, --offsets-decoder, --transaction-log-decoder, --share-group-state-decoder
                            decode the records of an internal topic
  --key-decoder-class CLASS, --value-decoder-class CLASS
                            StringDecoder, IntegerDecoder or LongDecoder of org.apache.kafka.tools.api

kavka check FILE [FLAG]...
Says whether kavka can take over the node of this server.properties, and exits with 0 if nothing is in the way.
It only reads, so Apache Kafka may be running.
  --bootstrap-server HOST:PORT,...  also checks features, groups, ACLs, quotas, dynamic configs and replicas
  --command-config FILE             the TLS and SASL settings of a client, as for kafka-topics.sh
  --override KEY=VALUE              overrides the file
  --request-metrics FILE            checks the request versions that clients have sent; give one for each broker.
                                    FILE is a Prometheus page, or the output of kafka-jmx.sh --one-time true
                                    --report-format properties --object-name 'kafka.network:name=RequestsPerSec,*'
  --accept SUBJECT,...              accepts obstacles about groups, requests, replication, offline, overrides,
                                    peers or tls
  --wait-in-sync SECONDS            checks nothing else, but waits until the restarted node has caught up

kavka health [--bootstrap-server HOST:PORT,... | --bootstrap-controller HOST:PORT,...] [FLAG]...
Exits with 0 if one of these brokers is registered and unfenced, or one of these controllers has a quorum.
Without an address it checks all roles of the node that the KAFKA_* variables describe, or else localhost:9092.
  --ready                the node must also follow the quorum and be in sync for all its partitions that have
                         a leader; this paces a rolling restart
  --local                asks the node that runs among this user's processes, however it was started; this is
                         the image's health check, so it passes if no node runs and no variable describes one
  --command-config FILE  the TLS and SASL settings of a client; without it, the node of the variables is asked
                         with its own credentials

kavka server-start [-daemon] [-name NAME] [FILE] [--override KEY=VALUE]...
Runs a node, as kafka-server-start.sh does. Under that name it needs the FILE.
  --daemon     runs it in the background, with its log in $LOG_DIR/NAME.out; the default is logs/kafkaServer.out
  --name NAME  the name of that log
  --loggc      has no effect

kavka run-class [-daemon] [-name NAME] CLASS [FLAG]...
Runs the tool that has this main class in Apache Kafka, such as kafka.tools.GetOffsetShell, or with kafka.Kafka
a node. -daemon, -name and -loggc are those of `kavka server-start`.

kavka docker-run [NAME=VALUE]... [FLAG]...
Runs a node configured like the apache/kafka image: by KAFKA_* variables and /mnt/shared/config/server.properties.
A new node is formatted with CLUSTER_ID. It also reads Bitnami's KAFKA_CFG_*, and takes the flags of `kavka format`.
  --config FILE         takes the keys from this file, and not from the variables
  --override KEY=VALUE  overrides the variables and the file
  --write-config FILE   writes the node's properties to this file, and runs nothing";

fn summaries() -> impl Iterator<Item = (&'static str, &'static str)> {
    commands::summaries().chain(OTHER_COMMANDS)
}

pub(super) fn command_names() -> impl Iterator<Item = &'static str> {
    summaries().map(|(name, _)| name)
}

/// The help for `command`, or the overview if there is no such command.
pub(super) fn text(command: &str) -> String {
    match (paragraph(command), commands::named(command)) {
        (Some(text), _) => format!("{text}\n"),
        (None, Some(tool)) => tool.help(crate::tools::shell::Manner::Kavka),
        (None, None) => overview(),
    }
}

fn paragraph(command: &str) -> Option<&'static str> {
    let mut paragraphs = COMMANDS.split("\n\n");
    paragraphs.find(|text| text.split_whitespace().nth(1) == Some(command))
}

fn overview() -> String {
    let mut text = OPENING.to_owned();
    for (subject, names) in SUBJECTS {
        text.push_str(&format!("\n{subject}\n"));
        for wanted in names.split(' ') {
            if let Some((name, summary)) = summaries().find(|(name, _)| *name == wanted) {
                text.push_str(&format!("  {name:<25}  {summary}\n"));
            }
        }
    }
    text
}

/// The long flags in the paragraph of `command`, each with whether it takes a value.
pub(super) fn flags_of(command: &str) -> Vec<(&'static str, bool)> {
    let lines = paragraph(command).unwrap_or_default().lines();
    let usages = lines.filter(|line| line.starts_with("kavka ") || line.starts_with("  -"));
    let mut flags: Vec<_> = usages
        .filter_map(|line| line.trim().split("  ").next())
        .flat_map(|usage| usage.split("--").skip(1))
        .map(|flag| {
            flag.split_once(' ')
                .map_or((flag, false), |(name, _)| (name, true))
        })
        .collect();
    flags.sort_unstable();
    flags.dedup();
    flags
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
    let likeness = |name: &str| match (word, name) {
        _ if word == name => 2.0,
        ("consume" | "consumer", "console-consumer") | ("produce" | "producer", "console-producer") => 1.0,
        _ => strsim::jaro_winkler(word, name),
    };
    let best = command_names().max_by(|left, right| likeness(left).total_cmp(&likeness(right)));
    best.filter(|name| likeness(name) > 0.8)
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

    #[test]
    fn flags_are_found_in_a_paragraph() {
        let expected = [
            ("bootstrap-controller", true),
            ("bootstrap-server", true),
            ("command-config", true),
            ("local", false),
            ("ready", false),
        ];
        assert_eq!(flags_of("health"), expected);
    }
}
