//! The one place that says which keys kavka acts on. A commit that makes it act on a key adds the key here.
//!
//! A key in [`REFUSED`] stops the start, because ignoring it would weaken security, durability or monitoring.
//! Every other known key outside [`ACTED_ON`] has no effect and is named in a warning.
//! Among the refused keys, only those for Java reporters of metrics can be allowed by the operator.

use std::collections::BTreeMap;

use super::definition::{ConfigDefinition, ConfigKey, ConfigType};
use super::{ConfigError, KafkaConfig, authorizer_config, tiering, value};

pub const RACK_AWARE_SELECTOR: &str = "org.apache.kafka.common.replica.RackAwareReplicaSelector";

/// It gives the same names as Kafka's own builder. It also attaches the token, which only a Java authorizer
/// could read.
pub const STRIMZI_PRINCIPAL_BUILDER: &str = "io.strimzi.kafka.oauth.server.OAuthKafkaPrincipalBuilder";

/// Keys whose values change what kavka does.
pub const ACTED_ON: &[&str] = &[
    // The node, its listeners and its quorum
    "advertised.listeners",
    "broker.id",
    "broker.rack",
    "config.providers",
    "controller.listener.names",
    "controller.quorum.auto.join.enable",
    "controller.quorum.bootstrap.servers",
    "controller.quorum.election.backoff.max.ms",
    "controller.quorum.election.timeout.ms",
    "controller.quorum.fetch.max.bytes",
    "controller.quorum.fetch.snapshot.max.bytes",
    "controller.quorum.fetch.timeout.ms",
    "controller.quorum.request.timeout.ms",
    "controller.quorum.retry.backoff.ms",
    "controller.quorum.voters",
    "cordoned.log.dirs",
    "inter.broker.listener.name",
    "listener.security.protocol.map",
    "listeners",
    "log.dir",
    "log.dir.failure.timeout.ms",
    "log.dirs",
    "metadata.log.dir",
    "node.id",
    "process.roles",
    "security.inter.broker.protocol",
    // Controller and metadata log
    "auto.create.topics.enable",
    "auto.leader.rebalance.enable",
    "broker.heartbeat.interval.ms",
    "broker.session.timeout.ms",
    "controlled.shutdown.enable",
    "default.replication.factor",
    "delete.topic.enable",
    "initial.broker.registration.timeout.ms",
    "internal.metadata.delete.delay.millis",
    "internal.metadata.log.segment.bytes",
    "internal.metadata.max.batch.size.in.bytes",
    "leader.imbalance.check.interval.seconds",
    "metadata.log.max.record.bytes.between.snapshots",
    "metadata.log.max.snapshot.interval.ms",
    "metadata.log.segment.bytes",
    "metadata.log.segment.ms",
    "metadata.max.idle.interval.ms",
    "metadata.max.retention.bytes",
    "metadata.max.retention.ms",
    "num.partitions",
    "request.timeout.ms",
    "unclean.leader.election.enable",
    "unclean.leader.election.interval.ms",
    // OAUTHBEARER and GSSAPI
    "sasl.kerberos.principal.to.local.rules",
    "sasl.kerberos.service.name",
    "sasl.login.connect.timeout.ms",
    "sasl.login.read.timeout.ms",
    "sasl.login.refresh.buffer.seconds",
    "sasl.login.refresh.min.period.seconds",
    "sasl.login.refresh.window.factor",
    "sasl.login.refresh.window.jitter",
    "sasl.login.retry.backoff.max.ms",
    "sasl.login.retry.backoff.ms",
    "sasl.oauthbearer.allow.unverified.audience",
    "sasl.oauthbearer.allow.unverified.issuer",
    "sasl.oauthbearer.assertion.algorithm",
    "sasl.oauthbearer.assertion.claim.aud",
    "sasl.oauthbearer.assertion.claim.exp.seconds",
    "sasl.oauthbearer.assertion.claim.iss",
    "sasl.oauthbearer.assertion.claim.jti.include",
    "sasl.oauthbearer.assertion.claim.nbf.seconds",
    "sasl.oauthbearer.assertion.claim.sub",
    "sasl.oauthbearer.assertion.file",
    "sasl.oauthbearer.assertion.private.key.file",
    "sasl.oauthbearer.assertion.private.key.passphrase",
    "sasl.oauthbearer.assertion.template.file",
    "sasl.oauthbearer.client.credentials.client.id",
    "sasl.oauthbearer.client.credentials.client.secret",
    "sasl.oauthbearer.clock.skew.seconds",
    "sasl.oauthbearer.expected.audience",
    "sasl.oauthbearer.expected.issuer",
    "sasl.oauthbearer.jwks.endpoint.refresh.ms",
    "sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms",
    "sasl.oauthbearer.jwks.endpoint.retry.backoff.ms",
    "sasl.oauthbearer.jwks.endpoint.url",
    "sasl.oauthbearer.jwt.retriever.class",
    "sasl.oauthbearer.jwt.validator.class",
    "sasl.oauthbearer.scope",
    "sasl.oauthbearer.scope.claim.name",
    "sasl.oauthbearer.sub.claim.name",
    "sasl.oauthbearer.token.endpoint.url",
    // Network
    "connections.max.idle.ms",
    "max.connections",
    "max.connections.per.ip",
    "max.connections.per.ip.overrides",
    "max.request.partition.size.limit",
    "queued.max.request.bytes",
    "socket.connection.setup.timeout.max.ms",
    "socket.connection.setup.timeout.ms",
    "socket.listen.backlog.size",
    "socket.receive.buffer.bytes",
    "socket.request.max.bytes",
    "socket.send.buffer.bytes",
    // Quotas
    "controller.quota.window.num",
    "controller.quota.window.size.seconds",
    "max.connection.creation.rate",
    "quota.window.num",
    "quota.window.size.seconds",
    // TLS
    "ssl.allow.dn.changes",
    "ssl.allow.san.changes",
    "ssl.cipher.suites",
    "ssl.client.auth",
    "ssl.enabled.protocols",
    "ssl.endpoint.identification.algorithm",
    "ssl.key.password",
    "ssl.keystore.certificate.chain",
    "ssl.keystore.key",
    "ssl.keystore.location",
    "ssl.keystore.password",
    "ssl.keystore.type",
    "ssl.principal.mapping.rules",
    "ssl.protocol",
    "ssl.truststore.certificates",
    "ssl.truststore.location",
    "ssl.truststore.password",
    "ssl.truststore.type",
    // Logs
    "compression.gzip.level",
    "compression.lz4.level",
    "compression.type",
    "compression.zstd.level",
    "fetch.max.bytes",
    "log.cleaner.backoff.ms",
    "log.cleaner.dedupe.buffer.size",
    "log.cleaner.delete.retention.ms",
    "log.cleaner.enable",
    "log.cleaner.io.buffer.load.factor",
    "log.cleaner.io.buffer.size",
    "log.cleaner.io.max.bytes.per.second",
    "log.cleaner.max.compaction.lag.ms",
    "log.cleaner.min.cleanable.ratio",
    "log.cleaner.min.compaction.lag.ms",
    "log.cleaner.threads",
    "log.cleanup.policy",
    "log.flush.interval.messages",
    "log.flush.interval.ms",
    "log.flush.offset.checkpoint.interval.ms",
    "log.flush.scheduler.interval.ms",
    "log.flush.start.offset.checkpoint.interval.ms",
    "log.index.interval.bytes",
    "log.index.size.max.bytes",
    "log.initial.task.delay.ms",
    "log.message.timestamp.after.max.ms",
    "log.message.timestamp.before.max.ms",
    "log.message.timestamp.type",
    "log.retention.bytes",
    "log.retention.check.interval.ms",
    "log.retention.hours",
    "log.retention.minutes",
    "log.retention.ms",
    "log.roll.hours",
    "log.roll.jitter.hours",
    "log.roll.jitter.ms",
    "log.roll.ms",
    "log.segment.bytes",
    "log.segment.delete.delay.ms",
    "max.decompressed.message.bytes",
    "max.incremental.fetch.session.cache.slots",
    "message.max.bytes",
    "min.insync.replicas",
    "num.recovery.threads.per.data.dir",
    "num.replica.alter.log.dirs.threads",
    "producer.id.expiration.check.interval.ms",
    "producer.id.expiration.ms",
    "replica.high.watermark.checkpoint.interval.ms",
    "replica.lag.time.max.ms",
    "num.replica.fetchers",
    "replica.fetch.backoff.ms",
    "replica.fetch.max.bytes",
    "replica.fetch.min.bytes",
    "replica.fetch.response.max.bytes",
    "replica.fetch.wait.max.ms",
    "replica.selector.class",
    "replica.socket.receive.buffer.bytes",
    "replica.socket.timeout.ms",
    "replication.quota.window.num",
    "replication.quota.window.size.seconds",
    // Tiered storage
    "follower.fetch.last.tiered.offset.enable",
    "kavka.remote.cache.bytes",
    "kavka.remote.storage.url",
    "log.local.retention.bytes",
    "log.local.retention.ms",
    "log.remote.copy.lag.bytes",
    "log.remote.copy.lag.ms",
    "remote.fetch.max.wait.ms",
    "remote.list.offsets.request.timeout.ms",
    "remote.log.manager.copier.thread.pool.size",
    "remote.log.manager.copy.max.bytes.per.second",
    "remote.log.manager.copy.quota.window.num",
    "remote.log.manager.copy.quota.window.size.seconds",
    "remote.log.manager.expiration.thread.pool.size",
    "remote.log.manager.fetch.max.bytes.per.second",
    "remote.log.manager.fetch.quota.window.num",
    "remote.log.manager.fetch.quota.window.size.seconds",
    "remote.log.manager.follower.thread.pool.size",
    "remote.log.manager.task.interval.ms",
    "remote.log.metadata.custom.metadata.max.bytes",
    "remote.log.metadata.manager.class.name",
    "remote.log.metadata.manager.impl.prefix",
    "remote.log.storage.manager.class.name",
    "remote.log.storage.manager.impl.prefix",
    "remote.log.storage.system.enable",
    // Client metrics
    "telemetry.max.bytes",
    // kavka's own
    "kavka.activity.max.bytes",
    "kavka.audit.file",
    "kavka.audit.max.bytes",
    "kavka.audit.user.max.bytes.per.day",
    "kavka.auto.format.enable",
    "kavka.calm.queue.enable",
    "kavka.client.metrics.enable",
    "kavka.console.allow.insecure",
    "kavka.console.broker.listener.name",
    "kavka.console.host.names",
    "kavka.console.listener",
    "kavka.console.oidc.client.auth.method",
    "kavka.console.oidc.client.id",
    "kavka.console.oidc.client.secret",
    "kavka.console.oidc.issuer.url",
    "kavka.console.oidc.login.parameters",
    "kavka.console.oidc.scope",
    "kavka.console.oidc.token",
    "kavka.console.oidc.truststore.location",
    "kavka.console.proxy.url",
    "kavka.console.read.only",
    "kavka.console.schema.registry.url",
    "kavka.schema.check.exempt",
    "kavka.schema.check.keys.count",
    "kavka.schema.check.keys.full",
    "kavka.schema.check.keys.id",
    "kavka.schema.check.record.names",
    "kavka.schema.check.registry.config",
    "kavka.schema.check.registry.url",
    "kavka.schema.check.values.count",
    "kavka.schema.check.values.full",
    "kavka.schema.check.values.id",
    "kavka.schema.registry.allow.insecure",
    "kavka.schema.registry.broker.listener.name",
    "kavka.schema.registry.compatibility.level",
    "kavka.schema.registry.compatibility.strict",
    "kavka.schema.registry.group.id",
    "kavka.schema.registry.leader.eligibility",
    "kavka.schema.registry.listener",
    "kavka.schema.registry.topic",
    "kavka.durable.acks.enable",
    "kavka.fast.failover.enable",
    "kavka.log.min.free.bytes",
    "kavka.log.scrub.interval.ms",
    "kavka.log.scrub.io.max.bytes.per.second",
    "kavka.maintenance.brokers",
    "kavka.max.in.flight.requests.per.connection",
    "kavka.metadata.log.reserve.bytes",
    "kavka.metrics.listener",
    "kavka.oauthbearer.id.tokens.enable",
    "kavka.protected.topics",
    "kavka.quorum.auto.found.enable",
    "kavka.quota.expiration.ms",
    "kavka.quota.throttle.time.max.ms",
    "kavka.self.healing",
    "kavka.self.healing.delay.ms",
    "kavka.self.healing.journal",
    "kavka.stored.configs.ignored",
    "kavka.stored.sasl.settings.enable",
    "kavka.topic.max.partitions",
    "kavka.topic.max.retention.ms",
    "kavka.topic.min.replicas",
    "kavka.topic.name.pattern",
    "kavka.unenforced.acls.allowed",
    "kavka.unserved.features.allowed",
    "kavka.unserved.metric.reporters.allowed",
    // Authorization
    "authorizer.class.name",
    "early.start.listeners",
    // Groups and offsets
    "group.consumer.assignment.interval.ms",
    "group.consumer.assignors",
    "group.consumer.heartbeat.interval.ms",
    "group.consumer.max.assignment.interval.ms",
    "group.consumer.max.heartbeat.interval.ms",
    "group.consumer.max.session.timeout.ms",
    "group.consumer.max.size",
    "group.consumer.migration.policy",
    "group.consumer.min.assignment.interval.ms",
    "group.consumer.min.heartbeat.interval.ms",
    "group.consumer.min.session.timeout.ms",
    "group.consumer.regex.refresh.interval.ms",
    "group.consumer.session.timeout.ms",
    "group.coordinator.rebalance.protocols",
    "group.initial.rebalance.delay.ms",
    "group.max.session.timeout.ms",
    "group.max.size",
    "group.min.session.timeout.ms",
    "group.streams.acceptable.recovery.lag",
    "group.streams.assignment.interval.ms",
    "group.streams.assignors",
    "group.streams.heartbeat.interval.ms",
    "group.streams.initial.rebalance.delay.ms",
    "group.streams.max.assignment.interval.ms",
    "group.streams.max.heartbeat.interval.ms",
    "group.streams.max.session.timeout.ms",
    "group.streams.max.size",
    "group.streams.max.standby.replicas",
    "group.streams.min.assignment.interval.ms",
    "group.streams.min.heartbeat.interval.ms",
    "group.streams.min.session.timeout.ms",
    "group.streams.min.task.offset.interval.ms",
    "group.streams.num.standby.replicas",
    "group.streams.rack.aware.assignment.tags",
    "group.streams.session.timeout.ms",
    "group.streams.task.offset.interval.ms",
    "offset.metadata.max.bytes",
    "offsets.commit.timeout.ms",
    "offsets.load.buffer.size",
    "offsets.retention.check.interval.ms",
    "offsets.retention.minutes",
    "offsets.topic.compression.codec",
    "offsets.topic.num.partitions",
    "offsets.topic.replication.factor",
    "offsets.topic.segment.bytes",
    // Share groups at the leaders of partitions
    "errors.deadletterqueue.auto.create.topics.enable",
    "errors.deadletterqueue.topic.name.prefix",
    "group.share.delivery.count.limit",
    "group.share.max.delivery.count.limit",
    "group.share.max.partition.max.record.locks",
    "group.share.max.record.lock.duration.ms",
    "group.share.max.share.sessions",
    "group.share.min.delivery.count.limit",
    "group.share.min.partition.max.record.locks",
    "group.share.min.record.lock.duration.ms",
    "group.share.partition.max.record.locks",
    "group.share.record.lock.duration.ms",
    // SASL
    "connection.failed.authentication.delay.ms",
    "connections.max.reauth.ms",
    "delegation.token.expiry.check.interval.ms",
    "delegation.token.expiry.time.ms",
    "delegation.token.max.lifetime.ms",
    "delegation.token.secret.key",
    "sasl.client.callback.handler.class",
    "sasl.enabled.mechanisms",
    "sasl.jaas.config",
    "sasl.login.callback.handler.class",
    "sasl.login.class",
    "sasl.mechanism.controller.protocol",
    "sasl.mechanism.inter.broker.protocol",
    "sasl.server.callback.handler.class",
    "sasl.server.max.receive.size",
    // Transactions
    "add.partitions.to.txn.retry.backoff.max.ms",
    "add.partitions.to.txn.retry.backoff.ms",
    "transaction.abort.timed.out.transaction.cleanup.interval.ms",
    "transaction.max.timeout.ms",
    "transaction.partition.verification.enable",
    "transaction.remove.expired.transaction.cleanup.interval.ms",
    "transaction.state.log.load.buffer.size",
    "transaction.state.log.min.isr",
    "transaction.state.log.num.partitions",
    "transaction.state.log.replication.factor",
    "transaction.state.log.segment.bytes",
    "transactional.id.expiration.ms",
    // The members of share groups
    "group.share.assignment.interval.ms",
    "group.share.heartbeat.interval.ms",
    "group.share.initialize.retry.interval.ms",
    "group.share.max.assignment.interval.ms",
    "group.share.max.heartbeat.interval.ms",
    "group.share.max.session.timeout.ms",
    "group.share.max.size",
    "group.share.min.assignment.interval.ms",
    "group.share.min.heartbeat.interval.ms",
    "group.share.min.session.timeout.ms",
    "group.share.session.timeout.ms",
    // The share coordinator
    "share.coordinator.cold.partition.snapshot.interval.ms",
    "share.coordinator.load.buffer.size",
    "share.coordinator.snapshot.update.records.per.snapshot",
    "share.coordinator.state.topic.compression.codec",
    "share.coordinator.state.topic.min.isr",
    "share.coordinator.state.topic.num.partitions",
    "share.coordinator.state.topic.prune.interval.ms",
    "share.coordinator.state.topic.replication.factor",
    "share.coordinator.state.topic.segment.bytes",
    "share.coordinator.write.timeout.ms",
];

