//! Gets the token of a node or a tool as `JaasClientOauthLoginCallbackHandler` does.

use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;

use super::options::{EXTENSION_PREFIX, StrimziOptions};
use super::provider::{self, GivenSecret};
use super::rules::seconds_in_ms;
use crate::sasl::oauthbearer::endpoint::{HttpEndpoint, ProviderError};
use crate::sasl::oauthbearer::jwt::Jwt;
use crate::sasl::oauthbearer::message;
use crate::sasl::oauthbearer::token_cache::TokenCache;
use crate::sasl::oauthbearer::token_request::JWT_CLIENT_ASSERTION;
use kavka_config::{ConfigError, ListenerSettings};

pub(crate) enum StrimziLogin {
    Given(GivenSecret),
    Provider(Box<GrantRequest>, TokenCache),
}

impl StrimziLogin {
    pub fn new(settings: &ListenerSettings, options: &StrimziOptions) -> Result<Self, ConfigError> {
        Ok(match GivenSecret::find(options, "access.token")? {
            Some(token) => Self::Given(token),
            None => Self::Provider(Box::new(GrantRequest::new(options)?), TokenCache::new(settings)?),
        })
    }

    pub fn extensions(options: &StrimziOptions) -> Result<Vec<(String, String)>, ConfigError> {
        let mut extensions = Vec::new();
        for name in options.names_in_jaas() {
            let Some(key) = name.strip_prefix(EXTENSION_PREFIX) else {
                continue;
            };
            let value = options.required(name)?;
            if !message::is_extension(key, &value) {
                return Err(options.error("sasl.extension.*", message::EXTENSION_RULE));
            }
            extensions.push((key.to_owned(), value));
        }
        Ok(extensions)
    }

    pub fn token(&self, now_ms: i64) -> Result<String, Arc<ProviderError>> {
        match self {
            Self::Given(token) => Ok(token.read()?),
            Self::Provider(request, cache) => {
                cache.token_with_expiry(now_ms, fastrand::f64(), || request.send(now_ms))
            }
        }
    }
}

pub(crate) struct GrantRequest {
    endpoint: HttpEndpoint,
    grant: OAuthGrant,
    retries: u64,
    retry_pause: Duration,
    expects_jwt: bool,
    /// A number that is not positive sets no limit.
    lifetime_seconds_max: i64,
}

impl GrantRequest {
    fn new(options: &StrimziOptions) -> Result<Self, ConfigError> {
        Ok(Self {
            endpoint: provider::endpoint(options, "token.endpoint.uri")?,
            grant: OAuthGrant::new(options)?,
            retries: options.at_least("http.retries", 0, 0)?,
            retry_pause: Duration::from_millis(options.number("http.retry.pause.millis", 0)?.max(0) as u64),
            expects_jwt: options.expects_jwt()?,
            lifetime_seconds_max: options.number("max.token.expiry.seconds", 0)?,
        })
    }

    /// Returns the token, which need not be a JWT, and the time of its expiry.
    fn send(&self, now_ms: i64) -> Result<(String, i64), ProviderError> {
        let mut form = Vec::new();
        for (name, value) in &self.grant.form {
            form.push((*name, value.read()?));
        }
        let post = || self.endpoint.post(&form, self.grant.authorization.as_deref());
        let (mut body, mut retries) = (post(), 0..self.retries);
        while body.is_err() && retries.next().is_some() {
            std::thread::sleep(self.retry_pause);
            body = post();
        }
        let response: Value = serde_json::from_str(&body?).unwrap_or_default();
        let token = response["access_token"]
            .as_str()
            .ok_or(ProviderError::MissingField("access_token"))?;
        let jwt = Jwt::parse(token).ok().filter(|_| self.expects_jwt);
        let mut expires_ms = jwt
            .and_then(|jwt| seconds_in_ms(&jwt.claims["exp"]))
            .or_else(|| seconds_in_ms(&response["expires_in"])?.checked_add(now_ms))
            .ok_or(ProviderError::MissingField("expires_in"))?;
        if self.lifetime_seconds_max > 0 {
            expires_ms = expires_ms.min(now_ms + 1000 * self.lifetime_seconds_max);
        }
        Ok((token.to_owned(), expires_ms))
    }
}

struct OAuthGrant {
    form: Vec<(&'static str, GivenSecret)>,
    authorization: Option<String>,
}

impl OAuthGrant {
    /// The first of these counts: a refresh token, a user's password, the client's secret, and an assertion.
    fn new(options: &StrimziOptions) -> Result<Self, ConfigError> {
        let text = |value: &str| GivenSecret::Text(value.to_owned());
        let option_or = |name, default| {
            options
                .text(name)
                .map_or_else(|| text(default), GivenSecret::Text)
        };
        let (id, mut secret) = (options.required("client.id")?, options.text("client.secret"));
        let client_grant = (
            "grant_type",
            option_or("client.credentials.grant.type", "client_credentials"),
        );
        let mut form = if let Some(token) = GivenSecret::find(options, "refresh.token")? {
            vec![
                ("grant_type", text("refresh_token")),
                ("refresh_token", token),
                ("client_id", text(&id)),
            ]
        } else if let Some(user) = options.text("password.grant.username") {
            // Only the header names the client here, so it is sent even without a secret.
            secret.get_or_insert_default();
            let password = options.required("password.grant.password")?;
            vec![
                ("grant_type", text("password")),
                ("username", text(&user)),
                ("password", text(&password)),
            ]
        } else if secret.is_some() {
            vec![client_grant]
        } else if let Some(assertion) = GivenSecret::find(options, "client.assertion")? {
            vec![
                client_grant,
                ("client_id", text(&id)),
                ("client_assertion", assertion),
                (
                    "client_assertion_type",
                    option_or("client.assertion.type", JWT_CLIENT_ASSERTION),
                ),
            ]
        } else {
            let complaint = "must be set, unless a token, a user's password or an assertion is";
            return Err(options.error("client.secret", complaint));
        };
        for name in ["scope", "audience"] {
            form.extend(options.text(name).map(|value| (name, GivenSecret::Text(value))));
        }
        let encoded = |text: &str| String::from_iter(form_urlencoded::byte_serialize(text.as_bytes()));
        let credentials = secret.map(|secret| provider::basic_credentials(&encoded(&id), &encoded(&secret)));
        let authorization = credentials.map(|credentials| format!("Basic {credentials}"));
        Ok(Self { form, authorization })
    }
}
