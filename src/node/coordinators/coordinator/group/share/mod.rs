//! The members of share groups (KIP-932). They work as those of consumer groups do, but several may have one
//! partition, so nothing is ever revoked.
//!
//! A group's *state* is its progress in each partition, which the share coordinators keep. A partition is
//! assigned only when it has state. An initialization carries the group epoch as the state epoch, and a share
//! coordinator refuses (fences) one whose epoch is older than that of the state.
//!
//! A shard cannot wait for another coordinator, so the service changes the state in three steps: it notes its
//! intent in the group's record, calls the share coordinator, and notes the result. Meanwhile it holds the
//! group's *claim*, a lock. After a crash the record says what has to be repeated.
//!
//! | module | job |
//! | --- | --- |
//! | `group` | a group and its members, and how the shard sees them |
//! | `heartbeat` | joining, staying and leaving |
//! | `assignor` | the assignor `simple` |
//! | `state_partitions` | the partitions that have state, or are about to get or lose it |
//! | `state_steps` | the first and the last step of each change of state |
//! | `describe` | ShareGroupDescribe |
//! | `service` | the async entry of members, and the metrics |
//! | `state_service` | the async entry that initializes, alters and deletes state |
//! | `claims` | lets one change of a group's state run at a time |
//! | `records`, `config` | the record format and the settings |

mod assignor;
mod claims;
mod config;
mod describe;
mod group;
mod heartbeat;
mod records;
mod service;
mod state_partitions;
mod state_service;
mod state_steps;

pub use config::ShareGroupConfig;
pub use group::ShareGroup;
pub(crate) use service::ShareGroupWork;

#[cfg(test)]
mod fixture_test;
#[cfg(test)]
mod random_test;
