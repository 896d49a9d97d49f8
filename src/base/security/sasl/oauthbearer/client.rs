//! The client's side of OAUTHBEARER (`OAuthBearerSaslClient`), and the choice of where its token comes from.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::endpoint::{ProviderEndpoint, ProviderError, read_file};
use super::jwt::Jwt;
use super::message::{self, SEPARATOR};
use super::strimzi::{StrimziLogin, StrimziOptions};
use super::token_cache::TokenCache;
use super::token_request::TokenRequest;
use super::unsecured::UnsecuredLogin;
use crate::sasl::mechanism::{ClientExchange, ClientMechanism, LoginModule, SaslError};
use crate::sasl::module_options::{ModuleOptions, non_blank};
use kavka_config::{ConfigError, ListenerSettings};

const TOKEN_URL: &str = "sasl.oauthbearer.token.endpoint.url";

/// Checks the settings and files. The first login asks for the first token.
pub fn client(
    settings: &ListenerSettings,
    modules: &[LoginModule],
) -> Result<Arc<dyn ClientMechanism>, ConfigError> {
    let (classes, options) = super::read_classes(settings, modules)?;
    if super::names_strimzi(settings, super::LOGIN_KEY) {
        let options = StrimziOptions::new(settings, options.module);
        return Ok(Arc::new(OAuthClient {
            source: Arc::new(TokenSource::Strimzi(StrimziLogin::new(settings, &options)?)),
            extensions: StrimziLogin::extensions(&options)?,
        }));
    }
    // The class in `sasl.login.callback.handler.class` decides. Without one, a URL is used unless the login
    // module has options for an unsecured token.
    let uses_token_endpoint = classes.uses_token_endpoint.unwrap_or_else(|| {
        non_blank(settings, TOKEN_URL).is_some() && options.with_prefix("unsecuredLogin").next().is_none()
    });
    let (source, extension_prefix) = if uses_token_endpoint {
        let source = match ProviderEndpoint::new(settings, TOKEN_URL, &options)? {
            ProviderEndpoint::File(path) => {
                // The token is read here only to check the file.
                read_token(&path).map_err(|error| error.of_key(settings, TOKEN_URL))?;
                TokenSource::File(path)
            }
            ProviderEndpoint::Http(endpoint) => {
                let request = TokenRequest::new(endpoint, settings, &options, classes.uses_jwt_bearer_grant)?;
                TokenSource::Provider(Box::new(request), TokenCache::new(settings)?)
            }
        };
        (source, "extension_")
    } else {
        (
            TokenSource::Unsecured(UnsecuredLogin::new(&options)?),
            "unsecuredLoginExtension_",
        )
    };
    let extensions = read_extensions(&options, extension_prefix)?;
    let source = Arc::new(source);
    Ok(Arc::new(OAuthClient { source, extensions }))
}

fn read_extensions(
    options: &ModuleOptions,
    prefix: &'static str,
) -> Result<Vec<(String, String)>, ConfigError> {
    let mut extensions = Vec::new();
    for (key, value) in options.with_prefix(prefix) {
        if !message::is_extension(key, value) {
            return Err(options.error(&format!("{prefix}{key}"), message::EXTENSION_RULE));
        }
        extensions.push((key.to_owned(), value.to_owned()));
    }
    Ok(extensions)
}

enum TokenSource {
    Unsecured(UnsecuredLogin),
    /// Another program keeps the file current, so each login reads it.
    File(PathBuf),
    Provider(Box<TokenRequest>, TokenCache),
    Strimzi(StrimziLogin),
}

impl TokenSource {
    fn renew_soon(&self, now_ms: i64) {
        if let Self::Provider(_, cache) | Self::Strimzi(StrimziLogin::Provider(_, cache)) = self {
            cache.renew_soon(now_ms);
        }
    }

    fn token(&self, now_ms: i64) -> Result<String, Arc<ProviderError>> {
        match self {
            Self::Unsecured(login) => Ok(login.token(now_ms)),
            Self::Strimzi(login) => login.token(now_ms),
            Self::File(path) => Ok(read_token(path)?),
            Self::Provider(request, cache) => {
                let renewal_jitter = fastrand::f64();
                cache.token(now_ms, renewal_jitter, || request.send(now_ms))
            }
        }
    }
}

fn read_token(path: &Path) -> Result<String, ProviderError> {
    let token = read_file(path)?;
    Jwt::parse(&token)?;
    Ok(token)
}

#[derive(Clone)]
struct OAuthClient {
    source: Arc<TokenSource>,
    extensions: Vec<(String, String)>,
}

impl ClientMechanism for OAuthClient {
    fn start(&self, _server_host: &str) -> Box<dyn ClientExchange> {
        Box::new(OAuthClientExchange {
            client: self.clone(),
            sent: SentMessage::Nothing,
        })
    }
}

enum SentMessage {
    Nothing,
    Token,
    ErrorAcknowledgement,
}

struct OAuthClientExchange {
    client: OAuthClient,
    sent: SentMessage,
}

impl ClientExchange for OAuthClientExchange {
    /// Strimzi's validator refuses a token without a challenge.
    fn on_refusal(&mut self, now_ms: i64) {
        self.client.source.renew_soon(now_ms);
    }

    fn step(&mut self, challenge: &[u8], now_ms: i64) -> Result<Option<Vec<u8>>, SaslError> {
        let (source, extensions) = (&*self.client.source, &self.client.extensions);
        match self.sent {
            SentMessage::Nothing => {
                let token = source.token(now_ms).map_err(|error| {
                    SaslError::Invalid(match source {
                        TokenSource::Strimzi(_) => format!("the oauth.* options gave no token: {error}"),
                        _ => format!("the node got no token from {TOKEN_URL}: {error}"),
                    })
                })?;
                self.sent = SentMessage::Token;
                Ok(Some(message::encode(&token, extensions)))
            }
            // An empty challenge accepts the token. Any other is an error, which the client must acknowledge.
            SentMessage::Token if challenge.is_empty() => Ok(None),
            SentMessage::Token => {
                source.renew_soon(now_ms);
                self.sent = SentMessage::ErrorAcknowledgement;
                Ok(Some(SEPARATOR.into()))
            }
            SentMessage::ErrorAcknowledgement => {
                Err(SaslError::Invalid("the other node refused the token".to_owned()))
            }
        }
    }
}
