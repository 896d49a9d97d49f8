//! The settings of single sign-on, and the requests to the identity provider, which all block.
//!
//! The provider is first asked when a user logs in, so that its outage cannot keep a node from starting.

use std::time::Duration;

use aws_lc_rs::hmac;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kavka_io::clock::MonotonicMs;
use serde_json::Value;
use tokio::sync::watch;
use ureq::http::{Response, Uri};
use ureq::{Agent, Body, Proxy};

use super::attempt::SignOnAttempt;
use super::id_token::ExpectedClaims;
use super::{parameters, reason};
use crate::gate::{entrance, secret};
use kavka_client::is_loopback;
use kavka_config::ConfigError;
use kavka_config::java::{jvm_options::system_property, jvm_proxy};
use kavka_security::https_client;
use kavka_security::sasl::oauthbearer::jwks::Jwks;
use kavka_security::sasl::oauthbearer::jwt::{Jwt, TokenError};
use kavka_telemetry::info;

/// Providers often show the address of this document, so people give it in place of the issuer.
const DISCOVERY_PATH: &str = "/.well-known/openid-configuration";
const AUTH_METHODS: [&str; 2] = ["client_secret_basic", "client_secret_post"];
const TIMEOUT: Duration = Duration::from_secs(5);
const DOCUMENT_BYTES_MAX: u64 = 256 << 10;
/// A token whose lifetime the provider does not tell is used for this long.
const ASSUMED_LIFETIME_SECONDS: f64 = 300.0;

