//! Keeps the table of this broker's partitions, and makes it match the metadata.
//!
//! `hosted_partitions` is the table, and `replica_manager` the way to it. `reconcile` applies the changes
//! that wait in `reconcile_queues`, and `log_placement` chooses the log directory. `last_fetches`
//! ends a controlled shutdown.

pub(super) mod hosted_partitions;
mod last_fetches;
pub(super) mod log_placement;
pub(super) mod reconcile;
pub(super) mod reconcile_queues;
pub mod replica_manager;
