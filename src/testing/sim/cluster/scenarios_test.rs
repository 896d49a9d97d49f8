//! Accidents by plan, each the shortest one that needs a certain rule of fail-over.
//!
//! Unless a scenario says otherwise, A leads, all replicas hold the acknowledged record x, the minimum ISR is
//! 1, and the controller has a machine of its own. Each runs with and without ELR and fast fail-over.

use std::path::Path;
use std::sync::atomic::Ordering;

use bytes::Bytes;

use super::faults::{has_key, rewrite_response};
use super::invariants::{progress, registration};
use super::log_files;
use super::machine::Machine;
use super::setup::{DATA_DIR, METADATA_DIR, Setup};
use super::timings::{SESSION, Timings};
use super::workloads::admin::Topic;
use super::workloads::client::text;
use super::workloads::offsets::{GROUP, OFFSETS};
use super::workloads::producers::Sequence;
use super::world::World;
use crate::isolation::Isolated;
use kavka_concepts::TopicPartition;
use kavka_io::disk::{Disk, OpenMode};
use kavka_io::sim_disk::SimDisk;
use kavka_io::switches::{Rule, switch_off};
use kavka_log::checkpoint::CLEAN_SHUTDOWN;
use kavka_metadata::partition::{NO_LEADER, PartitionRegistration};
use kavka_protocol::messages::{AlterPartitionRequest, GroupId, OffsetFetchRequest};
use kavka_protocol::{ApiKey, ErrorCode};

pub(super) const A: i32 = 1;
pub(super) const B: i32 = 2;
pub(super) const C: i32 = 3;
const CONTROLLER: i32 = 5;
const SESSION_MS: i64 = 2000;
/// After this time, each live broker has sent a heartbeat.
const HEARTBEAT_MS: i64 = 450;
pub(super) const TOPIC: Topic = Topic {
    name: "t",
    partitions: 1,
    is_compacted: false,
};
pub(super) const VARIANTS: u64 = 4;
const WITH_ELR_AND_FAST_FAILOVER: u64 = 3;

pub(super) struct Scene {
    pub world: World,
    pub name: TopicPartition,
    /// The next record of the producer of x.
    pub producer: Sequence,
}

impl Scene {
    pub fn new(variant: u64, replicas: &[i32]) -> Self {
        Self::with(variant, replicas, |_| {})
    }

    /// For the accidents in which a power loss takes x from its leader.
    pub fn without_durable_acks(variant: u64, replicas: &[i32]) -> Self {
        Self::with(variant, replicas, |setup| setup.has_durable_acks = false)
    }

    pub fn with(variant: u64, replicas: &[i32], change: fn(&mut Setup)) -> Self {
        let mut setup = Setup {
            brokers: replicas.to_vec(),
            voters: vec![CONTROLLER],
            has_static_voters: false,
            replicas: replicas.len(),
            min_isr: 1,
            has_elr: variant & 1 != 0,
            has_transactions_v2: true,
            has_fast_failover: variant & 2 != 0,
            has_unclean_elections: false,
            session_ms: SESSION_MS,
            replica_lag_ms: 30_000,
            timings: Timings::new(),
            segment_bytes: 100_000,
            syncs_appends: false,
            has_durable_acks: true,
            log_dir_count: 1,
            tiers: None,
            first_level: None,
            hazard: None,
            healing: None,
            looks_up_schemas: false,
        };
        change(&mut setup);
        let mut world = World::start(setup);
        let (name, replicas) = (TOPIC.partition(0), replicas.to_vec());
        let producer = world.complete("x is acknowledged", async move |mut client| {
            client.create_topic(TOPIC, || replicas.clone()).await;
            let (mut producer, x) = (client.new_producer().await, [(None, Some(0))]);
            client
                .produce_until_acknowledged(&TOPIC.partition(0), &mut producer, &x)
                .await;
            producer
        });
        world.run_for(HEARTBEAT_MS);
        Self {
            world,
            name,
            producer,
        }
    }

