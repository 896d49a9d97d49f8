//! The names of loggers, kavka's and Apache Kafka's, and the modules whose lines each of them governs.

pub(super) const WHOLE_PROGRAM: &str = "kavka";
pub(super) const AUTHORIZER: &str = "kavka::api::pipeline::authorization";
pub(super) const REQUEST_LOG: &str = "kavka::api::pipeline::request_log";
const CLEANER: &str = "kavka::log::cleaner";
const QUOTAS: &[&str] = &["kavka::quota", "kavka::server::publishers::quota_publisher"];

/// These modules do not take the level of a broader logger of Kafka, such as `kafka`. That is because Kafka's
/// default `log4j2.yaml` gives their counterparts levels of their own.
pub(super) const WITH_OWN_LEVEL: [&str; 6] = [
    AUTHORIZER,
    REQUEST_LOG,
    CLEANER,
    "kavka::controller",
    "kavka::replica::partition",
    "kavka::replica::hosting::reconcile",
];

/// The modules that write log lines. The logger of each has its name, with dots.
const MODULES: &[&str] = &[
    WHOLE_PROGRAM,
    "kavka::api",
    "kavka::cli",
    "kavka::client",
    "kavka::client_metrics",
    "kavka::config",
    "kavka::controller",
    "kavka::coordinator",
    "kavka::io",
    "kavka::log",
    "kavka::metadata",
    "kavka::network",
    "kavka::raft",
    "kavka::record",
    "kavka::remote",
    "kavka::replica",
    "kavka::security",
    "kavka::server",
    "kavka::share",
];

/// The loggers of Kafka's default `log4j2.yaml` and of its earlier versions, and its main packages and
/// classes.
const OF_KAFKA: &[(&str, &[&str])] = &[
    ("kafka", &[WHOLE_PROGRAM]),
    ("kafka.authorizer.logger", &[AUTHORIZER]),
    ("kafka.controller", &["kavka::controller"]),
    ("kafka.coordinator.group", &["kavka::coordinator::group"]),
    (
        "kafka.coordinator.transaction",
        &[
            "kavka::coordinator::transaction",
            "kavka::coordinator::broker_channel",
        ],
    ),
    ("kafka.log", &["kavka::log"]),
    ("kafka.log.LogCleaner", &[CLEANER]),
    ("kafka.network", &["kavka::network"]),
    ("kafka.network.Acceptor", &["kavka::network"]),
    ("kafka.network.ConnectionQuotas", &["kavka::network"]),
    ("kafka.network.Processor", &["kavka::network"]),
    ("kafka.network.RequestChannel$", &[REQUEST_LOG]),
    ("kafka.network.SocketServer", &["kavka::network"]),
    ("kafka.raft.KafkaRaftManager", &["kavka::raft"]),
    ("kafka.request.logger", &[REQUEST_LOG]),
    ("kafka.server", &["kavka::server", "kavka::api", "kavka::replica"]),
    ("kafka.server.BrokerServer", &["kavka::server"]),
    ("kafka.server.ClientQuotaManager", QUOTAS),
    ("kafka.server.ControllerApis", &["kavka::api"]),
    ("kafka.server.ControllerServer", &["kavka::server"]),
    ("kafka.server.KafkaApis", &["kavka::api"]),
    ("kafka.server.KafkaRequestHandler", &["kavka::api"]),
    ("kafka.server.ReplicaFetcherThread", &["kavka::replica::fetcher"]),
    ("kafka.server.ReplicaManager", &["kavka::replica"]),
    ("org.apache.kafka", &[WHOLE_PROGRAM]),
    ("org.apache.kafka.common.network", &["kavka::network"]),
    ("org.apache.kafka.common.network.Selector", &["kavka::network"]),
    (
        "org.apache.kafka.common.network.SslTransportLayer",
        &["kavka::network"],
    ),
    ("org.apache.kafka.common.security", &["kavka::security"]),
    ("org.apache.kafka.controller", &["kavka::controller"]),
    (
        "org.apache.kafka.controller.QuorumController",
        &["kavka::controller"],
    ),
    (
        "org.apache.kafka.controller.ReplicationControlManager",
        &["kavka::controller"],
    ),
    (
        "org.apache.kafka.coordinator.group",
        &["kavka::coordinator::group"],
    ),
    ("org.apache.kafka.image", &["kavka::metadata"]),
    ("org.apache.kafka.raft", &["kavka::raft"]),
    ("org.apache.kafka.raft.KafkaRaftClient", &["kavka::raft"]),
    ("org.apache.kafka.raft.QuorumState", &["kavka::raft"]),
    ("org.apache.kafka.server.quota", QUOTAS),
    ("org.apache.kafka.server.quota.ClientQuotaManager", QUOTAS),
    ("org.apache.kafka.storage.internals.log", &["kavka::log"]),
    ("org.apache.kafka.storage.internals.log.Cleaner", &[CLEANER]),
    ("org.apache.kafka.storage.internals.log.LogCleaner", &[CLEANER]),
    (
        "org.apache.kafka.storage.internals.log.LogCleaner$CleanerThread",
        &[CLEANER],
    ),
    (
        "state.change.logger",
        &["kavka::replica::partition", "kavka::replica::hosting::reconcile"],
    ),
];

pub(super) fn is_of_kafka(name: &str) -> bool {
    OF_KAFKA.iter().any(|(known, _)| *known == name)
}

/// Returns each logger but the root with its modules.
pub(super) fn all() -> impl Iterator<Item = (String, &'static [&'static str])> {
    let own = MODULES
        .iter()
        .map(|module| (module.replace("::", "."), std::slice::from_ref(module)));
    own.chain(
        OF_KAFKA
            .iter()
            .map(|(name, modules)| ((*name).to_owned(), *modules)),
    )
}

/// The console has no logger of its own and follows `kavka.cli`, so a directive for that is copied for it.
pub(super) fn with_console(directive: String) -> impl Iterator<Item = String> {
    let (path, level) = directive.split_at(directive.find('=').unwrap_or(directive.len()));
    let copy = (path == "kavka::cli").then(|| format!("kavka::console{level}"));
    copy.into_iter().chain([directive])
}

#[cfg(test)]
mod loggers_test {
    use tracing::Level;
    use tracing_subscriber::filter::Targets;

    use crate::LogLevels;

    #[test]
    fn console_follows_the_logger_of_the_commands() {
        let shows_debug = |directives: &str| {
            let filter: Targets = LogLevels::parse(directives).directives().parse().unwrap();
            filter.would_enable("kavka::console::gate::entrance", &Level::DEBUG)
        };
        assert!(shows_debug("kavka.cli=debug") && shows_debug("kavka::cli=debug"));
        assert!(!shows_debug("kavka::cli::docker=debug"));
    }

    #[test]
    fn every_logger_governs_modules_that_exist() {
        for module in super::all().flat_map(|(_, modules)| modules) {
            let mut names = module.split("::").skip(1);
            let Some(name) = names.next() else { continue };
            let mut path = kavka_test_support::crate_folder(name);
            path.extend(names);
            assert!(path.is_dir() || path.with_extension("rs").is_file(), "{module}");
        }
    }
}
