//! A node's typed configuration, like Kafka's `KafkaConfig`.
//!
//! Loading makes every check that Kafka makes at start, and refuses the keys that `support.rs` lists. The
//! original texts are kept for DescribeConfigs.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use super::listeners::{self, Endpoint, QuorumVoter, SecurityProtocol, SecurityProtocolMap};
use super::providers::ConfigProviders;
use super::secrets;
use super::topic_guards::schema_checks::CheckLists;
use super::value::{self, ConfigValue, FromConfigValue};
use super::{ConfigDefinition, ConfigError, LogConfig, listener_changes, properties, support};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ProcessRole {
    Broker,
    Controller,
}

/// Defines `KafkaConfig`. Each field that the macro is given holds the value of one key. The fields that are
/// written out here are derived from several keys, by `derive_fields`.
macro_rules! typed_fields {
    ($($field:ident: $type:ty,)*) => {
        /// The node's configuration. A plain field is named by its key, with `_` for `.`.
        #[derive(Clone, PartialEq, Default)]
        pub struct KafkaConfig {
            $(pub $field: $type,)*
            pub process_roles: Vec<ProcessRole>,
            /// All listeners that the node binds, including the controller's.
            pub listeners: Vec<Endpoint>,
            /// What a broker registers; see [`listeners::resolve_advertised`].
            pub advertised_broker_listeners: Vec<Endpoint>,
            /// What a controller registers.
            pub advertised_controller_listeners: Vec<Endpoint>,
            /// Listener names are in upper case, here and in all other fields.
            pub controller_listener_names: Vec<String>,
            pub inter_broker_listener_name: String,
            pub listener_security_protocol_map: SecurityProtocolMap,
            pub controller_quorum_voters: Vec<QuorumVoter>,
            pub controller_quorum_bootstrap_servers: Vec<(String, u16)>,
            /// `log.dirs`, or else `log.dir`.
            pub log_dirs: Vec<PathBuf>,
            /// `metadata.log.dir`, else the first of `log_dirs`.
            pub metadata_log_dir: PathBuf,
            /// The defaults for topics.
            pub log_config: LogConfig,
            pub schema_checks: CheckLists,
            sources: Sources,
        }

        #[cfg(test)]
        pub(super) const FIELD_NAMES: &[&str] = &[$(stringify!($field),)*];

        impl KafkaConfig {
            /// Reads the plain fields and leaves the derived ones empty.
            fn with_plain_fields(sources: Sources) -> Result<Self, ConfigError> {
                Ok(Self {
                    $($field: sources.typed(&key_of_field(stringify!($field)))?,)*
                    sources,
                    ..Self::default()
                })
            }
        }
    };
}

