//! SECURITY: who a client is, what it may do, and how the bytes between two sockets are encrypted.

pub mod acl;
mod principal;
pub mod sasl;

pub use principal::Principal;
