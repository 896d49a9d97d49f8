//! Accidents by plan, each the shortest one that needs a certain rule of durable acknowledgements.
//!
//! They begin as those of `scenarios_test` do: A leads, and all replicas hold the acknowledged record x.

use std::path::Path;

use super::scenarios_test::{A, B, C, Scene, TOPIC, loses_records_without, passes, variants};
use super::setup::DATA_DIR;
use super::workloads::client::Client;
use crate::isolation::Isolated;
use kavka_io::disk::Disk;
use kavka_io::private_files::JOURNAL;
use kavka_io::switches::{Rule, switch_off};

const D: i32 = 4;

impl Scene {
    /// Writes the next record of the producer of x.
    pub(super) fn acknowledge_at(&mut self, id: i32, value: u64) {
        self.produce(id, self.producer, value).unwrap();
        self.producer.next += 1;
    }

    /// The followers get the next record, but the power of A goes before A has made it durable.
    fn lose_leader_before_its_sync(&mut self, cut_links: &[(i32, i32)]) {
        // This starts the thread of the journal.
        self.acknowledge_at(A, 1);
        self.world.run_for(50);
        for name in ["log-journal", "log-sync"] {
            self.world.stall_thread(A, name, 10_000);
        }
        self.world.network.cut(cut_links);
        assert!(self.produce(A, self.producer, 2).is_err());
        self.world.cut_power_at_worst(A);
    }

    fn cut_all_power(&mut self) {
        for id in self.world.setup.nodes() {
            self.world.cut_power_at_worst(id);
        }
    }
}

fn power_goes_after_mixed_acks(variant: u64) {
    let mut scene = Scene::new(variant, &[A, B]);
    scene.world.complete("a record has one ack", async |mut client| {
        client.take_for_leader(&TOPIC.partition(0), A);
        client.produce_with_one_ack(&TOPIC.partition(0)).await.unwrap();
    });
    scene.acknowledge_at(A, 1);
    scene.cut_all_power();
    assert_eq!(scene.recover(), 3);
}

#[test]
fn record_with_one_ack_is_durable_before_the_next_with_all_acks() {
    passes(power_goes_after_mixed_acks);
}

#[test]
fn records_are_lost_behind_a_hole_if_only_they_are_journaled() {
    loses_records_without(Rule::JournalAllBefore, power_goes_after_mixed_acks);
}

/// A journals a record that nobody else gets, and then replaces it with one of B.
fn power_goes_after_a_truncation(variant: u64) {
    let mut scene = Scene::new(variant, &[A, B]);
    // That thread would clear the entry.
    scene.world.stall_thread(A, "log-background", 60_000);
    let links = [(A, B), (B, A)];
    scene.world.network.cut(&links);
    assert!(scene.produce(A, scene.producer, 1).is_err());
    // A must keep running, because a start empties its journal.
    scene.world.pause(A, 60_000);
    scene.await_leader(B);
    scene.acknowledge_at(B, 2);
    scene.world.network.mend(&links);
    scene.world.pause(A, 0);
    scene.await_partition("A is in sync", |partition| partition.isr.len() == 2);
    scene.acknowledge_at(scene.partition().leader, 3);
    scene.world.machine(A).disk.write_back();
    scene.cut_all_power();
    assert_eq!(scene.recover(), 3);
}

#[test]
fn truncated_record_does_not_return_from_the_journal() {
    passes(power_goes_after_a_truncation);
}

#[test]
fn truncated_record_returns_if_its_entry_is_not_voided() {
    let simulation = Isolated::new(|variant| {
        switch_off(Some(Rule::VoidJournal));
        power_goes_after_a_truncation(variant);
    });
    variants().for_each(|variant| simulation.expect_violation(variant, "committed"));
}

fn power_goes_after_a_retry_at_the_next_leader(variant: u64) {
    let mut scene = Scene::new(variant, &[A, B]);
    scene.lose_leader_before_its_sync(&[]);
    scene.await_leader(B);
    assert_eq!(scene.produce(B, scene.producer, 2), Ok(2));
    scene.cut_all_power();
    assert_eq!(scene.recover(), 3);
}

#[test]
fn retry_is_acknowledged_once_the_inherited_copy_is_durable() {
    passes(power_goes_after_a_retry_at_the_next_leader);
}

#[test]
fn records_are_lost_if_inherited_ones_are_committed_without_a_sync() {
    loses_records_without(Rule::SyncInherited, power_goes_after_a_retry_at_the_next_leader);
}

fn power_goes_after_the_leader_is_removed(variant: u64) {
    let mut scene = Scene::new(variant, &[A, B]);
    scene
        .world
        .spawn(async |mut admin| admin.reassign_to(&TOPIC.partition(0), Some(&[B])).await);
    scene.await_partition("A is removed", |partition| partition.replicas == [B]);
    scene.cut_all_power();
    assert_eq!(scene.recover(), 1);
}

#[test]
fn leader_is_removed_once_another_copy_is_durable() {
    passes(power_goes_after_the_leader_is_removed);
}

