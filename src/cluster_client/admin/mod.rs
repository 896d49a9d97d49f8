//! Typed calls of [`Cluster`](super::Cluster), one file for each subject. They return values and never print.
//!
//! A call that changes metadata returns when the controller has committed the change. Call
//! [`settle`](super::Cluster::settle) before anything relies on the brokers to show it.

pub(crate) mod acls;
pub(crate) mod configs;
#[cfg(test)]
mod failures_test;
pub(crate) mod features;
pub(crate) mod group_members;
pub(crate) mod groups;
pub(crate) mod lag;
pub(crate) mod log_dirs;
pub(crate) mod node_reports;
pub(crate) mod offsets;
pub(crate) mod quorum;
pub(crate) mod quotas;
pub(crate) mod reassignments;
pub(crate) mod record_times;
pub(crate) mod records;
pub(crate) mod registrations;
pub(crate) mod replica_sets;
pub(crate) mod scram;
pub(crate) mod share_offsets;
pub(crate) mod streams_groups;
pub(crate) mod tokens;
pub(crate) mod topics;
pub(crate) mod transactions;
