//! AlterClientQuotas (key 49), versions 0-1: the active controller sets and removes quotas (KIP-546).

use std::collections::BTreeSet;

use crate::{ErrorResponse, Reply, RequestContext};
use kavka_concepts::client_quotas::IP;
use kavka_io::threads;
use kavka_protocol::messages::alter_client_quotas_response::{EntityData, EntryData};
use kavka_protocol::messages::{AlterClientQuotasRequest, AlterClientQuotasResponse};
use kavka_protocol::{ApiError, ErrorCode, StrBytes};
use kavka_quota::address;
use kavka_security::acl::AclOperation;

pub async fn handle(
    context: &RequestContext,
    request: AlterClientQuotasRequest,
) -> Result<Reply<AlterClientQuotasResponse>, ApiError> {
    context.authorize_cluster(AclOperation::AlterConfigs)?;
    let controller = context.controller()?;
    let unknown_hosts = unknown_hosts(&request).await?;
    let caller = context.for_controller_untimed();
    let response = controller
        .submit(&caller, move |state, _| {
            state.alter_client_quotas(&request, &unknown_hosts)
        })
        .await?;
    context.broker.wait_until_published().await;
    Ok(Reply::Value(response))
}

/// Returns the names of `ip` entities that do not resolve. They are looked up beforehand, because the
/// controller must not wait for a name server.
async fn unknown_hosts(request: &AlterClientQuotasRequest) -> Result<BTreeSet<String>, ApiError> {
    let mut hosts = BTreeSet::new();
    for part in request.entries.iter().flat_map(|entry| &entry.entity) {
        if part.entity_type.as_str() == IP
            && let Some(host) = part.entity_name.as_deref()
        {
            hosts.insert(host.to_owned());
        }
    }
    let look_up = threads::spawn_blocking(move || {
        hosts.retain(|host| address::resolve(host).is_none());
        hosts
    });
    look_up.await.map_err(|_| ErrorCode::UnknownServerError.into())
}

impl ErrorResponse<AlterClientQuotasRequest> for AlterClientQuotasResponse {
    fn error_response(_: &RequestContext, request: &AlterClientQuotasRequest, error: &ApiError) -> Self {
        let entries = request.entries.iter().map(|entry| {
            let entity = entry.entity.iter().map(|part| {
                EntityData::default()
                    .with_entity_type(part.entity_type.clone())
                    .with_entity_name(part.entity_name.clone())
            });
            EntryData::default()
                .with_error_code(error.code.code())
                .with_error_message(Some(StrBytes::from_static_str(error.code.message())))
                .with_entity(entity.collect())
        });
        Self::default().with_entries(entries.collect())
    }
}