#[derive(Debug)]
pub struct RefusedKey {
    pub key: &'static str,
    /// These values are accepted, in upper or lower case. So is the key's default.
    pub harmless: &'static [&'static str],
    pub reason: &'static str,
}

const fn refused(key: &'static str, harmless: &'static [&'static str], reason: &'static str) -> RefusedKey {
    RefusedKey {
        key,
        harmless,
        reason,
    }
}

const JMX_REPORTER: &str = "org.apache.kafka.common.metrics.JmxReporter";
const REPORTER_KEYS: [&str; 2] = ["metric.reporters", "kafka.metrics.reporters"];
/// With this key in the file, the operator accepts that Java reporters do not run.
pub(super) const REPORTERS_ALLOWED: &str = "kavka.unserved.metric.reporters.allowed";

pub const REFUSED: &[RefusedKey] = &[
    // Security
    refused(
        "principal.builder.class",
        &[STRIMZI_PRINCIPAL_BUILDER],
        "principals would differ from those of this Java class; use ssl.principal.mapping.rules or \
         sasl.kerberos.principal.to.local.rules instead",
    ),
    refused(
        "ssl.engine.factory.class",
        &["org.apache.kafka.common.security.ssl.DefaultSslEngineFactory"],
        "this Java class would not set up TLS; use the ssl.keystore and ssl.truststore keys instead",
    ),
    refused(
        "security.providers",
        &[],
        "these Java classes would not be loaded; kavka has its cryptography built in",
    ),
    refused(
        "create.topic.policy.class.name",
        &[],
        "topics that the policy forbids would be created; use the rules kavka.topic.min.replicas, \
         kavka.topic.max.partitions, kavka.topic.max.retention.ms and kavka.topic.name.pattern instead",
    ),
    refused(
        "alter.config.policy.class.name",
        &[],
        "changes that the policy forbids would be made; use the rule kavka.topic.max.retention.ms and \
         kavka.protected.topics instead",
    ),
    // Limits that protect the node and its other clients
    refused(
        "client.quota.callback.class",
        &[],
        "the quotas of this Java class would not be enforced; set quotas with kafka-configs.sh instead",
    ),
    // Monitoring
    refused(
        DESCRIPTION_PLUGIN,
        &["org.apache.kafka.server.streams.InMemoryTopologyDescriptionPlugin"],
        "this Java class would not run, so it would get no descriptions of topologies",
    ),
    refused(
        "metric.reporters",
        &[JMX_REPORTER],
        "these Java classes would not run, so their readers would get no metrics",
    ),
    refused(
        "kafka.metrics.reporters",
        &[],
        "these Java classes would not run, so their readers would get no metrics",
    ),
];

/// Any other provider only gets a warning, because it does not change the protocol.
const FIPS_PROVIDER: RefusedKey = refused("ssl.provider", &[], "its cryptography does not meet FIPS 140");

/// kavka acts on this key if it names the built-in plug-in, and refuses it otherwise.
const DESCRIPTION_PLUGIN: &str = "group.streams.topology.description.plugin.class";

/// `listener.name.<listener>.<key>` sets a key for one listener. A SASL key also names its mechanism.
pub(super) const LISTENER_PREFIX: &str = "listener.name.";

/// Finds the definition of a key, with or without a listener's prefix.
pub fn base_key(name: &str) -> Option<&'static ConfigKey> {
    ConfigDefinition::broker()
        .get(name)
        .or_else(|| without_listener_prefix(name).and_then(|base| ConfigDefinition::broker().get(base)))
}

