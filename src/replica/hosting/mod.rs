//! Keeps the table of this broker's partitions, and makes it match the metadata.
//!
//! `replica_manager` holds the table. `reconcile` applies the changes that wait in `reconcile_queues`, and
//! `log_placement` chooses the log directory.

pub(super) mod log_placement;
pub(super) mod reconcile;
pub(super) mod reconcile_queues;
pub mod replica_manager;
