//! The raft thread, which feeds the state machine and executes its outputs, and the handle to it.
//!
//! ```text
//! client, appends    the handle, and the batches that it has accepted
//! driver, delivery   the thread: it executes the outputs and feeds the listeners
//! status, timings    what other threads can read of it, and the metrics
//! ```

pub(super) mod appends;
pub(super) mod client;
pub(super) mod delivery;
pub(super) mod driver;
pub(super) mod status;
pub(super) mod timings;
