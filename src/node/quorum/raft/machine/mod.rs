//! The state machine of one replica, without I/O, clock or threads. `node` is its entry.
//!
//! ```text
//! election, follower, leader, probation, voter_changes, comparison    its rules
//! roles, replica_progress, voters, outbox, rpc                        its data
//! ```
//!
//! As in Kafka, an unattached replica follows no leader, and a prospective one asks for pre-votes (KIP-996).

pub(super) mod comparison;
pub(super) mod election;
pub(super) mod follower;
pub(super) mod leader;
pub(super) mod node;
pub(super) mod outbox;
pub(super) mod probation;
pub(super) mod replica_progress;
pub(super) mod roles;
pub mod rpc;
pub(super) mod voter_changes;
pub(super) mod voters;
