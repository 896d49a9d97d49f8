//! The next block of producer ids. Pure.

use std::ops::Range;

use super::image::{MetadataImage, ReplayError};
use kavka_concepts::copy_append::MIRROR_STATE_TOPIC;
use kavka_protocol::records::metadata::ProducerIdsRecord;

/// No cluster gets here by counting from 0, and the ids in copied batches are higher still.
const DISTANT_IDS: Range<i64> = 1 << 40..1 << 47;

impl MetadataImage {
    /// The lowest producer id that this cluster should give out from now on.
    ///
    /// A producer of another cluster may keep running, and write to the copy of its topic here. If a new
    /// producer had the same id, the records of one would be dropped as duplicates of the other's. So a
    /// cluster that takes copies moves its ids to a random place. A topic's id provides that place, because
    /// it differs even if a lost cluster is made anew under its old cluster id.
    pub fn lowest_new_producer_id(&self) -> i64 {
        self.topics.by_name(MIRROR_STATE_TOPIC).map_or(0, |topic| {
            let random = topic.id.as_u128() as i64;
            DISTANT_IDS.start + random.rem_euclid(DISTANT_IDS.end - DISTANT_IDS.start)
        })
    }
}

/// Where the next block of producer ids starts; -1 before the first block.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProducerIdsImage {
    pub next_producer_id: i64,
}

impl Default for ProducerIdsImage {
    fn default() -> Self {
        Self { next_producer_id: -1 }
    }
}

impl ProducerIdsImage {
    /// A block is never handed out twice, so the next one only grows.
    pub(super) fn replay_producer_ids(&mut self, record: &ProducerIdsRecord) -> Result<(), ReplayError> {
        if record.next_producer_id <= self.next_producer_id {
            return Err(ReplayError::ProducerIdsNotGrowing {
                current: self.next_producer_id,
                next: record.next_producer_id,
            });
        }
        self.next_producer_id = record.next_producer_id;
        Ok(())
    }
}
