//! DescribeAcls (key 29), versions 1-3: lists the ACLs that this node enforces and that match a filter.
//!
//! Version 2 is flexible, and 3 adds the resource type User (KIP-373).

use std::collections::{BTreeMap, BTreeSet};

use crate::{ErrorResponse, Reply, RequestContext};
use kavka_protocol::messages::describe_acls_response::{AclDescription, DescribeAclsResource};
use kavka_protocol::messages::{DescribeAclsRequest, DescribeAclsResponse};
use kavka_protocol::{ApiError, ErrorCode, StrBytes};
use kavka_security::acl::{AccessControlEntry, AclFilter, AclOperation, codes};

pub async fn handle(
    context: &RequestContext,
    request: DescribeAclsRequest,
) -> Result<Reply<DescribeAclsResponse>, ApiError> {
    let filter = AclFilter {
        resource_type: request.resource_type_filter,
        resource_name: request.resource_name_filter.as_deref(),
        pattern_type: request.pattern_type_filter,
        principal: request.principal_filter.as_deref(),
        host: request.host_filter.as_deref(),
        operation: request.operation,
        permission_type: request.permission_type,
    };
    let filter_codes = [
        filter.resource_type,
        filter.pattern_type,
        filter.operation,
        filter.permission_type,
    ];
    // Kafka fails to parse a request with the code UNKNOWN, and so closes the connection.
    if filter_codes.contains(&codes::UNKNOWN) {
        return Ok(Reply::CloseConnection);
    }
    context.authorize_cluster(AclOperation::Describe)?;
    if context.broker.authorizer.is_none() {
        return Err(ApiError::new(
            ErrorCode::SecurityDisabled,
            "No Authorizer is configured on the broker",
        ));
    }
    let image = context.broker.metadata.image();
    let mut by_pattern: BTreeMap<_, BTreeSet<&AccessControlEntry>> = BTreeMap::new();
    for (_, entry) in image.acls.index.matching(filter) {
        let pattern = (entry.resource_type, &*entry.resource_name, entry.pattern_type);
        by_pattern.entry(pattern).or_default().insert(entry);
    }
    let resources = by_pattern
        .into_iter()
        .map(|((resource_type, name, pattern_type), entries)| {
            DescribeAclsResource::default()
                .with_resource_type(resource_type)
                .with_resource_name(name.to_owned().into())
                .with_pattern_type(pattern_type)
                .with_acls(entries.into_iter().map(description).collect())
        });
    Ok(DescribeAclsResponse::default()
        .with_resources(resources.collect())
        .into())
}

fn description(entry: &AccessControlEntry) -> AclDescription {
    AclDescription::default()
        .with_principal(entry.principal.to_string().into())
        .with_host(entry.host.to_string().into())
        .with_operation(entry.operation)
        .with_permission_type(entry.permission_type)
}

impl ErrorResponse<DescribeAclsRequest> for DescribeAclsResponse {
    fn error_response(_: &RequestContext, _: &DescribeAclsRequest, error: &ApiError) -> Self {
        Self::default()
            .with_error_code(error.code.code())
            .with_error_message(error.message.clone().map(StrBytes::from_string))
    }
}