#[test]
fn records_are_lost_if_the_durable_copy_may_leave() {
    loses_records_without(Rule::KeepDurableCopy, power_goes_after_the_leader_is_removed);
}

/// B appends a rival with a higher epoch, and C then acknowledges a retry of the record that A has lost. A
/// fetches that record again, and is the last leader when the power goes.
fn power_goes_after_a_fork_and_a_further_leader(variant: u64) {
    let mut scene = Scene::new(variant, &[A, B, C]);
    let other = scene.world.complete("a producer has an id", async |mut client| {
        client.new_producer().await
    });
    let links = [(A, B), (B, A), (B, C), (C, B)];
    scene.lose_leader_before_its_sync(&links);
    scene.await_leader(B);
    assert!(scene.produce(B, other, 3).is_err());
    scene.world.cut_power_at_worst(B);
    scene.await_leader(C);
    assert_eq!(scene.produce(C, scene.producer, 2), Ok(2));
    scene.restart_until_unfenced(A);
    scene.await_leader(A);
    scene.kill_until_fenced(C);
    scene.cut_all_power();
    scene.world.network.mend(&links);
    assert_eq!(scene.recover(), 3);
}

#[test]
fn committed_record_beats_a_fork_after_a_further_leader() {
    passes(power_goes_after_a_fork_and_a_further_leader);
}

#[test]
fn fork_wins_if_the_commit_epoch_is_not_noted() {
    loses_records_without(
        Rule::NoteCommitEpoch,
        power_goes_after_a_fork_and_a_further_leader,
    );
}

/// C is added and leads, and the move is cancelled twice while the old replica A is down.
#[test]
fn cancelled_move_removes_its_leader_once_another_copy_is_durable() {
    passes(|variant| {
        let mut scene = Scene::with(variant, &[A, B], |setup| setup.brokers.extend([C, D]));
        let reassign = |scene: &mut Scene, target: Option<&'static [i32]>| {
            let attempt = async move |mut admin: Client| admin.reassign_to(&TOPIC.partition(0), target).await;
            scene.world.complete("the move is answered", attempt);
        };
        scene.kill_until_fenced(D);
        while !scene.partition().is_reassigning() {
            reassign(&mut scene, Some(&[C, D, B]));
        }
        scene.await_partition("C is in sync", |partition| partition.isr.contains(&C));
        scene.kill_until_fenced(A);
        scene.await_leader(C);
        scene.acknowledge_at(C, 1);
        scene.world.machine(B).slowness.0 = std::time::Duration::from_millis(10);
        while scene.partition().replicas.len() > 2 {
            reassign(&mut scene, None);
        }
        assert_eq!(scene.partition().replicas, [B, A]);
        scene.cut_all_power();
        assert_eq!(scene.recover(), 2);
    });
}

#[test]
fn records_are_durable_again_soon_after_the_journal_or_a_mark_was_removed() {
    for (is_journal, writes_again) in [(true, true), (true, false), (false, true), (false, false)] {
        passes(move |variant| {
            let mut scene = Scene::new(variant, &[A, B]);
            scene.acknowledge_at(A, 1);
            let (disk, folder) = (
                scene.world.machine(A).disk.clone(),
                Path::new(DATA_DIR).join("t-0"),
            );
            let mut names = disk.list(&folder).unwrap().into_iter().map(|(name, _)| name);
            let mark = names
                .find(|name| name.to_string_lossy().ends_with(".deleted"))
                .unwrap();
            let path = if is_journal {
                folder.with_file_name(JOURNAL)
            } else {
                folder.join(mark)
            };
            disk.remove_file(&path).unwrap();
            disk.sync_dir(path.parent().unwrap()).unwrap();
            scene.world.run_for(600);
            if writes_again {
                scene.acknowledge_at(A, 2);
            }
            scene.cut_all_power();
            assert_eq!(scene.recover(), 2 + i64::from(writes_again));
        });
    }
}

fn random_faults_find(rule: Rule) {
    let simulation = Isolated::new(move |seed| {
        switch_off(Some(rule));
        super::simulate(seed);
    });
    simulation.search_for_violation(0..2000, "committed");
}

#[test]
#[ignore = "it searches for a seed, which takes minutes"]
fn random_faults_find_a_hole_before_journaled_records() {
    random_faults_find(Rule::JournalAllBefore);
}

#[test]
#[ignore = "it searches for a seed, which takes minutes"]
fn random_faults_find_an_entry_that_is_not_voided() {
    random_faults_find(Rule::VoidJournal);
}

#[test]
#[ignore = "it searches for a seed, which takes minutes"]
fn random_faults_find_inherited_records_without_a_sync() {
    random_faults_find(Rule::SyncInherited);
}

#[test]
#[ignore = "it searches for a seed, which takes minutes"]
fn random_faults_find_a_durable_copy_that_leaves() {
    random_faults_find(Rule::KeepDurableCopy);
}
