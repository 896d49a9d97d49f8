//! The rules that relate several keys to each other (Kafka's `KafkaConfig.validateValues`).

use super::listeners::LISTENER_LIMITS;
use super::topic_guards::check_spelling;
use super::topic_guards::topic_rules::{NAME_PATTERN, check_rule};
use super::{ConfigError, KafkaConfig, ListenerSettings, group_config};

/// The ids of none, gzip, snappy, lz4 and zstd.
const COMPRESSION_IDS: std::ops::RangeInclusive<i32> = 0..=4;

macro_rules! require {
    ($condition:expr, $($message:tt)*) => {
        let holds: bool = $condition;
        if !holds {
            return Err(ConfigError::Requirement { message: format!($($message)*) });
        }
    };
}

impl KafkaConfig {
    pub(super) fn check(&self) -> Result<(), ConfigError> {
        self.check_topic_defaults()?;
        for (key, text) in self.file_properties() {
            check_spelling(key, text, "")?;
        }
        if let Some(pattern) = self.file_properties().get(NAME_PATTERN) {
            check_rule(NAME_PATTERN, pattern)?;
        }
        let in_file = self.file_properties().get("kavka.maintenance.brokers");
        require!(
            in_file.is_none_or(|list| list.trim().is_empty()),
            "kavka.maintenance.brokers cannot be set in a node's file. Use kavka maintenance --node ID."
        );
        group_config::check_node_keys(self)?;
        self.check_listener_limits()?;
        self.check_log_cleaner()?;
        self.check_replica_fetches()?;
        self.check_quorum()?;
        self.check_listeners()?;
        self.check_connections()?;
        self.check_groups()?;
        self.check_log_dirs()
    }

    fn check_topic_defaults(&self) -> Result<(), ConfigError> {
        let log = &self.log_config;
        require!(
            log.segment_ms >= 1,
            "log.roll.ms must be greater than or equal to 1"
        );
        require!(
            log.segment_jitter_ms >= 0,
            "log.roll.jitter.ms must be greater than or equal to 0"
        );
        require!(
            log.retention_ms >= 1 || log.retention_ms == -1,
            "log.retention.ms must be unlimited (-1) or, greater than or equal to 1"
        );
        Ok(())
    }

    /// Reading a listener's limits checks their type and range.
    fn check_listener_limits(&self) -> Result<(), ConfigError> {
        for endpoint in &self.listeners {
            for key in LISTENER_LIMITS {
                ListenerSettings::new(self, &endpoint.listener_name).get::<i32>(key)?;
            }
        }
        Ok(())
    }

    fn check_log_cleaner(&self) -> Result<(), ConfigError> {
        let cleaner_threads: i32 = self.get("log.cleaner.threads")?;
        require!(
            cleaner_threads >= 1,
            "log.cleaner.threads must be at least 1, not 0"
        );
        let dedupe_buffer_size: i64 = self.get("log.cleaner.dedupe.buffer.size")?;
        require!(
            dedupe_buffer_size / i64::from(cleaner_threads) > 1024 * 1024,
            "log.cleaner.dedupe.buffer.size must be at least 1MB per cleaner thread."
        );
        Ok(())
    }

    fn check_replica_fetches(&self) -> Result<(), ConfigError> {
        require!(
            self.replica_fetch_wait_max_ms <= self.replica_socket_timeout_ms,
            "replica.socket.timeout.ms should always be at least replica.fetch.wait.max.ms to \
             prevent unnecessary socket timeouts"
        );
        require!(
            i64::from(self.replica_fetch_wait_max_ms) <= self.replica_lag_time_max_ms,
            "replica.fetch.wait.max.ms should always be less than or equal to \
             replica.lag.time.max.ms to prevent frequent changes in ISR"
        );
        Ok(())
    }

    fn check_quorum(&self) -> Result<(), ConfigError> {
        let voter_ids: Vec<i32> = self
            .controller_quorum_voters
            .iter()
            .map(|voter| voter.id)
            .collect();
        let ids: Vec<String> = voter_ids.iter().map(i32::to_string).collect();
        require!(
            !voter_ids.is_empty() || !self.controller_quorum_bootstrap_servers.is_empty(),
            "If using process.roles, either controller.quorum.bootstrap.servers must contain the set \
             of bootstrap controllers or controller.quorum.voters must contain a parseable set of \
             controllers."
        );
        if self.is_controller() {
            require!(
                voter_ids.is_empty() || voter_ids.contains(&self.node_id),
                "If process.roles contains the 'controller' role, the node id {} must be included in the \
             set of voters controller.quorum.voters=Set({})",
                self.node_id,
                ids.join(", ")
            );
            Ok(())
        } else {
            require!(
                !voter_ids.contains(&self.node_id),
                "If process.roles contains just the 'broker' role, the node id {} must not be included \
             in the set of voters controller.quorum.voters=Set({})",
                self.node_id,
                ids.join(", ")
            );
            require!(
                !self.controller_quorum_auto_join_enable,
                "controller.quorum.auto.join.enable is only supported when process.roles contains the \
             'controller' role."
            );
            Ok(())
        }
    }

    fn check_listeners(&self) -> Result<(), ConfigError> {
        let bound: Vec<&str> = self
            .listeners
            .iter()
            .map(|endpoint| endpoint.listener_name.as_str())
            .collect();
        if self.is_controller() {
            self.check_listeners_of_controller(&bound)?;
        } else {
            self.check_listeners_of_broker_only()?;
        }
        if self.is_broker() {
            self.check_advertised_broker_listeners(&bound)?;
        }
        let mut advertised = self
            .advertised_broker_listeners
            .iter()
            .chain(&self.advertised_controller_listeners);
        require!(
            advertised.all(|endpoint| endpoint.host != "0.0.0.0"),
            "advertised.listeners cannot use the nonroutable meta-address 0.0.0.0. Use a routable IP \
             address."
        );
        self.check_early_start_listeners(&bound)
    }

