//! DescribeClientQuotas (key 48), versions 0-1: lists the quotas whose entities match a filter (KIP-546).

use std::collections::BTreeMap;

use crate::{ErrorResponse, Reply, RequestContext};
use kavka_concepts::client_quotas::{CLIENT_ID, ClientQuotaEntity, IP, USER};
use kavka_protocol::messages::describe_client_quotas_request::ComponentData;
use kavka_protocol::messages::describe_client_quotas_response::{EntityData, EntryData, ValueData};
use kavka_protocol::messages::{DescribeClientQuotasRequest, DescribeClientQuotasResponse};
use kavka_protocol::{ApiError, ErrorCode, StrBytes};
use kavka_security::acl::{AclOperation, CLUSTER_NAME, ResourceType};

const MATCH_TYPE_EXACT: i8 = 0;
const MATCH_TYPE_DEFAULT: i8 = 1;
/// Any name matches, and so does the default.
const MATCH_TYPE_SPECIFIED: i8 = 2;

pub async fn handle(
    context: &RequestContext,
    request: DescribeClientQuotasRequest,
) -> Result<Reply<DescribeClientQuotasResponse>, ApiError> {
    context.authorize(AclOperation::DescribeConfigs, ResourceType::Cluster, CLUSTER_NAME)?;
    validate(&request.components)?;
    let image = context.broker.metadata.image();
    let all = image.client_quotas.by_entity.iter();
    let mut found: Vec<_> = all.filter(|(entity, _)| is_match(&request, entity)).collect();
    found.sort_by_key(|(entity, _)| *entity);
    let entries = found.into_iter().map(|(entity, values)| entry(entity, values));
    Ok(DescribeClientQuotasResponse::default()
        .with_entries(Some(entries.collect()))
        .into())
}

fn validate(components: &[ComponentData]) -> Result<(), ApiError> {
    let invalid = |message: &str| Err(ApiError::new(ErrorCode::InvalidRequest, message));
    let needless_name = |how| {
        invalid(&format!(
            "Request specified MATCH_TYPE_{how}, but also specified a match string."
        ))
    };
    let mut types = Vec::new();
    for component in components {
        match component.entity_type.as_str() {
            "" => return invalid("Invalid empty entity type."),
            kind if types.contains(&kind) => {
                return invalid(&format!(
                    "Entity type {kind} cannot appear more than once in the filter."
                ));
            }
            kind @ (USER | CLIENT_ID | IP) => types.push(kind),
            kind => {
                let message = format!("Unsupported entity type {kind}");
                return Err(ApiError::new(ErrorCode::UnsupportedVersion, message));
            }
        }
        match (component.match_type, &component._match) {
            (MATCH_TYPE_EXACT, Some(_)) | (MATCH_TYPE_DEFAULT | MATCH_TYPE_SPECIFIED, None) => {}
            (MATCH_TYPE_EXACT, None) => {
                return invalid("Request specified MATCH_TYPE_EXACT, but set match string to null.");
            }
            (MATCH_TYPE_DEFAULT, Some(_)) => return needless_name("DEFAULT"),
            (MATCH_TYPE_SPECIFIED, Some(_)) => return needless_name("SPECIFIED"),
            (unknown, _) => return invalid(&format!("Unknown match type {unknown}")),
        }
    }
    if types.contains(&IP) && types.len() > 1 {
        return invalid(
            "Invalid entity filter component combination. IP filter component should not be used with user or \
             clientId filter component.",
        );
    }
    Ok(())
}

/// The entity must match each component of the filter, and with `strict` it must have no other. A default
/// entity has the name `None`, as has a component with `MATCH_TYPE_DEFAULT`, so comparing names covers that.
fn is_match(request: &DescribeClientQuotasRequest, entity: &ClientQuotaEntity) -> bool {
    let matches = |component: &ComponentData| {
        entity.get(component.entity_type.as_str()).is_some_and(|name| {
            component.match_type == MATCH_TYPE_SPECIFIED || name.as_deref() == component._match.as_deref()
        })
    };
    if request.strict && entity.len() != request.components.len() {
        return false;
    }
    request.components.iter().all(matches)
}

fn entry(entity: &ClientQuotaEntity, values: &BTreeMap<String, f64>) -> EntryData {
    let entity = entity.iter().map(|(kind, name)| {
        EntityData::default()
            .with_entity_type(StrBytes::from_string(kind.clone()))
            .with_entity_name(name.clone().map(StrBytes::from_string))
    });
    let values = values.iter().map(|(key, value)| {
        ValueData::default()
            .with_key(StrBytes::from_string(key.clone()))
            .with_value(*value)
    });
    EntryData::default()
        .with_entity(entity.collect())
        .with_values(values.collect())
}

impl ErrorResponse<DescribeClientQuotasRequest> for DescribeClientQuotasResponse {
    fn error_response(_: &RequestContext, _: &DescribeClientQuotasRequest, error: &ApiError) -> Self {
        Self::default()
            .with_error_code(error.code.code())
            .with_error_message(error.message.clone().map(StrBytes::from_string))
            .with_entries(None)
    }
}
