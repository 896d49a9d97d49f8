//! The coordinators of groups, of transactions and of the state of share groups.
//!
//! Each group id, transactional id and share partition belongs to one partition of an internal topic
//! (`partition_for`), and the leader of that partition is its coordinator. `group/`, `transaction/` and
//! `share/` hold the rules. `runtime/` loads their state, writes their records and waits for replication.
//! `broker_channel/` sends their requests to other brokers.
//!
//! A *shard* is the state machine of one such partition. It is built by replaying the partition, and runs one
//! operation at a time. A *parked* request waits for its answer: the shard keeps a token for it, by which a
//! later operation answers it.

pub(crate) mod broker_channel;
pub mod futures;
pub mod group;
pub mod leader_offsets;
pub mod partition_for;
pub mod runtime;
pub mod share;
pub mod topic_partitions;
pub mod transaction;
