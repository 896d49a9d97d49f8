//! OAUTHBEARER (RFC 7628): a client shows a JSON Web Token, and its subject becomes the principal.
//!
//! | side | files |
//! | --- | --- |
//! | both | `message`, `jwt` and `json` parse, `endpoint` and `https` fetch, `unsecured` is for tests |
//! | server | `server` asks `key_source` for the `jwks`, which checks the signature; `claims` follow |
//! | client | `client` asks `token_cache`, which sends a `token_request`, perhaps with an `assertion` |

mod assertion;
mod claims;
mod client;
mod endpoint;
mod https;
mod json;
pub mod jwks;
pub mod jwt;
mod key_source;
pub mod message;
mod server;
mod token_cache;
mod token_request;
mod unsecured;

pub use client::client;
pub(crate) use server::check_claim_rules;
pub use server::server;

use super::mechanism::LoginModule;
use super::module_options::{ModuleOptions, built_in_class};
use crate::config::{ConfigError, ListenerSettings};
use crate::security::sasl::jaas::OAUTHBEARER_MODULE;

/// Which of Apache Kafka's classes a listener names. `None` stands for a key that is not set.
struct Classes {
    validates_signatures: Option<bool>,
    uses_token_endpoint: Option<bool>,
    uses_jwt_bearer_grant: bool,
}

/// Reads the keys that name Java classes, and finds the options of the login module. Both sides refuse every
/// class that kavka does not stand in for, because it might have checked more than kavka does.
fn read_classes<'a>(
    settings: &ListenerSettings<'a>,
    modules: &'a [LoginModule],
) -> Result<(Classes, ModuleOptions<'a>), ConfigError> {
    // This fails for a class outside of `known`, which is all that the first three calls are for. Otherwise
    // it says whether the key, if it is set, names the first class of the list.
    let names_first = |key: &str, known: &[&'static str]| {
        built_in_class(settings, key, known).map(|class| class.map(|class| class == known[0]))
    };
    names_first(
        "sasl.login.class",
        &["oauthbearer.internals.OAuthBearerRefreshingLogin"],
    )?;
    names_first(
        "sasl.client.callback.handler.class",
        &["oauthbearer.internals.OAuthBearerSaslClientCallbackHandler"],
    )?;
    names_first(
        "sasl.oauthbearer.jwt.validator.class",
        &[
            "oauthbearer.DefaultJwtValidator",
            "oauthbearer.BrokerJwtValidator",
        ],
    )?;
    let validators = [
        "oauthbearer.OAuthBearerValidatorCallbackHandler",
        "oauthbearer.internals.unsecured.OAuthBearerUnsecuredValidatorCallbackHandler",
    ];
    let logins = [
        "oauthbearer.OAuthBearerLoginCallbackHandler",
        "oauthbearer.internals.unsecured.OAuthBearerUnsecuredLoginCallbackHandler",
    ];
    let retrievers = [
        "oauthbearer.JwtBearerJwtRetriever",
        "oauthbearer.ClientCredentialsJwtRetriever",
        "oauthbearer.FileJwtRetriever",
        "oauthbearer.DefaultJwtRetriever",
    ];
    let classes = Classes {
        validates_signatures: names_first("sasl.server.callback.handler.class", &validators)?,
        uses_token_endpoint: names_first("sasl.login.callback.handler.class", &logins)?,
        uses_jwt_bearer_grant: names_first("sasl.oauthbearer.jwt.retriever.class", &retrievers)?
            == Some(true),
    };
    Ok((
        classes,
        ModuleOptions::find(settings, modules, OAUTHBEARER_MODULE)?,
    ))
}

#[cfg(test)]
mod oauthbearer_test;
