//! TLS for listeners and for connections between nodes.
//!
//! ```text
//! node            the TLS of all listeners, and the thread that watches their files
//!   listener      one listener: its certificates in force, and the rules for replacing them
//!     options     protocols, ciphers and client authentication, as configurations of rustls
//!     jvm_guards  what Java's properties forbid (with `disabled_algorithms`, `scheme`, `key_exchange`)
//!     store/      key stores and trust stores: PEM, PKCS12, JKS
//!     key_chooser picks the certificate that a peer is shown
//!     verifier    plugs `trust` into rustls
//!     trust       judges a peer's certificates as Java does (`signature`, `host_name`, `name_constraints`)
//!     principal_mapper, distinguished_name    turn a certificate into a principal
//! https_server    the same options and stores, for a port that serves HTTP
//! https_trust     what the client of a remote store trusts
//! handshake       drives rustls until it hands over the keys
//! session         an established connection (with `record`, `writer` and `kernel`)
//! ```
//!
//! rustls makes the handshake and derives all keys. The records are encrypted here, with aws-lc-rs or by
//! the kernel, because rustls would allocate and copy each of them.
//!
//! A *JVM guard* is a system or security property by which the operator restricts Java's TLS. An *anchor* is
//! a certificate of a trust store.

mod der;
mod disabled_algorithms;
mod distinguished_name;
mod handshake;
mod host_name;
mod https_server;
mod https_trust;
mod jvm_guards;
mod kernel;
mod key_chooser;
mod key_exchange;
mod listener;
mod name_constraints;
mod node;
mod options;
mod principal_mapper;
pub mod record;
mod replacement;
mod scheme;
pub mod session;
mod signature;
pub mod store;
#[cfg(any(test, feature = "testing"))]
pub mod test_certificates;
mod trust;
mod verifier;
mod writer;

pub use handshake::HandshakeError;
pub(super) use handshake::explain;
pub use https_server::HttpsServerTls;
pub use https_trust::HttpsTrust;
pub use listener::{ListenerTls, TlsClient};
pub use node::NodeTls;
pub use options::{crypto_provider, lacking_suites};
pub(crate) use principal_mapper::pattern_warnings;
pub use writer::RecordWriter;
