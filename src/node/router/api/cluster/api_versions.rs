//! ApiVersions (key 18), versions 0-5: lists the APIs of this listener and the features of the cluster.
//!
//! - Version 3 adds the client's software (KIP-511) and the features (KIP-584).
//! - Version 4 lists features whose lowest level is 0 (KIP-1022), which older clients cannot read.
//! - Version 5 names the cluster and the node that the client expects (KIP-1242). Only brokers check them.
//!
//! A newer version is answered in version 0, with UNSUPPORTED_VERSION and the range of ApiVersions itself.

use crate::table::{self, ApiRow};
use crate::{ErrorResponse, ListenerScope, Reply, RequestContext};
use kavka_concepts::feature_table::SUPPORTED_FEATURES;
use kavka_concepts::metadata_version::{KRAFT_VERSION, MetadataVersion};
use kavka_metadata::MetadataImage;
use kavka_protocol::messages::api_versions_response::{ApiVersion, FinalizedFeatureKey, SupportedFeatureKey};
use kavka_protocol::messages::{ApiVersionsRequest, ApiVersionsResponse};
use kavka_protocol::private_tags::{COPY_TAG, PRINCIPAL_TAG};
use kavka_protocol::{ApiError, ApiKey, ErrorCode, StrBytes};

pub async fn handle(
    context: &RequestContext,
    request: ApiVersionsRequest,
) -> Result<Reply<ApiVersionsResponse>, ApiError> {
    let mut response = answer(context, &request)?;
    if context.api_version >= 5
        && context.scope() == ListenerScope::Broker
        && is_meant_for_another(context, &request)
    {
        return Err(ErrorCode::RebootstrapRequired.into());
    }
    // A controller that founds a quorum, and `kavka health`, ask further questions in tagged fields. These
    // two calls add the answers to `response`, and do nothing for a request without those fields.
    super::founding::answer(context, &request, &mut response);
    super::health::answer(context, &request, &mut response);
    // A mirror asks whether this node knows copy appends.
    if request.unknown_tagged_fields.contains_key(&COPY_TAG) {
        response
            .unknown_tagged_fields
            .insert(COPY_TAG, Default::default());
    }
    // The console cannot tell from a user's token which principal the listener makes of it.
    if request.unknown_tagged_fields.contains_key(&PRINCIPAL_TAG) {
        let name = context.principal.name.as_bytes().to_vec();
        response.unknown_tagged_fields.insert(PRINCIPAL_TAG, name.into());
    }
    Ok(Reply::Value(response))
}

/// The part of `handle` that also serves a connection before its SASL login.
pub(crate) fn answer(
    context: &RequestContext,
    request: &ApiVersionsRequest,
) -> Result<ApiVersionsResponse, ApiError> {
    // The two versions differ only if the request is too new. The router then sets `api_version` to 0.
    if context.requested_version != context.api_version {
        return Err(ErrorCode::UnsupportedVersion.into());
    }
    // The cluster id and the node id come together or not at all.
    let (names_cluster, names_node) = (request.cluster_id.is_some(), request.node_id != -1);
    if context.api_version >= 5 && names_cluster != names_node {
        return Err(ErrorCode::InvalidRequest.into());
    }
    if context.api_version >= 3 {
        if !is_software_token(&request.client_software_name)
            || !is_software_token(&request.client_software_version)
        {
            return Err(ErrorCode::InvalidRequest.into());
        }
        remember_client(context, request);
        context.name_client_in_tally();
    }
    let image = context.broker.metadata.load();
    let kraft_version = context.broker.raft.kraft_version();
    Ok(response(context, &image, kraft_version))
}