    pub fn partition(&self) -> PartitionRegistration {
        registration(&self.world.metadata(), &self.name).unwrap().clone()
    }

    pub fn await_partition(&mut self, what: &str, condition: impl Fn(&PartitionRegistration) -> bool) {
        let holds = |world: &World| condition(registration(&world.metadata(), &self.name).unwrap());
        self.world.run_until(what, holds);
    }

    pub fn await_leader(&mut self, id: i32) {
        self.await_partition(&format!("{id} leads"), |partition| partition.leader == id);
        self.world.run_for(100);
    }

    pub fn kill_until_fenced(&mut self, id: i32) {
        self.world.kill(id);
        self.world
            .run_until("it is fenced", |world| !world.metadata().cluster.is_active(id));
    }

    pub fn stop_until_ended(&mut self, id: i32) {
        self.world.stop(id);
        self.world
            .run_until("it has stopped", |world| world.machines[&id].node.is_none());
    }

    pub fn restart_until_unfenced(&mut self, id: i32) {
        let epoch = self.world.metadata().cluster.broker_epoch(id);
        self.world.restart_after(id, 0);
        self.world.run_until("it is unfenced", |world| {
            let cluster = &world.metadata().cluster;
            cluster.is_active(id) && cluster.broker_epoch(id) > epoch
        });
    }

    fn lose_power_and_records(&mut self, id: i32) {
        self.world.cut_power_and(id, |disk| {
            for segment in log_files::segments(disk, &self.name) {
                let file = disk.open(&segment.path, OpenMode::CreateTruncate).unwrap();
                file.sync_data().unwrap();
            }
        });
    }

    /// Leaves no space, and lets an append find that out.
    fn fill_disk(&mut self, id: i32) {
        let disk = &self.world.machine(id).disk;
        disk.set_capacity(Some(disk.used()));
        assert!(self.produce(id, self.producer, 1).is_err());
    }

    fn expect_no_leader(&mut self) {
        self.world.run_for(2 * SESSION_MS);
        assert_eq!(self.partition().leader, NO_LEADER);
    }

    /// Makes one attempt at this broker.
    pub fn produce(&mut self, id: i32, mut producer: Sequence, value: u64) -> Result<i64, ErrorCode> {
        let name = self.name.clone();
        self.world
            .complete("the attempt has ended", async move |mut client| {
                client.take_for_leader(&name, id);
                client
                    .produce(&name, None, &mut producer, &[(None, Some(value))])
                    .await
            })
    }

    /// Starts all nodes, and returns the number of committed records that are left.
    pub fn recover(&mut self) -> i64 {
        for id in self.world.setup.nodes() {
            self.world.restart_after(id, 0);
        }
        // The controller may not have noticed the accident yet.
        self.world.run_for(SESSION_MS + HEARTBEAT_MS);
        progress::await_recovery(&mut self.world);
        progress::await_equal_replicas(&mut self.world);
        self.world
            .invariants
            .borrow_mut()
            .partition(&self.name)
            .committed
            .end_offset
    }
}

/// With few seeds, only the variant with the default settings runs.
pub(super) fn variants() -> impl Iterator<Item = u64> {
    (0..VARIANTS)
        .filter(|variant| !kavka_test_support::seeds::are_few() || *variant == WITH_ELR_AND_FAST_FAILOVER)
}

pub(super) fn passes(scenario: impl FnOnce(u64) + Send + 'static) {
    let simulation = Isolated::new(scenario);
    variants().for_each(|variant| simulation.expect_success(variant));
}

pub(super) fn loses_records_without(rule: Rule, scenario: fn(u64)) {
    let simulation = Isolated::new(move |variant| {
        switch_off(Some(rule));
        scenario(variant);
    });
    variants().for_each(|variant| simulation.expect_violation(variant, "committed records"));
}

