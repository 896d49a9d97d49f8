//! Runs the controller over raft: a request becomes records, and is answered when they are committed.
//!
//! `service` is the handle, and feeds the `worker`. `context` describes the sender of a request, and
//! `activation` holds the first records of a controller that becomes active.

pub(crate) mod activation;
pub mod context;
pub(super) mod metrics;
pub mod service;
pub mod worker;
