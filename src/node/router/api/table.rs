//! THE ROUTER TABLE lists every API that kavka serves, with its versions, listeners and handler.
//!
//! ApiVersions, the router and `docs/appendix/requests.md` are made from it. An API is here only if
//! it works in full.

/// The one handler that also answers before a login.
pub(super) use super::cluster::api_versions::answer as answer_api_versions;
use super::context::ListenerScope;
use super::pipeline::auditing::audited;
use super::pipeline::dispatch::{answer, decode_for, refuse_for};
pub use super::row::{ApiRow, Check, Handler, Handling, Refuse};
use kavka_protocol::ApiKey;

/// Says which listeners serve an API.
struct RowScope {
    on_broker: bool,
    on_controller: bool,
    /// The handler runs only on controllers. A broker passes the request to the active controller unchanged.
    is_forwarded: bool,
}

/// A row reads `Name min to max [advertised from n] on scope is effect => folder::file`. Its `handler` runs
/// that file's function `handle`. From the types of `handle`, a row also gets `check`, which only decodes a
/// request, and `refuse`, which answers it with an error.
///
/// The effect is `change` if the request can belong in the audit trail. The row then compiles only once
/// `changes/` says what to record. Looking, and the daily work of applications and nodes, is `no_change`.
///
/// A row may end with `or fast_path checking fast_reader`, which names two more functions of the file.
/// `fast_path` gets each body first. It either answers it, or gives it back as an `Err` for `handle`.
/// `fast_reader` only decodes a body as `fast_path` does, so that `check` covers that decoder too.
macro_rules! table {
    (@scope broker) => { RowScope { on_broker: true, on_controller: false, is_forwarded: false } };
    (@scope controller) => { RowScope { on_broker: false, on_controller: true, is_forwarded: false } };
    (@scope both) => { RowScope { on_broker: true, on_controller: true, is_forwarded: false } };
    (@scope forwarded) => { RowScope { on_broker: true, on_controller: true, is_forwarded: true } };
    (@advertised $min:literal) => { $min };
    (@advertised $min:literal $advertised:literal) => { $advertised };
    (@no_change $context:ident, $body:ident, $handle:path, $answer:expr) => { $answer };
    (@change $context:ident, $body:ident, $handle:path, $answer:expr) => {
        audited($context, $body, $handle, |$body| $answer)
    };
    ($(
        $key:ident $min:literal to $max:literal $(advertised from $advertised:literal)? on $scope:ident
            is $effect:ident
            => $folder:ident::$module:ident $(or $fast_path:ident checking $fast_reader:ident)?,
    )*) => {
        &[$(ApiRow {
            key: ApiKey::$key,
            min_version: $min,
            max_version: $max,
            advertised_min_version: table!(@advertised $min $($advertised)?),
            on_broker: table!(@scope $scope).on_broker,
            on_controller: table!(@scope $scope).on_controller,
            handler: |context, body| {
                $(let body = match super::$folder::$module::$fast_path(context, body) {
                    Ok(handling) => return handling,
                    Err(body) => body,
                };)?
                use super::$folder::$module::handle;
                let is_forwarded = table!(@scope $scope).is_forwarded;
                table!(@$effect context, body, handle, answer(context, body, is_forwarded, handle))
            },
            check: |key, version, body| {
                $(super::$folder::$module::$fast_reader(version, &body);)?
                decode_for(key, version, body, super::$folder::$module::handle)
            },
            refuse: |context, body, error| refuse_for(context, body, error, super::$folder::$module::handle),
        },)*]
    };
}