typed_fields! {
    node_id: i32,
    broker_rack: Option<String>,
    add_partitions_to_txn_retry_backoff_max_ms: i32,
    add_partitions_to_txn_retry_backoff_ms: i32,
    auto_create_topics_enable: bool,
    auto_leader_rebalance_enable: bool,
    background_threads: i32,
    broker_heartbeat_interval_ms: i32,
    broker_session_timeout_ms: i32,
    compression_type: String,
    connections_max_idle_ms: i64,
    controlled_shutdown_enable: bool,
    controller_quorum_append_linger_ms: i32,
    controller_quorum_auto_join_enable: bool,
    controller_quorum_election_backoff_max_ms: i32,
    controller_quorum_election_timeout_ms: i32,
    controller_quorum_fetch_max_bytes: i32,
    controller_quorum_fetch_snapshot_max_bytes: i32,
    controller_quorum_fetch_timeout_ms: i32,
    controller_quorum_request_timeout_ms: i32,
    controller_quorum_retry_backoff_ms: i32,
    controller_socket_timeout_ms: i32,
    controller_quota_window_num: i32,
    controller_quota_window_size_seconds: i32,
    default_replication_factor: i32,
    delegation_token_expiry_check_interval_ms: i64,
    delegation_token_expiry_time_ms: i64,
    delegation_token_max_lifetime_ms: i64,
    delete_topic_enable: bool,
    fetch_max_bytes: i32,
    group_consumer_assignment_interval_ms: i32,
    group_consumer_assignors: Vec<String>,
    group_consumer_heartbeat_interval_ms: i32,
    group_consumer_max_assignment_interval_ms: i32,
    group_consumer_max_heartbeat_interval_ms: i32,
    group_consumer_max_session_timeout_ms: i32,
    group_consumer_max_size: i32,
    group_consumer_migration_policy: String,
    group_consumer_min_assignment_interval_ms: i32,
    group_consumer_min_heartbeat_interval_ms: i32,
    group_consumer_min_session_timeout_ms: i32,
    group_consumer_regex_refresh_interval_ms: i32,
    group_consumer_session_timeout_ms: i32,
    group_coordinator_rebalance_protocols: Vec<String>,
    group_initial_rebalance_delay_ms: i32,
    group_max_session_timeout_ms: i32,
    group_max_size: i32,
    group_min_session_timeout_ms: i32,
    group_share_assignment_interval_ms: i32,
    group_share_heartbeat_interval_ms: i32,
    group_share_initialize_retry_interval_ms: i32,
    group_share_max_assignment_interval_ms: i32,
    group_share_max_heartbeat_interval_ms: i32,
    group_share_max_session_timeout_ms: i32,
    group_share_max_size: i32,
    group_share_min_assignment_interval_ms: i32,
    group_share_min_heartbeat_interval_ms: i32,
    group_share_min_session_timeout_ms: i32,
    group_share_session_timeout_ms: i32,
    initial_broker_registration_timeout_ms: i32,
    internal_metadata_delete_delay_millis: i64,
    internal_metadata_log_segment_bytes: Option<i32>,
    internal_metadata_max_batch_size_in_bytes: i32,
    kavka_activity_max_bytes: i32,
    kavka_auto_format_enable: Option<bool>,
    kavka_durable_acks_enable: bool,
    kavka_fast_failover_enable: bool,
    kavka_log_min_free_bytes: i64,
    kavka_log_scrub_interval_ms: i64,
    kavka_self_healing: String,
    kavka_self_healing_delay_ms: i64,
    kavka_log_scrub_io_max_bytes_per_second: Option<i64>,
    kavka_metadata_log_reserve_bytes: Option<i64>,
    kavka_metrics_listener: Option<String>,
    kavka_quota_expiration_ms: i64,
    kavka_quota_throttle_time_max_ms: i32,
    kavka_unserved_features_allowed: bool,
    leader_imbalance_check_interval_seconds: i64,
    log_cleaner_backoff_ms: i64,
    log_cleaner_dedupe_buffer_size: i64,
    log_cleaner_enable: bool,
    log_cleaner_io_buffer_load_factor: f64,
    log_cleaner_io_buffer_size: i32,
    log_cleaner_io_max_bytes_per_second: f64,
    log_cleaner_threads: i32,
    log_dir_failure_timeout_ms: i64,
    log_flush_offset_checkpoint_interval_ms: i32,
    log_flush_scheduler_interval_ms: i64,
    log_flush_start_offset_checkpoint_interval_ms: i32,
    log_initial_task_delay_ms: i64,
    log_retention_check_interval_ms: i64,
    log_segment_delete_delay_ms: i64,
    max_connections: i32,
    max_connections_per_ip: i32,
    max_connections_per_ip_overrides: String,
    max_incremental_fetch_session_cache_slots: i32,
    max_request_partition_size_limit: i32,
    message_max_bytes: i32,
    metadata_log_max_record_bytes_between_snapshots: i64,
    metadata_log_max_snapshot_interval_ms: i64,
    metadata_log_segment_bytes: i32,
    metadata_log_segment_ms: i64,
    metadata_max_idle_interval_ms: i32,
    metadata_max_retention_bytes: i64,
    metadata_max_retention_ms: i64,
    min_insync_replicas: i32,
    num_io_threads: i32,
    num_network_threads: i32,
    num_partitions: i32,
    num_recovery_threads_per_data_dir: i32,
    num_replica_alter_log_dirs_threads: Option<i32>,
    num_replica_fetchers: i32,
    offset_metadata_max_bytes: i32,
    offsets_commit_timeout_ms: i32,
    offsets_load_buffer_size: i32,
    offsets_retention_check_interval_ms: i64,
    offsets_retention_minutes: i32,
    offsets_topic_compression_codec: i32,
    offsets_topic_num_partitions: i32,
    offsets_topic_replication_factor: i16,
    offsets_topic_segment_bytes: i32,
    producer_id_expiration_check_interval_ms: i32,
    producer_id_expiration_ms: i32,
    queued_max_request_bytes: i64,
    queued_max_requests: i32,
    quota_window_num: i32,
    quota_window_size_seconds: i32,
    replica_fetch_backoff_ms: i32,
    replica_fetch_max_bytes: i32,
    replica_fetch_min_bytes: i32,
    replica_fetch_response_max_bytes: i32,
    replica_fetch_wait_max_ms: i32,
    replica_high_watermark_checkpoint_interval_ms: i64,
    replica_lag_time_max_ms: i64,
    replica_selector_class: Option<String>,
    replica_socket_receive_buffer_bytes: i32,
    replica_socket_timeout_ms: i32,
    replication_quota_window_num: i32,
    replication_quota_window_size_seconds: i32,
    request_timeout_ms: i32,
    server_max_startup_time_ms: i64,
    share_coordinator_cold_partition_snapshot_interval_ms: i32,
    share_coordinator_load_buffer_size: i32,
    share_coordinator_snapshot_update_records_per_snapshot: i32,
    share_coordinator_state_topic_compression_codec: i32,
    share_coordinator_state_topic_min_isr: i16,
    share_coordinator_state_topic_num_partitions: i32,
    share_coordinator_state_topic_prune_interval_ms: i32,
    share_coordinator_state_topic_replication_factor: i16,
    share_coordinator_state_topic_segment_bytes: i32,
    share_coordinator_write_timeout_ms: i32,
    socket_connection_setup_timeout_max_ms: i64,
    socket_connection_setup_timeout_ms: i64,
    socket_listen_backlog_size: i32,
    socket_receive_buffer_bytes: i32,
    socket_request_max_bytes: i32,
    socket_send_buffer_bytes: i32,
    telemetry_max_bytes: i32,
    transaction_abort_timed_out_transaction_cleanup_interval_ms: i32,
    transaction_max_timeout_ms: i32,
    transaction_partition_verification_enable: bool,
    transaction_remove_expired_transaction_cleanup_interval_ms: i32,
    transaction_state_log_load_buffer_size: i32,
    transaction_state_log_min_isr: i32,
    transaction_state_log_num_partitions: i32,
    transaction_state_log_replication_factor: i16,
    transaction_state_log_segment_bytes: i32,
    transactional_id_expiration_ms: i32,
    unclean_leader_election_enable: bool,
    unclean_leader_election_interval_ms: i64,
}

