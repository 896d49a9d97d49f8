//! Creates, grows and deletes topics: their names and the places of their replicas.

pub(crate) mod colliding_names;
mod default_replication;
mod fixed_partitions;
pub mod tier_metadata;
pub mod topics;
