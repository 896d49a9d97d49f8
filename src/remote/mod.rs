//! Tiered storage (KIP-405), in the formats of Apache Kafka and of Aiven's plug-in.
//!
//! ```text
//! planner    decides what a leader copies, expires and deletes
//! catalog    the remote segments of each partition, and which of them belong to a log's history
//! events     the records of `__remote_log_metadata`, from which the catalog is made
//! segment    one remote segment
//! store/     its objects: their format, the stores, and the cache of what was read
//! ```
//!
//! This layer knows no partition that is hosted. `replica/tiering/` carries out what is decided here.

pub(crate) mod catalog;
pub(crate) mod events;
pub(crate) mod planner;
mod segment;
pub(crate) mod store;

pub(crate) use segment::{RemoteSegment, SegmentState};
