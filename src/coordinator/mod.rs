//! The coordinators of groups, of transactions and of the state of share groups.
//!
//! Each group id, transactional id and share partition belongs to one partition of an internal topic
//! (`partition_for`), and the leader of that partition is its coordinator. `group/`, `transaction/` and
//! `share/` hold the rules. `runtime/` loads their state, writes their records and waits for replication.
//! `broker_channel/` sends their requests to other brokers.

pub(crate) mod broker_channel;
pub(crate) mod futures;
pub mod group;
pub mod partition_for;
pub mod runtime;
pub(crate) mod share;
pub mod topic_partitions;
pub mod transaction;
