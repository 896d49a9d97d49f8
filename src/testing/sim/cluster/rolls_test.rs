//! Restarts one node after the other under load, as an operator does. That is no accident, so it must log no
//! error and leave no stray folder.

use std::path::Path;

use tracing::{Event, Level, Subscriber};
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};

use super::invariants::progress;
use super::setup::{Setup, pick, shuffled};
use super::workloads::client::{Client, pause, topic_of};
use super::workloads::producers::PLAIN;
use super::workloads::{Activities, Activity};
use super::world::World;
use crate::isolation::Isolated;
use kavka_concepts::TopicPartition;
use kavka_concepts::node_report::TroubleKind;
use kavka_io::disk::Disk;
use kavka_io::sim_network::Delays;
use kavka_io::switches::{Rule, switch_off};
use kavka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kavka_protocol::messages::{ProduceRequest, ProduceResponse};
use kavka_record::{BatchBuilder, BatchOptions};
use kavka_test_support::seeds::run_seeds;

struct NoErrors;

impl<S: Subscriber> Layer<S> for NoErrors {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        assert!(
            *event.metadata().level() != Level::ERROR,
            "a node logs an error: {event:?}"
        );
    }
}

/// It has no producer id, and never repeats a record.
async fn produce_busily(mut client: Client, activity: &Activity, name: TopicPartition, acks: i16) {
    while activity.goes_on() {
        let mut batch = BatchBuilder::new(BatchOptions::default());
        batch.append(-1, None, Some(b"value"), &[]);
        let data = PartitionProduceData::default()
            .with_index(name.partition)
            .with_records(Some(batch.build().unwrap()));
        let topic = TopicProduceData::default()
            .with_name(topic_of(&name))
            .with_partition_data(vec![data]);
        let request = ProduceRequest::default()
            .with_acks(acks)
            .with_timeout_ms(3000)
            .with_topic_data(vec![topic]);
        let error_of = |response: &ProduceResponse| response.responses[0].partition_responses[0].error_code;
        if client.send(&name, 11, request, error_of).await.is_ok() {
            activity.count_success();
        }
        pause(1..20).await;
    }
}

/// Four seeds in a row have each combination of `acks` and `min.insync.replicas`. The first two have each
/// value of both.
fn roll(seed: u64) {
    // A trace of the run has its own subscriber, and shows the errors.
    let _ = tracing::subscriber::set_global_default(tracing_subscriber::registry().with(NoErrors));
    let acks = if seed & 1 == 0 { 1 } else { -1 };
    let mut world = World::start(Setup {
        voters: pick(&[&[1, 2, 3][..], &[5]]).to_vec(),
        replicas: pick(&[2, 3, 3]),
        min_isr: if matches!(seed % 4, 1 | 2) { 2 } else { 1 },
        has_unclean_elections: false,
        segment_bytes: 100_000,
        ..Setup::random()
    });
    let brokers = world.setup.brokers.clone();
    world.complete("a topic is created", async move |mut admin| {
        admin.create_topic(PLAIN, || shuffled(&brokers)).await;
    });
    world.network.set_delays(Delays {
        jitter_ms: pick(&[3, 10]),
        late_per_mille: 0,
    });
    let mut activities = Activities::default();
    for index in 0..PLAIN.partitions {
        activities.spawn(&world, "a producer", async move |client, activity| {
            produce_busily(client, activity, PLAIN.partition(index), acks).await;
        });
    }
    for id in shuffled(&world.setup.nodes()) {
        world.run_for(fastrand::i64(300..600));
        // A busy leader hears of its successor late.
        world.stall_thread(id, "metadata-loader", fastrand::i64(0..200));
        world.stop(id);
        world.run_until("it has stopped", |world| world.machines[&id].node.is_none());
        world.restart_after(id, fastrand::i64(0..300));
        progress::await_recovery(&mut world);
    }
    activities.finish(&mut world);
    progress::await_equal_replicas(&mut world);
    let is_false_alarm = |kind: &TroubleKind| {
        matches!(
            kind,
            TroubleKind::Refused { .. } | TroubleKind::LogShortened { .. }
        )
    };
    assert_eq!(progress::reported_trouble(&world, is_false_alarm), None);
    for machine in world.machines.values() {
        let list = |dir: &&str| machine.disk.list(Path::new(dir)).unwrap();
        let folders = Vec::from_iter(world.setup.log_dirs().iter().flat_map(list));
        let is_stray = |name: &Path| name.to_string_lossy().ends_with("-stray");
        assert!(!folders.iter().any(|(name, _)| is_stray(name)), "{folders:?}");
    }
}

#[test]
fn clean_roll_logs_no_error_and_leaves_no_stray_folder() {
    let simulation = Isolated::new(roll);
    run_seeds(4, |seed| simulation.expect_success(seed));
}

#[test]
fn clean_roll_sets_records_aside_if_a_broker_stops_at_once() {
    let simulation = Isolated::new(|seed| {
        switch_off(Some(Rule::MatchBeforeShutdown));
        roll(seed);
    });
    simulation.search_for_violation(0..40, "unknown whether they were committed");
}
