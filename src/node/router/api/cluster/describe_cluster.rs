//! DescribeCluster (key 60), versions 0-2: lists the brokers or, on a controller listener, the controllers.
//!
//! Version 1 names the kind of endpoint that the client expects (KIP-919), and 2 lists fenced brokers on
//! demand (KIP-1073).

use super::troubles;
use crate::topics::cluster_view::{BrokerNode, ClusterView};
use crate::{ErrorResponse, ListenerScope, Reply, RequestContext};
use kavka_concepts::activity::ActivityRequest;
use kavka_concepts::node_report::NodeReport;
use kavka_concepts::rehearsal;
use kavka_protocol::messages::describe_cluster_response::DescribeClusterBroker;
use kavka_protocol::messages::{BrokerId, DescribeClusterRequest, DescribeClusterResponse};
use kavka_protocol::{ApiError, ErrorCode, StrBytes};
use kavka_security::acl::AclOperation;

// The endpoint types.
const BROKERS: i8 = 1;
pub(super) const CONTROLLERS: i8 = 2;

const NO_CONTROLLER: BrokerId = BrokerId(-1);

pub async fn handle(
    context: &RequestContext,
    request: DescribeClusterRequest,
) -> Result<Reply<DescribeClusterResponse>, ApiError> {
    if let Some(asked) = ActivityRequest::in_request(&request.unknown_tagged_fields) {
        // A newer tool may have a question that this node does not know.
        let answer = super::activity::answer(context, asked.or(Err(ErrorCode::UnsupportedVersion))?).await?;
        return Ok(DescribeClusterResponse::default()
            .with_unknown_tagged_fields(answer.to_fields())
            .into());
    }
    if let Some(node_id) = rehearsal::node_asked_in(&request.unknown_tagged_fields) {
        return Ok(Reply::Value(rehearse(context, node_id).await));
    }
    // The active controller asks this of a standby, with the right of a node.
    if matches!(context.scope(), ListenerScope::Controller)
        && NodeReport::is_asked_in(&request.unknown_tagged_fields)
        && context.has_cluster_permission(AclOperation::ClusterAction)
    {
        let mut response = DescribeClusterResponse::default();
        troubles::introduction(&context.broker).add_to(&mut response.unknown_tagged_fields);
        return Ok(Reply::Value(response));
    }
    let own_type = match context.scope() {
        ListenerScope::Broker => BROKERS,
        ListenerScope::Controller => {
            // Only administrators may use a controller as their bootstrap server (KIP-919).
            context.authorize_cluster(AclOperation::Alter)?;
            CONTROLLERS
        }
    };
    check_endpoint_type(own_type, request.endpoint_type, context.api_version)?;
    let mut response = DescribeClusterResponse::default();
    response.endpoint_type = own_type;
    response.cluster_id = StrBytes::from_string(context.broker.cluster_id.clone());
    if request.include_cluster_authorized_operations {
        response.cluster_authorized_operations = context.authorized_cluster_operations();
    }
    // kavka's own tools ask in a tagged field for a report on the broker's troubles.
    if own_type == BROKERS
        && NodeReport::is_asked_in(&request.unknown_tagged_fields)
        && let Some(report) = troubles::broker_report(context).await
    {
        report.add_to(&mut response.unknown_tagged_fields);
    }
    let image = context.broker.metadata.for_clients();
    let view = ClusterView {
        image: &image,
        listener: context.listener_name(),
    };
    match context.scope() {
        ListenerScope::Broker => {
            // As in Kafka, clients are told that some broker is the controller. It forwards their requests.
            response.controller_id = view.random_alive_broker_id().map_or(NO_CONTROLLER, BrokerId);
            let with_fenced = context.api_version >= 2 && request.include_fenced_brokers;
            response.brokers = brokers(view, with_fenced);
        }
        ListenerScope::Controller => {
            let metadata_version = image.features.metadata_version_or_minimum();
            if !metadata_version.is_controller_registration_supported() {
                return Err(ApiError::new(
                    ErrorCode::UnsupportedVersion,
                    "Direct-to-controller communication is not supported with the current MetadataVersion.",
                ));
            }
            response.brokers = controllers(view);
            let leader = context.broker.raft.leader_and_epoch().leader_id.map(BrokerId);
            let is_listed = |id: &BrokerId| response.brokers.iter().any(|node| node.broker_id == *id);
            response.controller_id = leader.filter(is_listed).unwrap_or(NO_CONTROLLER);
        }
    }
    Ok(Reply::Value(response))
}

