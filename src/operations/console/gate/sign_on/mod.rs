//! Single sign-on by OpenID Connect: the code flow with PKCE, state and nonce.
//!
//! The identity provider says who the user is, and the brokers decide whether that user gets in. No token may
//! reach the browser or a log, so the types that hold one have no `Debug`, and only `reason` quotes a
//! response. The *shown token* is the one that the brokers get: the access token, or else the ID token.
//!
//! ```text
//! flow       sends the browser to the provider, and makes a session when it returns
//! attempt    ties that return to the browser that was sent (pure)
//! provider   the settings, and the requests to the provider
//! parameters reads the further parameters of the login (pure)
//! reason     takes the secrets out of the provider's reason for a refusal (pure)
//! id_token   checks that an ID token answers this attempt (pure)
//! bearer     shows a token to the brokers
//! renewal    keeps a session's shown token valid, or ends the session
//! ```

mod attempt;
mod bearer;
mod flow;
mod id_token;
mod parameters;
mod provider;
mod reason;
mod renewal;

pub(crate) use bearer::MECHANISM;
pub(crate) use flow::{BEGIN_PAGE, RETURN_PAGE, begin, finish, redirect_uri};
pub(crate) use provider::{IdentityProvider, SignOnSettings};
pub(crate) use renewal::{SessionTokens, renew_or_end};
