//! The requests that write, read and delete records.
//!
//! Three files are no handlers: `fetch_response` encodes a response around ranges of files, `current_leader`
//! tells a client where a partition has gone, and `produce_transaction` verifies transactional batches.

pub mod current_leader;
pub mod delete_records;
pub mod describe_producers;
pub mod fetch;
pub mod fetch_response;
pub mod list_offsets;
pub mod offset_for_leader_epoch;
pub mod produce;
pub(super) mod produce_transaction;
