//! Every replica that the controller may elect cleanly, from the ISR or the ELR, has all committed records.
//!
//! A broker loads its logs only after it has registered, so the metadata already reflects its last crash.

use super::World;

pub fn check(world: &World, index: i32, committed_end: i64) {
    let partition = world.partition(index).unwrap();
    for id in partition.isr.iter().chain(&partition.elr) {
        if let Some(log_end) = world.log(*id, index).map(|log| log.log_end_offset()) {
            assert!(
                log_end >= committed_end,
                "broker {id} may lead partition {index} with {log_end} of {committed_end} committed records"
            );
        }
    }
}
