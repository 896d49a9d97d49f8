//! Carries raft's requests to other nodes and brings the answers back to the raft thread.
//!
//! Each request is a task with a connection of its own, so a vote never waits behind a fetch. The state
//! machine bounds the number of requests in flight, and it decides about retries.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::runtime::Handle;

use super::wire;
use crate::RaftConfig;
use crate::machine::rpc::{OutgoingRequest, RaftRequest, RaftResponse, SendFailure, SendResult};
use crate::runtime::client::RaftShared;
use crate::runtime::driver::RaftCommand;
use kavka_client::{Address, ClientError, Connector, MISSING_PERMISSION_ADVICE, Peer, api_versions_request};
use kavka_concepts::clocks::NodeClock;
use kavka_protocol::ErrorCode;
use kavka_telemetry::warn;

const IDLE_CONNECTIONS_PER_NODE_MAX: usize = 2;
/// When more addresses than this have been used, all idle connections are closed.
const NODES_MAX: usize = 256;
const FIRST_VOTE_VERSION_WITH_PRE_VOTE: i16 = 2;

#[derive(Default)]
struct RemoteNode {
    idle: Vec<Peer>,
    /// A failure is logged only if it differs from the one before.
    last_failure: Option<String>,
}

pub(crate) struct RaftTransport {
    connector: Connector,
    clock: Arc<NodeClock>,
    runtime: Handle,
    timeout: Duration,
    cluster_id: String,
    /// The id of this node if it is only a broker, which can never be the leader.
    broker_id: Option<i32>,
    nodes: Mutex<HashMap<Address, RemoteNode>>,
}

impl RaftTransport {
    pub(crate) fn new(
        config: &RaftConfig,
        connector: &Connector,
        clock: Arc<NodeClock>,
        runtime: &Handle,
    ) -> Self {
        Self {
            connector: connector.with_client_id(format!("raft-client-{}", config.node_id)),
            clock,
            runtime: runtime.clone(),
            timeout: Duration::from_millis(config.request_timeout_ms.unsigned_abs()),
            cluster_id: config.cluster_id.clone(),
            broker_id: (!config.is_controller).then_some(config.node_id),
            nodes: Mutex::default(),
        }
    }

    pub(crate) fn send(self: &Arc<Self>, outgoing: OutgoingRequest, shared: &RaftShared) {
        let (transport, commands) = (Arc::clone(self), shared.commands.clone());
        self.runtime.spawn(async move {
            let result = transport.deliver(&outgoing).await;
            // If the queue is full, the request times out in the state machine.
            let _ = commands.try_send(RaftCommand::Answered(outgoing.id, result));
        });
    }

    async fn deliver(&self, outgoing: &OutgoingRequest) -> SendResult {
        let address = Address::new(&*outgoing.to.host, outgoing.to.port);
        let idle = self
            .nodes
            .lock()
            .get_mut(&address)
            .and_then(|node| node.idle.pop());
        let mut peer = idle.unwrap_or_else(|| self.connector.peer(address));
        let result = self.exchange(&mut peer, outgoing).await.and_then(|response| {
            response.ok_or_else(|| ClientError::invalid_response("it lacks the metadata partition"))
        });
        let failure = self.describe_failure(&result, &peer);
        self.release(peer, failure);
        result.map_err(|error| match error {
            ClientError::UnsupportedVersion { .. } => SendFailure::UnsupportedVersion,
            error if error.is_peer_gone() => SendFailure::PeerGone,
            _ => SendFailure::NoAnswer,
        })
    }

    /// Returns a text for the failures that an operator should see. Raft's ordinary errors have none.
    fn describe_failure(&self, result: &Result<RaftResponse, ClientError>, peer: &Peer) -> Option<String> {
        match result {
            // The answer does not hold the other cluster's id, so the text says how to find it.
            Ok(RaftResponse::Failed(ErrorCode::InconsistentClusterId)) => Some(format!(
                "it belongs to a cluster with another cluster.id. This node was formatted with {:?}. `kavka \
                 cluster cluster-id --bootstrap-controller {}` prints the other id",
                self.cluster_id,
                peer.address()
            )),
            Ok(response) if response.error() == ErrorCode::ClusterAuthorizationFailed => Some(format!(
                "it answered {}. {MISSING_PERMISSION_ADVICE}",
                response.error()
            )),
            Ok(RaftResponse::Failed(error)) => Some(format!("it answered {error}")),
            Ok(response) if response.error() == ErrorCode::UnknownTopicId => {
                Some("this is the port of a broker, not of a controller".to_owned())
            }
            // `broker_id` is set only on a node that cannot lead, so a leader with that id is another node.
            Ok(RaftResponse::Fetch(answer))
                if self.broker_id.is_some() && answer.leader.leader_id == self.broker_id =>
            {
                Some("the active controller has the same node.id as this broker".to_owned())
            }
            Ok(_) | Err(ClientError::UnsupportedVersion { .. }) => None,
            Err(error) => Some(error.to_string()),
        }
    }