impl std::fmt::Debug for KafkaConfig {
    /// Prints only a few fields, because others may hold secrets.
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter
            .debug_struct("KafkaConfig")
            .field("node_id", &self.node_id)
            .field("process_roles", &self.process_roles)
            .field("listeners", &self.listeners)
            .field("log_dirs", &self.log_dirs)
            .finish_non_exhaustive()
    }
}

pub(super) fn key_of_field(field: &str) -> String {
    field.replace('_', ".")
}

/// The values as they were written, for each source.
#[derive(Clone, PartialEq, Default)]
struct Sources {
    file: BTreeMap<String, String>,
    /// The defaults for all brokers, from the metadata log.
    dynamic_default: BTreeMap<String, String>,
    /// The configs of this broker, from the metadata log.
    dynamic_broker: BTreeMap<String, String>,
}

impl Sources {
    fn get(&self, key: &str) -> Option<&str> {
        [&self.dynamic_broker, &self.dynamic_default, &self.file]
            .into_iter()
            .find_map(|source| source.get(key))
            .map(String::as_str)
    }

    fn value(&self, key: &str) -> Result<ConfigValue, ConfigError> {
        let definition = ConfigDefinition::broker()
            .get(key)
            .ok_or_else(|| ConfigError::rule(format!("Unknown broker config name: {key}")))?;
        match self.get(key) {
            Some(text) => value::parse(definition, text),
            None => value::default_of(definition),
        }
    }

    fn typed<T: FromConfigValue>(&self, key: &str) -> Result<T, ConfigError> {
        let value = self.value(key)?;
        T::from_config_value(&value)
            .ok_or_else(|| ConfigError::invalid(key, format!("{value:?}"), "a value of another type"))
    }
}

