//! What CreateAcls and DeleteAcls share.

use crate::{Reply, RequestContext};
use kavka_controller::state::{ControllerResult, ControllerState, Inputs};
use kavka_protocol::{ApiError, ErrorCode};
use kavka_security::acl::{AclOperation, codes};

/// Each entry has the codes of a resource type, a pattern type, an operation and a permission type. Kafka
/// fails to parse a request in which one of them is UNKNOWN, and so closes the connection.
pub(super) fn has_unknown_code(mut entries: impl Iterator<Item = [i8; 4]>) -> bool {
    entries.any(|entry| entry.contains(&codes::UNKNOWN))
}

/// Authorizes the change, lets the controller decide it, and waits until this node enforces it.
pub(super) async fn submit<Response, Decide>(
    context: &RequestContext,
    decide: Decide,
) -> Result<Reply<Response>, ApiError>
where
    Response: Send + 'static,
    Decide: FnOnce(&ControllerState, &mut Inputs<'_>) -> Result<ControllerResult<Response>, ApiError>
        + Send
        + 'static,
{
    context.authorize_cluster(AclOperation::Alter)?;
    if context.broker.authorizer.is_none() {
        return Err(ApiError::new(
            ErrorCode::SecurityDisabled,
            "No Authorizer is configured.",
        ));
    }
    let caller = context.for_controller_untimed();
    let response = context.controller()?.submit(&caller, decide).await?;
    context.broker.wait_until_published().await;
    Ok(Reply::Value(response))
}