pub(crate) struct SignOnSettings<'a> {
    pub(crate) issuer_url: &'a str,
    pub(crate) client_id: &'a str,
    pub(crate) client_secret: Option<&'a str>,
    pub(crate) client_auth_method: Option<&'a str>,
    pub(crate) scope: Option<&'a str>,
    pub(crate) login_parameters: Option<&'a str>,
    /// The kind of the shown token, `access` or `id`.
    pub(crate) token: Option<&'a str>,
    /// The path of a PEM file.
    pub(crate) trust_store: Option<&'a str>,
    pub(crate) allows_insecure: bool,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum SignOnError {
    #[error("The console cannot reach the identity provider: {0}")]
    Unreachable(#[from] ureq::Error),
    #[error("The identity provider has answered the request for {0} with the status {1}.")]
    Status(&'static str, u16),
    #[error(
        "The identity provider has refused with the error {0}. The console's log has any reason it gave."
    )]
    Refused(String),
    #[error("The identity provider's answer has no usable {0}.")]
    Lacks(&'static str),
    #[error("The identity provider calls itself {0:?}, which is not the console's issuer URL.")]
    OtherIssuer(String),
    #[error("The identity provider's {0} is not an https URL.")]
    Unencrypted(&'static str),
    #[error("The identity provider's ID token is refused, because {0}.")]
    IdToken(#[from] TokenError),
    #[error("The console is stopping.")]
    Stopped,
}

/// What the provider's discovery document says.
#[derive(Clone)]
pub(super) struct Discovery {
    issuer: String,
    authorization_endpoint: String,
    token_endpoint: String,
    jwks_uri: String,
    takes_secret_in_form: bool,
}

pub(super) struct IssuedTokens {
    pub(super) shown: String,
    pub(super) refresh: Option<String>,
    /// The scope that the provider has granted, if it tells.
    pub(super) scope: Option<String>,
    /// For how long after the request the shown token is valid.
    pub(super) lifetime_ms: i64,
}

pub(crate) struct IdentityProvider {
    agent: Agent,
    /// It has no slash at its end.
    issuer_url: String,
    client_id: String,
    client_secret: Option<String>,
    /// With `None`, the discovery document decides.
    sends_secret_in_form: Option<bool>,
    scope: String,
    login_parameters: Vec<(String, String)>,
    pub(crate) shows_id_token: bool,
    allows_insecure: bool,
    /// The id of the signing key that the brokers were last seen to know.
    pub(super) known_key: watch::Sender<Option<String>>,
    pub(super) attempt_key: hmac::Key,
    /// The last discovery, with the time of the monotonic clock at which it was made.
    pub(super) discovered: watch::Sender<Option<(MonotonicMs, Discovery)>>,
}

impl IdentityProvider {
    pub(crate) fn new(settings: &SignOnSettings<'_>) -> Result<Self, ConfigError> {
        let issuer = safe_url(settings.issuer_url, settings.allows_insecure);
        let Some(issuer) = issuer.filter(|url| url.query().is_none()) else {
            return Err(ConfigError::rule(
                "The issuer must be a URL such as https://login.example.com/realms/staff. With http, tokens \
                 would cross the network unencrypted.",
            ));
        };
        let config = Agent::config_builder()
            .timeout_global(Some(TIMEOUT))
            .http_status_as_error(false)
            .max_redirects(0)
            .max_idle_connections(0)
            .proxy(proxy_to(&issuer)?)
            .user_agent("kavka")
            .accept("application/json")
            .build();
        let trust = match settings.trust_store {
            Some(path) => vec![("ssl.truststore.type", "PEM"), ("ssl.truststore.location", path)],
            None => Vec::new(),
        };
        let scopes = settings.scope.unwrap_or("profile").split([' ', ',']);
        let further_scopes = scopes.filter(|scope| !["", "openid"].contains(scope));
        let key = secret().map_err(|error| ConfigError::rule(error.to_string()))?;
        Ok(Self {
            agent: https_client::agent(config, Some(&trust))?,
            issuer_url: settings
                .issuer_url
                .trim_end_matches(DISCOVERY_PATH)
                .trim_end_matches('/')
                .to_owned(),
            client_id: settings.client_id.to_owned(),
            client_secret: settings.client_secret.map(str::to_owned),
            sends_secret_in_form: is_second(settings.client_auth_method, "client's method", AUTH_METHODS)?,
            login_parameters: parameters::parse(settings.login_parameters.unwrap_or_default())?,
            shows_id_token: is_second(settings.token, "token", ["access", "id"])?.unwrap_or(false),
            known_key: watch::Sender::new(None),
            scope: Vec::from_iter(["openid"].into_iter().chain(further_scopes)).join(" "),
            allows_insecure: settings.allows_insecure,
            discovered: watch::Sender::new(None),
            attempt_key: hmac::Key::new(hmac::HMAC_SHA256, key.as_bytes()),
        })
    }

    pub(super) fn discover(&self) -> Result<Discovery, SignOnError> {
        let url = format!("{}{DISCOVERY_PATH}", self.issuer_url);
        let document = document_of(self.agent.get(url).call()?, "its discovery document", &[])?;
        let issuer = text_of(&document, "issuer")?;
        if issuer.trim_end_matches('/') != self.issuer_url {
            return Err(SignOnError::OtherIssuer(format!("{issuer:.200}")));
        }
        let endpoint = |name| {
            let url = safe_url(text_of(&document, name)?, self.allows_insecure);
            let keeps_tls = |url: &Uri| url.scheme_str() == Some("https") || issuer.starts_with("http:");
            url.filter(keeps_tls)
                .map(|url| url.to_string())
                .ok_or(SignOnError::Unencrypted(name))
        };
        let methods = document["token_endpoint_auth_methods_supported"].as_array();
        let offers = |method: &str| methods.is_some_and(|all| all.iter().any(|each| each == method));
        Ok(Discovery {
            issuer: issuer.to_owned(),
            authorization_endpoint: endpoint("authorization_endpoint")?,
            token_endpoint: endpoint("token_endpoint")?,
            jwks_uri: endpoint("jwks_uri")?,
            takes_secret_in_form: offers("client_secret_post") && !offers("client_secret_basic"),
        })
    }

    /// The address at which the browser logs in.
    pub(super) fn login_url(
        &self,
        discovery: &Discovery,
        attempt: &SignOnAttempt<'_>,
        redirect_uri: &str,
    ) -> String {
        let query = form_urlencoded::Serializer::new(String::new())
            .append_pair("response_type", "code")
            .append_pair("client_id", &self.client_id)
            .append_pair("redirect_uri", redirect_uri)
            .append_pair("scope", &self.scope)
            .append_pair("state", &attempt.state())
            .append_pair("nonce", &attempt.nonce())
            .append_pair("code_challenge", &attempt.challenge())
            .append_pair("code_challenge_method", "S256")
            .extend_pairs(&self.login_parameters)
            .finish();
        let endpoint = &discovery.authorization_endpoint;
        format!(
            "{endpoint}{}{query}",
            if endpoint.contains('?') { '&' } else { '?' }
        )
    }

    /// Trades the code that the browser has brought for tokens. Returns them with the ID token's subject.
    pub(super) fn redeem(
        &self,
        discovery: &Discovery,
        code: &str,
        attempt: &SignOnAttempt<'_>,
        redirect_uri: &str,
        now_ms: i64,
    ) -> Result<(IssuedTokens, String), SignOnError> {
        let verifier = attempt.verifier();
        let form = [
            ("grant_type", "authorization_code"),
            ("code", code),
            ("redirect_uri", redirect_uri),
            ("code_verifier", &verifier),
        ];
        let answer = self.ask_for_tokens(discovery, &form)?;
        // Logins are rare, so each one loads the keys, and never meets a stale one.
        let keys = document_of(self.agent.get(&discovery.jwks_uri).call()?, "its keys", &[])?;
        let keys = Jwks::parse(&keys.to_string()).ok_or(SignOnError::Lacks("keys"))?;
        let expected = ExpectedClaims {
            issuer: &discovery.issuer,
            client_id: &self.client_id,
            nonce: &attempt.nonce(),
        };
        let subject = expected.check(text_of(&answer, "id_token")?, &keys, now_ms)?;
        Ok((self.tokens_of(&answer, now_ms)?, subject))
    }

    pub(super) fn renew(
        &self,
        discovery: &Discovery,
        refresh_token: &str,
        granted_scope: Option<&str>,
        now_ms: i64,
    ) -> Result<IssuedTokens, SignOnError> {
        let mut scope = granted_scope.unwrap_or(&self.scope).to_owned();
        // A provider may tell only the scopes of the access token, but gives an ID token only for this one.
        if self.shows_id_token && !scope.split(' ').any(|word| word == "openid") {
            scope.push_str(" openid");
        }
        let form = [
            ("grant_type", "refresh_token"),
            ("refresh_token", refresh_token),
            ("scope", &scope),
        ];
        // Entra ID needs the scope, and some other providers refuse a renewal that has one.
        let answer = match self.ask_for_tokens(discovery, &form) {
            Err(SignOnError::Refused(code)) if code == "invalid_request" || code == "invalid_scope" => {
                self.ask_for_tokens(discovery, &form[..2])
            }
            answer => answer,
        };
        self.tokens_of(&answer?, now_ms)
    }

    fn ask_for_tokens(&self, discovery: &Discovery, form: &[(&str, &str)]) -> Result<Value, SignOnError> {
        let (mut request, mut form) = (self.agent.post(&discovery.token_endpoint), form.to_vec());
        let is_secret = |name: &str| ["code", "code_verifier", "refresh_token"].contains(&name);
        let secret_fields = form.iter().filter(|(name, _)| is_secret(name));
        let mut secrets = Vec::from_iter(secret_fields.map(|(_, value)| (*value).to_owned()));
        secrets.extend(self.client_secret.clone());
        // RFC 8707 repeats this parameter, to say for which of the granted resources the token is.
        let resources = self
            .login_parameters
            .iter()
            .filter(|(name, _)| name == "resource");
        form.extend(resources.map(|(name, value)| (name.as_str(), value.as_str())));
        match self.client_secret.as_deref() {
            Some(secret)
                if !self
                    .sends_secret_in_form
                    .unwrap_or(discovery.takes_secret_in_form) =>
            {
                // RFC 6749 encodes both parts as in a form, unlike other uses of this header.
                let parts = [&self.client_id, secret]
                    .map(|part| String::from_iter(form_urlencoded::byte_serialize(part.as_bytes())));
                let credentials = STANDARD.encode(parts.join(":"));
                request = request.header("Authorization", format!("Basic {credentials}"));
                secrets.push(credentials);
            }
            secret => {
                form.push(("client_id", &self.client_id));
                form.extend(secret.map(|secret| ("client_secret", secret)));
            }
        }
        document_of(request.send_form(form)?, "a token", &secrets)
    }

    fn tokens_of(&self, answer: &Value, now_ms: i64) -> Result<IssuedTokens, SignOnError> {
        let shown = text_of(
            answer,
            if self.shows_id_token {
                "id_token"
            } else {
                "access_token"
            },
        )?;
        // Some providers write the number as a string.
        let told = &answer["expires_in"];
        let told_seconds = told.as_f64().or_else(|| told.as_str()?.parse().ok());
        // The brokers go by the token's own claim. It is not verified here, but they refuse a forged one.
        let expiry = Jwt::parse(shown)
            .ok()
            .and_then(|token| token.claims["exp"].as_f64());
        let claimed_seconds = expiry.map(|expiry| expiry - now_ms as f64 / 1000.0);
        let seconds = told_seconds.into_iter().chain(claimed_seconds).reduce(f64::min);
        Ok(IssuedTokens {
            shown: shown.to_owned(),
            refresh: text_of(answer, "refresh_token").ok().map(str::to_owned),
            scope: text_of(answer, "scope").ok().map(str::to_owned),
            lifetime_ms: (seconds.unwrap_or(ASSUMED_LIFETIME_SECONDS).max(0.0) * 1000.0) as i64,
        })
    }
}

/// Reads a setting that has one of two words, or is not set.
fn is_second(
    word: Option<&str>,
    what: &str,
    [first, second]: [&str; 2],
) -> Result<Option<bool>, ConfigError> {
    match word {
        Some(word) if word != first && word != second => Err(ConfigError::rule(format!(
            "The {what} must be {first} or {second}."
        ))),
        word => Ok(word.map(|word| word == second)),
    }
}

/// Returns `None` for a URL that holds a login, or that leads to another machine without TLS.
fn safe_url(text: &str, allows_insecure: bool) -> Option<Uri> {
    let url: Uri = text.parse().ok()?;
    let is_safe = match url.scheme_str()? {
        "https" => true,
        "http" => is_loopback(url.host()?) || allows_insecure,
        _ => false,
    };
    (is_safe && !url.authority()?.as_str().contains('@')).then_some(url)
}

/// The proxy through which a broker would load the keys of this provider.
fn proxy_to(issuer: &Uri) -> Result<Option<Proxy>, ConfigError> {
    let is_exempt = jvm_proxy::is_exempt(issuer.host().unwrap_or_default(), &system_property);
    let url = jvm_proxy::url("https", &system_property);
    let url = url.filter(|_| issuer.scheme_str() == Some("https") && !is_exempt);
    url.map(|url| Proxy::new(&url)).transpose().map_err(|_| {
        ConfigError::rule("-Dhttps.proxyHost and -Dhttps.proxyPort do not name a host and a port")
    })
}

/// `secrets` are those of the request. Anybody can cause it, so the provider's own words go only to the log.
fn document_of(
    mut response: Response<Body>,
    wanted: &'static str,
    secrets: &[String],
) -> Result<Value, SignOnError> {
    let body = response
        .body_mut()
        .with_config()
        .limit(DOCUMENT_BYTES_MAX)
        .read_to_vec()?;
    let document: Value = serde_json::from_slice(&body).unwrap_or_default();
    if let Some(description) = document["error_description"].as_str()
        && entrance::REFUSALS.admits_now()
    {
        let reason = reason::cleaned(description, secrets);
        info!(
            reason = reason.as_str(),
            "the identity provider has refused the console's request for {wanted}"
        );
    }
    match (response.status().as_u16(), document["error"].as_str()) {
        (200 | 400..=403, Some(code)) => Err(SignOnError::Refused(reason::code(code).to_owned())),
        (200, None) => Ok(document),
        (status, _) => Err(SignOnError::Status(wanted, status)),
    }
}

fn text_of<'a>(document: &'a Value, name: &'static str) -> Result<&'a str, SignOnError> {
    let text = document[name].as_str().filter(|text| !text.is_empty());
    text.ok_or(SignOnError::Lacks(name))
}

#[cfg(test)]
mod provider_test {
    use super::*;

    #[test]
    fn tokens_leave_this_machine_only_with_tls() {
        for url in ["https://a.example/b", "http://localhost:1", "http://[::1]:1/"] {
            assert!(safe_url(url, false).is_some(), "{url}");
        }
        for url in [
            "http://a.example",
            "http://localhost.example",
            "http://127.0.0.1.example",
        ] {
            assert!(
                safe_url(url, false).is_none() && safe_url(url, true).is_some(),
                "{url}"
            );
        }
        for url in [
            "",
            "a.example",
            "ftp://localhost",
            "https://user:password@a.example",
        ] {
            assert!(safe_url(url, true).is_none(), "{url}");
        }
    }
}
