//! The small publishers, each of which hands one part of the metadata to one part of the node.

pub(super) mod cordons;
pub(super) mod healing_orders;
pub(super) mod peer_names;
pub(super) mod quota_publisher;
