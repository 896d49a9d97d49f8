//! Fetch sessions, which let a fetch name and read only what has changed.
//!
//! ```text
//! open_fetch            the steps of one fetch; the Fetch handler enters here
//! fetch_session         the rules of sessions, for one shard
//! session_partitions    the partitions of one session, and their order
//! fetch_session_cache   all shards
//! idle_partitions       keeps the partitions without news out of a session's fetches
//! idle_fetches          lets a follower's requests count for those partitions all the same
//! ```

pub mod fetch_session;
pub(crate) mod fetch_session_cache;
#[cfg(test)]
mod fetch_session_model_test;
pub(super) mod idle_fetches;
pub(super) mod idle_partitions;
pub(super) mod open_fetch;
pub(super) mod session_partitions;
#[cfg(test)]
pub(super) mod test_session;
