//! Groups of all kinds, their offsets, and transactions.

mod group_crash;
pub mod groups;
mod in_a_cluster;
pub mod offsets;
mod share_groups;
mod starts;
mod streams_groups;
