//! The records that a share group has in flight at one broker, as they travel to the console. Pure.
//!
//! The question is a tagged field of a DescribeShareGroupOffsets request about one group, which Apache Kafka
//! ignores. The answer is JSON in a tagged field of the response. Like the group's offsets, it needs Describe
//! on the group, and leaves out the topics that the user may not describe.

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

/// An answer lists at most this many ranges.
pub const RANGES_MAX: usize = 5000;

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct InFlight {
    pub ranges: Vec<RangeInFlight>,
    /// The number of all records, including those of the ranges beyond the limit.
    pub records: u64,
}

/// Neighbouring records that were delivered equally often, and are not finished.
#[derive(Debug, Serialize, Deserialize)]
pub struct RangeInFlight {
    pub topic: String,
    pub partition: i32,
    pub first_offset: i64,
    pub records: u64,
    pub delivery_count: i16,
    pub state: FlightState,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FlightState {
    Acquired {
        /// The [`member_digest`] of the member that holds them.
        member: Option<u64>,
        lock_ms_left: i64,
    },
    /// The records were released, and wait for their next delivery.
    Available,
    /// The group has given them up, and their dead letters are yet to be written.
    Archiving,
}

/// The answer has this digest in place of a member's id, which must stay secret. With the id, a user who may
/// not describe the member could take over its session, and release its records in topics that the ACLs hide.
pub fn member_digest(member_id: &str) -> u64 {
    let digest = Sha256::digest(member_id);
    digest.first_chunk().map_or(0, |bytes| u64::from_be_bytes(*bytes))
}
