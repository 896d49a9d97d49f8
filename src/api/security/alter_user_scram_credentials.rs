//! AlterUserScramCredentials (key 51), version 0: stores and removes the credentials of users (KIP-554).

use std::collections::BTreeSet;

use crate::{ApiError, ErrorResponse, Reply, RequestContext};
use kavka_collections::stable_sort::CollectByInsert;
use kavka_protocol::messages::alter_user_scram_credentials_response::AlterUserScramCredentialsResult;
use kavka_protocol::messages::{AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse};
use kavka_security::acl::AclOperation;

pub async fn handle(
    context: &RequestContext,
    request: AlterUserScramCredentialsRequest,
) -> Result<Reply<AlterUserScramCredentialsResponse>, ApiError> {
    context.authorize_cluster(AclOperation::Alter)?;
    let response = context
        .controller()?
        .submit(&context.for_controller_untimed(), move |state, _| {
            state.alter_user_scram_credentials(&request)
        })
        .await?;
    context.broker.wait_until_published().await;
    Ok(Reply::Value(response))
}

impl ErrorResponse<AlterUserScramCredentialsRequest> for AlterUserScramCredentialsResponse {
    fn error_response(
        _: &RequestContext,
        request: &AlterUserScramCredentialsRequest,
        error: &ApiError,
    ) -> Self {
        let deleted = request.deletions.iter().map(|deletion| &deletion.name);
        let users: BTreeSet<_> = deleted
            .chain(request.upsertions.iter().map(|upsertion| &upsertion.name))
            .collect_by_insert();
        let failed = AlterUserScramCredentialsResult::default()
            .with_error_code(error.code.code())
            .with_error_message(error.message.clone().map(Into::into));
        Self::default().with_results(
            users
                .into_iter()
                .map(|user| failed.clone().with_user(user.clone()))
                .collect(),
        )
    }
}