pub(super) fn is_password(name: &str) -> bool {
    base_key(name).is_some_and(|key| key.config_type == ConfigType::Password)
}

/// Turns `listener.name.internal.ssl.protocol` into `ssl.protocol`. It also drops a SASL mechanism.
pub(super) fn without_listener_prefix(name: &str) -> Option<&str> {
    let (_listener, base) = name.strip_prefix(LISTENER_PREFIX)?.split_once('.')?;
    match base.split_once('.') {
        Some((_mechanism, rest)) if is_sasl_key(rest) => Some(rest),
        _ => Some(base),
    }
}

/// True for the keys that can be set for one listener and for one of its mechanisms.
pub fn is_sasl_key(name: &str) -> bool {
    name.starts_with("sasl.") || name == "connections.max.reauth.ms"
}

pub const ZOOKEEPER_REFUSAL: &str = "This configuration is for ZooKeeper: it has zookeeper.connect and \
                                            no process.roles. kavka uses KRaft, as Apache Kafka 4 does.";

/// True if the file is for a broker that uses ZooKeeper. A node with `process.roles` ignores the keys for
/// ZooKeeper, as in Apache Kafka.
pub fn is_for_zookeeper(properties: &BTreeMap<String, String>) -> bool {
    let is_set = |key: &str| properties.get(key).is_some_and(|text| !text.trim().is_empty());
    is_set("zookeeper.connect") && !is_set("process.roles")
}

