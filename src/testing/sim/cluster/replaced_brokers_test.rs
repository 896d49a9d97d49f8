//! A broker whose metadata stands still sends its clients away once another leads, and only then.

use std::time::Duration;

use super::scenarios_test::{A, B, C, Scene, TOPIC, passes};
use super::setup::BROKER_PORT;
use super::workloads::client::{text, topic_of};
use super::workloads::offsets::{GROUP, OFFSETS};
use super::workloads::producers::{Sequence, produce_request};
use super::world::World;
use crate::isolation::now_ms;
use kavka_client::{Address, Connector};
use kavka_io::sim_network::SimHost;
use kavka_protocol::ErrorCode;
use kavka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kavka_protocol::messages::{DeleteTopicsRequest, FetchRequest, FindCoordinatorRequest, MetadataRequest};

/// A leads the topic and coordinates the group.
fn scene(variant: u64) -> Scene {
    let mut scene = Scene::new(variant, &[A, B, C]);
    scene
        .world
        .complete("the offsets topic exists", async |mut admin| {
            admin.create_topic(OFFSETS, || vec![A, B, C]).await;
        });
    await_commit_at_a(&mut scene.world);
    scene
}

/// Makes one attempt with `acks=1`.
pub(super) fn write_at(world: &mut World, id: i32) -> ErrorCode {
    world.complete("the attempt has ended", async move |mut client| {
        let no_sequence = Sequence {
            producer_id: -1,
            epoch: -1,
            next: -1,
        };
        let request = produce_request(&TOPIC.partition(0), None, &no_sequence, &[(None, Some(1))]);
        match client.send_to(id, 11, request.with_acks(1)).await {
            Ok(response) => ErrorCode::from_code(response.responses[0].partition_responses[0].error_code),
            Err(error) => error,
        }
    })
}

fn commit_at_a(world: &mut World) -> Result<(), ErrorCode> {
    world.complete("the attempt has ended", async |mut client| {
        client.take_for_leader(&OFFSETS.partition(0), A);
        client.commit_offset(&TOPIC.partition(0), 1).await
    })
}

fn await_commit_at_a(world: &mut World) {
    assert!((0..100).any(|_| commit_at_a(world).is_ok()));
}

/// The brokers, the leader and the coordinator, as A names them.
fn directions_of_a(world: &mut World) -> (Vec<i32>, i32, i32) {
    world.complete("A has answered", async |mut client| {
        let metadata = client.send_to(A, 12, MetadataRequest::default().with_topics(None));
        let metadata = metadata.await.unwrap();
        let coordinator = client.send_to(A, 3, FindCoordinatorRequest::default().with_key(text(GROUP)));
        let name = Some(topic_of(&TOPIC.partition(0)));
        let topic = metadata.topics.iter().find(|topic| topic.name == name).unwrap();
        (
            Vec::from_iter(metadata.brokers.iter().map(|broker| broker.node_id.0)),
            topic.partitions[0].leader_id.0,
            coordinator.await.unwrap().node_id.0,
        )
    })
}

/// Waits at A for more records than will ever come.
async fn long_fetch() -> ErrorCode {
    let patience = Duration::from_secs(60);
    let partition = FetchPartition::default().with_partition_max_bytes(1 << 20);
    let topic = FetchTopic::default().with_topic(topic_of(&TOPIC.partition(0)));
    let request = FetchRequest::default()
        .with_min_bytes(1 << 20)
        .with_max_wait_ms(50_000)
        .with_topics(vec![topic.with_partitions(vec![partition])]);
    let address = Address::new(SimHost::ip_of(A).to_string(), BROKER_PORT);
    let mut peer = Connector::new("client", patience).peer(address);
    // In version 10, only a leader serves a consumer.
    let response = peer.send_up_to(10, patience, |_| request).await.unwrap();
    ErrorCode::from_code(response.responses[0].partitions[0].error_code)
}

fn gives_way_and_returns(variant: u64, strike: fn(&mut World), mend: fn(&mut World)) {
    let mut scene = scene(variant);
    let world = &mut scene.world;
    let fetch = world.spawn(async |_| long_fetch().await);
    strike(world);
    world.run_until("A is fenced", |world| !world.metadata().cluster.is_active(A));
    let fenced_ms = now_ms();
    world.run_until("the waiting fetch is answered", |_| fetch.borrow().is_some());
    assert!(now_ms() - fenced_ms < 5000);
    assert_eq!(fetch.take(), Some(ErrorCode::NotLeaderOrFollower));
    assert_eq!(write_at(world, A), ErrorCode::NotLeaderOrFollower);
    assert_eq!(commit_at_a(world), Err(ErrorCode::NotCoordinator));
    assert_eq!(directions_of_a(world), (vec![B, C], B, B));
    assert_eq!(write_at(world, B), ErrorCode::None);
    let asked_ms = now_ms();
    let forwarded = world.complete("A has closed the connection", async |mut admin| {
        admin.send_to(A, 5, DeleteTopicsRequest::default()).await
    });
    assert!(forwarded.is_err() && now_ms() - asked_ms < 100);

    mend(world);
    assert_eq!(scene.recover(), 2);
    await_commit_at_a(&mut scene.world);
    assert_eq!(write_at(&mut scene.world, A), ErrorCode::None);
    assert_eq!(directions_of_a(&mut scene.world), (vec![A, B, C], A, A));
}

fn links_to_controller(world: &World) -> [(i32, i32); 2] {
    let controller = world.setup.voters[0];
    [(A, controller), (controller, A)]
}

#[test]
fn leader_that_is_cut_off_from_the_controller_gives_way() {
    passes(|variant| {
        gives_way_and_returns(
            variant,
            |world| world.network.cut(&links_to_controller(world)),
            |world| world.network.mend(&links_to_controller(world)),
        );
    });
}

#[test]
fn leader_that_cannot_store_metadata_gives_way() {
    passes(|variant| {
        let fill = |world: &mut World| world.machine(A).disk.set_capacity(Some(1));
        gives_way_and_returns(variant, fill, |world| world.machine(A).disk.set_capacity(None));
    });
}

#[test]
fn leader_serves_on_without_a_quorum() {
    passes(|variant| {
        let world = &mut scene(variant).world;
        world.kill(world.setup.voters[0]);
        world.run_for(8000);
        assert_eq!(write_at(world, A), ErrorCode::None);
        assert_eq!(commit_at_a(world), Ok(()));
        assert_eq!(directions_of_a(world), (vec![A, B, C], A, A));
    });
}
