//! The group coordinator: groups and their committed offsets, stored in `__consumer_offsets`.
//!
//! | module | job |
//! | --- | --- |
//! | `service` | the async entry: finds a group's partition and runs an operation on its shard |
//! | `offloading` | runs large assignments on another thread, so that they do not hold up the shard |
//! | `shard/` | the state of one partition: its groups, replay, undo, timers; listing and deleting |
//! | `kind` | the interface between the shard and each kind of group |
//! | `membership/` | epochs, targets and deadlines, which all kinds but the classic one have |
//! | `classic/` | the classic protocol: JoinGroup, SyncGroup, Heartbeat, LeaveGroup |
//! | `consumer/` | the consumer protocol (KIP-848): ConsumerGroupHeartbeat |
//! | `share/` | the members of share groups (KIP-932), and the partitions that have state |
//! | `streams/` | streams groups (KIP-1071): topologies, and the assignment of tasks |
//! | `assignor/` | the assignors of the consumer protocol |
//! | `migration/` | groups with members of both protocols, and the conversion in each direction |
//! | `offsets/` | committing, fetching, deleting and expiring offsets; where a group starts without one |
//! | `starts_service` | asks the leaders which partitions are empty, and where their logs start |
//! | `records` | the records of classic groups and of offsets |
//! | `subscription_regex` | regular expressions in Kafka's syntax |
//! | `metrics` | counts the groups by type and state, and names those that keep rebalancing |
//! | `positions` | copies offsets for the metrics of lag, those of live groups first |
//! | `config` | the settings |
//!
//! A member's *target* is what the assignor has chosen for it. Its assignment moves towards that.

mod assignor;
mod classic;
mod config;
mod consumer;
mod kind;
mod membership;
mod metrics;
pub mod migration;
mod offloading;
mod offsets;
mod positions;
mod records;
mod service;
mod shard;
mod share;
mod starts_service;
mod streams;

pub use classic::join::JoiningClient;
pub use config::GroupConfig;
pub use offsets::OffsetKey;
pub use service::{GroupCoordinatorService, random_uuid};
pub use streams::service::{HeartbeatResult, StreamsClient};

use std::collections::BTreeMap;

use bytes::Bytes;

use kavka_config::java::java_order::{DEFAULT_CAPACITY, bucket_of, java_hash};
use kavka_protocol::StrBytes;

/// Copies a string, so that storing it does not keep a whole request or log buffer alive.
fn owned(text: &StrBytes) -> StrBytes {
    StrBytes::from_string(text.to_string())
}

fn owned_bytes(bytes: &Bytes) -> Bytes {
    Bytes::copy_from_slice(bytes)
}

/// For each name (of a protocol, an assignor or a pattern), the number of members that use it.
pub(crate) type NameCounts = BTreeMap<StrBytes, usize>;

/// Counts one member more (if `add`) or one less for each of the names. A name without members is removed.
pub(crate) fn count_names<'a>(
    counts: &mut NameCounts,
    names: impl IntoIterator<Item = &'a StrBytes>,
    add: bool,
) {
    for name in names {
        let count = counts.entry(name.clone()).or_default();
        *count = if add { *count + 1 } else { count.saturating_sub(1) };
        if *count == 0 {
            counts.remove(name);
        }
    }
}

/// Returns the name with the most votes. Kafka breaks a tie by the iteration order of a Java `HashMap`, so
/// among equals the name wins that such a map would put into its lowest bucket.
pub(crate) fn most_voted(votes: impl ExactSizeIterator<Item = (StrBytes, usize)>) -> Option<StrBytes> {
    let name_count = votes.len();
    let bucket = |name: &str| bucket_of(java_hash(name), name_count, DEFAULT_CAPACITY);
    let winner = votes.min_by_key(|(name, count)| (std::cmp::Reverse(*count), bucket(name)));
    winner.map(|(name, _)| name)
}

#[cfg(test)]
mod consumer_fixture_test;
#[cfg(test)]
mod fixture_test;
#[cfg(test)]
mod simulation_classic_test;
#[cfg(test)]
mod simulation_client_test;
#[cfg(test)]
mod simulation_starts_test;
#[cfg(test)]
mod simulation_test;
#[cfg(test)]
mod timers_test;
