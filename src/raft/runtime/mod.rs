//! The raft thread, which feeds the state machine and executes its outputs, and the handle to it.

pub(super) mod appends;
pub(super) mod client;
pub(super) mod delivery;
pub(super) mod driver;
pub(super) mod status;
pub(super) mod timings;
