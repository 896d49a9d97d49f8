//! The disk of a single node lies. The node gives the right answer or an error, and destroys nothing that a
//! person could still save.

use bytes::Bytes;
use kavka_history::history::Isolation;

use super::super::invariants::progress;
use super::super::log_files;
use super::super::workloads::offsets::OFFSETS;
use super::super::workloads::producers::PLAIN;
use super::super::world::World;
use super::audit::{DORMANT_GROUP, DORMANT_OFFSET, Expected, audited_partitions};
use super::lies::{Lie, LieKind, files_of};
use super::{Condition, RARE_SCRUB, Run, setup_of, stop, while_in};
use crate::isolation::{Isolated, note};
use crate::kinds::{Kind, pick_kind, require_share};
use kavka_concepts::TopicPartition;
use kavka_concepts::node_report::TroubleKind;
use kavka_protocol::ErrorCode;

const NODE: i32 = 1;
const FIRST_SEEDS: u64 = LieKind::ALL.len() as u64;
/// After an error, the reader goes on this much later.
const SKIPPED_OFFSETS: i64 = 8;

/// Reads past all errors. Returns true if the log ends before the last record that was committed.
fn ends_early(world: &mut World, name: TopicPartition, expected: Expected) -> bool {
    world.complete("all records are asked for", async move |mut client| {
        let mut offset = expected.start_offset;
        while offset < expected.last_stable_offset {
            match client.fetch(&name, offset, Isolation::ReadCommitted).await {
                Ok(fetched) if fetched.next_offset > offset => {
                    expected.check(&name, offset, &fetched);
                    offset = fetched.next_offset;
                }
                Ok(_) | Err(ErrorCode::OffsetOutOfRange) => return true,
                Err(_) => offset += SKIPPED_OFFSETS,
            }
        }
        false
    })
}

/// Those of these batches that some file of the disk has.
fn found_on_disk(world: &World, mut batches: Vec<Bytes>) -> Vec<Bytes> {
    let mut files = files_of(&world.machines[&NODE].disk);
    files.retain(|path, _| path.to_string_lossy().contains(PLAIN.name));
    batches.retain(|batch| {
        files
            .values()
            .any(|file| file.windows(batch.len()).any(|it| it == batch))
    });
    batches
}

fn lie_to_single_node(seed: u64) {
    require_share::<LieKind>(seed, FIRST_SEEDS, &[]);
    require_share(seed, FIRST_SEEDS, &[Condition::StoppedWithAll]);
    let mut world = Run::start(setup_of(&[NODE]), &[RARE_SCRUB], None).finish();
    let mut invariants = world.invariants.borrow_mut();
    let expected =
        Vec::from_iter(audited_partitions().map(|name| Expected::of(&invariants.partitions[&name])));
    let plain = &invariants.partitions[&PLAIN.partition(0)];
    // The segments of deleted records may still be there, and go at any time.
    let batches = plain.committed.batches.values();
    let batches = batches.filter(|committed| committed.batch.header.next_offset() > plain.deleted_below);
    let batches = Vec::from_iter(batches.map(|committed| committed.batch.bytes.clone()));
    // The invariants would read the damaged logs, and demand that no record is lost.
    invariants.forget_all_topics();
    drop(invariants);

    let condition = pick_kind(&[Condition::Running, Condition::Killed, Condition::Stopped]);
    let (lie, is_unflushed, savable) = while_in(condition, &mut world, NODE, |world| {
        world.machine(NODE).may_fail = true;
        let disk = &world.machines[&NODE].disk;
        let unflushed = log_files::segments_above_recovery_points(disk);
        let lie = Lie::tell(disk);
        let is_unflushed = unflushed.contains(&lie.path);
        (lie, is_unflushed, found_on_disk(world, batches))
    });
    note(format_args!("the fault is {lie}, {condition:?}"));
    // After a kill, such damage looks just like a write that was torn before its acknowledgement.
    let looks_torn = condition == Condition::Killed && is_unflushed;
    let is_struck = |name: &TopicPartition| lie.path.parent().unwrap().ends_with(name.to_string());
    let check_loss = |world: &World, name: &TopicPartition| {
        let is_loss = |kind: &TroubleKind| matches!(kind, TroubleKind::LogShortened { .. });
        let is_known = looks_torn || progress::reported_trouble(world, is_loss).is_some();
        assert!(
            lie.is_in_segment() && is_struck(name) && is_known,
            "{name} has lost records in silence"
        );
    };
    world.run_for(2500);
    if world.machines[&NODE].failures.is_empty() {
        for (name, expected) in audited_partitions().zip(expected) {
            if ends_early(&mut world, name.clone(), expected) {
                check_loss(&world, &name);
            }
        }
        let found = world.complete("an offset is asked for", async |mut client| {
            client
                .fetch_stable_offset(DORMANT_GROUP, &PLAIN.partition(0))
                .await
        });
        match found {
            Ok(-1) => check_loss(&world, &OFFSETS.partition(0)),
            Ok(found) => assert_eq!(found, DORMANT_OFFSET, "a group's offset has changed"),
            Err(_) => {}
        }
    }
    super::check_failures(&world, NODE, &lie);
    stop(&mut world, &[NODE]);
    let (before, after) = (savable.len(), found_on_disk(&world, savable).len());
    assert_eq!(before, after, "the node has destroyed batches that were whole");
}

#[test]
fn one_copy_gives_the_right_answer_or_an_error() {
    let simulation = Isolated::new(lie_to_single_node);
    let kinds = [
        LieKind::names(),
        Condition::names_but(&[Condition::StoppedWithAll]),
    ]
    .concat();
    simulation.expect_every_kind(FIRST_SEEDS, FIRST_SEEDS, &kinds);
}