impl KafkaConfig {
    /// Reads `path`, or takes [`development_properties`] without one, and applies `overrides`.
    pub fn load(path: Option<&Path>, overrides: &[(String, String)]) -> Result<Self, ConfigError> {
        let mut properties = match path {
            Some(path) => properties::read(path)?,
            None => development_properties(),
        };
        properties.extend(overrides.iter().cloned());
        Self::from_properties(properties)
    }

    pub fn development_defaults() -> Result<Self, ConfigError> {
        Self::from_properties(development_properties())
    }

    /// The development defaults with overrides, for tests.
    pub fn development_with(overrides: &[(&str, &str)]) -> Result<Self, ConfigError> {
        let mut properties = development_properties();
        properties.extend(
            overrides
                .iter()
                .map(|(key, text)| ((*key).to_owned(), (*text).to_owned())),
        );
        Self::from_properties(properties)
    }

    /// Checks `properties` as Kafka does at start.
    pub fn from_properties(properties: BTreeMap<String, String>) -> Result<Self, ConfigError> {
        let providers = ConfigProviders::declared_in(&properties)?;
        // Values from Kubernetes Secrets are allowed only for keys that a node never shows.
        let with_secrets = providers.keys_with_secrets(&properties);
        for key in &with_secrets {
            secrets::check_hidden(key)?;
        }
        providers.refuse_unknown_variables(&properties, support::is_password)?;
        // Variables such as `${file:path:key}` are replaced in the values of all keys.
        let properties = providers.resolve(&properties, |_| true)?;
        Self::from_file_properties(&properties)
            .map_err(|error| for_operator(error, &properties, &with_secrets))
    }

    /// Holds a client's properties for [`super::ListenerSettings`]. The fields of a node stay empty.
    pub fn of_client(properties: &BTreeMap<String, String>) -> Result<Self, ConfigError> {
        let mut config = Self::default();
        config.sources.file = ConfigProviders::declared_in(properties)?.resolve(properties, |_| true)?;
        Ok(config)
    }

    fn from_file_properties(properties: &BTreeMap<String, String>) -> Result<Self, ConfigError> {
        support::refuse_zookeeper(properties)?;
        // This checks every known key, also those that have no field and are parsed only when they are used.
        for (name, text) in properties {
            if let Some(key) = ConfigDefinition::broker().get(name) {
                value::parse(key, text)?;
            }
        }
        let mut sources = Sources {
            file: properties.clone(),
            ..Sources::default()
        };
        adopt_broker_id(&mut sources)?;
        Self::from_sources(sources)
    }

    /// Like [`Self::with_dynamic`], but it lets the protocols of listeners change.
    pub(super) fn with_dynamic_unchecked(
        &self,
        dynamic_default: &BTreeMap<String, String>,
        dynamic_broker: &BTreeMap<String, String>,
    ) -> Result<Self, ConfigError> {
        let providers = ConfigProviders::declared_in(&self.sources.file)?;
        // A dynamic password must not name a Kubernetes Secret. The pod may read the Secrets of all nodes, so
        // a client could make this node use that of another.
        let with_secrets = providers.keys_with_secrets(dynamic_broker);
        if let Some(key) = with_secrets.iter().find(|key| support::is_password(key)) {
            return Err(ConfigError::rule(format!(
                "Secrets are read only when a node starts, so {key} can name one only in the node's file."
            )));
        }
        providers.refuse_unknown_variables(dynamic_broker, |key| key.ends_with("sasl.jaas.config"))?;
        Self::from_sources(Sources {
            file: self.sources.file.clone(),
            dynamic_default: dynamic_default.clone(),
            // Variables are replaced only in passwords, which DescribeConfigs hides. In any other key, a
            // client could use one to read the node's files.
            dynamic_broker: providers.resolve(dynamic_broker, support::is_password)?,
        })
    }

