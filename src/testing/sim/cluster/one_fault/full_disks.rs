//! All disks are full at once. An administrator deletes a topic or lowers its retention, and all goes on.

use super::super::invariants::progress;
use super::super::process::WALL_CLOCK_START_MS;
use super::super::setup::{DEFAULT, pick};
use super::super::workloads::admin::Topic;
use super::super::workloads::client::Client;
use super::super::workloads::producers::produce_request;
use super::{Run, restart, setup_of};
use crate::isolation::{Isolated, note, now_ms};
use kavka_concepts::ConfigResource;
use kavka_protocol::messages::ProduceResponse;
use kavka_record::{BatchBuilder, BatchOptions};
use kavka_test_support::seeds::run_seeds;

const BULKY: Topic = Topic {
    name: "bulky",
    partitions: 1,
    is_compacted: false,
};
const DISK_BYTES: u64 = 8 << 20;
const RECORD_BYTES: usize = 200_000;

/// Returns when the cluster has refused records for a while.
async fn fill(mut client: Client) {
    let (name, brokers) = (BULKY.partition(0), client.setup.brokers.clone());
    client.create_topic(BULKY, || brokers.clone()).await;
    let configs = [("internal.segment.bytes", "500000")];
    client
        .alter_configs_until_set(&ConfigResource::topic(BULKY.name), &configs)
        .await;
    let mut request = produce_request(&name, None, &client.new_producer().await, &[(None, None)]);
    let mut batch = BatchBuilder::new(BatchOptions::default());
    batch.append(
        WALL_CLOCK_START_MS + now_ms(),
        None,
        Some(&vec![7; RECORD_BYTES]),
        &[],
    );
    request.topic_data[0].partition_data[0].records = Some(batch.build().unwrap());
    let error_of = |response: &ProduceResponse| response.responses[0].partition_responses[0].error_code;
    let mut refusals = 0;
    while refusals < 8 {
        let is_refused = client.send(&name, 11, request.clone(), error_of).await.is_err();
        refusals = if is_refused { refusals + 1 } else { 0 };
    }
}

/// Four seeds in a row have each remedy with and without a restart. The first two have each value of both.
fn make_room(seed: u64) {
    let settings = [("kavka.metadata.log.reserve.bytes", DEFAULT)];
    let mut run = Run::start(setup_of(&[1, 2, 3]), &settings, Some(DISK_BYTES));
    let world = &mut run.world;
    world.invariants.borrow_mut().forget_topic(BULKY.name);
    world.complete("the disks are full", fill);
    for machine in world.machines.values() {
        machine.disk.set_capacity(Some(machine.disk.used()));
    }
    let (restarts, deletes_topic) = (matches!(seed % 4, 1 | 2), seed % 2 == 1);
    note(format_args!(
        "the fault is that all disks are full, restart: {restarts}, deletion: {deletes_topic}"
    ));
    world.run_for(pick(&[500, 5000]));
    if restarts {
        restart(world, &[1, 2, 3]);
    }
    world.complete("the administrator has made room", async move |mut admin| {
        if deletes_topic {
            return admin.delete_topics(vec![BULKY]).await;
        }
        let topic = ConfigResource::topic(BULKY.name);
        admin
            .alter_configs_until_set(&topic, &[("retention.ms", "1")])
            .await;
    });
    run.activities.await_successes(world);
    progress::await_recovery(world);
    run.finish();
}

#[test]
fn administrator_makes_room_on_full_disks() {
    let simulation = Isolated::new(make_room);
    run_seeds(2, |seed| simulation.expect_success(seed));
}
