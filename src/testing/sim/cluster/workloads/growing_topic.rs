//! A topic that gets more partitions while a group commits on its first. Whichever coordinator knows of a new
//! partition has a start for the group there, and no start replaces a commit.

use std::collections::BTreeSet;

use super::super::world::World;
use super::admin::Topic;
use super::client::{Client, pause};
use super::offsets::OFFSETS;
use super::{Activities, Activity, Workload};

const GROWING: Topic = Topic {
    name: "growing",
    partitions: 1,
    is_compacted: false,
};
const GROUP: &str = "of-growing";
const PARTITIONS_MAX: i32 = 4;

pub struct GrowingTopic;

impl Workload for GrowingTopic {
    fn topics(&self) -> Vec<Topic> {
        vec![GROWING, OFFSETS]
    }

    fn start(&self, world: &World, activities: &mut Activities) {
        activities.spawn(world, "a reader of a growing topic", keep_growing);
    }
}

async fn keep_growing(mut client: Client, activity: &Activity) {
    let invariants = client.invariants.clone();
    let has_lost = || invariants.borrow().has_lost(OFFSETS.name);
    // The partitions with an acknowledged commit.
    let mut committed = BTreeSet::new();
    while activity.goes_on() {
        pause(50..500).await;
        let count = client.partition_count(GROWING);
        if !committed.is_empty() && count < PARTITIONS_MAX && fastrand::u8(..8) == 0 {
            client.add_partition(GROWING).await;
        }
        let (count, known_at) = (
            client.partition_count(GROWING),
            invariants.borrow().metadata.offset(),
        );
        let index = if fastrand::u8(..8) == 0 { count - 1 } else { 0 };
        if client
            .commit_offset_of(GROUP, &GROWING.partition(index), 1)
            .await
            .is_ok()
        {
            committed.insert(index);
        }
        let (index, coordinator) = (
            fastrand::i32(0..count),
            client.guess_leader(&OFFSETS.partition(0)),
        );
        let knows_partition = invariants.borrow().metadata_offset_of(coordinator) >= known_at;
        client.take_for_leader(&OFFSETS.partition(0), coordinator);
        let found = client.fetch_stable_offset(GROUP, &GROWING.partition(index)).await;
        if let Ok(found) = found {
            let least = match committed.contains(&index) {
                true => 1,
                false if index > 0 && knows_partition => 0,
                false => -1,
            };
            assert!(
                found >= least || has_lost(),
                "broker {coordinator} has the offset {found} for {}",
                GROWING.partition(index)
            );
        }
        if found.is_ok() || has_lost() {
            activity.count_success();
        }
    }
}
