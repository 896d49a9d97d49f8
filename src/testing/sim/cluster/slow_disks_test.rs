//! Counts how many syncs in a row clients wait for, and lets a disk turn slow.
//!
//! They begin as those of `scenarios_test` do: A leads, and all replicas hold the acknowledged record x.

use std::time::Duration;

use futures_util::future::join_all;

use super::scenarios_test::{A, B, C, Scene, TOPIC, passes};
use super::workloads::admin::Topic;
use super::workloads::client::{Client, OpenConnection, pause};
use super::workloads::offsets::OFFSETS;
use super::workloads::producers::{Sequence, new_value, produce_request};
use super::workloads::transactions::{Instance, STATE};
use crate::isolation::now_ms;
use kavka_protocol::messages::ProduceRequest;

/// This is long beside the delays of the network, and short beside the timeouts of clients.
const SYNC_MS: i64 = 100;
const WIDE: Topic = Topic {
    name: "wide",
    partitions: 40,
    is_compacted: false,
};

impl Scene {
    fn set_sync_ms(&mut self, id: i32, sync_ms: i64) {
        self.world.machine(id).slowness.0 = Duration::from_millis(sync_ms as u64);
    }

    /// A leads `topics` too, and has got used to slow syncs.
    fn on_slow_disks(variant: u64, topics: &[Topic]) -> Self {
        let mut scene = Self::new(variant, &[A, B]);
        for topic in topics.iter().copied() {
            let create = async move |mut admin: Client| admin.create_topic(topic, || vec![A, B]).await;
            scene.world.complete("a topic is created", create);
        }
        scene.world.run_for(1000);
        scene.set_sync_ms(A, SYNC_MS);
        for value in 1..=30 {
            scene.acknowledge_at(A, value);
        }
        scene
    }

    fn syncs_for(&mut self, work: impl AsyncFnOnce(Client) + 'static) -> f64 {
        let began_ms = now_ms();
        self.world.complete("the client is done", work);
        (now_ms() - began_ms) as f64 / SYNC_MS as f64
    }
}

/// Sends a request for each partition before it reads an answer, as librdkafka does without idempotence.
async fn produce_to_each(partitions: std::ops::Range<i32>) {
    let connection = OpenConnection::to(A).await.unwrap();
    let no_sequence = Sequence {
        producer_id: -1,
        epoch: -1,
        next: -1,
    };
    // The single requests show the connection what its usual wait is.
    for round in [1; 15].into_iter().chain([partitions.len()]) {
        let began_ms = now_ms();
        for index in partitions.clone().take(round) {
            let request = produce_request(
                &WIDE.partition(index),
                None,
                &no_sequence,
                &[(None, Some(new_value()))],
            );
            connection.send(11, index, &request);
        }
        for index in partitions.clone().take(round) {
            let response = connection.receive::<ProduceRequest>(11, index).await.unwrap();
            assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
        }
        let waited_ms = now_ms() - began_ms;
        assert!(
            (SYNC_MS..3 * SYNC_MS).contains(&waited_ms),
            "{round} records take {waited_ms} ms"
        );
    }
}

#[test]
fn first_records_of_many_partitions_share_their_syncs_on_one_connection() {
    passes(|variant| {
        let mut scene = Scene::on_slow_disks(variant, &[WIDE]);
        scene.syncs_for(async |_| produce_to_each(0..WIDE.partitions).await);
    });
}

#[test]
fn commits_of_one_connection_share_their_syncs_and_a_fetch_behind_them_sees_the_last() {
    passes(|variant| {
        let syncs = Scene::on_slow_disks(variant, &[OFFSETS]).syncs_for(async |client| {
            let (acknowledged, fetched) = client.commit_without_waiting(A, &TOPIC.partition(0), 0..12).await;
            assert_eq!((acknowledged.len(), fetched), (12, Some(11)));
        });
        assert!((1.0..2.5).contains(&syncs), "{syncs}");
    });
}

#[test]
fn producers_that_miss_a_group_do_not_wait_for_two_syncs() {
    passes(|variant| {
        const ROUNDS: u64 = 10;
        let syncs = Scene::on_slow_disks(variant, &[]).syncs_for(async |client| {
            let producers = (0..4).map(|number| {
                let mut client = Client::new(client.setup.clone(), client.invariants.clone());
                async move {
                    let (name, mut producer) = (TOPIC.partition(0), client.new_producer().await);
                    pause(10 * number..10 * number + 1).await;
                    for _ in 0..ROUNDS {
                        client.take_for_leader(&name, A);
                        let record = [(None, Some(new_value()))];
                        client.produce(&name, None, &mut producer, &record).await.unwrap();
                    }
                }
            });
            join_all(producers).await;
        });
        assert!((1.0..1.5).contains(&(syncs / ROUNDS as f64)), "{syncs}");
    });
}

#[test]
fn transaction_waits_for_four_syncs_in_a_row() {
    passes(|variant| {
        Scene::on_slow_disks(variant, &[STATE]).syncs_for(async |mut client| {
            client.take_for_leader(&STATE.partition(0), A);
            client.take_for_leader(&TOPIC.partition(0), A);
            let mut instance = Instance::start(&mut client, "worker").await.unwrap();
            let began_ms = now_ms();
            for _ in 0..10 {
                let record = (None, Some(new_value()));
                instance.produce(&TOPIC.partition(0), record).await.unwrap();
                instance.end(true).await.unwrap();
            }
            let waited_ms = (now_ms() - began_ms) / 10;
            assert!(
                (3 * SYNC_MS..SYNC_MS * 9 / 2).contains(&waited_ms),
                "{waited_ms} ms"
            );
        });
    });
}

#[test]
fn slow_disk_gives_up_its_leaderships_and_gets_them_back() {
    passes(|variant| {
        let mut scene = Scene::new(variant, &[A, B, C]);
        scene.set_sync_ms(A, 350);
        let name = scene.name.clone();
        let mut producer = scene.producer;
        scene.world.spawn(async move |mut client| {
            for _ in 0..30 {
                let record = [(None, Some(new_value()))];
                client
                    .produce_until_acknowledged(&name, &mut producer, &record)
                    .await;
            }
        });
        scene.await_leader(B);
        assert_eq!(scene.partition().isr.len(), 3);
        scene.world.run_for(20_000);
        assert_eq!(scene.partition().leader, B, "the disk is still slow");
        scene.set_sync_ms(A, 2);
        scene.await_leader(A);
        assert_eq!(scene.recover(), 31);
    });
}

#[test]
fn nothing_moves_if_all_disks_are_slow() {
    passes(|variant| {
        let mut scene = Scene::new(variant, &[A, B, C]);
        [A, B, C].into_iter().for_each(|id| scene.set_sync_ms(id, 350));
        for value in 1..=40 {
            scene.acknowledge_at(A, value);
        }
        assert_eq!(scene.world.metadata().configs.slow_broker(), None);
    });
}