#[test]
fn killed_leader_returns_without_its_powerless_follower() {
    passes(|variant| {
        let mut scene = Scene::new(variant, &[A, B]);
        scene.lose_power_and_records(B);
        scene.world.run_for(HEARTBEAT_MS);
        scene.world.kill(A);
        scene.restart_until_unfenced(A);
        scene.await_leader(A);
        assert_eq!(scene.produce(A, scene.producer, 1), Ok(1));
        assert_eq!(scene.recover(), 2);
    });
}

/// A needs a follower to commit, and only the controller's file has a long session.
fn with_long_session(variant: u64) -> Scene {
    Scene::with(variant, &[A, B, C], |setup| {
        (setup.min_isr, setup.replica_lag_ms) = (2, 800);
        setup.timings = [(CONTROLLER, [(SESSION, 5 * SESSION_MS)].into())].into();
    })
}

fn leader_stays_after(accident: fn(&mut World, i32)) {
    passes(move |variant| {
        let mut scene = with_long_session(variant);
        for id in [B, C] {
            accident(&mut scene.world, id);
        }
        assert!(scene.produce(A, scene.producer, 1).is_err());
        scene.await_partition("the ISR shrinks", |partition| partition.isr.len() == 1);
        assert_eq!(scene.partition().isr, [A]);
    });
}

#[test]
fn leader_does_not_hand_over_to_followers_without_power() {
    leader_stays_after(World::cut_power);
}

#[test]
fn leader_does_not_hand_over_to_followers_that_are_frozen() {
    leader_stays_after(|world, id| world.pause(id, 10 * SESSION_MS));
}

#[test]
fn leader_does_not_hand_over_to_followers_whose_next_process_waits_for_its_id() {
    leader_stays_after(|world, id| {
        world.cut_power(id);
        world.restart_after(id, 1000);
    });
}

#[test]
fn leader_with_a_full_disk_does_not_hand_over_to_followers_without_power() {
    passes(|variant| {
        let mut scene = with_long_session(variant);
        scene.world.cut_power(B);
        scene.world.cut_power(C);
        scene.world.run_for(1000);
        scene.fill_disk(A);
        scene.world.run_for(SESSION_MS);
        assert_eq!(scene.partition().leader, A);
    });
}

#[test]
fn leader_that_is_cut_off_from_its_live_followers_hands_over() {
    passes(|variant| {
        let mut scene = with_long_session(variant);
        scene.world.network.cut(&[(A, B), (B, A), (A, C), (C, A)]);
        assert!(scene.produce(A, scene.producer, 1).is_err());
        scene.await_leader(B);
        assert_eq!(scene.produce(B, scene.producer, 1), Ok(1));
    });
}

#[test]
fn leader_asks_its_successor_itself_if_the_controller_has_set_its_clock_back() {
    passes(|variant| {
        let mut scene = with_long_session(variant);
        scene
            .world
            .machine(CONTROLLER)
            .wall_offset_ms
            .store(-3_600_000, Ordering::Relaxed);
        scene.fill_disk(A);
        scene.await_leader(B);
        assert!(scene.world.metadata().cluster.is_active(A));
    });
}

#[test]
fn coordinator_without_a_controller_does_not_take_a_long_fetch_for_silence() {
    passes(|variant| {
        let Scene { mut world, .. } = Scene::with(variant, &[A, B], |setup| {
            let slow = [
                ("replica.fetch.wait.max.ms", 5000),
                ("replica.socket.timeout.ms", 9000),
            ];
            setup.timings = [(B, slow.into())].into();
        });
        world.complete("an offset is committed", async |mut client| {
            client.create_topic(OFFSETS, || vec![A, B]).await;
            while client.commit_offset(&TOPIC.partition(0), 1).await.is_err() {}
        });
        world.kill(CONTROLLER);
        for expected in [ErrorCode::None, ErrorCode::CoordinatorNotAvailable] {
            world.run_for(SESSION_MS);
            let response = world.complete("the offsets are fetched", async |mut client| {
                let request = OffsetFetchRequest::default().with_group_id(GroupId(text(GROUP)));
                client.send_to(A, 7, request).await
            });
            assert_eq!(ErrorCode::from_code(response.unwrap().error_code), expected);
            world.network.cut(&[(B, A)]);
        }
    });
}

