//! Creates, grows and deletes topics: their names and the places of their replicas.

pub(crate) mod colliding_names;
pub mod default_minimum;
mod default_replication;
mod fixed_partitions;
pub mod tier_metadata;
pub mod topic_notes;
pub mod topics;
