//! The requests that write, read and delete records.
//!
//! Some files are no handlers. `produce_request` and `fetch_request` read the usual requests by hand, and
//! `produce_response` and `fetch_response` make their responses. `current_leader` tells a client where a
//! partition has gone, and `produce_transaction` verifies transactional batches.
//! `produce_copies` serves the appends of a mirror.

pub mod current_leader;
pub mod delete_records;
pub mod describe_producers;
pub mod fetch;
mod fetch_request;
pub mod fetch_response;
pub mod list_offsets;
pub mod offset_for_leader_epoch;
pub mod produce;
mod produce_copies;
mod produce_request;
mod produce_response;
pub(super) mod produce_transaction;
