//! The requests of KRaft.
//!
//! `metadata_fetch` is Fetch on a controller listener, and `quorum_messages` holds what the handlers share.

pub(super) mod add_raft_voter;
pub mod begin_quorum_epoch;
pub mod describe_quorum;
pub mod end_quorum_epoch;
pub mod fetch_snapshot;
pub mod metadata_fetch;
pub(super) mod quorum_messages;
pub(super) mod remove_raft_voter;
pub(super) mod update_raft_voter;
pub mod vote;