    /// Combines this node's file with other dynamic configs, and checks the result.
    pub fn with_dynamic(
        &self,
        dynamic_default: &BTreeMap<String, String>,
        dynamic_broker: &BTreeMap<String, String>,
    ) -> Result<Self, ConfigError> {
        let changed = self.with_dynamic_unchecked(dynamic_default, dynamic_broker)?;
        // A running listener keeps its security protocol, so the configuration must not claim another. If
        // `listeners` is set dynamically, a listener may have been removed and added again with another
        // protocol. Then only the listeners that cannot be removed (`is_fixed`) are checked: the advertised
        // ones and the quorum's.
        let has_dynamic_listeners = dynamic_broker.contains_key(listener_changes::LISTENERS);
        let keeps_protocol = |name: &str| !has_dynamic_listeners || listener_changes::is_fixed(self, name);
        listener_changes::check_protocols(self, &changed, keeps_protocol).map_err(ConfigError::rule)?;
        Ok(changed)
    }

    /// The configuration that the file alone gives.
    pub fn without_dynamic(&self) -> Result<Self, ConfigError> {
        Self::from_sources(Sources {
            file: self.sources.file.clone(),
            ..Sources::default()
        })
    }

    /// The configuration that the file would give with one more line.
    pub(super) fn with_line(&self, key: &str, text: String) -> Result<Self, ConfigError> {
        let mut file = self.sources.file.clone();
        file.insert(key.to_owned(), text);
        Self::from_sources(Sources {
            file,
            ..Sources::default()
        })
    }

    fn from_sources(sources: Sources) -> Result<Self, ConfigError> {
        let mut config = Self::with_plain_fields(sources)?;
        config.derive_fields()?;
        config.check()?;
        support::refuse_unsupported(&config)?;
        Ok(config)
    }

    /// The text that is set for `key`, if any. Dynamic configs win over the file.
    pub fn original(&self, key: &str) -> Option<&str> {
        self.sources.get(key)
    }

    /// The value in force of any key, including those that have no field.
    pub fn get<T: FromConfigValue>(&self, key: &str) -> Result<T, ConfigError> {
        self.sources.typed(key)
    }

    /// Everything the file and the command line set.
    pub fn file_properties(&self) -> &BTreeMap<String, String> {
        &self.sources.file
    }

    pub fn dynamic_default(&self) -> &BTreeMap<String, String> {
        &self.sources.dynamic_default
    }

    pub fn dynamic_broker(&self) -> &BTreeMap<String, String> {
        &self.sources.dynamic_broker
    }

    pub fn is_broker(&self) -> bool {
        self.process_roles.contains(&ProcessRole::Broker)
    }

    /// True if new controllers form their first quorum by themselves, without a list of initial voters.
    pub fn auto_founds_quorum(&self) -> bool {
        self.get("kavka.quorum.auto.found.enable").unwrap_or(false)
    }

    pub fn offers_client_metrics(&self) -> bool {
        self.get("kavka.client.metrics.enable").unwrap_or(true)
    }

    pub fn is_controller(&self) -> bool {
        self.process_roles.contains(&ProcessRole::Controller)
    }

    /// Bound listeners that serve clients and brokers.
    pub fn broker_listeners(&self) -> impl Iterator<Item = &Endpoint> {
        self.listeners
            .iter()
            .filter(|endpoint| !self.controller_listener_names.contains(&endpoint.listener_name))
    }

    /// Bound listeners that serve the quorum.
    pub fn controller_listeners(&self) -> impl Iterator<Item = &Endpoint> {
        self.listeners
            .iter()
            .filter(|endpoint| self.controller_listener_names.contains(&endpoint.listener_name))
    }

    /// The listener by which this node reaches controllers: the first of `controller.listener.names`.
    pub fn controller_listener_name(&self) -> &str {
        self.controller_listener_names.first().map_or("", String::as_str)
    }

    /// Those of `log_dirs` that get no new replicas (KIP-1066).
    pub fn cordoned_log_dirs(&self) -> Vec<PathBuf> {
        // The value was checked when the configuration was built.
        let named: Vec<String> = self.get("cordoned.log.dirs").unwrap_or_default();
        let is_named = |dir: &&PathBuf| {
            named
                .iter()
                .any(|name| name == "*" || dir.as_os_str() == name.as_str())
        };
        self.log_dirs.iter().filter(is_named).cloned().collect()
    }

    /// The warnings to log at start.
    pub fn warnings(&self) -> Vec<String> {
        crate::warnings::of_file(self)
    }
}

