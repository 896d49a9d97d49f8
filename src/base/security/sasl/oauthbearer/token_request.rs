//! The node's request to the token endpoint: client credentials (RFC 6749) or an assertion (RFC 7523).

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;

use super::assertion::Assertion;
use super::endpoint::{HttpEndpoint, ProviderError, missing};
use crate::sasl::module_options::{ModuleOptions, non_blank};
use kavka_config::{ConfigError, ListenerSettings};

const CLIENT_ID: &str = "sasl.oauthbearer.client.credentials.client.id";
const CLIENT_SECRET: &str = "sasl.oauthbearer.client.credentials.client.secret";
const JWT_BEARER_GRANT: &str = "urn:ietf:params:oauth:grant-type:jwt-bearer";
pub(crate) const JWT_CLIENT_ASSERTION: &str = "urn:ietf:params:oauth:client-assertion-type:jwt-bearer";

pub(crate) struct TokenRequest {
    endpoint: HttpEndpoint,
    form: Vec<(&'static str, String)>,
    proof: ProofOfIdentity,
}

enum ProofOfIdentity {
    AuthorizationHeader(String),
    FormField(&'static str, Assertion),
}

impl TokenRequest {
    pub fn new(
        endpoint: HttpEndpoint,
        settings: &ListenerSettings,
        options: &ModuleOptions,
        uses_jwt_bearer_grant: bool,
    ) -> Result<Self, ConfigError> {
        // The listener's key wins over the option of the JAAS line.
        let either = |key, option| {
            non_blank(settings, key)
                .or_else(|| options.text(option))
                .map(str::to_owned)
        };
        let grant_type = if uses_jwt_bearer_grant {
            JWT_BEARER_GRANT
        } else {
            "client_credentials"
        };
        let mut form = vec![("grant_type", grant_type.to_owned())];
        form.extend(either("sasl.oauthbearer.scope", "scope").map(|scope| ("scope", scope)));
        let client_id = either(CLIENT_ID, "clientId");
        let proof = if uses_jwt_bearer_grant {
            ProofOfIdentity::FormField("assertion", Assertion::new(settings)?)
        } else if Assertion::is_configured(settings) {
            form.push(("client_assertion_type", JWT_CLIENT_ASSERTION.to_owned()));
            form.extend(client_id.map(|id| ("client_id", id)));
            ProofOfIdentity::FormField("client_assertion", Assertion::new(settings)?)
        } else {
            let id = client_id.ok_or_else(|| missing(settings, CLIENT_ID))?;
            let secret =
                either(CLIENT_SECRET, "clientSecret").ok_or_else(|| missing(settings, CLIENT_SECRET))?;
            ProofOfIdentity::AuthorizationHeader(format!(
                "Basic {}",
                STANDARD.encode(format!("{id}:{secret}"))
            ))
        };
        Ok(Self {
            endpoint,
            form,
            proof,
        })
    }

    /// Returns the token that the provider has issued.
    pub fn send(&self, now_ms: i64) -> Result<String, ProviderError> {
        let body = match &self.proof {
            ProofOfIdentity::AuthorizationHeader(value) => self.endpoint.post(&self.form, Some(value))?,
            ProofOfIdentity::FormField(name, assertion) => {
                let mut form = self.form.clone();
                form.push((*name, assertion.create(now_ms)?));
                self.endpoint.post(&form, None)?
            }
        };
        let response: Value = serde_json::from_str(&body).unwrap_or_default();
        let field =
            |name: &str| Some(response[name].as_str()?.trim().to_owned()).filter(|token| !token.is_empty());
        field("access_token")
            .or_else(|| field("id_token"))
            .ok_or(ProviderError::MissingField("access_token"))
    }
}