fn response(context: &RequestContext, image: &MetadataImage, kraft_version: i16) -> ApiVersionsResponse {
    let mut response = ApiVersionsResponse::default();
    response.api_keys = table::rows(context.scope())
        .filter_map(|row| advertised(context, row))
        .collect();
    response.supported_features = SUPPORTED_FEATURES
        .iter()
        .filter(|(_, range)| context.api_version >= 4 || range.min > 0)
        .map(|(name, range)| {
            let mut feature = SupportedFeatureKey::default();
            feature.name = StrBytes::from_static_str(name);
            feature.min_version = range.min;
            feature.max_version = range.max;
            feature
        })
        .collect();
    response.finalized_features_epoch = image.offset();
    response.finalized_features = finalized(image, kraft_version);
    response
}

fn finalized(image: &MetadataImage, kraft_version: i16) -> Vec<FinalizedFeatureKey> {
    let feature = |name: StrBytes, level: i16| {
        let mut feature = FinalizedFeatureKey::default();
        feature.name = name;
        feature.min_version_level = level;
        feature.max_version_level = level;
        feature
    };
    let mut features: Vec<_> = image
        .features
        .finalized
        .iter()
        .map(|(name, level)| feature(StrBytes::from_string(name.clone()), *level))
        .collect();
    if let Some(version) = image.features.metadata_version {
        features.push(feature(
            StrBytes::from_static_str(MetadataVersion::FEATURE_NAME),
            version.level(),
        ));
    }
    if kraft_version > 0 {
        features.push(feature(StrBytes::from_static_str(KRAFT_VERSION), kraft_version));
    }
    features
}

/// Returns the entry for one API of the router table, or `None` if that API is not to be listed.
fn advertised(context: &RequestContext, row: &ApiRow) -> Option<ApiVersion> {
    // A broker that collects no client metrics does not list these two APIs. It still answers a client that
    // sends them anyway, as Apache Kafka does when it has no reporter for such metrics.
    let is_for_metrics = matches!(row.key, ApiKey::GetTelemetrySubscriptions | ApiKey::PushTelemetry);
    if is_for_metrics && !context.broker.config.offers_client_metrics() {
        return None;
    }
    let mut entry = row.advertised();
    // A broker offers an API that it forwards only in the versions that the active controller serves, too.
    if context.scope() == ListenerScope::Broker && row.key.is_forwardable() {
        let channel = &context.broker.controller_channel;
        (entry.min_version, entry.max_version) =
            channel.common_versions(row.key, entry.min_version, entry.max_version)?;
    }
    Some(entry)
}

/// True for letters and digits, with `-` and `.` allowed between them.
fn is_software_token(text: &str) -> bool {
    let bytes = text.as_bytes();
    let (Some(first), Some(last)) = (bytes.first(), bytes.last()) else {
        return false;
    };
    let is_inside = |byte: &u8| byte.is_ascii_alphanumeric() || *byte == b'-' || *byte == b'.';
    first.is_ascii_alphanumeric() && last.is_ascii_alphanumeric() && bytes.iter().all(is_inside)
}

fn remember_client(context: &RequestContext, request: &ApiVersionsRequest) {
    let copy = |text: &StrBytes| StrBytes::from_string(text.to_string());
    context
        .connection
        .client_information
        .get_or_init(|| crate::context::ClientInformation {
            software_name: copy(&request.client_software_name),
            software_version: copy(&request.client_software_version),
        });
}

fn is_meant_for_another(context: &RequestContext, request: &ApiVersionsRequest) -> bool {
    match &request.cluster_id {
        Some(cluster_id) => {
            **cluster_id != *context.broker.cluster_id || request.node_id != context.broker.node_id
        }
        None => false,
    }
}

impl ErrorResponse<ApiVersionsRequest> for ApiVersionsResponse {
    fn error_response(_: &RequestContext, _: &ApiVersionsRequest, error: &ApiError) -> Self {
        let mut response = Self::default();
        response.error_code = error.code.code();
        if error.code == ErrorCode::UnsupportedVersion
            && let Some(row) = table::row(ApiKey::ApiVersions)
        {
            response.api_keys = vec![row.advertised()];
        }
        response
    }
}

#[cfg(test)]
#[path = "api_versions_test.rs"]
mod api_versions_test;
