//! Keeps the table of this broker's partitions, and makes it match the metadata.

pub(super) mod log_placement;
pub(super) mod reconcile;
pub(super) mod reconcile_queues;
pub mod replica_manager;
