//! Replica fetchers. Each one copies a set of partitions from one leader over one connection.
//!
//! | file | job |
//! | --- | --- |
//! | `pool` | assigns the followed partitions to fetchers |
//! | `state_machine` | decides what a fetcher sends, and what a response means for each log |
//! | `session` | keeps the client's half of a fetch session |
//! | `response` | decodes what the leader sends |
//! | `task` | runs a fetcher on the network |
//! | `updates` | applies the responses to the logs, and detaches the updates that wait for the disk |
//!
//! The logs are changed in `partition/follower.rs`.
//!
//! An update that may wait for the disk, such as a roll or a truncation, is *detached*: it runs on the
//! blocking pool, and the fetcher goes on without its partition.

mod pool;
mod response;
mod session;
mod state_machine;
pub(super) mod task;
mod updates;

pub(crate) use pool::Duty;
pub use pool::{FetcherHandle, FetcherPool};
pub(crate) use state_machine::{
    FetcherAction, FetcherConfig, FollowerPosition, LogChange, LogUpdate, ReplicaFetcher,
};
