//! The files of the metadata log, and the bytes of its records.
//!
//! `records` and `control` are the bytes, and `storage` is the bootstrap checkpoint.

pub(super) mod committed_offset_file;
pub(super) mod control;
pub(super) mod metadata_log;
pub(super) mod quorum_state_file;
pub(super) mod records;
pub(super) mod snapshot;
pub mod storage;
