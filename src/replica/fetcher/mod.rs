//! Replica fetchers. Each one copies a set of partitions from one leader over one connection.
//!
//! | file | job |
//! | --- | --- |
//! | `pool` | assigns the followed partitions to fetchers |
//! | `state_machine` | decides what a fetcher sends, and what a response means for each log |
//! | `session` | keeps the client's half of a fetch session |
//! | `response` | decodes what the leader sends |
//! | `task` | runs a fetcher on the network and the disks |
//!
//! The logs are changed in `partition/follower.rs`.

mod pool;
mod response;
mod session;
mod state_machine;
pub(super) mod task;

pub use pool::{FetcherHandle, FetcherPool};
pub use state_machine::{
    FetcherAction, FetcherConfig, FollowerPosition, LogChange, LogUpdate, ReplicaFetcher,
};
