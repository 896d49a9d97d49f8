//! The brokers and controllers of the cluster: registration, sessions, fencing and log directories.
//!
//! ```text
//! brokers, controllers      registrations, and the fencing of brokers
//! heartbeats                the sessions of brokers, and their controlled shutdowns
//! liveness, early_fencing   the evidence that a broker is dead, and when that ends its session
//! directories               which log directory holds each replica
//! registration              the task by which a standby registers with the active controller
//! ```

pub mod brokers;
pub mod controllers;
pub mod directories;
pub(super) mod early_fencing;
pub mod heartbeats;
pub(super) mod liveness;
pub(super) mod registration;
