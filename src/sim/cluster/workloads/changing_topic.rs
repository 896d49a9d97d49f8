//! A topic whose cleanup policy and retention keep changing while keys are written to it.

use super::super::setup::pick;
use super::super::world::World;
use super::admin::Topic;
use super::client::{Client, pause};
use super::producers::{keep_producing, keyed_record};
use super::{Activities, Activity, Workload};
use kavka_metadata::ConfigResource;

const CHANGING: Topic = Topic {
    name: "changing",
    partitions: 1,
    is_compacted: false,
};

pub struct ChangingTopic;

impl Workload for ChangingTopic {
    fn topics(&self) -> Vec<Topic> {
        vec![CHANGING]
    }

    fn start(&self, world: &World, activities: &mut Activities) {
        for _ in 0..2 {
            activities.spawn(
                world,
                "a producer of a changing topic",
                async |client, activity| {
                    keep_producing(client, activity, CHANGING.partition(0), keyed_record).await;
                },
            );
        }
        activities.spawn(world, "a changer of configs", keep_changing);
    }
}

async fn keep_changing(mut admin: Client, activity: &Activity) {
    let topic = ConfigResource::topic(CHANGING.name);
    // Some runs never compact, so that the checks can expect every record. Some never set a retention, so
    // that they can expect every key.
    let (compacts, expires) = pick(&[(true, true), (true, false), (false, true)]);
    while activity.goes_on() {
        let mut configs = vec![("internal.segment.bytes", pick(&["500", "1000", "2500"]))];
        if compacts {
            configs.push(("cleanup.policy", pick(&["delete", "compact", "compact,delete"])));
        }
        if expires {
            configs.push(("retention.bytes", pick(&["-1", "-1", "2000", "4000"])));
            configs.push(("retention.ms", pick(&["-1", "-1", "-1", "2500"])));
        }
        // Each config is left out one time in four.
        configs.retain(|_| fastrand::u8(..4) > 0);
        if admin.alter_configs(&topic, &configs).await.is_ok() {
            activity.count_success();
        }
        pause(50..2500).await;
    }
    // The last check needs records to look at.
    admin
        .alter_configs_until_set(&topic, &[("retention.ms", "-1")])
        .await;
}
