//! Runs the controller over raft: a request becomes records, and is answered when they are committed.

pub mod activation;
pub mod context;
pub(super) mod metrics;
pub mod service;
pub mod worker;
