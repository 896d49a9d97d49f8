//! Shows a user's access token to the brokers, and asks them whose it is.

use std::sync::Arc;

use tokio::sync::watch;

use crate::reply::{ConsoleResult, Problem, ProblemKind};
use crate::server::Console;
use kavka_client::{LoginFailure, api_versions_request};
use kavka_cluster_client::{ClientSettings, Cluster, ClusterError, Route};
use kavka_protocol::private_tags::PRINCIPAL_TAG;
use kavka_security::sasl::SaslClient;
use kavka_security::sasl::mechanism::{ClientExchange, ClientMechanism, SaslError};
use kavka_security::sasl::oauthbearer::message;

pub(crate) const MECHANISM: &str = "OAUTHBEARER";

/// Each connection takes the newest token, because the client of an export can outlive several.
struct UserBearer(watch::Receiver<String>);

impl ClientMechanism for UserBearer {
    fn start(&self, _server_host: &str) -> Box<dyn ClientExchange> {
        Box::new(UserBearerExchange {
            first_message: Some(message::encode(&self.0.borrow(), &[])),
            acknowledgement: Some(message::SEPARATOR.into()),
        })
    }
}

/// The messages that have not been sent yet.
struct UserBearerExchange {
    first_message: Option<Vec<u8>>,
    acknowledgement: Option<Vec<u8>>,
}

impl ClientExchange for UserBearerExchange {
    fn step(&mut self, challenge: &[u8], _now_ms: i64) -> Result<Option<Vec<u8>>, SaslError> {
        if let Some(message) = self.first_message.take() {
            return Ok(Some(message));
        }
        // An empty challenge accepts the token. Any other is an error, which the client must acknowledge.
        match self.acknowledgement.take() {
            Some(message) => Ok((!challenge.is_empty()).then_some(message)),
            None => Err(SaslError::Invalid("the broker refused the token".to_owned())),
        }
    }
}

pub(super) fn client_settings(console: &Console, token: watch::Receiver<String>) -> ClientSettings {
    let mut settings = console.client.clone();
    settings.connector = settings.connector.with_sasl(Some(SaslClient {
        mechanism_name: MECHANISM.to_owned(),
        mechanism: Arc::new(UserBearer(token)),
    }));
    settings
}

/// Logs in with the token, and returns the name of its principal. The listener's settings decide which claim
/// that is, so only a broker knows it. Apache Kafka does not tell, which gives `None`.
pub(super) async fn principal_of(console: &Console, token: &str) -> ConsoleResult<Option<String>> {
    let mut cluster = Cluster::new(client_settings(console, watch::channel(token.to_owned()).1));
    cluster.make_first_contact().await.map_err(problem_of)?;
    // A node's console asks its own node, since the others may be Apache Kafka.
    if let (Some(_), Some(address)) = (&console.node, console.client.bootstrap.first()) {
        cluster = cluster.only_at(address.clone());
    }
    let question = |_| {
        let mut request = api_versions_request();
        request
            .unknown_tagged_fields
            .insert(PRINCIPAL_TAG, Default::default());
        request
    };
    let answer = cluster.call(Route::Any, question, Ok).await.map_err(problem_of)?;
    match answer.unknown_tagged_fields.get(&PRINCIPAL_TAG) {
        // The node's schema registry applies the ACLs of this name, so it must never be a guess.
        None if console.node.is_some() => Err(Problem::unavailable(
            "The broker at this node's advertised address does not say who you are.",
        )),
        name => Ok(name.map(|name| String::from_utf8_lossy(name).into_owned())),
    }
}

fn problem_of(error: ClusterError) -> Problem {
    match error {
        ClusterError::Login(_, LoginFailure::Refused) => Problem::new(
            ProblemKind::LoggedOut,
            "The brokers refused the access token that the identity provider has issued. Their log says why.",
        ),
        error => Problem::unavailable(format!("The console cannot log in to the brokers: {error}")),
    }
}
