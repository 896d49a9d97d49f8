//! Once the faults are over, the cluster recovers by itself: it acknowledges records, finishes its moves,
//! returns to its preferred leaders, and all replicas become equal.

use super::super::world::{BROKERS, PARTITIONS, World, sleep_ms};
use super::{exactly_once, read_committed};

const RECOVERY_MAX_MS: i64 = 30_000;

async fn await_condition(world: &World, what: &str, condition: impl Fn() -> bool) {
    let deadline_ms = world.now_ms() + RECOVERY_MAX_MS;
    while !condition() {
        assert!(
            world.now_ms() < deadline_ms,
            "no progress: waited in vain until {what}"
        );
        sleep_ms(100).await;
    }
}

pub fn is_fully_replicated(world: &World) -> bool {
    let mut partitions = PARTITIONS.filter_map(|index| world.partition(index));
    partitions.all(|partition| partition.isr.len() == partition.replicas.len() && !partition.is_reassigning())
}

pub async fn await_acknowledgements(world: &World) {
    let are_active = || {
        BROKERS
            .iter()
            .all(|id| world.metadata.borrow().cluster.is_active(*id))
    };
    await_condition(world, "all brokers are unfenced", are_active).await;
    await_condition(world, "all replicas are in sync", || is_fully_replicated(world)).await;
    for index in PARTITIONS {
        let count = || world.invariants.borrow().partitions[index as usize].acknowledgements;
        let before = count();
        await_condition(world, "a record is acknowledged", || count() > before).await;
    }
}

pub async fn await_equal_replicas(world: &World) {
    for index in PARTITIONS {
        let is_settled = || {
            let partition = world.partition(index).unwrap();
            let end = world.log(partition.leader, index).map(|log| log.log_end_offset());
            let is_as_assigned = |id: &i32| {
                let high_watermark = world.log(*id, index).map(|log| log.high_watermark());
                high_watermark == end.filter(|_| partition.replicas.contains(id))
            };
            end.is_some() && partition.has_preferred_leader() && BROKERS.iter().all(is_as_assigned)
        };
        await_condition(world, &format!("partition {index} has settled"), is_settled).await;
        let seen = &world.invariants.borrow().partitions[index as usize];
        let logs = BROKERS.iter().filter_map(|id| world.log(*id, index));
        let logs = Vec::from_iter(logs.map(|log| read_committed(&log, seen.deleted_below)));
        for log in &logs {
            let difference = log.iter().zip(&logs[0]).find(|(left, right)| left != right);
            assert!(
                *log == logs[0],
                "the replicas of partition {index} differ: {difference:?}"
            );
        }
        seen.committed
            .check_final_log(index, seen.deleted_below, &logs[0]);
        if world.promises_durability() {
            exactly_once::check(index, &logs[0]);
        }
        world.note(format!(
            "partition {index} acknowledged {} records",
            seen.acknowledgements
        ));
    }
}