/// Answers kavka's own question in place of the request. An obstacle may quote a config, so a user needs the
/// right to describe those. A broker passes the question on to a controller, with the right of a node.
async fn rehearse(context: &RequestContext, node_id: i32) -> DescribeClusterResponse {
    let (broker, mut response) = (&context.broker, DescribeClusterResponse::default());
    let is_allowed = match context.scope() {
        ListenerScope::Broker => context.has_cluster_permission(AclOperation::DescribeConfigs),
        ListenerScope::Controller => {
            node_id == broker.node_id && context.has_cluster_permission(AclOperation::ClusterAction)
        }
    };
    if is_allowed && let Some(obstacles) = (broker.rehearse)(broker.clone(), node_id).await {
        response.unknown_tagged_fields = rehearsal::answer(&obstacles);
    }
    response
}

/// Version 0 always asks for brokers. Its clients do not know the two error codes of endpoint types.
fn check_endpoint_type(own: i8, wanted: i8, api_version: i16) -> Result<(), ApiError> {
    let code = |code| match api_version {
        0 => ErrorCode::InvalidRequest,
        _ => code,
    };
    let name = |endpoint_type| match endpoint_type {
        BROKERS => "BROKER",
        _ => "CONTROLLER",
    };
    match wanted {
        BROKERS | CONTROLLERS if wanted == own => Ok(()),
        BROKERS | CONTROLLERS => Err(ApiError::new(
            code(ErrorCode::MismatchedEndpointType),
            format!(
                "The request was sent to an endpoint of type {}, but we wanted an endpoint of type {}",
                name(own),
                name(wanted)
            ),
        )),
        _ => Err(ApiError::new(
            code(ErrorCode::UnsupportedEndpointType),
            format!("Unsupported endpoint type {wanted}"),
        )),
    }
}

fn brokers(view: ClusterView<'_>, with_fenced: bool) -> Vec<DescribeClusterBroker> {
    let nodes = view.image.cluster.brokers.keys().filter_map(|id| view.node(*id));
    nodes
        .filter(|node| with_fenced || !node.broker.fenced)
        .map(|node: BrokerNode<'_>| {
            let mut broker = DescribeClusterBroker::default();
            broker.broker_id = node.id();
            broker.host = node.host();
            broker.port = node.port();
            broker.rack = node.rack();
            broker.is_fenced = node.broker.fenced;
            broker
        })
        .collect()
}

/// The registered controllers that have this listener.
fn controllers(view: ClusterView<'_>) -> Vec<DescribeClusterBroker> {
    let mut controllers = Vec::new();
    for registration in view.image.cluster.controllers.values() {
        let endpoint = registration
            .listeners
            .iter()
            .find(|endpoint| &*endpoint.name == view.listener);
        if let Some(endpoint) = endpoint {
            let mut controller = DescribeClusterBroker::default();
            controller.broker_id = BrokerId(registration.id);
            controller.host = StrBytes::from_string(endpoint.host.to_string());
            controller.port = i32::from(endpoint.port);
            controllers.push(controller);
        }
    }
    controllers
}

impl ErrorResponse<DescribeClusterRequest> for DescribeClusterResponse {
    fn error_response(_: &RequestContext, _: &DescribeClusterRequest, error: &ApiError) -> Self {
        let mut response = Self::default();
        response.error_code = error.code.code();
        response.error_message = error.message.clone().map(StrBytes::from_string);
        response.controller_id = NO_CONTROLLER;
        response
    }
}

#[cfg(test)]
#[path = "describe_cluster_test.rs"]
mod describe_cluster_test;
