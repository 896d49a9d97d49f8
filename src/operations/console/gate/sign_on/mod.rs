//! Single sign-on by OpenID Connect: the code flow with PKCE, state and nonce.
//!
//! The identity provider says who the user is, and the brokers decide whether that user gets in. No token may
//! reach the browser or a log, so the types that hold one have no `Debug`, and no error quotes a response.
//!
//! ```text
//! flow       sends the browser to the provider, and makes a session when it returns
//! attempt    ties that return to the browser that was sent (pure)
//! provider   the settings, and the requests to the provider
//! id_token   checks that an ID token answers this attempt (pure)
//! bearer     shows an access token to the brokers
//! renewal    keeps a session's access token valid, or ends the session
//! ```

mod attempt;
mod bearer;
mod flow;
mod id_token;
mod provider;
mod renewal;

pub(crate) use bearer::MECHANISM;
pub(crate) use flow::{BEGIN_PAGE, RETURN_PAGE, begin, finish, redirect_uri};
pub(crate) use provider::{IdentityProvider, SignOnSettings, is_loopback};
pub(crate) use renewal::{SessionTokens, renew_or_end};