#[test]
fn broker_registers_and_hands_over_whatever_session_its_own_file_has() {
    passes(|variant| {
        let mut scene = Scene::with(variant, &[A, B], |setup| {
            setup.timings = [(A, [(SESSION, 1)].into())].into();
        });
        scene.stop_until_ended(A);
        assert_eq!(scene.partition().leader, B);
    });
}

fn all_are_killed_and_the_last_gets_a_new_disk(variant: u64) {
    let mut scene = Scene::new(variant, &[A, B, C]);
    for id in [A, B, C] {
        scene.world.kill(id);
        scene.world.run_for(HEARTBEAT_MS);
    }
    scene.world.replace_disk(C);
    for id in [A, B, C] {
        scene.restart_until_unfenced(id);
    }
    assert_eq!(scene.recover(), 1);
}

#[test]
fn new_disk_of_the_last_leader_does_not_win() {
    passes(all_are_killed_and_the_last_gets_a_new_disk);
}

#[test]
fn records_are_lost_if_logs_are_not_compared() {
    loses_records_without(Rule::CompareLogs, all_are_killed_and_the_last_gets_a_new_disk);
}

#[test]
fn early_fencing_of_the_last_intact_replica_loses_nothing() {
    passes(|variant| {
        let mut scene = Scene::without_durable_acks(variant, &[A, B]);
        scene.world.kill(A);
        scene.restart_until_unfenced(A);
        scene.await_partition("A is in sync", |partition| partition.isr.len() == 2);
        scene.world.kill(B);
        scene.world.run_for(100);
        scene.lose_power_and_records(A);
        scene.restart_until_unfenced(A);
        assert_eq!(scene.recover(), 1);
    });
}

/// The only replica's disk is left as by other software that has made the topic anew: the noted id is that of
/// a former topic, and the log has lost its own. The next starts are cut short by power losses.
fn other_software_has_run(variant: u64, removes_seal: bool) {
    let mut scene = Scene::new(variant, &[A]);
    scene.stop_until_ended(A);
    let (disk, data) = (&scene.world.machine(A).disk, Path::new(DATA_DIR));
    let outdated = format!("t {}\n", uuid::Uuid::max());
    disk.replace(&data.join(".kavka_topic_ids"), outdated.as_bytes())
        .unwrap();
    disk.remove_file(&data.join("t-0/partition.metadata")).unwrap();
    if removes_seal {
        let seal = "__cluster_metadata-0/09223372036854775807.snapshot.deleted";
        disk.remove_file(&Path::new(METADATA_DIR).join(seal)).unwrap();
    }
    disk.write_back();
    for doublings in 0..9 {
        scene.world.restart_after(A, 0);
        scene.world.run_for(1 << doublings);
        scene.world.cut_power(A);
    }
    assert_eq!(scene.recover(), 1, "committed records");
}

#[test]
fn log_that_other_software_has_made_is_no_stray() {
    passes(|variant| other_software_has_run(variant, true));
}

#[test]
fn records_are_lost_if_other_software_leaves_the_seal() {
    let simulation = Isolated::new(|variant| other_software_has_run(variant, false));
    variants().for_each(|variant| simulation.expect_violation(variant, "committed records"));
}

fn all_stop_and_the_last_loses_its_folder(variant: u64) {
    let mut scene = Scene::new(variant, &[A, B]);
    scene.stop_until_ended(B);
    scene.stop_until_ended(A);
    scene.world.remove_folder(A, &scene.name);
    scene.restart_until_unfenced(A);
    scene.expect_no_leader();
    assert_eq!(scene.recover(), 1);
}

