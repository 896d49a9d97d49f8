//! Creates, grows and deletes topics: their names and the places of their replicas.

pub mod colliding_names;
mod default_replication;
mod fixed_partitions;
pub mod placement {
    //! Places the replicas of new partitions.
    pub use kavka_concepts::placement::*;
}
pub mod tier_metadata;
pub mod topic_name {
    //! The rules for topic names.
    pub use kavka_concepts::topic_name::*;
}
pub mod topics;
