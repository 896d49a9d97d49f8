//! ListConfigResources (key 74), versions 0-1: lists the resources that have configs (KIP-714, KIP-1142).
//!
//! Version 0 lists only client metrics subscriptions. Version 1 lists the requested types, or all of them.

use crate::topics::cluster_view::ClusterView;
use crate::{ErrorResponse, Reply, RequestContext};
use kavka_concepts::ConfigResourceType;
use kavka_metadata::MetadataImage;
use kavka_protocol::messages::list_config_resources_response::ConfigResource;
use kavka_protocol::messages::{ListConfigResourcesRequest, ListConfigResourcesResponse};
use kavka_protocol::{ApiError, ErrorCode, StrBytes};
use kavka_security::acl::AclOperation;

/// The response lists the types in this order.
const KINDS: [ConfigResourceType; 5] = [
    ConfigResourceType::Group,
    ConfigResourceType::ClientMetrics,
    ConfigResourceType::BrokerLogger,
    ConfigResourceType::Broker,
    ConfigResourceType::Topic,
];

pub async fn handle(
    context: &RequestContext,
    request: ListConfigResourcesRequest,
) -> Result<Reply<ListConfigResourcesResponse>, ApiError> {
    context.authorize_cluster(AclOperation::DescribeConfigs)?;
    let mut wanted: Vec<ConfigResourceType> = match context.api_version {
        0 => vec![ConfigResourceType::ClientMetrics],
        _ => request
            .resource_types
            .iter()
            .map(|id| ConfigResourceType::from_id(*id))
            .collect(),
    };
    if wanted.contains(&ConfigResourceType::Unknown) {
        return Err(ErrorCode::UnsupportedVersion.into());
    }
    if wanted.is_empty() {
        wanted.extend(KINDS);
    }
    let image = context.broker.metadata.image();
    let mut response = ListConfigResourcesResponse::default();
    for kind in KINDS.into_iter().filter(|kind| wanted.contains(kind)) {
        let names = names_of(context, &image, kind);
        response.config_resources.extend(names.into_iter().map(|name| {
            ConfigResource::default()
                .with_resource_name(StrBytes::from_string(name))
                .with_resource_type(kind.id())
        }));
    }
    Ok(Reply::Value(response))
}

fn names_of(context: &RequestContext, image: &MetadataImage, kind: ConfigResourceType) -> Vec<String> {
    match kind {
        ConfigResourceType::Topic => {
            let topics = image.topics.iter();
            topics.map(|topic| topic.name.to_string()).collect()
        }
        ConfigResourceType::Broker | ConfigResourceType::BrokerLogger => {
            let listener = context.listener_name();
            let view = ClusterView { image, listener };
            view.alive_nodes().map(|node| node.id().0.to_string()).collect()
        }
        ConfigResourceType::Group | ConfigResourceType::ClientMetrics => image
            .configs
            .iter()
            .filter(|(resource, _)| resource.resource_type == kind)
            .map(|(resource, _)| resource.name.to_string())
            .collect(),
        ConfigResourceType::Unknown => Vec::new(),
    }
}

impl ErrorResponse<ListConfigResourcesRequest> for ListConfigResourcesResponse {
    fn error_response(_: &RequestContext, _: &ListConfigResourcesRequest, error: &ApiError) -> Self {
        Self::default().with_error_code(error.code.code())
    }
}
