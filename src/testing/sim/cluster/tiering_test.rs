//! Accidents by plan in a tiered topic, whose first replicas are on A and B.

use super::bucket::Mood;
use super::invariants::{registration, tiers};
use super::scenarios_test::{A, B, C, Scene, TOPIC, VARIANTS, passes};
use super::setup::{Setup, Tiers};
use super::workloads::changing_tiers::{SWITCH_OFF, SWITCH_ON};
use super::workloads::producers::new_value;
use super::world::World;
use crate::isolation::{Isolated, now_ms};
use kavka_concepts::{ConfigResource, TopicPartition};
use kavka_controller::test_support::reassignment;
use kavka_io::switches::{Rule, switch_off};
use kavka_log::UnifiedLog;
use kavka_protocol::internal_topics::REMOTE_LOG_METADATA_TOPIC;

fn tiered(setup: &mut Setup) {
    setup.segment_bytes = 500;
    setup.replicas = 2;
    setup.tiers = Some(Tiers {
        local_retention_bytes: 1500,
        has_retention: false,
        followers_skip_tiered: true,
    });
}

fn look<T>(world: &World, (name, id): (&TopicPartition, i32), read: impl Fn(&UnifiedLog) -> T) -> Option<T> {
    let log = world.invariants.borrow().partitions.get(name)?.log(id)?;
    Some(read(&log))
}

impl Scene {
    /// Writes 60 records, of which the first leave A's disk.
    fn filled(variant: u64, replicas: &[i32]) -> Self {
        let mut scene = Self::with(variant, &[A, B, C], tiered);
        scene.place(TOPIC.partition(0), replicas);
        scene.write(59);
        scene.await_log(A, "the first records have left the disk", |log| {
            log.local_log_start_offset() >= 30 && log.tiered_end() == log.active_segment().base_offset()
        });
        scene.world.run_for(1000);
        scene
    }

    /// Returns the offset of the last record.
    fn write(&mut self, count: usize) -> i64 {
        self.world
            .complete("records are written", async move |mut client| {
                let (mut producer, mut offset) = (client.new_producer().await, 0);
                for _ in 0..count {
                    let record = [(None, Some(new_value()))];
                    offset = client
                        .produce_until_acknowledged(&TOPIC.partition(0), &mut producer, &record)
                        .await;
                }
                offset
            })
    }

    fn look(&self, id: i32, read: impl Fn(&UnifiedLog) -> i64) -> i64 {
        look(&self.world, (&TOPIC.partition(0), id), read).unwrap()
    }

    fn await_log(&mut self, id: i32, what: &str, condition: impl Fn(&UnifiedLog) -> bool) {
        let holds = |world: &World| look(world, (&TOPIC.partition(0), id), &condition) == Some(true);
        self.world.run_until(what, holds);
    }

    fn configure(&mut self, configs: &'static [(&str, &str)]) {
        self.world
            .complete("the configs are set", async move |mut admin| {
                admin
                    .alter_configs_until_set(&ConfigResource::topic(TOPIC.name), configs)
                    .await;
            });
    }

    /// Returns when the first of these replicas leads, and all are in sync.
    fn place(&mut self, name: TopicPartition, replicas: &[i32]) {
        let request = reassignment(&name.topic, name.partition, Some(replicas));
        self.world.complete("the move has begun", async |mut admin| {
            admin.send_to(A, 0, request).await.unwrap()
        });
        self.world.run_until("the move has ended", |world| {
            let partition = registration(&world.metadata(), &name).unwrap().clone();
            partition.replicas == replicas
                && partition.leader == replicas[0]
                && partition.isr.len() == replicas.len()
        });
        self.world.run_for(500);
    }

    /// B begins where the store ends. Returns the lower offset at which A's disk begins.
    fn renew_follower(&mut self) -> i64 {
        self.place(TOPIC.partition(0), &[A]);
        self.place(TOPIC.partition(0), &[A, B]);
        let [lower, higher] = [A, B].map(|id| self.look(id, UnifiedLog::local_log_start_offset));
        assert!(lower < higher, "the disks begin at {lower} and {higher}");
        lower
    }
}

#[test]
fn retry_is_recognized_by_a_leader_whose_disk_never_had_the_batch() {
    passes(|variant| {
        let mut scene = Scene::filled(variant, &[A, B]);
        let producer = scene
            .world
            .complete("a producer id", async |mut it| it.new_producer().await);
        let records = [(); 5].map(|()| [(None, Some(new_value()))]);
        let send_all = |scene: &mut Scene| {
            scene
                .world
                .complete("five batches are acknowledged", async move |mut client| {
                    let (name, mut producer) = (TOPIC.partition(0), producer);
                    for (offset, record) in (60..).zip(&records) {
                        assert_eq!(
                            client
                                .produce_until_acknowledged(&name, &mut producer, record)
                                .await,
                            offset
                        );
                    }
                })
        };
        send_all(&mut scene);
        scene.write(40);
        scene.await_log(A, "they have left the disk", |log| {
            log.local_log_start_offset() >= 65
        });
        scene.place(TOPIC.partition(0), &[C]);
        send_all(&mut scene);
        assert_eq!(scene.look(C, UnifiedLog::log_end_offset), 105);
    });
}