/// The rows are sorted by key. Produce is advertised from version 0, because old librdkafka does not compress
/// otherwise (KIP-896).
pub static TABLE: &[ApiRow] = table! {
    Produce 3 to 13 advertised from 0 on broker is no_change
        => records::produce or answer_by_hand checking read_by_hand,
    Fetch 4 to 18 on both is no_change => records::fetch or answer_by_hand checking read_by_hand,
    ListOffsets 1 to 11 on broker is no_change => records::list_offsets,
    Metadata 0 to 13 on broker is no_change => topics::metadata,
    OffsetCommit 2 to 10 on broker is change => groups::offset_commit,
    OffsetFetch 1 to 10 on broker is no_change => groups::offset_fetch,
    FindCoordinator 0 to 6 on broker is no_change => groups::find_coordinator,
    JoinGroup 0 to 9 on broker is no_change => groups::join_group,
    Heartbeat 0 to 4 on broker is no_change => groups::heartbeat,
    LeaveGroup 0 to 5 on broker is no_change => groups::leave_group,
    SyncGroup 0 to 5 on broker is no_change => groups::sync_group,
    DescribeGroups 0 to 6 on broker is no_change => groups::describe_groups,
    ListGroups 0 to 5 on broker is no_change => groups::list_groups,
    SaslHandshake 0 to 1 on both is no_change => security::sasl_handshake,
    ApiVersions 0 to 5 on both is no_change => cluster::api_versions,
    CreateTopics 2 to 7 on forwarded is change => topics::create_topics,
    DeleteTopics 1 to 6 on forwarded is change => topics::delete_topics,
    DeleteRecords 0 to 2 on broker is change => records::delete_records,
    InitProducerId 0 to 5 on broker is no_change => transactions::init_producer_id,
    OffsetForLeaderEpoch 2 to 4 on broker is no_change => records::offset_for_leader_epoch,
    AddPartitionsToTxn 0 to 5 on broker is no_change => transactions::add_partitions_to_txn,
    AddOffsetsToTxn 0 to 4 on broker is no_change => transactions::add_offsets_to_txn,
    EndTxn 0 to 5 on broker is no_change => transactions::end_txn,
    WriteTxnMarkers 1 to 2 on broker is no_change => transactions::write_txn_markers,
    TxnOffsetCommit 0 to 6 on broker is no_change => transactions::txn_offset_commit,
    DescribeAcls 1 to 3 on both is no_change => security::describe_acls,
    CreateAcls 1 to 3 on forwarded is change => security::create_acls,
    DeleteAcls 1 to 3 on forwarded is change => security::delete_acls,
    DescribeConfigs 1 to 4 on both is no_change => configs::describe_configs,
    AlterConfigs 0 to 2 on both is change => configs::alter_configs,
    AlterReplicaLogDirs 1 to 2 on broker is change => topics::alter_replica_log_dirs,
    DescribeLogDirs 1 to 5 on broker is no_change => topics::describe_log_dirs,
    SaslAuthenticate 0 to 2 on both is no_change => security::sasl_authenticate,
    CreatePartitions 0 to 3 on forwarded is change => topics::create_partitions,
    CreateDelegationToken 1 to 3 on both is change => security::create_delegation_token,
    RenewDelegationToken 1 to 2 on both is change => security::renew_delegation_token,
    ExpireDelegationToken 1 to 2 on both is change => security::expire_delegation_token,
    DescribeDelegationToken 1 to 3 on broker is no_change => security::describe_delegation_token,
    DeleteGroups 0 to 3 on broker is change => groups::delete_groups,
    ElectLeaders 0 to 2 on forwarded is change => topics::elect_leaders,
    IncrementalAlterConfigs 0 to 1 on both is change => configs::incremental_alter_configs,
    AlterPartitionReassignments 0 to 1 on forwarded is change => topics::alter_partition_reassignments,
    ListPartitionReassignments 0 to 0 on forwarded is no_change => topics::list_partition_reassignments,
    OffsetDelete 0 to 0 on broker is change => groups::offset_delete,
    DescribeClientQuotas 0 to 1 on broker is no_change => configs::describe_client_quotas,
    AlterClientQuotas 0 to 1 on forwarded is change => configs::alter_client_quotas,
    DescribeUserScramCredentials 0 to 0 on broker is no_change => security::describe_user_scram_credentials,
    AlterUserScramCredentials 0 to 0 on both is change => security::alter_user_scram_credentials,
    Vote 0 to 2 on controller is no_change => quorum::vote,
    BeginQuorumEpoch 0 to 1 on controller is no_change => quorum::begin_quorum_epoch,
    EndQuorumEpoch 0 to 1 on controller is no_change => quorum::end_quorum_epoch,
    DescribeQuorum 0 to 2 on forwarded is no_change => quorum::describe_quorum,
    AlterPartition 2 to 3 on controller is no_change => cluster::alter_partition,
    UpdateFeatures 0 to 2 on forwarded is change => cluster::update_features,
    Envelope 0 to 0 on controller is no_change => cluster::envelope,
    FetchSnapshot 0 to 1 on controller is no_change => quorum::fetch_snapshot,
    // kavka's own tagged field in it can close the connections of a user.
    DescribeCluster 0 to 2 on both is change => cluster::describe_cluster,
    DescribeProducers 0 to 0 on broker is no_change => records::describe_producers,
    BrokerRegistration 0 to 4 on controller is no_change => cluster::broker_registration,
    BrokerHeartbeat 0 to 2 on controller is no_change => cluster::broker_heartbeat,
    UnregisterBroker 0 to 0 on forwarded is change => cluster::unregister_broker,
    DescribeTransactions 0 to 0 on broker is no_change => transactions::describe_transactions,
    ListTransactions 0 to 2 on broker is no_change => transactions::list_transactions,
    AllocateProducerIds 0 to 0 on controller is no_change => transactions::allocate_producer_ids,
    ConsumerGroupHeartbeat 0 to 1 on broker is no_change => groups::consumer_group_heartbeat,
    ConsumerGroupDescribe 0 to 1 on broker is no_change => groups::consumer_group_describe,
    ControllerRegistration 0 to 0 on controller is no_change => cluster::controller_registration,
    GetTelemetrySubscriptions 0 to 0 on broker is no_change => clients::get_telemetry_subscriptions,
    PushTelemetry 0 to 0 on broker is no_change => clients::push_telemetry,
    AssignReplicasToDirs 0 to 0 on controller is no_change => cluster::assign_replicas_to_dirs,
    ListConfigResources 0 to 1 on broker is no_change => configs::list_config_resources,
    DescribeTopicPartitions 0 to 0 on broker is no_change => topics::describe_topic_partitions,
    ShareGroupHeartbeat 1 to 1 on broker is no_change => share::share_group_heartbeat,
    ShareGroupDescribe 1 to 1 on broker is no_change => share::share_group_describe,
    ShareFetch 1 to 2 on broker is no_change => share::share_fetch,
    ShareAcknowledge 1 to 2 on broker is no_change => share::share_acknowledge,
    AddRaftVoter 0 to 1 on forwarded is change => quorum::add_raft_voter,
    RemoveRaftVoter 0 to 0 on forwarded is change => quorum::remove_raft_voter,
    UpdateRaftVoter 0 to 0 on controller is no_change => quorum::update_raft_voter,
    InitializeShareGroupState 0 to 0 on broker is no_change => share::initialize_share_group_state,
    ReadShareGroupState 0 to 0 on broker is no_change => share::read_share_group_state,
    WriteShareGroupState 0 to 1 on broker is no_change => share::write_share_group_state,
    DeleteShareGroupState 0 to 0 on broker is no_change => share::delete_share_group_state,
    ReadShareGroupStateSummary 0 to 1 on broker is no_change => share::read_share_group_state_summary,
    StreamsGroupHeartbeat 0 to 1 on broker is no_change => groups::streams_group_heartbeat,
    StreamsGroupDescribe 0 to 1 on broker is no_change => groups::streams_group_describe,
    DescribeShareGroupOffsets 0 to 1 on broker is no_change => share::describe_share_group_offsets,
    AlterShareGroupOffsets 0 to 0 on broker is change => share::alter_share_group_offsets,
    DeleteShareGroupOffsets 0 to 0 on broker is change => share::delete_share_group_offsets,
    StreamsGroupTopologyDescriptionUpdate 0 to 0 on broker is no_change
        => groups::streams_group_topology_description_update,
    UnregisterController 0 to 0 on forwarded is change => cluster::unregister_controller,
};

