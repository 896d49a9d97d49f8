//! Typed calls of [`Cluster`](super::Cluster), one file for each subject. They return values and never print.
//!
//! A call that changes metadata returns when the controller has committed the change. Call
//! [`settle`](super::Cluster::settle) before anything relies on the brokers to show it.

pub mod acls;
pub mod configs;
pub mod copies;
#[cfg(test)]
mod failures_test;
pub mod features;
pub mod group_members;
pub mod groups;
pub mod lag;
pub mod log_dirs;
pub(crate) mod node_reports;
pub mod offsets;
#[cfg(test)]
mod old_brokers_test;
pub mod quorum;
pub mod quotas;
pub mod reassignments;
pub(crate) mod record_times;
pub(crate) mod records;
pub mod registrations;
pub mod replica_sets;
pub mod scram;
pub mod share_offsets;
pub mod streams_groups;
pub mod tokens;
pub mod topics;
pub mod transactions;
