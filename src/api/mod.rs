//! The router, its table, and one file for each API.
//!
//! To add an API, write a file with `handle` and `impl ErrorResponse`, and add a row to `table.rs`. A handler
//! authorizes and validates the request, makes one call to a lower layer and shapes the response. Rules and
//! state live in the lower layers, and this one never touches a socket or a file.

mod authorization;
pub mod auto_topic_creation;
pub mod cluster_view;
mod committed_topics;
mod config_changes;
pub mod consumer_group_describe;
pub mod consumer_group_heartbeat;
pub mod context;
pub mod current_leader;
mod cut_off;
pub mod error_map;
pub mod fetch_response;
mod forwarding;
mod in_process;
mod repeats;
pub mod reply;
pub mod router;
pub mod table;
mod throttling;

pub mod add_offsets_to_txn;
pub mod add_partitions_to_txn;
mod add_raft_voter;
pub mod allocate_producer_ids;
pub mod alter_client_quotas;
pub mod alter_configs;
pub mod alter_partition;
pub mod alter_partition_reassignments;
pub mod alter_replica_log_dirs;
pub mod api_versions;
pub mod assign_replicas_to_dirs;
pub mod begin_quorum_epoch;
pub mod broker_heartbeat;
pub mod broker_registration;
pub mod controller_registration;
mod create_acls;
pub mod create_partitions;
pub mod create_topics;
mod delete_acls;
pub mod delete_groups;
pub mod delete_records;
pub mod delete_topics;
mod describe_acls;
pub mod describe_client_quotas;
pub mod describe_cluster;
pub mod describe_configs;
pub mod describe_groups;
pub mod describe_log_dirs;
pub mod describe_producers;
pub mod describe_quorum;
pub mod describe_topic_partitions;
pub mod describe_transactions;
pub mod elect_leaders;
pub mod end_quorum_epoch;
pub mod end_txn;
pub mod envelope;
pub mod fetch;
pub mod fetch_snapshot;
pub mod find_coordinator;
pub mod heartbeat;
pub mod incremental_alter_configs;
pub mod init_producer_id;
pub mod join_group;
pub mod leave_group;
pub mod list_config_resources;
pub mod list_groups;
pub mod list_offsets;
pub mod list_partition_reassignments;
pub mod list_transactions;
pub mod metadata;
pub mod metadata_fetch;
pub mod offset_commit;
pub mod offset_delete;
pub mod offset_fetch;
pub mod offset_for_leader_epoch;
pub mod produce;
mod produce_transaction;
mod quorum_messages;
mod remove_raft_voter;
pub mod sasl_authenticate;
pub mod sasl_handshake;
pub mod sync_group;
pub mod txn_offset_commit;
pub mod unregister_broker;
pub mod unregister_controller;
pub mod update_features;
mod update_raft_voter;
pub mod vote;
pub mod write_txn_markers;

pub use crate::protocol::ApiError;
pub use crate::security::Principal;
pub use context::{Broker, ConnectionContext, ListenerScope, RequestContext};
pub use in_process::InProcessController;
pub use reply::{Answer, ErrorResponse, Reply, ResponseFrame, ResponsePart};
pub use router::{RequestError, Router};

#[cfg(test)]
mod test_cluster;
