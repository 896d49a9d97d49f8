//! DescribeUserScramCredentials (key 50), version 0: lists the mechanisms and iterations of users (KIP-554).

use indexmap::IndexMap;

use crate::{ErrorResponse, Reply, RequestContext};
use kavka_config::java::java_order::sort_as_java_hash_map;
use kavka_metadata::scram::ScramImage;
use kavka_protocol::messages::describe_user_scram_credentials_response::{
    CredentialInfo, DescribeUserScramCredentialsResult,
};
use kavka_protocol::messages::{DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse};
use kavka_protocol::{ApiError, ErrorCode};
use kavka_security::acl::{AclOperation, CLUSTER_NAME, ResourceType};
use kavka_security::sasl::scram::ScramMechanism;

pub async fn handle(
    context: &RequestContext,
    request: DescribeUserScramCredentialsRequest,
) -> Result<Reply<DescribeUserScramCredentialsResponse>, ApiError> {
    context.authorize(AclOperation::Describe, ResourceType::Cluster, CLUSTER_NAME)?;
    let image = context.broker.metadata.image();
    let mut times_named: IndexMap<&str, usize> = IndexMap::new();
    for user in request.users.iter().flatten() {
        *times_named.entry(user.name.as_str()).or_default() += 1;
    }
    // A request that names nobody asks for all users, each once.
    if times_named.is_empty() {
        let all = image.scram.by_mechanism_and_user.keys();
        times_named.extend(all.map(|(_, user)| (&**user, 1usize)));
    }
    let mut results = Vec::with_capacity(times_named.len());
    for (user, times) in times_named {
        let is_repeated = times > 1;
        results.push(describe(&image.scram, user, is_repeated));
    }
    // Kafka lists the users in the order of a Java `HashMap`.
    sort_as_java_hash_map(&mut results, |result| result.user.as_str());
    Ok(Reply::Value(
        DescribeUserScramCredentialsResponse::default().with_results(results),
    ))
}

fn describe(scram: &ScramImage, user: &str, is_repeated: bool) -> DescribeUserScramCredentialsResult {
    let result = DescribeUserScramCredentialsResult::default().with_user(user.to_owned().into());
    let info = |mechanism| {
        let iterations = scram.credential(mechanism, user)?.iterations;
        Some(
            CredentialInfo::default()
                .with_mechanism(mechanism as i8)
                .with_iterations(iterations),
        )
    };
    let infos: Vec<_> = ScramMechanism::ALL.into_iter().filter_map(info).collect();
    let (code, message) = if is_repeated {
        (
            ErrorCode::DuplicateResource,
            "Cannot describe SCRAM credentials for the same user twice in a single request",
        )
    } else if infos.is_empty() {
        (
            ErrorCode::ResourceNotFound,
            "Attempt to describe a user credential that does not exist",
        )
    } else {
        return result.with_credential_infos(infos);
    };
    result
        .with_error_code(code.code())
        .with_error_message(Some(format!("{message}: {user}").into()))
}

impl ErrorResponse<DescribeUserScramCredentialsRequest> for DescribeUserScramCredentialsResponse {
    fn error_response(
        _: &RequestContext,
        request: &DescribeUserScramCredentialsRequest,
        error: &ApiError,
    ) -> Self {
        // Kafka answers for each user, but does not name them.
        let failed = DescribeUserScramCredentialsResult::default()
            .with_error_code(error.code.code())
            .with_error_message(error.message.clone().map(Into::into));
        Self::default()
            .with_error_code(failed.error_code)
            .with_error_message(failed.error_message.clone())
            .with_results(vec![failed; request.users.as_ref().map_or(0, Vec::len)])
    }
}
