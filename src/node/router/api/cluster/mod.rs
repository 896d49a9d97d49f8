//! The requests about the cluster as a whole, and those that nodes send to the active controller.
//!
//! `envelope` runs a forwarded request. `founding` and `health` add kavka's own answers to ApiVersions, and
//! `troubles` adds its report to DescribeCluster and DescribeQuorum, with the help of `listener_troubles`
//! and `standbys`.
//! `activity` answers `kavka clients` and `kavka changes` in DescribeCluster.

mod activity;
pub mod alter_partition;
pub mod api_versions;
pub mod assign_replicas_to_dirs;
pub mod broker_heartbeat;
pub mod broker_registration;
pub mod controller_registration;
pub mod describe_cluster;
pub mod envelope;
pub mod founding;
pub(crate) mod health;
mod listener_troubles;
mod standbys;
pub mod troubles;
pub mod unregister_broker;
pub mod unregister_controller;
pub mod update_features;
