//! The settings of raft on this node.

use std::sync::Arc;

use uuid::Uuid;

use super::{RaftEndpoint, ReplicaKey, VoterNode, VoterSet};
use kavka_config::{KafkaConfig, LogConfig};

#[derive(Debug, Clone)]
pub struct RaftConfig {
    pub node_id: i32,
    /// `directory.id` of the metadata log dir.
    pub directory_id: Uuid,
    pub cluster_id: String,
    /// The advertised controller listeners. A node that is only a broker has none.
    pub listeners: Vec<RaftEndpoint>,
    /// `controller.quorum.voters`; empty with a dynamic quorum.
    pub static_voters: Vec<(i32, RaftEndpoint)>,
    pub bootstrap_servers: Vec<RaftEndpoint>,
    /// The first of `controller.listener.names`. This node reaches the voters by it.
    pub listener_name: Arc<str>,
    /// A node without the controller role is always an observer.
    pub is_controller: bool,
    pub auto_join: bool,
    pub request_timeout_ms: i64,
    pub retry_backoff_ms: i64,
    pub fetch_max_bytes: i32,
    pub fetch_snapshot_max_bytes: i32,
    pub election_timeout_ms: i64,
    pub fetch_timeout_ms: i64,
    pub election_backoff_max_ms: i64,
    pub metadata_max_retention_bytes: i64,
    pub metadata_max_retention_ms: i64,
    /// How often retention is applied. Kafka has no setting for it.
    pub retention_check_interval_ms: i64,
    /// The seed of the election timeouts.
    pub seed: u64,
    #[cfg(any(test, feature = "testing"))]
    pub planted_bug: Option<PlantedBug>,
}

/// Mistakes that the simulation switches on to prove that it finds them.
#[cfg(any(test, feature = "testing"))]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PlantedBug {
    OldEpochIsCommittedByCounting,
    VoteIsNotPersisted,
    FilesAreNotInspected,
    NoProbation,
}

impl RaftConfig {
    /// Uses Kafka's default settings.
    pub fn new(node_id: i32, directory_id: Uuid, cluster_id: impl Into<String>) -> Self {
        Self {
            node_id,
            directory_id,
            cluster_id: cluster_id.into(),
            listeners: Vec::new(),
            static_voters: Vec::new(),
            bootstrap_servers: Vec::new(),
            listener_name: "CONTROLLER".into(),
            is_controller: true,
            auto_join: false,
            request_timeout_ms: 2000,
            retry_backoff_ms: 20,
            fetch_max_bytes: 1024 * 1024,
            fetch_snapshot_max_bytes: 1024 * 1024,
            election_timeout_ms: 1000,
            fetch_timeout_ms: 2000,
            election_backoff_max_ms: 1000,
            metadata_max_retention_bytes: 100 * 1024 * 1024,
            metadata_max_retention_ms: 7 * 24 * 3_600_000,
            retention_check_interval_ms: 60_000,
            seed: fastrand::u64(..),
            #[cfg(any(test, feature = "testing"))]
            planted_bug: None,
        }
    }

    pub(crate) fn static_voter_set(&self) -> VoterSet {
        VoterSet::new(self.static_voters.iter().map(|(id, endpoint)| VoterNode {
            key: ReplicaKey {
                id: *id,
                directory_id: None,
            },
            endpoints: vec![endpoint.clone()],
            min_kraft_version: 0,
            max_kraft_version: 0,
        }))
    }

    /// `directory_id` is that of `metadata_log_dir`.
    pub fn from_config(config: &KafkaConfig, directory_id: Uuid, cluster_id: impl Into<String>) -> Self {
        // Static voters and bootstrap servers are addresses of the first controller listener.
        let quorum_listener = config.controller_listener_name();
        let listeners = config
            .advertised_controller_listeners
            .iter()
            .map(|listener| RaftEndpoint::new(&listener.listener_name, &listener.host, listener.port))
            .collect();
        let static_voters = config
            .controller_quorum_voters
            .iter()
            .map(|voter| {
                (
                    voter.id,
                    RaftEndpoint::new(quorum_listener, &voter.host, voter.port),
                )
            })
            .collect();
        Self {
            listeners,
            static_voters,
            bootstrap_servers: config
                .controller_quorum_bootstrap_servers
                .iter()
                .map(|(host, port)| RaftEndpoint::new(quorum_listener, host, *port))
                .collect(),
            listener_name: quorum_listener.into(),
            is_controller: config.is_controller(),
            auto_join: config.controller_quorum_auto_join_enable,
            request_timeout_ms: config.controller_quorum_request_timeout_ms.into(),
            retry_backoff_ms: config.controller_quorum_retry_backoff_ms.into(),
            // An answer is appended as a whole, so it must fit into a segment.
            fetch_max_bytes: config
                .controller_quorum_fetch_max_bytes
                .min(metadata_log_config(config).segment_bytes),
            fetch_snapshot_max_bytes: config.controller_quorum_fetch_snapshot_max_bytes,
            election_timeout_ms: config.controller_quorum_election_timeout_ms.into(),
            fetch_timeout_ms: config.controller_quorum_fetch_timeout_ms.into(),
            election_backoff_max_ms: config.controller_quorum_election_backoff_max_ms.into(),
            metadata_max_retention_bytes: config.metadata_max_retention_bytes,
            metadata_max_retention_ms: config.metadata_max_retention_ms,
            ..Self::new(config.node_id, directory_id, cluster_id)
        }
    }
}

/// The log's own retention is off, because only a snapshot allows records to be deleted.
pub fn metadata_log_config(config: &KafkaConfig) -> LogConfig {
    LogConfig {
        max_message_bytes: config.internal_metadata_max_batch_size_in_bytes,
        segment_bytes: config
            .internal_metadata_log_segment_bytes
            .unwrap_or(config.metadata_log_segment_bytes),
        // Kafka refuses a value below 1, with which each append would begin a new segment.
        segment_ms: match config.metadata_log_segment_ms {
            ..1 => i64::MAX,
            segment_ms => segment_ms,
        },
        file_delete_delay_ms: config.internal_metadata_delete_delay_millis,
        retention_ms: -1,
        retention_bytes: -1,
        ..LogConfig::default()
    }
}

#[cfg(test)]
#[path = "config_test.rs"]
mod config_test;
