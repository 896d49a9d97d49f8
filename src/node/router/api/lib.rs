//! The router, its table, and one file for each API.
//!
//! To add an API, write a file with `handle` and `impl ErrorResponse` in one of the folders below, name it in
//! that folder's `mod.rs`, and add a row to `table.rs`. A handler authorizes and validates the request, makes
//! one call to a lower layer and shapes the response. Rules and state live in the lower layers, and this one
//! never touches a socket or a file.
//!
//! | folder | handlers |
//! | --- | --- |
//! | `records/` | produce, fetch, offsets of logs, deletion of records |
//! | `groups/` | members of groups, committed offsets, the search for a coordinator |
//! | `share/` | share groups: their members, their administration and their stored state |
//! | `transactions/` | producer ids, transactions and their markers |
//! | `topics/` | metadata, creation and deletion, leaders, reassignments, log directories |
//! | `configs/` | configs and quotas |
//! | `security/` | logins, ACLs, SCRAM users, delegation tokens |
//! | `cluster/` | versions and features, envelopes, what nodes tell the active controller |
//! | `quorum/` | KRaft |
//! | `clients/` | the metrics that clients push |
//! | `changes/` | no handlers, but what the audit trail gets of each request that is a change |
//!
//! The other modules are the machinery. Each imports only those listed below it, and only `table` imports
//! handlers.
//!
//! ```text
//! in_process, before_login      entries for this node's own broker, and for a client that is not logged in
//! router                        frame -> row of the table -> response
//! table                         every API with its versions, listeners and handler
//! pipeline/                     what happens to every request around its handler
//! row                           the type of a row
//! reply                         what a handler returns
//! context                       what a handler gets: the node's services, the connection, the header
//! request, topics_in_creation   the decoding of a frame; the topics that are being created on first use
//! refused, listener_use         what the node has refused; the listeners at which no client works
//! unsent                        the records that a share fetch has acquired, until its answer is written
//! error_map                     the error codes for the errors of lower layers
//! request_error                 why a connection is closed
//! ```

mod before_login;
mod changes;
pub(crate) mod clients;
pub mod cluster;
pub(crate) mod configs;
pub mod context;
pub(crate) mod groups;
mod in_process;
mod listener_use;
pub(crate) mod pipeline;
pub(crate) mod quorum;
pub(crate) mod records;
mod refused;
pub mod reply;
mod request;
mod request_error;
pub mod router;
mod row;
pub(crate) mod security;
pub(crate) mod share;
pub mod table;
pub(crate) mod topics;
mod topics_in_creation;
pub(crate) mod transactions;
mod unsent;

// Programs that use this crate know these modules without their folders, as in `kavka::api::produce`.
pub use cluster::{
    alter_partition, api_versions, assign_replicas_to_dirs, broker_heartbeat, broker_registration,
    controller_registration, describe_cluster, envelope, unregister_broker, unregister_controller,
    update_features,
};
pub use configs::{
    alter_client_quotas, alter_configs, describe_client_quotas, describe_configs, incremental_alter_configs,
    list_config_resources,
};
pub use groups::{
    consumer_group_describe, consumer_group_heartbeat, delete_groups, describe_groups, find_coordinator,
    heartbeat, join_group, leave_group, list_groups, offset_commit, offset_delete, offset_fetch, sync_group,
};
pub use quorum::{
    begin_quorum_epoch, describe_quorum, end_quorum_epoch, fetch_snapshot, metadata_fetch, vote,
};
pub use records::{
    current_leader, delete_records, describe_producers, fetch, fetch_response, list_offsets,
    offset_for_leader_epoch, produce,
};
pub use security::{sasl_authenticate, sasl_handshake};
pub use topics::{
    alter_partition_reassignments, alter_replica_log_dirs, auto_topic_creation, cluster_view,
    create_partitions, create_topics, delete_topics, describe_log_dirs, describe_topic_partitions,
    elect_leaders, list_partition_reassignments, metadata,
};
pub use transactions::{
    add_offsets_to_txn, add_partitions_to_txn, allocate_producer_ids, describe_transactions, end_txn,
    init_producer_id, list_transactions, txn_offset_commit, write_txn_markers,
};

pub use context::{Broker, ConnectionContext, LastContext, ListenerScope, RequestContext};
pub use in_process::InProcessController;
pub use kavka_protocol::ApiError;
pub use kavka_replica::error_map;
pub use kavka_security::Principal;
pub use reply::{Answer, ErrorResponse, Reply, ResponseFrame, ResponsePart};
#[doc(no_inline)]
pub use router::{RequestError, Router};
pub use unsent::UnsentDeliveries;

#[cfg(test)]
mod test_support;
