//! The Kafka client that raft, replica fetchers and coordinators use.
//!
//! ```text
//! controller_channel   the one door to the active controller, in this process or elsewhere
//! peer                 one other node: connects when needed, with one request in flight
//! pipeline             one connection with several requests in flight
//! connection           one socket and the API versions of the node at its other end
//! dial, names          the addresses of a host name, and which of them to connect to
//! probe                finds out whether anybody listens at an address
//! sasl                 the login of a new connection
//! traffic              counts what passes the connections of a connector
//! codec                requests and responses as bytes
//! ```
//!
//! This layer never sends a request twice. Only the caller knows whether a retry is safe.

mod address;
mod codec;
mod connection;
mod controller_channel;
mod dial;
mod error;
mod missing_permission;
mod names;
mod peer;
mod pipeline;
mod probe;
mod sasl;
mod stream;
mod traffic;

pub use address::{Address, is_loopback};
pub use codec::api_versions_request;
pub use codec::{decode_response, encode_request};
pub use controller_channel::{ControllerChannel, ControllerNode, LocalController, LocalResponse};
pub use error::ClientError;
pub use error::{LoginFailure, OtherProtocol};
pub use missing_permission::{MISSING_PERMISSION_ADVICE, warn_if_denied};
pub use names::look_up_ahead;
pub use peer::{Connector, Peer};
pub use pipeline::{InFlight, Pipeline};
pub use probe::Probe;
pub use traffic::Traffic;