#[test]
fn removed_folder_does_not_lead() {
    passes(all_stop_and_the_last_loses_its_folder);
}

#[test]
fn records_are_lost_if_a_broker_without_them_counts_as_clean() {
    loses_records_without(
        Rule::UncleanWithoutRecords,
        all_stop_and_the_last_loses_its_folder,
    );
}

fn last_leader_loses_power_while_its_follower_is_away(variant: u64) {
    let mut scene = Scene::without_durable_acks(variant, &[A, B]);
    scene.kill_until_fenced(B);
    scene.lose_power_and_records(A);
    for _ in 0..2 {
        scene.restart_until_unfenced(A);
        scene.expect_no_leader();
        scene.world.kill(A);
    }
    assert_eq!(scene.recover(), 1);
}

#[test]
fn last_leader_waits_after_a_power_loss_and_another_restart() {
    passes(last_leader_loses_power_while_its_follower_is_away);
}

#[test]
fn records_are_lost_if_absent_replicas_are_not_awaited() {
    loses_records_without(
        Rule::AwaitAllReplicas,
        last_leader_loses_power_while_its_follower_is_away,
    );
}

#[test]
fn report_of_a_log_that_has_lost_records_since_does_not_count() {
    passes(|variant| {
        let mut scene = Scene::without_durable_acks(variant, &[A, B]);
        scene.kill_until_fenced(B);
        let log = scene.world.invariants.borrow_mut().partition(&scene.name).log(A);
        log.unwrap().flush().unwrap();
        scene.world.cut_power(A);
        scene.restart_until_unfenced(A);
        scene.expect_no_leader();
        scene.lose_power_and_records(A);
        scene.restart_until_unfenced(B);
        assert_eq!(scene.recover(), 1);
    });
}

/// Only A and C get a second record, and B appends a rival with a higher epoch. C then acknowledges a retry
/// of the second record. All three end up killed.
fn fork(mut scene: Scene) -> Scene {
    let other = scene.world.complete("a producer has an id", async |mut client| {
        client.new_producer().await
    });
    let links = [(A, B), (B, A), (B, C), (C, B)];
    scene.world.network.cut(&links);
    assert!(scene.produce(A, scene.producer, 1).is_err());
    scene.world.kill(A);
    scene.await_leader(B);
    assert!(scene.produce(B, other, 2).is_err());
    // The answers that wait at the cut must never arrive.
    for id in [A, B] {
        scene.world.network.power_off(id);
    }
    scene.world.kill(B);
    scene.await_leader(C);
    assert_eq!(scene.produce(C, scene.producer, 1), Ok(1));
    scene.kill_until_fenced(C);
    scene.world.network.mend(&links);
    scene
}

/// With durable acknowledgements, the commit epoch of C would protect the record too.
fn all_return_after_a_fork(variant: u64) {
    let mut scene = fork(Scene::without_durable_acks(variant, &[A, B, C]));
    for id in [A, B] {
        scene.restart_until_unfenced(id);
    }
    assert_eq!(scene.recover(), 2);
    assert!(!scene.world.invariants.borrow().has_lost(TOPIC.name));
}

#[test]
fn committed_record_beats_a_fork_with_a_higher_epoch() {
    passes(all_return_after_a_fork);
}

#[test]
fn records_are_lost_if_any_log_may_win() {
    loses_records_without(Rule::ContinueLastLeader, all_return_after_a_fork);
}

/// This is the exception to the promise.
#[test]
fn fork_wins_if_the_leader_that_acknowledged_the_retry_loses_its_disk() {
    passes(|variant| {
        let mut scene = fork(Scene::new(variant, &[A, B, C]));
        scene.world.replace_disk(C);
        assert_eq!(scene.recover(), 2);
        assert!(scene.world.invariants.borrow().has_lost(TOPIC.name));
    });
}

