//! What the handlers of raft's requests share.
//!
//! Each message has its own generated types for the same fields, so most of this has to be macros.

use uuid::Uuid;

use crate::RequestContext;
use kavka_protocol::messages::BrokerId;
use kavka_protocol::{ApiError, ErrorCode, StrBytes};
use kavka_raft::ReplicaKey;
use kavka_raft::machine::rpc::{CurrentLeader, RaftRequest, RaftResponse, VoterKey};

/// The only partition of a request, or `None` if the request is not about exactly the metadata partition.
macro_rules! metadata_partition {
    ($request:ident) => {
        match $request.topics.as_slice() {
            [topic] if topic.topic_name == kavka_raft::metadata_topic_name() => {
                match topic.partitions.as_slice() {
                    [partition] if partition.partition_index == 0 => Some(partition),
                    _ => None,
                }
            }
            _ => None,
        }
    };
}

/// Converts the listeners of a request into raft's endpoints.
macro_rules! endpoints {
    ($listeners:expr) => {
        $listeners
            .iter()
            .map(|listener| kavka_raft::RaftEndpoint::new(&listener.name, &listener.host, listener.port))
            .collect()
    };
}

/// The response's field NodeEndpoints, which holds the leader's address from `$first_version` on. `$module`
/// is the module of the response's generated types.
macro_rules! node_endpoints {
    ($module:ident, $context:ident, $leader:expr, $first_version:expr) => {
        match $crate::quorum::quorum_messages::leader_address($context, $leader) {
            Some((id, host, port)) if $context.api_version >= $first_version => {
                let node = $module::NodeEndpoint::default().with_node_id(id);
                vec![node.with_host(host).with_port(port)]
            }
            _ => Vec::new(),
        }
    };
}

/// Turns raft's answer into a response to Vote, BeginQuorumEpoch or EndQuorumEpoch. `$response` is that
/// response's type, and `$module` the module of its parts. If the answer names no leader, the macro returns
/// from the calling function, with the answer's error.
macro_rules! election_response {
    ($response:ident, $module:ident, $context:ident, $answer:ident) => {{
        let (error, leader) = $answer.error_and_leader().ok_or($answer.error())?;
        let partition = $module::PartitionData::default()
            .with_error_code(error.code())
            .with_leader_id(leader.leader_id_or_sentinel().into())
            .with_leader_epoch(leader.epoch);
        let topic = $module::TopicData::default()
            .with_topic_name(kavka_raft::metadata_topic_name())
            .with_partitions(vec![partition]);
        // All three responses have the endpoints from version 1 on.
        let nodes = $crate::quorum::quorum_messages::node_endpoints!($module, $context, leader, 1);
        $response::default()
            .with_topics(vec![topic])
            .with_node_endpoints(nodes)
    }};
}

pub(crate) use {election_response, endpoints, metadata_partition, node_endpoints};

/// Returns the leader's id, and its host and port for the listener on which the request arrived. The type of
/// the port differs between responses.
pub(super) fn leader_address<Port: From<u16>>(
    context: &RequestContext,
    leader: &CurrentLeader,
) -> Option<(BrokerId, StrBytes, Port)> {
    let endpoint = leader.endpoint(context.listener_name())?;
    let host = StrBytes::from_string(endpoint.host.to_string());
    Some((leader.leader_id?.into(), host, endpoint.port.into()))
}

/// The voter that a request is meant for. Old versions name none, and then the id is negative.
pub(super) fn voter_key(id: BrokerId, directory_id: Uuid) -> VoterKey {
    (id.0 >= 0).then(|| ReplicaKey::new(id.0, directory_id))
}

/// Runs AddRaftVoter or RemoveRaftVoter.
pub(super) async fn change_voters(context: &RequestContext, request: RaftRequest) -> Result<(), ApiError> {
    let given_cluster_id = request.cluster_id().unwrap_or_default().to_owned();
    match context.broker.raft.handle(request).await {
        RaftResponse::VoterChange(result) => result,
        RaftResponse::Failed(code @ ErrorCode::InconsistentClusterId) => {
            let own = &context.broker.cluster_id;
            let message =
                format!("The given id \"{given_cluster_id}\" doesn't match the cluster id \"{own}\"");
            Err(ApiError::new(code, message))
        }
        other => Err(other.error().into()),
    }
}