/// The configuration of `kavka` without a file: a node of both roles that only this machine can reach.
pub fn development_properties() -> BTreeMap<String, String> {
    [
        ("process.roles", "broker,controller"),
        ("node.id", "1"),
        ("controller.quorum.bootstrap.servers", "localhost:9093"),
        (
            "listeners",
            "PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093",
        ),
        ("controller.listener.names", "CONTROLLER"),
        ("log.dirs", "./kavka-data"),
        ("offsets.topic.replication.factor", "1"),
        ("transaction.state.log.replication.factor", "1"),
        ("transaction.state.log.min.isr", "1"),
        ("share.coordinator.state.topic.replication.factor", "1"),
        ("share.coordinator.state.topic.min.isr", "1"),
    ]
    .into_iter()
    .map(|(key, text)| (key.to_owned(), text.to_owned()))
    .collect()
}

/// Removes a value that came from a Secret from the error. Otherwise, if the error names a key whose value
/// has a shell's quotes or comment in it, adds a hint that says so.
fn for_operator(
    error: ConfigError,
    properties: &BTreeMap<String, String>,
    keys_with_secrets: &[String],
) -> ConfigError {
    let of_secrets = properties
        .iter()
        .filter(|(key, _)| keys_with_secrets.contains(key));
    if let Some(without_secret) = secrets::without_values(&error, of_secrets) {
        return without_secret;
    }
    let message = error.to_string();
    let mut named = properties.iter().filter(|(key, _)| message.contains(*key));
    match named.find_map(|(key, value)| properties::syntax_hint(key, value)) {
        Some(hint) => ConfigError::rule(format!("{message} ({hint})")),
        None => error,
    }
}

/// `broker.id` is the old name of `node.id`. The two must agree, and DescribeConfigs shows both.
fn adopt_broker_id(sources: &mut Sources) -> Result<(), ConfigError> {
    let (node_id, broker_id) = (sources.file.get("node.id"), sources.file.get("broker.id"));
    match (node_id, broker_id) {
        (Some(node_id), Some(broker_id)) if node_id.trim() != broker_id.trim() => Err(ConfigError::rule(
            "`node.id` and `broker.id` must be set to the same value. `broker.id` is deprecated, please use \
             `node.id` instead.",
        )),
        (None, None) => Ok(()),
        (Some(id), _) | (None, Some(id)) => {
            let id = id.clone();
            sources.file.insert("node.id".to_owned(), id.clone());
            sources.file.insert("broker.id".to_owned(), id);
            Ok(())
        }
    }
}

impl KafkaConfig {
    /// Fills the fields that depend on several keys. A later one may use an earlier one.
    fn derive_fields(&mut self) -> Result<(), ConfigError> {
        let sources = &self.sources;
        let list = |key: &str| sources.typed::<Vec<String>>(key);
        for (name, role) in [
            ("broker", ProcessRole::Broker),
            ("controller", ProcessRole::Controller),
        ] {
            if list("process.roles")?.iter().any(|given| given == name) {
                self.process_roles.push(role);
            }
        }
        let names = list("controller.listener.names")?;
        self.controller_listener_names = value::distinct(names.iter().map(|name| name.to_uppercase()));
        let map = security_protocol_map(sources, &self.controller_listener_names)?;
        self.listeners = listeners::parse_endpoints("listeners", &list("listeners")?, &map)?;
        listeners::require_different_ports("listeners", &self.listeners)?;
        self.controller_quorum_voters = listeners::parse_quorum_voters(&list("controller.quorum.voters")?)?;
        self.controller_quorum_bootstrap_servers =
            listeners::parse_bootstrap_servers(&list("controller.quorum.bootstrap.servers")?)?;
        self.derive_advertised_listeners(&map)?;
        self.log_dirs = log_dirs(&self.sources)?;
        self.metadata_log_dir = match self.sources.typed::<Option<String>>("metadata.log.dir")? {
            Some(dir) => dir.into(),
            None => self.log_dirs.first().cloned().unwrap_or_default(),
        };
        self.inter_broker_listener_name = inter_broker_listener_name(&self.sources, &map)?;
        self.listener_security_protocol_map = map;
        // The defaults for topics are the configs of a topic without overrides.
        self.log_config = LogConfig::from_overrides(self, &BTreeMap::new())?;
        self.schema_checks = CheckLists::of(self)?;
        Ok(())
    }

