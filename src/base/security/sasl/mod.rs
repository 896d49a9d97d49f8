//! SASL: the mechanisms by which clients and other nodes log in. `mechanism` says what each must provide.
//!
//! `settings` builds them from the configuration and from `jaas`. The tokens travel through `network/login`
//! and `client/sasl.rs`.

pub mod gssapi;
pub mod jaas;
pub mod mechanism;
mod module_options;
mod msk;
pub mod oauthbearer;
mod password;
mod plain;
pub mod scram;
mod settings;
mod token_secret;

pub use msk::is_msk_login;
pub use password::secrets_are_equal;
pub use settings::{
    EnabledMechanism, INTER_BROKER_MECHANISM, SaslClient, SaslServer, inter_broker_mechanism,
    scram_login_of_node, validate_change, validate_request,
};
pub use token_secret::TokenSecret;
