//! The files of the metadata log, and the bytes of its records.
//!
//! `records` encodes and decodes batches, and `control` their control records. `storage` has the bootstrap
//! checkpoint, which `kavka format` writes. `inspection` checks all files before a start opens them.

pub(super) mod control;
pub(super) mod inspection;
mod log_scan;
pub(super) mod metadata_log;
pub(super) mod offset_file;
pub(super) mod probation_mark;
pub(super) mod quorum_state_file;
pub(super) mod records;
pub(super) mod snapshot;
pub mod storage;
