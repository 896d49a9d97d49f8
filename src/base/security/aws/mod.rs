//! An identity at Amazon Web Services.
//!
//! Tiered storage and the login to MSK both find theirs through `environment` and `profile`. The login then
//! fetches its `credentials` and makes its `signature` here. For tiered storage, `object_store` does that,
//! which is too large for every crate to wait for.

pub(crate) mod credentials;
pub mod environment;
pub mod profile;
pub(crate) mod signature;

pub use credentials::is_safe_for_token;
