//! The brokers and controllers of the cluster: registration, sessions, fencing and log directories.

pub mod brokers;
pub mod controllers;
pub mod directories;
pub(super) mod early_fencing;
pub mod heartbeats;
pub(super) mod liveness;
pub(super) mod registration;
