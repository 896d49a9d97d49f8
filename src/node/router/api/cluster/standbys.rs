//! Asks the standby controllers what they run and protect, because no client of the brokers reaches them.

use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::timeout;

use super::describe_cluster::CONTROLLERS;
use crate::Broker;
use kavka_client::Address;
use kavka_concepts::node_report::NodeReport;
use kavka_protocol::messages::DescribeClusterRequest;

/// The answer about the quorum waits for this, and must not come so late that the quorum looks lost.
const WAIT_MAX: Duration = Duration::from_millis(400);

/// A voter that is a broker too reports for itself, and one that is silent is left out. Apache Kafka gets a
/// report that has only its id.
pub(super) async fn reports(broker: &Broker) -> Vec<NodeReport> {
    let (voters, image) = (broker.raft.voters(), broker.metadata.image());
    let (listener, mut asked) = (broker.config.controller_listener_name(), Vec::new());
    for voter in voters.nodes() {
        let id = voter.key.id;
        if id != broker.node_id
            && image.cluster.broker(id).is_none()
            && let Some(endpoint) = voter.endpoints.iter().find(|it| *it.name == *listener)
        {
            asked.push(ask(broker, id, Address::new(&*endpoint.host, endpoint.port)));
        }
    }
    join_all(asked).await.into_iter().flatten().collect()
}

async fn ask(broker: &Broker, node_id: i32, address: Address) -> Option<NodeReport> {
    let request = |_| {
        DescribeClusterRequest::default()
            .with_endpoint_type(CONTROLLERS)
            .with_unknown_tagged_fields(NodeReport::question())
    };
    let mut peer = broker.to_controllers.peer(address);
    let response = timeout(WAIT_MAX, peer.send(WAIT_MAX, request)).await.ok()?.ok()?;
    let report = NodeReport::in_response(&response.unknown_tagged_fields)
        .transpose()
        .ok()?;
    Some(NodeReport {
        node_id,
        ..report.unwrap_or_default()
    })
}