pub fn row(key: ApiKey) -> Option<&'static ApiRow> {
    TABLE
        .binary_search_by_key(&key, |row| row.key)
        .ok()
        .map(|index| &TABLE[index])
}

pub fn rows(scope: ListenerScope) -> impl Iterator<Item = &'static ApiRow> {
    TABLE.iter().filter(move |row| row.is_on(scope))
}

/// Returns the table for `docs/appendix/requests.md`, which a test compares with it.
#[cfg(test)]
pub(crate) fn markdown() -> String {
    let mut text = String::from("| key | API | versions | listeners |\n| ---: | --- | --- | --- |\n");
    for row in TABLE {
        let listeners = match (row.on_broker, row.on_controller) {
            (true, true) => "broker, controller",
            (true, false) => "broker",
            _ => "controller",
        };
        let mut versions = match row.min_version == row.max_version {
            true => row.min_version.to_string(),
            false => format!("{}-{}", row.min_version, row.max_version),
        };
        if row.advertised_min_version != row.min_version {
            versions.push_str(&format!(" (advertised from {})", row.advertised_min_version));
        }
        text.push_str(&format!(
            "| {} | {} | {versions} | {listeners} |\n",
            row.key.code(),
            row.key.name()
        ));
    }
    text
}

#[cfg(test)]
#[path = "table_test.rs"]
mod table_test;
