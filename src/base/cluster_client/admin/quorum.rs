//! Describes the quorum of controllers, and changes its voters.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use uuid::Uuid;

use super::node_reports::report_in;
use crate::{Cluster, ClusterError, ClusterResult, Route, check, text, topic_name};
use kavka_client::Address;
use kavka_concepts::node_report::NodeReport;
use kavka_protocol::internal_topics::CLUSTER_METADATA_TOPIC;
use kavka_protocol::messages::add_raft_voter_request::Listener;
use kavka_protocol::messages::describe_quorum_request::TopicData;
use kavka_protocol::messages::describe_quorum_response::{Node, PartitionData, ReplicaState};
use kavka_protocol::messages::{
    AddRaftVoterRequest, AddRaftVoterResponse, DescribeQuorumRequest, DescribeQuorumResponse,
    RemoveRaftVoterRequest, RemoveRaftVoterResponse,
};
use kavka_protocol::private_tags::RETIRE_TAG;
use kavka_protocol::{ErrorCode, StrBytes};

#[derive(Debug)]
pub struct Quorum {
    pub partition: PartitionData,
    /// The listeners of the voters.
    pub nodes: Vec<Node>,
}

impl Quorum {
    /// A leader that is removing itself is listed among the observers.
    pub fn leader(&self) -> ClusterResult<&ReplicaState> {
        let mut replicas = self
            .partition
            .current_voters
            .iter()
            .chain(&self.partition.observers);
        let leader = replicas.find(|replica| replica.replica_id == self.partition.leader_id);
        leader.ok_or_else(|| ClusterError::Invalid("The quorum does not list its leader.".to_owned()))
    }

    pub fn has_voter(&self, id: i32) -> bool {
        self.partition
            .current_voters
            .iter()
            .any(|voter| voter.replica_id.0 == id)
    }
}

impl Cluster {
    pub async fn describe_quorum(&self) -> ClusterResult<Quorum> {
        let (quorum, _report) = self.ask_for_quorum(BTreeMap::new()).await?;
        Ok(quorum)
    }

    /// Like [`Self::describe_quorum`], and asks the active controller for a report of its troubles. That is
    /// an extension of kavka, which travels in a tagged field.
    pub async fn describe_quorum_with_report(&self) -> ClusterResult<(Quorum, Option<NodeReport>)> {
        self.ask_for_quorum(NodeReport::question()).await
    }

    fn ask_for_quorum(
        &self,
        tagged_fields: BTreeMap<i32, Bytes>,
    ) -> BoxFuture<'_, ClusterResult<(Quorum, Option<NodeReport>)>> {
        Box::pin(async move {
            let topic = TopicData::default()
                .with_topic_name(topic_name(CLUSTER_METADATA_TOPIC))
                .with_partitions(vec![Default::default()]);
            let mut request = DescribeQuorumRequest::default().with_topics(vec![topic]);
            request.unknown_tagged_fields = tagged_fields;
            let read = |response: DescribeQuorumResponse| {
                check(response.error_code, response.error_message.as_ref())?;
                let mut partitions = response.topics.into_iter().flat_map(|topic| topic.partitions);
                let missing = || ClusterError::Invalid("The response lacks the metadata log.".to_owned());
                let partition = partitions.next().ok_or_else(missing)?;
                check_at_leader(partition.error_code, partition.error_message.as_ref())?;
                let nodes = response.nodes;
                Ok((
                    Quorum { partition, nodes },
                    report_in(&response.unknown_tagged_fields)?,
                ))
            };
            self.call(Route::Any, |_| request.clone(), read).await
        })
    }

    /// Like [`Self::describe_quorum`], but waits for a high watermark. A new leader has none at first.
    pub async fn describe_committed_quorum(&self) -> ClusterResult<Quorum> {
        let attempt = || async {
            let quorum = self.describe_quorum().await?;
            if quorum.partition.high_watermark < 0 {
                let reason = "the leader of the quorum does not yet know what is committed";
                return Err(ClusterError::Unanswered(reason.to_owned()));
            }
            Ok(quorum)
        };
        // `is_misrouted` is true for `Unanswered` too, so the attempt is repeated after the error above.
        self.retry().repeat(ClusterError::is_misrouted, attempt).await
    }

    /// `listeners` holds the names and addresses of the controller's listeners, the main one first.
    pub async fn add_voter(
        &self,
        id: i32,
        directory_id: Uuid,
        listeners: &[(String, Address)],
    ) -> ClusterResult<()> {
        let encode = |(name, address): &(String, Address)| {
            Listener::default()
                .with_name(text(name))
                .with_host(text(&address.host))
                .with_port(address.port)
        };
        let request = |_| {
            AddRaftVoterRequest::default()
                .with_cluster_id(None)
                .with_timeout_ms(self.timeout_ms())
                .with_voter_id(id)
                .with_voter_directory_id(directory_id)
                .with_listeners(listeners.iter().map(encode).collect())
        };
        let read = |response: AddRaftVoterResponse| {
            check_at_leader(response.error_code, response.error_message.as_ref())
        };
        self.call(Route::Any, request, read).await
    }

    pub async fn remove_voter(&self, id: i32, directory_id: Uuid) -> ClusterResult<()> {
        self.remove_voter_with(id, directory_id, BTreeMap::new()).await
    }

    /// Like [`Self::remove_voter`], but kavka's controller then refuses to add this disk again.
    pub async fn retire_voter(&self, id: i32, directory_id: Uuid) -> ClusterResult<()> {
        self.remove_voter_with(id, directory_id, [(RETIRE_TAG, Bytes::new())].into())
            .await
    }

    async fn remove_voter_with(
        &self,
        id: i32,
        directory_id: Uuid,
        tags: BTreeMap<i32, Bytes>,
    ) -> ClusterResult<()> {
        let request = |_| {
            RemoveRaftVoterRequest::default()
                .with_cluster_id(None)
                .with_voter_id(id)
                .with_voter_directory_id(directory_id)
                .with_unknown_tagged_fields(tags.clone())
        };
        let read = |response: RemoveRaftVoterResponse| {
            check_at_leader(response.error_code, response.error_message.as_ref())
        };
        self.call(Route::Any, request, read).await
    }
}

/// A controller that does not lead the quorum answers NOT_LEADER_OR_FOLLOWER. This becomes NOT_CONTROLLER,
/// after which `call` looks for the active controller and tries again.
fn check_at_leader(error_code: i16, message: Option<&StrBytes>) -> ClusterResult<()> {
    match ErrorCode::from_code(error_code) {
        ErrorCode::NotLeaderOrFollower => Err(ErrorCode::NotController.into()),
        _ => check(error_code, message),
    }
}
