//! An identity at Amazon Web Services.
//!
//! ```text
//! source        the one search for credentials, in `environment` and `profile`
//! credentials   fetches them from a source, or assumes a role
//! signature     signs a URL with them
//! ```
//!
//! The login to MSK uses all of this. The client of S3 only searches here, and lets `object_store` fetch and
//! sign, so that those requests take the store's proxies too.

pub(crate) mod credentials;
pub mod environment;
pub mod profile;
pub(crate) mod signature;
mod source;

pub use credentials::{Credentials, CredentialsError, Found, is_safe_for_token};
pub use source::{Source, WEB_IDENTITY_SETTINGS, WebIdentity};
