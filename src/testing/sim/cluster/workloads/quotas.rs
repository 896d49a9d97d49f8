//! A producer whose quota an administrator keeps setting, often far too low, and removing.
//!
//! A muted connection holds requests that the producer has long given up and sent again. The invariants judge
//! that none of them is lost or stored twice.

use super::super::setup::pick;
use super::super::world::World;
use super::admin::Topic;
use super::client::{Client, pause, text};
use super::producers::{keep_producing, keyed_record};
use super::{Activities, Activity, Workload};
use kavka_concepts::client_quotas::{CLIENT_ID, PRODUCER_BYTE_RATE};
use kavka_protocol::messages::AlterClientQuotasRequest;
use kavka_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};

/// The producer's client id is the topic's name.
const THROTTLED: Topic = Topic {
    name: "throttled",
    partitions: 1,
    is_compacted: false,
};

pub struct Quotas;

impl Workload for Quotas {
    fn topics(&self) -> Vec<Topic> {
        vec![THROTTLED]
    }

    fn start(&self, world: &World, activities: &mut Activities) {
        activities.spawn(world, "a throttled producer", async |mut client, activity| {
            client.id = THROTTLED.name;
            keep_producing(client, activity, THROTTLED.partition(0), keyed_record).await;
        });
        activities.spawn(world, "a setter of quotas", keep_setting);
    }
}

async fn keep_setting(mut admin: Client, activity: &Activity) {
    while activity.goes_on() {
        let entity = EntityData::default()
            .with_entity_type(text(CLIENT_ID))
            .with_entity_name(Some(text(THROTTLED.name)));
        let rate = pick(&[Some(1.0), Some(100.0), Some(1000.0), None]);
        let change = OpData::default()
            .with_key(text(PRODUCER_BYTE_RATE))
            .with_value(rate.unwrap_or_default())
            .with_remove(rate.is_none());
        let entry = EntryData::default()
            .with_entity(vec![entity])
            .with_ops(vec![change]);
        let request = AlterClientQuotasRequest::default().with_entries(vec![entry]);
        let response = admin.send_to(pick(&admin.setup.brokers), 1, request).await;
        if response.is_ok_and(|it| it.entries[0].error_code == 0) {
            activity.count_success();
        }
        pause(200..3000).await;
    }
}