    /// Keeps the connection for the next request. After a failure it closes all connections to that node
    /// instead, and lets the next one try another address of the host first.
    fn release(&self, peer: Peer, failure: Option<String>) {
        let mut nodes = self.nodes.lock();
        if nodes.len() > NODES_MAX {
            nodes.clear();
        }
        let node = nodes.entry(peer.address().clone()).or_default();
        match &failure {
            Some(reason) => {
                // The other connections are probably dead too, and each would cost a timeout.
                node.idle.clear();
                peer.distrust_address();
                if failure != node.last_failure {
                    warn!(
                        "a request to the controller at {} failed: {reason}",
                        peer.address()
                    );
                }
            }
            None if node.idle.len() < IDLE_CONNECTIONS_PER_NODE_MAX => node.idle.push(peer),
            None => {}
        }
        node.last_failure = failure;
    }

    /// Sends the request and reads its response. That is `None` if it lacks the metadata partition.
    async fn exchange(
        &self,
        peer: &mut Peer,
        outgoing: &OutgoingRequest,
    ) -> Result<Option<RaftResponse>, ClientError> {
        let (timeout, listener) = (self.timeout, &*outgoing.to.name);
        Ok(match &outgoing.request {
            RaftRequest::Fetch(fetch) => {
                let build = |version| {
                    let mut request = wire::fetch(fetch, version);
                    self.clock.tell(&mut request.unknown_tagged_fields);
                    request
                };
                let response = peer.send(timeout, build).await?;
                let answer = wire::fetch_answer(&response, listener);
                if let Some(RaftResponse::Fetch(answer)) = &answer
                    && answer.error == ErrorCode::None
                {
                    self.clock.hear_leader(&response.unknown_tagged_fields);
                }
                answer
            }
            RaftRequest::FetchSnapshot(fetch) => {
                let response = peer.send(timeout, |_| wire::fetch_snapshot(fetch)).await?;
                wire::fetch_snapshot_answer(&response, listener)
            }
            RaftRequest::Vote(vote) => {
                let mut is_too_old = false;
                // Only `build` learns the version that the peer speaks. If that version has no pre-votes, the
                // encoder refuses the request, so a pre-vote never leaves as a real vote. `is_too_old` tells
                // this failure from others.
                let build = |version| {
                    is_too_old = vote.pre_vote && version < FIRST_VOTE_VERSION_WITH_PRE_VOTE;
                    wire::vote(vote)
                };
                let response = peer.send(timeout, build).await;
                if is_too_old {
                    return Err(ClientError::UnsupportedVersion { api: "Vote" });
                }
                wire::vote_answer(&response?, listener)
            }
            RaftRequest::BeginQuorumEpoch(begin) => {
                let response = peer.send(timeout, |_| wire::begin_epoch(begin)).await?;
                wire::begin_epoch_answer(&response, listener)
            }
            RaftRequest::EndQuorumEpoch(end) => {
                let response = peer.send(timeout, |_| wire::end_epoch(end)).await?;
                wire::end_epoch_answer(&response, listener)
            }
            RaftRequest::AddVoter(add) => {
                let response = peer
                    .send(timeout, |version| wire::add_voter(add, version))
                    .await?;
                Some(wire::voter_change_answer(response.error_code))
            }
            RaftRequest::RemoveVoter(remove) => {
                let response = peer.send(timeout, |_| wire::remove_voter(remove)).await?;
                Some(wire::voter_change_answer(response.error_code))
            }
            RaftRequest::UpdateVoter(update) => {
                let response = peer.send(timeout, |_| wire::update_voter(update)).await?;
                Some(wire::update_voter_answer(&response, listener))
            }
            RaftRequest::KraftVersions => {
                let response = peer.send(timeout, |_| api_versions_request()).await?;
                Some(wire::kraft_versions_answer(&response))
            }
            RaftRequest::DescribeQuorum => {
                return Err(ClientError::invalid_request("only tools send DescribeQuorum"));
            }
        })
    }
}
