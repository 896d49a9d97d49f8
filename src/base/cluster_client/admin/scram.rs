//! Describes and changes the SCRAM credentials of users. A password itself never leaves this process.

use aws_lc_rs::rand::{SystemRandom, generate};
use bytes::Bytes;

use crate::{Cluster, ClusterError, ClusterResult, Route, check, text};
use kavka_protocol::ErrorCode;
use kavka_protocol::messages::alter_user_scram_credentials_request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use kavka_protocol::messages::describe_user_scram_credentials_request::UserName;
use kavka_protocol::messages::describe_user_scram_credentials_response::CredentialInfo;
use kavka_protocol::messages::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse, DescribeUserScramCredentialsRequest,
    DescribeUserScramCredentialsResponse,
};
use kavka_security::sasl::scram::{MAX_ITERATIONS, MIN_ITERATIONS, ScramMechanism};

const SALT_BYTES: usize = 32;

/// It has no `Debug`, so that the password cannot reach a log.
pub struct NewCredential<'a> {
    pub mechanism: ScramMechanism,
    pub iterations: i32,
    pub password: &'a str,
}

#[derive(Debug, Clone)]
pub struct ScramUser {
    pub name: String,
    /// Each mechanism with its iterations. The mechanism is `None` if kavka does not know it.
    pub credentials: ClusterResult<Vec<(Option<ScramMechanism>, i32)>>,
}

impl Cluster {
    /// Describes this user, or all. A user without credentials is left out.
    pub async fn describe_scram_users(&self, user: Option<&str>) -> ClusterResult<Vec<ScramUser>> {
        let request = |_| {
            let users = user.map(|name| vec![UserName::default().with_name(text(name))]);
            DescribeUserScramCredentialsRequest::default().with_users(users)
        };
        let read = |response: DescribeUserScramCredentialsResponse| {
            check(response.error_code, response.error_message.as_ref())?;
            let decode = |info: &CredentialInfo| (ScramMechanism::from_code(info.mechanism), info.iterations);
            let results = response.results.iter();
            let found = results.filter(|result| result.error_code != ErrorCode::ResourceNotFound.code());
            let users = found.map(|result| ScramUser {
                name: result.user.to_string(),
                credentials: check(result.error_code, result.error_message.as_ref())
                    .map(|()| result.credential_infos.iter().map(decode).collect()),
            });
            Ok(users.collect())
        };
        self.call(Route::Any, request, read).await
    }

    pub async fn alter_scram_user(
        &self,
        user: &str,
        added: &[NewCredential<'_>],
        deleted: &[ScramMechanism],
    ) -> ClusterResult<()> {
        let deletions = deleted.iter().map(|mechanism| {
            ScramCredentialDeletion::default()
                .with_name(text(user))
                .with_mechanism(*mechanism as i8)
        });
        let upsertions = added.iter().map(|credential| credential.encode(user));
        let request = AlterUserScramCredentialsRequest::default()
            .with_deletions(deletions.collect())
            .with_upsertions(upsertions.collect::<ClusterResult<_>>()?);
        let read = |response: AlterUserScramCredentialsResponse| {
            let has_changes = !added.is_empty() || !deleted.is_empty();
            if response.results.is_empty() && has_changes {
                return Err(ClusterError::left_out(format_args!("the user {user}")));
            }
            let mut results = response.results.iter();
            results.try_for_each(|result| check(result.error_code, result.error_message.as_ref()))
        };
        self.call(Route::Any, |_| request.clone(), read).await
    }
}

impl NewCredential<'_> {
    fn encode(&self, user: &str) -> ClusterResult<ScramCredentialUpsertion> {
        let refuse = |message: &str| Err(ClusterError::api(ErrorCode::UnacceptableCredential, message));
        if self.password.is_empty() {
            return refuse("Password must not be empty");
        }
        // The controller checks this too, but only after we have spent the time for all iterations.
        if !(MIN_ITERATIONS..=MAX_ITERATIONS).contains(&self.iterations) {
            return refuse(&format!(
                "Iterations must be between {MIN_ITERATIONS} and {MAX_ITERATIONS}"
            ));
        }
        let no_salt = |_| ClusterError::Invalid("The system gives no random numbers.".to_owned());
        let salt: [u8; SALT_BYTES] = generate(&SystemRandom::new()).map_err(no_salt)?.expose();
        let salted_password = self
            .mechanism
            .salted_password(self.password, &salt, self.iterations);
        Ok(ScramCredentialUpsertion::default()
            .with_name(text(user))
            .with_mechanism(self.mechanism as i8)
            .with_iterations(self.iterations)
            .with_salt(Bytes::copy_from_slice(&salt))
            .with_salted_password(salted_password.into()))
    }
}
