//! A process with many share consumers dies again and again while their fetches wait.
//!
//! A delivery counts only if a member could have received it. So no delivery count is higher than the number
//! of answers that brokers have sent with that record on connections which they knew to be open.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;

use super::super::faults::has_key;
use super::super::setup::{Setup, shuffled};
use super::super::world::World;
use super::client::{Client, OpenConnection, pause};
use super::producers::PLAIN;
use super::share_groups::{RecordId, ShareGroup, fetch_request};
use super::{Activities, Workload};
use crate::isolation::Isolated;
use kavka_client::decode_response;
use kavka_io::switches::{Rule, switch_off};
use kavka_protocol::ApiKey;
use kavka_protocol::messages::ShareFetchRequest;

/// One more than the default of `group.share.delivery.count.limit`. So if the fetches of dead consumers
/// counted as deliveries, one death could use up all deliveries of a record.
const CONSUMERS: usize = 6;

/// One life of the process: each consumer opens a share session with a fetch that may wait. Then the function
/// returns without reading any response, which closes all connections at once.
pub async fn live_and_die(client: &Client) {
    let index = fastrand::i32(0..PLAIN.partitions);
    let broker = client.guess_leader(&PLAIN.partition(index));
    let mut connections = Vec::new();
    for number in 0..CONSUMERS {
        let Some(connection) = OpenConnection::to(broker).await else {
            break;
        };
        let request = fetch_request(client, &format!("worker-{number}"), index, &[]);
        // The request has version 2 and the correlation id 0, and acknowledges nothing.
        connection.send(2, 0, &request.with_max_wait_ms(2000));
        connections.push(connection);
    }
    pause(0..100).await;
}

/// How often each record was sent to a member.
#[derive(Clone, Default)]
pub struct SentRecords(Arc<Mutex<BTreeMap<RecordId, i16>>>);

impl SentRecords {
    /// From now on, counts and checks each ShareFetch response that a broker sends.
    pub fn observe(&self, world: &World) {
        let sent = self.clone();
        world
            .network
            .observe_responses(Box::new(move |request, response| {
                if has_key(request, ApiKey::ShareFetch) {
                    sent.count(request, response);
                }
            }));
    }

    fn count(&self, request: &Bytes, response: &Bytes) {
        // Both frames begin with 4 bytes for their size. In a request, the API key and the version take 4
        // more before the correlation id.
        // All ShareFetch requests of the simulation have version 2.
        let correlation_id = i32::from_be_bytes(request[8..12].try_into().unwrap());
        let response = decode_response::<ShareFetchRequest>(response.slice(4..), 2, correlation_id).unwrap();
        for partition in response.responses.iter().flat_map(|topic| &topic.partitions) {
            for range in &partition.acquired_records {
                for offset in range.first_offset..=range.last_offset {
                    let id = (partition.partition_index, offset);
                    *self.0.lock().entry(id).or_default() += 1;
                    self.check(id, range.delivery_count);
                }
            }
        }
    }

    pub fn check(&self, id: RecordId, delivery_count: i16) {
        let sent = self.0.lock().get(&id).copied().unwrap_or(0);
        assert!(
            delivery_count <= sent,
            "a delivery counts that no member could receive: {id:?} has {delivery_count}, and was sent {sent} times"
        );
    }
}

#[test]
fn deliveries_are_wasted_if_closed_connections_go_unnoticed() {
    let simulation = Isolated::new(|_| {
        // Brokers then no longer end a waiting fetch when its connection closes.
        switch_off(Some(Rule::WatchPeer));
        let (mut world, group) = (World::start(Setup::random()), ShareGroup::default());
        for topic in group.topics() {
            let brokers = world.setup.brokers.clone();
            world.complete("a topic is created", async move |mut admin| {
                admin.create_topic(topic, || shuffled(&brokers)).await;
            });
        }
        group.start(&world, &mut Activities::default());
        world.run_for(20_000);
    });
    // The 0 is the seed.
    simulation.expect_violation(0, "a delivery counts that no member could receive");
}
