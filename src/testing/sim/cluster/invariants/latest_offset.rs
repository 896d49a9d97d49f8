//! The latest offset that ListOffsets gives to consumers never goes back, not even under a new leader.

use kavka_log::FetchIsolation;
use kavka_record::effort::Allowance;
use kavka_replica::{OffsetSpec, Partition};

#[derive(Default)]
pub struct LatestOffset {
    leader_epoch: i32,
    offset: i64,
}

impl LatestOffset {
    pub fn check(&mut self, replica: &Partition) {
        let (current_leader_epoch, only_from_leader) = (None, true);
        // A leader of an older epoch than the newest seen is not asked. A real consumer would name the newest
        // epoch that it knows, and that leader would refuse it (KIP-320).
        if replica.is_leader()
            && replica.leader_epoch() >= self.leader_epoch
            && let Ok(Some(latest)) = replica.list_offset(
                OffsetSpec::Latest,
                Some(FetchIsolation::HighWatermark),
                current_leader_epoch,
                only_from_leader,
                &Allowance::unlimited(),
            )
        {
            let name = replica.topic_partition();
            assert!(
                latest.offset >= self.offset,
                "the committed end of {name} fell from {} to {}",
                self.offset,
                latest.offset
            );
            (self.leader_epoch, self.offset) = (replica.leader_epoch(), latest.offset);
        }
    }
}
