//! Creates, grows and deletes topics: their names and the places of their replicas.

pub mod colliding_names;
pub mod placement;
mod tier_metadata;
pub mod topic_name;
pub mod topics;
