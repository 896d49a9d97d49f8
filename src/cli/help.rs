//! What `kavka --help` and `kavka COMMAND --help` print.

pub(super) const VERSION: &str = concat!("kavka ", env!("CARGO_PKG_VERSION"), " (Apache Kafka 4.4)");

pub(super) const OVERVIEW: &str = "\
kavka: an Apache Kafka cluster without the JVM

kavka [server.properties] [--override KEY=VALUE]...
    Runs a node. Without a file it has both roles, listens on localhost:9092 and keeps its data in ./kavka-data.

kavka format                formats log directories
kavka info                  prints what log directories hold
kavka random-uuid           prints a new cluster or directory id
kavka version-mapping       prints the feature levels of a release
kavka feature-dependencies  prints what a feature level requires
kavka dump-log              prints log segments, indexes and snapshots
kavka check                 says whether kavka can take over a node of Apache Kafka
kavka health                checks that a node serves
kavka docker-run            runs a node configured by KAFKA_* environment variables
kavka COMMAND --help        explains a command
kavka --version
";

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
  --command-config FILE  the TLS and SASL settings of a client; without it, the node of the variables is asked
                         with its own credentials

kavka docker-run [NAME=VALUE]... [FLAG]...
Runs a node configured like the apache/kafka image: by KAFKA_* variables and /mnt/shared/config/server.properties.
A new node is formatted with CLUSTER_ID. The flags are those of `kavka format`, without -c and --override.";

/// The help for `command`, or the overview if there is no such command.
pub(super) fn text(command: &str) -> String {
    let mut paragraphs = COMMANDS.split("\n\n");
    match paragraphs.find(|text| text.split_whitespace().nth(1) == Some(command)) {
        Some(text) => format!("{text}\n"),
        None => OVERVIEW.to_owned(),
    }
}
