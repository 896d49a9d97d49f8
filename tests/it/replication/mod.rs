//! Replicas of partitions, and their leaders.

mod allocations;
mod defaults;
mod failover;
mod faults;
pub mod last_copy;
mod throttles;
