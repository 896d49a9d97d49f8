//! AlterUserScramCredentials (key 51), version 0: stores and removes the credentials of users (KIP-554).
//!
//! Unlike Kafka, both the broker that forwards the request and the controller refuse to delete the credential
//! with which their own node logs in.

use std::collections::BTreeSet;

use crate::pipeline::forwarding;
use crate::{ErrorResponse, ListenerScope, Reply, RequestContext};
use kavka_config::{KafkaConfig, ListenerSettings};
use kavka_protocol::messages::alter_user_scram_credentials_request::ScramCredentialDeletion;
use kavka_protocol::messages::alter_user_scram_credentials_response::AlterUserScramCredentialsResult;
use kavka_protocol::messages::{AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse};
use kavka_protocol::{ApiError, ErrorCode};
use kavka_security::acl::AclOperation;
use kavka_security::sasl::{INTER_BROKER_MECHANISM, scram_login_of_node};

pub async fn handle(
    context: &RequestContext,
    request: AlterUserScramCredentialsRequest,
) -> Result<Reply<AlterUserScramCredentialsResponse>, ApiError> {
    let keeps_login = check_node_keeps_its_login(&context.broker.config, &request.deletions);
    if context.scope() == ListenerScope::Broker && keeps_login.is_ok() {
        return Ok(Reply::Value(
            forwarding::forward(context, &request, context.api_version).await?,
        ));
    }
    context.authorize_cluster(AclOperation::Alter)?;
    keeps_login?;
    let response = context
        .controller()?
        .submit(&context.for_controller_untimed(), move |state, _| {
            state.alter_user_scram_credentials(&request)
        })
        .await?;
    context.broker.wait_until_published().await;
    Ok(Reply::Value(response))
}

/// A deletion ends the connections between the nodes at once, and without a quorum nobody could undo it.
fn check_node_keeps_its_login(
    config: &KafkaConfig,
    deletions: &[ScramCredentialDeletion],
) -> Result<(), ApiError> {
    let login_at = |(listener, key): (&str, &str)| {
        let protocol = config.listener_security_protocol_map.get(listener)?;
        let mechanism: String = config.get(key).ok().filter(|_| protocol.uses_sasl())?;
        scram_login_of_node(&ListenerSettings::new(config, listener), key, &mechanism).ok()?
    };
    let to_controllers = (
        config.controller_listener_name(),
        "sasl.mechanism.controller.protocol",
    );
    let to_brokers = (&*config.inter_broker_listener_name, INTER_BROKER_MECHANISM);
    let listeners = [Some(to_controllers), config.is_broker().then_some(to_brokers)];
    for (mechanism, user, _) in listeners.into_iter().flatten().filter_map(login_at) {
        if deletions
            .iter()
            .any(|it| it.mechanism == mechanism as i8 && it.name.as_str() == user)
        {
            let message =
                format!("The nodes log in to each other as {user}. Switch them to another user first.");
            return Err(ApiError::new(ErrorCode::PolicyViolation, message));
        }
    }
    Ok(())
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
            .collect();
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