pub(super) fn refuse_zookeeper(properties: &BTreeMap<String, String>) -> Result<(), ConfigError> {
    if is_for_zookeeper(properties) {
        return Err(ConfigError::rule(format!(
            "{ZOOKEEPER_REFUSAL} For a new cluster, set process.roles, node.id, controller.quorum.voters, \
             controller.listener.names and a controller listener. Migrate a cluster that has data to KRaft with \
             Apache Kafka 3.9 first."
        )));
    }
    Ok(())
}

pub(super) fn refuse_unsupported(config: &KafkaConfig) -> Result<(), ConfigError> {
    authorizer_config::check(config)?;
    tiering::checks::check_node(config)?;
    refuse_unsupported_in(config.file_properties(), config.file_properties())
}

/// Checks the keys of a file or of a dynamic change. Only the node's `file` can allow Java reporters.
pub fn refuse_unsupported_in(
    properties: &BTreeMap<String, String>,
    file: &BTreeMap<String, String>,
) -> Result<(), ConfigError> {
    let allows_reporters = file
        .get(REPORTERS_ALLOWED)
        .is_some_and(|text| text.trim().eq_ignore_ascii_case("true"));
    for (name, text) in properties {
        let Some(refused) = refusal_of(name, text) else {
            continue;
        };
        let is_reporter = REPORTER_KEYS.contains(&refused.key);
        if is_reporter && allows_reporters {
            continue;
        }
        let expected = if is_reporter {
            "remove the key, or accept that with kavka.unserved.metric.reporters.allowed=true in the node's file"
        } else {
            "remove the key, or run this node with Apache Kafka"
        };
        return Err(ConfigError::Unsupported {
            key: name.clone(),
            value: text.clone(),
            reason: refused.reason,
            expected,
        });
    }
    Ok(())
}

