//! Tiered storage (KIP-405), in the formats of Apache Kafka and of Aiven's plug-in.
//!
//! ```text
//! planner    decides what a leader copies, expires and deletes
//! catalog    the remote segments of each partition, and which of them belong to a log's history
//! events     the records of `__remote_log_metadata`, from which the catalog is made
//! segment    one remote segment
//! store/     its objects in a store of `buckets/`: their format, and the cache of what was read
//! ```
//!
//! This layer knows no partition that is hosted. `replica/tiering/` carries out what is decided here.
//!
//! - A *catalog* lists the remote segments, as read from one partition of `__remote_log_metadata`. A segment
//!   is *announced* by the event that starts its copy.
//! - A log's *history* is its list of leader epochs. A *piece* is the part of a segment that belongs to it.
//!   Segments may overlap, but in the row of a log's pieces each offset occurs once.
//! - A *barrier* is an announcement that tiering was switched off. The segments announced before it are
//!   *retired*: they can be read, but their deletion may be under way, so no local segment may go for them.

pub mod catalog;
pub mod events;
pub mod planner;
mod segment;
pub mod store;

pub use segment::{RemoteSegment, SegmentState};
