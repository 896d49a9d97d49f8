//! The requests that write, read and delete records.

pub mod current_leader;
pub mod delete_records;
pub mod describe_producers;
pub mod fetch;
pub mod fetch_response;
pub mod list_offsets;
pub mod offset_for_leader_epoch;
pub mod produce;
pub(super) mod produce_transaction;
