//! Streams groups (KIP-1071), in which the coordinator assigns the tasks of a Kafka Streams application.
//!
//! A member is a stream thread. Members with one process id share their state on disk.
//!
//! | module | job |
//! | --- | --- |
//! | `service` | the async entry, and the checks that need no group |
//! | `heartbeat`, `response`, `leave` | StreamsGroupHeartbeat |
//! | `topology`, `partition_counts` | the topology, and how it fits the topics that exist |
//! | `target_assignment`, `sticky` | the input of the assignor, and the assignor |
//! | `current_assignment` | moves a member one step towards its target |
//! | `describe`, `description` | StreamsGroupDescribe, and the descriptions that clients push (KIP-1331) |
//! | `group`, `member`, `tasks`, `records` | the data and its records |
//! | `kind` | shows a streams group to the shard |
//! | `config` | the settings |

pub mod config;
mod current_assignment;
mod describe;
mod description;
pub mod group;
mod heartbeat;
mod kind;
mod leave;
mod member;
mod partition_counts;
mod records;
mod response;
pub mod service;
mod sticky;
mod target_assignment;
mod tasks;
mod topology;

#[cfg(test)]
pub(super) mod fixture_test;
#[cfg(test)]
mod simulation_test;
