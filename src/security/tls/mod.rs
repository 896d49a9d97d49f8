//! TLS for listeners and for connections between nodes.
//!
//! ```text
//! node            the TLS of all listeners, and the thread that watches their files
//!   listener      one listener: its certificates in force, and the rules for replacing them
//!     options     protocols, ciphers and client authentication, as configurations of rustls
//!     store/      key stores and trust stores: PEM, PKCS12, JKS
//!     trust       judges a peer's certificates as Java does (with `host_name`, `name_constraints`)
//!     principal_mapper, distinguished_name    turn a certificate into a principal
//! handshake       drives rustls until it hands over the keys
//! session         an established connection (with `record`, `writer` and `kernel`)
//! ```
//!
//! rustls makes the handshake and derives all keys. The records are encrypted here, with ring or by the
//! kernel, because rustls would allocate and copy each of them.

#[cfg(test)]
mod certificates_test;
mod der;
mod distinguished_name;
mod handshake;
mod host_name;
mod kernel;
mod listener;
mod name_constraints;
mod node;
mod options;
mod principal_mapper;
pub mod record;
mod replacement;
mod session;
pub mod store;
mod trust;
mod verifier;
mod writer;

pub use handshake::HandshakeError;
pub(super) use handshake::explain;
pub use listener::{ListenerTls, TlsClient};
pub use node::NodeTls;
pub use options::crypto_provider;
pub use session::TlsSession;
pub use store::pem_private_key;
pub use writer::RecordWriter;
