//! Fetch sessions, which let a fetch name and read only what has changed.

pub mod fetch_session;
pub mod fetch_session_cache;
#[cfg(test)]
mod fetch_session_model_test;
pub(super) mod idle_fetches;
pub(super) mod idle_partitions;
pub(super) mod open_fetch;
#[cfg(test)]
pub(super) mod test_session;