    /// `bound` has the names in `listeners`.
    fn check_listeners_of_controller(&self, bound: &[&str]) -> Result<(), ConfigError> {
        if !self.is_broker() {
            require!(
                self.broker_listeners().next().is_none(),
                "The listeners config must only contain KRaft controller listeners from \
             controller.listener.names when process.roles=controller"
            );
        }
        require!(
            !self.advertised_controller_listeners.is_empty(),
            "controller.listener.names must contain at least one value appearing in the 'listeners' \
             configuration when running the KRaft controller role"
        );
        require!(
            self.controller_listener_names
                .iter()
                .all(|name| bound.contains(&name.as_str())),
            "controller.listener.names must only contain values appearing in the 'listeners' \
             configuration when running the KRaft controller role"
        );
        Ok(())
    }

    fn check_listeners_of_broker_only(&self) -> Result<(), ConfigError> {
        require!(
            self.controller_listeners().next().is_none(),
            "controller.listener.names must not contain a value appearing in the 'listeners' \
             configuration when running KRaft with just the broker role"
        );
        for name in &self.controller_listener_names {
            require!(
                self.listener_security_protocol_map.contains_key(name),
                "Controller listener with name {name} defined in controller.listener.names not found in \
             listener.security.protocol.map  (an explicit security mapping for each controller \
             listener is required if listener.security.protocol.map is non-empty, or if there are \
             security protocols other than PLAINTEXT in use)"
            );
        }
        Ok(())
    }

    fn check_advertised_broker_listeners(&self, bound: &[&str]) -> Result<(), ConfigError> {
        let advertised: Vec<&str> = self
            .advertised_broker_listeners
            .iter()
            .map(|endpoint| endpoint.listener_name.as_str())
            .collect();
        require!(
            !advertised.is_empty(),
            "There must be at least one broker advertised listener. Perhaps all listeners appear in \
             controller.listener.names?"
        );
        require!(
            advertised.contains(&self.inter_broker_listener_name.as_str()),
            "inter.broker.listener.name must be a listener name defined in advertised.listeners. The \
             valid options based on currently configured listeners are {}",
            advertised.join(",")
        );
        require!(
            advertised.iter().all(|name| bound.contains(name)),
            "advertised.listeners listener names must be equal to or a subset of the ones defined in \
             listeners. Found {}. The valid options based on the current configuration are {}",
            advertised.join(","),
            bound.join(",")
        );
        Ok(())
    }

    fn check_early_start_listeners(&self, bound: &[&str]) -> Result<(), ConfigError> {
        let early: Option<Vec<String>> = self.get("early.start.listeners")?;
        for name in early.unwrap_or_default().iter().map(|name| name.to_uppercase()) {
            require!(
                bound.contains(&name.as_str()) || self.controller_listener_names.contains(&name),
                "early.start.listeners contains listener {name}, but this is not contained in listeners \
             or controller.listener.names"
            );
        }
        Ok(())
    }

    fn check_connections(&self) -> Result<(), ConfigError> {
        let queued = self.queued_max_request_bytes;
        require!(
            queued <= 0 || queued >= i64::from(self.socket_request_max_bytes),
            "queued.max.request.bytes must be larger or equal to socket.request.max.bytes"
        );
        require!(
            self.max_connections_per_ip != 0
                || !super::value::split_text(&self.max_connections_per_ip_overrides).is_empty(),
            "max.connections.per.ip can be set to zero only if max.connections.per.ip.overrides \
             property is set."
        );
        let delay_ms: i32 = self.get("connection.failed.authentication.delay.ms")?;
        let idle_ms = self.connections_max_idle_ms;
        require!(
            idle_ms < 0 || i64::from(delay_ms) < idle_ms,
            "connection.failed.authentication.delay.ms={delay_ms} should always be less than \
             connections.max.idle.ms={idle_ms} to prevent failed authentication responses from timing \
             out"
        );
        Ok(())
    }

    fn check_groups(&self) -> Result<(), ConfigError> {
        let protocols: Vec<String> = self.get("group.coordinator.rebalance.protocols")?;
        require!(
            protocols.iter().any(|protocol| protocol == "classic"),
            "Disabling the 'classic' protocol is not supported."
        );
        require!(
            COMPRESSION_IDS.contains(&self.offsets_topic_compression_codec),
            "Unknown compression type id: {}",
            self.offsets_topic_compression_codec
        );
        Ok(())
    }

    fn check_log_dirs(&self) -> Result<(), ConfigError> {
        for (index, dir) in self.log_dirs.iter().enumerate() {
            require!(
                !self.log_dirs[..index].contains(dir),
                "log.dirs names the directory {} twice",
                dir.display()
            );
        }
        if !self.is_broker() {
            return Ok(());
        }
        let cordoned: Vec<String> = self.get("cordoned.log.dirs")?;
        let has_star = cordoned.iter().any(|dir| dir == "*");
        require!(
            !has_star || cordoned.len() == 1,
            "When cordoned.log.dirs is set to *, it must not contain other values"
        );
        // Kafka compares the texts, so `/data/` does not name `/data`.
        let missing: Vec<&str> = cordoned
            .iter()
            .map(String::as_str)
            .filter(|dir| *dir != "*" && !self.log_dirs.iter().any(|log_dir| log_dir.as_os_str() == *dir))
            .collect();
        require!(
            missing.is_empty(),
            "All entries in cordoned.log.dirs must be present in log.dirs or log.dir. Missing \
             entries : {}",
            missing.join(", ")
        );
        Ok(())
    }
}
