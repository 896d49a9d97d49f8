//! Raft's requests to other nodes.

pub(super) mod transport;
pub(super) mod wire;