fn replica_with_the_shorter_disk_leads_at_the_switch(variant: u64) {
    let mut scene = Scene::filled(variant, &[A, B]);
    let kept_from = scene.renew_follower();
    scene.place(TOPIC.partition(0), &[B, A]);
    scene.configure(SWITCH_OFF);
    tiers::await_tidy_bucket(&mut scene.world);
    assert_eq!(scene.recover(), 60);
    assert_eq!(
        [A, B].map(|id| scene.look(id, UnifiedLog::local_log_start_offset)),
        [kept_from; 2]
    );
}

#[test]
fn switching_off_keeps_what_any_disk_has() {
    passes(replica_with_the_shorter_disk_leads_at_the_switch);
}

#[test]
fn records_are_lost_if_only_the_leaders_disk_counts() {
    let simulation = Isolated::new(|variant| {
        switch_off(Some(Rule::AskAllReplicas));
        replica_with_the_shorter_disk_leads_at_the_switch(variant);
    });
    simulation.expect_violation(VARIANTS - 1, "starts t-0 at");
}

#[test]
fn follower_stays_in_sync_and_remembers_its_start_while_the_store_is_down() {
    passes(|variant| {
        let mut scene = Scene::filled(variant, &[A, B]);
        let kept_from = scene.renew_follower();
        scene.world.bucket.set_mood(Mood {
            failure_percent: 200,
            ..Mood::default()
        });
        scene.configure(SWITCH_OFF);
        let partition_epoch = scene.partition().partition_epoch;
        scene.world.run_for(5000);
        assert_eq!(scene.partition().partition_epoch, partition_epoch);
        scene.kill_until_fenced(B);
        scene.restart_until_unfenced(B);
        scene.place(TOPIC.partition(0), &[B, A]);
        scene.world.bucket.set_mood(Mood::default());
        tiers::await_tidy_bucket(&mut scene.world);
        assert_eq!(scene.look(B, UnifiedLog::local_log_start_offset), kept_from);
    });
}

#[test]
fn follower_is_repaired_from_the_leader_if_the_store_has_lost_its_records() {
    passes(|variant| {
        let mut scene = Scene::filled(variant, &[A, B]);
        let kept_from = scene.renew_follower();
        scene.world.bucket.remove_objects("");
        scene.configure(SWITCH_OFF);
        scene.await_log(B, "B is whole", |log| log.local_log_start_offset() == kept_from);
        assert_eq!(scene.recover(), 60);
    });
}

/// C, which has no replica of the topic, keeps the marks of the deletion from being committed.
fn deletion_lands_after_tiering_has_returned(variant: u64) {
    let mut scene = Scene::filled(variant, &[A, B]);
    let catalogs = [0, 1].map(|index| TopicPartition::new(REMOTE_LOG_METADATA_TOPIC, index));
    catalogs
        .iter()
        .for_each(|name| scene.place(name.clone(), &[A, C]));
    let kept_from = scene.renew_follower();
    scene.world.bucket.set_mood(Mood {
        stalls_until_ms: now_ms() + 4000,
        ..Mood::default()
    });
    scene.configure(SWITCH_OFF);
    scene.world.run_for(3000);
    let links = [(A, C), (C, A)];
    scene.world.network.cut(&links);
    scene.world.run_until("the marks are appended", |world| {
        let is_waiting = |log: &UnifiedLog| log.high_watermark() < log.log_end_offset();
        catalogs
            .iter()
            .any(|name| look(world, (name, A), is_waiting) == Some(true))
    });
    scene.configure(SWITCH_ON);
    scene.configure(&[("local.retention.bytes", "0")]);
    scene.world.run_for(3000);
    scene.world.network.mend(&links);
    tiers::await_tidy_bucket(&mut scene.world);
    assert_eq!(scene.recover(), 60);
    assert_eq!(scene.look(A, UnifiedLog::log_start_offset), kept_from);
}

#[test]
fn late_deletion_takes_no_segment_that_a_replica_counts_on() {
    passes(deletion_lands_after_tiering_has_returned);
}

#[test]
fn records_are_lost_if_old_segments_count_again() {
    let simulation = Isolated::new(|variant| {
        switch_off(Some(Rule::RetireSegments));
        deletion_lands_after_tiering_has_returned(variant);
    });
    simulation.expect_violation(VARIANTS - 1, "t-0");
}