#[test]
fn copy_of_a_paused_broker_is_refused() {
    const COPY: i32 = 9;
    passes(|variant| {
        let Scene { mut world, .. } = Scene::new(variant, &[A, B]);
        let epoch = world.metadata().cluster.broker_epoch(A);
        world.pause(A, SESSION_MS - HEARTBEAT_MS);
        world.kill(CONTROLLER);
        world.restart_after(CONTROLLER, 0);
        let copy = Machine::new(COPY, world.setup.config(A, COPY));
        copy_folder(&world.machines[&A].disk, &copy.disk, Path::new("/"));
        world.machines.insert(COPY, copy);
        world.run_for(3 * SESSION_MS);
        assert_eq!(world.metadata().cluster.broker_epoch(A), epoch);
        assert!(world.metadata().cluster.is_active(A));
    });
}

fn copy_folder(from: &SimDisk, to: &SimDisk, folder: &Path) {
    to.create_dir_all(folder).unwrap();
    for (name, is_folder) in from.list(folder).unwrap() {
        let path = folder.join(name);
        match is_folder {
            true => copy_folder(from, to, &path),
            false => to.write_atomically(&path, &from.read(&path).unwrap()).unwrap(),
        }
    }
}

#[test]
fn planted_bug_is_caught_where_a_crash_counts_as_a_clean_shutdown() {
    let simulation = Isolated::new(|variant| {
        let mut scene = Scene::with(variant, &[A, B], |setup| setup.min_isr = 2);
        scene.lose_power_and_records(B);
        scene.await_partition("B is eligible", |partition| partition.elr == [B]);
        scene.kill_until_fenced(A);
        let epoch = scene.world.metadata().cluster.broker_epoch(B).unwrap();
        let (disk, dir) = (&scene.world.machines[&B].disk, Path::new(DATA_DIR));
        let marker = format!(r#"{{"version":0,"brokerEpoch":{epoch}}}"#);
        disk.write_atomically(&dir.join(CLEAN_SHUTDOWN), marker.as_bytes())
            .unwrap();
        // The checkpoints would give the lie away.
        switch_off(Some(Rule::UncleanWithoutRecords));
        scene.restart_until_unfenced(B);
        scene.recover();
    });
    simulation.expect_violation(WITH_ELR_AND_FAST_FAILOVER, "committed records");
}

#[test]
fn planted_bug_is_caught_where_a_lost_response_counts_as_a_refusal() {
    let simulation = Isolated::new(|variant| {
        let mut scene = Scene::with(variant, &[A, B], |setup| setup.replica_lag_ms = 800);
        scene.kill_until_fenced(B);
        scene.world.network.cut(&[(B, A)]);
        scene.restart_until_unfenced(B);
        scene.world.run_for(100);
        scene.world.stall_thread(A, "metadata-loader", 10_000);
        scene
            .world
            .network
            .set_response_filter(Some(Box::new(|_, request, response| {
                Some(if has_key(request, ApiKey::AlterPartition) {
                    refusal(request, response)
                } else {
                    response
                })
            })));
        scene.world.network.mend(&[(B, A)]);
        scene.await_partition("B is in sync", |partition| partition.isr.len() == 2);
        scene.world.network.cut(&[(A, B), (B, A)]);
        for _ in 0..3 {
            let _ = scene.produce(A, scene.producer, 1);
        }
    });
    simulation.expect_violation(WITH_ELR_AND_FAST_FAILOVER, "committed records");
}

/// Turns the response to AlterPartition into one that says that nothing has changed.
fn refusal(request: &Bytes, response: Bytes) -> Bytes {
    rewrite_response::<AlterPartitionRequest>(request, &response, |response| {
        for partition in response.topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
            partition.error_code = ErrorCode::OperationNotAttempted.code();
        }
    })
}
