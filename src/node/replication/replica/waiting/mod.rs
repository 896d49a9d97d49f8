//! The requests that wait for records or for replicas.
//!
//! `purgatory` wakes a request when a partition has an event. Each other file is one kind of request.

pub mod delayed_copy;
pub mod delayed_delete_records;
pub(crate) mod delayed_fetch;
pub mod delayed_produce;
pub(crate) mod purgatory;