#[test]
fn only_replica_without_its_folder_goes_on_after_the_store() {
    passes(|variant| {
        let mut scene = Scene::filled(variant, &[A]);
        let tiered_end = scene.look(A, UnifiedLog::tiered_end);
        scene.stop_until_ended(A);
        scene.world.remove_folder(A, &TOPIC.partition(0));
        scene.restart_until_unfenced(A);
        assert_eq!(scene.write(1), tiered_end);
        assert_eq!(scene.recover(), tiered_end + 1);
        assert_eq!(scene.look(A, UnifiedLog::log_start_offset), 0);
    });
}

/// The machine of the only replica reboots while `__remote_log_metadata` has no leader. Returns whether that
/// replica takes a record once an attempt to read the topic has timed out.
fn serves_after_reboot_without_catalog(scene: &mut Scene, is_shut_down: bool) -> bool {
    for index in [0, 1] {
        scene.place(TopicPartition::new(REMOTE_LOG_METADATA_TOPIC, index), &[B, C]);
    }
    scene.stop_until_ended(B);
    scene.stop_until_ended(C);
    if is_shut_down {
        scene.stop_until_ended(A);
    }
    scene.world.cut_power(A);
    scene.restart_until_unfenced(A);
    scene.await_leader(A);
    scene.world.run_for(12_000);
    scene.produce(A, scene.producer, new_value()).is_ok()
}

#[test]
fn only_replica_waits_for_the_catalog_after_a_power_loss() {
    passes(|variant| {
        let mut scene = Scene::filled(variant, &[A]);
        assert!(!serves_after_reboot_without_catalog(&mut scene, false));
        assert_eq!(scene.recover(), 60);
        assert_eq!(scene.write(1), 60);
    });
}

#[test]
fn only_replica_serves_without_the_catalog_after_a_clean_shutdown_and_a_reboot() {
    passes(|variant| {
        let mut scene = Scene::filled(variant, &[A]);
        assert!(serves_after_reboot_without_catalog(&mut scene, true));
        assert_eq!(scene.recover(), 61);
    });
}

#[test]
fn copies_go_on_although_a_failed_one_cannot_be_deleted() {
    passes(|variant| {
        let mut scene = Scene::filled(variant, &[A]);
        for failure_percent in [200, 0] {
            scene.world.bucket.set_mood(Mood {
                failure_percent,
                refuses_deletions: true,
                ..Mood::default()
            });
            scene.write(10);
            scene.world.run_for(2000);
        }
        scene.await_log(A, "the copies have gone on", |log| log.tiered_end() > 70);
        scene.world.bucket.set_mood(Mood::default());
        tiers::await_tidy_bucket(&mut scene.world);
    });
}

#[test]
fn object_that_arrives_after_its_topic_is_deleted_goes_although_its_broker_dies() {
    passes(|variant| {
        let mut scene = Scene::filled(variant, &[A]);
        for index in [0, 1] {
            scene.place(TopicPartition::new(REMOTE_LOG_METADATA_TOPIC, index), &[B, C]);
        }
        let (bucket, arrival_ms) = (scene.world.bucket.clone(), now_ms() + 3000);
        let earlier = bucket.keys();
        bucket.set_mood(Mood {
            stalls_until_ms: arrival_ms,
            ..Mood::default()
        });
        scene.write(10);
        scene.world.run_for(1000);
        // A request keeps the mood in which it began, so only the upload still stalls.
        bucket.set_mood(Mood::default());
        scene.world.complete("the topic is deleted", async |mut admin| {
            admin.delete_topics(vec![TOPIC]).await;
        });
        scene.world.run_until_with_steps("the upload arrives", 1, |_| {
            bucket.keys().iter().any(|key| !earlier.contains(key))
        });
        scene.world.kill(A);
        tiers::await_tidy_bucket(&mut scene.world);
    });
}

#[test]
fn follower_begins_after_a_later_segment_if_the_store_has_lost_one() {
    passes(|variant| {
        let mut scene = Scene::filled(variant, &[A]);
        // These are the last segment that was copied, and the last that has left the disk.
        for end in [UnifiedLog::tiered_end, UnifiedLog::local_log_start_offset] {
            let (end, mut keys) = (
                format!("{:020}", scene.look(A, end)),
                scene.world.bucket.keys().into_iter(),
            );
            let manifest = keys.rfind(|key| key.rsplit('/').next().unwrap() < end.as_str());
            scene.world.bucket.remove_objects(&manifest.unwrap());
        }
        let request = reassignment(TOPIC.name, 0, Some(&[A, B]));
        scene.world.complete("the move has begun", async |mut admin| {
            admin.send_to(A, 0, request).await.unwrap()
        });
        scene.world.run_for(2000);
        assert_eq!(scene.partition().isr.len(), 2);
    });
}