    fn derive_advertised_listeners(&mut self, map: &SecurityProtocolMap) -> Result<(), ConfigError> {
        let entries: Option<Vec<String>> = self.sources.typed("advertised.listeners")?;
        let advertised =
            listeners::parse_endpoints("advertised.listeners", &entries.unwrap_or_default(), map)?;
        if self.is_controller() {
            let names = self.controller_listener_names.iter();
            let endpoints = names.filter_map(|name| self.advertised_controller(name, &advertised));
            self.advertised_controller_listeners = endpoints.collect();
        }
        self.advertised_broker_listeners = match advertised.is_empty() {
            true => self.listeners.clone(),
            false => advertised,
        };
        self.advertised_broker_listeners
            .retain(|endpoint| !self.controller_listener_names.contains(&endpoint.listener_name));
        Ok(())
    }

    /// The address of a controller listener. It comes from `advertised.listeners`, else from the static
    /// voters (for the first controller listener only), else from `listeners`.
    fn advertised_controller(&self, name: &str, advertised: &[Endpoint]) -> Option<Endpoint> {
        let has_name = |endpoint: &&Endpoint| endpoint.listener_name == name;
        if let Some(endpoint) = advertised.iter().find(has_name) {
            return Some(endpoint.clone());
        }
        let mut endpoint = self.listeners.iter().find(has_name)?.clone();
        let mut voters = self.controller_quorum_voters.iter();
        if name == self.controller_listener_name()
            && let Some(voter) = voters.find(|voter| voter.id == self.node_id)
        {
            (endpoint.host, endpoint.port) = (voter.host.clone(), voter.port);
        } else if endpoint.host == "0.0.0.0" {
            // Nobody can connect to that address. An empty host is later replaced by the machine's name.
            endpoint.host.clear();
        }
        Some(endpoint)
    }
}

/// If no map is set and only PLAINTEXT is in use, controller listeners are PLAINTEXT too.
fn security_protocol_map(
    sources: &Sources,
    controller_listener_names: &[String],
) -> Result<SecurityProtocolMap, ConfigError> {
    const KEY: &str = "listener.security.protocol.map";
    let mut map = listeners::parse_security_protocol_map(&value::split_text(&sources.typed::<String>(KEY)?))?;
    if sources.get(KEY).is_some() {
        return Ok(map);
    }
    let entries: Vec<String> = sources.typed("listeners")?;
    // The default map has the name of each protocol, so a listener named `SSL` or `SASL_SSL`, say, is
    // secured.
    let has_secured_broker_listener = entries.iter().any(|entry| {
        let name = entry.split("://").next().unwrap_or_default().to_uppercase();
        let is_secured = map.contains_key(&name) && name != "PLAINTEXT";
        is_secured && !controller_listener_names.contains(&name)
    });
    let protocol: String = sources.typed("security.inter.broker.protocol")?;
    if !has_secured_broker_listener && protocol == "PLAINTEXT" {
        for name in controller_listener_names {
            map.entry(name.clone()).or_insert(SecurityProtocol::Plaintext);
        }
    }
    Ok(map)
}

fn inter_broker_listener_name(sources: &Sources, map: &SecurityProtocolMap) -> Result<String, ConfigError> {
    let name: Option<String> = sources.typed("inter.broker.listener.name")?;
    match name {
        Some(_) if sources.get("security.inter.broker.protocol").is_some() => Err(ConfigError::rule(
            "Only one of inter.broker.listener.name and security.inter.broker.protocol should be set.",
        )),
        Some(name) if !map.contains_key(&name.to_uppercase()) => Err(ConfigError::rule(format!(
            "Listener with name {} defined in inter.broker.listener.name not found in \
             listener.security.protocol.map.",
            name.to_uppercase()
        ))),
        Some(name) => Ok(name.to_uppercase()),
        None => sources.typed("security.inter.broker.protocol"),
    }
}

fn log_dirs(sources: &Sources) -> Result<Vec<PathBuf>, ConfigError> {
    let dirs = match sources.typed::<Option<Vec<String>>>("log.dirs")? {
        Some(dirs) => dirs,
        None => sources.typed("log.dir")?,
    };
    Ok(dirs.into_iter().map(PathBuf::from).collect())
}

#[cfg(test)]
#[path = "kafka_config_test.rs"]
mod kafka_config_test;