/// The entry of [`REFUSED`] that forbids this setting, if there is one. A waiver is not taken into account.
pub(super) fn refusal_of(name: &str, text: &str) -> Option<&'static RefusedKey> {
    let base = base_key(name)?;
    if base.name == FIPS_PROVIDER.key && text.to_uppercase().contains("FIPS") {
        return Some(&FIPS_PROVIDER);
    }
    let refused = REFUSED.iter().find(|refused| refused.key == base.name)?;
    (!is_harmless(refused, base, text)).then_some(refused)
}

/// True if this setting names a Java class that would restrict clients, and that kavka cannot run. The other
/// refused settings are those of monitoring.
pub fn is_security_class(name: &str, text: &str) -> bool {
    refusal_of(name, text)
        .is_some_and(|refused| refused.key != DESCRIPTION_PLUGIN && !REPORTER_KEYS.contains(&refused.key))
}

/// Names the setting, if any, by which the operator lets the node run although this refused key has no
/// effect.
pub fn waiver_of(name: &str) -> Option<&'static str> {
    REPORTER_KEYS
        .contains(&base_key(name)?.name)
        .then_some(REPORTERS_ALLOWED)
}

fn is_harmless(refused: &RefusedKey, key: &ConfigKey, text: &str) -> bool {
    let entries = value::split_list(text);
    let is_default = key
        .default
        .is_some_and(|default| value::split_list(default) == entries);
    let is_listed = |entry: &String| {
        refused
            .harmless
            .iter()
            .any(|harmless| harmless.eq_ignore_ascii_case(entry))
    };
    is_default || entries.is_empty() || entries.iter().all(is_listed)
}

/// The keys among `properties` that kavka accepts but does not act on. `DESCRIPTION_PLUGIN` is never one of
/// them, because it is either acted on or refused.
pub fn neglected(properties: &BTreeMap<String, String>) -> Vec<&str> {
    let is_neglected = |name: &str| {
        name != DESCRIPTION_PLUGIN && base_key(name).is_some_and(|key| !ACTED_ON.contains(&key.name))
    };
    properties
        .keys()
        .map(String::as_str)
        .filter(|name| is_neglected(name))
        .collect()
}

#[cfg(test)]
#[path = "support_test.rs"]
mod support_test;
