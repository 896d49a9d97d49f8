//! SECURITY: who a client is, what it may do, and how the bytes between two sockets are encrypted.

pub mod acl;
pub mod aws;
pub mod https_client;
pub mod java_regex;
pub mod kubernetes;
pub mod pattern_warnings;
mod principal;
pub mod sasl;
mod signing_key;
mod socket;
mod system_random;
pub mod tls;
pub mod web_port;

pub use principal::Principal;
pub use socket::Socket;
pub use system_random::SystemRandom;
