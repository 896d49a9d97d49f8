//! The requests that wait for records or for replicas.

pub mod delayed_delete_records;
pub mod delayed_fetch;
pub mod delayed_produce;
pub mod purgatory;
